"""Reservation of ports for test servers."""

from __future__ import annotations

import random
import socket
import sys
from contextlib import ExitStack

# These ports are below the kernel's ephemeral port range (32768 and above by default). Otherwise,
# an outgoing connection could take the chosen port before the server starts.
_RANGE = range(12_000, 32_000)

# The descriptors of the locks are never closed, because a test may restart a server on its port.
_lock_descriptors: list[int] = []


def free_port(count: int = 1, candidates: range = _RANGE) -> int:
    """Return the first of `count` consecutive unused ports of 127.0.0.1.

    Until this process exits, no other call on this machine returns any of these ports.
    """
    for first in random.SystemRandom().sample(candidates, min(len(candidates), 1000)):
        if _reserve(range(first, first + count)):
            return first
    raise OSError(f"no {count} consecutive ports are free in {candidates}")


def _reserve(ports: range) -> bool:
    with ExitStack() as stack:
        locks = []
        try:
            for port in ports:
                locks.append(stack.enter_context(_lock(port)))
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            return False
        _lock_descriptors.extend(lock.detach() for lock in locks)
        return True


def _lock(port: int) -> socket.socket:
    """Bind an address that stands for a TCP port. Unlike a lock file, it works across users."""
    is_linux = sys.platform == "linux"
    lock = socket.socket(socket.AF_UNIX if is_linux else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        # Only Linux has abstract Unix sockets. Elsewhere, the UDP port is the lock.
        lock.bind(f"\0flowyarn-test-port-{port}" if is_linux else ("127.0.0.1", port))
    except OSError:
        lock.close()
        raise
    return lock
