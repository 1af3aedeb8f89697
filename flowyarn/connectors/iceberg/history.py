"""Which snapshots of an Iceberg table are read, and which files came with them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.connectors.iceberg.catalog import TableLoader, translated
from flowyarn.connectors.iceberg.scan import (
    Earliest,
    IcebergSplit,
    added_files,
    ancestors,
    files_of,
    is_first,
)
from flowyarn.connectors.lake.source import IncrementalScanResult, TableHistory
from flowyarn.connectors.lake.time_column import TimeColumn
from flowyarn.errors import InputError

if TYPE_CHECKING:
    from pyiceberg.manifest import DataFile
    from pyiceberg.table import Table
    from pyiceberg.table.snapshots import Snapshot

_KEEP_LONGER: Final = "and keep snapshots for longer: history.expire.max-snapshot-age-ms"
#: Iceberg's types of times -> what their bounds count.
_TIME_UNITS: Final = {
    "timestamp": "MICROSECONDS",
    "timestamptz": "MICROSECONDS",
    "timestamp_ns": "NANOSECONDS",
    "timestamptz_ns": "NANOSECONDS",
}


class StreamingStartingStrategy(Enum):
    """What a source that goes on reads first."""

    #: Reads all rows of the table, then follows it.
    TABLE_SCAN_THEN_INCREMENTAL = "TABLE_SCAN_THEN_INCREMENTAL"
    #: Begins with the changes of the latest snapshot. The default.
    INCREMENTAL_FROM_LATEST_SNAPSHOT = "INCREMENTAL_FROM_LATEST_SNAPSHOT"
    #: Begins with what comes after the latest snapshot.
    INCREMENTAL_FROM_LATEST_SNAPSHOT_EXCLUSIVE = "INCREMENTAL_FROM_LATEST_SNAPSHOT_EXCLUSIVE"
    #: Begins with the changes of the first known snapshot.
    INCREMENTAL_FROM_EARLIEST_SNAPSHOT = "INCREMENTAL_FROM_EARLIEST_SNAPSHOT"
    #: Begins with the changes of a given snapshot.
    INCREMENTAL_FROM_SNAPSHOT_ID = "INCREMENTAL_FROM_SNAPSHOT_ID"
    #: Begins with the changes at a given time.
    INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP = "INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP"


@dataclass(frozen=True)
class ScanOptions:
    """What is read of a table.

    Attributes:
        snapshot_id: the table as it was then.
        as_of_ms: the table as it was at that time.
        ref: the table as a branch or tag has it.
        interval_ms: how often to look for new snapshots; None: what is there is all.
        strategy: what comes first, if there is an interval.
        start_id: the snapshot by which the strategy goes, or its tag; without an interval: only
            what came after it is read.
        start_ms: the time by which the strategy goes.
        end_id: the last snapshot, if `start_id` is the first, without an interval.
        time_column: files are read in the order of their lowest values of this column; None: in the
            order in which they were committed.
        split_bytes: see `LakeSource`.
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


def check_columns(names: Sequence[str], there: Sequence[str], loader: TableLoader) -> None:
    """See whether a table has columns.

    Raises:
        InputError: it lacks one.
    """
    missing = [name for name in names if name not in there]
    if missing:
        raise InputError(
            f"{loader} has no column {missing[0]!r}", detail=f"its columns: {', '.join(there)}"
        )


