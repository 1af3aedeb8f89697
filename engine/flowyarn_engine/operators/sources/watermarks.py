"""Event time at a source, split by split.

Splits are read at different paces, so each has an `EventTime` of its own and the source's watermark
is the smallest of theirs. An idle split is left out of it, and a finished one does not count any
more.

A split is *led* where its source says so (`Source.uses_enumerator_watermarks`): its watermark is
the last one that the enumerator has sent before it. How far its own records have come, the
enumerator is told when the split ends.
"""

from __future__ import annotations

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system.clock import Clock
from flowyarn_engine.operators.event_time import EventTime
from flowyarn_engine.operators.operator import Output


class SplitWatermarks:
    """Gives the records of splits their timestamps, and emits the combined watermark.

    Args:
        watermarks: False: timestamps only (batch mode, where event time only ends).

    Attributes:
        silent: there is nothing to ask for periodically.
        fields_read: the fields of records that it looks at; None: whole records.
        paused: splits that are too far ahead of other sources (watermark alignment).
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
        #: Measures how long the reader has had no split.
        self._without = self._new()
        self.silent = self._without.silent
        self.fields_read = self._without.fields_read
        #: The watermark of the last split that ended. It is held back in case another split follows
        #: at once.
        self._left_ms = NO_TIMESTAMP
        self._rests = False
        self.paused: set[str] = set()
        #: The enumerator's last watermark; and the splits that are led, with theirs.
        self._sent_ms = NO_TIMESTAMP
        self._led: dict[str, int] = {}

    def _new(self) -> EventTime:
        return EventTime(self._strategy, self._clock, watermarks=self._watermarks)

    def sent(self, timestamp_ms: int) -> None:
        """The enumerator says how far time has come for the splits that follow."""
        self._sent_ms = max(self._sent_ms, timestamp_ms)
        self.emit()

    def added(self, split_id: str, *, is_led: bool = False) -> None:
        """A split will be read: until its first record nobody knows how far it is."""
        if split_id not in self._splits:
            self._splits[split_id] = self._new()
            self._without.stay_active()
            self._without.mark_active()
            self._left_ms, self._rests = NO_TIMESTAMP, False
        if is_led and self._watermarks:
            self._led[split_id] = self._sent_ms
            self._say_idle(False)

    def stamp(self, split_id: str, batch: RecordBatch) -> RecordBatch:
        """The batch with timestamps; with marks where a generator spoke. Runs user code."""
        self.added(split_id)
        split = self._splits[split_id]
        split.idle = False
        batch = split.assign(batch)
        if batch.watermarks and (len(self._splits) > 1 or self._led):
            # With several splits, the watermarks of one mean nothing alone. They are removed, and
            # the combined watermark follows the batch.
            batch = batch.with_watermarks()
        elif batch.watermarks:
            self._emitted = max(self._emitted, batch.watermarks[-1][1])
        return batch

    def finished(self, split_id: str) -> int:
        """Nothing more comes from that split: it holds nothing back any more. Runs user code.

        The next one (of many small files, say) may begin with older records. They are not late
        because of this one, unless there is no next one for a while.

        Returns:
            What the enumerator is to be told: the watermark of its records, if it was led and has
            one; else NO_TIMESTAMP.
        """
        split = self._splits.pop(split_id, None)
        was_led = self._led.pop(split_id, None) is not None
        self.emit()
        if split is None or (self._splits and not was_led):
            return NO_TIMESTAMP
        split.periodic()
        if was_led:
            return split.watermark
        self._left_ms = split.watermark
        return NO_TIMESTAMP

    def periodic(self, late_ms: int) -> None:
        """Ask every split how far it has come, and whether it is idle. Runs user code.

        Args:
            late_ms: how much later than asked for the call comes.
        """
        for split_id, split in self._splits.items():
            if split_id in self.paused or split_id in self._led:
                split.stay_active()
            split.periodic(late_ms)
        if self._splits:
            self.emit()
            return
        if self._rests:
            self._emit(self._left_ms)
        self._rests = True
        self._without.periodic(late_ms)
        if self._without.idle:
            self._say_idle(True)

    def reached(self) -> int:
        """How far the source has come; MAX_WATERMARK where nobody is to wait for it."""
        if self._idle:
            return MAX_WATERMARK
        active = [self._reached(one) for one, split in self._splits.items() if not split.idle]
        return min((one for one in active if one != NO_TIMESTAMP), default=self._emitted)

    def _reached(self, split_id: str) -> int:
        # The records of a led split do not count: time only advances when it ends, so a pause
        # because of them would last for ever.
        return self._led.get(split_id, self._splits[split_id].reached)

    def pause_beyond(self, limit_ms: int) -> tuple[set[str], set[str]]:
        """Find the splits that are further than `limit_ms`: those to pause now, and to resume."""
        ahead = {split_id for split_id in self._splits if self._reached(split_id) > limit_ms}
        before, self.paused = self.paused, ahead
        return ahead - before, before - ahead

    def all_paused(self) -> bool:
        """Whether every split is to wait."""
        return bool(self.paused) and len(self.paused) == len(self._splits)

    def emit(self) -> None:
        """Emit the combined watermark if it advanced, and whether anybody is to wait for it."""
        splits = self._splits.values()
        if self._led or not splits:
            self._emit(min(self._led.values(), default=self._sent_ms))
            return
        if self.silent:
            return
        active = [split.watermark for split in splits if not split.idle]
        if active:
            self._say_idle(False)
            self._emit(min(active))
        else:
            self._emit(max(split.watermark for split in splits))
            self._say_idle(True)

    def _emit(self, timestamp_ms: int) -> None:
        if timestamp_ms > self._emitted:
            self._emitted = timestamp_ms
            self._output.emit_watermark(timestamp_ms)

    def _say_idle(self, idle: bool) -> None:
        if idle != self._idle:
            self._idle = idle
            self._output.emit_status(idle)
