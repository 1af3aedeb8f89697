"""Reading log files from a fake Hadoop NodeManager, including growing files and errors.

tests/e2e/test_logs.py uses a real NodeManager. This module covers the cases that cannot be
triggered there.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest
from ports import free_port

from flowyarn.deployment.yarn.logs.node_manager import ContainerUnknownError, NodeManager
from flowyarn.errors import AuthenticationError, ClusterUnreachableError

pytestmark = pytest.mark.integration

CONTAINER = "container_1795475686483_0042_01_000002"
LOGS = f"/ws/v1/node/containers/{CONTAINER}/logs"


class Node:
    """A fake NodeManager web server that serves one log file of one container."""

    def __init__(self) -> None:
        self.data = b""
        #: Called before each response.
        self.before: Callable[[], None] = lambda: None
        self.status, self.text = 200, ""
        self.break_off = False
        self.queries: list[dict[str, list[str]]] = []
        node = self

        class Handler(BaseHTTPRequestHandler):
            def log_message(self, *_: object) -> None: ...

            def do_GET(self) -> None:
                url = urlsplit(self.path)
                node.before()
                body = node.answer(url.path, parse_qs(url.query))
                self.send_response(node.status)
                self.send_header("Content-Length", str(len(body) + node.break_off))
                self.end_headers()
                self.wfile.write(body)

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.manager = NodeManager(f"http://127.0.0.1:{self.server.server_port}", "anna")

    def answer(self, path: str, query: dict[str, list[str]]) -> bytes:
        self.queries.append(query)
        if self.status != 200:
            return self.text.encode()
        if path == LOGS:
            info = {
                "fileName": "a.log",
                "fileSize": str(len(self.data)),
                "lastModifiedTime": "Mon Nov 23 23:30:42 +0100 2026",
            }
            listing = {"containerLogInfo": [info], "logAggregationType": "LOCAL"}
            return json.dumps({"containerLogsInfo": listing}).encode()
        assert path == f"{LOGS}/a.log"
        size = int(query["size"][0]) if "size" in query else len(self.data)
        part = self.data[size:] if size < 0 else self.data[:size]
        if not part:
            return b""
        if self.break_off:
            part = part[: len(part) // 2]
        head = f"Container: {CONTAINER} on n\nLogType:a.log\nLogLength:{len(self.data)}\n"
        tail = b"" if self.break_off else b"\nEnd of LogType:a.log. And more.\n"
        return head.encode() + b"LogContents:\n" + part + tail


@pytest.fixture
def node() -> Iterator[Node]:
    node = Node()
    yield node
    node.server.shutdown()
    node.server.server_close()


def read(node: Node, offset: int) -> bytes:
    (file,) = node.manager.files(CONTAINER)
    return b"".join(node.manager.read(CONTAINER, "a.log", offset, file.size))


@pytest.mark.parametrize("offset", [0, 1, 7, 99_999, 100_000])
def test_read_returns_data_from_offset_to_end(node: Node, offset: int) -> None:
    node.data = bytes(range(250)) * 400
    assert read(node, offset) == node.data[offset:]


def test_reading_near_the_end_of_a_large_log_downloads_only_its_tail(node: Node) -> None:
    node.data = b"x" * 10_000_000
    assert len(read(node, 9_999_000)) == 1000
    (size,) = node.queries[-1]["size"]
    assert 1000 <= -int(size) < 100_000


@pytest.mark.parametrize("growth", [1, 10_000, 1_000_000])
def test_no_bytes_are_skipped_when_the_log_grows_while_it_is_read(node: Node, growth: int) -> None:
    node.data = b"0123456789" * 100

    def grow() -> None:
        if len(node.queries) == 1:  # between the file listing and the read
            node.data += b"abc" * growth

    node.before = grow
    assert read(node, 995) == b"56789" + b"abc" * growth


def test_read_of_empty_file_returns_no_data(node: Node) -> None:
    assert read(node, 0) == b""


def test_log_modification_times_are_parsed_in_the_time_zone_of_the_node(node: Node) -> None:
    (file,) = node.manager.files(CONTAINER)
    assert (file.modified, file.utc_offset) == (1795473042.0, 3600)


def test_request_includes_user_name(node: Node) -> None:
    node.manager.files(CONTAINER)
    assert node.queries[-1]["user.name"] == ["anna"]


@pytest.mark.parametrize(
    ("status", "text", "kind", "message"),
    [
        (
            404,
            "java.lang.Exception: Cannot find this log on the local disk.",
            None,
            "not found",
        ),
        (503, '{"RemoteException": {"message": "Unknown container."}}', None, "not found"),
        (403, "User [anna] is not authorized", AuthenticationError, "does not allow anna to read"),
        (401, "Authentication required", AuthenticationError, "does not allow anna to read"),
    ],
)
def test_http_errors_map_to_exceptions(
    node: Node, status: int, text: str, kind: type[Exception] | None, message: str
) -> None:
    node.status, node.text = status, text
    with pytest.raises(kind or ContainerUnknownError, match=message):
        node.manager.files(CONTAINER)


def test_truncated_response_yields_partial_data_then_raises(node: Node) -> None:
    node.data = b"line\n" * 100_000
    node.break_off = True
    chunks = []
    with pytest.raises(ClusterUnreachableError, match="is not responding"):
        for data in node.manager.read(CONTAINER, "a.log", 0, len(node.data)):
            chunks.append(data)
    assert node.data.startswith(b"".join(chunks))


def test_connecting_to_a_closed_port_raises_cluster_unreachable_error() -> None:
    with pytest.raises(ClusterUnreachableError, match="is not responding") as caught:
        NodeManager(f"http://127.0.0.1:{free_port()}", "anna").files(CONTAINER)
    assert "refused" in (caught.value.detail or "")
