"""Reads the state of a single key for inspection, and copies it into another backend.

State is read through the state objects that the user function holds, so the backend and the
time-to-live (TTL) settings apply exactly as they do for the function.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from msgspec import Struct

from flowyarn.datastream.state import AggregatingState, ListState, MapState, ReducingState
from flowyarn_engine.state.backends import KeyedStateBackend
from flowyarn_engine.state.table import StateTable

#: The stored size of the largest list or map that is loaded. A captured call could not hold more.
_LOADED_BYTES_MAX: Final = 1 << 20


class _Omitted:
    def __repr__(self) -> str:
        return "<too large to capture>"


class KeyState(Struct, frozen=True):
    """The contents of one state for one key, or for one key and window.

    Attributes:
        name: The name of the state descriptor.
        content: The kind of the state's table, such as "value", "list" or "map".
        value: The stored value. For aggregating state, this is the accumulator.
        of_window: Whether the state is scoped to a window in addition to the key.
    """

    name: str
    content: str
    value: Any
    of_window: bool = False


def state_of_key(backend: KeyedStateBackend) -> list[KeyState]:
    """Return the non-empty states of the backend's current key.

    A list or map that is too large to load contains only a placeholder.
    """
    key_states = []
    for (name, _, cursor), (state, _) in backend._states.items():
        table = backend._tables[name]
        if isinstance(state, ListState | MapState) and _is_huge(state, table):
            value: Any = {"": _Omitted()} if isinstance(state, MapState) else [_Omitted()]
        else:
            value = _read(state)
        if value is not None:
            key_states.append(KeyState(name, table.kind, value, cursor != id(None)))
    return key_states


def _is_huge(collection: Any, table: StateTable) -> bool:
    return table.exceeds_on_disk(collection._cursor.key, _LOADED_BYTES_MAX)


def _read(state: Any) -> Any:
    if isinstance(state, MapState):
        return dict(state.items()) or None
    if isinstance(state, ListState):
        return list(state.get() or ()) or None
    if isinstance(state, AggregatingState):
        return state._cell.read()  # type: ignore[attr-defined]
    return state.get() if isinstance(state, ReducingState) else state.value()


def put_state(
    backend: KeyedStateBackend, key: Any, window: Any, states: Iterable[KeyState]
) -> None:
    """Set the states of a key. Call this before opening the functions that use them."""
    for state in states:
        table = backend.table(state.name, state.content, state.of_window)
        table.put((key, window) if state.of_window else key, state.value)
