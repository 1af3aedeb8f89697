"""A non-blocking TLS socket with the plain socket methods that `connection.py` uses.

`ssl.SSLSocket` supports neither `sendmsg` nor `recvmsg_into`, and it raises its own exceptions
instead of `BlockingIOError`. It also must not be read and written by two threads concurrently.
"""

from __future__ import annotations

import select
import socket
import ssl
import threading
from collections.abc import Sequence
from typing import Any, Final

#: The largest payload of a TLS record (RFC 8446, section 5.1).
_RECORD_BYTES: Final = 1 << 14


class TlsSocket:
    """A wrapper that makes an `ssl.SSLSocket` behave like a plain non-blocking socket.

    Args:
        sock: A non-blocking socket that is connected or about to be connected.
        context: The TLS context that authenticates this end and verifies the peer.
        is_client: Whether this side initiated the connection.
        server_name: The name in the server's certificate. Used only by clients.
    """

    def __init__(
        self, sock: socket.socket, context: ssl.SSLContext, *, is_client: bool, server_name: str
    ) -> None:
        self._lock = threading.Lock()
        self._tls = context.wrap_socket(
            sock,
            server_side=not is_client,
            server_hostname=server_name if is_client else None,
            do_handshake_on_connect=False,
        )
        self.family = sock.family
        self._readable = select.poll()
        self._readable.register(self._tls, select.POLLIN)

    def do_handshake(self) -> None:
        """Continue the TLS handshake, which is complete when this method returns.

        Raises:
            ssl.SSLWantReadError: If the call must be repeated when the socket is readable.
            ssl.SSLWantWriteError: If the call must be repeated when the socket is writable.
            OSError: If the peer does not belong to the cluster or does not use TLS.
        """
        self._tls.do_handshake()

    def sendmsg(self, buffers: Sequence[Any]) -> int:
        """Send the first buffer. If it is small, fill its TLS record from the next buffers.

        Returns:
            The number of bytes sent.
        """
        data = buffers[0]
        if len(data) < _RECORD_BYTES and len(buffers) > 1:
            joined = bytearray()
            for buffer in buffers:
                joined += memoryview(buffer)[: _RECORD_BYTES - len(joined)]
                if len(joined) == _RECORD_BYTES:
                    break
            data = joined
        return self.send(data)

    def send(self, data: Any) -> int:
        """Send data like `socket.send`."""
        with self._lock:
            try:
                return self._tls.send(data)
            except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
                raise BlockingIOError from None

    def recv(self, size: int) -> bytes:
        """Receive up to `size` bytes like `socket.recv`."""
        data = bytearray(size)
        return bytes(data[: self.recv_into(data)])

    def recv_into(self, buffer: Any) -> int:
        """Read the available data into `buffer` and return the byte count, or 0 at EOF."""
        view, filled = memoryview(buffer), 0
        with self._lock:
            while filled < len(view):
                try:
                    count = self._tls.recv_into(view[filled:])
                except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
                    if filled:
                        break
                    raise BlockingIOError from None
                filled += count
                # A short record is usually the last one, and polling costs a quarter of a read
                # that fails.
                if count == 0 or (count < _RECORD_BYTES and not self._readable.poll(0)):
                    break
        return filled

    def recvmsg_into(self, buffers: Sequence[Any]) -> tuple[int, None]:
        """Fill the buffers in order, like `socket.recvmsg_into`."""
        total = 0
        for buffer in buffers:
            try:
                count = self.recv_into(buffer)
            except BlockingIOError:
                if total:
                    break
                raise
            total += count
            if count < len(buffer):
                break
        return total, None

    def pending(self) -> bool:
        """Return whether decrypted data is buffered, which `select` does not report."""
        return self._tls.pending() > 0

    def fileno(self) -> int:
        """Return the socket's file descriptor."""
        return self._tls.fileno()

    def getsockname(self) -> Any:
        """Return the local address."""
        return self._tls.getsockname()

    def getpeername(self) -> Any:
        """Return the peer's address."""
        return self._tls.getpeername()

    def getsockopt(self, level: int, name: int, size: int, /) -> bytes:
        """Return the value of a socket option."""
        return self._tls.getsockopt(level, name, size)

    def close(self) -> None:
        """Close the socket without sending a TLS close_notify alert.

        The alert is not needed, because flowyarn's own frames mark the end of a stream.
        """
        self._tls.close()
