"""The columns of a SELECT as it is written: stars, and names."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain, count

from flowyarn.table.binder.scope import Scope
from flowyarn.table.binder.subqueries import PREFIX
from flowyarn.table.sql.nodes import Name, Node, Select, SelectItem, Star
from flowyarn.table.sql.tokens import SqlText


def items_of(select: Select, scope: Scope, text: SqlText) -> list[SelectItem]:
    """The columns of a SELECT; a star becomes those that it stands for."""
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
    """The name that a column has by itself."""
    return node.parts[-1] if isinstance(node, Name) else None


def names_of(items: Sequence[SelectItem]) -> list[str]:
    """Names of columns, with a number behind those that are there already: k, k0, k1."""
    names: list[str] = []
    for number, item in enumerate(items):
        name = item.alias or name_of(item.expression) or f"EXPR${number}"
        others = (f"{name}{further}" for further in count())
        names.append(next(one for one in chain([name], others) if one not in names))
    return names
