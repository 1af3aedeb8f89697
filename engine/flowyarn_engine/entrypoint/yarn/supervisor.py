"""The supervisor process, which runs the JobManager on YARN and restarts it after a failure.

The supervisor is started by the ApplicationMaster, a JVM provided by the skein library. Restarting
the JobManager in the same container does not use up a YARN application attempt, and the TaskManager
containers keep running.

YARN monitors only that JVM, so the JobManager's event loop sends heartbeats to the supervisor
through a pipe (supervisor_heartbeat.py). A JobManager that stops sending them is killed together
with its child processes. Its successor takes over the job store with a higher epoch.

skein treats every attempt as the last one, so it ends the whole application when the supervisor
exits. To end only the attempt, the supervisor kills the JVM, which then skips its shutdown hook.
The container's script also kills the JVM if the supervisor's exit code is not 0.

The module imports only the standard library: it must stay small, and must work when the JobManager
cannot be imported.
"""

from __future__ import annotations

import ctypes
import enum
import json
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

#: The environment variable with the number of earlier JobManagers in this container.
RESTARTS_VARIABLE: Final = "FLOW_JOBMANAGER_RESTARTS"
#: The environment variable with the process ID of skein's JVM.
JVM_VARIABLE: Final = "FLOW_SKEIN_PID"
#: The environment variable with `heartbeat.timeout`, in seconds.
TIMEOUT_VARIABLE: Final = "FLOW_HEARTBEAT_TIMEOUT_S"
#: The environment variable with the file descriptor to which the JobManager writes heartbeats.
PIPE_VARIABLE: Final = "FLOW_SUPERVISOR_FD"
#: The environment variable that describes the hang of the previous JobManager, if it hung.
HANG_VARIABLE: Final = "FLOW_JOBMANAGER_HANG"
#: The signal on which the JobManager writes its thread stacks to standard error.
STACKS_SIGNAL: Final = signal.SIGUSR1
#: The supervisor argument that ends the application when the JobManager crashes.
NO_RESTART_FLAG: Final = "--no-restart"

#: The uptime after which a JobManager is considered stable, in seconds.
STABLE_S: Final = 60.0
#: The delays before the restarts that follow consecutive crashes, in seconds.
BACKOFF_S: Final = (0.0, 1.0, 2.0, 4.0, 8.0)
#: The interval at which the JobManager is checked, in seconds.
CHECK_S: Final = 0.25
#: The minimum time that a JobManager has for its first heartbeat, in seconds. It must import its
#: modules first, which is slow on a node that has just unpacked them.
FIRST_HEARTBEAT_S: Final = 60.0
#: A JobManager that is computing may be silent for this many heartbeat timeouts. The limit ends an
#: infinite loop.
BUSY_TIMEOUTS: Final = 10

#: The time that a hung JobManager has to write its thread stacks, in seconds.
_STACKS_S: Final = 0.5
#: The time that a JobManager has to exit after SIGKILL, in seconds.
_KILL_TIMEOUT_S: Final = 30.0
_OUTCOME_FILE: Final = "application-outcome.json"
_SHUTDOWN: Final = (
    "import skein, sys; skein.ApplicationClient.from_current().shutdown(*sys.argv[1:])"
)
_SHUTDOWN_TIMEOUT_S: Final = 30.0
#: The logs with the JobManager's standard error, before and after its modules are imported.
_ERROR_LOGS: Final = ("application.driver.log", "jobmanager.err")
_OUTPUT_BYTES: Final = 3000
#: Equals `flowyarn.hadoop.container_failures.OUTPUT_PREFIX`.
_OUTPUT_PREFIX: Final = "log> "
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36


class GiveUp(enum.Enum):
    """Whether to end only the YARN attempt or the whole application after repeated crashes."""

    ATTEMPT = "attempt"
    APPLICATION = "application"


class CrashPolicy:
    """The restart policy for JobManager crashes."""

    def __init__(self, backoff_s: Sequence[float] = BACKOFF_S) -> None:
        self._backoff_s = backoff_s
        self._crashes = 0
        self._was_stable = False

    def crashed(self, uptime_s: float) -> float | GiveUp:
        """Record a JobManager crash and return the delay before the restart, in seconds.

        After too many consecutive crashes, return a `GiveUp` value instead. It specifies whether to
        end the YARN attempt or the whole application.
        """
        if uptime_s >= STABLE_S:
            self._crashes, self._was_stable = 0, True
        self._crashes += 1
        if self._crashes <= len(self._backoff_s):
            return self._backoff_s[self._crashes - 1]
        # If a JobManager ran stably on this node before, the node may be at fault, so end only the
        # YARN attempt. Otherwise, end the application. This prevents an endless crash loop,
        # regardless of how YARN counts attempts.
        return GiveUp.ATTEMPT if self._was_stable and self._backoff_s else GiveUp.APPLICATION


