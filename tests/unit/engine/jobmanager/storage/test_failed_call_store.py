"""Tests that the JobManager stores recent failed calls and counts each dead letter once."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from flowyarn.config import options
from flowyarn_engine.graph.job_graph_pb2 import JobGraph, JobVertex, OperatorDescriptor
from flowyarn_engine.jobmanager.storage.failed_call_store import (
    CALLS_MAX,
    JOBS_MAX,
    FailedCalls,
    archive_of,
)
from flowyarn_engine.rpc.control_pb2 import FailedCall


@pytest.fixture
def run_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("FLOW_RUN_DIR", str(tmp_path / "run"))
    return tmp_path / "run" / "failed-calls"


def job(number: int = 0, parallelism: int = 2) -> JobGraph:
    vertex = JobVertex(operators=[OperatorDescriptor(id="f" * 32)], parallelism=parallelism)
    return JobGraph(job_id=f"{number:032x}", name="a", blobs=["b"], vertices=[vertex])


def count(number: int, subtask: int) -> FailedCall:
    """Return a subtask's report of the number of its dead-letter records."""
    return FailedCall(dead_letter=True, operator_id="f" * 32, subtask_index=subtask, number=number)


def test_only_the_latest_failed_function_calls_of_the_latest_jobs_are_retained(
    run_directory: Path,
) -> None:
    calls = FailedCalls({"b": b"blob"}.get)
    for number in range(CALLS_MAX + 5):
        calls.add(job(), FailedCall(text=str(number)))
    contents = [path.read_text() for path in (run_directory / job().job_id / "calls").iterdir()]
    assert sorted(map(int, contents)) == list(range(5, CALLS_MAX + 5))
    for number in range(1, JOBS_MAX + 3):
        calls.add(job(number), FailedCall(text="x"))
    assert len(list(run_directory.iterdir())) == JOBS_MAX
    assert not (run_directory / job().job_id).exists()
    assert archive_of(job().job_id) is None and archive_of(job(3).job_id) is not None


@pytest.mark.parametrize("key", ["task.dead-letter.dir", "task.failed-records.dir"])
def test_dead_letter_count_sums_the_last_reports_of_current_subtasks(
    run_directory: Path, tmp_path: Path, key: str
) -> None:
    def graph(parallelism: int) -> JobGraph:
        graph = job(parallelism=parallelism)
        graph.configuration[key] = str(tmp_path / "records")
        graph.configuration[options.CHECKPOINT_PERMISSIONS.key] = "700"
        return graph

    calls = FailedCalls({"b": b"blob"}.get)
    assert (
        calls.add(graph(3), count(0, 0)) == 0 and not run_directory.joinpath(job().job_id).exists()
    )
    assert [calls.add(graph(3), count(2, subtask)) for subtask in range(3)] == [2, 4, 6]
    assert calls.add(graph(3), count(1, 0)) == 5, "a restart has retracted one record"
    assert calls.add(graph(2), count(3, 0)) == 5, "subtask 0 took over the records of subtask 2"
    asyncio.run(calls.close(60))
