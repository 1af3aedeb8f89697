"""A running reduce by key on columns, for functions that are expressions.

A key's records go through the function one after the other, all keys beside each other: see
`arrays.run`. So the order within a key, and with it every bit of a sum, is that of a plain loop.
Where too few keys are left the function itself is called with their records. Sums of integers need
no order: they take the way of the built-in ones.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from types import FunctionType
from typing import Any, Final

import numpy as np
import pyarrow as pa

from flowyarn.common.typeinfo import TupleTypeInfo
from flowyarn.expressions.columns import Evaluation, outer_names
from flowyarn.expressions.tree import Argument, Binary, Field, Node
from flowyarn.expressions.values import (
    Integers,
    NotVectorizable,
    Record,
    RowFallbackRequired,
    full,
    kind_of,
)
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.aggregates import arrays
from flowyarn_engine.operators.aggregates.arrays import Array
from flowyarn_engine.operators.functions.column_functions import FAILURES_MAX, ROWS_MIN, watched
from flowyarn_engine.state.table import StateTable

#: With fewer keys than this, a round over columns costs more than calling the function.
_KEYS_MIN: Final = 128


class _Records(arrays.KeyArrays):
    """What keys have come to: an array for each field but the key, which is at a position."""

    def __init__(self, key: int, fields: Sequence[Array]) -> None:
        super().__init__([field.dtype.type() for field in fields])
        self._key = key

    def load(self, numbers: Array, states: Sequence[list[Any]]) -> bool:
        width = len(self.values) + 1
        if any(type(one) is not tuple or len(one) != width for one in states[0]):
            return False
        fields = list(zip(*states[0], strict=True))
        del fields[self._key]
        return self.put(numbers, fields)

    def states(self, numbers: Array, keys: list[Any]) -> list[list[Any]]:
        fields = [value.take(numbers).tolist() for value in self.values]
        fields.insert(self._key, keys)
        return [list(zip(*fields, strict=True))]


class ColumnReduce:
    """See the module's text.

    Args:
        function: the user's, an expression.
        key: the position of the field that is the key.
        results: what the function computes of each field; the key it hands on as it is.
        table: key -> record so far. From `reduced` to `flush` nobody else reads or changes it.

    Attributes:
        fits: whether it is worth trying: no batch was such that it never will be.
    """

    def __init__(
        self, function: FunctionType, key: int, results: Sequence[Node], table: StateTable
    ) -> None:
        self._function = function
        self._key = key
        self._results = results
        self._adds = all(_is_sum(node, i) for i, node in enumerate(results) if i != key)
        self._table = table
        self._borrowed: arrays.Borrowed[_Records] | None = None
        self._failures = 0
        self.fits = True

    def reduced(self, batch: RecordBatch) -> RecordBatch | None:
        """What keys have come to after each record; None where the function has to be called."""
        if not self.fits or watched() or (len(batch) < ROWS_MIN and self._borrowed is None):
            return None
        try:
            with np.errstate(all="ignore"):
                reduced = self._reduced(batch)
            self._failures = 0
            return reduced
        except NotVectorizable:
            self.fits = False
        except RowFallbackRequired:
            self._failures += 1
            self.fits = self._failures <= FAILURES_MAX
        return None

    def flush(self) -> None:
        """Give everything back to the table."""
        if self._borrowed is not None:
            self._borrowed.flush()
            self._borrowed = None

    def snapshot(self) -> Iterator[tuple[int, dict[Any, Any]]]:
        """What keys have come to now, as far as it is not in the table: see `Borrowed.snapshot`."""
        return iter(()) if self._borrowed is None else self._borrowed.snapshot()

    def _reduced(self, batch: RecordBatch) -> RecordBatch:
        columns, width = batch.columns(), len(self._results)
        if not isinstance(batch.type_info, TupleTypeInfo) or columns.num_columns != width:
            raise NotVectorizable("records of another shape")
        every = columns.columns
        key = every.pop(self._key)
        values = list(map(_numbers_in, every))
        if self._borrowed is None:
            self._borrowed = arrays.Borrowed([self._table], _Records(self._key, values))
        kept = self._borrowed.arrays
        if [value.dtype for value in kept.values] != [value.dtype for value in values]:
            raise NotVectorizable("columns of other types than before")
        numbers = self._borrowed.number([key], batch.key_numbers)
        if numbers is None:
            raise NotVectorizable("keys that cannot be numbered, or state of another form")
        groups = arrays.group(numbers, len(self._borrowed.keys))
        order, own, starts, lengths = groups
        records = [value.take(order) for value in values]
        if self._adds and all(one.dtype.kind == "i" for one in records):
            _add_up(kept, groups, records)
        else:
            self._go_through(kept, groups, records, self._borrowed.keys)
        for column, record in zip(every, records, strict=True):
            if column.type.bit_width < 64 and not _fits(record, column.type):
                raise RowFallbackRequired("a result that is too large for its column")
        kept.counts[own] = 1
        made = []
        for value, record, column in zip(kept.values, records, every, strict=True):
            value[own] = record.take(starts + lengths - 1)
            results = np.empty(len(record), column.type.to_pandas_dtype())
            results[order] = record
            made.append(pa.array(results))
        made.insert(self._key, key)
        results = pa.RecordBatch.from_arrays(made, names=columns.schema.names)
        return batch.with_records(None, results, batch.type_info)

    def _go_through(
        self, kept: _Records, groups: arrays.Groups, records: list[Array], keys: list[Any]
    ) -> None:
        """Let the results take the records' place: what the function gives, one after the other."""
        if len(keys) < _KEYS_MIN:
            raise RowFallbackRequired("few keys")
        order, own, starts, _ = groups
        known = np.flatnonzero(kept.counts.take(own))
        if len(known):  # new keys keep their first record unchanged; only known ones are reduced
            first = starts[known]
            before = [value.take(own[known]) for value in kept.values]
            results = self._applied(before, [one.take(first) for one in records])
            for record, result in zip(records, results, strict=True):
                record[first] = result
        number_of = np.repeat(own, groups.lengths)
        for start, end in arrays.run(groups, records, self._applied, _rounds):
            self._call(keys[number_of[start]], records, start, end)

    def _applied(self, before: list[Array], new: list[Array]) -> list[Array]:
        """The function's results for a record of each of some keys."""
        count = len(new[0])
        arguments = [self._record(before), self._record(new)]
        evaluation = Evaluation(arguments, count, outer_names(self._function))
        applied: list[Array] = []
        for index, node in enumerate(self._results):
            if index == self._key:
                continue
            value = full(evaluation.value(node), count)
            kind = new[len(applied)].dtype.kind
            if kind_of(value) != {"i": "int", "f": "float"}[kind]:
                raise NotVectorizable("the function gives another type than it is given")
            applied.append(value.values if isinstance(value, Integers) else np.asarray(value))
        return applied

    def _record(self, values: list[Array]) -> Any:
        """Records as an argument: the key is only handed on, so nobody reads it."""
        fields: list[Any] = [
            Integers(value, int(value.min()), int(value.max()))
            if value.dtype.kind == "i"
            else value
            for value in values
        ]
        fields.insert(self._key, None)
        return Record(fields, None, [index != self._key for index in range(len(fields))])

    def _call(self, key: Any, records: list[Array], start: int, end: int) -> None:
        """Call the function with one key's records that are left."""
        position, function = self._key, self._function
        fields: list[Any] = [one[start - 1 : end].tolist() for one in records]
        fields.insert(position, [key] * (end - start + 1))
        value, *rows = zip(*fields, strict=True)
        values = []
        try:
            for row in rows:
                value = function(value, row)
                values.append(value)
        # The user's function may raise anything. The error is dropped here: the reduce runs again
        # record by record, and raises it there with the record's context.
        except Exception:
            raise RowFallbackRequired("the function fails") from None
        results = list(zip(*values, strict=True))
        del results[position]
        for record, field in zip(records, results, strict=True):
            numbers = arrays.exact(field, record.dtype)
            if numbers is None:
                raise RowFallbackRequired("the function gives other numbers than it is given")
            record[start:end] = numbers


