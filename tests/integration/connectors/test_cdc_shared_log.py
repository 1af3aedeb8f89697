"""SQL tables of one job that share a replication slot or a binlog stream, on real databases."""

from __future__ import annotations

import itertools
import os
import random
import subprocess
import sys
import zipfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pymysql
import pytest
from changing_table import ChangingTable
from copied_table import JOB_SETTINGS, kill_a_slot
from database_server import DatabaseServer
from iceberg import catalog_in, place_of
from iceberg_rows import snapshot_rows
from processes import await_condition, poll
from released_wheel import RELEASES, released_wheel
from standalone import StandaloneCluster

from flowyarn.common import Configuration, Encoder, JobStatus, Row, Types
from flowyarn.connectors.cdc.database import Log, Start, Startup, StartupMode, TableChangedError
from flowyarn.connectors.cdc.mysql import preparation as mysql_preparation
from flowyarn.connectors.cdc.mysql import server as mysql_server
from flowyarn.connectors.cdc.mysql.database import MySqlDatabase
from flowyarn.connectors.cdc.mysql.shared_log import MySqlSharing
from flowyarn.connectors.cdc.pipeline import mysql as pipeline_mysql
from flowyarn.connectors.cdc.pipeline.patterns import PatternSelection, TablePatterns
from flowyarn.connectors.cdc.postgres import server as postgres_server
from flowyarn.connectors.cdc.postgres.database import PostgresDatabase
from flowyarn.connectors.cdc.postgres.log import PostgresLog
from flowyarn.connectors.cdc.postgres.preparation import Preparation
from flowyarn.connectors.cdc.postgres.sharing import PostgresSharing
from flowyarn.connectors.cdc.postgres.slot import Slot
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.connectors.cdc.shared_log import SharedLog
from flowyarn.connectors.cdc.shared_source import LogSharing
from flowyarn.connectors.jdbc.database import Database
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSink, RollingPolicy
from flowyarn.errors import FlowyarnError, InputError, JobFailedError, OutputError
from flowyarn.table import StreamTableEnvironment

pytestmark = [pytest.mark.integration, pytest.mark.external]

PAUSE_S = 0.1
TYPES = {"id": "BIGINT", "a": "BIGINT", "g": "INT"}
DROPS_SLOT = {"debezium.slot.drop.on.stop": "true"}


@pytest.fixture(scope="module")
def cluster(start_cluster_of_module: Callable[..., StandaloneCluster]) -> StandaloneCluster:
    return start_cluster_of_module(task_managers=1, slots=3)


