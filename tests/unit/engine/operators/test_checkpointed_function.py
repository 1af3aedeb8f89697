"""Tests of `CheckpointedFunction` and `CheckpointListener`."""

from __future__ import annotations

import pytest

from flowyarn.cep import (
    CEP,
    Pattern,
    PatternProcessFunction,
    PatternSelectFunction,
    SimpleCondition,
)
from flowyarn.common.typeinfo import Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import (
    CheckpointedFunction,
    CheckpointListener,
    CoFlatMapFunction,
    CoMapFunction,
    MapFunction,
    ProcessFunction,
    RichParallelSourceFunction,
    SinkFunction,
)
from flowyarn.datastream.operator_specs import LegacySinkSpec, LegacySourceSpec, MapSpec
from flowyarn.datastream.state import ListStateDescriptor
from flowyarn.testing import OperatorHarness
from flowyarn_engine.operators.operator import PollStatus

NUMBERS = ListStateDescriptor("numbers", Types.INT())
WRITTEN: list[int] = []


class SubtotalSink(SinkFunction, CheckpointedFunction):
    """A sink that writes the sum of the preceding records for each 0."""

    def initialize_state(self, context):
        self.state = context.get_operator_state_store().get_list_state(NUMBERS)
        self.terms = list(self.state.get()) if context.is_restored() else []

    def snapshot_state(self, context):
        self.state.update(self.terms)

    def invoke(self, value, context):
        self.terms.append(value)
        if value == 0:
            WRITTEN.append(sum(self.terms))
            self.terms.clear()


def test_sink_restores_its_pending_records():
    WRITTEN.clear()
    with OperatorHarness(LegacySinkSpec(function=SubtotalSink())) as harness:
        harness.process_elements(1, 2, 0, 4, 8)
        snapshot = harness.snapshot()
        harness.process_elements(16)
        harness.restore(snapshot)
        harness.process_elements(32, 0)
    assert WRITTEN == [3, 44]


class Countdown(RichParallelSourceFunction, CheckpointedFunction):
    """A source that emits each number below 50,000 exactly once, in descending order."""

    def initialize_state(self, context):
        self.state = context.get_operator_state_store().get_list_state(NUMBERS)
        self.remaining = min(self.state, default=50_000)

    def snapshot_state(self, context):
        self.state.update([self.remaining])

    def run(self, ctx):
        for number in reversed(range(self.remaining)):
            with ctx.get_checkpoint_lock():
                ctx.collect(number)
                self.remaining = number


def test_source_resumes_from_checkpointed_position():
    with OperatorHarness(LegacySourceSpec(function=Countdown())) as harness:
        status, polls = PollStatus.MORE, 0
        while status != PollStatus.END:
            status = harness.chain.poll(1024)
            polls += 1
            if polls % 3 == 0 and status != PollStatus.END:
                harness.restore(harness.snapshot())
        assert harness.records == list(reversed(range(50_000)))


class RecordingListener(MapFunction, CheckpointListener):
    def open(self, runtime_context):
        self.notified = []

    def map(self, value):
        return list(self.notified)

    def notify_checkpoint_complete(self, checkpoint_id):
        self.notified.append(checkpoint_id)


def test_checkpoint_listener_is_notified_of_completion():
    with OperatorHarness(MapSpec(function=RecordingListener())) as harness:
        harness.snapshot()
        harness.notify_complete()
        harness.process_element("x")
        assert harness.records == [[1]]


class SnapshotRecorder(MapFunction, CheckpointedFunction):
    def initialize_state(self, context):
        self.checkpoints = []

    def snapshot_state(self, context):
        self.checkpoints.append((context.get_checkpoint_id(), context.get_checkpoint_timestamp()))

    def map(self, value):
        return list(self.checkpoints)


def test_snapshot_context_has_checkpoint_id_and_timestamp():
    with OperatorHarness(MapSpec(function=SnapshotRecorder())) as harness:
        for elapsed_ms in (5_000, 2_000):
            harness.advance_time(elapsed_ms)
            harness.snapshot()
        harness.process_element("x")
        assert harness.records == [[(1, 5_000), (2, 7_000)]]


