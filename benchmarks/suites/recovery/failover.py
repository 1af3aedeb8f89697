"""Job downtime during JobManager failover and during rescaling.

The job counts numbers per key in ValueState on a standalone cluster. The measurement starts after
all keys have state and a checkpoint has completed. It ends when every task has received a record
again.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from ports import free_port
from services import Service, service_directory
from standalone import StandaloneCluster

from flowyarn.client.connect import connect
from flowyarn.common import Configuration, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction, SourceFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.errors import FlowyarnError
from flowyarn.io.discard import DiscardingSink

PARALLELISM: Final = (2, 3)
#: Coprime with any round number of keys, so the first `keys` numbers map to distinct keys.
STEP: Final = 514_229
#: Once all keys have state, the source pauses after this many records to keep the load low.
RECORDS_PER_PAUSE: Final = 50
RETRY_TIMEOUT_S: Final = 120.0


class Numbers(SourceFunction):
    """An unbounded source of keys that first emits each key once at full speed."""

    def __init__(self, keys: int) -> None:
        self.keys = keys
        self.running = True

    def run(self, ctx: Any) -> None:
        number = 0
        while self.running:
            ctx.collect(number * STEP % self.keys)
            number += 1
            if number > self.keys and number % RECORDS_PER_PAUSE == 0:
                time.sleep(0.001)

    def cancel(self) -> None:
        self.running = False


class Count(KeyedProcessFunction):
    """Counts records per key and creates a marker file on each attempt's first record."""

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
    """The benchmark job, submitted to a running cluster.

    Args:
        options: The client configuration for the cluster.
        keys: The number of keys with state.
        directory: The directory for the tasks' marker files.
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
        self._await(lambda: self._completed() > seen + 1)  # one started after all keys had state

    def rest_get(self, path: str = "") -> Any:
        """Return the response of the job's REST endpoint at `path`."""
        return connect(self._options).get(f"/jobs/{self.id}{path}")

    def _counted(self) -> int:
        return int(self.rest_get()["vertices"][1]["metrics"]["read-records"])

    def _completed(self) -> int:
        return int(self.rest_get("/checkpoints")["counts"]["completed"])

    def await_records(self, since_s: float, parallelism: int) -> float:
        """Return the seconds from `since_s` until every restarted task has received a record."""
        markers: list[Path] = []

        def flow() -> bool:
            markers[:] = [
                marker for marker in self._directory.iterdir() if marker.stat().st_mtime > since_s
            ]
            return len(markers) >= parallelism

        self._await(flow)
        return max(marker.stat().st_mtime for marker in markers) - since_s

    def _await(self, condition: Any) -> None:
        deadline = time.monotonic() + RETRY_TIMEOUT_S
        while True:
            try:
                if condition():
                    return
            except FlowyarnError:
                pass  # no JobManager is the leader at the moment
            assert time.monotonic() < deadline, "timed out waiting for the job"
            time.sleep(0.005)


@contextmanager
def cluster(options: dict[str, str]) -> Iterator[tuple[StandaloneCluster, Path]]:
    """Yield a cluster with three slots and a directory for the tasks' marker files."""
    with tempfile.TemporaryDirectory(prefix="fy-bench-") as directory:
        lines = "\n".join(f"{key}: {value}" for key, value in options.items())
        storage_option = f"high-availability.storageDir: {directory}/ha\n"
        started = StandaloneCluster(3, 1, storage_option + lines)
        markers = Path(directory, "markers")
        markers.mkdir()
        try:
            yield started, markers
        finally:
            started.stop()


def takeover_s(keys: int) -> float:
    """Return the downtime after the leader is killed, including ZooKeeper's timeout."""
    with service_directory() as directory:
        zookeeper = Service("zookeeper", directory)
        zookeeper.start()
        options = {
            "high-availability.type": "zookeeper",
            "high-availability.zookeeper.quorum": f"127.0.0.1:{zookeeper.port}",
            "high-availability.zookeeper.client.session-timeout": "2 s",
        }
        try:
            with cluster(options) as (started, markers):
                leader = started.job_manager
                started.start_job_manager("-D", f"rest.port={free_port()}")
                job = Job(secret(started, options), keys, markers)
                killed_s = time.time()
                leader.kill()
                return job.await_records(killed_s, PARALLELISM[0])
        finally:
            zookeeper.stop()


def rescaling_s(keys: int) -> float:
    """Return the downtime when a subtask is added, as `flow rescale` does."""
    with cluster({}) as (started, markers):
        options = secret(started, started.client_options)
        job = Job(options, keys, markers)
        requested_s = time.time()
        connect(options).patch(f"/jobs/{job.id}/rescaling?parallelism={PARALLELISM[1]}")
        return job.await_records(requested_s, PARALLELISM[1])


def secret(started: StandaloneCluster, options: dict[str, str]) -> dict[str, str]:
    """Return the client options with the path of the cluster's secret file added."""
    return {**options, "security.internal.secret-file": f"{started.directory}/secret"}
