"""A TLS server that returns all bytes to their sender, with a delay per connection.

It prints its port, and exits when its first connection closes.
"""

from __future__ import annotations

import selectors
import socket
import ssl
import time
from collections import deque
from contextlib import suppress

from counters import counters, current_run
from mirrored_slot import certificates

#: The server polls instead of blocking. Otherwise, each write of the slot would include the cost of
#: waking this process, which a network card does not cause.
_POLL_INTERVAL_S = 0.0005
_WOULD_BLOCK = (ssl.SSLWantReadError, ssl.SSLWantWriteError)


class Peer:
    """One connection, whose delay is a share of the current skew."""

    def __init__(self, sock: ssl.SSLSocket, share: float) -> None:
        self._sock, self._share = sock, share
        self._delayed: deque[tuple[float, bytes]] = deque()

    def receive(self) -> None:
        with suppress(*_WOULD_BLOCK):
            while data := self._sock.recv(1 << 16):
                self._delayed.append((time.monotonic() + self._share * counters()[0].skew_s, data))
            raise ConnectionResetError

    def send_due(self) -> bool:
        """Send the data whose delay has passed, and return whether any is left."""
        with suppress(*_WOULD_BLOCK):
            while self._delayed and self._delayed[0][0] <= time.monotonic():
                self._sock.send(self._delayed[0][1])  # a single TLS record is never split
                self._delayed.popleft()
        return bool(self._delayed)


def serve() -> None:
    """Accept the connection of every mirrored peer, and then echo."""
    run, context = current_run(), certificates().server_context()
    selector = selectors.DefaultSelector()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        print(listener.getsockname()[1], flush=True)
        for peer in range(1, run.parallelism):
            plain, _ = listener.accept()
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock = context.wrap_socket(plain, server_side=True)
            sock.setblocking(False)
            selector.register(sock, selectors.EVENT_READ, Peer(sock, peer / (run.parallelism - 1)))
    sending: set[Peer] = set()
    while True:
        time.sleep(_POLL_INTERVAL_S)
        for key, _ in selector.select(0):
            key.data.receive()
            sending.add(key.data)
        sending = {peer for peer in sending if peer.send_due()}


if __name__ == "__main__":
    with suppress(OSError):
        serve()
