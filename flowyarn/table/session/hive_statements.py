"""Execution of Hive's DDL: resolves the names in a statement and passes it to a Hive catalog."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from flowyarn.errors import SqlError
from flowyarn.table.session.catalogs import Catalogs, racing_creation
from flowyarn.table.sql.hive.nodes import HiveStatement
from flowyarn.table.sql.nodes import Describe, Drop, Node
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn.table.table_result import TableResult

_HIVE: Final = "hive"
_DESCRIPTION: Final = ("col_name", "data_type", "comment")
#: The result columns of each action that returns rows, as Hive names them.
_COLUMNS: Final = {
    "DESCRIBE": _DESCRIPTION,
    "DESCRIBE FORMATTED": _DESCRIPTION,
    "DESCRIBE DATABASE": (
        "db_name",
        "comment",
        "location",
        "owner_name",
        "owner_type",
        "parameters",
    ),
    "SHOW PARTITIONS": ("partition",),
    "SHOW TBLPROPERTIES": ("prpt_name", "prpt_value"),
}


def hive_pattern(pattern: str) -> Callable[[str], bool]:
    """Return a predicate for a pattern of SHOW that has only letters, digits, `_`, `*` and `|`."""
    expression = re.compile(pattern.replace("*", ".*"), re.IGNORECASE)
    return lambda name: expression.fullmatch(name) is not None


def run_hive_statement(
    catalogs: Catalogs, node: HiveStatement, text: SqlText
) -> TableResult | Node:
    """Execute a statement, or return the default dialect's equivalent for a non-Hive table.

    Raises:
        SqlError: If the statement is invalid, or its catalog is not a Hive catalog.
    """
    if node.is_on_database:
        path: tuple[str, ...] = catalogs.path((*node.path, ""))[:2]
        exists, subject = _exists(catalogs, path), "database"
    else:
        path = catalogs.path(node.path)
        exists, subject = _exists(catalogs, path), "table"
        is_other = exists and not _is_hive_table(catalogs, path)
        if is_other and node.action == "DESCRIBE":
            return Describe(node.path, position=node.position)
        if node.action == "DROP TABLE" and (is_other or not exists):
            # Hive ignores a missing table even without IF EXISTS.
            return Drop("TABLE", node.path, if_exists=True, position=node.position)
    name = ".".join(node.path)
    if not node.action.startswith("CREATE") and not exists:
        raise text.error(f"{subject} {name!r} does not exist", node.position)
    if node.action.startswith("CREATE") and exists:
        if node.is_conditional:
            return TableResult()
        raise text.error(f"{subject} {name!r} already exists", node.position, "add IF NOT EXISTS")
    owner = catalogs.owner(path[0])
    if owner is None or owner.connector != _HIVE:
        raise text.error(
            f"{node.action} in the Hive dialect requires a Hive catalog, got {path[0]!r}",
            node.position,
            "run CREATE CATALOG hive WITH ('type' = 'hive', ...) and USE CATALOG hive",
        )
    other_path = catalogs.path(node.other_path) if node.other_path else ()
    if other_path and other_path[0] != path[0]:
        raise text.error("both tables must be in the same catalog", node.position)
    source = other_path if node.action == "CREATE TABLE" else () if node.is_on_database else path
    if source and not _is_hive_table(catalogs, source):
        catalogs.find(source, text, node.position)
        raise text.error(
            f"{source[-1]!r} is not a Hive table", node.position, "use the default dialect"
        )
    rows: Sequence[Sequence[str | None]] = ()
    is_optional = node.action.startswith("CREATE") and node.is_conditional
    try:
        with racing_creation(is_optional, lambda: _exists(catalogs, path)):
            rows = owner.execute_hive(replace(node, path=path[1:], other_path=other_path[1:]))
    except SqlError as error:
        located = text.error(error.message, node.position, error.hint)
        raise SqlError(located.message, detail=error.detail, hint=error.hint) from error
    if node.action not in _COLUMNS:
        return TableResult()
    return TableResult.of_strings(_COLUMNS[node.action], rows)


def _exists(catalogs: Catalogs, path: tuple[str, ...]) -> bool:
    """Return whether the database or table with a fully qualified name exists."""
    if len(path) == 2:
        return catalogs.has_database(*path, refreshes=True)
    return catalogs.entry(catalogs.path(path)) is not None


def _is_hive_table(catalogs: Catalogs, names: tuple[str, ...]) -> bool:
    """Return whether a name refers to a table of the `hive` connector that is not temporary."""
    path = catalogs.path(names)
    entry = None if path in catalogs.entries else catalogs.entry(path)
    return isinstance(entry, TableDescriptor) and entry.connector == _HIVE
