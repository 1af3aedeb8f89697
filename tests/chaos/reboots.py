"""Chaos run with full reboots and suspended machines.

A reboot sends SIGTERM to all processes and restarts them. Alternatively, one TaskManager's machine
is suspended until its tasks have been redeployed elsewhere. The output of the new tasks must
survive when the machine resumes, even in an upsert sink.
"""

from __future__ import annotations

import signal
import sqlite3
import subprocess
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import psutil
from standalone import StandaloneCluster

from tests.chaos.answers import Outputs, difference
from tests.chaos.faults import Faults, below
from tests.chaos.records import TOTALS, records
from tests.chaos.trial import Trial

#: Range of a machine's suspension in seconds. Heartbeats time out after 4 s.
_NIGHT_S: Final = (4.5, 8.0)
#: Timeout in seconds for a process to exit.
_END_S: Final = 20.0


class Reboots(Faults):
    """A fault injector that reboots the cluster or suspends a TaskManager's machine."""

    pause_s = (0.0, 3.0)

    def _break_something(self) -> None:
        reboots, which = self._chance.random() < 0.75, self._chance.random()
        with suppress(psutil.NoSuchProcess):
            self._reboot() if reboots else self._sleep_all(which)

    def _reboot(self) -> None:
        self._run_due_repairs(float("inf"))  # a suspended process cannot handle SIGTERM
        managers = [*self._cluster.task_managers(), self._cluster.job_manager]
        family = [process for manager in managers for process in _family(manager)]
        self._chance.shuffle(family)
        for process in family:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(signal.SIGTERM)
        for manager in managers:
            manager.wait(_END_S)
        self._record_fault("reboot")
        self._cluster.start_job_manager()
        for _ in managers[1:]:
            self._cluster.start_task_manager()

    def _sleep_all(self, which: float) -> None:
        """Suspend a TaskManager and all its descendants, as if its machine were suspended."""
        managers = self._cluster.task_managers()
        manager = managers[int(which * len(managers))]
        family = _family(manager)

        def wake() -> None:
            for process in reversed(family):
                with suppress(psutil.NoSuchProcess):
                    process.send_signal(signal.SIGCONT)

        for process in family:
            process.send_signal(signal.SIGSTOP)
        night_s = self._later(_NIGHT_S, wake)
        self._record_fault(f"machine of TaskManager {manager.pid} suspended for {night_s:.1f} s")


def _family(manager: subprocess.Popen[bytes]) -> list[psutil.Process]:
    """Return a manager process and its descendants."""
    return [process for level in range(3) for process in below(manager, level)]


class RebootTrial(Trial):
    """A run whose job must recover after each reboot."""

    per_second = 100
    faults_s = (300.0, 300.0)  # until the job ends

    def __init__(self, seed: int, **others: bool) -> None:
        super().__init__(seed, **others)
        self._job = "totals_job.py"
        with closing(sqlite3.connect(self.directory / TOTALS)) as database:
            database.execute("PRAGMA journal_mode=WAL")
            database.execute("CREATE TABLE totals (k BIGINT PRIMARY KEY, n BIGINT)")

    def _faults(self, cluster: StandaloneCluster, spare: str) -> Faults:
        return Reboots(cluster, self._checkpoints, self._chance, self._say, spare)

    def _problems(self, out: Path) -> list[str]:
        keys, counts = [record.key for record in records(self.count)], Counter[int]()
        numbers, steps = [], []
        for key, number, count in Outputs(out)["counted"]:
            numbers.append(number)
            steps.append((key, count))
        for key in keys:
            counts[key] += 1
        every_step = ((key, n + 1) for key, count in counts.items() for n in range(count))
        with closing(sqlite3.connect(self.directory / TOTALS)) as database:
            totals = database.execute("SELECT k, n FROM totals").fetchall()
        return [
            *(f"numbers: {problem}" for problem in difference(range(self.count), numbers)),
            *(f"counts: {problem}" for problem in difference(every_step, steps)),
            *(
                f"totals in the database: {problem}"
                for problem in difference(counts.items(), totals)
            ),
        ]
