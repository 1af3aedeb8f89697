"""How long a job stands still when its JobManager dies, and when it gets another parallelism.

    scripts/bench failover [takeover] [rescale] [--rounds 3] [--keys 1000000]

A function counts numbers by key in ValueState, on a standalone cluster; all keys have state, and a
checkpoint is complete. What is measured ends when each task has had a record again.

takeover   The leading JobManager is killed (kill -9). Another one stands by; ZooKeeper's sessions
           last 2 s, which is what the next one waits for first.
rescale    `flow rescale` from 2 to 3 and back. Beside it: until the command says that it is done.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from flowyarn.client.connect import connect
from flowyarn.common import Configuration, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction, SourceFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.errors import FlowyarnError
from flowyarn.io.discard import DiscardingSink

sys.path.append(str(Path(__file__).parents[1] / "tests" / "support"))
from ports import free_port
from services import Service, service_directory
from standalone import StandaloneCluster

PARALLELISM: Final = (2, 3)
#: Shares no factor with a round number of keys: so each of the first numbers has one of its own.
STEP: Final = 514_229
#: After all keys have state the source rests between so many records: a cluster is not to be busy.
CALM_RECORDS: Final = 50
RETRY_TIMEOUT_S: Final = 120.0


class Numbers(SourceFunction):
    """Keys without an end: first each once, as fast as they are taken."""

    def __init__(self, keys: int) -> None:
        self.keys = keys
        self.running = True

    def run(self, ctx: Any) -> None:
        number = 0
        while self.running:
            ctx.collect(number * STEP % self.keys)
            number += 1
            if number > self.keys and number % CALM_RECORDS == 0:
                time.sleep(0.001)

    def cancel(self) -> None:
        self.running = False


class Count(KeyedProcessFunction):
    """Counts, and notes when each attempt gets its first record."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def open(self, runtime_context: Any) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))
        attempt = runtime_context.get_attempt_number()
        index = runtime_context.get_index_of_this_subtask()
        self.first: Path | None = self.directory / f"{attempt}-{index}"

    def process_element(self, value: int, ctx: Any) -> Iterator[int]:
        if self.first is not None:
            self.first.touch()
            self.first = None
        count = (self.count.value() or 0) + 1
        self.count.update(count)
        yield count


class Job:
    """The job, on a cluster that is there.

    Args:
        options: what clients of the cluster are configured with.
        keys: how many have state.
        directory: where its tasks note what they do.
    """

    def __init__(self, options: dict[str, str], keys: int, directory: Path) -> None:
        self._options = options
        self._directory = directory
        settings = Configuration({**options, "execution.target": "remote"})
        env = StreamExecutionEnvironment.get_execution_environment(settings)
        env.set_parallelism(PARALLELISM[0])
        env.enable_checkpointing(2_000)
        numbers = env.add_source(Numbers(keys), type_info=Types.LONG())
        counts = numbers.key_by(lambda value: value).process(Count(directory), Types.LONG())
        counts.sink_to(DiscardingSink())
        self.id = str(env.execute_async("counts").get_job_id())
        self._await(lambda: self._counted() >= keys)
        seen = self._completed()
        self._await(lambda: self._completed() > seen + 1)  # it began when all had state

    def ask(self, path: str = "") -> Any:
        """Something of the job, by REST."""
        return connect(self._options).get(f"/jobs/{self.id}{path}")

    def _counted(self) -> int:
        return int(self.ask()["vertices"][1]["metrics"]["read-records"])

    def _completed(self) -> int:
        return int(self.ask("/checkpoints")["counts"]["completed"])

    def await_records(self, since_s: float, parallelism: int) -> float:
        """Seconds until each task of a newer attempt has had a record."""
        found: list[Path] = []

        def flow() -> bool:
            found[:] = [one for one in self._directory.iterdir() if one.stat().st_mtime > since_s]
            return len(found) >= parallelism

        self._await(flow)
        return max(one.stat().st_mtime for one in found) - since_s

    def _await(self, condition: Any) -> None:
        deadline = time.monotonic() + RETRY_TIMEOUT_S
        while True:
            try:
                if condition():
                    return
            except FlowyarnError:
                pass  # no JobManager leads at this moment
            assert time.monotonic() < deadline, "that takes too long"
            time.sleep(0.005)


@contextmanager
def cluster(options: dict[str, str]) -> Iterator[tuple[StandaloneCluster, Path]]:
    """Three slots, and a directory for what tasks note."""
    with tempfile.TemporaryDirectory(prefix="fy-bench-") as directory:
        lines = "\n".join(f"{key}: {value}" for key, value in options.items())
        kept = f"high-availability.storageDir: {directory}/ha\n"
        started = StandaloneCluster(3, 1, kept + lines)
        notes = Path(directory, "notes")
        notes.mkdir()
        try:
            yield started, notes
        finally:
            started.stop()


def takeover(keys: int) -> dict[str, float]:
    """One round: the leader is killed."""
    with service_directory() as directory:
        zookeeper = Service("zookeeper", directory)
        zookeeper.start()
        options = {
            "high-availability.type": "zookeeper",
            "high-availability.zookeeper.quorum": f"127.0.0.1:{zookeeper.port}",
            "high-availability.zookeeper.client.session-timeout": "2 s",
        }
        try:
            with cluster(options) as (started, notes):
                leader = started.job_manager
                started.start_job_manager("-D", f"rest.port={free_port()}")
                job = Job(secret(started, options), keys, notes)
                killed_s = time.time()
                leader.kill()
                return {"until records flow": job.await_records(killed_s, PARALLELISM[0])}
        finally:
            zookeeper.stop()


def rescale(keys: int) -> dict[str, float]:
    """One round: one subtask more, and one less."""
    figures = {}
    with cluster({}) as (started, notes):
        options = secret(started, started.client_options)
        job = Job(options, keys, notes)
        for before, after in (PARALLELISM, PARALLELISM[::-1]):
            asked_s = time.time()
            connect(options).patch(f"/jobs/{job.id}/rescaling?parallelism={after}")
            figures[f"{before} to {after}, until records flow"] = job.await_records(asked_s, after)
    return figures


def secret(started: StandaloneCluster, options: dict[str, str]) -> dict[str, str]:
    """Options for clients, with where the cluster's secret is."""
    return {**options, "security.internal.secret-file": f"{started.directory}/secret"}


SUITES = {one.__name__: one for one in (takeover, rescale)}


def main() -> None:
    """Run the suites that were named, or all, and print their figures."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("suites", nargs="*", help=", ".join(SUITES))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    arguments = parser.parse_args()
    for suite in arguments.suites or SUITES:
        rounds: dict[str, list[float]] = {}
        for _ in range(arguments.rounds):
            for name, value in SUITES[suite](arguments.keys).items():
                rounds.setdefault(name, []).append(value)
        for name, values in rounds.items():
            spread = f"[{min(values):.2f}..{max(values):.2f}]"
            print(f"{suite}, {name}: {statistics.median(values):.2f} s {spread}", flush=True)


if __name__ == "__main__":
    main()
