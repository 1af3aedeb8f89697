"""Buffering for upsert-kafka (`sink.buffer-flush.*`) that writes the last change per key."""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.io.base import Committer, Sink, SinkWriter, SinkWriterContext
from flowyarn.records.batch import RecordBatch


class ReducingUpsertSink(Sink):
    """Sink that buffers the latest row of each key and writes the rows in batches.

    The buffer is flushed at every checkpoint, which preserves the delivery guarantee of the inner
    sink.

    Args:
        inner: The sink that writes the rows.
        keys: The indices of the key columns.
        max_rows: The number of buffered keys that triggers a flush.
        interval_ms: The maximum time for which a row is buffered, in milliseconds.
    """

    def __init__(self, inner: Sink, keys: Sequence[int], max_rows: int, interval_ms: int) -> None:
        self._inner = inner
        self._keys = tuple(keys)
        self._max_rows = max_rows
        self._interval_ms = interval_ms
        self.two_phase = inner.two_phase
        self.pipelining_reason = inner.pipelining_reason

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        inner = self._inner.create_writer(context, recovered)
        return _Writer(inner, context, self._keys, self._max_rows, self._interval_ms)

    def create_committer(self) -> Committer | None:
        return self._inner.create_committer()

    def check_job(self, configuration: Mapping[str, str]) -> None:
        self._inner.check_job(configuration)

    def clean_up(
        self, sink_id: str, checkpointed: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        self._inner.clean_up(sink_id, checkpointed, is_later)

    def clean_up_zombies(self, sink_id: str, is_earlier: Callable[[str], bool]) -> None:
        self._inner.clean_up_zombies(sink_id, is_earlier)


class _Writer(SinkWriter):
    def __init__(
        self,
        inner: SinkWriter,
        context: SinkWriterContext,
        keys: Sequence[int],
        max_rows: int,
        interval_ms: int,
    ) -> None:
        self._inner = inner
        self._context = context
        self._keys = keys
        self._max_rows = max_rows
        self._interval_ms = interval_ms
        self._latest: dict[tuple[Any, ...], tuple[Any, int]] = {}
        self._watermark = NO_TIMESTAMP
        self._written_ms = context.clock.monotonic_ms()
        context.call_later(interval_ms, self._flush_if_due)
        self.prepare_commit = inner.prepare_commit  # type: ignore[method-assign]
        self.snapshot_state = inner.snapshot_state  # type: ignore[method-assign]
        self.close = inner.close  # type: ignore[method-assign]

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        self._watermark = watermark
        rows = batch.rows()
        for row, time in zip(rows, batch.timestamps or [NO_TIMESTAMP] * len(rows), strict=True):
            key = tuple([row[index] for index in self._keys])
            if 0 in key:  # 0.0 equals -0.0, but their message keys differ
                key = (repr(key),)
            try:
                self._latest[key] = row, time
            except TypeError:  # arrays and maps are not hashable
                self._latest[(repr(key),)] = row, time
            if len(self._latest) >= self._max_rows:
                self._write()

    def _write(self) -> None:
        latest, self._latest = list(self._latest.values()), {}
        self._written_ms = self._context.clock.monotonic_ms()
        if latest:
            times = array("q", [time for _, time in latest])
            rows = RecordBatch([row for row, _ in latest], None, times)
            self._inner.write_batch(rows, self._watermark)

    def _flush_if_due(self) -> None:
        """Flush the buffer if the flush interval has elapsed, and schedule the next check."""
        due_ms = self._written_ms + self._interval_ms
        now_ms = self._context.clock.monotonic_ms()
        if due_ms <= now_ms:
            self._write()
            due_ms = now_ms + self._interval_ms
        self._context.call_later(math.ceil(due_ms - now_ms), self._flush_if_due)

    def write_watermark(self, timestamp_ms: int) -> None:
        self._inner.write_watermark(timestamp_ms)

    def flush(self, end_of_input: bool) -> None:
        self._write()
        self._inner.flush(end_of_input)
