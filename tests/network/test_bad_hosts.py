"""A job on a standalone cluster leaves a host on which it keeps failing, if it can."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import hosts
import pytest
from host_cluster import RESTART_DELAY_S, HostCluster, Job
from processes import await_condition

THREE_ATTEMPTS: Final = {"restart-strategy.fixed-delay.attempts": 3}


@pytest.fixture
def cluster() -> Iterator[HostCluster]:
    with HostCluster(task_managers=3) as cluster:
        yield cluster


def running_job(cluster: HostCluster, **options: object) -> Job:
    job = cluster.submit(options=options)
    job.output.progress()
    return job


def excluded(job: Job) -> list[str]:
    return [exclusion["host"] for exclusion in job.get()["excluded-hosts"]]


def await_restarts(job: Job, count: int) -> None:
    await_condition(lambda: job.get()["restarts"] >= count, pause_s=0.1)


@pytest.mark.extended
def test_job_with_three_attempts_leaves_a_broken_host(cluster: HostCluster) -> None:
    job = running_job(cluster, **THREE_ATTEMPTS)
    bad = job.hosts()[0]
    bad.run("touch /tmp/broken")
    await_restarts(job, 2)
    job.output.progress()
    assert bad not in job.hosts()
    assert job.output.problems() == []
    assert job.get()["restarts"] == 2
    [exclusion] = job.get()["excluded-hosts"]
    assert exclusion["host"] == bad.name
    assert exclusion["until"] - exclusion["since"] == (3600 + RESTART_DELAY_S) * 1000
    info = job.info()
    assert f"Host {bad.name} is excluded for another 59 min after 2 failures" in info
    assert f"the last on {bad.name}: OSError: [Errno 5] Input/output error" in info


@pytest.mark.extended
def test_job_leaves_a_host_that_cannot_write_checkpoints(cluster: HostCluster) -> None:
    no_inline_state = {"execution.checkpointing.data-inline-threshold": 0}
    job = running_job(cluster, **THREE_ATTEMPTS, **no_inline_state)
    bad, directory = job.hosts()[0], cluster.directory / "checkpoints"
    bad.run(["mount", "--bind", "-o", "ro", directory, directory])
    await_restarts(job, 2)
    job.output.progress()
    assert excluded(job) == [bad.name] and bad not in job.hosts()
    assert "checkpoint" in job.get()["excluded-hosts"][0]["reason"]
    assert job.output.problems() == []


@pytest.mark.extended
def test_job_leaves_a_pair_that_stays_partitioned() -> None:
    # The window is shorter than the time that it takes to notice the partition.
    window = {"jobmanager.exclude-on-failure.window": "1 s"}
    with HostCluster(task_managers=3, heartbeat_timeout_s=5) as cluster:
        job = running_job(cluster, **THREE_ATTEMPTS, **window)
        pair = job.hosts()
        with hosts.partition(*pair):
            await_restarts(job, 2)
            job.output.progress()
            assert len(set(pair) & set(job.hosts())) == 1
            assert job.output.problems() == []
        [exclusion] = job.get()["excluded-hosts"]
        assert "between" in exclusion["reason"]
        assert all(host.name in exclusion["reason"] for host in pair)


@pytest.mark.extended
def test_job_stays_until_another_host_joins_and_its_exclusion_expires() -> None:
    with HostCluster(task_managers=2) as cluster:
        job = running_job(cluster, **{"jobmanager.exclude-on-failure.timeout": "30 s"})
        bad = job.hosts()[0]
        bad.run("touch /tmp/broken")
        await_restarts(job, 4)
        assert excluded(job) == [bad.name]
        assert all(
            "Input/output error" in failure or bad.name in failure for failure in job.failures()
        )
        spare = cluster.add_task_manager()
        job.output.progress()
        assert spare in job.hosts() and bad not in job.hosts()
        await_condition(lambda: not excluded(job), pause_s=0.5)
        assert job.output.problems() == []


@pytest.mark.extended
def test_failure_on_every_host_excludes_none_in_the_end(cluster: HostCluster) -> None:
    job = cluster.submit(parallelism=1)
    job.output.progress()
    for host in cluster.task_managers:
        host.run("touch /tmp/broken")
    await_restarts(job, 7)
    assert excluded(job) == []
    for host in cluster.task_managers:
        host.run("rm /tmp/broken")
    job.output.progress()
    assert job.output.problems() == []


@pytest.mark.extended
def test_job_returns_to_a_repaired_host_when_it_has_nowhere_else_to_go(
    cluster: HostCluster,
) -> None:
    job = running_job(cluster)
    first = job.hosts()[0]
    [spare] = set(cluster.task_managers) - set(job.hosts())
    first.run("touch /tmp/broken")
    await_restarts(job, 2)
    job.output.progress()
    first.run("rm /tmp/broken")
    spare.run("touch /tmp/broken")
    await_restarts(job, 5)
    job.output.progress()
    assert first in job.hosts() and excluded(job) == [spare.name]
    assert job.output.problems() == []
