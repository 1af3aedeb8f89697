"""Scan planning: lists the data files of an Iceberg snapshot and their delete files.

pyiceberg's planner does not support equality deletes, which changelog streams write. This module
reuses only its manifest reading and file pruning.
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
    """A split that covers all or part of a data file.

    Attributes:
        deletes: The delete files that apply to the data file.
    """

    deletes: tuple[DeleteFile, ...] = ()

    def deletions(self, schema: pa.Schema) -> Deletions | None:
        return DeletedRows(self, schema) if self.deletes else None


#: A function that returns the earliest timestamp in a data file, in milliseconds, or NO_TIMESTAMP
#: if it is unknown.
Earliest = Callable[["DataFile"], int]


def ancestors(metadata: TableMetadata, snapshot_id: int) -> list[Snapshot]:
    """Return a snapshot and its unexpired ancestors, newest first.

    This avoids pyiceberg's `ancestors_of`, which searches all snapshots for each parent.
    """
    snapshots: dict[int | None, Snapshot] = {
        snapshot.snapshot_id: snapshot for snapshot in metadata.snapshots
    }
    lineage = [snapshots[snapshot_id]]
    while (parent := snapshots.get(lineage[-1].parent_snapshot_id)) is not None:
        lineage.append(parent)
    return lineage


def is_first(table: Table, snapshot: Snapshot) -> bool:
    """Return whether the table was empty before the snapshot.

    A missing parent ID does not prove this, because pyiceberg clears the ID when the parent
    snapshot expires. The snapshot's Iceberg manifests are therefore also checked for files from
    earlier snapshots.
    """
    return snapshot.parent_snapshot_id is None and all(
        manifest.added_snapshot_id == snapshot.snapshot_id
        and not (manifest.existing_files_count or manifest.deleted_files_count)
        for manifest in snapshot.manifests(table.io)
    )


def files_of(
    table: Table, snapshot: Snapshot, row_filter: Any, earliest: Earliest
) -> list[IcebergSplit]:
    """Return splits for the snapshot's files that may match the filter, in commit order."""
    from pyiceberg.manifest import DataFileContent

    entries = _entries(table, snapshot.manifests(table.io), row_filter)
    deletes: dict[Any, list[ManifestEntry]] = defaultdict(list)
    for entry in entries:
        if entry.data_file.content != DataFileContent.DATA:
            _check_format(table, entry.data_file)
            deletes[_partition_of(table, entry.data_file)].append(entry)
    global_deletes = deletes.pop(None, [])
    splits = []
    for entry in sorted(entries, key=lambda item: item.sequence_number or 0):
        file = entry.data_file
        if file.content == DataFileContent.DATA:
            candidates = [*global_deletes, *deletes.get(_partition_of(table, file), ())]
            splits.append(_split(table, file, _applicable_deletes(entry, candidates), earliest))
    return splits


def added_files(
    table: Table, snapshot: Snapshot, row_filter: Any, earliest: Earliest
) -> list[IcebergSplit]:
    """Return splits for the data files that an append snapshot added.

    Files in which no row can match `row_filter` are skipped.
    """
    from pyiceberg.manifest import ManifestEntryStatus

    manifests = [
        manifest
        for manifest in snapshot.manifests(table.io)
        if manifest.added_snapshot_id == snapshot.snapshot_id
    ]
    return [
        _split(table, entry.data_file, (), earliest)
        for entry in _entries(table, manifests, row_filter)
        if entry.status == ManifestEntryStatus.ADDED and entry.snapshot_id == snapshot.snapshot_id
    ]


def _entries(
    table: Table, manifests: Iterable[ManifestFile], row_filter: Any
) -> list[ManifestEntry]:
    """Return the manifest entries, excluding files in which no row can match the filter."""
    from pyiceberg.expressions import AlwaysTrue
    from pyiceberg.table import ManifestGroupPlanner

    manifest_files = list(manifests)
    where = AlwaysTrue() if row_filter is None else row_filter
    planner = ManifestGroupPlanner(table.metadata, table.io, where)
    return [entry for part in planner.plan_manifest_entries(manifest_files) for entry in part]


def _partition_of(table: Table, file: DataFile) -> Any:
    """Return a file's partition, or `None` if the file is unpartitioned."""
    if not table.specs()[file.spec_id].fields:
        return None
    return file.spec_id, *[file.partition[index] for index in range(len(file.partition))]


def _check_format(table: Table, file: DataFile) -> None:
    """Check that a file has a supported format.

    Raises:
        InputError: If the file is not a Parquet file.
    """
    from pyiceberg.manifest import FileFormat

    if file.file_format != FileFormat.PARQUET:
        raise InputError(
            f"the Iceberg table {'.'.join(table.name())} has a file in the unsupported format "
            f"{file.file_format.value}",
            detail=file.file_path,
            hint="convert the files with Spark's rewrite_data_files and 'write.format.default' = "
            "'parquet'",
        )


def _applicable_deletes(
    entry: ManifestEntry, deletes: Iterable[ManifestEntry]
) -> tuple[DeleteFile, ...]:
    """Return the delete files that apply to a data file.

    A delete file applies if its Iceberg sequence number is higher than the data file's. A position
    delete file also applies if the two sequence numbers are equal.
    """
    from pyiceberg.manifest import DataFileContent

    sequence_number = entry.sequence_number or 0
    return tuple(
        [
            DeleteFile(delete.data_file.file_path, tuple(delete.data_file.equality_ids or ()))
            for delete in deletes
            if (delete.sequence_number or 0) > sequence_number
            or (
                (delete.sequence_number or 0) == sequence_number
                and delete.data_file.content == DataFileContent.POSITION_DELETES
            )
        ]
    )


def _split(
    table: Table, file: DataFile, deletes: tuple[DeleteFile, ...], earliest: Earliest
) -> IcebergSplit:
    from pyiceberg.transforms import IdentityTransform

    _check_format(table, file)
    schema, spec = table.schema(), table.specs()[file.spec_id]
    columns = {field.name: field.field_id for field in schema.fields}
    names = {field_id: name for name, field_id in columns.items()}
    constants = {
        names[field.source_id]: _value(schema, field.source_id, file.partition[index])
        for index, field in enumerate(spec.fields)
        if isinstance(field.transform, IdentityTransform) and field.source_id in names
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
    """Convert a partition value to the type of its source column."""
    import pyarrow as pa
    from pyiceberg.io.pyarrow import schema_to_pyarrow

    if not isinstance(value, int):
        return value
    kind = schema_to_pyarrow(schema.find_field(field_id).field_type)
    if not (pa.types.is_temporal(kind)):
        return value
    width: Callable[[], Any] = pa.int32 if pa.types.is_date32(kind) else pa.int64
    return pa.array([value], width()).cast(kind)[0].as_py()
