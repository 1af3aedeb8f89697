"""What one key has: its state and its timers, read for people, and put into another backend.

State is read through the objects that the function has been given, so every backend and every
time-to-live has its say, as it would for the function itself.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import Struct

from flowyarn.datastream.state import AggregatingState, ListState, MapState, ReducingState
from flowyarn_engine.state.backends import KeyedStateBackend


class KeyState(Struct, frozen=True):
    """One state of one key, or of a window of it.

    Attributes:
        name: the descriptor's.
        content: what the backend calls the state's table: "value", "list", "map" ...
        value: what is in it. Of aggregating state it is the accumulator.
        of_window: the state is of a window, not of the key alone.
    """

    name: str
    content: str
    value: Any
    of_window: bool = False


def state_of_key(backend: KeyedStateBackend) -> list[KeyState]:
    """The state of the backend's current key that is not empty."""
    found = []
    for (name, _, cursor), (state, _) in backend._states.items():
        value = _read(state)
        if value is not None:
            content = backend._tables[name].kind
            found.append(KeyState(name, content, value, cursor != id(None)))
    return found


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
    """Give a key this state, before the functions that use it are opened."""
    for state in states:
        table = backend.table(state.name, state.content, state.of_window)
        table.put((key, window) if state.of_window else key, state.value)