def _is_sum(node: Node, field: int) -> bool:
    """Whether a function's result for a field is the sum of both arguments'."""
    if not isinstance(node, Binary) or node.operator != "+":
        return False
    sides = {node.left, node.right}
    return sides == {Field(Argument(0), field), Field(Argument(1), field)}


def _add_up(kept: _Records, groups: arrays.Groups, records: list[Array]) -> None:
    """Let sums of integers take the records' place."""
    has_record = kept.counts.take(groups.numbers) > 0
    for values, record in zip(kept.values, records, strict=True):
        before = np.where(has_record, values.take(groups.numbers), 0)
        if arrays.largest_of(before) + arrays.largest_of(record) * len(record) > arrays.LONG_MAX:
            raise RowFallbackRequired("integers of more than 64 bits")
        arrays.running(np.add, before, groups, record)


def _fits(values: Array, kind: pa.DataType) -> bool:
    limits = np.iinfo(kind.to_pandas_dtype())
    return bool(values.min() >= limits.min and values.max() <= limits.max)


def _rounds(widths: Array) -> int:
    return int(np.count_nonzero(widths >= _KEYS_MIN))


def _numbers_in(column: pa.Array) -> Array:
    """The values of a column that are kept in an array: of 64 bits.

    Raises:
        Unfit: they cannot be.
        Inexact: there are nulls among them.
    """
    if not (pa.types.is_signed_integer(column.type) or column.type == pa.float64()):
        raise NotVectorizable(f"a column of the type {column.type}")
    if column.null_count:
        raise RowFallbackRequired("there are nulls")
    values: Array = column.to_numpy()
    return values if values.dtype.itemsize == 8 else values.astype(np.int64)