class HangDetector:
    """Decides from periodic checks whether the JobManager hangs.

    Args:
        timeout_s: `heartbeat.timeout`.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._left_s = max(timeout_s, FIRST_HEARTBEAT_S)

    def heard(self) -> None:
        """Record a heartbeat."""
        self._left_s = self._timeout_s

    def silent(self, elapsed_s: float, is_busy: bool) -> bool:
        """Record a check that found no heartbeat, and return whether the JobManager hangs.

        Args:
            elapsed_s: The time since the previous check.
            is_busy: Whether the JobManager is computing or waiting for a CPU.
        """
        # A late check means that the supervisor did not run, and the JobManager may have been
        # suspended with it. That time does not count.
        counted_s = min(elapsed_s, 2 * CHECK_S)
        self._left_s -= counted_s / BUSY_TIMEOUTS if is_busy else counted_s
        return self._left_s <= 0


class _Exit(NamedTuple):
    """The exit or hang of one JobManager process.

    Attributes:
        code: The exit code, or None if the process hangs and cannot be killed.
        uptime_s: The time until the exit, or until the last heartbeat before a hang.
        hang: A description of the hang, or "" if the process exited by itself.
    """

    code: int | None
    uptime_s: float
    hang: str = ""

    def describe(self) -> str:
        if self.code is None:
            return f"{self.hang} and cannot be killed"
        if self.hang:
            return f"{self.hang} and was killed by its supervisor"
        code = self.code
        return f"exited with code {code}" if code >= 0 else f"was killed by signal {-code}"


def write_outcome(directory: Path, status: str, diagnostics: str) -> None:
    """Record the application's outcome, which prevents further JobManager restarts."""
    partial = directory / f"{_OUTCOME_FILE}.partial"
    partial.write_text(json.dumps([status, diagnostics]))
    partial.replace(directory / _OUTCOME_FILE)


def main(arguments: Sequence[str]) -> int:
    """Run the JobManager, restarting it after failures, until the attempt or application ends.

    Args:
        arguments: The Python interpreter arguments that start the JobManager. They may include
            `NO_RESTART_FLAG`.
    """
    policy = CrashPolicy(() if NO_RESTART_FLAG in arguments else BACKOFF_S)
    command = [sys.executable, "-P", *(word for word in arguments if word != NO_RESTART_FLAG)]
    outcome = Path(_OUTCOME_FILE)
    jvm = int(os.environ.pop(JVM_VARIABLE))
    timeout_s = float(os.environ.pop(TIMEOUT_VARIABLE, "inf"))
    # Do not give the JobManager its own process group, because YARN sends signals to the
    # container's group.
    libc = ctypes.CDLL(None)
    libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # get SIGTERM when the parent shell dies; skein signals only that shell
    libc.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)

    def terminate(*_: object) -> None:
        if not outcome.exists():  # no final status yet, so end only this YARN attempt
            _kill(jvm)
        _kill_descendants()
        os._exit(0)

    signal.signal(signal.SIGTERM, terminate)
    restarts, hang = 0, ""
    while True:
        environ = {**os.environ, RESTARTS_VARIABLE: str(restarts), HANG_VARIABLE: hang}
        log_sizes = _error_log_sizes()
        ended = _run(command, environ, timeout_s)
        if outcome.exists():
            if ended.code != 0:  # the JobManager may have died before reporting its outcome
                _shut_down(*json.loads(outcome.read_text()))
            select.select([0], [], [], _SHUTDOWN_TIMEOUT_S)
            return 0
        # The ApplicationMaster (skein) holds the other end of stdin and never writes to it. If
        # stdin is readable, skein has exited.
        if select.select([0], [], [], 0)[0]:
            return 0
        _log(f"The JobManager {ended.describe()}; it had run for {ended.uptime_s:.1f} s")
        hang = ended.describe() if ended.hang else ""
        decision = policy.crashed(ended.uptime_s)
        if ended.code is None and NO_RESTART_FLAG not in arguments:
            decision = GiveUp.ATTEMPT  # the process is stuck in the kernel, so leave this node
        if isinstance(decision, GiveUp):
            break
        time.sleep(decision)
        restarts += 1
    _log(f"Giving up this {decision.value}")
    if decision is GiveUp.ATTEMPT:
        _kill(jvm)
        return 1
    times = f" {restarts + 1} times in a row" if restarts else ""
    diagnostics = f"the JobManager {'failed' if hang else 'crashed'}{times}; it {ended.describe()}"
    if not hang:
        diagnostics += "".join(f"\n{_OUTPUT_PREFIX}{line}" for line in _errors_since(log_sizes))
    with suppress(OSError):  # the JobManager may have crashed because the disk is full
        write_outcome(Path(), "FAILED", diagnostics)
    # If skein's client cannot be imported either, the container's script reports the failure.
    return 0 if _shut_down("FAILED", diagnostics) else 1


