"""The data plane between real processes: forked slots, their sockets and their termination."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import random
import re
import signal
import socket
import threading
import time
from array import array
from collections.abc import Callable, Iterator
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import cloudpickle
import psutil
import pyarrow as pa
import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.transformations import PartitionerKind, PartitionerSpec
from flowyarn.errors import ClusterError, DataConnectionError, FlowyarnError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.graph import job_graph_pb2 as jg
from flowyarn_engine.network import transport
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.network.elements import Barrier, EndOfInput, InputGate, Watermark
from flowyarn_engine.network.handshake import Handshake
from flowyarn_engine.network.producers import InputChannel
from flowyarn_engine.network.result_partition import ChannelResultPartition
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.certificates import issue_certificates
from flowyarn_engine.taskmanager.failures.error_report import failure_of

pytestmark = pytest.mark.integration

SECRET = b"s" * 32
#: Transports between slots: Unix sockets on one machine, and TLS or plain TCP between machines.
WAYS: dict[str, dict[str, Any]] = {
    "unix": {},
    "tls": {"certificates": pb.Certificates(**vars(issue_certificates(SECRET)))},
    "tcp": {"bind_host": "127.1"},  # not recognized as a loopback address
}
TYPE = Types.ROW_NAMED(["k", "v"], [Types.STRING(), Types.LONG()])


def start_slot(name: str, directory: Path, task_manager: str = "tm", **more: Any) -> pb.StartSlot:
    configuration = more.pop("configuration", {})
    return pb.StartSlot(
        **{
            "slot_id": name,
            "task_manager": task_manager,
            "work_dir": str(directory),
            "secret": SECRET,
            "bind_host": "127.0.0.1",
            "epoch": "1",
            "job": pb.JobInformation(job_id="job", configuration=configuration),
            **more,
        }
    )


# As on a cluster, slots are forked from a process without threads. The test process has already
# used threads and grpc.
PROCESSES = multiprocessing.get_context("forkserver")
PROCESSES.set_forkserver_preload([__name__])


def run_slot(start: bytes, body: bytes, parent: Connection) -> None:
    """Run a forked slot: report its address, run `body`, and wait to be killed."""
    plane = DataPlane(pb.StartSlot.FromString(start), lambda error: None)
    parent.send_bytes(plane.address.SerializeToString())
    cloudpickle.loads(body)(plane)
    signal.pause()


class Planes:
    """The data planes of one test: some in this process, some in forked ones."""

    def __init__(self, work_dir: Path, way: str) -> None:
        self.work_dir = work_dir
        self.way = way
        self.errors: list[Exception] = []
        self.children: list[Any] = []
        self.planes: list[DataPlane] = []

    def here(self, name: str, **more: Any) -> DataPlane:
        task_manager = "tm" if self.way == "unix" else "another"
        start = start_slot(name, self.work_dir, task_manager, **WAYS[self.way], **more)
        plane = DataPlane(start, self.errors.append)
        self.planes.append(plane)
        return plane

    def fork(
        self, name: str, body: Callable[[DataPlane], None], **more: Any
    ) -> tuple[pb.DataAddress, int]:
        """Fork a slot process that runs `body`, and return its address and PID."""
        here, there = PROCESSES.Pipe()
        start = start_slot(name, self.work_dir, **WAYS[self.way] | more).SerializeToString()
        process = PROCESSES.Process(target=run_slot, args=(start, cloudpickle.dumps(body), there))
        process.start()
        there.close()
        self.children.append(process)
        address = pb.DataAddress.FromString(here.recv_bytes())
        here.close()
        assert process.pid is not None
        return address, process.pid

    def close(self) -> None:
        for plane in self.planes:
            plane.close()
        for process in self.children:
            process.kill()
            process.join()
            process.close()
        assert not self.errors


@pytest.fixture(params=WAYS)
def planes(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Planes]:
    planes = Planes(tmp_path, request.param)
    yield planes
    planes.close()


def partitions(
    plane: DataPlane, channels: int = 1, kind: str = "FORWARD", attempt: str = "a", **more: Any
) -> ChannelResultPartition:
    edge = jg.JobEdge(index=0, partitioner=getattr(jg, kind), buffer_timeout_ms=100)
    described = pb.ResultPartition(
        edge=0, num_channels=channels, consumer_max_parallelism=128, consumer_parallelism=channels
    )
    deployment = pb.TaskDeployment(
        attempt=pb.ExecutionAttempt(id=attempt, subtask_index=subtask(attempt)),
        edges=[edge],
        partitions=[described],
    )
    specs = {0: PartitionerSpec(PartitionerKind[kind], **more)} if more else {}
    return plane.result_partitions(deployment, specs)[0]


def subtask(attempt: str) -> int:
    """Derive a producer's subtask index from its attempt name."""
    return int.from_bytes(attempt.encode()[:3])


