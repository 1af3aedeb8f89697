"""Barrier alignment, which decides when a task takes its snapshot.

The aligner is a state machine that turns events into commands and uses no clock or I/O. A
checkpoint covers all records before its barriers. In exactly-once mode, a channel that has
delivered its barrier is blocked until all other channels have delivered theirs. In at-least-once
mode, no channel is blocked, so records after a barrier may be processed twice after a failure.

A task reads no input between taking its snapshot and forwarding the barrier, so `Unblock` may
follow `TakeSnapshot`. Barriers never overtake each other, so a barrier of a newer checkpoint
implies that the older checkpoint was aborted.
"""

from __future__ import annotations

from msgspec import Struct

# ------------------------------------------------------------------------------------- events


class BarrierArrived(Struct, frozen=True):
    """The next element of an input channel is the barrier of a checkpoint."""

    channel: int
    checkpoint_id: int


class ChannelEnded(Struct, frozen=True):
    """The channel's producer has closed, so no more records or barriers will arrive."""

    channel: int


class Aborted(Struct, frozen=True):
    """A checkpoint was aborted. Its barriers may still arrive."""

    checkpoint_id: int


Event = BarrierArrived | ChannelEnded | Aborted

# ----------------------------------------------------------------------------------- commands


class Block(Struct, frozen=True):
    """Stop reading from a channel."""

    channel: int


class Unblock(Struct, frozen=True):
    """Resume reading from these channels."""

    channels: tuple[int, ...]


class TakeSnapshot(Struct, frozen=True):
    """A command to snapshot the task's state and forward the checkpoint barrier.

    All records that precede the barrier have been processed at this point.
    """

    checkpoint_id: int


class Decline(Struct, frozen=True):
    """A command to decline a checkpoint, because the task cannot take its snapshot."""

    checkpoint_id: int
    reason: str


Command = Block | Unblock | TakeSnapshot | Decline

# ----------------------------------------------------------------------------------- state machine


class Aligner:
    """Aligns the barriers of a task's input channels and decides when to take a snapshot.

    Args:
        channels: The total number of input channels across all gates.
        exactly_once: Whether to block channels during alignment.
    """

    def __init__(self, channels: int, exactly_once: bool = True) -> None:
        self._channels = channels
        self._exactly_once = exactly_once
        #: `_newest` is the ID of the latest known checkpoint. `_aligning` is true while the task
        #: waits for that checkpoint's barriers.
        self._newest = 0
        self._aligning = False
        self._arrived: set[int] = set()
        self._ended: set[int] = set()

    def handle(self, event: Event) -> list[Command]:
        """Process an event and return the commands that the caller must execute in order."""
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
            return commands  # the barrier belongs to an aborted checkpoint
        if self._ended:
            return commands + self._decline()
        if len(self._arrived | {channel}) == self._channels:
            return [*commands, TakeSnapshot(checkpoint_id), *self._release()]
        self._arrived.add(channel)
        if self._exactly_once:
            commands.append(Block(channel))
        return commands

    def _decline(self) -> list[Command]:
        reason = "an input channel ended before its barrier arrived"
        return [Decline(self._newest, reason), *self._release()]

    def _release(self) -> list[Command]:
        """End the alignment and unblock any blocked channels."""
        blocked = tuple(sorted(self._arrived)) if self._exactly_once else ()
        self._aligning = False
        self._arrived.clear()
        return [Unblock(blocked)] if blocked else []
