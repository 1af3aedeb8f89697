"""Tests for the selection of jobs that `flow apply --rehearse` rehearses."""

from __future__ import annotations

import pytest

from flowyarn.cli import rehearse
from flowyarn.cli.apply import _rehearse
from flowyarn.common.job_status import JobStatus
from flowyarn.tools.apply.manifest import JobSpec
from flowyarn.tools.apply.plan import Action, Change, ObservedJob
from flowyarn.tools.apply.versions import Version
from flowyarn.tools.options import ClusterOptions, YarnOptions


def test_flow_apply_performs_a_dry_run_only_for_jobs_that_would_be_upgraded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tried = []

    def rehearsed(program, cluster, yarn, against, allowed):  # type: ignore[no-untyped-def]
        tried.append((program.program, dict(cluster.properties), against))
        return int(program.program == "a.py")

    monkeypatch.setattr(rehearse, "rehearse_program", rehearsed)
    specs = {
        name: JobSpec(name=name, program=f"{name}.py", configuration={"k": name}) for name in "abc"
    }

    def upgrade(name: str) -> Change:
        job = ObservedJob(name, f"id {name}", Version("", "", ""), JobStatus.RUNNING, 1)
        return Change(name, Action.UPGRADE, "program has changed", job)

    changes = [upgrade("a"), upgrade("b"), Change("c", Action.START, "new")]
    assert _rehearse(changes, specs, ClusterOptions(), YarnOptions(), ()) == 1
    assert tried == [("a.py", {"k": "a"}, "id a"), ("b.py", {"k": "b"}, "id b")]
