"""`--resnapshot` on real databases, with Iceberg and Delta tables that other libraries read."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from database_server import DatabaseServer
from deltalake import DeltaTable
from iceberg import catalog_in, place_of
from iceberg_rows import snapshot_rows
from processes import await_condition
from pyarrow import parquet

from flowyarn.common import Configuration, JobClient, JobStatus
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import ConfigurationError, FlowyarnError, JobFailedError
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.udf import udf

pytestmark = [
    pytest.mark.integration,
    pytest.mark.external,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

COLUMNS = "(id INT, item STRING, PRIMARY KEY (id) NOT ENFORCED)"
RESNAPSHOT = {"execution.resnapshot": "true"}
CHECKPOINTS = {"execution.checkpointing.interval": "200 ms"}
FAST_RESTARTS = {
    "restart-strategy.type": "fixed-delay",
    "restart-strategy.fixed-delay.attempts": "10",
    "restart-strategy.fixed-delay.delay": "10 ms",
}
SNAPSHOT_ONLY = "'scan.startup.mode' = 'snapshot'"
Rows = list[tuple[Any, ...]]


class Mirror:
    """A database table with 18 rows, and the jobs that mirror it into a lake table."""

    def __init__(self, server: DatabaseServer, kind: str, directory: Path) -> None:
        self.server, self.kind, self.directory = server, kind, directory
        self.table = server.new_table("id int PRIMARY KEY, item varchar(20)")
        if server.kind == "postgresql":
            server.query(f"ALTER TABLE {self.table} REPLICA IDENTITY FULL")
        self.change("INSERT INTO {} VALUES " + ", ".join([f"({n}, 'old')" for n in range(18)]))
        self._place = place_of(kind, directory)
        self._jobs: list[JobClient] = []

    def change(self, *statements: str) -> None:
        for statement in statements:
            self.server.query(statement.format(self.table))

    def session(
        self, settings: dict[str, str], source: str = "", sink: str = ""
    ) -> StreamTableEnvironment:
        """Declare the tables `changes` and `mirror`, with further options for each."""
        configuration = Configuration({"parallelism.default": "1", **settings})
        tables = StreamTableEnvironment.create(
            StreamExecutionEnvironment.get_execution_environment(configuration)
        )
        connector = "'connector' = 'mysql-cdc'"
        if self.server.kind == "postgresql":
            connector = f"""'connector' = 'postgres-cdc', 'schema-name' = 'public',
                'slot.name' = '{self.table}'"""
        tables.execute_sql(f"""CREATE TABLE changes {COLUMNS} WITH ({connector},
            'hostname' = '127.0.0.1', 'port' = '{self.server.port}', 'username' = 'flow',
            'password' = '{self.server.password}', 'database-name' = 'flow',
            'table-name' = '{self.table}', 'scan.incremental.snapshot.chunk.size' = '2'
            {source and ","} {source})""")
        tables.execute_sql(f"""CREATE TABLE mirror {COLUMNS}
            WITH ({self._place}, 'upsert-enabled' = 'true' {sink and ","} {sink})""")
        return tables

    def start(self, settings: dict[str, str], source: str = "", sink: str = "") -> JobClient:
        """Start a job, which fails once whenever it finds the file `fail`."""
        flag = self.directory / "fail"

        def fail_once(item: str) -> str:
            with suppress(FileNotFoundError):
                flag.unlink()
                raise OSError("injected failure")
            return item

        tables = self.session(settings, source, sink)
        function = udf(fail_once, result_type=DataTypes.STRING())
        tables.create_temporary_function("fail_once", function)
        result = tables.execute_sql("INSERT INTO mirror SELECT id, fail_once(item) FROM changes")
        job = result.get_job_client()
        assert job is not None
        self._jobs.append(job)
        return job

    def copy(self, settings: dict[str, str], sink: str = "") -> None:
        """Run a job that only takes a snapshot."""
        self.start(settings, SNAPSHOT_ONLY, sink).get_job_execution_result().result()

    def source_rows(self) -> Rows:
        return sorted(self.server.query(f"SELECT id, item FROM {self.table}"))

    def history(self) -> list[Rows]:
        """Return the distinct non-initial contents that the lake table has had, oldest first."""
        if self.kind == "delta":
            path = self.directory / "orders"
            numbers = range(1, len(list(path.glob("_delta_log/*.json"))))
            versions = [delta_rows(DeltaTable(path, number)) for number in numbers]
        else:
            table = catalog_in(self.directory).load().load_table("sales.orders")
            snapshots = sorted(table.snapshots(), key=lambda item: item.sequence_number or 0)
            versions = [snapshot_rows(table, snapshot) for snapshot in snapshots]
        states = [sorted([(row["id"], row["item"]) for row in rows]) for rows in versions]
        return [rows for n, rows in enumerate(states) if not n or rows != states[n - 1]]

    def await_equal(self, job: JobClient) -> None:
        """Wait until the lake table equals the database table."""
        expected = self.source_rows()

        def is_equal() -> bool:
            if job.get_job_status().result() is JobStatus.FAILED:
                job.get_job_execution_result().result()
            return self.history()[-1:] == [expected]

        await_condition(is_equal, pause_s=0.1)

    def close(self) -> None:
        for job in self._jobs:
            with suppress(FlowyarnError):
                job.cancel().result()
            with suppress(FlowyarnError):
                job.get_job_execution_result().result()
        if self.server.kind == "postgresql":
            slot = f"FROM pg_replication_slots WHERE slot_name = '{self.table}'"
            await_condition(lambda: not self.server.query(f"SELECT 1 {slot} AND active"))
            self.server.query(f"SELECT pg_drop_replication_slot(slot_name) {slot}")


def delta_rows(table: DeltaTable) -> list[dict[str, Any]]:
    return [
        row for path in table.file_uris() for row in parquet.ParquetFile(path).read().to_pylist()
    ]


@pytest.fixture
def mirror(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Mirror]:
    server, kind = request.param.split("-")
    mirror = Mirror(request.getfixturevalue(server), kind, tmp_path)
    yield mirror
    mirror.close()


def mirrors(*names: object) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("mirror", names, indirect=True)


@pytest.mark.extended(except_for=["postgresql-iceberg"])
@mirrors("postgresql-iceberg", "mariadb-delta")
def test_resnapshot_after_truncate_removes_deleted_rows_and_continues(mirror: Mirror) -> None:
    job = mirror.start(CHECKPOINTS)
    mirror.await_equal(job)
    mirror.change("TRUNCATE {}", "INSERT INTO {} VALUES (3, 'new'), (20, 'new')")
    with pytest.raises(JobFailedError, match="--resnapshot"):
        job.get_job_execution_result().result()
    earlier = mirror.history()
    job = mirror.start({**CHECKPOINTS, **RESNAPSHOT})
    mirror.await_equal(job)
    mirror.change("DELETE FROM {} WHERE id = 3")
    mirror.await_equal(job)
    assert mirror.history() == [*earlier, [(3, "new"), (20, "new")], [(20, "new")]]


@pytest.mark.extended
@mirrors("postgresql-iceberg", "postgresql-delta")
def test_new_snapshot_into_table_with_rows_requires_resnapshot_or_option(mirror: Mirror) -> None:
    mirror.copy({})
    old_rows = mirror.source_rows()
    mirror.change("DELETE FROM {}", "INSERT INTO {} VALUES (20, 'new')")
    with pytest.raises(JobFailedError, match="(?s)is not empty.*--resnapshot"):
        mirror.copy(CHECKPOINTS)
    mirror.copy({}, "'keep-existing-rows' = 'true'")
    mirror.copy(RESNAPSHOT)
    mirror.change("DELETE FROM {}")
    mirror.copy({**CHECKPOINTS, **RESNAPSHOT})
    assert mirror.history() == [old_rows, [*old_rows, (20, "new")], [(20, "new")], []]


@pytest.mark.extended
@mirrors("postgresql-iceberg", pytest.param("postgresql-delta", marks=pytest.mark.extended))
def test_resnapshot_survives_failure_savepoint_and_rescaling(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each checkpoint lets the job read only two chunks, so savepoints control its progress."""
    mirror.copy({})
    old_rows = mirror.source_rows()
    monkeypatch.setattr("flowyarn.connectors.cdc.source.CHUNKS_FIRST", 2)
    monkeypatch.setattr("flowyarn.connectors.cdc.source.CHUNKS_FACTOR", 0)
    mirror.change("DELETE FROM {} WHERE id = 11", "UPDATE {} SET item = 'new'")
    savepoints = str(mirror.directory / "savepoints")
    settings = {"execution.checkpointing.interval": "1 min"}

    def has_new_files() -> bool:
        with suppress(FlowyarnError):  # the job may still be starting
            job.trigger_savepoint(savepoints).result()
        return any(mirror.directory.glob(f"**/{job.get_job_id()}-*/*/*.parquet"))

    job = mirror.start({**settings, **RESNAPSHOT})
    await_condition(has_new_files)
    partial = job.stop_with_savepoint(False, savepoints).result()
    job.get_job_execution_result().result()
    assert mirror.history() == [old_rows]
    monkeypatch.setattr("flowyarn.connectors.cdc.source.CHUNKS_FIRST", 64)

    mirror.change("DELETE FROM {} WHERE id = 0", "UPDATE {} SET item = 'newer' WHERE id IN (1, 9)")
    (mirror.directory / "fail").touch()
    restore = {**settings, "execution.state-recovery.path": partial}
    job = mirror.start({**restore, **CHECKPOINTS, **FAST_RESTARTS, "parallelism.default": "2"})
    mirror.await_equal(job)
    new_rows = mirror.source_rows()
    assert mirror.history() == [old_rows, new_rows]
    assert not (mirror.directory / "fail").exists()
    mirror.change("DELETE FROM {} WHERE id = 5")
    mirror.await_equal(job)
    assert mirror.history() == [old_rows, new_rows, mirror.source_rows()]


