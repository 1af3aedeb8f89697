"""A simulated attacker who has a local account and knows every port, but no cluster secret.

`as_other_user` calls a function as that user in a forked process. The attacker's requests are
built byte by byte, because flowyarn's own clients would be too well behaved.
"""

from __future__ import annotations

import gc
import os
import pickle
import socket
import ssl
import struct
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

import pytest
from deadline import DEADLINE_S

from flowyarn_engine.network.handshake import DATA_PROTOCOL

#: The UID of the `nobody` account.
UID = 65534
#: The time that each attempt waits for a response.
RETRY_TIMEOUT_S = 3.0

T = TypeVar("T")


def as_other_user(function: Callable[..., T], *arguments: Any) -> T:
    """Call a function as an unprivileged user and return its result. Requires root."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    read_end, write_end = os.pipe()
    pid = os.fork()
    if pid == 0:
        gc.disable()  # the finalizers of earlier tests' garbage can wait for the parent's threads
        code = 1
        try:
            os.close(read_end)
            os.setgroups([])
            os.setresgid(UID, UID, UID)
            os.setresuid(UID, UID, UID)
            result: Any = function(*arguments)
            code = 0
        except BaseException:  # the test must report any exception
            result = traceback.format_exc()
        finally:
            with os.fdopen(write_end, "wb") as pipe:
                pickle.dump(result, pipe)
            sys.stdout.flush()
            os._exit(code)
    os.close(write_end)
    with os.fdopen(read_end, "rb") as pipe:
        result = pickle.load(pipe)
    _, status = os.waitpid(pid, 0)
    assert status == 0, result
    return result  # type: ignore[no-any-return]


# ------------------------------------------------------------------------------------ over sockets


def say(address: Any, data: bytes, wait_s: float = RETRY_TIMEOUT_S, *, tls: bool = False) -> bytes:
    """Send bytes and return everything received until the peer closes or a read times out.

    Args:
        address: The address of a TCP or Unix socket.
        data: The bytes to send.
        wait_s: The timeout of each socket operation.
        tls: Whether to use TLS, without verifying the server or presenting a client certificate.
    """
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
    received = b""
    plain = socket.socket(family, socket.SOCK_STREAM)
    plain.settimeout(wait_s)
    connection = plain
    try:
        plain.connect(address)
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = context.wrap_socket(plain)
        connection.sendall(data)
        while piece := connection.recv(1 << 16):
            received += piece
    except OSError:
        pass
    finally:
        connection.close()
    return received


def say_each(
    address: Any, pieces: Iterable[bytes], wait_s: float = RETRY_TIMEOUT_S, *, tls: bool = False
) -> list[bytes]:
    """Send each payload on its own connection, concurrently, and return the responses."""
    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(lambda data: say(address, data, wait_s, tls=tls), pieces))


def tls_hello() -> bytes:
    """Return a TLS 1.2 ClientHello."""
    body = b"\x03\x03" + os.urandom(32) + b"\x00" + b"\x00\x02\x13\x01" + b"\x01\x00"
    handshake = b"\x01" + len(body).to_bytes(3, "big") + body
    return b"\x16\x03\x01" + len(handshake).to_bytes(2, "big") + handshake


def http(method: str, path: str, headers: dict[str, str] | None = None, body: bytes = b"") -> bytes:
    """Return an HTTP request with `Connection: close`."""
    lines = {"Host": "localhost", "Connection": "close", "Content-Length": str(len(body))}
    lines.update(headers or {})
    text = f"{method} {path} HTTP/1.1\r\n" + "".join(f"{k}: {v}\r\n" for k, v in lines.items())
    return text.encode() + b"\r\n" + body


def grpc_call(path: str, *messages: bytes, metadata: dict[str, str] | None = None) -> bytes:
    """Return the HTTP/2 frames of a gRPC call, to be sent without waiting for a response."""
    fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost"}
    fields |= {"content-type": "application/grpc", "te": "trailers", **(metadata or {})}
    block = b"".join(_field(name.encode(), value.encode()) for name, value in fields.items())
    data = b"".join(struct.pack(">BI", 0, len(message)) + message for message in messages)
    frames = _frame(4, 0, 0, b"") + _frame(1, 4, 1, block) + _frame(0, 0, 1, data)
    return b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frames


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def _field(name: bytes, value: bytes) -> bytes:
    assert len(name) < 127 and len(value) < 127, "longer fields need a different encoding"
    return b"\x00" + bytes([len(name)]) + name + bytes([len(value)]) + value


def wrong_proof(address: Any) -> bytes:
    """Attempt the data handshake without the secret and return the slot's response."""
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as connection:
        connection.settimeout(RETRY_TIMEOUT_S)
        try:
            connection.connect(address)
            versions = (DATA_PROTOCOL, *sys.version_info[:2])
            connection.sendall(struct.pack("<4sHBB", b"FLWY", *versions) + os.urandom(32))
            received = connection.recv(1 << 16)
            connection.sendall(os.urandom(32) + b"FLWI\x02\x00\x00\x00{}" + os.urandom(100))
            while piece := connection.recv(1 << 16):
                received += piece
        except OSError:
            return b""
    return received


def garbage() -> list[bytes]:
    """Return payloads that no flowyarn server expects."""
    return [
        b"",
        b"\0" * 10_000,
        os.urandom(100_000),
        b"A" * 300_000,
        tls_hello(),
        b"GET / HTTP/1.0\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + os.urandom(5_000),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(0xFF, 0xFF, 0x7FFFFFFF, b"x" * 16_000),
        struct.pack(">I", 0xFFFFFFFF) + b"x" * 5_000,
        b"FLWY" + b"\xff" * 5_000,
        b"FLWN\xff\xff\0\0" + b"x" * 70_000,
    ]


@contextmanager
def idle_connections(address: Any, data: bytes, count: int) -> Iterator[None]:
    """Open up to `count` connections as another user, send `data` on each, and keep them open."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    control, holder_end = socket.socketpair()

    def hold() -> None:
        connections = []
        with suppress(OSError):  # the server may refuse or close connections
            for _ in range(count):
                connections.append(socket.create_connection(address, timeout=RETRY_TIMEOUT_S))
                connections[-1].sendall(data)
        holder_end.sendall(b"r")  # ready
        holder_end.recv(1)

    with control, holder_end, ThreadPoolExecutor(1) as pool:
        holder = pool.submit(as_other_user, hold)
        try:
            control.settimeout(DEADLINE_S)
            control.recv(1)
            yield
        finally:
            control.sendall(b"s")  # stop
        holder.result()
