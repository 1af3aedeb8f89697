"""Checkpoint cost and recovery time of a job that counts by key, on flowyarn and Flink.

Keys arrive in random order, and every key has state before the measurement starts. The function
logs its record count with timestamps, from which the recovery time is derived.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from ports import free_port

from benchmarks import measure, systems
from benchmarks.results import FLOWYARN
from flowyarn.client.connect import connect
from flowyarn.common import Configuration, Types
from flowyarn.datastream import KeyedProcessFunction, StreamExecutionEnvironment
from flowyarn.datastream.functions import SourceFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.io.discard import DiscardingSink

#: The number of records between the function's progress log lines.
LINE_RECORDS = 16_384
#: Coprime to the number of keys, so that the first numbers all map to distinct keys.
STEP = 514_229
#: The warm-up time until checkpoints are the only remaining work. The JVM needs it for JIT
#: compilation.
SETTLE_S = 5


class Case(NamedTuple):
    """The configuration of a benchmark job.

    Attributes:
        interval_s: The checkpoint interval. 0 disables checkpoints.
        busy: Whether the source runs at full speed. Otherwise it emits 100 records per second after
            emitting every key once.
    """

    keys: int
    interval_s: float = 0
    backend: str = "hashmap"
    busy: bool = True


# ------------------------------------------------------------------------------------ the job


def keys_of(numbers: Any, keys: int) -> Any:
    """Map an array of numbers to keys: first every key once, then pseudo-random keys."""
    mixed = numbers.astype(np.uint64)
    mixed = (mixed ^ (mixed >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    mixed = (mixed ^ (mixed >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    mixed ^= mixed >> np.uint64(31)
    drawn = (mixed % np.uint64(keys)).astype(np.int64)
    return np.where(numbers < keys, numbers * STEP % keys, drawn)


class Trickle(SourceFunction):
    """A source that emits every key once, and then 100 records per second."""

    def __init__(self, keys: int) -> None:
        self._keys = keys
        self._runs = True

    def run(self, ctx: Any) -> None:
        for number in range(self._keys):
            ctx.collect((number * STEP % self._keys,))
        while self._runs:
            ctx.collect((0,))
            time.sleep(0.01)

    def cancel(self) -> None:
        self._runs = False


class Count(KeyedProcessFunction):
    """Counts the records of each key and logs its progress."""

    def __init__(self, directory: str) -> None:
        self._directory = directory

    def open(self, runtime_context: Any) -> None:
        self.state = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))
        self.seen = 0
        self.log = open(f"{self._directory}/{os.getpid()}", "a", buffering=1)  # noqa: SIM115

    def process_element(self, value: Any, ctx: Any) -> None:
        if not self.seen % LINE_RECORDS:
            print(time.monotonic(), self.seen, file=self.log)
        self.seen += 1
        self.state.update((self.state.value() or 0) + 1)


def build(env: StreamExecutionEnvironment, case: Case, directory: str) -> None:
    """Build the job for a benchmark case."""
    kind = Types.TUPLE([Types.LONG()])
    if case.busy:
        keys = case.keys

        def draw(batch: Any) -> Any:
            numbers = batch.column(0).to_numpy()
            return pa.record_batch({"key": keys_of(numbers, keys)})

        records = env.from_sequence(0, 1 << 60).map_batches(draw, output_type=kind)
    else:
        records = env.add_source(Trickle(case.keys), type_info=kind)
    counted = records.key_by(lambda record: record[0]).process(Count(directory))
    counted.sink_to(DiscardingSink())


# ------------------------------------------------------------------------------------- job runners


class Line(NamedTuple):
    """A progress entry from the function's log."""

    at_s: float
    seen: int


class Job(ABC):
    """A running benchmark job.

    Args:
        directory: The directory for the function's logs and the checkpoints.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    @abstractmethod
    def statistics(self) -> Any:
        """Return the job's checkpoint statistics from the REST API."""

    @abstractmethod
    def cpu_s(self) -> float:
        """Return the CPU seconds that all processes have used so far."""

    @abstractmethod
    def fail(self) -> float:
        """Trigger a failure, and return its monotonic time in seconds."""

    @abstractmethod
    def end(self) -> None:
        """Stop the job."""

    def lines(self) -> list[Line]:
        """Return the progress entries of the newest function instance."""
        # The text after the last line break is still being written.
        texts = [log.read_text().split("\n")[:-1] for log in (self.directory / "log").iterdir()]
        logs = [[Line(float(at), int(seen)) for at, seen in map(str.split, text)] for text in texts]
        return max(logs, default=[])

    def await_keys(self, keys: int) -> None:
        """Wait until each key has state."""
        whole = keys // LINE_RECORDS * LINE_RECORDS
        await_job(lambda: (lines := self.lines()) and lines[-1].seen >= whole)

    def await_checkpoint(self) -> Any:
        """Wait until a checkpoint triggered after this call completes, and return it."""
        now_ms = time.time() * 1000
        await_job(
            lambda: any(checkpoint["trigger_timestamp"] > now_ms for checkpoint in self.completed())
        )
        return self.completed()[-1]

    def await_records(self, since_s: float) -> float:
        """Wait for a function started after `since_s`, and return the time of its first record.

        Both times are monotonic, in seconds.
        """
        await_job(lambda: (lines := self.lines()) and lines[0].at_s > since_s)
        return self.lines()[0].at_s

    def completed(self) -> list[Any]:
        """Return the completed checkpoints, oldest first."""
        history = self.statistics()["history"]
        return [
            checkpoint for checkpoint in reversed(history) if checkpoint["status"] == "COMPLETED"
        ]


