"""Into which aligned windows the records of a batch fall, by their times. Pure."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.time import NO_TIMESTAMP

if TYPE_CHECKING:
    from flowyarn_engine.operators.aggregates.builtin import Array

#: With this many records or more numpy is faster than a loop.
_NUMPY_ROWS_MIN: Final = 64

#: A batch of columns is filtered once for each window: with more windows than this, rows are
#: faster.
_WINDOWS_MAX: Final = 64

#: Event times beyond this (ms, either way) may overflow 64 bits in additions.
_TIME_MAX: Final = 1 << 62

#: Pairs of a window's start and the positions of its records in the batch.
Placed = Iterable[tuple[int, Sequence[int]]]


class Placement:
    """Windows of one size, one every `slide_ms`; all times in ms."""

    def __init__(self, size_ms: int, slide_ms: int, offset_ms: int) -> None:
        self._size = size_ms
        self._slide = slide_ms
        self._offset = offset_ms

    def of_rows(self, times: array[int]) -> tuple[Sequence[int] | Array, Placed]:
        """The start of the newest window of each time, and all windows."""
        placed = self.of_columns(times) if len(times) >= _NUMPY_ROWS_MIN else None
        if placed is not None:
            newest, windows = placed
            every = range(len(times))
            return newest, [
                (start, every if isinstance(chosen, slice) else chosen.tolist())
                for start, chosen in windows
            ]
        starts = [time - (time - self._offset) % self._slide for time in times]
        members: dict[int, list[int]] = {}
        for index, (start, time) in enumerate(zip(starts, times, strict=True)):
            for one in range(start, time - self._size, -self._slide):
                members.setdefault(one, []).append(index)
        return starts, sorted(members.items())

    def of_panes(self) -> Placement:
        """Where the newest window of each time is: what begins with it until the next one."""
        return Placement(self._slide, self._slide, self._offset)

    def number(self, start: int) -> int:
        """Which of all windows one is, by its start."""
        return (start - self._offset) // self._slide

    def of_all(self, stamps: array[int]) -> int | None:
        """The start of the one window into which all times fall, if they do."""
        if self._size != self._slide:
            return None
        first = min(stamps)
        start = first - (first - self._offset) % self._slide
        return start if first != NO_TIMESTAMP and max(stamps) < start + self._size else None

    def of_columns(self, stamps: array[int]) -> tuple[Array, Iterator[tuple[int, Any]]] | None:
        """The same with positions as an array, or a slice that means all.

        None where the windows are too many, or a time is none, or too far away.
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
