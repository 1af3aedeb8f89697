"""The `socket` table connector and the `changelog-csv` format."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock

import pytest
from deadline import DEADLINE_S

from flowyarn.common.serialization import SimpleStringSchema
from flowyarn.connectors import socket_table
from flowyarn.errors import SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from tests.flink.engines import Flowyarn

SCORES = "name STRING, score INT"


@pytest.fixture
def server() -> Iterator[socket.socket]:
    """A bound socket that does not listen yet."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.settimeout(DEADLINE_S)
        yield listener


def create_table(port: int, columns: str, options: str) -> str:
    return f"""CREATE TABLE t ({columns}) WITH (
        'connector' = 'socket', 'hostname' = '127.0.0.1', 'port' = '{port}', {options})"""


def send(server: socket.socket, data: bytes) -> None:
    """Start listening, and send `data` byte by byte to the first client."""

    def serve() -> None:
        with server.accept()[0] as connection:
            for byte in data:
                connection.sendall(bytes([byte]))

    server.listen()
    threading.Thread(target=serve, daemon=True).start()


def changes(server: socket.socket, columns: str, options: str, query: str = "* FROM t") -> Any:
    table = create_table(server.getsockname()[1], columns, options)
    return Flowyarn().changes(table, f"SELECT {query}")


@pytest.mark.slow
def test_changelog_csv_updates_aggregate(server: socket.socket) -> None:
    send(server, "INSERT|Zoë|12\nINSERT|Bob|5\nDELETE|Zoë|12\nINSERT|Zoë|18\nDELETE|Bob|5".encode())
    table = create_table(server.getsockname()[1], SCORES, "'format' = 'changelog-csv'")
    assert Flowyarn().rows(table, "SELECT name, SUM(score) FROM t GROUP BY name") == [["Zoë", 18]]


@pytest.mark.slow
def test_delimiters_are_configurable(server: socket.socket) -> None:
    send(server, b"UPDATE_BEFORE::a|\n::1\xffUPDATE_AFTER::b::2::extra\xff")
    options = """'byte-delimiter' = '-1', 'format' = 'changelog-csv',
        'changelog-csv.column-delimiter' = '::'"""
    assert changes(server, SCORES, options) == [["-U", ["a|\n", 1]], ["+U", ["b", 2]]]


@pytest.mark.slow
def test_invalid_messages_are_skipped(server: socket.socket) -> None:
    send(server, b"insert|a|1\n\nINSERT|b\nINSERT|c|x\nINSERT|d|3000000000\nINSERT|e|5\n")
    assert changes(server, SCORES, "'format' = 'changelog-csv'") == [["+I", ["e", 5]]]


@pytest.mark.extended(except_for=["csv"])
@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "data"),
    [
        ("csv", b"a,1\nb,2\n"),
        ("json", b'{"name": "a", "score": 1}\r\n{"name": "b", "score": 2}\n'),
        ("canal-json", b'{"type":"INSERT","data":[{"name":"a","score":1},{"name":"b","score":2}]}'),
    ],
    ids=["csv", "json", "canal"],
)
def test_message_formats_are_read(server: socket.socket, name: str, data: bytes) -> None:
    send(server, data)
    assert changes(server, SCORES, f"'format' = '{name}'") == [["+I", ["a", 1]], ["+I", ["b", 2]]]


@pytest.mark.slow
def test_watermarks_close_windows(server: socket.socket) -> None:
    send(server, b"2024-01-01 00:00:01\n2024-01-01 00:00:02\n2024-01-01 00:01:01\n")
    columns = "ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
    query = "COUNT(*) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' MINUTE)"
    assert changes(server, columns, "'format' = 'csv'", query) == [["+I", [2]], ["+I", [1]]]


def test_source_waits_for_server(server: socket.socket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket_table._log, "warning", lambda *_: send(server, b"late\n"))
    port, context = server.getsockname()[1], Mock()
    source = socket_table._MessageSource("127.0.0.1", port, 10, SimpleStringSchema())
    source.open(None)
    source.run(context)
    context.collect_all.assert_called_once_with(["late"])


@pytest.mark.parametrize(
    ("port", "columns", "options", "statement", "message"),
    [
        (0, SCORES, "'format' = 'csv'", "SELECT * FROM t", "port"),
        (1, SCORES, "'byte-delimiter' = '10'", "SELECT * FROM t", "requires the option 'format'"),
        (1, SCORES, "'format' = 'csv', 'byte-delimiter' = ','", "SELECT * FROM t", "byte-delim"),
        (1, SCORES, "'format' = 'parquet'", "SELECT * FROM t", "does not support format"),
        (1, "a DATE", "'format' = 'changelog-csv'", "SELECT * FROM t", "cannot read column 'a'"),
        (1, "a INT", "'format' = 'csv'", "INSERT INTO t VALUES (1)", "socket is a source"),
    ],
)
def test_invalid_table_is_rejected(
    port: int, columns: str, options: str, statement: str, message: str
) -> None:
    tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())

    def execute() -> None:
        tables.execute_sql(create_table(port, columns, options))
        tables.execute_sql(statement)

    with pytest.raises(SqlError, match=message):
        execute()
