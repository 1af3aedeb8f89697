"""The connector `iceberg`. Options are those of Iceberg's connector to Flink."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from flowyarn.connectors.iceberg.catalog import OPTIONS, CatalogLoader, TableLoader
from flowyarn.connectors.iceberg.definitions import create_missing
from flowyarn.connectors.iceberg.history import Reading, StreamingStartingStrategy
from flowyarn.connectors.iceberg.sink import IcebergSink
from flowyarn.connectors.iceberg.source import MONITOR_INTERVAL_MS, IcebergSource
from flowyarn.connectors.lake.filters import FILTER
from flowyarn.connectors.lake.table import TIME_OPTIONS, LakeTable, time_column
from flowyarn.connectors.lake.upserts import keyed
from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.errors import SqlError
from flowyarn.formats.table import is_true
from flowyarn.records.data_types import DataTypes
from flowyarn.table.connectors.base import Accepts, choice, milliseconds, number
from flowyarn.table.table_descriptor import TableDescriptor

#: Options that name the table and its catalog.
PLACE: Final = ("catalog-name", "catalog-database", "catalog-table")
#: Options for reading a table's present or earlier state, and for following it.
_ONCE: Final = ("snapshot-id", "as-of-timestamp", "branch", "tag", "end-snapshot-id")
_ON: Final = ("monitor-interval", "starting-strategy", "start-snapshot-timestamp")
_READING: Final = ("streaming", *TIME_OPTIONS, "start-snapshot-id", *_ONCE, *_ON, FILTER)
#: Options of writers -> the properties of the table that they replace.
_WRITING: Final = {
    "target-file-size-bytes": "write.target-file-size-bytes",
    "compression-codec": "write.parquet.compression-codec",
    "write-format": "write.format.default",
    "upsert-enabled": "write.upsert.enabled",
}
_DISTRIBUTION, _MERGE, _OVERWRITE = "distribution-mode", "merge-schema", "overwrite-enabled"
#: Prefixes of further properties that a table keeps.
_PROPERTIES: Final = ("format-version", "write.", "read.", "commit.", "history.", "gc.", "engine.")
#: Options that are no properties of the table.
NO_PROPERTIES: Final = (*PLACE, *OPTIONS, *_READING, *_WRITING, _DISTRIBUTION, _MERGE, _OVERWRITE)


class IcebergTable(LakeTable):
    """New rows, in a snapshot for each checkpoint."""

    name = "iceberg"
    options = (*NO_PROPERTIES, *_PROPERTIES)
    required = ("catalog-name",)

    def check(self, table: TableDescriptor) -> None:
        """Say what is wrong with the options."""
        super().check(table)
        _catalog(table.options).check()
        reading(table)
        choice(table, _DISTRIBUTION, ("none", "hash"))
        if _upserts(table) and not table.schema.primary_key:
            raise SqlError(
                "upsert-enabled needs a primary key", hint="PRIMARY KEY (column) NOT ENFORCED"
            )

    def accepts(self, table: TableDescriptor) -> Accepts:
        return Accepts.UPSERTS if _upserts(table) else Accepts.INSERTS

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
        if overwrites is None and is_true(table.options, _OVERWRITE):
            overwrites = {}
        loader = _loader(table, name)
        create_missing(loader, table)
        given = {_WRITING[key]: one for key, one in table.options.items() if key in _WRITING}
        keys = table.schema.primary_key if _upserts(table) else ()
        by_partition = choice(table, _DISTRIBUTION, ("none", "hash")) == "hash"
        if keys or (by_partition and table.partition_keys):
            rows = keyed(rows, keys or table.partition_keys)
        fields = DataTypes.ROW(table.schema.written_fields)
        merged_type = fields if is_true(table.options, _MERGE) else None
        return rows.sink_to(IcebergSink(loader, given, keys, merged_type, overwrites))


def _upserts(table: TableDescriptor) -> bool:
    """Whether a row takes the place of the older one with the same key."""
    key = "upsert-enabled"
    return is_true(table.options, key if key in table.options else _WRITING[key])


def _catalog(options: Mapping[str, str]) -> CatalogLoader:
    begins = tuple([one for one in OPTIONS if one.endswith(".")])
    given = {key: one for key, one in options.items() if key in OPTIONS or key.startswith(begins)}
    return CatalogLoader(options["catalog-name"], given)


def _loader(table: TableDescriptor, name: str) -> TableLoader:
    """Which table that is; by default it has the same name in the catalog."""
    database = table.options.get("catalog-database", "default")
    return TableLoader(_catalog(table.options), database, table.options.get("catalog-table", name))


def reading(table: TableDescriptor) -> Reading:
    """Which snapshots the options of a table want.

    Raises:
        SqlError: they contradict each other.
    """
    options = table.options
    goes_on = is_true(options, "streaming")
    idle = [key for key in (_ONCE if goes_on else _ON) if key in options]
    if idle:
        raise SqlError(
            f"{idle[0]} has no effect {'with' if goes_on else 'without'} 'streaming' = 'true'"
        )
    chosen = [key for key in _ONCE if key in options]
    if len(chosen) > 1:
        raise SqlError(f"{chosen[0]} and {chosen[1]} both say which snapshot: leave one out")

    def numbered(key: str) -> int | None:
        return number(table, key, 0) if key in options else None

    start_id, start_ms = numbered("start-snapshot-id"), numbered("start-snapshot-timestamp")
    if not goes_on:
        return Reading(
            snapshot_id=numbered("snapshot-id"),
            as_of_ms=numbered("as-of-timestamp"),
            ref=options.get("branch", options.get("tag")),
            start_id=start_id,
            end_id=numbered("end-snapshot-id"),
            time_column=time_column(table),
        )
    strategies = StreamingStartingStrategy
    usual = strategies.INCREMENTAL_FROM_LATEST_SNAPSHOT
    if start_id is not None:
        usual = strategies.INCREMENTAL_FROM_SNAPSHOT_ID
    if start_ms is not None:
        usual = strategies.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP
    names = [usual.name, *[one.name for one in strategies if one is not usual]]
    strategy = strategies[choice(table, "starting-strategy", names)]
    needed = {
        strategies.INCREMENTAL_FROM_SNAPSHOT_ID: ("start-snapshot-id", start_id),
        strategies.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP: ("start-snapshot-timestamp", start_ms),
    }
    key, value = needed.get(strategy, ("", 0))
    if value is None:
        raise SqlError(f"the starting strategy {strategy.name} needs the option {key!r}")
    interval_ms = MONITOR_INTERVAL_MS
    if "monitor-interval" in options:
        interval_ms = milliseconds(table, "monitor-interval")
    return Reading(
        interval_ms=interval_ms,
        strategy=strategy,
        start_id=start_id,
        start_ms=start_ms,
        time_column=time_column(table),
    )
