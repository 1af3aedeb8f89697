"""Reads Delta tables: as they are or were, or as they grow, version by version."""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, Self
from urllib.parse import unquote

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.connectors.base import (
    Boundedness,
    Source,
    SourceReader,
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
)
from flowyarn.connectors.delta import log
from flowyarn.connectors.files import filesystems as fs
from flowyarn.connectors.lake.reader import LakeReader, LakeSplit, packed
from flowyarn.connectors.lake.source import Growth, LakeEnumerator, TableHistory
from flowyarn.connectors.lake.types import row_fields
from flowyarn.errors import InputError
from flowyarn.records.data_types import DataTypes, RowType

if TYPE_CHECKING:
    import pyarrow as pa
    from deltalake import DeltaTable

logger = logging.getLogger(__name__)

#: How often a table is asked for a new version, ms (as in Flink's connector).
CHECK_INTERVAL_MS: Final = 5_000


@dataclass(frozen=True)
class Reading:
    """What is read of a table.

    Attributes:
        version: a number, or a time as a text: the table as it was; None: as it is. With an
            interval: only what came with that version, or at that time, and later.
        interval_ms: how often to look for new versions; None: what is there is all.
        ignores_deletes: versions that only take rows away say nothing.
        ignores_changes: rows that others replace come again, and nothing is taken back.
    """

    version: int | str | None = None
    interval_ms: int | None = None
    ignores_deletes: bool = False
    ignores_changes: bool = False


class DeltaSource(Source):
    """Reads the rows of a Delta table as Rows.

    `DeltaSource.for_bounded_row_data(path).build()`, or `for_continuous_row_data`.

    Args:
        path: a local folder or a URL.
        row_type: the columns that are read; None: all that the table has now.
        reading: which versions.
        row_filter: a condition of SQL; of what the table has at the start, files without such rows
            are not read. (Files that have some are read whole.)

    Raises:
        InputError: there is no table, or it has no such column or version.
    """

    def __init__(
        self,
        path: str,
        row_type: RowType | None = None,
        reading: Reading | None = None,
        row_filter: str | None = None,
    ) -> None:
        self.path = fs.absolute(path).rstrip("/")
        self.row_type = row_type or table_type(log.open_table(self.path))
        self.reading = reading or Reading()
        self.row_filter = row_filter
        if self.reading.interval_ms is not None:
            self.boundedness = Boundedness.CONTINUOUS_UNBOUNDED

    @staticmethod
    def for_bounded_row_data(path: str, hadoop_configuration: Any = None) -> _BoundedBuilder:
        """Read what the table has, and end."""
        return _BoundedBuilder(path)

    @staticmethod
    def for_continuous_row_data(path: str, hadoop_configuration: Any = None) -> _ContinuousBuilder:
        """Read what the table has, and then what comes."""
        return _ContinuousBuilder(path)

    def get_produced_type(self) -> TypeInformation:
        return self.row_type.to_type_info()

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[LakeSplit]:
        history = _Versions(self.path, self.row_type.names, self.reading, self.row_filter)
        return LakeEnumerator(context, history, self.reading.interval_ms, restored)

    def create_reader(self, context: SourceReaderContext) -> SourceReader[LakeSplit]:
        return LakeReader(context, self.row_type)


class _Builder:
    def __init__(self, path: str) -> None:
        self._path = path
        self._names: Sequence[str] = ()
        self._reading: dict[str, Any] = {}

    def column_names(self, *column_names: str) -> Self:
        """Read these columns only."""
        self._names = column_names
        return self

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
        return DeltaSource(self._path, row_type, Reading(**self._reading))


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
        """Read what came with this version and later, not what was there before."""
        return self._set(version=int(starting_version))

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


class _Versions(TableHistory):
    """The versions of a table. How far it was looked at is the number of the last one."""

    def __init__(
        self, path: str, names: Sequence[str], reading: Reading, row_filter: str | None
    ) -> None:
        self._path = path
        self._names = names
        self._reading = reading
        self._filter = row_filter
        self._table: DeltaTable | None = None

    def since(self, seen: int | None) -> Growth:
        reading = self._reading
        if seen is None and reading.interval_ms is None:
            return self._whole(log.open_table(self._path, reading.version))
        if self._table is None:
            self._table = log.open_table(self._path)
            check_columns(self._names, log.arrow_schema(self._table).names, self._path)
        with log.translated("reading", self._path, InputError):
            self._table.update_incremental()
        latest = self._table.version()
        if seen is None:
            if reading.version is None:
                return self._whole(self._table)
            seen = self._before(reading.version)
        files: list[LakeSplit] = []
        for version in range(seen + 1, latest + 1):
            files += self._added(self._table, version)
        return Growth(max(seen, latest), files)

    def _before(self, version: int | str) -> int:
        """The version before the first that is read."""
        if isinstance(version, int):
            return version - 1
        just_before = log.point_in_time(version) - timedelta(milliseconds=1)
        found = log.version_at(log.open_table(self._path), just_before)
        return -1 if found is None else found

    def _whole(self, table: DeltaTable) -> Growth:
        """All rows of a version, in the order in which they were written."""
        import numpy as np
        import pyarrow as pa

        names = log.physical_names(table)
        check_columns(self._names, list(names), self._path)
        with log.translated("reading", self._path, InputError):
            kept = {
                path: packed(np.array(rows, bool))
                for batch in pa.RecordBatchReader.from_stream(table.deletion_vectors())
                for path, rows in batch.to_pydict().values()
            }
            actions = pa.table(table.get_add_actions()).to_pylist()
        actions = self._wanted(table, actions)
        actions.sort(key=lambda one: (one["modification_time"], one["path"]))
        files = [
            self._split(one["path"], one["size_bytes"], one.get("partition") or {}, names, kept)
            for one in actions
        ]
        return Growth(table.version(), files)

    def _wanted(self, table: DeltaTable, actions: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """The files that may have rows which pass the filter."""
        from deltalake.exceptions import DeltaError

        if not self._filter:
            return actions
        try:
            uris = table.file_uris(file_pruning_predicate=self._filter)
        except (DeltaError, ValueError) as error:  # rows are filtered afterwards anyway
            logger.info("all files are read table=%s filter=%s %s", self._path, self._filter, error)
            return actions
        # A path that the library spells in another way is not found here, and so its file is read.
        unwanted = set(map(_plain, table.file_uris())) - set(map(_plain, uris))
        return [one for one in actions if _plain(fs.join(self._path, one["path"])) not in unwanted]

    def _added(self, table: DeltaTable, version: int) -> list[LakeSplit]:
        """The files that came with a version."""
        path = fs.join(self._path, log.LOG_FOLDER, f"{version:020}.json")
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
            files.append(self._split(one["path"], one["size"], partition, names, {}, version))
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
        names: Mapping[str, str],
        kept: Mapping[str, bytes],
        version: int | None = None,
    ) -> LakeSplit:
        path = unquote(name)
        # Files of shallow clones belong to other tables, and have whole paths.
        if not (path.startswith("/") or "://" in path):
            path = fs.join(self._path, path)
        return LakeSplit(
            path if version is None else f"{version}:{path}",
            path=path,
            end=size,
            constants={one: partition[key] for one, key in names.items() if key in partition},
            columns={one: key for one, key in names.items() if one != key},
            kept=kept.get(path, b""),
        )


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
