"""The faults of the soak test: killed processes, crashed nodes and broken routes."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Final

import psutil
from hadoop import runs, wait_until
from hadoop_hosts import EXPIRY_S, Yarn
from hosts import Host
from ledger import JOB_MANAGER, JVM, TASK_MANAGER

from tests.chaos import network_faults
from tests.chaos.network_faults import Link
from tests.chaos.network_trial import cluster_links, server_links
from tests.soak.resources import container_processes

#: The default of `heartbeat.timeout`. About half of the network faults last longer.
_HEARTBEAT_TIMEOUT_S: Final = 50
#: For each kind of victim, a word of its command line. Slots are descendants of a TaskManager.
_VICTIMS: Final = {
    "slot": TASK_MANAGER,
    "TaskManager": TASK_MANAGER,
    "JobManager": JOB_MANAGER,
    "ApplicationMaster": JVM,
}


class Faults:
    """Injects every kind of fault once, in random order, before it repeats any.

    Args:
        servers: The hosts of each external system other than HDFS.
    """

    def __init__(
        self, yarn: Yarn, application_id: str, servers: Mapping[str, Sequence[Host]], seed: int
    ) -> None:
        self._yarn = yarn
        self._application_id = application_id
        self._servers = {**servers, "HDFS": yarn.hdfs.hosts}
        self._random = Random(seed)
        self._schedule = self._shuffled_kinds()

    def inject(self, log: Callable[[str], None]) -> None:
        """Inject the next fault, and return when it has ended."""
        self._yarn.network.heal()  # evicted connections
        self._yarn.await_nodes()
        action, target = next(self._schedule)
        if action == "kill":
            victims = wait_until(lambda: self._victims(target), f"a {target} to kill")
            self._random.choice(victims).kill()
            log(f"Fault: killed {target}")
        elif action == "crash":
            node = self._random.choice(wait_until(self._workers, "a TaskManager"))
            log(f"Fault: crash of {node}")
            node.crash()
            time.sleep(2 * EXPIRY_S)
            node.boot()
            self._yarn.start(node)
        else:
            links = wait_until(lambda: self._links(target), f"a route to {target}")
            fault = network_faults.inject(self._random, links, _HEARTBEAT_TIMEOUT_S)
            log(f"Fault: {fault.kind} ({target}) for {fault.duration_s:.0f} s: {fault.details}")
            time.sleep(fault.duration_s)
            fault.end()

    def _shuffled_kinds(self) -> Iterator[tuple[str, str]]:
        routes = [network_faults.TASK_MANAGERS, network_faults.JOB_MANAGER, *self._servers]
        kinds = [("crash", "node")]
        kinds += [("kill", victim) for victim in _VICTIMS]
        kinds += [("network", route) for route in routes]
        while True:
            yield from self._random.sample(kinds, len(kinds))

    def _victims(self, kind: str) -> list[psutil.Process]:
        matches = [
            process
            for process in container_processes(self._yarn.nodes, _VICTIMS[kind])
            if runs(process, _VICTIMS[kind])
        ]
        if kind != "slot":
            return matches
        descendants = [child for parent in matches for child in parent.children(recursive=True)]
        # The other descendants are idle helpers, which need less memory.
        return sorted(descendants, key=lambda child: child.memory_info().rss)[-1:]

    def _workers(self) -> list[Host]:
        return [node for node in self._yarn.nodes if node.processes(TASK_MANAGER)]

    def _links(self, target: str) -> list[Link]:
        master, workers = self._yarn.master_node(self._application_id), self._workers()
        if master is None or not workers:
            return []
        if target in self._servers:
            return server_links(target, self._servers[target], [master, *workers])
        return [link for link in cluster_links(master, workers) if link.target == target]
