from __future__ import annotations

import itertools
from array import array

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import (
    FilterFunction,
    FlatMapFunction,
    MapFunction,
    RuntimeContext,
)
from flowyarn.datastream.operator_specs import (
    FilterSpec,
    FlatMapSpec,
    MapBatchesSpec,
    MapSpec,
    ProjectSpec,
    SplitSpec,
)
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.errors import TypeMismatchError
from flowyarn.records.batch import RecordBatch
from flowyarn.testing import OperatorHarness, Script, check_operator

ODD = OutputTag("odd")

numbers = st.lists(
    st.tuples(st.integers(-50, 50), st.one_of(st.none(), st.integers(0, 1000))), max_size=30
)


def script(records: list[tuple[int, int | None]], watermarks: bool = True) -> Script:
    events = Script()
    for index, (value, stamp) in enumerate(records):
        events.record(value, stamp)
        if watermarks and index % 4 == 3:
            events.watermark(index * 10)
    return events


class AddOpened(MapFunction):
    def __init__(self, by: int) -> None:
        self.by = by
        self.opened = 0

    def open(self, runtime_context: object) -> None:
        self.opened = self.by

    def map(self, value: int) -> int:
        return value + self.opened


class Twice(FlatMapFunction):
    def flat_map(self, value: int) -> list[int]:
        return [value, value]


@settings(max_examples=30, deadline=None)
@given(records=numbers, seed=st.integers(0, 1000))
def test_map_filter_and_flat_map_results_do_not_depend_on_batching(records, seed) -> None:
    for spec in (
        MapSpec(function=lambda x: x * 2),
        MapSpec(function=AddOpened(5)),
        FilterSpec(function=lambda x: x % 3 == 0),
        FlatMapSpec(function=lambda x: range(abs(x) % 4)),
        FlatMapSpec(function=Twice()),
    ):
        check_operator(
            lambda room, spec=spec: OperatorHarness(spec, room=room),
            script(records),
            seed,
            input_types=[Types.LONG()],
        )


@pytest.mark.parametrize("is_read", [True, False])
@pytest.mark.parametrize(
    "spec",
    [
        MapSpec(function=lambda n: (ODD, n) if n % 2 else n),
        FlatMapSpec(function=lambda n: [(ODD, n) if n % 2 else n]),
    ],
)
def test_tagged_results_are_routed_to_side_output_as_in_pyflink(spec, is_read) -> None:
    with OperatorHarness(spec, side_outputs=["odd"] if is_read else []) as harness:
        harness.process_elements(1, 2, 3)
        if is_read:
            assert (harness.records, harness.side_output("odd")) == ([2], [1, 3])
        else:
            assert len(harness.records) == 3


def test_map_keeps_timestamps() -> None:
    with OperatorHarness(MapSpec(function=lambda x: x + 1)) as harness:
        harness.process_elements(1, 2, timestamps=[10, None])
        assert [(e.value, e.timestamp) for e in harness.emitted] == [(2, 10), (3, None)]


def test_flat_map_results_inherit_input_timestamp() -> None:
    with OperatorHarness(FlatMapSpec(function=lambda x: [x] * x)) as harness:
        harness.process_elements(2, 0, 1, timestamps=[10, 20, 30])
        assert [(e.value, e.timestamp) for e in harness.emitted] == [(2, 10), (2, 10), (1, 30)]


def test_infinite_generator_suspends_under_backpressure() -> None:
    room = [True]
    harness = OperatorHarness(
        FlatMapSpec(function=lambda x: itertools.count(x)), room=lambda: room[0]
    )
    harness.open()
    room[0] = False
    harness.chain.process_batch(_batch([7]))
    first = len(harness.records)
    assert harness.chain.suspended and 0 < first <= 1024
    harness.chain.resume()
    assert len(harness.records) == first, "no records must be emitted under backpressure"


def _batch(rows):
    from flowyarn.records.batch import RecordBatch

    return RecordBatch.from_rows(rows)


def test_watermark_does_not_overtake_flat_map_results_delayed_by_backpressure() -> None:
    room = [False]
    harness = OperatorHarness(FlatMapSpec(function=lambda x: range(x)), room=lambda: room[0]).open()
    harness.chain.process_batch(_batch([3000]))
    harness.chain.process_watermark(5)
    assert harness.watermarks == []
    room[0] = True
    while harness.chain.suspended:
        harness.chain.resume()
    assert len(harness.records) == 3000 and harness.watermarks == [5]
    assert harness.emitted[-1].kind == "watermark"


def test_output_not_convertible_to_the_declared_type_raises_an_error_naming_the_operator() -> None:
    with OperatorHarness(MapSpec(function=lambda x: x), output_type=Types.SHORT()) as harness:
        harness.process_element(np.int64(5))
        assert list(map(type, harness.records)) == [int]
        with pytest.raises(TypeMismatchError, match="Map") as caught:
            harness.process_element(43878)
        assert "43878" in str(caught.value)
        with pytest.raises(TypeMismatchError, match="Map") as caught:
            harness.process_element("text")
        assert "text" in str(caught.value)
        assert harness.chain.failed_operator == "Map"


def test_chain_reports_name_of_failed_operator() -> None:
    def fail(value):
        raise ValueError("mine")

    with OperatorHarness(
        MapSpec(function=lambda x: x), FilterSpec(function=fail), MapSpec(function=lambda x: x)
    ) as harness:
        with pytest.raises(ValueError, match="mine"):
            harness.process_element(1)
        assert harness.chain.failed_operator == "Filter"


