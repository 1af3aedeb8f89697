"""Simulation of the job store with leader changes on a slow, unreliable file system."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, cast

import pytest

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import FlowyarnError
from flowyarn_engine.checkpoint.store import NotLeaderError
from flowyarn_engine.jobmanager.jobmaster.job_messages import JobEnd
from flowyarn_engine.jobmanager.storage.job_store import JobStore
from tests.sim.stream_files import ModelFiles
from tests.unit.engine.jobmanager.graphs import graph

SEEDS = int(os.environ.get("FLOW_SIM_SEEDS", "200"))
END = JobEnd(JobStatus.FINISHED, 1, 2)


class World:
    """The minimal simulation that `ModelFiles` needs: randomness and delayed calls."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.late: list[Callable[[], None]] = []
        self.files = ModelFiles(cast(Any, self), lambda source, data: None)
        self.numbers = iter(range(1_000))

    def faulty(self) -> bool:
        return True

    def later(self, delay_ms: int, call: Callable[..., None], *arguments: Any) -> None:
        self.late.append(partial(call, *arguments))

    def jobs(self) -> dict[str, bytes | None]:
        """Return the stored job files and directories by path."""
        return {path: data for path, data in self.files.tree.items() if "/jobs/" in path}

    def insist(self, call: Callable[..., Any], *arguments: Any) -> Any:
        for _ in range(1_000):
            try:
                return call(*arguments)
            except NotLeaderError:
                raise
            except FlowyarnError:
                self.do_late()
        pytest.fail("the call did not succeed in 1000 attempts")

    def do_late(self) -> None:
        """Execute a random subset of the delayed calls that their callers have abandoned."""
        late = [write for write in self.late if self.rng.random() < 0.5]
        self.late = [write for write in self.late if write not in late]
        for write in late:
            write()

    def lead(self) -> JobStore:
        """Return the job store of the next leader, retrying as a restarted JobManager would."""
        while True:
            store = JobStore(self.files, "/ha")
            try:
                store.lead()
            except FlowyarnError:
                self.do_late()
            else:
                return store

    def work(self, store: JobStore, running: set[str], ended: set[str]) -> None:
        """Record a random job submission, restart or termination, as a JobManager does."""
        match self.rng.choice(("keep", "keep", "restarted", "ended")):
            case "keep":
                job_id = f"{next(self.numbers):032x}"
                try:
                    store.keep(graph("a", job_id), {})
                except NotLeaderError:
                    raise
                except FlowyarnError:
                    return  # the client sees the error, but the job may have been stored
                running.add(job_id)
            case "restarted" if running:
                job_id = self.rng.choice(sorted(running))
                self.insist(store.restarted, graph("a", job_id), next(self.numbers))
            case "ended" if running:
                job_id = self.rng.choice(sorted(running))
                self.insist(store.ended, job_id, END)
                running.remove(job_id)
                ended.add(job_id)
        self.do_late()


@pytest.mark.parametrize("seed", range(SEEDS))
def test_job_store_loses_no_job_when_former_leaders_keep_trying_to_write(seed: int) -> None:
    world = World(seed)
    running: set[str] = set()
    ended: set[str] = set()
    deposed: list[JobStore] = []
    for _ in range(5):
        store = world.lead()
        before = world.jobs()
        for old in deposed:  # deposed leaders resume their work
            for _ in range(3):
                with pytest.raises(NotLeaderError):
                    while True:
                        world.work(old, set(running), set())
        assert world.jobs() == before
        jobs = {job_id: world.insist(store.read, job_id) for job_id in world.insist(store.job_ids)}
        assert running <= {job_id for job_id, job in jobs.items() if job.end is None}
        assert ended <= {job_id for job_id, job in jobs.items() if job.end == END}
        for _ in range(world.rng.randrange(8)):
            world.work(store, running, ended)
        deposed.append(store)
