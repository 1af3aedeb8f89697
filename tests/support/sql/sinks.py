"""Sink tables for random queries, and access to their final contents."""

from __future__ import annotations

import pickle
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, Protocol

from flowyarn.common import Encoder, Types
from flowyarn.datastream import DataStream, DataStreamSink, RuntimeContext
from flowyarn.datastream.connectors.file_system import FileSink
from flowyarn.datastream.functions import MapFunction
from flowyarn.table import Row, Schema, TableDescriptor, TableSchema, connectors
from flowyarn.table.connectors.base import Connector, SinkChangelogMode

from .pieces import Piece
from .results import Outcome, last_rows, plain


@dataclass(frozen=True)
class Query:
    """A query and the primary key columns of its sink table. The key may be empty."""

    sql: Piece
    key: tuple[int, ...] = ()


class Sinks(Protocol):
    """Provides a sink table for each query of a job."""

    def table(self, number: int, columns: TableSchema, key: Sequence[int]) -> TableDescriptor:
        """Create the sink table for query `number`."""

    def complete(self, part: int) -> None:
        """Finish the job's setup after all inserts. `part` is 0 before a savepoint, otherwise 1."""

    def outcome(self, number: int, query: Query) -> Outcome:
        """Return the contents of a query's sink table after the job has finished."""


def schema_of(columns: TableSchema, key: Sequence[int]) -> Schema:
    """Return a schema with the given columns and primary key."""
    names = columns.get_field_names()
    schema = Schema.new_builder().from_fields(names, columns.get_field_data_types())
    if key:
        schema.primary_key(*[names[place] for place in key])
    return schema.build()


@dataclass(frozen=True)
class Change:
    """A changelog record that a subtask wrote to a sink table.

    Attributes:
        part: The run of the job: 0 before a savepoint, and 1 for the final run.
        attempt: The attempt number of the subtask.
        place: The position among the records of that attempt.
        kind: The `RowKind` value.
    """

    part: int
    attempt: int
    place: int
    subtask: int
    kind: int
    row: tuple[Any, ...]


class Lines:
    """Sinks that write each change exactly once as a line of a file.

    Args:
        directory: The output directory.
        accepts: The name of the tables' `flowyarn.table.connectors.base.SinkChangelogMode`.
    """

    def __init__(self, directory: Path, accepts: str) -> None:
        self._directory = directory
        self._accepts = accepts

    def table(self, number: int, columns: TableSchema, key: Sequence[int]) -> TableDescriptor:
        """Create the sink table for query `number`."""
        table = TableDescriptor.for_connector("lines").schema(schema_of(columns, key))
        return table.option("accepts", self._accepts).option("number", str(number)).build()

    def complete(self, part: int) -> None:
        """Write the streams that the connector has collected to a file sink."""
        streams, _LINES.streams = _LINES.streams, []
        if streams:
            texts = streams[0].union(*streams[1:]).map(_line(part), output_type=Types.STRING())
            sink = FileSink.for_row_format(str(self._directory), Encoder.simple_string_encoder())
            texts.sink_to(sink.build())

    @cached_property
    def _changes(self) -> dict[int, list[Change]]:
        changes = defaultdict(list)
        for path in self._directory.rglob("*"):
            if path.is_file():
                assert not path.name.startswith("."), "a hidden file remains in the output"
                for line in path.read_text().splitlines():
                    number, *change = pickle.loads(bytes.fromhex(line))
                    changes[number].append(Change(*change))
        return changes

    def outcome(self, number: int, query: Query) -> Outcome:
        """Replay the changes of a query to compute its outcome.

        Without a primary key, a subtask may retract only rows that it inserted itself. This check
        is skipped across a savepoint.
        """
        changes = sorted(
            self._changes[number], key=lambda change: (change.part, change.attempt, change.place)
        )
        if query.key:
            return Outcome(
                last_rows([(change.kind, plain(change.row)) for change in changes], query.key)
            )
        outcome, rows = Outcome(), Counter[tuple[Any, ...]]()
        there = Counter[tuple[Any, ...]]()
        is_whole = len({change.part for change in changes}) < 2
        for change in changes:
            count = 1 if change.kind in (0, 2) else -1
            rows[change.row] += count
            there[change.subtask, *change.row] += count
            if is_whole and there[change.subtask, *change.row] < 0:
                outcome.taken_back = outcome.taken_back or change.row
        if min(rows.values(), default=0) < 0:
            outcome.taken_back = min(rows, key=lambda row: rows[row])
        outcome.rows = Counter([plain(row) for row in rows.elements()])
        return outcome


class _Numbered(MapFunction):
    """Tags each row with its query, attempt, position, subtask and row kind."""

    def __init__(self, number: int) -> None:
        self._number = number
        self._place = 0

    def open(self, runtime_context: RuntimeContext) -> None:
        self._attempt = runtime_context.get_attempt_number()
        self._subtask = runtime_context.get_index_of_this_subtask()

    def map(self, value: Row) -> tuple[Any, ...]:
        self._place += 1
        kind = value.get_row_kind().value
        return self._number, self._attempt, self._place, self._subtask, kind, tuple(value)


def _line(part: int) -> Any:
    return lambda change: pickle.dumps((change[0], part, *change[1:])).hex()


class _LinesConnector(Connector):
    """Collects the streams that are written to the tables of `Lines`."""

    name = "lines"
    options = ("accepts", "number")

    def __init__(self) -> None:
        self.streams: list[DataStream] = []

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        return SinkChangelogMode[table.options["accepts"]]

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        changes = rows.map(_Numbered(int(table.options["number"])))
        self.streams.append(changes)
        return changes  # type: ignore[return-value]  # the caller only sets the parallelism


_LINES = _LinesConnector()
_usual = connectors._factory
connectors._factory = (  # type: ignore[assignment]
    lambda name: (lambda: _LINES) if name == "lines" else _usual(name)
)
