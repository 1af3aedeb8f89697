"""Runs one job through its phases, and prints the metrics of each phase as a line of JSON.

    PYTHONPATH=DIRECTORY_OF_THIS_FILE python driver.py '{"job": "join", "parallelism": 128}'

The argument has the attributes of `counters.Run`.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace
from math import inf
from pathlib import Path
from typing import Any

import workloads
from counters import RATE, SKEW_MS, VARIABLE, Run, counters

from flowyarn.common import Configuration
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn_engine.keys.groups import default_max_parallelism
from flowyarn_engine.taskmanager.process import slot_launcher

#: The rate at which the initial state is created, in records per second and slot.
_FILL_RATE = 20_000
_TIMEOUT_S = 900
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def _total(name: str) -> float:
    return float(sum(getattr(slot, name) for slot in counters()))


def _totals() -> dict[str, float]:
    """Return the time, the CPU time of the slots, and the sums of their counters."""
    stats = (Path(f"/proc/{slot.pid}/stat").read_text() for slot in counters())
    ticks = sum(int(field) for stat in stats for field in stat.rpartition(")")[2].split()[11:13])
    sums = {name: _total(name) for name in ("records", "results", "latency_sum_ms")}
    return sums | {"wall_s": time.monotonic(), "cpu_s": ticks / _TICKS_PER_S}


class Driver:
    """Controls the input of a running job."""

    def __init__(self, run: Run, client: Any) -> None:
        self._run, self._client = run, client

    def fill(self) -> None:
        self._await(lambda: all(slot.pid for slot in counters()))
        self._set_rate(_FILL_RATE)
        self._await(
            lambda: _total("records") > self._run.slots * workloads.initial_records(self._run)
        )
        if workloads.initial_records(self._run):
            self._drain()

    def steady(self) -> dict[str, float]:
        self._set_rate(RATE)
        time.sleep(self._run.phase_s / 4)
        change = self._change(lambda: time.sleep(self._run.phase_s))
        metrics = {"cores": change["cpu_s"] / change["wall_s"] / self._run.slots}
        if change["results"]:
            metrics["latency"] = change["latency_sum_ms"] / change["results"]
        return metrics

    def skewed(self) -> dict[str, float]:
        counters()[0].skew_s = SKEW_MS / 1000
        metrics = self.steady()
        counters()[0].skew_s = 0
        return metrics

    def backlog(self) -> dict[str, float]:
        """Measure until the queues are empty, because they can hold seconds of work.

        The backlog ends at a barrier if possible, so that the slot is not idle before the next
        checkpoint. This must be the last phase.
        """
        [slot], interval_s = counters(), self._run.phase_s

        def read_backlog() -> None:
            slot.rate, slot.longest_checkpoint_s, slot.longest_barrier_s = inf, 0, 0
            time.sleep(1.5 * interval_s)
            slot.stops_at_barrier, end_s = True, time.monotonic() + interval_s
            self._await(lambda: not slot.rate or time.monotonic() > end_s)
            self._drain()

        change = self._change(read_backlog)
        assert slot.results in (0, slot.records), "records were lost or duplicated"
        return {
            "cpu": 1e6 * change["cpu_s"] / change["records"],
            "barrier": slot.longest_barrier_s,
            "checkpoint": slot.longest_checkpoint_s,
        }

    def _change(self, action: Callable[[], None]) -> dict[str, float]:
        before = _totals()
        action()
        return {name: value - before[name] for name, value in _totals().items()}

    def _set_rate(self, rate: float) -> None:
        for slot in counters():
            slot.rate = rate

    def _drain(self) -> None:
        self._set_rate(0)
        self._await(lambda: _total("checkpointed") == _total("records"))

    def _await(self, condition: Callable[[], bool]) -> None:
        deadline_s = time.monotonic() + _TIMEOUT_S
        while True:
            time.sleep(0.05)
            if (result := self._client.get_job_execution_result()).done():
                result.result()
            if condition():
                return
            assert time.monotonic() < deadline_s, "the job makes no progress"


@contextmanager
def _published(run: Run) -> Iterator[None]:
    """Describe the run to child processes, and start its echo if it has one."""
    os.environ[VARIABLE] = json.dumps(asdict(run))
    if not run.is_mirrored:
        yield
        return
    with subprocess.Popen([sys.executable, "-m", "echo"], stdout=subprocess.PIPE) as echo:
        try:
            assert echo.stdout is not None
            port = int(echo.stdout.readline())
            os.environ[VARIABLE] = json.dumps(asdict(replace(run, echo_port=port)))
            yield
        finally:
            echo.kill()


def measure(run: Run) -> None:
    """Run the job on a MiniCluster whose slots run `mirrored_slot`."""
    vars(slot_launcher).update(SLOT="mirrored_slot")
    options = {
        "parallelism.default": str(run.slots),
        "pipeline.max-parallelism": str(default_max_parallelism(run.parallelism)),
        "execution.checkpointing.interval": f"{1000 * run.phase_s:.0f} ms",
        "execution.checkpointing.dir": f"{run.directory}/checkpoints",
        "pipeline.name": run.job,
        "restart-strategy.type": "none",
    }
    with _published(run):
        env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
        client = workloads.submit(env, run)
        driver = Driver(run, client)
        driver.fill()
        for phase in run.phases:
            print(json.dumps(getattr(driver, phase)()), flush=True)
        client.cancel().result()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        measure(Run(**json.loads(sys.argv[1]) | {"directory": directory}))
