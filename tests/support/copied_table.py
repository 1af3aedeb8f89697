"""A CDC job that replicates a changing database table, and checks of its output."""

from __future__ import annotations

import contextlib
import random
import signal
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil
from changing_table import COLUMNS, ChangingTable
from processes import await_condition, forked_by
from standalone import StandaloneCluster

from flowyarn.common import Encoder, JobStatus, Row, Types
from flowyarn.datastream.connectors.file_system import FileSink, RollingPolicy
from flowyarn.table import StreamTableEnvironment

JOB_SETTINGS = {
    "execution.checkpointing.interval": "200 ms",
    "restart-strategy.type": "fixed-delay",
    "restart-strategy.fixed-delay.attempts": "100",
    "restart-strategy.fixed-delay.delay": "100 ms",
}

#: The pause between polls. Each poll opens a connection, which is costly for both client and
#: server.
PAUSE_S = 0.1


class Copy:
    """A CDC job that writes a copy and sums to tables, and a self-join to files.

    The tables are written at least once and the files exactly once. The files contain the join's
    full changelog, from which the current rows are reconstructed.
    """

    def __init__(
        self, cluster: StandaloneCluster, table: ChangingTable, directory: Path, parallelism: int
    ) -> None:
        self.table = table
        self._directory = directory / "joined"
        server = table.server
        key = "varchar(40)" if table.string_keys else "bigint"
        columns = "g int, a bigint, b numeric(20, 4), s varchar(60)"
        self._copy = server.new_table(f"id {key} PRIMARY KEY, {columns}")
        self._sums = server.new_table("g int PRIMARY KEY, n bigint, a bigint, b numeric(38, 4)")
        env = cluster.environment(parallelism)
        env.configure(JOB_SETTINGS)
        tables = StreamTableEnvironment.create(env)
        self._declare(tables)
        statements = tables.create_statement_set()
        statements.add_insert_sql(f"INSERT INTO copied SELECT {COLUMNS} FROM changing")
        statements.add_insert_sql(
            "INSERT INTO sums SELECT g, COUNT(*), SUM(a), SUM(b) FROM changing GROUP BY g"
        )
        statements.attach_as_datastream()
        joined = tables.sql_query(
            "SELECT x.id, x.a + y.a FROM followed x JOIN followed y ON x.id = y.id"
        )
        sink = FileSink.for_row_format(str(self._directory), Encoder.simple_string_encoder())
        sink.with_rolling_policy(RollingPolicy.on_checkpoint_rolling_policy())
        changes = tables.to_changelog_stream(joined).map(as_line, output_type=Types.STRING())
        changes.sink_to(sink.build())
        self.client = env.execute_async("changes")

    def _declare(self, tables: StreamTableEnvironment) -> None:
        server, key = self.table.server, "STRING" if self.table.string_keys else "BIGINT"
        login = f"'username' = 'flow', 'password' = '{server.password}'"
        columns = f"id {key}, g INT, a BIGINT, b DECIMAL(20, 4), s STRING"
        for name in ("changing", "followed"):  # each table has its own source
            connector = "'connector' = 'mysql-cdc'"
            if server.kind == "postgresql":
                connector = f"""'connector' = 'postgres-cdc', 'schema-name' = 'public',
                    'slot.name' = '{self.table.name}_{name}',
                    'debezium.slot.drop.on.stop' = 'true'"""
            tables.execute_sql(f"""
                CREATE TABLE {name} ({columns}, PRIMARY KEY (id) NOT ENFORCED) WITH (
                    {connector}, 'hostname' = '127.0.0.1',
                    'port' = '{server.port}', {login}, 'database-name' = 'flow',
                    'table-name' = '{self.table.name}',
                    'scan.incremental.snapshot.chunk.size' = '{self.table.rows // 15}',
                    'scan.snapshot.fetch.size' = '50')""")
        written = f"""'connector' = 'jdbc', 'url' = '{server.url}', {login},
            'sink.buffer-flush.interval' = '100 ms'"""
        tables.execute_sql(f"""CREATE TABLE copied ({columns}, PRIMARY KEY (id) NOT ENFORCED)
            WITH ({written}, 'table-name' = '{self._copy}')""")
        tables.execute_sql(f"""CREATE TABLE sums (
                g INT, n BIGINT, a BIGINT, b DECIMAL(38, 4), PRIMARY KEY (g) NOT ENFORCED)
            WITH ({written}, 'table-name' = '{self._sums}')""")

    def wait_for(self, condition: Callable[[], Any]) -> None:
        """Wait until `condition` is true, and raise the job's error if the job fails."""

        def holds() -> Any:
            if self.client.get_job_status().result() is JobStatus.FAILED:
                self.client.get_job_execution_result().result()
            time.sleep(PAUSE_S)
            return condition()

        try:
            await_condition(holds)
        except AssertionError as error:
            raise AssertionError(
                self.differences(self.table.stop()) or "the copy caught up too late"
            ) from error

    def end(self) -> None:
        """Cancel the job unless it failed, and wait until its replication slots are dropped."""
        if self.client.get_job_status().result() is not JobStatus.FAILED:
            self.client.cancel().result()
        server = self.table.server
        if server.kind == "postgresql":
            slots = f"SELECT 1 FROM pg_replication_slots WHERE slot_name LIKE '{self.table.name}%'"
            await_condition(lambda: not server.query(slots))

    def copied(self) -> list[tuple[Any, ...]]:
        return self.table.server.query(f"SELECT {COLUMNS} FROM {self._copy}")

    def joined(self) -> dict[str, int]:
        """Return the net count of each row in the join's changelog."""
        rows: Counter[str] = Counter()
        for path in self._directory.glob("**/[!.]*"):
            for line in path.read_text().splitlines() if path.is_file() else ():
                rows[line[1:]] += 1 if line[0] == "+" else -1
        return {row: count for row, count in rows.items() if count}

    def differences(self, rows: list[tuple[Any, ...]]) -> str:
        """Describe how the output differs from what the table's `rows` imply, or return ""."""
        copied = self.copied()
        if set(copied) != set(rows):
            missing, more = set(rows) - set(copied), set(copied) - set(rows)
            return f"the copy has {len(missing)} missing and {len(more)} unexpected rows"
        sums = f"SELECT g, COUNT(*), SUM(a), SUM(b) FROM {self.table.name} GROUP BY g"
        query = self.table.server.query
        if set(query(sums)) != set(query(f"SELECT g, n, a, b FROM {self._sums}")):
            return "the sums are wrong"
        joined = self.joined()
        wrong = {f"{row[0]}|{2 * row[2]}": 1 for row in rows}.items() ^ joined.items()
        return f"{len(wrong)} rows of the join are wrong" if wrong else ""


