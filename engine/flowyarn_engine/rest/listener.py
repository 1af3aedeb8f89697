"""A uvicorn server for the REST applications that runs on the JobManager's event loop.

An unauthenticated client must not be able to lock out other clients. Request headers must arrive
within a timeout, request bodies and responses must not stall, and the number of connections is
limited. When the limit is exceeded, the server closes the oldest connection that is waiting for its
client to send a request or read a response, or whose client has queued further requests.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import ssl
from collections.abc import Callable, Iterator
from typing import Final, cast

import uvicorn
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol

from flowyarn_engine.rest.access import CONNECTION

#: The number of connections that may wait to be accepted.
BACKLOG: Final = 128
#: Time that in-flight requests have to finish at shutdown, in seconds.
GRACE_S: Final = 1
#: Timeout for receiving the request line and headers, in seconds.
HEAD_TIMEOUT_S: Final = 10.0
#: Maximum pause while receiving a request body, in seconds.
BODY_TIMEOUT_S: Final = 60.0
#: Maximum number of open connections per server, far below the usual limit of 1,024 file
#: descriptors per process.
CONNECTIONS_MAX: Final = 256
#: Maximum number of pending TLS handshakes per listening socket, since each uses memory.
HANDSHAKES_MAX: Final = 128
#: Delay before accepting again after the process runs out of file descriptors, in seconds.
ACCEPT_RETRY_DELAY_S: Final = 0.1
#: Approximate size of the kernel's send buffer for each connection, in bytes.
UNREAD_BYTES_MAX: Final = 256 << 10
#: Maximum size of the request line and headers, in bytes.
HEAD_BYTES_MAX: Final = 32 << 10


class RestServer:
    """An HTTP server for an ASGI application.

    Unlike a plain uvicorn server, it does not install signal handlers.

    Args:
        app: The application to serve.
        listeners: The listening sockets, which are closed with the server.
        tls: The TLS context for HTTPS, or None for plain HTTP.
    """

    def __init__(
        self, app: ASGIApp, listeners: list[socket.socket], tls: ssl.SSLContext | None = None
    ) -> None:
        # uvicorn warns about malformed requests. Unauthenticated clients must not be able to flood
        # the log with these warnings.
        logging.getLogger("uvicorn.error").setLevel(logging.ERROR)
        config = uvicorn.Config(
            app,
            http=TimeoutProtocol,
            log_config=None,
            access_log=False,
            lifespan="off",
            ws="none",
            backlog=BACKLOG,
            server_header=False,
            # Ignore the X-Forwarded-* headers of proxies.
            proxy_headers=False,
            timeout_graceful_shutdown=GRACE_S,
            h11_max_incomplete_event_size=HEAD_BYTES_MAX,
        )
        self._server = _Server(config, tls)
        self._listeners = listeners

    def start(self) -> asyncio.Task[None]:
        """Start serving, and return a task that ends when the server is closed or fails."""
        self._task = asyncio.ensure_future(self._server.serve(sockets=self._listeners))
        return self._task

    async def close(self) -> None:
        """Stop accepting connections and give in-flight requests `GRACE_S` seconds to finish."""
        self._server.should_exit = True
        await self._task
        for listener in self._listeners:
            listener.close()


class _Server(uvicorn.Server):
    def __init__(self, config: uvicorn.Config, tls: ssl.SSLContext | None) -> None:
        super().__init__(config)
        self._tls = tls

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Start up like uvicorn, but accept connections with `_Acceptor`."""
        assert sockets is not None
        await self.lifespan.startup()
        acceptors = [_Acceptor(listener, self._protocol, self._tls) for listener in sockets]
        self.servers = cast("list[asyncio.Server]", acceptors)
        self.started = True

    def _protocol(self) -> TimeoutProtocol:
        return TimeoutProtocol(self.config, self.server_state, self.lifespan.state)

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Do not install signal handlers."""
        yield


class _Acceptor:
    """A replacement for `asyncio.Server` that limits pending TLS handshakes.

    `asyncio.Server` allows any number of handshakes, and logs a traceback for each connection that
    it cannot accept for lack of file descriptors.
    """

    def __init__(
        self,
        listener: socket.socket,
        make_protocol: Callable[[], TimeoutProtocol],
        tls: ssl.SSLContext | None,
    ) -> None:
        self._listener = listener
        self._make_protocol = make_protocol
        self._tls = tls
        self._loop = asyncio.get_running_loop()
        #: Tasks of connections that are still in their TLS handshake, oldest first.
        self._opening: dict[asyncio.Task[None], None] = {}
        listener.setblocking(False)
        listener.listen(BACKLOG)
        self._listen()

    def close(self) -> None:
        """Close the listening socket and cancel pending handshakes."""
        self._loop.remove_reader(self._listener)
        self._listener.close()
        for opening in self._opening:
            opening.cancel()

    async def wait_closed(self) -> None:
        """Wait until the pending handshakes have ended."""
        if self._opening:
            await asyncio.wait(self._opening)

    def _listen(self) -> None:
        if self._listener.fileno() >= 0:  # it may have been closed while accepting was paused
            self._loop.add_reader(self._listener, self._accept)

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except BlockingIOError:
            return
        except OSError:
            self._loop.remove_reader(self._listener)
            self._loop.call_later(ACCEPT_RETRY_DELAY_S, self._listen)
            return
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, UNREAD_BYTES_MAX)
        if len(self._opening) >= HANDSHAKES_MAX:
            oldest = next(iter(self._opening))
            del self._opening[oldest]
            oldest.cancel()
        opening = asyncio.ensure_future(self._open(connection))
        self._opening[opening] = None
        opening.add_done_callback(lambda done: self._opening.pop(done, None))

    async def _open(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError):  # the peer does not use TLS, timed out, or disconnected
            await self._loop.connect_accepted_socket(
                self._make_protocol,
                connection,
                ssl=self._tls,
                ssl_handshake_timeout=HEAD_TIMEOUT_S if self._tls else None,
            )


class TimeoutProtocol(H11Protocol):
    """An HTTP connection that is closed if the client is too slow to send or to read."""

    _deadline: asyncio.TimerHandle | None = None
    _opened_s: float
    _unread: int = 0
    _has_read: bool = False

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Register the connection, enforce the connection limit and start the client timeout."""
        super().connection_made(transport)
        self.app_state = {**self.app_state, CONNECTION: transport.get_extra_info("socket")}
        self._opened_s = self.loop.time()
        if len(self.connections) > CONNECTIONS_MAX:
            self._make_room()
        self._watch()

    def data_received(self, data: bytes) -> None:
        """Process incoming data and update the timeout that disconnects slow clients."""
        super().data_received(data)
        self._watch()

    def resume_writing(self) -> None:
        """Resume writing and record that the client has read data."""
        super().resume_writing()
        self._has_read = True

    def on_response_complete(self) -> None:
        """Finish the response and update the timeout for the next request."""
        super().on_response_complete()
        self._watch()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the timeout and clean up the connection."""
        self._disarm()
        super().connection_lost(exc)

    def _is_answering(self) -> bool:
        return self.cycle is not None and not self.cycle.response_complete

    def _watch(self) -> None:
        """Set the timeout after which a slow client is disconnected.

        The timeout depends on whether the client is sending headers, sending a body or waiting for
        a response.
        """
        if not self._is_answering():
            # The client has one deadline for sending all request headers, or the rest of a body
            # that the server discards. Incoming bytes do not extend the deadline, so a client
            # cannot keep the connection open by sending slowly.
            if self._deadline is None:
                self._arm(HEAD_TIMEOUT_S)
            return
        self._disarm()
        self._arm(BODY_TIMEOUT_S if self.cycle.more_body else HEAD_TIMEOUT_S)

    def _arm(self, seconds: float) -> None:
        self._unread, self._has_read = self._unread_bytes(), False
        self._deadline = self.loop.call_later(seconds, self._too_slow)

    def _disarm(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _too_slow(self) -> None:
        self._deadline = None
        unread = self._unread_bytes()
        # True if the client is reading the response, however slowly.
        reads = self._has_read or 0 < unread != self._unread
        computes = self._is_answering() and not self.cycle.more_body and not unread
        if reads or computes:
            self._arm(HEAD_TIMEOUT_S)
        else:
            self.transport.abort()

    def _unread_bytes(self) -> int:
        return self.transport.get_write_buffer_size()

    def _is_evictable(self) -> bool:
        if self._unread_bytes() or not self._is_answering():
            return True
        # With pipelined requests, a client could keep the server answering indefinitely.
        return not self.cycle.more_body and bool(self.conn.trailing_data[0])

    def _make_room(self) -> None:
        others = cast("set[TimeoutProtocol]", self.connections) - {self}
        evictable = [other for other in others if other._is_evictable()]
        victim = min(evictable, key=lambda connection: connection._opened_s, default=self)
        self.connections.discard(victim)
        victim.transport.abort()
