"""The shapes and types of the records that built-in field aggregates emit.

A single aggregate emits a copy of the first record that arrived for the key, with the aggregated
field replaced by the result. If the aggregate has no field, it emits only the result. `min_by` and
`max_by` emit a whole record. Multiple aggregates and record counts emit `(key fields...,
values...)`.

As in Flink, a sum has the type of its field, so a sum of INT wraps around at 32 bits. Wrapping once
at the end is equivalent to wrapping after every addition. States therefore use the most convenient
type (Python integers for rows, 64 bits for columns), and only emitted values are narrowed. Sums of
FLOAT are computed with 64 bits and emitted with 32. Records without a declared type use Python's
unbounded integers.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import (
    BasicType,
    BasicTypeInfo,
    ExternalTypeInfo,
    RowTypeInfo,
    TupleTypeInfo,
    TypeInformation,
    Types,
)
from flowyarn.datastream.operator_specs import FieldAggregate
from flowyarn.records.conversion import all_fit, wrapped
from flowyarn.records.values import no_copy
from flowyarn_engine.operators.aggregates.builtin import Aggregate, aggregate_of
from flowyarn_engine.operators.records import replace_fields

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn_engine.state.table import StateTable

#: Bits and `struct` code of each integer type.
_INTEGERS: Final = {
    BasicType.BYTE: (8, "b"),
    BasicType.SHORT: (16, "h"),
    BasicType.INT: (32, "i"),
    BasicType.LONG: (64, "q"),
}

_NUMBERS: Final = frozenset({*_INTEGERS, BasicType.FLOAT, BasicType.DOUBLE, BasicType.BIG_INT})

Fit = Callable[[list[Any]], list[Any]]


class AggregateResults:
    """Builds the output records of a set of aggregates for one input type.

    Args:
        aggregates: The aggregates to compute.
        key_fields: The fields that form the key. Empty if there is no key, and None if the key is
            not selected by field.
        records: The input record type, or None if unknown.

    Attributes:
        aggregates: The implementations of the aggregates.
        replaces: The aggregated field, if each result is a copy of the first record that arrived
            for its key, with this field replaced by the aggregate value. None if the results have
            any other shape.
        records: The input record type, or None if unknown.
        type_info: The result type, or None if unknown.
    """

    def __init__(
        self,
        aggregates: Sequence[FieldAggregate],
        key_fields: Sequence[int | str] | None,
        records: TypeInformation | None = None,
    ) -> None:
        self.aggregates = [aggregate_of(aggregate) for aggregate in aggregates]
        self._key_fields = key_fields
        first = self.aggregates[0]
        self._are_tuples = len(aggregates) > 1 or (first.kind == "count" and first.field is None)
        self.replaces = None if self._are_tuples or first.keeps_record else first.field
        self._learn(records)

    def learn(self, records: TypeInformation | None) -> None:
        """Set the input record type to `records`, the type of the current batch. Ignore None."""
        if records is not None and records is not self.records:
            self._learn(records)

    def _learn(self, records: TypeInformation | None) -> None:
        self.records = records
        self._values = [_type_of_value(aggregate, records) for aggregate in self.aggregates]
        self._fits = [
            _fit(value_type) if aggregate.kind == "sum" else no_copy
            for aggregate, value_type in zip(self.aggregates, self._values, strict=True)
        ]
        self.type_info = None if records is None else self._type_of_results(records)

    def _type_of_results(self, records: TypeInformation) -> TypeInformation | None:
        value = self._values[0]
        if not self._are_tuples:
            if self.replaces is None or value is None:
                return value
            return _with_field(records, self.replaces, value)
        if self._key_fields is None:
            return None
        parts = [_type_of_field(records, field) for field in self._key_fields] + self._values
        known_types = [part for part in parts if part is not None]
        return Types.TUPLE(known_types) if len(known_types) == len(parts) else None

    def rows(self, keys: Sequence[Any], firsts: list[Any], values: list[list[Any]]) -> list[Any]:
        """Build the output records from the aggregate values, as rows.

        Args:
            keys: The key of each result.
            firsts: The first record that arrived for each key, which supplies the fields that are
                not aggregated. Ignored if `replaces` is None.
            values: The values of each aggregate. Sums are narrowed to their type.
        """
        values = [fit(value) for value, fit in zip(values, self._fits, strict=True)]
        if self.replaces is not None:
            return replace_fields(firsts, self.replaces, values[0])
        if not self._are_tuples:
            return values[0]
        width = 1 if self._key_fields is None else len(self._key_fields)
        heads: Any = [keys] if width == 1 else zip(*keys, strict=True) if width else ()
        return list(zip(*heads, *values, strict=True))

    def of_states(
        self, firsts: StateTable, tables: Sequence[StateTable], keys: Sequence[Any]
    ) -> list[Any]:
        """Build the output records for `keys` from keyed state.

        Args:
            firsts: Maps each key to the first record that arrived for it, which supplies the fields
                that are not aggregated.
            tables: For each aggregate, its state by key.
            keys: The keys to build output records for.
        """
        values = [
            aggregate.results([table.get(key) for key in keys])
            for aggregate, table in zip(self.aggregates, tables, strict=True)
        ]
        needed = keys if self.replaces is not None else ()
        return self.rows(keys, [firsts.get(key) for key in needed], values)

    def columns(
        self, keys: Sequence[pa.Array], firsts: pa.RecordBatch, values: Sequence[Any]
    ) -> pa.RecordBatch:
        """Build the output records as columns. Not supported for `min_by` and `max_by`.

        Args:
            keys: The columns of the key fields.
            firsts: For each result, the first record that arrived for its key, which supplies the
                fields that are not aggregated. Ignored if `replaces` is None.
            values: The values of each aggregate, as an array or a list.
        """
        import pyarrow as pa

        from flowyarn.common.fields import column_indices
        from flowyarn.records.arrow import arrow_type

        arrays = list(keys) if self._are_tuples else []
        for column, value_type, fit in zip(values, self._values, self._fits, strict=True):
            assert value_type is not None, "a columnar batch must have a type"
            arrow = arrow_type(value_type)
            if isinstance(column, list):
                arrays.append(pa.array(fit(column), arrow))
            else:
                arrays.append(pa.array(column.astype(arrow.to_pandas_dtype(), copy=False)))
        if self.replaces is None:
            return pa.RecordBatch.from_arrays(arrays, names=[f"f{i}" for i in range(len(arrays))])
        (position,) = column_indices(firsts.schema, (self.replaces,))
        return firsts.set_column(position, firsts.schema.field(position).name, arrays[0])


def _type_of_field(records: TypeInformation, field: int | str) -> TypeInformation | None:
    """Return the type of a field, selected by position or name, or None if unknown."""
    position = _position(records, field)
    return None if position is None else _plain(records).get_field_types()[position]


def _plain(records: TypeInformation) -> Any:
    while isinstance(records, ExternalTypeInfo):
        records = records._type_info
    return records


def _position(records: TypeInformation, field: int | str) -> int | None:
    """Return the position of a field in a row or tuple type, or None if there is no such field.

    As in `fields.getter`, `field` is a position, a field name, or a positional name such as `f0`.
    """
    records = _plain(records)
    if not isinstance(records, RowTypeInfo | TupleTypeInfo):
        return None
    names, count = records.get_field_names(), len(records.get_field_types())
    if isinstance(field, str):
        if field in names:
            return names.index(field)
        if not (field[:1] == "f" and field[1:].isdecimal()):
            return None
        field = int(field[1:])
    return field % count if -count <= field < count else None


def _type_of_value(aggregate: Aggregate, records: TypeInformation | None) -> TypeInformation | None:
    if aggregate.kind == "count":
        return Types.LONG()
    if records is None or aggregate.keeps_record:
        return records
    field = aggregate.field
    value_type = _plain(records) if field is None else _type_of_field(records, field)
    if aggregate.kind != "avg" or value_type is None:
        return value_type
    return Types.DOUBLE() if getattr(value_type, "_basic_type", None) in _NUMBERS else None


def _with_field(
    records: TypeInformation, field: int | str, kind: TypeInformation
) -> TypeInformation | None:
    """Return the record type with the type of `field` replaced by `kind`."""
    position = _position(records, field)
    if position is None:
        return None
    plain = _plain(records)
    types = list(plain.get_field_types())
    if types[position] == kind:
        return records
    types[position] = kind
    if isinstance(plain, TupleTypeInfo):
        return Types.TUPLE(types)
    return RowTypeInfo(types, plain.get_field_names() if plain.named else None)


def _fit(kind: TypeInformation | None) -> Fit:
    """Return a function that narrows sums to the type `kind`."""
    if not isinstance(kind, BasicTypeInfo):
        return no_copy
    if kind._basic_type is BasicType.FLOAT:
        return _fit_floats
    if kind._basic_type not in _INTEGERS:
        return no_copy
    bits, code = _INTEGERS[kind._basic_type]

    def fit(values: list[Any]) -> list[Any]:
        if all_fit(code, values):
            return values
        return [wrapped(value, bits) if isinstance(value, int) else value for value in values]

    return fit


def _fit_floats(values: list[Any]) -> list[Any]:
    try:
        return array("f", values).tolist()
    except TypeError:  # a value is not a number, such as None
        return [array("f", [value])[0] if isinstance(value, float) else value for value in values]
