"""The buffer in which an operator collects results before emitting them as a batch."""

from __future__ import annotations

from array import array
from itertools import repeat
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import RecordBatch

_NO_TIME: Final = array("q", [NO_TIMESTAMP])


class Chunk:
    """A buffer of results that have not been emitted yet.

    Args:
        with_timestamps: Whether the results have timestamps.
        private: Whether no other code holds references to the records.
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
        """Enable timestamps for subsequent results. Earlier results get `NO_TIMESTAMP`."""
        self._timed = True
        if self.timestamps is None:
            self.timestamps = _NO_TIME * len(self.rows)

    def stamp(self, time: int) -> None:
        """Assign the timestamp `time` to the results added since the last call."""
        if self.timestamps is not None:
            added = len(self.rows) - len(self.timestamps)
            if added == 1:
                self.timestamps.append(time)
            elif added:
                self.timestamps.extend(repeat(time, added))

    def take(self) -> RecordBatch:
        """Return the buffered results as a batch and clear the buffer."""
        watermarks = tuple(self.watermarks)
        batch = RecordBatch(
            self.rows, None, self.timestamps, watermarks=watermarks, private=self._private
        )
        self._reset()
        return batch
