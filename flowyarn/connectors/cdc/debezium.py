"""Debezium JSON records and startup options for CDC sources in the DataStream API."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec

from flowyarn.common.typeinfo import Types
from flowyarn.connectors.cdc.database import Change, Commit, Startup, StartupMode, Table, Values
from flowyarn.connectors.cdc.records import RecordMaker
from flowyarn.connectors.cdc.snapshot_reconciliation import COPIED
from flowyarn.errors import ConfigurationError
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import SystemClock


class JsonDebeziumDeserializationSchema:
    """A schema that makes a CDC source emit each change as a Debezium-style JSON string.

    `before` and `after` map column names to values. `op` is `c` (insert), `u` (update), `d`
    (delete) or `r` (snapshot row). `source` describes the origin of the change. Decimals are JSON
    numbers, temporal values are ISO 8601 strings, and bytes are Base64 strings. This differs from
    Debezium's own encodings, which cannot be decoded without a schema.

    Args:
        include_schema: Must be False. Including the column types in every record is not supported.

    Raises:
        ConfigurationError: If `include_schema` is true.
    """

    def __init__(self, include_schema: bool = False) -> None:
        if include_schema:
            raise ConfigurationError(
                "include_schema=True is not supported",
                hint="call JsonDebeziumDeserializationSchema() without arguments",
            )


class DebeziumRecords(RecordMaker):
    """A converter from snapshot rows and changes to Debezium JSON strings.

    Args:
        connector: The value of `source.connector`, such as "mysql".
        database: The database that contains the schemas of all tables, or None if the server does
            not have schemas within databases.
    """

    type_info = Types.STRING()

    def __init__(self, connector: str, database: str | None = None) -> None:
        self._connector = connector
        self._database = database

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in self.__dict__.items() if name != "_encode"}

    @cached_property
    def _encode(self) -> Any:
        return msgspec.json.Encoder(decimal_format="number").encode

    def copied(self, table: Table, rows: Sequence[Values]) -> RecordBatch:
        source = self._source(table, COPIED)
        return self._batch([("r", table, None, row, source) for row in rows])

    def changed(self, changes: Sequence[Change]) -> RecordBatch:
        events = []
        source: Mapping[str, Any] = {}
        source_key: tuple[Table, Commit] | None = None
        for table, before, after, commit in changes:
            if source_key != (table, commit):
                source_key, source = (table, commit), self._source(table, commit)
            if before is None or after is None:
                events.append(("d" if after is None else "c", table, before, after, source))
            elif table.key_of(before) == table.key_of(after):
                events.append(("u", table, before, after, source))
            else:  # a key change is emitted as a delete and an insert
                events.append(("d", table, before, None, source))
                events.append(("c", table, None, after, source))
        return self._batch(events)

    def _source(self, table: Table, commit: Commit) -> Mapping[str, Any]:
        """Return the Debezium `source` object for a transaction's changes to a table."""
        names = {"db": table.schema, "table": table.name}
        if self._database is not None:
            names = {"db": self._database, "schema": table.schema, "table": table.name}
        return {"connector": self._connector, "ts_ms": commit.time_ms, **names, **commit.source}

    def _batch(
        self,
        events: Iterable[tuple[str, Table, Values | None, Values | None, Mapping[str, Any]]],
    ) -> RecordBatch:
        now_ms = SystemClock().now_ms()
        json_records = [
            self._encode(
                {
                    "before": None if before is None else _by_name(table, before),
                    "after": None if after is None else _by_name(table, after),
                    "source": source,
                    "op": operation,
                    "ts_ms": now_ms,
                }
            ).decode()
            for operation, table, before, after, source in events
        ]
        return RecordBatch.from_rows(json_records, type_info=self.type_info, private=True)


def _by_name(table: Table, values: Values) -> dict[str, Any]:
    return dict(zip(table.columns, values, strict=True))


class StartupOptions:
    """The start position of a CDC source, with the method names of Flink CDC.

    Create instances with the static methods, such as `StartupOptions.initial()`.

    Args:
        startup: The startup mode and its parameters.
    """

    def __init__(self, startup: Startup) -> None:
        self.startup: Final = startup

    @staticmethod
    def initial() -> StartupOptions:
        """Return options that take a snapshot of the tables and then read their changes."""
        return StartupOptions(Startup(StartupMode.INITIAL))

    @staticmethod
    def snapshot() -> StartupOptions:
        """Return options that take a snapshot of the tables and then finish."""
        return StartupOptions(Startup(StartupMode.SNAPSHOT))

    @staticmethod
    def latest() -> StartupOptions:
        """Return options that skip the snapshot and read only new changes."""
        return StartupOptions(Startup(StartupMode.LATEST_OFFSET))

    @staticmethod
    def earliest() -> StartupOptions:
        """Return options that skip the snapshot and read all retained changes (MySQL)."""
        return StartupOptions(Startup(StartupMode.EARLIEST_OFFSET))

    @staticmethod
    def committed() -> StartupOptions:
        """Return options that resume at the position confirmed by the previous job (PostgreSQL)."""
        return StartupOptions(Startup(StartupMode.COMMITTED_OFFSET))

    @staticmethod
    def timestamp(startup_timestamp_millis: int) -> StartupOptions:
        """Return options that read the changes made at or after a point in time (MySQL).

        Args:
            startup_timestamp_millis: The start time in epoch milliseconds.
        """
        return StartupOptions(Startup(StartupMode.TIMESTAMP, {"time_ms": startup_timestamp_millis}))

    @staticmethod
    def specific_offset(file_or_gtid_set: str, pos: int | None = None) -> StartupOptions:
        """Return options that start at a binlog position or after a GTID set (MySQL).

        Args:
            file_or_gtid_set: The name of a binlog file if `pos` is set, otherwise a GTID set.
            pos: The offset in the binlog file, or None to start after a GTID set.
        """
        if pos is None:
            options: dict[str, Any] = {"gtids": "".join(file_or_gtid_set.split())}
        else:
            options = {"file": file_or_gtid_set, "offset": pos}
        return StartupOptions(Startup(StartupMode.SPECIFIC_OFFSET, options))
