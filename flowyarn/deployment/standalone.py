"""A standalone cluster: its processes are started and stopped here, on this machine and others.

Names, files and habits are those of Flink's scripts. These variables say where things are:

    FLOW_CONF_DIR      the configuration, with the files `masters` and `workers`
    FLOW_LOG_DIR       $FLOW_HOME/log, or ~/.flowyarn/log
    FLOW_PID_DIR       see `system/run_directory.py`
    FLOW_JOBS_DIR      ~/.flowyarn/jobs; empty: a JobManager that is started again knows no jobs
    FLOW_IDENT_STRING  the user's name
    FLOW_SSH_OPTS      options of ssh, by which other hosts are reached
"""

from __future__ import annotations

import os
import secrets
import shlex
import signal
import socket
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final

from flowyarn.config.file import find_config_dir
from flowyarn.errors import ClusterError
from flowyarn.system.run_directory import installation_directory
from flowyarn.system.user import user_name

#: How long a process may take to start, and to stop before it is killed (s).
START_S: Final = 30.0
STOP_S: Final = 15.0
#: How often it is checked whether a process has started or stopped (s).
_LOOK_S: Final = 0.05
#: The number of log lines that are shown of a process that did not start.
_LINES_MAX: Final = 20

Tell = Callable[[str], None]


