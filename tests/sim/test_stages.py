"""Simulation of batch jobs that run in stages, and of planted bugs that it must detect."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

import pytest

from flowyarn_engine.jobmanager.control import control_plane
from flowyarn_engine.jobmanager.jobmaster.operator_events import OperatorEvents
from flowyarn_engine.jobmanager.jobmaster.stage_scheduler import (
    DiscardResults,
    StageScheduler,
    StageState,
)
from flowyarn_engine.jobmanager.jobmaster.staged_job_master import StagedJobMaster
from tests.sim.stages import StagedWorld

SEEDS = int(os.environ.get("FLOW_SIM_SEEDS", "200"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_staged_jobs_commit_once_and_leave_nothing_under_random_faults(seed: int) -> None:
    StagedWorld(seed).run()


def _discarding_at_start() -> AbstractContextManager[Any]:
    start = StageScheduler._start_stage

    def start_and_discard(self: StageScheduler, number: int, state: StageState) -> None:
        start(self, number, state)
        self._commands += [DiscardResults(edge.index) for edge in state.stage.inputs]

    return patch.object(StageScheduler, "_start_stage", start_and_discard)


BUGS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    "results are deleted too early": _discarding_at_start,
    "preemption counts": lambda: patch.object(control_plane, "is_preemption", lambda _: False),
    "the final checkpoint is skipped": lambda: patch.object(
        StagedJobMaster, "_settle", StagedJobMaster.__mro__[1].__dict__["_settle"]
    ),
    "a failover discards the final checkpoint": lambda: patch.object(
        StagedJobMaster, "_opened", StagedJobMaster.__mro__[1].__dict__["_opened"]
    ),
    "results do not reach the coordinator": lambda: patch.object(
        OperatorEvents, "from_task", lambda *_: []
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_planted_bug_is_detected(bug: str) -> None:
    with BUGS[bug](), pytest.raises(AssertionError):
        for seed in range(400):
            StagedWorld(seed).run()