class Largest(ProcessFunction, CheckpointedFunction):
    """A function that emits the running maximum and restores it from all subtasks' state."""

    def initialize_state(self, context):
        store = context.get_operator_state_store()
        self.state = store.get_union_list_state(NUMBERS)
        self.largest = max(self.state.get(), default=0)

    def snapshot_state(self, context):
        self.state.update([self.largest])

    def process_element(self, value, ctx):
        self.largest = max(self.largest, value)
        yield self.largest


def test_process_function_restores_union_list_state():
    with OperatorHarness.process(Largest()) as harness:
        harness.process_elements(3, 1)
        harness.restore(harness.snapshot())
        harness.process_elements(2, 5)
        assert harness.records == [3, 3, 3, 5]


class Numbering(
    CoMapFunction,
    CoFlatMapFunction,
    PatternProcessFunction,
    PatternSelectFunction,
    CheckpointedFunction,
    CheckpointListener,
):
    """Emits the number of its calls and the last completed checkpoint."""

    def open(self, runtime_context):
        self.completed = None

    def initialize_state(self, context):
        self.state = context.get_operator_state_store().get_list_state(NUMBERS)
        self.count = sum(self.state.get())

    def snapshot_state(self, context):
        self.state.update([self.count])

    def notify_checkpoint_complete(self, checkpoint_id):
        self.completed = checkpoint_id

    def map1(self, value):
        self.count += 1
        return self.count, self.completed

    def flat_map1(self, value, ctx=None):
        return [self.map1(value)]

    map2 = select = map1
    flat_map2 = process_match = flat_map1


@pytest.mark.parametrize("method", ["map", "flat_map", "process", "select"])
def test_functions_inside_adapters_take_part_in_checkpoints(method):
    keyed = StreamExecutionEnvironment.get_execution_environment().from_elements(1).key_by(abs)
    if "map" in method:
        stream, keys = keyed.connect(keyed), (abs, abs)
    else:
        stream, keys = CEP.pattern(keyed, Pattern.begin("any")).in_processing_time(), (abs,)
    spec = getattr(stream, method)(Numbering())._transformation.spec
    with OperatorHarness(spec, keys=keys) as harness:
        harness.process_elements(1, 1)
        harness.restore(harness.snapshot())
        harness.chain.notify_checkpoint(7, True)
        harness.process_elements(1)
    assert harness.records[-1] == (3, 7)


class History(MapFunction, CheckpointedFunction):
    """Emits the records of the current key so far."""

    def initialize_state(self, context):
        self.state = context.get_keyed_state_store().get_list_state(NUMBERS)

    def snapshot_state(self, context):
        pass

    def map(self, value):
        self.state.add(value)
        return list(self.state.get())


@pytest.mark.parametrize("batch", [False, True])
def test_keyed_state_can_be_requested_without_open(batch):
    with OperatorHarness(MapSpec(function=History()), keys=(abs,), batch=batch) as harness:
        harness.process_elements(1, 2, -1)
        harness.end_input()
    assert sorted(harness.records) == [[1], [1, -1], [2]]


class EveryThird(CheckpointedFunction):
    """A predicate without `open` and `close`."""

    initialize_state = Numbering.initialize_state
    snapshot_state = Numbering.snapshot_state

    def __call__(self, value):
        self.count += 1
        return self.count % 3 == 0


class EveryThirdCondition(EveryThird, SimpleCondition):
    filter = EveryThird.__call__


def matching(keyed, condition):
    matches = CEP.pattern(keyed, Pattern.begin("third").where(condition)).in_processing_time()
    return matches.select(lambda match: match["third"][0])


@pytest.mark.parametrize(
    "apply",
    [
        lambda keyed: keyed.filter(EveryThird()),
        lambda keyed: matching(keyed, EveryThird()),
        lambda keyed: matching(keyed, EveryThirdCondition()),
        lambda keyed: matching(keyed, EveryThirdCondition().filter),
    ],
    ids=["filter", "callable", "condition", "method"],
)
def test_functions_without_open_take_part_in_checkpoints(apply):
    keyed = StreamExecutionEnvironment.get_execution_environment().from_elements(1).key_by(bool)
    with OperatorHarness(apply(keyed)._transformation.spec, keys=(bool,)) as harness:
        harness.process_elements(1, 2)
        harness.restore(harness.snapshot())
        harness.process_elements(3, 4)
    assert harness.records == [3]
