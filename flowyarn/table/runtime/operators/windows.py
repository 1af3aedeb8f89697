"""The assignment of times to windows and slices for queries.

Times are in ms. For a TIMESTAMP_LTZ column, window bounds are in local time.

Overlapping windows are divided into non-overlapping *slices*, as in Flink. Each record is added to
one slice, and a window's result is computed by merging its slices. See Li et al., "No pane, no
gain", SIGMOD Record 34(1), 2005.
"""

from __future__ import annotations

import datetime
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.table.functions.temporal import EPOCH, MILLISECOND
from flowyarn.table.functions.time_zones import time_zone, to_local
from flowyarn.table.plan.windows import Windows
from flowyarn.table.runtime.evaluation.calculation import CustomCalculation
from flowyarn.table.runtime.operators.changelog import (
    Record,
)

if TYPE_CHECKING:
    import pyarrow as pa

#: The size of the cache of window columns. All keys share the same windows, so the columns are
#: computed only once.
_WINDOW_CACHE_SIZE: Final = 4_096

_DAY_MS: Final = 86_400_000
#: The times that can be converted to local time: the years 2 to 9998.
_MS_MIN: Final = -718_797 * _DAY_MS
_MS_MAX: Final = 2_932_532 * _DAY_MS


def to_ms(time: datetime.datetime) -> int:
    """Convert a datetime to milliseconds since the epoch."""
    return (time - EPOCH) // MILLISECOND


def to_time(time_ms: int) -> datetime.datetime:
    """Convert milliseconds since the epoch to a datetime."""
    return EPOCH + datetime.timedelta(milliseconds=time_ms)


class Timeline:
    """Converts between epoch time and the local time in which windows are defined.

    A clock change skips or repeats local times. A window therefore closes when local time has
    passed its end for the last time, and several windows can close at the same instant.

    Args:
        zone: The time zone of the window bounds, or None if the times are already local.
    """

    def __init__(self, zone: str | None) -> None:
        zone_info = None if zone is None else time_zone(zone)
        self._zone = None if zone_info is datetime.UTC else zone_info

    @property
    def is_utc(self) -> bool:
        """Whether local time equals epoch time, so that no conversion is needed."""
        return self._zone is None

    def local_ms(self, time: datetime.datetime) -> int:
        """Convert the value of a time column to local time in ms."""
        return to_ms(time if self._zone is None else to_local(time, self._zone))

    def instants_ms(self, local_ms: int) -> tuple[int, int]:
        """Convert a local time to epoch time with the UTC offsets before and after a clock change.

        The first value is smaller for a repeated time and greater for a skipped time. For any other
        time, the values are equal.
        """
        if self._zone is None:
            return local_ms, local_ms
        time = to_time(local_ms)
        before, after = self._zone.utcoffset(time), self._zone.utcoffset(time.replace(fold=1))
        assert before is not None and after is not None, "a time zone must have a UTC offset"
        return local_ms - before // MILLISECOND, local_ms - after // MILLISECOND

    def last_ms(self, end_ms: int) -> int:
        """Return the last epoch time whose local time is before `end_ms`, which closes a window."""
        if self._zone is None:
            return end_ms - 1
        before_ms, after_ms = self.instants_ms(end_ms - 1)
        if before_ms <= after_ms:
            return after_ms
        # The window ends in skipped time, so it closes at the clock change.
        instants = range(after_ms, before_ms)
        position = bisect_left(instants, end_ms, key=lambda ms: self.local_ms(to_time(ms)))
        return after_ms + position - 1

    def closed_until(self, time_ms: int) -> int:
        """Return the latest end of a window that is closed when time has reached `time_ms`."""
        if self._zone is None or not _MS_MIN < time_ms < _MS_MAX:
            return time_ms + 1
        end_ms = self.local_ms(to_time(time_ms + 1))
        if self.last_ms(end_ms) <= time_ms < self.last_ms(end_ms + 1):
            return end_ms
        # The clock is about to be set back, and these local times will occur again.
        ends = range(end_ms - 2 * _DAY_MS, end_ms + 2 * _DAY_MS)
        return ends[bisect_right(ends, time_ms, key=self.last_ms) - 1]

    def window_time_ms(self, end_ms: int) -> int:
        """Return the `window_time` of the window that ends at `end_ms`."""
        # The later instant has the same local time as Flink's `window_time`, and is never behind
        # the watermark when the window closes.
        return max(self.instants_ms(end_ms - 1))

    def columns(self, start_ms: int, end_ms: int) -> Record:
        """Return `window_start`, `window_end` and `window_time` for a window."""
        return _window_columns(self, start_ms, end_ms)


