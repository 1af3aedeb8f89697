"""Generation of docs/reference/connector-options.md and of the option tables in docs/connectors/.

A page in docs/connectors/ requests a table with a region from `<!-- options: NAME -->` to
`<!-- end options -->`. NAME is a connector's name, `format` and a format's name, or `common`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption
from flowyarn.table.connector_options import DeclaredOption, as_option
from flowyarn.table.connectors import _CONNECTORS
from flowyarn.table.connectors.base import COMMON_OPTIONS
from flowyarn.table.formats.base import _FORMATS
from reference.markdown import DOCS, GENERATED, described, table

_REGION: Final = re.compile(
    r"(<!-- options: (?P<name>[^>]*?) -->)(?:(?!<!-- options: ).)*?(<!-- end options -->)", re.S
)

_HEAD: Final = """\
# Connector and format options

This page lists the options of the SQL connectors and formats. Set them in the `WITH` clause of
`CREATE TABLE`, or override them for one statement with a `/*+ OPTIONS('key' = 'value') */` hint.
Unknown options and values of the wrong type are rejected.

Write durations as `10 s`, `1 min` or `500 ms`. A duration without a unit is in milliseconds. Write
memory sizes as `64 mb`, where units are powers of 1024. A size without a unit is in bytes. Separate
list items with semicolons. Boolean and Enum values are case-insensitive. In the option names on
this page, `*` is a placeholder for any suffix, and `#` is a placeholder for a column name.

## Common options

Every connector accepts these options.
"""

_FORMATS_HEAD: Final = """\
## Formats

Use the following option names unchanged if a table selects its format with the `format` option. If
a table uses `key.format` or `value.format` instead, add the prefix `key.` or `value.` to the option
name, as in `value.json.ignore-parse-errors`.
"""


def pages() -> dict[Path, str]:
    """Return the reference page, and the connector pages with their option regions filled.

    Raises:
        ValueError: If an option has no description, or a region is unclosed or has an unknown name.
    """
    tables = option_tables()
    parts = [GENERATED, _HEAD, tables["common"], "## Connectors\n"]
    for name in sorted(_CONNECTORS.builtin):
        parts += [f"### {name}\n", tables[name]]
    parts.append(_FORMATS_HEAD)
    for name in sorted(_FORMATS.builtin):
        parts += [f"### {name} format\n", tables[f"format {name}"]]
    texts = {DOCS / "reference" / "connector-options.md": "\n".join(parts)}
    for path in sorted((DOCS / "connectors").glob("*.md")):
        text = path.read_text(encoding="utf-8")
        if "<!-- options: " in text:
            texts[path] = _filled(path, text, tables)
    return texts


def option_tables() -> dict[str, str]:
    """Return the Markdown of each option table, by the NAME of its region."""
    tables = {"common": _table("common", COMMON_OPTIONS, ())}
    for name in _CONNECTORS.builtin:
        connector = _CONNECTORS.load(name)
        tables[name] = _table(name, connector.options, connector.required) or (
            "This connector has no options of its own.\n"
        )
    for name in _FORMATS.builtin:
        form = _FORMATS.load(name)
        tables[f"format {name}"] = _table(name, form.options, form.required, f"{name}.") or (
            "This format has no options.\n"
        )
    return tables


def _filled(path: Path, text: str, tables: Mapping[str, str]) -> str:
    def fill(region: re.Match[str]) -> str:
        if region["name"] not in tables:
            raise ValueError(f"{path}: unknown connector or format {region['name']!r}")
        return f"{region[1]}\n\n{tables[region['name']]}\n{region[3]}"

    filled_text, count = _REGION.subn(fill, text)
    if count != text.count("<!-- options: "):
        raise ValueError(f"{path}: an options region has no <!-- end options -->")
    return filled_text


def _table(
    owner: str, options: Collection[DeclaredOption], required: Collection[str], prefix: str = ""
) -> str:
    """Return a table with the required options first, or an empty string without options."""
    rows = [
        [
            f"`{prefix}{option.key}`",
            option.type.value,
            "Required" if option.key in required else _default(option),
            _description(owner, option),
        ]
        for option in sorted(map(as_option, options), key=lambda option: option.key not in required)
    ]
    return table(["Option", "Type", "Default", "Description"], rows) if rows else ""


def _default(option: ConfigOption[Any]) -> str:
    return option.default_text() if option.default is None else f"`{option.default_text()}`"


def _description(owner: str, option: ConfigOption[Any]) -> str:
    text = described(f"option {option.key} of {owner}", option.description)
    if option.choices:
        label = "One of" if len(option.choices) > 1 else "Only supported value"
        text += f" {label}: {', '.join(f'`{choice}`' for choice in option.choices)}."
    if option.minimum is not None:
        text += f" Minimum: {option.format(option.minimum)}."
    if option.no_effect:
        text += f" Accepted without effect: {option.no_effect}."
    return text
