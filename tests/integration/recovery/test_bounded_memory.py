"""On RocksDB, no operation needs more memory for larger state.

Each test fills one slot with ten times as much state as the slot may use memory, and then saves,
restores, rescales, exports, rewrites and expires that state. The TaskManager kills a slot that
exceeds its limit, and the job may not restart. The test limits the client programs itself.

A test needs about 10 GB of disk, and the join takes about two hours. For a quick run, set
FLOW_TEST_STATE_FACTOR to 0.1, for example.
"""

from __future__ import annotations

import os
import random
import re
import shutil
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import pytest
from deadline import DEADLINE_S, HOUR_S
from processes import await_condition
from prometheus_text import Samples
from standalone import StandaloneCluster

from flowyarn.cli.main import flow
from flowyarn.common import Configuration, RestartStrategies, Row, Time, Types
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction, SinkFunction, SourceFunction
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.state import SavepointReader
from flowyarn.table import StreamTableEnvironment

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(4 * HOUR_S)]

#: The size of the state divided by the memory limit of a slot.
FACTOR: Final = float(os.environ.get("FLOW_TEST_STATE_FACTOR", "10"))

MIB: Final = 1 << 20
SLOTS: Final = 2
#: The part of `taskmanager.memory.process.size` that a TaskManager keeps for itself, at least.
TASK_MANAGER_MIB: Final = 80
JOB_MANAGER_MIB: Final = 120
#: The limit of a client program, most of which is needed to import Arrow.
CLIENT_MIB: Final = 300
#: The limit for a wait during which all state is read or written.
OPERATION_S: Final = 15 * DEADLINE_S

#: The round that writes the state. All later rounds read it back.
FILL: Final = 0
#: The number of huge collections. Half of them are lists, and half are maps.
COLLECTIONS: Final = 4
#: The number of rows of a frequent join key, which is too many to store them as one value.
JOIN_BLOCK: Final = 1_000
LONG_TTL_S, SHORT_TTL_S = 24 * HOUR_S, 1

NOISE: Final = random.Random(0).randbytes(1 << 18)
CIPHERS: Final = [bytes(random.Random(seed).sample(range(256), 256)) for seed in range(251)]

PAIR: Final = Types.TUPLE([Types.LONG(), Types.LONG()])
BYTES: Final = Types.PRIMITIVE_ARRAY(Types.BYTE())


@dataclass(frozen=True)
class Shape:
    """A kind of state, which consists of numbered entries.

    Attributes:
        slot_mib: An upper bound for the memory limit of a slot.
        entry_bytes: The size of one entry.
    """

    name: str
    slot_mib: int
    entry_bytes: int

    @property
    def entries(self) -> int:
        return int(FACTOR * self.slot_mib * MIB) // self.entry_bytes + 1

    def payload(self, number: int) -> bytes:
        """Return the incompressible content of an entry. A generator or hash would be too slow."""
        start = number * 7_919 % (len(NOISE) - self.entry_bytes)
        return NOISE[start : start + self.entry_bytes].translate(CIPHERS[number % len(CIPHERS)])

    def key(self, number: int) -> int:
        """Return the key under which an entry is stored."""
        if self.name == "collections":
            return number % COLLECTIONS
        if self.name == "join" and number // JOIN_BLOCK % 2:
            return number - number % JOIN_BLOCK
        return number


SHAPES: Final = [
    Shape("collections", slot_mib=180, entry_bytes=8_192),
    Shape("keys", slot_mib=180, entry_bytes=1_024),
    Shape("timers", slot_mib=220, entry_bytes=1_024),
    Shape("join", slot_mib=300, entry_bytes=2_048),
]