def test_project_operator_selects_fields_from_row_and_columnar_batches() -> None:
    kind = Types.TUPLE([Types.LONG(), Types.STRING(), Types.LONG()])
    out = Types.TUPLE([Types.LONG(), Types.LONG()])
    events = Script().records([(1, "a", 2), (3, "b", 4)]).watermark(1).record((5, "c", 6))
    emitted = check_operator(
        lambda room: OperatorHarness(
            ProjectSpec(fields=(2, 0)), output_type=out, convert_output=False, room=room
        ),
        events,
        seed=1,
        input_types=[kind],
    )
    assert [e.value for e in emitted if e.kind == "record"] == [(2, 1), (4, 3), (6, 5)]
    with OperatorHarness(ProjectSpec(fields=(1,))) as harness:
        harness.process_elements((1, "a"), (2, "b"))
        assert harness.records == [("a",), ("b",)]


def test_split_operator_routes_each_record_to_zero_one_or_multiple_outputs() -> None:
    def select(value):
        if value == 0:
            return []
        return "even" if value % 2 == 0 else ["odd", "all"]

    emitted = check_operator(
        lambda room: OperatorHarness(
            SplitSpec(selector=select), side_outputs=["even", "odd", "all"], room=room
        ),
        Script().records([0, 1, 2, 3, 4]),
        side_outputs=["even", "odd", "all"],
    )
    assert [e for e in emitted if e.kind == "record"] == []
    with OperatorHarness(
        SplitSpec(selector=select), side_outputs=["even", "odd", "all"]
    ) as harness:
        harness.process_elements(0, 1, 2, 3, 4)
        assert harness.side_output("even") == [2, 4]
        assert harness.side_output("odd") == harness.side_output("all") == [1, 3]


def test_map_batches_accepts_and_returns_arrow_batches() -> None:
    import pyarrow as pa
    import pyarrow.compute as pc

    from flowyarn.records.batch import RecordBatch

    def double(batch: pa.RecordBatch) -> pa.RecordBatch:
        return pa.record_batch([pc.multiply(batch.column(0), 2)], names=["f0"])

    with OperatorHarness(MapBatchesSpec(function=double)) as harness:
        harness.process_batch(
            RecordBatch.from_columns(
                pa.record_batch([pa.array([1, 2])], names=["f0"]), Types.LONG()
            )
        )
        assert harness.records == [2, 4]


def stops(value: object) -> object:
    raise StopIteration


@pytest.mark.parametrize(
    "spec",
    [
        MapSpec(function=stops),
        FilterSpec(function=stops),
        FlatMapSpec(function=stops),
        SplitSpec(selector=stops),
    ],
)
@pytest.mark.parametrize("stamp", [None, 7])
def test_stop_iteration_from_user_function_is_an_error(spec, stamp):
    with OperatorHarness(spec) as harness, pytest.raises((StopIteration, RuntimeError)):
        harness.process_elements(1, 2, timestamps=stamp and [stamp, stamp])


class AtZero(Exception):
    pass


def fails_at_zero(value: int) -> int:
    if value == 0:
        raise AtZero
    return value


class Keyed(MapFunction, FlatMapFunction, FilterFunction):
    def open(self, runtime_context: RuntimeContext) -> None:
        self.seen = runtime_context.get_state(ValueStateDescriptor("seen", Types.INT()))

    def map(self, value: int) -> int:
        self.seen.update(value)
        return fails_at_zero(value)

    def flat_map(self, value: int):
        yield self.map(value)

    def filter(self, value: int) -> bool:
        return bool(self.map(value))


@pytest.mark.parametrize("keyed", [False, True])
@pytest.mark.parametrize("timed", [False, True])
@pytest.mark.parametrize("make", [MapSpec, FilterSpec, FlatMapSpec])
def test_results_of_earlier_records_are_emitted_before_a_user_function_error_is_raised(
    make, timed, keyed
) -> None:
    function = (lambda x: [fails_at_zero(x)]) if make is FlatMapSpec else fails_at_zero
    keys = (lambda x: x,) if keyed else ()
    harness = OperatorHarness(make(function=Keyed() if keyed else function), keys=keys).open()
    stamps = array("q", [10, 20, 30]) if timed else None
    with pytest.raises(AtZero):
        harness.process_batch(RecordBatch.from_rows([5, 6, 0, 7], stamps))
    assert harness.records == [5, 6]
    assert [element.timestamp for element in harness.emitted] == (
        [10, 20] if timed else [None, None]
    )


@pytest.mark.parametrize("make", [MapSpec, FilterSpec, FlatMapSpec])
def test_key_selector_error_propagates_even_if_key_is_unused(make) -> None:
    function = iter if make is FlatMapSpec else str
    harness = OperatorHarness(make(function=function), keys=(fails_at_zero,)).open()
    with pytest.raises(AtZero):
        harness.process_batch(RecordBatch.from_rows([0]))


def test_flat_map_function_may_return_none_or_a_very_long_list() -> None:
    harness = OperatorHarness(FlatMapSpec(function=lambda x: None if x < 0 else [x] * x)).open()
    harness.process_elements(-1, 2, 5000, 0, 1)
    assert harness.records == [2] * 2 + [5000] * 5000 + [1]
