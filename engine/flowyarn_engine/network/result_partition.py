"""The result partition of one output edge: a partitioner and a buffer per channel.

A wide exchange collects small batches before it partitions them, because partitioning has a cost
for each channel that receives records. It can buffer rows as bytes (see packed_rows.py). A buffered
batch is sent in these cases:

- The batch is full (see batch_buffer.py). Several full batches may be sent together.
- The edge's buffer timeout has expired. All channels share one deadline.
- A control element, such as a checkpoint barrier, is about to be sent. In a wide exchange (see
  width.py), a watermark is buffered with the records instead.
- The task is idle and calls `pass_on`, unless the buffer timeout is disabled. With a flush period,
  this happens at most once between two multiples of the period on the wall clock.

Only the task's thread may use a partition, except for the callbacks from channels.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate
from math import inf
from threading import RLock
from typing import Final, cast

from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system.clock import Clock
from flowyarn_engine.network.batch_buffer import BatchBuffer, approximate_bytes
from flowyarn_engine.network.buffer_debloater import ROWS_MAX
from flowyarn_engine.network.channels import Outgoing, OutputChannel, Sink, ignore
from flowyarn_engine.network.elements import (
    ControlElement,
    Element,
    PackedBatch,
    PackedRows,
    Watermark,
    followed_by,
)
from flowyarn_engine.network.packed_rows import pack_rows, should_pack
from flowyarn_engine.network.partitioner import BroadcastPartitioner, Partitioner, Share
from flowyarn_engine.network.width import VERY_WIDE_CHANNELS, WIDE_CHANNELS

#: Full batches of rows are held back until they total this many rows, and are then sent in one
#: write. This saves time, because a write that wakes the receiver takes about 0.1 ms regardless of
#: its size.
ROWS_TOGETHER: Final = 4096

#: The number of records in a channel's first batch. It is small so that the consumer can measure
#: its throughput early. It is not 1, because the first record would then be sent immediately. A
#: consumer that shares the producer's thread could start on that record and block the producer.
FIRST_ROWS: Final = 2

#: The minimum result of `batch_rows`, unless fewer channels are in use. Fewer records would
#: leave slow consumers idle. One per channel would delay barriers in proportion to the parallelism.
SPREAD_ROWS: Final = 16

#: Batches are collected until each channel gets about this many records, or until they reach
#: `COLLECTED_BYTES_MAX`. The key is the batch's `has_rows`.
COLLECTED_ROWS: Final = {True: 64, False: 256}
COLLECTED_BYTES_MAX: Final = 8 << 20

#: Rows should stay in the CPU cache until they are packed, so fewer bytes of them are collected.
#: The limit is 8 KiB times the number of channels, but at least 2 MiB.
_ROW_BYTES_PER_CHANNEL, _ROW_BYTES_MIN = 8 << 10, 2 << 20

#: The batch length from which rows are packed, and the largest estimated size of such a row.
_PACKED_ROWS_MIN, _PACKED_ROW_BYTES_MAX = 256, 16 << 10

#: A channel can receive this many records of a batch by chance, without a hot key.
_CHANCE_ROWS: Final = 6

#: After this many milliseconds without backpressure, a producer assumes that its consumers have
#: caught up.
BACKPRESSURE_EXPIRY_MS: Final = 1000

#: The value of `buffer_timeout_ms` that disables the timeout. A buffer is then sent only when it is
#: full, before a control element, or at the end of the output.
NO_TIMEOUT: Final = -1


class ChannelResultPartition:
    """The implementation of `ResultPartition`.

    Args:
        partitioner: Assigns records to channels.
        num_channels: The number of consumers of this subtask.
        buffer_timeout_ms: The maximum time that a record is buffered. With 0, records are sent
            immediately. With `NO_TIMEOUT`, they wait until the batch is full.
        clock: The source of monotonic time.
        by_pace: Whether the batch size adapts to the consumers' throughput, starting with the first
            batch.
        period_ms: The flush period, which then replaces the buffer timeout, or 0 for none.
        combine: Shortens each batch before it is partitioned. See `PartitionerSpec.combiner`.
    """

    def __init__(
        self,
        partitioner: Partitioner,
        num_channels: int,
        *,
        buffer_timeout_ms: int,
        clock: Clock,
        by_pace: bool = True,
        period_ms: int = 0,
        combine: Callable[[RecordBatch], RecordBatch] | None = None,
    ) -> None:
        self._combine = combine
        self._partitioner = partitioner
        self._timeout_ms = period_ms or buffer_timeout_ms
        self._period_ms = period_ms
        #: The monotonic time until which new output does not set `awaits_idle`.
        self._rests_until_ms = -inf
        #: Whether `pass_on` would send anything.
        self.awaits_idle = False
        self._clock = clock
        self._now_ms = clock.monotonic_ms
        self._blocked: set[int] = set()
        #: The latest backpressure report: a one-element list with the sink of the channel that was
        #: full. Each report creates a new list, so that `batch_rows` can detect a new report by
        #: identity.
        self._latest_report: list[Sink | None] = [None]
        #: `_handled_report` is the last backpressure report that `batch_rows` has seen. `_slow` is
        #: the sink of the slow consumer in that report. `_report_expiry_ms` is the time at which
        #: the report expires, or None if nothing has been emitted since the report.
        self._handled_report = self._latest_report
        self._slow: Sink | None = None
        self._report_expiry_ms: float | None = None
        #: `by_pace` is whether the batch size adapts to slow consumers. `_rows_max` is the current
        #: batch size in records.
        self.by_pace = by_pace
        self._first_rows = FIRST_ROWS * min(1, SPREAD_ROWS / max(num_channels, 1))
        self._rows_max = self._first_rows if by_pace else ROWS_MAX
        self._is_starting = True
        self._woken: Callable[[], None] = ignore
        lock = RLock()
        self.channels = [
            OutputChannel(index, lock, self._blocked, self._wake) for index in range(num_channels)
        ]
        # With BROADCAST, all channels carry the same data, so they share one buffer that is encoded
        # once.
        broadcasts = isinstance(partitioner, BroadcastPartitioner)
        self._groups = [self.channels] if broadcasts else [[channel] for channel in self.channels]
        self._buffers: list[BatchBuffer[RecordBatch | PackedRows]]
        self._buffers = [BatchBuffer() for _ in self._groups]
        self._is_wide = num_channels >= WIDE_CHANNELS
        self._packs_columns = num_channels > VERY_WIDE_CHANNELS
        #: The records and watermarks that are not partitioned yet.
        self._collected: BatchBuffer[RecordBatch] = BatchBuffer()
        row_bytes = max(_ROW_BYTES_MIN, _ROW_BYTES_PER_CHANNEL * len(self._groups))
        self._row_bytes_max = min(row_bytes, COLLECTED_BYTES_MAX)
        #: For each buffer, the number of rows that its channels may still be holding back in order
        #: to send them in one write with later rows.
        self._held_rows = [0] * len(self._groups)
        #: For each buffer, the number of records since the last call of `_usual_rows`.
        self._recent_rows = [0] * len(self._groups)
        #: The number of buffers that a batch is expected to fill. A hot key lowers it.
        self._spread = len(self._groups)
        self._waiting: set[int] = set()
        self._due_ms: float | None = None
        #: The number of records emitted so far, counted once per target channel.
        self.records_out = 0

    @property
    def bytes_out(self) -> int:
        """The bytes sent so far: frame sizes, or estimated batch sizes for local channels."""
        return sum(channel.bytes_out for channel in self.channels)

    def emit(self, batch: RecordBatch) -> None:
        """Buffer the records, and send the batches that are full."""
        if not len(batch):
            return
        if self._combine is not None:
            batch = self._combine(batch)
        groups, collected = len(self._groups), self._collected
        self.records_out += len(batch) * (len(self.channels) // groups)
        enough_rows = min(groups * COLLECTED_ROWS[batch.has_rows], self._spread * self._rows_max)
        if not collected and (not self._is_wide or len(batch) >= enough_rows):
            self._distribute(batch)
        else:
            collected.add(batch, ROWS_MAX)
            enough_bytes = self._row_bytes_max if batch.has_rows else COLLECTED_BYTES_MAX
            if collected.rows >= enough_rows or collected.bytes >= enough_bytes:
                self._distribute_collected()
        if self._report_expiry_ms is None and (self._rows_max < ROWS_MAX or self._is_wide):
            self._report_expiry_ms = self._now_ms() + BACKPRESSURE_EXPIRY_MS
        if self._waiting or collected:
            self._schedule_flush()

    def broadcast(self, element: ControlElement) -> None:
        """Send a control element to every channel, after all previously emitted records."""
        may_wait = self._is_wide and self._timeout_ms > 0
        if may_wait and type(element) is Watermark and element.timestamp_ms != MAX_WATERMARK:
            self._collected.set_watermark(element.timestamp_ms)
            self._schedule_flush()
            return
        self._distribute_collected()
        for group, channels in enumerate(self._groups):
            # The records and the element share one write, which wakes the consumer only once.
            if self._buffers[group]:
                self._send(group, more=True)
            self._held_rows[group] = 0
            outgoing = Outgoing(element, shared=len(channels) > 1)
            for channel in channels:
                channel.send(outgoing)
        self._waiting.clear()
        self._cancel_flush()

    def available(self) -> bool:
        """Return whether every channel can accept another batch."""
        return not self._blocked

    def check_connections(self) -> None:
        """Raise `DataConnectionError` if the connection to a consumer was lost."""
        for index in self._blocked.copy():
            if (error := self.channels[index].error) is not None:
                raise error

    def batch_rows(self) -> int:
        """Return how many records the task should emit at once.

        The result is the current batch size times the channels in use, at most `ROWS_MAX`. Under
        backpressure, the batch size is the size that the slow consumer requests.

        The multiplication provides a batch for every consumer. A consumer that shares this task's
        thread may occupy the thread for a long time, and the other consumers need work meanwhile.
        """
        report, until_ms = self._latest_report, self._report_expiry_ms
        if report is not self._handled_report:
            self._handled_report, self._slow, self._report_expiry_ms = report, report[0], None
        elif until_ms is not None and self._now_ms() >= until_ms:
            self._slow, self._rows_max = None, self._usual_rows()
            self._is_starting, self._report_expiry_ms = False, None
        if self._slow is not None:
            # Read the slow consumer's batch size on every call. When the backpressure was reported,
            # that size may still have been an estimate.
            self._rows_max = self._slow.batch_rows
        elif self._is_starting and self._rows_max < ROWS_MAX:
            # The partition is still starting. Its consumers may have measured their throughput on
            # other inputs, in which case small batches never cause a backpressure report.
            self._rows_max = max(
                self._first_rows, min([channel.batch_rows for channel in self.channels])
            )
        channels = self._spread * (len(self.channels) // max(len(self._groups), 1))
        return int(min(max(self._rows_max * channels, min(channels, SPREAD_ROWS)), ROWS_MAX))

    def flush(self) -> None:
        """Send the buffered data, unless the buffer timeout is disabled."""
        if self._timeout_ms == NO_TIMEOUT:
            return
        self._send_waiting()
        if period_ms := self._period_ms:
            # A flush shortly before a multiple of the period replaces the flush at that multiple.
            early_ms = period_ms // 4
            left_ms = period_ms + early_ms - (self._clock.now_ms() + early_ms) % period_ms
            self._rests_until_ms = self._now_ms() + left_ms - 1  # the wall clock rounds down

    def pass_on(self) -> None:
        """Flush the output of an idle task, at most once per flush period."""
        if self.awaits_idle:
            self.flush()

    def next_flush_ms(self) -> float | None:
        """Return the monotonic time in ms at which `flush` is due, or None if none is pending."""
        return self._due_ms

    def on_available(self, wake: Callable[[], None]) -> None:
        """Register a callback that any thread may call when `available` may have become True."""
        self._woken = wake

    def close(self, *, discard: bool) -> None:
        """Release the partition. Unsent data is sent first, unless `discard` is true."""
        if discard:
            self._collected.take()
            self._waiting.clear()
            self._cancel_flush()
        else:
            self._send_waiting()
        for channel in self.channels:
            channel.close(discard=discard)

    def _usual_rows(self) -> float:
        """Return the batch size without recent backpressure.

        The buffers of many channels could hold seconds of their consumers' work before the first
        one is full. A wide partition therefore uses the median of the requested sizes. The median
        is weighted by recent records, because a consumer without input has an outdated estimate.
        """
        if not self._is_wide:
            return ROWS_MAX
        recent_rows, self._recent_rows = self._recent_rows, [0] * len(self._groups)
        requests = sorted(
            (size, rows)
            for channels, rows in zip(self._groups, recent_rows, strict=True)
            for channel in channels
            if rows and (size := channel.batch_rows)
        )
        totals = list(accumulate([rows for _, rows in requests]))
        return requests[bisect_right(totals, totals[-1] // 2)][0] if requests else self._rows_max

    def _schedule_flush(self) -> None:
        if self._timeout_ms == 0:
            self._send_waiting()
        elif self._timeout_ms > 0 and not self.awaits_idle:
            now_ms = self._now_ms()
            self.awaits_idle = now_ms >= self._rests_until_ms
            if self._due_ms is None:
                self._due_ms = now_ms + self._timeout_ms

    def _cancel_flush(self) -> None:
        self._due_ms, self.awaits_idle = None, False

    def _distribute_collected(self) -> None:
        if not self._collected:
            return
        due_ms, awaits_idle = self._due_ms, self.awaits_idle
        batches, watermark = self._collected.take()
        if watermark is not None and self._packs_columns and batches and not batches[-1].has_rows:
            # Packed columns are not buffered, so the watermark cannot be added to them later.
            batches[-1], watermark = followed_by(batches[-1], watermark), None
        for batch in batches:
            self._distribute(batch)
        if watermark is not None:
            self._watermark_other_channels(set(), watermark)
        if self._waiting:
            # Sending a full batch may have canceled the flush that the other channels still need.
            self._due_ms, self.awaits_idle = due_ms, awaits_idle
        else:
            self._cancel_flush()

    def _distribute(self, batch: RecordBatch) -> None:
        """Partition a batch into the buffers of the channels, and send those that are full."""
        shares = self._partitioner.split(batch)[: len(self._groups)]
        # Estimating the size of each share would cost more than the share's few records.
        is_scattered = self._is_wide and len(batch) < COLLECTED_ROWS[False] * len(shares)
        row_bytes = approximate_bytes(batch) // len(batch) if is_scattered else 0
        if is_scattered and self._should_pack(batch, shares, row_bytes):
            shares = [(group, pack_rows(cast(RecordBatch, share))) for group, share in shares]
        largest_rows = 0
        for group, share in shares:
            if (rows := len(share)) > largest_rows:
                largest_rows = rows
            self._recent_rows[group] += rows
            size = len(share.payload) if isinstance(share, PackedRows) else row_bytes * rows
            if isinstance(share, PackedBatch):
                self._send_packed(group, share)
            elif self._buffers[group].add(share, self._rows_max, size):
                self._send_full(group, share.has_rows)
            else:
                self._waiting.add(group)
        if self._is_wide:
            self._update_spread(len(batch), largest_rows)
        if batch.watermarks and len(shares) < len(self._groups):
            self._watermark_other_channels({group for group, _ in shares}, batch.watermarks[-1][1])

    def _should_pack(self, batch: RecordBatch, shares: Sequence[Share], row_bytes: int) -> bool:
        """Return whether the shares of a batch should be buffered as packed rows."""
        if not batch.has_rows or len(shares) < 2 or row_bytes > _PACKED_ROW_BYTES_MAX:
            return False
        # A small batch is usually sent at once. It is packed only to join earlier batches.
        return (len(batch) >= _PACKED_ROWS_MIN or bool(self._waiting)) and should_pack(batch)

    def _update_spread(self, rows: int, largest_rows: int) -> None:
        """Size further batches so that no consumer receives more than twice its requested size.

        For example, if one of 512 consumers received about a tenth of the records, the next batch
        has 20 times the requested size instead of 512 times.
        """
        excess_rows = largest_rows - _CHANCE_ROWS
        spread = 2 * rows // excess_rows if excess_rows > 0 else 2 * self._spread
        self._spread = min(spread, len(self._groups))

    def _watermark_other_channels(self, served: set[int], timestamp_ms: int) -> None:
        """Buffer a watermark for the channels that did not receive it with records."""
        for group, buffer in enumerate(self._buffers):
            if group not in served:
                buffer.set_watermark(timestamp_ms)
                self._waiting.add(group)

    def _send_waiting(self) -> None:
        self._distribute_collected()
        for group in sorted(self._waiting):
            if self._buffers[group]:
                self._send(group)
            else:
                self._waiting.discard(group)
                self._held_rows[group] = 0
                for channel in self._groups[group]:
                    channel.flush()
        self._cancel_flush()

    def _send_packed(self, channel: int, share: PackedBatch) -> None:
        """Send a packed batch at once, because its records were buffered before partitioning."""
        if self._buffers[channel]:
            self._send(channel, more=True)
        self._waiting.discard(channel)
        self._held_rows[channel] = 0
        self.channels[channel].send(Outgoing(share, False))

    def _send_full(self, group: int, has_rows: bool) -> None:
        pending_rows = self._held_rows[group] + self._buffers[group].rows
        if has_rows and pending_rows < ROWS_TOGETHER:
            self._held_rows[group] = pending_rows
            self._waiting.add(group)
            self._send(group, more=True)
        else:
            self._send(group)

    def _send(self, group: int, more: bool = False) -> None:
        buffer, channels = self._buffers[group], self._groups[group]
        size, shared = buffer.bytes, len(channels) > 1
        batches, watermark = buffer.take()
        if not more:
            self._waiting.discard(group)
            self._held_rows[group] = 0
        last: Element
        if watermark is None:
            last = batches.pop()
        else:
            last = followed_by(batches.pop(), watermark) if batches else Watermark(watermark)
        for batch in batches:
            outgoing = Outgoing(batch, shared, more=True)
            for channel in channels:
                channel.send(outgoing)
        outgoing = Outgoing(last, shared, more, 0 if batches else size)
        for channel in channels:
            channel.send(outgoing)
        if not self._waiting and not self._collected:
            self._cancel_flush()

    def _wake(self, full: Sink | None) -> None:
        if full is not None:
            self._latest_report = [full]
        self._woken()