class Rounds(SourceFunction):
    """Emits the pairs (round, number) of each round that the test requests with a file.

    The filling round has every number, and a later round has one number per key. Timers are read
    by advancing the watermark instead.
    """

    def __init__(self, shape: Shape, directory: Path) -> None:
        self.shape, self.directory, self.is_running = shape, directory, True

    def run(self, ctx: Any) -> None:
        while self.is_running:
            for request in self.directory.glob("request-*"):
                request.unlink()
                self.emit(int(request.name.removeprefix("request-")), ctx)
            time.sleep(0.05)

    def emit(self, round_: int, ctx: Any) -> None:
        shape = self.shape
        if round_ != FILL and shape.name == "timers":
            ctx.emit_watermark(round_)
            return
        for number in range(shape.entries):
            if round_ == FILL or shape.key(number) == number:
                ctx.collect((round_, number))

    def cancel(self) -> None:
        self.is_running = False


class Tally(SinkFunction):
    """Creates a file when a round has reported every entry, and fails if it reports one twice."""

    def __init__(self, shape: Shape, directory: Path) -> None:
        self.shape, self.directory = shape, directory
        self.round, self.missing, self.seen = -1, 0, bytearray()

    def invoke(self, value: tuple[int, int], context: Any = None) -> None:
        round_, number = value
        if round_ != self.round:
            assert not self.missing, f"round {round_} began before round {self.round} ended"
            entries = self.shape.entries
            has_only_maps = self.shape.name == "collections" and round_ != FILL
            self.round, self.seen = round_, bytearray(entries)
            self.missing = entries // 2 if has_only_maps else entries
        assert not self.seen[number], f"entry {number} exists twice"
        self.seen[number] = True
        self.missing -= 1
        if not self.missing:
            (self.directory / f"done-{round_}").touch()


class Keeper(KeyedProcessFunction):
    """Base class of functions that report each entry that they write or find intact."""

    def __init__(self, shape: Shape, ttl_s: int | None) -> None:
        self.shape, self.ttl_s = shape, ttl_s

    def with_ttl(self, descriptor: Any) -> Any:
        if self.ttl_s is not None:
            ttl = StateTtlConfig.new_builder(Time.seconds(self.ttl_s)).build()
            descriptor.enable_time_to_live(ttl)
        return descriptor


class KeepValues(Keeper):
    """Stores one value per key."""

    def open(self, runtime_context: Any) -> None:
        self.value = runtime_context.get_state(self.with_ttl(ValueStateDescriptor("value", BYTES)))

    def process_element(self, value: tuple[int, int], ctx: Any) -> Iterator[tuple[int, int]]:
        round_, number = value
        if round_ == FILL:
            self.value.update(self.shape.payload(number))
        else:
            assert self.value.value() == self.shape.payload(number)
        yield value


class KeepCollections(Keeper):
    """Stores a list for each even key and a map for each odd key.

    It leaves the lists to `check_lists`, because `ListState.get` loads a whole list.
    """

    def open(self, runtime_context: Any) -> None:
        self.list = runtime_context.get_list_state(
            self.with_ttl(ListStateDescriptor("list", BYTES))
        )
        self.map = runtime_context.get_map_state(
            self.with_ttl(MapStateDescriptor("map", Types.LONG(), BYTES))
        )

    def process_element(self, value: tuple[int, int], ctx: Any) -> Iterator[tuple[int, int]]:
        round_, number = value
        if round_ == FILL:
            if number % 2:
                self.map.put(number, self.shape.payload(number))
            else:
                self.list.add(self.shape.payload(number))
            yield value
            return
        for stored, data in self.map.items():
            assert data == self.shape.payload(stored)
            yield round_, stored


class KeepTimers(Keeper):
    """Stores one timer per key, which fires in every round. The key contains the payload."""

    def process_element(self, value: tuple[int, int], ctx: Any) -> Iterator[tuple[int, int]]:
        ctx.timer_service().register_event_time_timer(FILL + 1)
        yield value

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[tuple[int, int]]:
        key = ctx.get_current_key()
        number = int.from_bytes(key[:8])
        assert key[8:] == self.shape.payload(number)
        ctx.timer_service().register_event_time_timer(timestamp + 1)
        yield timestamp, number


