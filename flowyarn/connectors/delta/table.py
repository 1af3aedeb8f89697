"""The connector `delta`: tables that Spark, Trino and Databricks know by the same path."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.history import LATEST, ScanOptions
from flowyarn.connectors.delta.sink import DeltaSink
from flowyarn.connectors.delta.source import CHECK_INTERVAL_MS, DeltaSource, table_type
from flowyarn.connectors.lake.filters import FILTER
from flowyarn.connectors.lake.table import TIME_OPTIONS, LakeTable, time_column
from flowyarn.connectors.lake.upserts import keyed
from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataTypes
from flowyarn.table.connectors.base import SinkChangelogMode, choice, number
from flowyarn.table.formats.base import is_true
from flowyarn.table.schema import Schema
from flowyarn.table.sql.nodes import Column
from flowyarn.table.table_descriptor import TableDescriptor

_MERGE, _UPSERT = "mergeSchema", "upsert-enabled"
#: Options for reading a table once, and for following it.
_ONCE: Final = ("versionAsOf", "timestampAsOf")
_ON: Final = (
    *("startingVersion", "startingTimestamp"),
    *("updateCheckIntervalMillis", "ignoreDeletes", "ignoreChanges"),
)


class DeltaTable(LakeTable):
    """New rows, in a version for each checkpoint. Options are those of Delta's own connector."""

    name = "delta"
    side_effect_free = True
    options = ("table-path", "mode", *_ONCE, *_ON, *TIME_OPTIONS, FILTER, _MERGE, _UPSERT, "delta.")
    required = ("table-path",)

    def check(self, table: TableDescriptor) -> None:
        """Say what is wrong with the options."""
        super().check(table)
        reading(table)
        if is_true(table.options, _UPSERT) and not table.schema.primary_key:
            raise SqlError(
                "upsert-enabled needs a primary key", hint="PRIMARY KEY (column) NOT ENFORCED"
            )

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        return (
            SinkChangelogMode.UPSERTS
            if is_true(table.options, _UPSERT)
            else SinkChangelogMode.INSERTS
        )

    def source(self, table: TableDescriptor, name: str) -> DeltaSource:
        fields = DataTypes.ROW(table.schema.physical_fields)
        return DeltaSource(
            table.options["table-path"], fields, reading(table), table.options.get(FILTER)
        )

    def sink_to(
        self,
        rows: DataStream,
        table: TableDescriptor,
        name: str,
        overwrites: Mapping[str, Any] | None,
    ) -> DataStreamSink:
        properties = {key: one for key, one in table.options.items() if key.startswith("delta.")}
        fields = DataTypes.ROW(table.schema.written_fields)
        path = table.options["table-path"]
        keys = table.schema.primary_key if is_true(table.options, _UPSERT) else ()
        merges = is_true(table.options, _MERGE)
        sink = DeltaSink(path, fields, table.partition_keys, properties, keys, merges, overwrites)
        return (keyed(rows, keys) if keys else rows).sink_to(sink)


def reading(table: TableDescriptor) -> ScanOptions:
    """Which versions the options of a table want.

    Raises:
        SqlError: they contradict each other.
    """
    options = table.options
    goes_on = choice(table, "mode", ("batch", "streaming")) == "streaming"
    idle = [key for key in (_ONCE if goes_on else _ON) if key in options]
    if idle:
        mode = "batch" if goes_on else "streaming"
        raise SqlError(f"{idle[0]} has no effect without 'mode' = '{mode}'")
    number_key, time_key = _ON[:2] if goes_on else _ONCE
    if number_key in options and time_key in options:
        raise SqlError(f"{number_key} and {time_key} both say where to begin: leave one out")
    version: int | str | None = options.get(time_key)
    if version is not None:
        log.point_in_time(str(version))
    elif goes_on and options.get(number_key) == LATEST:
        version = LATEST
    elif number_key in options:
        version = number(table, number_key, 0)
    if not goes_on:
        return ScanOptions(version, time_column=time_column(table))
    return ScanOptions(
        version,
        number(table, "updateCheckIntervalMillis", CHECK_INTERVAL_MS),
        is_true(options, "ignoreDeletes"),
        is_true(options, "ignoreChanges"),
        time_column(table),
    )


def describe(path: str) -> TableDescriptor:
    """A Delta table that is there, as CREATE TABLE would have it: for catalogs that know its path.

    Raises:
        InputError: there is none.
        ProgramError: a column is of a type that SQL does not have.
    """
    table = log.open_table(path)
    columns = [Column(one.name, one.data_type) for one in table_type(table).fields]
    keys = tuple(table.metadata().partition_columns)
    return TableDescriptor("delta", Schema(tuple(columns)), {"table-path": path}, keys)
