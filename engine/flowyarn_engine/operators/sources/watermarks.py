"""Per-split timestamps and watermarks in a source.

Splits are read at different rates, so each split has its own watermark generator (`EventTime`). The
source's watermark is the minimum of the split watermarks, excluding idle and finished splits. A
split with pending records (`SourceReader.pending_splits`) is never idle. Neither is a reader that
awaits the initial split discovery.

A source can declare a split to be *enumerator-driven* (`Source.uses_enumerator_watermarks`). The
watermark of such a split is the last watermark that the enumerator sent before assigning the split.
While a reader has such splits, they alone determine the reader's watermark. When such a split
finishes, the watermark generated from its records is reported to the enumerator.
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch, join, joined_timestamps
from flowyarn.system.clock import Clock
from flowyarn_engine.operators.event_time import EventTime
from flowyarn_engine.operators.operator import Output


class SplitWatermarks:
    """Assigns timestamps to the records of each split and emits the combined watermark.

    Args:
        watermarks: If False, only assign timestamps. This is for batch mode, where event time
            advances only at the end of the input.

    Attributes:
        silent: Whether periodic watermark generation is unnecessary.
        fields_read: The record fields that the strategy reads, or None if it needs whole records.
        paused: The splits that watermark alignment has paused for being too far ahead of other
            sources.
        awaits_splits: Whether the enumerator is still discovering the initial splits.
    """

    def __init__(
        self, strategy: WatermarkStrategy, clock: Clock, output: Output, *, watermarks: bool
    ) -> None:
        self._strategy = strategy
        self._clock = clock
        self._output = output
        self._watermarks = watermarks
        self._splits: dict[str, EventTime] = {}
        self._emitted = NO_TIMESTAMP
        self._idle = False
        #: Measures how long the reader has had no split, so that a reader without splits can be
        #: marked idle.
        self._no_splits = self._new()
        self.silent = self._no_splits.silent
        self.fields_read = self._no_splits.fields_read
        #: The watermark of the last finished split. It is not emitted at once, because another
        #: split with older records may follow immediately.
        self._left_ms = NO_TIMESTAMP
        self._rests = False
        self.paused: set[str] = set()
        self.awaits_splits = False
        #: `_sent_ms` is the last watermark received from the split enumerator. `_enumerator_driven`
        #: maps each split that takes its watermark from the enumerator to that watermark.
        self._sent_ms = NO_TIMESTAMP
        self._enumerator_driven: dict[str, int] = {}

    def _new(self) -> EventTime:
        return EventTime(self._strategy, self._clock, watermarks=self._watermarks)

    def sent(self, timestamp_ms: int) -> None:
        """Record the watermark that the enumerator sent for subsequent splits."""
        self._sent_ms = max(self._sent_ms, timestamp_ms)
        self.emit()

    def added(self, split_id: str, *, enumerator_driven: bool = False) -> None:
        """Register a split. Its event-time progress is unknown until its first record."""
        if split_id not in self._splits:
            self._splits[split_id] = self._new()
            self._no_splits.stay_active()
            self._no_splits.mark_active()
            self._left_ms, self._rests = NO_TIMESTAMP, False
        if enumerator_driven and self._watermarks:
            self._enumerator_driven[split_id] = self._sent_ms
            self._set_idle(False)

    def stamp(self, split_id: str, batch: RecordBatch) -> RecordBatch:
        """Return the batch with timestamps and any generated watermarks. Runs user code."""
        self.added(split_id)
        split = self._splits[split_id]
        split.idle = False
        # Become active before the batch, which may contain watermarks. `emit` runs after the batch,
        # and does not update the status if the last split has finished.
        self._set_idle(False)
        batch = split.assign(batch)
        if batch.watermarks and (len(self._splits) > 1 or self._enumerator_driven):
            # With several splits, one split's watermarks are not valid for the whole source, so
            # remove them from the batch. The combined watermark of all splits is emitted after the
            # batch.
            batch = batch.with_watermarks()
        elif batch.watermarks:
            self._emitted = max(self._emitted, batch.watermarks[-1][1])
        return batch

    def stamp_all(self, splits: Sequence[tuple[str, int]], batch: RecordBatch) -> RecordBatch:
        """Do the same as `stamp` for the splits of a batch (`SplitBatch.splits`)."""
        for split_id, _ in splits:
            self.added(split_id)
        parts, start = [], 0
        for split_id, length in splits:
            parts.append(self.stamp(split_id, batch.slice(start, length)))
            start += length
        # Keep the rows that a timestamp assigner or a watermark generator has created from columns.
        if len(parts) == 1 or (parts[0].has_rows and not batch.has_rows):
            return join(parts)
        return batch.with_timestamps(joined_timestamps(parts))

    def finished(self, split_id: str) -> int:
        """Remove a finished split, so that it no longer holds back the watermark.

        The next split may start with older records, for example when reading many small files. To
        keep these records from being late, the finished split's final watermark is emitted only if
        no split follows for a while. This method runs user code.

        Returns:
            The watermark to report to the enumerator. For a split that took its watermark from the
            enumerator, this is the watermark generated from the split's records, if any. In all
            other cases, it is `NO_TIMESTAMP`.
        """
        split = self._splits.pop(split_id, None)
        enumerator_driven = self._enumerator_driven.pop(split_id, None) is not None
        self.emit()
        if split is None or (self._splits and not enumerator_driven):
            return NO_TIMESTAMP
        split.periodic()
        if enumerator_driven:
            return split.watermark
        self._left_ms = split.watermark
        return NO_TIMESTAMP

    def periodic(self, late_ms: float, pending: Container[str] = ()) -> None:
        """Update the watermark and idleness of every split. Runs user code.

        Args:
            late_ms: The delay of this call relative to its scheduled time.
            pending: The IDs of the splits that have unread records.
        """
        for split_id, split in self._splits.items():
            if split_id in self.paused or split_id in self._enumerator_driven:
                split.stay_active()
            split.periodic(late_ms, pending=split_id in pending)
        if self._splits:
            self.emit()
            return
        if self._rests:
            self._emit(self._left_ms)
        self._rests = True
        self._no_splits.periodic(late_ms, pending=self.awaits_splits)
        if self._no_splits.idle:
            self._set_idle(True)

    def reached(self) -> int:
        """Return the source's event-time progress, or `MAX_WATERMARK` if the source is idle."""
        if self._idle:
            return MAX_WATERMARK
        active = [self._reached(value) for value, split in self._splits.items() if not split.idle]
        return min((value for value in active if value != NO_TIMESTAMP), default=self._emitted)

    def _reached(self, split_id: str) -> int:
        # If a split takes its watermark from the enumerator, use that watermark instead of the
        # timestamps of the split's records. Event time advances only when such a split finishes, so
        # pausing it because of its records would deadlock.
        return self._enumerator_driven.get(split_id, self._splits[split_id].reached)

    def pause_beyond(self, limit_ms: int) -> tuple[set[str], set[str]]:
        """Mark the splits whose event time exceeds `limit_ms` as paused.

        Returns:
            The IDs of the splits to pause, and the IDs of the splits to resume.
        """
        ahead = {split_id for split_id in self._splits if self._reached(split_id) > limit_ms}
        before, self.paused = self.paused, ahead
        return ahead - before, before - ahead

    def all_paused(self) -> bool:
        """Return whether there are splits and all of them are paused."""
        return bool(self.paused) and len(self.paused) == len(self._splits)

    def emit(self) -> None:
        """Emit the combined watermark if it advanced, and the idle status if it changed."""
        splits = self._splits.values()
        if self._enumerator_driven or not splits:
            self._emit(min(self._enumerator_driven.values(), default=self._sent_ms))
            return
        if self.silent:
            return
        active = [split.watermark for split in splits if not split.idle]
        if active:
            self._set_idle(False)
            self._emit(min(active))
        else:
            self._emit(max(split.watermark for split in splits))
            self._set_idle(True)

    def _emit(self, timestamp_ms: int) -> None:
        if timestamp_ms > self._emitted:
            self._emitted = timestamp_ms
            self._output.emit_watermark(timestamp_ms)

    def _set_idle(self, idle: bool) -> None:
        if idle != self._idle:
            self._idle = idle
            self._output.emit_status(idle)
