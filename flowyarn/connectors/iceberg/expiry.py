"""Expiry of old Iceberg snapshots, and removal of the files that only they reference.

Expiry runs only for tables that enable it. See `Retention.of`.

Table properties control retention, as for Spark's `expire_snapshots`. A branch or tag can override
the table's retention limits.

No snapshot has to be retained for a sink's recovery, because each sink's last committed checkpoint
ID is stored in a table property (see `append.py`).

This module requires pyiceberg, so it is imported lazily.
"""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final, Literal

import msgspec
from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.manifest import ManifestFile
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import MAIN_BRANCH, SnapshotRef, SnapshotRefType
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.table.update import (
    AssertRefSnapshotId,
    AssertTableUUID,
    RemoveSnapshotRefUpdate,
    RemoveSnapshotsUpdate,
    ValidatableTableRequirement,
)

from flowyarn.connectors.iceberg.append import LAST_COMPACTION, SINK_ID
from flowyarn.connectors.iceberg.files import data_directory
from flowyarn.connectors.iceberg.options import EXPIRE_SNAPSHOTS
from flowyarn.connectors.iceberg.ownership import Owner, committing_as
from flowyarn.connectors.iceberg.scan import ancestors
from flowyarn.connectors.lake.files import remove_empty_directories
from flowyarn.errors import ConfigurationError
from flowyarn.io import filesystems as fs

logger = logging.getLogger(__name__)

#: The maximum number of snapshots to expire in one run. The limit keeps runs short, because the
#: next checkpoint's commit has to wait for them.
EXPIRED_MAX: Final = 500
_DAY_MS: Final = 24 * 60 * 60 * 1000


@dataclass(frozen=True)
class Retention:
    """The snapshot retention policy of a table.

    Attributes:
        is_enabled: Whether flowyarn may expire snapshots of the table.
        max_snapshot_age_ms: The length of history that each branch retains.
        min_snapshots: The number of snapshots that each branch retains regardless of age.
        max_ref_age_ms: The snapshot age at which a tag or a branch other than `main` is dropped.
    """

    is_enabled: bool
    max_snapshot_age_ms: int
    min_snapshots: int
    max_ref_age_ms: int

    @staticmethod
    def of(properties: Mapping[str, str], table_name: str) -> Retention:
        """Read the retention policy from table properties, using Iceberg's defaults.

        Expiry is enabled if `flowyarn.expire-snapshots` is true, as in tables that flowyarn
        creates. Without that property, expiry is enabled if the table sets a `history.expire.*`
        property. `gc.enabled = false` always disables expiry.

        Raises:
            ConfigurationError: If a property has an invalid value.
        """

        def wrong(key: str, expected: str) -> ConfigurationError:
            return ConfigurationError(
                f"{key} of {table_name} must be {expected}, got {properties[key]!r}",
                hint=f"ALTER TABLE ... SET ('{key}' = ...)",
            )

        def number(name: str, default: int) -> int:
            key = f"history.expire.{name}"
            text = properties.get(key, str(default))
            if not text.isdecimal():
                raise wrong(key, "a non-negative integer")
            return int(text)

        def flag(key: str, default: bool) -> bool:
            text = properties.get(key, str(default)).lower()
            if text not in ("true", "false"):
                raise wrong(key, "true or false")
            return text == "true"

        has_policy = any(key.startswith("history.expire.") for key in properties)
        return Retention(
            all([flag("gc.enabled", True), flag(EXPIRE_SNAPSHOTS, has_policy)]),
            number("max-snapshot-age-ms", 5 * _DAY_MS),
            number("min-snapshots-to-keep", 1),
            number("max-ref-age-ms", sys.maxsize),
        )


def expire(table: Table, retention: Retention, now_ms: int, sink_id: str = "") -> int:
    """Expire old snapshots and return the number that expired.

    Files are deleted after the commit. Until then, a journal file lists the expired snapshots, so
    that the sink `sink_id` can resume the deletion after a crash.

    Raises:
        CommitFailedException: If a branch or tag changed concurrently. No snapshot is expired.
    """
    if not retention.is_enabled:
        return 0
    with best_effort("resume snapshot expiry", table):
        resume_expiry(table, sink_id)
    metadata = table.metadata
    snapshots = {snapshot.snapshot_id: snapshot for snapshot in metadata.snapshots}
    refs = {
        name: ref
        for name, ref in metadata.refs.items()
        if name == MAIN_BRANCH
        or now_ms - snapshots[ref.snapshot_id].timestamp_ms
        <= (ref.max_ref_age_ms or retention.max_ref_age_ms)
    }
    retained_ids = _retained_ids(metadata, refs.values(), retention, now_ms)
    expired = [
        snapshot for snapshot in metadata.snapshots if snapshot.snapshot_id not in retained_ids
    ][:EXPIRED_MAX]
    dropped = [
        RemoveSnapshotRefUpdate.model_validate({"ref-name": name})
        for name in metadata.refs
        if name not in refs
    ]
    if not expired and not dropped:
        return 0
    ids = [snapshot.snapshot_id for snapshot in expired]
    # REST catalogs based on Iceberg 1.8 or older accept only one snapshot per update.
    parts = (
        [ids] if isinstance(table.catalog, MetastoreCatalog) else [[snapshot] for snapshot in ids]
    )
    removals = [
        RemoveSnapshotsUpdate.model_validate({"snapshot-ids": snapshot}) for snapshot in parts
    ]
    journal = _journal_path(table, sink_id)
    with best_effort("write the expiry journal", table), fs.recreate(journal) as file:
        fs.write_all(file, json.dumps([table.metadata_location, ids]).encode())
    try:
        with committing_as(sink_id):
            table._do_commit((*dropped, *removals), _unchanged(table))
    except CommitFailedException:
        with best_effort("remove the expiry journal", table):
            fs.remove(journal)
        raise
    _delete_files(table, expired, sink_id)
    fs.remove(journal)
    return len(expired)


