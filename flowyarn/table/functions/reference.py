"""Documentation of the built-in functions, loaded from `reference.toml` on first use."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any

from flowyarn.table.functions.registry import built_ins


@dataclass(frozen=True)
class Example:
    """An expression or a query, with its result.

    Attributes:
        rows: One string per result row. Empty if the result is not reproducible.
    """

    sql: str
    rows: tuple[str, ...]

    @property
    def is_ddl_clause(self) -> bool:
        """Whether `sql` is a part of a CREATE TABLE statement."""
        return self.sql.startswith("WATERMARK ")

    @property
    def is_expression(self) -> bool:
        """Whether `sql` is a scalar expression instead of a query or a DDL clause."""
        return not (self.is_ddl_clause or self.sql.startswith(("SELECT ", "WITH ")))


@dataclass(frozen=True)
class Entry:
    """The documentation of a function or operator and its aliases.

    Attributes:
        label: The name of an operator in words, or an empty string.
        kind: The name of Flink's `FunctionKind`, such as SCALAR or AGGREGATE.
        description: One line of Markdown.
    """

    names: tuple[str, ...]
    label: str
    kind: str
    signatures: tuple[str, ...]
    description: str
    examples: tuple[Example, ...]


@dataclass(frozen=True)
class Category:
    """A section of the function reference."""

    title: str
    introduction: str
    entries: tuple[Entry, ...]


@cache
def categories() -> tuple[Category, ...]:
    """Return all categories in documentation order."""
    # Imported lazily, because most programs never read the documentation.
    import tomllib
    from importlib.resources import files

    source = files("flowyarn.table.functions").joinpath("reference.toml").read_text("utf-8")
    return tuple(map(_category, tomllib.loads(source).values()))


@cache
def entries() -> Mapping[str, Entry]:
    """Return the entries by uppercase function name, including aliases."""
    return {
        name: entry
        for category in categories()
        for entry in category.entries
        for name in entry.names
    }


def _category(table: Mapping[str, Any]) -> Category:
    kind = table.get("kind", "SCALAR")
    return Category(
        table["title"],
        _one_line(table.get("introduction", "")),
        tuple(_entry(key, value, kind) for key, value in table.items() if isinstance(value, dict)),
    )


def _entry(key: str, table: Mapping[str, Any], default_kind: str) -> Entry:
    names, signatures = tuple(key.split(", ")), tuple(table["signatures"])
    description = _one_line(table["description"])
    function = built_ins().get(names[0])
    if function is not None and function.strict and function.parameters:
        is_call = signatures[0].startswith((f"{names[0]}(", "{"))
        description += f" The result is NULL if an {'argument' if is_call else 'operand'} is NULL."
    return Entry(
        names,
        table.get("label", ""),
        table.get("kind", default_kind),
        signatures,
        description,
        tuple(Example(sql, tuple(rows)) for sql, *rows in table["examples"]),
    )


def _one_line(text: str) -> str:
    return " ".join(text.split())
