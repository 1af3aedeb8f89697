"""Fault injection: killed and suspended processes, full disks and permission errors.

The job is also rescaled from time to time.
"""

from __future__ import annotations

import ctypes
import random
import resource
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil
from standalone import StandaloneCluster

from flowyarn.client.connect import connect
from flowyarn.errors import FlowyarnError

#: Some faults wait until a new checkpoint matches one of these patterns, for at most `_MOMENT_S`
#: seconds.
_MOMENTS: Final = {
    "chk-*": ", at the start of a checkpoint",
    "chk-*/_metadata": ", at the completion of a checkpoint",
}
_MOMENT_S: Final = 4.0
#: Duration ranges in seconds for a suspended process and a full disk. Heartbeats time out after 4
#: s.
_SLEEP_S: Final = (0.3, 7.0)
_FULL_S: Final = (0.5, 3.0)

_PR_CAPBSET_DROP: Final = 24
_CAP_DAC_OVERRIDE, _CAP_DAC_READ_SEARCH = 1, 2


def obey_permissions() -> None:
    """Drop capabilities so that file permissions apply after `exec`, even for root."""
    libc = ctypes.CDLL(None)
    for capability in (_CAP_DAC_OVERRIDE, _CAP_DAC_READ_SEARCH):
        # fails for non-root users, who do not need it
        libc.prctl(_PR_CAPBSET_DROP, capability, 0, 0, 0)


