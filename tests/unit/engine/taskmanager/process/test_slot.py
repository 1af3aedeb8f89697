"""Tests for how a slot assigns tasks to threads, and that the threads block independently."""

from __future__ import annotations

import gc
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.datastream import MapFunction
from flowyarn.datastream.operator_specs import MapSpec, OperatorBlob
from flowyarn.system import cloudpickle_io
from flowyarn.system.clock import SystemClock
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.process.slot import Slot
from flowyarn_engine.taskmanager.task.mailbox import Waker
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory
from flowyarn_engine.taskmanager.task.task_loop import TaskLoop
from flowyarn_engine.taskmanager.task.wakeup_queue import WakeupQueue

JOB = pb.JobInformation(job_id="job", name="name")


class Opening(MapFunction):
    """Runs `action` in `open` and records the thread that calls `close`."""

    closed_on: dict[str, str] = {}

    def __init__(self, name: str, action: Callable[[], Any]) -> None:
        self.name = name
        self.action = action

    def open(self, runtime_context: Any) -> None:
        self.action()

    def map(self, value: Any) -> Any:
        return value

    def close(self) -> None:
        Opening.closed_on[self.name] = threading.current_thread().name


class Harness:
    """A slot whose `run` method returns once every task has reported its target state."""

    def __init__(self) -> None:
        start = pb.StartSlot(slot_id="slot", job=JOB, in_process=True)
        self.plane = DataPlane(start, self._fail)
        self.blobs: dict[str, Any] = {}
        factory = TaskFactory(JOB, self._load, self.plane, {}, SystemClock())
        self.slot = Slot(factory, self._on_message, self.plane.io, lambda: None, SystemClock())
        self.deploy = pb.DeployTasks()
        self.states: dict[str, list[str]] = {}
        self.until: dict[str, str] = {}
        self.failure = ""
        self.on_state: Callable[[str, str], None] = lambda task, state: None

    def add(self, name: str, pipeline: int, action: Callable[[], Any], until: str) -> None:
        """Add a task that calls `action` in `open` and has the target state `until`."""
        self.blobs[name] = Opening(name, action)
        self.until[name] = until
        deployment = self.deploy.tasks.add(attempt=pb.ExecutionAttempt(id=name))
        deployment.vertex.name = name
        deployment.vertex.pipeline = pipeline
        deployment.vertex.operators.add(id=name, name=name, blob=name, parent=-1)
        deployment.vertex.parallelism = 1
        deployment.edges.add(index=0)
        deployment.gates.add(edge=0, producer_parallelism=1)

    def run(self) -> None:
        self.slot.deliver(pb.ToSlot(deploy_tasks=self.deploy))
        self.slot.run()

    def cancel(self, name: str) -> None:
        self.slot.deliver(pb.ToSlot(cancel_tasks=pb.CancelTasks(attempt_ids=[name])))

    def _load(self, name: str) -> bytes:
        return cloudpickle_io.dumps(OperatorBlob(spec=MapSpec(function=Stored(name))), "a spec")

    def _on_message(self, message: pb.FromSlot) -> None:
        if message.HasField("failed"):
            self.failure = message.failed.reason.message
        if message.HasField("task_state"):
            name = message.task_state.attempt.id
            state = pb.ExecutionState.Name(message.task_state.state)
            self.states.setdefault(name, []).append(state)
            self.on_state(name, state)
            if all(until in self.states.get(task, ()) for task, until in self.until.items()):
                self.slot.stop()

    def _fail(self, error: Exception) -> None:
        raise error


class Stored:
    """A picklable placeholder for a test function, which may hold unpicklable locks."""

    functions: dict[str, Opening] = {}

    def __init__(self, name: str) -> None:
        self.name = name

    def __reduce__(self) -> Any:
        return stored, (self.name,)


def stored(name: str) -> Opening:
    return Stored.functions[name]


@pytest.fixture
def harness() -> Iterator[Harness]:
    harness = Harness()
    Stored.functions = harness.blobs
    Opening.closed_on = {}
    yield harness
    harness.plane.close()


def test_each_pipeline_runs_on_a_separate_thread_starting_with_the_main_thread(
    harness: Harness,
) -> None:
    opened_on = {}

    def note(name: str) -> None:
        opened_on[name] = threading.current_thread().name

    for name, pipeline in (("a", 3), ("b", 5), ("c", 3), ("d", 5), ("e", 6)):
        harness.add(name, pipeline, lambda name=name: note(name), "RUNNING")
    harness.run()
    here = threading.current_thread().name
    assert opened_on["a"] == opened_on["c"] == here
    assert opened_on["b"] == opened_on["d"] != here
    assert opened_on["e"] not in (here, opened_on["b"])
    assert Opening.closed_on == opened_on


