"""Tests that automatic Iceberg snapshot expiration neither loses nor duplicates rows."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest
from iceberg import data_file, ids, new_catalog, new_table
from processes import await_condition
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.table import Table

from flowyarn.connectors.iceberg import append, committer
from flowyarn.connectors.iceberg.catalog import CatalogLoader, TableLoader
from flowyarn.connectors.iceberg.committer import IcebergCommitter
from flowyarn.connectors.iceberg.expiry import Retention, expire
from flowyarn.connectors.iceberg.history import ScanOptions, Snapshots, StreamingStartingStrategy
from flowyarn.connectors.iceberg.sink import IcebergSink
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.system.clock import SystemClock

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
    pytest.mark.slow,
]

NO_HISTORY = {"history.expire.max-snapshot-age-ms": "0"}
DAY_MS = 24 * 60 * 60 * 1000


@pytest.fixture
def catalog(tmp_path: Path) -> CatalogLoader:
    return new_catalog(tmp_path)


def grow(loader: TableLoader, *numbers: int) -> list[int]:
    """Add one snapshot per number, each with a distinct timestamp, and return their IDs."""
    table, snapshot_ids = loader.load(), []
    for number in numbers:
        await_condition(lambda: SystemClock().now_ms() > table.metadata.last_updated_ms)
        append.append(table, "sink", [data_file(loader, "sink", number)])
        snapshot_ids.append(table.snapshots()[-1].snapshot_id)
    return snapshot_ids


def expire_at(table: Table, now_ms: int) -> list[int]:
    """Expire snapshots as of `now_ms` and return the IDs of the remaining snapshots."""
    properties = {"flowyarn.expire-snapshots": "true", **table.properties}
    expire(table, Retention.of(properties, "the table"), now_ms)
    return [snapshot.snapshot_id for snapshot in table.refresh().snapshots()]


def later(days: int) -> int:
    return SystemClock().now_ms() + days * DAY_MS


def referred_to(table: Table) -> set[str]:
    """Return the files that any snapshot references, by reading every manifest."""
    manifests = {
        manifest for snapshot in table.snapshots() for manifest in snapshot.manifests(table.io)
    }
    entries = [entry for manifest in manifests for entry in manifest.fetch_manifest_entry(table.io)]
    paths = [snapshot.manifest_list for snapshot in table.snapshots()]
    paths += [manifest.manifest_path for manifest in manifests]
    paths += [entry.data_file.file_path for entry in entries]
    return {path.removeprefix("file://") for path in paths}


def on_disk(table: Table) -> set[str]:
    files = Path(table.location().removeprefix("file://")).rglob("*")
    return {str(file) for file in files if file.suffix in (".avro", ".parquet")}


def test_sink_expires_old_snapshots_periodically_as_it_commits(
    catalog: CatalogLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(committer, "COMMITS_PER_EXPIRY", 3)
    loader = new_table(catalog, **NO_HISTORY, **{"commit.manifest.min-count-to-merge": "2"})
    quiet = [data_file(loader, "quiet", 1)]
    assert not IcebergCommitter(loader).commit(quiet)
    busy, counts = IcebergCommitter(loader), []
    files = [data_file(loader, "busy", number) for number in range(2, 9)]
    for file in files:
        assert not busy.commit([file])
        counts.append(len(loader.load().snapshots()))
    assert counts == [1, 2, 3, 1, 2, 3, 1]
    assert not IcebergCommitter(loader).commit([*quiet, *files])
    for name in ("quiet", "busy"):
        IcebergSink(loader).clean_up(name, [], lambda attempt: False)
    assert ids(loader) == [*range(1, 9)]
    assert on_disk(loader.load()) == referred_to(loader.load())


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(4))
def test_expiry_deletes_unreferenced_files(seed: int, catalog: CatalogLoader) -> None:
    """Interleave expiration with deletes, re-added files, tags, branch writes and rollbacks."""
    rng = Random(seed)
    loader = new_table(catalog, **NO_HISTORY, **{"commit.manifest.min-count-to-merge": "3"})
    grow(loader, 1)
    table, removed = loader.load(), 0
    for number in range(2, 40):
        snapshot = rng.choice(table.refresh().snapshots())
        action = rng.choice(["add", "add", "add", "delete", "again", "tag", "branch", "back"])
        files = [task.file for task in table.scan(snapshot_id=snapshot.snapshot_id).plan_files()]
        now = append.known_paths(table)
        if action == "add":
            grow(loader, number)
        elif action == "delete" and now:
            table.delete(f"id = {rng.choice(ids(loader))}")
        elif action in ("again", "branch") and files and files[0].file_path not in now:
            branch = "main" if action == "again" else "side"
            with table.transaction() as changes:
                adding = changes.update_snapshot(branch=branch).fast_append()
                adding.append_data_file(files[0]).commit()
        elif action == "tag":
            table.manage_snapshots().create_tag(snapshot.snapshot_id, f"t{number % 2}").commit()
        elif action == "back":
            table.manage_snapshots().set_current_snapshot(snapshot.snapshot_id).commit()
        if rng.random() < 0.3:
            refs, before = table.refresh().refs(), on_disk(table)
            expire_at(table, rng.choice(table.snapshots()).timestamp_ms)
            assert table.refs() == refs
            assert on_disk(table) == referred_to(table)
            removed += len(before - on_disk(table))
    assert removed


def test_default_retention_allows_five_days_of_time_travel(catalog: CatalogLoader) -> None:
    loader = new_table(catalog)
    snapshot_ids = grow(loader, 1, 2, 3)
    table = loader.load()
    assert expire_at(table, later(4)) == snapshot_ids
    second_ms = table.snapshots()[1].timestamp_ms
    assert expire_at(table, second_ms + 5 * DAY_MS - 1) == snapshot_ids
    assert expire_at(table, second_ms + 5 * DAY_MS) == snapshot_ids[1:]
    assert expire_at(table, later(6)) == snapshot_ids[2:]


@pytest.mark.parametrize(
    ("properties", "left"),
    [({"gc.enabled": "false"}, 3), ({"history.expire.min-snapshots-to-keep": "2"}, 2)],
)
def test_table_properties_can_keep_snapshots_past_the_default_retention(
    properties: dict[str, str], left: int, catalog: Any
) -> None:
    loader = new_table(catalog, **properties)
    snapshot_ids = grow(loader, 1, 2, 3)
    assert expire_at(loader.load(), later(100)) == snapshot_ids[-left:]


def test_branches_and_tags_have_their_own_retention(catalog: CatalogLoader) -> None:
    loader = new_table(catalog, **{"history.expire.max-ref-age-ms": str(20 * DAY_MS)})
    snapshot_ids = grow(loader, 1, 2, 3, 4, 5, 6)
    table = loader.load()
    table.manage_snapshots().create_tag(snapshot_ids[0], "old", max_ref_age_ms=10 * DAY_MS).commit()
    table.manage_snapshots().create_branch(
        snapshot_ids[3], "side", min_snapshots_to_keep=2
    ).commit()
    table.manage_snapshots().create_branch(
        snapshot_ids[5], "main", min_snapshots_to_keep=2
    ).commit()
    snapshot_ids += grow(loader, 7)
    second_ms = table.snapshots()[1].timestamp_ms
    assert expire_at(table.refresh(), later(6)) == [snapshot_ids[at] for at in (0, 2, 3, 5, 6)]
    assert table.snapshot_as_of_timestamp(second_ms) is None, (
        "must not resolve to the tag's snapshot"
    )
    assert {entry.snapshot_id for entry in table.history()} == set(snapshot_ids[5:])
    assert expire_at(table, later(11)) == [snapshot_ids[at] for at in (2, 3, 5, 6)]
    assert expire_at(table, later(21)) == snapshot_ids[5:]
    assert list(table.refs()) == ["main"]


def test_concurrently_created_tag_retains_its_snapshot(catalog: CatalogLoader) -> None:
    loader = new_table(catalog)
    snapshot_ids = grow(loader, 1, 2, 3)
    table = loader.load()
    loader.load().manage_snapshots().create_tag(snapshot_ids[0], "late").commit()
    with pytest.raises(CommitFailedException):
        expire_at(table, later(6))
    assert expire_at(table.refresh(), later(6)) == [snapshot_ids[0], snapshot_ids[2]]


def test_lagging_reader_fails_instead_of_skipping_expired_snapshots(catalog: CatalogLoader) -> None:
    loader = new_table(catalog)
    reader = Snapshots(loader, ["id"], ScanOptions(interval_ms=1), None)
    empty = reader.since(None).seen
    snapshot_ids = grow(loader, 1, 2, 3)
    assert len(reader.since(empty).commits) == 3
    since = StreamingStartingStrategy.INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP
    by_time = Snapshots(
        loader, ["id"], ScanOptions(interval_ms=1, strategy=since, start_ms=1), None
    )
    assert len(by_time.since(None).commits) == 3
    expire_at(loader.load(), later(6))
    for seen in (empty, snapshot_ids[0]):
        with pytest.raises(InputError, match="expired before this job read them"):
            reader.since(seen)
    with pytest.raises(InputError, match="since 1 ms may have expired"):
        by_time.since(None)
    grow(loader, 4)
    assert len(reader.since(snapshot_ids[2]).commits) == 1


@pytest.mark.parametrize("key", ["gc.enabled", "history.expire.max-snapshot-age-ms"])
def test_invalid_retention_properties_are_rejected(key: str, catalog: CatalogLoader) -> None:
    loader = new_table(catalog, **{key: "1 d"})
    with pytest.raises(ConfigurationError, match=f"{key} of .*orders must be .*, got '1 d'"):
        IcebergSink(loader).check_job({})
