"""Conversion between records and Arrow columns, based on type information.

A Row or a tuple has one column per field (f0, f1, ... for tuples). Any other type has the single
column `f0`. FLOAT values are narrowed to 32 bits. BIG_INT and BIG_DEC are unbounded in Python, so
they are stored in string columns, whereas the DECIMAL values of tables are stored as
`decimal128`. Objects of unknown type are pickled individually into binary columns.

Columns from other producers, such as Parquet files, may have different Arrow types. They are read
according to their actual type.
"""

from __future__ import annotations

import pickle
from array import array
from collections.abc import Callable, Iterable, Sequence
from copy import copy
from datetime import datetime
from decimal import Decimal
from typing import Any, cast

import numpy as np
import pyarrow as pa

from flowyarn.common.time import NO_TIMESTAMP, Instant
from flowyarn.common.typeinfo import (
    BasicType,
    BasicTypeInfo,
    DateTypeInfo,
    DecimalTypeInfo,
    ExternalTypeInfo,
    LocalTimeTypeInfo,
    MapTypeInfo,
    RowTypeInfo,
    TimeIntervalTypeInfo,
    TimestampTypeInfo,
    TimeTypeInfo,
    TupleTypeInfo,
    TypeInformation,
    element_type,
    is_instant,
)
from flowyarn.common.types import Row, RowKind, row_maker
from flowyarn.errors import TypeMismatchError
from flowyarn.records import conversion
from flowyarn.records.sql_values import to_instant, utc_time

#: The Arrow type for FLOAT. A Python float that is too large for it silently becomes infinity.
_FLOAT = pa.float32()

#: The last column of a changelog, which contains `RowKind` values.
ROW_KIND = pa.field("$kind", pa.int8())
#: The column of a deserialized batch that holds the index of each row's message. See
#: `DeserializationSchema.deserialize_columns`.
MESSAGE_INDEX = pa.field("$message", pa.int32())

#: For this many values of these types, `to_pylist` costs less than a conversion through NumPy.
_FEW_VALUES = 8
_SCALAR_TYPE_IDS = frozenset(
    column_type.id
    for column_type in (pa.bool_(), pa.int8(), pa.int32(), pa.int64(), pa.float64(), pa.string())
)

_BASIC_TYPES: dict[BasicType, pa.DataType] = {
    BasicType.STRING: pa.string(),
    BasicType.BYTE: pa.int8(),
    BasicType.BOOLEAN: pa.bool_(),
    BasicType.SHORT: pa.int16(),
    BasicType.INT: pa.int32(),
    BasicType.LONG: pa.int64(),
    BasicType.FLOAT: pa.float32(),
    BasicType.DOUBLE: pa.float64(),
    BasicType.CHAR: pa.string(),
    BasicType.BIG_INT: pa.string(),
    BasicType.BIG_DEC: pa.string(),
    BasicType.INSTANT: pa.struct(
        [pa.field("seconds", pa.int64(), False), pa.field("nanos", pa.int32(), False)]
    ),
}


def arrow_type(type_info: TypeInformation, in_file: bool = False) -> pa.DataType:
    """Return the Arrow type for values of the given type.

    With `in_file`, an instant is a timestamp with the zone UTC, which other programs can read.
    """
    if isinstance(type_info, ExternalTypeInfo):
        return arrow_type(type_info._type_info, in_file)
    if in_file and is_instant(type_info):
        return pa.timestamp("us", "UTC")
    if isinstance(type_info, DecimalTypeInfo):
        return pa.decimal128(type_info._precision, type_info._scale)
    if isinstance(type_info, BasicTypeInfo):
        return _BASIC_TYPES[type_info._basic_type]
    if isinstance(type_info, RowTypeInfo | TupleTypeInfo):
        return pa.struct(_fields(type_info, in_file))
    if (element := _element_type(type_info)) is not None:
        return pa.list_(arrow_type(element, in_file))
    if isinstance(type_info, MapTypeInfo):
        key, value = type_info._key_type_info, type_info._value_type_info
        return pa.map_(arrow_type(key, in_file), arrow_type(value, in_file))
    local = type_info._time_type.name if isinstance(type_info, LocalTimeTypeInfo) else ""
    if isinstance(type_info, DateTypeInfo) or local == "LOCAL_DATE":
        return pa.date32()
    if isinstance(type_info, TimeTypeInfo) or local == "LOCAL_TIME":
        return pa.time64("us")
    if isinstance(type_info, TimestampTypeInfo) or local == "LOCAL_DATE_TIME":
        return pa.timestamp("us")
    if isinstance(type_info, TimeIntervalTypeInfo):
        return pa.int64()
    return pa.binary()


