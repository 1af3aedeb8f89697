"""Heartbeat monitoring, which detects unresponsive peers whose connection is still open.

Every message counts as a heartbeat. The caller passes timestamps in the events, so this module
reads no clock.
"""

from __future__ import annotations

import math
from collections.abc import Hashable
from typing import Generic, TypeVar

from msgspec import Struct

K = TypeVar("K", bound=Hashable)


def max_pause_s(timeout_ms: int) -> float:
    """Return how long a process can stall before it may have been declared dead and replaced.

    This is half the timeout, because the last heartbeat may be an interval old when a stall begins.
    A timeout of 0 means that the process is not monitored, and the result is then infinite.
    """
    return timeout_ms / 2000 or math.inf


class Tick(Struct, frozen=True):
    """An event indicating that a heartbeat interval has elapsed."""

    at_ms: int


class Joined(Generic[K], Struct, frozen=True):
    """An event that starts the monitoring of a peer."""

    peer: K
    at_ms: int


class HeartbeatReceived(Generic[K], Struct, frozen=True):
    """An event indicating that a message was received from a peer."""

    peer: K
    at_ms: int


class Left(Generic[K], Struct, frozen=True):
    """An event that stops the monitoring of a peer."""

    peer: K


class Request(Generic[K], Struct, frozen=True):
    """A command to request a heartbeat from a peer."""

    peer: K
    sequence: int


class HeartbeatTimedOut(Generic[K], Struct, frozen=True):
    """A notification that a peer exceeded the timeout and is no longer monitored."""

    peer: K
    silent_ms: int


class HeartbeatMonitor(Generic[K]):
    """A state machine that requests heartbeats from peers and detects timeouts.

    Args:
        timeout_ms: The time without a message after which a peer is considered dead
            (`heartbeat.timeout`).
    """

    def __init__(self, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        self._heard_ms: dict[K, int] = {}
        self._sequence = 0
        self._ticked_ms = 0

    def handle(
        self, event: Tick | Joined[K] | HeartbeatReceived[K] | Left[K]
    ) -> list[Request[K] | HeartbeatTimedOut[K]]:
        """Process an event and return the resulting commands."""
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
        """Return the time of a peer's last message, or None if the peer is not monitored."""
        return self._heard_ms.get(peer)

    def _tick(self, at_ms: int) -> list[Request[K] | HeartbeatTimedOut[K]]:
        if at_ms - self._ticked_ms > self._timeout_ms:
            # This process was itself stalled (suspended, for example), so its peers' messages may
            # still be unread. Restart their timeouts instead of declaring the peers dead.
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
