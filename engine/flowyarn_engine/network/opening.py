"""The two steps that open a data connection: connecting a socket, and the handshake.

Both run in the I/O loop.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from typing import Final

from flowyarn.errors import FlowyarnError
from flowyarn.system import tcp
from flowyarn.system.addresses import family_of
from flowyarn_engine.network.endpoints import address_text
from flowyarn_engine.network.handshake import Handshake, HandshakeRejected, Identity
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.network.tls_socket import TlsSocket

AnySocket = socket.socket | TlsSocket

#: The maximum length of a Unix socket path, in bytes. Linux accepts 107 bytes. A longer path is
#: replaced with a short alias under /proc/self/fd.
_UNIX_PATH_BYTES_MAX: Final = 100

#: The delay in milliseconds before retrying a connection to a Unix socket with a full backlog.
_BACKLOG_RETRY_MS: Final = 5

#: The delay in milliseconds before retrying a connection to a host without a route.
_ROUTE_RETRY_MS: Final = 500

#: The errors that a network outage causes. Any other error means that the slot is not listening.
_OUTAGE: Final = (errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETUNREACH, errno.ENETDOWN)

_HANDSHAKE_READ_BYTES: Final = 4096


class Dial:
    """Connects a socket to another slot, and retries during a network outage.

    Args:
        target: The path of a Unix socket, or a host and port.
        timeout_s: The length of an outage after which the attempt fails.
        io: The slot's I/O loop.
        on_connected: Called with the connected, non-blocking socket.
        on_failed: Called with the operating system's error message and whether the attempt timed
            out. The message is "" if the peer's host did not answer.

    Attributes:
        local_address: The address of this end in the last attempt, or "" if it has none.
    """

    def __init__(
        self,
        target: str | tuple[str, int],
        timeout_s: float,
        io: IoLoop,
        on_connected: Callable[[socket.socket], None],
        on_failed: Callable[[str, bool], None],
    ) -> None:
        self.local_address = ""
        self._target = target
        self._io = io
        self._on_connected = on_connected
        self._on_failed = on_failed
        self._deadline = time.monotonic() + timeout_s
        self._sock: socket.socket | None = None
        self._closed = False

    def start(self) -> None:
        """Start a connection attempt with a new socket."""
        if self._closed:
            return
        try:
            code = self._connect()
        except OSError as error:
            self._drop_socket()
            self._on_failed(error.strerror or str(error), False)
            return
        if code != errno.EINPROGRESS:
            self._ended(code)
            return
        sock = self._sock
        assert sock is not None
        self._io.add_writer(sock.fileno(), self._writable)
        # The kernel doubles the interval between its own attempts, so it would be slow to notice
        # the end of an outage.
        wait_s = max(1.0, min(tcp.PROBE_INTERVAL_MAX_S, self._deadline - time.monotonic()))
        self._io.call_later(wait_s * 1000, lambda: self._unanswered(sock))

    def close(self) -> None:
        """Abort the attempt without calling `on_connected` or `on_failed`."""
        self._closed = True
        self._drop_socket()

    def _connect(self) -> int:
        target = self._target
        family = socket.AF_UNIX if isinstance(target, str) else family_of(target[0])
        sock = self._sock = socket.socket(family, socket.SOCK_STREAM)
        sock.setblocking(False)
        if isinstance(target, str):  # a Unix socket connects or fails immediately
            with short_path(target) as name:
                return sock.connect_ex(name)
        code = sock.connect_ex(target)
        if code in (0, errno.EINPROGRESS):
            self.local_address = address_text(family, sock.getsockname())
        return code

    def _writable(self) -> None:
        assert self._sock is not None
        self._ended(self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))

    def _unanswered(self, sock: socket.socket) -> None:
        if sock is not self._sock:
            return
        try:
            sock.getpeername()  # the answer may have arrived while user code held the GIL
        except OSError:
            self._ended(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) or errno.ETIMEDOUT)
        else:
            self._ended(0)

    def _ended(self, code: int) -> None:
        if code == 0:
            sock, self._sock = self._sock, None
            assert sock is not None
            self._io.remove_writer(sock.fileno())
            self._on_connected(sock)
            return
        self._drop_socket()
        if code == errno.EAGAIN and isinstance(self._target, str):
            self._io.call_later(_BACKLOG_RETRY_MS, self.start)
        elif code != errno.ETIMEDOUT and code not in _OUTAGE:
            self._on_failed(os.strerror(code), False)
        elif time.monotonic() >= self._deadline:
            self._on_failed(os.strerror(code) if code in _OUTAGE else "", True)
        else:
            self._io.call_later(_ROUTE_RETRY_MS if code in _OUTAGE else 0, self.start)

    def _drop_socket(self) -> None:
        if self._sock is not None:
            self._io.remove_writer(self._sock.fileno())
            self._sock.close()
            self._sock = None


class Opening:
    """A connected socket whose handshake is in progress."""

    def __init__(
        self,
        sock: socket.socket,
        handshake: Handshake,
        io: IoLoop,
        *,
        encrypt: Callable[[socket.socket], TlsSocket] | None,
        on_opened: Callable[[AnySocket, Identity, bytes], None],
        on_failed: Callable[[str], None],
        on_done: Callable[[Opening], None],
    ) -> None:
        self._sock: AnySocket = sock
        self._fd = sock.fileno()
        self._encrypt = encrypt
        self._encrypting: TlsSocket | None = None
        self._handshake = handshake
        self._io = io
        self._on_opened = on_opened
        self._on_failed = on_failed
        self._on_done = on_done
        self._over = False

    def start(self) -> None:
        """Start the authentication handshake, after a TLS handshake if TLS is configured."""
        self._io.add_reader(self._fd, self._readable)
        if self._encrypt is None:
            self._advance(b"")
            return
        assert isinstance(self._sock, socket.socket)
        try:
            self._sock = self._encrypting = self._encrypt(self._sock)
        except OSError as error:
            self.fail(str(error))
            return
        self._continue_tls_handshake()

    def watch(self, timeout_s: float, on_silent: Callable[[], None]) -> None:
        """Close the socket and call `on_silent` if the peer's host stops answering probes."""
        if self._over or self._sock.family == socket.AF_UNIX:
            return
        if wait_s := tcp.seconds_to_timeout(self._sock, timeout_s):
            self._io.call_later(wait_s * 1000, lambda: self.watch(timeout_s, on_silent))
        else:
            self.close()
            on_silent()

    def fail(self, reason: str) -> None:
        """Abort the handshake and report `reason`, unless the handshake has already ended."""
        if not self._over:
            self.close()
            self._on_failed(reason)

    def close(self) -> None:
        """Abort the handshake and close the socket, unless the handshake has already ended."""
        if not self._over:
            self._detach()
            self._sock.close()

    def _continue_tls_handshake(self) -> None:
        assert self._encrypting is not None
        self._io.remove_writer(self._fd)
        try:
            self._encrypting.do_handshake()
        except ssl.SSLWantReadError:
            return
        except ssl.SSLWantWriteError:
            self._io.add_writer(self._fd, self._continue_tls_handshake)
            return
        except OSError as error:
            self.fail(f"TLS: {error}")
            return
        self._encrypting = None
        self._advance(b"")
        if not self._over:
            # Data that arrived with the end of the TLS handshake is already buffered, so `select`
            # would not report it.
            self._readable()

    def _readable(self) -> None:
        if self._encrypting is not None:
            self._continue_tls_handshake()
            return
        try:
            data = self._sock.recv(_HANDSHAKE_READ_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self.fail(error.strerror or str(error))
            return
        if data:
            self._advance(data)
        else:
            self.fail("the other slot closed the connection before it was authenticated")

    def _advance(self, data: bytes) -> None:
        try:
            # The reply is a few hundred bytes and the socket buffer is empty, so one send suffices
            # unless the peer has disconnected.
            reply = self._handshake.receive(data)
            if reply:
                self._sock.send(reply)
        except HandshakeRejected as refused:
            try:
                self._sock.send(refused.reply)
            except OSError:
                pass  # the rejected peer may have disconnected already
            self.fail(str(refused))
            return
        except (FlowyarnError, ValueError, TypeError, OSError) as error:
            self.fail(str(error))
            return
        if self._handshake.peer is not None:
            self._detach()
            self._on_opened(self._sock, self._handshake.peer, self._handshake.rest)

    def _detach(self) -> None:
        self._over = True
        self._io.remove_reader(self._fd)
        self._io.remove_writer(self._fd)
        self._on_done(self)


@contextlib.contextmanager
def short_path(path: str) -> Iterator[str]:
    """Yield `path`, or a shorter alias if `path` is too long for a Unix socket address.

    The alias is valid only inside the `with` block. The socket must be in the slot's own directory,
    even if that path is long, as it is on YARN. A directory with a shorter path elsewhere would be
    left behind if the slot were killed.
    """
    if len(os.fsencode(path)) <= _UNIX_PATH_BYTES_MAX:
        yield path
        return
    directory, name = os.path.split(path)
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{descriptor}/{name}"
    finally:
        os.close(descriptor)
