"""Reads Iceberg tables: as they are or were, or as they grow, snapshot by snapshot."""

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
from flowyarn.connectors.lake.source import LakeSource, TableHistory
from flowyarn.connectors.lake.time_column import USUAL_UNIT, TimeColumn
from flowyarn.connectors.lake.types import row_fields
from flowyarn.errors import ConfigurationError
from flowyarn.records.data_types import DataTypes, RowType

if TYPE_CHECKING:
    from pyiceberg.table import Table

#: How often a table is asked for a new snapshot, ms (as in Flink's connector).
MONITOR_INTERVAL_MS: Final = 60_000


class IcebergSource(LakeSource):
    """Reads the rows of an Iceberg table as Rows.

    `IcebergSource.for_row_data().table_loader(loader).build()`.

    Args:
        loader: says which table.
        row_type: the columns that are read; None: all that the table has now.
        reading: which snapshots.
        row_filter: an expression of pyiceberg's as a text; files without such rows are not read.
            (Files that have some are read whole.)

    Raises:
        InputError: there is no table.
    """

    side_effect_free = True

    def __init__(
        self,
        loader: TableLoader,
        row_type: RowType | None = None,
        reading: ScanOptions | None = None,
        row_filter: str | None = None,
    ) -> None:
        self.loader = loader.travelling()
        self.reading = reading or ScanOptions()
        self.row_filter = row_filter
        super().__init__(
            row_type or table_type(loader.load()),
            self.reading.interval_ms,
            self.reading.time_column is not None,
            self.reading.split_bytes,
        )

    @staticmethod
    def for_row_data() -> IcebergSource.Builder:
        """Configure a source."""
        return IcebergSource.Builder()

    class Builder:
        """Configures a source."""

        def __init__(self) -> None:
            self._loader: TableLoader | None = None
            self._names: Sequence[str] = ()
            self._row_filter: str | None = None
            self._streaming = False
            self._time_column: str | None = None
            self._time_unit = USUAL_UNIT
            self._interval_ms = MONITOR_INTERVAL_MS
            self._reading: dict[str, Any] = {}

        def table_loader(self, loader: TableLoader) -> Self:
            """Say which table."""
            self._loader = loader
            return self

        def project(self, *columns: str) -> Self:
            """Read these columns only."""
            self._names = columns
            return self

        def filters(self, row_filter: str) -> Self:
            """Leave out files without rows such as `day > '2026-12-24' AND id < 5`."""
            self._row_filter = row_filter
            return self

        def _set(self, **reading: Any) -> Self:
            self._reading.update(reading)
            return self

        def use_snapshot_id(self, new_snapshot_id: int) -> Self:
            """Read the table as it was in a snapshot."""
            return self._set(snapshot_id=new_snapshot_id)

        def as_of_timestamp(self, new_as_of_timestamp: int) -> Self:
            """Read the table as it was at a time, in ms since 1970."""
            return self._set(as_of_ms=new_as_of_timestamp)

        def branch(self, branch: str) -> Self:
            """Read the table as a branch has it."""
            return self._set(ref=branch)

        def tag(self, tag: str) -> Self:
            """Read the table as a tag has it."""
            return self._set(ref=tag)

        def streaming(self, streaming: bool) -> Self:
            """Go on with what comes."""
            self._streaming = streaming
            return self

        def monitor_interval(self, new_monitor_interval: Duration | timedelta) -> Self:
            """How often to look for new snapshots."""
            given = new_monitor_interval
            is_ours = isinstance(given, Duration)
            self._interval_ms = (
                given.to_millis() if is_ours else int(given.total_seconds() * 1000)  # type: ignore[union-attr]
            )
            return self

        def streaming_starting_strategy(self, new_strategy: StreamingStartingStrategy) -> Self:
            """What is read first."""
            return self._set(strategy=new_strategy)

        def start_snapshot_id(self, new_start_snapshot_id: int) -> Self:
            """The snapshot by which the strategy goes."""
            return self._set(start_id=new_start_snapshot_id)

        def start_snapshot_timestamp(self, new_start_snapshot_timestamp: int) -> Self:
            """The time by which the strategy goes, in ms since 1970."""
            return self._set(start_ms=new_start_snapshot_timestamp)

        def end_snapshot_id(self, new_end_snapshot_id: int) -> Self:
            """The last snapshot that is read."""
            return self._set(end_id=new_end_snapshot_id)

        def start_tag(self, start_tag: str) -> Self:
            """`start_snapshot_id`, by a tag."""
            return self._set(start_id=start_tag)

        def end_tag(self, end_tag: str) -> Self:
            """`end_snapshot_id`, by a tag."""
            return self._set(ref=end_tag)

        def split_size(self, new_split_size: int) -> Self:
            """Read files in parts of about so many bytes; a row group is never divided."""
            return self._set(split_bytes=new_split_size)

        def watermark_column(self, column_name: str) -> Self:
            """Read files in the order of their earliest times in this column.

            No watermark passes a row of a file that is known. With `no_watermarks()` the source
            makes them of these times alone.
            """
            self._time_column = column_name
            return self

        def watermark_column_time_unit(self, time_unit: str) -> Self:
            """What that column counts if it is a BIGINT: MILLISECONDS ...; else MICROSECONDS."""
            self._time_unit = time_unit
            return self

        def build(self) -> IcebergSource:
            """The source; the table tells its columns.

            Raises:
                ConfigurationError: no table was named.
                InputError: there is no such table or column.
            """
            if self._loader is None:
                raise ConfigurationError(
                    "the source does not know its table", hint="table_loader(TableLoader...)"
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

    def history(self) -> TableHistory:
        return Snapshots(self.loader, self.row_type.names, self.reading, self.row_filter)


def table_type(table: Table) -> RowType:
    """All columns of a table."""
    from pyiceberg.io.pyarrow import schema_to_pyarrow

    return DataTypes.ROW(row_fields(schema_to_pyarrow(table.schema())))
