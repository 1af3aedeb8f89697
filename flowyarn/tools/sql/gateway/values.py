"""Types and rows of SQL as JSON, as Flink's clients read them."""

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

#: SQL type -> the name of Flink's class for it, if that is another.
_ROOTS: Final = {
    "INT": "INTEGER",
    "TIME": "TIME_WITHOUT_TIME_ZONE",
    "TIMESTAMP": "TIMESTAMP_WITHOUT_TIME_ZONE",
    "TIMESTAMP_LTZ": "TIMESTAMP_WITH_LOCAL_TIME_ZONE",
}
#: The names of a type's parameters, in their order.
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
    """The columns of a result."""
    return [
        {"name": one.name, "logicalType": logical_type(one.data_type), "comment": one.description}
        for one in fields
    ]


def logical_type(data_type: DataType) -> Json:
    """A type as Flink's LogicalTypeJsonSerializer writes it."""
    name = data_type.name
    if name == "NULL":
        return {"type": "NULL"}
    told: Json = {"type": _ROOTS.get(name, name), "nullable": data_type.nullable}
    if isinstance(data_type, RowType):
        told["fields"] = [_field(one) for one in data_type.fields]
    elif name == "MAP":
        told["keyType"], told["valueType"] = map(logical_type, data_type.parameters)
    elif name in ("ARRAY", "MULTISET"):
        told["elementType"] = logical_type(data_type.parameters[0])
    elif name in _INTERVALS:
        told |= _INTERVALS[name]
    else:
        told |= zip(_PARAMETERS.get(name, ()), data_type.parameters, strict=True)
    return told


def _field(field: RowField) -> Json:
    told = {"name": field.name, "fieldType": logical_type(field.data_type)}
    return told if field.description is None else {**told, "description": field.description}


def rows_as(
    fields: Sequence[RowField], *, text: bool, zone: datetime.tzinfo
) -> Callable[[Row], Json]:
    """What writes the rows of a result.

    Args:
        fields: its columns.
        text: each value becomes a text, as it is printed; else what Flink's JSON has.
        zone: the session's time zone, by which points in time were made.
    """
    if text:
        convert: list[Convert] = [text_of(one.data_type, UTC) for one in fields]
    else:
        convert = [_value_as_json(one.data_type, zone) for one in fields]

    def write(row: Row) -> Json:
        values = [
            None if value is None else make(value) for make, value in zip(convert, row, strict=True)
        ]
        return {"kind": row.get_row_kind().name, "fields": values}

    return write


def _value_as_json(data_type: DataType, zone: datetime.tzinfo) -> Convert:
    """How a value that is not None becomes JSON."""
    name = data_type.name
    if isinstance(data_type, RowType):
        parts = [(one.name, _nullable(one.data_type, zone)) for one in data_type.fields]
        return lambda row: {
            name: make(value) for (name, make), value in zip(parts, row, strict=True)
        }
    if name == "ARRAY":
        element = _nullable(data_type.parameters[0], zone)
        return lambda values: [element(one) for one in values]
    if name == "MAP":
        value_of = _nullable(data_type.parameters[1], zone)
        return lambda values: {str(key): value_of(one) for key, one in values.items()}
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
    """JSON has no words for what is no finite number; Jackson reads these."""
    if math.isfinite(value):
        return value
    return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"


def _at_utc(value: datetime.datetime, zone: datetime.tzinfo) -> datetime.datetime:
    aware = value if value.tzinfo else value.replace(tzinfo=zone)
    return aware.astimezone(datetime.UTC).replace(tzinfo=None)


#: The type of texts that the gateway itself gives.
TEXT: Final = DataType("VARCHAR", (LENGTH_MAX,))
