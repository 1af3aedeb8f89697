"""What ends slots: cancellation of whatever user code does, kill -9, memory."""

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
from deadline import DEADLINE_S
from processes import await_condition, children, zygotes

from flowyarn.common.job_client import JobClient, VertexProgress
from flowyarn.common.job_status import JobStatus
from flowyarn.datastream import MapFunction, SourceFunction, StreamExecutionEnvironment
from flowyarn.errors import JobCancelledError, JobFailedError

pytestmark = [pytest.mark.integration, pytest.mark.alone]


def sleeps(value: int) -> int:
    time.sleep(60)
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
    re.match("(a*)*b", "a" * 40)  # one call into C, for years
    return value


class NeverReturns(SourceFunction):
    def run(self, ctx: Any) -> None:
        ctx.collect(1)
        time.sleep(60)

    def cancel(self) -> None:
        pass


class ClosesSlowly(MapFunction):
    def map(self, value: int) -> int:
        time.sleep(60)
        return value

    def close(self) -> None:
        time.sleep(60)


def environment(parallelism: int = 2) -> StreamExecutionEnvironment:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    return env


def has_started(vertex: VertexProgress) -> bool:
    return vertex.status in ("RUNNING", "FINISHED")


@contextlib.contextmanager
def running(client: JobClient) -> Iterator[JobClient]:
    """A job all of whose tasks run; cancelled in the end if it still does."""
    try:
        await_condition(lambda: all(has_started(vertex) for vertex in client.progress().vertices))
        time.sleep(0.2)  # into the user's function: nothing outside tells that
        yield client
    finally:
        client.cancel().result()
        with contextlib.suppress(JobCancelledError, JobFailedError):
            client.get_job_execution_result().result(DEADLINE_S)
        await_condition(lambda: not children())


def cancel_time_s(client: JobClient) -> float:
    with running(client):
        start = time.monotonic()
        client.cancel().result()
        with pytest.raises(JobCancelledError):
            client.get_job_execution_result().result(DEADLINE_S)
        return time.monotonic() - start


@pytest.mark.parametrize(
    "function",
    [sleeps, spins, swallows_exceptions, swallows_everything, keeps_the_interpreter],
)
def test_cancelling_takes_less_than_a_second(function: Callable[[int], int]) -> None:
    env = environment()
    env.from_collection([1, 2, 3, 4]).map(function).print()
    assert cancel_time_s(env.execute_async()) < 1


def test_cancelling_a_blocked_legacy_source() -> None:
    env = environment(1)
    env.add_source(NeverReturns()).map(lambda n: n).print()
    assert cancel_time_s(env.execute_async()) < 1


def test_cancelling_with_full_outputs() -> None:
    env = environment()
    numbers = env.from_collection(["x" * 1000] * 50_000).rebalance().map(lambda text: text)
    numbers.rebalance().map(lambda text: time.sleep(0.2) or text).filter(lambda _: False).print()
    assert cancel_time_s(env.execute_async()) < 1


def test_close_gets_its_grace_and_no_more() -> None:
    env = environment()
    env.from_collection([1, 2, 3, 4]).map(ClosesSlowly()).print()
    assert 0.4 < cancel_time_s(env.execute_async()) < 1.2


def test_a_killed_slot_fails_the_job_at_once_with_a_reason() -> None:
    env = environment()
    env.from_collection([1, 2, 3, 4]).map(sleeps).print()
    with running(env.execute_async()) as client:
        slot = next(c for c in children() if c.ppid() in zygotes())
        start = time.monotonic()
        slot.send_signal(signal.SIGKILL)
        await_condition(lambda: client.get_job_status().result() is not JobStatus.RUNNING)
        assert time.monotonic() - start < 0.2
        with pytest.raises(JobFailedError, match=f"slot process {slot.pid} ended: killed by SIGK"):
            client.get_job_execution_result().result(DEADLINE_S)


def test_a_slot_that_exits_says_with_which_code() -> None:
    env = environment()
    env.from_collection([1]).map(lambda _: os._exit(3)).print()
    with pytest.raises(JobFailedError, match="exit code 3"):
        env.execute()


def test_what_user_code_started_ends_with_the_slot() -> None:
    env = environment()
    env.from_collection([1]).map(lambda _: subprocess.Popen(["sleep", "61"]).wait()).print()
    with running(env.execute_async()):
        await_condition(lambda: any(c.name() == "sleep" for c in children()))
    assert children() == []


@pytest.mark.parametrize("how", ["finishes", "is cancelled", "loses its zygote"])
def test_what_user_code_left_running_does_not_outlive_the_slot(tmp_path: Path, how: str) -> None:
    def starts(detached: bool) -> None:
        detached = detached and how != "loses its zygote"  # then only its group is known
        process = subprocess.Popen(["sleep", "61"], start_new_session=detached)
        (tmp_path / str(process.pid)).touch()
        if how != "finishes":
            time.sleep(60)

    env = environment()
    env.from_collection([True, False]).rebalance().map(starts).print()
    client = env.execute_async()
    await_condition(lambda: len(list(tmp_path.iterdir())) == 2)
    if how == "is cancelled":
        client.cancel().result()
    elif how == "loses its zygote":
        os.kill(zygotes()[-1], signal.SIGKILL)
    with contextlib.suppress(JobCancelledError, JobFailedError):
        client.get_job_execution_result().result(DEADLINE_S)
    await_condition(lambda: not any(map(runs, tmp_path.iterdir())))


def runs(named_by_pid: Path) -> bool:
    try:
        return psutil.Process(int(named_by_pid.name)).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
