"""Write, restore and rescale state that is much larger than memory.

    scripts/bench large_state [--gigabytes 10] [--directory DIRECTORY]

Each key has a random value of 100,000 bytes in the RocksDB state backend, with incremental
checkpoints every 5 s. After all keys are written, the job continues at 100 records per second, and
each record verifies the state of its key. Then a slot process is killed (kill -9), and the job is
rescaled from parallelism 2 to 3.

The output shows the time until all tasks process records again after each event, and the checkpoint
sizes. The directory temporarily needs about three times the size of the state.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import tempfile
import time
from pathlib import Path
from typing import Any

import run
from checkpoints import await_condition

from flowyarn.common import Configuration, Types, WatermarkStrategy
from flowyarn.datastream import KeyedProcessFunction, MapFunction, StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.io.discard import DiscardingSink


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


def measured(directory: Path, gigabytes: float, value_bytes: int, cluster: run.Cluster) -> None:
    """Run the job through the write, failure and rescaling phases and print the results."""
    log = directory / "log"
    log.mkdir()
    keys = int(gigabytes * 1e9 / value_bytes)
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
    host, port = cluster.rest.split(":")
    env = StreamExecutionEnvironment.create_remote_environment(
        host, int(port), parallelism=2, configuration=Configuration(options)
    )
    source = NumberSequenceSource(0, 1 << 60)
    numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "numbers")
    throttled = numbers.set_parallelism(1).map(Throttle(keys), output_type=Types.LONG())
    verified = (
        throttled.set_parallelism(1)
        .key_by(lambda value: value % keys)
        .process(StoreAndVerify(keys, value_bytes, log))
    )
    verified.sink_to(DiscardingSink())
    client = env.execute_async("large state")
    start_s = time.monotonic()

    def await_tasks(count: int) -> None:
        """Wait until `count` tasks have processed a throttled record after this call."""
        for file in log.iterdir():
            file.unlink()
        await_condition(
            lambda: sum(int(marker.read_text() or 0) >= keys for marker in log.iterdir()) == count,
            3_000,
        )

    def report_phase(phase: str) -> None:
        nonlocal start_s
        size_gb = (
            sum(entry.stat().st_size for entry in directory.rglob("checkpoints/*/shared/*")) / 1e9
        )
        print(f"{phase}: {time.monotonic() - start_s:.1f} s; checkpoint size {size_gb:.2f} GB")
        history = client._rest.get(f"/jobs/{client.get_job_id()}/checkpoints")["history"]
        completed = [entry for entry in reversed(history) if entry["status"] == "COMPLETED"][-4:]
        sizes = [round(entry["checkpointed_size"] / 1e6, 1) for entry in completed]
        durations = [entry["end_to_end_duration"] / 1e3 for entry in completed]
        print(f"  the latest checkpoints stored {sizes} MB in {durations} s", flush=True)
        start_s = time.monotonic()

    def await_checkpoints(count: int) -> None:
        path = f"/jobs/{client.get_job_id()}/checkpoints"
        target = client._rest.get(path)["counts"]["completed"] + count
        await_condition(lambda: client._rest.get(path)["counts"]["completed"] >= target, 3_000)

    await_tasks(2)
    report_phase(f"{keys:,} keys written")
    await_checkpoints(4)
    report_phase("four checkpoints")
    os.kill(int(next(log.iterdir()).name.partition("-")[0]), signal.SIGKILL)
    await_tasks(2)
    report_phase("recovery after killing a slot process")
    await_checkpoints(2)
    start_s = time.monotonic()
    client._rest.patch(f"/jobs/{client.get_job_id()}/rescaling?parallelism=3")
    await_tasks(3)
    report_phase("parallelism 3")
    await_checkpoints(2)
    report_phase("two checkpoints")
    client.cancel().result()
    await_condition(lambda: not list((directory / "checkpoints").iterdir()))


def main() -> None:
    """Run the benchmark in a temporary directory."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--gigabytes", type=float, default=10)
    parser.add_argument("--value-bytes", type=int, default=100_000)
    parser.add_argument("--directory", help="parent directory for state and checkpoints")
    arguments = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="fy-large-", dir=arguments.directory))
    try:
        with run.cluster("-D", "taskmanager.numberOfTaskSlots=2") as cluster:
            measured(directory, arguments.gigabytes, arguments.value_bytes, cluster)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
