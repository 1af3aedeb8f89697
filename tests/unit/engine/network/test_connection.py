"""Tests of connections over a socket pair: frames of any size arrive in order per channel."""

from __future__ import annotations

import random
import socket
import threading
from array import array
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pyarrow as pa
import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.common import Types
from flowyarn.errors import FlowyarnError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network import codec
from flowyarn_engine.network.buffer_debloater import BufferDebloater
from flowyarn_engine.network.channels import Outgoing
from flowyarn_engine.network.connection import STAGING_BYTES, Connection, RemoteChannel, RemoteSink
from flowyarn_engine.network.elements import Barrier, Watermark
from flowyarn_engine.network.endpoints import Endpoints
from flowyarn_engine.network.handshake import Identity
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.network.shared_memory import BLOCKS, LentBlocks

CREDIT = 64 * 1024
QUICK = BufferDebloater(1)
QUICK.record_processed(1_000_000, 0.001)
TYPE = Types.ROW_NAMED(["a"], [Types.LONG()])


class Pair:
    """A producer connection and a consumer connection on the same I/O loop."""

    def __init__(
        self, buffer_bytes: int = 4096, blocks: Callable[[], LentBlocks] | None = None
    ) -> None:
        self.errors: list[Exception] = []
        self.io = IoLoop("test-io", self.errors.append)
        self.sinks: dict[tuple[str, int, int], RemoteSink] = {}
        self.requested = threading.Semaphore(0)
        self.arrived = threading.Semaphore(0)
        self.lost: list[Exception] = []
        self.ends: list[str] = []
        staging = memoryview(bytearray(STAGING_BYTES))
        self.sockets = socket.socketpair()
        for endpoint in self.sockets:
            endpoint.setblocking(False)
            endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, buffer_bytes)
        self.producer, self.consumer = (
            Connection(
                endpoint,
                Endpoints(Identity("this", "tm", "job", "1"), Identity(name, "tm", "job", "1")),
                self.io,
                self._requested,
                self._ended,
                staging,  # shared by both connections, as in a slot
                blocks,
            )
            for endpoint, name in zip(self.sockets, ("consumer", "producer"), strict=True)
        )
        for connection in (self.producer, self.consumer):
            self.io.call_soon(partial(connection.start, b""))

    def _requested(self, key: tuple[str, int, int], sink: RemoteSink) -> None:
        self.sinks[key] = sink
        self.requested.release()

    def _ended(self, connection: Connection, error: FlowyarnError) -> None:
        self.ends.append(str(connection.peer))

    def channel(self, number: int) -> tuple[RemoteSink, RemoteChannel]:
        """Open a channel and return its producer and consumer ends."""
        channel = RemoteChannel(number, CREDIT, QUICK, self.arrived.release, self.lost.append)
        key = (7, 3, number)
        self.io.call_soon(partial(self.consumer.request, key, channel))
        assert self.requested.acquire(timeout=DEADLINE_S)
        return self.sinks[key], channel

    def on_io(self, action: Callable[[], None]) -> None:
        """Run `action` on the I/O loop and wait for it to finish."""
        done = threading.Event()
        self.io.call_soon(action)
        self.io.call_soon(done.set)
        assert done.wait(DEADLINE_S)

    def close(self) -> None:
        for connection in (self.producer, self.consumer):
            self.on_io(partial(connection.lost, "the test is over"))
        self.io.close()
        assert not self.errors


@pytest.fixture
def pair() -> Iterator[Pair]:
    pair = Pair()
    yield pair
    pair.close()


def take(pair: Pair, channel: RemoteChannel, count: int) -> list[Any]:
    elements: list[Any] = []
    while len(elements) < count:
        assert pair.arrived.acquire(timeout=DEADLINE_S), f"{len(elements)} of {count} arrived"
        element = channel.take()
        if element is not None:
            elements.append(element)
    return elements


@pytest.mark.parametrize("seed", range(5))
def test_frames_of_all_sizes_arrive_in_order(seed: int) -> None:
    """The 4 KiB socket buffer splits headers and payloads at arbitrary positions."""
    rng = random.Random(seed)
    pair = Pair()
    sink, channel = pair.channel(1)
    sizes = [rng.choice([0, 1, 7, 100, 5000, 70_000, 200_000]) for _ in range(60)]
    sent = [
        Barrier(number, size)
        if rng.random() < 0.5
        else RecordBatch.from_rows([rng.randbytes(size)])
        for number, size in enumerate(sizes)
    ]

    def produce() -> None:
        for element in sent:
            sink.send(Outgoing(element, shared=False))

    thread = threading.Thread(target=produce)
    thread.start()
    received = take(pair, channel, len(sent))
    thread.join()
    for before, after in zip(sent, received, strict=True):
        if isinstance(before, Barrier):
            assert after == before
        else:
            assert after.rows() == before.rows()
    assert channel.bytes_in == sink.bytes_out
    pair.close()


class _Elsewhere(LentBlocks):
    """Shared memory of a peer whose processes are not visible from this machine."""

    def __init__(self) -> None:
        super().__init__()
        self.place = "/proc/0/fd/0 00"


