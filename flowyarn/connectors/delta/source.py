"""A source that reads a snapshot of a Delta table, or continuously reads new versions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, Self

from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.history import LATEST, ScanOptions, Versions, check_columns
from flowyarn.connectors.lake.pruning import FileSelector
from flowyarn.connectors.lake.source import LakeSource, TableHistory
from flowyarn.connectors.lake.time_column import DEFAULT_UNIT, TimeColumn
from flowyarn.io import filesystems as fs
from flowyarn.records.data_types import DataTypes, RowType
from flowyarn.records.sql_types import row_fields

if TYPE_CHECKING:
    from deltalake import DeltaTable

#: Default interval between checks for new versions, in milliseconds, as in Flink's connector.
CHECK_INTERVAL_MS: Final = 5_000


class DeltaSource(LakeSource):
    """A source that reads a Delta table as `Row` records.

    Create the source with `DeltaSource.for_bounded_row_data(path).build()` or
    `DeltaSource.for_continuous_row_data(path).build()`.

    Args:
        path: The table's local directory or URL.
        row_type: The columns to read, or None for all of the table's current columns.
        reading: The scan options, which select the versions to read. By default, the source reads
            the latest snapshot.
        row_filter: A SQL predicate used to skip files without matching rows. All other files are
            read in full.

    Raises:
        InputError: If `row_type` is None and the table does not exist. In all other cases, a
            missing table, column or version is detected only when the job runs.
    """

    side_effect_free = True
    coordinator_libraries = (("deltalake", 300),)

    def __init__(
        self,
        path: str,
        row_type: RowType | None = None,
        reading: ScanOptions | None = None,
        row_filter: str | None = None,
    ) -> None:
        self.path = fs.absolute(path).rstrip("/")
        self.reading = reading or ScanOptions()
        self.row_filter = row_filter
        super().__init__(
            row_type or table_type(log.open_table(self.path)),
            self.reading.interval_ms,
            self.reading.time_column is not None,
        )

    @staticmethod
    def for_bounded_row_data(path: str, hadoop_configuration: Any = None) -> _BoundedBuilder:
        """Return a builder for a bounded source that reads one snapshot of a table.

        Args:
            path: The table's local directory or URL.
            hadoop_configuration: Ignored. Accepted for compatibility with Flink's connector.

        Example:
            >>> import tempfile
            >>> import pyarrow as pa
            >>> from deltalake import write_deltalake
            >>> from flowyarn.common import WatermarkStrategy
            >>> from flowyarn.datastream.connectors.delta import DeltaSource
            >>> with tempfile.TemporaryDirectory() as path:
            ...     write_deltalake(path, pa.table({"id": [1, 2]}))
            ...     source = DeltaSource.for_bounded_row_data(path).build()
            ...     rows = env.from_source(source, WatermarkStrategy.no_watermarks(), "ids")
            ...     sorted(row[0] for row in rows.execute_and_collect())
            [1, 2]
        """
        return _BoundedBuilder(path)

    @staticmethod
    def for_continuous_row_data(path: str, hadoop_configuration: Any = None) -> _ContinuousBuilder:
        """Return a builder for an unbounded source that reads a snapshot and then new versions.

        Args:
            path: The table's local directory or URL.
            hadoop_configuration: Ignored. Accepted for compatibility with Flink's connector.
        """
        return _ContinuousBuilder(path)

    def history(self, selector: FileSelector | None = None) -> TableHistory:
        return Versions(self.path, self._column_names, self.reading, self.row_filter, selector)


class _Builder:
    def __init__(self, path: str) -> None:
        self._path = path
        self._names: Sequence[str] = ()
        self._reading: dict[str, Any] = {}

    def column_names(self, *column_names: str) -> Self:
        """Read only the given columns."""
        self._names = column_names
        return self

    def watermark_column(self, column_name: str, time_unit: str = DEFAULT_UNIT) -> Self:
        """Read the data files in event-time order, like `IcebergSource`.

        Each file is ranked by its earliest timestamp in the given column.

        Args:
            column_name: The name of a TIMESTAMP, TIMESTAMP_LTZ or BIGINT column.
            time_unit: The unit of a BIGINT column, such as `"MILLISECONDS"`. Defaults to
                `"MICROSECONDS"`.
        """
        return self._set(time_column=TimeColumn(column_name, time_unit))

    def _set(self, **reading: Any) -> Self:
        self._reading.update(reading)
        return self

    def build(self) -> DeltaSource:
        """Return the configured source, with the row type taken from the table's schema.

        Raises:
            InputError: If the table or a selected column does not exist.
        """
        row_type = table_type(log.open_table(fs.absolute(self._path)))
        if self._names:
            check_columns(self._names, row_type.names, self._path)
            types = dict(zip(row_type.names, row_type.fields, strict=True))
            row_type = DataTypes.ROW([types[name] for name in self._names])
        return DeltaSource(self._path, row_type, ScanOptions(**self._reading))


class _BoundedBuilder(_Builder):
    """Builder for a bounded `DeltaSource`."""

    def version_as_of(self, snapshot_version: int) -> Self:
        """Read the snapshot of the given version."""
        return self._set(version=snapshot_version)

    def timestamp_as_of(self, snapshot_timestamp: str) -> Self:
        """Read the snapshot as of a timestamp, such as `2026-12-24 18:00:00` (UTC)."""
        return self._set(version=snapshot_timestamp)


class _ContinuousBuilder(_Builder):
    """Builder for an unbounded `DeltaSource`."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self._reading["interval_ms"] = CHECK_INTERVAL_MS

    def starting_version(self, starting_version: int | str) -> Self:
        """Read only the rows added in or after a version, given as a number or `"latest"`."""
        return self._set(version=LATEST if starting_version == LATEST else int(starting_version))

    def starting_timestamp(self, starting_timestamp: str) -> Self:
        """Read only the rows added at or after a timestamp."""
        return self._set(version=starting_timestamp)

    def update_check_interval_millis(self, update_check_interval: int) -> Self:
        """Set the interval between checks for new versions, in milliseconds (default 5,000)."""
        return self._set(interval_ms=update_check_interval)

    def ignore_deletes(self, ignore_deletes: bool) -> Self:
        """Set whether to skip versions that only delete rows, instead of failing."""
        return self._set(ignores_deletes=ignore_deletes)

    def ignore_changes(self, ignore_changes: bool) -> Self:
        """Set whether to continue instead of failing when a table version updates rows.

        An update rewrites data files, and all rows in the rewritten files are emitted again.
        """
        return self._set(ignores_changes=ignore_changes)


def table_type(table: DeltaTable) -> RowType:
    """Return the row type with all columns of a table."""
    return DataTypes.ROW(row_fields(log.arrow_schema(table)))
