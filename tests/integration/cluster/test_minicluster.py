"""Jobs on the embedded cluster: in process, and with slots as real processes."""

from __future__ import annotations

import itertools
import logging
import os
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S, HOUR_S
from processes import await_condition, children
from run_directory import scratch_directory

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import JobCancelledError, JobFailedError
from flowyarn_engine.entrypoint.minicluster import MiniCluster

pytestmark = pytest.mark.integration

LINES = ["to be or not to be", "that is the question", "whether tis nobler"] * 7


@pytest.fixture(scope="module", autouse=True)
def zygote() -> None:
    """Start the zygote, which a program caches along with its socket after the first job."""
    environment(2).from_collection([1]).execute_and_collect().close()


@pytest.fixture(autouse=True)
def nothing_left_behind(
    zygote: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    """No process, thread, descriptor or temporary directory outlives a job."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    me = psutil.Process()
    # Long-lived descriptors of asyncio and the zygote are already open at this point.
    descriptors = me.num_fds()
    # These belong to earlier tests of the same pytest worker.
    earlier_threads, earlier_children = set(threading.enumerate()), set(children())
    yield
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        new_threads = set(threading.enumerate()) - earlier_threads
        threads = [thread.name for thread in new_threads if thread.name.startswith("flowyarn")]
        left = [*(set(children()) - earlier_children), *threads, *tmp_path.glob("flowyarn-*")]
        if not left and me.num_fds() <= descriptors:
            return
        time.sleep(0.01)
    assert not left
    assert me.num_fds() <= descriptors


def environment(parallelism: int) -> StreamExecutionEnvironment:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    return env


def word_count(parallelism: int) -> None:
    env = environment(parallelism)
    (
        env.from_collection(LINES)
        .flat_map(lambda line: [(word, 1) for word in line.split()])
        .key_by(lambda pair: pair[0])
        .reduce(lambda a, b: (a[0], a[1] + b[1]))
        .print()
    )
    env.execute("word count")


def records(output: str) -> list[str]:
    """Return the printed records, sorted and without the subtask prefix."""
    return sorted(line.split("> ", 1)[-1] for line in output.splitlines())


def run_program(text: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", textwrap.dedent(text), *arguments],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )


def is_alive(process: psutil.Process) -> bool:
    """Return whether the process is running. An unreaped zombie does not count."""
    try:
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_word_count_is_the_same_at_any_parallelism(capsys: pytest.CaptureFixture[str]) -> None:
    outputs = []
    for parallelism in (1, 2, 4):
        word_count(parallelism)
        outputs.append(records(capsys.readouterr().out))
    assert "('be', 14)" in outputs[0]
    assert outputs[0] == outputs[1] == outputs[2]


@pytest.mark.parametrize("parallelism", [1, 2])
def test_log_messages_of_user_functions_reach_handlers_of_the_main_program(
    parallelism: int, caplog: pytest.LogCaptureFixture
) -> None:
    def note(number: int) -> int:
        logging.getLogger("flow_shop").info("seen %d", number)
        logging.getLogger("flow_shop").debug("not shown")
        logging.getLogger("flow_other").info("not shown")
        return number

    env = environment(parallelism)
    env.from_collection([7, 8]).map(note).filter(lambda _: False).print()
    with caplog.at_level(logging.INFO, "flow_shop"):
        env.execute()
    assert sorted(caplog.record_tuples) == [
        ("flow_shop", logging.INFO, f"seen {n}") for n in (7, 8)
    ]


def test_job_at_parallelism_1_runs_on_main_thread(
    capsys: pytest.CaptureFixture[str],
) -> None:
    env = environment(1)
    env.from_collection([1]).map(lambda _: (os.getpid(), threading.current_thread().name)).print()
    env.execute()
    assert capsys.readouterr().out.strip() == str((os.getpid(), "MainThread"))


def test_slots_run_in_separate_processes(capsys: pytest.CaptureFixture[str]) -> None:
    env = environment(2)
    env.from_collection([1, 2, 3, 4]).rebalance().map(lambda _: os.getpid()).print()
    env.execute()
    pids = set(records(capsys.readouterr().out))
    assert len(pids) == 2
    assert str(os.getpid()) not in pids


@pytest.mark.parametrize("parallelism", [1, 2])
def test_user_error_includes_user_traceback(parallelism: int) -> None:
    def divide(number: int) -> float:
        return 1 / number

    env = environment(parallelism)
    env.from_collection([1, 2, 0]).map(divide).print()
    with pytest.raises(JobFailedError) as failed:
        env.execute("division")
    error = failed.value
    assert "ZeroDivisionError" in error.message
    assert error.task is not None and "Map" in error.task
    assert error.cause_traceback is not None
    assert "return 1 / number" in error.cause_traceback
    assert "flowyarn_engine" not in error.cause_traceback


@pytest.mark.parametrize("parallelism", [1, 2])
def test_function_output_reaches_stdout_and_stderr(
    parallelism: int, capsys: pytest.CaptureFixture[str]
) -> None:
    def speak(number: int) -> int:
        print("out", number)
        print("err", number, file=sys.stderr)
        return number

    env = environment(parallelism)
    env.from_collection(list(range(20))).map(speak).filter(lambda _: False).print()
    env.execute()
    captured = capsys.readouterr()
    assert sorted(captured.out.split()) == sorted(" ".join(f"out {n}" for n in range(20)).split())
    assert captured.err.count("err") == 20


def test_execute_and_collect_returns_records_to_the_main_program() -> None:
    env = environment(2)
    stream = env.from_collection(list(range(1000))).map(lambda n: n * n)
    with stream.execute_and_collect("squares") as squares:
        assert sorted(squares) == [n * n for n in range(1000)]


@pytest.mark.parametrize("parallelism", [1, 2])
def test_async_job_can_be_canceled(parallelism: int) -> None:
    env = environment(parallelism)
    env.from_collection([1, 2, 3]).map(lambda n: time.sleep(HOUR_S) or n).print()
    client = env.execute_async("sleeper")
    await_condition(lambda: client.get_job_status().result() is JobStatus.RUNNING)
    assert client.progress().status is JobStatus.RUNNING
    client.cancel().result()
    with pytest.raises(JobCancelledError):
        client.get_job_execution_result().result(DEADLINE_S)
    assert client.get_job_status().result() is JobStatus.CANCELED


@pytest.mark.extended
def test_main_module_functions_classes_and_closures_are_shipped() -> None:
    program = """
        import sys
        from flowyarn.datastream import MapFunction, StreamExecutionEnvironment

        FACTOR = 10

        class Times(MapFunction):
            def __init__(self, factor):
                self.factor = factor
            def map(self, value):
                return value * self.factor * FACTOR

        def plus(amount):
            return lambda value: value + amount

        env = StreamExecutionEnvironment.get_execution_environment()
        env.set_parallelism(int(sys.argv[1]))
        env.from_collection([1, 2]).map(Times(2)).map(plus(3)).print()
        env.execute()
    """
    for parallelism in ("1", "2"):
        done = run_program(program, parallelism)
        assert done.returncode == 0, done.stderr
        assert records(done.stdout) == ["23", "43"]
        assert done.stderr == ""


@pytest.mark.extended(except_for=["1"])
@pytest.mark.parametrize("parallelism", ["1", "2"])
def test_ctrl_c_stops_job_and_leaves_no_threads(parallelism: str) -> None:
    program = """
        import sys, time, threading, os, signal
        from flowyarn.datastream import StreamExecutionEnvironment
        env = StreamExecutionEnvironment.get_execution_environment()
        env.set_parallelism(int(sys.argv[1]))
        program = os.getpid()
        def interrupt(n):
            os.kill(program, signal.SIGINT)
            time.sleep(3600)
        env.from_collection([1]).map(interrupt).print()
        try:
            env.execute()
        except KeyboardInterrupt:
            print("interrupted")
            print([t.name for t in threading.enumerate() if t.name.startswith("flowyarn")])
    """
    done = run_program(program, parallelism)
    assert done.stdout.splitlines()[-2:] == ["interrupted", "[]"], done.stderr


def test_ctrl_c_before_slot_starts_stops_job(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(self: MiniCluster) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(MiniCluster, "run_here", interrupted)
    env = environment(1)
    env.from_collection([1]).print()
    with pytest.raises(KeyboardInterrupt):
        env.execute()


@pytest.mark.extended
def test_child_processes_exit_when_program_is_killed() -> None:
    program = """
        import time
        from flowyarn.datastream import StreamExecutionEnvironment
        env = StreamExecutionEnvironment.get_execution_environment()
        env.set_parallelism(2)
        env.from_collection([1, 2]).map(lambda n: print("runs") or time.sleep(3600)).print()
        env.execute()
    """
    directory = scratch_directory()
    environ = {**os.environ, "TMPDIR": str(directory)}
    with subprocess.Popen(
        [sys.executable, "-c", textwrap.dedent(program)],
        stdout=subprocess.PIPE,
        text=True,
        env=environ,
    ) as process:
        assert process.stdout is not None and "runs" in process.stdout.readline()
        program_process = psutil.Process(process.pid)
        # A zygote and two slots.
        await_condition(lambda: len(program_process.children(recursive=True)) >= 3)
        family = program_process.children(recursive=True)
        process.kill()
    await_condition(lambda: not any(map(is_alive, family)))
    await_condition(lambda: not any(directory.iterdir()))
    directory.rmdir()


def test_job_runs_from_non_main_thread() -> None:
    results: list[Any] = []

    def work() -> None:
        env = environment(1)
        with env.from_collection([1, 2, 3]).map(lambda n: n + 1).execute_and_collect() as records:
            results.extend(records)

    thread = threading.Thread(target=work)
    thread.start()
    thread.join(DEADLINE_S)
    assert results == [2, 3, 4]


def test_job_client_works_after_job_finishes() -> None:
    env = environment(1)
    env.from_collection([1, 2, 3]).map(lambda n: n).filter(lambda _: False).print()
    client = env.execute_async()
    first = client.get_job_execution_result().result(DEADLINE_S)
    second_result = client.get_job_execution_result()
    assert second_result.result(DEADLINE_S).get_net_runtime() == first.get_net_runtime()
    assert second_result.done()
    assert client.get_job_status().result() is JobStatus.FINISHED
    assert client.progress().vertices[0].status == "FINISHED"
    client.cancel().result()


@pytest.mark.parametrize("count", [0, 1])
def test_closing_the_result_iterator_early_stops_the_job(count: int) -> None:
    env = environment(2)
    with env.from_sequence(0, 10**12).execute_and_collect() as numbers:
        assert len(list(itertools.islice(numbers, count))) == count
