"""Discovery of the Delta table versions to read and the files that each version added."""

from __future__ import annotations

import json
import logging
import threading
import weakref
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.connectors.delta import log
from flowyarn.connectors.delta.bounds import LoggedFile, file_statistics
from flowyarn.connectors.lake.fields import StoredField
from flowyarn.connectors.lake.pruning import FileSelector
from flowyarn.connectors.lake.reader import LakeSplit, packed
from flowyarn.connectors.lake.source import (
    CURRENT_ROWS,
    HistoryLostError,
    IncrementalScanResult,
    TableHistory,
    UnreadableCommitError,
)
from flowyarn.connectors.lake.time_column import TimeColumn
from flowyarn.errors import InputError, MissingInputError
from flowyarn.io import filesystems as fs
from flowyarn.io.lost_input import skip_hint

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable

logger = logging.getLogger(__name__)

#: The starting version that selects whichever Delta table version is the latest when the job
#: starts.
LATEST: Final = "latest"
#: Maximum time that an exiting process waits for a running table scan, in seconds.
_EXIT_WAIT_S: Final = 10.0
#: The number of bytes of a commit file that identify the commit.
_COMMIT_START_BYTES: Final = 4096
#: The reader features of the Delta protocol that flowyarn implements, in lower case.
_READER_FEATURES: Final = frozenset(
    ("columnmapping", "deletionvectors", "timestampntz", "typewidening", "typewidening-preview")
)


@dataclass(frozen=True)
class ScanOptions:
    """Options that select the versions of a Delta table to read.

    Attributes:
        version: A version number or timestamp string. A bounded scan reads the snapshot as of that
            point. A continuous scan reads only the rows added at or after that point, and also
            accepts `LATEST`. None starts with the current snapshot.
        interval_ms: The interval between checks for new versions, or None for a bounded scan.
        ignores_deletes: Whether to skip versions that only delete rows.
        ignores_changes: Whether to continue instead of failing when a version updates rows.
            Rewritten rows are emitted again, and no rows are retracted.
        time_column: A time column that orders the files: each file is ranked by its earliest value
            in this column. If None, files are read in the order in which they were written.
    """

    version: int | str | None = None
    interval_ms: int | None = None
    ignores_deletes: bool = False
    ignores_changes: bool = False
    time_column: TimeColumn | None = None


def check_columns(names: Sequence[str], available: Sequence[str], path: str) -> None:
    """Check that a table has all the named columns.

    Raises:
        InputError: If a column is missing.
    """
    missing = [name for name in names if name not in available]
    if missing:
        raise InputError(
            f"the Delta table {path} has no column {missing[0]!r}",
            detail=f"available columns: {', '.join(available)}",
        )


