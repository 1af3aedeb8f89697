"""Leader election while ZooKeeper or one of its servers is unreachable."""

from __future__ import annotations

import time

import hosts
import pytest
from host_cluster import RESTART_DELAY_S, ZOOKEEPER_PORT, HostCluster, start_zookeeper
from hosts import Network
from processes import await_condition
from requirements import require_java
from time_limits import TimeLimit

from flowyarn.common.configuration import Configuration
from flowyarn_engine.rpc.zookeeper import session

pytestmark = pytest.mark.extended

TIMEOUT_S = 10
RECOVERY_S = 2 * TIMEOUT_S + RESTART_DELAY_S


@pytest.fixture(autouse=True)
def java() -> None:
    require_java()


def test_session_opens_although_the_first_server_is_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("random.shuffle", lambda servers: None)
    with Network(["client", "silent", "zookeeper"]) as network:
        client, silent, server = network.hosts.values()
        start_zookeeper(server)
        quorum = ",".join(f"{host.address}:{ZOOKEEPER_PORT}" for host in (silent, server))
        configuration = Configuration({"high-availability.zookeeper.quorum": quorum})
        with hosts.partition(client, silent), client.entered(), session(configuration) as opened:
            assert opened.exists("/")


def test_standby_takes_over_from_a_leader_that_cannot_reach_zookeeper(
    time_limit: TimeLimit,
) -> None:
    with HostCluster(2, heartbeat_timeout_s=TIMEOUT_S, job_managers=2) as cluster:
        assert cluster.zookeeper is not None
        job = cluster.submit()
        job.output.progress()
        for _ in range(2):  # the former leader must become a standby again
            leader = cluster.job_manager
            with hosts.partition(leader, cluster.zookeeper):
                await_condition(lambda: cluster.job_manager is not leader, pause_s=0.5)  # noqa: B023
                time_limit.record("recovery", job.output.progress(), RECOVERY_S)
        assert job.output.problems() == []


def test_standby_takes_over_soon_after_a_long_outage_of_zookeeper(time_limit: TimeLimit) -> None:
    with HostCluster(2, heartbeat_timeout_s=TIMEOUT_S, job_managers=2) as cluster:
        assert cluster.zookeeper is not None
        job = cluster.submit()
        job.output.progress()
        cluster.job_manager.crash()
        cluster.zookeeper.crash()
        cluster.zookeeper.boot()  # refuses connections, so that the attempts fail quickly
        time.sleep(110)
        start_zookeeper(cluster.zookeeper)
        # ZooKeeper restores the old leader's session, which then expires after 10 s.
        time_limit.record("recovery", job.output.progress(), 10 + RECOVERY_S)
        assert job.output.problems() == []
