"""JSON serialization of SQL types and rows in the format that Flink's clients expect."""

from __future__ import annotations

import base64
import datetime
import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from flowyarn.common.types import Row
from flowyarn.records.data_types import LENGTH_MAX, DataType, RowField, RowType
from flowyarn.table.functions.casts import text_of
from flowyarn.table.functions.temporal import UTC

Json = dict[str, Any]
Convert = Callable[[Any], Any]

#: Maps SQL type names to Flink's `LogicalTypeRoot` names, for the types where the two differ.
_ROOTS: Final = {
    "INT": "INTEGER",
    "TIME": "TIME_WITHOUT_TIME_ZONE",
    "TIMESTAMP": "TIMESTAMP_WITHOUT_TIME_ZONE",
    "TIMESTAMP_LTZ": "TIMESTAMP_WITH_LOCAL_TIME_ZONE",
}
#: Maps each SQL type with a length or precision to the JSON field names of its parameters, in
#: order.
_PARAMETERS: Final = {
    "DECIMAL": ("precision", "scale"),
    **dict.fromkeys(("TIME", "TIMESTAMP", "TIMESTAMP_LTZ"), ("precision",)),
    **dict.fromkeys(("CHAR", "VARCHAR", "BINARY", "VARBINARY"), ("length",)),
}
_INTERVALS: Final = {
    "INTERVAL_YEAR_MONTH": {"precision": 2, "resolution": "YEAR_TO_MONTH"},
    "INTERVAL_DAY_TIME": {"precision": 2, "fractionalPrecision": 3, "resolution": "DAY_TO_SECOND"},
}
_MS: Final = datetime.timedelta(milliseconds=1)


def columns(fields: Sequence[RowField]) -> list[Json]:
    """Return the JSON descriptions of a result's columns."""
    return [
        {
            "name": field.name,
            "logicalType": logical_type(field.data_type),
            "comment": field.description,
        }
        for field in fields
    ]


def logical_type(data_type: DataType) -> Json:
    """Serialize a type in the format of Flink's LogicalTypeJsonSerializer."""
    name = data_type.name
    if name == "NULL":
        return {"type": "NULL"}
    type_json: Json = {"type": _ROOTS.get(name, name), "nullable": data_type.nullable}
    if isinstance(data_type, RowType):
        type_json["fields"] = [_field(field) for field in data_type.fields]
    elif name == "MAP":
        type_json["keyType"], type_json["valueType"] = map(logical_type, data_type.parameters)
    elif name in ("ARRAY", "MULTISET"):
        type_json["elementType"] = logical_type(data_type.parameters[0])
    elif name in _INTERVALS:
        type_json |= _INTERVALS[name]
    else:
        type_json |= zip(_PARAMETERS.get(name, ()), data_type.parameters, strict=True)
    return type_json


def _field(field: RowField) -> Json:
    field_json = {"name": field.name, "fieldType": logical_type(field.data_type)}
    return (
        field_json
        if field.description is None
        else {**field_json, "description": field.description}
    )


def rows_as(
    fields: Sequence[RowField], *, text: bool, zone: datetime.tzinfo
) -> Callable[[Row], Json]:
    """Return a function that converts a result row to JSON.

    Args:
        fields: The columns of the result.
        text: Whether to format each value as a display string instead of using Flink's JSON format.
        zone: The session time zone, in which TIMESTAMP_LTZ values were created.
    """
    if text:
        convert: list[Convert] = [text_of(field.data_type, UTC) for field in fields]
    else:
        convert = [_value_as_json(field.data_type, zone) for field in fields]

    def write(row: Row) -> Json:
        values = [
            None if value is None else make(value) for make, value in zip(convert, row, strict=True)
        ]
        return {"kind": row.get_row_kind().name, "fields": values}

    return write


def _value_as_json(data_type: DataType, zone: datetime.tzinfo) -> Convert:
    """Return a function that converts a non-null value of `data_type` to JSON."""
    name = data_type.name
    if isinstance(data_type, RowType):
        parts = [(item.name, _nullable(item.data_type, zone)) for item in data_type.fields]
        return lambda row: {
            name: make(value) for (name, make), value in zip(parts, row, strict=True)
        }
    if name == "ARRAY":
        element = _nullable(data_type.parameters[0], zone)
        return lambda values: [element(item) for item in values]
    if name == "MAP":
        value_of = _nullable(data_type.parameters[1], zone)
        return lambda values: {str(key): value_of(item) for key, item in values.items()}
    if name == "MULTISET":
        return lambda counts: {str(key): count for key, count in counts.items()}
    if name in ("BINARY", "VARBINARY"):
        return lambda value: base64.b64encode(bytes(value)).decode()
    if name in ("FLOAT", "DOUBLE"):
        return _number
    if name == "TIMESTAMP_LTZ":
        return lambda value: f"{_at_utc(value, zone).isoformat()}Z"
    if name in ("DATE", "TIME", "TIMESTAMP"):
        return lambda value: value.isoformat()
    if name == "INTERVAL_DAY_TIME":
        return lambda value: value // _MS if isinstance(value, datetime.timedelta) else value
    return lambda value: value


def _nullable(data_type: DataType, zone: datetime.tzinfo) -> Convert:
    convert = _value_as_json(data_type, zone)
    return lambda value: None if value is None else convert(value)


def _number(value: float) -> float | str:
    """Return a float for JSON, converting NaN and infinities to strings.

    JSON cannot represent these values. The strings are the ones that Jackson, Flink's JSON parser,
    accepts.
    """
    if math.isfinite(value):
        return value
    return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"


def _at_utc(value: datetime.datetime, zone: datetime.tzinfo) -> datetime.datetime:
    aware = value if value.tzinfo else value.replace(tzinfo=zone)
    return aware.astimezone(datetime.UTC).replace(tzinfo=None)


#: The type of the string columns that the gateway itself produces.
TEXT: Final = DataType("VARCHAR", (LENGTH_MAX,))
