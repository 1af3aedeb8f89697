"""Processes of a home: started detached, remembered, and stopped only if they are still ours.

A record (`run/<name>.json`) holds pid and start time of a process. A pid whose process started at
another time, or whose command line is not of this home, belongs to somebody else.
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

# Seconds that processes get after SIGTERM. A NodeManager ends its containers meanwhile.
STOP_TIMEOUT = 15.0
_POLL = 0.05


@dataclass(frozen=True)
class Process:
    """A running process, told from a later one of the same pid by its start time (in ticks)."""

    pid: int
    started: int

    @property
    def resident_mib(self) -> int:
        """Its memory, as the kernel counts it."""
        try:
            status = Path(f"/proc/{self.pid}/status").read_text()
        except OSError:
            return 0
        found = re.search(r"^VmRSS:\s+(\d+) kB", status, re.MULTILINE)
        return int(found[1]) // 1024 if found else 0

    def alive(self) -> bool:
        """Whether it still runs."""
        return _started(self.pid) == self.started

    def send(self, number: int) -> None:
        """Signal it, if it is still there."""
        if self.alive():
            try:
                os.kill(self.pid, number)
            except ProcessLookupError:
                pass


class Daemons:
    """The processes of one home.

    Args:
        home: stands in the command line of each of them.
    """

    def __init__(self, home: Path) -> None:
        self._home = home
        self._run = home / "run"
        self._logs = home / "logs"

    def running(self) -> dict[str, Process]:
        """Our processes that run, by name; records of dead ones are dropped."""
        found = {}
        for record in sorted(self._run.glob("*.json")):
            try:
                values = json.loads(record.read_text())
                process = Process(int(values["pid"]), int(values["started"]))
            except (ValueError, KeyError, TypeError):
                record.unlink(missing_ok=True)
                continue
            command = _command_line(process.pid)
            # A process that is just being made has none yet.
            if process.alive() and (not command or os.fsencode(self._home) in command):
                found[record.stem] = process
            else:
                record.unlink(missing_ok=True)
        return found

    def log(self, name: str) -> Path:
        """Where the process of that name writes."""
        return self._logs / f"{name}.log"

    def start(
        self,
        name: str,
        command: Sequence[str],
        environ: Mapping[str, str],
        before: Callable[[], None] | None = None,
    ) -> Process:
        """Start one; `before` runs in its process, before the command."""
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
        """End these, if they run, and wait until they are gone."""
        running = self.running()
        stopping = {name: running[name] for name in names if name in running}
        end(stopping.values())
        for name in stopping:
            (self._run / f"{name}.json").unlink(missing_ok=True)

    def complaint(self, name: str) -> str:
        """The line of its log that most likely says why it failed; empty if none does."""
        try:
            lines = self.log(name).read_text(errors="replace").splitlines()
        except OSError:
            return ""
        for pattern in (r"Caused by: .*Bind", r"^Caused by: ", r" (ERROR|FATAL) ", r"Exception"):
            found = [line.strip() for line in lines if re.search(pattern, line)]
            if found:
                return found[-1][:300]
        return lines[-1][:300] if lines else ""

    def leftover_containers(self, directory: Path) -> list[Process]:
        """Processes of containers whose local directory is below that one: a dead NodeManager's."""
        marker = b"LOCAL_DIRS=" + os.fsencode(directory) + b"/"
        found = []
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit() and marker in _read(entry / "environ"):
                started = _started(int(entry.name))
                if started is not None:
                    found.append(Process(int(entry.name), started))
        return found


def end(processes: Iterable[Process], timeout: float = STOP_TIMEOUT) -> None:
    """SIGTERM, and SIGKILL for those still there after `timeout` seconds; waits until all ended."""
    left = list(processes)
    for process in left:
        process.send(signal.SIGTERM)
    deadline = time.monotonic() + timeout
    while left := [process for process in left if process.alive()]:
        if time.monotonic() > deadline:
            for process in left:
                process.send(signal.SIGKILL)
            deadline = float("inf")
        time.sleep(_POLL)


def _started(pid: int) -> int | None:
    """When the process started, in ticks since boot; None if there is none, or a zombie only."""
    stat = _read(Path(f"/proc/{pid}/stat")).rpartition(b")")[2].split()
    return int(stat[19]) if len(stat) > 19 and stat[0] not in (b"Z", b"X") else None


def _command_line(pid: int) -> bytes:
    return _read(Path(f"/proc/{pid}/cmdline"))


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""