@lru_cache(_WINDOW_CACHE_SIZE)
def _window_columns(timeline: Timeline, start_ms: int, end_ms: int) -> Record:
    return to_time(start_ms), to_time(end_ms), to_time(timeline.window_time_ms(end_ms))


def first_and_last_end(windows: Windows, slice_end_ms: Any) -> tuple[Any, Any]:
    """Return the ends of the first and the last window that contain a slice.

    The other windows end in between, one step apart. `slice_end_ms` may also be an array.
    """
    size, step, offset = windows.size_ms, windows.step_ms, windows.offset_ms
    if windows.kind == "HOP":
        slice_start = slice_end_ms - windows.slice_ms
        first = slice_end_ms + (offset + size - slice_end_ms) % step
        return first, slice_start - (slice_start - offset) % step + size
    return slice_end_ms, slice_end_ms - 1 - (slice_end_ms - 1 - offset) % size + size


def window_ends(windows: Windows, slice_end_ms: int) -> range:
    """Return the ends of all windows that contain a slice."""
    first, last = first_and_last_end(windows, slice_end_ms)
    return range(first, last + 1, windows.step_ms)


def window_start(windows: Windows, end_ms: Any) -> Any:
    """Return the start of the window that ends at `end_ms`, which may also be an array."""
    if windows.kind == "CUMULATE":
        return end_ms - 1 - (end_ms - 1 - windows.offset_ms) % windows.size_ms
    return end_ms - windows.size_ms


def slice_end(windows: Windows, time_ms: Any) -> Any:
    """Return the end of the slice that contains `time_ms`, which may also be an array."""
    length = windows.slice_ms
    return time_ms - (time_ms - windows.offset_ms) % length + length


class WindowAssignment(CustomCalculation):
    """Emits each row once per window that contains it.

    Args:
        time: The index of the time column. A row in which it is NULL belongs to no window.
        zone: The time zone of the window bounds. See `Timeline`.
        width: The number of columns in a row. The window columns are inserted after them and before
            the row kind, if any.
        output_type: The type of the output records.
    """

    passes = None

    def __init__(
        self,
        windows: Windows,
        time: int,
        zone: str | None,
        width: int,
        output_type: TypeInformation,
    ) -> None:
        self._windows = windows
        self._time = time
        self._timeline = Timeline(zone)
        self._width = width
        self.output_type = output_type

    @property
    def knows_columns(self) -> bool:
        """Whether vectorized execution is possible. Time zone conversion requires Python."""
        return self._timeline.is_utc

    def project(self, records: Sequence[Record]) -> list[Record]:
        """Return each record once per window, with the window columns added."""
        windows, timeline, time, width = self._windows, self._timeline, self._time, self._width
        rows = []
        for record in records:
            if record[time] is None:
                continue
            for end in window_ends(windows, slice_end(windows, timeline.local_ms(record[time]))):
                window = timeline.columns(window_start(windows, end), end)
                rows.append((*record[:width], *window, *record[width:]))
        return rows

    def of_columns(self, batch: pa.RecordBatch) -> tuple[pa.RecordBatch, None]:
        """Assign windows to an Arrow batch. This is the vectorized form of `project`."""
        import numpy as np
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema

        if batch.column(self._time).null_count:
            batch = batch.filter(batch.column(self._time).is_valid())
        times_us = batch.column(self._time).cast(pa.timestamp("us")).cast(pa.int64()).to_numpy()
        windows = self._windows
        first, last = first_and_last_end(windows, slice_end(windows, times_us // 1000))
        counts = (last - first) // windows.step_ms + 1
        ends = first
        if (counts != 1).any():
            rows = np.repeat(np.arange(len(counts)), counts)
            before = np.repeat(np.cumsum(counts) - counts, counts)
            ends = first[rows] + (np.arange(len(rows)) - before) * windows.step_ms
            batch = batch.take(pa.array(rows))
        columns = [
            pa.array(bound_ms * 1000).cast(pa.timestamp("us"))
            for bound_ms in (window_start(windows, ends), ends, ends - 1)
        ]
        input_columns = batch.columns
        arrays = [*input_columns[: self._width], *columns, *input_columns[self._width :]]
        return pa.RecordBatch.from_arrays(arrays, schema=arrow_schema(self.output_type)), None
