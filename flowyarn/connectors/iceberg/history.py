"""Selection of the Iceberg snapshots to read, and discovery of the files that they added."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.config.options import SKIP_LOST_INPUT
from flowyarn.connectors.iceberg.bounds import selects_files
from flowyarn.connectors.iceberg.catalog import TableLoader, translate_errors
from flowyarn.connectors.iceberg.fields import pruning_filter, stored_fields
from flowyarn.connectors.iceberg.scan import (
    Earliest,
    IcebergSplit,
    Selects,
    added_files,
    ancestors,
    files_of,
    is_first,
)
from flowyarn.connectors.lake.pruning import FileSelector
from flowyarn.connectors.lake.source import (
    CURRENT_ROWS,
    HistoryLostError,
    IncrementalScanResult,
    TableHistory,
    UnreadableCommitError,
)
from flowyarn.connectors.lake.time_column import TimeColumn
from flowyarn.errors import InputError, InputLostError, MissingInputError
from flowyarn.io.lost_input import skip_hint

if TYPE_CHECKING:
    from pyiceberg.manifest import DataFile
    from pyiceberg.schema import Schema
    from pyiceberg.table import Table
    from pyiceberg.table.snapshots import Snapshot

_EXPIRED_HINT: Final = skip_hint(
    "continue with the earliest retained snapshot",
    "increase history.expire.max-snapshot-age-ms to retain snapshots longer",
)
_MISSING_HINT: Final = (
    f"select an existing snapshot; {SKIP_LOST_INPUT.key} does not replace a selected snapshot"
)
#: The position from which a scan returns the changes of all retained snapshots.
_EARLIEST: Final = "earliest"
#: Maps each Iceberg timestamp type to the time unit of the minimum and maximum values that Iceberg
#: records per data file for such a column.
_TIME_UNITS: Final = {
    "timestamp": "MICROSECONDS",
    "timestamptz": "MICROSECONDS",
    "timestamp_ns": "NANOSECONDS",
    "timestamptz_ns": "NANOSECONDS",
}


class StreamingStartingStrategy(Enum):
    """The position at which a streaming Iceberg source starts reading."""

    #: Read all current rows of the table, then read new snapshots incrementally.
    TABLE_SCAN_THEN_INCREMENTAL = "TABLE_SCAN_THEN_INCREMENTAL"
    #: Start with the changes of the latest snapshot. This is the default, except for SQL tables
    #: that set a start snapshot, tag or timestamp.
    INCREMENTAL_FROM_LATEST_SNAPSHOT = "INCREMENTAL_FROM_LATEST_SNAPSHOT"
    #: Start after the latest snapshot.
    INCREMENTAL_FROM_LATEST_SNAPSHOT_EXCLUSIVE = "INCREMENTAL_FROM_LATEST_SNAPSHOT_EXCLUSIVE"
    #: Start with the changes of the earliest retained snapshot.
    INCREMENTAL_FROM_EARLIEST_SNAPSHOT = "INCREMENTAL_FROM_EARLIEST_SNAPSHOT"
    #: Start with the changes of the specified snapshot.
    INCREMENTAL_FROM_SNAPSHOT_ID = "INCREMENTAL_FROM_SNAPSHOT_ID"
    #: Start with the first snapshot at or after the specified time.
    INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP = "INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP"


@dataclass(frozen=True)
class ScanOptions:
    """Options that select the data to read from a table.

    Attributes:
        snapshot_id: The snapshot to read.
        as_of_ms: The time, in epoch milliseconds, as of which the table is read.
        ref: The branch or tag to read.
        interval_ms: The polling interval for new snapshots, or `None` for a bounded read.
        strategy: The starting strategy of a streaming read.
        start_id: The snapshot ID or tag for the starting strategy. A bounded read includes only the
            changes after this snapshot.
        start_ms: The time for the starting strategy, in epoch milliseconds.
        end_id: The last snapshot of a bounded read that starts from `start_id`.
        time_column: The column that determines the order in which files are read. Files are ordered
            by their smallest value in this column. `None` reads them in commit order.
        split_bytes: The approximate split size in bytes. See `part_bytes` of `LakeSource`.
    """

    snapshot_id: int | None = None
    as_of_ms: int | None = None
    ref: str | None = None
    interval_ms: int | None = None
    strategy: StreamingStartingStrategy = StreamingStartingStrategy.INCREMENTAL_FROM_LATEST_SNAPSHOT
    start_id: int | str | None = None
    start_ms: int | None = None
    end_id: int | None = None
    time_column: TimeColumn | None = None
    split_bytes: int | None = None


def check_columns(names: Sequence[str], available: Sequence[str], loader: TableLoader) -> None:
    """Check that a table has all the requested columns.

    Raises:
        InputError: If a column is missing.
    """
    missing = [name for name in names if name not in available]
    if missing:
        raise InputError(
            f"{loader} has no column {missing[0]!r}",
            detail=f"available columns: {', '.join(available)}",
        )


class Snapshots(TableHistory):
    """Discovers the files to read in an Iceberg table's snapshot history.

    Each scan continues from the position that the previous scan returned. The position is the ID of
    the last scanned snapshot, or 0 if the table had no snapshots.
    """

    def __init__(
        self,
        loader: TableLoader,
        names: Sequence[str],
        reading: ScanOptions,
        row_filter: str | None,
        selector: FileSelector | None = None,
    ) -> None:
        self._selector = selector
        self._loader = loader
        self._names = names
        self._reading = reading
        self._filter = row_filter
        self._table: Table | None = None
        #: The schema at the first scan. A running job follows its columns through later renames.
        self._schema: Schema | None = None

    def since(self, seen: int | str | None) -> IncrementalScanResult:
        with translate_errors(f"reading {self._loader}", InputError):
            if self._table is None:
                self._table = self._loader.load()
            else:  # reuse the catalog client; `refresh` would reject a replaced table
                self._table = self._table.catalog.load_table(self._table.name())
            metadata = self._table.metadata
            # The UUID is optional in format version 1, and pyiceberg's default is random.
            if "table_uuid" in metadata.model_fields_set:
                self._adopt_table(str(self._loader), str(metadata.table_uuid))
            if seen == CURRENT_ROWS:
                self._schema = None
            if self._schema is None:
                column_names = [field.name for field in self._table.schema().fields]
                check_columns(self._names, column_names, self._loader)
                self._schema = self._table.schema()
            row_filter = pruning_filter(self._table, self._schema, self._filter)
            selects = None
            if self._selector is not None:
                selects = selects_files(self._table, self._schema, self._selector)
            scan = self._scan_increment(self._table, seen, row_filter, selects)
            columns = stored_fields(self._table, self._schema)
            commits = [
                [replace(split, columns=columns) for split in files] for files in scan.commits
            ]
            return IncrementalScanResult(scan.seen, commits)

    def _scan_increment(
        self, table: Table, seen: int | str | None, row_filter: Any, selects: Selects | None
    ) -> IncrementalScanResult:
        options, latest = self._reading, self._target_snapshot(table)
        earliest = self._earliest(table)
        if latest is None:
            if isinstance(seen, int) and seen:
                raise self._gap(table, seen, [])
            return IncrementalScanResult(0, [])
        is_full_scan = (
            options.start_id is None
            if options.interval_ms is None
            else options.strategy is StreamingStartingStrategy.TABLE_SCAN_THEN_INCREMENTAL
        )
        if seen == CURRENT_ROWS or (seen is None and is_full_scan):
            return IncrementalScanResult(
                latest.snapshot_id, [files_of(table, latest, row_filter, earliest, selects)]
            )
        new = self._after(table, latest, seen)
        return IncrementalScanResult(
            latest.snapshot_id,
            [self._added(table, snapshot, row_filter, earliest, selects) for snapshot in new],
        )

    def _earliest(self, table: Table) -> Earliest:
        """Return a function that computes the earliest timestamp in a data file.

        Raises:
            InputError: If the time column is missing or has an unsupported type.
        """
        time = self._reading.time_column
        if time is None:
            return lambda file: NO_TIMESTAMP
        schema = table.schema() if self._schema is None else self._schema
        check_columns([time.name], [field.name for field in schema.fields], self._loader)
        column = schema.find_field(time.name)
        kind = str(column.field_type)
        if kind not in ("long", *_TIME_UNITS):
            raise time.wrong_type(self._loader, kind)
        in_ms = TimeColumn(time.name, _TIME_UNITS.get(kind, time.unit)).milliseconds

        def earliest(file: DataFile) -> int:
            bound = (file.lower_bounds or {}).get(column.field_id)
            return in_ms(int.from_bytes(bound, "little", signed=True)) if bound else NO_TIMESTAMP

        return earliest

    def _target_snapshot(self, table: Table) -> Snapshot | None:
        """Return the last snapshot to read, or `None` if the table has no snapshots.

        Raises:
            InputLostError: If the requested snapshot does not exist.
            MissingInputError: If the requested branch or tag does not exist.
        """
        reading = self._reading
        description, snapshot = "", table.current_snapshot()
        snapshot_id = reading.snapshot_id or reading.end_id
        if snapshot_id is not None:
            description, snapshot = f"snapshot {snapshot_id}", table.snapshot_by_id(snapshot_id)
        elif reading.ref is not None:
            description = f"branch or tag {reading.ref!r}"
            snapshot = table.snapshot_by_name(reading.ref) if reading.ref in table.refs() else None
        elif reading.as_of_ms is not None:
            description = f"snapshot as of {reading.as_of_ms} ms since the epoch"
            snapshot = table.snapshot_as_of_timestamp(reading.as_of_ms)
        if snapshot is None and snapshot_id is None and reading.ref is not None:
            raise MissingInputError(f"{self._loader} has no {description}")
        if description and snapshot is None:
            raise InputLostError(
                f"{self._loader} has no {description}",
                detail=f"the table has {len(table.snapshots())} snapshots; others may have expired",
                hint=_MISSING_HINT,
            )
        return snapshot

    def _after(self, table: Table, now: Snapshot, seen: int | str | None) -> list[Snapshot]:
        """Return the unread snapshots, oldest first.

        Raises:
            HistoryLostError: If an unread snapshot has expired, or the last scanned snapshot was
                rolled back.
        """
        lineage = ancestors(table.metadata, now.snapshot_id)
        ids = [snapshot.snapshot_id for snapshot in lineage]
        if seen is None:
            return lineage[: self._first(table, ids, lineage)][::-1]
        if isinstance(seen, str):
            return lineage[::-1]
        if seen in ids:
            return lineage[: ids.index(seen)][::-1]
        if seen == lineage[-1].parent_snapshot_id or (seen == 0 and is_first(table, lineage[-1])):
            return lineage[::-1]
        raise self._gap(table, seen, ids)

    def _gap(self, table: Table, seen: int, ids: list[int]) -> HistoryLostError:
        """Return the error for a position that is not in the lineage `ids`, newest first."""
        if table.snapshot_by_id(seen) is not None:
            read_ids = {snapshot.snapshot_id for snapshot in ancestors(table.metadata, seen)}
            # Continuing before the last common snapshot would repeat its rows.
            if common_id := next(filter(read_ids.__contains__, ids), None):
                return HistoryLostError(
                    f"{self._loader} was rolled back to snapshot {common_id}",
                    common_id,
                    detail=f"the job has already read up to snapshot {seen}",
                    hint=skip_hint("continue with the snapshots after the rollback"),
                )
        return HistoryLostError(
            f"snapshots of {self._loader} expired before this job read them",
            _EARLIEST,
            detail=f"last snapshot read: {seen or 'none'}; it may have been rolled back\n"
            f"earliest retained snapshot: {ids[-1] if ids else 'none'}",
            hint=_EXPIRED_HINT,
        )

    def _first(self, table: Table, ids: list[int], line: list[Snapshot]) -> int:
        """Return how many snapshots the source's first scan reads, counting from the newest.

        The number depends on the configured start snapshot or starting strategy.
        """
        reading, strategy = self._reading, self._reading.strategy
        if reading.interval_ms is None or (
            strategy is StreamingStartingStrategy.INCREMENTAL_FROM_SNAPSHOT_ID
        ):
            tag = table.refs().get(str(reading.start_id))
            start_id = (
                tag.snapshot_id if tag and isinstance(reading.start_id, str) else reading.start_id
            )
            if start_id not in ids:
                raise InputLostError(
                    f"{self._loader} has no snapshot {reading.start_id}",
                    detail="the snapshot may have expired or belong to another branch",
                    hint=_MISSING_HINT,
                )
            return ids.index(start_id) + (reading.interval_ms is not None)
        if strategy is StreamingStartingStrategy.INCREMENTAL_FROM_EARLIEST_SNAPSHOT:
            return len(ids)
        if strategy is StreamingStartingStrategy.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP:
            start_ms = reading.start_ms or 0
            if line[-1].timestamp_ms > start_ms and not is_first(table, line[-1]):
                raise HistoryLostError(
                    f"snapshots of {self._loader} since {start_ms} ms may have expired",
                    _EARLIEST,
                    detail=f"the oldest retained snapshot has timestamp {line[-1].timestamp_ms} ms",
                    hint=f"start at that time or later; {_EXPIRED_HINT}",
                )
            return len([snapshot for snapshot in line if snapshot.timestamp_ms >= start_ms])
        return int(strategy is StreamingStartingStrategy.INCREMENTAL_FROM_LATEST_SNAPSHOT)

    def _added(
        self,
        table: Table,
        snapshot: Snapshot,
        row_filter: Any,
        earliest: Earliest,
        selects: Selects | None,
    ) -> Sequence[IcebergSplit]:
        """Return the splits for the files that a snapshot added.

        Raises:
            UnreadableCommitError: If the snapshot updates or deletes rows.
        """
        from pyiceberg.table.snapshots import Operation

        operation = Operation.APPEND if snapshot.summary is None else snapshot.summary.operation
        if operation == Operation.APPEND:
            return added_files(table, snapshot, row_filter, earliest, selects)
        if operation == Operation.REPLACE:  # compaction only rewrites existing rows
            return ()
        raise UnreadableCommitError(
            f"snapshot {snapshot.snapshot_id} of {self._loader} updates or deletes rows, which an "
            "insert-only stream cannot represent",
            hint="remove 'streaming' = 'true' to read the current contents of the table",
        )
