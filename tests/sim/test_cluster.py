"""Cluster simulation in virtual time: jobs end for the right reason and leak nothing."""

from __future__ import annotations

import os

import pytest

from tests.sim.failover import FailoverWorld
from tests.sim.simulation import World

SEEDS = int(os.environ.get("FLOW_SIM_SEEDS", "200"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_whatever_happens_jobs_end_for_the_right_reason(seed: int) -> None:
    world = World(seed)
    try:
        world.run()
    except AssertionError:
        print(f"\nreplay: python -m tests.sim.replay {seed}  (virtual time {world.now} ms)")
        raise


@pytest.mark.parametrize("seed", range(SEEDS))
def test_jobs_outlive_their_job_manager(seed: int) -> None:
    FailoverWorld(seed).run()


def test_a_seed_replays_exactly() -> None:
    first, second = World(7), World(7)
    first.run()
    second.run()
    assert first.properties.statuses == second.properties.statuses
    assert first.properties.ended == second.properties.ended
