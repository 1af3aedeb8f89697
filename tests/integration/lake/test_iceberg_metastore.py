"""Tests of Iceberg tables in a Hive Metastore with concurrent writers and killed processes."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S, HOUR_S
from hive import MetastoreServer
from iceberg import SCHEMA, TYPE, data_file, ids
from processes import await_condition, forked_by
from pyiceberg.transforms import BucketTransform, IdentityTransform
from services import service_directory

from flowyarn.common import RestartStrategies, Row, WatermarkStrategy
from flowyarn.common.time import Duration
from flowyarn.connectors.iceberg.committer import IcebergCommitter
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.iceberg import (
    CatalogLoader,
    IcebergSink,
    IcebergSource,
    StreamingStartingStrategy,
    TableLoader,
)
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.errors import FlowyarnError
from flowyarn.hadoop.metastore import locks
from flowyarn.hadoop.metastore.client import Metastore, MetastoreSettings
from flowyarn.hadoop.metastore.locks import TableLock, TableLockedError
from flowyarn.table import EnvironmentSettings, TableEnvironment

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]


@pytest.fixture
def directory() -> Iterator[Path]:
    """Yield a directory for tables in which the server can create subdirectories."""
    with service_directory() as path:
        path.chmod(0o777)
        yield path


@pytest.fixture
def catalog(metastore: MetastoreServer) -> CatalogLoader:
    return CatalogLoader("lake", {"catalog-type": "hive", "hive-conf-dir": metastore.conf_dir})


@pytest.fixture
def database(metastore: MetastoreServer, directory: Path) -> str:
    return metastore.new_database(directory)


@pytest.fixture(scope="module")
def cluster(start_cluster_of_module: Callable[..., Any]) -> Any:
    return start_cluster_of_module(task_managers=2, slots=3)


def row_count(loader: TableLoader) -> int:
    """Return the row count from the current snapshot's summary, which is faster than a scan."""
    snapshot = loader.load().current_snapshot()
    if snapshot is None or snapshot.summary is None:
        return 0
    return int(snapshot.summary["total-records"] or 0)


@pytest.mark.extended
@pytest.mark.parametrize("parallelism", [1, 2, 3])
def test_streaming_copy_of_a_table_is_exactly_once_when_processes_are_killed(
    parallelism: int,
    cluster: Any,
    catalog: CatalogLoader,
    database: str,
    directory: Path,
) -> None:
    """One job writes a table and a second job copies it while slots are killed."""
    go, count = directory / "go", 500
    tables = [TableLoader(catalog, database, name) for name in ("first", "second")]
    for table in tables:
        catalog.load().create_table((database, table.table), SCHEMA)
    with tables[0].load().update_spec() as spec:
        spec.add_field("name", IdentityTransform(), "name")
        spec.add_field("id", BucketTransform(2), "part")

    def slow(number: int) -> Row:
        if not go.exists():
            time.sleep(0.02)
        return Row(id=number, name=str(number % 2), at=None, day=None)

    def environment() -> StreamExecutionEnvironment:
        env: StreamExecutionEnvironment = cluster.environment()
        env.set_parallelism(parallelism)
        env.enable_checkpointing(200)
        env.set_restart_strategy(RestartStrategies.fixed_delay_restart(20, 50))
        return env

    env = environment()
    numbers = NumberSequenceSource(0, count - 1)
    stream = env.from_source(numbers, WatermarkStrategy.no_watermarks(), "Numbers")
    stream.map(slow, output_type=TYPE).sink_to(IcebergSink(tables[0]))
    writing = env.execute_async("write")

    env = environment()
    source = IcebergSource.for_row_data().table_loader(tables[0]).streaming(True)
    source.monitor_interval(Duration.of_millis(100))
    source.streaming_starting_strategy(StreamingStartingStrategy.INCREMENTAL_FROM_EARLIEST_SNAPSHOT)
    stream = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "Growing")
    IcebergSink.for_row_data(stream).table_loader(tables[1]).append()
    copying = env.execute_async("copy")

    for _ in range(2):
        before = row_count(tables[1])
        await_condition(lambda before=before: row_count(tables[1]) > before, 60, 0.1)
        for process in cluster.processes:
            if forked := forked_by(process):
                os.kill(forked[0].pid, signal.SIGKILL)
    go.touch()
    writing.get_job_execution_result().result(DEADLINE_S)
    await_condition(lambda: row_count(tables[1]) >= count, 60, 0.1)
    copying.cancel().result(DEADLINE_S)
    assert [ids(table) for table in tables] == [list(range(count))] * 2


