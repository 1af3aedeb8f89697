"""The network chaos run on YARN, with checkpoints on HDFS and a job from Kafka to Kafka."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Final

import hosts
from endless_output import Output
from hadoop_hosts import EXPIRY_S, Hdfs, Kafka, Yarn
from hosts import Host
from yarn_job import NODE_SITE, YarnJob

from tests.chaos.network_faults import Injected, Link
from tests.chaos.network_probe import KAFKA_TOPIC
from tests.chaos.network_stalls import Probe
from tests.chaos.network_trial import (
    HEARTBEAT_TIMEOUT_S,
    RESTART_DELAY_S,
    NetworkTrial,
    cluster_links,
    server_links,
)

_RESOURCE_MANAGER, _MASTER_NODE = "ResourceManager", "AM's node"
#: Every run loses the ApplicationMaster's node in one of this many consecutive faults.
_NODE_LOSS_EVERY: Final = 6
#: The longest time after which YARN has noticed a silent node.
_NOTICED_S: Final = EXPIRY_S * 4 / 3


class YarnNetworkTrial(NetworkTrial):
    """A run of a per-job cluster with two TaskManagers on three nodes."""

    def deploy(self, stack: ExitStack) -> Sequence[Output]:
        hdfs = Hdfs(self.network)
        kafka = self._kafka = Kafka(self.network)
        yarn = self._yarn = Yarn(hdfs, yarn_site=NODE_SITE)
        kafka.new_topic(name=KAFKA_TOPIC)
        for node in yarn.nodes:
            self.probes += [
                Probe("Kafka", node, [kafka.host], kafka.address),
                Probe("HDFS", node, hdfs.hosts, f"{hdfs.name_node}:9870"),
            ]
        job = YarnJob(yarn, kafka, HEARTBEAT_TIMEOUT_S, RESTART_DELAY_S)
        self._job = stack.enter_context(job)
        self._node_loss_offset = self.chance.randrange(_NODE_LOSS_EVERY)
        self._next_loss_is_crash = self.chance.random() < 0.5
        return [job.output]

    def links(self) -> Sequence[Link]:
        yarn, master, workers = self._yarn, self._job.master_node(), self._job.worker_nodes()
        nodes = list(dict.fromkeys([master, *workers]))
        links = cluster_links(master, workers)
        links += server_links("Kafka", [self._kafka.host], nodes)
        links += server_links("HDFS", yarn.hdfs.hosts, nodes)
        # With the short expiry interval, a fault between the ResourceManager and all nodes would
        # only measure how long the NodeManagers take to register again.
        return links + [Link(_RESOURCE_MANAGER, node, [yarn.resource_manager]) for node in nodes]

    def inject(self) -> Injected:
        self.network.heal()  # NodeManagers take minutes to replace an evicted connection
        self._yarn.await_nodes()
        self._job.await_end_of_earlier_attempts()
        master = self._job.master_node()
        if self.faults % _NODE_LOSS_EVERY == self._node_loss_offset:
            return self._lose(master)
        fault = super().inject()
        if fault.link.target != _RESOURCE_MANAGER:
            return fault
        if fault.is_permanent:
            fault = replace(fault, duration_s=_NOTICED_S, end=self.network.heal, is_permanent=False)
        # YARN cannot distinguish such a fault from the loss of the node.
        return replace(fault, allowance_s=EXPIRY_S) if fault.link.host is master else fault

    def _await_calm(self, outputs: Sequence[Output], fault: Injected, timeout_s: float) -> bool:
        if fault.link.target == _RESOURCE_MANAGER:
            # The node can expire after the fault has ended. That stall belongs to this fault.
            time.sleep(max(0, _NOTICED_S - fault.duration_s))
        return super()._await_calm(outputs, fault, timeout_s)

    def _lose(self, node: Host) -> Injected:
        """Crash the ApplicationMaster's node, or cut it off until another attempt has started."""
        others = [host for host in self.network.hosts.values() if host is not node]
        is_crash, self._next_loss_is_crash = self._next_loss_is_crash, not self._next_loss_is_crash
        if is_crash:
            node.crash()
            link = Link(_MASTER_NODE, node, others)
            # YARN then notices the crash at most one expiry interval after the reboot.
            duration_s = self.chance.uniform(_NOTICED_S - EXPIRY_S, _NOTICED_S)
            reboot = partial(self._reboot, node)
            return Injected("crash", link, node.name, duration_s, reboot, allowance_s=EXPIRY_S)
        details = f"{node} and all other hosts"
        if self.chance.random() < 0.5:  # the old attempt can still write
            others = [self._yarn.resource_manager, *(n for n in self._yarn.nodes if n is not node)]
            details += " except HDFS and Kafka"
        fault, link = hosts.partition(node, *others), Link(_MASTER_NODE, node, others)
        duration_s = _NOTICED_S + self.chance.uniform(2, 20)
        return Injected("zombie", link, details, duration_s, fault.heal, allowance_s=EXPIRY_S)

    def _reboot(self, node: Host) -> None:
        node.boot()
        self._yarn.start(node)
        for probe in self.probes:
            if probe.host is node:
                probe.start()
