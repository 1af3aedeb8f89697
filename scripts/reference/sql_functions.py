"""Generates the reference of the built-in SQL functions."""

from __future__ import annotations

import re
import textwrap
from pathlib import Path
from typing import Final

from flowyarn.table.functions.reference import Category, Entry, Example, categories
from reference.markdown import DOCS, GENERATED, described

_INTRODUCTION: Final = """\
# System (built-in) functions

This page lists every function and operator that is built into flowyarn's SQL. Function names are
case-insensitive. To add your own functions, see
[User-defined functions](../sql/user-defined-functions.md).

In a function signature, square brackets mark optional parts, and `{ A | B }` is a choice between
alternatives. The brackets are literal in `ARRAY[...]`, `MAP[...]` and the `[]` operator.

Each example is followed by its result in a comment, with one line per row and commas between the
columns. The results were computed in batch mode with the session time zone set to UTC. No result is
shown for examples that depend on the current time, on random numbers or on streaming input. The
table `orders` in some examples has the column `amount` and the event-time attribute `ts`.

`SHOW FUNCTIONS` lists function names in a SQL session. `DESCRIBE FUNCTION` prints the signature,
description and examples of a built-in function, or the kind and docstring of a user-defined
function. `DESCRIBE FUNCTION EXTENDED` also reports whether the function is deterministic, and the
declared argument types of a user-defined function. To describe an operator such as `||` or
`IS NULL`, enclose its name in backticks.

```text
{ DESCRIBE | DESC } FUNCTION [EXTENDED] name
```
"""
#: The unit tests run the examples in a few large queries, which is much faster than one job each.
_SKIP: Final = "<!-- test: skip (run by the unit tests) -->\n"
_CODE_WIDTH: Final = 88


def pages() -> dict[Path, str]:
    """Return the text of the function reference by its path."""
    contents = "".join(
        f"- [{category.title}](#{category.title.lower().replace(' ', '-')})\n"
        for category in categories()
    )
    parts = [GENERATED, _INTRODUCTION, contents, *map(_section, categories())]
    return {DOCS / "reference" / "sql-functions.md": "\n".join(parts)}


def _section(category: Category) -> str:
    introduction = [_paragraph(category.introduction)] if category.introduction else []
    return "\n".join([f"## {category.title}\n", *introduction, *map(_entry, category.entries)])


def _entry(entry: Entry) -> str:
    names = ", ".join(name if name[0].isalpha() else f"`{name}`" for name in entry.names)
    signatures = "\n".join(entry.signatures)
    examples = "\n".join(map(_example, entry.examples))
    return "\n".join(
        [
            f"### {names} ({entry.label})\n" if entry.label else f"### {names}\n",
            f"```text\n{signatures}\n```\n",
            _paragraph(described(names, entry.description)),
            # A DDL clause is not a statement, so it cannot be parsed as a `sql` block.
            f"```text\n{examples}\n```\n"
            if entry.examples[0].is_ddl_clause
            else f"{_SKIP}```sql\n{examples}\n```\n",
        ]
    )


def _example(example: Example) -> str:
    if example.is_ddl_clause:
        return example.sql
    statement = f"SELECT {example.sql};" if example.is_expression else f"{example.sql};"
    comments = [f"-- {row}" for row in example.rows]
    one_line = "  ".join([statement, *comments])
    if len(comments) == 1 and "\n" not in statement and len(one_line) <= _CODE_WIDTH:
        return one_line
    return "\n".join([statement, *comments])


def _paragraph(text: str) -> str:
    """Wrap Markdown at 100 columns without breaking inline code or links."""
    joined = re.sub(r"`[^`]*`|\[[^]]*\]\(", lambda match: match[0].replace(" ", "\0"), text)
    return textwrap.fill(joined, 100, break_on_hyphens=False).replace("\0", " ") + "\n"