def await_job(condition: Callable[[], Any], timeout_s: float = 600) -> None:
    """Poll until a job meets a condition."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for the job"
        time.sleep(0.02)


class FlowyarnJob(Job):
    """A flowyarn job on a standalone cluster."""

    def __init__(self, directory: Path, case: Case, cluster: systems.Cluster) -> None:
        super().__init__(directory)
        self._cluster = cluster
        options = {
            "state.backend.type": case.backend,
            "execution.checkpointing.incremental": "false",
            "restart-strategy.type": "fixed-delay",
            "restart-strategy.fixed-delay.attempts": "10",
            "restart-strategy.fixed-delay.delay": "1 ms",
            "execution.checkpointing.dir": str(directory / "checkpoints"),
        }
        if case.interval_s:
            options["execution.checkpointing.interval"] = f"{case.interval_s:g} s"
        configuration = Configuration(options | cluster.client_options)
        env = StreamExecutionEnvironment.get_execution_environment(configuration).set_parallelism(1)
        build(env, case, str(directory / "log"))
        self._client = env.execute_async("checkpoints")

    def statistics(self) -> Any:
        rest = connect(self._cluster.client_options)
        return rest.get(f"/jobs/{self._client.get_job_id()}/checkpoints")

    def cpu_s(self) -> float:
        return self._cluster.cpu_s()

    def fail(self) -> float:
        [log] = (self.directory / "log").iterdir()
        os.kill(int(log.name), signal.SIGKILL)
        return time.monotonic()

    def end(self) -> None:
        self._client.cancel().result()
        await_job(lambda: self._client.get_job_status().result().is_globally_terminal_state())


class FlinkJob(Job):
    """A Flink job in its own JVM."""

    def __init__(self, directory: Path, case: Case) -> None:
        super().__init__(directory)
        self._port = free_port()
        arguments = map(str, [directory, self._port, case.keys, case.interval_s, case.busy])
        self._process = subprocess.Popen([*systems.flink_command("Checkpoints"), *arguments])

    def _get(self, path: str) -> Any:
        with urllib.request.urlopen(f"http://127.0.0.1:{self._port}{path}") as answer:
            return json.load(answer)

    def statistics(self) -> Any:
        [job] = self._get("/jobs")["jobs"]
        return self._get(f"/jobs/{job['id']}/checkpoints")

    def cpu_s(self) -> float:
        return measure.cpu_s(self._process.pid, include_compiler=True)

    def fail(self) -> float:
        (self.directory / "fail").touch()
        await_job(lambda: (self.directory / "failed").exists())
        return float((self.directory / "failed").read_text())

    def end(self) -> None:
        self._process.kill()
        self._process.wait()


@contextmanager
def running(system: str, case: Case, cluster: systems.Cluster) -> Iterator[Job]:
    """Start a job, and yield it once every key has state."""
    directory = Path(tempfile.mkdtemp(prefix="fy-bench-"))
    (directory / "log").mkdir()
    job = FlowyarnJob(directory, case, cluster) if system == FLOWYARN else FlinkJob(directory, case)
    try:
        job.await_keys(case.keys)
        yield job
    finally:
        job.end()
        shutil.rmtree(directory, ignore_errors=True)  # the cluster removes checkpoints itself


# ------------------------------------------------------------------------------------- the metrics


def checkpoint_cost(
    system: str, keys: int, seconds: float, cluster: systems.Cluster
) -> tuple[float, float]:
    """Return the duration and the CPU time of a checkpoint in a nearly idle job, in seconds."""
    used_s = []
    for interval_s in (0, 2):
        with running(system, Case(keys, interval_s, busy=False), cluster) as job:
            if interval_s:
                job.await_checkpoint()
            time.sleep(SETTLE_S)
            start_cpu_s, start_count = job.cpu_s(), job.statistics()["counts"]["completed"]
            time.sleep(seconds)
            used_s.append(job.cpu_s() - start_cpu_s)
            latest = job.completed()[-3:]
            count = job.statistics()["counts"]["completed"] - start_count
    duration_s = median(checkpoint["end_to_end_duration"] / 1000 for checkpoint in latest)
    return duration_s, (used_s[1] - used_s[0]) / count


def recovery_s(system: str, backend: str, keys: int, cluster: systems.Cluster) -> float:
    """Return the seconds from a failure until a saturated job processes records again."""
    with running(system, Case(keys, 2, backend), cluster) as job:
        job.await_checkpoint()
        failed_s = job.fail()
        return job.await_records(failed_s) - failed_s
