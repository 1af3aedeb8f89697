"""Recovery, upgrades and tools for jobs with ML_PREDICT."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Any

import example_models
import pytest
from deadline import DEADLINE_S
from example_models import model_ddl, numbers_ddl
from openai_server import KEY, OpenAiServer
from processes import await_condition, forked_by
from standalone import StandaloneCluster

from flowyarn.client.connect import connect
from flowyarn.errors import JobFailedError
from flowyarn.table import StreamTableEnvironment, TableResult

pytestmark = [pytest.mark.integration, pytest.mark.extended]

PREDICT = "ML_PREDICT(TABLE t, MODEL m, DESCRIPTOR(s))"
PROVIDERS = pytest.mark.parametrize("provider", ["python", "openai"])


def get(cluster: StandaloneCluster, path: str) -> Any:
    return connect(cluster.client_options).get(path)


def flow(*arguments: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "flowyarn.cli.main", *arguments]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S)


def ddl(provider: str, server: OpenAiServer, **options: Any) -> str:
    """Return a model that appends `/0` to its input."""
    if provider == "openai":
        return server.ddl(**options)
    return model_ddl("x STRING", "y STRING", **{"formula": 'inputs.x + "/0"', **options})


def start(cluster: StandaloneCluster, directory: Path, *statements: str) -> TableResult:
    """Start an unbounded job that writes each prediction with a running count of predictions."""
    t_env = StreamTableEnvironment.create(cluster.environment(1))
    t_env.add_python_file(example_models.__file__)
    for statement in (
        "SET 'execution.checkpointing.interval' = '200 ms'",
        f"SET 'execution.checkpointing.dir' = '{directory}/checkpoints'",
        numbers_ddl(10**8, rate=50),
        "CREATE TABLE sink (n BIGINT, y STRING, total BIGINT) WITH "
        f"('connector' = 'filesystem', 'path' = '{directory}/out', 'format' = 'parquet')",
        *statements,
    ):
        t_env.execute_sql(statement)
    query = f"SELECT n, y, COUNT(y) OVER (ORDER BY ts) FROM {PREDICT}"
    return t_env.execute_sql(f"INSERT INTO sink {query}")


def await_restore(cluster: StandaloneCluster, job_id: str) -> None:
    """Wait until the restored tasks run. The sink commits its restored files before that."""

    def is_running() -> bool:
        return get(cluster, f"/jobs/{job_id}/checkpoints")["counts"]["restored"] > 0 and all(
            vertex["status"] == "RUNNING" for vertex in get(cluster, f"/jobs/{job_id}")["vertices"]
        )

    await_condition(is_running, pause_s=0.1)


@cache  # polling must not starve the model server, which runs in this process
def rows_of(path: Path) -> list[tuple[Any, ...]]:
    from pyarrow import parquet

    return [tuple(row.values()) for row in parquet.read_table(path).to_pylist()]


def committed(directory: Path) -> list[tuple[Any, ...]]:
    return sorted(row for path in directory.glob("out/part-*") for row in rows_of(path))


@PROVIDERS
def test_output_is_exact_across_a_killed_slot_and_a_new_model_version(
    provider: str, shared_cluster: StandaloneCluster, server: OpenAiServer, tmp_path: Path
) -> None:
    def await_commits(count: int) -> None:
        target = len(committed(tmp_path)) + count
        await_condition(lambda: len(committed(tmp_path)) >= target, pause_s=0.1)

    # The retries leave requests pending at checkpoints.
    attempts: Counter[str] = Counter()
    server.status = lambda text: attempts.update([text]) or (429 if attempts[text] == 1 else 200)
    job = start(shared_cluster, tmp_path, ddl(provider, server)).get_job_client()
    await_commits(10)
    slots = forked_by(shared_cluster.task_manager)
    assert slots
    for slot in slots:
        slot.kill()
    await_restore(shared_cluster, str(job.get_job_id()))
    await_commits(20)
    savepoint = job.stop_with_savepoint(False, str(tmp_path / "savepoints")).result()

    restore = f"SET 'execution.state-recovery.path' = '{savepoint}'"
    job = start(
        shared_cluster, tmp_path, restore, ddl(provider, server, model="v2")
    ).get_job_client()
    await_restore(shared_cluster, str(job.get_job_id()))
    await_commits(20)
    job.stop_with_savepoint(False, str(tmp_path / "savepoints")).result()
    rows_of.cache_clear()
    output = committed(tmp_path)
    assert output == [(n, f"{n}/0", n + 1) for n in range(len(output))]
    assert provider == "python" or server.requests[-1]["model"] == "v2"


@pytest.mark.parametrize(
    ("provider", "options"),
    [("python", {"formula": "1 / 0"}), ("python", {"log": "/"}), ("openai", {})],
    ids=["predict", "open", "openai"],
)
def test_failed_job_leaves_no_key_in_logs_captures_or_rest_responses(
    provider: str,
    options: dict[str, str],
    shared_cluster: StandaloneCluster,
    server: OpenAiServer,
    tmp_path: Path,
) -> None:
    server.status = lambda text: 401
    model = ddl(provider, server, api_key=KEY, **options)
    result = start(shared_cluster, tmp_path, "SET 'restart-strategy.type' = 'none'", model)
    with pytest.raises(JobFailedError):
        result.wait()
    job_id = result.get_job_client().get_job_id()
    for route in ("", "/plan", "/config", "/exceptions"):
        assert KEY not in str(get(shared_cluster, f"/jobs/{job_id}{route}"))
    assert KEY not in shared_cluster.output() + shared_cluster.output("job_manager")
    if provider == "python":
        debug = ["debug", str(job_id), "-m", f"localhost:{shared_cluster.rest_port}"]
        flow(*debug, "--output", tmp_path / "call")
        assert KEY.encode() not in (tmp_path / "call").read_bytes()
        replay = flow(*debug, stdin="up\np list(self.options)\nq\n")
        assert "'api-key'" in replay.stdout, replay.stderr


@pytest.mark.parametrize("flags", [[], ["--allow", "127.0.0.1"]])
def test_rehearsal_sends_requests_only_to_an_allowed_host(
    flags: list[str], server: OpenAiServer, tmp_path: Path
) -> None:
    (tmp_path / "job.sql").write_text(
        f"{server.ddl(error_handling_strategy='IGNORE')}; CREATE VIEW t (s) AS VALUES ('a');"
        "CREATE TABLE sink (y STRING) WITH ('connector' = 'print');"
        f"INSERT INTO sink SELECT y FROM {PREDICT};"
    )
    result = flow("rehearse", *flags, "--against", tmp_path / "job.sql", tmp_path / "job.sql")
    assert (result.returncode == 0) == bool(server.requests) == bool(flags), result
    assert flags or "model `m` would connect to 127.0.0.1" in result.stderr
