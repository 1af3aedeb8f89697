from __future__ import annotations

import os
import sys
import threading
from typing import Any

import pytest

from flowyarn.datastream.transformations import PartitionerKind, PartitionerSpec
from flowyarn.errors import AuthenticationError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.graph import job_graph_pb2 as jg
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.network.elements import EndOfInput
from flowyarn_engine.network.input_gate import ChannelInputGate
from flowyarn_engine.network.producers import InputChannel
from flowyarn_engine.rpc import control_pb2 as pb


def plane(**configuration: str) -> DataPlane:
    start = pb.StartSlot(
        slot_id="s",
        task_manager="tm",
        in_process=True,
        job=pb.JobInformation(configuration=configuration),
    )

    def fail(error: Exception) -> None:
        raise AssertionError(error)

    return DataPlane(start, fail)


def edge(index: int, partitioner: Any = jg.FORWARD) -> jg.JobEdge:
    return jg.JobEdge(index=index, partitioner=partitioner, buffer_timeout_ms=100)


def producer(*edges: jg.JobEdge, channels: int = 1) -> pb.TaskDeployment:
    return pb.TaskDeployment(
        attempt=pb.ExecutionAttempt(id="a"),
        edges=edges,
        partitions=[
            pb.ResultPartition(edge=e.index, num_channels=channels, consumer_max_parallelism=128)
            for e in edges
        ],
    )


def reading(data: DataPlane, *edges: jg.JobEdge, channel: int = 0) -> ChannelInputGate:
    """Return an input gate that reads `channel` of each edge's producer in the same slot."""
    return data.join(
        [InputChannel(at, (0, edge.index, channel), None) for at, edge in enumerate(edges)]
    )


@pytest.mark.parametrize("consumer_first", [True, False])
def test_producer_and_consumer_in_same_slot_connect_in_either_order(consumer_first: bool) -> None:
    first, second = edge(0), edge(4)
    data = plane()
    if consumer_first:
        gate = reading(data, first, second)
        partitions = data.result_partitions(producer(first, second))
    else:
        partitions = data.result_partitions(producer(first, second))
        partitions[0].broadcast(EndOfInput())
        gate = reading(data, first, second)
    if consumer_first:
        partitions[0].broadcast(EndOfInput())
    partitions[1].emit(RecordBatch.from_rows([1, 2]))
    partitions[1].close(discard=False)
    assert gate.input_index == (0, 1)
    polled = [gate.poll(), gate.poll()]
    assert polled[0] == (0, EndOfInput()) and polled[1] is not None
    assert polled[1][0] == 1 and polled[1][1].rows() == [1, 2]  # type: ignore[union-attr]
    assert gate.poll() is None
    data.close()


def test_in_process_slot_opens_no_files_and_starts_no_threads() -> None:
    threads, files = threading.active_count(), set(os.listdir("/proc/self/fd"))
    data = plane()
    gate = reading(data, edge(0))
    (partition,) = data.result_partitions(producer(edge(0)))
    partition.broadcast(EndOfInput())
    assert gate.poll() == (0, EndOfInput())
    assert threading.active_count() == threads
    assert set(os.listdir("/proc/self/fd")) == files
    data.close()
    assert not data.io.started


def test_each_result_partition_uses_the_partitioner_of_its_job_graph_edge() -> None:
    data = plane()
    hashed = edge(0, jg.HASH)
    spec = PartitionerSpec(PartitionerKind.HASH, key=lambda row: row)
    deployment = producer(hashed, edge(1, jg.BROADCAST), channels=2)
    partitions = data.result_partitions(deployment, {0: spec})
    gates = [reading(data, hashed, edge(1), channel=i) for i in (0, 1)]
    for partition in partitions:
        partition.emit(RecordBatch.from_rows(["a", "b", "c", "d", "e"]))
        partition.close(discard=False)
    received: dict[tuple[int, int], list[str]] = {}
    for number, gate in enumerate(gates):
        while (polled := gate.poll()) is not None:
            assert isinstance(polled[1], RecordBatch)
            received.setdefault((polled[0], number), []).extend(polled[1].rows())
    assert sorted(received[0, 0] + received[0, 1]) == ["a", "b", "c", "d", "e"]
    assert received[1, 0] == received[1, 1] == ["a", "b", "c", "d", "e"]


def test_releasing_local_channel_unblocks_producer() -> None:
    data = plane(**{"network.channel.credit": "64 kb"})
    gate = reading(data, edge(0))
    (partition,) = data.result_partitions(producer(edge(0)))
    while partition.available():
        partition.emit(RecordBatch.from_rows([bytes(10_000)] * 10))
        partition.flush()
    gate.close()
    assert partition.available()
    partition.emit(RecordBatch.from_rows([1]))
    partition.close(discard=False)


def test_slot_cannot_listen_on_the_network_without_an_authentication_secret() -> None:
    with pytest.raises(AuthenticationError, match="slot s has no secret"):
        DataPlane(pb.StartSlot(slot_id="s", bind_host="127.0.0.1"), print)


def test_discarded_channel_is_removed_from_registry() -> None:
    data = plane()
    (partition,) = data.result_partitions(producer(edge(0)))
    partition.close(discard=True)
    gate = reading(data, edge(0))
    gate.close()
    assert not data._registry._channels and not data._registry._requests


def test_row_exchange_does_not_import_pyarrow_numpy_or_grpc() -> None:
    code = (
        "import sys\n"
        "from flowyarn_engine.network import connect, codec\n"
        "from flowyarn.records.batch import RecordBatch\n"
        "frames = codec.Encoder().encode(RecordBatch.from_rows([1, 2]))\n"
        "assert codec.Decoder().decode(frames[0].kind, 0, 2, frames[0].parts[0]).rows() == [1, 2]\n"
        "print([name for name in ('pyarrow', 'numpy', 'grpc') if name in sys.modules])\n"
    )
    import subprocess

    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
