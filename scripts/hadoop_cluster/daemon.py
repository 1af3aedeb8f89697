"""Starting, tracking and stopping the detached daemon processes of a cluster.

A record (`run/<name>.json`) stores each process's PID and start time. If the start time differs, or
the command line does not contain the home directory, the PID belongs to an unrelated process, which
is never stopped.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

# Grace period after SIGTERM, in seconds. A NodeManager uses it to stop its containers.
STOP_TIMEOUT = 15.0
_POLL = 0.05


@dataclass(frozen=True)
class Process:
    """A process, identified by PID and start time (in clock ticks) to detect PID reuse."""

    pid: int
    started: int

    @property
    def resident_mib(self) -> int:
        """The resident set size in MiB, or 0 if it is unavailable."""
        try:
            status = Path(f"/proc/{self.pid}/status").read_text()
        except OSError:
            return 0
        match = re.search(r"^VmRSS:\s+(\d+) kB", status, re.MULTILINE)
        return int(match[1]) // 1024 if match else 0

    def alive(self) -> bool:
        """Return whether the process is still running."""
        return _started(self.pid) == self.started

    def send(self, number: int) -> None:
        """Send a signal to the process if it is still running."""
        if self.alive():
            try:
                os.kill(self.pid, number)
            except ProcessLookupError:
                pass


class Daemons:
    """The daemon processes of one cluster.

    Args:
        home: The cluster directory, which appears in the command line of every daemon.
    """

    def __init__(self, home: Path) -> None:
        self._home = home
        self._run = home / "run"
        self._logs = home / "logs"

    def running(self) -> dict[str, Process]:
        """Return the running daemons by name, and delete stale records."""
        processes = {}
        for record in sorted(self._run.glob("*.json")):
            try:
                values = json.loads(record.read_text())
                process = Process(int(values["pid"]), int(values["started"]))
            except (ValueError, KeyError, TypeError):
                record.unlink(missing_ok=True)
                continue
            command = _command_line(process.pid)
            # A process that is still starting has no command line yet.
            if process.alive() and (not command or os.fsencode(self._home) in command):
                processes[record.stem] = process
            else:
                record.unlink(missing_ok=True)
        return processes

    def log(self, name: str) -> Path:
        """Return the path of a daemon's log file."""
        return self._logs / f"{name}.log"

    def start(
        self,
        name: str,
        command: Sequence[str],
        environ: Mapping[str, str],
        before: Callable[[], None] | None = None,
    ) -> Process:
        """Start a daemon; `before` runs in the child process before the command."""
        log = self.log(name)
        if log.exists():
            log.replace(log.with_suffix(".log.1"))
        with log.open("ab") as out:
            popen = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                env=dict(environ),
                cwd=self._home,
                start_new_session=True,
                preexec_fn=before,
            )
        process = Process(popen.pid, _started(popen.pid) or 0)
        record = self._run / f"{name}.json"
        temporary = record.with_suffix(".tmp")
        temporary.write_text(json.dumps({"pid": process.pid, "started": process.started}))
        temporary.replace(record)
        return process

    def stop(self, names: Iterable[str]) -> None:
        """Terminate the named daemons if they are running, and wait until they exit."""
        running = self.running()
        stopping = {name: running[name] for name in names if name in running}
        end(stopping.values())
        for name in stopping:
            (self._run / f"{name}.json").unlink(missing_ok=True)

    def failure_reason(self, name: str) -> str:
        """Return the log line that most likely explains a failure, or "" if there is no log."""
        try:
            lines = self.log(name).read_text(errors="replace").splitlines()
        except OSError:
            return ""
        for pattern in (r"Caused by: .*Bind", r"^Caused by: ", r" (ERROR|FATAL) ", r"Exception"):
            matches = [line.strip() for line in lines if re.search(pattern, line)]
            if matches:
                return matches[-1][:300]
        return lines[-1][:300] if lines else ""

    def leftover_containers(self, directory: Path) -> list[Process]:
        """Return the container processes whose local directories are under `directory`.

        This finds the containers that a dead NodeManager left behind.
        """
        marker = b"LOCAL_DIRS=" + os.fsencode(directory) + b"/"
        processes = []
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit() and marker in _read(entry / "environ"):
                started = _started(int(entry.name))
                if started is not None:
                    processes.append(Process(int(entry.name), started))
        return processes


def end(processes: Iterable[Process], timeout: float = STOP_TIMEOUT) -> None:
    """Send SIGTERM, then SIGKILL after `timeout` seconds, and wait for all processes to exit."""
    remaining = list(processes)
    for process in remaining:
        process.send(signal.SIGTERM)
    deadline = time.monotonic() + timeout
    while remaining := [process for process in remaining if process.alive()]:
        if time.monotonic() > deadline:
            for process in remaining:
                process.send(signal.SIGKILL)
            deadline = float("inf")
        time.sleep(_POLL)


def _started(pid: int) -> int | None:
    """Return the start time in ticks since boot, or None for a missing or zombie process."""
    stat = _read(Path(f"/proc/{pid}/stat")).rpartition(b")")[2].split()
    return int(stat[19]) if len(stat) > 19 and stat[0] not in (b"Z", b"X") else None


def _command_line(pid: int) -> bytes:
    return _read(Path(f"/proc/{pid}/cmdline"))


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""
