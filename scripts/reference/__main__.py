"""Write the generated pages: `PYTHONPATH=scripts python -m reference`."""

from reference import all_pages

for path, text in all_pages().items():
    path.write_text(text, encoding="utf-8")
