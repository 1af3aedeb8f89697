"""Which versions of a Delta table are read, and which files came with them."""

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
from flowyarn.connectors.lake.reader import LakeSplit, packed
from flowyarn.connectors.lake.source import IncrementalScanResult, TableHistory
from flowyarn.connectors.lake.time_column import TimeColumn
from flowyarn.errors import InputError
from flowyarn.io import filesystems as fs

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable

logger = logging.getLogger(__name__)

#: Stands for the version that a table has when the job starts.
LATEST: Final = "latest"
#: How long a process that exits waits for a look at a table (s).
_EXIT_WAIT_S: Final = 10.0


@dataclass(frozen=True)
class ScanOptions:
    """What is read of a table.

    Attributes:
        version: a number, or a time as a text: the table as it was; None: as it is. With an
            interval: only what came with that version, or at that time, and later; it may
            be `LATEST`.
        interval_ms: how often to look for new versions; None: what is there is all.
        ignores_deletes: versions that only take rows away say nothing.
        ignores_changes: rows that others replace come again, and nothing is taken back.
        time_column: files are read in the order of their lowest values of this column; None: in the
            order in which they were written.
    """

    version: int | str | None = None
    interval_ms: int | None = None
    ignores_deletes: bool = False
    ignores_changes: bool = False
    time_column: TimeColumn | None = None


def check_columns(names: Sequence[str], there: Sequence[str], path: str) -> None:
    """See whether a table has columns.

    Raises:
        InputError: it lacks one.
    """
    missing = [name for name in names if name not in there]
    if missing:
        raise InputError(
            f"the Delta table {path} has no column {missing[0]!r}",
            detail=f"its columns: {', '.join(there)}",
        )


