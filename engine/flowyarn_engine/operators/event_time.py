"""Timestamps and watermarks of one sequence of records, by a WatermarkStrategy.

Used by the operator behind `assign_timestamps_and_watermarks` and, one a split, by sources. The
built-in strategies need no call per record: only the greatest timestamp of a batch counts. A
generator of the user's is called with every record; what it emits at once becomes marks in the
batch, so that it does not make batches of one.
"""

from __future__ import annotations

from array import array
from itertools import repeat
from math import isfinite
from operator import itemgetter
from typing import Any, Final

from flowyarn.common.fields import has_field, reader
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.watermark_strategy import (
    FieldTimestampAssigner,
    NoWatermarksGenerator,
    WatermarkStrategy,
)
from flowyarn.errors import ProgramError
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import Clock
from flowyarn.system.text import short

#: With this many timestamps or more numpy finds the greatest one faster than Python.
_NUMPY_ROWS_MIN: Final = 512

#: A periodic call that is late by more than this (ms) shows that the task was busy or
#: back-pressured. Smaller delays come from timers and from other tasks' slices.
_LATE_MS_MIN: Final = 100


class EventTime:
    """Assigns timestamps, and says how far event time has come.

    Calls user code: to be called inside `context.user_code()`.

    Args:
        strategy: the user's.
        clock: processing time, for idleness.
        watermarks: False: assign timestamps only (batch mode).

    Attributes:
        watermark: the greatest watermark so far; NO_TIMESTAMP before the first.
        idle: nothing came for longer than the strategy's idle timeout, or its generator said so.
    """

    def __init__(
        self, strategy: WatermarkStrategy, clock: Clock, *, watermarks: bool = True
    ) -> None:
        assigner = strategy.timestamp_assigner
        self._extract = None if assigner is None else assigner.extract_timestamp
        self._field = assigner.field if isinstance(assigner, FieldTimestampAssigner) else None
        self._read = None if self._field is None else reader((self._field,))
        self._taken = strategy.taken_field
        self._bound_ms = strategy.max_out_of_orderness_ms
        self._batch_times = strategy.batch_times if watermarks else None
        self._each_record = strategy.each_record and watermarks
        self._greatest = NO_TIMESTAMP
        self._idle_timeout_ms = strategy.idle_timeout_ms if watermarks else None
        self._clock = clock
        #: Whether records came since the last periodic call; if not, the time since which there are
        #: none.
        self._active = False
        self._quiet_since_ms: int | None = None
        self._generator: Any = None
        if watermarks and self._bound_ms is None:
            generator = strategy.create_watermark_generator()
            if type(generator) is not NoWatermarksGenerator:
                self._generator = generator
        if not watermarks:
            self._bound_ms = None
        self.watermark = NO_TIMESTAMP
        self.idle = False

    @property
    def silent(self) -> bool:
        """Whether it never has anything to say: no timer is needed."""
        return self._bound_ms is None and self._generator is None and not self._idle_timeout_ms

    @property
    def fields_read(self) -> frozenset[int | str] | None:
        """The fields that it looks at; None: whole records."""
        if self._extract is not None or self._generator is not None:
            return None
        return frozenset() if self._batch_times is None else frozenset(self._batch_times.fields)

    @property
    def reached(self) -> int:
        """How far event time has come, though it may not have been said yet."""
        if self._bound_ms is None or self._greatest == NO_TIMESTAMP:
            return self.watermark
        return max(self.watermark, self._greatest - self._bound_ms - 1)

    def stay_active(self) -> None:
        """Nothing comes because nothing is asked for: that is not idleness."""
        self._active = True

    def assign(self, batch: RecordBatch) -> RecordBatch:
        """The batch with its timestamps, and with marks where the generator emitted."""
        timestamps = batch.timestamps
        if self._extract is not None:
            timestamps = self._timestamps(batch)
        self._active = True
        marks: list[tuple[int, int]] = []
        if self._bound_ms is not None:
            times = timestamps if self._batch_times is None else self._batch_times.of(batch)
            if times is not None:
                if self._each_record:
                    marks = self._marks(times, self._bound_ms)
                self._greatest = max(self._greatest, _greatest(times))
        elif self._generator is not None:
            marks = self._generate(batch, timestamps)
        return batch.with_timestamps(timestamps, tuple(marks))

    def _timestamps(self, batch: RecordBatch) -> array[int]:
        assert self._extract is not None, "no timestamp assigner"
        if batch.has_columns and not batch.has_rows:
            field, taken = self._field, self._taken
            # A negative field counts from the end, as in `record[-1]`.
            if type(taken) is int and taken < 0:
                taken += batch.columns().num_columns
            if taken is not None and has_field(batch.type_info, taken):
                field = taken
            of_column = None if field is None else _timestamps_of_column(batch, field)
            if of_column is not None:
                return of_column
        extracted = self._extracted(batch)
        try:
            return _times(extracted)
        except (TypeError, OverflowError):
            rows = zip(extracted, batch.rows(), strict=True)
            wrong, row = next((one, row) for one, row in rows if not _is_time(one))
            raise ProgramError(
                f"a timestamp assigner returned {short(wrong)}, which is no time in ms",
                detail=f"the record: {short(row)}",
                hint="return an int: milliseconds since the epoch",
            ) from None

    def _extracted(self, batch: RecordBatch) -> list[Any]:
        """What the assigner gives for each record."""
        if self._read is not None:
            return self._read(batch.rows())
        if self._taken is not None:
            try:
                return list(map(itemgetter(self._taken), batch.rows()))
            except (TypeError, ValueError, LookupError):
                pass  # the assigner is called for its own error message
        before = repeat(NO_TIMESTAMP) if batch.timestamps is None else batch.timestamps
        extract = self._extract
        assert extract is not None, "no timestamp assigner"
        # A loop, not `map()`: that would take a StopIteration raised by the user's function for the
        # end of the batch.
        return [extract(row, time) for row, time in zip(batch.rows(), before)]  # noqa: B905

    def _generate(self, batch: RecordBatch, timestamps: array[int] | None) -> list[tuple[int, int]]:
        marks: list[tuple[int, int]] = []
        on_event = self._generator.on_event
        stamps = repeat(NO_TIMESTAMP) if timestamps is None else timestamps
        for index, (row, stamp) in enumerate(zip(batch.rows(), stamps)):  # noqa: B905
            before = self.watermark
            on_event(row, stamp, self)
            if self.watermark > before:
                marks.append((index + 1, self.watermark))
        return marks

    def _marks(self, times: array[int], bound_ms: int) -> list[tuple[int, int]]:
        """A watermark behind each record that brings time forward."""
        marks, greatest = [], self._greatest
        for index, time_ms in enumerate(times, 1):
            if time_ms > greatest:
                greatest = time_ms
                marks.append((index, time_ms - bound_ms - 1))
        if marks:
            self.emit_watermark(marks[-1][1])
        return marks

    def periodic(self, late_ms: int = 0) -> bool:
        """Look how far event time has come, and whether the input became idle.

        Args:
            late_ms: how much later than asked for the call comes.

        Returns:
            Whether `watermark` advanced.
        """
        if self._idle_timeout_ms is not None and self._quiet_ms(late_ms) > self._idle_timeout_ms:
            self.idle = True
            return False
        before = self.watermark
        if self._bound_ms is not None:
            if self._greatest != NO_TIMESTAMP:
                self.emit_watermark(self._greatest - self._bound_ms - 1)
        elif self._generator is not None:
            self._generator.on_periodic_emit(self)
        return self.watermark > before

    def _quiet_ms(self, late_ms: int) -> int:
        """For how long no record came, though one could have been read."""
        now_ms = self._clock.now_ms()
        if self._active:
            self._active, self._quiet_since_ms = False, None
            return 0
        if self._quiet_since_ms is None:
            self._quiet_since_ms = now_ms
        elif late_ms >= _LATE_MS_MIN:
            self._quiet_since_ms += late_ms
        return now_ms - self._quiet_since_ms

    # --------------------------------------------------- the WatermarkOutput of the generator

    def emit_watermark(self, timestamp_ms: int) -> None:
        """The generator says how far event time has come; only news makes it active again."""
        if timestamp_ms > self.watermark:
            self.watermark = timestamp_ms
            self.idle = False

    def mark_idle(self) -> None:
        """The generator says that nothing will come for now."""
        self.idle = True

    def mark_active(self) -> None:
        """The generator says that something will come again."""
        self.idle = False


