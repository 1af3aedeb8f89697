"""Records as Arrow columns, and columns as records, by their type information.

A Row becomes one column a field, a tuple likewise (f0, f1, ...), anything else one column `f0`.
Values survive the way there and back exactly. BIG_INT and BIG_DEC, which have no bound in Python,
are therefore columns of text; objects of unknown type are pickled one by one into binary ones.

Columns that were not made here (a Parquet file's) may be of other Arrow types than these: they are
read as what they are.
"""

from __future__ import annotations

import pickle
from array import array
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from typing import Any, cast

import numpy as np
import pyarrow as pa

from flowyarn.common.time import NO_TIMESTAMP, Instant
from flowyarn.common.typeinfo import (
    BasicType,
    BasicTypeInfo,
    DateTypeInfo,
    ExternalTypeInfo,
    ListTypeInfo,
    LocalTimeTypeInfo,
    MapTypeInfo,
    RowTypeInfo,
    TimeIntervalTypeInfo,
    TimestampTypeInfo,
    TimeTypeInfo,
    TupleTypeInfo,
    TypeInformation,
    _ArrayTypeInfo,
)
from flowyarn.common.types import RowKind, row_maker
from flowyarn.errors import TypeMismatchError
from flowyarn.records import conversion

#: The Arrow type of FLOAT. Python's floats may be too large for it; they become infinity then, and
#: no error.
_FLOAT = pa.float32()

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


def arrow_type(type_info: TypeInformation) -> pa.DataType:
    """The Arrow type of a column of such values."""
    if isinstance(type_info, ExternalTypeInfo):
        return arrow_type(type_info._type_info)
    if isinstance(type_info, BasicTypeInfo):
        return _BASIC_TYPES[type_info._basic_type]
    if isinstance(type_info, RowTypeInfo | TupleTypeInfo):
        return pa.struct(list(_fields(type_info)))
    if isinstance(type_info, _ArrayTypeInfo):
        if conversion.is_bytes(type_info):
            return pa.binary()
        return pa.list_(arrow_type(type_info._element_type))
    if isinstance(type_info, ListTypeInfo):
        return pa.list_(arrow_type(type_info.elem_type))
    if isinstance(type_info, MapTypeInfo):
        return pa.map_(arrow_type(type_info._key_type_info), arrow_type(type_info._value_type_info))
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


def _fields(type_info: RowTypeInfo | TupleTypeInfo) -> list[pa.Field]:
    pairs = zip(type_info.get_field_names(), type_info.get_field_types(), strict=True)
    return [pa.field(name, arrow_type(one)) for name, one in pairs]


def arrow_schema(type_info: TypeInformation) -> pa.Schema:
    """The schema of a batch of such records."""
    return cast(pa.Schema, _plan(type_info).schema)


