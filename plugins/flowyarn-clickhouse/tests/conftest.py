"""Fixture that runs a ClickHouse test server in a subprocess."""

from __future__ import annotations

import importlib.util
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest
from ports import free_port

from flowyarn_clickhouse import ClickHouse


class Server(ClickHouse):
    """A ClickHouse client that can run arbitrary statements."""

    def execute(self, statement: str) -> None:
        with self.ask(statement) as answer:
            answer.read()

    def new_table(self, columns: str, engine: str = "MergeTree ORDER BY tuple()") -> str:
        """Create an empty table and return its unique name."""
        name = f"t{uuid4().hex[:12]}"
        self.execute(f"CREATE TABLE {name} ({columns}) ENGINE = {engine}")
        return name


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    if importlib.util.find_spec("chdb") is None:
        pytest.skip("needs chDB: pip install -r tests/requirements.txt")
    port = free_port()
    program = Path(__file__).with_name("clickhouse_server.py")
    command = [sys.executable, program, str(tmp_path_factory.mktemp("data") / "db"), str(port)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        yield Server(f"http://127.0.0.1:{port}", password="secret")
        process.kill()
