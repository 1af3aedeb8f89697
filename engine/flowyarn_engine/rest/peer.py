"""Identification of the peer of a local connection from the kernel's socket tables.

The cluster's owner is trusted without a token on local connections. However, a tunneled connection
also originates from one of the owner's processes, and anyone who can reach the tunnel can use it. A
process that may forward traffic is therefore not treated as the owner.

A process may be forwarding traffic if it holds a listening socket or an accepted connection. A
listening socket is enough, because a proxy can still forward a request after it has closed its
client's socket. A process whose file descriptors are not visible is not trusted either. An example
is sshd after it has switched to the owner's user.

The detection is incomplete. For example, an accepted TCP connection is recognized only while its
port still has a listener.
"""

from __future__ import annotations

import ipaddress
import os
import socket
import sys
from asyncio.trsock import TransportSocket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

_IPV4, _IPV6 = "/proc/net/tcp", "/proc/net/tcp6"
_ESTABLISHED, _LISTENS = "01", "0A"
_UNIX, _UNIX_CONNECTED, _UNIX_LISTENS = "/proc/net/unix", "03", "00010000"
#: The prefix of IPv4-mapped addresses (::ffff:0:0/96) as written in /proc/net/tcp6. The IPv4
#: connections of Java clients are listed in that table.
_MAPPED: Final = "0" * 16 + f"{int.from_bytes(bytes.fromhex('0000ffff'), sys.byteorder):08X}"
#: The names of tunnel programs, which are never trusted as the cluster's owner. They are recognized
#: by name because they can forward without listening. `ssh -R` uses a connection that it opened
#: itself, and socat closes its listening socket after it has accepted a client.
_TUNNELS: Final = frozenset({"ssh", "socat"})


class _Socket(NamedTuple):
    """A row of the kernel's TCP socket tables."""

    local: str
    remote: str
    state: str
    user: int
    inode: str


def is_owner(connection: socket.socket | TransportSocket) -> bool:
    """Return whether the peer is a process of the current user that is not a proxy or tunnel."""
    peer = _peer(connection)
    if peer is None or peer.user != os.geteuid():
        return False
    holders = dict(_holders(peer.inode))
    if not holders:
        return False
    # Trust this process itself. It accepts connections, but never forwards requests for others.
    if os.getpid() in holders:
        return True
    server_sockets = {*_tcp_server_sockets(), *_unix_server_sockets()}
    return all(
        server_sockets.isdisjoint(inodes) and _name(pid) not in _TUNNELS
        for pid, inodes in holders.items()
    )


def _tcp_server_sockets() -> set[str]:
    """Return the inodes of listening TCP sockets and of the connections that they accepted."""
    sockets = [*_table(_IPV4), *_table(_IPV6)]
    ports = {_port(entry.local) for entry in sockets if entry.state == _LISTENS}
    # Include all TCP states, because a client can half-close its connection to a proxy.
    return {entry.inode for entry in sockets if _port(entry.local) in ports}


def _unix_server_sockets() -> Iterator[str]:
    """Yield the inodes of listening Unix sockets and of the connections that they accepted.

    A socket counts as accepted if it is connected and has an address.
    """
    with suppress(FileNotFoundError):
        for line in Path(_UNIX).read_text(errors="replace").splitlines()[1:]:
            fields = line.split()
            if len(fields) > 7 and (fields[3] == _UNIX_LISTENS or fields[5] == _UNIX_CONNECTED):
                yield fields[6]


def peer_user(connection: socket.socket | TransportSocket) -> int | None:
    """Return the user ID of the peer process of a local TCP connection.

    Returns:
        The user ID, or None if it cannot be determined. This is the case if the connection is
        closed or half-closed (the process may have exited), the peer is remote, or the system is
        not Linux.
    """
    peer = _peer(connection)
    return None if peer is None else peer.user


def _peer(connection: socket.socket | TransportSocket) -> _Socket | None:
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
    is_open = entry is not None and entry.state == _ESTABLISHED and entry.inode != "0"
    return entry if is_open else None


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


def _port(end: str) -> str:
    return end.rpartition(":")[2]


def _holders(inode: str) -> Iterator[tuple[int, set[str]]]:
    """Yield the PID and all socket inodes of each process that has the socket `inode` open."""
    for process in Path("/proc").iterdir():
        if process.name.isdigit():
            targets = set()
            with suppress(OSError):  # the process has exited or belongs to another user
                for descriptor in os.scandir(process / "fd"):
                    with suppress(OSError):
                        targets.add(os.readlink(descriptor.path))
            sockets = {target[8:-1] for target in targets if target.startswith("socket:[")}
            if inode in sockets:
                yield int(process.name), sockets


def _name(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except OSError:
        return ""
