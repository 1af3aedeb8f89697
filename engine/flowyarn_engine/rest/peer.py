"""Identification of the peer of a local connection from the kernel's socket tables.

The cluster's owner is trusted without a token on local connections. However, a tunneled connection
also originates from one of the owner's processes, and anyone who can reach the tunnel can use it. A
process that may forward traffic is therefore not treated as the owner.

A process may be forwarding traffic if it has accepted a connection itself. The same is assumed if
its file descriptors are not visible. An example is sshd after it has switched to the owner's user.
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
_UNIX, _UNIX_CONNECTED = "/proc/net/unix", "03"
#: The prefix of IPv4-mapped addresses (::ffff:0:0/96) as written in /proc/net/tcp6. The IPv4
#: connections of Java clients are listed in that table.
_MAPPED: Final = "0" * 16 + f"{int.from_bytes(bytes.fromhex('0000ffff'), sys.byteorder):08X}"
#: The names of tunnel programs, which are never trusted as the cluster's owner. They are recognized
#: by name because `ssh -R` forwards remote clients without accepting a connection: it uses a
#: connection that it opened itself.
_TUNNELS: Final = frozenset({"ssh"})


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
    sockets = [*_table(_IPV4), *_table(_IPV6)]
    ports = {_port(entry.local) for entry in sockets if entry.state == _LISTENS}
    # Find the accepted sockets, because a process that holds one may be a proxy. Include all TCP
    # states, not only ESTABLISHED, because a client can half-close its connection to the proxy.
    accepted = {
        entry.inode for entry in sockets if entry.state != _LISTENS and _port(entry.local) in ports
    }
    accepted.update(_accepted_unix_sockets())
    listening = {entry.inode for entry in sockets if entry.state == _LISTENS}
    known_inodes = {entry.inode for entry in sockets}
    return all(
        accepted.isdisjoint(inodes)
        and _name(pid) not in _TUNNELS
        and (listening.isdisjoint(inodes) or not _has_reset_connection(pid, known_inodes))
        for pid, inodes in holders.items()
    )


def _accepted_unix_sockets() -> Iterator[str]:
    """Yield the inodes of Unix sockets that appear to be accepted connections.

    These are the sockets that are connected and have an address.
    """
    with suppress(FileNotFoundError):
        for line in Path(_UNIX).read_text(errors="replace").splitlines()[1:]:
            fields = line.split()
            if len(fields) > 7 and fields[5] == _UNIX_CONNECTED:
                yield fields[6]


def _has_reset_connection(pid: int, known_inodes: set[str]) -> bool:
    """Return whether a process holds a TCP socket whose connection was reset.

    After a reset, the socket is no longer listed in /proc/net/tcp or tcp6, so its inode is missing
    from `known_inodes`.
    """
    with suppress(OSError):
        for descriptor in os.scandir(f"/proc/{pid}/fd"):
            with suppress(OSError):
                target = os.readlink(descriptor.path)
                is_unknown = target.startswith("socket:[") and target[8:-1] not in known_inodes
                if is_unknown and os.getxattr(descriptor, "system.sockprotoname").startswith(
                    b"TCP"
                ):
                    return True
    return False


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
