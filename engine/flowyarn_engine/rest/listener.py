"""Serves the REST applications on the JobManager's loop: uvicorn, with limits on who is slow.

A stranger who only has the port must not be able to keep others out: a connection gets so long to
say what it wants, a body and an answer may not stand still, and there are so many connections at
most. When there are more, the one goes first that has been open longest of those that wait for
their client: to ask, or to read.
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
#: How long running requests may take when the process ends (s).
GRACE_S: Final = 1
#: How long a connection may take to send the head of a request (s).
HEAD_TIMEOUT_S: Final = 10.0
#: How long a request's body may pause (s).
BODY_TIMEOUT_S: Final = 60.0
#: The number of open connections of one server: far below the usual limit of 1,024 files of a
#: process.
CONNECTIONS_MAX: Final = 256
#: The number of connections of one listening socket whose TLS handshake is not finished: each takes
#: memory, too.
HANDSHAKES_MAX: Final = 128
#: How long a listening socket pauses when the process has no file descriptor left (s).
REST_S: Final = 0.1
#: The part of an answer that the system buffers for a client that does not read it, about (bytes).
UNREAD_BYTES_MAX: Final = 256 << 10
#: The longest head of a request (bytes).
HEAD_BYTES_MAX: Final = 32 << 10


class RestServer:
    """Listening sockets with their application; it leaves signals to the process.

    Args:
        app: what answers.
        listeners: closed in the end.
        tls: makes it HTTPS.
    """

    def __init__(
        self, app: ASGIApp, listeners: list[socket.socket], tls: ssl.SSLContext | None = None
    ) -> None:
        # uvicorn warns about broken requests, which strangers can send: those warnings must not
        # fill our log.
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
            # The headers by which proxies describe their clients are ignored.
            proxy_headers=False,
            timeout_graceful_shutdown=GRACE_S,
            h11_max_incomplete_event_size=HEAD_BYTES_MAX,
        )
        self._server = _Server(config, tls)
        self._listeners = listeners

    def start(self) -> asyncio.Task[None]:
        """Begin to serve; the task ends when the server has been closed, or broke."""
        self._task = asyncio.ensure_future(self._server.serve(sockets=self._listeners))
        return self._task

    async def close(self) -> None:
        """Stop accepting, let running requests end, and wait for all that."""
        self._server.should_exit = True
        await self._task
        for listener in self._listeners:
            listener.close()


class _Server(uvicorn.Server):
    def __init__(self, config: uvicorn.Config, tls: ssl.SSLContext | None) -> None:
        super().__init__(config)
        self._tls = tls

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """As uvicorn's own, but for who accepts connections."""
        assert sockets is not None
        await self.lifespan.startup()
        acceptors = [_Acceptor(one, self._protocol, self._tls) for one in sockets]
        self.servers = cast("list[asyncio.Server]", acceptors)
        self.started = True

    def _protocol(self) -> TimeoutProtocol:
        return TimeoutProtocol(self.config, self.server_state, self.lifespan.state)

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave them alone."""
        yield


class _Acceptor:
    """Accepts connections, in the place of asyncio's server: that one lets any number of clients
    begin with TLS, and writes a traceback for each that it has no descriptor for.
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
        """See asyncio.Server."""
        self._loop.remove_reader(self._listener)
        self._listener.close()
        for opening in self._opening:
            opening.cancel()

    async def wait_closed(self) -> None:
        """See asyncio.Server."""
        if self._opening:
            await asyncio.wait(self._opening)

    def _listen(self) -> None:
        if self._listener.fileno() >= 0:  # the listener may have been closed during the pause
            self._loop.add_reader(self._listener, self._accept)

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except BlockingIOError:
            return
        except OSError:
            self._loop.remove_reader(self._listener)
            self._loop.call_later(REST_S, self._listen)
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
        with contextlib.suppress(OSError):  # the peer speaks no TLS, is too slow, or has gone
            await self._loop.connect_accepted_socket(
                self._make_protocol,
                connection,
                ssl=self._tls,
                ssl_handshake_timeout=HEAD_TIMEOUT_S if self._tls else None,
            )


class TimeoutProtocol(H11Protocol):
    """A connection, closed when its client takes too long: with a head, a body, or reading."""

    _deadline: asyncio.TimerHandle | None = None
    _opened_s: float
    _unread: int = 0
    _has_read: bool = False

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """See asyncio.Protocol."""
        super().connection_made(transport)
        self.app_state = {**self.app_state, CONNECTION: transport.get_extra_info("socket")}
        self._opened_s = self.loop.time()
        if len(self.connections) > CONNECTIONS_MAX:
            self._make_room()
        self._watch()

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        super().data_received(data)
        self._watch()

    def resume_writing(self) -> None:
        """See asyncio.Protocol."""
        super().resume_writing()
        self._has_read = True

    def on_response_complete(self) -> None:
        """See H11Protocol."""
        super().on_response_complete()
        self._watch()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.Protocol."""
        self._disarm()
        super().connection_lost(exc)

    def _is_answering(self) -> bool:
        return self.cycle is not None and not self.cycle.response_complete

    def _watch(self) -> None:
        """Set the time that what comes next may take."""
        if not self._is_answering():
            # One deadline holds for a whole head, or for the rest of a body that nobody wants: it
            # is not extended with each byte.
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
        # The client reads the answer, if only slowly.
        reads = self._has_read or 0 < unread != self._unread
        computes = self._is_answering() and not self.cycle.more_body and not unread
        if reads or computes:
            self._arm(HEAD_TIMEOUT_S)
        else:
            self.transport.abort()

    def _unread_bytes(self) -> int:
        return self.transport.get_write_buffer_size()

    def _make_room(self) -> None:
        others = cast("set[TimeoutProtocol]", self.connections)
        waiting = [
            other
            for other in others
            if other is not self and (other._unread_bytes() or not other._is_answering())
        ]
        victim = min(waiting, key=lambda one: one._opened_s, default=self)
        self.connections.discard(victim)
        victim.transport.abort()