def as_line(row: Row) -> str:
    return f"{row.get_row_kind().short_string[0]}{row[0]}|{row[1]}"


def kill_a_slot(cluster: StandaloneCluster, rng: random.Random) -> None:
    while True:
        # After a kill, the job's other slots are replaced, so the chosen slot may have exited.
        with contextlib.suppress(psutil.NoSuchProcess):
            if slots := forked_by(cluster.task_manager):
                rng.choice(slots).send_signal(signal.SIGKILL)
            return


def copy_while_slots_die(
    cluster: StandaloneCluster,
    table: ChangingTable,
    directory: Path,
    parallelism: int,
    kills: int,
    rng: random.Random,
) -> None:
    """Replicate a table while killing slots, and assert that the output converges."""
    copy = Copy(cluster, table, directory, parallelism)
    try:
        # The first slot is killed during the snapshot phase, the others while the change log is
        # read.
        rows = rng.randrange(table.rows)
        copy.wait_for(lambda: len(copy.copied()) > rows)
        for _ in range(kills):
            kill_a_slot(cluster, rng)
            target = table.transactions + rng.randrange(100)
            copy.wait_for(lambda target=target: table.transactions > target)
        expected = table.stop()
        copy.wait_for(lambda: not copy.differences(expected))
    finally:
        table.stop()
        copy.end()
