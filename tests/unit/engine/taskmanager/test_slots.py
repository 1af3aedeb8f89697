"""Transcript tests for `TaskSlotTable`. See conftest.py for the format."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer
from flowyarn_engine.taskmanager import slots

TRANSCRIPTS = sorted((Path(__file__).parent / "testdata" / "slots").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_task_slot_table_responds_to_events_as_each_scenario_file_specifies(
    path: Path, check_transcript: Callable[..., None]
) -> None:
    check_transcript(path, SlotsDriver().run)


class SlotsDriver:
    """Drives a TaskManager `tm` with two slots. Allocation and attempt IDs are single letters.

    JobManager inputs: `connected EPOCH`, `allocate A`, `free A`, `deploy A XY`, `cancel A XY`,
    `event A`, and `old free A` (sent by the previous leader). Slot process inputs: `ready A`,
    `STATE A X`, `sends A`, `ended A HOW`. `timer A` advances the clock until the timer fires.
    `release` releases all slots.
    """

    def __init__(self) -> None:
        info = pb.TaskManagerInfo(resource_id="tm", host="host", slots=2)
        self.table = slots.TaskSlotTable(info, grace_ms=500)
        self.now_ms = 0
        self.timers: dict[str, int] = {}
        self.epoch = ""

    def run(self, line: str) -> str:
        commands = self.table.handle(self.event(*line.split(" ", 2)))
        return "\n".join(self.show(command) for command in commands)

    def event(self, word: str, name: str = "", rest: str = "") -> slots.Event:
        match word:
            case "connected":
                self.epoch = name
                return slots.Connected(name)
            case "release":
                return slots.ReleaseAll("the link has ended")
            case "ready":
                address = pb.DataAddress(host="0.0.0.0")
                return self.process_message(name, pb.FromSlot(ready=pb.SlotReady(address=address)))
            case "sends":
                return self.process_message(name, pb.FromSlot(operator_event=pb.OperatorEvent()))
            case "ended":
                return slots.ProcessEnded(name, rest)
            case "timer":
                self.now_ms = self.timers[name]
                return slots.TimerFired(("slot", name), self.now_ms)
            case "old":
                return self.received(name, rest, "", epoch="e0")
        if word.isupper():
            attempt = pb.ExecutionAttempt(id=rest)
            state = pb.TaskState(attempt=attempt, state=pb.ExecutionState.Value(word))
            return self.process_message(name, pb.FromSlot(task_state=state))
        return self.received(word, name, rest, self.epoch)

    def process_message(self, name: str, message: pb.FromSlot) -> slots.Event:
        return slots.ProcessMessage(name, message, self.now_ms)

    def received(self, word: str, name: str, rest: str, epoch: str) -> slots.Event:
        message = pb.ToTaskManager(epoch=epoch)
        match word:
            case "allocate":
                message.allocate_slot.allocation_id = name
                message.allocate_slot.job.job_id = "job"
            case "free":
                message.free_slot.allocation_id = name
            case "deploy":
                message.deploy_tasks.allocation_id = name
                for attempt_id in rest:
                    message.deploy_tasks.tasks.add().attempt.id = attempt_id
            case "cancel":
                message.cancel_tasks.allocation_id = name
                message.cancel_tasks.attempt_ids.extend(rest)
            case "event":
                message.for_slot.allocation_id = name
                message.for_slot.message.operator_event.job_id = "job"
        return slots.Received(message, self.now_ms)

    # ---------------------------------------------------------------------------------- formatting

    def show(self, command: slots.Command) -> str:
        match command:
            case slots.Send():
                return f"tell {self.show_sent_message(command.message)}"
            case slots.StartProcess():
                return f"start {command.allocation_id} as {command.slot_id}"
            case slots.ToProcess():
                kind = command.message.WhichOneof("message")
                cancelled = "".join(command.message.cancel_tasks.attempt_ids)
                return f"{command.allocation_id}: {kind} {cancelled}".rstrip()
            case slots.KillProcess():
                return f"kill {command.allocation_id}"
            case StartTimer():
                self.timers[command.key[1]] = self.now_ms + command.delay_ms
                return f"timer {command.key[1]} {command.delay_ms} ms"
            case StopTimer():
                return f"stop timer {command.key[1]}"
        return "all released"

    def show_sent_message(self, message: pb.ToJobManager) -> str:
        match message.WhichOneof("message"):
            case "slot_allocated":
                offer = message.slot_allocated.offer
                return f"{offer.allocation_id} is ready on {offer.address.host}"
            case "slot_lost":
                lost = message.slot_lost
                outcome = "freed" if lost.expected else "lost"
                return f"{lost.allocation_id} is {outcome}: {lost.reason.message}"
            case "task_state":
                state = message.task_state.state
                return f"{state.attempt.id} is {pb.ExecutionState.Name(state.state)}"
            case "for_job":
                kind = message.for_job.message.WhichOneof("message")
                return f"{message.for_job.job_id}: {kind}"
        return message.WhichOneof("message") or ""


def test_hanging_task_is_reported_as_cancelled_if_its_process_cannot_be_killed() -> None:
    driver = SlotsDriver()
    driver.table = slots.TaskSlotTable(pb.TaskManagerInfo(slots=1), grace_ms=500, killable=False)
    for line in ("connected e1", "allocate a", "ready a", "deploy a x", "cancel a x"):
        driver.table.handle(driver.event(*line.split(" ", 2)))
    driver.now_ms = 500
    commands = driver.table.handle(slots.TimerFired(("slot", "a"), driver.now_ms))
    (message,) = [command.message for command in commands if isinstance(command, slots.Send)]
    assert message.task_state.state.state == pb.CANCELED
