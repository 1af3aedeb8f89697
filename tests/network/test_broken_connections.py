"""A data connection breaks, but both TaskManagers keep their connection to the JobManager."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

import hosts
import pytest
from host_cluster import RESTART_DELAY_S, HostCluster, Job, data_connections
from hosts import Connection, Fault, Host
from processes import await_condition
from time_limits import TimeLimit

TIMEOUT_S = 5
#: The limit from a fault that only a timeout reveals until the output resumes.
RECOVERY_S = 2 * TIMEOUT_S + RESTART_DELAY_S

#: Each fault receives the producer's end of the connection.
FAULTS: dict[str, Callable[[Connection], Fault]] = {
    "dropped": hosts.drop_connections,
    "producer-reset": hosts.reset,
    "consumer-reset": lambda end: hosts.reset(end.reversed()),
    "both-reset": lambda end: hosts.reset(end, both_ends=True),
}


@pytest.fixture
def cluster() -> Iterator[HostCluster]:
    with HostCluster(2, heartbeat_timeout_s=TIMEOUT_S) as cluster:
        yield cluster


def only_connection(job: Job) -> Connection:
    """Return the producer's end of the connection of a running job with one source."""
    job.output.progress()
    [producer] = job.hosts(0)
    [consumer] = set(job.hosts()) - {producer}
    [connection] = data_connections(producer, consumer)
    return connection


def assert_names_both_ends(message: str, first: Host, second: Host) -> None:
    assert "connection" in message, message
    assert all(host.name in message or host.address in message for host in (first, second)), message


@pytest.mark.extended(except_for=["producer-reset"])
@pytest.mark.parametrize("fault", ["producer-reset", "dropped", "consumer-reset"])
def test_job_without_checkpoints_fails_instead_of_losing_records(
    cluster: HostCluster, fault: str, time_limit: TimeLimit
) -> None:
    job = cluster.submit(sources=1, checkpoints=False)
    connection = only_connection(job)
    with FAULTS[fault](connection), time_limit.measure("detection", 2 * TIMEOUT_S):
        job.await_state("FAILED")
    assert_names_both_ends(job.failures()[0], connection.host, connection.peer)
    assert job.output.problems_after_end() == []


@pytest.mark.extended(except_for=["dropped"])
@pytest.mark.parametrize("fault", FAULTS)
def test_job_with_checkpoints_restarts_while_the_connection_stays_broken(
    cluster: HostCluster, fault: str, time_limit: TimeLimit
) -> None:
    job = cluster.submit(sources=1)
    connection = only_connection(job)
    FAULTS[fault](connection)
    time_limit.record("recovery", job.output.progress(), RECOVERY_S)
    [failure] = job.failures()
    assert_names_both_ends(failure, connection.host, connection.peer)
    assert job.output.problems() == []


@pytest.mark.extended
@pytest.mark.parametrize("fault", ["dropped", "producer-reset"])
def test_idle_connection_is_probed(cluster: HostCluster, fault: str, time_limit: TimeLimit) -> None:
    job = cluster.submit(sources=1, checkpoints=False)
    connection = only_connection(job)
    connection.host.run("touch /tmp/idle")
    time.sleep(2 * TIMEOUT_S)
    assert job.failures() == [], "a healthy connection must stay open without records"
    with FAULTS[fault](connection), time_limit.measure("detection", 2 * TIMEOUT_S):
        failure = job.await_failure()
    assert_names_both_ends(failure, connection.host, connection.peer)
    assert job.output.problems_after_end() == []


@pytest.mark.extended(except_for=["False"])
@pytest.mark.parametrize("checkpoints", [False, True])
def test_busy_consumer_and_backpressured_producer_are_not_mistaken_for_dead(
    cluster: HostCluster, checkpoints: bool
) -> None:
    # The padding fills the buffers of the connection soon after the consumer blocks.
    job = cluster.submit(sources=1, checkpoints=checkpoints, arguments=["--padding", 100_000])
    connection = only_connection(job)
    connection.peer.run("touch /tmp/busy")
    await_condition(lambda: connection.peer.run("ls /tmp/blocked", check=False).stdout, pause_s=0.1)
    assert job.output.wait(timeout_s=2 * TIMEOUT_S) is None, "the consumer must block"
    connection.peer.run("rm /tmp/busy")
    assert job.output.problems() == []
    assert job.failures() == []
