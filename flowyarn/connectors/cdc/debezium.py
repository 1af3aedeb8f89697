"""Changes as Debezium's JSON, for programs of streams; what such programs say where to begin."""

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
    """Has a source tell each change as a text, an object of JSON as Debezium writes it.

    `before` and `after` are the row by its columns; `op` is c, u, d, or r for a copied row;
    `source` says where it comes from. Decimals are numbers, times are texts by ISO 8601, and bytes
    are in base64. (Debezium's own values need a schema to be read.)

    Args:
        include_schema: must be False: each text would have the types of all columns.
    """

    def __init__(self, include_schema: bool = False) -> None:
        if include_schema:
            raise ConfigurationError(
                "changes are told without a schema",
                hint="JsonDebeziumDeserializationSchema() without an argument",
            )


class DebeziumRecords(RecordMaker):
    """Makes texts of rows and changes.

    Args:
        connector: what `source` names as the database's kind: "mysql".
        database: the database of all tables, if their schemas are within one.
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
        told = []
        source: Mapping[str, Any] = {}
        of: tuple[Table, Commit] | None = None
        for table, before, after, commit in changes:
            if of != (table, commit):
                of, source = (table, commit), self._source(table, commit)
            if before is None or after is None:
                told.append(("d" if after is None else "c", table, before, after, source))
            elif table.key_of(before) == table.key_of(after):
                told.append(("u", table, before, after, source))
            else:  # a changed key means the end of one row and the beginning of another
                told.append(("d", table, before, None, source))
                told.append(("c", table, None, after, source))
        return self._batch(told)

    def _source(self, table: Table, commit: Commit) -> Mapping[str, Any]:
        """Where changes of a transaction come from."""
        names = {"db": table.schema, "table": table.name}
        if self._database is not None:
            names = {"db": self._database, "schema": table.schema, "table": table.name}
        return {"connector": self._connector, "ts_ms": commit.time_ms, **names, **commit.source}

    def _batch(
        self,
        told: Iterable[tuple[str, Table, Values | None, Values | None, Mapping[str, Any]]],
    ) -> RecordBatch:
        now_ms = SystemClock().now_ms()
        texts = [
            self._encode(
                {
                    "before": None if before is None else _by_name(table, before),
                    "after": None if after is None else _by_name(table, after),
                    "source": source,
                    "op": operation,
                    "ts_ms": now_ms,
                }
            ).decode()
            for operation, table, before, after, source in told
        ]
        return RecordBatch.from_rows(texts, type_info=self.type_info, private=True)


def _by_name(table: Table, values: Values) -> dict[str, Any]:
    return dict(zip(table.columns, values, strict=True))


class StartupOptions:
    """Where a source begins, by the names of Flink CDC."""

    def __init__(self, startup: Startup) -> None:
        self.startup: Final = startup

    @staticmethod
    def initial() -> StartupOptions:
        """Copy the tables, then follow their changes."""
        return StartupOptions(Startup(StartupMode.INITIAL))

    @staticmethod
    def snapshot() -> StartupOptions:
        """Copy the tables, and end."""
        return StartupOptions(Startup(StartupMode.SNAPSHOT))

    @staticmethod
    def latest() -> StartupOptions:
        """Tell what changes from now on."""
        return StartupOptions(Startup(StartupMode.LATEST_OFFSET))

    @staticmethod
    def earliest() -> StartupOptions:
        """Tell all changes that the server still has in its log."""
        return StartupOptions(Startup(StartupMode.EARLIEST_OFFSET))

    @staticmethod
    def committed() -> StartupOptions:
        """Go on where the last job confirmed its changes (PostgreSQL)."""
        return StartupOptions(Startup(StartupMode.COMMITTED_OFFSET))

    @staticmethod
    def timestamp(startup_timestamp_millis: int) -> StartupOptions:
        """Tell what has changed since a time, in ms since 1970 (MySQL)."""
        return StartupOptions(Startup(StartupMode.TIMESTAMP, {"time_ms": startup_timestamp_millis}))

    @staticmethod
    def specific_offset(file_or_gtid_set: str, pos: int | None = None) -> StartupOptions:
        """Begin at a place in a log file, or behind a set of GTIDs (MySQL).

        Args:
            file_or_gtid_set: a file's name if `pos` is given.
            pos: the place in it.
        """
        if pos is None:
            options: dict[str, Any] = {"gtids": "".join(file_or_gtid_set.split())}
        else:
            options = {"file": file_or_gtid_set, "offset": pos}
        return StartupOptions(Startup(StartupMode.SPECIFIC_OFFSET, options))