def gate(plane: DataPlane, *inputs: tuple[str, int, pb.DataAddress]) -> InputGate:
    """Create an input gate from (producer attempt, channel, address) tuples."""
    here = plane.address.slot_id
    return plane.join(
        [
            InputChannel(0, (subtask(attempt), 0, channel), None if at.slot_id == here else at)
            for attempt, channel, at in inputs
        ]
    )


class Reader:
    """A blocking reader for an input gate."""

    def __init__(self, input_gate: InputGate) -> None:
        self.gate = input_gate
        self._awake = threading.Event()
        input_gate.on_available(self._awake.set)

    def next(self, timeout_s: float = DEADLINE_S) -> tuple[int, Any]:
        deadline = time.monotonic() + timeout_s
        while True:
            self._awake.clear()
            polled = self.gate.poll()
            if polled is not None:
                return polled
            assert self._awake.wait(max(0.0, deadline - time.monotonic())), "nothing arrived"

    def to_the_end(self, channels: int) -> dict[int, list[Any]]:
        """Read until all channels have ended; return their records and control elements."""
        received: dict[int, list[Any]] = {channel: [] for channel in range(channels)}
        ended = 0
        while ended < channels:
            channel, element = self.next()
            received[channel].extend(flat(element))
            ended += isinstance(element, EndOfInput)
        return received


def flat(element: Any) -> list[Any]:
    """Flatten an element into records and watermarks, independent of batch boundaries."""
    if not isinstance(element, RecordBatch):
        return [element]
    stamps = element.timestamps or [NO_TIMESTAMP] * len(element)
    keys = element.keys or [None] * len(element)
    result: list[Any] = []
    for at, record in enumerate(zip(element.rows(), stamps, keys, strict=True)):
        result += [Watermark(stamp) for offset, stamp in element.watermarks if offset == at]
        result.append(record)
    return result


def random_elements(seed: int, count: int) -> Iterator[Any]:
    """Yield row and columnar batches of varied sizes, some timestamped, and control elements."""
    rng = random.Random(seed)
    for number in range(count):
        length = rng.choice([1, 2, 10, 300, 5000])
        values = [(f"key {rng.randrange(50)}", rng.randrange(1 << 40)) for _ in range(length)]
        stamps = array("q", range(length)) if rng.random() < 0.5 else None
        match rng.randrange(6):
            case 0 | 1:
                yield RecordBatch(values, None, stamps, None, None, ((0, number),) * (seed % 2))
            case 2 | 3:
                arrays = [pa.array([v[0] for v in values]), pa.array([v[1] for v in values])]
                columns = pa.record_batch(arrays, ["k", "v"])
                yield RecordBatch.from_columns(columns, TYPE, stamps)
            case 4:
                words = pa.array([v[0] for v in values]).dictionary_encode()
                arrays = [words, pa.array([v[1] for v in values])]
                yield RecordBatch.from_columns(pa.record_batch(arrays, ["k", "v"]), TYPE, stamps)
            case _:
                yield rng.choice([Watermark(number), Barrier(number, 1)])


def records_of(seed: int) -> int:
    elements = random_elements(seed, 120)
    return sum(len(element) for element in elements if isinstance(element, RecordBatch))


