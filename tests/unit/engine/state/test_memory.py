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
    state_backend = backend()
    value = state_backend.get_state(ValueStateDescriptor("v", LONG))
    items = state_backend.get_state(ListStateDescriptor("l", LONG))
    mapping = state_backend.get_state(MapStateDescriptor("m", Types.STRING(), LONG))
    total = state_backend.get_state(ReducingStateDescriptor("r", lambda a, b: a + b, LONG))
    mean = state_backend.get_state(AggregatingStateDescriptor("a", Mean(), LONG))
    for key, numbers in (("x", [1, 2, 3]), ("y", [10])):
        state_backend.key = key
        assert value.value() is None and items.get() == [] and mapping.is_empty()
        assert total.get() is None and mean.get() is None
        for number in numbers:
            value.update(number)
            items.add(number)
            mapping.put(str(number), number)
            total.add(number)
            mean.add(number)
    state_backend.key = "x"
    assert value.value() == 3 and list(items) == [1, 2, 3] and total.get() == 6 and mean.get() == 2
    assert sorted(mapping.items()) == [("1", 1), ("2", 2), ("3", 3)] and "2" in mapping
    mapping.remove("2")
    items.update([7])
    items.add_all([8, 9])
    value.update(None)
    total.clear()
    assert sorted(mapping.keys()) == ["1", "3"] and items.get() == [7, 8, 9]
    assert value.value() is None and total.get() is None
    state_backend.key = "y"
    assert value.value() == 10 and mapping["10"] == 10


def test_state_name_cannot_be_reused_for_another_state_type() -> None:
    state_backend = backend()
    state_backend.get_state(ValueStateDescriptor("v", LONG))
    with pytest.raises(StateError, match="'v'"):
        state_backend.get_state(ListStateDescriptor("v", LONG))


operations = st.lists(
    st.tuples(
        st.sampled_from(["put", "add", "delete", "cut", "write", "write", "write"]),
        st.sampled_from("abc"),
        st.integers(0, 9),
    ),
    max_size=60,
)


@pytest.mark.extended(except_for=["hashmap"])
@settings(max_examples=150, deadline=None)
@given(operations)
def test_snapshot_is_isolated_from_later_writes(steps) -> None:
    state_backend = backend()
    states = _states(state_backend)
    model: dict = {}
    pieces = None
    with patch.object(table_module, "PIECE_ENTRIES", 1):
        for action, key, number in steps:
            state_backend.key = key
            value, items = states
            if action == "put":
                value.update(number)
                model.setdefault(key, [None, []])[0] = number
            elif action == "add":
                items.add([number])
                items.get()[-1].append(0)  # the list is a copy, but its elements are shared
                model.setdefault(key, [None, []])[1].append([number, 0])
            elif action == "delete":
                value.clear()
                items.clear()
                model.pop(key, None)
            elif action == "cut":  # a new snapshot aborts the previous snapshot
                pieces, written = state_backend.snapshot(), []
                then = {k: [v[0], [list(i) for i in v[1]]] for k, v in model.items()}
            elif pieces is not None:
                piece = next(pieces, None)
                if piece is not None:
                    written.append(piece)
                    continue
                pieces = None
                assert _contents(restored(backend(), written)) == _model(then)
    assert _contents(state_backend) == _model(model)


def restored(state_backend: KeyedStateBackend, pieces: Iterable[Piece]) -> KeyedStateBackend:
    for piece in pieces:
        state_backend.restore(piece)
    return state_backend


def test_starting_a_new_snapshot_aborts_the_unfinished_previous_one() -> None:
    state_backend = backend(kind="hashmap")
    state_backend.key = "k"
    _states(state_backend)[0].update(1)
    first, second = state_backend.snapshot(), state_backend.snapshot()
    with pytest.raises(AssertionError, match="was aborted"):
        list(first)
    assert len(list(second)) == 1


