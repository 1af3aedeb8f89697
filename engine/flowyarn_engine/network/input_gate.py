"""The input gate, which merges a subtask's input channels in order of arrival.

The thread that fills a channel (the producer's thread for a local channel, the I/O loop for a
remote channel) first appends the element to the channel's queue and then appends the channel's
index to the gate's queue. Both queues are deques with atomic appends, so the gate needs no lock.
The gate's queue contains a channel's index once per queued element. Entries of a blocked channel
are counted and requeued when the channel is unblocked.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Sequence

from flowyarn_engine.network.buffer_debloater import BufferDebloater
from flowyarn_engine.network.channels import InputChannel, ignore
from flowyarn_engine.network.elements import Batch, Element


class ChannelInputGate:
    """The implementation of `InputGate`. Any thread may call `arrived` and `fail`.

    Args:
        input_index: For each channel, the operator input that it feeds.
        by_pace: Whether to limit the queued data by the task's throughput (buffer debloating)
            instead of by memory alone.
        period_ms: The flush period of the producers, or 0 if they have none.
    """

    def __init__(
        self, input_index: Sequence[int], by_pace: bool = True, period_ms: int = 0
    ) -> None:
        self.period_ms = period_ms
        self.input_index = tuple(input_index)
        self._channels: list[InputChannel] = []
        self._turns: deque[int] = deque()
        self._blocked: dict[int, int] = {}
        #: Like `_blocked`, for the channels of paused inputs.
        self._paused: dict[int, int] = {}
        self._woken: Callable[[], None] = ignore
        self._error: Exception | None = None
        self._bytes_of_closed = 0
        #: The number of records polled so far.
        self.records_in = 0
        #: The buffer debloater, which limits the queued records based on the throughput that the
        #: task reports.
        self.pace = BufferDebloater(len(self.input_index), by_pace)

    @property
    def bytes_in(self) -> int:
        """The number of bytes that the task has polled so far.

        Remote channels count frame sizes, and local channels count estimated batch sizes.
        """
        return self._bytes_of_closed + sum(channel.bytes_in for channel in self._channels)

    def connect(self, channels: Sequence[InputChannel]) -> None:
        """Attach the channels, in the order of `input_index`. Call once, before `poll`."""
        assert len(channels) == len(self.input_index), "expected one channel per input index"
        self._channels = list(channels)

    def poll(self) -> tuple[int, Element] | None:
        """Return the next element of an unblocked channel, or None if none is available.

        Raises:
            DataConnectionError: If the connection to a producer failed or was lost.
            FlowyarnError: If a remote producer reported that it could not send an element.
        """
        turns = self._turns
        while True:
            if self._error is not None:
                raise self._error
            try:
                channel = turns.popleft()
            except IndexError:
                return None
            if channel in self._blocked:
                self._blocked[channel] += 1
                continue
            if channel in self._paused:
                self._paused[channel] += 1
                continue
            element = self._channels[channel].take()
            if element is not None:
                if isinstance(element, Batch):
                    self.records_in += len(element)
                return channel, element

    def reorder(self, input_index: int, *, to_front: bool) -> None:
        """Move the queued elements of one input before or after those of the other inputs."""
        turns, inputs = self._turns, self.input_index
        queued = [turns.popleft() for _ in range(len(turns))]
        queued.sort(key=lambda channel: (inputs[channel] == input_index) != to_front)
        turns.extendleft(reversed(queued))

    def took(self, records: int, seconds: float) -> None:
        """Report the time that the task spent processing `records` records."""
        self.pace.record_processed(records, seconds)

    def queued_records(self) -> int:
        """Return the number of records queued in all channels."""
        return sum([channel.queued_records() for channel in self._channels])

    def block(self, channel: int) -> None:
        """Stop reading from a channel until `unblock` is called."""
        self._blocked.setdefault(channel, 0)

    def unblock(self, channel: int) -> None:
        """Resume reading from a blocked channel."""
        self._turns.extend([channel] * self._blocked.pop(channel, 0))

    def pause_inputs(self, inputs: Collection[int]) -> None:
        """Stop reading from the channels of `inputs`, and resume the other inputs."""
        for channel, index in enumerate(self.input_index):
            if index in inputs:
                self._paused.setdefault(channel, 0)
            else:
                self._turns.extend([channel] * self._paused.pop(channel, 0))

    def on_available(self, wake: Callable[[], None]) -> None:
        """Register a callback that signals that `poll` may now return an element.

        The callback may be called from any thread.
        """
        self._woken = wake
        if self._turns or self._error is not None:
            wake()

    def close(self) -> None:
        """Release all channels."""
        self._bytes_of_closed = self.bytes_in
        channels, self._channels = self._channels, []
        for channel in channels:
            channel.release()
        self._turns.clear()
        self._blocked.clear()
        self._paused.clear()
        self._woken = ignore

    def arrived(self, channel: int) -> None:
        """Notify the gate that an element was queued on a channel."""
        self._turns.append(channel)
        self._woken()

    def fail(self, error: Exception) -> None:
        """Make the next `poll` raise `error`, unless an earlier error was recorded."""
        if self._error is None:
            self._error = error
        self._woken()
