import pickle
import socket
import struct
import threading

import pytest
from deadline import DEADLINE_S

from flowyarn.datastream import socket_source
from flowyarn.datastream.socket_source import SocketTextStreamFunction
from flowyarn.errors import InputError


class Context:
    def __init__(self, count=1 << 30, function=None):
        self.rows = []
        self.enough = threading.Event()
        self.count = count

    def collect_all(self, rows):
        self.rows += rows
        if len(self.rows) >= self.count:
            self.enough.set()


@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


def run(function, ctx):
    function.open(None)
    function.run(ctx)
    return ctx.rows


def serve(server, *connections):
    def work():
        for pieces in connections:
            connection, _ = server.accept()
            with connection:
                for piece in pieces:
                    connection.sendall(piece)

    thread = threading.Thread(target=work)
    thread.start()
    return thread


def test_source_reassembles_fragmented_lines(server):
    text = "eins\r\nzwei ü\n\nlast".encode()
    thread = serve(server, [text[i : i + 1] for i in range(len(text))])
    function = SocketTextStreamFunction("127.0.0.1", server.getsockname()[1])
    function = pickle.loads(pickle.dumps(function))
    assert run(function, Context()) == ["eins", "zwei ü", "", "last"]
    thread.join()


def test_source_splits_on_custom_delimiter(server):
    thread = serve(server, [b"a||b|", b"|c"])
    function = SocketTextStreamFunction("127.0.0.1", server.getsockname()[1], "||")
    assert run(function, Context()) == ["a", "b", "c"]
    thread.join()


def test_source_reconnects_after_server_closes_connection(server, monkeypatch):
    monkeypatch.setattr(socket_source, "RETRY_S", 0.001)
    thread = serve(server, [b"a\n"], [b"b\n"])
    function = SocketTextStreamFunction("127.0.0.1", server.getsockname()[1], "\n", -1)
    ctx = Context(count=2)
    runner = threading.Thread(target=run, args=(function, ctx))
    runner.start()
    assert ctx.enough.wait(DEADLINE_S)
    function.cancel()
    server.close()
    runner.join(DEADLINE_S)
    thread.join(DEADLINE_S)
    assert not runner.is_alive()
    assert ctx.rows == ["a", "b"]


def test_connection_reset_raises_input_error(server):
    ctx = Context(count=1)

    def serve():
        connection, _ = server.accept()
        connection.sendall(b"a\nhalf")
        assert ctx.enough.wait(DEADLINE_S)
        # With a linger time of 0, closing the socket resets the connection.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.close()

    thread = threading.Thread(target=serve)
    thread.start()
    port = server.getsockname()[1]
    with pytest.raises(InputError, match=f"lost the connection to 127.0.0.1:{port}: "):
        run(SocketTextStreamFunction("127.0.0.1", port), ctx)
    assert ctx.rows == ["a"]
    thread.join()


def test_refused_connection_raises_input_error(server, monkeypatch):
    monkeypatch.setattr(socket_source, "RETRY_S", 0.001)
    port = server.getsockname()[1]
    server.close()
    with pytest.raises(InputError, match=f"cannot connect to 127.0.0.1:{port}"):
        run(SocketTextStreamFunction("127.0.0.1", port, max_retries=2), Context())


@pytest.mark.parametrize("arguments", [("h", 0), ("h", 1, ""), ("h", 1, "\n", -2)])
def test_socket_source_rejects_invalid_constructor_arguments(arguments):
    with pytest.raises(ValueError):
        SocketTextStreamFunction(*arguments)
