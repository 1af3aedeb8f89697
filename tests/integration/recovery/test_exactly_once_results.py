"""Exactly-once results with checkpointing, under function and process failures."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition, forked_by

from flowyarn.common import (
    Configuration,
    Encoder,
    RestartStrategies,
    Types,
    WatermarkStrategy,
)
from flowyarn.datastream import CheckpointingMode, DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSink, RollingPolicy
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.errors import JobCancelledError

pytestmark = pytest.mark.integration

NUMBERS = 1_000


def numbers(env: StreamExecutionEnvironment, see: Callable[[int], int]) -> DataStream:
    """Return a stream of numbers mapped by `see`, long enough to span several checkpoints."""
    env.enable_checkpointing(50)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(20, 50))
    source = NumberSequenceSource(0, NUMBERS - 1)
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
    return stream.map(see, output_type=Types.LONG())


def pause(value: int) -> None:
    """Sleep longer for each number, so that half of the numbers take more than `DEADLINE_S`."""
    time.sleep(0.01 + value % (NUMBERS // 2) / 1_000)


def to_files(stream: DataStream, out: str) -> None:
    sink = FileSink.for_row_format(out, Encoder.simple_string_encoder())
    policy = RollingPolicy.default_rolling_policy(1_000, 100, 100)
    stream.sink_to(sink.with_rolling_policy(policy).build())


def written(directory: Path) -> list[int]:
    """Return the sorted numbers in the output files, asserting that no hidden file remains."""
    files = [path for path in directory.rglob("*") if path.is_file()]
    assert files and not [path for path in files if path.name.startswith(".")]
    return sorted(int(line) for path in files for line in path.read_text().split())


@pytest.mark.extended(except_for=["files-1"])
@pytest.mark.slow
@pytest.mark.parametrize("parallelism", [1, 2])
@pytest.mark.parametrize("sink", ["files", "text", "client"])
def test_results_are_exactly_once_after_function_failures(
    sink: str, parallelism: int, tmp_path: Path
) -> None:
    def fails_twice(value: int) -> int:
        time.sleep(0.0005)
        tried = tmp_path / f"tried {value}"
        if value in (NUMBERS // 4, NUMBERS - 1) and not tried.exists():
            tried.touch()
            raise ValueError("not yet")
        return value

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    stream = numbers(env, fails_twice)
    if sink == "client":
        with stream.execute_and_collect() as records:
            assert sorted(records) == list(range(NUMBERS))
        return
    if sink == "files":
        to_files(stream, str(tmp_path / "out" / "parts"))
    else:
        stream.write_as_text(str(tmp_path / "out" / "text"))
    env.execute()
    assert written(tmp_path / "out") == list(range(NUMBERS))


@pytest.mark.slow
def test_results_are_exactly_once_after_processes_are_killed(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster = start_cluster(task_managers=2, slots=2)
    out, go = tmp_path / "out", tmp_path / "go"

    def slow(value: int) -> int:
        if not go.exists():
            pause(value)
        return value

    env = cluster.environment()
    to_files(numbers(env, slow), str(out))
    client = env.execute_async("once")

    def restarts() -> int:
        details = client._rest.get(f"/jobs/{client.get_job_id()}")
        states = {vertex["status"] for vertex in details["vertices"]}
        return int(details["restarts"]) if states <= {"RUNNING"} else -1

    def shown() -> int:
        return len([path for path in out.rglob("part-*") if path.is_file()])

    await_condition(lambda: restarts() == 0 and shown())
    [coordinators] = forked_by(cluster.job_manager)
    coordinators.send_signal(signal.SIGKILL)
    await_condition(lambda: restarts() == 1)
    busy = next(process for process in cluster.processes[1:] if forked_by(process))
    os.kill(forked_by(busy)[0].pid, signal.SIGKILL)
    await_condition(lambda: restarts() == 2)
    go.touch()
    client.get_job_execution_result().result(DEADLINE_S)
    assert written(out) == list(range(NUMBERS))


@pytest.mark.extended
def test_slot_loss_does_not_affect_other_jobs(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster = start_cluster(task_managers=1, slots=4)
    go = tmp_path / "go"
    clients = {}
    for name in ("unlucky", "lucky"):
        seen_by = tmp_path / f"{name}.pid"

        def slow(value: int, seen_by: Path = seen_by) -> int:
            if not go.exists():
                seen_by.write_text(str(os.getpid()))
                pause(value)
            return value

        env = cluster.environment()
        to_files(numbers(env, slow), str(tmp_path / name))
        clients[name] = env.execute_async(name)

    def job(name: str) -> Any:
        return clients[name]._rest.get(f"/jobs/{clients[name].get_job_id()}")

    def checkpoints(name: str) -> int:
        client = clients[name]
        statistics = client._rest.get(f"/jobs/{client.get_job_id()}/checkpoints")
        return int(statistics["counts"]["completed"])

    await_condition(lambda: all(checkpoints(name) for name in clients))
    pid = ""
    while not pid:  # the file is briefly empty while it is rewritten
        pid = (tmp_path / "unlucky.pid").read_text()
    os.kill(int(pid), signal.SIGKILL)
    await_condition(lambda: job("unlucky")["restarts"] == 1)
    go.touch()
    for name, client in clients.items():
        client.get_job_execution_result().result(DEADLINE_S)
        assert written(tmp_path / name) == list(range(NUMBERS))
    assert job("lucky")["restarts"] == 0


@pytest.mark.slow
def test_at_least_once_mode_loses_no_records(tmp_path: Path) -> None:
    def fails_once(value: int) -> int:
        time.sleep(0.0005)
        tried = tmp_path / "tried"
        if value == NUMBERS // 2 and not tried.exists():
            tried.touch()
            raise ValueError("not yet")
        return value

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    stream = numbers(env, fails_once)
    env.get_checkpoint_config().set_checkpointing_mode(CheckpointingMode.AT_LEAST_ONCE)
    to_files(
        stream.rebalance().map(lambda value: value, output_type=Types.LONG()), f"{tmp_path}/out"
    )
    env.execute()
    assert (tmp_path / "tried").exists()
    assert set(written(tmp_path / "out")) == set(range(NUMBERS))


def test_savepoint_preserves_in_progress_file_of_canceled_job(tmp_path: Path) -> None:
    """Cancellation deletes the hidden in-progress file unless a savepoint references it."""
    go, out = tmp_path / "go", tmp_path / "out"

    def slowly(value: int) -> int:
        if not go.exists():
            pause(value)
        return value

    def start(savepoint: str = "") -> Any:
        configuration = Configuration()
        if savepoint:
            configuration.set_string("execution.state-recovery.path", savepoint)
        env = StreamExecutionEnvironment.get_execution_environment(configuration)
        env.set_parallelism(1)
        numbers(env, slowly).write_as_text(str(out))
        return env.execute_async()

    def hidden() -> list[Path]:
        return list(tmp_path.glob(".out.inprogress.*"))

    for takes_savepoint in (False, True):
        job, savepoint = start(), ""
        await_condition(lambda: any(path.stat().st_size for path in hidden()))
        if takes_savepoint:
            savepoint = job.trigger_savepoint(str(tmp_path / "savepoints")).result()
        job.cancel().result()
        with pytest.raises(JobCancelledError):
            job.get_job_execution_result().result()
        assert bool(hidden()) == takes_savepoint
    go.touch()
    start(savepoint).get_job_execution_result().result()
    assert sorted(map(int, out.read_text().split())) == list(range(NUMBERS))
