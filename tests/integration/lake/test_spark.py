"""Iceberg and Delta tables shared between Spark and flowyarn, including concurrent access."""

from __future__ import annotations

import datetime
import os
import signal
import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from deadline import DEADLINE_S
from deltalake import DeltaTable, QueryBuilder
from hive import MetastoreServer
from iceberg import ids
from processes import await_condition, forked_by
from services import service_directory
from spark import Spark, running_spark
from standalone import StandaloneCluster

from flowyarn.common import RestartStrategies, Row, WatermarkStrategy
from flowyarn.common.time import Duration
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.delta import DeltaSink, DeltaSource
from flowyarn.datastream.connectors.iceberg import (
    CatalogLoader,
    IcebergSink,
    IcebergSource,
    TableLoader,
)
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

FIELDS = DataTypes.ROW(
    [DataTypes.FIELD("id", DataTypes.BIGINT()), DataTypes.FIELD("k", DataTypes.STRING())]
)
#: Values of the partition column. The second value must be escaped in paths.
KEYS = ("plain", "a b/c%=ü", None)
#: More rows than the throttled job can write within the time limit of a test.
COUNT = 60_000
#: A file age beyond Spark's default retention (3 days for Iceberg, 7 for Delta).
OLD_S = 8 * 24 * 60 * 60


@pytest.fixture(scope="module")
def metastore() -> Iterator[MetastoreServer]:
    """A Metastore that lives as long as the Spark session."""
    with MetastoreServer.running("hive-metastore") as server:
        yield server


@pytest.fixture(scope="module")
def spark(metastore: MetastoreServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Spark]:
    with running_spark(tmp_path_factory.mktemp("spark"), metastore.port) as session:
        yield session


@pytest.fixture
def directory() -> Iterator[Path]:
    """A directory for tables in which the Metastore can create subdirectories."""
    with service_directory() as path:
        path.chmod(0o777)
        yield path


@pytest.fixture
def database(metastore: MetastoreServer, directory: Path) -> str:
    return metastore.new_database(directory)


@pytest.fixture
def tables(metastore: MetastoreServer) -> TableEnvironment:
    """A flowyarn table environment that shares the catalog `lake` with Spark."""
    session = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    place = f"'hive-conf-dir' = '{metastore.conf_dir}'"
    session.execute_sql(f"CREATE CATALOG lake WITH ('type' = 'iceberg', {place})")
    return session


