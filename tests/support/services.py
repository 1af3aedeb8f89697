"""Real servers for tests, each started by `scripts/services` in its own directory."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, Self
from uuid import uuid4

import psutil
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition
from run_directory import scratch_directory
from startup import start_server

SERVICES = Path(__file__).parents[2] / "scripts" / "services"


@contextmanager
def service_directory() -> Iterator[Path]:
    """Create a directory for servers, and remove it when the `with` block exits.

    Servers started by root run under their own accounts, which cannot access `tmp_path` or
    `TMPDIR`.
    """
    directory = scratch_directory()
    directory.chmod(0o711)
    try:
        yield directory
    finally:
        shutil.rmtree(directory)


class Service:
    """A server managed by `scripts/services`.

    Args:
        name: The server's name in `scripts/services`.
        directory: The parent of the server's directory. See `service_directory`.

    Attributes:
        port: The first of the server's ports.
    """

    def __init__(self, name: str, directory: Path) -> None:
        self.port = free_port(count=3)
        self.directory = directory / name
        self._name = name
        self._has_started = False
        self._environ = {
            **os.environ,
            "FLOW_SERVICES_DIR": str(directory),
            "FLOW_SERVICES_PORT": str(self.port),
        }

    @classmethod
    @contextmanager
    def running(cls, name: str, *flags: str) -> Iterator[Self]:
        """Run a new server in a new directory for the duration of a `with` block."""
        with service_directory() as directory:
            server = cls(name, directory)
            server.start(*flags)
            try:
                yield server
            finally:
                server.stop()

    def start(self, *flags: str, **settings: str) -> str:
        """Start the server and return the standard output of the script.

        Args:
            flags: Flags for `scripts/services start`.
            settings: Environment variables for this command only.
        """
        if self._has_started:  # a restart is part of the test, so it is not retried
            return self._run("start", *flags, **settings).stdout
        result = start_server(self._name, lambda: self._script("start", *flags, **settings))
        self._has_started = True
        return result.stdout

    def stop(self) -> None:
        self._run("stop")

    def kill(self) -> None:
        """Kill the server with SIGKILL to simulate a crash, and wait for it to exit."""
        self.signal(signal.SIGKILL)
        await_condition(lambda: not _cmdline(self._started))

    def signal(self, number: signal.Signals) -> None:
        """Send the server a signal."""
        pid_file = self.directory / "data" / "server.pid"  # exists if a launcher started the server
        os.kill(int(pid_file.read_text()) if pid_file.exists() else self._started, number)

    @property
    def hosts(self) -> set[str]:
        """The IP addresses on which the server listens."""
        sockets = psutil.Process(self._started).net_connections()
        return {address.laddr.ip for address in sockets if address.status == psutil.CONN_LISTEN}

    @cached_property
    def password(self) -> str:
        """The password of the user `flow`, available once the server has started."""
        return self._run("env").stdout.strip().partition("=")[2]

    @property
    def _started(self) -> int:
        return int((self.directory / "pid").read_text())

    def _script(self, action: str, *flags: str, **settings: str) -> CompletedProcess[str]:
        command = [str(SERVICES), action, self._name, *flags]
        # In its own session, the server does not receive Ctrl-C before its fixture stops it.
        return subprocess.run(
            command,
            env=self._environ | settings,
            capture_output=True,
            text=True,
            start_new_session=True,
        )

    def _run(self, action: str, *flags: str, **settings: str) -> CompletedProcess[str]:
        done = self._script(action, *flags, **settings)
        assert done.returncode == 0, done.stdout + done.stderr
        assert "is not running" not in done.stdout, f"{self._name} has exited or was not found"
        return done


def _cmdline(pid: int) -> bytes:
    """Return the command line of a process, or empty bytes if it has exited or is a zombie."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""


class SearchServer(Service):
    """An Elasticsearch or OpenSearch server."""

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request and return the parsed JSON response."""
        request = urllib.request.Request(
            f"http://{self.address}/{path}",
            None if body is None else json.dumps(body).encode(),
            {"Content-Type": "application/json"},
            method=method,
        )
        try:
            with urllib.request.urlopen(request, timeout=DEADLINE_S) as answer:
                return json.loads(answer.read())
        except urllib.error.HTTPError as error:
            with error:
                raise AssertionError(f"{method} {path}: {error.read().decode()}") from error

    def new_index(self, **types: str) -> str:
        """Create an empty index with the given field types and return its name."""
        name = f"t{uuid4().hex[:12]}"
        properties = {field: {"type": kind} for field, kind in types.items()}
        shards = {"number_of_shards": 1, "number_of_replicas": 0}
        self.ask("PUT", name, {"settings": shards, "mappings": {"properties": properties}})
        return name

    def documents(self, index: str) -> dict[str, Any]:
        """Return the documents of an index by ID. The index must have at most 10,000."""
        self.ask("POST", f"{index}/_refresh")
        hits = self.ask("GET", f"{index}/_search?size=10000&track_total_hits=true")["hits"]
        assert hits["total"]["value"] == len(hits["hits"]), "too many documents to read"
        return {hit["_id"]: hit["_source"] for hit in hits["hits"]}