def emit_all(plane: DataPlane, elements: Iterator[Any], **more: Any) -> None:
    partition = partitions(plane, **more)
    awake = threading.Event()
    partition.on_available(awake.set)
    for element in elements:
        while not partition.available():
            awake.wait()
            awake.clear()
        if isinstance(element, RecordBatch):
            partition.emit(element)
        else:
            partition.broadcast(element)
    partition.broadcast(EndOfInput())
    partition.close(discard=False)


def repeat_rows(count: int, size: int = 1000) -> Iterator[Any]:
    for number in range(count):
        yield RecordBatch.from_rows([(number, "x" * size)] * 100)


@pytest.mark.extended
@pytest.mark.parametrize("credit", ["64 kb", "1 mb"])
def test_all_stream_elements_arrive_in_order_on_each_channel(planes: Planes, credit: str) -> None:
    configuration = {"network.channel.credit": credit}
    producers = [
        planes.fork(
            f"p{seed}",
            lambda plane, seed=seed: emit_all(plane, random_elements(seed, 120)),  # type: ignore[misc]
        )
        for seed in (1, 2)
    ]
    plane = planes.here("c", configuration=configuration)
    reader = Reader(gate(plane, *(("a", 0, address) for address, _ in producers)))
    received = reader.to_the_end(2)
    for channel, seed in enumerate((1, 2)):
        expected = [record for element in random_elements(seed, 120) for record in flat(element)]
        assert received[channel] == [*expected, EndOfInput()]
    assert reader.gate.records_in == sum(map(records_of, (1, 2)))  # type: ignore[attr-defined]
    assert reader.gate.bytes_in > 1_000_000  # type: ignore[attr-defined]


@pytest.mark.extended(except_for=["unix"])
def test_key_partitioned_records_are_exchanged_over_local_and_remote_channels(
    planes: Planes,
) -> None:
    """Two slots use a mix of local and remote channels."""

    def key(row: tuple[str, int]) -> str:
        return row[0]

    def produce(plane: DataPlane, attempt: str) -> None:
        rows = [(f"k{i % 100}", i) for i in range(20_000)]
        batches = (RecordBatch.from_rows(rows[at : at + 700]) for at in range(0, 20_000, 700))
        emit_all(plane, batches, channels=2, kind="HASH", attempt=attempt, key=key)

    def other(plane: DataPlane) -> None:
        threading.Thread(target=produce, args=(plane, "b"), daemon=True).start()

    address, _ = planes.fork("other", other)
    plane = planes.here("this")
    readers = [
        Reader(gate(plane, ("a", channel, plane.address), ("b", channel, address)))
        for channel in (0, 1)
    ]
    # A local channel and its consumer share a thread, so interleave producing and polling.
    producing = partitions(plane, 2, "HASH", "a", key=key)
    rows = [(f"k{i % 100}", i) for i in range(20_000)]
    received: list[dict[int, list[Any]]] = [{0: [], 1: []}, {0: [], 1: []}]

    def poll_all() -> bool:
        done = True
        for number, reader in enumerate(readers):
            while (polled := reader.gate.poll()) is not None:
                received[number][polled[0]].extend(flat(polled[1]))
            done &= all(r and r[-1] == EndOfInput() for r in received[number].values())
        return done

    for at in range(0, 20_000, 700):
        producing.emit(RecordBatch.from_rows(rows[at : at + 700]))
        poll_all()
    producing.broadcast(EndOfInput())
    await_condition(poll_all, pause_s=0.001)
    keys = [
        {key(record[0]) for c in (0, 1) for record in r[c] if isinstance(record, tuple)}
        for r in received
    ]
    assert keys[0].isdisjoint(keys[1]) and len(keys[0] | keys[1]) == 100
    for channel in (0, 1):
        values = sorted(
            record[0][1] for r in received for record in r[channel] if isinstance(record, tuple)
        )
        assert values == list(range(20_000))


