"""Tests for a single task with real operators on fake input and output channels."""

from __future__ import annotations

import time
from array import array
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from flowyarn.common import Types
from flowyarn.datastream import OutputTag, ProcessFunction
from flowyarn.datastream.functions import SourceFunction
from flowyarn.datastream.operator_specs import (
    CoMapSpec,
    FlatMapSpec,
    KeyedProcessSpec,
    LegacySourceSpec,
    MapBatchesSpec,
    MapSpec,
    ProcessSpec,
)
from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn_engine.network.elements import Barrier, EndOfInput, StreamStatus, Watermark
from flowyarn_engine.taskmanager.task.batch_size import BatchSize, Stopwatch
from flowyarn_engine.taskmanager.task.single_record_budget import (
    CREDIT_S_MAX,
    FIRST_S,
    SingleRecordBudget,
)
from flowyarn_engine.taskmanager.task.task import Outcome, Task
from tests.unit.engine.taskmanager.tasks import FOR_EVER, Gate, Partition, flat, make_task, rows


def test_input_batch_is_split_into_sub_batches_of_increasing_size() -> None:
    gate = Gate(0)
    task, partition = make_task(MapSpec(function=lambda n: n + 1), gate)
    gate.elements.append((0, rows(*range(100))))
    assert task.run_slice(FOR_EVER) is Outcome.IDLE
    assert flat(partition.out) == list(range(1, 101))
    assert [len(piece) for piece in partition.out] == [1, 8, 64, 27]


def warm_size(rows_max: int) -> BatchSize:
    size = BatchSize(rows_max, FOR_EVER)
    for _ in range(4):
        size.measured(1, 0.0)
    return size


def test_queued_batches_are_merged_up_to_the_size_of_a_call() -> None:
    gate = Gate(0, 0, 0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate, warm_size(7))
    gate.elements.extend([(n % 3, rows(2 * n, 2 * n + 1)) for n in range(5)])
    task.run_slice(-1)
    assert len(gate.elements) == 2, "polling more would put more records ahead of a barrier"
    task.run_slice(FOR_EVER)
    assert partition.out == [[0, 1, 2, 3, 4, 5], [6, 7, 8, 9]]


def test_merged_batches_do_not_cross_watermarks_or_barriers() -> None:
    gate, barrier = Gate(0, 0), Barrier(1, 0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate, warm_size(100))
    handler: Any = SimpleNamespace(on_barrier=lambda _, element: partition.out.append(element))
    task.barriers = handler
    gate.elements.extend([(0, rows(1)), (0, Watermark(9)), (1, rows(2)), (1, Watermark(5))])
    gate.elements.extend([(0, rows(3)), (1, rows(4, 5).with_watermarks(((1, 7),)))])
    gate.elements.extend([(0, barrier), (1, rows(6))])
    task.run_slice(FOR_EVER)
    assert partition.out == [[1, 2], Watermark(5), [3, 4], Watermark(7), [5], barrier, [6]]


@pytest.mark.parametrize(
    ("fixed_s", "per_record_s", "calls"),
    [(0.0015, 1e-5, range(400)), (0.008, 1e-5, range(400)), (0.0, 0.002, range(1980, 2000))],
)
def test_single_record_mode_lasts_only_if_the_records_are_slow(
    monkeypatch: pytest.MonkeyPatch, fixed_s: float, per_record_s: float, calls: range
) -> None:
    gate, budget = Gate(0), SingleRecordBudget(FIRST_S, CREDIT_S_MAX)
    task, partition = make_task(MapSpec(function=lambda n: n), gate, BatchSize(), caution=budget)

    def elapsed_s(_: Stopwatch) -> float:
        seconds = fixed_s + per_record_s * len(partition.out[-1])
        task.guard.inside_s += seconds
        return seconds

    monkeypatch.setattr(Stopwatch, "elapsed_s", elapsed_s)
    gate.elements.append((0, rows(*range(2000))))
    while task.run_slice(FOR_EVER) is Outcome.MORE:
        pass
    assert flat(partition.out) == list(range(2000))
    assert len(partition.out) in calls