def _error_log_sizes() -> dict[Path, int]:
    sizes = {}
    for directory in filter(None, os.environ.get("LOG_DIRS", "").split(",")):
        for path in (Path(directory, name) for name in _ERROR_LOGS):
            sizes[path] = 0
            with suppress(OSError):
                sizes[path] = path.stat().st_size
    return sizes


def _errors_since(log_sizes: dict[Path, int]) -> list[str]:
    """Return the last lines that were added to the error logs since they had `log_sizes`."""
    lines = []
    for path, size in log_sizes.items():
        with suppress(OSError), path.open("rb") as file:
            start = max(size, path.stat().st_size - _OUTPUT_BYTES)
            file.seek(start)
            added = file.read().decode(errors="replace").replace("\0", "").splitlines()
            lines += added[1:] if start > size else added
    return [line for line in lines if " supervisor - " not in line]


def _run(command: list[str], environ: dict[str, str], timeout_s: float) -> _Exit:
    """Run the JobManager until it exits or hangs, and kill the processes that it leaves behind."""
    reader, writer = os.pipe2(os.O_NONBLOCK)
    os.set_inheritable(reader, False)
    pid = os.posix_spawn(command[0], command, {**environ, PIPE_VARIABLE: str(writer)})
    try:
        ended = _watch(pid, reader, HangDetector(timeout_s))
    finally:
        os.close(reader)
        os.close(writer)
    if ended.code is not None:
        _kill_descendants()
    return ended


def _watch(pid: int, heartbeats: int, detector: HangDetector) -> _Exit:
    started_s = heard_s = checked_s = time.monotonic()
    while (code := _reap(pid)) is None:
        time.sleep(CHECK_S)
        previous_s, checked_s = checked_s, time.monotonic()
        try:
            os.read(heartbeats, 1 << 16)
        except BlockingIOError:
            if detector.silent(checked_s - previous_s, _is_busy(pid)):
                hang = f"did not respond for {checked_s - heard_s:.0f} s (heartbeat.timeout)"
                return _Exit(_kill_hung(pid), heard_s - started_s, hang)
        else:
            heard_s = checked_s
            detector.heard()
    return _Exit(code, time.monotonic() - started_s)


def _kill_hung(pid: int) -> int | None:
    """Kill a hung JobManager and return its exit code, or None if it does not exit."""
    os.kill(pid, STACKS_SIGNAL)
    time.sleep(_STACKS_S)
    _kill(pid)
    for _ in range(int(_KILL_TIMEOUT_S / CHECK_S)):
        if (code := _reap(pid)) is not None:
            return code
        time.sleep(CHECK_S)
    return None


def _reap(pid: int) -> int | None:
    """Reap exited children, including orphans. Return the exit code of `pid` if it has exited."""
    while (child := os.waitpid(-1, os.WNOHANG))[0]:
        if child[0] == pid:
            return os.waitstatus_to_exitcode(child[1])
    return None


def _is_busy(pid: int) -> bool:
    """Return whether a thread of the process is running or waiting for a CPU."""
    for stat in Path(f"/proc/{pid}/task").glob("*/stat"):
        with suppress(OSError, IndexError):
            if stat.read_bytes().rpartition(b")")[2].split()[0] == b"R":
                return True
    return False


def _shut_down(status: str, diagnostics: str) -> bool:
    """End the application through skein, and return whether that succeeded."""
    with suppress(OSError, ValueError, subprocess.TimeoutExpired):
        command = [sys.executable, "-P", "-W", "ignore", "-c", _SHUTDOWN, status, diagnostics]
        # Discard the client's errors, which would hide the JobManager's at the end of the log.
        result = subprocess.run(command, timeout=_SHUTDOWN_TIMEOUT_S, stderr=subprocess.DEVNULL)
        return result.returncode == 0
    return False


def _kill(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def _kill_descendants() -> None:
    # Repeat until no children remain. This process is a subreaper, so it inherits the children of
    # each process that it kills.
    while children := _children():
        for pid in children:
            _kill(pid)
            with suppress(ChildProcessError):
                os.waitpid(pid, 0)


def _children() -> list[int]:
    children = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError, IndexError):
            if int(stat.read_bytes().rpartition(b")")[2].split()[1]) == os.getpid():
                children.append(int(stat.parent.name))
    return children


def _log(message: str) -> None:
    with suppress(OSError):  # the log disk may be full
        print(time.strftime("%Y-%m-%d %H:%M:%S"), "WARN  supervisor -", message, flush=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
