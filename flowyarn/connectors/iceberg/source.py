"""The Iceberg source: batch, time travel and incremental streaming reads."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, Self

from flowyarn.common.time import Duration
from flowyarn.connectors.iceberg.catalog import TableLoader
from flowyarn.connectors.iceberg.history import (
    ScanOptions,
    Snapshots,
    StreamingStartingStrategy,
    check_columns,
)
from flowyarn.connectors.lake.pruning import FileSelector
from flowyarn.connectors.lake.source import LakeSource, TableHistory
from flowyarn.connectors.lake.time_column import DEFAULT_UNIT, TimeColumn
from flowyarn.errors import ConfigurationError
from flowyarn.records.data_types import DataTypes, RowType
from flowyarn.records.sql_types import row_fields

if TYPE_CHECKING:
    from pyiceberg.table import Table

#: The default interval for polling a table for new snapshots, in ms (as in Flink's connector).
MONITOR_INTERVAL_MS: Final = 60_000


class IcebergSource(LakeSource):
    """A source that reads an Iceberg table and emits `Row` objects.

    Create it with `IcebergSource.for_row_data().table_loader(loader).build()`.

    Args:
        loader: The loader of the table to read.
        row_type: The columns to read, or None for all columns of the current schema.
        reading: The scan options, which select the snapshots. None reads the current snapshot.
        row_filter: A pyiceberg expression string for skipping files without matching rows. All
            other files are read in full, including the rows that do not match.

    Raises:
        InputError: If the table does not exist.
    """

    side_effect_free = True
    coordinator_libraries = (("pyiceberg", 160),)

    def __init__(
        self,
        loader: TableLoader,
        row_type: RowType | None = None,
        reading: ScanOptions | None = None,
        row_filter: str | None = None,
    ) -> None:
        self.loader = loader.resolved()
        self.reading = reading or ScanOptions()
        self.row_filter = row_filter
        super().__init__(
            row_type or table_type(loader.load()),
            self.reading.interval_ms,
            self.reading.time_column is not None,
            self.reading.split_bytes,
        )
        self._s3 = loader.catalog._s3

    @staticmethod
    def for_row_data() -> IcebergSource.Builder:
        """Return a builder for a source that emits `Row` objects."""
        return IcebergSource.Builder()

    class Builder:
        """A builder for `IcebergSource`. The table loader is required."""

        def __init__(self) -> None:
            self._loader: TableLoader | None = None
            self._names: Sequence[str] = ()
            self._row_filter: str | None = None
            self._streaming = False
            self._time_column: str | None = None
            self._time_unit = DEFAULT_UNIT
            self._interval_ms = MONITOR_INTERVAL_MS
            self._reading: dict[str, Any] = {}

        def table_loader(self, loader: TableLoader) -> Self:
            """Set the loader of the table to read."""
            self._loader = loader
            return self

        def project(self, *columns: str) -> Self:
            """Read only the specified columns, in the specified order."""
            self._names = columns
            return self

        def filters(self, row_filter: str) -> Self:
            """Set a filter expression, which is used to skip files that have no matching rows.

            An example is `day > '2026-12-24' AND id < 5`. Files that are not skipped are read in
            full, including the rows that do not match.
            """
            self._row_filter = row_filter
            return self

        def _set(self, **reading: Any) -> Self:
            self._reading.update(reading)
            return self

        def use_snapshot_id(self, new_snapshot_id: int) -> Self:
            """Read the table as of a snapshot."""
            return self._set(snapshot_id=new_snapshot_id)

        def as_of_timestamp(self, new_as_of_timestamp: int) -> Self:
            """Read the table as of a timestamp, in milliseconds since the epoch."""
            return self._set(as_of_ms=new_as_of_timestamp)

        def branch(self, branch: str) -> Self:
            """Read from a branch of the table."""
            return self._set(ref=branch)

        def tag(self, tag: str) -> Self:
            """Read the table as of a tag."""
            return self._set(ref=tag)

        def streaming(self, streaming: bool) -> Self:
            """Set whether the source keeps reading new snapshots. The default is false."""
            self._streaming = streaming
            return self

        def monitor_interval(self, new_monitor_interval: Duration | timedelta) -> Self:
            """Set the interval for polling new snapshots in streaming mode (default: 60 s)."""
            interval = new_monitor_interval
            is_duration = isinstance(interval, Duration)
            self._interval_ms = (
                interval.to_millis() if is_duration else int(interval.total_seconds() * 1000)  # type: ignore[union-attr]
            )
            return self

        def streaming_starting_strategy(self, new_strategy: StreamingStartingStrategy) -> Self:
            """Set the strategy that determines where a streaming read starts."""
            return self._set(strategy=new_strategy)

        def start_snapshot_id(self, new_start_snapshot_id: int) -> Self:
            """Set the snapshot from which an incremental read starts.

            A batch read starts after this snapshot. A streaming read includes this snapshot, but
            uses the setting only with the starting strategy `INCREMENTAL_FROM_SNAPSHOT_ID`.
            """
            return self._set(start_id=new_start_snapshot_id)

        def start_snapshot_timestamp(self, new_start_snapshot_timestamp: int) -> Self:
            """Set the start time of a streaming read, in milliseconds since the epoch.

            It applies to the strategy `INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP`.
            """
            return self._set(start_ms=new_start_snapshot_timestamp)

        def end_snapshot_id(self, new_end_snapshot_id: int) -> Self:
            """Set the last snapshot to read (inclusive)."""
            return self._set(end_id=new_end_snapshot_id)

        def start_tag(self, start_tag: str) -> Self:
            """Set the start snapshot by its tag. See `start_snapshot_id`."""
            return self._set(start_id=start_tag)

        def end_tag(self, end_tag: str) -> Self:
            """Set the last snapshot to read by its tag. See `end_snapshot_id`."""
            return self._set(ref=end_tag)

        def split_size(self, new_split_size: int) -> Self:
            """Set the approximate split size in bytes. A row group is never divided."""
            return self._set(split_bytes=new_split_size)

        def watermark_column(self, column_name: str) -> Self:
            """Set the event time column whose per-file minimum determines the order of reading.

            Files are read in ascending order of their minimum timestamp in this column. The
            watermark does not advance past the minimum timestamp of a file that is waiting to be
            read. With `WatermarkStrategy.no_watermarks()`, the source derives watermarks from these
            minimum timestamps alone.
            """
            self._time_column = column_name
            return self

        def watermark_column_time_unit(self, time_unit: str) -> Self:
            """Set the unit of a BIGINT watermark column, for example `MILLISECONDS`.

            The default is `MICROSECONDS`.
            """
            self._time_unit = time_unit
            return self

        def build(self) -> IcebergSource:
            """Load the table's schema and create the source.

            Raises:
                ConfigurationError: If no table loader is set.
                InputError: If the table or a projected column does not exist.
            """
            if self._loader is None:
                raise ConfigurationError(
                    "the Iceberg source has no table loader", hint="table_loader(TableLoader...)"
                )
            row_type = table_type(self._loader.load())
            if self._names:
                check_columns(self._names, row_type.names, self._loader)
                types = dict(zip(row_type.names, row_type.fields, strict=True))
                row_type = DataTypes.ROW([types[name] for name in self._names])
            interval_ms = self._interval_ms if self._streaming else None
            column = TimeColumn(self._time_column, self._time_unit) if self._time_column else None
            reading = ScanOptions(interval_ms=interval_ms, time_column=column, **self._reading)
            return IcebergSource(self._loader, row_type, reading, self._row_filter)

    def history(self, selector: FileSelector | None = None) -> TableHistory:
        return Snapshots(self.loader, self._column_names, self.reading, self.row_filter, selector)


def table_type(table: Table) -> RowType:
    """Return the row type of the table's current schema."""
    from pyiceberg.io.pyarrow import schema_to_pyarrow

    return DataTypes.ROW(row_fields(schema_to_pyarrow(table.schema())))
