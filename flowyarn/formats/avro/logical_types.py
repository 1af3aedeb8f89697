"""Control over the conversions that fastavro applies to logical types.

fastavro converts every logical type of a writer schema. A conversion can change a value, such as
the spelling of a UUID, and can fail, even in a field that has no column. Flink decodes the
underlying types instead. The functions here therefore rewrite a schema before fastavro uses it.
They remove each logical type, or replace it with a private one that this module implements.
"""

from __future__ import annotations

import datetime
import functools
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from flowyarn.formats.avro.schema import fastavro_library
from flowyarn.records.data_types import EXACT
from flowyarn.records.sql_values import utc_time

_EPOCH: Final = datetime.datetime(1970, 1, 1)
_MICROSECOND: Final = datetime.timedelta(microseconds=1)

#: The prefixes of the private logical types for tables and for DataStream Rows.
_TABLE: Final = "flowyarn-table-"
_ROW: Final = "flowyarn-row-"


class Micros(int):
    """A timestamp in microseconds."""


class Nanos(int):
    """A timestamp in nanoseconds."""


class TimeMicros(int):
    """A time of day in microseconds."""


class Unscaled(bytes):
    """The two's complement of a decimal's unscaled value."""

    scale: int


#: The logical types of `long` whose unit is not the millisecond, which a column assumes by default.
_UNITS: Final = {
    "time-micros": TimeMicros,
    **dict.fromkeys(("timestamp-micros", "local-timestamp-micros"), Micros),
    **dict.fromkeys(("timestamp-nanos", "local-timestamp-nanos"), Nanos),
}
_MICROS_PER_UNIT: Final = {"timestamp-millis": 1000, "timestamp-micros": 1}
#: The logical types that Flink's `AvroRowDeserializationSchema` converts, besides the above.
_ROW_TYPES: Final = {("int", "date"), ("int", "time-millis"), ("long", "time-micros")}


def unit_of(schema: Mapping[str, Any]) -> type[int]:
    """Return the class of an Avro integer in a table. A time is in milliseconds if it is `int`."""
    return _UNITS.get(_logical_type(schema), int) if schema["type"] == "long" else int


def scale_of(schema: Mapping[str, Any]) -> int | None:
    """Return the scale of a decimal. As Avro specifies, an invalid definition counts as None."""
    precision, scale = schema.get("precision"), schema.get("scale", 0)
    is_decimal = _logical_type(schema) == "decimal" and schema["type"] in ("bytes", "fixed")
    if not (is_decimal and type(precision) is type(scale) is int):
        return None
    size = schema["size"] if schema["type"] == "fixed" else precision
    is_valid = 0 <= scale <= precision and 0 < precision <= (8 * size - 1) * math.log10(2)
    return scale if is_valid else None


def decimal_of(unscaled: bytes, scale: int) -> Decimal:
    """Return the decimal with a scale and the two's complement of an unscaled value."""
    if not unscaled:
        raise ValueError("a decimal has no bytes")
    return Decimal(int.from_bytes(unscaled, signed=True)).scaleb(-scale, EXACT)


def _logical_type(schema: Mapping[str, Any]) -> str:
    return str(schema.get("logicalType", "")).removeprefix(_TABLE)


def _rewritten(schema: Any, rename: Callable[[Any], str | None], keeps_defaults: bool) -> Any:
    """Return a copy of a schema, parsed or not, with the logical types that `rename` returns."""
    rewrite = functools.partial(_rewritten, rename=rename, keeps_defaults=keeps_defaults)
    if isinstance(schema, list):
        return list(map(rewrite, schema))
    if not isinstance(schema, dict):
        return schema
    copy = dict(schema)
    if not keeps_defaults:
        copy.pop("default", None)
    if copy.pop("logicalType", None) is not None and (name := rename(schema)):
        copy["logicalType"] = name
    # A field is a dict with a type as well.
    for key in copy.keys() & {"type", "fields", "items", "values"}:
        copy[key] = rewrite(copy[key])
    if named := copy.get("__named_schemas"):
        copy["__named_schemas"] = dict(zip(named, map(rewrite, named.values()), strict=True))
    return copy


def underlying_types(schema: Any) -> Any:
    """Return a schema whose values are those of the underlying types, as in a generic record."""
    return _rewritten(schema, lambda part: None, keeps_defaults=True)


