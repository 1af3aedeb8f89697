from __future__ import annotations

import math

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.testing import (
    CollectingOutput,
    ManualClock,
    OperatorHarness,
    Script,
    check_operator,
)


class Count(KeyedProcessFunction):
    def open(self, runtime_context):
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))
        self.outside = 0

    def process_element(self, value, ctx):
        self.count.update((self.count.value() or 0) + 1)
        ctx.timer_service().register_processing_time_timer(
            ctx.timer_service().current_processing_time() + 10
        )
        yield value[0], self.count.value()

    def on_timer(self, timestamp, ctx):
        yield ctx.get_current_key(), timestamp


class Forgetful(Count):
    """A faulty function that stores its count outside of state and loses it on restore."""

    def process_element(self, value, ctx):
        self.outside += 1
        yield value[0], self.outside


def test_harness_fires_timers_when_its_manual_clock_is_advanced() -> None:
    with OperatorHarness.keyed_process(
        Count(), key=lambda r: r[0], clock=ManualClock(100)
    ) as harness:
        harness.process_elements(("a", 1), ("a", 2))
        harness.advance_time(9)
        assert harness.records == [("a", 1), ("a", 2)]
        harness.advance_time(1)
        assert harness.records[2:] == [("a", 110)]
        harness.restore(harness.snapshot())
        harness.process_element(("a", 3))
        assert harness.records[3:] == [("a", 3)]


def test_operator_checker_detects_data_stored_outside_managed_state() -> None:
    def check(function: KeyedProcessFunction) -> None:
        for seed in range(20):
            check_operator(
                lambda room: OperatorHarness.keyed_process(function, lambda r: r[0], room=room),
                Script().records([("a", i) for i in range(10)]),
                seed,
            )

    check(Count())
    with pytest.raises(AssertionError, match="seed"):
        check(Forgetful())


def test_collecting_output_detects_a_record_that_is_mutated_after_being_emitted() -> None:
    output, row = CollectingOutput(), [0]
    output.emit(RecordBatch.from_rows([row]))
    output.check_unchanged()
    row[0] = 1
    with pytest.raises(AssertionError, match="changed after it was emitted"):
        output.check_unchanged()


def test_collecting_output_does_not_report_records_containing_nan_as_mutated() -> None:
    kind = Types.ROW_NAMED(["x", "word"], [Types.DOUBLE(), Types.STRING()])
    columns = columns_from_rows([Row(x=math.nan, word="a")] * 2, kind)
    pair = tuple(RecordBatch.from_columns(columns, kind).rows())
    output = CollectingOutput()
    output.emit(RecordBatch.from_rows([pair]))
    output.check_unchanged()
