"""What a connector of tables is."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import Enum
from typing import Any, Final

from flowyarn.common.units import parse_duration
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType
from flowyarn.system.text import nearest
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.operators.lookup import TableLookup
from flowyarn.table.table_descriptor import TableDescriptor

#: The option that makes a table emit a watermark after each row, instead of periodically.
EMIT_STRATEGY = "scan.watermark.emit.strategy"
#: The option for the time without rows after which a table no longer holds event time back.
IDLE_TIMEOUT = "scan.watermark.idle-timeout"
#: The option for the number of subtasks that write to a table.
SINK_PARALLELISM = "sink.parallelism"

_TYPED_FORMATS: Final = ("avro", "orc", "parquet")

#: Options that every connector accepts.
OF_ALL = (EMIT_STRATEGY, IDLE_TIMEOUT, SINK_PARALLELISM)


def milliseconds(table: TableDescriptor, key: str, default: str = "0 ms") -> int:
    """An option that is a duration, in ms."""
    return parse_duration(table.options.get(key, default)).to_millis()


def number(table: TableDescriptor, key: str, default: int) -> int:
    """An option that is a whole number."""
    text = table.options.get(key, str(default))
    if not text.lstrip("-").isdecimal():
        raise SqlError(f"{key} is a whole number, not {text!r}")
    return int(text)


def choice(table: TableDescriptor, key: str, choices: Sequence[str]) -> str:
    """An option that is one of some words; the first is its default."""
    value = table.options.get(key, choices[0])
    if value not in choices:
        raise SqlError(f"{key} is one of {', '.join(choices)}, not {value!r}")
    return value


class SinkChangelogMode(Enum):
    """Which changes a sink can write."""

    INSERTS = "new rows only"
    UPSERTS = "the latest row of each key"
    CHANGES = "all changes"
    REPLACED = "all changes, with the rows that others replace"


class Connector:
    """Makes streams of tables, and writes streams to them.

    Attributes:
        name: in CREATE TABLE.
        options: the keys that it knows; one that ends in `.` begins others.
        required: those without which it cannot be.
        gives_latest_rows: its stream tells the latest row of each key, not what was there before.
        metadata_types: metadata is read in these types, and cast where another one is declared.
        side_effect_free: Whether planning and lookups leave external systems unchanged. Planning
            is every method of this class. Read-only mode, which EXPLAIN and `flow info` use,
            rejects connectors that do not declare this.
    """

    name: str
    side_effect_free = False
    options: Collection[str] = ()
    required: Collection[str] = ()
    gives_latest_rows = False
    metadata_types: Mapping[str, DataType] = {}

    def check(self, table: TableDescriptor) -> None:
        """Say what is wrong with a table's options.

        Raises:
            SqlError: one is unknown or missing.
        """
        self.check_keys(table, table.options)
        missing = [key for key in self.required if key not in table.options]
        if missing:
            raise SqlError(f"the connector {self.name} needs the option {missing[0]!r}")
        milliseconds(table, IDLE_TIMEOUT)
        subtasks = table.options.get(SINK_PARALLELISM, "1")
        if not subtasks.isdecimal() or not int(subtasks):
            raise SqlError(f"{SINK_PARALLELISM} is a number above 0, not {subtasks!r}")
        if table.schema.metadata:
            self.check_metadata(table)

    def check_keys(self, table: TableDescriptor, keys: Collection[str]) -> None:
        """Say which of some options of a table there is not.

        Raises:
            SqlError: one is unknown.
        """
        begins = tuple([one for one in self.options if one.endswith(".")])
        own = [*self.options, *self.format_options(table)]
        for key in keys:
            if key not in (*own, *OF_ALL) and not (begins and key.startswith(begins)):
                raise SqlError(
                    f"the connector {self.name} has no option {key!r}",
                    detail=f"it has {', '.join(sorted(own)) or 'none'}",
                    hint=nearest(key, own),
                )

    def format_options(self, table: TableDescriptor) -> Sequence[str]:
        """The keys of the options that the table's formats have.

        Raises:
            SqlError: there is no such format.
        """
        return ()

    def check_metadata(self, table: TableDescriptor) -> None:
        """Say which metadata there is not."""
        column = table.schema.metadata[0]
        raise SqlError(f"the connector {self.name} has no metadata {column.metadata!r}")

    def is_missing(self, table: TableDescriptor, name: str) -> bool:
        """Return whether `read` and `write` would create the table.

        Read-only mode plans such a table as an empty one, and calls neither method.
        """
        return False

    def gives_changes(self, table: TableDescriptor) -> bool:
        """Whether rows may be changed or taken back."""
        return self.gives_latest_rows

    def gives_typed_values(self, table: TableDescriptor) -> bool:
        """Whether decimal numbers that are read have as many digits as their type."""
        return table.options.get("format") in _TYPED_FORMATS

    def has_watermarks(self, table: TableDescriptor) -> bool:
        """Whether its source makes watermarks without a strategy, for `SOURCE_WATERMARK()`."""
        return False

    def apply_filters(
        self, table: TableDescriptor, conditions: Sequence[Expression]
    ) -> TableDescriptor:
        """The table with options by which fewer rows are read.

        Args:
            table: the whole one.
            conditions: of `table.schema.read_fields`. Rows for which all are true have to stay; the
                others are filtered later, as far as they still come.
        """
        return table

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Which changes can be written."""
        return SinkChangelogMode.INSERTS

    def between_times(self, table: TableDescriptor) -> str | None:
        """What is between date and time, if times are to come as texts."""
        return None

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        """The table's rows, as columns or Rows: `table.schema.read_fields`.

        Args:
            env: has the job.
            table: what is read.
            name: its name.
            watermarks: how each split gets watermarks; None: no column is event time.
        """
        raise SqlError(f"the table {name!r} cannot be read: {self.name} is a sink")

    def lookup(self, table: TableDescriptor, keys: Sequence[str]) -> TableLookup:
        """What asks for the table's rows by the values of columns."""
        raise SqlError(
            f"a table of {self.name} cannot be asked for single rows",
            hint="FOR SYSTEM_TIME AS OF a processing time is for tables of jdbc",
        )

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        """Write Rows to the table: `table.schema.written_fields`."""
        raise SqlError(f"the table {name!r} cannot be written to: {self.name} is a source")

    def overwrite(
        self,
        rows: DataStream,
        table: TableDescriptor,
        name: str,
        partition: Sequence[Any] | None,
    ) -> DataStreamSink:
        """Write Rows in place of what the table has, or its partitions that are written.

        Nothing is replaced before the job has succeeded.

        Args:
            rows: see `write`.
            table: what they are written to.
            name: its name.
            partition: the values of its columns, if there is one for all rows. It is replaced even
                if there are none.
        """
        raise SqlError(
            f"the table {name!r} cannot be overwritten: {self.name} only adds rows",
            hint="INSERT OVERWRITE is for tables of filesystem, hive, iceberg and delta",
        )
