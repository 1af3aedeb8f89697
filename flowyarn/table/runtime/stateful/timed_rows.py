"""Rows in time order, as OVER aggregations, interval joins and temporal joins store them.

A *timed row* is a packed row after a prefix, which has the row's time in big-endian order and a
one-byte tag. `bisect` therefore finds a time in a list of timed rows without decoding any of them.
Rows of the same time are in arrival order. Savepoints contain timed rows.

A *bound* is a prefix with the tag 255, which sorts after all rows of its time:

>>> (prefix,) = prefix_column(np.array([5]), tags=1).to_pylist()
>>> prefix.hex(" ")
'80 00 00 00 00 00 00 05 01'
>>> bound_after(-7) < bound_after(4) < prefix + b"packed row" < bound_after(5)
True
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from flowyarn.errors import SqlError
from flowyarn.records.arrow import milliseconds_of
from flowyarn.table.runtime.stateful.arrays import Flags, Ints
from flowyarn.table.runtime.stateful.layout import fixed_size_binary
from flowyarn.table.runtime.stateful.paged_lists import AnyList

#: The position of the tag, which must be less than 255.
TAG: Final = 8
TIME_ORDER: Final = itemgetter(slice(TAG))

#: Added to a time, so that negative times sort first as unsigned bytes.
_BIAS: Final = 2**63
_PREFIX: Final = np.dtype([("time", ">i8"), ("tag", "u1")])
_from_bytes: Final = int.from_bytes


def event_times(column: pa.Array, operation: str) -> Ints:
    """Return the values of an event-time attribute in milliseconds.

    Raises:
        SqlError: If a value is NULL.
    """
    if column.null_count:
        raise SqlError(
            f"{operation} received a row whose event time is NULL",
            hint="filter out such rows, or declare the time column with COALESCE and a default",
        )
    return np.frombuffer(milliseconds_of(column), np.int64)


def _encoded(times_ms: Ints, tags: npt.ArrayLike) -> npt.NDArray[Any]:
    encoded = np.empty(len(times_ms), _PREFIX)
    # Flipping the sign bit adds the bias without an overflow.
    encoded["time"], encoded["tag"] = times_ms ^ -_BIAS, tags
    return encoded


def prefix_column(times_ms: Ints, tags: npt.ArrayLike = 0) -> pa.Array:
    """Return the prefixes of timed rows for `Packer.pack`."""
    return fixed_size_binary(_encoded(times_ms, tags))


def bound_after(time_ms: int) -> bytes:
    """Return a value between the rows up to a time and all later rows."""
    return (time_ms + _BIAS).to_bytes(TAG) + b"\xff"


def bounds_after(times_ms: Ints) -> list[bytes]:
    """Return the `bound_after` each time."""
    bounds: list[bytes] = _encoded(times_ms, 255).view(f"V{TAG + 1}").tolist()
    return bounds


def time_of(row: bytes) -> int:
    """Return the time of a timed row."""
    return _from_bytes(row[:TAG]) - _BIAS


def times_and_tags(rows: Sequence[bytes]) -> tuple[Ints, npt.NDArray[np.int8]]:
    """Decode the prefixes of timed rows."""
    encoded = np.array(rows, f"S{TAG + 1}").view(_PREFIX)
    return encoded["time"].astype(np.int64) ^ -_BIAS, encoded["tag"].astype(np.int8)


def limited_bound(rows: AnyList, bound: bytes, bytes_max: int) -> bytes:
    """Lower a bound so that about `bytes_max` precede it, but at least two rows and their ties."""
    if rows and bisect_left(rows, bound) > (last := bytes_max // len(rows[0]) + 1):
        return bound_after(time_of(rows[last]))
    return bound


def places(groups: Ints, times_ms: Ints) -> npt.NDArray[np.complex128]:
    """Return values that NumPy sorts and searches by group, and then by time.

    NumPy orders complex numbers by their real part first.
    """
    # SQL's timestamps are exact as floats.
    pairs: npt.NDArray[np.complex128] = groups + 1j * times_ms
    return pairs


def picked(values: Sequence[Any], indices: Ints) -> list[Any]:
    """Return the values at `indices`."""
    return list(map(values.__getitem__, indices.tolist()))


def changes_in(values: npt.NDArray[Any]) -> Flags:
    """Return whether each value is the first, or differs from its predecessor."""
    changes = np.ones(len(values), np.bool_)
    changes[1:] = values[1:] != values[:-1]
    return changes


def runs(rows: Sequence[bytes], times_ms: Ints, labels: Ints) -> tuple[Ints, Iterator[list[bytes]]]:
    """Group rows by label. Return the index of each group's earliest row, and its sorted rows.

    >>> firsts, lists = runs([b"a", b"b", b"c"], np.array([30, 20, 10]), labels=np.array([7, 2, 7]))
    >>> firsts.tolist(), list(lists)
    ([1, 2], [[b'b'], [b'c', b'a']])
    """
    order = np.lexsort((times_ms, labels))
    starts = np.flatnonzero(changes_in(labels[order]))
    ordered, edges = picked(rows, order), [*starts.tolist(), len(order)]
    return order[starts], map(ordered.__getitem__, map(slice, edges, edges[1:]))


def epochs(is_first: Flags, is_behind: Flags) -> Ints:
    """Divide a batch into *epochs*, within which time does not have to advance.

    The outcome for a row ahead of its watermark does not depend on what has been emitted. Only a
    segment with a row behind its watermark must therefore start an epoch. Here, the second of three
    segments has such a row:

    >>> rows = np.arange(6)
    >>> epochs(is_first=rows % 2 == 0, is_behind=rows == 3).tolist()
    [0, 0, 2, 2, 2, 2]

    Args:
        is_first: Whether each row starts a segment, whose rows have the same watermark.

    Returns:
        For each row, the first row of its epoch.
    """
    segments = np.maximum.accumulate(np.arange(len(is_first)) * is_first)
    starts = np.zeros(len(is_first), np.int64)
    starts[segments[is_behind]] = segments[is_behind]
    return np.maximum.accumulate(starts)
