"""Tests of a job that checkpoints to remote storage. See also checkpoint_cases."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest
from checkpoint_cases import Place
from commands import flow
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.common import RestartStrategies, Types
from flowyarn.common.configuration import Configuration
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.errors import JobFailedError

NUMBERS = 50_000


class Count(KeyedProcessFunction):
    """A counter that fails once when the file `fail` appears, and runs slowly until then."""

    def __init__(self, directory: Path) -> None:
        self.fail_marker, self.failed = directory / "fail", directory / "failed"
        self.fast = False

    def open(self, runtime_context: Any) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, value: int, ctx: Any) -> Any:
        if not self.fast:
            time.sleep(0.001)
            self.fast = self.failed.exists()
            if self.fail_marker.exists() and not self.fast:
                self.failed.touch()
                raise ValueError("once")
        self.count.update((self.count.value() or 0) + 1)
        yield f"{value} {self.count.value()}"


def has_checkpoint(place: Place, job: str) -> bool:
    names = [name for name in place.files.names(job) if name.startswith("chk-")]
    return any("_metadata" in place.files.names(f"{job}/{name}") for name in names)


@pytest.mark.extended(except_for=["rocksdb"])
@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
def test_job_recovers_from_checkpoint(place: Place, tmp_path: Path, backend: str) -> None:
    checkpoints, out = place.path("jobs"), tmp_path / "out"
    options = Configuration()
    options.set_string("execution.checkpointing.dir", checkpoints)
    options.set_string("execution.checkpointing.data-inline-threshold", "0")
    options.set_string("state.backend.type", backend)
    options.set_boolean("execution.checkpointing.incremental", backend == "rocksdb")
    env = StreamExecutionEnvironment.get_execution_environment(options)
    env.set_parallelism(1)
    env.enable_checkpointing(100)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(1, 10))
    numbers = env.generate_sequence(0, NUMBERS - 1)
    numbers.key_by(lambda _: 0).process(Count(tmp_path)).write_as_text(str(out))
    client = env.execute_async("counts")
    job = f"{checkpoints}/{client.get_job_id()}"
    await_condition(lambda: has_checkpoint(place, job))
    (tmp_path / "fail").touch()
    client.get_job_execution_result().result(DEADLINE_S)
    [restart] = client.progress().last_restarts
    assert restart.checkpoint_id
    assert out.read_text().splitlines() == [f"{n} {n + 1}" for n in range(NUMBERS)]
    await_condition(lambda: place.files.names(checkpoints) == [])


@pytest.mark.extended
def test_failed_job_can_be_debugged_from_checkpoint(place: Place, tmp_path: Path) -> None:
    checkpoints = place.path("jobs")
    options = Configuration()
    options.set_string("execution.checkpointing.dir", checkpoints)
    options.set_string("execution.checkpointing.data-inline-threshold", "0")
    env = StreamExecutionEnvironment.get_execution_environment(options)
    env.set_parallelism(1)
    env.enable_checkpointing(100)
    env.set_restart_strategy(RestartStrategies.no_restart())
    numbers = env.generate_sequence(0, NUMBERS - 1)
    numbers.key_by(lambda _: 0).process(Count(tmp_path)).uid("counts").print()
    client = env.execute_async("counts")
    job = f"{checkpoints}/{client.get_job_id()}"
    await_condition(lambda: has_checkpoint(place, job))
    (tmp_path / "fail").touch()
    with pytest.raises(JobFailedError, match="once"):
        client.get_job_execution_result().result(DEADLINE_S)
    await_condition(lambda: place.files.exists(f"{job}/failed-calls/job.zip"))
    output = flow("debug", job, "--operator", "counts", "--record", 7)
    assert f"state from {job}/chk-" in output and "result    ['7 " in output
