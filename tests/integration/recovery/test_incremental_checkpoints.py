"""Incremental checkpoints, native savepoints and local recovery neither lose nor leak files."""

from __future__ import annotations

import os
import shutil
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition, forked_by

from flowyarn.cli.main import flow
from flowyarn.common import Configuration, Encoder, RestartStrategies, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSink
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ListStateDescriptor, ValueStateDescriptor
from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.shared import needed_by

pytestmark = [pytest.mark.integration, pytest.mark.slow]

NUMBERS, KEYS = 40_000, 4_000
END = 1 << 40
INTERVAL = "execution.checkpointing.interval"


class Collect(KeyedProcessFunction):
    """Counts and stores the numbers per key, and emits the count and sum at the end of input."""

    def open(self, runtime_context: Any) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))
        self.seen = runtime_context.get_list_state(ListStateDescriptor("seen", Types.LONG()))

    def process_element(self, value: int, ctx: Any) -> None:
        self.count.update((self.count.value() or 0) + 1)
        self.seen.add(value)
        ctx.timer_service().register_event_time_timer(END)

    def on_timer(self, timestamp: int, ctx: Any) -> Any:
        yield f"{ctx.get_current_key()}: {self.count.value()} {sum(self.seen.get())}"


EXPECTED = Counter(
    f"{key}: {NUMBERS // KEYS} {sum(range(key, NUMBERS, KEYS))}" for key in range(KEYS)
)


class Job:
    """A job that collects numbers by key and is throttled until the file `go` exists."""

    def __init__(self, directory: Path) -> None:
        self.out, self.go, self.checkpoints = (
            directory / "out",
            directory / "go",
            directory / "checkpoints",
        )

    def start(self, env: StreamExecutionEnvironment, **options: str) -> Any:
        go = self.go

        def slowly(value: int) -> int:
            if value % 1_000 > 500 and not go.exists():
                time.sleep(0.005)
            return value

        configuration = Configuration()
        configuration.set_string("state.backend.type", "rocksdb")
        configuration.set_string("execution.checkpointing.dir", str(self.checkpoints))
        for key, value in options.items():
            configuration.set_string(key, value)
        env.enable_checkpointing(100)
        env.configure(configuration)
        env.set_restart_strategy(RestartStrategies.fixed_delay_restart(5, 50))
        source = NumberSequenceSource(0, NUMBERS - 1)
        numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
        numbers = numbers.map(slowly, output_type=Types.LONG())
        lines = numbers.key_by(lambda value: value % KEYS).process(
            Collect(), output_type=Types.STRING()
        )
        sink = FileSink.for_row_format(str(self.out), Encoder.simple_string_encoder())
        lines.sink_to(sink.build())
        return env.execute_async("collect")

    def newest(self, client: Any) -> tuple[int, set[str], set[str]] | None:
        """Return the latest completed checkpoint's ID, its shared files, and all shared files."""
        directory = self.checkpoints / str(client.get_job_id())
        for path in sorted(
            directory.glob("chk-*"), key=lambda path: int(path.name[4:]), reverse=True
        ):
            try:
                content = metadata.read((path / "_metadata").read_bytes(), str(path))
            except FileNotFoundError:
                continue
            there = {path.name for path in (directory / "shared").iterdir()}
            return content.checkpoint_id, needed_by(content), there
        return None

    def await_incremental(self, client: Any) -> None:
        """Wait for a new checkpoint that references files from earlier checkpoints."""
        before = (self.newest(client) or (0,))[0]

        def has_incremental_checkpoint() -> bool:
            checkpoint = self.newest(client)
            if checkpoint is None or checkpoint[0] <= before:
                return False
            number, needed, _ = checkpoint
            return any(not file.startswith(f"{number}.") for file in needed)

        await_condition(has_incremental_checkpoint)

    def check(self) -> None:
        """Assert that the output equals the output of an uninterrupted run."""
        parts = [path for path in self.out.rglob("part-*") if path.is_file()]
        assert Counter(line for part in parts for line in part.read_text().split("\n") if line) == (
            EXPECTED
        )