def keep(
    env: StreamExecutionEnvironment, rounds: DataStream, shape: Shape, ttl_s: int | None
) -> DataStream:
    """Add the operator that holds the state, and return the entries that it reports."""
    if shape.name == "join":
        return join(env, rounds, shape, ttl_s)
    if shape.name == "timers":
        keyed = rounds.key_by(lambda pair: pair[1].to_bytes(8) + shape.payload(pair[1]))
    else:
        keyed = rounds.key_by(lambda pair: shape.key(pair[1]))
    function = {"collections": KeepCollections, "keys": KeepValues, "timers": KeepTimers}
    return keyed.process(function[shape.name](shape, ttl_s), PAIR).uid("keep")


def join(
    env: StreamExecutionEnvironment, rounds: DataStream, shape: Shape, ttl_s: int | None
) -> DataStream:
    """Join the rows of the filling round with one row per key of every round."""

    def to_row(pair: tuple[int, int]) -> Row:
        round_, number = pair
        return Row(round_, number, shape.key(number), shape.payload(number) * (round_ == FILL))

    def verified(row: Row) -> tuple[int, int]:
        round_, number, data = row
        assert data == shape.payload(number)
        return round_, number

    t_env = StreamTableEnvironment.create(env)
    t_env.get_config().set("table.exec.state.ttl", f"{ttl_s or 0} s")
    row = Types.ROW_NAMED(["r", "n", "k", "data"], [*[Types.LONG()] * 3, BYTES])
    t_env.create_temporary_view("t", rounds.map(to_row, row).set_parallelism(1))
    joined = t_env.sql_query(
        "SELECT probes.r, kept.n, kept.data "
        f"FROM (SELECT n, k, data FROM t WHERE r = {FILL}) kept "
        "JOIN (SELECT r, k FROM t WHERE n = k) probes ON kept.k = probes.k"
    )
    return t_env.to_data_stream(joined).map(verified, PAIR)


