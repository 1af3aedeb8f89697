"""The rules by which a job excludes hosts. tests/sim/bad_hosts.py tests their effect on a job."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import (
    ExclusionDue,
    ExclusionSettings,
    HostExclusions,
    HostsFailed,
)
from flowyarn_engine.jobmanager.settings import exclusion_settings
from flowyarn_engine.rpc.commands import StartTimer, StopTimer

WINDOW_MS, TIMEOUT_MS = 100_000, 500_000


@pytest.fixture
def job() -> HostExclusions:
    return HostExclusions("job", ExclusionSettings(2, WINDOW_MS, TIMEOUT_MS, hosts_max=2))


def fail(
    job: HostExclusions, failures: str, at_ms: int = 0, cause: str = "I/O", **more: Any
) -> str:
    """Report failures, such as "a ab" for host a and then the pair a and b. Return the excluded."""
    for hosts in failures.split():
        job.handle(HostsFailed(tuple(hosts), cause, "OSError", at_ms, **more))
    return "".join(job.excluded)


@pytest.mark.parametrize(
    ("failures", "excluded"),
    [
        ("a", ""),
        ("a b c", ""),
        ("a b a", "a"),
        ("a a b b", "ab"),
        ("ab ab", "a"),
        ("ab ba ab ab", "b"),
        ("ab cb", "b"),
        ("ab ab cb", "b"),
        ("b ab", "b"),
    ],
)
def test_repeated_failures_exclude_one_host(
    job: HostExclusions, failures: str, excluded: str
) -> None:
    assert fail(job, failures) == excluded


@pytest.mark.parametrize(("later_ms", "excluded"), [(-1, "a"), (0, "")])
def test_window_is_extended_by_the_restart_delay_and_the_detection_time(
    job: HostExclusions, later_ms: int, excluded: str
) -> None:
    fail(job, "a", delay_ms=7, detection_ms=30)
    assert fail(job, "a", WINDOW_MS + 37 + later_ms) == excluded


def test_exclusion_expires_after_the_last_failure_on_its_host(job: HostExclusions) -> None:
    fail(job, "a a")
    fail(job, "a", 1_000)
    assert job.excluded["a"].reason == "3 failures, the last on a: OSError"
    assert job.handle(ExclusionDue(TIMEOUT_MS)) == [StartTimer(("exclusion", "job"), 1_000)]
    assert job.handle(ExclusionDue(TIMEOUT_MS + 1_000))[-1] == StopTimer(("exclusion", "job"))
    assert not job.excluded


def test_only_host_is_never_excluded(job: HostExclusions) -> None:
    assert fail(job, "a a a", cluster_hosts=1) == ""


def test_new_cause_replaces_the_oldest_exclusion_at_the_limit(job: HostExclusions) -> None:
    fail(job, "a a b b")
    assert fail(job, "c c", cause="full disk") == "bc"


def test_failure_that_follows_the_job_is_ignored_for_the_window(job: HostExclusions) -> None:
    assert fail(job, "a a b b c c") == ""
    assert fail(job, "c c", WINDOW_MS - 1) == ""
    assert fail(job, "d d", WINDOW_MS - 1, cause="full disk") == "d"
    assert fail(job, "c c", WINDOW_MS) == "dc"


def test_failure_counts_again_after_the_job_has_made_progress(job: HostExclusions) -> None:
    assert fail(job, "a a b b", cluster_hosts=2) == ""
    assert fail(job, "b b", cluster_hosts=2, progress=1) == "b"
    assert fail(job, "a a", cluster_hosts=2, progress=2) == "a"


def test_options_of_the_job_override_those_of_the_cluster() -> None:
    prefix = "jobmanager.exclude-on-failure."
    cluster = Configuration({f"{prefix}max-hosts": "5", f"{prefix}timeout": "9 s"})
    options = {f"{prefix}timeout": "2 s", f"{prefix}window": "3 s"}
    options[f"{prefix}max-failures-per-host"] = "4"
    settings = exclusion_settings(cluster, JobGraph(configuration=options))
    assert settings == ExclusionSettings(4, window_ms=3_000, timeout_ms=2_000, hosts_max=5)
    assert exclusion_settings(Configuration(), JobGraph()) == ExclusionSettings()
    disabled = exclusion_settings(cluster, JobGraph(configuration={f"{prefix}enabled": "false"}))
    assert fail(HostExclusions("job", disabled), "a a a") == ""