class Shop:
    """Tables on a server, and jobs that write the changelogs of SQL tables to files."""

    def __init__(self, server: DatabaseServer, directory: Path) -> None:
        self.server = server
        self.directory = directory
        self.slot = f"shared_{random.getrandbits(40):x}"
        #: The database table, the columns and the additional options of each SQL table.
        self.declared: dict[str, tuple[str, Sequence[str], Mapping[str, str]]] = {}
        self.changing: list[ChangingTable] = []
        self.client: Any = None

    def new_table(self) -> str:
        table = self.server.new_table("id bigint PRIMARY KEY, a bigint, g int")
        if self.server.kind == "postgresql":
            self.server.query(f"ALTER TABLE {table} REPLICA IDENTITY FULL")
        self.server.query(f"INSERT INTO {table} VALUES (1, 10, 1), (2, 20, 2)")
        return table

    def new_changing_table(self) -> str:
        self.changing.append(ChangingTable(self.server, 300, seed=len(self.changing)))
        return self.changing[-1].name

    def declare(
        self,
        table: str,
        options: Mapping[str, str] | None = None,
        columns: Sequence[str] = ("id", "a"),
    ) -> str:
        name = f"{table}_{columns[-1]}"
        self.declared[name] = table, columns, options or {}
        return name

    def declare_new(self, count: int, options: Mapping[str, str] | None = None) -> list[str]:
        tables = [self.new_table() for _ in range(count)]
        for table in tables:
            self.declare(table, options)
        return tables

    def tables(
        self, env: StreamExecutionEnvironment, types: Mapping[str, str] = TYPES
    ) -> StreamTableEnvironment:
        tables = StreamTableEnvironment.create(env)
        for statement in self.statements(types):
            tables.execute_sql(statement)
        return tables

    def statements(self, types: Mapping[str, str] = TYPES) -> Iterator[str]:
        server = self.server
        defaults = {"connector": "mysql-cdc"}
        if server.kind == "postgresql":
            defaults = {"connector": "postgres-cdc", "schema-name": "public"}
            defaults["slot.name"] = self.slot
        defaults |= {"hostname": "127.0.0.1", "port": str(server.port), "database-name": "flow"}
        defaults |= {"username": "flow", "password": server.password}
        defaults["scan.incremental.snapshot.chunk.size"] = "60"
        for name, (table, columns, options) in self.declared.items():
            pairs = {**defaults, "table-name": table, **options}.items()
            yield f"""
                CREATE TABLE {name} ({", ".join(f"{column} {types[column]}" for column in columns)},
                    PRIMARY KEY (id) NOT ENFORCED)
                WITH ({", ".join(f"'{key}' = '{value}'" for key, value in pairs)})"""

    def start(self, env: StreamExecutionEnvironment, savepoint: str | None = None) -> None:
        """Start a job with exactly-once output that reads every declared table."""
        if savepoint is not None:
            env.configure({"execution.state-recovery.path": savepoint})
            env.configure({"execution.state-recovery.ignore-unclaimed-state": "true"})
        tables = self.tables(env)
        for name in self.declared:
            self.write(name, tables.to_changelog_stream(tables.from_path(name)))
        self.client = env.execute_async("shop")

    def write(self, name: str, changes: DataStream) -> None:
        sink = FileSink.for_row_format(
            str(self.directory / name), Encoder.simple_string_encoder()
        ).with_rolling_policy(RollingPolicy.on_checkpoint_rolling_policy())
        lines = changes.map(as_line, output_type=Types.STRING()).uid(f"lines {name}")
        lines.sink_to(sink.build()).uid(f"files {name}")

    def stop(self) -> str:
        directory = str(self.directory / "savepoints")
        return str(self.client.stop_with_savepoint(False, directory).result())

    def files(self, name: str) -> list[Path]:
        return [path for path in (self.directory / name).glob("**/[!.]*") if path.is_file()]

    def rows(self, name: str) -> dict[str, int]:
        """Return the net count of each row in the changelog of a SQL table."""
        counts: Counter[str] = Counter()
        for path in self.files(name):
            for line in path.read_text().splitlines():
                counts[line[1:]] += 1 if line[0] == "+" else -1
        return {row: count for row, count in counts.items() if count}

    def wait_for(self, condition: Callable[[], Any]) -> None:
        """Wait until `condition` is true, and raise the job's error if the job fails."""

        def holds() -> Any:
            if self.client and self.client.get_job_status().result() is JobStatus.FAILED:
                self.client.get_job_execution_result().result()
            return condition()

        await_condition(holds, pause_s=PAUSE_S)

    def await_copies(self) -> None:
        """Wait until each changelog adds up to its database table."""
        expected = {}
        for name, (table, columns, _) in self.declared.items():
            rows = self.server.query(f"SELECT {', '.join(columns)} FROM {table}")
            expected[name] = {f"{key}|{value}": 1 for key, value in rows}
        self.wait_for(lambda: all(self.rows(name) == rows for name, rows in expected.items()))

    def change(self, tables: Sequence[str]) -> None:
        """Update all tables in one transaction, and wait for the output."""
        with closing(Database(self.server.options(), OutputError).connect()) as connection:
            for table in tables:
                connection.cursor().execute(f"UPDATE {table} SET a = a + 1, g = g + 1")
            connection.commit()
        self.await_copies()

    def await_progress(self) -> None:
        """Wait until two more checkpoints have committed output of each SQL table."""
        for _ in range(2):
            counts = {name: len(self.files(name)) for name in self.declared}
            for name, count in counts.items():
                self.wait_for(lambda name=name, count=count: len(self.files(name)) > count)

    def slots(self) -> dict[str, int]:
        """Return the confirmed LSN of each of the jobs' replication slots."""
        sql = "SELECT slot_name, confirmed_flush_lsn - '0/0' FROM pg_replication_slots"
        return dict(self.server.query(f"{sql} WHERE slot_name LIKE '{self.slot}%'"))

    def sessions(self) -> dict[int, str]:
        """Return the command of each MySQL session."""
        return {row[0]: row[4] for row in self.server.query("SHOW PROCESSLIST")}

    def close(self) -> None:
        for table in self.changing:
            table.stop()
        if self.client is not None:
            with suppress(FlowyarnError):  # the job may have ended
                self.client.cancel().result()
        if self.server.kind == "postgresql":
            slots = f"FROM pg_replication_slots WHERE slot_name LIKE '{self.slot}%'"
            await_condition(lambda: not self.server.query(f"SELECT 1 {slots} AND active"))
            with suppress(Exception):  # the job may be dropping the slot
                self.server.query(f"SELECT pg_drop_replication_slot(slot_name) {slots}")
            return
        for session, command in self.sessions().items():
            if command.startswith("Binlog Dump"):  # these delay the server's shutdown
                with suppress(Exception):  # the session has just ended
                    self.server.query(f"KILL {session}")