@pytest.mark.extended
def test_concurrent_writers_do_not_overwrite_each_others_commits(
    catalog: CatalogLoader, database: str
) -> None:
    """Without locking, this Metastore version lets writers overwrite each other's changes."""
    loader = TableLoader(catalog, database, "orders")
    catalog.load().create_table((database, "orders"), SCHEMA)
    errors: list[BaseException] = []

    def write(sink: int) -> None:
        try:
            committer = IcebergCommitter(loader)
            for number in range(1, 6):
                left = [data_file(loader, f"sink{sink}", number)]
                while left:
                    left = list(committer.commit(left))
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=write, args=[number]) for number in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not errors, errors
    assert ids(loader) == sorted([*range(1, 6)] * 3)


def test_table_lock_is_taken_over_after_its_holder_stops_sending_heartbeats(
    metastore: MetastoreServer, database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(locks, "_DEAD_MS", HOUR_S * 1_000)
    monkeypatch.setattr(locks, "_HEARTBEAT_S", 0.2)
    settings = MetastoreSettings.of(metastore.conf_dir)
    living = TableLock(Metastore(settings), database, "t")
    with living:
        monkeypatch.setattr(locks, "_WAIT_MAX_S", 0.2)
        with pytest.raises(TableLockedError, match=r"is locked by .* \(flowyarn\)"):
            TableLock(Metastore(settings), database, "t").__enter__()
        observer = TableLock(Metastore(settings), database, "t")
        [before] = observer._other_locks()
        await_condition(lambda: observer._other_locks()[0].heartbeat_ms != before.heartbeat_ms)
        living.check()
        living._released.set()  # stop the heartbeat to simulate a killed process
        monkeypatch.setattr(locks, "_DEAD_MS", 1_000)
        monkeypatch.setattr(locks, "_WAIT_MAX_S", DEADLINE_S)
        with TableLock(Metastore(settings), database, "t") as lock:
            lock.check()
            with pytest.raises(TableLockedError, match="lock on .* was lost"):
                living.check()


def test_iceberg_tables_are_shared_by_hive_and_iceberg_catalogs(
    metastore: MetastoreServer, catalog: CatalogLoader, database: str
) -> None:
    """The Hive catalog exposes both kinds of table, the Iceberg catalog only Iceberg tables."""
    session = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    run = session.execute_sql
    place = f"'hive-conf-dir' = '{metastore.conf_dir}'"
    for name, kind in (("lake", "iceberg"), ("hive", "hive")):
        run(f"CREATE CATALOG {name} WITH ('type' = '{kind}', {place})")
    run(f"CREATE TABLE hive.{database}.plain (id INT) WITH ('connector' = 'hive')")
    run(f"CREATE TABLE lake.{database}.t (id BIGINT, k STRING, at TIME) PARTITIONED BY (k)")
    run(f"INSERT INTO lake.{database}.t VALUES (1, 'a', TIME '10:11:12'), (2, NULL, NULL)").wait()
    run(f"INSERT INTO hive.{database}.t VALUES (3, 'a', NULL)").wait()
    with run(f"SHOW TABLES FROM lake.{database}").collect() as rows:
        assert [list(row) for row in rows] == [["t"]]
    for name in ("lake", "hive"):
        with run(f"SELECT id FROM {name}.{database}.t WHERE k = 'a'").collect() as rows:
            assert sorted([row[0] for row in rows]) == [1, 3]
        with run(f"SELECT SUM(record_count) FROM {name}.{database}.t$files").collect() as rows:
            assert [row[0] for row in rows] == [3]
    table = metastore.client.table(database, "t")
    assert table is not None and table.storage is not None and table.storage.serde is not None
    assert table.storage.serde.library == "org.apache.iceberg.mr.hive.HiveIcebergSerDe"
    with pytest.raises(FlowyarnError, match="no Iceberg table"):
        IcebergSink(TableLoader(catalog, database, "plain")).check_job({})
    with pytest.raises(FlowyarnError, match="does not support views"):
        catalog.load().load_view((database, "t"))
    run(f"DROP TABLE lake.{database}.t")
    assert metastore.client.tables(database) == ["plain"]