class Versions(TableHistory):
    """The versions of a table. How far it was looked at is the number of the last one."""

    def __init__(
        self, path: str, names: Sequence[str], reading: ScanOptions, row_filter: str | None
    ) -> None:
        self._path = path
        self._names = names
        self._reading = reading
        self._filter = row_filter
        self._table: DeltaTable | None = None
        # Python before 3.14 crashes if it exits while a daemon thread is inside `deltalake`. So a
        # program with an embedded job waits for a look that has begun, and lets no other begin.
        self._looking = threading.Lock()
        weakref.finalize(self, self._looking.acquire, timeout=_EXIT_WAIT_S)

    def since(self, seen: int | None) -> IncrementalScanResult:
        with self._looking:
            return self._grown(seen)

    def _grown(self, seen: int | None) -> IncrementalScanResult:
        reading = self._reading
        if self._table is None:
            is_once = reading.interval_ms is None
            self._table = log.open_table(self._path, reading.version if is_once else None)
            self._check_columns(log.arrow_schema(self._table))
        else:
            with log.translated("reading", self._path, InputError):
                self._table.update_incremental()
        table, latest = self._table, self._table.version()
        if seen is None and (reading.interval_ms is None or reading.version is None):
            commits = [self._whole(table)]
        else:
            if seen is None:
                seen = self._before(latest if reading.version == LATEST else reading.version or 0)
            commits = [self._added(table, version) for version in range(seen + 1, latest + 1)]
        unwanted = self._unwanted(table) if any(commits) else set()
        wanted = [[one for one in files if _plain(one.path) not in unwanted] for files in commits]
        return IncrementalScanResult(max(seen or 0, latest), wanted)

    def _check_columns(self, schema: pa.Schema) -> None:
        import pyarrow as pa

        time = self._reading.time_column
        check_columns([*self._names, *([time.name] if time else [])], schema.names, self._path)
        if time is not None:
            kind = schema.field(time.name).type
            if not (pa.types.is_timestamp(kind) or pa.types.is_int64(kind)):
                raise time.wrong_type(f"the Delta table {self._path}", kind)

    def _before(self, version: int | str) -> int:
        """The version before the first that is read."""
        if isinstance(version, int):
            return version - 1
        just_before = log.point_in_time(version) - timedelta(milliseconds=1)
        found = log.version_at(log.open_table(self._path), just_before)
        return -1 if found is None else found

    def _whole(self, table: DeltaTable) -> list[LakeSplit]:
        """All rows of a version, in the order in which they were written."""
        import numpy as np
        import pyarrow as pa

        names = log.physical_names(table)
        with log.translated("reading", self._path, InputError):
            kept = {
                _plain(one["filepath"]): packed(np.array(one["selection_vector"], bool))
                for batch in pa.RecordBatchReader.from_stream(table.deletion_vectors())
                for one in batch.to_pylist()
            }
            actions = pa.table(table.get_add_actions()).to_pylist()
        actions.sort(key=lambda one: (one["modification_time"], one["path"]))
        return [
            self._split(
                one["path"],
                one["size_bytes"],
                # Unlike the log, the library has these by the names that queries use.
                {names[key]: value for key, value in (one.get("partition") or {}).items()},
                one.get("min") or {},
                names,
                kept[_plain(_path(table.table_uri, one["path"]))]
                if one.get("deletion_vector")
                else b"",
            )
            for one in actions
        ]

    def _unwanted(self, table: DeltaTable) -> set[str]:
        """The table's files without a row that passes the filter, as `_plain` has their paths.

        A file that a compaction has replaced since is not among them, nor one whose path the
        library spells in another way: these are read.
        """
        from deltalake.exceptions import DeltaError

        if not self._filter:
            return set()
        try:
            uris = table.file_uris(file_pruning_predicate=self._filter)
        except (DeltaError, ValueError) as error:  # rows are filtered afterwards anyway
            logger.info("all files are read table=%s filter=%s %s", self._path, self._filter, error)
            return set()
        return set(map(_plain, set(table.file_uris()) - set(uris)))

    def _added(self, table: DeltaTable, version: int) -> list[LakeSplit]:
        """The files that came with a version."""
        path = fs.join(self._path, log.LOG_DIRECTORY, f"{version:020}.json")
        if not fs.exists(path):
            raise InputError(
                f"version {version} of the Delta table {self._path} is not known any more",
                detail="a job goes on from the last version that it has read",
                hint="start it anew, or keep the log for longer: delta.logRetentionDuration",
            )
        with fs.open_input(path) as file, fs.reading(path):
            actions = [json.loads(line) for line in file.read().splitlines() if line.strip()]
        changes = [one for one in actions if "add" in one or "remove" in one]
        added = [one["add"] for one in changes if "add" in one and one["add"]["dataChange"]]
        removed = [one["remove"] for one in changes if "remove" in one]
        if any(one.get("dataChange", True) for one in removed):
            self._check_ignored(version, bool(added))
        names = log.physical_names(table)
        types = {names[one.name]: one.type for one in log.arrow_schema(table)}
        files = []
        for one in added:
            if one.get("deletionVector"):
                raise InputError(
                    f"version {version} of {self._path} deletes rows within files",
                    hint="read the table as it is, without 'mode' = 'streaming'",
                )
            values = one["partitionValues"]
            partition = {name: _value(text, types[name]) for name, text in values.items()}
            lowest = json.loads(one.get("stats") or "{}").get("minValues") or {}
            files.append(
                self._split(one["path"], one["size"], partition, lowest, names, b"", version)
            )
        return files

    def _check_ignored(self, version: int, is_change: bool) -> None:
        """See whether the source may go on where rows are taken back."""
        reading = self._reading
        if reading.ignores_changes or (reading.ignores_deletes and not is_change):
            return
        option = "ignoreChanges" if is_change else "ignoreDeletes"
        raise InputError(
            f"version {version} of the Delta table {self._path} "
            f"{'changes' if is_change else 'deletes'} rows, which a stream of new rows cannot tell",
            hint=f"go on in spite of that by '{option}' = 'true'",
        )

    def _split(
        self,
        name: str,
        size: int,
        partition: Mapping[str, Any],
        lowest: Mapping[str, Any],
        names: Mapping[str, str],
        kept: bytes,
        version: int | None = None,
    ) -> LakeSplit:
        path = _path(self._path, name)
        return LakeSplit(
            path if version is None else f"{version}:{path}",
            path=path,
            end=size,
            constants={one: partition[key] for one, key in names.items() if key in partition},
            columns={one: key for one, key in names.items() if one != key},
            kept=kept,
            earliest_ms=self._earliest_ms({**lowest, **partition}, names),
        )

    def _earliest_ms(self, lowest: Mapping[str, Any], names: Mapping[str, str]) -> int:
        """A file's earliest time, from its lowest values as the log or the library has them."""
        time = self._reading.time_column
        value = None if time is None else lowest.get(names.get(time.name, ""))
        if isinstance(value, str):
            value = datetime.fromisoformat(value)
        if isinstance(value, datetime):
            moment = value if value.tzinfo else value.replace(tzinfo=UTC)
            return (moment - datetime.fromtimestamp(0, UTC)) // timedelta(milliseconds=1)
        return NO_TIMESTAMP if time is None or value is None else time.milliseconds(value)


def _path(table_path: str, name: str) -> str:
    """Where a file is that the log names."""
    path = unquote(name)
    # Files of shallow clones belong to other tables, and have whole paths.
    return path if path.startswith("/") or "://" in path else fs.join(table_path, path)


def _plain(path: str) -> str:
    """A path as it is compared, however often it was quoted."""
    while (plain := unquote(path)) != path:
        path = plain
    return path.removeprefix("file://")


def _value(text: str | None, kind: pa.DataType) -> Any:
    """A value by which a table is divided, as it stands in the log."""
    import pyarrow as pa

    if not text:
        return None
    if pa.types.is_timestamp(kind) and kind.tz is not None and not text.endswith("Z"):
        text += "Z"
    return pa.array([text]).cast(kind)[0].as_py()
