"""Restart strategies: recovery from killed processes and from exceptions in user functions."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition, forked_by

from flowyarn.common import RestartStrategies, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.functions import CheckpointedFunction, MapFunction
from flowyarn.datastream.state import ListStateDescriptor
from flowyarn.errors import JobFailedError

pytestmark = pytest.mark.integration


def lines_of(directory: Path) -> list[int]:
    """Return the job's sorted output, and check that no hidden files remain."""
    assert sorted(os.listdir(directory)) == ["1", "2"]
    return sorted(int(line) for path in directory.iterdir() for line in path.read_text().split())


@pytest.mark.extended
def test_job_recovers_when_a_coordinator_process_a_slot_or_a_task_manager_is_killed(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster = start_cluster(task_managers=2, slots=2)
    go, out = tmp_path / "go", tmp_path / "out"

    def wait_for_go(value: int) -> int:
        while not go.exists():
            time.sleep(0.01)
        return value

    env = cluster.environment()
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(3, 50))
    numbers = env.from_collection(list(range(100))).rebalance().map(wait_for_go)
    numbers.write_as_text(str(out))
    client = env.execute_async("survivor")
    managers = {process.pid: process for process in cluster.processes[1:]}

    def job() -> Any:
        return client._rest.get(f"/jobs/{client.get_job_id()}")

    def runs_again(restarts: int) -> bool:
        details = job()
        states = {vertex["status"] for vertex in details["vertices"]}
        return details["restarts"] == restarts and states <= {"RUNNING", "FINISHED"}

    await_condition(lambda: runs_again(0) and forked_by(cluster.job_manager))
    [coordinators] = forked_by(cluster.job_manager)
    coordinators.send_signal(signal.SIGKILL)
    await_condition(lambda: runs_again(1))

    busy = next(manager for manager in managers.values() if forked_by(manager))
    forked_by(busy)[0].send_signal(signal.SIGKILL)
    await_condition(lambda: runs_again(2))

    busy = next(manager for manager in managers.values() if forked_by(manager))
    busy.kill()
    busy.wait(DEADLINE_S)
    await_condition(lambda: runs_again(3))

    go.touch()
    client.get_job_execution_result().result(DEADLINE_S)
    assert lines_of(out) == list(range(100))
    [metric] = client._rest.get(f"/jobs/{client.get_job_id()}/metrics?get=numRestarts")
    assert float(metric["value"]) == 3
    causes = [restart.cause.partition(":")[0] for restart in client.progress().last_restarts]
    assert causes == ["CoordinatorError", "SlotLost", "TaskManagerLost"]


class Tally(MapFunction, CheckpointedFunction):
    """Counts and sums its input. Runs slowly until the file `go` exists."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.fast = False

    def open(self, runtime_context: Any) -> None:
        self.name = str(runtime_context.get_index_of_this_subtask())

    def initialize_state(self, context: Any) -> None:
        descriptor = ListStateDescriptor("tally", Types.PICKLED_BYTE_ARRAY())
        self.state = context.get_operator_state_store().get_list_state(descriptor)
        [(self.count, self.sum)] = list(self.state.get()) or [(0, 0)]

    def snapshot_state(self, context: Any) -> None:
        self.state.update([(self.count, self.sum)])

    def map(self, value: int) -> int:
        if not self.fast:
            time.sleep(0.01)
            self.fast = (self.directory / "go").exists()
        self.count, self.sum = self.count + 1, self.sum + value
        return value

    def close(self) -> None:
        (self.directory / self.name).write_text(f"{self.count} {self.sum}")


@pytest.mark.extended
def test_only_failed_pipeline_region_restarts(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster = start_cluster(task_managers=1, slots=3)
    env = cluster.environment()
    env.set_parallelism(3)
    env.enable_checkpointing(100)
    numbers = env.from_source(
        NumberSequenceSource(0, 29_999), WatermarkStrategy.no_watermarks(), "numbers", Types.LONG()
    )
    numbers.map(Tally(tmp_path)).filter(lambda _: False).print()
    client = env.execute_async("lines")
    path = f"/jobs/{client.get_job_id()}"
    slots = cluster.processes[1]

    def completed() -> int:
        count: int = client._rest.get(f"{path}/checkpoints")["counts"]["completed"]
        return count

    await_condition(lambda: completed() > 1)
    before = {process.pid for process in forked_by(slots)}
    os.kill(min(before), signal.SIGKILL)
    await_condition(lambda: client._rest.get(path)["restarts"] == 1)
    then = completed()
    await_condition(lambda: completed() > then)  # all subtasks are running again
    assert len(before & {process.pid for process in forked_by(slots)}) == 2
    (tmp_path / "go").touch()
    client.get_job_execution_result().result(DEADLINE_S)
    tallies = [tuple(map(int, (tmp_path / str(n)).read_text().split())) for n in range(3)]
    assert [sum(column) for column in zip(*tallies, strict=True)] == [30_000, 30_000 * 29_999 // 2]


@pytest.mark.slow(except_for=["1"])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_embedded_job_restarts_up_to_attempt_limit(parallelism: int, tmp_path: Path) -> None:
    tries = tmp_path / "tries"

    def fails_twice(value: int) -> int:
        if value == 5:
            with tries.open("a") as file:
                file.write("x")
            if tries.stat().st_size <= 2:
                raise ValueError("not yet")
        return value

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(2, 10))
    stream = env.from_collection(list(range(10))).rebalance().map(fails_twice)
    stream.write_as_text(str(tmp_path / "out"))
    env.execute()
    paths = [tmp_path / "out"] if parallelism == 1 else list((tmp_path / "out").iterdir())
    assert sorted(int(n) for path in paths for n in path.read_text().split()) == list(range(10))

    tries.unlink()
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(1, 10))
    env.from_collection([5]).map(fails_twice).print()
    with pytest.raises(JobFailedError, match="not yet"):
        env.execute()


def test_job_fails_when_failure_rate_is_exceeded(tmp_path: Path) -> None:
    tries = tmp_path / "tries"

    def fails(value: int) -> int:
        with tries.open("a") as file:
            file.write("x")
        raise ValueError("never")

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_restart_strategy(RestartStrategies.failure_rate_restart(2, 60_000, 10))
    env.from_collection([5]).map(fails).print()
    with pytest.raises(JobFailedError, match="never"):
        env.execute()
    assert tries.read_text() == "xxx"


def test_restart_does_not_overwrite_existing_output_file(tmp_path: Path) -> None:
    (tmp_path / "out").write_text("old")
    env = StreamExecutionEnvironment.get_execution_environment()
    env.enable_checkpointing(1000)
    env.from_collection(["new"]).write_as_text(str(tmp_path / "out"))
    with pytest.raises(JobFailedError, match="out already exists and is not overwritten"):
        env.execute()
    assert (tmp_path / "out").read_text() == "old"


PROGRAM = """
import os
from flowyarn.datastream import StreamExecutionEnvironment