def table_types(writer_schema: Any) -> Any:
    """Return a writer schema whose values are those of the underlying types, with their units.

    A value whose unit or scale matters to a column is an instance of this module's subclasses of
    `int` and `bytes`. Creating such a value cannot fail. The result also lacks the defaults and
    the invalid decimals of `writer_schema`, which fastavro would reject and Flink ignores.
    """

    def rename(part: Mapping[str, Any]) -> str | None:
        has_unit = unit_of(part) is not int or scale_of(part) is not None
        return _TABLE + _logical_type(part) if has_unit else None

    register_conversions()
    return _rewritten(writer_schema, rename, keeps_defaults=False)


def written_types(schema: Any) -> Any:
    """Return a schema that accepts both underlying values and the objects of logical types.

    fastavro 1.16 rejects a `uuid` string that is malformed. Flink writes it unchanged.
    """

    def rename(part: Mapping[str, Any]) -> str:
        name = str(part["logicalType"])
        return _ROW + name if (part.get("type"), name) == ("string", "uuid") else name

    register_conversions()
    return _rewritten(schema, rename, keeps_defaults=True)


def row_types(schema: Any, *, is_written: bool = False) -> Any:
    """Return a schema for the Rows of PyFlink's `AvroRowDeserializationSchema`.

    Dates, times, decimals and timestamps are converted. A timestamp is a naive time in UTC.

    Args:
        is_written: Whether fastavro may also convert the objects of other logical types.
    """

    def rename(part: Mapping[str, Any]) -> str | None:
        name, avro_type = _logical_type(part), str(part["type"])
        if avro_type == "long" and name in _MICROS_PER_UNIT:
            return _ROW + name
        if scale_of(part) is not None and not is_written:
            return _ROW + name
        return name if is_written or (avro_type, name) in _ROW_TYPES else None

    register_conversions()
    return _rewritten(schema, rename, keeps_defaults=True)


@contextmanager
def public_type_names() -> Iterator[None]:
    """Remove the `_ROW` prefix from the logical types in a `ValueError` from fastavro's writer."""
    try:
        yield
    except ValueError as error:
        key = "'logicalType': '"
        # For a union, the cause explains why the value matches none of the members.
        for raised in filter(None, (error, error.__cause__)):
            raised.args = tuple(
                part.replace(key + _ROW, key) if isinstance(part, str) else part
                for part in raised.args
            )
        raise


def with_unit(value: Any, schema: Mapping[str, Any], reader_schema: Any = None) -> Any:
    """Convert a value of an underlying type as `table_types` describes."""
    if (scale := scale_of(schema)) is None:
        return unit_of(schema)(value) if type(value) is int else value
    unscaled = Unscaled(value)
    unscaled.scale = scale
    return unscaled


def _timestamp(unit: int, value: int, *schemas: Any) -> datetime.datetime:
    return _EPOCH + _MICROSECOND * (value * unit)


def _uuid_string(value: Any, *schemas: Any) -> Any:
    return str(value) if isinstance(value, UUID) else value


def _timestamp_number(unit: int, value: Any, *schemas: Any) -> Any:
    if not isinstance(value, datetime.datetime):
        return value
    return (utc_time(value) - _EPOCH) // _MICROSECOND // unit


@functools.cache
def register_conversions() -> None:
    """Register the private logical types with fastavro. Each process must do so before use."""
    fastavro = fastavro_library()
    readers, writers = fastavro.read.LOGICAL_READERS, fastavro.write.LOGICAL_WRITERS
    writers[f"string-{_ROW}uuid"] = _uuid_string
    for name in _UNITS:
        readers[f"long-{_TABLE}{name}"] = with_unit
    for name in ("bytes", "fixed"):
        readers[f"{name}-{_TABLE}decimal"] = with_unit
        readers[f"{name}-{_ROW}decimal"] = lambda value, schema, _: decimal_of(
            value, schema.get("scale", 0)
        )
    for name, unit in _MICROS_PER_UNIT.items():
        readers[f"long-{_ROW}{name}"] = functools.partial(_timestamp, unit)
        writers[f"long-{_ROW}{name}"] = functools.partial(_timestamp_number, unit)
