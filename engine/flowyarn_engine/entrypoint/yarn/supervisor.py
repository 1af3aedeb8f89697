"""The supervisor process, which runs the JobManager on YARN and restarts it after a crash.

The supervisor is started by the ApplicationMaster, a JVM provided by the skein library. Restarting
the JobManager in the same container does not use up a YARN application attempt, and the TaskManager
containers keep running.

skein treats every attempt as the last one, so it ends the whole application when the supervisor
exits. To end only the attempt, the supervisor kills the JVM, which then skips its shutdown hook.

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
from typing import Final

#: The environment variable with the number of earlier JobManagers in this container.
RESTARTS_VARIABLE: Final = "FLOW_JOBMANAGER_RESTARTS"
#: The environment variable with the process ID of skein's JVM.
JVM_VARIABLE: Final = "FLOW_SKEIN_PID"
#: The JVM option that makes SIGTERM end the ApplicationMaster (skein) without running its shutdown
#: hook. The hook would end the whole application instead of only the attempt.
NO_SIGNAL_HANDLERS: Final = "-Xrs"
#: The supervisor argument that ends the application when the JobManager crashes.
NO_RESTART_FLAG: Final = "--no-restart"

#: The uptime after which a JobManager is considered stable, in seconds.
STABLE_S: Final = 60.0
#: The delays before the restarts that follow consecutive crashes, in seconds.
BACKOFF_S: Final = (0.0, 1.0, 2.0, 4.0, 8.0)

_OUTCOME_FILE: Final = "application-outcome.json"
_SHUTDOWN: Final = (
    "import skein, sys; skein.ApplicationClient.from_current().shutdown(*sys.argv[1:])"
)
_SHUTDOWN_TIMEOUT_S: Final = 30.0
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


def write_outcome(directory: Path, status: str, diagnostics: str) -> None:
    """Record the application's outcome, which prevents further JobManager restarts."""
    partial = directory / f"{_OUTCOME_FILE}.partial"
    partial.write_text(json.dumps([status, diagnostics]))
    partial.replace(directory / _OUTCOME_FILE)


def main(arguments: Sequence[str]) -> int:
    """Run the JobManager, restarting it after crashes, until the attempt or application ends.

    Args:
        arguments: The Python interpreter arguments that start the JobManager. They may include
            `NO_RESTART_FLAG`.
    """
    policy = CrashPolicy(() if NO_RESTART_FLAG in arguments else BACKOFF_S)
    command = [sys.executable, "-P", *(word for word in arguments if word != NO_RESTART_FLAG)]
    outcome = Path(_OUTCOME_FILE)
    jvm = int(os.environ.pop(JVM_VARIABLE))
    # Do not give the JobManager its own process group, because YARN sends signals to the
    # container's group.
    libc = ctypes.CDLL(None)
    libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # get SIGTERM when the parent shell dies; skein signals only that shell
    libc.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)
    # Remove -Xrs, which is meant only for skein's JVM. JVMs that user code starts need their signal
    # handlers.
    java_options = os.environ.pop("JAVA_TOOL_OPTIONS", "").removesuffix(NO_SIGNAL_HANDLERS).strip()
    if java_options:
        os.environ["JAVA_TOOL_OPTIONS"] = java_options

    def terminate(*_: object) -> None:
        if not outcome.exists():  # no final status yet, so end only this YARN attempt
            _kill(jvm)
        _kill_descendants()
        os._exit(0)

    signal.signal(signal.SIGTERM, terminate)
    restarts = 0
    while True:
        started_s = time.monotonic()
        code = _run(command, {**os.environ, RESTARTS_VARIABLE: str(restarts)})
        uptime_s = time.monotonic() - started_s
        if outcome.exists():
            if code != 0:  # the JobManager may have died before reporting its outcome
                _shut_down(*json.loads(outcome.read_text()))
            select.select([0], [], [], _SHUTDOWN_TIMEOUT_S)
            return 0
        # The ApplicationMaster (skein) holds the other end of stdin and never writes to it. If
        # stdin is readable, skein has exited.
        if select.select([0], [], [], 0)[0]:
            return 0
        _log(f"The JobManager {_describe(code)} after {uptime_s:.1f} s")
        decision = policy.crashed(uptime_s)
        if isinstance(decision, GiveUp):
            break
        time.sleep(decision)
        restarts += 1
    _log(f"Giving up this {decision.value}")
    if decision is GiveUp.ATTEMPT:
        _kill(jvm)
        return 1
    times = f" {restarts + 1} times in a row" if restarts else ""
    diagnostics = f"the JobManager crashed{times}; it {_describe(code)}"
    with suppress(OSError):  # the JobManager may have crashed because the disk is full
        write_outcome(Path(), "FAILED", diagnostics)
    _shut_down("FAILED", diagnostics)
    return 1


def _run(command: list[str], environ: dict[str, str]) -> int:
    """Run a command, kill the processes that it leaves behind, and return its exit code."""
    pid = os.posix_spawn(command[0], command, environ)
    while (child := os.wait())[0] != pid:
        pass  # reap orphaned processes
    _kill_descendants()
    return os.waitstatus_to_exitcode(child[1])


def _describe(code: int) -> str:
    return f"exited with code {code}" if code >= 0 else f"was killed by signal {-code}"


def _shut_down(status: str, diagnostics: str) -> None:
    with suppress(OSError, ValueError, subprocess.TimeoutExpired):
        command = [sys.executable, "-P", "-W", "ignore", "-c", _SHUTDOWN, status, diagnostics]
        subprocess.run(command, timeout=_SHUTDOWN_TIMEOUT_S, check=False)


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
