"""Tests of `CheckpointedFunction`, based on the examples in Flink's documentation."""

from __future__ import annotations

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import (
    CheckpointedFunction,
    CheckpointListener,
    MapFunction,
    ProcessFunction,
    RichParallelSourceFunction,
    SinkFunction,
)
from flowyarn.datastream.operator_specs import LegacySinkSpec, LegacySourceSpec, MapSpec
from flowyarn.datastream.state import ListStateDescriptor
from flowyarn.testing import OperatorHarness
from flowyarn_engine.operators.operator import PollStatus

BUFFERED = ListStateDescriptor("buffered-elements", Types.INT())
WRITTEN: list[int] = []


class BufferingSink(SinkFunction, CheckpointedFunction):
    """A sink that writes its buffer when it contains `threshold` records."""

    def __init__(self, threshold):
        self.threshold = threshold
        self.buffered = []

    def invoke(self, value, context):
        self.buffered.append(value)
        if len(self.buffered) >= self.threshold:
            WRITTEN.extend(self.buffered)
            self.buffered.clear()

    def initialize_state(self, context):
        self.state = context.get_operator_state_store().get_list_state(BUFFERED)
        if context.is_restored():
            self.buffered.extend(self.state.get())

    def snapshot_state(self, context):
        self.state.update(self.buffered)


def test_buffering_sink_restores_its_buffer():
    WRITTEN.clear()
    with OperatorHarness(LegacySinkSpec(function=BufferingSink(3))) as harness:
        harness.process_elements(1, 2, 3, 4)
        kept = harness.snapshot()
        harness.process_elements(5)
        harness.restore(kept)
        harness.process_elements(6, 7)
    assert WRITTEN == [1, 2, 3, 4, 6, 7]


class CounterSource(RichParallelSourceFunction, CheckpointedFunction):
    """A source that emits each number exactly once."""

    offset = 0

    def run(self, ctx):
        lock = ctx.get_checkpoint_lock()
        while self.offset < 50_000:
            with lock:
                ctx.collect(self.offset)
                self.offset += 1

    def initialize_state(self, context):
        self.state = context.get_operator_state_store().get_list_state(BUFFERED)
        for offset in self.state:
            self.offset = offset

    def snapshot_state(self, context):
        self.state.update([self.offset])


def test_counter_source_resumes_from_checkpointed_offset():
    with OperatorHarness(LegacySourceSpec(function=CounterSource())) as harness:
        status, polls = PollStatus.MORE, 0
        while status != PollStatus.END:
            status = harness.chain.poll(1024)
            polls += 1
            if polls % 3 == 0 and status != PollStatus.END:
                harness.restore(harness.snapshot())
        assert harness.records == list(range(50_000))


class RecordingListener(MapFunction, CheckpointListener):
    def open(self, runtime_context):
        self.told = []

    def map(self, value):
        return list(self.told)

    def notify_checkpoint_complete(self, checkpoint_id):
        self.told.append(checkpoint_id)


def test_checkpoint_listener_is_notified_of_completion():
    with OperatorHarness(MapSpec(function=RecordingListener())) as harness:
        harness.snapshot()
        harness.notify_complete()
        harness.process_element("x")
        assert harness.records == [[1]]


class Largest(ProcessFunction, CheckpointedFunction):
    """A function that emits the running maximum and restores it from all subtasks' state."""

    def initialize_state(self, context):
        store = context.get_operator_state_store()
        self.state = store.get_union_list_state(BUFFERED)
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
