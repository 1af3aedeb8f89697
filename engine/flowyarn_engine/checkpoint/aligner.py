"""When a task cuts: its inputs bring barriers, each at its own time.

Events in, commands out; no clock, no I/O. Everything before a checkpoint's barriers belongs to it.
With exactly-once, an input whose barrier has come is blocked until those of all others have; with
at-least-once nothing is ever blocked, and records behind a barrier may count twice after a failure.

A task takes no input from its cut until the barrier has left it, so `Unblock` may follow
`TakeSnapshot`. Barriers overtake each other nowhere: one of a newer checkpoint says that the older
was given up.
"""

from __future__ import annotations

from msgspec import Struct

# ------------------------------------------------------------------------------------- events


class BarrierArrived(Struct, frozen=True):
    """The next element of an input channel is the barrier of a checkpoint."""

    channel: int
    checkpoint_id: int


class ChannelEnded(Struct, frozen=True):
    """A channel brings nothing more, no barriers either: its producer is closed."""

    channel: int


class Aborted(Struct, frozen=True):
    """A checkpoint was given up; its barriers may still come."""

    checkpoint_id: int


Event = BarrierArrived | ChannelEnded | Aborted

# ----------------------------------------------------------------------------------- commands


class Block(Struct, frozen=True):
    """Take no more of a channel."""

    channel: int


class Unblock(Struct, frozen=True):
    """Take from these channels again."""

    channels: tuple[int, ...]


class TakeSnapshot(Struct, frozen=True):
    """All that belongs to the checkpoint was processed: take the state, pass the barrier on."""

    checkpoint_id: int


class Decline(Struct, frozen=True):
    """The task cannot take part in a checkpoint."""

    checkpoint_id: int
    reason: str


Command = Block | Unblock | TakeSnapshot | Decline

# ------------------------------------------------------------------------------------ the core


class Aligner:
    """Decides when a task with input cuts.

    Args:
        channels: how many input channels there are, of all gates together.
        exactly_once: whether channels are blocked.
    """

    def __init__(self, channels: int, exactly_once: bool = True) -> None:
        self._channels = channels
        self._exactly_once = exactly_once
        #: The newest known checkpoint, and whether the task still waits for some of its barriers.
        self._newest = 0
        self._aligning = False
        self._arrived: set[int] = set()
        self._ended: set[int] = set()

    def handle(self, event: Event) -> list[Command]:
        """What follows from an event; the caller carries the commands out in order."""
        match event:
            case BarrierArrived():
                return self._barrier(event.channel, event.checkpoint_id)
            case ChannelEnded():
                self._ended.add(event.channel)
                return self._decline() if self._aligning else []
            case Aborted():
                if event.checkpoint_id < self._newest:
                    return []
                self._newest = event.checkpoint_id
                return self._release()

    def _barrier(self, channel: int, checkpoint_id: int) -> list[Command]:
        commands: list[Command] = []
        if checkpoint_id > self._newest:
            commands = self._release()
            self._newest, self._aligning = checkpoint_id, True
        if checkpoint_id < self._newest or not self._aligning:
            return commands  # the barrier belongs to a checkpoint that was given up
        if self._ended:
            return commands + self._decline()
        if len(self._arrived | {channel}) == self._channels:
            return [*commands, TakeSnapshot(checkpoint_id), *self._release()]
        self._arrived.add(channel)
        if self._exactly_once:
            commands.append(Block(channel))
        return commands

    def _decline(self) -> list[Command]:
        reason = "an input has ended without its barrier"
        return [Decline(self._newest, reason), *self._release()]

    def _release(self) -> list[Command]:
        """Wait for no barriers any more."""
        blocked = tuple(sorted(self._arrived)) if self._exactly_once else ()
        self._aligning = False
        self._arrived.clear()
        return [Unblock(blocked)] if blocked else []
