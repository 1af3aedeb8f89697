"""Tests for pacing, with real tasks and channels in a task loop that sleeps on a manual clock."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from math import ceil
from typing import Any

import pytest
from processes import await_condition

from flowyarn.common import Duration, WatermarkStrategy
from flowyarn.datastream.functions import SourceFunction
from flowyarn.datastream.operator_specs import (
    BatchFunctionSpec,
    FunctionFacts,
    LegacySourceSpec,
    MapSpec,
    OperatorBlob,
    OperatorSpec,
    SourceSpec,
    TimestampsAndWatermarksSpec,
)
from flowyarn.datastream.transformations import FieldKey
from flowyarn.io.base import Boundedness, InputStatus, Source, SourceReader, SplitBatch
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import DataTypes
from flowyarn.system import cloudpickle_io
from flowyarn.system.clock import ManualClock
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.windows import Windows
from flowyarn.table.runtime.operators.changelog import ChangelogSpec
from flowyarn.table.runtime.stateful.function import Input, Signature
from flowyarn.table.runtime.stateful.top_n import FirstRows, Ranks
from flowyarn.table.runtime.stateful.window_contents import Aggregates
from flowyarn.table.runtime.stateful.windows import AlignedWindows
from flowyarn_engine.graph import job_graph_pb2 as jg
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.operators.operator import CheckpointRequest
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory
from flowyarn_engine.taskmanager.task.task_loop import TaskLoop

TIMEOUT = "execution.buffer-timeout.interval"
#: Batch sizes otherwise depend on the machine's speed.
FIXED_SIZES = {
    "task.time-slice": "1 h",
    "taskmanager.network.memory.buffer-debloat.enabled": "false",
}
WATERMARKS = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(
    lambda record, _: record[0]
)


class Reader(SourceReader[Any]):
    """A reader that returns the queued batches one by one."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self.wake = wake
        self.batches: deque[SplitBatch] = deque()
        self.may_rest = False
        self.has_ended = False

    def poll_next(self, max_rows: int) -> SplitBatch | InputStatus:
        if self.batches:
            return self.batches.popleft()
        return InputStatus.END_OF_INPUT if self.has_ended else InputStatus.NOTHING_AVAILABLE

    def has_caught_up(self) -> bool:
        return self.may_rest and not self.batches

    def add_splits(self, splits: Sequence[Any]) -> None: ...
    def notify_no_more_splits(self) -> None: ...
    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        return []


class QueueSource(Source):
    def __init__(self, boundedness: Boundedness = Boundedness.CONTINUOUS_UNBOUNDED) -> None:
        self.boundedness = boundedness

    def create_enumerator(self, *_: Any) -> Any:
        raise AssertionError("the tests have no coordinator")

    def create_reader(self, context: Any) -> Reader:
        return Reader(context.wake)


class Silent(SourceFunction):
    """A function whose records the test adds to the handoff."""

    def open(self, runtime_context: Any) -> None:
        self._cancelled = threading.Event()

    def run(self, ctx: Any) -> None:
        self._cancelled.wait()

    def cancel(self) -> None:
        self._cancelled.set()