class Job:
    """Successive runs of a job that holds state of one shape."""

    def __init__(self, cluster: StandaloneCluster, shape: Shape, directory: Path) -> None:
        self.cluster, self.shape, self.directory = cluster, shape, directory
        self.client: Any = None

    def start(
        self, parallelism: int, savepoint: Path | None = None, ttl_s: int | None = LONG_TTL_S
    ) -> None:
        options = {
            "state.backend.type": "rocksdb",
            "state.backend.rocksdb.memory.fixed-per-slot": "8 mb",
            "execution.checkpointing.dir": str(self.directory / "checkpoints"),
            "execution.checkpointing.interval": "1 h",
        }
        if savepoint is not None:
            options["execution.state-recovery.path"] = str(savepoint)
        if ttl_s == SHORT_TTL_S:
            options["state.backend.rocksdb.compaction.filter.periodic-compaction-time"] = "5 s"
            options["execution.checkpointing.interval"] = "1 s"
            options["execution.checkpointing.min-pause"] = "1 s"
        env = self.cluster.environment(parallelism)
        env.configure(Configuration(options))
        env.set_restart_strategy(RestartStrategies.no_restart())
        rounds = env.add_source(Rounds(self.shape, self.directory), "rounds", PAIR)
        reported = keep(env, rounds, self.shape, ttl_s).rebalance()
        reported.add_sink(Tally(self.shape, self.directory)).set_parallelism(1)
        self.client = env.execute_async(self.shape.name)
        self.await_running(parallelism)

    def get(self, path: str = "") -> Any:
        return self.client._rest.get(f"/jobs/{self.client.get_job_id()}{path}")

    def wait(self, condition: Callable[[], Any]) -> None:
        """Wait for a condition, and fail as soon as the job fails."""

        def holds() -> Any:
            assert self.get()["state"] not in ("FAILING", "FAILED"), self.get("/exceptions")
            return condition()

        await_condition(holds, OPERATION_S, pause_s=0.25)

    def await_running(self, parallelism: int) -> None:
        def is_running() -> bool:
            vertices = self.get()["vertices"]
            widest = max(vertex["parallelism"] for vertex in vertices)
            return widest == parallelism and all(v["status"] == "RUNNING" for v in vertices)

        self.wait(is_running)

    def run_round(self, round_: int) -> None:
        """Write or verify every entry."""
        done = self.directory / f"done-{round_}"
        (self.directory / f"request-{round_}").touch()
        self.wait(done.exists)
        done.unlink()

    def flow(self, *arguments: str) -> None:
        """Run a `flow` command on the job."""
        address = f"localhost:{self.cluster.rest_port}"
        status = flow([*arguments, "-m", address, str(self.client.get_job_id())])
        assert status == 0, self.get("/exceptions")

    def rescale(self, parallelism: int) -> None:
        self.flow("rescale", "-p", str(parallelism))
        self.await_running(parallelism)

    def checkpoint_bytes(self) -> float:
        """Return the size of the latest checkpoint, or infinity if there is none."""
        latest = self.get("/checkpoints")["latest"]["completed"]
        return float(latest["state_size"] if latest else "inf")

    def stop(self, savepoint_type: str) -> Path:
        """Stop the job with a savepoint, and return the savepoint's directory."""
        directory = self.directory / savepoint_type
        self.flow("stop", "--type", savepoint_type, "-p", str(directory))
        self.await_end("FINISHED")
        [savepoint] = directory.iterdir()
        return savepoint

    def cancel(self) -> None:
        self.client.cancel().result(DEADLINE_S)
        self.await_end("CANCELED")

    def await_end(self, state: str) -> None:
        self.wait(lambda: self.get()["state"] == state)
        assert not self.get("/exceptions")["exceptionHistory"]["entries"]


def peak_mib(pid: int) -> int:
    """Return the largest resident set size that a process has had, or 0 if it has ended."""
    with suppress(OSError):
        if peak := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
            return int(peak[1]) >> 10
    return 0


def run_client(program: str, *arguments: object) -> None:
    """Run a Python program, and kill it if it exceeds the memory limit of a client.

    RLIMIT_DATA is unsuitable, because Arrow reserves far more memory than it uses.
    """
    with subprocess.Popen([sys.executable, "-c", program, *map(str, arguments)]) as process:

        def has_ended() -> bool:
            assert peak_mib(process.pid) <= CLIENT_MIB, f"too much memory for {arguments}"
            return process.poll() is not None

        try:
            await_condition(has_ended, OPERATION_S, pause_s=0.02)
        finally:
            process.kill()
    assert process.returncode == 0


FLOW: Final = "import sys; from flowyarn.cli.main import flow; sys.exit(flow(sys.argv[1:]))"

#: Copies a savepoint. The states of a function pass through Arrow, and those of SQL are only read.
REWRITE: Final = """
import sys
from flowyarn.common import Types
from flowyarn.datastream.state import ListStateDescriptor, MapStateDescriptor, ValueStateDescriptor
from flowyarn.state import SavepointReader, SavepointWriter

shape, source, target = sys.argv[1:]
data = Types.PRIMITIVE_ARRAY(Types.BYTE())
descriptors = {
    "value": ValueStateDescriptor("value", data),
    "list": ListStateDescriptor("list", data),
    "map": MapStateDescriptor("map", Types.LONG(), data),
}
writer = SavepointWriter.from_existing_savepoint(source)
for state in SavepointReader.read(source).states():
    if state.operator != "keep":
        for batch in state.to_batches():
            pass
    elif shape == "timers":
        writer.with_timers("keep", state)
    else:
        writer.with_state("keep", descriptors[state.name], state)
writer.write(target)
"""


