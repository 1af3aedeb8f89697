"""The `iceberg` table connector, with the options of Iceberg's Flink connector."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, cast

from flowyarn.connectors.iceberg import sink_builder
from flowyarn.connectors.iceberg.catalog import (
    EXPIRE_SNAPSHOTS,
    OPTIONS,
    CatalogLoader,
    TableLoader,
)
from flowyarn.connectors.iceberg.definitions import create_missing, is_missing
from flowyarn.connectors.iceberg.history import ScanOptions, StreamingStartingStrategy
from flowyarn.connectors.iceberg.sink import IcebergSink
from flowyarn.connectors.iceberg.source import MONITOR_INTERVAL_MS, IcebergSource
from flowyarn.connectors.lake.filters import FILTER
from flowyarn.connectors.lake.table import TIME_OPTIONS, LakeTable, time_column
from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.errors import InputError, SqlError
from flowyarn.records.data_types import DataTypes
from flowyarn.table.connectors.base import SinkChangelogMode, choice, milliseconds, number
from flowyarn.table.formats.base import is_true
from flowyarn.table.table_descriptor import TableDescriptor

#: Options that name the table and its catalog.
PLACE: Final = ("catalog-name", "catalog-database", "catalog-table")
#: Options that select the last snapshot of a batch read.
_BATCH_OPTIONS: Final = ("snapshot-id", "as-of-timestamp", "tag", "end-snapshot-id", "end-tag")
_STREAMING_OPTIONS: Final = ("monitor-interval", "starting-strategy", "start-snapshot-timestamp")
_START_OPTIONS: Final = ("start-snapshot-id", "start-tag")
_READING: Final = (
    "streaming",
    "split-size",
    *TIME_OPTIONS,
    *_START_OPTIONS,
    *_BATCH_OPTIONS,
    *_STREAMING_OPTIONS,
    FILTER,
)
_MERGE: Final = "merge-schema"
#: Prefixes of SQL options that are also accepted, and are stored as properties of the Iceberg
#: table.
_PROPERTIES: Final = ("format-version", "write.", "read.", "commit.", "history.", "gc.", "engine.")
#: SQL options that configure the connector, and are not stored as properties of the Iceberg table.
NO_PROPERTIES: Final = (*PLACE, *OPTIONS, *_READING, *sink_builder.OPTIONS, _MERGE)


class IcebergTable(LakeTable):
    """The `iceberg` table connector. Its sink commits at most one snapshot per checkpoint."""

    name = "iceberg"
    side_effect_free = True
    options = (*NO_PROPERTIES, *_PROPERTIES, EXPIRE_SNAPSHOTS)
    required = ("catalog-name",)

    def check(self, table: TableDescriptor) -> None:
        """Validate the table's options."""
        super().check(table)
        _catalog(table.options).check()
        scan_options(table)
        choice(table, "distribution-mode", ("none", "hash"))
        if _upserts(table) and not table.schema.primary_key:
            raise SqlError(
                "upsert-enabled needs a primary key", hint="PRIMARY KEY (column) NOT ENFORCED"
            )

    def check_keys(self, table: TableDescriptor, keys: Collection[str]) -> None:
        """Reject unknown option keys, unless they are properties of the existing Iceberg table.

        Other engines may have set table properties that this connector does not know. CREATE TABLE
        ... LIKE copies those properties as options, so they must be accepted.
        """
        try:
            super().check_keys(table, keys)
        except SqlError:
            if not set(PLACE) <= table.options.keys():
                raise
            properties: Collection[str] = ()
            with suppress(InputError):  # the table does not exist yet
                properties = _loader(table, "").load().properties
            super().check_keys(table, [key for key in keys if key not in properties])

    def is_missing(self, table: TableDescriptor, name: str) -> bool:
        return is_missing(_loader(table, name))

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        return SinkChangelogMode.UPSERTS if _upserts(table) else SinkChangelogMode.INSERTS

    def emits_typed_values(self, table: TableDescriptor) -> bool:
        return True

    def source(self, table: TableDescriptor, name: str) -> IcebergSource:
        loader = _loader(table, name)
        create_missing(loader, table)
        fields = DataTypes.ROW(table.schema.physical_fields)
        return IcebergSource(loader, fields, scan_options(table), table.options.get(FILTER))

    def sink_to(
        self,
        rows: DataStream,
        table: TableDescriptor,
        name: str,
        overwrites: Mapping[str, Any] | None,
    ) -> DataStreamSink:
        loader = _loader(table, name)
        create_missing(loader, table)
        sink = IcebergSink.for_row_data(rows).table_loader(loader)
        sink.set_all(
            {key: value for key, value in table.options.items() if key.startswith("write.")}
        )
        sink.set_all(
            {key: value for key, value in table.options.items() if key in sink_builder.OPTIONS}
        )
        # The planner chose the changelog mode from the SQL options. Take the upsert mode from the
        # same options, because the Iceberg table's own properties may differ.
        sink.upsert(_upserts(table))
        if _upserts(table):
            sink.equality_field_columns(table.schema.primary_key)
        if overwrites is not None:
            sink.overwrite(True, overwrites)
        if is_true(table.options, _MERGE):
            sink.merge_schema(DataTypes.ROW(table.schema.written_fields))
        return cast(DataStreamSink, sink.append())