@pytest.mark.extended(except_for=["hashmap-1"])
@pytest.mark.parametrize("parallelism", [1, 3, 4])
def test_each_subtask_restores_only_its_key_groups(parallelism: int) -> None:
    cursor, pieces = Cursor(), []
    for subtask in range(4):
        state_backend = backend(key_groups=key_group_range(subtask, 128, 4))
        plain, by_window = (
            _states(state_backend)[0],
            state_backend.get_state(ListStateDescriptor("l", LONG), cursor),
        )
        for key in range(100):
            if subtask_for_key_group(key_group(key, 128), 128, 4) == subtask:
                state_backend.key, cursor.key = key, (key, 5)
                plain.update(key)
                by_window.add(key)
                state_backend.timer_queue("timers").add(key, key)
        pieces += state_backend.snapshot()
    restored_keys = []
    for subtask in range(parallelism):
        restored_backend = backend(key_groups=key_group_range(subtask, 128, parallelism))
        restored(restored_backend, pieces)
        keys = restored_backend.table("v", "value", False).keys()
        assert {subtask_for_key_group(key_group(k, 128), 128, parallelism) for k in keys} == {
            subtask
        }
        assert set(
            map(itemgetter(0), restored_backend.table("window/l", "list", True).keys())
        ) == set(keys)
        assert [key for _, key, _ in restored_backend.timer_queue("timers").due(100)] == sorted(
            keys
        )
        restored_keys += keys
    assert sorted(restored_keys) == list(range(100))


def _states(state_backend: KeyedStateBackend):
    return (
        state_backend.get_state(ValueStateDescriptor("v", LONG)),
        state_backend.get_state(ListStateDescriptor("l", LONG)),
    )


def _contents(state_backend: KeyedStateBackend) -> dict:
    value, items = _states(state_backend)
    contents = {}
    for key in "abc":
        state_backend.key = key
        if value.value() is not None or items.get():
            contents[key] = (value.value(), items.get())
    return contents


def _model(model: dict) -> dict:
    return {k: (v[0], v[1]) for k, v in model.items() if v[0] is not None or v[1]}


def ttl(update=StateTtlConfig.UpdateType.OnCreateAndWrite, visibility=None) -> StateTtlConfig:
    builder = StateTtlConfig.new_builder(Time.milliseconds(10)).set_update_type(update)
    if visibility is not None:
        builder = builder.set_state_visibility(visibility)
    return builder.build()


def test_values_expire_after_ttl() -> None:
    clock = ManualClock(1000)
    state_backend = backend(clock)
    descriptors = (
        ValueStateDescriptor("v", LONG),
        ListStateDescriptor("l", LONG),
        MapStateDescriptor("m", LONG, LONG),
    )
    for descriptor in descriptors:
        descriptor.enable_time_to_live(ttl())
    value, items, mapping = map(state_backend.get_state, descriptors)
    state_backend.key = "k"
    value.update(1)
    items.add(1)
    mapping.put(1, 1)
    clock.advance(6)
    items.add(2)
    mapping.put(2, 2)
    assert value.value() == 1 and items.get() == [1, 2] and len(mapping.items()) == 2
    clock.advance(5)
    written = list(state_backend.snapshot())
    assert value.value() is None and items.get() == [2] and mapping.keys() == [2]
    restored_backend = backend(clock)
    restored(restored_backend, written)
    restored_backend.key = "k"
    assert restored_backend.get_state(descriptors[1]).get() == [2]
    assert restored_backend.get_state(descriptors[0]).value() is None


def test_ttl_supports_refresh_on_read_and_returning_expired_values() -> None:
    clock = ManualClock()
    state_backend = backend(clock)
    refreshed = ValueStateDescriptor("r", LONG)
    refreshed.enable_time_to_live(ttl(StateTtlConfig.UpdateType.OnReadAndWrite))
    visible = ValueStateDescriptor("s", LONG)
    visible.enable_time_to_live(
        ttl(visibility=StateTtlConfig.StateVisibility.ReturnExpiredIfNotCleanedUp)
    )
    reads, shows = state_backend.get_state(refreshed), state_backend.get_state(visible)
    state_backend.key = "k"
    reads.update(1)
    shows.update(2)
    for _ in range(3):
        clock.advance(8)
        assert reads.value() == 1
    assert shows.value() == 2 and shows.value() is None, "returned once, then cleaned up"


