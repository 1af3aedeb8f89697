"""Identification of the peer of a local connection from the kernel's socket tables.

The result only names the client in the JobManager's log. It must not grant access, because the peer
can be a tunnel that forwards the requests of other users.
"""

from __future__ import annotations

import ipaddress
import socket
import sys
from asyncio.trsock import TransportSocket
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

_IPV4, _IPV6 = "/proc/net/tcp", "/proc/net/tcp6"
_ESTABLISHED = "01"
#: The prefix of IPv4-mapped addresses (::ffff:0:0/96) as written in /proc/net/tcp6. The IPv4
#: connections of Java clients are listed in that table.
_MAPPED: Final = "0" * 16 + f"{int.from_bytes(bytes.fromhex('0000ffff'), sys.byteorder):08X}"


class _Socket(NamedTuple):
    """A row of the kernel's TCP socket tables."""

    local: str
    remote: str
    state: str
    user: int
    inode: str


def peer_user(connection: socket.socket | TransportSocket) -> int | None:
    """Return the user ID of the peer process of a local TCP connection.

    Returns:
        The user ID, or None if it cannot be determined. This is the case if the connection is
        closed or half-closed (the process may have exited), the peer is remote, or the system is
        not Linux.
    """
    try:
        ends = _in_table(connection.getpeername()), _in_table(connection.getsockname())
        tables = [(_IPV6, ends)]
        if connection.family == socket.AF_INET:
            tables = [(_IPV4, ends), (_IPV6, (_MAPPED + ends[0], _MAPPED + ends[1]))]
        entry = next(
            (row for path, pair in tables for row in _table(path) if row[:2] == pair), None
        )
        # Check that the connection is still open: `getpeername` raises an error after a reset.
        # While the connection is open, no other process can use the same ports. After a reset, the
        # table row found above could belong to a process that connected later.
        connection.getpeername()
    except (OSError, ValueError, IndexError):
        return None
    # Ignore a socket that no process holds anymore. It has inode 0 and appears to be owned by root.
    if entry is None or entry.state != _ESTABLISHED or entry.inode == "0":
        return None
    return entry.user


def _table(path: str) -> Iterator[_Socket]:
    try:
        lines = Path(path).read_text().splitlines()[1:]
    except FileNotFoundError:  # the machine has no IPv6, or is not Linux
        return
    for line in lines:
        _, local, remote, state, _, _, _, user, _, inode, *_ = line.split()
        yield _Socket(local, remote, state, int(user), inode)


def _in_table(end: tuple[Any, ...]) -> str:
    """Format a socket address as it appears in /proc/net/tcp and /proc/net/tcp6.

    The IP address is written in hex, as 4-byte words in native byte order. For example,
    `127.0.0.1:8081` becomes `0100007F:1F91` on a little-endian machine.
    """
    packed = ipaddress.ip_address(end[0].partition("%")[0]).packed
    words = [
        int.from_bytes(packed[offset : offset + 4], sys.byteorder)
        for offset in range(0, len(packed), 4)
    ]
    return "".join(f"{word:08X}" for word in words) + f":{end[1]:04X}"