def _upserts(table: TableDescriptor) -> bool:
    """Return whether the table is written in upsert mode."""
    key = sink_builder.UPSERT
    return is_true(table.options, key if key in table.options else sink_builder.PROPERTIES[key])


def _catalog(options: Mapping[str, str]) -> CatalogLoader:
    prefixes = tuple([option for option in OPTIONS if option.endswith(".")])
    catalog_options = {
        key: option for key, option in options.items() if key in OPTIONS or key.startswith(prefixes)
    }
    return CatalogLoader(options["catalog-name"], catalog_options)


def _loader(table: TableDescriptor, name: str) -> TableLoader:
    """Return a loader for the Iceberg table named by `catalog-table`, or else by `name`."""
    database = table.options.get("catalog-database", "default")
    return TableLoader(_catalog(table.options), database, table.options.get("catalog-table", name))


def scan_options(table: TableDescriptor) -> ScanOptions:
    """Convert a table's options to scan options.

    Raises:
        SqlError: If the options conflict.
    """
    options = table.options
    is_streaming = is_true(options, "streaming")
    ignored_keys = [
        key for key in (_BATCH_OPTIONS if is_streaming else _STREAMING_OPTIONS) if key in options
    ]
    if ignored_keys:
        raise SqlError(
            f"{ignored_keys[0]} has no effect {'with' if is_streaming else 'without'} 'streaming' "
            "= 'true'"
        )
    for exclusive_keys in (
        (*_BATCH_OPTIONS, "branch"),
        (*_START_OPTIONS, "start-snapshot-timestamp"),
    ):
        chosen = [key for key in exclusive_keys if key in options]
        if len(chosen) > 1:
            raise SqlError(
                f"{chosen[0]} and {chosen[1]} both select a snapshot; remove one of them"
            )

    def numbered(key: str) -> int | None:
        return number(table, key, 0) if key in options else None

    start_id, start_ms = numbered("start-snapshot-id"), numbered("start-snapshot-timestamp")
    batch_options = ScanOptions(
        snapshot_id=numbered("snapshot-id"),
        as_of_ms=numbered("as-of-timestamp"),
        ref=options.get("branch", options.get("tag", options.get("end-tag"))),
        start_id=options.get("start-tag", start_id),
        end_id=numbered("end-snapshot-id"),
        time_column=time_column(table),
        split_bytes=numbered("split-size"),
    )
    if not is_streaming:
        return batch_options
    strategies = StreamingStartingStrategy
    default_strategy = strategies.INCREMENTAL_FROM_LATEST_SNAPSHOT
    if batch_options.start_id is not None:
        default_strategy = strategies.INCREMENTAL_FROM_SNAPSHOT_ID
    if start_ms is not None:
        default_strategy = strategies.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP
    names = [
        default_strategy.name,
        *[candidate.name for candidate in strategies if candidate is not default_strategy],
    ]
    strategy = strategies[choice(table, "starting-strategy", names)]
    needed = {
        strategies.INCREMENTAL_FROM_SNAPSHOT_ID: ("start-snapshot-id", batch_options.start_id),
        strategies.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP: ("start-snapshot-timestamp", start_ms),
    }
    key, value = needed.get(strategy, ("", 0))
    if value is None:
        raise SqlError(f"the starting strategy {strategy.name} needs the option {key!r}")
    interval_ms = MONITOR_INTERVAL_MS
    if "monitor-interval" in options:
        interval_ms = milliseconds(table, "monitor-interval")
    return replace(batch_options, interval_ms=interval_ms, strategy=strategy, start_ms=start_ms)