@pytest.mark.extended
def test_state_survives_slot_loss_task_manager_loss_and_rescaling(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster, job = start_cluster(task_managers=2, slots=3), Job(tmp_path)
    client = job.start(cluster.environment(2))

    job.await_incremental(client)
    busy = next(manager for manager in cluster.task_managers() if forked_by(manager))
    forked_by(busy)[0].send_signal(signal.SIGKILL)
    await_running(client, restarts=1)
    job.await_incremental(client)
    busy = next(manager for manager in cluster.task_managers() if forked_by(manager))
    busy.kill()
    await_running(client, restarts=2)
    job.await_incremental(client)
    address = f"localhost:{cluster.rest_port}"
    assert flow(["rescale", "-m", address, str(client.get_job_id()), "-p", "3"]) == 0
    job.await_incremental(client)
    job.go.touch()
    client.get_job_execution_result().result(DEADLINE_S)
    job.check()
    await_condition(lambda: not list(job.checkpoints.iterdir()))


@pytest.mark.extended
def test_canceled_job_retains_only_files_of_last_checkpoint(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster, job = start_cluster(task_managers=1, slots=3), Job(tmp_path)
    retention = "execution.checkpointing.externalized-checkpoint-retention"
    client = job.start(cluster.environment(2), **{retention: "RETAIN_ON_CANCELLATION"})
    job.await_incremental(client)
    client.cancel().result(DEADLINE_S)
    directory = job.checkpoints / str(client.get_job_id())
    await_condition(lambda: not list(directory.glob("leader-*")))
    left = job.newest(client)
    assert left is not None and left[1] == left[2] != set()

    path = str(directory / f"chk-{left[0]}")
    restored = job.start(cluster.environment(3), **{"execution.state-recovery.path": path})
    job.await_incremental(restored)
    checkpoint = job.newest(restored)
    assert checkpoint is not None and not checkpoint[1] & left[1], (
        "the new job must not share old files"
    )
    savepoint = restored.stop_with_savepoint(False, str(tmp_path / "savepoints")).result(DEADLINE_S)
    assert job.newest(client) == left
    job.go.touch()
    last = job.start(cluster.environment(1), **{"execution.state-recovery.path": savepoint})
    last.get_job_execution_result().result(DEADLINE_S)
    job.check()


@pytest.mark.extended
def test_full_checkpoint_needs_no_shared_files(
    start_cluster: Callable[..., Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster, job = start_cluster(task_managers=1, slots=1), Job(tmp_path)
    options = {"execution.checkpointing.num-retained": "1000"}
    client = job.start(cluster.environment(1), **options)
    job.await_incremental(client)
    job_id = str(client.get_job_id())
    assert flow(["checkpoint", "--full", "-m", f"localhost:{cluster.rest_port}", job_id]) == 0
    number = capsys.readouterr().out.split("Checkpoint ")[1].split()[0]
    path = job.checkpoints / job_id / f"chk-{number}" / "_metadata"
    assert not needed_by(metadata.read(path.read_bytes(), str(path)))
    job.go.touch()
    client.get_job_execution_result().result(DEADLINE_S)
    job.check()


def await_running(client: Any, restarts: int = 0) -> None:
    def is_running() -> bool:
        details = client._rest.get(f"/jobs/{client.get_job_id()}")
        return details["restarts"] >= restarts and all(
            vertex["tasks"]["RUNNING"] == vertex["parallelism"] for vertex in details["vertices"]
        )

    await_condition(is_running)


def test_native_savepoint_is_relocatable_and_needs_rocksdb(
    start_cluster: Callable[..., Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster, job = start_cluster(task_managers=1, slots=3), Job(tmp_path)
    client = job.start(cluster.environment(2), **{"state.backend.type": "forst"})
    job.await_incremental(client)
    address, parent = f"localhost:{cluster.rest_port}", tmp_path / "savepoints"
    stop = ["stop", "-m", address, "--type", "native", "-p", str(parent), str(client.get_job_id())]
    assert flow(stop) == 0
    assert "with a NATIVE savepoint" in capsys.readouterr().out
    await_condition(lambda: not list(job.checkpoints.iterdir()))
    savepoint = next(parent.iterdir()).rename(tmp_path / "moved")
    assert list(savepoint.glob("*.sst"))

    options = {"execution.state-recovery.path": str(savepoint)}
    with pytest.raises(FlowyarnError, match="native savepoint, which the hashmap state backend"):
        rejected = job.start(cluster.environment(2), **options, **{"state.backend.type": "hashmap"})
        rejected.get_job_execution_result().result(DEADLINE_S)
    damaged = shutil.copytree(savepoint, tmp_path / "damaged")
    for file in damaged.glob("*.sst"):
        data = file.read_bytes()
        file.write_bytes(bytes([data[0] ^ 1]) + data[1:])
    with pytest.raises(FlowyarnError, match=f"the savepoint file {damaged}/.*sst is damaged"):
        rejected = job.start(cluster.environment(2), **dict.fromkeys(options, str(damaged)))
        rejected.get_job_execution_result().result(DEADLINE_S)
    job.go.touch()
    job.start(cluster.environment(3), **options).get_job_execution_result().result(DEADLINE_S)
    job.check()
    assert flow(["savepoint", "-m", address, "-d", str(savepoint)]) == 0
    assert not savepoint.exists()


@pytest.mark.extended
@pytest.mark.parametrize("backend", ["rocksdb", "hashmap"])
def test_job_survives_unreachable_and_deleted_savepoints(
    start_cluster: Callable[..., Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, backend: str
) -> None:
    # Slots run in the client's directory, so a path below /proc/self/cwd differs by process.
    (tmp_path / "master").mkdir()
    monkeypatch.chdir(tmp_path / "master")
    cluster, job = start_cluster(task_managers=1, slots=2), Job(tmp_path)
    monkeypatch.chdir(tmp_path)
    options = {"state.backend.type": backend, "execution.checkpointing.data-inline-threshold": "1"}
    client = job.start(cluster.environment(2), **options, **{INTERVAL: "1 h"})
    await_running(client)
    with pytest.raises(ClusterError, match="cannot write to the savepoint directory") as failed:
        client.trigger_savepoint("/proc/self/cwd/savepoints").result(DEADLINE_S)
    assert "all TaskManagers share" in str(failed.value.hint)
    await_condition(lambda: not list((tmp_path / "master" / "savepoints").iterdir()))

    # The sink commits with the savepoint, so the job must recover from the same point without it.
    savepoint = Path(client.trigger_savepoint(str(tmp_path / "savepoints")).result(DEADLINE_S))
    await_condition((savepoint / "_committed").exists)
    shutil.rmtree(savepoint)
    assert client._rest.get(f"/jobs/{client.get_job_id()}")["restarts"] == 0
    forked_by(cluster.task_manager)[0].kill()
    await_running(client, restarts=1)
    assert client._rest.get(f"/jobs/{client.get_job_id()}/checkpoints")["latest"]["restored"]
    job.go.touch()
    client.get_job_execution_result().result(DEADLINE_S)
    job.check()


@pytest.fixture
def other_disk() -> Iterator[Path]:
    """Yield a directory on another file system than the TaskManagers' directories."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield Path(directory)


@pytest.mark.parametrize(
    "backend", ["rocksdb", pytest.param("hashmap", marks=pytest.mark.extended)]
)
def test_subtasks_recover_from_local_copies_unless_they_are_damaged(
    start_cluster: Callable[..., Any], tmp_path: Path, other_disk: Path, backend: str
) -> None:
    cluster, job = start_cluster(task_managers=2, slots=1), Job(tmp_path)
    job.checkpoints = other_disk
    options = {"state.backend.type": backend, "execution.checkpointing.data-inline-threshold": "1"}
    client = job.start(cluster.environment(2), **options, **{INTERVAL: "1 h"})
    await_running(client)
    job_id = str(client.get_job_id())

    def stored_files(root: Path) -> list[Path]:
        # Unlike `rglob`, `os.walk` skips a directory that is deleted during the search.
        paths = [Path(parent, name) for parent, _, names in os.walk(root) for name in names]
        return [path for path in paths if {".sst", ".state"} & {*path.suffixes}]

    def has_state() -> bool:
        assert flow(["checkpoint", "-m", f"localhost:{cluster.rest_port}", job_id]) == 0
        return backend == "hashmap" or any(other_disk.rglob("*.sst"))

    await_condition(has_state)
    contents = {path: path.read_bytes() for path in stored_files(other_disk)}
    for path in contents:
        path.write_bytes(b"only the local copies are usable")
    forked_by(cluster.task_manager)[0].kill()
    await_running(client, restarts=1)

    for path, data in contents.items():
        if path.exists():
            path.write_bytes(data)
    copies = [path for root in local_roots(cluster) for path in stored_files(root)]
    for path in copies:
        path.unlink()  # RocksDB uses the same file
        path.write_bytes(b"damaged")
    forked_by(cluster.task_manager)[0].kill()
    await_running(client, restarts=2)
    assert copies and all(not path.exists() or path.read_bytes() != b"damaged" for path in copies)

    if backend == "rocksdb":
        await_condition(has_state)
        for path in (path for root in local_roots(cluster) for path in stored_files(root)):
            # The TaskManagers may still be deleting the copies of the previous checkpoint.
            with suppress(FileNotFoundError), path.open("r+b", buffering=0) as file:
                status = os.stat(file.fileno())
                file.write(bytes(status.st_size))  # like a disk that corrupts files silently
                os.utime(file.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
        forked_by(cluster.task_manager)[0].kill()
        await_running(client, restarts=4)
    job.go.touch()
    client.get_job_execution_result().result(DEADLINE_S)
    job.check()
    await_condition(lambda: not local_roots(cluster))


def local_roots(cluster: Any) -> list[Path]:
    return list(cluster.directory.glob("flowyarn-*/flowyarn-local-state-*"))


@pytest.mark.extended
def test_job_that_outgrows_its_memory_is_resumed_as_its_error_describes(
    start_cluster: Callable[..., Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    memory = "taskmanager.memory.process.size: 400m"
    cluster, verified = start_cluster(task_managers=1, slots=1, options=memory), tmp_path / "done"

    class Grow(KeyedProcessFunction):
        def open(self, runtime_context: Any) -> None:
            self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))
            payloads = ListStateDescriptor("payloads", Types.PICKLED_BYTE_ARRAY())
            self.payloads = runtime_context.get_list_state(payloads)

        def process_element(self, value: int, ctx: Any) -> None:
            time.sleep(0.002)
            self.count.update((self.count.value() or 0) + 1)
            self.payloads.add(bytes([value % 256]) * 100_000)
            if value == 3_999 and self.count.value() == len(list(self.payloads.get())) == 40:
                verified.touch()

    def start(**options: str) -> Any:
        env = cluster.environment(1)
        checkpoints = {"execution.checkpointing.dir": str(tmp_path), INTERVAL: "500 ms"}
        env.configure(Configuration(checkpoints | options))
        source = NumberSequenceSource(0, 3_999)
        numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
        numbers.key_by(lambda value: value % 100).process(Grow()).print()
        return env.execute_async("grow")

    client = start()
    job_id, address = str(client.get_job_id()), f"localhost:{cluster.rest_port}"
    await_condition(lambda: client._rest.get(f"/jobs/{job_id}")["restarts"] >= 2)
    error = str(client._rest.get(f"/jobs/{job_id}/exceptions"))
    assert "payloads" in error and f"flow cancel --retain-checkpoint {job_id}" in error
    assert f"flow run -s {tmp_path / job_id} -D state.backend.type=rocksdb" in error
    assert flow(["stop", "-m", address, "-p", "/dev/null/savepoints", job_id]) == 1
    assert f"flow cancel --retain-checkpoint {job_id}" in capsys.readouterr().err
    assert flow(["cancel", "-m", address, "--retain-checkpoint", job_id]) == 0
    assert f"retained in {tmp_path / job_id}." in capsys.readouterr().out
    await_condition(lambda: not list((tmp_path / job_id).glob("leader-*")))
    resumed = start(
        **{
            "execution.state-recovery.path": str(tmp_path / job_id),
            "state.backend.type": "rocksdb",
            "state.backend.rocksdb.memory.fixed-per-slot": "32m",
            "restart-strategy.type": "none",
        }
    )
    resumed.get_job_execution_result().result(DEADLINE_S)
    assert verified.exists()
