"""Partitions, one-way drops and slow links between flowyarn's own processes."""

from __future__ import annotations

import time
from collections.abc import Callable

import hosts
import pytest
from host_cluster import RESTART_DELAY_S, HostCluster, Job
from hosts import Fault, Host
from processes import await_condition
from time_limits import TimeLimit

TIMEOUT_S = 5
#: The limit from the end of a fault until the output resumes.
RECOVERY_S = 15 + RESTART_DELAY_S

FAULTS: dict[str, Callable[[Host, Host], Fault]] = {
    "partition": hosts.partition,
    "drop": hosts.drop,
    "reverse-drop": lambda first, second: hosts.drop(second, first),
}


def running_job(cluster: HostCluster) -> Job:
    job = cluster.submit()
    job.output.progress()
    return job


def is_named(host: Host, message: str) -> bool:
    return host.name in message or host.address in message


@pytest.mark.extended(except_for=["partition"])
@pytest.mark.parametrize("fault", FAULTS)
def test_output_resumes_after_a_long_fault_between_task_managers(
    fault: str, time_limit: TimeLimit
) -> None:
    with HostCluster(2, heartbeat_timeout_s=TIMEOUT_S) as cluster:
        job = running_job(cluster)
        with FAULTS[fault](*cluster.task_managers):
            with time_limit.measure("detection", 2 * TIMEOUT_S):
                failure = job.await_failure()
            time.sleep(RESTART_DELAY_S + 1)  # the restarted tasks cannot connect either
        time_limit.record("recovery", job.output.progress(), RECOVERY_S)
        assert all(is_named(host, failure) for host in cluster.task_managers), failure
        assert "heartbeat.timeout" in failure
        assert job.output.problems() == []


@pytest.mark.extended
@pytest.mark.parametrize("fault", FAULTS)
def test_output_resumes_after_a_long_fault_toward_the_job_manager(
    fault: str, time_limit: TimeLimit
) -> None:
    with HostCluster(2, heartbeat_timeout_s=TIMEOUT_S) as cluster:
        job = running_job(cluster)
        with FAULTS[fault](cluster.task_managers[0], cluster.job_manager):
            with time_limit.measure("detection", 3 * TIMEOUT_S):
                job.await_failure()
            time.sleep(TIMEOUT_S)
        time_limit.record("recovery", job.output.progress(), RECOVERY_S)
        assert is_named(cluster.task_managers[0], job.failures()[0]), job.failures()
        assert job.output.problems() == []


@pytest.mark.extended
@pytest.mark.parametrize("peer", ["tm2", "jm1"])
def test_output_resumes_soon_after_a_minute_of_partition(peer: str, time_limit: TimeLimit) -> None:
    """Exponential backoff, in TCP or in flowyarn, would wait for up to another minute."""
    with HostCluster(2, heartbeat_timeout_s=TIMEOUT_S) as cluster:
        job = running_job(cluster)
        with hosts.partition(cluster.network["tm1"], cluster.network[peer]):
            time.sleep(65)
        time_limit.record("recovery", job.output.progress(), RECOVERY_S)
        assert job.output.problems() == []


@pytest.mark.extended
@pytest.mark.parametrize("peer", ["tm2", "jm1"])
def test_partition_shorter_than_the_timeout_causes_no_restart(
    peer: str, time_limit: TimeLimit
) -> None:
    """After 28 s, TCP's next retransmission is more than 20 s away."""
    options = {"heartbeat.interval": "1 s"}
    with HostCluster(2, heartbeat_timeout_s=300, options=options) as cluster:
        job = running_job(cluster)
        with hosts.partition(cluster.network["tm1"], cluster.network[peer]):
            time.sleep(28)
        time_limit.record("recovery", job.output.progress(), RECOVERY_S)
        assert job.failures() == []
        assert job.output.problems() == []


@pytest.mark.extended
def test_output_continues_over_slow_and_lossy_links(time_limit: TimeLimit) -> None:
    with HostCluster(2, heartbeat_timeout_s=30) as cluster:
        job = running_job(cluster)
        first, *others = [*cluster.task_managers, cluster.job_manager]
        with (
            hosts.delay(first, *others, delay_s=0.2),
            hosts.lose_packets(first, *others, fraction=0.02),
        ):
            for _ in range(5):
                time_limit.record("recovery", job.output.progress(), RECOVERY_S)
        assert job.failures() == []
        assert job.output.problems() == []


@pytest.mark.extended
def test_job_outlasts_a_shortage_of_slots_after_a_host_has_crashed(time_limit: TimeLimit) -> None:
    options = {"slot.request.timeout": "3 s"}
    with HostCluster(2, heartbeat_timeout_s=TIMEOUT_S, options=options) as cluster:
        job = running_job(cluster)
        host = cluster.task_managers[1]
        host.crash()
        await_condition(lambda: sum("slot" in f.lower() for f in job.failures()) > 1, pause_s=0.5)
        assert is_named(host, job.failures()[0]), job.failures()
        assert "slot" in job.info()
        host.boot()
        cluster.start(host)
        cluster.await_task_managers(2)
        time_limit.record("recovery", job.output.progress(), RECOVERY_S)
        assert job.output.problems() == []
