"""Generation of the table of function results that differ from Flink's.

The source is tests/flink/differences.toml. The table fills a marked region of the compatibility
page.
"""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Final

from reference.markdown import DOCS, table

_START: Final = "<!-- differences: tests/flink/differences.toml -->"
_END: Final = "<!-- end differences -->"


def pages() -> dict[Path, str]:
    """Return the compatibility page with its region filled.

    Raises:
        ValueError: If the page has no region.
    """
    source = DOCS.parent / "tests" / "flink" / "differences.toml"
    rows = [
        [f"`{name}`", entry["flink"], entry["flowyarn"], entry["reason"]]
        for name, entry in sorted(tomllib.loads(source.read_text(encoding="utf-8")).items())
    ]
    path = DOCS / "project" / "flink-compatibility.md"
    head, _, rest = path.read_text(encoding="utf-8").partition(_START)
    _, end, tail = rest.partition(_END)
    if not end:
        raise ValueError(f"{path}: no region from {_START} to {_END}")
    differences = table(["ID", "Flink", "flowyarn", "Reason"], rows)
    return {path: f"{head}{_START}\n\n{differences}\n{_END}{tail}"}


if __name__ == "__main__":
    for page, text in pages().items():
        page.write_text(text, encoding="utf-8")
