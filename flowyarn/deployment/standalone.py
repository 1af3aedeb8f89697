"""Starting and stopping the daemons of a standalone cluster on local and remote hosts.

Names, files and conventions follow Flink's scripts. These environment variables are used:

    FLOW_CONF_DIR      configuration directory, including the `masters` and `workers` files
    FLOW_LOG_DIR       log directory (default: $FLOW_HOME/log or ~/.flowyarn/log)
    FLOW_PID_DIR       PID file directory (see `system/run_directory.py`)
    FLOW_JOBS_DIR      job store without HA storage (default: ~/.flowyarn/jobs; empty: none)
    FLOW_IDENT_STRING  identifier in PID and log file names (default: the user name)
    FLOW_SSH_OPTS      ssh options for connecting to other hosts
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

from flowyarn.config import options
from flowyarn.config.file import find_config_dir, load_configuration
from flowyarn.errors import ClusterError
from flowyarn.system.run_directory import installation_directory
from flowyarn.system.user import user_name

#: `START_S` is the time in seconds that a daemon has to start. `STOP_S` is the time that a daemon
#: has to exit after SIGTERM before it is killed.
START_S: Final = 30.0
STOP_S: Final = 15.0
#: Polling interval in seconds while waiting for a daemon to start or stop.
_POLL_S: Final = 0.05
#: Maximum number of output lines to show when a daemon fails to start.
_LINES_MAX: Final = 20

MessageCallback = Callable[[str], None]


class Daemons:
    """A manager that starts and stops the local daemons of one type, such as TaskManagers.

    Args:
        name: The daemon type as written on the command line: "jobmanager", "taskmanager",
            "historyserver" or "sqlgateway".
        report: The callback that receives a status message for each action.
    """

    #: Maps each daemon type to its file name prefix and entry point module.
    _KINDS: Final = {
        "jobmanager": ("standalonesession", "flowyarn_engine.entrypoint.job_manager"),
        "taskmanager": ("taskexecutor", "flowyarn_engine.entrypoint.task_manager"),
        "historyserver": ("historyserver", "flowyarn_engine.entrypoint.history_server"),
        "sqlgateway": ("sqlgateway", "flowyarn.tools.sql.gateway.server"),
    }

    def __init__(self, name: str, report: MessageCallback = print) -> None:
        self.name = name
        self.kind, self._module = self._KINDS[name]
        self._report = report

    @cached_property
    def _pids_file(self) -> Path:
        return installation_directory(make=False) / f"flowyarn-{_ident()}-{self.kind}.pid"

    def pids(self) -> list[int]:
        """Return the PIDs of the running daemons, oldest first.

        The PID file is ignored if it is a symlink or belongs to another user.
        """
        try:
            status = self._pids_file.lstat()
            if not stat.S_ISREG(status.st_mode) or status.st_uid != os.getuid():
                return []
            recorded_pids = [
                int(line) for line in self._pids_file.read_text().split() if line.isdecimal()
            ]
        except FileNotFoundError:
            return []
        return [pid for pid in recorded_pids if self._is_running(pid)]

    def _is_running(self, pid: int) -> bool:
        """Return whether `pid` is a running daemon of this type that the current user owns.

        The owner and command line are checked because an unrelated process may have reused the PID.
        """
        process = Path("/proc", str(pid))
        try:
            is_ours = process.stat().st_uid == os.getuid()
            return is_ours and self._module.encode() in (process / "cmdline").read_bytes()
        except OSError:
            return False

    def _write_pids(self, pids: Sequence[int]) -> None:
        """Rewrite the PID file atomically. A symlink is replaced rather than followed."""
        if not pids:
            self._pids_file.unlink(missing_ok=True)
            return
        handle, partial = tempfile.mkstemp(dir=self._pids_file.parent, prefix=".flowyarn-")
        with os.fdopen(handle, "w") as file:
            file.writelines(f"{pid}\n" for pid in pids)
        os.replace(partial, self._pids_file)

    def _command(self, properties: Mapping[str, str]) -> list[str]:
        """Return the daemon's command line.

        `-P` prevents imports from the working directory, which may be /tmp.
        """
        command = [sys.executable, "-P", "-m", self._module]
        if (directory := find_config_dir(None)) is not None:
            command += ["--configDir", str(directory)]
        return [*command, *_as_options(properties)]

    def start(self, properties: Mapping[str, str]) -> None:
        """Start another daemon and wait until it is ready.

        Raises:
            ClusterError: If the daemon times out or exits during startup. If it exits, the error
                includes the last lines of its output.
        """
        directory = installation_directory()
        directory.mkdir(
            parents=True, exist_ok=True
        )  # $FLOW_PID_DIR may name a directory that does not exist yet
        logs = _log_directory(properties)
        logs.mkdir(mode=0o700, parents=True, exist_ok=True)
        pids, host = self.pids(), socket.gethostname()
        if pids:
            self._report(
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
        # Job output must be readable only by its owner.
        handle = os.open(out, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        output_offset = os.fstat(handle).st_size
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
        hint = f"see the log file {base}.log"
        deadline = time.monotonic() + START_S
        while not ready.exists():
            if process.poll() is not None:
                with out.open("rb") as file:
                    file.seek(output_offset)
                    lines = file.read().decode(errors="replace").splitlines()
                raise ClusterError(
                    f"{self.kind} did not start", detail="\n".join(lines[-_LINES_MAX:]), hint=hint
                )
            if time.monotonic() > deadline:
                process.terminate()
                raise ClusterError(f"{self.kind} did not start within {START_S:g} s", hint=hint)
            time.sleep(_POLL_S)
        ready.unlink()
        self._write_pids([*pids, process.pid])
        self._report(f"Starting {self.kind} daemon on host {host}.")

    def run(self, properties: Mapping[str, str]) -> None:
        """Replace the current process with the daemon, for use with service managers."""
        command = self._command(properties)
        os.execve(command[0], command, _environ())

    def stop(self, *, stop_all: bool = False) -> None:
        """Stop the newest daemon (all daemons if `stop_all` is set) and wait for the exit."""
        pids, host = self.pids(), socket.gethostname()
        if not pids:
            self._report(
                f"No {self.kind} daemon (pid file {self._pids_file}) is running anymore on {host}."
            )
        stopped = pids if stop_all else pids[-1:]
        self._write_pids(pids[: len(pids) - len(stopped)])
        for pid in stopped:
            self._report(f"Stopping {self.kind} daemon (pid: {pid}) on host {host}.")
            _signal(pid, signal.SIGTERM)
        for pid in stopped:
            deadline = time.monotonic() + STOP_S
            while self._is_running(pid):
                if time.monotonic() > deadline:
                    _signal(pid, signal.SIGKILL)
                time.sleep(_POLL_S)
            # Report the JobManager's shutdown message, for example about jobs that were still
            # running.
            message_file = self._pids_file.with_name(f"flowyarn-{pid}-standalone.left")
            if message_file.exists() and message_file.lstat().st_uid == os.getuid():
                self._report(message_file.read_text().rstrip())
                message_file.unlink()


def start_cluster(properties: Mapping[str, str], report: MessageCallback = print) -> None:
    """Start a JobManager on each host in `masters` and a TaskManager on each host in `workers`.

    A host that is listed twice in `workers` runs two TaskManagers. Multiple masters require
    ZooKeeper for leader election.

    Raises:
        ClusterError: If a daemon fails to start.
    """
    report("Starting cluster.")
    masters = list(_hosts("masters"))
    for master in masters:
        host, _, port = master.partition(":")
        overrides = {}
        if len(masters) > 1:  # several JobManagers need different addresses
            overrides = {"jobmanager.rpc.address": host, **({"rest.port": port} if port else {})}
        _on_host(host, "jobmanager", "start", {**overrides, **properties}, report)
    for worker in _hosts("workers"):
        _on_host(worker, "taskmanager", "start", properties, report)


def stop_cluster(report: MessageCallback = print) -> None:
    """Stop all JobManagers on the `masters` hosts and all TaskManagers on the `workers` hosts.

    The JobManagers are stopped first, so that jobs are suspended before they lose their
    TaskManagers.
    """
    for master in _hosts("masters"):
        _on_host(master.partition(":")[0], "jobmanager", "stop-all", {}, report)
    for worker in sorted(set(_hosts("workers"))):
        _on_host(worker, "taskmanager", "stop-all", {}, report)


def _hosts(name: str) -> Iterator[str]:
    """Yield the hosts listed in a configuration file, or "localhost" if the file is missing."""
    directory = find_config_dir(None)
    if directory is None or not (directory / name).is_file():
        yield "localhost"
        return
    for line in (directory / name).read_text().splitlines():
        host = "".join(line.partition("#")[0].split())
        if host:
            yield host


def _on_host(
    host: str, name: str, action: str, properties: Mapping[str, str], report: MessageCallback
) -> None:
    """Start or stop daemons on a host, using ssh if the host is remote.

    flowyarn must be installed at the same path on all hosts.
    """
    if host in ("localhost", "127.0.0.1", socket.gethostname()):
        daemons = Daemons(name, report)
        if action == "start":
            daemons.start(properties)
        else:
            daemons.stop(stop_all=True)
        return
    home = os.environ.get("FLOW_HOME")
    flow = [sys.executable, "-P", "-m", "flowyarn.cli.main"]
    variables = []
    if home:  # in a source checkout, `scripts/flow` creates the Python environment on first use
        flow = [f"{home}/scripts/flow"]
        variables.append(f"FLOW_HOME={home}")
    if (directory := find_config_dir(None)) is not None:
        variables.append(f"FLOW_CONF_DIR={directory}")
    command = ["env", *variables, *flow, "cluster", name, action, *_as_options(properties)]
    ssh_options = shlex.split(os.environ.get("FLOW_SSH_OPTS", ""))
    result = subprocess.run(
        ["ssh", "-n", *ssh_options, host, "--", shlex.join(command)], check=False
    )
    if result.returncode:
        raise ClusterError(
            f"{name} on {host}: {action} failed",
            detail="see the output of ssh or flow for the cause",
        )


def _as_options(properties: Mapping[str, str]) -> list[str]:
    return [part for key, value in properties.items() for part in ("-D", f"{key}={value}")]


def _ident() -> str:
    return os.environ.get("FLOW_IDENT_STRING") or user_name()


def _log_directory(properties: Mapping[str, str]) -> Path:
    # The daemon logs the configuration's warnings.
    configuration = load_configuration(None, properties, warn=lambda warning: None)
    if log_directory := os.environ.get("FLOW_LOG_DIR") or configuration.get(options.LOG_DIR):
        return Path(log_directory).absolute()
    home = os.environ.get("FLOW_HOME")
    return Path(home, "log") if home else Path.home() / ".flowyarn" / "log"


def _environ() -> dict[str, str]:
    """Return the environment variables for a daemon process.

    They are this process's variables plus FLOW_CONF_DIR and a default for FLOW_JOBS_DIR.
    """
    environ = dict(os.environ)
    if (directory := find_config_dir(None)) is not None:
        environ["FLOW_CONF_DIR"] = str(directory)
    with suppress(RuntimeError):  # without a home directory, there is no default job store
        environ.setdefault("FLOW_JOBS_DIR", str(Path.home() / ".flowyarn" / "jobs"))
    return environ


def _signal(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):  # the process has already exited
        os.kill(pid, number)
