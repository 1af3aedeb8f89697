"""Which files a snapshot of an Iceberg table has, and what was deleted of them.

pyiceberg's own plan gives up where rows were deleted by their keys, as streams of changes do it.
Its part that reads manifests, and leaves out files by a filter, is used here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flowyarn.connectors.iceberg.deletes import DeletedRows, DeleteFile
from flowyarn.connectors.lake.reader import Deletions, LakeSplit
from flowyarn.errors import InputError

if TYPE_CHECKING:
    import pyarrow as pa
    from pyiceberg.manifest import DataFile, ManifestEntry, ManifestFile
    from pyiceberg.table import Table
    from pyiceberg.table.metadata import TableMetadata
    from pyiceberg.table.snapshots import Snapshot


@dataclass(frozen=True)
class IcebergSplit(LakeSplit):
    """A data file, or a part of it.

    Attributes:
        deletes: what says which of its rows are gone.
    """

    deletes: tuple[DeleteFile, ...] = ()

    def deletions(self, schema: pa.Schema) -> Deletions | None:
        return DeletedRows(self, schema) if self.deletes else None


#: Gives the earliest time of a file's rows, in ms; NO_TIMESTAMP if it is not known.
Earliest = Callable[["DataFile"], int]


def ancestors(metadata: TableMetadata, snapshot_id: int) -> list[Snapshot]:
    """A snapshot and those before it that have not expired, newest first.

    pyiceberg's `ancestors_of` searches all snapshots for each parent.
    """
    snapshots: dict[int | None, Snapshot] = {one.snapshot_id: one for one in metadata.snapshots}
    line = [snapshots[snapshot_id]]
    while (parent := snapshots.get(line[-1].parent_snapshot_id)) is not None:
        line.append(parent)
    return line


def is_first(table: Table, snapshot: Snapshot) -> bool:
    """Whether a table had no rows before a snapshot.

    Its manifests tell: pyiceberg takes the parent's id away when that expires.
    """
    return snapshot.parent_snapshot_id is None and all(
        one.added_snapshot_id == snapshot.snapshot_id
        and not (one.existing_files_count or one.deleted_files_count)
        for one in snapshot.manifests(table.io)
    )


def files_of(
    table: Table, snapshot: Snapshot, row_filter: Any, earliest: Earliest
) -> list[IcebergSplit]:
    """All rows of a snapshot that may pass a filter, in the order in which they were committed."""
    from pyiceberg.manifest import DataFileContent

    entries = _entries(table, snapshot.manifests(table.io), row_filter)
    deletes: dict[Any, list[ManifestEntry]] = defaultdict(list)
    for entry in entries:
        if entry.data_file.content != DataFileContent.DATA:
            _check_format(table, entry.data_file)
            deletes[_place(table, entry.data_file)].append(entry)
    everywhere = deletes.pop(None, [])
    made = []
    for entry in sorted(entries, key=lambda one: one.sequence_number or 0):
        file = entry.data_file
        if file.content == DataFileContent.DATA:
            others = [*everywhere, *deletes.get(_place(table, file), ())]
            made.append(_split(table, file, _applying(entry, others), earliest))
    return made


def added_files(
    table: Table, snapshot: Snapshot, row_filter: Any, earliest: Earliest
) -> list[IcebergSplit]:
    """The rows that came with a snapshot which only adds some; see `files_of`."""
    from pyiceberg.manifest import ManifestEntryStatus

    manifests = [
        one for one in snapshot.manifests(table.io) if one.added_snapshot_id == snapshot.snapshot_id
    ]
    return [
        _split(table, entry.data_file, (), earliest)
        for entry in _entries(table, manifests, row_filter)
        if entry.status == ManifestEntryStatus.ADDED and entry.snapshot_id == snapshot.snapshot_id
    ]


def _entries(
    table: Table, manifests: Iterable[ManifestFile], row_filter: Any
) -> list[ManifestEntry]:
    """What is in manifests, but for files without a row that passes the filter."""
    from pyiceberg.expressions import AlwaysTrue
    from pyiceberg.table import ManifestGroupPlanner

    given = list(manifests)
    where = AlwaysTrue() if row_filter is None else row_filter
    planner = ManifestGroupPlanner(table.metadata, table.io, where)
    return [entry for part in planner.plan_manifest_entries(given) for entry in part]


def _place(table: Table, file: DataFile) -> Any:
    """The partition of a file; None: it is for the whole table."""
    if not table.specs()[file.spec_id].fields:
        return None
    return file.spec_id, *[file.partition[index] for index in range(len(file.partition))]


def _check_format(table: Table, file: DataFile) -> None:
    """See whether a file can be read.

    Raises:
        InputError: it is not one of Parquet.
    """
    from pyiceberg.manifest import FileFormat

    if file.file_format != FileFormat.PARQUET:
        raise InputError(
            f"the Iceberg table {'.'.join(table.name())} has a file of {file.file_format.value}",
            detail=file.file_path,
            hint="rewrite_data_files of Spark, with 'write.format.default' = 'parquet', makes "
            "Parquet of it",
        )


def _applying(entry: ManifestEntry, deletes: Iterable[ManifestEntry]) -> tuple[DeleteFile, ...]:
    """The deletes that came after a file; places in it can be named by its own snapshot already."""
    from pyiceberg.manifest import DataFileContent

    number = entry.sequence_number or 0
    return tuple(
        [
            DeleteFile(one.data_file.file_path, tuple(one.data_file.equality_ids or ()))
            for one in deletes
            if (one.sequence_number or 0) > number
            or (
                (one.sequence_number or 0) == number
                and one.data_file.content == DataFileContent.POSITION_DELETES
            )
        ]
    )


def _split(
    table: Table, file: DataFile, deletes: tuple[DeleteFile, ...], earliest: Earliest
) -> IcebergSplit:
    from pyiceberg.transforms import IdentityTransform

    _check_format(table, file)
    schema, spec = table.schema(), table.specs()[file.spec_id]
    columns = {one.name: one.field_id for one in schema.fields}
    names = {number: name for name, number in columns.items()}
    constants = {
        names[one.source_id]: _value(schema, one.source_id, file.partition[index])
        for index, one in enumerate(spec.fields)
        if isinstance(one.transform, IdentityTransform) and one.source_id in names
    }
    return IcebergSplit(
        file.file_path,
        path=file.file_path,
        end=file.file_size_in_bytes,
        constants=constants,
        columns=columns,
        deletes=deletes,
        earliest_ms=earliest(file),
    )


def _value(schema: Any, field_id: int, value: Any) -> Any:
    """A value of a partition as its column has it."""
    import pyarrow as pa
    from pyiceberg.io.pyarrow import schema_to_pyarrow

    if not isinstance(value, int):
        return value
    kind = schema_to_pyarrow(schema.find_field(field_id).field_type)
    if not (pa.types.is_temporal(kind)):
        return value
    width: Callable[[], Any] = pa.int32 if pa.types.is_date32(kind) else pa.int64
    return pa.array([value], width()).cast(kind)[0].as_py()
