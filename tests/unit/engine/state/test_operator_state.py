from __future__ import annotations

from itertools import chain

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.state import ListStateDescriptor, MapStateDescriptor
from flowyarn.errors import StateError
from flowyarn_engine.state.operator_state import OperatorStateBackend, ReadOnlyView

RULES = MapStateDescriptor("rules", Types.STRING(), Types.LONG())
OFFSETS = ListStateDescriptor("offsets", Types.LONG())
ALL_OFFSETS = ListStateDescriptor("all-offsets", Types.LONG())


def test_restoring_several_subtasks_merges_list_state_and_keeps_one_broadcast_state() -> None:
    first, second = OperatorStateBackend(), OperatorStateBackend()
    for backend in (first, second):
        state = backend.get_broadcast_state(RULES)
        state.put("a", 1)
        state.put_all({"b": 2, "c": 3})
        state.remove("c")
        backend.get_list_state(OFFSETS).add(5)
        backend.get_union_list_state(ALL_OFFSETS).add_all([6])
    cuts = [first.snapshot(), second.snapshot(with_broadcast=False)]
    first.get_broadcast_state(RULES).clear()
    restored = OperatorStateBackend()
    for piece in chain(*cuts):
        restored.restore(piece)
    assert dict(restored.get_broadcast_state(RULES).items()) == {"a": 1, "b": 2}
    assert list(restored.get_list_state(OFFSETS)) == [5, 5]
    assert list(restored.get_union_list_state(ALL_OFFSETS)) == [6, 6]
    assert OperatorStateBackend().is_empty() and not restored.is_empty()


def test_operator_state_rejects_incompatible_descriptor() -> None:
    original, restored = OperatorStateBackend(), OperatorStateBackend()
    original.get_broadcast_state(RULES).put("a", 1)
    original.get_list_state(OFFSETS).add(5)
    for piece in original.snapshot():
        restored.restore(piece)
    for backend in (restored, original):
        with pytest.raises(StateError, match=r"'rules' was saved as Map<String, Long>, and is de"):
            backend.get_broadcast_state(MapStateDescriptor("rules", Types.STRING(), Types.STRING()))
        with pytest.raises(StateError, match=r"as List<Long>, and is declared as List<String>"):
            backend.get_list_state(ListStateDescriptor("offsets", Types.STRING()))
        with pytest.raises(StateError, match="as both list state and union list state"):
            backend.get_union_list_state(OFFSETS)
        assert list(backend.get_list_state(OFFSETS)) == [5]


def test_broadcast_state_view_is_read_only() -> None:
    state = OperatorStateBackend().get_broadcast_state(RULES)
    state["a"] = 1
    view = ReadOnlyView(state)
    assert view["a"] == 1 and "a" in view and list(view) == ["a"] and view.values() == [1]
    assert not view.is_empty() and view.items() == [("a", 1)]
    with pytest.raises(StateError, match="non-broadcast side"):
        view.clear()