def test_time_outside_user_code_does_not_start_single_record_mode(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    gate, budget = Gate(0), SingleRecordBudget(0.0, CREDIT_S_MAX)
    task, partition = make_task(MapSpec(function=lambda n: n), gate, caution=budget)
    monkeypatch.setattr(Stopwatch, "elapsed_s", lambda _: 0.5)
    monkeypatch.setattr(time, "perf_counter", lambda: 0.0)  # the function takes no time
    gate.elements.append((0, rows(1)))
    task.run_slice(FOR_EVER)
    assert flat(partition.out) == [1] and not task.single_record_mode


def test_task_stops_processing_when_its_time_slice_expires() -> None:
    gate = Gate(0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate, BatchSize(rows_max=1))
    gate.elements.append((0, rows(*range(10))))
    assert task.run_slice(-1) is Outcome.MORE
    assert flat(partition.out) == [0]
    assert task.run_slice(-1) is Outcome.MORE
    assert flat(partition.out) == [0, 1]


def test_backpressure_pauses_the_task_in_the_middle_of_an_input_batch() -> None:
    gate = Gate(0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate)

    def emit(batch: RecordBatch) -> None:
        partition.out.append(list(batch.rows()))
        partition.full = True

    partition.emit = emit  # type: ignore[method-assign]
    gate.elements.append((0, rows(*range(100))))
    assert task.run_slice(FOR_EVER) is Outcome.BLOCKED
    assert flat(partition.out) == [0]
    partition.full = False
    assert task.run_slice(FOR_EVER) is Outcome.BLOCKED
    assert flat(partition.out) == list(range(9))
    assert task.times.back_pressured > 0


def test_watermarks_are_combined_over_channels() -> None:
    gate = Gate(0, 0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate)
    gate.elements += [(0, Watermark(10)), (0, rows(1)), (1, Watermark(5)), (1, Watermark(20))]
    task.run_slice(FOR_EVER)
    assert flat(partition.out) == [1, Watermark(5), Watermark(10)]
    assert task.watermark == 10
    assert task.chain.output_watermark() == (10, False)


def test_idle_channels_are_excluded_from_watermark() -> None:
    gate = Gate(0, 0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate)
    gate.elements += [(0, Watermark(10)), (1, StreamStatus(True)), (0, StreamStatus(True))]
    task.run_slice(FOR_EVER)
    assert partition.out == [Watermark(10), StreamStatus(True)]
    assert task.chain.output_watermark() == (10, True)


def test_watermarks_inside_a_record_batch_are_combined_with_those_of_other_channels() -> None:
    gate = Gate(0, 0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate, BatchSize(rows_max=2))
    batch = rows("a", "b", "c", "d").with_timestamps(None, ((1, 10), (2, 20), (4, 30)))
    gate.elements += [(1, Watermark(15)), (0, batch)]
    task.run_slice(FOR_EVER)
    assert flat(partition.out) == ["a", Watermark(10), "b", Watermark(15), "c", "d"]


def test_watermarks_at_batch_boundaries_are_preserved() -> None:
    gate = Gate(0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate)
    gate.elements.append((0, rows("a", "b").with_timestamps(None, ((0, 1), (2, 3)))))
    task.run_slice(FOR_EVER)
    assert flat(partition.out) == [Watermark(1), "a", "b", Watermark(3)]


def test_task_finishes_when_all_inputs_end() -> None:
    gate = Gate(0, 0)
    task, partition = make_task(MapSpec(function=lambda n: n), gate)
    gate.elements += [(0, Watermark(MAX_WATERMARK)), (0, EndOfInput()), (1, rows(1))]
    assert task.run_slice(FOR_EVER) is Outcome.IDLE
    gate.elements += [(1, Watermark(MAX_WATERMARK)), (1, EndOfInput())]
    assert task.run_slice(FOR_EVER) is Outcome.DONE
    assert flat(partition.out) == [1, Watermark(MAX_WATERMARK), EndOfInput()]
    assert partition.closed is False
    assert gate.closed


def test_two_inputs_are_routed_to_their_functions() -> None:
    class Both:
        def map1(self, value: int) -> str:
            return f"left {value}"

        def map2(self, value: int) -> str:
            return f"right {value}"

    gate = Gate(0, 1)
    task, partition = make_task(CoMapSpec(function=Both()), gate)
    marked = rows(3, 4).with_timestamps(None, ((1, 7),))
    gate.elements += [(0, rows(1)), (1, rows(2)), (1, Watermark(9)), (0, marked)]
    task.run_slice(FOR_EVER)
    assert flat(partition.out) == ["left 1", "right 2", "left 3", Watermark(7), "left 4"]
    assert (task.watermark, task.input_watermarks) == (7, (7, 9))


def test_large_batch_on_one_input_does_not_starve_other_input() -> None:
    """A slow function receives a few rows at a time, so the rest of a batch may take minutes."""
    function = SimpleNamespace(map1=lambda value: value, map2=lambda value: f"rule {value}")
    gate = Gate(0, 1)
    size = BatchSize(rows_max=1)
    task, partition = make_task(CoMapSpec(function=function), gate, size)
    gate.elements += [(0, rows(1, 2, 3)), (0, Watermark(5)), (1, rows("a", "b")), (1, Watermark(7))]
    gate.elements += [(0, EndOfInput()), (1, EndOfInput())]
    assert task.run_slice(FOR_EVER) is Outcome.DONE
    first, *_ = out = flat(partition.out)
    assert first == 1 and out.index("rule a") == 1 and out.index("rule b") < out.index(3)
    assert [element for element in out if isinstance(element, int)] == [1, 2, 3]
    assert out.index(Watermark(5)) > out.index(3), "a watermark must not overtake earlier records"
    assert not gate.blocked


@pytest.mark.parametrize("memory", ["1kb", "128mb"])
def test_processing_of_sorted_input_is_spread_over_several_time_slices(memory: str) -> None:
    class Some(KeyedProcessFunction):
        def process_element(self, value: Any, ctx: Any) -> Any:
            if value % 7 == 0:
                yield value

        def on_timer(self, timestamp: int, ctx: Any) -> None: ...

    gate = Gate(0)
    task, partition = make_task(
        KeyedProcessSpec(function=Some()),
        gate,
        keys=[lambda n: n % 10],
        batch=True,
        options={"execution.sorted-inputs.memory": memory},
    )
    gate.elements += [(0, rows(*range(at, at + 100))) for at in range(0, 5000, 100)]
    assert task.run_slice(FOR_EVER) is Outcome.IDLE
    assert not partition.out, "no output is expected before the input ends"
    gate.elements += [(0, Watermark(MAX_WATERMARK)), (0, EndOfInput())]
    while not partition.out:
        assert task.run_slice(0) is Outcome.MORE
    partition.full = True
    assert task.run_slice(FOR_EVER) is Outcome.BLOCKED
    assert len(partition.out) == 1, "no output is expected while the partition is full"
    partition.full = False
    slices = 0
    while (outcome := task.run_slice(0)) is Outcome.MORE:
        slices += 1
    assert outcome is Outcome.DONE
    assert slices > 5, "expected one chunk per slice"
    expected = [n for last in range(10) for n in range(last, 5000, 10) if n % 7 == 0]
    assert flat(partition.out) == [*expected, Watermark(MAX_WATERMARK), EndOfInput()]


@pytest.mark.parametrize("method", ["flush", "pass_on", "broadcast"])
def test_deferred_key_selector_error_names_the_producing_operator(method: str) -> None:
    task, partition = make_task(MapSpec(function=lambda n: n), Gate(0))
    vars(partition).update({method: lambda *_: 1 // 0, "next_flush_ms": lambda: 0.0})
    with pytest.raises(ZeroDivisionError):
        task.flush_due(FOR_EVER)
        task.pass_on_partitions()
        task.broadcast(Barrier(1, 0))
    assert task.chain.failed_operator == "Map"


def test_user_code_error_propagates_and_names_operator() -> None:
    gate = Gate(0)
    task, partition = make_task(MapSpec(function=lambda n: 1 // n), gate)
    gate.elements.append((0, rows(0)))
    with pytest.raises(ZeroDivisionError):
        task.run_slice(FOR_EVER)
    assert task.chain.failed_operator == "Map"
    assert task.abandon() is None
    assert partition.closed is True
    assert gate.closed


def test_records_after_a_deferred_watermark_are_processed_before_the_task_becomes_idle() -> None:
    """A watermark emits no records, but the records after it must not wait for a wake-up."""
    gate = Gate(0)
    size = BatchSize(target_s=1e6)
    for _ in range(3):
        size.measured(1, 1e-9)
    task, partition = make_task(FlatMapSpec(function=lambda n: [n]), gate, size)
    kind = Types.INT()
    batch = RecordBatch.from_columns(columns_from_rows(list(range(60)), kind), kind)
    marks = ((40, 1_000), (50, 2_000))
    gate.elements.append((0, batch.with_timestamps(array("q", range(60)), marks)))
    task.chain.piece_rows = 30
    assert task.run_slice(FOR_EVER) is Outcome.IDLE
    out = flat(partition.out)
    assert out == [*range(40), Watermark(1_000), *range(40, 50), Watermark(2_000), *range(50, 60)]


def slices(task: Task, partition: Partition) -> list[Any]:
    """Run the task until it is idle, and return the output of each slice."""
    outputs: list[Any] = []
    while task.run_slice(FOR_EVER) is not Outcome.IDLE:
        outputs.append(flat(partition.out))
        partition.out.clear()
    return outputs


def test_unbatched_flat_map_emits_each_result_before_computing_the_next() -> None:
    calls: list[int] = []

    def twice(number: int) -> Iterator[int]:
        for result in (number, -number):
            calls.append(result)
            yield result

    gate = Gate(0)
    gate.elements.append((0, rows(1, 2)))
    spec = FlatMapSpec(function=twice)
    task, partition = make_task(spec, gate, caution=SingleRecordBudget(FOR_EVER, FOR_EVER))
    task.chain.operators["vertex"].function = twice  # replace the unpickled copy to observe calls
    assert task.run_slice(FOR_EVER) is Outcome.MORE
    assert (flat(partition.out), calls) == ([1], [1])
    partition.out.clear()
    assert [output for output in slices(task, partition) if output] == [[-1], [2], [-2]]


def test_emitting_to_an_unconsumed_side_output_does_not_make_the_task_idle() -> None:
    """In single-record mode, a task pauses after each result and must not treat that as idle."""

    class EmitsSideOutput(ProcessFunction):
        def process_element(self, value: int, ctx: Any) -> Iterator[Any]:
            yield from [(OutputTag("unread", Types.INT()), value)] * 3
            yield value

    gate = Gate(0)
    gate.elements.append((0, rows(1, 2)))
    spec = ProcessSpec(function=EmitsSideOutput())
    task, partition = make_task(spec, gate, caution=SingleRecordBudget(FOR_EVER, FOR_EVER))
    assert [output for output in slices(task, partition) if output] == [[1], [2]]


class Burst(SourceFunction):
    """Emits 5000 numbers at once, and then nothing until it is cancelled."""

    running = True

    def run(self, ctx: Any) -> None:
        ctx.collect_all(list(range(5000)))
        while self.running:
            time.sleep(0.001)

    def cancel(self) -> None:
        self.running = False


def test_source_task_is_not_idle_while_chained_operators_have_pending_records() -> None:
    """Columns are converted to rows in chunks. The rest of a burst must not wait for the next
    burst.
    """
    operators = (
        LegacySourceSpec(function=Burst()),
        MapBatchesSpec(function=lambda batch: batch),
        MapSpec(function=lambda n: n),
    )
    task, partition = make_task(operators, None)
    while not partition.out:
        assert task.run_slice(FOR_EVER) is Outcome.IDLE
    assert flat(partition.out) == list(range(5000))
    task.abandon()