def _times(values: list[Any]) -> array[int]:
    try:
        return array("q", values)
    except TypeError:
        # Floats are cut off, as in PyFlink: `datetime.timestamp() * 1000` is a float.
        return array("q", [int(value) if _is_finite(value) else value for value in values])


def _is_finite(value: Any) -> bool:
    return isinstance(value, float) and isfinite(value)


def _is_time(value: Any) -> bool:
    return (isinstance(value, int) or _is_finite(value)) and not abs(int(value)) >> 63


def _timestamps_of_column(batch: RecordBatch, field: int | str) -> array[int] | None:
    """A column of integers as timestamps; None where it is none, or has nulls."""
    import numpy as np
    import pyarrow as pa

    from flowyarn.common.fields import column_indices

    columns = batch.columns()
    column = columns.column(column_indices(columns.schema, (field,))[0])
    if column.null_count or not pa.types.is_integer(column.type):
        return None
    if pa.types.is_uint64(column.type):
        return None  # a time may be out of range: the batch is read row by row instead
    timestamps = array("q")
    timestamps.frombytes(
        column.to_numpy(zero_copy_only=False).astype(np.int64, copy=False).tobytes()
    )
    return timestamps


def _greatest(timestamps: array[int]) -> int:
    if len(timestamps) < _NUMPY_ROWS_MIN:
        return max(timestamps)
    import numpy as np

    return int(np.frombuffer(timestamps, np.int64).max())
