"""Tests of the compaction of Iceberg and Delta tables, verified with pyiceberg and deltalake."""

from __future__ import annotations

import datetime
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pyarrow as pa
import pytest
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from iceberg import SCHEMA, TYPE, data_file, ids, new_catalog, new_table, place_of
from pyarrow import parquet
from pyiceberg.manifest import DataFile as IcebergFile
from pyiceberg.manifest import DataFileContent, FileFormat
from pyiceberg.table import Table
from pyiceberg.table.snapshots import Operation
from pyiceberg.transforms import BucketTransform, IdentityTransform
from pyiceberg.typedef import Record
from pyiceberg.types import DecimalType, LongType, StringType

from flowyarn.common import Row, RowKind
from flowyarn.connectors.delta.compaction import compact as compact_delta
from flowyarn.connectors.iceberg import append, compaction, deletes
from flowyarn.connectors.iceberg.catalog import CatalogLoader, TableLoader
from flowyarn.connectors.iceberg.committer import IcebergCommitter
from flowyarn.connectors.iceberg.expiry import Retention, expire
from flowyarn.connectors.iceberg.sink import IcebergLayout, IcebergSink
from flowyarn.connectors.iceberg.source import IcebergSource, StreamingStartingStrategy
from flowyarn.connectors.lake import compaction as scheduling
from flowyarn.connectors.lake.upserts import UpsertWriter
from flowyarn.errors import OutputError, OutputTargetError, ReadOnlyError, SqlError
from flowyarn.records.batch import RecordBatch
from flowyarn.system.read_only import read_only_scope
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.testing import check_source

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

ENABLED = {"flowyarn.compaction.enabled": "true", "flowyarn.compaction.min-input-files": "3"}


@pytest.fixture
def catalog(tmp_path: Path) -> CatalogLoader:
    return new_catalog(tmp_path)


class Mirror:
    """An upsert table, with the rows that it should contain."""

    def __init__(self, loader: TableLoader, keys: tuple[str, ...] = ("id",)) -> None:
        self.loader = loader
        self.rows: dict[int, Row] = {}
        self._keys = keys
        self._checkpoint_id = 0

    def files(self, upserted: Any, deleted: Any = ()) -> list[Any]:
        """Write the files of the next checkpoint. An upsert moves a row to another day."""
        self._checkpoint_id += 1
        context: Any = SimpleNamespace(
            sink_id="sink",
            attempt_id="0" * 16,
            subtask_index=0,
            input_type=TYPE,
            checkpointed=False,
            auto_commit=False,
            restored_checkpoint_id=self._checkpoint_id - 1,
            checkpoint_id=self._checkpoint_id,
        )
        day = datetime.date(2024, 1, 1 + self._checkpoint_id % 3)
        rows = [Row(id=key, name=f"n{key}", at=None, day=day) for key in upserted]
        self.rows.update(zip(upserted, rows, strict=True))
        for key in deleted:
            self.rows.pop(key, None)
            rows.append(Row(id=key, name=f"n{key}", at=None, day=None))
            rows[-1].set_row_kind(RowKind.DELETE)
        writer = UpsertWriter(IcebergLayout(self.loader, {}), context, self._keys)
        writer.write_batch(RecordBatch.from_rows(rows, type_info=TYPE), 0)
        writer.flush(False)
        return writer.prepare_commit()

    def commit(self, upserted: Any, deleted: Any = ()) -> None:
        append.append(self.loader.load(), "sink", self.files(upserted, deleted))

    def check(self) -> None:
        """Remove the delete files, and compare the rows that pyiceberg reads."""
        compaction.compact_all(self.loader, "main", {})
        rows = self.loader.load().scan().to_arrow().sort_by("id").to_pylist()
        assert [Row(**row) for row in rows] == [self.rows[key] for key in sorted(self.rows)]


def partition_by(loader: TableLoader, column: str, transform: Any) -> None:
    loader.load().update_spec().add_field(column, transform, f"{column}_part").commit()


