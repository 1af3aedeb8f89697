"""A task with many input channels merges their batches and waits for the end of a burst."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any, cast

import pytest
from msgspec.structs import replace

from flowyarn.common import Types
from flowyarn.datastream.functions import CoProcessFunction
from flowyarn.datastream.operator_specs import CoProcessSpec
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import ManualClock
from flowyarn_engine.network.elements import Barrier, Batch, Watermark
from flowyarn_engine.network.packed_batch import pack
from flowyarn_engine.taskmanager.task.batch_size import BatchSize
from flowyarn_engine.taskmanager.task.burst import BurstDetector
from flowyarn_engine.taskmanager.task.task import Outcome, Task
from tests.unit.engine.taskmanager.tasks import FOR_EVER, Gate, flat, make_task, rows

WIDTH = 8
FORMS = ("rows", "columns", "packed")
PAIR = Types.TUPLE([Types.LONG(), Types.LONG()])


def in_form(form: str, records: list[tuple[int, int]]) -> Batch:
    if form == "rows":
        return rows(*records)
    batch = RecordBatch.from_columns(columns_from_rows(records, PAIR), PAIR)
    return batch if form == "columns" else pack(batch, [0, len(batch)], [()])[0]


class Observe(CoProcessFunction):
    """Emits each record with its input and the watermark that precedes it."""

    def process_element1(self, value: Any, ctx: Any) -> Iterator[Any]:
        yield *value, 0, ctx.timer_service().current_watermark()

    def process_element2(self, value: Any, ctx: Any) -> Iterator[Any]:
        yield *value, 1, ctx.timer_service().current_watermark()


@pytest.mark.parametrize("seed", range(20))
def test_merging_keeps_each_channel_in_order_and_makes_no_record_late(seed: int) -> None:
    rng, gate = random.Random(seed), Gate(*[0] * WIDTH, *[1] * WIDTH)
    size = BatchSize(rng.choice((3, 20, 1024)), FOR_EVER)
    task, partition = make_task(CoProcessSpec(function=Observe()), gate, size)
    times_ms, sent = [0] * 2 * WIDTH, list[tuple[int, int]]()
    for _ in range(400):
        channel, count = rng.randrange(2 * WIDTH), rng.choice((0, 1, 1, 2, 30))
        records = [(channel, times_ms[channel] + 1 + offset) for offset in range(count)]
        sent += records
        times_ms[channel] += 30
        watermarks = ((count, times_ms[channel]),) * rng.randrange(2)
        element = in_form(rng.choice(FORMS), records).with_watermarks(watermarks) if count else None
        gate.elements.append((channel, element or Watermark(times_ms[channel])))
        if rng.random() < 0.05:
            task.run_slice(rng.choice((0, FOR_EVER)))
    gate.elements += [(channel, Watermark(10**6)) for channel in range(2 * WIDTH)]
    assert task.run_slice(FOR_EVER) is Outcome.IDLE
    *items, last = flat(partition.out)
    observed = [item for item in items if not isinstance(item, Watermark)]
    assert sorted([item[:2] for item in observed], key=lambda item: item[0]) == sorted(sent)
    for channel, time_ms, input_index, watermark_ms in observed:
        assert input_index == channel // WIDTH and watermark_ms < time_ms
    assert last == Watermark(10**6)


def test_interleaved_inputs_are_merged_separately() -> None:
    gate = Gate(*[0] * WIDTH, *[1] * WIDTH)
    task, partition = make_task(CoProcessSpec(function=Observe()), gate)
    for _ in range(5):  # the first rounds let the batch size grow
        partition.out.clear()
        gate.elements += [(n % 2 * WIDTH + n // 2, rows((n,))) for n in range(2 * WIDTH)]
        task.run_slice(FOR_EVER)
    assert [len(batch) for batch in partition.out] == [WIDTH, WIDTH]


class MarkBarriers:
    """A barrier handler that adds the channel of each barrier to the task's output."""

    def __init__(self, output: list[Any]) -> None:
        self.on_barrier = lambda channel, barrier: output.append(channel)


def test_neither_barriers_nor_alternating_forms_end_a_merge() -> None:
    gate = Gate(*[0] * WIDTH, *[1] * WIDTH)
    task, partition = make_task(CoProcessSpec(function=Observe()), gate, BatchSize(1024, FOR_EVER))
    task.barriers = cast(Any, MarkBarriers(partition.out))
    task.chain.piece_rows = 1024
    for _ in range(5):  # the first rounds let the batch size grow
        partition.out.clear()
        for channel in range(WIDTH):
            before, after = in_form(FORMS[channel % 3], [(channel, 0)]), rows((channel, 1))
            gate.elements += [(channel, before), (channel, Barrier(1, 0)), (channel, after)]
        task.run_slice(FOR_EVER)
    phases = [item if type(item) is int else [row[1] for row in item] for item in partition.out]
    assert phases == [[0] * 3, [0] * 3, [0] * 2, *range(WIDTH), [1] * WIDTH]


def ends_of_burst(detector: BurstDetector, arrivals_ms: list[int]) -> int:
    """Return how often a burst seems to end."""
    ends = 0
    for time_ms, next_ms in zip(arrivals_ms, [*arrivals_ms[1:], 10**9], strict=True):
        detector.on_input(time_ms, time_ms)
        ends += detector.end_ms < next_ms
    return ends


def test_burst_detector_adapts_to_the_gaps_between_producers() -> None:
    detector, offsets_ms = BurstDetector(32, 100), [0, 1, 6, 14, 30]
    bursts = [[100 * tick + offset for offset in offsets_ms[:4]] for tick in range(5)]
    assert [ends_of_burst(detector, burst) for burst in bursts] == [4, 1, 1, 1, 1]
    for tick in range(5, 50):
        detector.on_input(100 * tick, 100 * tick)
    assert detector.end_ms - 4_900 < 1


def test_long_buffer_timeout_does_not_delay_input_and_credit() -> None:
    task, _ = make_task(CoProcessSpec(function=Observe()), Gate(*[0] * 128, 1))
    info = replace(task.info, buffer_timeout_ms=60_000)
    assert Task(info, task.chain, task.gate, [], task.guard, ManualClock()).poll_interval_ms <= 25
