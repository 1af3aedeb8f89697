from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable, Iterator
from operator import itemgetter
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import AggregateFunction
from flowyarn.datastream.state import (
    AggregatingStateDescriptor,
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    StateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.errors import StateError
from flowyarn.system.clock import ManualClock
from flowyarn_engine.keys.groups import key_group, key_group_range, subtask_for_key_group
from flowyarn_engine.state import table as table_module
from flowyarn_engine.state.backends import Cursor, KeyedStateBackend
from flowyarn_engine.state.factory import create_keyed_backend
from flowyarn_engine.state.snapshot import Piece

LONG = Types.LONG()


@pytest.fixture(autouse=True, scope="module", params=["hashmap", "rocksdb"])
def kind(request: pytest.FixtureRequest) -> Iterator[str]:
    """Run every test in this module with both state backends."""
    global _kind
    _kind = request.param
    yield _kind
    _kind = "hashmap"


_kind = "hashmap"
_DIRECTORY = "/dev/shm" if os.path.isdir("/dev/shm") else tempfile.gettempdir()


def backend(
    clock: ManualClock | None = None, kind: str = "", key_groups: range | None = None
) -> KeyedStateBackend:
    options = {"state.backend.type": kind or _kind, "state.backend.rocksdb.localdir": _DIRECTORY}
    return create_keyed_backend(options, 128, clock or ManualClock(), key_groups=key_groups)


class Mean(AggregateFunction):
    def create_accumulator(self):
        return 0, 0

    def add(self, value, accumulator):
        return accumulator[0] + value, accumulator[1] + 1

    def get_result(self, accumulator):
        return accumulator[0] / accumulator[1]

    def merge(self, acc_a, acc_b):
        return acc_a[0] + acc_b[0], acc_a[1] + acc_b[1]


def test_all_state_types_are_scoped_to_current_key() -> None:
    one = backend()
    value = one.get_state(ValueStateDescriptor("v", LONG))
    items = one.get_state(ListStateDescriptor("l", LONG))
    mapping = one.get_state(MapStateDescriptor("m", Types.STRING(), LONG))
    total = one.get_state(ReducingStateDescriptor("r", lambda a, b: a + b, LONG))
    mean = one.get_state(AggregatingStateDescriptor("a", Mean(), LONG))
    for key, numbers in (("x", [1, 2, 3]), ("y", [10])):
        one.key = key
        assert value.value() is None and items.get() == [] and mapping.is_empty()
        assert total.get() is None and mean.get() is None
        for number in numbers:
            value.update(number)
            items.add(number)
            mapping.put(str(number), number)
            total.add(number)
            mean.add(number)
    one.key = "x"
    assert value.value() == 3 and list(items) == [1, 2, 3] and total.get() == 6 and mean.get() == 2
    assert sorted(mapping.items()) == [("1", 1), ("2", 2), ("3", 3)] and "2" in mapping
    mapping.remove("2")
    items.update([7])
    items.add_all([8, 9])
    value.update(None)
    total.clear()
    assert sorted(mapping.keys()) == ["1", "3"] and items.get() == [7, 8, 9]
    assert value.value() is None and total.get() is None
    one.key = "y"
    assert value.value() == 10 and mapping["10"] == 10


def test_state_name_cannot_be_reused_for_another_state_type() -> None:
    one = backend()
    one.get_state(ValueStateDescriptor("v", LONG))
    with pytest.raises(StateError, match="'v'"):
        one.get_state(ListStateDescriptor("v", LONG))


operations = st.lists(
    st.tuples(
        st.sampled_from(["put", "add", "delete", "cut", "write", "write", "write"]),
        st.sampled_from("abc"),
        st.integers(0, 9),
    ),
    max_size=60,
)


@pytest.mark.slow(after=1)
@settings(max_examples=150, deadline=None)
@given(operations)
def test_snapshot_is_isolated_from_later_writes(steps) -> None:
    one = backend()
    states = _states(one)
    model: dict = {}
    pieces = None
    with patch.object(table_module, "PIECE_ENTRIES", 1):
        for what, key, number in steps:
            one.key = key
            value, items = states
            if what == "put":
                value.update(number)
                model.setdefault(key, [None, []])[0] = number
            elif what == "add":
                items.add([number])
                items.get()[-1].append(0)  # the list is a copy, but its elements are shared
                model.setdefault(key, [None, []])[1].append([number, 0])
            elif what == "delete":
                value.clear()
                items.clear()
                model.pop(key, None)
            elif what == "cut":  # a new snapshot aborts the previous snapshot
                pieces, written = one.snapshot(), []
                then = {k: [v[0], [list(i) for i in v[1]]] for k, v in model.items()}
            elif pieces is not None:
                piece = next(pieces, None)
                if piece is not None:
                    written.append(piece)
                    continue
                pieces = None
                assert _contents(restored(backend(), written)) == _model(then)
    assert _contents(one) == _model(model)


def restored(one: KeyedStateBackend, pieces: Iterable[Piece]) -> KeyedStateBackend:
    for piece in pieces:
        one.restore(piece)
    return one


def test_starting_a_new_snapshot_aborts_the_unfinished_previous_one() -> None:
    one = backend(kind="hashmap")
    one.key = "k"
    _states(one)[0].update(1)
    first, second = one.snapshot(), one.snapshot()
    with pytest.raises(AssertionError, match="was aborted"):
        list(first)
    assert len(list(second)) == 1


@pytest.mark.extended(except_every=3)
@pytest.mark.slow(after=1)
@pytest.mark.parametrize("parallelism", [1, 3, 4])
def test_each_subtask_restores_only_its_key_groups(parallelism: int) -> None:
    cursor, pieces = Cursor(), []
    for subtask in range(4):
        one = backend(key_groups=key_group_range(subtask, 128, 4))
        plain, by_window = _states(one)[0], one.get_state(ListStateDescriptor("l", LONG), cursor)
        for key in range(100):
            if subtask_for_key_group(key_group(key, 128), 128, 4) == subtask:
                one.key, cursor.key = key, (key, 5)
                plain.update(key)
                by_window.add(key)
                one.timer_queue("timers").add(key, key)
        pieces += one.snapshot()
    found = []
    for subtask in range(parallelism):
        again = backend(key_groups=key_group_range(subtask, 128, parallelism))
        restored(again, pieces)
        keys = again.table("v", "value", False).keys()
        assert {subtask_for_key_group(key_group(k, 128), 128, parallelism) for k in keys} == {
            subtask
        }
        assert set(map(itemgetter(0), again.table("window/l", "list", True).keys())) == set(keys)
        assert [key for _, key, _ in again.timer_queue("timers").due(100)] == sorted(keys)
        found += keys
    assert sorted(found) == list(range(100))


def _states(one: KeyedStateBackend):
    return (
        one.get_state(ValueStateDescriptor("v", LONG)),
        one.get_state(ListStateDescriptor("l", LONG)),
    )


def _contents(one: KeyedStateBackend) -> dict:
    value, items = _states(one)
    found = {}
    for key in "abc":
        one.key = key
        if value.value() is not None or items.get():
            found[key] = (value.value(), items.get())
    return found


def _model(model: dict) -> dict:
    return {k: (v[0], v[1]) for k, v in model.items() if v[0] is not None or v[1]}


def ttl(update=StateTtlConfig.UpdateType.OnCreateAndWrite, visibility=None) -> StateTtlConfig:
    builder = StateTtlConfig.new_builder(Time.milliseconds(10)).set_update_type(update)
    if visibility is not None:
        builder = builder.set_state_visibility(visibility)
    return builder.build()


def test_values_expire_after_ttl() -> None:
    clock = ManualClock(1000)
    one = backend(clock)
    descriptors = (
        ValueStateDescriptor("v", LONG),
        ListStateDescriptor("l", LONG),
        MapStateDescriptor("m", LONG, LONG),
    )
    for descriptor in descriptors:
        descriptor.enable_time_to_live(ttl())
    value, items, mapping = map(one.get_state, descriptors)
    one.key = "k"
    value.update(1)
    items.add(1)
    mapping.put(1, 1)
    clock.advance(6)
    items.add(2)
    mapping.put(2, 2)
    assert value.value() == 1 and items.get() == [1, 2] and len(mapping.items()) == 2
    clock.advance(5)
    written = list(one.snapshot())
    assert value.value() is None and items.get() == [2] and mapping.keys() == [2]
    again = backend(clock)
    restored(again, written)
    again.key = "k"
    assert again.get_state(descriptors[1]).get() == [2]
    assert again.get_state(descriptors[0]).value() is None


def test_ttl_supports_refresh_on_read_and_returning_expired_values() -> None:
    clock = ManualClock()
    one = backend(clock)
    refreshed = ValueStateDescriptor("r", LONG)
    refreshed.enable_time_to_live(ttl(StateTtlConfig.UpdateType.OnReadAndWrite))
    shown = ValueStateDescriptor("s", LONG)
    shown.enable_time_to_live(
        ttl(visibility=StateTtlConfig.StateVisibility.ReturnExpiredIfNotCleanedUp)
    )
    reads, shows = one.get_state(refreshed), one.get_state(shown)
    one.key = "k"
    reads.update(1)
    shows.update(2)
    for _ in range(3):
        clock.advance(8)
        assert reads.value() == 1
    assert shows.value() == 2 and shows.value() is None, "returned once, then cleaned up"


def test_namespace_merge_skips_expired_values() -> None:
    clock, cursor = ManualClock(), Cursor()
    one = backend(clock)
    descriptors = (
        ListStateDescriptor("l", LONG),
        ReducingStateDescriptor("r", lambda a, b: a + b, LONG),
        AggregatingStateDescriptor("a", Mean(), LONG),
    )
    for descriptor in descriptors:
        descriptor.enable_time_to_live(ttl())
    states = [one.get_state(descriptor, cursor) for descriptor in descriptors]
    for window, wait_ms in ((1, 6), (2, 5), (3, 0)):
        cursor.key = "k", window
        for state in states:
            state.add(window)
        clock.advance(wait_ms)
    for state in states:
        state.merge_namespaces("k", 3, [1, 2, 3])
    assert [state.get() for state in states] == [[3, 2], 5, 2.5]
    clock.advance(6)
    assert [state.get() for state in states] == [[3], 5, 2.5], (
        "merging must restart the TTL of values"
    )


def test_ttl_can_be_enabled_on_restored_state() -> None:
    clock = ManualClock()
    one = backend(clock)
    one.key = "k"
    one.get_state(ValueStateDescriptor("v", LONG)).update(5)
    again = backend(clock)
    restored(again, one.snapshot())
    descriptor = ValueStateDescriptor("v", LONG)
    descriptor.enable_time_to_live(ttl())
    state = again.get_state(descriptor)
    again.key = "k"
    assert state.value() == 5
    clock.advance(11)
    assert state.value() is None


def test_expired_state_is_cleaned_up_without_reads() -> None:
    clock = ManualClock(1_000)
    one = backend(clock, "hashmap")
    descriptors = (
        ValueStateDescriptor("v", LONG),
        ListStateDescriptor("l", LONG),
        MapStateDescriptor("m", LONG, LONG),
    )
    for descriptor in descriptors:
        descriptor.enable_time_to_live(ttl())
    value, items, mapping = map(one.get_state, descriptors)
    for number in range(500):
        clock.advance(1)
        one.key = number
        value.update(number)
        one.key = number % 7  # these keys stay active, so only their old elements expire
        items.add(number)
        mapping.put(number, number)
    tables = [one._tables[name] for name in "vlm"]
    assert len(tables[0].entries) < 30
    for table in tables[1:]:
        assert len(table.entries) == 7 and max(map(len, table.entries.values())) < 5
    one.key = 499
    assert value.value() == 499


def test_expired_restored_state_is_cleaned_up() -> None:
    clock = ManualClock()
    one = backend(clock, "hashmap")
    descriptor = ValueStateDescriptor("v", LONG)
    descriptor.enable_time_to_live(ttl())
    for key in range(100):
        one.key = key
        one.get_state(descriptor).update(key)
    again = backend(clock, "hashmap")
    restored(again, one.snapshot())
    state = again.get_state(descriptor)
    clock.advance(30)
    again.key = "new"
    for number in range(50):
        state.update(number)
    assert list(again._tables["v"].entries) == ["new"]


def test_background_cleanup_can_be_disabled() -> None:
    clock = ManualClock()
    one = backend(clock, "hashmap")
    descriptor = ValueStateDescriptor("v", LONG)
    builder = StateTtlConfig.new_builder(Time.milliseconds(10)).disable_cleanup_in_background()
    descriptor.enable_time_to_live(builder.build())
    state = one.get_state(descriptor)
    for number in range(100):
        clock.advance(1)
        one.key = number
        state.update(number)
    assert len(one._tables["v"].entries) == 100


@pytest.mark.slow
def test_list_state_rejects_none_with_and_without_ttl() -> None:
    one = backend()
    one.key = "k"
    expiring = ListStateDescriptor("e", LONG)
    expiring.enable_time_to_live(ttl())
    for descriptor in (expiring, ListStateDescriptor("l", LONG)):
        state = one.get_state(descriptor)
        for write in (state.add, lambda value, state=state: state.add_all([1, value])):
            with pytest.raises(StateError, match="cannot add None"):
                write(None)
        assert state.get() == []


STRING, ANY = Types.STRING(), Types.PICKLED_BYTE_ARRAY()
SUM = lambda a, b: a + b  # noqa: E731


@pytest.mark.parametrize(
    ("before", "now", "message"),
    [
        (ValueStateDescriptor("s", LONG), ValueStateDescriptor("s", STRING), "Long.* String"),
        (ValueStateDescriptor("s", LONG), ValueStateDescriptor("s", Types.INT()), "Long.* Integer"),
        (ListStateDescriptor("s", LONG), ListStateDescriptor("s", STRING), "List<Long>"),
        (MapStateDescriptor("s", LONG, ANY), MapStateDescriptor("s", STRING, ANY), "<Long, any>"),
        (
            ReducingStateDescriptor("s", SUM, LONG),
            ReducingStateDescriptor("s", SUM, STRING),
            "Long, and is declared as String",
        ),
        (
            AggregatingStateDescriptor("s", Mean(), Types.TUPLE([LONG, LONG])),
            AggregatingStateDescriptor("s", Mean(), Types.TUPLE([LONG, LONG, LONG])),
            "Tuple<Long, Long>, and is declared as Tuple<Long, Long, Long>",
        ),
        (
            ValueStateDescriptor("s", Types.ROW_NAMED(["a"], [LONG])),
            ValueStateDescriptor("s", Types.ROW_NAMED(["b"], [LONG])),
            "",
        ),
        (ValueStateDescriptor("s", LONG), ValueStateDescriptor("s", ANY), ""),
        (ListStateDescriptor("s", ANY), ListStateDescriptor("s", LONG), ""),
    ],
    ids=str,
)
@pytest.mark.parametrize("as_files", [False, True])
def test_restored_keyed_state_rejects_incompatible_type(
    before: StateDescriptor, now: StateDescriptor, message: str, as_files: bool
) -> None:
    one = backend()
    one.key = 1
    state: Any = one.get_state(before)
    if isinstance(before, MapStateDescriptor):
        state.put(5, 5)
    else:
        (state.update if isinstance(before, ValueStateDescriptor) else state.add)(5)
    again = restored(backend(), one.snapshot(as_files))
    if message:
        with pytest.raises(StateError, match=f"'s' was saved as .*{message}"):
            again.get_state(now)
        again.get_state(before)
    else:
        again.get_state(now)
