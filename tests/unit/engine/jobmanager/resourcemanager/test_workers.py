"""Transcript tests of requesting and releasing workers. See conftest.py for the format."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from flowyarn_engine.jobmanager.resourcemanager import workers as w
from flowyarn_engine.rpc.commands import StartTimer, StopTimer

TRANSCRIPTS = sorted((Path(__file__).parent / "testdata" / "workers").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_workers_are_requested_and_released_as_expected_for_each_scenario_file(
    path: Path, check_transcript: Callable[..., None]
) -> None:
    check_transcript(path, WorkersDriver().run)


def test_failed_starts_do_not_count_while_an_earlier_worker_is_still_starting() -> None:
    driver = WorkersDriver()
    for line in ("workers 1 2", "settle 0", "ended w2 bad", "settle 0", "ended w3 bad", "settle 0"):
        driver.run(line)
    assert driver.workers.failed_starts() == (0, "w3: bad")
    driver.run("ended w1 worse")
    assert driver.workers.failed_starts() == (2, "w1: worse")


class WorkersDriver:
    """Runs transcript commands against `Workers`.

    Commands: `workers SLOTS MINIMUM [SLOTS_MAX]`, `at MS`, `settle MISSING`, `allocated W HOST`,
    `registered W`, `idle W`, `used W`, `lost W`, `ended W REASON`, `timer KIND [W]`, `wait REASON`,
    `why`, `to come`.
    """

    def __init__(self) -> None:
        self.workers = w.Workers(w.WorkerSettings(slots=1))
        self.at_ms = 0

    def run(self, line: str) -> str:
        word, *rest = line.split(" ", 2)
        match word:
            case "workers":
                slots, minimum, *most = map(int, line.split(" ")[1:])
                self.workers = w.Workers(
                    w.WorkerSettings(
                        slots=slots,
                        minimum=minimum,
                        slots_max=most[0] if most else None,
                        failures_per_minute=3,
                        prefix="w",
                    )
                )
                return ""
            case "at":
                self.at_ms = int(rest[0])
                return ""
            case "why":
                return self.workers.waiting_reason() or "(nothing to say)"
            case "to":
                return f"slots: {self.workers.obtainable_slots()}"
            case "settle":
                return self.show(self.workers.settle(int(rest[0]), self.at_ms))
        return self.show(self.workers.handle(self.event(word, *rest)))

    def event(self, word: str, name: str, more: str = "") -> w.WorkerEvent:
        match word:
            case "allocated":
                return w.WorkerAllocated(name, more, self.at_ms)
            case "ended":
                return w.WorkerEnded(name, more, self.at_ms)
            case "timer":
                return w.WorkerTimer((f"worker-{name}", more), self.at_ms)
            case "wait":
                return w.WorkersWait(f"{name} {more}".strip())
        kinds = {
            "registered": w.WorkerRegistered,
            "idle": w.WorkerIdle,
            "used": w.WorkerUsed,
            "lost": w.WorkerLost,
        }
        return kinds[word](name)

    def show(self, commands: list[w.WorkerCommand]) -> str:
        return "\n".join(map(self.show_one, commands))

    def show_one(self, command: w.WorkerCommand) -> str:
        match command:
            case w.RequestWorker():
                return f"request {command.worker_id}"
            case w.ReleaseWorker():
                return f"release {command.worker_id} ({command.reason})"
            case StartTimer():
                return f"start timer {' '.join(command.key).strip()} {command.delay_ms} ms"
            case StopTimer():
                return f"stop timer {' '.join(command.key).strip()}"
