"""Tables of random rows that flowyarn reads from various kinds of sources."""

from __future__ import annotations

import datetime
import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, Final

import pyarrow as pa
import pyarrow.parquet as pq

from flowyarn.common import Duration, Row, RowKind, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import MapFunction
from flowyarn.table import DataTypes, Schema, StreamTableEnvironment
from flowyarn.table.expressions import col
from flowyarn.table.sql.statements import parse_type

from .pieces import Rows, piece

EPOCH: Final = datetime.datetime(1970, 1, 1)
START: Final = datetime.datetime(2026, 1, 1)
SPAN_S: Final = 600
#: Maximum out-of-orderness of rows, in seconds. The tables declare a longer watermark delay.
DISORDER_S: Final = 4
#: Watermark delay, in seconds, of the tables whose names start with `late_`.
LATE_S: Final = 1
#: Column name -> its type in flowyarn SQL, DuckDB, the DataStream API and Parquet. The `id` and
#: `ts` columns are both unique.
COLUMNS: Final = {
    "id": ("BIGINT NOT NULL", "BIGINT", Types.LONG(), pa.int64()),
    "i0": ("BIGINT", "BIGINT", Types.LONG(), pa.int64()),
    "i1": ("INT", "INT", Types.INT(), pa.int32()),
    "s0": ("STRING", "VARCHAR", Types.STRING(), pa.string()),
    "d0": ("DECIMAL(10, 2)", "DECIMAL(10, 2)", Types.BIG_DEC(), pa.decimal128(10, 2)),
    "f0": ("DOUBLE", "DOUBLE", Types.DOUBLE(), pa.float64()),
    "b0": ("BOOLEAN", "BOOLEAN", Types.BOOLEAN(), pa.bool_()),
    "t0": ("TIMESTAMP(3)", "TIMESTAMP", Types.SQL_TIMESTAMP(), pa.timestamp("ms")),
    "ts": ("TIMESTAMP(3) NOT NULL", "TIMESTAMP", Types.SQL_TIMESTAMP(), pa.timestamp("ms")),
}
_FLINK: Final = ", ".join([f"{name} {types[0]}" for name, types in COLUMNS.items()])
_STREAM: Final = Types.ROW_NAMED([*COLUMNS], [types[2] for types in COLUMNS.values()])
_STRATEGY: Final = WatermarkStrategy.for_bounded_out_of_orderness(
    Duration.of_seconds(5)
).with_timestamp_assigner(lambda row, _: (row[-1] - EPOCH) // datetime.timedelta(milliseconds=1))
#: Source kinds in addition to `changes` and `kafka`. All except `elements` and `values` have event
#: time.
SOURCES: Final = ("file", "files", "stream", "rowtime", "elements", "values", "union")

Record = tuple[Any, ...]


@dataclass(frozen=True)
class Table:
    """A table with the same content in flowyarn and DuckDB.

    Attributes:
        name: `t` followed by a digit.
        records: The rows, roughly in timestamp order.
        source: One of `SOURCES`, `changes` (a changelog with updates and deletes), `kafka` (a
            backlog in several partitions), or `partitioned` (files in one directory per `i1`).
        file_format: The format used by file sources.
    """

    name: str
    records: Sequence[Record]
    source: str
    file_format: str = "json"

    @property
    def rows(self) -> Rows:
        """The description of this table for the query generator."""
        return Rows(
            piece("rows", self.name),
            tuple(COLUMNS),
            updating=self.source == "changes",
            unique=True,
            timed=self.source not in ("elements", "values", "partitioned"),
        )

    def declare(
        self,
        env: StreamExecutionEnvironment,
        tables: StreamTableEnvironment,
        directory: Path,
        slowly: Callable[[int], MapFunction | None] = lambda count: None,
    ) -> None:
        """Register the table in a table environment.

        Args:
            env: The execution environment that `tables` uses.
            tables: The table environment.
            directory: The directory for the table's files.
            slowly: Takes the number of records in a stream and returns a function to map them with,
                or `None`.
        """
        match self.source:
            case "file" | "files" | "kafka":
                self._of_files(tables, directory, self.name, self.records)
            case "stream" | "rowtime" | "changes":
                self._of_stream(env, tables, self.name, self.records, slowly)
            case "partitioned":
                self._of_partitions(tables, directory / self.name)
            case "elements":
                columns = [
                    DataTypes.FIELD(name, parse_type(types[0])) for name, types in COLUMNS.items()
                ]
                elements = tables.from_elements(self.records, DataTypes.ROW(columns))
                tables.create_temporary_view(self.name, elements)
            case "values":
                rows = [", ".join(map(_literal, record, COLUMNS)) for record in self.records]
                values, names = ", ".join([f"({row})" for row in rows]), ", ".join(COLUMNS)
                tables.execute_sql(
                    f"CREATE VIEW {self.name} AS SELECT * FROM (VALUES {values}) AS v({names})"
                )
            case "union":
                parts = [f"{self.name}_{number}" for number in range(3)]
                self._of_stream(env, tables, parts[0], self.records[0::3], slowly)
                for number in (1, 2):
                    self._of_files(tables, directory, parts[number], self.records[number::3])
                queries = " UNION ALL ".join([f"SELECT * FROM {part}" for part in parts])
                tables.execute_sql(f"CREATE VIEW {self.name} AS {queries}")
        if self.rows.timed and not self.rows.updating:
            tables.execute_sql(
                f"CREATE VIEW latest_{self.name} AS SELECT {', '.join(COLUMNS)} FROM (SELECT *, "
                f"ROW_NUMBER() OVER (PARTITION BY i0 ORDER BY ts DESC) AS rn FROM {self.name}) "
                "WHERE rn = 1"
            )

    def _of_files(
        self, tables: StreamTableEnvironment, directory: Path, name: str, records: Sequence[Record]
    ) -> None:
        options = {"scan.watermark.emit.strategy": "on-event", "format": self.file_format}
        if self.source == "kafka":
            from .servers import backlog

            options = {"format": "json", **backlog([*map(_json, records)])}
        else:
            options |= {"connector": "filesystem", "path": str(directory / name)}
            self._write(directory / name, records)
        texts = ", ".join([f"'{key}' = '{value}'" for key, value in options.items()])
        tables.execute_sql(
            f"CREATE TABLE source_{name} ({_FLINK}, "
            f"WATERMARK FOR ts AS ts - INTERVAL '5' SECOND) WITH ({texts})"
        )
        if self.source == "file" and name == self.name:
            tables.execute_sql(
                f"CREATE TABLE late_{name} ({_FLINK}, "
                f"WATERMARK FOR ts AS ts - INTERVAL '{LATE_S}' SECOND) WITH ({texts})"
            )
        # Queries that share a view read its source only once.
        tables.execute_sql(f"CREATE VIEW {name} AS SELECT * FROM source_{name}")

    def _of_partitions(self, tables: StreamTableEnvironment, directory: Path) -> None:
        directory.mkdir(exist_ok=True)
        index = [*COLUMNS].index("i1")
        for value in {record[index] for record in self.records}:
            name = "__DEFAULT_PARTITION__" if value is None else value
            rows = [record for record in self.records if record[index] == value]
            replace(self, source="files")._write(directory / f"i1={name}", rows)
        tables.execute_sql(
            f"CREATE TABLE {self.name} ({_FLINK}) PARTITIONED BY (i1) WITH ('connector' = "
            f"'filesystem', 'path' = '{directory}', 'format' = '{self.file_format}')"
        )

    def _write(self, directory: Path, records: Sequence[Record]) -> None:
        directory.mkdir(exist_ok=True)  # a resumed job already has its files
        count = 5 if self.source == "files" else 1
        size = max(1, -(-len(records) // count))
        for start in range(0, max(1, len(records)), size):
            part = records[start : start + size]
            # Files are read in name order, so the names must sort by time.
            path = directory / f"part{start:04}"
            if self.file_format == "json":
                path.write_text("".join([f"{_json(record)}\n" for record in part]))
                continue
            schema = pa.schema([(name, types[3]) for name, types in COLUMNS.items()])
            rows = [dict(zip(COLUMNS, record, strict=True)) for record in part]
            pq.write_table(pa.Table.from_pylist(rows, schema), path)

    def _of_stream(
        self,
        env: StreamExecutionEnvironment,
        tables: StreamTableEnvironment,
        name: str,
        records: Sequence[Record],
        slowly: Callable[[int], MapFunction | None],
    ) -> None:
        schema = Schema.new_builder()
        for column, types in COLUMNS.items():
            schema.column(column, types[0])
        changing = self.source == "changes"
        elements = [*history(records, Random(name))] if changing else records
        stream = env.from_collection(elements, _STREAM)
        function = slowly(len(elements))
        if function is not None:
            stream = stream.map(function, _STREAM).set_parallelism(1)
        if changing:
            # Emit all changes of a row from the same subtask.
            stream = stream.key_by(lambda row: row[0]).map(lambda row: row, _STREAM)
            schema.watermark("ts", "ts - INTERVAL '1' DAY")
            table = tables.from_changelog_stream(stream, schema.build())
        elif self.source == "rowtime":  # uses the stream's watermarks and maps columns by name
            stream = stream.assign_timestamps_and_watermarks(_STRATEGY)
            names = [col(column) for column in sorted(COLUMNS) if column != "ts"]
            table = tables.from_data_stream(stream, *names, col("ts").rowtime)
            table = table.select(*map(col, COLUMNS))
        else:
            schema.watermark("ts", "ts - INTERVAL '5' SECOND")
            table = tables.from_data_stream(stream, schema.build())
        tables.create_temporary_view(name, table)


def random_records(chance: Random, number: int, count: int) -> list[Record]:
    """Return `count` random rows for table `number`, roughly in timestamp order."""

    def value(column: str) -> Any:
        if chance.random() < 0.12:
            return None
        match column:
            case "i0":
                return chance.randrange(-2, 5)
            case "i1":
                return chance.randrange(4)
            case "s0":
                return chance.choice(["x", "yy", "Zed", "", "a b", "x1"])
            case "d0":
                return Decimal(chance.choice([0, 125, 250, -375, 1999, 100])) / 100
            case "f0":
                return chance.choice([0.5, 1.25, -2.0, 3.0, 8.75])
            case "b0":
                return chance.random() < 0.5
        return START + datetime.timedelta(minutes=chance.randrange(-30, 30))

    records = []
    for place in range(count):
        after_ms = place * SPAN_S * 1000 // count + number  # unique across all tables
        at = START + datetime.timedelta(milliseconds=after_ms)
        values = [value(column) for column in COLUMNS if column not in ("id", "ts")]
        comes = after_ms + chance.randrange(DISORDER_S * 1000)
        records.append((comes, (number * 10_000 + place, *values, at)))
    return [record for _, record in sorted(records)]


def history(records: Sequence[Record], chance: Random) -> Iterator[Row]:
    """Yield a random changelog that materializes to `records`."""
    steps: list[tuple[float, RowKind, Record]] = []
    for place, record in enumerate(records):
        at, now = place + chance.random(), record

        def other(number: int, like: Record = record) -> Record:
            return (number, *chance.choice(records)[1:-1], like[-1])

        for _ in range(chance.choice([0, 0, 1, 2])):
            before = other(record[0])
            steps += [(at, RowKind.UPDATE_AFTER, now), (at, RowKind.UPDATE_BEFORE, before)]
            at, now = at - chance.random() * 6, before
        steps.append((at, RowKind.INSERT, now))
        if chance.random() < 0.3:
            deleted = other(record[0] + 5_000)
            steps.append((at + 1 + chance.random() * 9, RowKind.DELETE, deleted))
            steps.append((at, RowKind.INSERT, deleted))
    # For equal times, reverse the list order so that a row is retracted before it is replaced.
    for _, kind, record in sorted(reversed(steps), key=lambda step: step[0]):
        row = Row(*record)
        row.set_row_kind(kind)
        yield row


def _literal(value: Any, column: str) -> str:
    match value:
        case None:
            text = "NULL"
        case str():
            text = f"'{value}'"
        case datetime.datetime():
            text = f"TIMESTAMP '{value.isoformat(' ', 'milliseconds')}'"
        case _:
            text = str(value).upper()
    return f"CAST({text} AS {COLUMNS[column][0].removesuffix(' NOT NULL')})"


def _json(record: Record) -> str:
    def plain(value: Any) -> Any:
        if isinstance(value, datetime.datetime):
            return value.isoformat(" ", "milliseconds")
        return float(value) if isinstance(value, Decimal) else value

    return json.dumps(dict(zip(COLUMNS, map(plain, record), strict=True)))
