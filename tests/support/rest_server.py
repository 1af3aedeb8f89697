"""A fake JobManager REST server for testing REST clients."""

from __future__ import annotations

import json
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socket import AF_UNIX
from typing import Any

from flowyarn.system.run_directory import socket_path
from flowyarn.version import __version__


class FakeCluster:
    """A real HTTP server that returns preset responses and records the requests.

    Like a cluster owned by the current user, it listens on both a TCP port and the corresponding
    Unix socket.
    """

    def __init__(self) -> None:
        self.answers: dict[tuple[str, str], Any] = {}
        self.answers["GET", "/v1/config"] = 200, {"flink-version": __version__}
        self.requests: list[tuple[str, str, dict[str, str], bytes]] = []
        cluster = self

        class Handler(BaseHTTPRequestHandler):
            def _answer(self) -> None:
                length = int(self.headers.get("Content-Length") or 0)
                body = self.rfile.read(length)
                cluster.requests.append((self.command, self.path, dict(self.headers), body))
                answer = cluster.answers.get((self.command, self.path), (404, {"errors": ["no"]}))
                if isinstance(answer, list):
                    answer = answer.pop(0) if len(answer) > 1 else answer[0]
                if callable(answer):
                    answer = answer(body)
                status, content, *headers = answer
                data = content if isinstance(content, bytes) else json.dumps(content).encode()
                self.send_response(status)
                for name, value in (headers[0] if headers else {}).items():
                    self.send_header(name, value)
                self.send_header("Content-Length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            do_GET = do_POST = do_PATCH = _answer

            def log_message(self, *args: Any) -> None:
                pass

        at_port = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        port = at_port.server_address[1]
        self.address = f"127.0.0.1:{port}"
        self.socket_path = socket_path("rest", port)
        self.socket_path.unlink(missing_ok=True)
        self._servers = [at_port, _AtSocket(str(self.socket_path), Handler)]
        self._threads = [
            threading.Thread(target=server.serve_forever, args=(0.01,)) for server in self._servers
        ]
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        for server in self._servers:
            server.shutdown()
            server.server_close()
        for thread in self._threads:
            thread.join()
        self.socket_path.unlink()


class _AtSocket(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    address_family = AF_UNIX
    daemon_threads = True


@contextmanager
def running_job_manager() -> Iterator[int]:
    """Start a process that looks like a JobManager, and yield its PID."""
    command = [sys.executable, "-c", "import sys; sys.stdin.read()"]
    child = subprocess.Popen(
        [*command, "flowyarn_engine.entrypoint.job_manager"], stdin=subprocess.PIPE
    )
    # The command line of a new process is briefly empty.
    while not Path(f"/proc/{child.pid}/cmdline").read_bytes():
        pass
    yield child.pid
    assert child.stdin is not None
    child.stdin.close()
    child.wait()
