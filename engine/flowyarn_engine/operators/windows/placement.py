"""Computes which tumbling or sliding windows each record of a batch belongs to.

The computation uses only the timestamps and has no side effects.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.time import NO_TIMESTAMP

if TYPE_CHECKING:
    from flowyarn_engine.operators.aggregates.builtin import Array

#: The minimum number of records for which NumPy is faster than a loop.
_NUMPY_ROWS_MIN: Final = 64

#: The maximum number of windows that a batch may span for vectorized window assignment. The batch
#: is scanned once per window, so row-by-row assignment is faster for more windows.
_WINDOWS_MAX: Final = 64

#: Timestamps (ms) with a larger absolute value may overflow 64 bits in additions.
_TIME_MAX: Final = 1 << 62

#: Pairs of a window's start and the positions of its records in the batch.
Placed = Iterable[tuple[int, Sequence[int]]]


class Placement:
    """Assigns timestamps to windows that are `size_ms` long and start every `slide_ms`."""

    def __init__(self, size_ms: int, slide_ms: int, offset_ms: int) -> None:
        self._size = size_ms
        self._slide = slide_ms
        self._offset = offset_ms

    def of_rows(self, times: array[int]) -> tuple[Sequence[int] | Array, Placed]:
        """Assign a batch's timestamps to windows.

        Returns:
            The start of the newest window that contains each timestamp, and pairs of a window's
            start and the positions of its timestamps in `times`.
        """
        placed = self.of_columns(times) if len(times) >= _NUMPY_ROWS_MIN else None
        if placed is not None:
            newest, windows = placed
            all_positions = range(len(times))
            return newest, [
                (start, all_positions if isinstance(chosen, slice) else chosen.tolist())
                for start, chosen in windows
            ]
        starts = [time - (time - self._offset) % self._slide for time in times]
        members: dict[int, list[int]] = {}
        for index, (start, time) in enumerate(zip(starts, times, strict=True)):
            for window_start in range(start, time - self._size, -self._slide):
                members.setdefault(window_start, []).append(index)
        return starts, sorted(members.items())

    def of_panes(self) -> Placement:
        """Return a `Placement` that assigns timestamps to panes instead of windows.

        A pane is the time slice from one window start to the next.
        """
        return Placement(self._slide, self._slide, self._offset)

    def number(self, start: int) -> int:
        """Return the index of the window that begins at `start`."""
        return (start - self._offset) // self._slide

    def of_all(self, stamps: array[int]) -> int | None:
        """Return the start of the tumbling window that contains all timestamps, or None."""
        if self._size != self._slide:
            return None
        first = min(stamps)
        start = first - (first - self._offset) % self._slide
        return start if first != NO_TIMESTAMP and max(stamps) < start + self._size else None

    def of_columns(self, stamps: array[int]) -> tuple[Array, Iterator[tuple[int, Any]]] | None:
        """Assign a batch's timestamps to windows like `of_rows`, but with NumPy.

        The positions of each window's records are an array, or a slice if the window contains all
        records. Return None if the batch spans too many windows, or if a timestamp is missing or
        out of range.
        """
        import numpy as np

        times = np.frombuffer(stamps, np.int64)
        size, slide = self._size, self._slide
        if int(times.min()) < -_TIME_MAX or int(times.max()) > _TIME_MAX:
            return None
        newest = times - (times - self._offset) % slide
        first = int(newest.min()) - (size - 1) // slide * slide
        starts = range(first, int(newest.max()) + 1, slide)
        if len(starts) > _WINDOWS_MAX:
            return None

        def windows() -> Iterator[tuple[int, Any]]:
            if len(starts) == 1 and size == slide:
                yield first, slice(None)
                return
            for start in starts:
                positions = np.flatnonzero((times >= start) & (times < start + size))
                if len(positions):
                    yield start, positions

        return newest, windows()
