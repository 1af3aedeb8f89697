"""One output edge of a subtask: partitioner, a buffer a channel, channels.

When a batch leaves: when it is full (batch_buffer.py; a few such go together), when the edge's
buffer timeout has passed since its first record, before a control element, and on `flush`, which
the task calls when it has nothing else to do. A flush right after another waits for the idle linger
(0.5 ms): a slow trickle of records otherwise becomes a frame each, and frames cost far more than
records.

Main thread only, but for the callbacks from channels.
"""

from __future__ import annotations

from collections.abc import Callable
from threading import RLock
from typing import Final

from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import Clock
from flowyarn_engine.network.batch_buffer import BatchBuffer
from flowyarn_engine.network.buffer_debloater import ROWS_MAX
from flowyarn_engine.network.channels import Outgoing, OutputChannel, Sink, ignore
from flowyarn_engine.network.elements import ControlElement, Element, Watermark
from flowyarn_engine.network.partitioner import BroadcastPartitioner, Partitioner

#: Full batches of rows are sent together when they have this many rows: a write that wakes the
#: receiver takes a tenth of a millisecond, however much it carries.
ROWS_TOGETHER: Final = 4096

#: The first batch of a channel has this many records, so that its consumer can measure its pace
#: early. A batch of one would leave at once, and might keep a consumer busy that shares this task's
#: thread.
FIRST_ROWS: Final = 2

#: A producer that was not held back for this long (ms) may assume that its consumers keep up again.
TOLD_MS: Final = 1000

#: The value of `execution.buffer-timeout.interval` with which only full buffers (and control
#: elements) are sent.
NO_TIMEOUT: Final = -1