@pytest.mark.parametrize("waiting, other", [(0, 1), (1, 0)])
def test_blocking_function_blocks_only_its_pipeline(
    harness: Harness, waiting: int, other: int
) -> None:
    """One function waits for a function in the other pipeline, which would deadlock on one
    thread.
    """
    done, came = threading.Event(), []
    harness.add(
        "first", 0, [lambda: came.append(done.wait(DEADLINE_S)), done.set][waiting], "RUNNING"
    )
    harness.add(
        "second", 1, [lambda: came.append(done.wait(DEADLINE_S)), done.set][other], "RUNNING"
    )
    harness.run()
    assert came == [True]


@pytest.mark.parametrize("uses_queue", [False, True])
def test_thread_enters_the_wakeup_queue_only_if_its_vertex_requests_it(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, uses_queue: bool
) -> None:
    queues: list[WakeupQueue | None] = []

    def recording_waker(queue: WakeupQueue | None) -> Waker:
        queues.append(queue)
        return Waker(queue)

    monkeypatch.setattr("flowyarn_engine.taskmanager.process.slot.Waker", recording_waker)
    for pipeline, name in enumerate("abc"):
        harness.add(name, pipeline, lambda: None, "RUNNING")
        harness.deploy.tasks[-1].vertex.uses_wakeup_queue = uses_queue
    harness.run()
    first, second = queues
    assert first is second and (first is not None) == uses_queue


def test_cancelled_function_is_interrupted_on_its_thread(harness: Harness) -> None:
    def spin() -> None:
        harness.cancel("spins")
        while True:
            pass

    harness.add("runs", 0, lambda: None, "RUNNING")
    harness.add("spins", 1, spin, "CANCELED")
    harness.run()
    assert harness.states["spins"] == ["INITIALIZING", "CANCELED"]
    assert harness.states["runs"] == ["INITIALIZING", "RUNNING", "CANCELED"]


def test_task_failure_on_worker_thread_is_reported(harness: Harness) -> None:
    harness.add("runs", 0, lambda: None, "RUNNING")
    harness.add("fails", 1, lambda: 1 // 0, "FAILED")
    harness.run()
    assert harness.states["fails"] == ["INITIALIZING", "FAILED"]


@pytest.mark.skipif(
    sys.gettrace() is not None and sys.version_info < (3, 12),
    # A traced Python 3.11 makes no progress while another thread has a pending async exception.
    reason="needs Python 3.12 or a run without --coverage",
)
def test_uninterruptible_function_does_not_block_shutdown(harness: Harness) -> None:
    """The function cannot be killed inside the user's process, so its thread is abandoned."""
    sender, receiver = socket.socketpair()
    # Receiving the first byte proves that the function is in the uninterruptible system call.
    harness.add("blocks", 1, lambda: sender.sendall(bytes(16 << 20)), "INITIALIZING")
    harness.add("runs", 0, lambda: receiver.recv(1), "RUNNING")
    harness.deploy.tasks.reverse()
    # The abandoned thread receives TaskCancelled in the first Python code that it runs. If that
    # were a callback of the garbage collector, pytest would report an unraisable exception.
    gc.disable()
    try:
        with sender, receiver:
            receiver.settimeout(DEADLINE_S)
            harness.run()
            assert "CANCELED" not in harness.states["blocks"]
        [(abandoned, _)] = harness.slot._threads
        abandoned.join(DEADLINE_S)
    finally:
        gc.enable()
    assert harness.states["blocks"][-1] == "CANCELED"


def test_internal_error_on_worker_thread_fails_slot(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, the job would wait indefinitely for tasks whose thread has died."""
    harness.add("here", 1, lambda: None, "FINISHED")
    harness.add("there", 2, lambda: None, "FINISHED")
    turn = TaskLoop._turn

    def mistaken(loop: TaskLoop) -> None:
        if threading.current_thread() is not threading.main_thread():
            raise AttributeError("a mistake of ours")
        turn(loop)

    monkeypatch.setattr(TaskLoop, "_turn", mistaken)
    harness.run()
    assert harness.failure == "a mistake of ours"
