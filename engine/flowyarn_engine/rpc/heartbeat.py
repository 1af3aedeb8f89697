"""Finds peers that are silent: a connection that breaks needs no heartbeat to be noticed.

Every message counts as a sign of life. The shell calls in with the time; nothing here reads it.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Generic, TypeVar

from msgspec import Struct

K = TypeVar("K", bound=Hashable)


class Tick(Struct, frozen=True):
    """An interval has passed."""

    at_ms: int


class Joined(Generic[K], Struct, frozen=True):
    """A peer is to be watched from now on."""

    peer: K
    at_ms: int


class HeartbeatReceived(Generic[K], Struct, frozen=True):
    """A peer sent something."""

    peer: K
    at_ms: int


class Left(Generic[K], Struct, frozen=True):
    """A peer is not to be watched any more."""

    peer: K


class Request(Generic[K], Struct, frozen=True):
    """Ask a peer for a sign of life."""

    peer: K
    sequence: int


class HeartbeatTimedOut(Generic[K], Struct, frozen=True):
    """A peer has not been heard of for longer than the timeout; it is no longer watched."""

    peer: K
    silent_ms: int


class HeartbeatMonitor(Generic[K]):
    """Watches peers.

    Args:
        timeout_ms: a peer that is silent for longer is dead (heartbeat.timeout).
    """

    def __init__(self, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        self._heard_ms: dict[K, int] = {}
        self._sequence = 0
        self._ticked_ms = 0

    def handle(
        self, event: Tick | Joined[K] | HeartbeatReceived[K] | Left[K]
    ) -> list[Request[K] | HeartbeatTimedOut[K]]:
        """What follows from an event."""
        match event:
            case Joined():
                self._heard_ms[event.peer] = event.at_ms
            case HeartbeatReceived():
                if event.peer in self._heard_ms:
                    self._heard_ms[event.peer] = event.at_ms
            case Left():
                self._heard_ms.pop(event.peer, None)
            case Tick():
                return self._tick(event.at_ms)
        return []

    def last_heard_ms(self, peer: K) -> int | None:
        """When a peer was heard of; None for one that is not watched."""
        return self._heard_ms.get(peer)

    def _tick(self, at_ms: int) -> list[Request[K] | HeartbeatTimedOut[K]]:
        if at_ms - self._ticked_ms > self._timeout_ms:
            # This process itself stood still (it was suspended, for instance), so messages of its
            # peers are still waiting to be read.
            self._heard_ms = dict.fromkeys(self._heard_ms, at_ms)
        self._ticked_ms = at_ms
        self._sequence += 1
        commands: list[Request[K] | HeartbeatTimedOut[K]] = []
        for peer, heard_ms in list(self._heard_ms.items()):
            if at_ms - heard_ms > self._timeout_ms:
                del self._heard_ms[peer]
                commands.append(HeartbeatTimedOut(peer, at_ms - heard_ms))
            else:
                commands.append(Request(peer, self._sequence))
        return commands
