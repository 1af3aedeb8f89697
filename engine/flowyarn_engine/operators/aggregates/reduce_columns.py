"""A vectorized rolling reduce by key, for functions that can be parsed as expressions.

The reduce runs in rounds (see `arrays.run`). Each round processes the next record of many keys at
once. The records of one key are thus reduced in order, and results are bit-identical to a plain
loop, even for floating-point sums. When too few keys have records left, the Python function is
called for the remaining records.

Integer sums do not depend on order, so they use the implementation of the built-in aggregates
instead.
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
from flowyarn_engine.functions.callables import is_traced
from flowyarn_engine.operators.aggregates import arrays
from flowyarn_engine.operators.aggregates.arrays import Array
from flowyarn_engine.operators.functions.column_functions import FAILURES_MAX, ROWS_MIN
from flowyarn_engine.state.table import StateTable

#: With fewer keys than this, calling the function is cheaper than vectorizing across keys.
_KEYS_MIN: Final = 128


class _Records(arrays.KeyArrays):
    """The reduced record of each key, as one array per field except the key field."""

    def __init__(self, key: int, fields: Sequence[Array]) -> None:
        super().__init__([field.dtype.type() for field in fields])
        self._key = key

    def load(self, numbers: Array, states: Sequence[list[Any]]) -> bool:
        width = len(self.values) + 1
        if any(type(state) is not tuple or len(state) != width for state in states[0]):
            return False
        fields = list(zip(*states[0], strict=True))
        del fields[self._key]
        return self.put(numbers, fields)

    def states(self, numbers: Array, keys: list[Any]) -> list[list[Any]]:
        fields = [value.take(numbers).tolist() for value in self.values]
        fields.insert(self._key, keys)
        return [list(zip(*fields, strict=True))]


class ColumnReduce:
    """The vectorized implementation of a rolling reduce.

    Args:
        function: The user's reduce function, which must have been parsed into an expression tree.
        key: The position of the key field, which the function passes through unchanged.
        results: The expression that computes each field of the function's result.
        table: The state table that maps each key to its reduced record. `reduced` moves records
            from this table into NumPy arrays, so no other code may access the table until `flush`
            writes them back.

    Attributes:
        fits: Whether vectorization is still worth trying. Becomes False after an unsupported batch
            or too many consecutive fallbacks to row processing.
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
        """Return the reduced value after each record, or None to fall back to row processing."""
        if not self.fits or is_traced() or (len(batch) < ROWS_MIN and self._borrowed is None):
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
        """Write the reduced records that are held in NumPy arrays back to the state table."""
        if self._borrowed is not None:
            self._borrowed.flush()
            self._borrowed = None

    def snapshot(self) -> Iterator[tuple[int, dict[Any, Any]]]:
        """Snapshot the reduced records that are held in NumPy arrays instead of the state table.

        See `Borrowed.snapshot` for the format.
        """
        return iter(()) if self._borrowed is None else self._borrowed.snapshot()

    def _reduced(self, batch: RecordBatch) -> RecordBatch:
        columns, width = batch.columns(), len(self._results)
        if not isinstance(batch.type_info, TupleTypeInfo) or columns.num_columns != width:
            raise NotVectorizable("records are not tuples of the expected length")
        value_columns = columns.columns
        key = value_columns.pop(self._key)
        values = list(map(_numbers_in, value_columns))
        if self._borrowed is None:
            self._borrowed = arrays.Borrowed([self._table], _Records(self._key, values))
        state_arrays = self._borrowed.arrays
        if [value.dtype for value in state_arrays.values] != [value.dtype for value in values]:
            raise NotVectorizable("column types changed between batches")
        numbers = self._borrowed.number([key], batch.key_numbers)
        if numbers is None:
            raise NotVectorizable("keys cannot be numbered, or the state does not fit the arrays")
        groups = arrays.group(numbers, len(self._borrowed.keys))
        order, key_numbers, starts, lengths = groups
        records = [value.take(order) for value in values]
        if self._adds and all(array.dtype.kind == "i" for array in records):
            _add_up(state_arrays, groups, records)
        else:
            self._reduce_in_place(state_arrays, groups, records, self._borrowed.keys)
        for column, record in zip(value_columns, records, strict=True):
            if column.type.bit_width < 64 and not _fits(record, column.type):
                raise RowFallbackRequired("a result overflows its column type")
        state_arrays.counts[key_numbers] = 1
        result_columns = []
        for value, record, column in zip(state_arrays.values, records, value_columns, strict=True):
            value[key_numbers] = record.take(starts + lengths - 1)
            results = np.empty(len(record), column.type.to_pandas_dtype())
            results[order] = record
            result_columns.append(pa.array(results))
        result_columns.insert(self._key, key)
        results = pa.RecordBatch.from_arrays(result_columns, names=columns.schema.names)
        return batch.with_records(None, results, batch.type_info)

    def _reduce_in_place(
        self, state_arrays: _Records, groups: arrays.Groups, records: list[Array], keys: list[Any]
    ) -> None:
        """Replace each record in `records` with its key's reduced value after that record."""
        if len(keys) < _KEYS_MIN:
            raise RowFallbackRequired("too few keys")
        order, key_numbers, starts, _ = groups
        existing = np.flatnonzero(state_arrays.counts.take(key_numbers))
        # keys that already have state; a new key's first record is its initial value
        if len(existing):
            first = starts[existing]
            before = [value.take(key_numbers[existing]) for value in state_arrays.values]
            results = self._applied(before, [array.take(first) for array in records])
            for record, result in zip(records, results, strict=True):
                record[first] = result
        number_of = np.repeat(key_numbers, groups.lengths)
        for start, end in arrays.run(groups, records, self._applied, _rounds):
            self._call(keys[number_of[start]], records, start, end)

    def _applied(self, before: list[Array], new: list[Array]) -> list[Array]:
        """Evaluate the reduce function for many keys at once.

        For each key, `before` holds the previous reduced value and `new` holds the next record.
        """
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
                raise NotVectorizable("the function's result type differs from its input type")
            applied.append(value.values if isinstance(value, Integers) else np.asarray(value))
        return applied

    def _record(self, values: list[Array]) -> Any:
        """Wrap the non-key columns as a record argument for the reduce expression.

        The key field is set to None, because the evaluation never reads it.
        """
        fields: list[Any] = [
            Integers(value, int(value.min()), int(value.max()))
            if value.dtype.kind == "i"
            else value
            for value in values
        ]
        fields.insert(self._key, None)
        return Record(fields, None, [index != self._key for index in range(len(fields))])

    def _call(self, key: Any, records: list[Array], start: int, end: int) -> None:
        """Reduce one key's records from `start` to `end` by calling the Python function on each."""
        position, function = self._key, self._function
        fields: list[Any] = [array[start - 1 : end].tolist() for array in records]
        fields.insert(position, [key] * (end - start + 1))
        value, *rows = zip(*fields, strict=True)
        values = []
        try:
            for row in rows:
                value = function(value, row)
                values.append(value)
        # The user's function may raise any exception, which is dropped here. The operator then
        # reduces the batch again row by row, where the exception is raised with the failing
        # record's context.
        except Exception:
            raise RowFallbackRequired("the function raised an exception") from None
        results = list(zip(*values, strict=True))
        del results[position]
        for record, field in zip(records, results, strict=True):
            numbers = arrays.exact(field, record.dtype)
            if numbers is None:
                raise RowFallbackRequired(
                    "the function's results do not fit the input's numeric type"
                )
            record[start:end] = numbers


