"""Reads Delta tables: as they are or were, or as they grow, version by version."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, Self

from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.history import LATEST, ScanOptions, Versions, check_columns
from flowyarn.connectors.lake.source import LakeSource, TableHistory
from flowyarn.connectors.lake.time_column import USUAL_UNIT, TimeColumn
from flowyarn.connectors.lake.types import row_fields
from flowyarn.io import filesystems as fs
from flowyarn.records.data_types import DataTypes, RowType

if TYPE_CHECKING:
    from deltalake import DeltaTable

#: How often a table is asked for a new version, ms (as in Flink's connector).
CHECK_INTERVAL_MS: Final = 5_000


class DeltaSource(LakeSource):
    """Reads the rows of a Delta table as Rows.

    `DeltaSource.for_bounded_row_data(path).build()`, or `for_continuous_row_data`.

    Args:
        path: a local directory or a URL.
        row_type: the columns that are read; None: all that the table has now.
        reading: which versions.
        row_filter: a condition of SQL; files without such rows are not read. (Files that have some
            are read whole.)

    Raises:
        InputError: there is no table, or it has no such column or version.
    """

    side_effect_free = True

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
        """Read what the table has, and end."""
        return _BoundedBuilder(path)

    @staticmethod
    def for_continuous_row_data(path: str, hadoop_configuration: Any = None) -> _ContinuousBuilder:
        """Read what the table has, and then what comes."""
        return _ContinuousBuilder(path)

    def history(self) -> TableHistory:
        return Versions(self.path, self.row_type.names, self.reading, self.row_filter)


class _Builder:
    def __init__(self, path: str) -> None:
        self._path = path
        self._names: Sequence[str] = ()
        self._reading: dict[str, Any] = {}

    def column_names(self, *column_names: str) -> Self:
        """Read these columns only."""
        self._names = column_names
        return self

    def watermark_column(self, column_name: str, time_unit: str = USUAL_UNIT) -> Self:
        """Read files in the order of their earliest times in this column, as `IcebergSource` does.

        Args:
            column_name: of a TIMESTAMP, TIMESTAMP_LTZ or BIGINT.
            time_unit: what a BIGINT counts: MILLISECONDS ...
        """
        return self._set(time_column=TimeColumn(column_name, time_unit))

    def _set(self, **reading: Any) -> Self:
        self._reading.update(reading)
        return self

    def build(self) -> DeltaSource:
        """The source; the table tells its columns.

        Raises:
            InputError: there is no such table or column.
        """
        row_type = table_type(log.open_table(fs.absolute(self._path)))
        if self._names:
            check_columns(self._names, row_type.names, self._path)
            types = dict(zip(row_type.names, row_type.fields, strict=True))
            row_type = DataTypes.ROW([types[name] for name in self._names])
        return DeltaSource(self._path, row_type, ScanOptions(**self._reading))


class _BoundedBuilder(_Builder):
    """Configures a source that ends."""

    def version_as_of(self, snapshot_version: int) -> Self:
        """Read the table as it was in a version."""
        return self._set(version=snapshot_version)

    def timestamp_as_of(self, snapshot_timestamp: str) -> Self:
        """Read the table as it was at a time, such as `2026-12-24 18:00:00` (UTC)."""
        return self._set(version=snapshot_timestamp)


class _ContinuousBuilder(_Builder):
    """Configures a source that goes on."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self._reading["interval_ms"] = CHECK_INTERVAL_MS

    def starting_version(self, starting_version: int | str) -> Self:
        """Read what came with this version, or `latest`, and later; not what was there before."""
        return self._set(version=LATEST if starting_version == LATEST else int(starting_version))

    def starting_timestamp(self, starting_timestamp: str) -> Self:
        """The same, from a time on."""
        return self._set(version=starting_timestamp)

    def update_check_interval_millis(self, update_check_interval: int) -> Self:
        """How often to look for new versions."""
        return self._set(interval_ms=update_check_interval)

    def ignore_deletes(self, ignore_deletes: bool) -> Self:
        """Go on when rows are deleted, which the stream does not tell."""
        return self._set(ignores_deletes=ignore_deletes)

    def ignore_changes(self, ignore_changes: bool) -> Self:
        """Go on when rows are changed: those that were rewritten with them come again."""
        return self._set(ignores_changes=ignore_changes)


def table_type(table: DeltaTable) -> RowType:
    """All columns of a table."""
    return DataTypes.ROW(row_fields(log.arrow_schema(table)))