def _fields(type_info: RowTypeInfo | TupleTypeInfo, in_file: bool = False) -> list[pa.Field]:
    pairs = zip(type_info.get_field_names(), type_info.get_field_types(), strict=True)
    return [pa.field(name, arrow_type(field_type, in_file)) for name, field_type in pairs]


def arrow_schema(type_info: TypeInformation) -> pa.Schema:
    """Return the Arrow schema for records of the given type."""
    return cast(pa.Schema, _plan(type_info).schema)


class _Plan:
    """The cached schema and value converters for a record type.

    `to_arrow` and `from_arrow` have one entry per column. An entry is a function that converts a
    list of values, or None if pyarrow needs no conversion.
    """

    def __init__(self, type_info: TypeInformation) -> None:
        while isinstance(type_info, ExternalTypeInfo):
            type_info = type_info._type_info
        self.is_row = isinstance(type_info, RowTypeInfo)
        self.is_tuple = isinstance(type_info, TupleTypeInfo)
        self.convert = conversion.converter(type_info)
        if isinstance(type_info, RowTypeInfo | TupleTypeInfo):
            types = type_info.get_field_types()
            self.schema = pa.schema(_fields(type_info))
        else:
            types = [type_info]
            self.schema = pa.schema([pa.field("f0", arrow_type(type_info))])
        self.make_rows = row_maker(self.schema.names)
        self.names: list[str] = self.schema.names
        self.to_arrow = [_encoder(field_type) for field_type in types]
        self.from_arrow = [_decoder(field_type) for field_type in types]


def _plan(type_info: TypeInformation) -> _Plan:
    # The plan is stored on the type object, not in a dict by type: types compare as equal even if
    # their fields have different names.
    plan = type_info.__dict__.get("_cached_arrow_plan")
    if plan is None:
        plan = type_info.__dict__["_cached_arrow_plan"] = _Plan(type_info)
    return cast(_Plan, plan)


# ---------------------------------------------------------------------------------- rows to columns


def columns_from_rows(rows: Sequence[Any], type_info: TypeInformation) -> pa.RecordBatch:
    """Convert records to columns, coercing values to the declared type if necessary.

    Raises:
        TypeMismatchError: If a record does not match the declared type, or has a row kind other
            than INSERT, which columns cannot represent.
    """
    plan = _plan(type_info)
    try:
        columns = _columns(rows, plan)
        if _infinities(columns.columns):
            raise OverflowError("a number is infinite or overflowed to infinity")
        return columns
    except (pa.ArrowException, TypeError, ValueError, OverflowError, AttributeError) as error:
        if plan.convert is None:
            raise
        converted = plan.convert(list(rows))
        if converted is rows:
            raise TypeMismatchError(
                f"cannot convert records to columns with schema {plan.schema}", detail=str(error)
            ) from error
        return _columns(converted, plan)


def _columns(rows: Sequence[Any], plan: _Plan) -> pa.RecordBatch:
    if plan.is_row:
        if any([row._fields is not None and row._fields != plan.names for row in rows]):
            raise TypeError("row fields do not match the declared names and order")
        if any([row._row_kind is not RowKind.INSERT for row in rows]):
            raise TypeMismatchError(
                "cannot convert an update or delete Row to columns",
                hint="process changelogs as rows, with Python functions and row formats",
            )
        rows = [row._values for row in rows]
    elif plan.is_tuple and not all([isinstance(row, tuple) for row in rows]):
        raise TypeError("records are not tuples")
    if not (plan.is_row or plan.is_tuple):
        columns: list[Any] = [rows]
    else:
        columns = list(zip(*rows, strict=True)) if rows else [() for _ in plan.names]
        if len(columns) != len(plan.names):
            raise TypeError("the number of fields does not match the declared type")
    arrays = [
        pa.array(column if encode is None else encode(list(column)), field.type)
        for column, encode, field in zip(columns, plan.to_arrow, plan.schema, strict=True)
    ]
    return pa.RecordBatch.from_arrays(arrays, schema=plan.schema)


