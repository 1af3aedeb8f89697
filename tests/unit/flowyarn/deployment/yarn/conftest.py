import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration


class Yarn:
    """A fake ResourceManager REST server.

    `answers` maps a path below `/ws/v1/cluster` to a JSON value, raw bytes or an HTTP status code.
    For a status code, `bodies` can replace YARN's error body to simulate an error that does not
    originate in YARN. `failures` lists the statuses and bodies of the next responses, for any path.
    """

    def __init__(self) -> None:
        self.answers: dict[str, Any] = {}
        self.bodies: dict[str, bytes | None] = {}
        self.failures: list[tuple[int, bytes]] = []
        self.requests: list[tuple[str, str, bytes]] = []
        yarn = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                length = int(self.headers.get("Content-Length") or 0)
                yarn.requests.append((self.command, self.path, self.rfile.read(length)))
                path = self.path.removeprefix("/ws/v1/cluster")
                answer = yarn.answers.get(path.partition("?")[0])
                status = 404 if answer is None else 200
                if isinstance(answer, int):
                    refusal = {"RemoteException": {"message": "no"}}
                    status, answer = answer, yarn.bodies.get(path) or refusal
                if yarn.failures:
                    status, answer = yarn.failures.pop(0)
                data = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
                self.send_response(status)
                kind = "text/html" if answer == "standby" else "application/json"
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            do_PUT = do_POST = do_GET

            def log_message(self, *args: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self._server.server_address[1]}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


@pytest.fixture
def yarn() -> Iterator[Yarn]:
    server = Yarn()
    yield server
    server.close()


@pytest.fixture
def hadoop(yarn: Yarn, tmp_path: Path) -> HadoopConfiguration:
    """Return a Hadoop configuration whose default file system is a local directory."""
    values = {
        "fs.defaultFS": f"local://{tmp_path}",
        "yarn.resourcemanager.webapp.address": yarn.address,
    }
    return HadoopConfiguration(tmp_path, values, "me")
