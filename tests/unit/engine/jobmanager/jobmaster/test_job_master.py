"""Transcript tests of the JobMaster. See conftest.py for the format."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint.coordinator import CheckpointSettings
from flowyarn_engine.checkpoint.messages import (
    DirectoryCreated,
    MakeDirectory,
    NotPublished,
    Published,
    Savepoint,
    Sweep,
)
from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata
from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import FixedDelay, NoRestart
from flowyarn_engine.jobmanager.jobmaster.slot_pool import ReleaseSlots, RenewSlots, RequestSlots
from flowyarn_engine.jobmanager.jobmaster.storage_messages import (
    DiscardSavepoint,
    MarkCommitted,
    OpenStorage,
    PublishMetadata,
    RestoredState,
    StorageAction,
    StorageOpened,
    StorageRejected,
    StorageResponse,
)
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer
from flowyarn_engine.rpc.slot_addresses import unpack
from tests.unit.engine.jobmanager.graphs import graph, vertex_id

SETTINGS = JobCheckpointSettings(
    schedule=CheckpointSettings(interval_ms=1),
    exactly_once=True,
    directory="/checkpoints/job",
    parent="",
    shared=True,
    inline_bytes_max=1,
    retained=1,
    history_size=10,
    retention=ExternalizedCheckpointRetention.DELETE_ON_CANCELLATION,
    savepoint="",
)

TRANSCRIPTS = sorted((Path(__file__).parent / "testdata" / "job_master").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_job_master_produces_the_expected_output_for_each_scenario_file(
    path: Path, check_transcript: Callable[..., None]
) -> None:
    check_transcript(path, JobDriver().run)


def test_checkpoint_timeout_shows_the_traceback_of_the_blocking_function() -> None:
    driver = JobDriver()
    lines = "job source*1 -HASH-> sum*2 with checkpoints/start/slot 1 tm0/slot 2 tm0/storage opened"
    for line in lines.split("/"):
        driver.run(line)
    for task in ("source/0", "sum/0", "sum/1"):
        driver.run(f"{task} RUNNING")
    for line in ("next", "storage made 1", "source/0 has 1", "sum/0 has 1"):
        driver.run(line)
    driver.now += SETTINGS.schedule.timeout_ms
    driver.run("next")
    master = driver.master
    assert master is not None and master.failures.root is not None
    for index in (0, 1):  # Subtask 0 has acknowledged the checkpoint.
        event = driver.report(f"sum/{index} CANCELED")
        where = f'Traceback:\n  File "job.py", line {index}\nTaskCancelled\n'
        event.state.failure.CopyFrom(pb.Failure(traceback=where, detail="in operator Sum"))
        master.handle(event)
    failure = master.failures.root.failure
    assert failure.message.endswith("waiting for sum (2/2)")
    assert failure.traceback == 'Traceback:\n  File "job.py", line 1\n'
    assert failure.detail == "sum (2/2) was busy in operator Sum"


def test_job_failure_hint_includes_the_path_of_the_last_checkpoint() -> None:
    driver = JobDriver()
    for line in ("job source*1 with checkpoints", "start", "slot 1 tm0", "storage opened"):
        driver.run(line)
    for line in ("source/0 RUNNING", "next", "storage made 1", "source/0 has 1"):
        driver.run(line)
    driver.run("storage published 1")
    driver.run("source/0 FAILED ValueError: bad")
    assert driver.master is not None and driver.master.failures.root is not None
    assert SETTINGS.directory in driver.master.failures.root.failure.hint


class JobDriver:
    """Runs transcript commands against a JobMaster.

    Job commands: `job GRAPH [restarts N] [with checkpoints [on demand]|with a checkpoint at its
    end]`, `start`, `slot N TM`, `woke N TM`, `TASK STATE [why]`, `lost N WHY`, `cancel`, `suspend
    WHY`, `due`, `event TASK#ATTEMPT`, `answer TASK#ATTEMPT`, `coordinators [WHY]`, `states`. A
    failure written as `Error!: ...` suppresses restarts.

    Checkpoint commands: `storage opened [N]`, `storage refused WHY`, `storage made|published|lost
    N`, `said ready|cut N|committed N` (from the coordinators), `TASK has N|cannot N|ended`, `next`.
    A task that was not notified of checkpoint N acknowledges the next checkpoint with `has N,N+1`.

    Savepoint commands: `wish [stop|drain|cancel]` and `wish parallelism N`. They assume one free
    slot.

    Slots are numbered in request order. A task is written as `name/subtask#attempt`.
    """

    def __init__(self) -> None:
        self.now = 0
        self.slots: list[str] = []
        self.master: JobMaster | None = None
        self.runs = 0
        self.published: dict[int, CheckpointMetadata] = {}

    def run(self, line: str) -> str:
        self.now += 1
        word, _, rest = line.partition(" ")
        if word == "job":
            text, _, checkpoints = rest.partition(" with ")
            text, _, restarts = text.partition(" restarts ")
            strategy = FixedDelay(int(restarts), 100) if restarts else NoRestart()
            settings = SETTINGS if checkpoints else None
            if checkpoints == "checkpoints on demand":
                settings = replace(SETTINGS, schedule=CheckpointSettings(on_demand=True))
            if checkpoints == "a checkpoint at its end":
                settings = replace(SETTINGS, schedule=CheckpointSettings(), at_end=True)
            self.master = JobMaster(graph(text), "e1", strategy, self.now, checkpoints=settings)
            return ""
        assert self.master is not None
        if word == "states":
            return self.states()
        return "\n".join(self.show(command) for command in self.master.handle(self.event(line)))

    def event(self, line: str) -> jm.JobEvent:
        word, _, rest = line.partition(" ")
        first, _, more = rest.partition(" ")
        match word:
            case "start":
                return jm.Start(self.now)
            case "cancel":
                return jm.Cancel(self.now)
            case "suspend":
                return jm.Suspend(self.parse_failure(rest), self.now)
            case "due":
                return jm.RestartDue(self.now)
            case "coordinators":
                return jm.CoordinatorsEnded(self.parse_failure(rest) if rest else None, self.now)
            case "slot":
                allocation = self.slots[int(first) - 1]
                address = pb.DataAddress(slot_id=f"slot{first}", host=more)
                offer = pb.SlotOffer(allocation_id=allocation, slot_id=first, address=address)
                return jm.SlotArrived(more, f"host-{more}", offer, self.now)
            case "lost":
                ids = tuple(self.slots[int(number) - 1] for number in first.split(","))
                return jm.SlotsLost(ids, self.parse_failure(more), self.now)
            case "event" | "answer":
                event = self.operator_event(first)
                if word == "answer":
                    return jm.CoordinatorEvent(event)
                return jm.SlotMessageReceived(more, pb.FromSlot(operator_event=event), self.now)
            case "storage":
                return jm.StorageResult(self.stored(first, more), self.now)
            case "said":
                return jm.CoordinatorNotification(
                    self.coordinator_message(first, int(more or 0)), self.now
                )
            case "next":
                return jm.CheckpointDue(self.now)
            case "woke":
                asks = pb.ProcessPaused(allocation_id=self.slots[int(first) - 1])
                return jm.SlotMessageReceived(more, pb.FromSlot(process_paused=asks), self.now)
            case "wish":
                savepoint = Savepoint(
                    request_id=rest,
                    directory="" if more else "/mine",
                    stop=first in ("stop", "cancel", "parallelism"),
                    drain=first == "drain",
                    cancel=first == "cancel",
                    parallelism=int(more or 0),
                )
                return jm.SavepointRequested(savepoint, self.now, free_slots=1)
        if first in ("has", "cannot", "ended"):
            return self.task_message(
                word, first, [int(number) for number in more.split(",") if number]
            )
        return self.report(line)

    def stored(self, word: str, more: str) -> StorageResponse:
        assert self.master is not None and self.master.checkpoints is not None
        run = self.runs
        match word:
            case "opened":
                state = None
                if more:
                    state = RestoredState(self.published[int(more)], f"/chk-{more}", False)
                return StorageOpened(run, state, int(more or 0) + 1)
            case "refused":
                return StorageRejected(run, self.parse_failure(more))
            case "made":
                return DirectoryCreated(int(more))
            case "published":
                return Published(int(more), self.now)
        return NotPublished(int(more), "the disk is full", self.now)

    def coordinator_message(self, word: str, checkpoint_id: int) -> pb.FromSlot:
        if word == "ready":
            return pb.FromSlot(coordinators_ready=pb.CoordinatorsReady())
        if word == "committed":
            return pb.FromSlot(committed=pb.Committed(checkpoint_id=checkpoint_id))
        cut = pb.CoordinatorSnapshot(
            checkpoint_id=checkpoint_id, operator_id=vertex_id("source"), state=b"splits"
        )
        return pb.FromSlot(coordinator_snapshot=cut)

    def task_message(self, task: str, word: str, checkpoints: list[int]) -> jm.SlotMessageReceived:
        attempt, resource_id = self.attempt(task)
        checkpoint_id = max(checkpoints, default=0)
        if word == "ended":
            message = pb.FromSlot(data_ended=pb.DataEnded(attempt_id=attempt.id))
        elif word == "cannot":
            reason = pb.Failure(task=task, message="state 'count' cannot be pickled")
            declined = pb.CheckpointDeclined(
                checkpoint_id=checkpoint_id, attempt_id=attempt.id, reason=reason
            )
            message = pb.FromSlot(checkpoint_declined=declined)
        else:
            snapshot = TaskSnapshot()
            part = snapshot.operators[attempt.vertex_id]
            for checkpoint in checkpoints:
                first_id = checkpoint.to_bytes(8, "big") if task.startswith("collect") else b""
                part.committables.append(first_id + f"{task} at {checkpoint}".encode())
            acknowledged = pb.CheckpointAcknowledged(
                checkpoint_id=checkpoint_id,
                attempt_id=attempt.id,
                snapshot=snapshot.SerializeToString(),
            )
            message = pb.FromSlot(checkpoint_acknowledged=acknowledged)
        return jm.SlotMessageReceived(resource_id, message, self.now)

    def report(self, line: str) -> jm.TaskReported:
        task, state, *cause = line.split(" ", 2)
        attempt, resource_id = self.attempt(task)
        reason = self.parse_failure(cause[0]) if cause else None
        update = pb.TaskState(attempt=attempt, state=pb.ExecutionState.Value(state), failure=reason)
        return jm.TaskReported(resource_id, update, self.now)

    def attempt(self, task: str) -> tuple[pb.ExecutionAttempt, str]:
        """Return a task's current or prior attempt and the ID of its TaskManager."""
        assert self.master is not None
        name, _, number = task.partition("#")
        name, _, index = name.partition("/")
        subtask = self.master.executions.vertices[vertex_id(name)].subtasks[int(index)]
        for execution in [*subtask.prior, subtask.current]:
            if execution.attempt.attempt_number == int(number or 0):
                return execution.attempt, execution.resource_id
        raise AssertionError(f"no attempt {task}")

    def operator_event(self, task: str) -> pb.OperatorEvent:
        name, _, number = task.partition("#")
        name, _, index = name.partition("/")
        return pb.OperatorEvent(
            job_id="1" * 32,
            operator_id=vertex_id(name),
            subtask_index=int(index),
            attempt_number=int(number),
        )

    def parse_failure(self, text: str) -> pb.Failure:
        kind, _, message = text.partition(": ")
        for_good = kind.endswith("!")
        return pb.Failure(error_class=kind, message=message, suppresses_restarts=for_good)

    # ---------------------------------------------------------------------------------- formatting

    def name(self, attempt_id: str) -> str:
        assert self.master is not None
        subtask = self.master.executions.current(attempt_id)
        if subtask is None:
            return "?"
        number = subtask.current.attempt.attempt_number
        return f"{subtask.vertex.name}/{subtask.subtask_index}#{number}"

    def slot(self, allocation_id: str) -> str:
        if allocation_id not in self.slots:
            self.slots.append(allocation_id)
        return str(self.slots.index(allocation_id) + 1)

    def show(self, command: jm.JobCommand) -> str:
        match command:
            case jm.StatusChanged():
                return command.status.name
            case RequestSlots():
                return f"request slots {','.join(map(self.slot, command.allocation_ids))}"
            case RenewSlots():
                return f"renew slots {','.join(map(self.slot, command.allocation_ids))}"
            case ReleaseSlots():
                return f"release slots {','.join(map(self.slot, command.allocation_ids))}"
            case jm.ToTaskManager():
                return f"{command.resource_id}: {self.show_message(command.message)}"
            case jm.UseStorage():
                return f"storage: {self.show_action(command.action)}"
            case jm.StartCoordinators():
                restored = command.message.restored_checkpoint_id
                restored_items = [
                    coordinator.restore.decode() for coordinator in command.message.coordinators
                ]
                restored_items += [
                    x.decode() for c in command.message.coordinators for x in c.committables
                ]
                after = f" from {restored} with {', '.join(restored_items)}" if restored else ""
                return f"StartCoordinators{after}"
            case jm.ToCoordinators():
                kind = command.message.WhichOneof("message")
                if kind in ("snapshot_coordinators", "notify_checkpoint", "commit"):
                    return f"coordinators: {self.show_checkpoint(command.message)}"
                news = getattr(command.message, kind)
                return f"coordinators: {kind} {news.subtask_index}#{news.attempt_number}"
            case jm.Collected():
                return f"Collected {command.event.payload.decode()}".rstrip()
            case jm.SavepointAnswered():
                return f"answer: {command.response.failure or 'done'}"
            case jm.StopCoordinators():
                soon = " soon" * command.cancelled + ", keep files" * command.keeps_checkpoints
                return f"coordinators: drain{soon}" if command.drain else "coordinators: stop"
            case StartTimer():
                return f"start timer {command.key[0]} {command.delay_ms} ms"
            case StopTimer():
                return f"stop timer {command.key[0]}"
        return type(command).__name__

    def show_message(self, message: pb.ToTaskManager) -> str:
        match message.WhichOneof("message"):
            case "deploy_tasks":
                tasks = [
                    self.name(t.attempt.id) + " with its state" * bool(t.restore)
                    for t in message.deploy_tasks.tasks
                ]
                slot = self.slot(message.deploy_tasks.allocation_id)
                return f"slot {slot}: deploy {' '.join(tasks)}"
            case "cancel_tasks":
                tasks = [self.name(a) for a in message.cancel_tasks.attempt_ids]
                slot = self.slot(message.cancel_tasks.allocation_id)
                return f"slot {slot}: cancel {' '.join(tasks)}"
            case "slot_addresses":
                return f"where {len(unpack(message.slot_addresses))} slots are"
            case "for_slot":
                inner, slot = message.for_slot.message, self.slot(message.for_slot.allocation_id)
                if inner.HasField("operator_event"):
                    return f"slot {slot}: event"
                if inner.HasField("resume_process"):
                    return f"slot {slot}: resume"
                return f"slot {slot}: {self.show_checkpoint(inner)}"
        return "?"

    def show_checkpoint(self, message: pb.ToSlot) -> str:
        match message.WhichOneof("message"):
            case "trigger_checkpoint":
                trigger = message.trigger_checkpoint
                tasks = " ".join(map(self.name, trigger.attempt_ids))
                barrier = trigger.barrier
                last = " to stop" * barrier.stop + " to drain" * barrier.drain
                return f"trigger {barrier.checkpoint_id}{last} at {tasks}"
            case "notify_checkpoint":
                notify = message.notify_checkpoint
                outcome = "complete" if notify.completed else "off"
                return f"{notify.checkpoint_id} is {outcome}"
            case "end_sources":
                return f"end {' '.join(map(self.name, message.end_sources.attempt_ids))}"
            case "close_tasks":
                return f"close {' '.join(map(self.name, message.close_tasks.attempt_ids))}"
            case "snapshot_coordinators":
                return f"cut for {message.snapshot_coordinators.checkpoint_id}"
        texts = [
            text.decode() for operator in message.commit.operators for text in operator.committables
        ]
        return f"commit {message.commit.checkpoint_id}: {', '.join(texts)}"

    def show_action(self, action: StorageAction) -> str:
        match action:
            case OpenStorage():
                self.runs = action.run
                return "open" + " for the first time" * action.first
            case MakeDirectory():
                return f"make directory {action.checkpoint_id}"
            case PublishMetadata():
                self.published[action.checkpoint_id] = action.metadata
                copy = " and a copy" if action.savepoint and action.savepoint.directory else ""
                return f"publish {action.checkpoint_id}{copy}"
            case DiscardSavepoint():
                return f"discard {action.directory}"
            case MarkCommitted():
                return f"{action.checkpoint_id} is committed"
            case Sweep():
                return f"sweep before {action.checkpoint_id}"
        left = ", keep what is not shown" * action.unfinished
        return "close" + ", keep checkpoints" * action.keep + left

    def states(self) -> str:
        assert self.master is not None
        lines = [
            f"{self.name(s.current.attempt.id)} {s.current.state.name}"
            for s in self.master.executions.subtasks()
        ]
        root = self.master.failures.root
        reason = f"{root.failure.message} in {root.task or '-'}" if root else "-"
        return "\n".join([*lines, f"{self.master.status.name}: {reason}"])