def live_files(table: Table) -> Counter[DataFileContent]:
    manifests = table.snapshots()[-1].manifests(table.io)
    entries = [entry for item in manifests for entry in item.fetch_manifest_entry(table.io)]
    return Counter([entry.data_file.content for entry in entries])


def unreferenced(table: Table) -> set[str]:
    """Return the files in the table's directory that no snapshot references."""
    manifests = {item for snapshot in table.snapshots() for item in snapshot.manifests(table.io)}
    paths = [snapshot.manifest_list for snapshot in table.snapshots()]
    for manifest in manifests:
        entries = manifest.fetch_manifest_entry(table.io)
        paths += [manifest.manifest_path, *[entry.data_file.file_path for entry in entries]]
    files = Path(table.location().removeprefix("file://")).rglob("*")
    stored = {f"file://{path}" for path in files if path.is_file() and path.suffix != ".json"}
    assert stored >= set(paths)
    return stored - set(paths)


@pytest.fixture
def before_commit(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Callable[[], Any]]]:
    """A list of actions, one of which runs after each compaction has written its files."""
    actions: list[Callable[[], Any]] = []
    monkeypatch.setattr(compaction, "before_writing", lambda: actions and actions.pop()())
    yield actions
    assert not actions


@pytest.mark.extended
@pytest.mark.parametrize("layout", ["plain", "by_key", "by_other_column", "evolving"])
def test_compaction_bounds_the_files_of_an_upsert_table(
    layout: str, catalog: CatalogLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduling, "_ROWS_MIN", 1)
    loader = new_table(catalog, **ENABLED, **{"flowyarn.expire-snapshots": "true"})
    if layout == "by_key":
        partition_by(loader, "id", BucketTransform(2))
    elif layout == "by_other_column":
        partition_by(loader, "day", IdentityTransform())
    mirror = Mirror(loader, ("id", "name") if layout == "plain" else ("id",))
    rng, committer = Random(layout), IcebergCommitter(loader)
    mirror.commit(range(300))
    for number in range(14):
        if layout == "evolving" and number == 4:
            partition_by(loader, "id", BucketTransform(2))
        assert not committer.commit(mirror.files(rng.sample(range(320), 4), [rng.randrange(300)]))
        committer.finish()
        assert sum(live_files(loader.load()).values()) <= (6 if layout == "plain" else 15)
    table = loader.load()
    summaries = [snapshot.summary for snapshot in table.snapshots() if snapshot.summary]
    replaces = [summary for summary in summaries if summary.operation == Operation.REPLACE]
    assert any(summary["added-equality-deletes"] for summary in replaces)
    assert sum(int(summary["added-records"] or 0) for summary in replaces) < 900
    assert len(table.inspect.manifests()) <= 10
    mirror.check()
    IcebergSink(loader).clean_up("sink", [], lambda attempt: False)
    expire(table.refresh(), Retention.of(table.properties, "the table"), sys.maxsize)
    assert len(table.snapshots()) == 1
    assert not unreferenced(table)


def test_compaction_requires_the_table_property(catalog: CatalogLoader) -> None:
    loader = new_table(catalog, **{"flowyarn.compaction.min-input-files": "2"})
    with closing(IcebergCommitter(loader)) as committer:
        for number in range(1, 5):
            assert not committer.commit([data_file(loader, "sink", number)])
        committer.finish()
    assert len(loader.load().snapshots()) == 4


def test_compaction_leaves_other_branches_of_a_v1_table_unchanged(catalog: CatalogLoader) -> None:
    loader = new_table(catalog, **ENABLED, **{"format-version": "1"})
    append.append(loader.load(), "first", [data_file(loader, "first", 1)])
    table = loader.load()
    table.manage_snapshots().create_branch(table.snapshots()[0].snapshot_id, "audit").commit()
    with closing(IcebergCommitter(loader, "audit")) as committer:
        for number in range(1, 5):
            assert not committer.commit([data_file(loader, "sink", number)])
        committer.finish()
    with pytest.raises(OutputTargetError, match="branch 'audit' .* format version 1"):
        compaction.compact_all(loader, "audit", {})
    assert len(loader.load().snapshots()) == 5


