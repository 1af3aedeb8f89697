"""A simulation in which a long-running job is often restarted, rescaled and saved.

The random jobs of `World` rarely survive long enough to exercise the placement of their subtasks.
"""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from flowyarn_engine.checkpoint.messages import Savepoint
from tests.sim.checkpoint_properties import CheckpointProperties
from tests.sim.simulation import EPOCH, HEAL_MS, World
from tests.sim.storage import Storage
from tests.sim.workload import random_checkpoints


class LocalRecoveryWorld(World):
    """One unbounded job that always restarts, on small TaskManagers that fail twice as often."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        rng, job = self.rng, next(iter(self.jobs.values()))
        checkpoints = random_checkpoints(rng, job.graph)
        schedule = structs.replace(checkpoints.schedule, interval_ms=2_000, on_demand=False)
        requests = [
            Savepoint(f"rescale-{number}", stop=True, parallelism=rng.randrange(1, 4))
            if number % 2
            else Savepoint(f"savepoint-{number}", f"/savepoints/{number}")
            for number in range(8)
        ]
        job = replace(
            job,
            endless=True,
            failure_rate=0.0,
            submit_ms=1,
            cancel_ms=HEAL_MS + 5_000,
            strategy_name="exponential",
            restarts_max=None,
            checkpoints=structs.replace(checkpoints, schedule=schedule, at_end=False),
            desired_state=[(rng.randrange(2, HEAL_MS), request) for request in requests],
        )
        self.jobs, self.storages = {job.id: job}, {job.id: Storage(self, job)}
        self.checkpoint_properties = CheckpointProperties(self)
        self.plane = self.new_plane(EPOCH)
        self.later(rng.randrange(1, 3_000), self.misfortune)
        for _ in range(3 if self.framework is None else 0):
            self.start_standalone(2)
