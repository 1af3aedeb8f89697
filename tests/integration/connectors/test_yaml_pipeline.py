"""YAML pipelines from real databases into Iceberg, in the situations that break CDC tools."""

from __future__ import annotations

import datetime
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from random import Random

import psutil
import pyarrow as pa
import pytest
from commands import flow
from copied_table import kill_a_slot
from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError
from services import service_directory
from standalone import StandaloneCluster
from yaml_pipeline import Pipeline, SourceDatabase, load_table, read_rows

from flowyarn.connectors.iceberg.catalog import CatalogLoader

pytestmark = pytest.mark.integration

ALL = ["mariadb", "postgresql", "mysql"]
COLUMNS = "id int PRIMARY KEY, item varchar(20)"


def on(*servers: str, quick: str = "") -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Run a test on servers. Only the server `quick` is outside the extended suite."""
    marks = (
        pytest.mark.parametrize("server", servers or ALL),
        pytest.mark.extended(except_for=[quick] if quick else []),
    )
    return lambda test: marks[0](marks[1](test))


@pytest.fixture(scope="module")
def cluster(start_cluster_of_module: Callable[..., StandaloneCluster]) -> StandaloneCluster:
    return start_cluster_of_module(task_managers=1, slots=3)


@pytest.fixture
def database(request: pytest.FixtureRequest, server: str) -> Iterator[SourceDatabase]:
    database = SourceDatabase(request.getfixturevalue(server))
    yield database
    database.drop()


@pytest.fixture
def pipeline(
    cluster: StandaloneCluster, database: SourceDatabase, tmp_path: Path
) -> Iterator[Pipeline]:
    pipeline = Pipeline(cluster, database, tmp_path)
    yield pipeline
    pipeline.cancel()


def mirror_orders(pipeline: Pipeline, behavior: str = "evolve") -> SourceDatabase:
    """Start a pipeline of one table with two rows, and wait until it follows the log."""
    pipeline.database.create("orders", COLUMNS, "(1, 'tea')", "(2, 'cake')")
    pipeline.file["pipeline"]["schema.change.behavior"] = behavior
    pipeline.start()
    pipeline.wait_for(lambda: len(pipeline.lake().get("orders", ())) == 2)
    pipeline.await_log()
    return pipeline.database


def numbers(count: int, start: int = 0) -> list[str]:
    return [f"({number}, 'n{number}')" for number in range(start, start + count)]


def snapshot_count(pipeline: Pipeline, table: str) -> int:
    return len(load_table(pipeline.warehouse / pipeline.database.name / table).metadata.snapshots)


# ------------------------------------------------------------------------------ the 15 scenarios


@on("mariadb", "postgresql")
def test_200_tables_share_one_log_stream(pipeline: Pipeline, database: SourceDatabase) -> None:
    readers = database.log_readers()
    for number in range(200):
        database.create(f"t{number}", COLUMNS, *numbers(3))
    pipeline.file["pipeline"]["parallelism"] = 2
    pipeline.start()
    pipeline.await_log()
    database.execute(*[f"UPDATE t{number} SET item = 'x' WHERE id = 1" for number in range(200)])

    pipeline.expect()
    assert database.log_readers() <= readers + 1


@on()
def test_concurrent_ddl_stalls_no_checkpoint(pipeline: Pipeline, database: SourceDatabase) -> None:
    for number in range(3):
        database.create(f"t{number}", COLUMNS, *numbers(3))
    pipeline.file["pipeline"]["parallelism"] = 3
    pipeline.start()
    pipeline.await_log()

    def alter(table: str) -> None:
        for number in range(15):
            database.server.query(f"ALTER TABLE {database.name}.{table} ADD c{number} int")
            database.server.query(f"UPDATE {database.name}.{table} SET c{number} = {number}")

    threads = [threading.Thread(target=alter, args=(f"t{number}",)) for number in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    pipeline.expect()
    assert pipeline.details("/checkpoints")["counts"]["failed"] == 0
    assert pipeline.details()["restarts"] == 0


@on()
def test_column_added_after_failover_before_any_row(
    pipeline: Pipeline, cluster: StandaloneCluster
) -> None:
    database = mirror_orders(pipeline)
    kill_a_slot(cluster, Random(0))
    pipeline.wait_for(lambda: pipeline.details()["restarts"])

    database.execute("ALTER TABLE orders ADD amount int")
    pipeline.expect()
    database.execute("INSERT INTO orders VALUES (3, 'jam', 5)")
    pipeline.expect()


@on(quick="mariadb")
def test_key_updated_around_ddl_in_one_checkpoint_has_one_row(pipeline: Pipeline) -> None:
    database = mirror_orders(pipeline)
    savepoint = pipeline.stop()
    database.execute("UPDATE orders SET item = 'a' WHERE id = 1")
    database.execute("ALTER TABLE orders ADD amount int")
    database.execute("UPDATE orders SET item = 'b', amount = 2 WHERE id = 1")

    pipeline.start(savepoint, {"execution.checkpointing.interval": "2 s"})

    pipeline.expect()


@on(quick="postgresql")
def test_old_rows_get_default_of_added_column(pipeline: Pipeline, database: SourceDatabase) -> None:
    database.create("other", COLUMNS, *numbers(2))
    mirror_orders(pipeline)

    database.execute("ALTER TABLE orders ADD amount int NOT NULL DEFAULT 7")

    pipeline.expect()
    assert snapshot_count(pipeline, "other") == 1  # neither copied again nor committed while idle
    pipeline.wait_for(  # the status arrives with the next heartbeat
        lambda: (
            [table["schema-change-types"] for table in pipeline.details()["cdc-tables"]]
            == [["add.column"], []]
        )
    )


@on(quick="mariadb")
def test_table_added_at_savepoint_is_copied(pipeline: Pipeline, database: SourceDatabase) -> None:
    database.create("items", COLUMNS, *numbers(50))
    pipeline.file["source"] = database.source("orders")
    mirror_orders(pipeline)
    savepoint = pipeline.stop()
    database.execute("DELETE FROM items WHERE id < 5", "INSERT INTO orders VALUES (3, 'jam')")

    pipeline.file["source"] = database.source("orders,items")
    pipeline.file["source"]["scan.incremental.snapshot.chunk.size"] = 7
    pipeline.start(savepoint)
    database.execute("UPDATE items SET item = 'x' WHERE id > 40", "DELETE FROM orders WHERE id = 1")

    pipeline.expect()


@on()
def test_table_removed_at_savepoint_causes_no_copy(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    database.create("items", COLUMNS, *numbers(3))
    mirror_orders(pipeline)
    pipeline.expect()
    items = database.tables()["items"]
    savepoint = pipeline.stop()

    pipeline.file["source"] = database.source("orders")
    pipeline.start(savepoint)
    database.execute("DELETE FROM items", "INSERT INTO orders VALUES (3, 'jam')")

    pipeline.expect({"orders": database.tables()["orders"], "items": items})
    last = load_table(pipeline.warehouse / database.name / "orders").metadata.snapshots[-1]
    assert (snapshot_count(pipeline, "orders"), last.summary["added-records"]) == (2, "1")


@on("mariadb", "mysql")
def test_start_at_offset_before_ddl(pipeline: Pipeline, database: SourceDatabase) -> None:
    database.create("orders", f"{COLUMNS}, note text", "(0, 'skipped', 'x')")
    show = "MASTER" if database.server.kind == "mariadb" else "BINARY LOG"
    [status] = database.execute(f"SHOW {show} STATUS")
    database.execute("INSERT INTO orders VALUES (1, 'tea', 'x')")
    database.execute("ALTER TABLE orders DROP note, ADD amount int, RENAME COLUMN item TO name")
    database.execute("INSERT INTO orders VALUES (2, 'cake', 5)")
    pipeline.file["source"] |= {
        "scan.startup.mode": "specific-offset",
        "scan.startup.specific-offset.file": status["File"],
        "scan.startup.specific-offset.pos": status["Position"],
    }

    pipeline.start()

    pipeline.expect({"orders": database.tables()["orders"][1:]})


@on()
def test_columns_added_and_dropped_between_chunks(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    database.create("orders", COLUMNS, *numbers(3000))
    pipeline.file["source"]["scan.incremental.snapshot.chunk.size"] = 20
    pipeline.file["pipeline"]["parallelism"] = 2
    pipeline.start()
    pipeline.wait_for(lambda: pipeline.lake().get("orders"))

    database.execute("ALTER TABLE orders ADD amount int")
    database.execute("UPDATE orders SET amount = id WHERE id % 3 = 0")
    database.execute("ALTER TABLE orders DROP item")
    copied = len(pipeline.lake()["orders"])

    pipeline.expect()
    assert copied < 3000


@on("mariadb", "mysql", quick="parsed-mariadb")
@pytest.mark.parametrize("is_parsed", [True, False], ids=["parsed", "replaced"])
def test_two_gh_ost_migrations(pipeline: Pipeline, is_parsed: bool) -> None:
    pipeline.file["source"]["scan.parse.online.schema.changes.enabled"] = is_parsed
    database = mirror_orders(pipeline)
    for number, change in enumerate(["ADD amount int DEFAULT 3", "DROP item"]):
        shared = "id, item" if number == 0 else "id, amount"
        for statement in (
            "CREATE /* gh-ost */ TABLE _orders_ghc (id serial PRIMARY KEY, hint text)",
            "CREATE /* gh-ost */ TABLE _orders_gho LIKE orders",
            f"ALTER /* gh-ost */ TABLE _orders_gho {change}",
            "INSERT /* gh-ost */ INTO _orders_ghc (hint) VALUES ('state')",
            f"INSERT INTO orders (id) VALUES ({number + 10})",
            f"INSERT /* gh-ost */ IGNORE INTO _orders_gho ({shared}) SELECT {shared} FROM orders",
            "CREATE /* gh-ost */ TABLE _orders_del (id int AUTO_INCREMENT PRIMARY KEY)",
            "DROP /* gh-ost */ TABLE IF EXISTS _orders_del",
            "RENAME /* gh-ost */ TABLE orders TO _orders_del, _orders_gho TO orders",
            "DROP /* gh-ost */ TABLE IF EXISTS _orders_ghc, _orders_del",
            f"INSERT INTO orders (id) VALUES ({number + 20})",
        ):
            database.execute(statement)

    pipeline.expect()


def merge_shards(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.create("shard_1", COLUMNS, "(1, 'tea')")
    database.create(
        "shard_2", "id bigint PRIMARY KEY, item varchar(30), amount int", "(1, 'jam', 2)"
    )
    pattern = rf"{database.name}.shard_\.*"
    pipeline.file["transform"] = [
        {
            "source-table": pattern,
            "projection": r"\*, __table_name__ AS shard",
            "primary-keys": "id, shard",
        }
    ]
    pipeline.file["route"] = [{"source-table": pattern, "sink-table": "ods.orders"}]
    pipeline.start()
    pipeline.await_log()


@on(quick="mariadb")
def test_shards_with_equal_keys_are_merged(pipeline: Pipeline, database: SourceDatabase) -> None:
    merge_shards(pipeline)
    database.execute("ALTER TABLE shard_1 ADD amount int DEFAULT 9")
    database.create("shard_3", "id int PRIMARY KEY, amount varchar(5)", "(1, 'many')")

    expected = [("tea", "9", "shard_1"), ("jam", "2", "shard_2"), (None, "many", "shard_3")]
    rows = [{"id": 1, "item": item, "amount": n, "shard": shard} for item, n, shard in expected]
    pipeline.expect({"orders": rows}, "ods")


@on(quick="postgresql")
def test_all_ineligible_tables_are_reported_together(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    database.create("good", COLUMNS)
    database.create("keyless", "id int")
    reference = ", parent int, FOREIGN KEY (parent) REFERENCES good (id) ON DELETE CASCADE"
    database.execute(f"CREATE TABLE other ({COLUMNS}{reference})")
    database.create("also_keyless", "id int")

    output = flow("run", pipeline.write(), code=1)

    assert f"{database.name}.keyless has no primary key" in output
    assert f"{database.name}.also_keyless has no primary key" in output
    assert f"{database.name}.other" in output or database.server.kind == "mysql"  # logs cascades
    assert not pipeline.warehouse.exists()


@on("mariadb", "postgresql")
def test_growing_last_chunk_needs_bounded_memory(
    pipeline: Pipeline, database: SourceDatabase, cluster: StandaloneCluster
) -> None:
    """The chunk grows to 500 MB after its bounds are fixed, and so does the later copy."""
    database.create("orders", "id int PRIMARY KEY, item text", "(0, 'x')")
    pipeline.start(options={"execution.checkpointing.interval": "50 s"})  # delays the first chunk
    pipeline.wait_for(lambda: "1 chunks" in str(pipeline.details()["cdc-tables"]))
    series = "generate_series(1, 50000) seq" if database.is_postgres else "seq_1_to_50000"
    database.execute(f"INSERT INTO orders SELECT seq, repeat(md5(concat(seq)), 320) FROM {series}")
    savepoint = str(pipeline.client.stop_with_savepoint(False, str(pipeline.directory)).result())
    peak = 0

    def has_rows(column: str, schema_changes: list[str]) -> bool:
        nonlocal peak
        peak = max([peak, *[psutil.Process.memory_info(slot).rss for slot in cluster.family()]])
        # The status lags behind the sink, so "streaming" alone can be from before the copy.
        statuses = [
            (table["phase"], table["schema-change-types"])
            for table in pipeline.details()["cdc-tables"]
        ]
        table = (
            load_table(pipeline.warehouse / database.name / "orders")
            if statuses == [("streaming", schema_changes)]
            else None
        )
        return table is not None and column in table.schema().column_names

    pipeline.start(savepoint, {"execution.checkpointing.interval": "5 s"})
    pipeline.wait_for(lambda: has_rows("item", []), 180)
    database.execute("ALTER TABLE orders ADD amount int DEFAULT 1")
    pipeline.wait_for(lambda: has_rows("amount", ["add.column"]), 180)

    assert peak < 550 << 20  # the libraries alone need 190 MiB, so the chunk would not fit
    pipeline.stop()
    assert [row["amount"] for row in pipeline.lake()["orders"]] == [1] * 50001


@on()
def test_snapshot_and_log_agree_on_times(pipeline: Pipeline, database: SourceDatabase) -> None:
    instant, local = (
        ("timestamptz", "timestamp") if database.is_postgres else ("timestamp(3)", "datetime")
    )
    database.execute(
        "SET TIME ZONE 'Asia/Tokyo'" if database.is_postgres else "SET time_zone = '+09:00'"
    )
    values = "'2026-03-01 09:30:00', '2026-03-01 09:30:00'"
    database.create(
        "times", f"id int PRIMARY KEY, instant {instant}, wall {local}", f"(1, {values})"
    )
    pipeline.file["source"]["server-time-zone"] = "Asia/Tokyo"
    pipeline.file["pipeline"]["local-time-zone"] = "America/New_York"
    projection = r"\*, DATE_FORMAT(instant, 'HH:mm') AS clock"
    pipeline.file["transform"] = [{"source-table": r"\.*.times", "projection": projection}]
    pipeline.start()
    pipeline.await_log()

    database.execute(f"INSERT INTO times VALUES (2, {values})")

    row = {
        "instant": datetime.datetime(2026, 3, 1, 0, 30, tzinfo=datetime.UTC),
        "wall": datetime.datetime(2026, 3, 1, 9, 30),
        "clock": "19:30",
    }
    pipeline.expect({"times": [{"id": 1, **row}, {"id": 2, **row}]})


@on("postgresql")
def test_unchanged_toast_value_survives_update(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    large = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 2000) n)"
    database.create("pages", "id int PRIMARY KEY, body text, views int", f"(1, {large}, 0)")
    pipeline.start()
    pipeline.await_log()

    database.execute("UPDATE pages SET views = 1")

    pipeline.expect()


# ------------------------------------------------------------------------------------- behaviors


@on(quick="postgresql")
def test_lenient_copy_retains_kept_columns_and_rows(pipeline: Pipeline) -> None:
    database = mirror_orders(pipeline, "lenient")
    database.execute("TRUNCATE TABLE orders")
    database.execute("INSERT INTO orders VALUES (2, 'pie'), (3, 'jam')")
    database.execute("ALTER TABLE orders DROP item")
    database.execute("INSERT INTO orders VALUES (4)")
    database.execute("ALTER TABLE orders ADD amount int DEFAULT 7")

    expected = [(1, "tea", None), (2, "pie", 7), (3, "jam", 7), (4, None, 7)]
    pipeline.expect(
        {"orders": [{"id": id_, "item": item, "amount": n} for id_, item, n in expected]}
    )


@on("mariadb", "postgresql")
def test_ignore_keeps_the_columns(pipeline: Pipeline) -> None:
    database = mirror_orders(pipeline, "ignore")
    database.execute("ALTER TABLE orders ADD amount int DEFAULT 7")
    database.execute("ALTER TABLE orders DROP item")
    database.execute("INSERT INTO orders VALUES (3, 1)")

    pipeline.expect(
        {"orders": [{"id": 1, "item": "tea"}, {"id": 2, "item": "cake"}, {"id": 3, "item": None}]}
    )


@on("mariadb", "postgresql")
def test_exception_fails_at_change_and_job_resumes_with_evolve(pipeline: Pipeline) -> None:
    database = mirror_orders(pipeline, "exception")
    pipeline.await_checkpoints()
    database.execute("ALTER TABLE orders ADD amount int")
    assert "column 'amount' was added" in pipeline.failure()

    pipeline.file["pipeline"]["schema.change.behavior"] = "evolve"
    pipeline.start(pipeline.last_checkpoint())

    pipeline.expect()


@on("mariadb", "postgresql")
def test_truncated_shard_fails_unless_try_evolve(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    merge_shards(pipeline)
    pipeline.await_checkpoints()
    database.execute("TRUNCATE TABLE shard_1")
    assert f"would then lose the rows of {database.name}.shard_2" in pipeline.failure()

    pipeline.file["pipeline"]["schema.change.behavior"] = "try_evolve"
    pipeline.start(pipeline.last_checkpoint())
    database.execute("INSERT INTO shard_1 VALUES (2, 'pie')")

    pipeline.wait_for(lambda: len(pipeline.lake("ods").get("orders", ())) == 3)


@on("mariadb")
def test_truncated_last_shard_retains_rows_of_former_shards(pipeline: Pipeline) -> None:
    pipeline.file["sink"]["exclude.schema.changes"] = ["drop.table"]
    merge_shards(pipeline)
    pipeline.database.execute("DROP TABLE shard_2")
    pipeline.database.execute("TRUNCATE TABLE shard_1")

    assert "would then lose the rows of its former shards" in pipeline.failure()


@on("mariadb")
def test_skipped_table_is_copied_once_it_was_truncated(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    database.create("orders", COLUMNS, "(1, '5')")
    pipeline.file["source"]["scan.startup.mode"] = "latest-offset"
    pipeline.start()
    pipeline.await_log()
    database.execute("TRUNCATE TABLE orders")
    database.execute("INSERT INTO orders VALUES (2, '6')")

    database.retype("orders", "item", "int")

    pipeline.expect()


@on(quick="mariadb")
def test_copy_retains_soft_deleted_rows(pipeline: Pipeline) -> None:
    pipeline.file["transform"] = [
        {
            "source-table": r"\.*.orders",
            "projection": r"\*, __data_event_type__ = '-D' AS gone",
            "filter": "item <> 'hidden'",
            "converter-after-transform": "SOFT_DELETE",
        }
    ]
    database = mirror_orders(pipeline)
    database.execute("DELETE FROM orders WHERE id = 1")
    database.execute("ALTER TABLE orders ADD amount int DEFAULT 7")

    rows = [{"id": 1, "item": "tea", "amount": None, "gone": True}]
    pipeline.expect({"orders": [*rows, {"id": 2, "item": "cake", "amount": 7, "gone": False}]})
    database.execute("UPDATE orders SET item = 'hidden'")
    pipeline.expect({"orders": [*rows, {"id": 2, "item": "cake", "amount": 7, "gone": True}]})
    database.execute("TRUNCATE TABLE orders")
    assert "would then lose its soft-deleted rows" in pipeline.failure()


@on("mariadb", "postgresql", quick="mariadb")
def test_foreign_table_is_truncated_only_if_allowed(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    catalog = CatalogLoader.hadoop("lake", None, {"warehouse": str(pipeline.warehouse)}).load()
    catalog.create_namespace(database.name)
    catalog.create_table(
        (database.name, "orders"), pa.schema([("item", pa.string()), ("id", pa.int64())])
    )
    mirror_orders(pipeline)
    pipeline.await_checkpoints()
    rows = database.tables()
    database.execute("TRUNCATE TABLE orders")
    assert "which it did not create" in pipeline.failure()
    assert pipeline.lake() == rows

    pipeline.file["sink"]["include.schema.changes"] = ["column", "truncate.table"]
    pipeline.start(pipeline.last_checkpoint())

    pipeline.expect()


@on("mariadb", "postgresql")
def test_new_job_replaces_rows_only_with_resnapshot(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    database.create("emptied", COLUMNS, *numbers(2))
    mirror_orders(pipeline)
    pipeline.expect()
    pipeline.cancel()
    database.execute("DELETE FROM orders WHERE id = 1", "DELETE FROM emptied")
    database.execute("ALTER TABLE orders ADD amount int DEFAULT 1")
    pipeline.file["source"] |= {"slot.if-exists": "replace"} if database.is_postgres else {}
    pipeline.start()
    assert "has rows, and the pipeline starts a new copy" in pipeline.failure()

    pipeline.start(options={"execution.resnapshot": "true"})

    pipeline.expect()


@on("postgresql")
def test_all_tables_with_array_keys_are_reported_together(
    pipeline: Pipeline, database: SourceDatabase
) -> None:
    for name in ("paths", "routes"):
        database.create(name, "id int[] PRIMARY KEY")

    pipeline.start()

    assert "2 tables cannot be captured" in pipeline.failure()


@on("mysql")
def test_copy_does_not_disconnect_a_log_with_a_server_id(pipeline: Pipeline) -> None:
    pipeline.file["source"]["server-id"] = 5400
    database = mirror_orders(pipeline)

    database.execute("ALTER TABLE orders ADD amount int DEFAULT 7")

    pipeline.expect()
    assert pipeline.details()["restarts"] == 0


@on("mariadb", "postgresql")
def test_edited_transform_and_route_copy_the_table(pipeline: Pipeline) -> None:
    database = mirror_orders(pipeline)
    savepoint = pipeline.stop()

    rule = {
        "source-table": r"\.*.orders",
        "projection": "id, UPPER(item) AS item",
        "filter": "id > 1",
    }
    pipeline.file["transform"] = [rule]
    pipeline.file["route"] = [
        {"source-table": r"(\.*).orders", "sink-table": name} for name in ("$1.orders", "$1.copy")
    ]
    pipeline.start(savepoint)
    database.execute(
        "INSERT INTO orders VALUES (3, 'jam'), (4, 'pie')", "UPDATE orders SET id = 0 WHERE id = 4"
    )

    rows = [{"id": 2, "item": "CAKE"}, {"id": 3, "item": "JAM"}]
    pipeline.expect({"orders": rows, "copy": rows})


@on("mariadb", "postgresql")
def test_dropped_partition_is_swept(pipeline: Pipeline, database: SourceDatabase) -> None:
    if database.is_postgres:
        database.execute(f"CREATE TABLE orders ({COLUMNS}) PARTITION BY RANGE (id)")
        for name, bounds in (("low", "(0) TO (10)"), ("high", "(10) TO (99)")):
            database.execute(
                f"CREATE TABLE {name} PARTITION OF orders FOR VALUES FROM {bounds}",
                f"ALTER TABLE {name} REPLICA IDENTITY FULL",
            )
    else:
        parts = "PARTITION low VALUES LESS THAN (10), PARTITION high VALUES LESS THAN (99)"
        database.execute(f"CREATE TABLE orders ({COLUMNS}) PARTITION BY RANGE (id) ({parts})")
    database.execute(f"INSERT INTO orders VALUES {', '.join(numbers(20))}")
    pipeline.file["sink"]["partition.key"] = f"{database.name}.orders:bucket[2](id),item"
    pipeline.start()
    pipeline.await_log()

    database.execute(
        "DROP TABLE low" if database.is_postgres else "ALTER TABLE orders DROP PARTITION low"
    )
    database.execute("UPDATE orders SET item = 'x' WHERE id = 15")

    pipeline.expect({"orders": database.tables()["orders"]})


@on("mariadb", "postgresql")
def test_new_table_without_key_fails_after_grace_period(pipeline: Pipeline) -> None:
    database = mirror_orders(pipeline)
    database.create("late", "id int NOT NULL", "(1)")
    database.execute("ALTER TABLE late ADD PRIMARY KEY (id)")
    pipeline.expect()

    database.create("keyless", "id int", "(1)")

    assert f"{database.name}.keyless has no primary key" in pipeline.failure()


@on("mariadb", "mysql")
def test_ddl_is_followed_without_row_metadata(pipeline: Pipeline, database: SourceDatabase) -> None:
    """By default, the binlog has no column names, and the catalog is ahead of a restored job."""
    setting = "NO_LOG" if database.server.kind == "mariadb" else "MINIMAL"
    mirror_orders(pipeline)
    savepoint = pipeline.stop()
    database.set_row_metadata(setting)
    try:
        database.execute("ALTER TABLE orders ADD Size enum('s', 'it''s'), ADD n int unsigned FIRST")
        database.execute("INSERT INTO orders VALUES (4000000000, 3, 'Käse', 'it''s')")
        database.execute("ALTER TABLE orders CHANGE item Name text")
        database.execute("UPDATE orders SET n = 1 WHERE id = 1")
    finally:
        database.set_row_metadata("FULL")

    pipeline.start(savepoint)

    pipeline.expect()


@on(quick="postgresql")
def test_snapshot_and_log_agree_on_types(pipeline: Pipeline, database: SourceDatabase) -> None:
    time = datetime.time(1, 2, 3, 400000)
    cases = [
        ("boolean", "true", True),
        ("smallint", "-3", -3),
        ("numeric(10, 2)", "1.5", Decimal("1.50")),
        ("numeric(50, 1)", "1.5", "1.5"),
        ("float4", "0.5", 0.5),
        ("date", "'2026-01-02'", datetime.date(2026, 1, 2)),
        ("time(3)", "'01:02:03.4'", time),
        ("json", "'[1]'", "[1]"),
    ]
    if database.is_postgres:
        cases += [("int[]", "'{1,NULL}'", [1, None]), ("bytea", "'a'", b"a")]
        cases += [("float8", "'Infinity'", float("inf")), ("numeric", "0.1", "0.1")]
        database.execute("CREATE DOMAIN price AS numeric(4, 2)")
        cases += [("price", "1.5", "1.50"), ("bit(1)", "'1'", "1"), ("money", "2", "$2.00")]
    else:
        cases += [("bigint unsigned", "1 << 63", Decimal(1 << 63)), ("blob", "'a'", b"a")]
        cases += [("bit(1)", "1", True), ("set('a', 'b')", "'a,b'", "a,b"), ("year", "2026", 2026)]
    columns = ", ".join([f"c{index} {case[0]}" for index, case in enumerate(cases)])
    values = ", ".join([case[1] for case in cases])
    database.create("copied", f"id int PRIMARY KEY, {columns}", f"(1, {values})")
    pipeline.start()
    pipeline.await_log()

    database.create("created", f"id int PRIMARY KEY, {columns}", f"(1, {values})")
    database.execute(f"INSERT INTO copied VALUES (2, {values})")

    row = {f"c{index}": case[2] for index, case in enumerate(cases)}
    pipeline.expect({"copied": [{"id": 1, **row}, {"id": 2, **row}], "created": [{"id": 1, **row}]})


# ------------------------------------------------------------------------------------- operation


@on("mariadb")
def test_small_files_are_compacted(pipeline: Pipeline) -> None:
    pipeline.file["sink"]["table.properties.flowyarn.compaction.min-input-files"] = 4
    database = mirror_orders(pipeline)
    for number in range(20):
        database.execute(f"INSERT INTO orders VALUES ({number + 3}, 'x')")
        pipeline.expect()

    snapshot = load_table(pipeline.warehouse / database.name / "orders").current_snapshot()

    assert int(snapshot.summary["total-data-files"]) < 10


@on("mariadb")
@pytest.mark.parametrize("kind", ["hive", "jdbc", "rest"])
def test_schema_changes_reach_other_catalogs(
    pipeline: Pipeline, database: SourceDatabase, kind: str, request: pytest.FixtureRequest
) -> None:
    with service_directory() as warehouse:
        warehouse.chmod(0o777)  # the Metastore runs as another user
        options = {"warehouse": f"file://{warehouse}"}
        if kind == "hive":
            options["hive-conf-dir"] = request.getfixturevalue("metastore").conf_dir
        elif kind == "rest":
            options = {"uri": f"http://127.0.0.1:{request.getfixturevalue('iceberg_rest').port}"}
        else:
            options["uri"] = f"jdbc:sqlite:{warehouse}/catalog.db"
        properties = {f"catalog.properties.{key}": value for key, value in options.items()}
        pipeline.file["sink"] = {"type": "iceberg", "catalog.properties.type": kind, **properties}
        catalog = CatalogLoader("default", {"catalog-type": kind, **options}).load()

        def is_mirrored() -> bool:
            with suppress(NoSuchNamespaceError, NoSuchTableError):
                names = catalog.list_tables(database.name)
                tables = {name[-1]: read_rows(catalog.load_table(name)) for name in names}
                return tables == database.tables()
            return False

        for name in ("orders", "items"):
            database.create(name, COLUMNS, *numbers(3))
        pipeline.start()
        pipeline.wait_for(is_mirrored)
        for statement in (
            "ALTER TABLE orders ADD amount int DEFAULT 7, RENAME COLUMN item TO name",
            "ALTER TABLE orders MODIFY amount varchar(9), MODIFY id bigint",
            "DELETE FROM orders WHERE id = 1",
            "RENAME TABLE items TO goods",
            "TRUNCATE TABLE goods",
        ):
            database.execute(statement)
            pipeline.wait_for(is_mirrored)
        assert pipeline.details()["restarts"] == 0
        pipeline.cancel()


@on("mariadb", quick="mariadb")
def test_flow_info_shows_tables(pipeline: Pipeline, cluster: StandaloneCluster) -> None:
    database = mirror_orders(pipeline)
    database.execute("ALTER TABLE orders RENAME COLUMN item TO name")
    database.execute("DELETE FROM orders")
    pipeline.wait_for(lambda: pipeline.details()["cdc-tables"][0]["changes"] == 2)

    output = flow("info", "-m", f"localhost:{cluster.rest_port}", pipeline.client.get_job_id())

    [line] = [line.split() for line in output.splitlines() if line.startswith(database.name)]
    assert line[:4] == [f"{database.name}.orders", "streaming", "-", "2"]
    assert line[-1] == "rename.column"
