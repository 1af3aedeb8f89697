"""Real servers, started on demand, that provide source topics and sink tables."""

from __future__ import annotations

import atexit
import datetime
import json
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any, Final
from uuid import uuid4

from database_server import DatabaseServer
from kafka_server import KafkaServer
from services import SearchServer, Service, service_directory

from flowyarn.records.data_types import DataType
from flowyarn.table import TableDescriptor, TableSchema

from .results import Outcome, plain
from .sinks import Query, schema_of

#: The PostgreSQL names of the types that are named differently there.
_POSTGRESQL: Final = {"STRING": "TEXT", "DOUBLE": "DOUBLE PRECISION", "TINYINT": "SMALLINT"}


@cache
def _started(make: Callable[[str, Path], Service], name: str) -> Any:
    """Return a server, which starts on first use and runs until this process exits."""
    until_the_end = ExitStack()
    atexit.register(until_the_end.close)
    server = make(name, until_the_end.enter_context(service_directory()))
    until_the_end.callback(server.stop)
    server.start()
    return server


def backlog(messages: Sequence[str]) -> dict[str, str]:
    """Write messages to a new topic and return the connector options for reading it.

    The topic has four partitions, one of which may be empty.
    """
    kafka: KafkaServer = _started(KafkaServer, "kafka")
    topic, used = kafka.new_topic(4), 3 + len(messages) % 2
    for partition in range(used):
        kafka.write(topic, messages[partition::used], partition=partition)
    return {
        "connector": "kafka",
        "topic": topic,
        "properties.bootstrap.servers": kafka.address,
        "scan.startup.mode": "earliest-offset",
        "scan.bounded.mode": "latest-offset",
    }


class _Tables:
    """Base class for `Sinks` that create one table per query on a server."""

    def __init__(self) -> None:
        self._columns: dict[int, tuple[str, list[DataType], list[str]]] = {}

    def table(self, number: int, columns: TableSchema, key: Sequence[int]) -> TableDescriptor:
        """Create the sink table for query `number`."""
        names, types = columns.get_field_names(), columns.get_field_data_types()
        place = self._make(names, types, key)
        self._columns[number] = place, types, names
        options = self._options(place)
        table = TableDescriptor.for_connector(options.pop("connector"))
        for option, value in options.items():
            table.option(option, value)
        return table.schema(schema_of(columns, key)).build()

    def complete(self, part: int) -> None:
        """Do nothing, because the tables need no further setup."""

    def outcome(self, number: int, query: Query) -> Outcome:
        """Read the final contents of the sink table of query `number`."""
        place, types, names = self._columns[number]
        rows = [
            [_value(row[name], kind) for name, kind in zip(names, types, strict=True)]
            for row in self._rows(place, names)
        ]
        return Outcome(Counter(map(plain, rows)))

    def _make(self, names: Sequence[str], types: Sequence[DataType], key: Sequence[int]) -> str:
        """Create an empty table and return its name."""
        return f"t{uuid4().hex[:12]}"

    def _options(self, place: str) -> dict[str, str]:
        """Return the connector options of a table."""
        raise NotImplementedError

    def _rows(self, place: str, names: Sequence[str]) -> Sequence[dict[str, Any]]:
        """Return the rows of a table."""
        raise NotImplementedError


class DatabaseTables(_Tables):
    """PostgreSQL sink tables."""

    def __init__(self) -> None:
        super().__init__()
        self._server: DatabaseServer = _started(DatabaseServer, "postgresql")

    def _make(self, names: Sequence[str], types: Sequence[DataType], key: Sequence[int]) -> str:
        columns = []
        for name, kind in zip(names, types, strict=True):
            text = str(kind).removesuffix(" NOT NULL")
            columns.append(f"{name} {_POSTGRESQL.get(text, text)}")
        keys = ", ".join([names[place] for place in key])
        return self._server.new_table(f"{', '.join(columns)}, PRIMARY KEY ({keys})")

    def _options(self, place: str) -> dict[str, str]:
        login = {"username": "flow", "password": self._server.password}
        return {"connector": "jdbc", "url": self._server.url, "table-name": place, **login}

    def _rows(self, place: str, names: Sequence[str]) -> Sequence[dict[str, Any]]:
        rows = self._server.query(f"SELECT {', '.join(names)} FROM {place}")
        return [dict(zip(names, row, strict=True)) for row in rows]


class Topics(_Tables):
    """Upsert Kafka sink topics, in which the last message of each key wins."""

    def __init__(self) -> None:
        super().__init__()
        self._server: KafkaServer = _started(KafkaServer, "kafka")

    def _make(self, names: Sequence[str], types: Sequence[DataType], key: Sequence[int]) -> str:
        return self._server.new_topic(2)

    def _options(self, place: str) -> dict[str, str]:
        return {
            "connector": "upsert-kafka",
            "topic": place,
            "properties.bootstrap.servers": self._server.address,
            "key.format": "json",
            "value.format": "json",
        }

    def _rows(self, place: str, names: Sequence[str]) -> Sequence[dict[str, Any]]:
        latest = {message.key(): message.value() for message in self._server.read(place)}
        return [json.loads(value) for value in latest.values() if value is not None]


class Indices(_Tables):
    """Elasticsearch sink indices."""

    def __init__(self) -> None:
        super().__init__()
        self._server: SearchServer = _started(SearchServer, "elasticsearch")

    def _make(self, names: Sequence[str], types: Sequence[DataType], key: Sequence[int]) -> str:
        return self._server.new_index()

    def _options(self, place: str) -> dict[str, str]:
        return {"connector": "elasticsearch-7", "hosts": self._server.address, "index": place}

    def _rows(self, place: str, names: Sequence[str]) -> Sequence[dict[str, Any]]:
        return [*self._server.documents(place).values()]


def _value(value: Any, kind: DataType) -> Any:
    """Normalize a value read from a database or from JSON by parsing timestamp strings."""
    if isinstance(value, str) and kind.name.startswith("TIMESTAMP"):
        return datetime.datetime.fromisoformat(value)
    return value


SERVERS: Final = {"postgresql": DatabaseTables, "upsert-kafka": Topics, "elasticsearch": Indices}
