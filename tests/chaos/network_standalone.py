"""The network chaos run on a standalone cluster with two JobManagers and ZooKeeper."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing
from typing import Final

from endless_output import Output, committed_hdfs_files, committed_messages
from hadoop_hosts import Hdfs, Kafka
from host_cluster import ZOOKEEPER_PORT, HostCluster

from tests.chaos.network_faults import Link
from tests.chaos.network_probe import KAFKA_TOPIC
from tests.chaos.network_stalls import Probe
from tests.chaos.network_trial import (
    HEARTBEAT_TIMEOUT_S,
    RESTART_DELAY_S,
    NetworkTrial,
    cluster_links,
    server_links,
)

_PARTITIONS: Final = 3


class StandaloneNetworkTrial(NetworkTrial):
    """A run on three TaskManagers. With some seeds, one of them is spare.

    The job commits to Kafka and to files on HDFS, which also stores the jobs and the checkpoints.
    """

    def deploy(self, stack: ExitStack) -> Sequence[Output]:
        hdfs = self._hdfs = Hdfs(self.network)
        kafka = self._kafka = Kafka(self.network)
        cluster = self._cluster = HostCluster(
            3,
            heartbeat_timeout_s=HEARTBEAT_TIMEOUT_S,
            options={
                "execution.checkpointing.dir": f"{hdfs.url}/checkpoints",
                "high-availability.storageDir": f"{hdfs.url}/ha",
            },
            job_managers=2,
            environ=hdfs.environ,
            network=self.network,
        )
        stack.enter_context(cluster)
        assert cluster.zookeeper is not None
        self._zookeeper = cluster.zookeeper
        self._start_probes()

        parallelism, topic = 2 + self.seed // 2 % 2, kafka.new_topic(_PARTITIONS)
        addresses = {host.name: host.address for host in hdfs.hosts}
        self._job = cluster.submit(
            parallelism,
            options={
                "execution.checkpointing.interval": "1 s",
                "execution.checkpointing.data-inline-threshold": self.chance.choice((0, "20kb")),
                "restart-strategy.fixed-delay.delay": f"{RESTART_DELAY_S:g} s",
            },
            arguments=["--files", f"{hdfs.url}/output", "--kafka", kafka.address, topic],
            read=committed_hdfs_files(hdfs.name_node.name, "/output", addresses),
        )
        with self.network.switch.entered():
            messages = Output(committed_messages(kafka.address, topic, _PARTITIONS), parallelism)
        return [self._job.output, stack.enter_context(closing(messages))]

    def _start_probes(self) -> None:
        cluster, hdfs, kafka = self._cluster, self._hdfs, self._kafka
        kafka.new_topic(name=KAFKA_TOPIC)
        for host in (*cluster.job_managers, *cluster.task_managers):
            self.probes.append(Probe("HDFS", host, hdfs.hosts, f"{hdfs.name_node}:9870"))
            if host in cluster.task_managers:
                self.probes.append(Probe("Kafka", host, [kafka.host], kafka.address))
            else:
                quorum = f"{self._zookeeper}:{ZOOKEEPER_PORT}"
                self.probes.append(Probe("ZooKeeper", host, [self._zookeeper], quorum))

    def links(self) -> Sequence[Link]:
        leader, workers = self._cluster.job_manager, self._job.hosts()
        others = [host for host in self.network.hosts.values() if host is not leader]
        return [
            *cluster_links(leader, workers),
            *server_links("HDFS", self._hdfs.hosts, [leader, *workers]),
            *server_links("Kafka", [self._kafka.host], workers),
            *server_links("ZooKeeper", [self._zookeeper], [leader]),
            Link("ZooKeeper", self._zookeeper, [*self._cluster.job_managers, *workers]),
            # The standby must take over while the old leader can still run.
            Link("all other hosts", leader, others),
        ]
