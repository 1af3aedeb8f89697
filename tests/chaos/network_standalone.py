"""The network chaos run on a standalone cluster with two JobManagers and ZooKeeper."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack

from endless_output import Output
from host_cluster import ZOOKEEPER_PORT, HostCluster

from tests.chaos.network_faults import Link
from tests.chaos.network_stalls import Probe
from tests.chaos.network_trial import (
    HEARTBEAT_TIMEOUT_S,
    RESTART_DELAY_S,
    NetworkTrial,
    cluster_links,
    server_links,
)


class StandaloneNetworkTrial(NetworkTrial):
    """A run on three TaskManagers. With an even seed, one of them is spare."""

    def deploy(self, stack: ExitStack) -> Sequence[Output]:
        cluster = self._cluster = stack.enter_context(
            HostCluster(
                3, heartbeat_timeout_s=HEARTBEAT_TIMEOUT_S, job_managers=2, network=self.network
            )
        )
        assert cluster.zookeeper is not None
        self._servers = {"ZooKeeper": cluster.zookeeper}
        quorum = f"{cluster.zookeeper}:{ZOOKEEPER_PORT}"
        self.probes += [
            Probe("ZooKeeper", host, cluster.zookeeper, quorum) for host in cluster.job_managers
        ]
        options = {
            "execution.checkpointing.interval": "1 s",
            "restart-strategy.fixed-delay.delay": f"{RESTART_DELAY_S:g} s",
        }
        self._job = cluster.submit(2 + self.seed % 2, options=options)
        return [self._job.output]

    def links(self) -> Sequence[Link]:
        leader, workers = self._cluster.job_manager, self._job.hosts()
        links = cluster_links(leader, workers)
        for system, server in self._servers.items():
            # TaskManagers use ZooKeeper only to find the leader.
            clients = self._cluster.job_managers if system == "ZooKeeper" else workers
            links += server_links(system, server, [leader, *clients])
        # The standby must take over while the old leader is cut off from all other hosts.
        others = [host for host in self.network.hosts.values() if host is not leader]
        return [*links, Link("all other hosts", leader, others)]
