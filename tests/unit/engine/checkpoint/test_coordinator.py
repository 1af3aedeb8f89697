"""Transcript tests of the checkpoint coordinator; see conftest.py."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint.coordinator import CheckpointCoordinator, CheckpointSettings
from flowyarn_engine.rpc.commands import StartTimer, StopTimer

TRANSCRIPTS = sorted((Path(__file__).parent / "testdata" / "coordinator").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_checkpoint_coordinator_produces_the_expected_output_for_each_scenario_file(
    path: Path, check_transcript: Callable[..., None]
) -> None:
    check_transcript(path, CoordinatorDriver().run)


class CoordinatorDriver:
    """A driver for a job with a source `s`, its operator coordinator `c`, and a sink `t`.

    The checkpoint interval is 1,000 ms, the minimum pause is 100 ms and the timeout is 500 ms. One
    failure is tolerated. `at MS` sets the time, and `on demand` switches to a job without an
    interval.
    """

    def __init__(self) -> None:
        settings = CheckpointSettings(1000, 500, 100, tolerable_failures=1)
        self.core = CheckpointCoordinator("job", settings, first_id=7)
        self.now_ms = 0

    def run(self, line: str) -> str:
        if line.startswith("at "):
            self.now_ms = int(line[3:])
            return ""
        if line == "on demand":
            settings = CheckpointSettings(timeout_ms=500, on_demand=True)
            self.core = CheckpointCoordinator("job", settings, first_id=1)
            return ""
        return "\n".join(map(self.show, self.core.handle(self.event(*line.split(" ", 2)))))

    def event(self, word: str, name: str = "", rest: str = "") -> msg.Event:
        now_ms = self.now_ms
        match word:
            case "started":
                tasks = {"s": "Source (1/1)", "t": "Sink (1/1)"}
                return msg.Started(tasks, ("s",), {"c": "Source"}, now_ms)
            case "stopped":
                return msg.Stopped("a task has failed", now_ms)
            case "timer":
                return msg.TimerFired(now_ms)
            case "wanted":
                return msg.CheckpointRequested(now_ms)
            case "ended":
                return msg.InputEnded(now_ms)
            case "savepoint":
                savepoint = msg.Savepoint(name, "/s", stop=rest == "stop", drain=rest == "drain")
                return msg.SavepointRequested(savepoint, now_ms)
        checkpoint_id = int(name)
        match word:
            case "directory":
                return msg.DirectoryCreated(checkpoint_id)
            case "cut":
                return msg.CoordinatorSnapshot(checkpoint_id, "c", b"splits")
            case "ack":
                return msg.Acknowledged(checkpoint_id, rest, f"state of {rest}", now_ms)
            case "declined":
                return msg.Declined(checkpoint_id, rest, now_ms)
            case "published":
                return msg.Published(checkpoint_id, now_ms)
        assert word == "refused"
        return msg.NotPublished(checkpoint_id, rest, now_ms)

    def show(self, command: msg.Command) -> str:
        match command:
            case StartTimer():
                return f"timer {command.delay_ms} ms"
            case StopTimer():
                return "stop timer"
            case msg.MakeDirectory():
                return f"make directory {command.checkpoint_id}"
            case msg.EndSources():
                return f"end sources {' '.join(command.attempt_ids)}"
            case msg.SnapshotCoordinators():
                return f"cut {' '.join(command.operator_ids)} for {command.checkpoint_id}"
            case msg.Trigger():
                request_id = command.savepoint.request_id if command.savepoint else ""
                attempts = " ".join(command.attempt_ids)
                return f"trigger {command.checkpoint_id} in {attempts} {request_id}".rstrip()
            case msg.Publish():
                parts = [*command.coordinators.values(), *command.snapshots.values()]
                return f"publish {command.checkpoint_id}: {parts}"
            case msg.Notify():
                outcome = "complete" if command.completed else "given up"
                return f"notify: {command.checkpoint_id} is {outcome}"
            case msg.Sweep():
                return f"sweep before {command.checkpoint_id}"
            case msg.SavepointEnded():
                return f"savepoint {command.savepoint.request_id}: {command.failure or 'complete'}"
            case msg.EndJob():
                return f"the job ends with {command.checkpoint_id}"
        return f"fail job: {command.reason}"


def test_checkpoint_timeout_names_unacknowledged_tasks() -> None:
    settings = CheckpointSettings(interval_ms=10, timeout_ms=10)
    coordinator = CheckpointCoordinator("job", settings, first_id=1)
    tasks = {str(index): f"Map ({index}/5)" for index in range(1, 6)}
    coordinator.handle(msg.Started(tasks, ("1",), {}, 0))
    coordinator.handle(msg.TimerFired(10))
    coordinator.handle(msg.DirectoryCreated(1))
    coordinator.handle(msg.Acknowledged(1, "2", None, 15))
    failed = coordinator.handle(msg.TimerFired(20))[-2]
    reason = "timed out after 10 ms waiting for Map (1/5), Map (3/5), Map (4/5) and 1 more"
    assert failed == msg.FailJob(f"checkpoint 1 failed: {reason}", ("1", "3", "4", "5"))