@mirrors("postgresql-iceberg")
def test_resnapshot_is_rejected_if_it_cannot_produce_a_complete_table(mirror: Mirror) -> None:
    insert = "INSERT INTO mirror SELECT * FROM changes"
    values = "SELECT * FROM (VALUES (1, 'tea'))"
    restore = {**RESNAPSHOT, "execution.state-recovery.path": str(mirror.directory)}
    for tables, statement, message in [
        (mirror.session(restore), insert, "cannot be combined with -s"),
        (mirror.session(RESNAPSHOT), f"INSERT INTO mirror {values}", "requires a CDC source"),
        (
            mirror.session(RESNAPSHOT, "'scan.startup.mode' = 'latest-offset'"),
            insert,
            "no snapshot",
        ),
        (mirror.session(RESNAPSHOT, sink="'keep-existing-rows' = 'true'"), insert, "other sources"),
        (mirror.session(RESNAPSHOT), f"{insert} UNION ALL {values}", "not a CDC source"),
        (
            mirror.session(RESNAPSHOT),
            f"EXECUTE STATEMENT SET BEGIN {insert}; INSERT INTO mirror {values}; END",
            "several sinks",
        ),
    ]:
        with pytest.raises(ConfigurationError, match=message):
            tables.execute_sql(statement)
