"""Array helpers: conversions between Arrow and NumPy, grouping and running totals."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.native.compiled import extension
from flowyarn.records.flat_columns import layouts_of
from flowyarn.table.runtime.vectorized.columns import flags_of

Ints = npt.NDArray[np.int64]
Flags = npt.NDArray[np.bool_]

_BOOLEAN: Final = pa.bool_()
_INT64: Final = pa.int64()
#: The results of `numpy_type` for the most frequent types, by Arrow type ID.
_NUMPY_TYPES: Final[dict[int, np.dtype[Any]]] = {
    _INT64.id: np.dtype("<i8"),
    pa.int8().id: np.dtype("<i1"),
    pa.timestamp("us").id: np.dtype("<i8"),
}
#: `Array.take` adds a Python wrapper and a dispatching function, which dominate small batches.
_ARRAY_TAKE: Final = pc.get_function("array_take")


def numbers(column: pa.Array) -> npt.NDArray[Any]:
    """Return the values of a fixed-width column. The values at NULLs are arbitrary."""
    if column.type == _BOOLEAN:
        return flags_of(column)
    dtype = numpy_type(column.type)
    if not len(column):
        return np.zeros(0, dtype)
    return np.frombuffer(column.buffers()[1], dtype, len(column), column.offset * dtype.itemsize)


def numpy_type(column_type: pa.DataType) -> np.dtype[Any]:
    """Return the NumPy type with the memory layout of a fixed-width Arrow type."""
    if (dtype := _NUMPY_TYPES.get(column_type.id)) is not None:
        return dtype
    width = column_type.bit_width // 8
    if pa.types.is_floating(column_type):
        return np.dtype(f"<f{width}")
    return np.dtype("?" if not width else f"<i{width}" if width <= 8 else f"V{width}")


def column_of(
    values: npt.NDArray[Any], column_type: pa.DataType = _INT64, valid: Flags | None = None
) -> pa.Array:
    """Return the inverse of `numbers`, with NULL wherever `valid` is false."""
    if column_type == _BOOLEAN:
        data = _bitmap(values)
    else:
        data = pa.py_buffer(np.ascontiguousarray(values, numpy_type(column_type)).view(np.uint8))
    return pa.Array.from_buffers(column_type, len(values), [_bitmap(valid), data])


def binary_column(offsets: npt.NDArray[Any], data: Any) -> pa.Array:
    """Return the column whose values are the ranges of `data` between consecutive offsets."""
    buffers = [None, pa.py_buffer(offsets.astype(np.int32)), pa.py_buffer(data)]
    return pa.Array.from_buffers(pa.binary(), len(offsets) - 1, buffers)


def offsets_of(column: pa.Array) -> npt.NDArray[np.int32]:
    """Return the offsets of a binary column, which has one more offset than values."""
    return np.frombuffer(column.buffers()[1], np.int32, len(column) + 1, 4 * column.offset)


def _bitmap(flags: Flags | None) -> pa.Buffer | None:
    return None if flags is None else pa.py_buffer(np.packbits(flags, bitorder="little"))


def non_null(columns: Sequence[pa.Array], length: int) -> Flags:
    """Return whether each row has no NULL in any of the columns."""
    valid = np.ones(length, np.bool_)
    for column in columns:
        if column.null_count:
            valid &= flags_of(column.is_valid())
    return valid


def take(columns: Sequence[pa.Array], indices: npt.NDArray[Any]) -> list[pa.Array]:
    """Return the rows at `indices`. The index -1 produces NULLs."""
    if not columns or _selects_all(indices, max(map(len, columns))):
        return list(columns)
    is_padded = len(indices) and indices.min() < 0
    positions = column_of(indices, valid=indices >= 0 if is_padded else None)
    return [_ARRAY_TAKE.call([column, positions]) for column in columns]


def _selects_all(indices: npt.NDArray[Any], length: int) -> bool:
    """Return whether the indices are `range(length)`, as is usual if a batch has distinct keys."""
    if not length or len(indices) != length or indices[-1] != length - 1:
        return False
    return indices.tobytes() == np.arange(length, dtype=indices.dtype).tobytes()


def group_ids(columns: Sequence[pa.Array], length: int) -> tuple[Ints, Ints]:
    """Number the distinct rows in order of first occurrence.

    Returns:
        The group of each row, and the first row of each group.
    """
    if (kernel := extension("columns")) and (layouts := layouts_of([c.type for c in columns])):
        ids, firsts = kernel.group_ids(columns, layouts, length)
        return np.frombuffer(ids, np.int64), np.frombuffer(firsts, np.int64)
    groups, count = np.zeros(length, np.int64), min(length, 1)
    for column in columns:
        encoded = column.dictionary_encode(null_encoding="encode")
        if count > 1 and len(encoded.dictionary) > 1:
            pairs = groups * len(encoded.dictionary) + numbers(encoded.indices)
            encoded = column_of(pairs).dictionary_encode()
        if len(encoded.dictionary) > 1:
            groups, count = numbers(encoded.indices).astype(np.int64), len(encoded.dictionary)
    return groups, first_rows(groups, count)


def first_rows(groups: Ints, count: int) -> Ints:
    """Return the first position of each of `count` groups, or `len(groups)` if it has none."""
    firsts = np.full(count, len(groups), np.int64)
    np.minimum.at(firsts, groups, np.arange(len(groups)))
    return firsts


def last_rows(groups: Ints, count: int) -> Ints:
    """Return the last position of each of `count` groups, or -1 if it has none."""
    lasts = np.full(count, -1, np.int64)
    np.maximum.at(lasts, groups, np.arange(len(groups)))
    return lasts


def _stable_order(groups: Ints) -> Ints:
    # NumPy uses a radix sort for 16-bit integers, which is several times as fast.
    is_narrow = len(groups) and groups.min() >= 0 and groups.max() < 2**16
    return (groups.astype(np.uint16) if is_narrow else groups).argsort(kind="stable")


def rows_by_group(groups: Ints, count: int) -> Iterator[list[int]]:
    """Yield the positions of each of `count` groups in ascending order."""
    order = _stable_order(groups).tolist()
    ends = np.bincount(groups, minlength=count).cumsum().tolist()
    return map(order.__getitem__, map(slice, [0, *ends], ends))


def slices(sizes: npt.NDArray[Any], limit: int) -> Iterator[slice]:
    """Divide items into runs whose sizes total at most `limit`. A larger item is its own run.

    >>> list(slices(np.array([2, 3, 9, 1]), limit=5))
    [slice(0, 2, None), slice(2, 3, None), slice(3, 4, None)]
    """
    totals, start = sizes.cumsum(), 0
    while start < len(sizes):
        fitting = int(totals.searchsorted(totals[start] - sizes[start] + limit, "right"))
        end = max(start + 1, fitting)
        yield slice(start, end)
        start = end


def range_indices(starts: Ints, sizes: Ints) -> Ints:
    """Return the indices in all ranges, one range after the other.

    >>> range_indices(starts=np.array([10, 7, 4]), sizes=np.array([2, 0, 3])).tolist()
    [10, 11, 4, 5, 6]
    """
    result_starts = sizes.cumsum() - sizes
    shifts: Ints = (starts - result_starts).repeat(sizes)
    return np.arange(len(shifts)) + shifts


class Totals:
    """A reduction of rows to one value for each of `count` groups."""

    def __init__(self, groups: Ints, count: int) -> None:
        self._groups = groups
        self._count = count

    def sums(self, values: npt.NDArray[Any]) -> npt.NDArray[Any]:
        """Add the values in row order. Integers wrap around."""
        totals = np.zeros(self._count, values.dtype)
        with np.errstate(all="ignore"):
            np.add.at(totals, self._groups, values)
        return totals

    def firsts(self) -> Ints:
        """Return the first row, or -1 if there is none."""
        firsts = first_rows(self._groups, self._count)
        firsts[firsts == len(self._groups)] = -1
        return firsts

    def winners(self, scores: Ints, valid: Flags) -> Ints:
        """Return the first valid row with the highest score, or -1 if no row is valid."""
        rows = np.flatnonzero(valid)
        groups, scores = self._groups[rows], scores[rows]
        best = np.full(self._count, np.iinfo(np.int64).min)
        np.maximum.at(best, groups, scores)
        is_best = scores == best[groups]
        best_rows: Ints = np.append(rows[is_best], -1)
        return best_rows[first_rows(groups[is_best], self._count)]


class Prefixes:
    """A reduction like `Totals` that returns, for each row, the value of its group so far.

    The rows are sorted by group, accumulated in one pass, and put back in row order.

    >>> prefixes, values = Prefixes(np.array([0, 1, 0, 1, 0])), np.array([1, 20, 3, 10, 2])
    >>> prefixes.sums(values).tolist()
    [1, 20, 4, 30, 6]
    >>> prefixes.winners(values, valid=values > 1).tolist()
    [-1, 1, 2, 1, 2]
    """

    def __init__(self, groups: Ints) -> None:
        self._order = _stable_order(groups)
        ordered = groups[self._order]
        starts = np.arange(len(groups))
        starts[1:] *= ordered[1:] != ordered[:-1]
        #: For each position in `_order`, the position at which its group starts.
        self._starts = np.maximum.accumulate(starts)

    def firsts(self) -> Ints:
        """Return the first row."""
        return self._in_row_order(self._order[self._starts])

    def sums(self, values: npt.NDArray[Any]) -> npt.NDArray[Any]:
        """Add the values in row order. Integers wrap around."""
        ordered = values[self._order]
        if values.dtype.kind != "f":
            totals = ordered.cumsum()
            return self._in_row_order(totals - (totals - ordered)[self._starts])
        # Subtracting the total of the preceding groups would round differently.
        sums, total = [], 0.0
        for position, (start, value) in enumerate(
            zip(self._starts.tolist(), ordered.tolist(), strict=True)
        ):
            total = value + (0.0 if position == start else total)
            sums.append(total)
        return self._in_row_order(np.array(sums, np.float64))

    def winners(self, scores: Ints, valid: Flags) -> Ints:
        """Return the first valid row with the highest score, or -1 if no row is valid."""
        ranking = np.lexsort((-np.arange(len(scores)), scores, valid))
        # Each group gets its own range of ranks, above the ranges of the preceding groups.
        bases = self._starts * len(scores)
        best = np.maximum.accumulate(ranking.argsort()[self._order] + bases) - bases
        rows: Ints = ranking[self._in_row_order(best)]
        return np.where(valid[rows], rows, -1)

    def _in_row_order(self, values: npt.NDArray[Any]) -> npt.NDArray[Any]:
        result = np.empty_like(values)
        result[self._order] = values
        return result
