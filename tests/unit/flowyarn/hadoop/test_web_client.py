"""Cookies and redirects in the client for Hadoop's web servers."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from deadline import DEADLINE_S

from flowyarn.hadoop.web_client import HadoopWebClient


class Handler(BaseHTTPRequestHandler):
    """Echoes the request's cookies. `/set?COOKIE` sets a cookie, and `/to?URL` redirects."""

    def do_GET(self) -> None:
        action, _, argument = self.path.partition("?")
        self.send_response(307 if action == "/to" else 200)
        if argument:
            self.send_header("Location" if action == "/to" else "Set-Cookie", argument)
        self.end_headers()
        self.wfile.write(self.headers.get("Cookie", "").encode())

    do_PUT = do_GET

    def log_message(self, *args: object) -> None:
        pass


def serve() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


first = pytest.fixture(serve, name="first")
second = pytest.fixture(serve, name="second")


def send(client: HadoopWebClient, url: str, method: str = "GET") -> tuple[int, bytes]:
    with client.request(method, url, DEADLINE_S) as response:
        return response.status, response.read()


def test_cookies_accumulate_by_name(first: str) -> None:
    client = HadoopWebClient()
    for cookie in ("auth=old;Path=/", "session=1", "auth=new;HttpOnly"):
        send(client, f"{first}/set?{cookie}")
    assert send(client, first) == (200, b"auth=new; session=1")


def test_get_follows_redirect_without_sending_cookies_to_the_other_server(
    first: str, second: str
) -> None:
    client = HadoopWebClient()
    send(client, f"{first}/set?auth=secret")
    assert send(client, f"{first}/to?{second}/") == (200, b"")
    assert send(client, f"{first}/to?{second}/", "PUT")[0] == 307
