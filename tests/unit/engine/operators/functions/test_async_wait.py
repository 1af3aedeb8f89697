from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.datastream.operator_specs import AsyncWaitSpec
from flowyarn.errors import ProgramError
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.testing import OperatorHarness, Script, check_operator


async def shuffled(value: int) -> list[int]:
    """Complete after a delay that depends on the record."""
    for _ in range(value % 5):
        await asyncio.sleep(0)
    return [value, -value] if value % 3 else []


def waiting(function, ordered=True, room=None, **more) -> OperatorHarness:
    spec = AsyncWaitSpec(
        function=function,
        timeout_ms=more.pop("timeout_ms", 5000),
        capacity=more.pop("capacity", 3),
        ordered=ordered,
        **more,
    )
    return OperatorHarness(spec, room=room)


@settings(max_examples=30, deadline=None)
@given(
    values=st.lists(st.integers(1, 50), max_size=20), seed=st.integers(0, 99), ordered=st.booleans()
)
def test_async_results_keep_input_order_if_ordered_and_never_cross_watermarks_if_unordered(
    values, seed, ordered
) -> None:
    events = Script()
    for index, value in enumerate(values):
        events.record(value, index * 10)
        if index % 4 == 3:
            events.watermark(index * 10)

    def by_watermark(emitted):
        if ordered:
            return emitted
        parts, part = [], []
        for element in emitted:
            if element.kind == "watermark":
                parts.append((sorted(part), element.value))
                part = []
            else:
                part.append(element)
        return [*parts, sorted(part)]

    emitted = check_operator(
        lambda room: waiting(shuffled, ordered, room),
        events,
        seed,
        compare=by_watermark,
    )
    results = [e.value for e in emitted if e.kind == "record"]
    expected = [result for value in values if value % 3 for result in (value, -value)]
    assert results == expected if ordered else sorted(results) == sorted(expected)
    assert emitted[-1].value == MAX_WATERMARK


def test_in_flight_requests_are_reissued_after_restore() -> None:
    async def forever(value):
        await asyncio.sleep(3600)

    first = waiting(forever).open()
    first.process_elements(1, 2, timestamps=[10, None])
    snapshot = first.snapshot()
    first.chain.close()
    second = waiting(shuffled).open(snapshot)
    second.end_input()
    assert [(e.value, e.timestamp) for e in second.emitted if e.kind == "record"] == [
        (1, 10),
        (-1, 10),
        (2, None),
        (-2, None),
    ]


def test_pending_requests_do_not_block_checkpoint_barriers() -> None:
    async def forever(value):
        await asyncio.sleep(3600)

    first = waiting(forever, capacity=1).open()
    (operator,) = first.chain.operators.values()
    first.process_elements(1, 2, timestamps=[10, 20])
    first.chain.process_watermark(20)
    assert operator.full and not first.chain.suspended
    first.chain.process_batch(RecordBatch.from_rows([4]))  # accepted although full
    first.chain.process_status(True)
    snapshot = first.snapshot()
    first.chain.close()
    second = waiting(shuffled, capacity=1).open(snapshot)
    second.chain.process_status(True)
    second.end_input()
    assert [element.value for element in second.emitted] == [
        1,
        -1,
        2,
        -2,
        20,
        4,
        -4,
        True,
        MAX_WATERMARK,
    ]
    other = OperatorHarness(second.chain.operators["0" * 32].spec, parallelism=2).open(snapshot)
    other.end_input()
    assert other.records == [1, -1, 2, -2, 4, -4] and other.watermarks == [MAX_WATERMARK]


def test_job_fails_if_the_async_function_raises_times_out_or_returns_a_non_list() -> None:
    async def fail(value):
        raise ValueError("mine")

    harness = waiting(fail).open()
    with pytest.raises(ValueError, match="mine"):
        harness.process_elements(1)
        harness.end_input()

    async def late(value):
        await asyncio.sleep(3600)

    harness = waiting(late, timeout_ms=10).open()
    with pytest.raises(TimeoutError, match="10 ms"):
        harness.process_elements(1)
        harness.end_input()

    async def no_list(value):
        return 5

    harness = waiting(no_list).open()
    with pytest.raises(ProgramError, match="should be of list type\ngot 5"):
        harness.process_elements(1)
        harness.end_input()

    async def nothing(value):
        return None

    harness = waiting(nothing).open()
    with pytest.raises(ProgramError, match="cannot be none\nrecord: 1"):
        harness.process_elements(1)
        harness.end_input()


def test_timeout_error_raised_by_function_does_not_call_timeout_method() -> None:
    class Own:
        async def async_invoke(self, value):
            raise TimeoutError("of the database")

        def timeout(self, value):
            return ["late"]

    harness = waiting(Own()).open()
    with pytest.raises(TimeoutError, match="of the database"):
        harness.process_elements(1)
        harness.end_input()


def test_async_function_can_recover_through_its_timeout_method_or_a_retry_strategy() -> None:
    class Late:
        async def async_invoke(self, value):
            await asyncio.sleep(3600)

        def timeout(self, value):
            return ["late", value]

    with waiting(Late(), timeout_ms=10) as harness:
        harness.process_elements(1)
        harness.end_input()
        assert harness.records == ["late", 1]

    class Flaky:
        def __init__(self):
            self.tries = 0

        async def async_invoke(self, value):
            self.tries += 1
            if self.tries < 3:
                raise ValueError("not yet")
            return [self.tries]

    predicate = SimpleNamespace(
        exception_predicate=lambda: lambda error: isinstance(error, ValueError),
        result_predicate=lambda: None,
    )
    retry = SimpleNamespace(
        can_retry=lambda attempt: attempt < 5,
        get_backoff_time_millis=lambda attempt: 1,
        get_retry_predicate=lambda: predicate,
    )
    with waiting(Flaky(), retry_strategy=retry) as harness:
        harness.process_elements(1)
        harness.end_input()
        assert harness.records == [3]
