"""Simulation of a streaming job with the real checkpointing state machines and store.

The job reads splits of numbered records, counts them by key and commits the results. Tasks,
coordinator processes, JobManagers and the file system can fail, slow down, or pause and resume. In
the end, each record must have been committed exactly once, with the same count as without faults.
"""

from __future__ import annotations

import heapq
import json
from collections import Counter as Tally
from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any

from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.coordinator import CheckpointSettings
from flowyarn_engine.checkpoint.shared import SHARED
from tests.sim.stream_files import DIRECTORY, ModelFiles
from tests.sim.stream_leader import SPLITS, Leader, committables
from tests.sim.stream_tasks import LOCAL_DISK, Reader

#: Faults occur only before this time. The job must then finish by END_MS.
HEAL_MS = 1_500
END_MS = 20_000


class Wire:
    """A one-way link that delivers messages in order, each after a random delay."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.last = 0

    def send(self, call: Callable[..., None], *args: Any) -> None:
        self.last = max(self.last, self.world.now + self.world.rng.choice((0, 1, 1, 3, 15)))
        self.world.at(self.last, call, *args)


class World:
    """One simulation run for a seed, including the actual state that the checks use."""

    def __init__(self, seed: int) -> None:
        rng = self.rng = Random(seed)
        self.now = 0
        self._sequence = count()
        self._events: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self.splits = [rng.randrange(1, 25) for _ in range(rng.randrange(1, 6))]
        self.keys = rng.randrange(1, 12)
        self.settings = CheckpointSettings(
            interval_ms=rng.choice((20, 60, 150)),
            timeout_ms=rng.choice((150, 400)),
            min_pause_ms=rng.choice((0, 10)),
            tolerable_failures=rng.choice((0, 1, 1_000)),
        )
        self.commit_ms = rng.choice((5, 30, 200))
        self.cruel = rng.random() < 0.5
        self.files = ModelFiles(self, self.published)
        self.files.tree[LOCAL_DISK] = DIRECTORY
        self.prepared: dict[str, Any] = {}
        self.committed: dict[str, Any] = {}
        self.complete: set[str] = set()
        #: The number of jobs that completed a savepoint in order to stop with it.
        self.stopped = 0
        #: The leader that received each savepoint request and its response, by directory.
        self.savepoints: dict[str, tuple[Leader, str]] = {}
        #: The jobs whose result is recorded. The result is written before any files are deleted,
        #: and it prevents the job from restarting.
        self.results: set[int] = set()
        self.finished: Leader | None = None
        #: The printed records, and whether a failure occurred, which allows duplicates.
        self.printed: list[Any] = []
        self.has_failed = False
        #: The savepoint from which the job started.
        self.savepoint = ""
        self.jobs = 0
        self.leaders: list[Leader] = []
        self.start_job()
        self.plan_faults()

    # ---------------------------------------------------------------- time

    def at(self, at_ms: int, call: Callable[..., None], *args: Any) -> None:
        heapq.heappush(self._events, (at_ms, next(self._sequence), call, args))

    def later(self, delay_ms: int, call: Callable[..., None], *args: Any) -> None:
        self.at(self.now + delay_ms, call, *args)

    def wire(self) -> Wire:
        return Wire(self)

    def faulty(self) -> bool:
        return 0 < self.now < HEAL_MS

    def run(self) -> None:
        """Run until the job finishes, then check the final state."""
        while self.finished is None:
            self.now += 1
            assert self.now < END_MS, "the job did not finish in time"
            while self._events and self._events[0][0] <= self.now:
                _, _, call, args = heapq.heappop(self._events)
                call(*args)
            for leader in self.leaders:
                for task in leader.tasks if leader.alive else ():
                    if self.rng.random() < 0.5:
                        task.step()
        self.check_end(self.finished)

    def start_job(self) -> None:
        """Submit the job, from a savepoint if one exists."""
        self.jobs += 1
        self.directory = f"/checkpoints/{self.jobs}"
        self.leaders.append(Leader(self, len(self.leaders) + 1))
        failures, self.files.failures = self.files.failures, 0
        self.leaders[-1].store.submit()
        self.files.failures = failures
        self.later(0, self.leaders[-1].restart)

    def job_ended(self, leader: Leader) -> None:
        """Finish the run, or start a new job if this job was stopped with a savepoint."""
        if leader.job != self.jobs or self.finished is not None:
            return  # Another leader has already reported the job's end.
        assert self.directory not in self.files.tree, (
            "the job's checkpoint directory was not removed"
        )
        if self.savepoint:
            self.start_job()
        else:
            self.finished = leader

    # ---------------------------------------------------------------- faults

    def plan_faults(self) -> None:
        rng = self.rng
        for _ in range(rng.choice((0, 1, 2, 4, 8))):
            fault = rng.choice((self.kill, self.kill, self.silence, self.depose))
            self.at(rng.randrange(1, HEAL_MS), fault)
        for number in range(rng.choice((0, 0, 1, 3))):
            asked_ms = rng.randrange(1, rng.choice((60, 300, HEAL_MS)))
            self.at(asked_ms, self.ask_savepoint, f"/savepoints/{number}")

    def kill(self) -> None:
        """Simulate the crash of a task or the coordinator process."""
        self.leaders[-1].fail("killed")

    def strike(self, leader: Leader) -> None:
        """Inject crashes while a failed publication's outcome is unknown, the most harmful time."""
        if self.cruel and self.faulty():
            for earliest, latest in ((1, 10), (30, 100), (100, 200)):
                self.later(self.rng.randrange(earliest, latest), leader.fail, "killed")

    def silence(self) -> None:
        """Stall a random input channel."""
        channels = [edge for task in self.leaders[-1].tasks for edge in task.inputs]
        if channels:
            self.rng.choice(channels).silent_until = self.now + self.rng.randrange(1, 300)

    def depose(self) -> None:
        """Start a new leader. The old leader is either dead or unaware of the change."""
        self.has_failed = True
        old = self.leaders[-1]
        old.alive = self.rng.random() < 0.7
        self.leaders.append(Leader(self, old.epoch + 1))
        self.later(self.rng.randrange(1, 50), self.leaders[-1].restart)

    def ask_savepoint(self, directory: str) -> None:
        if self.leaders[-1].core is not None:
            self.savepoints[directory] = (self.leaders[-1], "")
            savepoint = msg.Savepoint(directory, directory, stop=self.rng.random() < 0.5)
            self.leaders[-1].post(msg.SavepointRequested(savepoint, 0))

    # --------------------------------------------------------------------- actual state and checks

    def published(self, source: str, data: bytes) -> None:
        """Validate and record a checkpoint that has just completed."""
        content = metadata.read(data, source)
        owners = Tally(json.loads(next(o.coordinator for o in content.operators if o.id == SPLITS)))
        for operator in content.operators:
            for subtask in operator.subtasks if operator.id == Reader.kind else ():
                for section in subtask.sections:
                    directory = f"{self.directory}/chk-{content.checkpoint_id}"
                    state = json.loads(self.files.tree[f"{directory}/{section.file}"] or b"")
                    owners.update(number for number, _ in state)
        assert all(times == 1 for times in owners.values()), "a split has two owners"
        for section in [
            section for o in content.operators for s in o.subtasks for section in s.sections
        ]:
            private_file = f"{self.directory}/chk-{content.checkpoint_id}/{section.file}"
            for file in [f"{self.directory}/{SHARED}/{name}" for name in section.shared] or [
                private_file
            ]:
                assert file in self.files.tree, (
                    f"{file} belongs to a completed checkpoint but is missing"
                )
        self.complete.update(committables(content))

    def commit(self, name: str) -> None:
        """Make results visible. Repeated, late and concurrent commits are allowed."""
        assert name in self.complete, f"{name} was committed without a completed checkpoint"
        if name not in self.committed:
            assert name in self.prepared, f"{name} was cleaned up before its commit"
            self.committed[name] = self.prepared.pop(name)

    def clean_up(self, before: tuple[int, int], referenced: set[str]) -> None:
        """Remove results that earlier attempts prepared and that the checkpoint does not
        contain.
        """
        for name in list(self.prepared):
            epoch, run, *_ = name.split("-")
            if name not in referenced and (int(epoch), int(run)) < before:
                del self.prepared[name]

    def answer(self, command: msg.SavepointEnded) -> None:
        directory = command.savepoint.directory
        leader, answer = self.savepoints[directory]
        assert not answer, "a savepoint was answered twice"
        self.savepoints[directory] = (leader, command.failure or "complete")
        self.stopped += command.savepoint.stop and not command.failure

    def check_end(self, leader: Leader) -> None:
        rows = [row for part in self.committed.values() for row in part]
        origins = Tally(origin for origin, _, _ in rows)
        expected = {(n, index) for n, length in enumerate(self.splits) for index in range(length)}
        assert set(origins) == expected, f"lost: {sorted(expected - set(origins))}"
        assert max(origins.values()) == 1, "records are committed twice"
        for key in range(self.keys):
            counts = sorted(number for _, row_key, number in rows if row_key == key)
            assert counts == list(range(1, len(counts) + 1)), f"key {key} was counted as {counts}"
        left = [name for name in self.prepared if name.startswith(f"{leader.epoch}-")]
        assert not left, f"neither committed nor cleaned up: {left}"
        assert self.has_failed or self.jobs == self.stopped + 1, (
            "a job did not stop with its savepoint"
        )
        assert self.has_failed or len(self.printed) == len(rows), "results were printed twice"
        for directory, (requester, answer) in self.savepoints.items():
            assert answer or requester is not leader, (
                f"savepoint request {directory} was never answered"
            )
            if answer == "complete":
                content = metadata.read(self.files.tree[f"{directory}/_metadata"] or b"", directory)
                subtasks = [
                    subtask for operator in content.operators for subtask in operator.subtasks
                ]
                for section in [section for subtask in subtasks for section in subtask.sections]:
                    assert f"{directory}/{section.file}" in self.files.tree, (
                        "a savepoint is not self-contained"
                    )
