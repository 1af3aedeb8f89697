"""All input channels of a subtask, joined: what is polled comes in order of arrival.

Whoever fills a channel (this thread for a local one, the I/O loop for a remote one) appends to
the channel's queue first and then its number to the gate's; both are deques, whose appends are
atomic, so nothing is locked. A channel's number stands in the gate's queue once for each of its
elements; while a channel is blocked its turns are counted and given back when it is unblocked.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network.buffer_debloater import BufferDebloater
from flowyarn_engine.network.channels import InputChannel, ignore
from flowyarn_engine.network.elements import Element


class ChannelInputGate:
    """The InputGate of elements.py. `arrived` and `fail` may be called from any thread.

    Args:
        input_index: for each channel, the operator input that it feeds.
        by_pace: as much may wait as the task takes soon; else as much as there is memory for.
    """

    def __init__(self, input_index: Sequence[int], by_pace: bool = True) -> None:
        self.input_index = tuple(input_index)
        self._channels: list[InputChannel] = []
        self._turns: deque[int] = deque()
        self._blocked: dict[int, int] = {}
        self._woken: Callable[[], None] = ignore
        self._error: Exception | None = None
        self._bytes_of_closed = 0
        #: The number of records polled so far.
        self.records_in = 0
        #: The pace at which the task takes records, as the task reports it.
        self.pace = BufferDebloater(len(self.input_index), by_pace)

    @property
    def bytes_in(self) -> int:
        """Bytes polled so far: of frames, or about those of batches of this slot."""
        return self._bytes_of_closed + sum(channel.bytes_in for channel in self._channels)

    def connect(self, channels: Sequence[InputChannel]) -> None:
        """Give the gate its channels, in the order of `input_index`; once, before `poll`."""
        assert len(channels) == len(self.input_index), "a channel for each input index"
        self._channels = list(channels)

    def poll(self) -> tuple[int, Element] | None:
        """The next element of some unblocked channel; None when there is none now.

        Raises:
            ClusterError: the connection to a producer was lost.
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
            element = self._channels[channel].take()
            if element is not None:
                if isinstance(element, RecordBatch):
                    self.records_in += len(element)
                return channel, element

    def took(self, records: int, seconds: float) -> None:
        """The task has worked so long on so many records."""
        self.pace.took(records, seconds)

    def queued_records(self) -> int:
        """How many records wait in all its channels."""
        return sum([channel.queued_records() for channel in self._channels])

    def block(self, channel: int) -> None:
        """Leave that channel alone until `unblock`."""
        self._blocked.setdefault(channel, 0)

    def unblock(self, channel: int) -> None:
        """Read from that channel again."""
        self._turns.extend([channel] * self._blocked.pop(channel, 0))

    def on_available(self, wake: Callable[[], None]) -> None:
        """Call `wake` (from any thread) whenever `poll` may give something again."""
        self._woken = wake
        if self._turns or self._error is not None:
            wake()

    def close(self) -> None:
        """Let go of every channel."""
        self._bytes_of_closed = self.bytes_in
        channels, self._channels = self._channels, []
        for channel in channels:
            channel.release()
        self._turns.clear()
        self._blocked.clear()
        self._woken = ignore

    def arrived(self, channel: int) -> None:
        """An element was queued on that channel."""
        self._turns.append(channel)
        self._woken()

    def fail(self, error: Exception) -> None:
        """Let the next `poll` raise `error`: the first one counts."""
        if self._error is None:
            self._error = error
        self._woken()
