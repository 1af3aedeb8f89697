"""The two ends of a data connection, and the errors that name them."""

from __future__ import annotations

import socket
from typing import Any, Final, NamedTuple

from flowyarn.errors import DataConnectionError
from flowyarn.system.addresses import host_and_port
from flowyarn_engine.network.handshake import Identity

_ENDED_HINT: Final = (
    "if the other slot or its TaskManager ended, its own failure has the cause; otherwise a "
    "firewall or NAT device between the two hosts reset the connection"
)
_PARTITION_HINT: Final = (
    "the network between the two hosts is partitioned, the other host is down, or a firewall drops "
    "the packets (see taskmanager.data.port); raise heartbeat.timeout to outlast longer outages"
)
_REFUSED_HINT: Final = (
    "if the other slot or its TaskManager ended, its own failure has the cause; otherwise check "
    "the firewall (taskmanager.data.port) and the other TaskManager's address (taskmanager.host)"
)
_LOCAL_HINT: Final = "if the other slot ended, its own failure has the cause"


class Endpoints(NamedTuple):
    """The ends of a data connection.

    Attributes:
        here: This slot.
        peer: The other slot.
        local_address, peer_address: "host:port", or "" for a Unix socket.
    """

    here: Identity
    peer: Identity
    local_address: str = ""
    peer_address: str = ""

    def lost(self, reason: str, *, is_silent: bool = False) -> DataConnectionError:
        """Return the error for an established connection that was closed or timed out."""
        hint = _PARTITION_HINT if is_silent else _ENDED_HINT
        return self._error(f"the data connection {self._route()} was lost", reason, hint)

    def not_opened(self, reason: str, *, is_silent: bool = False) -> DataConnectionError:
        """Return the error for a connection that could not be opened."""
        hint = _PARTITION_HINT if is_silent else _REFUSED_HINT
        return self._error(f"cannot open a data connection {self._route()}", reason, hint)

    def _route(self) -> str:
        if not self.peer_address and self.here.host == self.peer.host:
            return f"between two slots on {self.here.host}"
        here = _named(self.here.host, self.local_address)
        return f"from {here} to {_named(self.peer.host, self.peer_address)}"

    def _error(self, message: str, reason: str, hint: str) -> DataConnectionError:
        error = DataConnectionError(
            f"{message}: {reason}",
            detail=f"this end is {self.here}\nthe other end is {self.peer}",
            hint=hint if self.peer_address else _LOCAL_HINT,
        )
        error.peer = self.peer.task_manager
        return error


def silence(timeout_s: float) -> str:
    """Return the reason for a connection that timed out."""
    return f"no answer for {timeout_s:g} s (heartbeat.timeout)"


def address_text(family: socket.AddressFamily, address: Any) -> str:
    """Format a socket address as "host:port", or return "" for a Unix socket."""
    if family == socket.AF_UNIX:
        return ""
    return host_and_port(*address[:2])


def _named(host: str, address: str) -> str:
    return f"{host} ({address})" if address else host
