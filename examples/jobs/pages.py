"""Code shared by the shop's two jobs. A change to this module affects both jobs."""

PAGES = ("/", "/search", "/shoes", "/hats", "/order")


def page_of(visit):
    """Return the page for a visit number."""
    return PAGES[visit * 7 % 11 % len(PAGES)]
