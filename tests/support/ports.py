"""Selection of free ports for test servers."""

from __future__ import annotations

import random
import socket

# These ports are below the kernel's ephemeral port range (32768 and above by default). Otherwise,
# an outgoing connection could take the chosen port before the server starts.
_RANGE = range(12_000, 32_000)


def free_port(count: int = 1) -> int:
    """Return the first of `count` consecutive unused ports of 127.0.0.1."""
    while True:
        first = random.choice(_RANGE)
        if all(_is_free(port) for port in range(first, first + count)):
            return first


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True