def as_line(row: Row) -> str:
    return f"{row.get_row_kind().short_string[0]}{row[0]}|{row[1]}"


@pytest.fixture
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    server = request.getfixturevalue(getattr(request, "param", "postgresql"))
    with closing(Shop(server, tmp_path)) as shop:
        yield shop


def on(*servers: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("shop", servers, indirect=True)


def embedded(parallelism: int = 1, has_checkpoints: bool = True) -> StreamExecutionEnvironment:
    options = Configuration({"restart-strategy.type": "none"})
    env = StreamExecutionEnvironment.get_execution_environment(options)
    env.set_parallelism(parallelism)
    return env.enable_checkpointing(200) if has_checkpoints else env


def test_postgres_tables_share_one_slot(shop: Shop) -> None:
    """By default, the server has 10 replication slots."""
    tables = shop.declare_new(13, DROPS_SLOT)
    shop.declare(tables[0], DROPS_SLOT, columns=("id", "g"))
    shop.start(embedded())
    shop.await_copies()
    [first_lsn] = shop.slots().values()
    shop.change(tables)
    sessions = "SELECT 1 FROM pg_stat_activity WHERE application_name LIKE 'flowyarn %'"
    shop.wait_for(lambda: len(shop.server.query(sessions)) <= 3)
    shop.wait_for(lambda: shop.slots()[shop.slot] > first_lsn)
    shop.client.cancel().result()
    await_condition(lambda: not shop.slots())


@pytest.mark.extended(except_for=["mariadb"])
@on("mariadb", "mysql")
def test_mysql_tables_share_one_binlog_stream(shop: Shop) -> None:
    earlier_sessions = shop.sessions()
    tables = [*shop.declare_new(20, {"server-id": "5400"}), *shop.declare_new(20)]
    shop.start(embedded())
    shop.await_copies()
    shop.change(tables)
    shop.change(tables[:1])  # the server notices a closed stream only when it sends events

    def commands() -> list[str]:
        sessions = shop.sessions()
        return sorted([sessions[key] for key in sessions.keys() - earlier_sessions.keys()])

    shop.wait_for(lambda: len(commands()) <= 4)  # including the connection of this query
    assert commands().count("Binlog Dump") == 1


def test_tables_with_different_slots_keep_them(shop: Shop) -> None:
    other_slot = f"{shop.slot}_other"
    tables = [*shop.declare_new(2), *shop.declare_new(1, {"slot.name": other_slot})]
    shop.start(embedded())
    shop.await_copies()
    shop.change(tables)
    assert shop.slots().keys() == {shop.slot, other_slot}
    published = "SELECT tablename FROM pg_publication_tables WHERE pubname = "
    assert shop.server.query(f"{published} 'flowyarn_{other_slot}'") == [(tables[2],)]


@pytest.mark.extended(except_for=["1-False"])
@pytest.mark.parametrize(("parallelism", "has_checkpoints"), [(1, False), (2, False), (2, True)])
def test_snapshot_mode_drops_slot_after_last_table(
    shop: Shop, parallelism: int, has_checkpoints: bool
) -> None:
    tables = shop.declare_new(3, {"scan.startup.mode": "snapshot"})
    shop.server.query(f"INSERT INTO {tables[1]} SELECT n, n, n FROM generate_series(3, 600) n")
    shop.start(embedded(parallelism, has_checkpoints))
    shop.client.get_job_execution_result().result()
    shop.await_copies()
    assert not shop.slots()


def test_canceled_query_without_checkpoints_drops_slot(shop: Shop) -> None:
    shop.declare_new(2)
    query = " UNION ALL ".join([f"SELECT * FROM {name}" for name in shop.declared])
    with shop.tables(embedded(has_checkpoints=False)).execute_sql(query).collect() as rows:
        assert sorted([next(rows)[0] for _ in range(4)]) == [1, 1, 2, 2]
    await_condition(lambda: not shop.slots())


def test_tables_do_not_take_slot_of_another_job(shop: Shop) -> None:
    shop.declare_new(2)
    shop.server.query(f"SELECT pg_create_logical_replication_slot('{shop.slot}', 'pgoutput')")
    slots = shop.slots()
    shop.start(embedded())
    with pytest.raises(JobFailedError, match="this job did not create it"):
        shop.client.get_job_execution_result().result()
    assert shop.slots() == slots


@pytest.mark.extended
def test_added_table_waits_for_its_writers_while_slot_retains_wal(shop: Shop) -> None:
    tables = shop.declare_new(2)
    shop.start(embedded())
    shop.await_copies()
    shop.change(tables)
    savepoint = shop.stop()
    [added] = shop.declare_new(1)
    name = f"{added}_a"
    with closing(Database(shop.server.options(), OutputError).connect()) as writer:
        writer.cursor().execute(f"UPDATE {added} SET a = 7")
        slots = shop.slots()
        shop.start(embedded(), savepoint)
        shop.server.query(f"UPDATE {tables[0]} SET a = 8 WHERE id = 1")
        shop.wait_for(lambda: "1|8" in shop.rows(f"{tables[0]}_a"))
        assert not poll(lambda: shop.rows(name) or shop.slots() != slots, 3, PAUSE_S)
        writer.commit()
    shop.await_copies()
    shop.change([*tables, added])
    shop.wait_for(lambda: shop.slots() != slots)


@pytest.mark.extended
def test_canceled_job_stops_waiting_for_writers_of_added_table(shop: Shop) -> None:
    shop.declare_new(1)
    shop.start(embedded())
    shop.await_copies()
    savepoint = shop.stop()
    [added] = shop.declare_new(1)
    locks = f"SELECT 1 FROM pg_locks WHERE relation = '{added}'::regclass AND NOT granted"
    with closing(Database(shop.server.options(), OutputError).connect()) as writer:
        writer.cursor().execute(f"UPDATE {added} SET a = 7")
        shop.start(embedded(), savepoint)
        shop.wait_for(lambda: shop.server.query(locks))

        shop.client.cancel().result()

        await_condition(lambda: not shop.server.query(locks))
        assert not poll(lambda: shop.server.query(locks), 4, PAUSE_S)


#: The job of `Shop.start`. It stops with a savepoint when its input is closed.
OLD_PROGRAM = """
import sys
from flowyarn.common import Encoder, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSink, RollingPolicy
from flowyarn.table import StreamTableEnvironment
from flowyarn.version import __version__

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(2).enable_checkpointing(200)
tables = StreamTableEnvironment.create(env)
for statement in sys.argv[2:]:
    tables.execute_sql(statement)
    name = statement.split()[2]
    sink = FileSink.for_row_format(f"{sys.argv[1]}/{name}", Encoder.simple_string_encoder())
    sink = sink.with_rolling_policy(RollingPolicy.on_checkpoint_rolling_policy())
    lines = tables.to_changelog_stream(tables.from_path(name)).map(
        lambda row: f"{row.get_row_kind().short_string[0]}{row[0]}|{row[1]}", Types.STRING()
    )
    lines.uid(f"lines {name}").sink_to(sink.build()).uid(f"files {name}")
client = env.execute_async("shop")
sys.stdin.read()
print(__version__, client.stop_with_savepoint(False, f"{sys.argv[1]}/savepoints").result())
"""


@pytest.mark.extended
@pytest.mark.timeout(900)  # the first run builds the release
@on("postgresql", "mariadb")
@pytest.mark.parametrize("version", RELEASES)
def test_tables_resume_from_savepoint_of_earlier_release(shop: Shop, version: str) -> None:
    """Earlier releases have one binlog stream or one replication slot per table."""
    is_postgres = shop.server.kind == "postgresql"
    tables = shop.declare_new(1)
    tables += shop.declare_new(1, {"slot.name": f"{shop.slot}_other"} if is_postgres else {})
    with zipfile.ZipFile(released_wheel(RELEASES[version])) as wheel:
        wheel.extractall(shop.directory / "release")
    with subprocess.Popen(
        [sys.executable, "-c", OLD_PROGRAM, shop.directory, *shop.statements()],
        cwd=shop.directory / "release",
        env=os.environ | {"PYTHONPATH": str(shop.directory / "release")},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        shop.await_copies()
        shop.change(tables)
        old_version, savepoint = program.communicate()[0].split()
    assert old_version == version
    shop.server.query(f"DELETE FROM {tables[0]} WHERE id = 1")
    tables += shop.declare_new(1)

    shop.start(embedded(2), savepoint)

    shop.await_copies()
    shop.change(tables)


@pytest.mark.extended
@on("postgresql", "mariadb")
def test_added_table_joins_log_split_in_another_subtask(shop: Shop) -> None:
    """A table without sharing reads the log in any subtask, and its other subtasks end."""
    tables = shop.declare_new(1)
    shop.start(embedded(3))
    shop.await_copies()
    for parallelism in (3, 2):
        shop.change(tables)
        savepoint = shop.stop()
        tables += shop.declare_new(1)
        shop.start(embedded(parallelism), savepoint)
        shop.await_copies()
    shop.change(tables)
    savepoint = shop.stop()
    shop.declared = dict([shop.declared.popitem()])
    shop.start(embedded(2), savepoint)
    shop.change(tables)


@pytest.mark.extended
def test_tables_start_at_committed_offset(shop: Shop) -> None:
    tables = shop.declare_new(2, {"scan.startup.mode": "committed-offset"})
    query = shop.server.query
    for table in tables:
        query(f"DELETE FROM {table}")
    query(f"CREATE PUBLICATION flowyarn_{shop.slot} FOR TABLE {', '.join(tables)}")
    query(f"SELECT pg_create_logical_replication_slot('{shop.slot}', 'pgoutput')")
    for table in tables:
        query(f"INSERT INTO {table} VALUES (3, 30, 3)")
    shop.start(embedded())
    shop.await_copies()
    shop.change(tables)
    shop.client.cancel().result()
    assert shop.slots()


@pytest.mark.extended
@on("postgresql", "mariadb")
def test_join_reads_one_table_twice_while_string_keys_change(shop: Shop) -> None:
    shop.changing = [ChangingTable(shop.server, 300, seed, string_keys=True) for seed in (0, 1)]
    first, second = [table.name for table in shop.changing]
    left, right = shop.declare(first), shop.declare(second)
    query = "SELECT x.id, x.a + y.a + z.a FROM {0} x JOIN {1} y ON x.id = y.id "
    query += "JOIN {0} z ON y.id = z.id"
    env = embedded(2)
    tables = shop.tables(env, {**TYPES, "id": "STRING"})
    shop.write("joined", tables.to_changelog_stream(tables.sql_query(query.format(left, right))))
    shop.client = env.execute_async("join")
    shop.wait_for(lambda: any("\n-" in path.read_text() for path in shop.files("joined")))
    for table in shop.changing:
        table.stop()
    expected = {f"{key}|{a}": 1 for key, a in shop.server.query(query.format(first, second))}
    shop.wait_for(lambda: shop.rows("joined") == expected)


@pytest.mark.extended
def test_resnapshot_replaces_shared_slot_and_iceberg_rows(shop: Shop) -> None:
    names = shop.declare_new(2)

    def mirrored(name: str) -> list[tuple[int, int]]:
        table = catalog_in(shop.directory / name).load().load_table("sales.orders")
        snapshot = table.current_snapshot()
        rows = snapshot_rows(table, snapshot) if snapshot else []
        return sorted([(row["id"], row["a"]) for row in rows])

    def await_mirrors() -> None:
        rows = {name: sorted(shop.server.query(f"SELECT id, a FROM {name}")) for name in names}
        shop.wait_for(lambda: all(mirrored(name) == rows[name] for name in names))

    places = {}
    for name in names:
        (shop.directory / name).mkdir()
        places[name] = place_of("iceberg", shop.directory / name)
    for key, resnapshots in ((1, "false"), (2, "true")):
        env = embedded()
        env.configure({"execution.resnapshot": resnapshots})
        tables = shop.tables(env)
        inserts = tables.create_statement_set()
        for name, place in places.items():
            tables.execute_sql(f"""
                CREATE TABLE {name}_mirror (id BIGINT, a BIGINT, PRIMARY KEY (id) NOT ENFORCED)
                WITH ({place}, 'upsert-enabled' = 'true')""")
            inserts.add_insert_sql(f"INSERT INTO {name}_mirror SELECT * FROM {name}_a")
        shop.client = inserts.execute().get_job_client()
        shop.wait_for(lambda: all(any(shop.directory.glob(f"{n}/**/snap-*")) for n in names))
        await_mirrors()
        for name in names:
            shop.server.query(f"INSERT INTO {name} VALUES ({key + 10}, 0, 0)")
        await_mirrors()
        shop.stop()
        for name in names:
            shop.server.query(f"DELETE FROM {name} WHERE id = {key}")


@pytest.mark.extended
@on("postgresql", "mariadb")
def test_truncate_of_one_table_fails_job(shop: Shop) -> None:
    tables = shop.declare_new(2)
    shop.start(embedded())
    shop.await_copies()
    shop.change(tables)
    shop.server.query(f"TRUNCATE TABLE {tables[1]}")
    with pytest.raises(JobFailedError, match=f"{tables[1]}.*TRUNCATE"):
        shop.client.get_job_execution_result().result()


@pytest.mark.extended
@on("mariadb", "mysql")
def test_tables_start_at_gtids(shop: Shop) -> None:
    tables = [shop.new_table(), shop.new_table()]
    variable = "gtid_binlog_pos" if shop.server.kind == "mariadb" else "gtid_executed"
    for table in tables:
        shop.server.query(f"DELETE FROM {table}")
    [(gtids,)] = shop.server.query(f"SELECT @@global.{variable}")
    options = {"scan.startup.mode": "specific-offset"}
    for table in tables:
        shop.server.query(f"INSERT INTO {table} VALUES (3, 30, 3)")
        shop.declare(table, {**options, "scan.startup.specific-offset.gtid-set": gtids})
    shop.start(embedded())
    shop.await_copies()
    savepoint = shop.stop()
    shop.start(embedded(), savepoint)
    shop.change(tables)


@pytest.mark.extended
@on("mysql")
def test_tables_read_compressed_transactions_ddl_and_new_binlog_files(shop: Shop) -> None:
    tables = shop.declare_new(2)
    shop.start(embedded())
    shop.await_copies()
    with closing(Database(shop.server.options(), OutputError).connect()) as connection:
        connection.cursor().execute("SET SESSION binlog_transaction_compression = ON")
        for changed_tables in (tables, tables[:1], tables[1:]):
            for table in changed_tables:
                connection.cursor().execute(f"UPDATE {table} SET a = a + 1")
            connection.commit()
    shop.server.query(f"ALTER TABLE {tables[0]} ADD COLUMN b int FIRST")
    shop.change(tables)
    login = {"user": "binlog_admin", "password": shop.server.password}
    with pymysql.connect(host="127.0.0.1", port=shop.server.port, **login) as admin:
        admin.cursor().execute("FLUSH BINARY LOGS")
    shop.change(tables[1:])
    shop.start(embedded(), shop.stop())
    shop.change(tables)


def test_slots_create_and_extend_one_publication_concurrently(
    shop: Shop, request: pytest.FixtureRequest
) -> None:
    # With this default, a transaction would not see the tables that another source has just added.
    shop.server.query("ALTER ROLE flow SET default_transaction_isolation = 'repeatable read'")
    request.addfinalizer(
        lambda: shop.server.query("ALTER ROLE flow RESET default_transaction_isolation")
    )
    tables = []
    for number in range(4):
        options = {"slot.name": f"{shop.slot}_{number}", "debezium.publication.name": shop.slot}
        tables += shop.declare_new(1, options)
    shop.start(embedded())
    shop.await_copies()
    shop.change(tables)


@pytest.mark.extended
def test_start_survives_a_deadlock_with_a_migration(shop: Shop) -> None:
    tables = shop.declare_new(2)
    with closing(Database(shop.server.options(), OutputError).connect()) as migration:
        migration.cursor().execute(f"LOCK {tables[1]} IN SHARE MODE")
        shop.start(embedded())
        shop.wait_for(lambda: shop.server.query("SELECT 1 FROM pg_locks WHERE NOT granted"))
        # PostgreSQL aborts the source's transaction, because it has waited longer.
        migration.cursor().execute(f"LOCK {tables[0]} IN SHARE MODE")
        migration.commit()
    shop.await_copies()
    shop.change(tables)


@pytest.mark.extended
def test_added_table_reads_partitions_published_via_root(shop: Shop) -> None:
    """The server describes the table before the position at which the added table starts."""
    root, query = f"{shop.slot}_root", shop.server.query
    query(f"CREATE TABLE {root} (id bigint PRIMARY KEY, a bigint, g int) PARTITION BY LIST (id)")
    for key in (1, 2):
        query(f"CREATE TABLE {root}{key} PARTITION OF {root} FOR VALUES IN ({key})")
    for table in (root, f"{root}1", f"{root}2"):
        query(f"ALTER TABLE {table} REPLICA IDENTITY FULL")
    query(f"INSERT INTO {root} VALUES (1, 10, 1), (2, 20, 2)")
    query(f"CREATE PUBLICATION {root} FOR TABLE {root} WITH (publish_via_partition_root = true)")
    options = {"debezium.publication.name": root}
    shop.declare(root, options)
    tables = [root, *shop.declare_new(1, options)]
    shop.start(embedded())
    shop.await_copies()
    shop.change(tables)
    savepoint = shop.stop()
    query(f"UPDATE {root} SET a = 5")
    shop.declare(root, options, columns=("id", "g"))
    shop.start(embedded(), savepoint)
    shop.await_copies()
    shop.change(tables)


@pytest.mark.extended
@on("postgresql", "mariadb", "mysql")
def test_changelogs_match_tables_despite_kills_rescaling_and_added_table(
    shop: Shop, cluster: StandaloneCluster
) -> None:
    def start(parallelism: int, savepoint: str | None = None) -> None:
        env = cluster.environment(parallelism)
        env.configure(JOB_SETTINGS)
        shop.start(env, savepoint)

    rng = random.Random(1)
    first, second = shop.new_changing_table(), shop.new_changing_table()
    name = shop.declare(first)
    shop.declare(first, columns=("id", "g"))
    start(2)
    shop.wait_for(lambda: shop.rows(name))
    for _ in range(2):
        kill_a_slot(cluster, rng)
        shop.await_progress()
    savepoint = shop.stop()
    shop.declare(second)
    start(3, savepoint)
    shop.await_progress()
    kill_a_slot(cluster, rng)
    shop.await_progress()
    for table in shop.changing:
        table.stop()
    shop.await_copies()


class Logs:
    """The logs of several tables from the current position on, without a job."""

    def __init__(self, shop: Shop, tables: Sequence[str]) -> None:
        self._group_id = shop.slot
        login = "127.0.0.1", shop.server.port, "flow", shop.server.password
        self._sharing: LogSharing[Any] = MySqlSharing()
        self._databases: list[Any] = [
            MySqlDatabase(mysql_server.Server(*login), Selection((("flow", table),)))
            for table in tables
        ]
        if shop.server.kind == "postgresql":
            server, slot = postgres_server.Server(*login, "flow"), Slot.of(shop.slot)
            self._sharing = PostgresSharing()
            self._databases = [
                PostgresDatabase(server, Selection((("public", table),)), slot).for_source("test")
                for table in tables
            ]
        startup = Startup(StartupMode.LATEST_OFFSET)
        self.starts: list[Start] = self._sharing.prepare(self._databases, startup, [])

    def shared(self, index: int, position: Any = None) -> closing[Log]:
        database, start = self._databases[index], self.starts[index]
        create_stream = partial(self._sharing.create_stream, database)
        group = self._group_id, len(self.starts), create_stream
        arguments = database, start.tables, position or start.position
        return closing(SharedLog(*group, str(index), *arguments))

    def unshared(self, index: int, position: Any) -> closing[Log]:
        return closing(self._databases[index].open_log(self.starts[index].tables, position))


def read_keys(log: Log, count: int) -> tuple[list[int], Any]:
    """Return the keys of at least `count` changes, and the position after them."""
    keys: list[int] = []
    positions = []

    def is_complete() -> bool:
        if block := log.fetch():
            keys.extend([(change.after or ())[0] for change in block.changes])
            positions.append(block.position)
        return len(keys) >= count

    await_condition(is_complete)
    return keys, positions[-1]


def insert_in_turns(shop: Shop, tables: Sequence[str], keys: range) -> None:
    """Insert the keys into each table, in one transaction that alternates between the tables."""
    with closing(Database(shop.server.options(), OutputError).connect()) as connection:
        for first in range(0, len(keys), 100):
            values = ", ".join([f"({key}, 0, 0)" for key in keys[first : first + 100]])
            for table in tables:
                connection.cursor().execute(f"INSERT INTO {table} VALUES {values}")
            connection.cursor().execute(f"SAVEPOINT s{first}")
        connection.commit()


@pytest.mark.extended(except_for=["postgresql", "mariadb"])
@on("postgresql", "mariadb", "mysql")
def test_stalled_table_resumes_within_transaction(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other table continues in the meantime, and skips the changes that are read again."""
    monkeypatch.setattr("flowyarn.connectors.cdc.shared_log._STALL_MAX_S", 0.2)
    tables = [shop.new_table(), shop.new_table()]
    logs = Logs(shop, tables)
    insert_in_turns(shop, tables, range(10, 6010))
    with logs.shared(0) as fast, logs.shared(1) as stalled:
        assert read_keys(fast, 6000)[0] == list(range(10, 6010))
        assert read_keys(stalled, 6000)[0] == list(range(10, 6010))
        insert_in_turns(shop, tables, range(3, 5))
        assert read_keys(fast, 2)[0] == read_keys(stalled, 2)[0] == [3, 4]


@pytest.mark.extended(except_for=["postgresql", "mariadb"])
@on("postgresql", "mariadb", "mysql")
def test_positions_are_interchangeable_with_unshared_log(shop: Shop) -> None:
    tables = [shop.new_table(), shop.new_table()]
    logs = Logs(shop, tables)
    insert_in_turns(shop, tables[:1], range(3, 5))
    insert_in_turns(shop, tables, range(10, 8010))
    keys: list[int] = []
    position = logs.starts[1].position
    for open_log in (logs.shared, logs.unshared, logs.shared):
        with open_log(1, position) as log:
            new_keys, position = read_keys(log, 1)
            keys += new_keys
    assert position.emitted_count
    with logs.shared(1, position) as log, logs.shared(0) as earlier, ThreadPoolExecutor() as pool:
        earlier_keys = pool.submit(read_keys, earlier, 8002)
        assert keys + read_keys(log, 8000 - len(keys))[0] == list(range(10, 8010))
        assert earlier_keys.result()[0] == [3, 4, *range(10, 8010)]


@pytest.mark.extended
@on("mariadb", "mysql")
def test_tables_resume_on_another_server_by_gtids(shop: Shop) -> None:
    """After a failover, each table has its own GTIDs, and offsets are meaningless."""
    tables = [shop.new_table(), shop.new_table()]
    logs, positions = Logs(shop, tables), []
    for index, keys in enumerate([range(3, 5), range(5, 7)]):
        insert_in_turns(shop, tables, keys)
        with logs.shared(index) as log:
            position = read_keys(log, keys.stop - 3)[1]
        positions.append(position._replace(server="another", file="mysql-bin.000123", offset=5))
    insert_in_turns(shop, tables, range(7, 8))

    with logs.shared(0, positions[0]) as first, logs.shared(1, positions[1]) as second:
        assert read_keys(first, 3)[0] == [5, 6, 7]
        assert read_keys(second, 1)[0] == [7]


def test_restored_position_in_transaction_does_not_go_back(shop: Shop) -> None:
    """A checkpoint may store the position before the server has resent the transaction."""
    tables = [shop.new_table()]
    logs = Logs(shop, tables)
    insert_in_turns(shop, tables, range(10, 8010))
    with logs.unshared(0, logs.starts[0].position) as log:
        position = read_keys(log, 1)[1]

    with logs.unshared(0, position) as log:
        assert isinstance(log, PostgresLog) and position.lsn < position.transaction
        log._reach(position.transaction)  # as for a keepalive from within the transaction
        assert log._position.emitted_count == position.emitted_count > 0


@on("mariadb")
def test_table_dropped_during_initial_check_is_skipped(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    tables = [shop.new_table(), shop.new_table()]
    list_tables = mysql_preparation.list_tables

    def list_and_drop(catalog: Any) -> list[tuple[str, str]]:
        names = list_tables(catalog)
        shop.server.query(f"DROP TABLE IF EXISTS {tables[0]}")
        return names

    monkeypatch.setattr(mysql_preparation, "list_tables", list_and_drop)
    server = mysql_server.Server("127.0.0.1", shop.server.port, "flow", shop.server.password)
    patterns = TablePatterns(",".join([f"flow.{table}" for table in tables]))

    start = MySqlDatabase(server, PatternSelection((), patterns=patterns)).prepare(Startup())

    assert [table.name for table in start.tables] == tables[1:]


@pytest.mark.extended(except_for=["mariadb"])
@on("mariadb", "mysql")
def test_pipeline_tolerates_a_table_dropped_before_any_query(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each round drops a new table one query later, until a round has no more queries."""
    server = mysql_server.Server("127.0.0.1", shop.server.port, "flow", shop.server.password)
    execute, queries_left = pymysql.Connection._execute_command, -1  # type: ignore[attr-defined]

    def drop_and_execute(*arguments: Any) -> None:
        nonlocal queries_left
        queries_left -= 1
        if queries_left == -1:
            shop.server.query(f"DROP TABLE {table}")
        execute(*arguments)

    monkeypatch.setattr(pymysql.Connection, "_execute_command", drop_and_execute)
    anchor = shop.new_table()
    for query_count in itertools.count():
        table = shop.new_table()
        selection = PatternSelection((), patterns=TablePatterns(f"flow.{anchor},flow.{table}"))
        database = pipeline_mysql.EvolvingMySql(server, selection)
        start = database.prepare(Startup())
        [described] = [entry for entry in start.tables if entry.name == table]
        position = start.position._replace(schemas=start.position.schemas._replace(tables={}))
        with closing(database.open_log([], position)) as log:
            queries_left = query_count
            log.fetch()  # reads the catalog and checks the tables
            with suppress(TableChangedError):
                database.split_into_chunks(described, None)
        if queries_left >= 0:
            break
    queries_left = -1
    assert query_count > 20


def test_table_dropped_during_initial_check_is_a_transient_error(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    table, find = shop.new_table(), Preparation._find

    def find_and_drop(preparation: Preparation, connection: Any) -> Any:
        catalog = find(preparation, connection)
        shop.server.query(f"DROP TABLE {table}")
        return catalog

    monkeypatch.setattr(Preparation, "_find", find_and_drop)
    with pytest.raises(InputError, match="was dropped while the job was starting"):
        Logs(shop, [table])


@pytest.mark.extended
def test_all_tables_are_published_before_slot_is_created(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PostgreSQL omits the changes that a table had before it was published."""
    tables = [shop.new_table(), shop.new_table()]
    start_lsn, keys = Preparation._start_lsn, [3, 4]

    def insert_first(preparation: Preparation, connection: Any) -> int:
        shop.server.query(f"INSERT INTO {tables[1]} VALUES ({keys.pop(0)}, 0, 0)")
        return start_lsn(preparation, connection)

    monkeypatch.setattr(Preparation, "_start_lsn", insert_first)
    with Logs(shop, tables).shared(1) as log:
        assert read_keys(log, 1)[0][0] == 3