def slot_limits(cluster: StandaloneCluster) -> list[float]:
    """Return the memory limits that the TaskManager enforces for the running tasks, in bytes."""
    with urllib.request.urlopen(f"http://localhost:{cluster.rest_port}/metrics") as answer:
        return Samples(answer.read().decode()).of("flink_taskmanager_job_task_slotMemoryMax")


def bytes_in(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


def export(savepoint: Path, file: Path) -> int:
    """Export each keyed state with `flow savepoint inspect`, and return the size of the files."""
    exported_bytes = 0
    for state in SavepointReader.read(str(savepoint)).states():
        if state.kind == "keyed":
            selection = "--operator", state.operator_id, "--state", state.name
            run_client(FLOW, "savepoint", "inspect", savepoint, *selection, "-o", file)
            exported_bytes += file.stat().st_size
            file.unlink()
    return exported_bytes


def check_lists(savepoint: Path, shape: Shape) -> None:
    """Assert that the huge lists in a savepoint have all their elements in order."""
    expected = {
        key: iter(range(key, shape.entries, COLLECTIONS)) for key in range(0, COLLECTIONS, 2)
    }
    for columns in SavepointReader.read(str(savepoint)).state("keep", "list").columns():
        for key, elements in zip(columns["key"], columns["value"], strict=True):
            assert all(data == shape.payload(next(expected[key])) for data in elements)
    assert not any(list(rest) for rest in expected.values())


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """A directory that is deleted even after a failure, because its files are large."""
    yield tmp_path
    shutil.rmtree(tmp_path, ignore_errors=True)


@pytest.mark.parametrize("shape", SHAPES, ids=lambda shape: shape.name)
def test_operations_fit_in_a_fraction_of_the_state(
    directory: Path, start_cluster: Callable[..., StandaloneCluster], shape: Shape
) -> None:
    state_bytes = FACTOR * shape.slot_mib * MIB
    limit = f"taskmanager.memory.process.size: {TASK_MANAGER_MIB + SLOTS * shape.slot_mib}m"
    cluster = start_cluster(task_managers=1, slots=SLOTS, options=limit)
    job = Job(cluster, shape, directory)

    job.start(1)
    job.wait(lambda: slot_limits(cluster))
    assert max(slot_limits(cluster)) <= shape.slot_mib * MIB
    job.run_round(FILL)
    job.flow("checkpoint")
    assert job.checkpoint_bytes() >= state_bytes
    job.flow("checkpoint", "--full")
    job.rescale(2)
    job.run_round(1)
    job.rescale(1)
    job.run_round(2)

    native = job.stop("native")
    run_client(FLOW, "savepoint", "inspect", native)
    assert export(native, directory / "state.parquet") >= state_bytes
    job.start(1, native)
    job.run_round(3)
    canonical = job.stop("canonical")
    shutil.rmtree(native)
    assert bytes_in(canonical) >= state_bytes
    job.start(1, canonical)
    job.run_round(4)
    job.cancel()

    if shape.name != "timers":  # timers have no TTL
        job.start(1, canonical, ttl_s=SHORT_TTL_S)
        job.wait(lambda: job.checkpoint_bytes() < state_bytes / 10)
        job.cancel()

    run_client(FLOW, "savepoint", "inspect", canonical)
    assert export(canonical, directory / "state.parquet") >= state_bytes
    rewritten = directory / "rewritten"
    run_client(REWRITE, shape.name, canonical, rewritten)
    shutil.rmtree(canonical)
    # `with_state` writes values without the timestamps of a TTL.
    job.start(2, rewritten, ttl_s=LONG_TTL_S if shape.name == "join" else None)
    job.run_round(4)
    if shape.name == "collections":
        check_lists(job.stop("canonical"), shape)  # the lists have been through all of the above
    else:
        job.cancel()

    assert peak_mib(cluster.job_manager.pid) <= JOB_MANAGER_MIB