class ChannelResultPartition:
    """The ResultPartition of elements.py.

    Args:
        partitioner: spreads the records.
        num_channels: consumers of this subtask.
        buffer_timeout_ms: how long a record may wait for company: 0 not at all, NO_TIMEOUT until
            its batch is full.
        idle_linger_ms: least time between two flushes of an idle task.
        clock: tells the time.
        by_pace: batches are to be as small as its consumers' pace asks for, from the first on.
    """

    def __init__(
        self,
        partitioner: Partitioner,
        num_channels: int,
        *,
        buffer_timeout_ms: int,
        idle_linger_ms: float,
        clock: Clock,
        by_pace: bool = True,
    ) -> None:
        self._partitioner = partitioner
        self._timeout_ms = buffer_timeout_ms
        self._linger_ms = idle_linger_ms
        self._now_ms = clock.monotonic_ms
        self._blocked: set[int] = set()
        #: A list with the channel's end that was full last. Each report is a new list, so that
        #: identity tells whether there is news.
        self._told: list[Sink | None] = [None]
        #: The report that was handled last; the consumer that it says is slow; and until when that
        #: counts (None: nothing was emitted since).
        self._heard = self._told
        self._slow: Sink | None = None
        self._heard_until_ms: float | None = None
        #: Whether batches adapt to the pace of slow consumers, and how many records make a batch
        #: now.
        self.by_pace = by_pace
        self._rows_max = FIRST_ROWS if by_pace else ROWS_MAX
        self._woken: Callable[[], None] = ignore
        lock = RLock()
        self.channels = [
            OutputChannel(index, lock, self._blocked, self._wake) for index in range(num_channels)
        ]
        # With BROADCAST all channels carry the same, so they share one buffer, which is encoded
        # once.
        broadcasts = isinstance(partitioner, BroadcastPartitioner)
        self._groups = [self.channels] if broadcasts else [[channel] for channel in self.channels]
        self._buffers = [BatchBuffer() for _ in self._groups]
        #: For each buffer, the number of rows that were handed to its channels but may still wait
        #: for more.
        self._held_rows = [0] * len(self._groups)
        self._waiting: set[int] = set()
        self._due_ms: float | None = None
        self._flushed_ms = float("-inf")
        #: Records emitted so far, once for each channel they went to.
        self.records_out = 0

    @property
    def bytes_out(self) -> int:
        """Bytes sent so far: of frames, or about those of batches that stay in this slot."""
        return sum(channel.bytes_out for channel in self.channels)

    def emit(self, batch: RecordBatch) -> None:
        """Spread the records over the channels and buffer them."""
        if not len(batch):
            return
        shares = self._partitioner.split(batch)
        if len(self._groups) < len(shares):
            shares = shares[:1]
            self.records_out += len(batch) * (len(self.channels) - 1)
        self.records_out += len(batch)
        for group, share in shares:
            if self._buffers[group].add(share, self._rows_max):
                self._send_full(group, share.has_rows)
            else:
                self._waiting.add(group)
        if self._rows_max < ROWS_MAX and self._heard_until_ms is None:
            self._heard_until_ms = self._now_ms() + TOLD_MS
        if batch.watermarks and len(shares) < len(self._groups):
            self._mark_others({group for group, _ in shares}, batch.watermarks[-1][1])
        if self._waiting and self._due_ms is None:
            if self._timeout_ms == 0:
                self._send_waiting()
            elif self._timeout_ms > 0:
                self._due_ms = self._now_ms() + self._timeout_ms

    def broadcast(self, element: ControlElement) -> None:
        """Send to every channel, behind all records emitted before."""
        self._send_waiting()
        for group in self._groups:
            outgoing = Outgoing(element, shared=len(group) > 1)
            for channel in group:
                channel.send(outgoing)

    def available(self) -> bool:
        """Whether every channel can take another batch."""
        return not self._blocked

    def batch_rows(self) -> int:
        """How many records are to be emitted at once, by what a consumer takes that fell behind.

        It is as many for each channel: a consumer that shares its thread with this task may keep it
        for long, and the others are to have something to do.
        """
        told, until_ms = self._told, self._heard_until_ms
        if told is not self._heard:
            self._heard, self._slow, self._heard_until_ms = told, told[0], None
        elif until_ms is not None and self._now_ms() >= until_ms:
            self._slow, self._rows_max = None, ROWS_MAX
        if self._slow is not None:
            # Read at each call: the first value, when the consumer was full, may have been a guess.
            self._rows_max = self._slow.batch_rows
        return min(self._rows_max * len(self.channels), ROWS_MAX)

    def flush(self, until_ms: float = 0.0) -> None:
        """Send what is buffered, or see that `next_flush_ms` says when it may be sent.

        until_ms: before that (monotonic) nobody can call this again.
        """
        if not self._waiting or self._timeout_ms == NO_TIMEOUT:
            return
        now_ms = self._now_ms()
        if max(now_ms, until_ms) - self._flushed_ms >= self._linger_ms:
            self._flushed_ms = now_ms
            self._send_waiting()
        else:
            self._due_ms = self._flushed_ms + self._linger_ms

    def next_flush_ms(self) -> float | None:
        """Monotonic ms at which `flush` is due; None: nothing waits."""
        return self._due_ms

    def on_available(self, wake: Callable[[], None]) -> None:
        """Call `wake` (from any thread) whenever `available` may have become True."""
        self._woken = wake

    def close(self, *, discard: bool) -> None:
        """Release the partition; what is unsent is sent first unless `discard`."""
        if discard:
            self._waiting.clear()
            self._due_ms = None
        else:
            self._send_waiting()
        for channel in self.channels:
            channel.close(discard=discard)

    def _mark_others(self, served: set[int], timestamp_ms: int) -> None:
        """Channels that got no record of a batch still get the last watermark inside it."""
        for group, buffer in enumerate(self._buffers):
            if group not in served:
                buffer.mark(timestamp_ms)
                self._waiting.add(group)

    def _send_waiting(self) -> None:
        for group in sorted(self._waiting):
            if self._buffers[group]:
                self._send(group)
            else:
                self._waiting.discard(group)
                self._held_rows[group] = 0
                for channel in self._groups[group]:
                    channel.flush()
        self._due_ms = None

    def _send_full(self, group: int, has_rows: bool) -> None:
        held = self._held_rows[group] + self._buffers[group].rows
        if has_rows and held < ROWS_TOGETHER:
            self._held_rows[group] = held
            self._waiting.add(group)
            self._send(group, more=True)
        else:
            self._send(group)

    def _send(self, group: int, more: bool = False) -> None:
        batches, mark = self._buffers[group].take()
        if not more:
            self._waiting.discard(group)
            self._held_rows[group] = 0
        channels = self._groups[group]
        shared = len(channels) > 1
        elements: list[Element] = [*batches]
        if mark is not None:
            elements.append(Watermark(mark))
        for left, element in enumerate(elements, 1 - len(elements)):
            outgoing = Outgoing(element, shared, more=more or left < 0)
            for channel in channels:
                channel.send(outgoing)
        if not self._waiting:
            self._due_ms = None

    def _wake(self, full: Sink | None) -> None:
        if full is not None:
            self._told = [full]
        self._woken()
