"""Timeouts for the TCP connections of native client libraries that cannot set their own.

If a firewall evicts a connection or the server's host loses power, the client receives no error.
Linux then retransmits for 15 minutes, or waits two hours for a response. hdfs-native has no timeout
for NameNode requests, and librdkafka waits until a record's delivery timeout fails the job. Both
libraries reconnect and retry after a connection error, but neither exposes its sockets.

A thread therefore finds these sockets by the server's port, and makes the kernel close them when
the peer stops acknowledging packets. A server that is only slow is unaffected, because its kernel
still acknowledges them. Linux would also apply the timeout to a server that has stopped reading,
such as a broker that throttles its client, so the thread suspends the timeout in that case.
"""

from __future__ import annotations

import ctypes
import functools
import os
import socket
import sys
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from flowyarn.system.tcp import INFO_BYTES, PROBE_INTERVAL_MAX_S, TCP_RTO_MAX_MS, ConnectionState

#: The time without an acknowledgment after which a connection is closed, in seconds.
TIMEOUT_S: Final = 10

_SCAN_INTERVAL_S: Final = 1.0
#: Unrelated clients in the same process use these ports too.
_WEB_PORTS: Final = frozenset({80, 443})
#: Unlike `getpeername`, this option also works while a socket is connecting.
_SO_PEERNAME: Final = 28
#: The ioctl that returns the number of unsent and unacknowledged bytes.
_SIOCOUTQ: Final = 0x5411
#: The value of a suspended timeout. Unlike 0, it shows that this module has set the option.
_SUSPENDED_MS: Final = 2**31 - 1

_timeouts_s_by_port: dict[int, float] = {}


def detect_dead_connections(addresses: Iterable[str], timeout_s: float | None = None) -> None:
    """Apply a timeout to this process's current and future connections to some servers.

    Args:
        addresses: The servers as "host:port". Only the ports are compared, which also covers the
            other servers of a cluster. Addresses without a port are ignored.
        timeout_s: The time without an acknowledgment, in seconds. The default is `TIMEOUT_S`.
    """
    ports = (address.strip().rpartition(":")[2] for address in addresses)
    numbers = {int(port) for port in ports if port.isdecimal()} - _WEB_PORTS
    _timeouts_s_by_port.update(dict.fromkeys(numbers, timeout_s or TIMEOUT_S))
    if numbers and sys.platform == "linux":
        _start_thread(os.getpid())


@functools.cache
def _start_thread(pid: int) -> None:
    """Start one thread per process ID, because a thread does not survive a fork."""
    threading.Thread(target=_scan, name="dead-connections", daemon=True).start()


def _scan() -> None:
    # Python's socket objects would need a duplicate of each descriptor, and closing the duplicate
    # of a file releases the process's locks on that file. The calls do not block, so they keep the
    # GIL instead of waiting for it again after each descriptor.
    libc = ctypes.PyDLL(None)
    while True:
        time.sleep(_SCAN_INTERVAL_S)
        with suppress(OSError):  # for example, the process has run out of descriptors
            for descriptor in map(int, os.listdir("/proc/self/fd")):
                if (port := _peer_port(libc, descriptor)) in _timeouts_s_by_port:
                    _set_timeout(libc, descriptor, _timeouts_s_by_port[port])


def _peer_port(libc: ctypes.CDLL, descriptor: int) -> int | None:
    # IPv4 and IPv6 addresses both start with the family and the port.
    address = _get_option(libc, descriptor, socket.SOL_SOCKET, _SO_PEERNAME)
    if int.from_bytes(address[:2], sys.byteorder) not in (socket.AF_INET, socket.AF_INET6):
        return None
    return int.from_bytes(address[2:], "big")


def _set_timeout(libc: ctypes.CDLL, descriptor: int, timeout_s: float) -> None:
    timeout_ms = min(int(timeout_s * 1000), _SUSPENDED_MS)
    current = _get_option(libc, descriptor, socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
    current_ms = int.from_bytes(current, sys.byteorder)
    if current_ms not in (0, timeout_ms, _SUSPENDED_MS):
        return  # the socket's owner has its own timeout
    info = _get_option(libc, descriptor, socket.IPPROTO_TCP, socket.TCP_INFO, INFO_BYTES)
    state = ConnectionState.parse(info)
    if state.is_established and state.has_timed_out(timeout_s):
        timeout_ms = 1  # the kernel restarts its timeout when an idle connection sends a request
    elif not state.is_unanswered and _has_queued_data(libc, descriptor):
        timeout_ms = _SUSPENDED_MS
    options = [(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)]
    if not current_ms:  # setting these options again would restart the keepalive timer
        interval_s = max(1, min(int(timeout_s / 5), PROBE_INTERVAL_MAX_S))
        options += [
            (socket.IPPROTO_TCP, TCP_RTO_MAX_MS, interval_s * 1000),
            (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, TIMEOUT_S // 2),
            (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1),
            (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        ]
    for level, option, value in options:
        number = ctypes.c_int(value)
        libc.setsockopt(descriptor, level, option, ctypes.byref(number), ctypes.sizeof(number))


def _has_queued_data(libc: ctypes.CDLL, descriptor: int) -> bool:
    queued = ctypes.c_int()
    libc.ioctl(descriptor, _SIOCOUTQ, ctypes.byref(queued))
    return queued.value > 0


def _get_option(
    libc: ctypes.CDLL, descriptor: int, level: int, option: int, size: int = 4
) -> bytes:
    """Return the first `size` bytes of a socket option, which are zero after an error."""
    value = ctypes.create_string_buffer(size)
    libc.getsockopt(descriptor, level, option, value, ctypes.byref(ctypes.c_uint(len(value))))
    return value.raw
