"""Tests that run `TaskLoop` with real tasks on the test thread and inject control messages."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from flowyarn.common import Types
from flowyarn.datastream import CheckpointListener, MapFunction
from flowyarn.datastream.operator_specs import (
    FunctionFacts,
    MapBatchesSpec,
    MapSpec,
    OperatorBlob,
    OperatorSpec,
    SourceSpec,
)
from flowyarn.errors import TaskCancelled
from flowyarn.io.collection import CollectionSource
from flowyarn.io.source_reader import PositionedSplit
from flowyarn.records.batch import RecordBatch
from flowyarn.system import cloudpickle_io
from flowyarn.system.clock import Clock, ManualClock, SystemClock
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.network.elements import EndOfInput
from flowyarn_engine.operators.sources import events as source_events
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox
from flowyarn_engine.taskmanager.task.task import Outcome
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory
from flowyarn_engine.taskmanager.task.task_loop import TaskLoop

JOB = pb.JobInformation(job_id="job", name="name")
#: Functions with these facts never run in single-record mode.
QUICK = FunctionFacts(only_reads=True)


class Harness:
    """A `TaskLoop` and the messages that it has sent. `on_state` maps reported states to
    callbacks.
    """

    def __init__(
        self, *specs: OperatorSpec | None, checkpointed: bool = False, clock: Clock | None = None
    ) -> None:
        self.said_all: list[pb.FromSlot] = []
        self.answers: dict[str, list[pb.ToSlot]] = {}
        self.states: list[str] = []
        self.failure: pb.Failure | None = None
        self.on_state: dict[str, Callable[[], None]] = {}
        self._checkpointed = checkpointed
        self._blobs = {
            f"op{index or ''}": cloudpickle_io.dumps(OperatorBlob(spec=spec, facts=QUICK), "a spec")
            if spec
            else b"broken"
            for index, spec in enumerate(specs)
        }
        start = pb.StartSlot(slot_id="slot", job=JOB, in_process=True)
        clock = clock or SystemClock()
        self.plane = DataPlane(start, self.fail, clock)
        factory = TaskFactory(JOB, self._blobs.__getitem__, self.plane, {}, clock)
        self.loop = TaskLoop(
            factory, self.on_message, SlotMailbox(self.plane.io), lambda: None, clock
        )

    def fail(self, error: Exception) -> None:
        raise error

    def on_message(self, message: pb.FromSlot) -> None:
        self.said_all.append(message)
        state = message.task_state.state
        if not message.HasField("task_state") or state == pb.RUNNING:
            for answer in self.answers.get(message.WhichOneof("message") or "", ()):
                self.loop.deliver(answer)
        if message.HasField("task_state"):
            state = pb.ExecutionState.Name(message.task_state.state)
            self.states.append(state)
            if message.task_state.HasField("failure"):
                self.failure = message.task_state.failure
            self.on_state.get(state, lambda: None)()

    def messages_of_kind(self, kind: str) -> list[pb.FromSlot]:
        return [message for message in self.said_all if message.WhichOneof("message") == kind]

    def deploy(self, attempt_id: str = "attempt", edge: int = 0) -> None:
        """Deploy a source task if checkpointing is enabled, or else a task with an empty input."""
        deployment = pb.TaskDeployment(attempt=pb.ExecutionAttempt(id=attempt_id))
        deployment.vertex.name = "Map"
        for index, name in enumerate(self._blobs):
            deployment.vertex.operators.add(id=name, name="Map", blob=name, parent=index - 1)
        if self._checkpointed:
            deployment.checkpointing.inline_bytes_max = 1000
        else:
            deployment.vertex.parallelism = 1
            deployment.edges.add(index=edge)
            deployment.gates.add(edge=edge, producer_parallelism=1)
        deploy = pb.DeployTasks(tasks=[deployment])
        self.loop.deliver(pb.ToSlot(deploy_tasks=deploy))

    def cancel(self) -> None:
        self.loop.deliver(pb.ToSlot(cancel_tasks=pb.CancelTasks(attempt_ids=["attempt"])))

    def shut_down(self) -> None:
        self.loop.deliver(pb.ToSlot(shutdown=pb.Shutdown()))


class ClosingMap(MapFunction):
    closed: list[str] = []

    def map(self, value: Any) -> Any:
        return value

    def close(self) -> None:
        ClosingMap.closed.append("closed")


def test_cancelling_running_task_closes_its_functions() -> None:
    harness = Harness(MapSpec(function=ClosingMap()))
    ClosingMap.closed.clear()
    harness.on_state = {"RUNNING": harness.cancel, "CANCELED": harness.shut_down}
    harness.deploy()
    harness.loop.run()
    assert harness.states == ["INITIALIZING", "RUNNING", "CANCELED"]
    assert ClosingMap.closed == ["closed"]


class ReadsCorruptState(ClosingMap):
    def open(self, runtime_context: Any) -> None:
        raise ValueError("no state") from Exception("Corruption: block checksum mismatch")


def test_corrupt_state_disables_the_stamps_of_local_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    harness = Harness(MapSpec(function=ReadsCorruptState()))
    monkeypatch.setattr(LocalState, "disable_stamps", lambda _: harness.states.append("disabled"))
    harness.on_state = {"FAILED": harness.shut_down}
    harness.deploy()
    harness.loop.run()
    assert harness.states == ["INITIALIZING", "disabled", "FAILED"]


class Waits(ClosingMap):
    cancel: list[Callable[[], None]] = []

    def open(self, runtime_context: Any) -> None:
        Waits.cancel.pop()()
        raise TaskCancelled  # simulates the signal handler


def test_cancelled_task_reports_where_function_was_interrupted() -> None:
    harness = Harness(MapSpec(function=Waits()))
    Waits.cancel.append(harness.cancel)
    harness.on_state = {"CANCELED": harness.shut_down}
    harness.deploy()
    harness.loop.run()
    assert harness.states == ["INITIALIZING", "CANCELED"]
    assert harness.failure is not None and "in open" in harness.failure.traceback


def test_shutdown_cancels_running_tasks() -> None:
    harness = Harness(MapSpec(function=ClosingMap()))
    harness.on_state = {"RUNNING": harness.shut_down}
    harness.deploy()
    harness.loop.run()
    assert harness.states == ["INITIALIZING", "RUNNING", "CANCELED"]


def test_task_can_be_cancelled_before_open() -> None:
    harness = Harness(MapSpec(function=lambda value: value))
    harness.on_state = {"CANCELED": harness.shut_down}
    harness.deploy()
    harness.cancel()
    harness.loop.run()
    assert harness.states[-1] == "CANCELED"


def test_unpickling_error_fails_task() -> None:
    harness = Harness(None)
    harness.on_state = {"FAILED": harness.shut_down}
    harness.deploy()
    harness.loop.run()
    assert harness.states == ["INITIALIZING", "FAILED"]
    assert harness.failure is not None
    assert harness.failure.task == "Map (1/1)#0"


def test_error_in_open_fails_task_and_names_operator() -> None:
    class Broken(MapFunction):
        def open(self, runtime_context: Any) -> None:
            raise ValueError("cannot open")

        def map(self, value: Any) -> Any:
            return value

    harness = Harness(MapSpec(function=Broken()))
    harness.on_state = {"FAILED": harness.shut_down}
    harness.deploy()
    harness.loop.run()
    assert harness.failure is not None
    assert harness.failure.message == "cannot open"
    assert harness.failure.detail == "in operator Map"
    assert "raise ValueError" in harness.failure.traceback


def test_end_of_input_finishes_task() -> None:
    harness = Harness(MapSpec(function=lambda value: value))
    gates: list[Any] = []
    make_gate = harness.plane.input_gate

    def input_gate(*arguments: Any) -> Any:
        gates.append(make_gate(*arguments))
        gates[-1].poll = lambda: (0, EndOfInput())
        return gates[-1]

    harness.plane.input_gate = input_gate  # type: ignore[assignment, method-assign]
    harness.on_state = {"FINISHED": harness.shut_down, "FAILED": harness.shut_down}
    harness.deploy()
    harness.loop.run()
    assert harness.states == ["INITIALIZING", "RUNNING", "FINISHED"], harness.failure


class Recorded(MapFunction, CheckpointListener):
    """Records its input values and checkpoint notifications."""

    heard: list[Any] = []

    def map(self, value: Any) -> Any:
        Recorded.heard.append(value)
        return value

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        Recorded.heard.append(f"complete {checkpoint_id}")

    def notify_checkpoint_aborted(self, checkpoint_id: int) -> None:
        Recorded.heard.append(f"aborted {checkpoint_id}")


def split_after(checkpoint_id: int) -> pb.ToSlot:
    """Return the event that assigns a source its only split after the given checkpoint."""
    split = CollectionSource([]).serialize_splits([PositionedSplit("collection", position=0)])
    payload = source_events.encode(source_events.ADD_SPLITS, split)
    event = pb.OperatorEvent(operator_id="op", payload=payload, after_checkpoint=checkpoint_id)
    return pb.ToSlot(operator_event=event)


def checkpointed_source(answers: dict[str, list[pb.ToSlot]]) -> Harness:
    """Run a source with checkpointing enabled.

    `answers` maps each kind of message from the task to the JobManager's replies.
    """
    Recorded.heard.clear()
    harness = Harness(
        SourceSpec(source=CollectionSource("abc")), MapSpec(function=Recorded()), checkpointed=True
    )
    harness.on_state = {"FINISHED": harness.shut_down, "FAILED": harness.shut_down}
    harness.answers = answers
    harness.deploy()
    harness.loop.run()
    assert harness.failure is None
    return harness


ATTEMPT = ["attempt"]
TRIGGER = pb.ToSlot(
    trigger_checkpoint=pb.TriggerCheckpoint(
        barrier=pb.Barrier(checkpoint_id=3), attempt_ids=ATTEMPT
    )
)
CLOSE = pb.ToSlot(close_tasks=pb.CloseTasks(attempt_ids=ATTEMPT))


def notify(checkpoint_id: int, completed: bool) -> pb.ToSlot:
    notice = pb.NotifyCheckpoint(
        checkpoint_id=checkpoint_id, completed=completed, attempt_ids=ATTEMPT
    )
    return pb.ToSlot(notify_checkpoint=notice)


def test_event_sent_after_coordinator_snapshot_is_delivered_after_task_snapshot() -> None:
    harness = checkpointed_source(
        {
            "task_state": [split_after(3), TRIGGER],
            "checkpoint_acknowledged": [notify(3, True)],
            "data_ended": [CLOSE],
        }
    )
    assert harness.states == ["INITIALIZING", "RUNNING", "FINISHED"]
    (acknowledged,) = harness.messages_of_kind("checkpoint_acknowledged")
    snapshot = TaskSnapshot.FromString(acknowledged.checkpoint_acknowledged.snapshot)
    assert acknowledged.checkpoint_acknowledged.checkpoint_id == 3
    assert [section.entries for section in snapshot.operators["op"].sections] == [0], "no split yet"
    assert sorted(Recorded.heard) == ["a", "b", "c", "complete 3"]


def test_operator_event_held_back_for_a_checkpoint_is_delivered_when_it_is_aborted() -> None:
    harness = checkpointed_source(
        {"task_state": [split_after(3), notify(3, False)], "data_ended": [CLOSE]}
    )
    assert harness.states[-1] == "FINISHED"
    assert Recorded.heard == ["aborted 3", "a", "b", "c"]


def test_actions_delayed_by_backpressure_pause_again_when_backpressure_returns() -> None:
    """Two timers became due while the output was full, and the first timer fills it again."""
    harness = Harness(MapSpec(function=lambda value: value))
    harness.deploy()
    harness.loop._turn()
    (entry,) = harness.loop._running
    assert entry.task is not None
    fired: list[str] = []
    entry.task.quiescent = lambda: len(fired) != 1  # type: ignore[method-assign]
    entry.waiting = [lambda: fired.append("first"), lambda: fired.append("second")]
    harness.loop._run_task(entry)
    assert fired == ["first"]
    fired.append("room again")
    harness.loop._run_task(entry)
    assert fired == ["first", "room again", "second"]
    harness.shut_down()
    harness.loop.run()


def test_timer_fires_while_a_slow_vectorized_function_has_a_backlog() -> None:
    clock = ManualClock(1000)
    harness = Harness(MapBatchesSpec(function=iter), clock=clock)
    harness.deploy()
    harness.loop._turn()
    task: Any = harness.loop._running[0].task
    batch = RecordBatch([(1,)], None, type_info=Types.TUPLE([Types.LONG()]))
    task.gate.poll = lambda: (0, batch)
    task.chain.operators["op"]._function = lambda columns: clock.advance(500) or columns
    times: list[int] = []
    task.chain.advance_processing_time = lambda _, now_ms: times.append(now_ms)
    harness.loop.services.register_timer("attempt", "op", 1000)
    harness.loop._running[0].is_woken = True
    for _ in range(5):
        harness.loop._turn()
    assert harness.failure is None and times[:1] == [1499]
    harness.shut_down()
    harness.loop.run()


def test_processing_time_timer_fires_only_after_the_clock_passes_its_timestamp() -> None:
    """Records in that millisecond are therefore on time, and all due timers fire together."""
    harness = Harness(MapSpec(function=lambda value: value))
    harness.deploy()
    harness.loop._turn()
    (entry,) = harness.loop._running
    assert entry.task is not None
    times: list[int] = []
    entry.task.chain.advance_processing_time = lambda _, now_ms: times.append(now_ms)  # type: ignore[method-assign]
    harness.loop._clock = clock = ManualClock(1000)
    harness.loop.services.register_timer("attempt", "op", 1000)
    harness.loop._fire_timers()
    assert times == []
    clock.advance(1)
    harness.loop._fire_timers()
    assert times == [1000]
    harness.loop.services.register_timer("attempt", "op", 1002)
    clock.advance(5000)
    harness.loop._fire_timers()
    assert times == [1000, 6000]
    harness.shut_down()
    harness.loop.run()


def test_output_is_flushed_early_if_the_next_slow_call_would_exceed_the_buffer_timeout() -> None:
    """A function that sleeps for 0.5 s must not delay its results by another 0.5 s."""
    harness = Harness(MapSpec(function=lambda value: value))
    harness.deploy()
    harness.loop._turn()
    (entry,) = harness.loop._running
    assert entry.task is not None
    harness.loop._clock = clock = ManualClock(1000)
    due: list[float] = []

    def slow_slice(deadline_ms: float) -> Outcome:
        clock.advance(500)
        return Outcome.MORE

    entry.task.run_slice = slow_slice  # type: ignore[method-assign]
    entry.task.flush_due = due.append  # type: ignore[method-assign]
    harness.loop._run_task(entry)
    assert due == [2000]
    harness.shut_down()
    harness.loop.run()


def test_other_tasks_on_the_thread_flush_their_output_before_a_blocking_function_runs() -> None:
    harness = Harness(MapSpec(function=lambda value: value))
    harness.deploy()
    harness.loop._turn()
    (entry,) = harness.loop._running
    assert entry.task is not None
    other = Harness(MapSpec(function=lambda value: value))
    other.deploy()
    other.loop._turn()
    (running,) = other.loop._running
    assert running.task is not None
    harness.loop._running.append(running)
    entry.slice_ms = 0.0
    harness.loop._clock = clock = ManualClock(1000)
    due: list[float] = []
    entry.task.run_slice = lambda _: clock.advance(250) or Outcome.MORE  # type: ignore[method-assign]
    running.task.flush_due = due.append  # type: ignore[method-assign]
    harness.loop._run_task(entry)
    assert due == [], "the function is not yet known to block"
    harness.loop._run_task(entry)
    assert due == [1500]
    harness.loop._running.remove(running)
    for instance in (harness, other):
        instance.shut_down()
        instance.loop.run()


def test_flush_before_a_slow_slice_fails_the_task_that_owns_the_output(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    harness = Harness(MapSpec(function=ClosingMap()))
    harness.deploy("slow")
    harness.deploy("owner", edge=1)
    harness.loop._mailbox.drain()
    slow, owner = harness.loop._running
    slow.slice_ms = 1_000
    monkeypatch.setattr(owner.task, "flush_due", lambda _: harness.fail(ValueError("no key")))
    harness.loop._run_task(slow)
    assert (slow.state, owner.state) == (pb.RUNNING, pb.FAILED)
    harness.shut_down()
    harness.loop.run()
