"""The connector `iceberg`. Options are those of Iceberg's connector to Flink."""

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
#: Options for reading a table's present or earlier state, and for following it.
_LAST: Final = ("snapshot-id", "as-of-timestamp", "tag", "end-snapshot-id", "end-tag")
_ON: Final = ("monitor-interval", "starting-strategy", "start-snapshot-timestamp")
_FIRST: Final = ("start-snapshot-id", "start-tag")
_READING: Final = ("streaming", "split-size", *TIME_OPTIONS, *_FIRST, *_LAST, *_ON, FILTER)
_MERGE: Final = "merge-schema"
#: Prefixes of further properties that a table keeps.
_PROPERTIES: Final = ("format-version", "write.", "read.", "commit.", "history.", "gc.", "engine.")
#: Options that are no properties of the table.
NO_PROPERTIES: Final = (*PLACE, *OPTIONS, *_READING, *sink_builder.OPTIONS, _MERGE)


class IcebergTable(LakeTable):
    """New rows, in a snapshot for each checkpoint."""

    name = "iceberg"
    side_effect_free = True
    options = (*NO_PROPERTIES, *_PROPERTIES, EXPIRE_SNAPSHOTS)
    required = ("catalog-name",)

    def check(self, table: TableDescriptor) -> None:
        """Say what is wrong with the options."""
        super().check(table)
        _catalog(table.options).check()
        reading(table)
        choice(table, "distribution-mode", ("none", "hash"))
        if _upserts(table) and not table.schema.primary_key:
            raise SqlError(
                "upsert-enabled needs a primary key", hint="PRIMARY KEY (column) NOT ENFORCED"
            )

    def check_keys(self, table: TableDescriptor, keys: Collection[str]) -> None:
        """Properties that other engines gave the table are known, too: LIKE copies them."""
        try:
            super().check_keys(table, keys)
        except SqlError:
            if not set(PLACE) <= table.options.keys():
                raise
            own: Collection[str] = ()
            with suppress(InputError):  # there is no such table yet
                own = _loader(table, "").load().properties
            super().check_keys(table, [key for key in keys if key not in own])

    def is_missing(self, table: TableDescriptor, name: str) -> bool:
        return is_missing(_loader(table, name))

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        return SinkChangelogMode.UPSERTS if _upserts(table) else SinkChangelogMode.INSERTS

    def gives_typed_values(self, table: TableDescriptor) -> bool:
        return True

    def source(self, table: TableDescriptor, name: str) -> IcebergSource:
        loader = _loader(table, name)
        create_missing(loader, table)
        fields = DataTypes.ROW(table.schema.physical_fields)
        return IcebergSource(loader, fields, reading(table), table.options.get(FILTER))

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
        sink.set_all({key: one for key, one in table.options.items() if key.startswith("write.")})
        sink.set_all(
            {key: one for key, one in table.options.items() if key in sink_builder.OPTIONS}
        )
        # The planner has to know this, and may not have seen the table's properties.
        sink.upsert(_upserts(table))
        if _upserts(table):
            sink.equality_field_columns(table.schema.primary_key)
        if overwrites is not None:
            sink.overwrite(True, overwrites)
        if is_true(table.options, _MERGE):
            sink.merge_schema(DataTypes.ROW(table.schema.written_fields))
        return cast(DataStreamSink, sink.append())


def _upserts(table: TableDescriptor) -> bool:
    """Whether a row takes the place of the older one with the same key."""
    key = sink_builder.UPSERT
    return is_true(table.options, key if key in table.options else sink_builder.PROPERTIES[key])


def _catalog(options: Mapping[str, str]) -> CatalogLoader:
    begins = tuple([one for one in OPTIONS if one.endswith(".")])
    given = {key: one for key, one in options.items() if key in OPTIONS or key.startswith(begins)}
    return CatalogLoader(options["catalog-name"], given)


def _loader(table: TableDescriptor, name: str) -> TableLoader:
    """Which table that is; by default it has the same name in the catalog."""
    database = table.options.get("catalog-database", "default")
    return TableLoader(_catalog(table.options), database, table.options.get("catalog-table", name))


def reading(table: TableDescriptor) -> ScanOptions:
    """Which snapshots the options of a table want.

    Raises:
        SqlError: they contradict each other.
    """
    options = table.options
    goes_on = is_true(options, "streaming")
    idle = [key for key in (_LAST if goes_on else _ON) if key in options]
    if idle:
        raise SqlError(
            f"{idle[0]} has no effect {'with' if goes_on else 'without'} 'streaming' = 'true'"
        )
    for rivals in ((*_LAST, "branch"), (*_FIRST, "start-snapshot-timestamp")):
        chosen = [key for key in rivals if key in options]
        if len(chosen) > 1:
            raise SqlError(f"{chosen[0]} and {chosen[1]} both say which snapshot: leave one out")

    def numbered(key: str) -> int | None:
        return number(table, key, 0) if key in options else None

    start_id, start_ms = numbered("start-snapshot-id"), numbered("start-snapshot-timestamp")
    once = ScanOptions(
        snapshot_id=numbered("snapshot-id"),
        as_of_ms=numbered("as-of-timestamp"),
        ref=options.get("branch", options.get("tag", options.get("end-tag"))),
        start_id=options.get("start-tag", start_id),
        end_id=numbered("end-snapshot-id"),
        time_column=time_column(table),
        split_bytes=numbered("split-size"),
    )
    if not goes_on:
        return once
    strategies = StreamingStartingStrategy
    usual = strategies.INCREMENTAL_FROM_LATEST_SNAPSHOT
    if once.start_id is not None:
        usual = strategies.INCREMENTAL_FROM_SNAPSHOT_ID
    if start_ms is not None:
        usual = strategies.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP
    names = [usual.name, *[one.name for one in strategies if one is not usual]]
    strategy = strategies[choice(table, "starting-strategy", names)]
    needed = {
        strategies.INCREMENTAL_FROM_SNAPSHOT_ID: ("start-snapshot-id", once.start_id),
        strategies.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP: ("start-snapshot-timestamp", start_ms),
    }
    key, value = needed.get(strategy, ("", 0))
    if value is None:
        raise SqlError(f"the starting strategy {strategy.name} needs the option {key!r}")
    interval_ms = MONITOR_INTERVAL_MS
    if "monitor-interval" in options:
        interval_ms = milliseconds(table, "monitor-interval")
    return replace(once, interval_ms=interval_ms, strategy=strategy, start_ms=start_ms)