class Versions(TableHistory):
    """The version history of a Delta table, which the source scans for files to read.

    The position from which a scan resumes is the number of the last version already scanned.
    """

    def __init__(
        self,
        path: str,
        names: Sequence[str],
        reading: ScanOptions,
        row_filter: str | None,
        selector: FileSelector | None = None,
    ) -> None:
        self._selector = selector
        self._path = path
        self._names = names
        self._reading = reading
        self._filter = row_filter
        self._table: DeltaTable | None = None
        #: The start of the last loaded commit file, which has a timestamp or unique file names.
        self._commit = b""
        #: The columns at the first scan. A running job follows them through later renames.
        self._columns: dict[str, StoredField] = {}
        self._physical_names: dict[str, str] = {}
        # Python before 3.14 crashes if it exits while a daemon thread is inside `deltalake`. This
        # can happen when a job runs inside the user's process. Each table scan therefore holds this
        # lock, and an exit handler acquires it to wait for the running scan and block new scans.
        self._scan_lock = threading.Lock()
        weakref.finalize(self, self._scan_lock.acquire, timeout=_EXIT_WAIT_S)

    def since(self, seen: int | str | None) -> IncrementalScanResult:
        with self._scan_lock:
            return self._scan_since(seen)

    def _scan_since(self, seen: int | str | None) -> IncrementalScanResult:
        reading = self._reading
        if seen == CURRENT_ROWS:
            self._table, self._columns = None, {}
        table = self._load()
        latest = table.version()
        if isinstance(seen, str) or (
            seen is None and (reading.interval_ms is None or reading.version is None)
        ):
            position, commits = latest, [self._snapshot_splits(table)]
        else:
            if seen is None:
                seen = self._before(latest if reading.version == LATEST else reading.version or 0)
            commits = self._commits_after(table, seen)
            position = seen + len(commits)
        pruned = self._pruned_paths(table) if any(commits) else set()
        selected = [
            [split for split in files if _plain(split.path) not in pruned] for files in commits
        ]
        return IncrementalScanResult(position, selected)

    def _load(self) -> DeltaTable:
        """Return the table at the last version to read."""
        table = self._table
        # An incremental update would apply the commits of a new table to the old table. Opening
        # the table for each scan would load all of its files.
        if table is None or not self._commit or self._commit != self._commit_start(table):
            table = self._open()
        else:
            with log.translated("reading", self._path, InputError):
                table.update_incremental()
            self._identify(table)
        self._table, self._commit = table, self._commit_start(table)
        return table

    def _identify(self, table: DeltaTable) -> None:
        self._adopt_table(f"the Delta table {self._path}", str(table.metadata().id))

    def _commit_start(self, table: DeltaTable) -> bytes:
        """Return the start of the loaded version's commit file, or b"" if the file is missing."""
        path = log.commit_path(self._path, table.version())
        try:
            return fs.read_range(path, 0, _COMMIT_START_BYTES)
        except MissingInputError:
            return b""

    def _open(self) -> DeltaTable:
        self._table = None
        is_bounded = self._reading.interval_ms is None
        table = log.open_table(self._path, self._reading.version if is_bounded else None)
        self._identify(table)
        if not self._columns:
            self._check_columns(log.arrow_schema(table))
            self._columns = log.stored_fields(table)
            self._physical_names = log.physical_names(table)
        return table

    def _commits_after(self, table: DeltaTable, seen: int) -> list[list[LakeSplit]]:
        """Return the splits of each version after `seen`, up to the first missing version."""
        latest, name = table.version(), f"the Delta table {self._path}"
        if seen > latest and seen + 1 != self._reading.version:  # a starting version may be ahead
            raise HistoryLostError(
                f"{name} was replaced: its latest version is {latest}",
                CURRENT_ROWS,
                detail=f"the job has already read version {seen}",
                hint=skip_hint("read all rows of the new table"),
            )
        commits: list[list[LakeSplit]] = []
        for version in range(seen + 1, latest + 1):
            try:
                commits.append(self._added(table, version))
            except MissingInputError:
                if commits:
                    break  # the next scan reports the gap
                raise self._gap(version, latest) from None
        # If the table was replaced during this scan, the next scan reports that.
        return commits if commits and self._commit == self._commit_start(table) else []

    def _gap(self, version: int, latest: int) -> HistoryLostError:
        """Return the error for the missing versions that start at `version`."""
        files = fs.list_files(fs.join(self._path, log.LOG_DIRECTORY))
        stems = [file.path.rpartition("/")[2].removesuffix(".json") for file in files]
        retained = [int(stem) for stem in stems if stem.isdecimal() and int(stem) > version]
        last = min([*retained, latest + 1]) - 1
        return HistoryLostError(
            f"version {version} of the Delta table {self._path} is no longer available",
            last,
            detail=f"the rows that versions {version} to {last} added cannot be identified",
            hint=skip_hint(
                "continue with the earliest retained version",
                "increase delta.logRetentionDuration to retain versions longer",
            ),
        )

    def _check_columns(self, schema: pa.Schema) -> None:
        import pyarrow as pa

        time = self._reading.time_column
        check_columns([*self._names, *([time.name] if time else [])], schema.names, self._path)
        if time is not None:
            kind = schema.field(time.name).type
            if not (pa.types.is_timestamp(kind) or pa.types.is_int64(kind)):
                raise time.wrong_type(f"the Delta table {self._path}", kind)

    def _before(self, version: int | str) -> int:
        """Return the version that precedes the first version to read."""
        if isinstance(version, int):
            return version - 1
        just_before = log.point_in_time(version) - timedelta(milliseconds=1)
        previous_version = log.version_at(log.open_table(self._path), self._path, just_before)
        return -1 if previous_version is None else previous_version

    def _snapshot_splits(self, table: DeltaTable) -> list[LakeSplit]:
        """Return the splits of the loaded snapshot, in the order in which they were written."""
        import pyarrow as pa

        names = log.physical_names(table)
        with log.translated("reading", self._path, InputError):
            actions = pa.table(table.get_add_actions()).to_pylist()
            has_vectors = any(entry.get("deletion_vector") for entry in actions)
            # `deletion_vectors` also rejects the reader features that `deltalake` does not support.
            # These include type widening, which flowyarn's reader of data files implements.
            features = {name.lower() for name in table.protocol().reader_features or ()}
            needs_check = not features <= _READER_FEATURES
            row_masks = _row_masks(table) if has_vectors or needs_check else {}
        actions.sort(key=lambda entry: (entry["modification_time"], entry["path"]))
        splits, types = [], _stored_types(table)
        for entry in actions:
            file = LoggedFile(
                entry["size_bytes"],
                entry.get("num_records"),
                # `deltalake` keys partition values by logical column name. Convert the keys to the
                # physical names that the transaction log uses.
                {names[key]: value for key, value in (entry.get("partition") or {}).items()},
                entry.get("min") or {},
                entry.get("max") or {},
                entry.get("null_count") or {},
                bool(entry.get("deletion_vector")),
            )
            if self._selects(file, types):
                path = _plain(_path(table.table_uri, entry["path"]))
                row_mask = row_masks[path] if file.has_deletion_vector else b""
                splits.append(self._split(entry["path"], file, row_mask))
        return splits

    def _selects(self, file: LoggedFile, types: Mapping[str, pa.DataType]) -> bool:
        selector = self._selector
        return selector is None or selector.accepts(
            file_statistics(file, selector.columns, self._physical_names, types)
        )

    def _pruned_paths(self, table: DeltaTable) -> set[str]:
        """Return the paths of the data files to skip because no row can match the row filter.

        The paths are normalized with `_plain`. Pruning is best-effort: a file is still read if a
        compaction has since replaced it, or if `deltalake` spells its path differently.
        """
        from deltalake.exceptions import DeltaError

        # After a rename, the names in the filter may refer to other columns.
        if not self._filter or self._physical_names.items() - log.physical_names(table).items():
            return set()
        try:
            selected = set(table.file_uris(file_pruning_predicate=self._filter))
            return set(map(_plain, set(table.file_uris()) - selected))
        except (DeltaError, OSError, ValueError) as error:  # pruning is only an optimization
            logger.info(
                "Cannot prune files; reading all files table=%s filter=%s %s",
                self._path,
                self._filter,
                error,
            )
            return set()

    def _added(self, table: DeltaTable, version: int) -> list[LakeSplit]:
        """Return the splits for the files that a version added."""
        path = log.commit_path(self._path, version)
        with fs.open_input(path) as file, fs.reading(path):
            actions = [json.loads(line) for line in file.read().splitlines() if line.strip()]
        changes = [entry for entry in actions if "add" in entry or "remove" in entry]
        added = [entry["add"] for entry in changes if "add" in entry and entry["add"]["dataChange"]]
        removed = [entry["remove"] for entry in changes if "remove" in entry]
        if any(entry.get("dataChange", True) for entry in removed):
            self._check_ignored(version, bool(added))
        files, types = [], _stored_types(table)
        for entry in added:
            if entry.get("deletionVector"):
                raise UnreadableCommitError(
                    f"version {version} of {self._path} has deletion vectors, which streaming "
                    "reads do not support",
                    hint="read the current snapshot by removing 'mode' = 'streaming'",
                )
            values = entry["partitionValues"]
            partition = {name: _value(text, types[name]) for name, text in values.items()}
            stats = json.loads(entry.get("stats") or "{}")
            minimums, maximums, nulls = [
                stats.get(key) or {} for key in ("minValues", "maxValues", "nullCount")
            ]
            rows = stats.get("numRecords")
            logged = LoggedFile(entry["size"], rows, partition, minimums, maximums, nulls)
            if self._selects(logged, types):
                files.append(self._split(entry["path"], logged, b"", version))
        return files

    def _check_ignored(self, version: int, is_change: bool) -> None:
        """Raise an error for a version that updates or deletes rows, unless it is ignored.

        `is_change` is true for an update and false for a delete. The option `ignores_changes`
        ignores both, and `ignores_deletes` ignores only deletes.
        """
        reading = self._reading
        if reading.ignores_changes or (reading.ignores_deletes and not is_change):
            return
        option = "ignoreChanges" if is_change else "ignoreDeletes"
        raise UnreadableCommitError(
            f"version {version} of the Delta table {self._path} "
            f"{'changes' if is_change else 'deletes'} rows, which an insert-only stream cannot "
            "represent",
            hint=f"set '{option}' = 'true' to continue anyway",
        )

    def _split(
        self,
        name: str,
        file: LoggedFile,
        row_mask: bytes,
        version: int | None = None,
    ) -> LakeSplit:
        path, names, partition = _path(self._path, name), self._physical_names, file.partition
        return LakeSplit(
            path if version is None else f"{version}:{path}",
            path=path,
            end=file.size,
            constants={
                column_name: partition[key]
                for column_name, key in names.items()
                if key in partition
            },
            columns=self._columns,
            live_bitmap=row_mask,
            earliest_ms=self._earliest_ms({**file.minimums, **partition}, names),
        )

    def _earliest_ms(self, lowest: Mapping[str, Any], names: Mapping[str, str]) -> int:
        """Return a data file's earliest value in the time column, in epoch milliseconds.

        Return `NO_TIMESTAMP` if no time column is configured or its minimum is unknown.

        Args:
            lowest: The file's minimum value per column, from the transaction log or from
                `deltalake`.
            names: Maps logical column names to physical names.
        """
        time = self._reading.time_column
        value = None if time is None else lowest.get(names.get(time.name, ""))
        if isinstance(value, str):
            value = datetime.fromisoformat(value)
        if isinstance(value, datetime):
            moment = value if value.tzinfo else value.replace(tzinfo=UTC)
            return (moment - datetime.fromtimestamp(0, UTC)) // timedelta(milliseconds=1)
        return NO_TIMESTAMP if time is None or value is None else time.milliseconds(value)