def rows(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(query).collect() as result:
        return sorted([tuple(row) for row in result])


# ------------------------------------------------------------------------------- concurrent access


class Iceberg:
    """An Iceberg table created by Spark."""

    def __init__(self, spark: Spark, metastore: MetastoreServer, database: str, name: str) -> None:
        self._spark, self._short = spark, f"{database}.{name}"
        self.name = f"lake.{self._short}"
        catalog = CatalogLoader("lake", {"hive-conf-dir": metastore.conf_dir})
        self._loader = TableLoader(catalog, database, name)
        spark.sql(
            f"CREATE TABLE {self.name} (id BIGINT, k STRING) USING iceberg PARTITIONED BY (k) "
            "TBLPROPERTIES ('commit.retry.num-retries' = '20', 'commit.retry.max-wait-ms' = '500')"
        )
        self.directory = Path(self._loader.load().location().removeprefix("file:"))

    def sink(self) -> Any:
        return IcebergSink(self._loader)

    def source(self) -> Any:
        source = IcebergSource.for_row_data().table_loader(self._loader).streaming(True)
        return source.monitor_interval(Duration.of_millis(200)).build()

    def ids(self) -> set[int]:
        return set(ids(self._loader))

    def _call(self, procedure: str, arguments: str = "") -> list[tuple[Any, ...]]:
        return self._spark.sql(f"CALL lake.system.{procedure}(table => '{self._short}'{arguments})")

    def compact(self) -> int:
        """Compact the table and return the number of replaced files."""
        options = ", options => map('min-input-files', '2')"
        return int(self._call("rewrite_data_files", options)[0][0])

    def forget(self, before: datetime.datetime) -> None:
        """Expire the snapshots older than `before` and delete the files that only they use."""
        removed = self._call("expire_snapshots", f", older_than => TIMESTAMP '{before}'")
        assert removed[0][0], "the files replaced by compaction must be deleted"

    def clean(self) -> None:
        """Expire old snapshots and remove old orphan files."""
        self._call("expire_snapshots")
        self._call("remove_orphan_files")


class Delta:
    """A Delta table created by Spark, with the same interface as `Iceberg`."""

    def __init__(self, spark: Spark, directory: Path) -> None:
        self._spark, self.directory, self.name = spark, directory, f"delta.`{directory}`"
        spark.sql(
            f"CREATE TABLE {self.name} (id BIGINT, k STRING) USING delta PARTITIONED BY (k) "
            "TBLPROPERTIES ('delta.checkpointInterval' = '5')"
        )

    def sink(self) -> Any:
        sink = DeltaSink.for_row_data(str(self.directory), None, FIELDS)
        return sink.with_partition_columns("k").build()

    def source(self) -> Any:
        source = DeltaSource.for_continuous_row_data(str(self.directory))
        return source.update_check_interval_millis(200).build()

    def ids(self) -> set[int]:
        query = QueryBuilder().register("given", DeltaTable(self.directory))
        return set(pa.table(query.execute("SELECT id FROM given"))["id"].to_pylist())

    def compact(self) -> int:
        return int(self._spark.sql(f"OPTIMIZE {self.name}")[0][1]["numFilesRemoved"])

    def forget(self, before: datetime.datetime) -> None:
        """Do nothing, because a VACUUM of such recent files would delete uncommitted files."""

    def clean(self) -> None:
        self._spark.sql(f"VACUUM {self.name}")


def kill_slots(cluster: StandaloneCluster) -> None:
    """Simulate a crash by killing one slot process of each TaskManager."""
    killed = 0
    for manager in cluster.task_managers():
        for slot in forked_by(manager)[:1]:
            os.kill(slot.pid, signal.SIGKILL)
            killed += 1
    assert killed


def make_old(*paths: Path) -> None:
    for path in paths:
        os.utime(path, (time.time() - OLD_S,) * 2)


@pytest.mark.parametrize(("kind", "parallelism"), [("iceberg", 3), ("delta", 2)])
def test_spark_can_compact_and_clean_up_a_table_while_streaming_jobs_write_and_read_it(
    kind: str,
    parallelism: int,
    spark: Spark,
    metastore: MetastoreServer,
    database: str,
    directory: Path,
    start_cluster: Callable[..., StandaloneCluster],
) -> None:
    """One job writes the table and another continuously copies it, while slots are killed."""
    first, copy = [
        Iceberg(spark, metastore, database, name)
        if kind == "iceberg"
        else Delta(spark, directory / name)
        for name in ("first", "copy")
    ]
    cluster, hurry = start_cluster(task_managers=parallelism, slots=2), directory / "hurry"

    def slow(number: int) -> Row:
        if not hurry.exists():
            time.sleep(0.05)
        return Row(id=number, k=KEYS[number % len(KEYS)])

    def environment() -> StreamExecutionEnvironment:
        env = cluster.environment(parallelism)
        # Each checkpoint adds a file per subtask and partition. If the job adds files faster than
        # Spark compacts them, every turn takes longer than the previous one.
        env.enable_checkpointing(4_000)
        env.set_restart_strategy(RestartStrategies.fixed_delay_restart(10, 50))
        return env

    env, no_watermarks = environment(), WatermarkStrategy.no_watermarks()
    numbers = env.from_source(NumberSequenceSource(0, COUNT - 1), no_watermarks, "Numbers")
    numbers.map(slow, output_type=FIELDS.to_type_info()).sink_to(first.sink())
    writing = env.execute_async("write")
    env = environment()
    env.from_source(first.source(), no_watermarks, "Growing").sink_to(copy.sink())
    copying = env.execute_async("copy")

    def await_new_rows_in_the_copy() -> None:
        before = len(first.ids())
        await_condition(lambda: len(first.ids()) > before, 90, 0.5)
        written = first.ids()
        await_condition(lambda: copy.ids() >= written, 90, 0.5)

    await_new_rows_in_the_copy()
    for turn in range(3):
        await_new_rows_in_the_copy()
        assert first.compact() > 1
        compacted = datetime.datetime.now(datetime.UTC)
        if turn == 1:
            kill_slots(cluster)
        await_new_rows_in_the_copy()
        first.forget(compacted)
        first.clean()
    assert len(first.ids()) < COUNT, "the job must still be writing during the maintenance"
    hurry.touch()
    writing.get_job_execution_result().result(DEADLINE_S)
    await_condition(lambda: len(copy.ids()) == COUNT, 90, 0.5)
    copying.cancel().result(DEADLINE_S)

    # Simulate a cleanup a week later. Spark must keep all files that flowyarn wrote and remove only
    # the orphan file.
    stranger = first.directory / "stranger.parquet"
    stranger.write_text("nobody's")
    make_old(*first.directory.rglob("*.parquet"), *first.directory.rglob("*.avro"))
    first.clean()
    assert not stranger.exists()
    for table in (first, copy):
        counts = f"SELECT k, COUNT(*), COUNT(DISTINCT id), MIN(id) FROM {table.name} GROUP BY k"
        share = COUNT // len(KEYS)
        assert set(spark.sql(counts)) == {(k, share, share, at) for at, k in enumerate(KEYS)}


# ------------------------------------------------------------------------------- sequential access


@pytest.mark.parametrize("kind", ["iceberg", "delta"])
def test_spark_can_read_and_compact_a_table_written_in_upsert_mode(
    kind: str, spark: Spark, tables: TableEnvironment, database: str, directory: Path
) -> None:
    ours = sparks = f"lake.{database}.t"
    options = "'write.upsert.enabled' = 'true'"
    everything = "options => map('rewrite-all', 'true')"
    compact = f"CALL lake.system.rewrite_data_files(table => '{ours}', {everything})"
    if kind == "delta":
        ours, sparks = "t", f"delta.`{directory}/t`"
        options = (
            f"'connector' = 'delta', 'table-path' = '{directory}/t', 'upsert-enabled' = 'true'"
        )
        compact = f"OPTIMIZE {sparks}"
    run = tables.execute_sql
    run(
        f"CREATE TABLE {ours} (k STRING, id INT, n BIGINT, PRIMARY KEY (k, id) NOT ENFORCED) "
        f"PARTITIONED BY (k) WITH ({options})"
    )
    run(f"INSERT INTO {ours} VALUES ('a', 1, 7), ('a', 2, 8), ('b', 1, 9), ('b', 2, 6)").wait()
    # The row for ('b', 2) is inserted and then retracted, which deletes the existing row.
    values = "(VALUES ('a', 1), ('b', 2), ('c', 1), ('b', 2)) AS v (k, id)"
    counts = f"SELECT k, id, COUNT(*) FROM {values} GROUP BY k, id HAVING COUNT(*) < 2"
    run(f"INSERT INTO {ours} {counts}").wait()
    expected = [("a", 1, 1), ("a", 2, 8), ("b", 1, 9), ("c", 1, 1)]
    assert sorted(spark.sql(f"SELECT * FROM {sparks}")) == expected
    spark.sql(compact)
    run(f"INSERT INTO {ours} VALUES ('a', 1, 5)").wait()
    expected[0] = ("a", 1, 5)
    assert sorted(spark.sql(f"SELECT * FROM {sparks}")) == expected
    assert rows(tables, f"SELECT * FROM {ours}") == expected


#: A Spark SQL query for 100 rows. `sparks_row` returns the expected values.
SPARKS_ROWS = """SELECT id, CASE id % 3 WHEN 0 THEN 'plain' WHEN 1 THEN 'a b/c%=ü' END AS k,
    DATE_ADD(DATE '1969-12-31', INT(id % 2)) AS d, CAST(id / 4 AS DECIMAL(10, 2)) AS price,
    TIMESTAMP_MICROS(id * 3600000001) AS ts, ARRAY(STRING(id)) AS tags FROM RANGE(100)"""


def sparks_row(number: int) -> tuple[Any, ...]:
    day = datetime.date(1969, 12, 31) + datetime.timedelta(number % 2)
    return number, KEYS[number % 3], day, Decimal(number) / 4, number * 3600, [str(number)]


def all_columns(table: str) -> str:
    seconds = "TIMESTAMPDIFF(SECOND, TO_TIMESTAMP_LTZ(0, 3), ts)"
    return f"SELECT id, k, d, price, {seconds}, tags FROM {table}"


def test_iceberg_table_with_position_deletes_written_by_spark_is_read_correctly(
    spark: Spark, tables: TableEnvironment, database: str
) -> None:
    name = f"lake.{database}.t"
    modes = ", ".join(
        [f"'write.{operation}.mode' = 'merge-on-read'" for operation in ("delete", "update")]
    )
    spark.sql(
        f"CREATE TABLE {name} USING iceberg PARTITIONED BY (k, days(ts), bucket(2, id)) "
        f"TBLPROPERTIES ({modes}) AS {SPARKS_ROWS}"
    )
    spark.sql(f"DELETE FROM {name} WHERE id % 7 = 0")
    spark.sql(f"UPDATE {name} SET tags = ARRAY('new') WHERE id = 1")
    assert spark.sql(f"SELECT DISTINCT content FROM {name}.delete_files") == [(1,)], (
        "expected position deletes"
    )
    expected = [sparks_row(number) for number in range(100) if number % 7]
    expected[0] = (*expected[0][:-1], ["new"])
    assert rows(tables, all_columns(name)) == expected
    filtered = rows(tables, f"{all_columns(name)} WHERE k = '{KEYS[1]}' AND id > 50")
    assert filtered == [row for row in expected if row[1] == KEYS[1] and row[0] > 50]
    # Spark prunes partitions, so it finds a row only if flowyarn chose the same partition.
    tables.execute_sql(
        f"INSERT INTO {name} SELECT id + 100, k, d, price, ts, tags FROM {name}"
    ).wait()
    for number, key, _, _, seconds, _ in expected[::20]:
        condition = f"id = {number + 100} AND ts >= TIMESTAMP_SECONDS({seconds})"
        assert spark.sql(f"SELECT k FROM {name} WHERE {condition}") == [(key,)]


def delta_table(tables: TableEnvironment, directory: Path) -> None:
    """Register the Delta table that contains `SPARKS_ROWS` as `t`."""
    tables.execute_sql(
        "CREATE TABLE t (id BIGINT, k STRING, d DATE, price DECIMAL(10, 2), ts TIMESTAMP_LTZ(6), "
        "tags ARRAY<STRING>) PARTITIONED BY (k, d) "
        f"WITH ('connector' = 'delta', 'table-path' = '{directory}')"
    )


def test_partitioned_delta_table_written_by_spark_is_read_correctly(
    spark: Spark, tables: TableEnvironment, directory: Path
) -> None:
    name = f"delta.`{directory}/t`"
    spark.sql(
        f"CREATE TABLE {name} USING delta PARTITIONED BY (k, d) "
        f"TBLPROPERTIES ('delta.checkpointInterval' = '1') AS {SPARKS_ROWS}"
    )
    spark.sql(f"DELETE FROM {name} WHERE id % 7 = 0")
    delta_table(tables, directory / "t")
    expected = [sparks_row(number) for number in range(100) if number % 7]
    assert rows(tables, all_columns("t")) == expected
    filtered = rows(tables, f"{all_columns('t')} WHERE k = '{KEYS[1]}' AND id > 50")
    assert filtered == [row for row in expected if row[1] == KEYS[1] and row[0] > 50]
    # Spark skips files based on the statistics that flowyarn wrote.
    tables.execute_sql("INSERT INTO t SELECT id + 100, k, d, price, ts, tags FROM t").wait()
    for number, key, day, price, _, _ in expected[::20]:
        condition = f"id = {number + 100} AND d = '{day}' AND price = {price}"
        condition += f" AND ts = TIMESTAMP_MICROS({number * 3600000001})"
        assert spark.sql(f"SELECT k FROM {name} WHERE {condition}") == [(key,)]


@pytest.mark.parametrize(
    "feature", ["'delta.enableDeletionVectors' = 'true'", "'delta.columnMapping.mode' = 'name'"]
)
def test_delta_table_that_spark_wrote_with_deletion_vectors_or_column_mapping_is_readable(
    feature: str, spark: Spark, tables: TableEnvironment, directory: Path
) -> None:
    name = f"delta.`{directory}/t`"
    spark.sql(
        f"CREATE TABLE {name} USING delta PARTITIONED BY (k, d) "
        f"TBLPROPERTIES ({feature}) AS {SPARKS_ROWS}"
    )
    spark.sql(f"DELETE FROM {name} WHERE id % 7 = 0")
    delta_table(tables, directory / "t")
    assert rows(tables, all_columns("t")) == [sparks_row(n) for n in range(100) if n % 7]
