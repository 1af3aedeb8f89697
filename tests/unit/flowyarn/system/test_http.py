"""The HTTP client against servers that misbehave."""

from __future__ import annotations

import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from deadline import DEADLINE_S

from flowyarn.system.http import HttpClient, InvalidResponseError

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"


@contextmanager
def server(
    handle: Callable[[socket.socket], object], tls: ssl.SSLContext | None = None
) -> Iterator[str]:
    """Yield the URL of a server that accepts one connection and reads one request."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(DEADLINE_S)

        def serve() -> None:
            connection = listener.accept()[0]
            if tls:
                try:
                    connection = tls.wrap_socket(connection, server_side=True)
                except OSError:  # the client has rejected the certificate
                    return
            with connection:
                connection.recv(65536)
                handle(connection)

        thread = threading.Thread(target=serve)
        thread.start()
        yield f"{'https' if tls else 'http'}://127.0.0.1:{listener.getsockname()[1]}"
        thread.join()


def get(client: HttpClient) -> bytes:
    with client.request("GET", "/") as response:
        return response.read()


@pytest.mark.parametrize(
    ("reply", "error"),
    [
        (b"SSH-2.0-OpenSSH\r\n", InvalidResponseError),
        (OK[:-1], InvalidResponseError),
        (b"", ConnectionResetError),
    ],
)
def test_invalid_response_raises_os_error(reply: bytes, error: type[OSError]) -> None:
    with (
        server(lambda peer: peer.sendall(reply)) as url,
        HttpClient(url, DEADLINE_S) as client,
        pytest.raises(error),
    ):
        get(client)


def test_closed_port_raises_connection_refused() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        client = HttpClient(f"http://127.0.0.1:{unused.getsockname()[1]}", DEADLINE_S)
        with pytest.raises(ConnectionRefusedError):
            get(client)
        with pytest.raises(ConnectionRefusedError):
            client.probe()


def test_silent_server_raises_timeout() -> None:
    with (
        server(lambda peer: peer.recv(1)) as url,
        HttpClient(url, 0.2) as client,
        pytest.raises(TimeoutError),
    ):
        get(client)


def test_keep_alive_reuses_the_connection() -> None:
    def reply_twice(peer: socket.socket) -> None:
        peer.sendall(OK)
        peer.recv(65536)
        peer.sendall(OK)

    with server(reply_twice) as url, HttpClient(url, DEADLINE_S, keep_alive=True) as client:
        assert [get(client), get(client)] == [b"hi", b"hi"]


def test_abort_fails_the_request_in_progress() -> None:
    def abort(peer: socket.socket) -> None:
        client.abort()
        peer.recv(1)

    with (
        server(abort) as url,
        HttpClient(url, DEADLINE_S) as client,
        pytest.raises(ConnectionError),
    ):
        get(client)


def test_proxy_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_proxy", "")
    with server(lambda peer: peer.sendall(OK)) as url, HttpClient(url, DEADLINE_S) as client:
        assert get(client) == b"hi"


@pytest.mark.skipif(
    "-CAkey" not in subprocess.getoutput("openssl req -help"), reason="needs OpenSSL 3"
)
@pytest.mark.parametrize(
    ("trusted", "address", "problem"),
    [
        ("ca", "127.0.0.1", None),
        ("other", "127.0.0.1", "unable to get local issuer"),
        ("ca", "127.0.0.2", "IP address mismatch"),
    ],
)
def test_server_is_verified_with_ca_that_lacks_key_usage(
    trusted: str, address: str, problem: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def issue(name: str, *options: str) -> None:
        command = "openssl req -x509 -config /dev/null -nodes -newkey ed25519"
        command += f" -subj /CN={name} -keyout {name}.key -out {name}.pem"
        subprocess.run([*command.split(), *options], cwd=tmp_path, check=True, capture_output=True)

    for name in ("ca", "other"):
        issue(name, "-addext", "basicConstraints=critical,CA:true")
    issue("server", "-CA", "ca.pem", "-CAkey", "ca.key", "-addext", f"subjectAltName=IP:{address}")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / f"{trusted}.pem"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    with server(lambda connection: connection.sendall(OK), context) as url:
        client = HttpClient(url, DEADLINE_S)
        if problem is None:
            assert get(client) == b"hi"
        else:
            with pytest.raises(ssl.SSLCertVerificationError, match=problem):
                get(client)