class Daemons:
    """The processes of one kind on this machine.

    Args:
        name: as commands call it: "jobmanager", "taskmanager", "historyserver" or "sqlgateway".
        tell: is given a line for each thing that is done.
    """

    #: Name of a process -> the prefix of its files, and its module.
    _KINDS: Final = {
        "jobmanager": ("standalonesession", "flowyarn_engine.entrypoint.job_manager"),
        "taskmanager": ("taskexecutor", "flowyarn_engine.entrypoint.task_manager"),
        "historyserver": ("historyserver", "flowyarn_engine.entrypoint.history_server"),
        "sqlgateway": ("sqlgateway", "flowyarn.tools.sql.gateway.server"),
    }

    def __init__(self, name: str, tell: Tell = print) -> None:
        self.name = name
        self.kind, self._module = self._KINDS[name]
        self._tell = tell

    @cached_property
    def _pids_file(self) -> Path:
        return installation_directory(make=False) / f"flowyarn-{_ident()}-{self.kind}.pid"

    def pids(self) -> list[int]:
        """Those that run, the one started first in front.

        A file of somebody else's is not believed, nor a link.
        """
        try:
            status = self._pids_file.lstat()
            if not stat.S_ISREG(status.st_mode) or status.st_uid != os.getuid():
                return []
            found = [int(line) for line in self._pids_file.read_text().split() if line.isdecimal()]
        except FileNotFoundError:
            return []
        return [pid for pid in found if self._runs(pid)]

    def _runs(self, pid: int) -> bool:
        """Whether it lives, and is ours: its number may have been given to another."""
        process = Path("/proc", str(pid))
        try:
            is_ours = process.stat().st_uid == os.getuid()
            return is_ours and self._module.encode() in (process / "cmdline").read_bytes()
        except OSError:
            return False

    def _keep(self, pids: Sequence[int]) -> None:
        """Write the file anew, in one step; a link in its place is replaced, not followed."""
        if not pids:
            self._pids_file.unlink(missing_ok=True)
            return
        handle, partial = tempfile.mkstemp(dir=self._pids_file.parent, prefix=".flowyarn-")
        with os.fdopen(handle, "w") as file:
            file.writelines(f"{pid}\n" for pid in pids)
        os.replace(partial, self._pids_file)

    def _command(self, properties: Mapping[str, str]) -> list[str]:
        """(-P: Python would import what lies in the working directory, which may be /tmp.)"""
        command = [sys.executable, "-P", "-m", self._module]
        if (directory := find_config_dir(None)) is not None:
            command += ["--configDir", str(directory)]
        return [*command, *_as_options(properties)]

    def start(self, properties: Mapping[str, str]) -> None:
        """Start one more, and wait until it is ready.

        Raises:
            ClusterError: it does not start; what it said goes to standard error.
        """
        directory = installation_directory()
        directory.mkdir(
            parents=True, exist_ok=True
        )  # creates the directory that $FLOW_PID_DIR may name
        logs = _log_directory()
        logs.mkdir(mode=0o700, parents=True, exist_ok=True)
        pids, host = self.pids(), socket.gethostname()
        if pids:
            self._tell(
                f"[INFO] {len(pids)} instance(s) of {self.kind} are already running on {host}."
            )
        base = f"{logs}/flowyarn-{_ident()}-{self.kind}-{len(pids)}-{host}"
        out = Path(f"{base}.out")
        ready = directory / f".flowyarn-ready-{secrets.token_hex(4)}"
        environ = {
            **_environ(),
            "FLOW_PID_DIR": str(directory),
            "FLOW_READY_FILE": str(ready),
            "FLOW_LOG_FILE": f"{base}.log",
        }
        # The output of jobs may only be read by their owner.
        handle = os.open(out, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        said = os.fstat(handle).st_size
        try:
            process = subprocess.Popen(
                self._command(properties),
                stdin=subprocess.DEVNULL,
                stdout=handle,
                stderr=handle,
                env=environ,
                start_new_session=True,  # the process must outlive the terminal
            )
        finally:
            os.close(handle)
        hint = f"its log is {base}.log"
        until = time.monotonic() + START_S
        while not ready.exists():
            if process.poll() is not None:
                with out.open("rb") as file:
                    file.seek(said)
                    lines = file.read().decode(errors="replace").splitlines()
                raise ClusterError(
                    f"{self.kind} did not start", detail="\n".join(lines[-_LINES_MAX:]), hint=hint
                )
            if time.monotonic() > until:
                process.terminate()
                raise ClusterError(f"{self.kind} did not come up within {START_S:g} s", hint=hint)
            time.sleep(_LOOK_S)
        ready.unlink()
        self._keep([*pids, process.pid])
        self._tell(f"Starting {self.kind} daemon on host {host}.")

    def run(self, properties: Mapping[str, str]) -> None:
        """Become one, in place of this process: for service managers."""
        command = self._command(properties)
        os.execve(command[0], command, _environ())

    def stop(self, *, everyone: bool = False) -> None:
        """Stop the one that was started last, or all, and wait until they are gone."""
        pids, host = self.pids(), socket.gethostname()
        if not pids:
            self._tell(
                f"No {self.kind} daemon (pid file {self._pids_file}) is running anymore on {host}."
            )
        stopped = pids if everyone else pids[-1:]
        self._keep(pids[: len(pids) - len(stopped)])
        for pid in stopped:
            self._tell(f"Stopping {self.kind} daemon (pid: {pid}) on host {host}.")
            _signal(pid, signal.SIGTERM)
        for pid in stopped:
            until = time.monotonic() + STOP_S
            while self._runs(pid):
                if time.monotonic() > until:
                    _signal(pid, signal.SIGKILL)
                time.sleep(_LOOK_S)
            # The last message of the JobManager, for instance about jobs that were still running.
            left = self._pids_file.with_name(f"flowyarn-{pid}-standalone.left")
            if left.exists() and left.lstat().st_uid == os.getuid():
                self._tell(left.read_text().rstrip())
                left.unlink()


def start_cluster(properties: Mapping[str, str], tell: Tell = print) -> None:
    """Start a JobManager on each host of `masters`, and a TaskManager on each of `workers`.

    A host that `workers` names twice gets two. Of several masters ZooKeeper has to choose one.

    Raises:
        ClusterError: one does not start.
    """
    tell("Starting cluster.")
    masters = list(_hosts("masters"))
    for master in masters:
        host, _, port = master.partition(":")
        own = {}
        if len(masters) > 1:  # several JobManagers need different addresses
            own = {"jobmanager.rpc.address": host, **({"rest.port": port} if port else {})}
        _on_host(host, "jobmanager", "start", {**own, **properties}, tell)
    for worker in _hosts("workers"):
        _on_host(worker, "taskmanager", "start", properties, tell)


def stop_cluster(tell: Tell = print) -> None:
    """Stop what `start_cluster` started.

    The JobManagers first: so jobs are suspended, and do not lose their TaskManagers.
    """
    for master in _hosts("masters"):
        _on_host(master.partition(":")[0], "jobmanager", "stop-all", {}, tell)
    for worker in sorted(set(_hosts("workers"))):
        _on_host(worker, "taskmanager", "stop-all", {}, tell)


def _hosts(name: str) -> Iterator[str]:
    """The lines of a file beside the configuration; without it the cluster is on this machine."""
    directory = find_config_dir(None)
    if directory is None or not (directory / name).is_file():
        yield "localhost"
        return
    for line in (directory / name).read_text().splitlines():
        host = "".join(line.partition("#")[0].split())
        if host:
            yield host


def _on_host(host: str, name: str, action: str, properties: Mapping[str, str], tell: Tell) -> None:
    """Start or stop a process here, or there by ssh; flowyarn has the same place on all hosts."""
    if host in ("localhost", "127.0.0.1", socket.gethostname()):
        daemons = Daemons(name, tell)
        if action == "start":
            daemons.start(properties)
        else:
            daemons.stop(everyone=True)
        return
    home = os.environ.get("FLOW_HOME")
    flow = [sys.executable, "-P", "-m", "flowyarn.cli.main"]
    variables = []
    if home:  # in a checkout, the script creates the Python environment when it is first used
        flow = [f"{home}/scripts/flow"]
        variables.append(f"FLOW_HOME={home}")
    if (directory := find_config_dir(None)) is not None:
        variables.append(f"FLOW_CONF_DIR={directory}")
    command = ["env", *variables, *flow, "cluster", name, action, *_as_options(properties)]
    options = shlex.split(os.environ.get("FLOW_SSH_OPTS", ""))
    done = subprocess.run(["ssh", "-n", *options, host, "--", shlex.join(command)], check=False)
    if done.returncode:
        raise ClusterError(f"{name} on {host}: {action} failed", detail="ssh or flow says why")


def _as_options(properties: Mapping[str, str]) -> list[str]:
    return [part for key, value in properties.items() for part in ("-D", f"{key}={value}")]


def _ident() -> str:
    return os.environ.get("FLOW_IDENT_STRING") or user_name()


def _log_directory() -> Path:
    if named := os.environ.get("FLOW_LOG_DIR"):
        return Path(named)
    home = os.environ.get("FLOW_HOME")
    return Path(home, "log") if home else Path.home() / ".flowyarn" / "log"


def _environ() -> dict[str, str]:
    """The variables of all processes: where configuration and jobs are."""
    found = dict(os.environ)
    if (directory := find_config_dir(None)) is not None:
        found["FLOW_CONF_DIR"] = str(directory)
    with suppress(RuntimeError):  # this user has no home, so nothing is stored
        found.setdefault("FLOW_JOBS_DIR", str(Path.home() / ".flowyarn" / "jobs"))
    return found


def _signal(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):  # the process has ended by itself
        os.kill(pid, number)
