"""Stream simulation in virtual time: records are committed exactly once despite faults."""

from __future__ import annotations

import os

import pytest

from tests.sim.stream import World
from tests.sim.stream_bugs import STREAM_BUGS

SEEDS = int(os.environ.get("FLOW_SIM_SEEDS", "200"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_records_are_committed_exactly_once_under_random_faults(seed: int) -> None:
    world = World(seed)
    try:
        world.run()
    except AssertionError:
        print(f"\nreplay: python -m tests.sim.stream_replay {seed}  (virtual time {world.now} ms)")
        raise


@pytest.mark.parametrize("bug", STREAM_BUGS)
@pytest.mark.extended
def test_stream_simulation_detects_each_deliberately_injected_bug(
    bug: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(*STREAM_BUGS[bug])
    for seed in range(200):
        try:
            World(seed).run()
        except (AssertionError, LookupError):
            return
    pytest.fail(f"{bug} was not found in 200 seeds")
