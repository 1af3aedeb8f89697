"""Detection of TCP connections that no longer carry packets.

The kernel sends the probes, and the peer's kernel answers them. A peer process that is busy, holds
the GIL or has stopped reading therefore still counts as reachable.

`TCP_USER_TIMEOUT` is not suitable for this detection. Linux also applies that timeout while a
reachable peer keeps its receive window closed, and would disconnect a slow consumer.
"""

from __future__ import annotations

import math
import socket
import struct
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from flowyarn.system.native_sockets import NativeSocket

#: The longest interval between two probes or retransmissions, in seconds. It bounds the time until
#: data flows again after an outage.
PROBE_INTERVAL_MAX_S: Final = 8

#: The socket option that limits the retransmission backoff (Linux 6.15). Python has no name for it.
TCP_RTO_MAX_MS: Final = 44

#: The time after which Linux itself drops a connection without progress. Setting it overrides
#: `net.ipv4.tcp_retries2`. It is finite, because it also applies to the sockets of a dead process.
_KERNEL_TIMEOUT_MS: Final = 6 * 3600 * 1000

#: The largest value of `TCP_KEEPCNT` that Linux accepts.
_PROBES_MAX: Final = 127

#: These fields of Linux's `struct tcp_info`: the state, the unanswered retransmissions and probes,
#: and the milliseconds since the last data and the last acknowledgment arrived.
_INFO: Final = struct.Struct("=BxBB48xII")
_ESTABLISHED: Final = 1

#: The time in seconds between checks of a silent connection that has too few unanswered packets.
_RECHECK_S: Final = 0.5


class ConnectionState(NamedTuple):
    """The kernel's view of the peer of a TCP connection.

    Attributes:
        is_established: Whether the connection is open in both directions.
        is_unanswered: Whether several probes or retransmissions in a row are unanswered. A single
            one may still be in flight.
        is_retransmitting: Whether several retransmissions in a row are unanswered.
        silent_s: The time since the peer last sent data or an acknowledgment.
    """

    is_established: bool
    is_unanswered: bool
    is_retransmitting: bool
    silent_s: float

    @classmethod
    def of(cls, sock: ProbedSocket) -> ConnectionState:
        """Read the state of a socket on Linux."""
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO.size)
        state, retransmissions, probes, since_data_ms, since_ack_ms = _INFO.unpack(info)
        silent_s = min(since_data_ms, since_ack_ms) / 1000
        is_unanswered = max(retransmissions, probes) >= 2
        return cls(state == _ESTABLISHED, is_unanswered, retransmissions >= 2, silent_s)

    def has_timed_out(self, timeout_s: float) -> bool:
        """Return whether the peer's host has not answered for `timeout_s`."""
        # Silence alone proves nothing, because an older kernel probes a closed receive window only
        # every two minutes.
        return self.is_unanswered and self.silent_s >= timeout_s


class ProbedSocket(Protocol):
    """A TCP socket, or a wrapper of one."""

    def getsockopt(self, level: int, name: int, size: int, /) -> bytes:
        """Return the value of a socket option."""
        ...


def enable_probes(sock: socket.socket | NativeSocket, timeout_s: float) -> None:
    """Make the kernel probe an idle connection often enough to detect a loss in `timeout_s`."""
    # Shorter intervals are not better. While a host has no route, Linux drops a connection after 15
    # probes, whatever the timeout.
    interval_s = max(1, min(math.ceil(timeout_s / 10), PROBE_INTERVAL_MAX_S))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        ("TCP_KEEPIDLE", interval_s),
        ("TCP_KEEPALIVE", interval_s),  # the name of TCP_KEEPIDLE on macOS
        ("TCP_KEEPINTVL", interval_s),
        ("TCP_KEEPCNT", max(2, min(math.ceil(timeout_s / interval_s), _PROBES_MAX))),
        ("TCP_USER_TIMEOUT", _KERNEL_TIMEOUT_MS),
    ):
        if hasattr(socket, option):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
    if sys.platform == "linux":
        with suppress(OSError):  # an older kernel doubles the interval up to two minutes
            sock.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, interval_s * 1000)


def seconds_to_timeout(sock: ProbedSocket, timeout_s: float) -> float:
    """Return the seconds until the next check, or 0 if the peer was silent for `timeout_s`.

    The socket must be connected and have its probes enabled. On systems other than Linux, the
    result is never 0, and the kernel closes the connection when too many probes are unanswered.
    """
    if sys.platform != "linux":
        return timeout_s
    state = ConnectionState.of(sock)
    return 0.0 if state.has_timed_out(timeout_s) else max(timeout_s - state.silent_s, _RECHECK_S)