class Pipeline:
    """One task per operator, followed by a task that records the batches that it receives.

    A record is a tuple that starts with the time at which it was sent.
    """

    def __init__(
        self, specs: Sequence[OperatorSpec], options: dict[str, str], edge_timeout_ms: int | None
    ) -> None:
        self.clock = clock = ManualClock(1_000_000)
        self.batches: list[tuple[int, list[Any]]] = []
        self._is_woken, self._until_ms = False, 0
        job = pb.JobInformation(job_id="job", configuration=FIXED_SIZES | options)
        if edge_timeout_ms is None:
            edge_timeout_ms = int(options.get(TIMEOUT, "100"))
        specs = [*specs, MapSpec(function=lambda record: record)]
        blobs, deployments = {}, []
        for index, spec in enumerate(specs):
            keys = (FieldKey((0,)),) if isinstance(spec, BatchFunctionSpec) else ()
            blob = OperatorBlob(spec=spec, keys=keys, facts=FunctionFacts(only_reads=True))
            name = str(index)
            blobs[name] = cloudpickle_io.dumps(blob, "a spec")
            vertex = jg.JobVertex(id=name, parallelism=1, max_parallelism=128)
            vertex.operators.add(id=name, blob=name, parent=-1)
            deployment = pb.TaskDeployment(attempt=pb.ExecutionAttempt(id=name), vertex=vertex)
            for edge in (index - 1, index):
                deployment.edges.add(
                    index=edge, partitioner=jg.REBALANCE, buffer_timeout_ms=edge_timeout_ms
                )
            if index:
                deployment.gates.add(edge=index - 1, producer_parallelism=1)
            if index < len(specs) - 1:
                deployment.partitions.add(edge=index, num_channels=1)
            deployments.append(deployment)
        self.plane = DataPlane(pb.StartSlot(job=job, in_process=True), print, clock)
        factory = TaskFactory(job, blobs.__getitem__, self.plane, {}, clock)
        mailbox = SlotMailbox(self)  # type: ignore[arg-type]
        self.loop = TaskLoop(factory, self._check, mailbox, lambda: None, clock)
        self.loop.deliver(pb.ToSlot(deploy_tasks=pb.DeployTasks(tasks=deployments)))
        self.advance(0)
        self.chains = [entry.task.chain for entry in self.loop._running if entry.task]
        self.source: Any = self.chains[0].source
        (sink,) = self.chains[-1].operators.values()
        sink.process_batch = self._receive  # type: ignore[method-assign]

    @property
    def now_ms(self) -> int:
        """The time without the steps of the wall clock."""
        return int(self.clock.monotonic_ms())

    def _check(self, message: pb.FromSlot) -> None:
        assert message.task_state.state != pb.FAILED, message.task_state.failure

    def _receive(self, batch: RecordBatch, input_index: int = 0) -> None:
        self.batches.append((self.now_ms, list(batch.rows())))
        self.chains[-1].process_watermark(max([0, *[time_ms for _, time_ms in batch.watermarks]]))

    def wake(self) -> None:
        self._is_woken = True

    def run(self, timeout_s: float) -> None:
        """Sleep on behalf of the task loop."""
        if self._is_woken or not timeout_s:
            self._is_woken = False
            return
        left_ms = self._until_ms - self.now_ms
        sleep_ms = ceil(round(timeout_s * 1000, 6))
        self._is_done = sleep_ms > left_ms
        self.clock.advance(min(sleep_ms, left_ms))

    def advance(self, duration_ms: int) -> None:
        self._until_ms, self._is_done = self.now_ms + duration_ms, False
        while not self._is_done:
            self.loop._turn()

    def send(self, count: int = 1, split_id: str = "a") -> None:
        records = [(self.now_ms,)] * count
        if isinstance(self.source.spec, LegacySourceSpec):
            self.source._handoff.collect_all(records)
        else:
            self.source._reader.batches.append(SplitBatch(split_id, RecordBatch.from_rows(records)))
            self.source._reader.wake()
        self.advance(0)

    def stream(self, duration_ms: int) -> None:
        """Send a record every 5 ms, to two splits in turn."""
        for index in range(duration_ms // 5):
            self.send(split_id="ab"[index % 2])
            self.advance(5)

    @property
    def latencies_ms(self) -> list[int]:
        return [now_ms - record[0] for now_ms, records in self.batches for record in records]


@contextmanager
def running(
    *specs: OperatorSpec, options: dict[str, str] | None = None, edge_timeout_ms: int | None = None
) -> Iterator[Pipeline]:
    """Start a pipeline whose batch sizes have grown, and which has since been idle."""
    pipeline = Pipeline(specs, options or {}, edge_timeout_ms)
    try:
        for _ in range(5):
            pipeline.send(1024, "a")
            pipeline.send(1024, "b")
        pipeline.advance(1000)
        pipeline.batches.clear()
        yield pipeline
    finally:
        pipeline.loop.deliver(pb.ToSlot(shutdown=pb.Shutdown()))
        pipeline.loop.run()
        pipeline.plane.close()


def mini_batches(latency_ms: int | None = None) -> BatchFunctionSpec:
    """Return a SQL operator that forwards every row."""
    types = [DataTypes.BIGINT()]
    signature = Signature([Input(types, [0], False)], types, ChangelogSpec())
    return BatchFunctionSpec(
        function=FirstRows(signature, Ranks(())), latency_ms=latency_ms, size=10_000
    )


READER = SourceSpec(source=QueueSource())
FORWARD = MapSpec(function=lambda record: record)
each_source = pytest.mark.parametrize(
    "source", [READER, LegacySourceSpec(function=Silent())], ids=["reader", "function"]
)


@each_source
def test_idle_job_processes_a_record_at_once(source: OperatorSpec) -> None:
    with running(source, FORWARD, mini_batches(), mini_batches()) as pipeline:
        for _ in range(3):
            pipeline.advance(237)
            pipeline.send()
        assert pipeline.latencies_ms == [0, 0, 0]


@each_source
@pytest.mark.parametrize("stage", [FORWARD, mini_batches()], ids=["map", "sql"])
def test_five_exchanges_share_one_budget(source: OperatorSpec, stage: OperatorSpec) -> None:
    with running(source, *[stage] * 5) as pipeline:
        pipeline.stream(500)
        pipeline.advance(20)
        assert [len(records) for _, records in pipeline.batches] == [1, 19, 20, 20, 20, 20]
        assert 100 <= max(pipeline.latencies_ms) <= 120


def test_bursts_follow_the_wall_clock() -> None:
    with running(READER) as pipeline:
        pipeline.advance(37)
        pipeline.stream(300)
        assert [now_ms % 100 for now_ms, _ in pipeline.batches] == [37, 0, 0, 0]


@each_source
def test_zero_timeout_disables_pacing(source: OperatorSpec) -> None:
    with running(source, FORWARD, mini_batches(), options={TIMEOUT: "0"}) as pipeline:
        pipeline.stream(50)
        assert pipeline.latencies_ms == [0] * 10


def test_zero_timeout_of_an_output_disables_pacing_of_its_source() -> None:
    with running(READER, edge_timeout_ms=0) as pipeline:
        pipeline.stream(50)
        assert pipeline.latencies_ms == [0] * 10


def test_disabled_timeout_sends_only_full_batches() -> None:
    with running(READER, edge_timeout_ms=-1) as pipeline:
        pipeline.stream(300)
        assert max(pipeline.latencies_ms, default=1000) >= 1000, "only records of the warm-up"


def test_bounded_source_is_not_paced() -> None:
    with running(SourceSpec(source=QueueSource(Boundedness.BOUNDED))) as pipeline:
        pipeline.stream(50)
        assert pipeline.latencies_ms == [0] * 10


def test_explicit_mini_batch_latency_applies() -> None:
    with running(READER, mini_batches(300)) as pipeline:
        pipeline.stream(700)
        assert [now_ms % 1000 for now_ms, _ in pipeline.batches] == [0, 300, 600]


def test_mini_batch_contains_all_parts_of_a_burst() -> None:
    """The unpaced source stands for several producers that emit one after another."""
    with running(SourceSpec(source=QueueSource(Boundedness.BOUNDED)), mini_batches()) as pipeline:
        pipeline.send()
        pipeline.advance(100)
        for _ in range(3):
            for pause_ms in (3, 4, 93):
                pipeline.send()
                pipeline.advance(pause_ms)
        assert pipeline.latencies_ms == [0, *[10, 7, 3] * 3]


@each_source
def test_full_batch_does_not_wait_for_the_tick(source: OperatorSpec) -> None:
    with running(source) as pipeline:
        pipeline.send()
        for _ in range(3):
            pipeline.send(1024)
        assert pipeline.latencies_ms == [0] * 3073


def test_blocked_function_continues_when_the_batch_size_grows() -> None:
    """The larger handoff is not half full, so the task would not empty it before the tick."""
    with running(LegacySourceSpec(function=Silent())) as pipeline:
        pipeline.send()
        source, handoff = pipeline.source, pipeline.source._handoff
        source.poll(1)
        function = threading.Thread(target=handoff.collect_all, args=([(0,), (0,)],), daemon=True)
        function.start()
        await_condition(lambda: bool(handoff._room._waiters))
        source.poll(8)
        await_condition(lambda: not function.is_alive())


def test_reader_is_emptied_between_ticks() -> None:
    with running(READER) as pipeline:
        pipeline.stream(50)
        assert not pipeline.source._reader.batches and len(pipeline.batches) == 1


def test_reader_that_has_caught_up_rests_until_the_tick() -> None:
    with running(READER) as pipeline:
        reader = pipeline.source._reader
        reader.may_rest = True
        pipeline.stream(50)
        assert len(reader.batches) == 9
        pipeline.advance(50)
        assert [len(records) for _, records in pipeline.batches] == [1, 9]


def test_reader_without_pending_splits_is_polled_if_it_could_become_idle() -> None:
    strategy = WATERMARKS.with_idleness(Duration.of_millis(20))
    with running(SourceSpec(source=QueueSource(), watermark_strategy=strategy)) as pipeline:
        pipeline.source._reader.may_rest = True
        pipeline.stream(50)
        assert not pipeline.source._reader.batches


@each_source
def test_barrier_follows_the_waiting_records_at_once(source: OperatorSpec) -> None:
    with running(source) as pipeline:
        pipeline.stream(50)
        request = CheckpointRequest(1, 0)
        assert pipeline.chains[0].prepare_barrier(request)
        pipeline.chains[0].snapshot(request)
        pipeline.loop._wake(pipeline.loop._running[0])
        pipeline.advance(0)
        assert len(pipeline.latencies_ms) == 10


def test_end_of_input_does_not_wait_for_the_tick() -> None:
    with running(READER, mini_batches()) as pipeline:
        pipeline.stream(50)
        pipeline.source._reader.has_ended = True
        pipeline.source._reader.wake()
        pipeline.advance(0)
        assert len(pipeline.latencies_ms) == 10 and not pipeline.loop.attempt_ids()


each_generator = pytest.mark.parametrize(
    "specs",
    [
        [SourceSpec(source=QueueSource(), watermark_strategy=WATERMARKS)],
        [READER, TimestampsAndWatermarksSpec(strategy=WATERMARKS)],
    ],
    ids=["source", "operator"],
)


@each_generator
def test_watermark_follows_each_burst(specs: list[OperatorSpec]) -> None:
    with running(*specs) as pipeline:
        for duration_ms in (100, 85, 85, 85):
            pipeline.stream(duration_ms)
            pipeline.advance(15)
            assert pipeline.clock.now_ms() - pipeline.chains[-1].output_watermark()[0] < 50


@each_generator
def test_explicit_watermark_interval_applies(specs: list[OperatorSpec]) -> None:
    with running(*specs, options={"pipeline.auto-watermark-interval": "700 ms"}) as pipeline:
        before = pipeline.chains[-1].output_watermark()
        pipeline.stream(350)
        assert pipeline.chains[-1].output_watermark() == before


def window_counts(size_ms: int) -> list[OperatorSpec]:
    """Return a source, and operators that count its records in tumbling event-time windows."""
    count, time = DataTypes.BIGINT(), DataTypes.TIMESTAMP(3)
    signature = Signature(
        [Input([count, time], [0], False)], [count, time, time, time, count], ChangelogSpec()
    )
    contents = Aggregates([Aggregate("COUNT", (), count)], start_is_key=False)
    function = AlignedWindows(
        Windows("TUMBLE", size_ms, size_ms), [1], signature, contents, None, True
    )
    return [
        SourceSpec(source=QueueSource(), watermark_strategy=WATERMARKS),
        MapSpec(function=lambda record: (0, datetime(1970, 1, 1) + timedelta(0, 0, 0, record[0]))),
        BatchFunctionSpec(function=function, latency_ms=None, size=10_000),
    ]


def spy_on_calls(pipeline: Pipeline) -> list[int]:
    """Return a list that receives the number of rows in each call of the SQL function."""
    (operator,) = pipeline.chains[-2].operators.values()
    function, sizes = operator.spec.function, []
    process = function.process

    def counted(side: int, rows: Any, reached_ms: Any) -> Any:
        sizes.append(rows.length)
        return process(side, rows, reached_ms)

    function.process = counted
    return sizes


def test_window_holds_records_until_it_closes() -> None:
    with running(*window_counts(500)) as pipeline:
        sizes = spy_on_calls(pipeline)
        pipeline.stream(2_100)
        pipeline.advance(20)
        results = [(now_ms, row[-1]) for now_ms, rows in pipeline.batches for row in rows]
        # The first record closes the window of the records that `running` has sent.
        times_ms = [pytest.approx(1_001_611 + 500 * index, abs=1) for index in range(4)]
        assert results[1:] == [(time_ms, 100) for time_ms in times_ms]
        assert len(sizes) <= 6 and sum(sizes) == 420


def test_watermarks_pass_held_records() -> None:
    with running(*window_counts(1_000_000)) as pipeline:
        sizes = spy_on_calls(pipeline)
        pipeline.stream(500)
        pipeline.advance(20)
        assert sum(sizes) == 1
        assert pipeline.clock.now_ms() - pipeline.chains[-1].output_watermark()[0] < 50
        pipeline.advance(4_500)
        assert sum(sizes) == 100


def test_barrier_processes_held_records() -> None:
    with running(*window_counts(1_000_000)) as pipeline:
        sizes = spy_on_calls(pipeline)
        pipeline.stream(500)
        pipeline.advance(20)
        assert pipeline.chains[-2].prepare_barrier(CheckpointRequest(1, 0)) and sum(sizes) == 100


def test_idle_task_is_not_run_for_the_input_of_another() -> None:
    with running(READER, FORWARD) as pipeline:
        source = pipeline.loop._running[0].task
        assert source is not None
        pipeline.send()
        slices = source.work._slices
        pipeline.loop._wake(pipeline.loop._running[1])
        pipeline.advance(0)
        assert source.work._slices == slices


def test_watermark_never_overtakes_collected_records() -> None:
    strategy = WATERMARKS.with_idleness(Duration.of_millis(20))
    source = SourceSpec(source=QueueSource(), watermark_strategy=strategy)
    with running(source, options={"pipeline.auto-watermark-interval": "7 ms"}) as pipeline:
        for _ in range(40):
            pipeline.stream(10)
            watermark, is_idle = pipeline.chains[-1].output_watermark()
            assert watermark < pipeline.batches[-1][1][-1][0] and not is_idle


@each_source
def test_pause_between_bursts_is_not_idleness(source: OperatorSpec) -> None:
    """The watermarks of other inputs would make the records that wait in the source late."""
    strategy = WATERMARKS.with_idleness(Duration.of_millis(300))
    assigner = TimestampsAndWatermarksSpec(strategy=strategy)
    with running(source, assigner, options={TIMEOUT: "1000"}) as pipeline:
        for _ in range(25):
            pipeline.stream(100)
            assert not pipeline.chains[-1].output_watermark()[1]
        pipeline.advance(4000)
        assert pipeline.chains[-1].output_watermark()[1]


def test_input_period_depends_on_the_number_of_consumers() -> None:
    deployment = pb.TaskDeployment(vertex=jg.JobVertex(parallelism=256))
    deployment.gates.add(producer_parallelism=1)
    with running(READER) as pipeline:
        assert pipeline.plane.input_period_ms(deployment) == 400


def test_flush_period_of_a_wide_exchange_is_not_idleness(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flowyarn_engine.network.connect.flush_period_ms", lambda *_: 500)
    strategy = WATERMARKS.with_idleness(Duration.of_millis(50))
    options = {"pipeline.auto-watermark-interval": "50 ms"}
    with running(READER, TimestampsAndWatermarksSpec(strategy=strategy), options=options) as job:
        job.stream(1000)
        for _ in range(40):
            job.stream(50)
            assert not job.chains[1].output_watermark()[1]
        job.advance(3000)
        assert job.chains[1].output_watermark()[1]


@each_generator
@pytest.mark.parametrize("step_ms", [-600_000, 600_000])
def test_watermarks_continue_after_a_step_of_the_wall_clock(
    specs: list[OperatorSpec], step_ms: int
) -> None:
    with running(*specs, options={"pipeline.auto-watermark-interval": "200 ms"}) as pipeline:
        pipeline.stream(250)
        pipeline.clock.step(step_ms)
        pipeline.stream(1000)
        assert pipeline.now_ms - pipeline.chains[-1].output_watermark()[0] < 500
        assert max(pipeline.latencies_ms) < 150


@each_source
def test_step_of_the_wall_clock_neither_causes_nor_delays_idleness(source: OperatorSpec) -> None:
    strategy = WATERMARKS.with_idleness(Duration.of_seconds(2))
    with running(source, TimestampsAndWatermarksSpec(strategy=strategy)) as pipeline:
        pipeline.stream(100)
        pipeline.advance(800)
        pipeline.clock.step(600_000)
        pipeline.advance(800)
        assert not pipeline.chains[-1].output_watermark()[1]
        pipeline.clock.step(-1_200_000)
        pipeline.advance(1500)
        assert pipeline.chains[-1].output_watermark()[1]