def fails_once(value):
    if not os.path.exists("tried"):
        open("tried", "w").close()
        raise ValueError("not yet")
    return value

env = StreamExecutionEnvironment.get_execution_environment()
env.from_collection([1]).map(fails_once).name("Once").print()
env.execute()
"""


@pytest.mark.extended
def test_flow_run_reports_restart_cause(tmp_path: Path) -> None:
    (tmp_path / "job.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "flowyarn.cli.main", "run", "-t", "local"]
    command += ["-D", "restart-strategy.type=fixed-delay", "job.py"]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    assert done.returncode == 0, done
    [line] = [line for line in done.stderr.splitlines() if "restarted" in line]
    assert line.startswith(
        "restarted from the beginning (1st time): ValueError: not yet in Source: "
    )


@pytest.mark.extended
def test_program_run_with_python_reports_restart_cause(tmp_path: Path) -> None:
    once = "env.set_restart_strategy(RestartStrategies.fixed_delay_restart(1, 10))\nenv.execute()"
    program = "from flowyarn.common import RestartStrategies" + PROGRAM
    command = [sys.executable, "-c", program.replace("env.execute()", once)]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    assert (done.returncode, done.stdout) == (0, "1\n"), done
    line, *traceback = done.stderr.splitlines()
    assert line.startswith("restarted from the beginning (1st time): ValueError: not yet in ")
    assert traceback[-1] == "ValueError: not yet"


ALWAYS_FAILS = """\
import time
from flowyarn.common import RestartStrategies, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import CheckpointedFunction, MapFunction

class Fails(MapFunction, CheckpointedFunction):
    def map(self, value):
        time.sleep(0.01)
        return value

    def initialize_state(self, context):
        pass

    def snapshot_state(self, context):
        raise ValueError("no state today")

env = StreamExecutionEnvironment.get_execution_environment()
env.enable_checkpointing(20)
env.set_restart_strategy(RestartStrategies.fixed_delay_restart(1, 0))
env.from_collection(list(range(10_000))).map(Fails()).print()
env.execute()
"""


@pytest.mark.extended
def test_exception_in_the_snapshot_state_method_is_printed_each_time_it_fails_the_job(
    tmp_path: Path,
) -> None:
    """As in Flink, the task fails regardless of `tolerable-failed-checkpoints`."""
    (tmp_path / "job.py").write_text(ALWAYS_FAILS)
    (tmp_path / "flowyarn").mkdir()  # a checkout that Python mistakes for a package
    command = [sys.executable, "job.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S)
    cause = done.stderr.partition("restarted from the beginning (1st time): ")[2]
    assert cause.startswith("ValueError: no state today in"), done.stderr
    assert "(job.py, line 15)" in cause.splitlines()[0]
    assert cause.count('raise ValueError("no state today")') == 2, (
        "expected one traceback for the restart and one for the final failure"
    )