@pytest.mark.extended
def test_streaming_read_skips_compactions(catalog: CatalogLoader) -> None:
    loader = new_table(catalog, **ENABLED)
    committer = IcebergCommitter(loader)
    files = [data_file(loader, "sink", number) for number in range(1, 7)]
    for file in files:
        assert not committer.commit([file])
        committer.finish()
    table = loader.load()
    assert live_files(table) == {DataFileContent.DATA: 2}
    assert append.committed_paths(table) >= {file.path for file in files}
    source = IcebergSource.for_row_data().table_loader(loader).streaming(True)
    source.monitor_interval(datetime.timedelta(milliseconds=1))
    source.streaming_starting_strategy(StreamingStartingStrategy.INCREMENTAL_FROM_EARLIEST_SNAPSHOT)
    check_source(source.build(), [Row(**row) for row in table.scan().to_arrow().to_pylist()], 0)


def test_concurrent_upserts_apply_to_compacted_files(
    catalog: CatalogLoader, before_commit: list[Callable[[], Any]]
) -> None:
    mirror = Mirror(new_table(catalog))
    mirror.commit([1, 2, 3])
    mirror.commit([3, 4])
    before_commit.append(lambda: mirror.commit([1, 5], [4]))
    assert compaction.compact(mirror.loader, "main", {}, None).rewritten_data_files_count == 2
    mirror.check()


def delete_first_row(table: Table, data_path: str) -> None:
    """Commit a position delete file, as Spark's merge-on-read DELETE does."""
    path = f"{table.location()}/data/positions.parquet"
    parquet.write_table(pa.table({"file_path": [data_path], "pos": [0]}), path)
    file = IcebergFile.from_args(
        content=DataFileContent.POSITION_DELETES,
        file_path=path,
        file_format=FileFormat.PARQUET,
        partition=Record(),
        record_count=1,
        file_size_in_bytes=1,
    )
    file.spec_id = 0
    with table.transaction() as transaction:
        append._Append(Operation.OVERWRITE, transaction, table.io).append_data_file(file).commit()


@pytest.mark.extended(except_for=["delete"])
@pytest.mark.parametrize("change", ["delete", "position_delete", "rollback", "compaction"])
def test_compaction_is_abandoned_after_a_conflicting_commit(
    change: str, catalog: CatalogLoader, before_commit: list[Callable[[], Any]]
) -> None:
    loader = new_table(catalog)
    table, files = loader.load(), [data_file(loader, "sink", number) for number in (1, 2, 3)]
    for file in files:
        append.append(table, "sink", [file])
    rollback = table.manage_snapshots().set_current_snapshot(table.snapshots()[1].snapshot_id)
    changes: dict[str, tuple[Callable[[], Any], list[int]]] = {
        "delete": (lambda: table.delete("id = 2"), [1, 3]),
        "position_delete": (lambda: delete_first_row(table, files[0].path), [2, 3]),
        "rollback": (rollback.commit, [1, 2]),
        "compaction": (lambda: compaction.compact(loader, "main", {}, None), [1, 2, 3]),
    }
    action, expected = changes[change]
    before_commit.append(action)
    with pytest.raises(OutputError, match="conflicts with another writer"):
        compaction.compact(loader, "main", {}, None)
    assert not unreferenced(table.refresh())
    compaction.compact_all(loader, "main", {})
    assert ids(loader) == expected
    assert live_files(table.refresh()) == {DataFileContent.DATA: 1}