def changelog_from_rows(rows: Sequence[Any], type_info: TypeInformation) -> pa.RecordBatch:
    """Convert Rows like `columns_from_rows`, and append a column of their row kinds."""
    inserts, kinds = list(rows), bytearray(len(rows))
    for index, row in enumerate(rows):
        if isinstance(row, Row) and row._row_kind is not RowKind.INSERT:
            kinds[index] = row._row_kind.value
            inserts[index] = copy(row)
            inserts[index].set_row_kind(RowKind.INSERT)
    return with_row_kinds(columns_from_rows(inserts, type_info), kinds)


def with_row_kinds(columns: pa.RecordBatch, kinds: Any) -> pa.RecordBatch:
    """Return a changelog of `columns` and a contiguous buffer of one byte per row kind."""
    return columns.append_column(ROW_KIND, pa.array(np.frombuffer(kinds, np.int8)))


def column_encoder(type_info: TypeInformation) -> Callable[[list[Any]], pa.Array]:
    """Return a function that converts the values of one field to a column, without coercion."""
    encode, column_type = _encoder(type_info), arrow_type(type_info)
    return lambda values: pa.array(values if encode is None else encode(values), column_type)


def cast_column(column: pa.Array, target_type: pa.DataType) -> pa.Array:
    """Cast a column to another type, allowing loss of precision but not overflow.

    Raises:
        ArrowInvalid: If a value is out of range or invalid for the target type.
    """
    import pyarrow.compute as pc

    options = pc.CastOptions(
        target_type,
        allow_time_truncate=True,
        allow_float_truncate=pa.types.is_integer(column.type) and pa.types.is_floating(target_type),
    )
    converted = pc.cast(column, options=options)
    if _infinities([converted]) > _infinities([column], pa.float64()):
        raise pa.ArrowInvalid(f"a value in the column is out of range for type {target_type}")
    return converted


def _infinities(columns: Iterable[pa.Array], kind: pa.DataType = _FLOAT) -> int:
    """Count the infinite values of type `kind` in columns, including nested columns."""
    count = 0
    for column in columns:
        if column.type == kind:
            count += int(np.isinf(column.to_numpy(zero_copy_only=False)).sum())
        elif pa.types.is_struct(column.type):
            count += _infinities(column.flatten(), kind)
        elif pa.types.is_map(column.type):
            count += _infinities([column.keys, column.items], kind)
        elif pa.types.is_list(column.type):
            count += _infinities([column.flatten()], kind)
    return count


_Values = Callable[[list[Any]], list[Any]]


def _encoder(type_info: TypeInformation) -> _Values | None:
    """Return a converter from Python values to pyarrow input, or None if none is needed."""
    encode = _encode_one(type_info)
    return (
        None
        if encode is None
        else lambda values: [None if v is None else encode(v) for v in values]
    )


def _encode_one(type_info: TypeInformation) -> Callable[[Any], Any] | None:
    if isinstance(type_info, ExternalTypeInfo):
        return _encode_one(type_info._type_info)
    if isinstance(type_info, DecimalTypeInfo):
        return None
    if isinstance(type_info, BasicTypeInfo):
        return _BASIC_ENCODERS.get(type_info._basic_type)
    if isinstance(type_info, RowTypeInfo | TupleTypeInfo):
        names = type_info.get_field_names()
        encoders = [
            _nullable(_encode_one(field_type)) for field_type in type_info.get_field_types()
        ]
        return lambda row: {
            name: value if encode is None else encode(value)
            for name, encode, value in zip(names, encoders, row, strict=True)
        }
    element = _element_type(type_info)
    if element is not None:
        encode = _nullable(_encode_one(element))
        return None if encode is None else lambda values: [encode(v) for v in values]
    if isinstance(type_info, MapTypeInfo):
        keys = _nullable(_encode_one(type_info._key_type_info)) or _identity
        values_ = _nullable(_encode_one(type_info._value_type_info)) or _identity
        return lambda value: [(keys(k), values_(v)) for k, v in value.items()]
    if isinstance(type_info, TimeIntervalTypeInfo):
        return type_info.to_internal_type
    return pickle.dumps if _is_opaque(type_info) else None


