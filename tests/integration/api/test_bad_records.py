"""Tests of invalid records, keys and timestamps, and of functions that fail on a record.

Errors name the operator, key and record, and nothing is dropped silently. See `test_windows.py` for
the counting of late records.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from flowyarn.common import Row, Time, Types
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import (
    DataStream,
    KeyedProcessFunction,
    KeyedStream,
    ProcessFunction,
    ProcessWindowFunction,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.state import ListStateDescriptor, ValueStateDescriptor
from flowyarn.datastream.window import EventTimeSessionWindows, TumblingEventTimeWindows
from flowyarn.errors import JobFailedError

pytestmark = pytest.mark.integration

RECORDS = [("a", 1), ("b", 2), ("a", 3)]
TEN_MS = TumblingEventTimeWindows.of(Time.milliseconds(10))
SESSIONS = EventTimeSessionWindows.with_gap(Time.milliseconds(10))


def records(parallelism: int = 1) -> DataStream:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    return env.from_collection(RECORDS)


def timed(time_of: Callable[[Any], Any] = lambda record: record[1]) -> KeyedStream:
    strategy = WatermarkStrategy.for_monotonous_timestamps()
    strategy = strategy.with_timestamp_assigner(lambda record, _: time_of(record))
    stream = records().assign_timestamps_and_watermarks(strategy)
    return stream.key_by(lambda record: record[0])


def keyed(key: Callable[[Any], Any], parallelism: int) -> DataStream:
    return (
        records(parallelism)
        .key_by(key)
        .reduce(lambda first, other: (first[0], first[1] + other[1]))
    )


def assert_job_fails_with(stream: DataStream, *parts: str) -> None:
    with pytest.raises(JobFailedError) as raised:
        list(stream.execute_and_collect())
    text = str(raised.value)
    for part in parts:
        assert part in text, f"{part!r} is not in\n{text}"


# --------------------------------------------------------------------------------------- time


def test_event_time_operators_reject_records_without_timestamps() -> None:
    plain = records().key_by(lambda record: record[0])
    parts = ("without timestamp", "the record: ('a', 1)", "in operator ", "Hint: ")
    windows = plain.window(TEN_MS)
    assert_job_fails_with(
        windows.reduce(lambda first, other: first), "TumblingEventTimeWindows", *parts
    )
    joined = plain.interval_join(records().key_by(lambda record: record[0]))
    between = joined.between(Time.milliseconds(-1), Time.milliseconds(1))
    assert_job_fails_with(
        between.process(lambda left, right, context: [left]), "an interval join", *parts
    )


@pytest.mark.parametrize("wrong", [None, "now", 2**63, -(2**63) - 1, float("inf")])
def test_invalid_timestamp_is_rejected(wrong: Any) -> None:
    windows = timed(lambda record: wrong if record[0] == "b" else 5).window(TEN_MS)
    parts = (
        f"returned {wrong!r}, which is not a timestamp in milliseconds",
        "the record: ('b', 2)",
        "in operator ",
    )
    assert_job_fails_with(windows.reduce(lambda first, other: first), *parts)


@pytest.mark.slow
@pytest.mark.parametrize("begin", [-15, -(2**63), 2**63 - 5])
@pytest.mark.parametrize("assigner", [TEN_MS, SESSIONS])
def test_windows_handle_negative_and_extreme_timestamps(begin: int, assigner: Any) -> None:
    windows = timed(lambda record: begin + record[1]).window(assigner)
    sums = windows.reduce(lambda first, other: (first[0], first[1] + other[1]))
    assert sorted(sums.execute_and_collect()) == [("a", 4), ("b", 2)]


# --------------------------------------------------------------------------------------- keys


@pytest.mark.parametrize("parallelism", [1, 2])
def test_unsupported_key_types_are_rejected(parallelism: int) -> None:
    for key, description in (
        (lambda record: {record[0]: 1}, "{'a': 1} of type builtins.dict cannot be a key"),
        (lambda record: (1, object()), "of type builtins.object cannot be a key"),
        (lambda record: Row([1]), "contains a mutable value"),
    ):
        parts = (description, "the record: ('a', 1)", "in operator ", "Hint: ")
        assert_job_fails_with(keyed(key, parallelism), *parts)


@pytest.mark.parametrize("parallelism", [1, 2])
@pytest.mark.parametrize(
    "make", [lambda value: [value], lambda value: ("k", [value]), lambda value: None]
)
def test_lists_and_none_can_be_keys(parallelism: int, make: Callable[[Any], Any]) -> None:
    results = list(keyed(lambda record: make(record[0]), parallelism).execute_and_collect())
    assert len(results) == 3
    assert max(number for _, number in results) == (6 if make("a") is None else 4)


@pytest.mark.parametrize("parallelism", [1, 2])
def test_key_selector_error_message_includes_the_failing_record(parallelism: int) -> None:
    parts = ("ZeroDivisionError", "in operator ", "called with record=('b', 2)")
    assert_job_fails_with(keyed(lambda record: 1 / (record[1] - 2), parallelism), *parts)


# ---------------------------------------------------------------------------- functions, state


class BrokenWindow(ProcessWindowFunction):
    def process(self, key: Any, context: Any, elements: Any) -> Any:
        raise ValueError("broken")


class BrokenProcess(KeyedProcessFunction):
    def process_element(self, value: Any, ctx: Any) -> Any:
        raise ValueError("broken")


def test_function_error_includes_call_arguments() -> None:
    windows = timed().window(TEN_MS)
    called = "called with key='a', elements=[('a', 1), ('a', 3)]"
    assert_job_fails_with(
        windows.process(BrokenWindow()), "ValueError: broken", "in operator ", called
    )
    called = "called with first=('a', 1), other=('a', 3)"
    assert_job_fails_with(
        windows.reduce(lambda first, other: first / other), "TypeError", "in operator ", called
    )
    called = "called with value=('a', 1), key='a'"
    assert_job_fails_with(
        timed().process(BrokenProcess()), "ValueError: broken", "in operator ", called
    )


class InOpen(KeyedProcessFunction):
    """A function that calls `action` with the runtime context in `open()`."""

    def __init__(self, action: Callable[[Any], Any]) -> None:
        self.action = action

    def open(self, runtime_context: Any) -> None:
        self.action(runtime_context)

    def process_element(self, value: Any, ctx: Any) -> Any:
        yield value


class WithoutKey(ProcessFunction):
    def __init__(self, in_open: bool) -> None:
        self.in_open = in_open

    def open(self, runtime_context: Any) -> None:
        if self.in_open:
            runtime_context.get_state(COUNT)

    def process_element(self, value: Any, ctx: Any) -> Any:
        ctx.timer_service().register_event_time_timer(1)


COUNT = ValueStateDescriptor("count", Types.LONG())
OTHERS = {
    "list": (ListStateDescriptor("count", Types.LONG()), "is used as list state, but it is value"),
    "text": (ValueStateDescriptor("count", Types.STRING()), "first as Long, then as String"),
}


@pytest.mark.slow
def test_using_keyed_state_or_timers_without_a_current_key_fails_the_job() -> None:
    for in_open, problem in ((True, "cannot access keyed state"), (False, "cannot use timers")):
        fragments = (problem, "operator 'Nobody'", "whose input is not keyed", "Hint: ")
        assert_job_fails_with(records().process(WithoutKey(in_open)).name("Nobody"), *fragments)
    used = InOpen(lambda context: context.get_state(COUNT).value())
    assert_job_fails_with(
        timed().process(used), "there is no current key", "in operator ", "Hint: "
    )


@pytest.mark.parametrize("other", OTHERS)
def test_conflicting_state_declarations_are_rejected(other: str) -> None:
    descriptor, description = OTHERS[other]
    getter = "get_list_state" if other == "list" else "get_state"
    twice = InOpen(lambda context: (context.get_state(COUNT), getattr(context, getter)(descriptor)))
    assert_job_fails_with(
        timed().process(twice), "state 'count'", description, "in operator ", "Hint: "
    )
