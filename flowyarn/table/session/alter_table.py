"""ALTER TABLE: what becomes of a table's description."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from flowyarn.system.text import nearest
from flowyarn.table.schema import Schema
from flowyarn.table.sql.nodes import AlterTable, Column
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_descriptor import TableDescriptor


def altered(table: TableDescriptor, node: AlterTable, text: SqlText) -> TableDescriptor:
    """The table as it is to be.

    Raises:
        SqlError: it has no such column, or already has one; or something else needs it.
    """
    if node.action in ("SET", "RESET"):
        options = {**table.get_options(), **dict(node.options)}
        for key in node.names:
            options.pop(key, None)
        connector = options.pop("connector", None)
        if connector is None:
            raise text.error("a table needs a connector", node.position)
        return replace(table, connector=connector, options=options)
    change = {"RENAME": _renamed, "DROP": _dropped}.get(node.action, _with_parts)
    schema = change(table.schema, node, text)
    names = [column.name for column in schema.columns]
    used = {
        "the primary key": schema.primary_key,
        "PARTITIONED BY": table.partition_keys,
        "the watermark": (schema.watermark.column,) if schema.watermark else (),
    }
    for what, keys in used.items():
        for key in keys:
            if key not in names:
                raise text.error(f"{what} needs the column {key!r}", node.position)
    return replace(table, schema=schema)


def _place(columns: Sequence[Column], name: str, position: int, text: SqlText) -> int:
    """Where a column stands; `position` is where the statement names it."""
    names = [column.name for column in columns]
    if name not in names:
        raise text.error(f"there is no column {name!r}", position, nearest(name, names))
    return names.index(name)


def _renamed(schema: Schema, node: AlterTable, text: SqlText) -> Schema:
    old, new = node.names
    if new in [column.name for column in schema.columns]:
        raise text.error(f"there is a column {new!r} already", node.position)
    columns = list(schema.columns)
    place = _place(columns, old, node.position, text)
    columns[place] = replace(columns[place], name=new)
    keys = tuple([new if name == old else name for name in schema.primary_key])
    return replace(schema, columns=tuple(columns), primary_key=keys)


def _dropped(schema: Schema, node: AlterTable, text: SqlText) -> Schema:
    if node.names == ("PRIMARY KEY",):
        return replace(schema, primary_key=())
    if node.names == ("WATERMARK",):
        return replace(schema, watermark=None)
    gone = [_place(schema.columns, name, node.position, text) for name in node.names]
    kept = [column for place, column in enumerate(schema.columns) if place not in gone]
    return replace(schema, columns=tuple(kept))


def _with_parts(schema: Schema, node: AlterTable, text: SqlText) -> Schema:
    """With what is behind ADD, which must be new, or behind MODIFY, which must be there."""
    given, adds, places = node.parts, node.action == "ADD", dict(node.places)
    assert given is not None, "ADD and MODIFY say what"
    columns = list(schema.columns)
    for one in given.columns:
        if adds and one.name in [column.name for column in columns]:
            raise text.error(f"there is a column {one.name!r} already", one.position)
        place = len(columns)
        if not adds:
            place = _place(columns, one.name, node.position, text)
            del columns[place]
        if one.name in places:
            before = places[one.name]
            place = 0 if before is None else _place(columns, before, one.position, text) + 1
        columns.insert(place, one)
    for what, old, new in (
        ("primary key", schema.primary_key, given.primary_key),
        ("watermark", schema.watermark, given.watermark),
    ):
        if new and bool(old) == adds:
            hint = "ALTER TABLE ... MODIFY" if adds else "ALTER TABLE ... ADD"
            raise text.error(f"there is {'a' if old else 'no'} {what}", node.position, hint)
    return Schema(
        tuple(columns),
        given.watermark or schema.watermark,
        given.primary_key or schema.primary_key,
    )
