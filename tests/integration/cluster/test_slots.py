"""Slot termination: cancellation of arbitrary user code, SIGKILL and process cleanup."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S, HOUR_S
from processes import await_condition, children, matching, named, zygotes

from flowyarn.common.job_client import JobClient, VertexProgress
from flowyarn.common.job_status import JobStatus
from flowyarn.datastream import MapFunction, SourceFunction, StreamExecutionEnvironment
from flowyarn.errors import JobCancelledError, JobFailedError

pytestmark = pytest.mark.integration


def sleeps(value: int) -> int:
    time.sleep(HOUR_S)
    return value


def spins(value: int) -> int:
    while True:
        pass


def swallows_exceptions(value: int) -> int:
    while True:
        with contextlib.suppress(Exception):
            time.sleep(0.01)


def swallows_everything(value: int) -> int:
    while True:
        try:
            time.sleep(0.01)
        except:  # noqa: E722 - what users write
            pass


def keeps_the_interpreter(value: int) -> int:
    re.match("(a*)*b", "a" * 40)  # a single C call that holds the GIL for years
    return value


def announcing(function: Callable[[Any], Any], entered: Path) -> Callable[[Any], Any]:
    """Wrap `function` so that each call first creates the file `entered`."""

    def call(value: Any) -> Any:
        entered.touch()
        return function(value)

    return call


class NeverReturns(SourceFunction):
    def __init__(self, entered: Path) -> None:
        self.entered = entered

    def run(self, ctx: Any) -> None:
        ctx.collect(1)
        self.entered.touch()
        time.sleep(HOUR_S)

    def cancel(self) -> None:
        pass


class ClosesSlowly(MapFunction):
    def __init__(self, entered: Path, close_s: float) -> None:
        self.entered, self.close_s = entered, close_s

    def map(self, value: int) -> int:
        self.entered.touch()
        return sleeps(value)

    def close(self) -> None:
        time.sleep(self.close_s)
        self.entered.with_name("closed").touch()


@pytest.fixture
def entered(tmp_path: Path) -> Path:
    """The file that a job creates when its user code runs."""
    return tmp_path / "entered"


def environment(parallelism: int = 2, grace_s: float = 0.5) -> StreamExecutionEnvironment:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    env.configure({"task.cancellation.grace": f"{grace_s * 1000:.0f} ms"})
    return env


def has_started(vertex: VertexProgress) -> bool:
    return vertex.status in ("RUNNING", "FINISHED")


@contextlib.contextmanager
def running(client: JobClient) -> Iterator[JobClient]:
    """Wait until all tasks have started, and cancel the job on exit if it is still running."""
    try:
        await_condition(lambda: all(has_started(vertex) for vertex in client.progress().vertices))
        yield client
    finally:
        client.cancel().result()
        with contextlib.suppress(JobCancelledError, JobFailedError):
            client.get_job_execution_result().result(DEADLINE_S)
        await_condition(lambda: not children())


def cancel(client: JobClient, entered: Path) -> float:
    """Cancel a job once its user code runs, and return the seconds until the job has ended."""
    with running(client):
        await_condition(entered.exists)
        start = time.monotonic()
        client.cancel().result(DEADLINE_S)
        with pytest.raises(JobCancelledError):
            client.get_job_execution_result().result(DEADLINE_S)
        return time.monotonic() - start


@pytest.mark.extended(except_for=["sleeps"])
@pytest.mark.parametrize("function", [sleeps, spins, swallows_exceptions])
def test_cancellation_interrupts_user_code(function: Callable[[int], int], entered: Path) -> None:
    env = environment(grace_s=HOUR_S)
    env.from_collection([1, 2, 3, 4]).map(announcing(function, entered)).print()
    cancel(env.execute_async(), entered)


@pytest.mark.slow(except_for=["swallows_everything"])
@pytest.mark.parametrize("function", [swallows_everything, keeps_the_interpreter])
def test_cancellation_kills_uninterruptible_user_code(
    function: Callable[[int], int], entered: Path
) -> None:
    env = environment()
    env.from_collection([1, 2, 3, 4]).map(announcing(function, entered)).print()
    cancel(env.execute_async(), entered)


def test_cancellation_interrupts_blocked_legacy_source(entered: Path) -> None:
    env = environment(1, grace_s=HOUR_S)
    env.add_source(NeverReturns(entered)).map(lambda n: n).print()
    cancel(env.execute_async(), entered)


@pytest.mark.extended
def test_cancellation_completes_under_backpressure(entered: Path) -> None:
    env = environment(grace_s=HOUR_S)
    numbers = env.from_collection(["x" * 1000] * 50_000).rebalance().map(lambda text: text)
    slowly = announcing(lambda text: time.sleep(0.2) or text, entered)
    numbers.rebalance().map(slowly).filter(lambda _: False).print()
    cancel(env.execute_async(), entered)


@pytest.mark.slow
def test_cancellation_lets_a_slow_close_method_finish_within_the_grace_period(
    entered: Path,
) -> None:
    env = environment(grace_s=HOUR_S)
    env.from_collection([1, 2, 3, 4]).map(ClosesSlowly(entered, 0.6)).print()
    cancel(env.execute_async(), entered)
    assert entered.with_name("closed").exists()


@pytest.mark.slow
def test_cancellation_kills_a_close_method_that_exceeds_the_grace_period(entered: Path) -> None:
    env = environment(grace_s=0.5)
    env.from_collection([1, 2, 3, 4]).map(ClosesSlowly(entered, HOUR_S)).print()
    assert cancel(env.execute_async(), entered) > 0.4


def test_killing_a_slot_process_fails_the_job_with_an_error_giving_the_cause() -> None:
    env = environment()
    env.configure({"heartbeat.timeout": "1 h"})
    env.from_collection([1, 2, 3, 4]).map(sleeps).print()
    with running(env.execute_async()) as client:
        slot = matching(children(), lambda child: child.ppid() in zygotes())[0]
        slot.send_signal(signal.SIGKILL)
        await_condition(lambda: client.get_job_status().result() is not JobStatus.RUNNING)
        with pytest.raises(JobFailedError, match=f"slot process {slot.pid} ended: killed by SIGK"):
            client.get_job_execution_result().result(DEADLINE_S)


def test_slot_exit_code_is_reported() -> None:
    env = environment()
    env.from_collection([1]).map(lambda _: os._exit(3)).print()
    with pytest.raises(JobFailedError, match="exit code 3"):
        env.execute()


def test_user_subprocess_is_terminated_with_slot() -> None:
    env = environment()
    env.from_collection([1]).map(lambda _: subprocess.Popen(["sleep", str(HOUR_S)]).wait()).print()
    with running(env.execute_async()):
        await_condition(lambda: named(children(), "sleep"))
    assert children() == []


@pytest.mark.parametrize("scenario", ["finishes", "is cancelled", "loses its zygote"])
def test_background_user_process_does_not_outlive_slot(tmp_path: Path, scenario: str) -> None:
    class Starts(MapFunction):
        # Blocking in `map` could stop the source before it has sent the other slot's record.
        def open(self, runtime_context: Any) -> None:
            is_first = runtime_context.get_index_of_this_subtask() == 0
            detached = (
                is_first and scenario != "loses its zygote"
            )  # else found only by process group
            process = subprocess.Popen(["sleep", str(HOUR_S)], start_new_session=detached)
            (tmp_path / str(process.pid)).touch()
            if scenario != "finishes":
                time.sleep(HOUR_S)

        def map(self, value: int) -> int:
            return value

    env = environment()
    env.from_collection([1]).rebalance().map(Starts()).print()
    client = env.execute_async()
    await_condition(lambda: len(list(tmp_path.iterdir())) == 2)
    if scenario == "is cancelled":
        client.cancel().result()
    elif scenario == "loses its zygote":
        os.kill(zygotes()[-1], signal.SIGKILL)
    with contextlib.suppress(JobCancelledError, JobFailedError):
        client.get_job_execution_result().result(DEADLINE_S)
    await_condition(lambda: not any(map(runs, tmp_path.iterdir())))


def runs(named_by_pid: Path) -> bool:
    try:
        return psutil.Process(int(named_by_pid.name)).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