def _encode_text(kind: type) -> Callable[[Any], str]:
    def encode(value: Any) -> str:
        if not isinstance(value, kind):
            raise TypeError(f"{value!r} is not of type {kind.__name__}")
        return str(value)

    return encode


def _encode_instant(value: Instant | datetime) -> dict[str, int]:
    # A table connector may pass its SQL values to a format of the DataStream API.
    instant = to_instant(utc_time(value)) if isinstance(value, datetime) else value
    return {"seconds": instant.seconds, "nanos": instant.nanos}


_BASIC_ENCODERS: dict[BasicType, Callable[[Any], Any]] = {
    BasicType.BIG_INT: _encode_text(int),
    BasicType.BIG_DEC: _encode_text(Decimal),
    BasicType.INSTANT: _encode_instant,
}


def _identity(value: Any) -> Any:
    return value


def _nullable(convert: Callable[[Any], Any] | None) -> Callable[[Any], Any] | None:
    return None if convert is None else lambda value: None if value is None else convert(value)


def _element_type(type_info: TypeInformation) -> TypeInformation | None:
    return None if conversion.is_bytes(type_info) else element_type(type_info)


def _is_opaque(type_info: TypeInformation) -> bool:
    """Return whether the type is opaque, so that its values are pickled."""
    return arrow_type(type_info) == pa.binary() and not conversion.is_bytes(type_info)


# ---------------------------------------------------------------------------------- columns to rows


def rows_from_columns(columns: pa.RecordBatch, type_info: TypeInformation) -> list[Any]:
    """Convert columns to Rows, tuples or plain values, depending on the type."""
    plan = _plan(type_info)
    values = [
        values_of(column) if decode is None else decode(values_of(column))
        for column, decode in zip(columns.columns, plan.from_arrow, strict=True)
    ]
    if plan.is_row:
        return plan.make_rows(zip(*values, strict=True)) if values else []
    if plan.is_tuple:
        return list(zip(*values, strict=True)) if values else []
    return values[0]


def rows_from_changelog(changelog: pa.RecordBatch, type_info: TypeInformation) -> list[Any]:
    """Convert columns to Rows, whose row kinds are in the last column."""
    last, kinds = changelog.num_columns - 1, list(RowKind)
    rows = rows_from_columns(changelog.remove_column(last), type_info)
    for row, kind in zip(rows, values_of(changelog.column(last)), strict=True):
        row._row_kind = kinds[kind]
    return rows


def column_decoder(type_info: TypeInformation) -> Callable[[pa.Array], list[Any]]:
    """Return the inverse of `column_encoder`."""
    decode = None if isinstance(type_info, DecimalTypeInfo) else _decoder(type_info)
    return values_of if decode is None else lambda column: decode(values_of(column))


def milliseconds_of(column: pa.Array) -> array[int]:
    """Round naive timestamps down to epoch milliseconds, with NO_TIMESTAMP for nulls."""
    # A cast to milliseconds would round times before 1970 up.
    unit = column.type.unit if pa.types.is_timestamp(column.type) else None
    is_nanos = unit == "ns"
    ticks = column if unit in ("us", "ns") else column.cast(pa.timestamp("us"), safe=False)
    ticks = ticks.view(pa.int64())
    ticks = ticks.fill_null(0) if column.null_count else ticks
    epoch_ms = ticks.to_numpy() // (1_000_000 if is_nanos else 1000)
    if column.null_count:
        epoch_ms[column.is_null().to_numpy(zero_copy_only=False)] = NO_TIMESTAMP
    times = array("q")
    times.frombytes(epoch_ms.tobytes())
    return times