@contextmanager
def best_effort(action: str, table: Table) -> Iterator[None]:
    """Log and suppress the errors of work that only prevents or removes orphan files."""
    try:
        yield
    except Exception as error:  # damaged Avro files and S3 clients raise many types
        logger.warning("Cannot %s table=%s %r", action, ".".join(table.name()), error)


def resume_expiry(table: Table, sink_id: str) -> None:
    """Delete the remaining files of a sink's interrupted expiry, if there was one."""
    journal = _journal_path(table, sink_id)
    if not fs.exists(journal):
        return
    try:
        with fs.open_input(journal) as file, fs.reading(journal):
            try:
                location, ids = msgspec.json.decode(file.read(), type=tuple[str, set[int]])
            except msgspec.DecodeError:
                return  # the journal is incomplete
        # In metadata that is older than the journal, new snapshots would appear to have expired.
        ids -= {snapshot.snapshot_id for snapshot in table.refresh().snapshots()}
        # Writing a journal needs no access to the catalog. Take the paths to delete only from
        # metadata that the catalog has committed.
        if location not in [entry.metadata_file for entry in table.metadata.metadata_log]:
            return
        before = FromInputFile.table_metadata(table.io.new_input(location))
        expired = [snapshot for snapshot in before.snapshots if snapshot.snapshot_id in ids]
        retention = Retention.of(table.properties, ".".join(table.name()))
        if expired and retention.is_enabled and shows_all_references(table):
            _delete_files(table, expired, sink_id)
    finally:
        fs.remove(journal)  # a file that can never be deleted must not block later runs


def shows_all_references(table: Table) -> bool:
    """Return whether a file is unused if no snapshot of the loaded table references it."""
    # A table without garbage collection may share files, and a REST catalog can omit snapshots.
    return (
        table.properties.get("gc.enabled", "true").lower() == "true"
        and table.catalog.properties.get("snapshot-loading-mode", "all") == "all"
    )


def _journal_path(table: Table, sink_id: str) -> str:
    tag = Owner(table.metadata.table_uuid, sink_id).tag
    return table.location_provider().new_metadata_location(f"flowyarn-expiry-{tag}.json")


def _delete_files(table: Table, expired: Sequence[Snapshot], sink_id: str) -> None:
    """Delete each unused file before the file that lists it, so that the call can be repeated."""
    data_paths, metadata_paths = _unused_files(table, expired)
    for path in data_paths:
        table.io.delete(path)
    directories = [path.rpartition("/")[0] for path in data_paths]
    remove_empty_directories(data_directory(table), sink_id, directories)
    for path in metadata_paths:
        table.io.delete(path)


def _retained_ids(
    metadata: TableMetadata, refs: Iterable[SnapshotRef], retention: Retention, now_ms: int
) -> set[int]:
    """Return the IDs of the snapshots to retain.

    The age of a snapshot in a branch is counted from the creation of the next snapshot, because it
    was the branch's current state until then. The last snapshot of a long-idle table therefore does
    not expire as soon as new rows arrive. A streaming source that has read up to that snapshot can
    continue from it.
    """
    retained_ids: set[int] = set()
    branch_snapshot_ids: set[int] = set()
    for ref in refs:
        retained_ids.add(ref.snapshot_id)
        if ref.snapshot_ref_type == SnapshotRefType.TAG:
            continue
        lineage = ancestors(metadata, ref.snapshot_id)
        branch_snapshot_ids.update([snapshot.snapshot_id for snapshot in lineage])
        limit_ms = now_ms - (ref.max_snapshot_age_ms or retention.max_snapshot_age_ms)
        last_recent = max(
            [index for index, snapshot in enumerate(lineage) if snapshot.timestamp_ms > limit_ms]
            or [-1]
        )
        count = max(last_recent + 2, ref.min_snapshots_to_keep or retention.min_snapshots)
        retained_ids.update([snapshot.snapshot_id for snapshot in lineage[:count]])
    # Also retain recent snapshots that belong to no branch. Such a snapshot was either rolled back,
    # or is staged and may still be published.
    limit_ms = now_ms - retention.max_snapshot_age_ms
    recent_ids = {
        snapshot.snapshot_id for snapshot in metadata.snapshots if snapshot.timestamp_ms > limit_ms
    }
    return retained_ids | (recent_ids - branch_snapshot_ids)