@pytest.mark.slow(except_for=["False"])
@pytest.mark.parametrize("is_committed", [False, True])
def test_next_compaction_removes_only_the_orphans_of_a_killed_one(
    is_committed: bool, catalog: CatalogLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    mirror = Mirror(new_table(catalog))
    mirror.commit([1, 2])
    mirror.commit([2, 3])
    do_commit = Table._do_commit

    def killed(*arguments: Any) -> None:
        if is_committed:
            do_commit(*arguments)
        raise SystemExit

    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(Table, "_do_commit", killed)
        compaction.compact(mirror.loader, "main", {}, None)
    assert unreferenced(mirror.loader.load())
    mirror.commit([4], [1])
    mirror.check()
    assert not unreferenced(mirror.loader.load())


def test_large_files_without_deleted_rows_are_not_rewritten(catalog: CatalogLoader) -> None:
    mirror = Mirror(new_table(catalog, **{"write.target-file-size-bytes": "1"}))
    for keys in ([1, 2], [3, 4], [4]):
        mirror.commit(keys)
    assert compaction.compact_all(mirror.loader, "main", {}).rewritten_data_files_count == 1
    mirror.check()


def test_reader_loads_each_delete_file_once(
    catalog: CatalogLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    mirror = Mirror(new_table(catalog))
    for number in range(6):
        mirror.commit([number, number + 1])
    reads: list[str] = []
    read = deletes._read

    def counted_read(path: str) -> pa.Table:
        reads.append(path)
        return read(path)

    monkeypatch.setattr(deletes, "_read", counted_read)
    source = IcebergSource(mirror.loader)
    [splits] = source.history().since(None).commits
    cache: dict[bytes, Any] = {}
    for split in splits:
        split.deletions(parquet.read_schema(split.path), cache)
    assert len(reads) == len(set(reads)) == 5
    check_source(source, list(mirror.rows.values()), 0)


def batch_tables() -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    tables.get_config().set("parallelism.default", "1")
    return tables


def rows_of(tables: TableEnvironment, statement: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(statement).collect() as rows:
        return sorted(map(tuple, rows))


@pytest.mark.extended
def test_procedure_compacts_a_table_with_promoted_keys(catalog: CatalogLoader) -> None:
    tables = batch_tables()
    options = ", ".join([f"'{key}' = '{value}'" for key, value in catalog.options.items()])
    tables.execute_sql(f"CREATE CATALOG lake WITH ('type' = 'iceberg', {options})")
    tables.execute_sql(
        "CREATE TABLE lake.sales.orders (id INT, price DECIMAL(5, 2), region STRING, "
        "PRIMARY KEY (id, price) NOT ENFORCED) PARTITIONED BY (region) "
        "WITH ('write.upsert.enabled' = 'true')"
    )
    insert = "INSERT INTO lake.sales.orders VALUES "
    tables.execute_sql(f"{insert} (1, 1.5, 'a'), (2, 1.5, 'a'), (3, 1.5, 'a')").wait()
    tables.execute_sql(f"{insert} (2, 1.5, 'b')").wait()
    table = catalog.load_table("sales", "orders")
    with table.update_schema() as update:
        update.update_column("id", LongType()).update_column("price", DecimalType(20, 2))
    tables.execute_sql(f"{insert} (1, 1.5, 'b'), (5000000000, 1.5, 'b')").wait()
    regions = {1: "b", 2: "b", 3: "a", 5000000000: "b"}
    expected = [(key, Decimal("1.50"), region) for key, region in regions.items()]
    assert rows_of(tables, "SELECT * FROM lake.sales.orders") == expected
    call = "CALL lake.system.rewrite_data_files(`table` => 'sales.orders')"
    with read_only_scope(), pytest.raises(ReadOnlyError, match="in read-only mode"):
        tables.execute_sql(call)
    assert len(table.refresh().snapshots()) == 3
    [(rewritten, added, _, removed)] = rows_of(tables, call)
    assert (rewritten, added, removed) == (3, 2, 3)
    rows = table.refresh().scan().to_arrow().to_pylist()
    assert sorted([tuple(row.values()) for row in rows]) == expected
    assert rows_of(tables, "CALL lake.sys.rewrite_data_files('sales.orders')") == [(0, 0, 0, 0)]


def test_compaction_maps_columns_by_field_id(catalog: CatalogLoader) -> None:
    rows = pa.table(
        {
            "id": pa.array([1, 2], pa.int32()),
            "token": pa.array([UUID(int=1).bytes, None], pa.uuid()),
            "owner": [{"name": "Ann", "secret": "x"}, None],
            "tags": [[{"old": 1}], []],
            "counts": pa.array([[("a", 1)], None], pa.map_(pa.string(), pa.int64())),
            "at": [datetime.datetime(9999, 1, 1, tzinfo=datetime.UTC), None],
            "price": [Decimal("1.25"), None],
            "time": [datetime.time(1, 2, 3, 4), None],
        }
    )
    table = catalog.load().create_table("sales.orders", rows.schema)
    table.append(rows)
    with table.update_schema() as update:
        update.rename_column("owner.name", "title").delete_column("owner.secret")
        update.rename_column("tags.element.old", "new").update_column("id", LongType())
    with table.update_schema() as update:
        update.add_column(("owner", "secret"), StringType()).add_column("note", StringType())
    table.append(table.scan().to_arrow())
    expected = table.scan().to_arrow().sort_by("id").to_pylist()
    compaction.compact_all(TableLoader(catalog, "sales", "orders"), "main", {})
    assert live_files(table.refresh()) == {DataFileContent.DATA: 1}
    assert table.scan().to_arrow().sort_by("id").to_pylist() == expected


@pytest.mark.extended(except_for=["delta"])
@pytest.mark.slow
@pytest.mark.parametrize("kind", ["iceberg", "delta"])
def test_job_compacts_a_table_that_flowyarn_created(kind: str, tmp_path: Path) -> None:
    tables = batch_tables()
    tables.execute_sql(
        "CREATE TABLE orders (id INT, region STRING) PARTITIONED BY (region) WITH "
        f"({place_of(kind, tmp_path)}, 'flowyarn.compaction.min-input-files' = '2')"
    )
    for number in (1, 2):
        tables.execute_sql(f"INSERT INTO orders VALUES ({number}, 'a b/c')").wait()
    assert rows_of(tables, "CALL sys.rewrite_data_files('orders')") == [(0, 0, 0, 0)]
    assert rows_of(tables, "SELECT * FROM orders") == [(1, "a b/c"), (2, "a b/c")]


@pytest.mark.slow
def test_procedure_compacts_a_delta_table_of_another_writer(tmp_path: Path) -> None:
    for number in range(11):
        write_deltalake(tmp_path / "orders", pa.table({"id": [number]}), mode="append")
    tables = batch_tables()
    tables.execute_sql(f"CREATE TABLE orders (id BIGINT) WITH ({place_of('delta', tmp_path)})")
    tables.execute_sql("INSERT INTO orders VALUES (11)").wait()
    assert rows_of(tables, "CALL sys.rewrite_data_files('orders')")[0][:2] == (12, 1)
    table = DeltaTable(tmp_path / "orders")
    assert sorted(parquet.read_table(*table.file_uris())["id"].to_pylist()) == [*range(12)]


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("CALL sys.expire_snapshots('numbers')", "the procedure sys.expire_snapshots"),
        ("CALL sys.rewrite_data_files('numbers', 'sort')", "other than `table`"),
        ("CALL sys.rewrite_data_files(strategy => 'sort')", "other than `table`"),
        ("CALL sys.rewrite_data_files(table => 'numbers')", "does not support rewrite_data_files"),
        ("CALL sys.rewrite_data_files('missing')", "does not exist"),
    ],
)
def test_procedure_rejects_invalid_calls(statement: str, message: str) -> None:
    tables = batch_tables()
    tables.execute_sql("CREATE TABLE numbers (id INT) WITH ('connector' = 'datagen')")
    with pytest.raises(SqlError, match=message):
        tables.execute_sql(statement)


def test_filter_does_not_skip_the_deletes_of_a_file_that_is_read(catalog: CatalogLoader) -> None:
    mirror = Mirror(new_table(catalog))
    mirror.commit([1, 200])
    mirror.commit([], [1])
    check_source(IcebergSource(mirror.loader, row_filter="id > 100"), [mirror.rows[200]], 0)


def test_deletes_apply_to_a_key_that_is_only_a_partition_value(
    catalog: CatalogLoader, tmp_path: Path
) -> None:
    loader, path = new_table(catalog), tmp_path / "imported.parquet"
    partition_by(loader, "day", IdentityTransform())
    day = datetime.date(2024, 1, 2)
    rows = pa.Table.from_pylist([{"id": 1, "day": day}], SCHEMA)
    parquet.write_table(rows, path)
    loader.load().add_files([path.as_uri()])
    # Hive's files lack the partition columns, but pyiceberg needs them for the import.
    parquet.write_table(rows.drop_columns("day"), path)
    mirror = Mirror(loader, ("id", "day"))
    mirror.commit([1])
    mirror.check()


def test_compaction_rewrites_files_whose_partition_column_was_dropped(
    catalog: CatalogLoader,
) -> None:
    loader = new_table(catalog)
    partition_by(loader, "day", IdentityTransform())
    mirror = Mirror(loader)
    mirror.commit([1, 2])
    mirror.commit([2, 3], [1])
    loader.load().update_spec().remove_field("day_part").commit()
    loader.load().update_schema().delete_column("day").commit()
    assert compaction.compact_all(loader, "main", {}).removed_delete_files_count == 2
    assert ids(loader) == [2, 3]


def test_procedure_rejects_delta_partitions_that_share_a_path(tmp_path: Path) -> None:
    rows = pa.table({"id": [1, 2], "region": [None, "__HIVE_DEFAULT_PARTITION__"]})
    for place in range(2):
        write_deltalake(tmp_path / "orders", rows[place:][:1], mode="append", partition_by="region")
    tables = batch_tables()
    tables.execute_sql(f"CREATE TABLE orders (id BIGINT) WITH ({place_of('delta', tmp_path)})")
    with pytest.raises(OutputError, match="region contains both NULL and"):
        tables.execute_sql("CALL sys.rewrite_data_files('orders')")
    assert DeltaTable(tmp_path / "orders").version() == 1


def write_partitions_twice(path: Path, values: list[Any]) -> None:
    rows = pa.table({"id": range(len(values)), "part": values})
    for _ in range(2):
        write_deltalake(path, rows, mode="append", partition_by="part")


@pytest.mark.parametrize("min_files", [None, 2])
def test_delta_compaction_rejects_binary_partitions(min_files: int | None, tmp_path: Path) -> None:
    write_partitions_twice(tmp_path, [b"a"])
    with pytest.raises(OutputError, match="part is binary"):
        compact_delta(str(tmp_path), min_files)
    assert DeltaTable(tmp_path).version() == 1


@pytest.mark.parametrize(
    "values",
    [
        ["a b", "a/b", "a%2Fb", "a=b", "a+b", "a\\b", "\u00e4", "null", None],
        [0.1, 1e-7, -0.0, 0.0, float("inf"), float("nan")],
        [Decimal("-0.05"), Decimal("1.50")],
        [datetime.datetime(1960, 1, 1, 0, 0, 0, 5)],
    ],
)
def test_delta_compaction_preserves_partition_values(values: list[Any], tmp_path: Path) -> None:
    def rows() -> list[str]:
        query = QueryBuilder().register("t", DeltaTable(tmp_path)).execute("SELECT * FROM t")
        return sorted(map(repr, pa.table(query.read_all()).to_pylist()))

    write_partitions_twice(tmp_path, values)
    before = rows()
    assert compact_delta(str(tmp_path), None)[0] == 2 * len(values)
    assert rows() == before
