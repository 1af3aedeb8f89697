"""The commit of a re-snapshot, which replaces all files of a branch in one Iceberg snapshot.

The new files belong to several checkpoints, and an equality delete file applies only to data files
with a lower sequence number. The snapshot therefore reserves one sequence number per checkpoint and
assigns them to the files explicitly. No data is rewritten.

This module requires pyiceberg, so it is imported lazily.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from typing import Any

from pyiceberg.exceptions import CommitFailedException, CommitStateUnknownException
from pyiceberg.manifest import (
    DataFileContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    ManifestWriterV2,
    write_manifest_list,
)
from pyiceberg.table import Table, TableProperties
from pyiceberg.table.refs import SnapshotRefType
from pyiceberg.table.snapshots import (
    Operation,
    Snapshot,
    SnapshotSummaryCollector,
    Summary,
    update_snapshot_summaries,
)
from pyiceberg.table.update import (
    AddSnapshotUpdate,
    AssertRefSnapshotId,
    AssertTableUUID,
    SetPropertiesUpdate,
    SetSnapshotRefUpdate,
)

from flowyarn.connectors.iceberg import append
from flowyarn.connectors.iceberg.catalog import TableLoader, translate_errors
from flowyarn.connectors.iceberg.ownership import Owner, committing_as
from flowyarn.connectors.lake.files import DataFile
from flowyarn.connectors.lake.resnapshot import (
    by_checkpoint,
    committed_ids,
    is_replaced,
    not_empty_error,
)
from flowyarn.errors import ClusterUnreachableError, OutputError
from flowyarn.io.resnapshot import Resnapshot
from flowyarn.system.clock import SystemClock

logger = logging.getLogger(__name__)


def check_empty(loader: TableLoader, branch: str, sink_id: str) -> None:
    """Implement `ReplaceableSink.check_empty`."""
    table = loader.load()
    if append.committed_id(table.metadata, sink_id):
        return
    with translate_errors(f"reading {loader}", OutputError):
        files = (entry.data_file for entry in _live_entries(table, _head(table, branch)))
        has_rows = any(file.content == DataFileContent.DATA and file.record_count for file in files)
    if has_rows:
        raise not_empty_error(str(loader))


def replace_contents(
    loader: TableLoader, branch: str, resnapshot: Resnapshot, files: Sequence[DataFile]
) -> bool:
    """Implement `ReplaceableSink.replace_contents`."""
    try:
        table = loader.load()
        if not is_replaced(
            str(loader), resnapshot, lambda sink_id: append.committed_id(table.metadata, sink_id)
        ):
            with (
                translate_errors(f"replacing the contents of {loader}", OutputError),
                committing_as(resnapshot.sink_ids[-1]),
            ):
                _commit(table, branch, resnapshot, files)
            logger.info("Replaced the table's contents with the new snapshot table=%s", loader)
    except (ClusterUnreachableError, OutputError) as error:
        cause = error.__cause__
        if not (
            isinstance(error, ClusterUnreachableError)
            or isinstance(cause, CommitFailedException | CommitStateUnknownException)
            or "older than last sequence number" in str(cause)
        ):
            raise
        logger.warning("Cannot replace the table's contents; retrying table=%s %s", loader, error)
        return False
    return True


def _head(table: Table, branch: str) -> Snapshot | None:
    """Return the latest snapshot of a branch. A new branch starts from `main`."""
    return table.snapshot_by_name(branch) or table.current_snapshot()


def _live_entries(table: Table, snapshot: Snapshot | None) -> Iterator[ManifestEntry]:
    for manifest in [] if snapshot is None else snapshot.manifests(table.io):
        yield from manifest.fetch_manifest_entry(table.io)


def _commit(table: Table, branch: str, resnapshot: Resnapshot, files: Sequence[DataFile]) -> None:
    files = append.with_global_deletes(table, files, branch)
    metadata, parent = table.metadata, _head(table, branch)
    snapshot_id, first_number = metadata.new_snapshot_id(), metadata.next_sequence_number()
    parent_id = None if parent is None else parent.snapshot_id
    groups = by_checkpoint(resnapshot, files)
    sequence_number = first_number + max(len(groups) - 1, 0)
    added = [
        ManifestEntry.from_args(
            status=ManifestEntryStatus.ADDED,
            snapshot_id=snapshot_id,
            sequence_number=number,
            data_file=append._to_iceberg_file(file),
        )
        for number, group in enumerate(groups, first_number)
        for file in group
    ]
    removed = list(_live_entries(table, parent))
    ids, sink_id = committed_ids(resnapshot, files), resnapshot.sink_ids[-1]
    prefix = Owner(metadata.table_uuid, sink_id).new_uuid(ids[sink_id])
    manifests = [
        *_write_manifests(table, snapshot_id, f"{prefix}-added", added, is_removal=False),
        *_write_manifests(table, snapshot_id, f"{prefix}-removed", removed, is_removal=True),
    ]
    path = table.location_provider().new_metadata_location(f"snap-{snapshot_id}-0-{prefix}.avro")
    with write_manifest_list(
        metadata.format_version,
        table.io.new_output(path),
        snapshot_id,
        parent_id,
        sequence_number,
        _compression(table),
    ) as writer:
        writer.add_manifests(manifests)
    summary = Summary(
        Operation.OVERWRITE,
        **_changes(table, added, removed),
        **{
            "flink.job-id": sink_id.partition("-")[0],
            append.SINK_ID: sink_id,
            "flink.max-committed-checkpoint-id": str(ids[sink_id]),
            "flowyarn.resnapshot": "true",
        },
    )
    snapshot = Snapshot.model_validate(
        {
            "snapshot-id": snapshot_id,
            "parent-snapshot-id": parent_id,
            "sequence-number": sequence_number,
            "manifest-list": path,
            "summary": update_snapshot_summaries(summary, parent.summary if parent else None),
            "schema-id": metadata.current_schema_id,
        }
    )
    ref = metadata.refs.get(branch)
    now_s = SystemClock().now_ms() // 1000
    progress = {f"{append.PROGRESS}{sink}": f"{last_id} {now_s}" for sink, last_id in ids.items()}
    set_ref = SetSnapshotRefUpdate.model_validate(
        {
            **({} if ref is None else ref.model_dump()),  # preserves the branch's retention
            "ref-name": branch,
            "type": SnapshotRefType.BRANCH,
            "snapshot-id": snapshot_id,
        }
    )
    table._do_commit(
        (AddSnapshotUpdate(snapshot=snapshot), set_ref, SetPropertiesUpdate(updates=progress)),
        (
            AssertTableUUID(uuid=metadata.table_uuid),
            AssertRefSnapshotId.model_validate(
                {"ref": branch, "snapshot-id": ref and ref.snapshot_id}
            ),
        ),
    )


def _compression(table: Table) -> Any:
    names = TableProperties
    return table.properties.get(names.WRITE_AVRO_COMPRESSION, names.WRITE_AVRO_COMPRESSION_DEFAULT)


def _write_manifests(
    table: Table, snapshot_id: int, prefix: str, entries: Sequence[ManifestEntry], is_removal: bool
) -> Iterator[ManifestFile]:
    """Write the entries to one manifest per partition spec and content type."""
    groups: dict[tuple[int, bool], list[ManifestEntry]] = {}
    for entry in entries:
        file = entry.data_file
        groups.setdefault((file.spec_id, file.content == DataFileContent.DATA), []).append(entry)
    for number, ((spec_id, is_data), group) in enumerate(groups.items()):
        path = table.location_provider().new_metadata_location(f"{prefix}-m{number}.avro")
        writer_class = ManifestWriterV2 if is_data else append._ManifestOfDeletes
        spec, output = table.specs()[spec_id], table.io.new_output(path)
        schema = append.manifest_schema(table.metadata, spec)
        with writer_class(spec, schema, output, snapshot_id, _compression(table)) as writer:
            for entry in group:
                (writer.delete if is_removal else writer.add)(entry)
        yield writer.to_manifest_file()


def _changes(
    table: Table, added: Sequence[ManifestEntry], removed: Sequence[ManifestEntry]
) -> dict[str, str]:
    """Return the snapshot summary's counts of added and removed files and rows."""
    totals, schema, specs = SnapshotSummaryCollector(0), table.schema(), table.specs()
    for entries, count in ((added, totals.add_file), (removed, totals.remove_file)):
        for entry in entries:
            count(entry.data_file, schema, specs[entry.data_file.spec_id])
    return totals.build()