def _stored_types(table: DeltaTable) -> dict[str, pa.DataType]:
    """Return the types of a table's columns by physical name."""
    names = log.physical_names(table)
    return {names[field.name]: field.type for field in log.arrow_schema(table)}


def _row_masks(table: DeltaTable) -> dict[str, bytes]:
    """Return the `LakeSplit.live_bitmap` of each file with a deletion vector, by `_plain` path."""
    import numpy as np
    import pyarrow as pa

    return {
        _plain(entry["filepath"]): packed(np.array(entry["selection_vector"], bool))
        for batch in pa.RecordBatchReader.from_stream(table.deletion_vectors())
        for entry in batch.to_pylist()
    }


def _path(table_path: str, name: str) -> str:
    """Return the full path of a file listed in the log."""
    path = unquote(name)
    # The files of shallow clones belong to other tables and have absolute paths.
    return path if path.startswith("/") or "://" in path else fs.join(table_path, path)


def _plain(path: str) -> str:
    """Normalize a path for comparison by removing all levels of URL quoting."""
    while (plain := unquote(path)) != path:
        path = plain
    return path.removeprefix("file://")


def _value(text: str | None, kind: pa.DataType) -> Any:
    """Parse a partition value from its string form in the log."""
    import pyarrow as pa

    if not text:
        return None
    if pa.types.is_timestamp(kind) and kind.tz is not None and not text.endswith("Z"):
        text += "Z"
    return pa.array([text]).cast(kind)[0].as_py()
