"""Unplanned termination: a killed `flow run`, and a suspended TaskManager that resumes."""

from __future__ import annotations

import re
import shlex
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.common import Row, Types
from flowyarn.datastream.connectors.jdbc import (
    JdbcConnectionOptions,
    JdbcExecutionOptions,
    JdbcSink,
)

pytestmark = [pytest.mark.integration, pytest.mark.slow]

NUMBERS, KEYS = 2_000, 10
PROGRAM = f"""
import os, time
from flowyarn.common import Encoder
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import BucketAssigner, FileSink

env = StreamExecutionEnvironment.get_execution_environment()
release = os.path.abspath("release")
numbers = env.generate_sequence(1, {NUMBERS})
numbers = numbers.map(lambda n: time.sleep(0 if os.path.exists(release) else 0.05) or str(n))
sink = FileSink.for_row_format("out", Encoder.simple_string_encoder())
sink = sink.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())
numbers.sink_to(sink.build())
env.execute()
"""


def test_killing_flow_run_prints_a_command_that_resumes_the_job_from_its_checkpoint(
    tmp_path: Path,
) -> None:
    (tmp_path / "job.py").write_text(PROGRAM)
    flow = [sys.executable, "-m", "flowyarn.cli.main"]
    options = {"interval": "50 ms", "dir": str(tmp_path / "checkpoints")}
    command = [*flow, "run", "-t", "local"]
    for key, value in options.items():
        command += ["-D", f"execution.checkpointing.{key}={value}"]
    command.append("job.py")
    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as run:
        await_condition(lambda: list(tmp_path.glob("checkpoints/*/chk-*/_metadata")))
        run.kill()
        stderr = run.communicate(timeout=DEADLINE_S)[
            1
        ]  # the program prints the command, then exits
    (tmp_path / "release").touch()
    [line] = re.findall(r"^    flow (run -s .*)$", stderr, re.MULTILINE)
    subprocess.run([*flow, *shlex.split(line)], cwd=tmp_path, check=True, timeout=DEADLINE_S)
    committed = [int(n) for file in (tmp_path / "out").iterdir() for n in file.read_text().split()]
    assert sorted(committed) == [*range(1, NUMBERS + 1)]


@pytest.mark.extended
def test_task_manager_that_wakes_from_suspension_does_not_overwrite_newer_jdbc_rows(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    """The job finishes on another TaskManager while the first TaskManager is suspended."""
    release = tmp_path / "release"

    def slowly(value: int) -> tuple[int, int]:
        if not release.exists():
            time.sleep(0.05)
        return value % KEYS, 1

    heartbeats = "heartbeat.interval: 200 ms\nheartbeat.timeout: 2 s"
    cluster = start_cluster(task_managers=1, slots=1, options=heartbeats)
    path = tmp_path / "totals.db"
    with closing(sqlite3.connect(path)) as database:
        database.execute("PRAGMA journal_mode=WAL")
        database.execute("CREATE TABLE totals (k BIGINT PRIMARY KEY, n BIGINT)")
        env = cluster.environment(1)
        env.enable_checkpointing(100)
        kind = Types.ROW([Types.LONG(), Types.LONG()])
        options = JdbcConnectionOptions.JdbcConnectionOptionsBuilder()
        sink = JdbcSink.sink(
            "INSERT INTO totals VALUES (?, ?) ON CONFLICT (k) DO UPDATE SET n = excluded.n",
            kind,
            options.with_url(f"jdbc:sqlite:{path}").build(),
            JdbcExecutionOptions.builder().with_batch_interval_ms(100).build(),
        )
        pairs = env.generate_sequence(0, NUMBERS - 1).map(slowly)
        totals = pairs.key_by(lambda pair: pair[0]).reduce(lambda a, b: (a[0], a[1] + b[1]))
        totals.map(lambda pair: Row(*pair), output_type=kind).add_sink(sink)
        result = env.execute_async("totals").get_job_execution_result()

        def rows() -> list[tuple[int, int]]:
            return database.execute("SELECT k, n FROM totals ORDER BY k").fetchall()

        await_condition(lambda: len(rows()) == KEYS)
        manager = psutil.Process(cluster.task_manager.pid)
        zygote, *slots = cluster.family()
        asleep = [manager, zygote, *slots]
        for process in asleep:
            process.suspend()
        release.touch()
        cluster.start_task_manager()
        result.result(DEADLINE_S)
        expected = [(key, NUMBERS // KEYS) for key in range(KEYS)]
        assert rows() == expected
        for process in asleep[::-1]:
            process.send_signal(signal.SIGCONT)
        assert not psutil.wait_procs(slots, DEADLINE_S)[1], "the stale slot processes must exit"
        assert rows() == expected
