"""CREATE TABLE ... LIKE, which merges a base table's definition into a new table."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from flowyarn.table.sql.nodes import Column, CreateTable
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_descriptor import TableDescriptor

#: Flink's default strategy for each part of a table definition.
_DEFAULT_STRATEGIES: Final = {
    "CONSTRAINTS": "INCLUDING",
    "GENERATED": "INCLUDING",
    "METADATA": "INCLUDING",
    "OPTIONS": "OVERWRITING",
    "PARTITIONS": "INCLUDING",
    "WATERMARKS": "INCLUDING",
}
#: The parts that OVERWRITING accepts.
_OVERWRITABLE: Final = ("GENERATED", "METADATA", "OPTIONS", "WATERMARKS")


def merged(node: CreateTable, base: TableDescriptor, text: SqlText) -> CreateTable:
    """Return the statement with the parts that it inherits from `base`.

    Raises:
        SqlError: If the LIKE options are invalid, or both tables define a part that the statement
            neither excludes nor overwrites.
    """
    strategies = _strategies(node, text)

    def inherits(part: str) -> bool:
        return strategies.get(part) != "EXCLUDING"

    def check_overwrite(part: str, description: str) -> None:
        if strategies.get(part) != "OVERWRITING":
            strategy = "OVERWRITING" if part in _OVERWRITABLE else "EXCLUDING"
            hint = f"add ({strategy} {part}) to the LIKE clause" if part else None
            raise text.error(f"the base table already has {description}", node.position, hint)

    columns = [column for column in base.schema.columns if inherits(_part(column))]
    indices = {column.name: index for index, column in enumerate(columns)}
    for column in node.columns:
        index = indices.pop(column.name, None)
        if index is None:
            columns.append(column)
            continue
        part = _part(column) if _part(column) == _part(columns[index]) else ""
        check_overwrite(part, f"a column {column.name!r}")
        columns[index] = column
    options = base.get_options() if inherits("OPTIONS") else {}
    for key, _ in node.options:
        if key in options:
            check_overwrite("OPTIONS", f"the option {key!r}")
    watermark = base.schema.watermark if inherits("WATERMARKS") else None
    if watermark and node.watermark:
        check_overwrite("WATERMARKS", "a watermark")
    primary_key = base.schema.primary_key if inherits("CONSTRAINTS") else ()
    if primary_key and node.primary_key:
        check_overwrite("CONSTRAINTS", "a primary key")
    partition_keys = base.partition_keys if inherits("PARTITIONS") else ()
    if partition_keys and node.partitioned_by:
        check_overwrite("PARTITIONS", "partition keys")
    return replace(
        node,
        columns=tuple(columns),
        options=tuple({**options, **dict(node.options)}.items()),
        watermark=node.watermark or watermark,
        primary_key=node.primary_key or primary_key,
        partitioned_by=node.partitioned_by or partition_keys,
    )


def _strategies(node: CreateTable, text: SqlText) -> dict[str, str]:
    """Return the strategy for each part. A part's own option takes precedence over ALL."""
    declared: dict[str, str] = {}
    for strategy, part in node.like_options:
        if part in declared:
            raise text.error(f"the LIKE clause lists {part} more than once", node.position)
        if strategy == "OVERWRITING" and part not in _OVERWRITABLE:
            raise text.error(f"OVERWRITING cannot be combined with {part}", node.position)
        declared[part] = strategy
    return {
        part: declared.get(part, declared.get("ALL", default))
        for part, default in _DEFAULT_STRATEGIES.items()
    }


def _part(column: Column) -> str:
    """Return the part that a column belongs to, or "" for a physical column."""
    if column.expression is not None:
        return "GENERATED"
    return "" if column.metadata is None else "METADATA"