class _NoOtherRefs(ValidatableTableRequirement):
    """A commit requirement that no branch or tag was created concurrently.

    Snapshot expiry needs this check. A new branch or tag could point to a snapshot that is being
    expired, and would be dropped together with that snapshot.
    """

    type: Literal["assert-no-other-refs"] = "assert-no-other-refs"
    names: frozenset[str]

    def validate(self, base_metadata: TableMetadata | None) -> None:  # type: ignore[override]
        if base_metadata is None or not self.names.issuperset(base_metadata.refs):
            raise CommitFailedException("a branch or tag was created concurrently")


def _unchanged(table: Table) -> tuple[Any, ...]:
    """Return commit requirements that fail if any branch or tag has changed."""
    refs = table.metadata.refs
    ref_requirements = [
        AssertRefSnapshotId.model_validate({"ref": name, "snapshot-id": ref.snapshot_id})
        for name, ref in refs.items()
    ]
    # Check for newly created branches and tags only in Hive and JDBC catalogs, whose commit
    # requirements are validated in this process. The REST catalog protocol has no such requirement.
    is_checked_here = isinstance(table.catalog, MetastoreCatalog)
    no_others = [_NoOtherRefs(names=frozenset(refs))] if is_checked_here else []
    return AssertTableUUID(uuid=table.metadata.table_uuid), *ref_requirements, *no_others


def _unused_files(table: Table, expired: Sequence[Snapshot]) -> tuple[set[str], list[str]]:
    """Return the paths of the files that only expired snapshots reference.

    The first result has the data files. The second has the manifests, then the manifest lists.

    Reading all retained snapshots to find the files in use would take minutes. Instead, this
    function relies on the fact that a snapshot either added a file or inherited it from its parent.
    It keeps every file that a retained snapshot added. It also keeps the files of retained
    snapshots that have no retained parent, and of the snapshots that branches and tags point to.

    Other engines can add an old file again, for example in a cherry-pick. Their retained snapshots
    are therefore also read before a data file is considered unused.
    """
    retained = {item.snapshot_id: item for item in table.metadata.snapshots}
    used = {item.manifest_path: item for item in _manifests(table, boundary_snapshots(table))}
    # An interrupted run may already have deleted some manifests and manifest lists.
    manifests: dict[str, ManifestFile] = {}
    for snapshot in expired:
        with suppress(FileNotFoundError):
            manifests |= {
                item.manifest_path: item
                for item in snapshot.manifests(table.io)
                if item.manifest_path not in used and item.added_snapshot_id not in retained
            }
    files: set[str] = set()
    for item in manifests.values():
        with suppress(FileNotFoundError):
            files |= {
                entry.data_file.file_path
                for entry in item.fetch_manifest_entry(table.io)
                if entry.snapshot_id not in retained
            }
    for item in chain(used.values(), _manifests(table, external_snapshots(table))):
        if not files:
            break
        files -= {entry.data_file.file_path for entry in item.fetch_manifest_entry(table.io)}
    lists = {item.manifest_list for item in expired} - {
        item.manifest_list for item in retained.values()
    }
    return files, [*manifests, *lists]


def boundary_snapshots(table: Table) -> list[Snapshot]:
    """Return the snapshots that have no retained parent, or that a branch or tag points to."""
    retained = {item.snapshot_id: item for item in table.metadata.snapshots}
    oldest = [item for item in retained.values() if item.parent_snapshot_id not in retained]
    return [*oldest, *[retained[ref.snapshot_id] for ref in table.metadata.refs.values()]]


def external_snapshots(table: Table) -> list[Snapshot]:
    """Return the snapshots of other engines, which may have added an old file again."""
    return [
        item
        for item in table.metadata.snapshots
        if item.summary is None or not (item.summary[SINK_ID] or item.summary[LAST_COMPACTION])
    ]


def _manifests(table: Table, snapshots: Iterable[Snapshot]) -> Iterator[ManifestFile]:
    """Yield the distinct manifests of the snapshots."""
    seen: set[str] = set()
    for snapshot in snapshots:
        for manifest in snapshot.manifests(table.io):
            if manifest.manifest_path not in seen:
                seen.add(manifest.manifest_path)
                yield manifest
