"""Cluster simulation in virtual time: jobs end for the right reason and leak nothing."""

from __future__ import annotations

import os

import pytest

from tests.sim.bad_hosts import BadHostWorld, RelocationWorld
from tests.sim.failover import FailoverWorld
from tests.sim.local_recovery import LocalRecoveryWorld
from tests.sim.simulation import World

SEEDS = int(os.environ.get("FLOW_SIM_SEEDS", "200"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_jobs_end_for_expected_reason_under_random_faults(seed: int) -> None:
    world = World(seed)
    try:
        world.run()
    except AssertionError:
        print(f"\nreplay: python -m tests.sim.replay {seed}  (virtual time {world.now} ms)")
        raise


@pytest.mark.parametrize("seed", range(SEEDS))
def test_jobs_survive_job_manager_failover(seed: int) -> None:
    FailoverWorld(seed).run()


@pytest.mark.parametrize("seed", range(SEEDS // 4))
@pytest.mark.parametrize("kind", [BadHostWorld, RelocationWorld])
def test_jobs_cope_with_bad_hosts_and_broken_connections(kind: type[World], seed: int) -> None:
    try:
        kind(seed).run()
    except AssertionError:
        print(f"\nreplay: python -m tests.sim.replay {kind.__name__}:{seed}")
        raise


@pytest.mark.parametrize("seed", range(SEEDS // 10))
def test_subtasks_return_to_their_task_managers(seed: int) -> None:
    try:
        LocalRecoveryWorld(seed).run()
    except AssertionError:
        print(f"\nreplay: python -m tests.sim.replay LocalRecoveryWorld:{seed}")
        raise


def test_simulation_is_deterministic_for_same_seed() -> None:
    first, second = World(7), World(7)
    first.run()
    second.run()
    assert first.properties.statuses == second.properties.statuses
    assert first.properties.ended == second.properties.ended