class Faults:
    """Injects faults into a cluster one by one and repairs any that do not heal automatically.

    Args:
        cluster: The cluster. Its processes must be subject to file permissions.
        checkpoints: The parent of the jobs' checkpoint directories.
        chance: The random generator that chooses the faults and their timing.
        say: Called with a description of each fault.
        spare: The kind of process that is never killed.
    """

    #: Range of the pause between faults, in seconds. Short pauses disrupt restarts, and long ones
    #: let the job make progress.
    pause_s = (0.5, 7.0)

    def __init__(
        self,
        cluster: StandaloneCluster,
        checkpoints: Path,
        chance: random.Random,
        say: Callable[[str], None],
        spare: str = "",
    ) -> None:
        self._cluster = cluster
        self._checkpoints = checkpoints
        self._chance = chance
        self._say = say
        self._spare = spare
        self._mend: list[tuple[float, Callable[[], None]]] = []
        self._moment = ""
        self.count = 0

    def run(self, seconds: float, over: Callable[[], bool]) -> None:
        """Inject faults for `seconds` or until `over` returns true, then repair them all."""
        end = time.monotonic() + seconds
        while time.monotonic() < end and not over():
            self._wait(self._chance.uniform(*self.pause_s), over)
            self._moment = self._await_moment(self._chance.choice(("", "", *_MOMENTS)), over)
            if not over():
                self._break_something()
        self._run_due_repairs(float("inf"))

    def _await_moment(self, pattern: str, over: Callable[[], bool]) -> str:
        """Wait for a new checkpoint to match `pattern`. Return a log suffix, or "" if none does."""
        if not pattern:
            return ""
        before = self._newest(pattern)
        self._wait(_MOMENT_S, lambda: over() or self._newest(pattern) > before)
        return _MOMENTS[pattern] if self._newest(pattern) > before else ""

    def _wait(self, seconds: float, over: Callable[[], bool]) -> None:
        """Wait for `seconds` or until `over` returns true, running repairs as they become due."""
        end = time.monotonic() + seconds
        while time.monotonic() < end and not over():
            self._run_due_repairs(time.monotonic())
            time.sleep(0.002)

    def _newest(self, pattern: str) -> int:
        """Return the highest checkpoint ID that matches `pattern`, or 0."""
        path_parts = [path.parts for path in self._checkpoints.glob(f"*/{pattern}")]
        depth = len(self._checkpoints.parts) + 1
        return max((int(parts[depth].removeprefix("chk-")) for parts in path_parts), default=0)

    def _run_due_repairs(self, now: float) -> None:
        while due := [repair for repair in self._mend if repair[0] <= now]:
            first = min(due, key=lambda repair: repair[0])
            self._mend.remove(first)
            first[1]()

    def _later(self, limits: tuple[float, float], mend: Callable[[], None]) -> float:
        seconds = self._chance.uniform(*limits)
        self._mend.append((time.monotonic() + seconds, mend))
        return seconds

    def _break_something(self) -> None:
        # Draw all random values first, so that they do not depend on which processes are running.
        faults = [self._kill, self._kill, self._kill, self._send_to_sleep, self._fill_disk]
        fault = self._chance.choice([*faults, self._refuse, self._rescale, self._rescale])
        victims = ["slot", "slot", "TaskManager", "zygote", "coordinators", "JobManager"]
        victim = self._chance.choice(victims)
        which = self._chance.random()
        with suppress(psutil.NoSuchProcess, FileNotFoundError):
            fault(victim, which)

    # ---------------------------------------------------------------------------- processes

    def _kill(self, victim: str, which: float) -> None:
        process = self._pick(victim, which) if victim != self._spare else None
        if process is None:
            return
        self._record_fault(f"kill -9 {victim} {process.pid}")
        process.send_signal(signal.SIGKILL)
        if victim == "TaskManager":
            self._later((0.0, 3.0), self._cluster.start_task_manager)
        if victim == "JobManager":
            self._later((0.0, 3.0), self._start_job_manager)

    def _start_job_manager(self) -> None:
        self._cluster.start_job_manager()

    def _send_to_sleep(self, victim: str, which: float) -> None:
        process = self._pick(victim, which)
        if process is None:
            return

        def wake() -> None:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(signal.SIGCONT)

        process.send_signal(signal.SIGSTOP)
        self._record_fault(
            f"{victim} {process.pid} suspended for {self._later(_SLEEP_S, wake):.1f} s"
        )

    def _job_managers(self) -> list[subprocess.Popen[bytes]]:
        return [self._cluster.job_manager]

    def _pick(self, victim: str, which: float) -> psutil.Process | None:
        candidates = list(self._processes(victim))
        return candidates[int(which * len(candidates))] if candidates else None

    def _processes(self, victim: str) -> Iterator[psutil.Process]:
        if victim in ("JobManager", "coordinators"):
            for manager in self._job_managers():
                yield from below(manager, 0 if victim == "JobManager" else 2)
            return
        for manager in self._cluster.task_managers():
            yield from below(manager, ("TaskManager", "zygote", "slot").index(victim))

    # ---------------------------------------------------------------------------- parallelism

    def _rescale(self, victim: str, which: float) -> None:
        """Rescale the job. This is not a fault, but a good moment to inject one."""
        parallelism = self._next_parallelism(which)
        with suppress(FlowyarnError):  # the JobManager is suspended, or the job has ended
            rest = connect({**self._cluster.client_options, "client.timeout": "2 s"})
            for job in rest.get("/jobs")["jobs"]:
                rest.patch(f"/jobs/{job['id']}/rescaling?parallelism={parallelism}")
                self._record_fault(f"rescale to parallelism {parallelism}")

    def _next_parallelism(self, which: float) -> int:
        return 1 + int(which * self._cluster.slot_count)

    # ---------------------------------------------------------------------------- disks

    def _fill_disk(self, victim: str, which: float) -> None:
        """Simulate a full disk with a file size limit, which affects only the cluster's
        processes.
        """
        self._limit_files(0)
        self._record_fault(f"disk full for {self._later(_FULL_S, self._free_disk):.1f} s")

    def _free_disk(self) -> None:
        self._limit_files(resource.RLIM_INFINITY)

    def _limit_files(self, size: int) -> None:
        for manager in [*self._job_managers(), *self._cluster.task_managers()]:
            for process in (process for level in range(3) for process in below(manager, level)):
                with suppress(psutil.NoSuchProcess):
                    process.rlimit(psutil.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))

    def _refuse(self, victim: str, which: float) -> None:
        """Temporarily make the job's checkpoint directory read-only or inaccessible."""
        jobs = list(self._checkpoints.iterdir())
        if not jobs:
            return
        mode = 0o500 if which < 0.5 else 0

        def admit() -> None:
            with suppress(FileNotFoundError):
                jobs[0].chmod(0o700)

        jobs[0].chmod(mode)
        self._record_fault(f"checkpoints chmod {mode:03o} for {self._later(_FULL_S, admit):.1f} s")

    def _record_fault(self, description: str) -> None:
        self.count += 1
        self._say(description + self._moment)


def below(process: subprocess.Popen[bytes], level: int) -> list[psutil.Process]:
    """Return a manager process (level 0), its zygotes (1) or their children (2)."""
    with suppress(psutil.NoSuchProcess):
        generation = [psutil.Process(process.pid)]
        for _ in range(level):
            generation = [child for parent in generation for child in parent.children()]
        return [process for process in generation if process.status() != psutil.STATUS_ZOMBIE]
    return []