def _is_sum(node: Node, field: int) -> bool:
    """Return whether `node` is `a[field] + b[field]`, for a reduce function of `(a, b)`."""
    if not isinstance(node, Binary) or node.operator != "+":
        return False
    sides = {node.left, node.right}
    return sides == {Field(Argument(0), field), Field(Argument(1), field)}


def _add_up(state_arrays: _Records, groups: arrays.Groups, records: list[Array]) -> None:
    """Overwrite `records` with their running integer sums per key."""
    has_record = state_arrays.counts.take(groups.numbers) > 0
    for values, record in zip(state_arrays.values, records, strict=True):
        before = np.where(has_record, values.take(groups.numbers), 0)
        if arrays.largest_of(before) + arrays.largest_of(record) * len(record) > arrays.LONG_MAX:
            raise RowFallbackRequired("an integer sum may exceed 64 bits")
        arrays.running(np.add, before, groups, record)


def _fits(values: Array, kind: pa.DataType) -> bool:
    limits = np.iinfo(kind.to_pandas_dtype())
    return bool(values.min() >= limits.min and values.max() <= limits.max)


def _rounds(widths: Array) -> int:
    return int(np.count_nonzero(widths >= _KEYS_MIN))


def _numbers_in(column: pa.Array) -> Array:
    """Return the values of a column as a 64-bit NumPy array.

    Raises:
        NotVectorizable: If the column type is neither a signed integer nor float64.
        RowFallbackRequired: If the column contains nulls.
    """
    if not (pa.types.is_signed_integer(column.type) or column.type == pa.float64()):
        raise NotVectorizable(f"unsupported column type {column.type}")
    if column.null_count:
        raise RowFallbackRequired("the column contains nulls")
    values: Array = column.to_numpy()
    return values if values.dtype.itemsize == 8 else values.astype(np.int64)
