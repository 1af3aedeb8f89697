"""Results that an operator holds until there are enough of them to emit."""

from __future__ import annotations

from array import array
from itertools import repeat
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import RecordBatch

_NO_TIME: Final = array("q", [NO_TIMESTAMP])


class Chunk:
    """Results that are not emitted yet.

    Args:
        with_timestamps: they have some.
        private: nobody else has these records.
    """

    def __init__(self, with_timestamps: bool, private: bool) -> None:
        self._timed = with_timestamps
        self._private = private
        self.watermarks: list[tuple[int, int]] = []
        self._reset()

    def _reset(self) -> None:
        self.rows: list[Any] = []
        self.timestamps: array[int] | None = array("q") if self._timed else None
        self.watermarks = []

    def with_timestamps(self) -> None:
        """From here on results have timestamps; those before have none."""
        self._timed = True
        if self.timestamps is None:
            self.timestamps = _NO_TIME * len(self.rows)

    def stamp(self, time: int) -> None:
        """Give the results added since the last call this timestamp."""
        if self.timestamps is not None:
            added = len(self.rows) - len(self.timestamps)
            if added == 1:
                self.timestamps.append(time)
            elif added:
                self.timestamps.extend(repeat(time, added))

    def take(self) -> RecordBatch:
        """What is there, as a batch; then start anew."""
        watermarks = tuple(self.watermarks)
        batch = RecordBatch(
            self.rows, None, self.timestamps, watermarks=watermarks, private=self._private
        )
        self._reset()
        return batch