class _Plan:
    """What follows from a type, worked out once: the schema, and how values enter and leave.

    `to_arrow` and `from_arrow` hold one function a column (of a list of values), or None where
    pyarrow knows the values as they are.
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
        self.to_arrow = [_encoder(one) for one in types]
        self.from_arrow = [_decoder(one) for one in types]


def _plan(type_info: TypeInformation) -> _Plan:
    # The plan is stored on the type object, not in a dict by type: types compare as equal even if
    # their fields have different names.
    plan = type_info.__dict__.get("_cached_arrow_plan")
    if plan is None:
        plan = type_info.__dict__["_cached_arrow_plan"] = _Plan(type_info)
    return cast(_Plan, plan)


# ---------------------------------------------------------------------------------- rows to columns


def columns_from_rows(rows: Sequence[Any], type_info: TypeInformation) -> pa.RecordBatch:
    """Records as columns; values that are not of their type yet are converted to it.

    Raises:
        TypeMismatchError: a record does not have the declared type, or is a change other than an
            insertion, which columns cannot say.
    """
    plan = _plan(type_info)
    try:
        columns = _columns(rows, plan)
        if _infinities(columns.columns):
            raise OverflowError("a number became infinite, or was")
        return columns
    except (pa.ArrowException, TypeError, ValueError, OverflowError, AttributeError) as error:
        if plan.convert is None:
            raise
        converted = plan.convert(list(rows))
        if converted is rows:
            raise TypeMismatchError(
                f"records cannot become columns of {plan.schema}", detail=str(error)
            ) from error
        return _columns(converted, plan)


def _columns(rows: Sequence[Any], plan: _Plan) -> pa.RecordBatch:
    if plan.is_row:
        if any([row._fields is not None and row._fields != plan.names for row in rows]):
            raise TypeError("fields in another order")
        if any([row._row_kind is not RowKind.INSERT for row in rows]):
            raise TypeMismatchError(
                "a Row that updates or deletes cannot become columns",
                hint="keep changelogs in rows: use Python functions and row formats",
            )
        rows = [row._values for row in rows]
    elif plan.is_tuple and not all([isinstance(row, tuple) for row in rows]):
        raise TypeError("not tuples")
    if not (plan.is_row or plan.is_tuple):
        columns: list[Any] = [rows]
    else:
        columns = list(zip(*rows, strict=True)) if rows else [() for _ in plan.names]
        if len(columns) != len(plan.names):
            raise TypeError("not as many fields as declared")
    arrays = [
        pa.array(column if encode is None else encode(list(column)), field.type)
        for column, encode, field in zip(columns, plan.to_arrow, plan.schema, strict=True)
    ]
    return pa.RecordBatch.from_arrays(arrays, schema=plan.schema)


def cast_column(column: pa.Array, wanted: pa.DataType) -> pa.Array:
    """The column as one of another type, which may have fewer digits, but has room for all values.

    Raises:
        ArrowInvalid: a value does not fit, or is none of that type.
    """
    import pyarrow.compute as pc

    options = pc.CastOptions(
        wanted,
        allow_time_truncate=True,
        allow_float_truncate=pa.types.is_integer(column.type) and pa.types.is_floating(wanted),
    )
    converted = pc.cast(column, options=options)
    if _infinities([converted]) > _infinities([column], pa.float64()):
        raise pa.ArrowInvalid(f"a number of the column does not fit into the type {wanted}")
    return converted


def _infinities(columns: Iterable[pa.Array], kind: pa.DataType = _FLOAT) -> int:
    """How many infinite numbers columns have, in nested ones too, of FLOAT or of the given type."""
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
    """Python values -> what pyarrow takes for the Arrow type; None where that is the same."""
    one = _encode_one(type_info)
    return None if one is None else lambda values: [None if v is None else one(v) for v in values]


def _encode_one(type_info: TypeInformation) -> Callable[[Any], Any] | None:
    if isinstance(type_info, ExternalTypeInfo):
        return _encode_one(type_info._type_info)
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
        keys = _nullable(_encode_one(type_info._key_type_info)) or _same
        values_ = _nullable(_encode_one(type_info._value_type_info)) or _same
        return lambda value: [(keys(k), values_(v)) for k, v in value.items()]
    if isinstance(type_info, TimeIntervalTypeInfo):
        return type_info.to_internal_type
    return pickle.dumps if _is_opaque(type_info) else None


def _encode_text(kind: type) -> Callable[[Any], str]:
    def encode(value: Any) -> str:
        if not isinstance(value, kind):
            raise TypeError(f"{value!r} is no {kind.__name__}")
        return str(value)

    return encode


_BASIC_ENCODERS: dict[BasicType, Callable[[Any], Any]] = {
    BasicType.BIG_INT: _encode_text(int),
    BasicType.BIG_DEC: _encode_text(Decimal),
    BasicType.INSTANT: lambda value: {"seconds": value.seconds, "nanos": value.nanos},
}


def _same(value: Any) -> Any:
    return value


def _nullable(one: Callable[[Any], Any] | None) -> Callable[[Any], Any] | None:
    return None if one is None else lambda value: None if value is None else one(value)


def _element_type(type_info: TypeInformation) -> TypeInformation | None:
    if isinstance(type_info, ListTypeInfo):
        return type_info.elem_type
    if isinstance(type_info, _ArrayTypeInfo) and not conversion.is_bytes(type_info):
        return type_info._element_type
    return None


def _is_opaque(type_info: TypeInformation) -> bool:
    """Whether nothing is known of the values, so that they are pickled."""
    return arrow_type(type_info) == pa.binary() and not conversion.is_bytes(type_info)


# ---------------------------------------------------------------------------------- columns to rows


def rows_from_columns(columns: pa.RecordBatch, type_info: TypeInformation) -> list[Any]:
    """Columns as records: Rows, tuples or plain values, as the type says."""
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


def milliseconds_of(column: pa.Array) -> array[int]:
    """Times without zone as ms since the epoch; NO_TIMESTAMP where there is none."""
    whole = column.cast(pa.timestamp("ms"), safe=False).cast(pa.int64())
    times = array("q")
    times.frombytes(whole.fill_null(NO_TIMESTAMP).to_numpy().tobytes())
    return times


def hold_values(type_info: TypeInformation, columns: Iterable[int]) -> bool:
    """Whether columns of such records hold their fields as they are: not in an encoded form.

    A BigInteger is a string in its column, an Instant or a tuple a struct: who takes values from
    columns (as keys, say) must take them from rows then, or they differ from those of rows.
    """
    plan = _plan(type_info)
    return all(
        plan.from_arrow[index] is None and not pa.types.is_nested(plan.schema.field(index).type)
        for index in columns
    )


def values_of(column: pa.Array) -> list[Any]:
    """The values of a column as plain Python objects, nulls as None: `to_pylist`, but faster."""
    column_type = column.type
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
    return cast(list[Any], column.to_pylist())


def _decoder(type_info: TypeInformation) -> _Values | None:
    """What pyarrow gives for the Arrow type -> Python values; None where that is the same."""
    one = _decode_one(type_info)
    return None if one is None else lambda values: [None if v is None else one(v) for v in values]


def _decode_one(type_info: TypeInformation) -> Callable[[Any], Any] | None:
    if isinstance(type_info, ExternalTypeInfo):
        return _decode_one(type_info._type_info)
    if isinstance(type_info, BasicTypeInfo):
        return _BASIC_DECODERS.get(type_info._basic_type)
    if isinstance(type_info, RowTypeInfo | TupleTypeInfo):
        decoders = [
            _nullable(_decode_one(field_type)) or _same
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
        keys = _nullable(_decode_one(type_info._key_type_info)) or _same
        values_ = _nullable(_decode_one(type_info._value_type_info)) or _same
        return lambda pairs: {keys(k): values_(v) for k, v in pairs}
    if isinstance(type_info, TimeIntervalTypeInfo):
        return type_info.from_internal_type
    return pickle.loads if _is_opaque(type_info) else None


def _decode_instant(value: Any) -> Instant:
    if isinstance(value, dict):
        return Instant(value["seconds"], value["nanos"])
    # The column was not written by us, but is a timestamp.
    return Instant(int(value.replace(microsecond=0).timestamp()), value.microsecond * 1_000)


_BASIC_DECODERS: dict[BasicType, Callable[[Any], Any]] = {
    BasicType.BIG_INT: int,
    BasicType.BIG_DEC: lambda value: value if isinstance(value, Decimal) else Decimal(value),
    BasicType.INSTANT: _decode_instant,
}
