"""High availability chaos run, with JobManager failover in addition to the usual faults.

JobManagers are killed, or suspended while the standby takes over. The same faults affect the
servers they depend on: ZooKeeper, which elects the leader, and the NameNode if jobs and checkpoints
are stored on HDFS. The job's parallelism cycles through 4, 3 and 8.
"""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import cycle
from typing import Any, Final, Protocol

from hadoop import run_tool
from ports import free_port
from services import Service, service_directory
from standalone import StandaloneCluster

from flowyarn.errors import FlowyarnError
from flowyarn_engine.checkpoint.files import files_of
from tests.chaos.faults import Faults, obey_permissions
from tests.chaos.trial import REMOVED_S, Trial

TASK_MANAGERS, SLOTS = 4, 2
PARALLELISM: Final = (4, 3, 8)
#: Range of a server's downtime in seconds. ZooKeeper sessions of JobManagers expire after 2 s.
_AWAY_S: Final = (0.0, 5.0)


class Server(Protocol):
    """An external server that the cluster depends on."""

    def start(self) -> None:
        """Restart the server with its existing data."""

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the server process."""


class NameNode:
    """The NameNode of a cluster started with `scripts/hadoop start --home`."""

    def __init__(self, home: str) -> None:
        self._home = home
        self.url = str(self._status()["default-fs"])

    def start(self) -> None:
        done = run_tool("start", "--home", self._home)
        assert done.returncode == 0, done.stderr

    def signal(self, number: signal.Signals) -> None:
        os.kill(self._status()["daemons"]["namenode"]["pid"], number)

    def _status(self) -> Any:
        return json.loads(run_tool("status", "--json", "--home", self._home).stdout)


class ElectedCluster(StandaloneCluster):
    """A cluster with two JobManagers and ZooKeeper leader election."""

    def __init__(self, zookeeper: Service, options: str) -> None:
        self.job_managers: list[Any] = []
        elected = {
            "high-availability.type": "zookeeper",
            "high-availability.zookeeper.quorum": f"127.0.0.1:{zookeeper.port}",
            "high-availability.zookeeper.client.session-timeout": "2 s",
        }
        lines = "".join(f"{key}: {value}\n" for key, value in elected.items())
        super().__init__(TASK_MANAGERS, SLOTS, options + lines, obey_permissions)
        self.client_options = elected
        self.start_job_manager()

    def start_job_manager(self, *arguments: str) -> None:
        super().start_job_manager("-D", f"rest.port={free_port()}", *arguments)
        self.job_managers.append(self.job_manager)

    def task_managers(self) -> list[Any]:
        return [manager for manager in super().task_managers() if manager not in self.job_managers]


class MasterFaults(Faults):
    """A fault injector that also targets JobManagers, ZooKeeper and the NameNode.

    Args:
        servers: The external servers by name.
        arguments: Passed to `Faults`.
    """

    _cluster: ElectedCluster
    pause_s = (0.0, 4.0)

    def __init__(self, servers: Mapping[str, Server], *arguments: Any) -> None:
        super().__init__(*arguments)
        self._servers = servers
        self._away: set[str] = set()
        self._parallelism = cycle((*PARALLELISM[1:], PARALLELISM[0]))

    def _await_moment(self, pattern: str, over: Callable[[], bool]) -> str:
        """Wait for a checkpoint only if checkpoints are stored on the local disk."""
        return "" if "NameNode" in self._servers else super()._await_moment(pattern, over)

    def _break_something(self) -> None:
        if self._chance.random() < 0.6:
            super()._break_something()
            return
        victim = self._chance.choice(("JobManager", *self._servers))
        killed, which = self._chance.random() < 0.6, self._chance.random()
        if victim == "JobManager":
            (self._kill if killed else self._send_to_sleep)(victim, which)
        elif victim not in self._away:
            self._break_server(victim, killed)

    def _break_server(self, victim: str, killed: bool) -> None:
        self._away.add(victim)
        self._servers[victim].signal(signal.SIGKILL if killed else signal.SIGSTOP)
        away_s = self._later(_AWAY_S, partial(self._restore_server, victim, killed))
        self._record_fault(
            f"{victim} {'killed and down' if killed else 'suspended'} for {away_s:.1f} s"
        )

    def _restore_server(self, victim: str, killed: bool) -> None:
        if killed:
            self._servers[victim].start()
        else:
            self._servers[victim].signal(signal.SIGCONT)
        self._away.remove(victim)

    def _start_job_manager(self) -> None:
        if self._away:  # the JobManager would exit immediately
            self._later((0.5, 1.0), self._start_job_manager)
        else:
            self._cluster.start_job_manager()

    def _job_managers(self) -> list[Any]:
        return self._cluster.job_managers

    def _next_parallelism(self, which: float) -> int:
        return next(self._parallelism)


class MasterTrial(Trial):
    """A run with repeated JobManager failovers.

    Args:
        hadoop: The home directory of a `scripts/hadoop` cluster that stores jobs and checkpoints,
            or "" to use the local disk.
        others: Passed to `Trial`.
    """

    parallelism = PARALLELISM[0]
    per_second = 120
    faults_s = (60.0, 90.0)

    def __init__(self, seed: int, *, hadoop: str = "", **others: bool) -> None:
        super().__init__(seed, **others)
        self._job = "times_job.py"  # the other job collects, which cannot survive a failover
        self._servers: dict[str, Server] = {}
        self._remote = ""
        if hadoop:
            name_node = self._servers["NameNode"] = NameNode(hadoop)
            self._remote = f"{name_node.url}{self.directory}"

    def run(self) -> list[str]:
        with service_directory() as directory:
            self._zookeeper = self._servers["ZooKeeper"] = Service("zookeeper", directory)
            self._zookeeper.start()
            try:
                return super().run()
            finally:
                self._zookeeper.stop()

    def _start_cluster(self, options: str) -> ElectedCluster:
        if self._remote:
            options = options.replace(str(self.directory), self._remote)
            files_of(self._remote).make_directories(f"{self._remote}/{self._checkpoints.name}")
        return ElectedCluster(self._zookeeper, options)

    def _faults(self, cluster: StandaloneCluster, spare: str) -> Faults:
        arguments = cluster, self._checkpoints, self._chance, self._say, spare
        return MasterFaults(self._servers, *arguments)

    def _left(self) -> list[str]:
        if not self._remote:
            return super()._left()
        deadline, left = time.monotonic() + REMOVED_S, ["HDFS is not responding"]
        while left and time.monotonic() < deadline:
            time.sleep(0.2)
            with suppress(FlowyarnError):
                left = files_of(self._remote).names(f"{self._remote}/{self._checkpoints.name}")
        if not left:
            files_of(self._remote).remove(self._remote)
        return [f"left behind on HDFS: {path}" for path in left]