def stores_plain_values(type_info: TypeInformation, columns: Iterable[int]) -> bool:
    """Return whether the given columns store their field values without encoding.

    For example, a BigInteger is stored as a string, and an Instant or a tuple as a struct. Callers
    must read such values (for example keys) from rows, because the column values differ from the
    row values.
    """
    plan = _plan(type_info)
    return all(
        plan.from_arrow[index] is None and not pa.types.is_nested(plan.schema.field(index).type)
        for index in columns
    )


def values_of(column: pa.Array) -> list[Any]:
    """Return a column's values as Python objects, like `to_pylist` but faster."""
    column_type = column.type
    if len(column) <= _FEW_VALUES and column_type.id in _SCALAR_TYPE_IDS:
        return cast(list[Any], column.to_pylist())
    if pa.types.is_null(column_type):
        return [None] * len(column)
    if pa.types.is_primitive(column_type) and not pa.types.is_temporal(column_type):
        if not column.null_count:
            return cast(list[Any], column.to_numpy(zero_copy_only=False).tolist())
        filled = column.fill_null(False if pa.types.is_boolean(column_type) else 0)
        values = filled.to_numpy(zero_copy_only=False).tolist()
        for index in column.is_null().to_numpy(zero_copy_only=False).nonzero()[0].tolist():
            values[index] = None
        return cast(list[Any], values)
    if (
        pa.types.is_string(column_type)
        or pa.types.is_large_string(column_type)
        or pa.types.is_binary(column_type)
    ):
        return cast(list[Any], column.to_numpy(zero_copy_only=False).tolist())
    if pa.types.is_date32(column_type) or column_type == pa.timestamp("us"):
        return cast(list[Any], column.to_numpy(zero_copy_only=False).tolist())
    if pa.types.is_decimal(column_type):
        texts = values_of(column.cast(pa.string()))
        return [None if text is None else Decimal(text) for text in texts]
    return cast(list[Any], column.to_pylist())


def _decoder(type_info: TypeInformation) -> _Values | None:
    """Return a converter from pyarrow output to Python values, or None if none is needed."""
    decode = _decode_one(type_info)
    return (
        None
        if decode is None
        else lambda values: [None if v is None else decode(v) for v in values]
    )


def _decode_one(type_info: TypeInformation) -> Callable[[Any], Any] | None:
    if isinstance(type_info, ExternalTypeInfo):
        return _decode_one(type_info._type_info)
    if isinstance(type_info, BasicTypeInfo):
        return _BASIC_DECODERS.get(type_info._basic_type)
    if isinstance(type_info, RowTypeInfo | TupleTypeInfo):
        decoders = [
            _nullable(_decode_one(field_type)) or _identity
            for field_type in type_info.get_field_types()
        ]
        names = type_info.get_field_names()
        make = row_maker(names)

        def values(struct: dict[str, Any]) -> tuple[Any, ...]:
            pairs = zip(decoders, struct.values(), strict=True)
            return tuple([decode(value) for decode, value in pairs])

        if isinstance(type_info, TupleTypeInfo):
            return values
        return lambda struct: make([values(struct)])[0]
    element = _element_type(type_info)
    if element is not None:
        decode = _nullable(_decode_one(element))
        return None if decode is None else lambda items: [decode(item) for item in items]
    if isinstance(type_info, MapTypeInfo):
        keys = _nullable(_decode_one(type_info._key_type_info)) or _identity
        values_ = _nullable(_decode_one(type_info._value_type_info)) or _identity
        return lambda pairs: {keys(k): values_(v) for k, v in pairs}
    if isinstance(type_info, TimeIntervalTypeInfo):
        return type_info.from_internal_type
    return pickle.loads if _is_opaque(type_info) else None


def _decode_instant(value: Any) -> Instant:
    if isinstance(value, dict):
        return Instant(value["seconds"], value["nanos"])
    # The column is a timestamp column from another producer.
    return to_instant(utc_time(value))


_BASIC_DECODERS: dict[BasicType, Callable[[Any], Any]] = {
    BasicType.BIG_INT: int,
    BasicType.BIG_DEC: lambda value: value if isinstance(value, Decimal) else Decimal(value),
    BasicType.INSTANT: _decode_instant,
}
