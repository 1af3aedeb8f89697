"""Ports for servers of tests."""

from __future__ import annotations

import random
import socket

# Below the range that the kernel takes ports of outgoing connections from (32768 and above by
# default): otherwise one of them may take the port between the choice and the server's start.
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
