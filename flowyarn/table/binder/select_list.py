"""Star expansion and column naming for select lists."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain, count

from flowyarn.table.binder.scope import Scope
from flowyarn.table.binder.subqueries import PREFIX
from flowyarn.table.sql.nodes import Name, Node, Select, SelectItem, Star
from flowyarn.table.sql.tokens import SqlText


def items_of(select: Select, scope: Scope, text: SqlText) -> list[SelectItem]:
    """Return the items of a SELECT with each `*` expanded to columns."""
    items = []
    for item in select.items:
        if not isinstance(item.expression, Star):
            items.append(item)
            continue
        for column in scope.all(item.expression, text):
            if not column.parts[-1].startswith(PREFIX):
                named = replace(column, position=item.position)
                items.append(SelectItem(named, column.parts[-1], position=item.position))
    return items


def name_of(node: Node) -> str | None:
    """Return the implicit name of a column reference, or None for other expressions."""
    return node.parts[-1] if isinstance(node, Name) else None


def names_of(items: Sequence[SelectItem]) -> list[str]:
    """Return unique column names, adding a numeric suffix to duplicates: k, k0, k1."""
    names: list[str] = []
    for number, item in enumerate(items):
        name = item.alias or name_of(item.expression) or f"EXPR${number}"
        alternatives = (f"{name}{suffix}" for suffix in count())
        names.append(
            next(candidate for candidate in chain([name], alternatives) if candidate not in names)
        )
    return names
