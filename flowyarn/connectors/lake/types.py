"""The types of columns: those of SQL, and those of Arrow, by which lake tables are described."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType

if TYPE_CHECKING:
    import pyarrow as pa

#: SQL types without parameters -> Arrow's types.
_ATOMIC: Final = {
    "TINYINT": "int8",
    "SMALLINT": "int16",
    "INT": "int32",
    "BIGINT": "int64",
    "FLOAT": "float",
    "DOUBLE": "double",
    "BOOLEAN": "bool",
    "DATE": "date32",
    "CHAR": "string",
    "VARCHAR": "string",
    "BINARY": "binary",
    "VARBINARY": "binary",
}
#: Arrow's types -> SQL types, including variants that libraries use.
_FROM_ARROW: Final = {
    **{name: DataType(sql) for sql, name in list(_ATOMIC.items())[:7]},
    "date32[day]": DataTypes.DATE(),
    **dict.fromkeys(("string", "large_string", "string_view"), DataTypes.STRING()),
    **dict.fromkeys(("binary", "large_binary", "binary_view"), DataTypes.BYTES()),
}


def arrow_schema(fields: Iterable[RowField]) -> pa.Schema:
    """The columns of a new table.

    Raises:
        ProgramError: a column is of a type that lake tables do not have.
    """
    import pyarrow as pa

    return pa.schema([_arrow_field(field.name, field.data_type) for field in fields])


def missing_columns(row_type: RowType, there: Collection[str]) -> pa.Schema:
    """The columns that a table lacks, as it can get them: its older rows have NULL there."""
    import pyarrow as pa

    new = arrow_schema([one for one in row_type.fields if one.name not in there])
    return pa.schema([one.with_nullable(True) for one in new])


def _arrow_field(name: str, data_type: DataType) -> pa.Field:
    import pyarrow as pa

    return pa.field(name, arrow_type(data_type, name), data_type.nullable)


def arrow_type(data_type: DataType, name: str) -> pa.DataType:
    """What a column of that name and type is in files.

    Raises:
        ProgramError: files of lake tables cannot have it.
    """
    import pyarrow as pa

    sql, parameters = data_type.name, data_type.parameters
    if sql in _ATOMIC:
        return pa.type_for_alias(_ATOMIC[sql])
    if sql == "DECIMAL":
        return pa.decimal128(*parameters)
    if sql == "TIMESTAMP":
        return pa.timestamp("us")
    if sql == "TIMESTAMP_LTZ":
        return pa.timestamp("us", "UTC")
    if sql == "TIME":
        return pa.time64("us")
    if sql == "ARRAY":
        return pa.list_(_arrow_field("element", parameters[0]))
    if sql == "MAP":
        key, value = parameters
        return pa.map_(arrow_type(key, name), _arrow_field("value", value))
    if isinstance(data_type, RowType):
        return pa.struct([_arrow_field(field.name, field.data_type) for field in data_type.fields])
    raise ProgramError(
        f"the column {name!r} is {data_type}, which lake tables do not have",
        hint="CAST it to STRING or a number",
    )


def row_fields(schema: pa.Schema) -> list[RowField]:
    """The columns of a table that is there.

    Raises:
        ProgramError: one is of a type that SQL does not have.
    """
    return [RowField(field.name, data_type(field.type, field)) for field in schema]


def data_type(kind: Any, field: pa.Field) -> DataType:
    """SQL's name for the type of a field, or of what is in it.

    Raises:
        ProgramError: there is none.
    """
    import pyarrow as pa

    def inner(one: pa.Field) -> DataType:
        return data_type(one.type, one)

    found: DataType | None = _FROM_ARROW.get(str(kind))
    if found is None and pa.types.is_decimal(kind):
        found = DataTypes.DECIMAL(kind.precision, kind.scale)
    if found is None and pa.types.is_timestamp(kind):
        found = DataTypes.TIMESTAMP(6) if kind.tz is None else DataTypes.TIMESTAMP_LTZ(6)
    if found is None and pa.types.is_time(kind):
        found = DataTypes.TIME(6)
    if found is None and pa.types.is_fixed_size_binary(kind):
        found = DataTypes.BINARY(kind.byte_width)
    if found is None and pa.types.is_map(kind):
        found = DataTypes.MAP(inner(kind.key_field).not_null(), inner(kind.item_field))
    if found is None and (pa.types.is_list(kind) or pa.types.is_large_list(kind)):
        found = DataTypes.ARRAY(inner(kind.value_field))
    if found is None and pa.types.is_struct(kind):
        found = DataTypes.ROW([RowField(one.name, inner(one)) for one in kind])
    if found is None:
        raise ProgramError(f"the column {field.name!r} is of a type that SQL lacks: {kind}")
    return found if field.nullable else found.not_null()