@pytest.mark.extended(except_for=["unix"])
def test_slow_consumer_does_not_block_other_channels(planes: Planes) -> None:
    """While one channel has no credit, another channel on the same connection still delivers."""

    def produce(plane: DataPlane) -> None:
        stuck, free = partitions(plane, attempt="stuck"), partitions(plane, attempt="free")
        while stuck.available():
            stuck.emit(RecordBatch.from_rows([bytes(10_000)] * 30))
            time.sleep(0)
        stuck.broadcast(Barrier(1, 1))
        for number in range(50):
            while not free.available():
                time.sleep(0.001)
            free.emit(RecordBatch.from_rows([bytes(10_000)] * 30))
            free.broadcast(Barrier(number, 1))
        free.broadcast(EndOfInput())

    address, _ = planes.fork("p", produce)
    plane = planes.here("c", configuration={"network.channel.credit": "256 kb"})
    stuck = Reader(gate(plane, ("stuck", 0, address)))
    free = Reader(gate(plane, ("free", 0, address)))
    received = free.to_the_end(1)[0]
    assert [barrier.checkpoint_id for barrier in received if isinstance(barrier, Barrier)] == list(
        range(50)
    )
    # The blocked channel delivers its data once it is read.
    while not isinstance(stuck.next()[1], Barrier):
        pass


@pytest.mark.slow(except_for=["unix"])
def test_partition_request_waits_for_producer(planes: Planes) -> None:
    def produce(plane: DataPlane) -> None:
        time.sleep(0.2)
        emit_all(plane, repeat_rows(1))

    address, _ = planes.fork("p", produce)
    reader = Reader(gate(planes.here("c"), ("a", 0, address)))
    assert len(reader.to_the_end(1)[0]) == 101


@pytest.mark.slow(except_for=["unix"])
def test_killed_peer_is_detected_and_named_in_error(planes: Planes) -> None:
    def produce(plane: DataPlane) -> None:
        partition = partitions(plane)
        partition.emit(RecordBatch.from_rows([1]))
        partition.flush()
        signal.pause()

    address, pid = planes.fork("p", produce)
    reader = Reader(gate(planes.here("c"), ("a", 0, address)))
    reader.next()
    os.kill(pid, signal.SIGKILL)
    with pytest.raises(ClusterError) as caught:
        reader.next()
    route = rf"from localhost \(127.0.0.1:\d+\) to localhost \(127.0.0.1:{address.port}\)"
    if planes.way == "unix":
        route = "between two slots on localhost"
    assert re.match(f"the data connection {route} was lost: ", caught.value.message)
    assert "the other end is slot p of TaskManager tm" in str(caught.value)
    assert failure_of(caught.value).peer == "tm"


@pytest.mark.slow(except_for=["unix"])
def test_producer_fails_when_consumer_is_killed(planes: Planes) -> None:
    def consume(plane: DataPlane) -> None:
        reader = Reader(gate(plane, ("a", 0, pb.DataAddress.FromString(address))))
        reader.next()
        signal.pause()

    plane = planes.here("p")
    address = plane.address.SerializeToString()
    _, pid = planes.fork("c", consume)
    wait_for(lambda: plane._transport._connections)
    partition = partitions(plane)
    awake = threading.Event()
    partition.on_available(awake.set)
    deadline = time.monotonic() + DEADLINE_S
    sent = 0
    while partition.available() or sent < 20:
        partition.emit(RecordBatch.from_rows([bytes(100_000)]))
        partition.flush()
        sent += 1
        time.sleep(0.001)
        assert time.monotonic() < deadline
    awake.clear()
    os.kill(pid, signal.SIGKILL)
    with pytest.raises(DataConnectionError, match="the other end is slot c "):
        while awake.wait(DEADLINE_S):
            awake.clear()
            partition.check_connections()
    assert not partition.available()


