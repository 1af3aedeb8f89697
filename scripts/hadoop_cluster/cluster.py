"""Starting, stopping and inspecting the cluster in a home directory."""

from __future__ import annotations

import fcntl
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from hadoop_cluster import distribution
from hadoop_cluster.daemon import Daemons, Process, end
from hadoop_cluster.desired_state import resolve_settings
from hadoop_cluster.errors import HadoopError
from hadoop_cluster.home import USUAL_PORTS, Home, Settings, first_used_address
from hadoop_cluster.kerberos import USER, Realm
from hadoop_cluster.launcher import Launcher, daemon_names
from hadoop_cluster.probe import Probe
from hadoop_cluster.web import TRUSTED_VARIABLE, Authority

# In seconds. Five Java processes need about a minute to start on two busy cores.
START_TIMEOUT = 300.0
# The NameNode rejects writes with less than 100 MiB free, and a NodeManager rejects them above 99%
# disk usage (see `configuration`).
_DISK_FREE_MIN, _DISK_FREE_SHARE_MIN = 300 * 1024**2, 0.011


class Cluster:
    """The Hadoop cluster in one home directory."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._daemons = Daemons(home.path)

    def start(self, **desired_state: Any) -> str:
        """Start the daemons that are not running, and wait until the cluster is ready.

        Args:
            desired_state: Fields of `Settings`, and `first_port`. `None` keeps the value from the
                last start.

        Returns:
            A one-line summary of the running cluster.

        Raises:
            HadoopError: If the cluster fails to start.
        """
        start_time = time.monotonic()
        previous = self._home.settings()
        release = previous.release if previous else distribution.RELEASE
        distribution.java_home(desired_state.get("release") or release)
        self._home.make()
        with self._locked():
            running = self._daemons.running()
            previous = self._home.settings()
            settings = resolve_settings(previous, **desired_state)
            if (
                running
                and previous is not None
                and settings != replace(previous, nodes=settings.nodes)
            ):
                raise HadoopError(
                    "the cluster is already running with different ports, memory, hidden "
                    "directories or other settings",
                    "stop it first (scripts/hadoop stop)",
                )
            names = daemon_names(settings)
            missing = [name for name in names if name not in running]
            if missing:
                if not running:
                    self._check_ports(settings)
                self._check_disk()
            launcher = Launcher(self._home, settings, self._daemons)
            self._home.save(settings)
            self._daemons.stop([name for name in running if name not in names])
            if missing:
                self._terminate_orphaned_containers()
                launcher.prepare()
                try:
                    launcher.start(missing)
                    probe = Probe(self._home, settings)
                    self._wait(settings, probe)
                except BaseException:
                    self._stop_processes(missing)
                    raise
                probe.make_directories()
            state = "running" if missing else "already running"
            elapsed = f" ({time.monotonic() - start_time:.0f} s)" if missing else ""
            return (
                f"{state}: {settings.nodes} NodeManagers, HDFS {settings.default_fs}, "
                f"ResourceManager {settings.web('resourcemanager-web')}{elapsed}"
            )

    def stop(self) -> bool:
        """Stop all daemons and containers, and return whether any daemon was running."""
        if self._home.settings() is None:
            return False
        with self._locked():
            running = self._daemons.running()
            self._stop_processes(running)
            return bool(running)

    def status(self) -> dict[str, Any]:
        """Return the status that `status --json` prints."""
        settings = self._home.settings()
        running = {} if settings is None else self._daemons.running()
        status: dict[str, Any] = {"home": str(self._home.path), "running": False, "daemons": {}}
        if settings is None:
            return status
        names = daemon_names(settings)
        status["running"] = all(name in running for name in names)
        status["nodes"] = settings.nodes
        status["isolated"] = self._isolated(running)
        status["conf-dir"] = str(self._home.configuration)
        status["default-fs"] = settings.default_fs
        status["resource-manager"] = settings.web("resourcemanager-web")
        status["ports"] = dict(settings.ports)
        for name in names:
            process = running.get(name)
            status["daemons"][name] = {
                "pid": process.pid if process else None,
                "resident-mib": process.resident_mib if process else 0,
                "log": str(self._daemons.log(name)),
            }
        return status

    def environment(self) -> dict[str, str]:
        """Return the environment variables for clients; `PATH` is a prefix for their own.

        Raises:
            HadoopError: If the cluster has never been started.
        """
        settings = self._home.settings()
        if settings is None:
            raise HadoopError(
                f"there is no cluster in {self._home.path}", "start it: scripts/hadoop start"
            )
        directory = str(self._home.configuration)
        security_variables = {}
        if settings.https:
            security_variables[TRUSTED_VARIABLE] = str(Authority(self._home).trusted)
        if settings.kerberos:
            realm = Realm(self._home)
            security_variables |= {
                "KRB5_CONFIG": str(realm.configuration),
                "KRB5CCNAME": f"FILE:{self._home.path}/run/ticket-{USER}",
            }
        java = {}
        if distribution.needs_java_8(settings.release):
            java["JAVA_HOME"] = str(distribution.java_home(settings.release))
        return {
            **security_variables,
            **java,
            "HADOOP_HOME": str(self._home.path),
            "HADOOP_CONF_DIR": directory,
            "YARN_CONF_DIR": directory,
            "PATH": str(self._home.path / "bin"),
        }

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with (self._home.path / "run" / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def _check_ports(self, settings: Settings) -> None:
        used = first_used_address(settings.ports, settings.nodes, settings.masters)
        if used is not None:
            raise HadoopError(
                f"{used[0]}:{used[1]} is taken by another process",
                f"stop that process, or specify the first of {len(USUAL_PORTS)} free ports with "
                "--ports-from",
            )

    def _check_disk(self) -> None:
        usage = shutil.disk_usage(self._home.path)
        if usage.free < max(_DISK_FREE_MIN, usage.total * _DISK_FREE_SHARE_MIN):
            raise HadoopError(
                f"the disk of {self._home.path} is full ({usage.free // 1024**2} MiB free of "
                f"{usage.total // 1024**2}), so Hadoop would not use it",
                "free some space, or specify a directory on another disk with --home",
            )

    def _isolated(self, running: dict[str, Process]) -> bool:
        def namespace(process: str) -> str:
            try:
                return os.readlink(f"/proc/{process}/ns/mnt")
            except OSError:
                return ""

        nodes = [process for name, process in running.items() if name.startswith("nodemanager")]
        current_namespace = namespace("self")
        return bool(nodes) and all(
            namespace(str(node.pid)) not in ("", current_namespace) for node in nodes
        )

    def _wait(self, settings: Settings, probe: Probe) -> None:
        deadline = time.monotonic() + START_TIMEOUT
        while reason := probe.missing():
            for name in sorted({*daemon_names(settings)} - self._daemons.running().keys()):
                log, complaint = self._daemons.log(name), self._daemons.failure_reason(name)
                raise HadoopError(f"the {name} exited: {complaint}", f"its log is {log}")
            if time.monotonic() > deadline:
                raise HadoopError(
                    f"Hadoop did not come up within {START_TIMEOUT:.0f} s: {reason}",
                    f"logs are in {self._home.path}/logs",
                )
            time.sleep(0.2)

    def _stop_processes(self, names: list[str] | dict[str, Process]) -> None:
        nodes = [name for name in names if name.startswith("nodemanager")]
        self._daemons.stop(nodes)
        self._terminate_orphaned_containers()
        self._daemons.stop([name for name in names if name not in nodes])

    def _terminate_orphaned_containers(self) -> None:
        """Terminate the containers that a dead NodeManager left behind."""
        running = self._daemons.running()
        for directory in self._home.data.glob("node[0-9]*"):
            if f"nodemanager{directory.name.removeprefix('node')}" not in running:
                end(self._daemons.leftover_containers(directory), timeout=0.5)
