"""Tests that the profiler attributes the samples of a slot's threads to functions and tasks."""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from deadline import DEADLINE_S
from processes import await_condition
from time_limits import TimeLimit

from flowyarn.records import batch
from flowyarn_engine.operators.current_task import current, task_of
from flowyarn_engine.operators.operator import TaskInfo
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics import profiler
from flowyarn_engine.taskmanager.diagnostics.code_owner import owner_of
from flowyarn_engine.taskmanager.diagnostics.profiler import Profile

TASK = TaskInfo("job", "name", "vertex", "Map", 1, 2, 128, 0, "attempt")


@contextmanager
def working(function: Callable[[threading.Event, threading.Event], None]) -> Iterator[None]:
    """Run `function` on a thread of `TASK` for the duration of the context.

    The function must set the first event on entry and return when the second event is set.
    """
    there, leave = threading.Event(), threading.Event()

    def run() -> None:
        current.task = TASK
        function(there, leave)

    thread = threading.Thread(target=run)
    thread.start()
    assert there.wait(DEADLINE_S)
    try:
        yield
    finally:
        leave.set()
        thread.join()


def wait_here(there: threading.Event, leave: threading.Event) -> None:
    there.set()
    leave.wait()


def stacks_of(profile: Profile) -> list[tuple[pb.Stack, list[pb.CodeLine]]]:
    """Return the stacks reported for `TASK`, each with its code lines."""
    answer = profile.to_message("7")
    assert answer.request_id == "7"
    return [
        (stack, [answer.lines[index] for index in stack.lines])
        for stack in answer.stacks
        if stack.vertex_id == TASK.vertex_id
    ]


def test_waiting_function_is_reported_with_line_and_subtask() -> None:
    with working(wait_here):
        profile = Profile()
        for _ in range(3):
            profile.prepare()
            profile.sample()
    [(stack, lines)] = stacks_of(profile)
    assert stack.subtask_index == 1
    assert stack.wall_ms > stack.cpu_ms
    first_line = wait_here.__code__.co_firstlineno
    user_lines = [(line.function, line.file, line.line) for line in lines if line.owner == pb.USER]
    assert ("wait_here", "test_profiler.py", first_line + 2) in user_lines
    assert (lines[-1].function, lines[-1].file) == ("Condition.wait", "threading.py")
    assert lines[-1].owner == pb.LIBRARY


def test_busy_function_is_reported_with_cpu_time(time_limit: TimeLimit) -> None:
    def compute(there: threading.Event, leave: threading.Event) -> None:
        there.set()
        while not leave.is_set():
            sum(range(100))

    answers = []
    with working(compute):
        done = threading.Event()

        def answered(message: pb.FromSlot) -> None:
            answers.append(message.profiled)
            done.set()

        usual_s = sys.getswitchinterval()
        started_s = time.perf_counter()
        profiler.begin(pb.Profile(request_id="7", duration_ms=300), answered)
        assert done.wait(DEADLINE_S)
        elapsed_ms = (time.perf_counter() - started_s) * 1000
    assert sys.getswitchinterval() == usual_s
    [answer] = answers
    task_stacks = [stack for stack in answer.stacks if stack.vertex_id == TASK.vertex_id]
    wall_ms = sum(stack.wall_ms for stack in task_stacks)
    cpu_ms = sum(stack.cpu_ms for stack in task_stacks)
    assert 0 < cpu_ms <= wall_ms <= elapsed_ms
    time_limit.record("deviation from the requested duration", abs(wall_ms - 300) / 1000, 0.15)
    time_limit.record("time reported as waiting", (wall_ms - cpu_ms) / 1000, wall_ms / 2000)


def test_idle_threads_without_task_are_omitted() -> None:
    leave = threading.Event()
    thread = threading.Thread(target=leave.wait, name="idle")
    thread.start()

    def is_omitted() -> bool:
        profile = Profile()
        profile.prepare()
        profile.sample()
        return "idle" not in {stack.thread for stack in profile.to_message("").stacks}

    try:
        await_condition(is_omitted)  # the thread uses CPU until it reaches its wait
    finally:
        leave.set()
        thread.join()


def test_thread_does_not_inherit_the_task_of_a_terminated_thread_with_the_same_id() -> None:
    with working(wait_here):
        [thread_id] = [ident for ident in sys._current_frames() if task_of(ident) is TASK]
    assert task_of(thread_id) is None


def test_profiler_limits_the_depth_and_number_of_recorded_stacks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(profiler, "CALLS_MAX", 5)
    monkeypatch.setattr(profiler, "STACKS_MAX", 0)

    def deeper(there: threading.Event, leave: threading.Event, calls: int = 50) -> None:
        deeper(there, leave, calls - 1) if calls else wait_here(there, leave)

    with working(deeper):
        profile = Profile()
        profile.sample()
    [(_, lines)] = stacks_of(profile)
    assert len(lines) == 1
    monkeypatch.setattr(profiler, "STACKS_MAX", 10)
    with working(deeper):
        profile = Profile()
        profile.sample()
    [(_, lines)] = stacks_of(profile)
    assert [line.function for line in lines[1:]] == ["deeper"] * 4


def test_source_files_are_classified_as_user_library_or_flowyarn_code() -> None:
    assert owner_of(__file__) == pb.USER
    assert owner_of(json.__file__) == pb.LIBRARY
    assert owner_of(pytest.__file__) == pb.LIBRARY
    assert owner_of("<frozen importlib._bootstrap>") == pb.LIBRARY
    assert owner_of("/opt/conda/lib/python3.11/contextlib.py") == pb.LIBRARY
    assert owner_of(batch.__file__) == pb.FLOWYARN
    assert owner_of(profiler.__file__) == pb.FLOWYARN
