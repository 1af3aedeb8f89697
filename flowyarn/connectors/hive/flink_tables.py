"""Flink tables, such as Kafka or JDBC tables, stored as parameters of Metastore tables.

Each key has the prefix `flink.`. Columns are stored as `schema.0.name`, `schema.0.data-type` and so
on.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import count, takewhile
from typing import Final

from flowyarn.errors import SqlError
from flowyarn.table.schema import Schema
from flowyarn.table.session.show_create import expression_text
from flowyarn.table.sql.nodes import Column, Watermark
from flowyarn.table.sql.statements import parse_expression, parse_type
from flowyarn.table.table_descriptor import TableDescriptor

PREFIX: Final = "flink."
#: Matches the Kafka options that make librdkafka run a command or load a library. Tables from the
#: Metastore are rejected if they set such an option.
_CODE_OPTION: Final = re.compile(
    r"properties\.(.*\.)?(kinit\.cmd|plugin\.library\.paths|ssl\.engine\.location|ssl\.providers)"
)

#: Parameter names that older Flink versions wrote. `_OLD_SCHEMA` is the prefix of the schema keys.
#: `_OLD_MARK` is the flag that marks a table as a Flink table.
_OLD_SCHEMA, _OLD_MARK = "generic.table.schema", "is_generic"

_WATERMARK: Final = "watermark.0"
_KEYS: Final = "partition.keys"


def is_flink_table(parameters: Mapping[str, str]) -> bool:
    """Return whether the parameters describe a Flink table rather than a Hive table."""
    if parameters.get(_OLD_MARK, "").lower() == "true":
        return True
    return any(f"{PREFIX}{key}" in parameters for key in ("connector", "connector.type"))


def read(name: str, parameters: Mapping[str, str]) -> TableDescriptor:
    """Build a table descriptor from Metastore table parameters.

    Raises:
        SqlError: If the parameters are invalid or not supported.
    """
    properties = {
        key.removeprefix(PREFIX): value
        for key, value in parameters.items()
        if key.startswith(PREFIX)
    }
    connector = properties.pop("connector", None)
    if connector is None:
        raise SqlError(
            f"table {name!r} was created by Flink 1.10 or older",
            hint="define the table with CREATE TEMPORARY TABLE and the current connector options",
        )
    schema_prefix = "schema" if "schema.0.name" in properties else _OLD_SCHEMA
    schema = {
        key.removeprefix(f"{schema_prefix}."): value
        for key, value in properties.items()
        if key.startswith(f"{schema_prefix}.")
    }
    columns = [_column(schema, str(index)) for index in _numbers(schema, "{}.name")]
    keys = [
        properties[f"{_KEYS}.{index}.name"] for index in _numbers(properties, _KEYS + ".{}.name")
    ]
    watermark = None
    if f"{_WATERMARK}.rowtime" in schema:
        text = schema[f"{_WATERMARK}.strategy.expr"]
        column = schema[f"{_WATERMARK}.rowtime"].strip("`")
        watermark = Watermark(column, parse_expression(text), text)
    primary = schema.get("primary-key.columns", "")
    primary_key = tuple([name.strip("` ") for name in primary.split(",") if name])
    options = {
        key: value
        for key, value in properties.items()
        if not key.startswith((f"{schema_prefix}.", f"{_KEYS}.")) and key != "comment"
    }
    for key, value in options.items():
        # Reject options that could run code. A `jdbc:` URL is safe, because it supports only a
        # fixed set of parameters. Other database URLs can name drivers and plug-ins to load.
        is_driver_url = connector == "jdbc" and key == "url" and not value.startswith("jdbc:")
        if is_driver_url or _CODE_OPTION.fullmatch(key):
            raise SqlError(
                f"option {key!r} of table {name!r} could run code",
                detail="other users may be able to change tables in the Metastore",
                hint="define the table with CREATE TEMPORARY TABLE",
            )
    table_schema = Schema(tuple(columns), watermark, primary_key)
    return TableDescriptor(connector, table_schema, options, tuple(keys), properties.get("comment"))


def _numbers(values: Mapping[str, str], key: str) -> list[int]:
    return list(takewhile(lambda index: key.format(index) in values, count()))


def _column(schema: Mapping[str, str], index: str) -> Column:
    """Read the physical, computed or metadata column at `index`."""
    expression = schema.get(f"{index}.expr")
    type_text = schema.get(f"{index}.data-type")
    comment = schema.get(f"{index}.comment")
    if expression is not None:
        parsed = parse_expression(expression)
        name = schema[f"{index}.name"]
        return Column(name, expression=parsed, comment=comment, text=expression)
    assert type_text is not None, "a non-computed column must have a type"
    return Column(
        schema[f"{index}.name"],
        parse_type(type_text),
        metadata=schema.get(f"{index}.metadata"),
        virtual=schema.get(f"{index}.virtual") == "true",
        comment=comment,
    )


def to_parameters(table: TableDescriptor) -> dict[str, str]:
    """Return the Metastore parameters that describe a table, in Flink's format."""
    values = dict(table.get_options())
    for index, column in enumerate(table.schema.columns):
        column_prefix = f"schema.{index}"
        values[f"{column_prefix}.name"] = column.name
        if column.expression is not None:
            values[f"{column_prefix}.expr"] = expression_text(column)
        else:
            values[f"{column_prefix}.data-type"] = str(column.data_type)
        if column.metadata is not None:
            values[f"{column_prefix}.metadata"] = column.metadata
            values[f"{column_prefix}.virtual"] = str(column.virtual).lower()
        if column.comment:
            values[f"{column_prefix}.comment"] = column.comment
    watermark, key = table.schema.watermark, table.schema.primary_key
    if watermark is not None:
        values[f"schema.{_WATERMARK}.rowtime"] = watermark.column
        values[f"schema.{_WATERMARK}.strategy.expr"] = expression_text(watermark)
    if key:
        values["schema.primary-key.name"] = f"PK_{'_'.join(key)}"
        values["schema.primary-key.columns"] = ",".join(key)
    for index, name in enumerate(table.partition_keys):
        values[f"{_KEYS}.{index}.name"] = name
    if table.comment:
        values["comment"] = table.comment
    return {f"{PREFIX}{key}": value for key, value in values.items()}
