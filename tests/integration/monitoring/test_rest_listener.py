"""The REST server with hostile clients: partial requests, stalled bodies, connection floods."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from processes import await_condition
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import Receive, Scope, Send

from flowyarn_engine.rest import listener
from flowyarn_engine.rest.listener import RestServer
from flowyarn_engine.rpc.certificates import issue_certificates

pytestmark = [pytest.mark.integration, pytest.mark.slow]

LARGE = b"x" * (32 << 20)


async def echo(scope: Scope, receive: Receive, send: Send) -> None:
    """Serve the body length at /read, 12 KiB at /page, 32 MiB at /large, and "hello" elsewhere.

    The response at /stream does not end until the connection is closed.
    """
    if scope["path"] == "/stream":
        await send({"type": "http.response.start", "status": 200})
        while (await receive())["type"] != "http.disconnect":
            pass
        return
    answer: Response = PlainTextResponse("hello")
    if scope["path"] == "/read":
        answer = PlainTextResponse(str(len(await Request(scope, receive).body())))
    if scope["path"] == "/page":
        answer = PlainTextResponse(LARGE[: 12 << 10])
    if scope["path"] == "/large":
        answer = PlainTextResponse(LARGE)
    await answer(scope, receive, send)


class ManualLoop(asyncio.SelectorEventLoop):
    """An event loop whose timeouts expire only if the test advances its clock."""

    _now_s = 0.0

    def time(self) -> float:
        self._now_s += 1e-9  # the server orders its connections by their age
        return self._now_s

    def advance(self, seconds: float) -> None:
        """Let the server process the data that has arrived, and then advance the clock."""

        async def step() -> None:
            for _ in range(20):  # a new connection needs several iterations until it is read
                await asyncio.sleep(0)
            self._now_s += seconds

        asyncio.run_coroutine_threadsafe(step(), self).result(DEADLINE_S)

    def advance_until_closed(self, *connections: socket.socket) -> None:
        await_condition(lambda: self.advance(0.1) or not any(map(_is_open, connections)))


@pytest.fixture
def loop() -> Iterator[ManualLoop]:
    with contextlib.closing(ManualLoop()) as loop:
        yield loop


@pytest.fixture
def port(monkeypatch: pytest.MonkeyPatch, loop: ManualLoop) -> Iterator[int]:
    """The port of a server with short timeouts and a low connection limit."""
    with running(monkeypatch, loop) as port:
        yield port


@contextlib.contextmanager
def running(
    monkeypatch: pytest.MonkeyPatch, loop: ManualLoop, tls: ssl.SSLContext | None = None
) -> Iterator[int]:
    monkeypatch.setattr(listener, "HEAD_TIMEOUT_S", 0.5)
    monkeypatch.setattr(listener, "BODY_TIMEOUT_S", 0.5)
    monkeypatch.setattr(listener, "CONNECTIONS_MAX", 8)
    listening = socket.create_server(("127.0.0.1", 0))
    port: int = listening.getsockname()[1]
    server = RestServer(echo, [listening], tls)

    async def start() -> None:
        server.start()

    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    asyncio.run_coroutine_threadsafe(start(), loop).result(DEADLINE_S)
    yield port
    closing = asyncio.run_coroutine_threadsafe(server.close(), loop)
    await_condition(lambda: loop.advance(0.1) or closing.done())
    closing.result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()


def connect(port: int, sent: bytes = b"") -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), timeout=DEADLINE_S)
    connection.sendall(sent)
    return connection


def rest_of(connection: socket.socket) -> bytes:
    """Read and return all data until the peer closes the connection."""
    received = b""
    try:
        while data := connection.recv(1 << 20):
            received += data
    except ConnectionResetError:
        pass
    return received


def ask(port: int, path: str = "/") -> bytes:
    with connect(
        port, f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode()
    ) as c:
        return rest_of(c)


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"GET / HTTP/1.1\r\nHost: x\r\n",
        b"POST /read HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf",
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\nGET / HTTP/1.1\r\n",
    ],
)
def test_server_closes_connection_on_incomplete_request(
    port: int, sent: bytes, loop: ManualLoop
) -> None:
    with connect(port, sent) as connection:
        loop.advance_until_closed(connection)
        assert rest_of(connection).count(b"hello") == sent.count(b"\r\n\r\nGET")


def test_trickled_headers_do_not_keep_connection_open(port: int, loop: ManualLoop) -> None:
    with connect(port, b"GET / HTTP/1.1\r\n") as connection:
        deadline = time.monotonic() + DEADLINE_S
        with pytest.raises(OSError):
            while True:
                connection.sendall(b"X-Slow: 1\r\n")
                assert time.monotonic() < deadline
                loop.advance(0.1)


def test_server_does_not_wait_for_unneeded_request_body(port: int, loop: ManualLoop) -> None:
    head = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n"
    with connect(port, head) as connection:
        assert connection.recv(1000).startswith(b"HTTP/1.1 200")
        deadline = time.monotonic() + DEADLINE_S
        with pytest.raises(OSError):
            while True:
                connection.sendall(b"x")
                assert time.monotonic() < deadline
                loop.advance(0.1)


def test_server_reads_slow_request_body(port: int, loop: ManualLoop) -> None:
    head = b"POST /read HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 10\r\n\r\n"
    with connect(port, head) as connection:
        for _ in range(10):
            loop.advance(0.1)  # the total exceeds the timeout, but no single pause does
            connection.sendall(b"x")
        assert rest_of(connection).endswith(b"\r\n\r\n10")


def test_stalled_connections_do_not_block_other_clients(port: int) -> None:
    connections = [connect(port, b"GET") for _ in range(50)]
    try:
        assert ask(port).endswith(b"hello")
    finally:
        for connection in connections:
            connection.close()


def test_server_disconnects_client_that_does_not_read_response(port: int, loop: ManualLoop) -> None:
    with connect(port, b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n") as connection:
        # The response does not fit into the socket buffers.
        loop.advance_until_closed(connection)
        assert len(rest_of(connection)) < len(LARGE)


def test_pipelining_clients_that_never_read_do_not_block_other_clients(
    port: int, loop: ManualLoop
) -> None:
    """Each response is small, but is queued until the previous responses are read."""
    many = b"GET /page HTTP/1.1\r\nHost: x\r\n\r\n" * 400
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.socket()) for _ in range(8)]
        for connection in connections:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            connection.connect(("127.0.0.1", port))
            connection.sendall(many)
        assert ask(port).endswith(b"hello")
        loop.advance_until_closed(*connections)


def test_pipelining_clients_that_are_being_answered_do_not_block_other_clients(port: int) -> None:
    requests = b"GET /stream HTTP/1.1\r\nHost: x\r\n\r\n" * 2
    with contextlib.ExitStack() as stack:
        for _ in range(8):
            connection = stack.enter_context(connect(port, requests))
            assert connection.recv(1000).startswith(b"HTTP/1.1 200")
        assert ask(port).endswith(b"hello")


def _is_open(connection: socket.socket) -> bool:
    """Return whether the server's end of the connection is open, regardless of unread data."""
    with Path("/proc/net/tcp").open() as table:
        port = f":{connection.getsockname()[1]:04X}"
        return any(line.split()[2].endswith(port) and line.split()[3] == "01" for line in table)


