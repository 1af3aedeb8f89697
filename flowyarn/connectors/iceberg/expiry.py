"""Expires the old snapshots of an Iceberg table, and removes the files that only they referred to.

Expiry is on only for tables that ask for it; see `Retention.of`.

The table's properties say for how long snapshots stay, as they do for Spark's `expire_snapshots`;
a branch or tag may have limits of its own. How far a sink has come is a property of the table (see
`append.py`), so no snapshot has to stay for that.

Imported by those who commit: it needs pyiceberg.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final, Literal

from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.manifest import ManifestFile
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

from flowyarn.connectors.iceberg.append import SINK_ID
from flowyarn.connectors.iceberg.catalog import EXPIRE_SNAPSHOTS
from flowyarn.connectors.iceberg.scan import ancestors
from flowyarn.errors import ConfigurationError

#: The most snapshots that expire at once. The next checkpoint's commit waits meanwhile.
EXPIRED_MAX: Final = 500
_DAY_MS: Final = 24 * 60 * 60 * 1000


@dataclass(frozen=True)
class Retention:
    """For how long a table keeps its history.

    Attributes:
        is_enabled: Whether flowyarn may expire snapshots of the table.
        max_snapshot_age_ms: how far back a branch can be read.
        min_snapshots: how many snapshots a branch keeps, however old they are.
        max_ref_age_ms: how old the snapshot of a tag, or of a branch but `main`, may become before
            that name is dropped.
    """

    is_enabled: bool
    max_snapshot_age_ms: int
    min_snapshots: int
    max_ref_age_ms: int

    @staticmethod
    def of(properties: Mapping[str, str], table_name: str) -> Retention:
        """What a table's properties say, with Iceberg's defaults.

        Expiry is on if `flowyarn.expire-snapshots` is true, as it is in tables that flowyarn
        creates. Without that property, it is on if the table sets a `history.expire.*` property.
        `gc.enabled = false` always turns it off.

        Raises:
            ConfigurationError: a value makes no sense.
        """

        def wrong(key: str, wanted: str) -> ConfigurationError:
            return ConfigurationError(
                f"{key} of {table_name} has to be {wanted}, not {properties[key]!r}",
                hint=f"ALTER TABLE ... SET ('{key}' = ...)",
            )

        def number(name: str, default: int) -> int:
            key = f"history.expire.{name}"
            text = properties.get(key, str(default))
            if not text.isdecimal():
                raise wrong(key, "a whole number")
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


def expire(table: Table, retention: Retention, now_ms: int) -> int:
    """Expire what is too old; returns the number of snapshots.

    Files are removed after the commit. If the process dies in between they stay as orphans.

    Raises:
        CommitFailedException: a branch or tag has changed meanwhile; nothing has expired.
    """
    if not retention.is_enabled:
        return 0
    metadata = table.metadata
    snapshots = {one.snapshot_id: one for one in metadata.snapshots}
    refs = {
        name: ref
        for name, ref in metadata.refs.items()
        if name == MAIN_BRANCH
        or now_ms - snapshots[ref.snapshot_id].timestamp_ms
        <= (ref.max_ref_age_ms or retention.max_ref_age_ms)
    }
    kept = _kept_ids(metadata, refs.values(), retention, now_ms)
    expired = [one for one in metadata.snapshots if one.snapshot_id not in kept][:EXPIRED_MAX]
    dropped = [
        RemoveSnapshotRefUpdate.model_validate({"ref-name": name})
        for name in metadata.refs
        if name not in refs
    ]
    if not expired and not dropped:
        return 0
    ids = [one.snapshot_id for one in expired]
    # REST catalogs that are built on Iceberg 1.8 or older take only one snapshot in an update.
    parts = [ids] if isinstance(table.catalog, MetastoreCatalog) else [[one] for one in ids]
    removals = [RemoveSnapshotsUpdate.model_validate({"snapshot-ids": one}) for one in parts]
    table._do_commit((*dropped, *removals), _unchanged(table))
    for path in _unused_files(table, expired):
        table.io.delete(path)
    return len(expired)


def _kept_ids(
    metadata: TableMetadata, refs: Iterable[SnapshotRef], retention: Retention, now_ms: int
) -> set[int]:
    """The snapshots that stay.

    A snapshot of a branch is as old as the one that followed it: until then it was the branch's
    state. So a reader of a quiet table does not lose its place when new rows come.
    """
    kept: set[int] = set()
    of_branches: set[int] = set()
    for ref in refs:
        kept.add(ref.snapshot_id)
        if ref.snapshot_ref_type == SnapshotRefType.TAG:
            continue
        line = ancestors(metadata, ref.snapshot_id)
        of_branches.update([one.snapshot_id for one in line])
        limit_ms = now_ms - (ref.max_snapshot_age_ms or retention.max_snapshot_age_ms)
        last_young = max([at for at, one in enumerate(line) if one.timestamp_ms > limit_ms] or [-1])
        count = max(last_young + 2, ref.min_snapshots_to_keep or retention.min_snapshots)
        kept.update([one.snapshot_id for one in line[:count]])
    # Snapshots of no branch were rolled back, or are staged and may still be published.
    limit_ms = now_ms - retention.max_snapshot_age_ms
    young = {one.snapshot_id for one in metadata.snapshots if one.timestamp_ms > limit_ms}
    return kept | (young - of_branches)


class _NoOtherRefs(ValidatableTableRequirement):
    """No branch or tag was made meanwhile: it would be dropped together with its snapshot."""

    type: Literal["assert-no-other-refs"] = "assert-no-other-refs"
    names: frozenset[str]

    def validate(self, base_metadata: TableMetadata | None) -> None:  # type: ignore[override]
        if base_metadata is None or not self.names.issuperset(base_metadata.refs):
            raise CommitFailedException("a branch or tag was made meanwhile")


def _unchanged(table: Table) -> tuple[Any, ...]:
    """Requirements by which a commit fails if branches and tags are no longer what they were."""
    refs = table.metadata.refs
    same = [
        AssertRefSnapshotId.model_validate({"ref": name, "snapshot-id": ref.snapshot_id})
        for name, ref in refs.items()
    ]
    # The protocol of REST catalogs cannot say "no others".
    is_checked_here = isinstance(table.catalog, MetastoreCatalog)
    no_others = [_NoOtherRefs(names=frozenset(refs))] if is_checked_here else []
    return AssertTableUUID(uuid=table.metadata.table_uuid), *same, *no_others


def _unused_files(table: Table, expired: Sequence[Snapshot]) -> list[str]:
    """The data files, manifests and lists of manifests that only expired snapshots referred to.

    Reading all snapshots that are left would take minutes. What one of them has, it has either
    added itself, or taken over from its parent: so it is enough to know who added a file, and to
    read those without a parent. Other programs may also add a file again that the table had before
    (a cherry-pick does), so their snapshots are read before a data file goes.
    """
    kept = {one.snapshot_id: one for one in table.metadata.snapshots}
    oldest = [one for one in kept.values() if one.parent_snapshot_id not in kept]
    heads = [kept[ref.snapshot_id] for ref in table.metadata.refs.values()]
    used = {one.manifest_path: one for one in _manifests(table, [*oldest, *heads])}
    manifests = [
        one
        for one in _manifests(table, expired)
        if one.manifest_path not in used and one.added_snapshot_id not in kept
    ]
    files = {
        entry.data_file.file_path
        for one in manifests
        for entry in one.fetch_manifest_entry(table.io)
        if entry.snapshot_id not in kept
    }
    of_others = [one for one in kept.values() if one.summary is None or not one.summary[SINK_ID]]
    for one in chain(used.values(), _manifests(table, of_others)):
        if not files:
            break
        files -= {entry.data_file.file_path for entry in one.fetch_manifest_entry(table.io)}
    lists = {one.manifest_list for one in expired} - {one.manifest_list for one in kept.values()}
    return [*files, *[one.manifest_path for one in manifests], *lists]


def _manifests(table: Table, snapshots: Iterable[Snapshot]) -> Iterator[ManifestFile]:
    """The manifests of snapshots, each once."""
    seen: set[str] = set()
    for snapshot in snapshots:
        for one in snapshot.manifests(table.io):
            if one.manifest_path not in seen:
                seen.add(one.manifest_path)
                yield one
