"""Tests for the actions that `flow apply` plans from the desired and the observed jobs."""

from __future__ import annotations

import pytest

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError
from flowyarn.tools.apply.manifest import JobSpec
from flowyarn.tools.apply.plan import Action, DesiredJob, ObservedJob, decide
from flowyarn.tools.apply.versions import Version

ONE = Version("program 1", "options 1", "environment 1")
TWO = Version("program 2", "options 1", "environment 1")
THREE = Version("program 2", "options 2", "environment 1")


def wanted(version: Version = ONE, **fields: object) -> DesiredJob:
    return DesiredJob(JobSpec(name="job", program="job.py", **fields), version)  # type: ignore[arg-type]


def observed_job(
    status: JobStatus, version: Version = ONE, state_path: str | None = None, start_ms: int = 1
) -> ObservedJob:
    return ObservedJob("job", f"id {start_ms}", version, status, start_ms, state_path)


@pytest.mark.parametrize(
    ("there", "action", "reason", "begins_from"),
    [
        ([], Action.START, "new", None),
        ([observed_job(JobStatus.RUNNING)], Action.KEEP, "unchanged", None),
        ([observed_job(JobStatus.RESTARTING)], Action.KEEP, "unchanged", None),
        ([observed_job(JobStatus.RUNNING, TWO)], Action.UPGRADE, "program has changed", None),
        (
            [observed_job(JobStatus.RUNNING, THREE)],
            Action.UPGRADE,
            "program and options have changed",
            None,
        ),
        ([observed_job(JobStatus.FINISHED)], Action.KEEP, "finished", None),
        (
            [observed_job(JobStatus.FINISHED, TWO)],
            Action.START,
            "finished, and changed since then",
            None,
        ),
        (
            [observed_job(JobStatus.FINISHED, state_path="savepoint")],
            Action.START,
            "was stopped; resuming",
            "savepoint",
        ),
        (
            [observed_job(JobStatus.FAILED, state_path="chk-7")],
            Action.START,
            "was failed; resuming",
            "chk-7",
        ),
        (
            [observed_job(JobStatus.CANCELED)],
            Action.START,
            "was canceled; starting without state",
            None,
        ),
        (
            [
                observed_job(JobStatus.FINISHED, state_path="old"),
                observed_job(JobStatus.RUNNING, start_ms=2),
            ],
            Action.KEEP,
            "unchanged",
            None,
        ),
        (
            [
                observed_job(JobStatus.FINISHED, state_path="old"),
                observed_job(JobStatus.FINISHED, state_path="new", start_ms=2),
            ],
            Action.START,
            "was stopped; resuming",
            "new",
        ),
    ],
)
def test_flow_apply_chooses_its_action_from_the_status_and_version_of_the_deployed_job(
    there: list[ObservedJob], action: Action, reason: str, begins_from: str | None
) -> None:
    (change,) = decide([wanted()], there)
    assert (change.action, change.reason, change.restore_path) == (action, reason, begins_from)


def test_new_job_starts_from_initial_savepoint() -> None:
    (change,) = decide([wanted(initial_savepoint_path="first")], [])
    assert change.restore_path == "first"


def test_failed_job_with_stateless_upgrade_mode_restarts_without_its_checkpoint() -> None:
    (change,) = decide(
        [wanted(upgrade_mode="stateless")], [observed_job(JobStatus.FAILED, state_path="chk-7")]
    )
    assert (change.reason, change.restore_path) == ("was failed; starting without state", None)


def test_job_declared_as_suspended_is_stopped_and_not_restarted() -> None:
    running = observed_job(JobStatus.RUNNING)
    (change,) = decide([wanted(state="suspended")], [running])
    assert (change.action, change.job) == (Action.STOP, running)
    (change,) = decide(
        [wanted(state="suspended")], [observed_job(JobStatus.FINISHED, state_path="savepoint")]
    )
    assert change.action is Action.KEEP


def test_job_removed_from_jobs_yaml_is_stopped_only_with_the_prune_option() -> None:
    running = observed_job(JobStatus.RUNNING)
    assert [decision.action for decision in decide([], [running])] == [Action.KEEP]
    assert [decision.action for decision in decide([], [running], prune=True)] == [Action.STOP]
    assert decide([], [observed_job(JobStatus.FINISHED, state_path="savepoint")], prune=True) == []


def test_flow_apply_fails_if_two_running_jobs_match_one_declared_job() -> None:
    with pytest.raises(ClusterError, match="2 jobs are running for job"):
        decide(
            [wanted()],
            [observed_job(JobStatus.RUNNING), observed_job(JobStatus.RUNNING, start_ms=2)],
        )
