from __future__ import annotations

import random
import weakref
from collections.abc import Callable
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.common import Types
from flowyarn.datastream.transformations import BucketKey, PartitionerKind, PartitionerSpec
from flowyarn.errors import FlowyarnError
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import ManualClock
from flowyarn_engine.network.batch_buffer import ROWS_FULL
from flowyarn_engine.network.buffer_debloater import ROWS_MAX
from flowyarn_engine.network.channels import Outgoing, ignore
from flowyarn_engine.network.elements import (
    Barrier,
    Element,
    EndOfInput,
    PackedBatch,
    PackedRows,
    Watermark,
)
from flowyarn_engine.network.packed_batch import unpack
from flowyarn_engine.network.packed_rows import unpack_rows
from flowyarn_engine.network.partitioner import create_partitioner
from flowyarn_engine.network.result_partition import (
    BACKPRESSURE_EXPIRY_MS,
    FIRST_ROWS,
    NO_TIMEOUT,
    ROWS_TOGETHER,
    ChannelResultPartition,
)


class FakeSink:
    """A sink that records sent elements. If `narrow` is set, it blocks after every element."""

    def __init__(self, *, narrow: bool = False) -> None:
        self.on_unblocked: Callable[[], None] = ignore
        self.on_released: Callable[[], None] = ignore
        self.sent: list[Element] = []
        #: The number of elements in `sent` that have been flushed.
        self.written = 0
        self.closed: bool | None = None
        self.narrow = narrow
        self.bytes_out = 0
        self.batch_rows: float = ROWS_MAX

    def send(self, outgoing: Outgoing) -> bool:
        self.bytes_out += 100
        element = outgoing.element
        if isinstance(element, PackedRows):
            element = unpack_rows(element)
        self.sent.append(unpack([element]) if isinstance(element, PackedBatch) else element)
        if not outgoing.more:
            self.flush()
        return not self.narrow

    def flush(self) -> None:
        self.written = len(self.sent)

    def fail(self, error: FlowyarnError) -> None:
        raise AssertionError(error)

    def close(self, *, discard: bool) -> None:
        self.closed = discard

    def records(self) -> list[Any]:
        return [
            element.rows() if isinstance(element, RecordBatch) else element for element in self.sent
        ]


class Fixture:
    def __init__(
        self,
        channels: int = 1,
        kind: str = "REBALANCE",
        *,
        timeout_ms: int = 100,
        period_ms: int = 0,
        **more: Any,
    ) -> None:
        self.clock = ManualClock(1_000_000)
        spec = PartitionerSpec(PartitionerKind[kind], **more)
        self.partition = ChannelResultPartition(
            create_partitioner(spec, channels),
            channels,
            buffer_timeout_ms=timeout_ms,
            period_ms=period_ms,
            clock=self.clock,
        )
        self.sinks = [FakeSink() for _ in range(channels)]

    def attach(self) -> Fixture:
        for channel, sink in zip(self.partition.channels, self.sinks, strict=True):
            channel.attach(sink)
            channel._has_sent_records = True
            sink.on_unblocked()  # the consumer has kept up with earlier records
        return self


def rows(*values: Any) -> RecordBatch:
    return RecordBatch.from_rows(list(values))


def flattened(elements: list[Element]) -> list[Any]:
    """Return the records and control elements in order, including the watermarks in batches."""
    items: list[Any] = []
    for element in elements:
        parts = element.split_at_watermarks() if isinstance(element, RecordBatch) else [element]
        for part in parts:
            if isinstance(part, RecordBatch):
                items += part.rows()
            else:
                items.append(Watermark(part) if isinstance(part, int) else part)
    return items


def test_full_batch_is_sent_immediately() -> None:
    fixture = Fixture().attach()
    fixture.partition.emit(rows(*range(ROWS_TOGETHER)))
    assert [len(batch) for batch in fixture.sinks[0].records()] == [ROWS_TOGETHER]
    assert fixture.partition.next_flush_ms() is None
    assert fixture.partition.records_out == ROWS_TOGETHER