def test_namespace_merge_skips_expired_values() -> None:
    clock, cursor = ManualClock(), Cursor()
    state_backend = backend(clock)
    descriptors = (
        ListStateDescriptor("l", LONG),
        ReducingStateDescriptor("r", lambda a, b: a + b, LONG),
        AggregatingStateDescriptor("a", Mean(), LONG),
    )
    for descriptor in descriptors:
        descriptor.enable_time_to_live(ttl())
    states = [state_backend.get_state(descriptor, cursor) for descriptor in descriptors]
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
    state_backend = backend(clock)
    state_backend.key = "k"
    state_backend.get_state(ValueStateDescriptor("v", LONG)).update(5)
    restored_backend = backend(clock)
    restored(restored_backend, state_backend.snapshot())
    descriptor = ValueStateDescriptor("v", LONG)
    descriptor.enable_time_to_live(ttl())
    state = restored_backend.get_state(descriptor)
    restored_backend.key = "k"
    assert state.value() == 5
    clock.advance(11)
    assert state.value() is None


def test_expired_state_is_cleaned_up_without_reads() -> None:
    clock = ManualClock(1_000)
    state_backend = backend(clock, "hashmap")
    descriptors = (
        ValueStateDescriptor("v", LONG),
        ListStateDescriptor("l", LONG),
        MapStateDescriptor("m", LONG, LONG),
    )
    for descriptor in descriptors:
        descriptor.enable_time_to_live(ttl())
    value, items, mapping = map(state_backend.get_state, descriptors)
    for number in range(500):
        clock.advance(1)
        state_backend.key = number
        value.update(number)
        state_backend.key = number % 7  # these keys stay active, so only their old elements expire
        items.add(number)
        mapping.put(number, number)
    tables = [state_backend._tables[name] for name in "vlm"]
    assert len(tables[0].entries) < 30
    for table in tables[1:]:
        assert len(table.entries) == 7 and max(map(len, table.entries.values())) < 5
    state_backend.key = 499
    assert value.value() == 499


def test_expired_restored_state_is_cleaned_up() -> None:
    clock = ManualClock()
    state_backend = backend(clock, "hashmap")
    descriptor = ValueStateDescriptor("v", LONG)
    descriptor.enable_time_to_live(ttl())
    for key in range(100):
        state_backend.key = key
        state_backend.get_state(descriptor).update(key)
    restored_backend = backend(clock, "hashmap")
    restored(restored_backend, state_backend.snapshot())
    state = restored_backend.get_state(descriptor)
    clock.advance(30)
    restored_backend.key = "new"
    for number in range(50):
        state.update(number)
    assert list(restored_backend._tables["v"].entries) == ["new"]


def test_background_cleanup_can_be_disabled() -> None:
    clock = ManualClock()
    state_backend = backend(clock, "hashmap")
    descriptor = ValueStateDescriptor("v", LONG)
    builder = StateTtlConfig.new_builder(Time.milliseconds(10)).disable_cleanup_in_background()
    descriptor.enable_time_to_live(builder.build())
    state = state_backend.get_state(descriptor)
    for number in range(100):
        clock.advance(1)
        state_backend.key = number
        state.update(number)
    assert len(state_backend._tables["v"].entries) == 100


@pytest.mark.slow
def test_list_state_rejects_none_with_and_without_ttl() -> None:
    state_backend = backend()
    state_backend.key = "k"
    expiring = ListStateDescriptor("e", LONG)
    expiring.enable_time_to_live(ttl())
    for descriptor in (expiring, ListStateDescriptor("l", LONG)):
        state = state_backend.get_state(descriptor)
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
    state_backend = backend()
    state_backend.key = 1
    state: Any = state_backend.get_state(before)
    if isinstance(before, MapStateDescriptor):
        state.put(5, 5)
    else:
        (state.update if isinstance(before, ValueStateDescriptor) else state.add)(5)
    restored_backend = restored(backend(), state_backend.snapshot(as_files))
    if message:
        with pytest.raises(StateError, match=f"'s' was saved as .*{message}"):
            restored_backend.get_state(now)
        restored_backend.get_state(before)
    else:
        restored_backend.get_state(now)