@pytest.mark.extended(except_for=["unix"])
def test_slot_that_cannot_run_during_the_handshake_is_awaited(
    planes: Planes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A stopped process stands for a slot whose user function holds the GIL."""
    monkeypatch.setattr(transport, "HANDSHAKE_TIMEOUT_MS", 100)

    def produce(plane: DataPlane) -> None:
        transport.HANDSHAKE_TIMEOUT_MS = 100  # type: ignore[misc]
        emit_all(plane, repeat_rows(1))

    address, pid = planes.fork("p", produce)
    os.kill(pid, signal.SIGSTOP)
    # Until the signal is delivered, the slot's other threads could complete the handshake.
    wait_for(lambda: psutil.Process(pid).status() == psutil.STATUS_STOPPED)
    plane = planes.here("c", heartbeat_timeout_ms=200)
    input_gate = gate(plane, ("a", 0, address))
    wait_for(lambda: plane._transport._opening)
    time.sleep(0.5)  # longer than both timeouts

    # Now the consumer stalls, so that the producer's deadline for the handshake expires.
    def stall() -> None:
        os.kill(pid, signal.SIGCONT)
        time.sleep(0.5)

    plane.io.call_soon(stall)
    assert len(Reader(input_gate).to_the_end(1)[0]) == 101


@pytest.mark.extended(except_for=["0.5-tcp"])
@pytest.mark.slow
@pytest.mark.parametrize("planes", ["tcp"], indirect=True)
@pytest.mark.parametrize("stall_s", [0.5, 1.1])  # before and after the attempt is overdue
def test_slot_that_cannot_run_while_it_connects_is_awaited(
    planes: Planes, monkeypatch: pytest.MonkeyPatch, stall_s: float
) -> None:
    def produce(plane: DataPlane) -> None:
        transport.HANDSHAKE_TIMEOUT_MS = 100  # type: ignore[misc]
        emit_all(plane, repeat_rows(1))

    def start_and_stall(dial: transport.Dial) -> None:
        monkeypatch.setattr(transport.Dial, "start", start)
        start(dial)
        time.sleep(stall_s)

    start = transport.Dial.start
    monkeypatch.setattr(transport.Dial, "start", start_and_stall)
    monkeypatch.setattr(transport, "HANDSHAKE_TIMEOUT_MS", 100)
    address, _ = planes.fork("p", produce)
    plane = planes.here("c", heartbeat_timeout_ms=200)
    assert len(Reader(gate(plane, ("a", 0, address))).to_the_end(1)[0]) == 101


@pytest.mark.extended(except_for=["unix-finished"])
@pytest.mark.parametrize("finished", [True, False], ids=["finished", "running"])
def test_unpicklable_record_fails_with_its_type_name(planes: Planes, finished: bool) -> None:
    """A running producer raises the error. If the producer has finished, its consumer does."""
    error_file = planes.work_dir / "said"

    def produce(plane: DataPlane) -> None:
        partition = partitions(plane)
        if not finished:
            wait_for(lambda: plane._transport._connections)
            time.sleep(0.1)
        try:
            partition.emit(RecordBatch.from_rows([("a", threading.Lock())]))
            partition.broadcast(EndOfInput())
            partition.close(discard=False)
        except FlowyarnError as error:
            error_file.write_text(str(error))

    address, _ = planes.fork("p", produce)
    if finished:
        time.sleep(0.1)
    reader = Reader(gate(planes.here("c"), ("a", 0, address)))
    if finished:
        with pytest.raises(FlowyarnError, match="lock"):
            reader.next()
    else:
        wait_for(lambda: error_file.exists() and "lock" in error_file.read_text())


@pytest.mark.extended(except_for=["unix"])
def test_exit_of_finished_peer_is_not_an_error(planes: Planes) -> None:
    address, pid = planes.fork("p", lambda plane: emit_all(plane, repeat_rows(3)))
    input_gate = gate(planes.here("c"), ("a", 0, address))
    reader = Reader(input_gate)
    while not isinstance(reader.next()[1], EndOfInput):
        pass
    os.kill(pid, signal.SIGKILL)
    time.sleep(0.05)
    assert input_gate.poll() is None


def test_connection_error_names_unreachable_slot(planes: Planes) -> None:
    plane = planes.here("c")
    for address in (
        pb.DataAddress(slot_id="gone", task_manager="tm", unix_path="/nonexistent/data.sock"),
        pb.DataAddress(slot_id="gone", task_manager="far", host="127.0.0.1", port=1),
    ):
        with pytest.raises(ClusterError, match=r"(?s)cannot open a data connection .* slot gone"):
            Reader(gate(plane, ("a", 0, address))).next()


@pytest.mark.slow(except_for=["unix"])
def test_wrong_secret_is_rejected_before_decoding(planes: Planes) -> None:
    address, _ = planes.fork("p", lambda plane: emit_all(plane, repeat_rows(1)))
    stranger = planes.here("stranger", secret=b"wrong" * 8)
    with pytest.raises(ClusterError, match="did not prove that it belongs"):
        Reader(gate(stranger, ("a", 0, address))).next()
    friend = planes.here("friend")
    assert len(Reader(gate(friend, ("a", 0, address))).to_the_end(1)[0]) == 101


@pytest.mark.extended(except_for=["unix"])
def test_peer_from_another_job_is_rejected(planes: Planes) -> None:
    address, _ = planes.fork("p", lambda plane: emit_all(plane, repeat_rows(1)))
    other = planes.here("other", job=pb.JobInformation(job_id="another job"))
    with pytest.raises(ClusterError, match="belongs to another job"):
        Reader(gate(other, ("a", 0, address))).next()


@pytest.mark.extended(except_for=["unix"])
def test_peer_with_different_version_is_rejected_with_an_error_showing_the_versions(
    planes: Planes, monkeypatch: pytest.MonkeyPatch
) -> None:
    address, _ = planes.fork("p", lambda plane: emit_all(plane, repeat_rows(1)))
    monkeypatch.setattr(transport, "Handshake", partial(Handshake, versions=(7, 3, 14)))
    with pytest.raises(ClusterError, match="data protocol 7, Python 3.14"):
        Reader(gate(planes.here("c"), ("a", 0, address))).next()


@pytest.mark.slow(except_for=["unix"])
def test_unauthenticated_clients_do_not_disrupt_slot(planes: Planes) -> None:
    """The slot keeps serving peers while clients send garbage, a partial handshake or nothing."""
    address, _ = planes.fork("p", lambda plane: emit_all(plane, repeat_rows(20)))
    rng = random.Random(5)
    strangers = []
    for number in range(60):
        if number % 2 or not address.port:
            stranger = socket.socket(socket.AF_UNIX)
            stranger.connect(address.unix_path)
        else:
            stranger = socket.create_connection((address.host, address.port))
        strangers.append(stranger)
        try:
            if number % 3 == 0:
                stranger.sendall(rng.randbytes(100_000))
            elif number % 3 == 1:
                stranger.sendall(b"FLWY"[: number % 5])
        except (BrokenPipeError, ConnectionResetError):
            pass  # the slot closed the connection during the send
    reader = Reader(gate(planes.here("c"), ("a", 0, address)))
    assert len(reader.to_the_end(1)[0]) == 2001
    assert planes.children[0].is_alive()
    for stranger in strangers:
        stranger.close()


def test_unauthenticated_clients_cannot_flood_log(
    planes: Planes, caplog: pytest.LogCaptureFixture
) -> None:
    """A client's forged rejection message is logged once, truncated and escaped."""
    address = planes.here("p").address
    words = b"\x1b[2J\nforged " * 150
    for _ in range(20):
        with socket.socket(socket.AF_UNIX) as stranger:
            stranger.settimeout(DEADLINE_S)
            stranger.connect(address.unix_path)
            stranger.sendall(b"FLWN" + len(words).to_bytes(2, "little") + b"\0\0" + words)
            with contextlib.suppress(ConnectionResetError):
                while stranger.recv(1000):
                    pass
    (line,) = (record.getMessage() for record in caplog.records if "refused" in record.getMessage())
    assert r"\x1b[2J\nforged" in line and line.isprintable() and len(line) < 300


@pytest.mark.extended(except_for=["unix"])
def test_corrupt_frame_closes_connection_with_reason(planes: Planes) -> None:
    """Invalid data from an authenticated peer fails only that peer's channels."""

    def produce(plane: DataPlane) -> None:
        partition = partitions(plane)
        partition.emit(RecordBatch.from_rows([1]))
        partition.flush()
        (connection,) = wait_for(lambda: plane._transport._connections)
        connection._sock.send(b"\xff" * 16)

    address, _ = planes.fork("p", produce)
    reader = Reader(gate(planes.here("c"), ("a", 0, address)))
    with pytest.raises(FlowyarnError, match="version 255"):
        while True:
            reader.next()


def wait_for(look: Callable[[], Any]) -> Any:
    await_condition(look)
    return look()


@pytest.mark.extended(except_for=["unix"])
def test_closing_the_data_plane_releases_its_file_descriptors_and_threads(
    planes: Planes, tmp_path: Path
) -> None:
    def produce(plane: DataPlane) -> None:
        emit_all(plane, repeat_rows(1000))

    address, _ = planes.fork("p", produce)
    files, threads = len(os.listdir("/proc/self/fd")), threading.active_count()
    for _ in range(3):
        plane = DataPlane(start_slot("c", tmp_path), planes.errors.append)
        input_gate = gate(plane, ("nobody", 0, address), ("a", 0, plane.address))
        partitions(plane)
        wait_for(lambda plane=plane: plane._transport._connections)  # type: ignore[misc]
        input_gate.close()
        plane.close()
        assert len(os.listdir("/proc/self/fd")) == files
        assert threading.active_count() == threads
    assert len(list(tmp_path.glob("data-*.sock"))) <= 1  # the producer's socket


@pytest.mark.slow(except_for=["unix"])
def test_closing_an_input_gate_unblocks_the_producer(planes: Planes) -> None:
    def produce(plane: DataPlane) -> None:
        emit_all(plane, repeat_rows(500), attempt="a")
        emit_all(plane, repeat_rows(1), attempt="b")

    address, _ = planes.fork("p", produce)
    plane = planes.here("c")
    input_gate = gate(plane, ("a", 0, address))
    Reader(input_gate).next()
    input_gate.close()
    assert len(Reader(gate(plane, ("b", 0, address))).to_the_end(1)[0]) == 101


@pytest.mark.slow(except_for=["unix"])
def test_long_work_directory_paths_are_supported(planes: Planes, tmp_path: Path) -> None:
    deep = tmp_path / ("d" * 120)
    deep.mkdir()
    address, _ = planes.fork(
        "p", lambda writer: emit_all(writer, repeat_rows(1)), work_dir=str(deep)
    )
    # The socket is in the slot's work directory, so a killed slot leaves nothing elsewhere.
    assert Path(address.unix_path).parent == deep and Path(address.unix_path).is_socket()
    plane = planes.here("c", work_dir=str(deep))
    (producer,) = {path for path in deep.iterdir() if str(path) != plane.address.unix_path}
    assert len(Reader(gate(plane, ("a", 0, address))).to_the_end(1)[0]) == 101
    plane.close()
    assert list(deep.iterdir()) == [producer]


@pytest.mark.parametrize(
    "where", [{"bind_host": "192.0.2.1"}, {"work_dir": "/nonexistent"}], ids=["host", "directory"]
)
def test_slot_raises_an_error_when_it_cannot_open_its_listening_socket(
    tmp_path: Path, where: dict[str, str]
) -> None:
    files = len(os.listdir("/proc/self/fd"))
    with pytest.raises(ClusterError, match="slot c cannot listen"):
        DataPlane(start_slot("c", tmp_path, **where), print)
    assert len(os.listdir("/proc/self/fd")) == files


@pytest.mark.parametrize("planes", ["tls"], indirect=True)  # on loopback, only TLS uses a port
def test_slot_listens_on_ipv6(planes: Planes) -> None:
    if not socket.has_ipv6 or not Path("/proc/net/if_inet6").read_text():
        pytest.skip("needs IPv6")
    address, _ = planes.fork("p", lambda plane: emit_all(plane, repeat_rows(1)), bind_host="::1")
    assert address.host == "::1"
    reader = Reader(gate(planes.here("c"), ("a", 0, address)))
    assert len(reader.to_the_end(1)[0]) == 101
