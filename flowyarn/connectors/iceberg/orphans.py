"""Removal of the metadata files that a sink's interrupted commits have left behind.

A file is removed only if its name identifies the sink (see `ownership.py`), the table does not
reference it, and its commit can no longer succeed. The last condition protects the commits of
another JobManager that runs the same job.

Manifests that are older than the branch's history are left to the engine that expired their
snapshots. That engine reads them after its commit, to find the unused data files.

This module requires pyiceberg, so it is imported lazily.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain

from pyiceberg.table import Table, TableProperties
from pyiceberg.utils.properties import property_as_bool

from flowyarn.connectors.iceberg import expiry
from flowyarn.connectors.iceberg.ownership import Owner, metadata_version, uuid_digits
from flowyarn.connectors.iceberg.scan import ancestors
from flowyarn.io import filesystems as fs


def remove_orphan_metadata(table: Table, sink_id: str, branch: str) -> int:
    """Delete a sink's unused manifests, manifest lists and metadata files, and return the count."""
    expiry.resume_expiry(table, sink_id)
    directory = table.location_provider().metadata_path
    names = fs.names(directory)
    table.refresh()  # the metadata must be newer than the listing
    if not expiry.shows_all_references(table):
        return 0
    owner = Owner(table.metadata.table_uuid, sink_id)
    decided = _decided_ids(table, owner, branch)
    ids = {name: number for name in names if (number := owner.checkpoint_of(name)) is not None}
    manifests = [name for name in ids if name.endswith(".avro") and ids[name] in decided]
    orphans = [
        *_unused_manifests(table, manifests),
        *_unused_versions(table, [name for name in ids if name.endswith(".metadata.json")]),
    ]
    for name in orphans:
        table.io.delete(fs.join(directory, name))
    return len(orphans)


def _decided_ids(table: Table, owner: Owner, branch: str) -> range:
    """Return the checkpoint IDs from the sink's first to its last commit in a branch's history."""
    head = table.snapshot_by_name(branch)
    ids = [
        checkpoint_id
        for snapshot in ([] if head is None else ancestors(table.metadata, head.snapshot_id))
        if (checkpoint_id := owner.checkpoint_of(_name(snapshot.manifest_list))) is not None
    ]
    return range(min(ids), max(ids) + 1) if ids else range(0)


def _name(path: str) -> str:
    return path.rpartition("/")[2]


def _unused_manifests(table: Table, names: Sequence[str]) -> set[str]:
    """Return the manifests and manifest lists among `names` that no snapshot references."""
    # The manifests that a snapshot added have the UUID of its manifest list.
    retained = {uuid_digits(_name(snapshot.manifest_list)) for snapshot in table.snapshots()}
    unused = {name for name in names if uuid_digits(name) not in retained}
    for snapshot in chain(expiry.boundary_snapshots(table), expiry.external_snapshots(table)):
        if not unused:
            break
        unused -= {_name(manifest.manifest_path) for manifest in snapshot.manifests(table.io)}
    return unused


def _unused_versions(table: Table, names: Sequence[str]) -> list[str]:
    """Return the table metadata files among `names` that lost to another commit or are outdated."""
    used = {_name(entry.metadata_file) for entry in table.metadata.metadata_log}
    used.add(_name(table.metadata_location))
    versions, current = set(map(metadata_version, used)), metadata_version(table.metadata_location)
    key = TableProperties.METADATA_DELETE_AFTER_COMMIT_ENABLED
    deletes_old = property_as_bool(table.properties, key, False)
    return [
        name
        for name in names
        if name not in used
        and metadata_version(name) <= current
        and (deletes_old or metadata_version(name) in versions)
    ]
