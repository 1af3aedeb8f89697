"""Application of ALTER TABLE statements to table descriptors."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from flowyarn.system.text import nearest
from flowyarn.table.schema import Schema
from flowyarn.table.sql.nodes import AlterTable, Column
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_descriptor import TableDescriptor


def altered(table: TableDescriptor, node: AlterTable, text: SqlText) -> TableDescriptor:
    """Return the table descriptor that results from an ALTER TABLE statement.

    Raises:
        SqlError: If the change is invalid, for example if a column does not exist, already exists,
            or is still required by the primary key, the partitioning or the watermark.
    """
    if node.action in ("SET", "RESET"):
        options = {**table.get_options(), **dict(node.options)}
        for key in node.names:
            options.pop(key, None)
        connector = options.pop("connector", None)
        if connector is None:
            raise text.error("a table requires a connector", node.position)
        return replace(table, connector=connector, options=options)
    change = {"RENAME": _renamed, "DROP": _dropped}.get(node.action, _with_parts)
    schema = change(table.schema, node, text)
    names = [column.name for column in schema.columns]
    used = {
        "the primary key": schema.primary_key,
        "PARTITIONED BY": table.partition_keys,
        "the watermark": (schema.watermark.column,) if schema.watermark else (),
    }
    for dependent, keys in used.items():
        for key in keys:
            if key not in names:
                raise text.error(f"{dependent} requires column {key!r}", node.position)
    return replace(table, schema=schema)


def _column_index(columns: Sequence[Column], name: str, position: int, text: SqlText) -> int:
    """Return the index of a column. `position` is the statement offset to report in errors."""
    names = [column.name for column in columns]
    if name not in names:
        raise text.error(f"column {name!r} does not exist", position, nearest(name, names))
    return names.index(name)


def _renamed(schema: Schema, node: AlterTable, text: SqlText) -> Schema:
    old, new = node.names
    if new in [column.name for column in schema.columns]:
        raise text.error(f"column {new!r} already exists", node.position)
    columns = list(schema.columns)
    index = _column_index(columns, old, node.position, text)
    columns[index] = replace(columns[index], name=new)
    keys = tuple([new if name == old else name for name in schema.primary_key])
    return replace(schema, columns=tuple(columns), primary_key=keys)


def _dropped(schema: Schema, node: AlterTable, text: SqlText) -> Schema:
    if node.names == ("PRIMARY KEY",):
        return replace(schema, primary_key=())
    if node.names == ("WATERMARK",):
        return replace(schema, watermark=None)
    dropped_indexes = [
        _column_index(schema.columns, name, node.position, text) for name in node.names
    ]
    remaining = [
        column for index, column in enumerate(schema.columns) if index not in dropped_indexes
    ]
    return replace(schema, columns=tuple(remaining))


def _with_parts(schema: Schema, node: AlterTable, text: SqlText) -> Schema:
    """Apply an ADD clause, whose parts must be new, or a MODIFY clause, whose parts must exist."""
    parts, adds, places = node.parts, node.action == "ADD", dict(node.places)
    assert parts is not None, "ADD and MODIFY always have schema parts"
    columns = list(schema.columns)
    for new_column in parts.columns:
        if adds and new_column.name in [column.name for column in columns]:
            raise text.error(f"column {new_column.name!r} already exists", new_column.position)
        index = len(columns)
        if not adds:
            index = _column_index(columns, new_column.name, node.position, text)
            del columns[index]
        if new_column.name in places:
            preceding = places[new_column.name]
            index = (
                0
                if preceding is None
                else _column_index(columns, preceding, new_column.position, text) + 1
            )
        columns.insert(index, new_column)
    for part_name, old, new in (
        ("primary key", schema.primary_key, parts.primary_key),
        ("watermark", schema.watermark, parts.watermark),
    ):
        if new and bool(old) == adds:
            hint = "ALTER TABLE ... MODIFY" if adds else "ALTER TABLE ... ADD"
            raise text.error(
                f"the table has {'a' if old else 'no'} {part_name}", node.position, hint
            )
    return Schema(
        tuple(columns),
        parts.watermark or schema.watermark,
        parts.primary_key or schema.primary_key,
    )
