"""Write, restore and rescale state that is much larger than memory.

Each key has a random value of 100,000 bytes in the RocksDB state backend, with incremental
checkpoints every 5 s. After all keys are written, the job continues at 100 records per second, and
each record verifies the state of its key. Then a slot process is killed (kill -9), and the job is
rescaled from parallelism 2 to 3.

The output shows the time until all tasks process records again after each event, and the checkpoint
sizes. The state has 10 GB, and `TMPDIR` needs about three times as much space.
"""

from __future__ import annotations

import os
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from benchmarks import systems
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, Series
from benchmarks.suites.recovery.checkpoints import await_job
from flowyarn.client.connect import connect
from flowyarn.common import Configuration, Types, WatermarkStrategy
from flowyarn.datastream import KeyedProcessFunction, MapFunction, StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.io.discard import DiscardingSink

_VALUE_BYTES = 100_000


def run(options: Options) -> Iterator[Series]:
    """Measure one job. Its phases depend on each other, so there is one case and one round."""
    options.cases(["rocksdb"])
    if not options.includes(FLOWYARN):
        return
    with (
        tempfile.TemporaryDirectory(prefix="fy-large-", ignore_cleanup_errors=True) as directory,
        systems.cluster("-Dtaskmanager.numberOfTaskSlots=2") as cluster,
    ):
        yield from _phases(Path(directory), 200 if options.quick else 100_000, cluster)


class Throttle(MapFunction):
    """Passes each key once at full speed, then throttles to 100 records per second."""

    def __init__(self, keys: int) -> None:
        self._keys = keys

    def map(self, value: int) -> int:
        if value >= self._keys:
            time.sleep(0.01)
        return value


class StoreAndVerify(KeyedProcessFunction):
    """Stores a value for each key and verifies that the value is not lost."""

    def __init__(self, keys: int, value_bytes: int, directory: Path) -> None:
        self._keys = keys
        self._value_bytes = value_bytes
        self._directory = directory

    def open(self, runtime_context: Any) -> None:
        self.state = runtime_context.get_state(
            ValueStateDescriptor("value", Types.PICKLED_BYTE_ARRAY())
        )
        self.seen = 0
        self.file = self._directory / f"{os.getpid()}-{runtime_context.get_index_of_this_subtask()}"

    def process_element(self, value: int, ctx: Any) -> None:
        key = value % self._keys
        stored = self.state.value()
        if value >= self._keys and (stored is None or stored[0] != key):
            raise AssertionError(f"the state of key {key} is lost")
        if stored is None or not value % 10:
            self.state.update((key, os.urandom(self._value_bytes)))
        self.seen += 1
        if value >= self._keys or not self.seen % 64:
            self.file.write_text(str(value))


def _phases(directory: Path, keys: int, cluster: systems.Cluster) -> Iterator[Series]:
    """Run the job through the write, failure and rescaling phases."""
    log = directory / "log"
    log.mkdir()
    options = {
        "state.backend.type": "rocksdb",
        "state.backend.rocksdb.localdir": str(directory / "databases"),
        "execution.checkpointing.incremental": "true",
        "execution.checkpointing.interval": "5 s",
        "execution.checkpointing.dir": str(directory / "checkpoints"),
        "restart-strategy.type": "fixed-delay",
        "restart-strategy.fixed-delay.attempts": "2",
        "restart-strategy.fixed-delay.delay": "1 ms",
    }
    configuration = Configuration(options | cluster.client_options)
    env = StreamExecutionEnvironment.get_execution_environment(configuration).set_parallelism(2)
    rest = connect(cluster.client_options)
    source = NumberSequenceSource(0, 1 << 60)
    numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "numbers")
    throttled = numbers.set_parallelism(1).map(Throttle(keys), output_type=Types.LONG())
    verified = (
        throttled.set_parallelism(1)
        .key_by(lambda value: value % keys)
        .process(StoreAndVerify(keys, _VALUE_BYTES, log))
    )
    verified.sink_to(DiscardingSink())
    client = env.execute_async("large state")
    start_s = time.monotonic()

    def await_tasks(count: int) -> None:
        """Wait until `count` tasks have processed a throttled record after this call."""
        for file in log.iterdir():
            file.unlink()
        await_job(
            lambda: sum(int(marker.read_text() or 0) >= keys for marker in log.iterdir()) == count,
            3_000,
        )

    def end_phase(phase: str) -> Series:
        nonlocal start_s
        elapsed_s = time.monotonic() - start_s
        files = directory.rglob("checkpoints/*/shared/*")
        history = rest.get(f"/jobs/{client.get_job_id()}/checkpoints")["history"]
        latest = [entry for entry in reversed(history) if entry["status"] == "COMPLETED"][-4:]
        values = {
            "time (s)": [elapsed_s],
            "stored (GB)": [sum(file.stat().st_size for file in files) / 1e9],
            "latest checkpoints (MB)": [entry["checkpointed_size"] / 1e6 for entry in latest],
            "latest checkpoints (s)": [entry["end_to_end_duration"] / 1e3 for entry in latest],
        }
        start_s = time.monotonic()
        return Series(phase, FLOWYARN, values, keys, is_checked=True)

    def await_checkpoints(count: int) -> None:
        path = f"/jobs/{client.get_job_id()}/checkpoints"
        target = rest.get(path)["counts"]["completed"] + count
        await_job(lambda: rest.get(path)["counts"]["completed"] >= target, 3_000)

    await_tasks(2)
    yield end_phase(f"{keys:,} keys written")
    await_checkpoints(4)
    yield end_phase("four checkpoints")
    os.kill(int(next(log.iterdir()).name.partition("-")[0]), signal.SIGKILL)
    await_tasks(2)
    yield end_phase("recovery after killing a slot process")
    await_checkpoints(2)
    start_s = time.monotonic()
    rest.patch(f"/jobs/{client.get_job_id()}/rescaling?parallelism=3")
    await_tasks(3)
    yield end_phase("parallelism 3")
    await_checkpoints(2)
    yield end_phase("two checkpoints")
    client.cancel().result()
    await_job(lambda: not list((directory / "checkpoints").iterdir()))
