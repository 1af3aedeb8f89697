"""The simulation finds every bug on the list within 600 seeds."""

from __future__ import annotations

import pytest

from tests.sim.bad_hosts import RelocationWorld
from tests.sim.checkpoint_bugs import CHECKPOINT_BUGS
from tests.sim.host_bugs import HOST_BUGS
from tests.sim.local_recovery import LocalRecoveryWorld
from tests.sim.placement_bugs import PLACEMENT_BUGS
from tests.sim.planted_bugs import PLANTED_BUGS
from tests.sim.properties import Violation
from tests.sim.simulation import World

SEEDS = 600
BUGS = PLANTED_BUGS | CHECKPOINT_BUGS


@pytest.mark.parametrize("bug", BUGS)
@pytest.mark.extended
def test_simulation_detects_each_deliberately_injected_bug(
    bug: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(*BUGS[bug])
    for seed in range(SEEDS):
        try:
            World(seed).run()
        except (AssertionError, KeyError, ValueError):
            return
    pytest.fail(f"{bug} was not found in {SEEDS} seeds")


@pytest.mark.parametrize("bug", HOST_BUGS)
@pytest.mark.extended
def test_simulation_of_bad_hosts_detects_each_deliberately_injected_bug(
    bug: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(*HOST_BUGS[bug])
    with pytest.raises(Violation):
        for seed in range(SEEDS):
            RelocationWorld(seed).run()


@pytest.mark.parametrize("bug", PLACEMENT_BUGS)
@pytest.mark.extended
def test_simulation_of_local_recovery_detects_each_deliberately_injected_bug(
    bug: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(*PLACEMENT_BUGS[bug])
    with pytest.raises(Violation, match="has its state|still needs"):
        for seed in range(SEEDS):
            LocalRecoveryWorld(seed).run()


def test_at_least_twenty_bugs_are_defined_for_injection() -> None:
    assert len(BUGS) >= 20
