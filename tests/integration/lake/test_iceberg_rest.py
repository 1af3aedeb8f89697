"""Tests of an Iceberg REST catalog, where Iceberg's Java library validates and applies commits."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from iceberg import SCHEMA, TYPE, commit_at_once, data_file, ids
from services import Service

from flowyarn.common import Row
from flowyarn.connectors.iceberg.committer import IcebergCommitter
from flowyarn.datastream.connectors import DeliveryGuarantee
from flowyarn.datastream.connectors.iceberg import CatalogLoader, IcebergSink, TableLoader
from flowyarn.errors import FlowyarnError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.testing import check_sink

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]


@pytest.fixture
def catalog(iceberg_rest: Service) -> CatalogLoader:
    uri = f"http://127.0.0.1:{iceberg_rest.port}"
    return CatalogLoader("lake", {"catalog-type": "rest", "uri": uri})


def new_table(catalog: CatalogLoader, **properties: str) -> TableLoader:
    """Create an empty table `t` with the columns of `SCHEMA` in a new database."""
    loader = TableLoader(catalog, f"d{uuid4().hex}", "t")
    catalog.load().create_namespace(loader.database)
    catalog.load().create_table((loader.database, loader.table), SCHEMA, properties=properties)
    return loader


def session(catalog: CatalogLoader) -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    properties = ", ".join([f"'{key}' = '{value}'" for key, value in catalog.options.items()])
    tables.execute_sql(f"CREATE CATALOG lake WITH ('type' = 'iceberg', {properties})")
    return tables


def rows(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(query).collect() as result:
        return sorted([tuple(row) for row in result])


def test_rest_catalog_listens_on_loopback_only(iceberg_rest: Service) -> None:
    assert iceberg_rest.hosts == {"127.0.0.1"}


def test_tables_are_created_altered_and_dropped(catalog: CatalogLoader) -> None:
    tables = session(catalog)
    run = tables.execute_sql
    run("CREATE DATABASE lake.made")
    run("USE lake.made")
    run(
        "CREATE TABLE t (id BIGINT NOT NULL, old STRING, tags ARRAY<STRING>, k STRING) "
        "PARTITIONED BY (k) WITH ('color' = 'red', 'size' = 'big')"
    )
    with pytest.raises(FlowyarnError, match="already"):
        run("CREATE TABLE t (id INT)")
    run("INSERT INTO t VALUES (1, 'x', ARRAY['y'], 'a'), (2, 'x', ARRAY['z'], 'b')").wait()
    for change in (
        *("ADD more DOUBLE", "DROP old", "RENAME tags TO labels"),
        *("SET ('color' = 'blue')", "RESET ('size')", "RENAME TO u"),
    ):
        run(f"ALTER TABLE t {change}")
    run("INSERT INTO u VALUES (3, ARRAY['w'], 'a', 0.5)").wait()
    actual = rows(session(catalog), "SELECT * FROM lake.made.u WHERE k = 'a'")
    assert actual == [(1, ["y"], "a", None), (3, ["w"], "a", 0.5)]
    table = catalog.load_table("made", "u")
    assert [field.name for field in table.spec().fields] == ["k"]
    assert table.properties["color"] == "blue" and "size" not in table.properties
    assert tables.list_tables() == ["u"]
    run("DROP TABLE u")
    with pytest.raises(FlowyarnError, match=r"no Iceberg table made\.u"):
        catalog.load_table("made", "u")
    run("DROP DATABASE lake.made")
    assert not catalog.load().namespace_exists("made")


def test_iceberg_sink_writes_each_row_exactly_once(catalog: CatalogLoader) -> None:
    loader = new_table(catalog)
    records = [Row(id=number, name="x", at=None, day=None) for number in range(100)]
    check_sink(
        IcebergSink(loader),
        records,
        lambda: [Row(**row) for row in loader.load().scan().to_arrow().to_pylist()],
        1,
        guarantee=DeliveryGuarantee.EXACTLY_ONCE,
        input_type=TYPE,
    )


def test_concurrent_and_repeated_commits_cause_no_duplicates(catalog: CatalogLoader) -> None:
    loader = new_table(catalog)
    files = commit_at_once(loader, ["a", "a", "b", "c"], 5)
    assert not IcebergCommitter(loader).commit(files)
    assert ids(loader) == sorted([1, 2, 3, 4, 5] * 3)


def test_streaming_read_emits_new_commits(catalog: CatalogLoader) -> None:
    loader = new_table(catalog)
    committer = IcebergCommitter(loader)
    hint = "/*+ OPTIONS('streaming' = 'true', 'monitor-interval' = '50 ms') */"
    assert not committer.commit([data_file(loader, "sink", 1)])
    result = session(catalog).execute_sql(f"SELECT id FROM lake.{loader.database}.t {hint}")
    with result.collect() as results:
        for number in (1, 2, 3):
            assert next(results)[0] == number
            assert not committer.commit([data_file(loader, "sink", number + 1)])


def test_upsert_replaces_older_rows(catalog: CatalogLoader) -> None:
    tables = session(catalog)
    run = tables.execute_sql
    run("CREATE DATABASE lake.changing")
    run("USE lake.changing")
    run(
        "CREATE TABLE t (k STRING, n BIGINT, PRIMARY KEY (k) NOT ENFORCED) "
        "WITH ('write.upsert.enabled' = 'true')"
    )
    run("INSERT INTO t VALUES ('b', 7), ('c', 8)").wait()
    counts = "SELECT k, COUNT(*) FROM (VALUES ('a'), ('b'), ('a')) AS v (k) GROUP BY k"
    run(f"INSERT INTO t {counts}").wait()
    assert rows(tables, "SELECT * FROM t") == [("a", 2), ("b", 1), ("c", 8)]


def test_repeated_commit_is_idempotent_after_snapshots_expire(catalog: CatalogLoader) -> None:
    loader = new_table(catalog, **{"history.expire.max-snapshot-age-ms": "0"})
    files = [data_file(loader, "quiet", 1), *[data_file(loader, "busy", n) for n in range(2, 6)]]
    committer = IcebergCommitter(loader)
    for file in files[:-1]:
        assert not committer.commit([file])
    table = loader.load()
    tagged = table.snapshots()[1].snapshot_id
    table.manage_snapshots().create_tag(tagged, "kept").commit()
    # A new committer expires snapshots on its first commit. Three snapshots expire here.
    assert not IcebergCommitter(loader).commit(files[-1:])
    left = table.refresh().snapshots()
    assert [snapshot.snapshot_id for snapshot in left] == [
        tagged,
        table.metadata.current_snapshot_id,
    ]
    lists = Path(table.location().removeprefix("file://")).glob("metadata/snap-*")
    assert {f"file://{manifest_list}" for manifest_list in lists} == {
        snapshot.manifest_list for snapshot in left
    }
    assert not IcebergCommitter(loader).commit(files)
    assert ids(loader) == [1, 2, 3, 4, 5]


@pytest.fixture
def own_server() -> Iterator[Service]:
    with Service.running("iceberg-rest") as server:
        yield server


@pytest.mark.extended
@pytest.mark.external
def test_commit_is_retried_while_catalog_is_unavailable(own_server: Service) -> None:
    uri = f"http://127.0.0.1:{own_server.port}"
    loader = new_table(CatalogLoader("lake", {"catalog-type": "rest", "uri": uri}))
    committer, files = IcebergCommitter(loader), [data_file(loader, "sink", 1)]
    own_server.kill()
    try:
        assert committer.commit(files) == files
    finally:
        own_server.start()
    assert not committer.commit(files)
    assert ids(loader) == [1]