def test_slow_reader_receives_complete_response(port: int, loop: ManualLoop) -> None:
    request = b"GET /large HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    with connect(port, request) as connection:
        received = 0
        while data := connection.recv(1 << 20):
            received += len(data)
            loop.advance(0.05)
        assert received > len(LARGE)


@pytest.mark.parametrize(
    "sent",
    [b"\x16\x03\x01\x02\x00\x01\x00", b"PRI * HTTP/2.0\r\n\r\n", b"\0" * 1000, b"A" * 200_000],
)
def test_malformed_input_does_not_affect_other_clients(
    port: int, sent: bytes, loop: ManualLoop
) -> None:
    with connect(port) as connection:
        try:
            connection.sendall(sent)
        except OSError:
            pass
        loop.advance_until_closed(connection)
    assert ask(port).endswith(b"hello")


def test_stalled_tls_handshakes_do_not_block_other_clients(
    monkeypatch: pytest.MonkeyPatch, loop: ManualLoop
) -> None:
    """Each handshake uses a file descriptor and a buffer, so the oldest handshake is evicted."""
    monkeypatch.setattr(listener, "HANDSHAKES_MAX", 4)
    secret = b"s" * 32
    with running(monkeypatch, loop, issue_certificates(secret).server_context()) as port:
        silent = [connect(port) for _ in range(20)]
        assert [rest_of(connection) for connection in silent[:16]] == [b""] * 16
        context = issue_certificates(secret).client_context()
        with context.wrap_socket(connect(port), server_hostname="flowyarn") as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            assert b"hello" in rest_of(connection)
        for connection in silent:
            connection.close()