@pytest.mark.extended(except_for=["LentBlocks"])
@pytest.mark.parametrize("kind", [LentBlocks, _Elsewhere])
def test_large_columnar_batches_arrive_intact_through_shared_memory_or_a_socket(
    kind: type[LentBlocks],
) -> None:
    """The receiver retains and releases batches at random. Batches outnumber the blocks."""
    rng = random.Random(3)
    lent = kind()
    pair = Pair(buffer_bytes=1 << 20, blocks=lambda: lent)
    sink, channel = pair.channel(1)
    retained: list[tuple[int, RecordBatch]] = []
    for number in range(8 * BLOCKS):
        size = rng.choice([10, 9_000, 60_000])
        values = pa.array(range(number, number + size), pa.int64())
        columns = pa.record_batch([values], ["a"])
        batch = RecordBatch.from_columns(columns, TYPE, array("q", range(size)))
        sink.send(Outgoing(batch, shared=False))
        (received,) = take(pair, channel, 1)
        retained.append((number, received))
        if rng.random() < 0.7:
            del retained[rng.randrange(len(retained))]
        for first, received_batch in retained:
            assert received_batch.columns().column(0)[0].as_py() == first
            assert received_batch.columns().column(0)[-1].as_py() == first + len(received_batch) - 1
        assert received.columns().equals(columns) and received.timestamps == batch.timestamps
        del received
    assert channel.bytes_in == sink.bytes_out
    through_memory = pair.consumer._borrowed is not None
    assert through_memory == (kind is LentBlocks)
    pair.close()
    lent.close()


def test_channels_on_same_connection_have_independent_credit(pair: Pair) -> None:
    (full, _), (free, channel) = pair.channel(1), pair.channel(2)
    refused = False
    for _ in range(20):
        refused = not full.send(Outgoing(RecordBatch.from_rows([bytes(10_000)]), shared=False))
    assert refused and full.credit.queued_bytes > 0
    free.send(Outgoing(Watermark(1), shared=False))
    while (element := channel.take() if channel._queue else None) is None:
        assert pair.arrived.acquire(timeout=DEADLINE_S)
    assert element == Watermark(1)


def test_returned_credit_unblocks_producer(pair: Pair) -> None:
    sink, channel = pair.channel(1)
    unblocked = threading.Event()
    sink.on_unblocked = unblocked.set
    assert not sink.send(Outgoing(RecordBatch.from_rows([bytes(10_000)]), shared=False))
    assert not unblocked.is_set()
    take(pair, channel, 1)
    assert unblocked.wait(DEADLINE_S)
    assert sink.batch_rows == QUICK.batch_rows
    while sink.send(Outgoing(RecordBatch.from_rows([bytes(10_000)]), shared=False)):
        pass
    assert sink.bytes_out > CREDIT


def test_releasing_channel_notifies_producer(pair: Pair) -> None:
    sink, channel = pair.channel(1)
    released = threading.Event()
    sink.on_released = released.set
    pair.io.call_soon(partial(pair.consumer.release, channel))
    assert released.wait(DEADLINE_S)
    sink.send(Outgoing(Watermark(1), shared=False))  # already in flight, so the consumer drops it
    other, second = pair.channel(2)
    other.send(Outgoing(Watermark(2), shared=False))
    assert take(pair, second, 1) == [Watermark(2)]


def test_producer_failure_is_reported_to_consumer(pair: Pair) -> None:
    sink, _ = pair.channel(1)
    sink.fail(FlowyarnError("no", detail="because", hint="try"))
    await_condition(lambda: pair.lost)
    (error,) = pair.lost
    assert isinstance(error, FlowyarnError) and error.detail == "because"


def test_connection_loss_is_reported_to_both_ends(pair: Pair) -> None:
    sink, _ = pair.channel(1)
    released = threading.Event()
    sink.on_released, sink.on_lost = released.set, pair.lost.append
    pair.on_io(partial(pair.consumer.lost, "it was cut"))
    await_condition(lambda: len(pair.lost) == 2)
    assert "was lost: it was cut" in str(pair.lost[0])
    assert "the other end is slot consumer of TaskManager tm" in str(pair.lost[1])
    assert sorted(pair.ends) == [
        "slot consumer of TaskManager tm",
        "slot producer of TaskManager tm",
    ]
    assert not released.is_set()
    assert not sink.send(Outgoing(Watermark(1), shared=False))


def test_producer_exceeding_credit_is_disconnected(pair: Pair) -> None:
    sink, _ = pair.channel(1)
    for _ in range(3):
        sink.credit.grant(CREDIT)  # credit that the consumer never granted
        sink.send(Outgoing(RecordBatch.from_rows([bytes(CREDIT)]), shared=False))
    await_condition(lambda: pair.lost)
    assert "more than it had credit for" in str(pair.lost[0])


@pytest.mark.parametrize(
    "head",
    [
        codec.HEADER.pack(codec.VERSION + 1, codec.WATERMARK, 0, 1, 8, 0),
        codec.HEADER.pack(codec.VERSION, codec.ROWS, 0, 1, 0xFFFFFFFF, 0),
        codec.HEADER.pack(codec.VERSION, 77, 0, 1, 0, 0),
    ],
    ids=["version", "length", "kind"],
)
def test_invalid_frame_header_closes_connection(pair: Pair, head: bytes) -> None:
    pair.channel(1)
    pair.on_io(lambda: None if pair.sockets[0].send(head) else None)
    await_condition(lambda: pair.lost)
    assert "lost" in str(pair.lost[0])