def test_several_full_row_batches_are_combined_into_one_write() -> None:
    fixture = Fixture().attach()
    partition, (sink,) = fixture.partition, fixture.sinks
    for _ in range(ROWS_TOGETHER // ROWS_FULL - 1):
        partition.emit(rows(*range(ROWS_FULL)))
        fixture.clock.advance(10)
    assert len(sink.sent) == ROWS_TOGETHER // ROWS_FULL - 1 and sink.written == 0
    assert partition.next_flush_ms() == 1_000_100, "the first record sets the flush deadline"
    partition.emit(rows(*range(ROWS_FULL)))
    assert sink.written == len(sink.sent) == ROWS_TOGETHER // ROWS_FULL
    assert partition.next_flush_ms() is None


def test_pending_full_batches_are_written_on_flush_and_before_a_watermark() -> None:
    fixture = Fixture().attach()
    partition, (sink,) = fixture.partition, fixture.sinks
    partition.emit(rows(*range(ROWS_FULL)))
    partition.flush()
    assert sink.written == len(sink.sent) == 1 and partition.next_flush_ms() is None
    partition.emit(rows(*range(ROWS_FULL)))
    partition.emit(rows("rest"))
    partition.broadcast(Watermark(5))
    assert sink.written == len(sink.sent) == 4
    assert sink.records()[2:] == [["rest"], Watermark(5)]


def test_buffer_timeout_starts_at_first_record() -> None:
    fixture = Fixture().attach()
    partition, clock = fixture.partition, fixture.clock
    partition.emit(rows(1))
    clock.advance(60)
    partition.emit(rows(2))
    assert partition.next_flush_ms() == 1_000_100
    clock.advance(40)
    partition.flush()
    assert fixture.sinks[0].records() == [[1, 2]] and partition.next_flush_ms() is None


def test_zero_buffer_timeout_sends_immediately() -> None:
    fixture = Fixture(timeout_ms=0).attach()
    fixture.partition.emit(rows(1))
    fixture.partition.emit(rows(2))
    assert fixture.sinks[0].records() == [[1], [2]]


def test_only_full_batches_and_control_events_are_sent_if_the_buffer_timeout_is_disabled() -> None:
    fixture = Fixture(timeout_ms=NO_TIMEOUT).attach()
    fixture.partition.emit(rows(1))
    fixture.partition.flush()
    assert fixture.sinks[0].records() == [] and fixture.partition.next_flush_ms() is None
    fixture.partition.broadcast(Watermark(5))
    assert fixture.sinks[0].records() == [[1], Watermark(5)]


def test_checkpoint_barrier_is_sent_after_the_buffered_records_on_every_channel() -> None:
    fixture = Fixture(3).attach()
    fixture.partition.emit(rows(1, 2))
    fixture.partition.broadcast(Barrier(1, 2))
    assert [sink.records() for sink in fixture.sinks] == [
        [[1], Barrier(1, 2)],
        [[2], Barrier(1, 2)],
        [Barrier(1, 2)],
    ]


def test_watermarks_reach_channels_without_records() -> None:
    fixture = Fixture(3).attach()
    marked = RecordBatch([1, 2], None, watermarks=((1, 100), (2, 200)))
    fixture.partition.emit(marked)
    fixture.partition.flush()
    assert [flattened(sink.sent) for sink in fixture.sinks] == [
        [1, Watermark(200)],
        [Watermark(100), 2, Watermark(200)],
        [Watermark(200)],
    ]


def test_empty_batches_are_dropped() -> None:
    fixture = Fixture().attach()
    fixture.partition.emit(rows())
    assert fixture.partition.next_flush_ms() is None


def test_broadcast_records_are_buffered_once_and_sent_to_all_channels() -> None:
    fixture = Fixture(2, "BROADCAST").attach()
    fixture.partition.emit(rows(1))
    fixture.partition.emit(rows(2))
    fixture.partition.flush()
    first, second = fixture.sinks
    assert first.records() == second.records() == [[1, 2]]
    assert first.sent[0] is second.sent[0] and fixture.partition.records_out == 4


def test_output_is_queued_until_consumer_attaches() -> None:
    fixture = Fixture(2)
    woken: list[int] = []
    fixture.partition.on_available(lambda: woken.append(1))
    assert fixture.partition.available()
    fixture.partition.emit(rows(1, 2))
    fixture.partition.broadcast(Watermark(3))
    assert not fixture.partition.available()
    fixture.partition.channels[0].attach(fixture.sinks[0])
    assert fixture.sinks[0].records() == [[1], Watermark(3)]
    assert not fixture.partition.available()
    fixture.partition.channels[1].attach(fixture.sinks[1])
    assert fixture.partition.available() and len(woken) >= 2


def test_consumer_attaching_after_the_partition_has_finished_receives_all_its_output() -> None:
    fixture = Fixture()
    fixture.partition.emit(rows(1))
    fixture.partition.broadcast(EndOfInput())
    fixture.partition.close(discard=False)
    fixture.attach()
    assert fixture.sinks[0].records() == [[1], EndOfInput()]
    assert fixture.sinks[0].closed is False


def test_close_flushes_buffered_records_unless_discarding() -> None:
    for discard, expected in ((False, [[1]]), (True, [])):
        fixture = Fixture().attach()
        fixture.partition.emit(rows(1))
        fixture.partition.close(discard=discard)
        assert fixture.sinks[0].records() == expected and fixture.sinks[0].closed is discard


def test_full_channel_makes_partition_unavailable() -> None:
    fixture = Fixture(2)
    fixture.sinks[1].narrow = True
    woken: list[int] = []
    fixture.attach()
    fixture.partition.on_available(lambda: woken.append(1))
    fixture.partition.emit(rows(1, 2))
    fixture.partition.broadcast(Watermark(1))
    assert not fixture.partition.available() and not woken
    fixture.sinks[1].on_unblocked()
    assert fixture.partition.available() and woken


def test_slow_consumer_gets_small_batches_until_it_catches_up() -> None:
    fixture = Fixture(2).attach()
    partition, slow = fixture.partition, fixture.sinks[1]
    assert partition.batch_rows() == ROWS_MAX
    slow.batch_rows = 3
    partition.emit(rows(4, 5))
    partition.flush()
    slow.on_unblocked()
    assert partition.batch_rows() == 2 * 3, "three rows per channel"
    fixture.clock.advance(10 * BACKPRESSURE_EXPIRY_MS)
    assert partition.batch_rows() == 2 * 3, "the limit stays while nothing is emitted"
    partition.emit(rows(*range(4)))
    assert slow.records() == [[5]]
    partition.emit(rows(*range(2)))
    assert slow.records() == [[5], [1, 3, 1]]
    fixture.clock.advance(BACKPRESSURE_EXPIRY_MS)
    assert partition.batch_rows() == ROWS_MAX


def test_consumer_that_receives_only_watermarks_does_not_limit_the_batch_size() -> None:
    fixture = Fixture(2).attach()
    partition, unused = fixture.partition, fixture.sinks[0]
    unused.batch_rows, unused.narrow = 1, True
    partition.broadcast(Watermark(1))
    unused.on_unblocked()
    assert partition.batch_rows() == ROWS_MAX


def test_first_batch_is_small_to_measure_consumer_throughput() -> None:
    fixture = Fixture()
    assert fixture.partition.batch_rows() == FIRST_ROWS
    fixture.partition.emit(rows(*range(FIRST_ROWS)))
    assert not fixture.partition.available()


def test_first_batches_grow_once_all_consumers_have_measured_their_throughput() -> None:
    """A consumer with several inputs may never backpressure a producer of small batches."""
    fixture = Fixture(2)
    for channel, sink in zip(fixture.partition.channels, fixture.sinks, strict=True):
        sink.batch_rows = 1
        channel.attach(sink)
    fixture.sinks[0].batch_rows = 500
    assert fixture.partition.batch_rows() == 2 * FIRST_ROWS
    fixture.sinks[1].batch_rows = 300
    assert fixture.partition.batch_rows() == 2 * 300


def test_elements_sent_to_a_released_channel_are_dropped_without_backpressure() -> None:
    fixture = Fixture()
    fixture.sinks[0].narrow = True
    fixture.attach()
    fixture.partition.broadcast(Watermark(1))
    assert not fixture.partition.available()
    fixture.sinks[0].on_released()
    assert fixture.partition.available()
    fixture.partition.broadcast(Watermark(2))
    assert fixture.sinks[0].records() == [Watermark(1)]


def test_bytes_are_counted_over_all_channels() -> None:
    fixture = Fixture(2)
    fixture.partition.broadcast(Watermark(1))
    assert fixture.partition.bytes_out == 0
    fixture.attach().partition.broadcast(Watermark(2))
    assert fixture.partition.bytes_out == 400
    fixture.partition.close(discard=True)
    assert fixture.partition.bytes_out == 400


def test_wide_partition_writes_a_burst_and_its_watermarks_once_per_channel() -> None:
    fixture = Fixture(32).attach()
    assert fixture.partition.batch_rows() == ROWS_MAX
    for number in range(40):
        fixture.partition.emit(rows(number, number))
        fixture.partition.broadcast(Watermark(number))
    fixture.partition.pass_on()
    assert [(len(sink.sent), sink.written) for sink in fixture.sinks] == [(1, 1)] * 32
    assert {flattened(sink.sent)[-1] for sink in fixture.sinks} == {Watermark(39)}


class Payment:
    def __init__(self, number: int) -> None:
        self.number, self.text = number, f"{number:500}"


@pytest.mark.parametrize("channels", [128, 512, 2048])
def test_wide_partition_buffers_most_rows_as_bytes(channels: int) -> None:
    fixture, alive = Fixture(channels).attach(), weakref.WeakSet[Payment]()
    assert fixture.partition.batch_rows() == ROWS_MAX
    for start in range(0, 60_000, 1_000):
        batch = rows(*map(Payment, range(start, start + 1_000)))
        alive.update(batch.rows())
        fixture.partition.emit(batch)
        assert len(alive) <= 16_000
    assert not any(sink.sent for sink in fixture.sinks)
    fixture.partition.flush()
    for channel, sink in enumerate(fixture.sinks):
        [payments] = sink.records()
        assert [payment.number for payment in payments] == [*range(channel, 60_000, channels)]


def test_object_that_all_rows_contain_is_sent_once_per_frame() -> None:
    fixture, rules = Fixture(128).attach(), {"limits": [[number] for number in range(1_000)]}
    assert fixture.partition.batch_rows() == ROWS_MAX
    for _ in range(60):
        fixture.partition.emit(rows(*[(number, rules) for number in range(1_000)]))
    fixture.partition.flush()
    for sink in fixture.sinks:
        [records] = sink.records()
        assert len({id(record[1]) for record in records}) == 1


def test_idle_task_flushes_once_per_period() -> None:
    fixture = Fixture(128, "GLOBAL", period_ms=200).attach()
    partition, sink = fixture.partition, fixture.sinks[0]
    for tick in range(6):
        partition.emit(rows(tick))
        partition.pass_on()
        fixture.clock.advance(100)
    assert sink.records() == [[0], [1, 2], [3, 4]]
    assert not partition.awaits_idle, "only new output may use up the next period's flush"
    assert partition.next_flush_ms() == fixture.clock.monotonic_ms() + 100


def test_expired_timeout_uses_up_the_flush_of_its_period() -> None:
    fixture = Fixture(128, "GLOBAL", period_ms=200).attach()
    fixture.partition.emit(rows(1))
    fixture.clock.advance(199)
    fixture.partition.flush()
    fixture.clock.advance(2)
    fixture.partition.emit(rows(2))
    fixture.partition.pass_on()
    assert fixture.sinks[0].records() == [[1]]


def test_wide_partition_limits_its_buffers_also_without_backpressure() -> None:
    fixture = Fixture(128, period_ms=200)
    for sink in fixture.sinks:
        sink.batch_rows = 10
    partition = fixture.attach().partition
    for _ in range(5):
        partition.emit(rows(*range(min(partition.batch_rows(), 5_000))))
        fixture.clock.advance(BACKPRESSURE_EXPIRY_MS)
    assert {len(batch) for sink in fixture.sinks for batch in sink.records()} == {10}


@pytest.mark.parametrize("channels", [32, 512])
def test_hot_key_does_not_multiply_the_batches_of_its_consumer(channels: int) -> None:
    rng, fixture = random.Random(0), Fixture(channels, "HASH", key=BucketKey((0,)))
    for sink in fixture.sinks:
        sink.batch_rows = 20
    partition = fixture.attach().partition

    def emit(hot_share: float) -> None:
        draws = range(partition.batch_rows())
        keys = [rng.randrange(channels) * (rng.random() >= hot_share) for _ in draws]
        partition.emit(rows(*zip(keys)))

    for _ in range(6):
        emit(hot_share=0.9)
    assert max(map(len, fixture.sinks[0].records()[1:])) <= 60
    for _ in range(10):
        emit(hot_share=0)
    assert partition.batch_rows() == 20 * channels


def test_slow_consumers_limit_the_records_of_all_channels_together() -> None:
    fixture = Fixture(512)
    for sink in fixture.sinks:
        sink.batch_rows = 0.001
    assert fixture.attach().partition.batch_rows() == 16


@pytest.mark.parametrize("channels", [1, 3, 8, 130])
@pytest.mark.parametrize("kind", ["REBALANCE", "BROADCAST", "HASH"])
def test_buffering_preserves_the_position_of_each_record(channels: int, kind: str) -> None:
    """Each record must follow the same watermark and barrier as without any buffering."""

    def positions(items: list[Any]) -> list[tuple[Any, Any, Any]]:
        latest: dict[type, Any] = {Watermark: None, Barrier: None}
        result = []
        for item in items:
            latest[type(item)] = item
            if type(item) is not Watermark:
                result.append((item, latest[Watermark], latest[Barrier]))
        return result

    rng = random.Random(channels)
    key = BucketKey((0,)) if kind == "HASH" else None
    fixture = Fixture(channels, kind, period_ms=200 * (channels > 64), key=key).attach()
    partition, emitted, count = fixture.partition, list[Any](), 0
    for step in range(80):
        if (choice := rng.random()) < 0.5:
            numbers = range(count, count := count + rng.choice((1, 2, 9, 70)))
            emitted += numbers
            columns = RecordBatch.from_columns(pa.record_batch({"f0": numbers}), Types.LONG())
            partition.emit(columns if key else rows(*numbers))
        elif choice < 0.85:
            emitted.append(Watermark(step) if choice < 0.8 else Barrier(step, 0))
            partition.broadcast(emitted[-1])
        else:
            partition.pass_on()
        fixture.clock.advance(rng.randrange(30))
    if partition.next_flush_ms() is not None:
        partition.flush()
    for index, sink in enumerate(fixture.sinks):
        is_broadcast = kind == "BROADCAST"
        expected = [
            n for n in emitted if type(n) is not int or is_broadcast or n % channels == index
        ]
        actual = flattened(sink.sent[: sink.written])
        assert positions([*actual, "end"]) == positions([*expected, "end"])


def test_consumers_without_recent_records_do_not_limit_the_batches_of_a_hot_key() -> None:
    fixture = Fixture(8, "HASH", key=BucketKey((0,)))
    for sink in fixture.sinks:
        sink.batch_rows = 0.1  # measured on a slow first call
    fixture.sinks[0].batch_rows = 1_000
    partition = fixture.attach().partition
    partition.emit(rows(*[(bucket,) for bucket in range(8)]))
    for _ in range(3):
        partition.emit(rows(*[(0,)] * partition.batch_rows()))
        fixture.clock.advance(BACKPRESSURE_EXPIRY_MS)
    assert partition.batch_rows() >= 1_000
