"""The zygote that a program caches between its embedded jobs."""

from __future__ import annotations

import importlib
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S
from processes import zygotes

from flowyarn.datastream import StreamExecutionEnvironment

pytestmark = pytest.mark.integration


def run(function: Callable[[int], Any]) -> Any:
    """Run `function` in a slot and return its result."""
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    with env.from_collection([1]).map(function).execute_and_collect() as results:
        (result,) = results
    return result


def has_ended(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE  # init has not reaped it yet
    except psutil.NoSuchProcess:
        return True


def ends(pid: int) -> bool:
    deadline = time.monotonic() + DEADLINE_S
    while not has_ended(pid) and time.monotonic() < deadline:
        time.sleep(0.002)
    return has_ended(pid)


def test_consecutive_jobs_reuse_the_cached_fork_server() -> None:
    first = run(lambda _: os.getppid())
    (zygote,) = zygotes()
    assert [run(lambda _: os.getppid()) for _ in range(3)] == [zygote] * 3
    assert first not in {child.pid for child in psutil.Process().children()}
    assert zygotes() == [zygote]


@pytest.mark.slow
def test_concurrent_jobs_use_separate_fork_servers(tmp_path: Path) -> None:
    results: list[int] = []

    def meet(_: int) -> int:
        (tmp_path / str(os.getpid())).touch()
        while len(list(tmp_path.iterdir())) < 2:
            time.sleep(0.005)
        return os.getppid()

    def work() -> None:
        results.append(run(meet))

    threads = [threading.Thread(target=work) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(DEADLINE_S)
    assert len(set(results)) == 2
    # Either zygote may be cached, or both. A new one changes its pid when it is cached.
    cached = zygotes()
    assert run(lambda _: os.getppid()) in cached


def test_later_job_sees_changed_modules_environment_variables_and_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def see(_: int) -> Any:
        import flow_changing

        return flow_changing.VALUE, os.environ.get("FLOW_TEST"), os.getcwd(), time.tzname[0]

    monkeypatch.syspath_prepend(tmp_path)
    for value, zone in ("one", "UTC"), ("two and more", "XYZ"):
        directory = tmp_path / value
        directory.mkdir()
        (tmp_path / "flow_changing.py").write_text(f"VALUE = {value!r}")
        importlib.invalidate_caches()
        monkeypatch.setenv("FLOW_TEST", value)
        monkeypatch.setenv("TZ", zone)
        monkeypatch.chdir(directory)
        assert run(see) == (value, value, str(directory), zone)


@pytest.mark.slow
def test_cached_fork_server_is_replaced_when_umask_changes() -> None:
    run(lambda _: None)
    (zygote,) = zygotes()
    before = os.umask(0o027)
    try:
        assert run(lambda _: os.umask(0)) == 0o027
    finally:
        os.umask(before)
    assert zygote not in zygotes() and has_ended(zygote)


PROGRAM = """
    import os, signal, sys, time
    from flowyarn.datastream import StreamExecutionEnvironment
    from flowyarn_engine.taskmanager.process import zygote_client

    def run():
        env = StreamExecutionEnvironment.get_execution_environment()
        env.set_parallelism(2)
        with env.from_collection([1]).map(lambda n: n).execute_and_collect() as results:
            assert list(results) == [1]
        (pid,) = (client.pid for client in zygote_client.clients if client.alive)
        return pid

    pid = run()
    child = 0
    if "forks" in sys.argv:
        child = os.fork()
        if child == 0:
            other = run()
            os.write(1, f"{pid} {os.getpid()} {other}\\n".encode())
            time.sleep(3600)
    else:
        print(pid, flush=True)
    if "ends" not in sys.argv:
        time.sleep(3600)
"""


@pytest.mark.extended(except_for=["ends"])
@pytest.mark.slow
@pytest.mark.parametrize("ending", ["ends", "is killed", "is killed and has forked"])
def test_cached_fork_server_exits_when_the_main_program_ends(ending: str) -> None:
    command = [sys.executable, "-c", textwrap.dedent(PROGRAM), *ending.split()]
    command[-1:] = ["forks"] if "forked" in ending else command[-1:]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as program:
        assert program.stdout is not None
        zygote, *of_child = map(int, program.stdout.readline().split())
        if ending == "ends":
            assert program.wait(DEADLINE_S) == 0
            assert has_ended(zygote)
            return
        assert not has_ended(zygote)
        program.kill()
        program.wait(DEADLINE_S)
        assert ends(zygote)
        if of_child:  # the forked child survives and has its own zygote
            child, other = of_child
            assert other != zygote and not has_ended(other)
            os.kill(child, signal.SIGKILL)
            assert ends(other)
