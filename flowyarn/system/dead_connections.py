"""Timeouts for the TCP connections of native client libraries that cannot set their own.

If a firewall evicts a connection or the server's host loses power, the client receives no error.
Linux then retransmits for 15 minutes, or waits two hours for a response. hdfs-native waits two
minutes for a NameNode's response, and librdkafka waits until a record's delivery timeout fails the
job. Both libraries reconnect and retry after a connection error, but neither exposes its sockets.

A thread therefore finds these sockets by the server's port, and makes the kernel close them when
the peer stops acknowledging packets. A server that is only slow is unaffected, because its kernel
still acknowledges them. Linux would also apply the timeout to a server that has stopped reading,
such as a broker that throttles its client, so the thread suspends the timeout in that case.

User code may connect to the same port, and Linux does not record which library opened a socket. The
thread therefore changes a socket only if its owner has asked for the detection of dead peers
(`SO_KEEPALIVE`) without choosing the timing, as both libraries do. hdfs-native sets that option
after connecting, so a connection attempt with several unanswered packets is changed too.
"""

from __future__ import annotations

import os
import socket
import sys
import threading
import time
from collections.abc import Iterable
from typing import Final

from flowyarn.system.native_sockets import NativeSocket, ports_of, sockets_to
from flowyarn.system.tcp import PROBE_INTERVAL_MAX_S, TCP_RTO_MAX_MS, ConnectionState

#: The time without an acknowledgment after which a connection is closed, in seconds.
TIMEOUT_S: Final = 10

_SCAN_INTERVAL_S: Final = 1.0
#: The value of a suspended timeout. Unlike 0, it shows that this module has set the option.
_SUSPENDED_MS: Final = 2**31 - 1
#: The value that makes the kernel close a connection instead of sending the next packet again.
_EXPIRED_MS: Final = 1

_timeouts_s_by_port: dict[int, float] = {}
#: A forked process needs its own scanner, because a thread does not survive a fork.
_scanners_by_pid: dict[int, threading.Thread] = {}


def detect_dead_connections(addresses: Iterable[str], timeout_s: float | None = None) -> None:
    """Apply a timeout to this process's current and future connections to some servers.

    Args:
        addresses: The servers as "host:port". Only the ports are compared, which also covers the
            other servers of a cluster. Addresses without a port are ignored.
        timeout_s: The time without an acknowledgment, in seconds. The default is `TIMEOUT_S`.
    """
    numbers = ports_of(addresses)
    _timeouts_s_by_port.update(dict.fromkeys(numbers, timeout_s or TIMEOUT_S))
    if numbers and sys.platform == "linux":
        with socket.socket() as unused:
            idle_s = unused.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
        scanner = threading.Thread(
            target=_scan, args=[idle_s], name="dead-connections", daemon=True
        )
        if _scanners_by_pid.setdefault(os.getpid(), scanner) is scanner:  # atomic
            scanner.start()


def _scan(default_idle_s: int) -> None:
    while True:
        time.sleep(_SCAN_INTERVAL_S)
        for sock in sockets_to(_timeouts_s_by_port):
            if _may_change(sock, default_idle_s):
                _set_timeout(sock, _timeouts_s_by_port[sock.peer_port])


def _may_change(sock: NativeSocket, default_idle_s: int) -> bool:
    if not _option(sock, socket.SOL_SOCKET, socket.SO_KEEPALIVE):
        state = ConnectionState.of(sock)
        return state.is_retransmitting and not state.is_established
    idle_s = _option(sock, socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
    interval_s = _option(sock, socket.IPPROTO_TCP, socket.TCP_KEEPINTVL)
    was_changed = (idle_s, interval_s) == (TIMEOUT_S // 2, 1)
    return was_changed or idle_s == default_idle_s


def _option(sock: NativeSocket, level: int, name: int) -> int:
    return int.from_bytes(sock.getsockopt(level, name, 4), sys.byteorder)


def _set_timeout(sock: NativeSocket, timeout_s: float) -> None:
    timeout_ms = min(int(timeout_s * 1000), _SUSPENDED_MS)
    current_ms = _option(sock, socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
    if current_ms not in (0, timeout_ms, _SUSPENDED_MS, _EXPIRED_MS):
        return  # the socket's owner has its own timeout
    state = ConnectionState.of(sock)
    if state.is_established and state.has_timed_out(timeout_s):
        # The kernel restarts its timeout when an idle connection sends a request.
        timeout_ms = _EXPIRED_MS
    elif not state.is_retransmitting and sock.queued_bytes():
        # This includes a closed window whose probes are unanswered. The kernel would count from
        # the time at which the window closed, and disconnect during a short outage.
        timeout_ms = _SUSPENDED_MS
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)
    if not current_ms:  # setting these options again would restart the keepalive timer
        interval_s = max(1, min(int(timeout_s / 5), PROBE_INTERVAL_MAX_S))
        sock.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, interval_s * 1000)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, TIMEOUT_S // 2)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
