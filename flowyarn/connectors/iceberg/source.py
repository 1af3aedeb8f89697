"""Reads Iceberg tables: as they are or were, or as they grow, snapshot by snapshot."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, Self

from flowyarn.common.time import Duration
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.connectors.base import (
    Boundedness,
    Source,
    SourceReader,
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
)
from flowyarn.connectors.iceberg.catalog import TableLoader, translated
from flowyarn.connectors.iceberg.scan import added_files, ancestors, files_of, is_first
from flowyarn.connectors.lake.reader import LakeReader, LakeSplit
from flowyarn.connectors.lake.source import Growth, LakeEnumerator, TableHistory
from flowyarn.connectors.lake.types import row_fields
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.records.data_types import DataTypes, RowType

if TYPE_CHECKING:
    from pyiceberg.table import Table
    from pyiceberg.table.snapshots import Snapshot

#: How often a table is asked for a new snapshot, ms (as in Flink's connector).
MONITOR_INTERVAL_MS: Final = 60_000
_KEEP_LONGER: Final = "and keep snapshots for longer: history.expire.max-snapshot-age-ms"


class StreamingStartingStrategy(Enum):
    """What a source that goes on reads first."""

    #: Reads all rows of the table, then follows it.
    TABLE_SCAN_THEN_INCREMENTAL = "TABLE_SCAN_THEN_INCREMENTAL"
    #: Begins with the changes of the latest snapshot. The default.
    INCREMENTAL_FROM_LATEST_SNAPSHOT = "INCREMENTAL_FROM_LATEST_SNAPSHOT"
    #: Begins with the changes of the first known snapshot.
    INCREMENTAL_FROM_EARLIEST_SNAPSHOT = "INCREMENTAL_FROM_EARLIEST_SNAPSHOT"
    #: Begins with the changes of a given snapshot.
    INCREMENTAL_FROM_SNAPSHOT_ID = "INCREMENTAL_FROM_SNAPSHOT_ID"
    #: Begins with the changes at a given time.
    INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP = "INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP"


@dataclass(frozen=True)
class Reading:
    """What is read of a table.

    Attributes:
        snapshot_id: the table as it was then.
        as_of_ms: the table as it was at that time.
        ref: the table as a branch or tag has it.
        interval_ms: how often to look for new snapshots; None: what is there is all.
        strategy: what comes first, if there is an interval.
        start_id: the snapshot by which the strategy goes; without an interval: only what came after
            it is read.
        start_ms: the time by which the strategy goes.
        end_id: the last snapshot, if `start_id` is the first, without an interval.
    """

    snapshot_id: int | None = None
    as_of_ms: int | None = None
    ref: str | None = None
    interval_ms: int | None = None
    strategy: StreamingStartingStrategy = StreamingStartingStrategy.INCREMENTAL_FROM_LATEST_SNAPSHOT
    start_id: int | None = None
    start_ms: int | None = None
    end_id: int | None = None


class IcebergSource(Source):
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

    def __init__(
        self,
        loader: TableLoader,
        row_type: RowType | None = None,
        reading: Reading | None = None,
        row_filter: str | None = None,
    ) -> None:
        self.loader = loader.travelling()
        self.row_type = row_type or table_type(loader.load())
        self.reading = reading or Reading()
        self.row_filter = row_filter
        if self.reading.interval_ms is not None:
            self.boundedness = Boundedness.CONTINUOUS_UNBOUNDED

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
            reading = Reading(interval_ms=interval_ms, **self._reading)
            return IcebergSource(self._loader, row_type, reading, self._row_filter)

    def get_produced_type(self) -> TypeInformation:
        return self.row_type.to_type_info()

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[LakeSplit]:
        history = _Snapshots(self.loader, self.row_type.names, self.reading, self.row_filter)
        return LakeEnumerator(context, history, self.reading.interval_ms, restored)

    def create_reader(self, context: SourceReaderContext) -> SourceReader[LakeSplit]:
        return LakeReader(context, self.row_type)


def table_type(table: Table) -> RowType:
    """All columns of a table."""
    from pyiceberg.io.pyarrow import schema_to_pyarrow

    return DataTypes.ROW(row_fields(schema_to_pyarrow(table.schema())))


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


class _Snapshots(TableHistory):
    """The snapshots of a table. How far it was looked at is the id of the last one; 0: none."""

    def __init__(
        self,
        loader: TableLoader,
        names: Sequence[str],
        reading: Reading,
        row_filter: str | None,
    ) -> None:
        self._loader = loader
        self._names = names
        self._reading = reading
        self._filter = row_filter
        self._table: Table | None = None

    def since(self, seen: int | None) -> Growth:
        with translated(f"reading {self._loader}", InputError):
            if self._table is None:
                self._table = self._loader.load()
                there = [one.name for one in self._table.schema().fields]
                check_columns(self._names, there, self._loader)
            elif not self._loader.catalog.is_folder:
                self._table.refresh()
            else:  # the name of the file contains its version
                self._table = self._loader.load()
            return self._grown(self._table, seen)

    def _grown(self, table: Table, seen: int | None) -> Growth:
        reading, now = self._reading, self._chosen(table)
        if now is None:
            return Growth(0, [])
        is_whole = (
            reading.start_id is None
            if reading.interval_ms is None
            else reading.strategy is StreamingStartingStrategy.TABLE_SCAN_THEN_INCREMENTAL
        )
        if seen is None and is_whole:
            return Growth(now.snapshot_id, files_of(table, now, self._filter))
        new = self._after(table, now, seen)
        return Growth(now.snapshot_id, [file for one in new for file in self._added(table, one)])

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
            if reading.start_id not in ids:
                raise InputError(
                    f"{self._loader} has no snapshot {reading.start_id}",
                    detail="it may have expired, or be of another branch",
                )
            return ids.index(reading.start_id) + (reading.interval_ms is not None)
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
        return 1

    def _added(self, table: Table, snapshot: Snapshot) -> Sequence[LakeSplit]:
        """The files that came with a snapshot.

        Raises:
            InputError: it takes rows back.
        """
        from pyiceberg.table.snapshots import Operation

        operation = Operation.APPEND if snapshot.summary is None else snapshot.summary.operation
        if operation == Operation.APPEND:
            return added_files(table, snapshot, self._filter)
        if operation == Operation.REPLACE:  # a compaction contains the same rows again
            return ()
        raise InputError(
            f"snapshot {snapshot.snapshot_id} of {self._loader} changes or deletes rows, "
            "which a stream of new rows cannot tell",
            hint="read the table as it is, without 'streaming' = 'true'",
        )
