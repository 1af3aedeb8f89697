"""Who is at the other end of a connection within this machine, by the kernel's tables.

The cluster's owner is trusted there without a token. But what comes through a tunnel comes from a
process of the owner's, too, and is anybody's who reaches the tunnel's other end. So a process that
passes on what others say is not taken for the owner: one that has accepted a connection itself, or
whose descriptors cannot be seen, as those of sshd, which has become the owner.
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
#: The prefix of IPv4 addresses in the table of IPv6 sockets, where those of Java appear:
#: ::ffff:0:0/96.
_MAPPED: Final = "0" * 16 + f"{int.from_bytes(bytes.fromhex('0000ffff'), sys.byteorder):08X}"
#: Programs that connect on behalf of others: `ssh -R` lets people of another machine in by a
#: connection of its own.
_TUNNELS: Final = frozenset({"ssh"})


class _Socket(NamedTuple):
    """A line of the tables."""

    local: str
    remote: str
    state: str
    user: int
    inode: str


def is_owner(connection: socket.socket | TransportSocket) -> bool:
    """Whether a process of this user's is there, and speaks for itself."""
    peer = _peer(connection)
    if peer is None or peer.user != os.geteuid():
        return False
    holders = dict(_holders(peer.inode))
    if not holders:
        return False
    # A connection from this process itself is made on behalf of others, never for its owner.
    if os.getpid() in holders:
        return True
    sockets = [*_table(_IPV4), *_table(_IPV6)]
    ports = {_port(one.local) for one in sockets if one.state == _LISTENS}
    # A client can half-close its connection to a proxy, so every state counts.
    accepted = {one.inode for one in sockets if one.state != _LISTENS and _port(one.local) in ports}
    accepted.update(_accepted_unix_sockets())
    listening = {one.inode for one in sockets if one.state == _LISTENS}
    known = {one.inode for one in sockets}
    return all(
        accepted.isdisjoint(held)
        and _name(pid) not in _TUNNELS
        and (listening.isdisjoint(held) or not _has_reset_connection(pid, known))
        for pid, held in holders.items()
    )


def _accepted_unix_sockets() -> Iterator[str]:
    """Yield the inodes of connected Unix sockets that have an address, as accepted ones do."""
    with suppress(FileNotFoundError):
        for line in Path(_UNIX).read_text(errors="replace").splitlines()[1:]:
            fields = line.split()
            if len(fields) > 7 and fields[5] == _UNIX_CONNECTED:
                yield fields[6]


def _has_reset_connection(pid: int, known: set[str]) -> bool:
    """Return whether a process has a TCP socket that a reset has removed from the tables."""
    with suppress(OSError):
        for descriptor in os.scandir(f"/proc/{pid}/fd"):
            with suppress(OSError):
                target = os.readlink(descriptor.path)
                is_unknown = target.startswith("socket:[") and target[8:-1] not in known
                if is_unknown and os.getxattr(descriptor, "system.sockprotoname").startswith(
                    b"TCP"
                ):
                    return True
    return False


def peer_user(connection: socket.socket | TransportSocket) -> int | None:
    """The user whose process is at the other end of a TCP connection within this machine.

    Returns:
        The user's id; None where the system does not say: the connection is closed or half closed
        (its process may have gone), comes from another machine, or this is not Linux.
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
            (one for path, pair in tables for one in _table(path) if one[:2] == pair), None
        )
        # As long as the connection is open nobody else can have its ports. If it was reset, this
        # raises an error: the entry found may then belong to a process that has connected later.
        connection.getpeername()
    except (OSError, ValueError, IndexError):
        return None
    # A socket that no process holds any more has inode 0 and appears as one of root's.
    is_held = entry is not None and entry.state == _ESTABLISHED and entry.inode != "0"
    return entry if is_held else None


def _table(path: str) -> Iterator[_Socket]:
    try:
        lines = Path(path).read_text().splitlines()[1:]
    except FileNotFoundError:  # the machine has no IPv6, or is not Linux
        return
    for line in lines:
        _, local, remote, state, _, _, _, user, _, inode, *_ = line.split()
        yield _Socket(local, remote, state, int(user), inode)


def _in_table(end: tuple[Any, ...]) -> str:
    """`127.0.0.1`, 8081 as `0100007F:1F91`: words of 4 bytes in the machine's own order."""
    packed = ipaddress.ip_address(end[0].partition("%")[0]).packed
    words = [int.from_bytes(packed[at : at + 4], sys.byteorder) for at in range(0, len(packed), 4)]
    return "".join(f"{word:08X}" for word in words) + f":{end[1]:04X}"


def _port(end: str) -> str:
    return end.rpartition(":")[2]


def _holders(inode: str) -> Iterator[tuple[int, set[str]]]:
    """The processes that have a socket: their ids, and the inodes of all their sockets."""
    for process in Path("/proc").iterdir():
        if process.name.isdigit():
            held = set()
            with suppress(OSError):  # the process has ended, or belongs to somebody else
                for descriptor in os.scandir(process / "fd"):
                    with suppress(OSError):
                        held.add(os.readlink(descriptor.path))
            sockets = {one[8:-1] for one in held if one.startswith("socket:[")}
            if inode in sockets:
                yield int(process.name), sockets


def _name(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except OSError:
        return ""
