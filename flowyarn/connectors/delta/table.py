"""The `delta` table connector, which accesses Delta tables by path.

The tables can be shared with Spark, Trino and Databricks.
"""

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
#: `_BATCH_OPTIONS` apply only to batch reads, and `_STREAMING_OPTIONS` only to streaming reads.
_BATCH_OPTIONS: Final = ("versionAsOf", "timestampAsOf")
_STREAMING_OPTIONS: Final = (
    *("startingVersion", "startingTimestamp"),
    *("updateCheckIntervalMillis", "ignoreDeletes", "ignoreChanges"),
)


class DeltaTable(LakeTable):
    """Table connector for Delta Lake that accepts the options of Delta's Flink connector.

    The sink commits one table version per checkpoint.
    """

    name = "delta"
    side_effect_free = True
    options = (
        "table-path",
        "mode",
        *_BATCH_OPTIONS,
        *_STREAMING_OPTIONS,
        *TIME_OPTIONS,
        FILTER,
        _MERGE,
        _UPSERT,
        "delta.",
    )
    required = ("table-path",)

    def check(self, table: TableDescriptor) -> None:
        """Validate the table options."""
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
        properties = {
            key: value for key, value in table.options.items() if key.startswith("delta.")
        }
        fields = DataTypes.ROW(table.schema.written_fields)
        path = table.options["table-path"]
        keys = table.schema.primary_key if is_true(table.options, _UPSERT) else ()
        merges = is_true(table.options, _MERGE)
        sink = DeltaSink(path, fields, table.partition_keys, properties, keys, merges, overwrites)
        return (keyed(rows, keys) if keys else rows).sink_to(sink)


def reading(table: TableDescriptor) -> ScanOptions:
    """Return the scan options that the table options specify.

    Raises:
        SqlError: If the options conflict.
    """
    options = table.options
    is_streaming = choice(table, "mode", ("batch", "streaming")) == "streaming"
    inapplicable = [
        key for key in (_BATCH_OPTIONS if is_streaming else _STREAMING_OPTIONS) if key in options
    ]
    if inapplicable:
        mode = "batch" if is_streaming else "streaming"
        raise SqlError(f"{inapplicable[0]} has no effect without 'mode' = '{mode}'")
    number_key, time_key = _STREAMING_OPTIONS[:2] if is_streaming else _BATCH_OPTIONS
    if number_key in options and time_key in options:
        raise SqlError(f"{number_key} and {time_key} are mutually exclusive; set only one of them")
    version: int | str | None = options.get(time_key)
    if version is not None:
        log.point_in_time(str(version))
    elif is_streaming and options.get(number_key) == LATEST:
        version = LATEST
    elif number_key in options:
        version = number(table, number_key, 0)
    if not is_streaming:
        return ScanOptions(version, time_column=time_column(table))
    return ScanOptions(
        version,
        number(table, "updateCheckIntervalMillis", CHECK_INTERVAL_MS),
        is_true(options, "ignoreDeletes"),
        is_true(options, "ignoreChanges"),
        time_column(table),
    )


def describe(path: str) -> TableDescriptor:
    """Return the descriptor of an existing Delta table, for catalogs that store its path.

    Raises:
        InputError: If the table does not exist.
        ProgramError: If a column's type has no SQL equivalent.
    """
    table = log.open_table(path)
    columns = [Column(field.name, field.data_type) for field in table_type(table).fields]
    keys = tuple(table.metadata().partition_columns)
    return TableDescriptor("delta", Schema(tuple(columns)), {"table-path": path}, keys)