class Snapshots(TableHistory):
    """The snapshots of a table. How far it was looked at is the id of the last one; 0: none."""

    def __init__(
        self,
        loader: TableLoader,
        names: Sequence[str],
        reading: ScanOptions,
        row_filter: str | None,
    ) -> None:
        self._loader = loader
        self._names = names
        self._reading = reading
        self._filter = row_filter
        self._table: Table | None = None

    def since(self, seen: int | None) -> IncrementalScanResult:
        with translated(f"reading {self._loader}", InputError):
            if self._table is None:
                self._table = self._loader.load()
                there = [one.name for one in self._table.schema().fields]
                check_columns(self._names, there, self._loader)
            elif not self._loader.catalog.is_directory:
                self._table.refresh()
            else:  # the name of the file contains its version
                self._table = self._loader.load()
            return self._grown(self._table, seen)

    def _grown(self, table: Table, seen: int | None) -> IncrementalScanResult:
        reading, now = self._reading, self._chosen(table)
        earliest = self._earliest(table)
        if now is None:
            return IncrementalScanResult(0, [])
        is_whole = (
            reading.start_id is None
            if reading.interval_ms is None
            else reading.strategy is StreamingStartingStrategy.TABLE_SCAN_THEN_INCREMENTAL
        )
        if seen is None and is_whole:
            return IncrementalScanResult(
                now.snapshot_id, [files_of(table, now, self._filter, earliest)]
            )
        new = self._after(table, now, seen)
        return IncrementalScanResult(
            now.snapshot_id, [self._added(table, one, earliest) for one in new]
        )

    def _earliest(self, table: Table) -> Earliest:
        """What tells the earliest times of files.

        Raises:
            InputError: the table lacks the column, or it is no time.
        """
        time = self._reading.time_column
        if time is None:
            return lambda file: NO_TIMESTAMP
        check_columns([time.name], [one.name for one in table.schema().fields], self._loader)
        column = table.schema().find_field(time.name)
        kind = str(column.field_type)
        if kind not in ("long", *_TIME_UNITS):
            raise time.wrong_type(self._loader, kind)
        in_ms = TimeColumn(time.name, _TIME_UNITS.get(kind, time.unit)).milliseconds

        def earliest(file: DataFile) -> int:
            bound = (file.lower_bounds or {}).get(column.field_id)
            return in_ms(int.from_bytes(bound, "little", signed=True)) if bound else NO_TIMESTAMP

        return earliest

    def _chosen(self, table: Table) -> Snapshot | None:
        """The last snapshot that is to be read.

        Raises:
            InputError: there is none such.
        """
        reading = self._reading
        wanted, found = "", table.current_snapshot()
        snapshot_id = reading.snapshot_id or reading.end_id
        if snapshot_id is not None:
            wanted, found = f"snapshot {snapshot_id}", table.snapshot_by_id(snapshot_id)
        elif reading.ref is not None:
            wanted = f"branch or tag {reading.ref!r}"
            found = table.snapshot_by_name(reading.ref) if reading.ref in table.refs() else None
        elif reading.as_of_ms is not None:
            wanted = f"snapshot at {reading.as_of_ms} ms since 1970"
            found = table.snapshot_as_of_timestamp(reading.as_of_ms)
        if wanted and found is None:
            raise InputError(
                f"{self._loader} has no {wanted}",
                detail=f"it has {len(table.snapshots())} snapshots; others may have expired",
            )
        return found

    def _after(self, table: Table, now: Snapshot, seen: int | None) -> list[Snapshot]:
        """The snapshots that have come, in their order.

        Raises:
            InputError: some of them have expired.
        """
        line = ancestors(table.metadata, now.snapshot_id)
        ids = [one.snapshot_id for one in line]
        if seen is None:
            return line[: self._first(table, ids, line)][::-1]
        if seen in ids:
            return line[: ids.index(seen)][::-1]
        if seen == line[-1].parent_snapshot_id or (seen == 0 and is_first(table, line[-1])):
            return line[::-1]
        raise InputError(
            f"snapshots of {self._loader} have expired before this job has read them",
            detail=f"the last one that it has read: {seen or 'none'}; it may have been rolled back",
            hint=f"start the job anew, {_KEEP_LONGER}",
        )

    def _first(self, table: Table, ids: list[int], line: list[Snapshot]) -> int:
        """How many of the latest snapshots are read by who begins."""
        reading, strategy = self._reading, self._reading.strategy
        if reading.interval_ms is None or (
            strategy is StreamingStartingStrategy.INCREMENTAL_FROM_SNAPSHOT_ID
        ):
            tag = table.refs().get(str(reading.start_id))
            start_id = (
                tag.snapshot_id if tag and isinstance(reading.start_id, str) else reading.start_id
            )
            if start_id not in ids:
                raise InputError(
                    f"{self._loader} has no snapshot {reading.start_id}",
                    detail="it may have expired, or be of another branch",
                )
            return ids.index(start_id) + (reading.interval_ms is not None)
        if strategy is StreamingStartingStrategy.INCREMENTAL_FROM_EARLIEST_SNAPSHOT:
            return len(ids)
        if strategy is StreamingStartingStrategy.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP:
            start_ms = reading.start_ms or 0
            if line[-1].timestamp_ms > start_ms and not is_first(table, line[-1]):
                raise InputError(
                    f"snapshots of {self._loader} since {start_ms} ms may have expired",
                    detail=f"the oldest one that it has is of {line[-1].timestamp_ms} ms",
                    hint=f"start at that time or later, {_KEEP_LONGER}",
                )
            return len([one for one in line if one.timestamp_ms >= start_ms])
        return int(strategy is StreamingStartingStrategy.INCREMENTAL_FROM_LATEST_SNAPSHOT)

    def _added(
        self, table: Table, snapshot: Snapshot, earliest: Earliest
    ) -> Sequence[IcebergSplit]:
        """The files that came with a snapshot.

        Raises:
            InputError: it takes rows back.
        """
        from pyiceberg.table.snapshots import Operation

        operation = Operation.APPEND if snapshot.summary is None else snapshot.summary.operation
        if operation == Operation.APPEND:
            return added_files(table, snapshot, self._filter, earliest)
        if operation == Operation.REPLACE:  # a compaction contains the same rows again
            return ()
        raise InputError(
            f"snapshot {snapshot.snapshot_id} of {self._loader} changes or deletes rows, "
            "which a stream of new rows cannot tell",
            hint="read the table as it is, without 'streaming' = 'true'",
        )
