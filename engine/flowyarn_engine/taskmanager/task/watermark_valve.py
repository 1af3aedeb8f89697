"""The watermark valve: many channels' watermarks and idleness in, one of each out.

The watermark of an input is the least of its active channels'. An idle channel holds nothing back;
one that becomes active again counts from when it has caught up with the watermark, so that time
never goes back. A channel that has ended counts no more.

Where an operator has two inputs, they are joined in the same way, but one that wakes counts at
once: the other waits for it, so that what comes from it is not late.

Pure: it knows nothing of channels but their numbers, nor of clocks.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import MAX_WATERMARK


class _Channel(Struct):
    watermark: int = NO_TIMESTAMP
    idle: bool = False
    ended: bool = False
    #: Whether the channel has caught up with the task's watermark. After being idle, a channel
    #: counts again only then.
    aligned: bool = True


class Progress(Struct, frozen=True):
    """What the task has to tell its operators: None where nothing changed."""

    watermark: int | None = None
    idle: bool | None = None


_NOTHING = Progress()


class WatermarkValve:
    """Combines the channels of one input.

    Args:
        num_channels: how many there are.
        waits: a channel that wakes is waited for until it has caught up.
    """

    def __init__(self, num_channels: int, *, waits: bool = False) -> None:
        self._channels = [_Channel() for _ in range(num_channels)]
        self._waits = waits
        self._watermark = NO_TIMESTAMP
        self._idle = False
        #: The number of channels that have not ended, and how many of these are not idle.
        self._open = self._active = num_channels
        #: The number of channels whose watermark is the least, and holds the task's back. Only when
        #: there are none left are all channels compared: to do so for each watermark would cost by
        #: the square of the channels.
        self._holding = num_channels

    @property
    def current(self) -> int:
        """The combined watermark; NO_TIMESTAMP before the first."""
        return self._watermark

    @property
    def inputs(self) -> tuple[int, ...]:
        """The watermark of each input: there is one."""
        return (self._watermark,)

    @property
    def ended(self) -> bool:
        """Whether all channels have."""
        return not self._open

    def restore(self, timestamp_ms: int) -> None:
        """Begin where a checkpoint was taken: as if all channels had come that far."""
        self._watermark = timestamp_ms
        for channel in self._channels:
            channel.watermark = timestamp_ms
        self._holding = sum(map(self._holds, self._channels))

    def watermark(self, channel: int, timestamp_ms: int) -> int | None:
        """A watermark of an active channel; the new combined one, or None if it stays."""
        state = self._channels[channel]
        if state.ended or timestamp_ms <= state.watermark:
            return None
        if state.idle:
            # From an idle channel only the last watermark counts, which says that the channel is
            # about to end.
            if timestamp_ms == MAX_WATERMARK:
                state.watermark = timestamp_ms
            return None
        held = self._holds(state)
        state.watermark = timestamp_ms
        if not state.aligned and timestamp_ms >= self._watermark:
            state.aligned = True
        self._holding += self._holds(state) - held
        return self._advance()

    def status(self, channel: int, idle: bool) -> Progress:
        """A channel became idle, or active again."""
        state = self._channels[channel]
        if state.ended or state.idle == idle:
            return _NOTHING
        held = self._holds(state)
        state.idle = idle
        self._active += -1 if idle else 1
        if idle:
            state.aligned = False
            self._holding -= held
            return self._left(held_back=self._waits or state.watermark == self._watermark)
        state.aligned = self._waits or state.watermark >= self._watermark
        self._holding += self._holds(state)
        if self._idle:
            self._idle = False
            return Progress(idle=False)
        return _NOTHING

    def end(self, channel: int) -> Progress:
        """A channel has ended (its last watermark came before)."""
        state = self._channels[channel]
        if state.ended:
            return _NOTHING
        self._holding -= self._holds(state)
        self._open -= 1
        self._active -= not state.idle
        state.ended = True
        state.aligned = False
        return self._left(held_back=True)

    def _left(self, held_back: bool) -> Progress:
        """After a channel stopped counting; it may have held back the others."""
        if self._active:
            return Progress(watermark=self._advance())
        # No channel is active. The watermarks that they had sent still hold, so the furthest of
        # them counts.
        furthest = max((c.watermark for c in self._channels), default=NO_TIMESTAMP)
        if not self._open:
            furthest = min((c.watermark for c in self._channels), default=MAX_WATERMARK)
        watermark = None
        if held_back and furthest > self._watermark:
            self._watermark = watermark = furthest
        if self._open and not self._idle:
            self._idle = True
            return Progress(watermark=watermark, idle=True)
        return Progress(watermark=watermark)

    def _holds(self, state: _Channel) -> bool:
        """Whether the watermark cannot go on before the channel's does."""
        counts = state.aligned and not state.idle and not state.ended
        return counts and state.watermark <= self._watermark

    def _advance(self) -> int | None:
        if self._holding:
            return None
        aligned = [c.watermark for c in self._channels if c.aligned and not c.idle and not c.ended]
        if not aligned:
            return None
        self._watermark = min(aligned)
        self._holding = aligned.count(self._watermark)
        return self._watermark


class TwoInputValve:
    """Combines the channels of an operator's two inputs; see the module's text.

    Args:
        input_index: the input of each channel.
    """

    def __init__(self, input_index: Sequence[int]) -> None:
        self._input_index = input_index
        #: The number of each channel within its input.
        self._number = [input_index[:channel].count(one) for channel, one in enumerate(input_index)]
        self._inputs = [WatermarkValve(input_index.count(one)) for one in range(2)]
        self._joined = WatermarkValve(2, waits=True)

    @property
    def current(self) -> int:
        """The combined watermark; NO_TIMESTAMP before the first."""
        return self._joined.current

    @property
    def inputs(self) -> tuple[int, ...]:
        """The watermark of each input."""
        return tuple(one.current for one in self._inputs)

    def restore(self, timestamp_ms: int) -> None:
        """As `WatermarkValve.restore`."""
        for valve in (*self._inputs, self._joined):
            valve.restore(timestamp_ms)

    def watermark(self, channel: int, timestamp_ms: int) -> int | None:
        """As `WatermarkValve.watermark`."""
        index = self._input_index[channel]
        advanced = self._inputs[index].watermark(self._number[channel], timestamp_ms)
        return None if advanced is None else self._joined.watermark(index, advanced)

    def status(self, channel: int, idle: bool) -> Progress:
        """As `WatermarkValve.status`."""
        index = self._input_index[channel]
        return self._join(index, self._inputs[index].status(self._number[channel], idle))

    def end(self, channel: int) -> Progress:
        """As `WatermarkValve.end`."""
        index = self._input_index[channel]
        return self._join(index, self._inputs[index].end(self._number[channel]))

    def _join(self, index: int, progress: Progress) -> Progress:
        """What the progress of one input means for both."""
        joined, told = self._joined, []
        if progress.idle is False:
            told.append(joined.status(index, False))
        if progress.watermark is not None:
            told.append(Progress(watermark=joined.watermark(index, progress.watermark)))
        if progress.idle:
            told.append(joined.status(index, True))
        if self._inputs[index].ended:
            told.append(joined.end(index))
        return Progress(
            watermark=next((o.watermark for o in reversed(told) if o.watermark is not None), None),
            idle=next((o.idle for o in reversed(told) if o.idle is not None), None),
        )
