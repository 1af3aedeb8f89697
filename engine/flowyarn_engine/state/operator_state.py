"""Operator state (broadcast, list and union state), scoped to a subtask instead of a key.

Operator state is stored in memory. Broadcast state is identical in all subtasks, so they all
restore from a single copy.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any

from flowyarn.datastream.state import (
    BroadcastState,
    ListState,
    ListStateDescriptor,
    MapStateDescriptor,
    OperatorStateStore,
    ReadOnlyBroadcastState,
)
from flowyarn.errors import StateError
from flowyarn.records.values import defensive_copy
from flowyarn_engine.state import pickling
from flowyarn_engine.state.snapshot import Piece, StateInfo, items_of, items_piece
from flowyarn_engine.state.table import MemoryTable
from flowyarn_engine.state.types import resolve_state_type
from flowyarn_engine.state.values import Keep


class HashMapBroadcastState(BroadcastState[Any, Any]):
    """Broadcast state backed by a `MemoryTable`."""

    def __init__(self, name: str, keep: Keep) -> None:
        self.table = MemoryTable(name, "value")
        self._keep = keep

    def get(self, key: Any) -> Any:
        """Return the value for `key`, or None."""
        return self.table.get(key)

    def contains(self, key: Any) -> bool:
        return key in self.table.entries

    def items(self) -> list[tuple[Any, Any]]:
        return list(self.table.items())

    def keys(self) -> list[Any]:
        return self.table.keys()

    def values(self) -> list[Any]:
        return [value for _, value in self.table.items()]

    def is_empty(self) -> bool:
        return not self.table.entries

    def put(self, key: Any, value: Any) -> None:
        self.table.put(key, self._keep(value))

    def put_all(self, dict_value: dict[Any, Any]) -> None:
        for key, value in dict(dict_value).items():
            self.put(key, value)

    def remove(self, key: Any) -> None:
        """Delete the entry for `key`, if it exists."""
        self.table.delete(key)

    def clear(self) -> None:
        self.table.entries.clear()


class ReadOnlyView(ReadOnlyBroadcastState[Any, Any]):
    """A read-only view of broadcast state."""

    def __init__(self, state: HashMapBroadcastState) -> None:
        self._state = state
        self._table = state.table

    def get(self, key: Any) -> Any:
        """Return the value for `key`, or None."""
        table = self._table
        return table.entries.get(key) if table.cutting is None else table.get(key)

    def contains(self, key: Any) -> bool:
        return self._state.contains(key)

    def items(self) -> list[tuple[Any, Any]]:
        return self._state.items()

    def keys(self) -> list[Any]:
        return self._state.keys()

    def values(self) -> list[Any]:
        return self._state.values()

    def is_empty(self) -> bool:
        return self._state.is_empty()

    def clear(self) -> None:
        """Raise `StateError`, because only the broadcast side may modify broadcast state."""
        raise StateError(
            "cannot modify broadcast state on the non-broadcast side",
            hint="modify it in process_broadcast_element",
        )


class OperatorListState(ListState[Any]):
    """Operator list state or union list state, backed by a Python list."""

    def __init__(self, items: list[Any], keep: Keep) -> None:
        self._items = items
        self._keep = keep

    def get(self) -> list[Any]:
        return list(self._items)

    def add(self, value: Any) -> None:
        self._items.append(self._keep(value))

    def add_all(self, values: Iterable[Any]) -> None:
        self._items.extend(map(self._keep, values))

    def update(self, values: Iterable[Any]) -> None:
        self._items[:] = map(self._keep, values)

    def clear(self) -> None:
        self._items.clear()


class OperatorStateBackend(OperatorStateStore):
    """The store for the operator state of one operator in one subtask.

    Attributes:
        keep: Applied to values that functions put into state. By default, it copies them to protect
            them from later mutation.
    """

    def __init__(self) -> None:
        self.keep: Keep = defensive_copy
        self._broadcast: dict[str, HashMapBroadcastState] = {}
        self._lists: dict[str, list[Any]] = {}
        self._unions: dict[str, list[Any]] = {}
        #: The declared types of list and union states, by name.
        self._types: dict[str, str] = {}

    def get_broadcast_state(self, state_descriptor: MapStateDescriptor) -> HashMapBroadcastState:
        state = self._broadcast_named(state_descriptor.name)
        table = state.table
        table.type = resolve_state_type(
            f"state {table.name!r}", table.type, state_descriptor.type_info
        )
        return state

    def _broadcast_named(self, name: str) -> HashMapBroadcastState:
        state = self._broadcast.get(name)
        if state is None:
            state = self._broadcast[name] = HashMapBroadcastState(name, self.keep)
        return state

    def get_list_state(self, state_descriptor: ListStateDescriptor) -> OperatorListState:
        """Return a list state, whose items are redistributed on rescaling."""
        return self._list_state(state_descriptor, self._lists, self._unions)

    def get_union_list_state(self, state_descriptor: ListStateDescriptor) -> OperatorListState:
        """Return a union list state, in which each subtask restores the items of all subtasks."""
        return self._list_state(state_descriptor, self._unions, self._lists)

    def _list_state(
        self,
        descriptor: ListStateDescriptor,
        lists: dict[str, list[Any]],
        others: dict[str, list[Any]],
    ) -> OperatorListState:
        name = descriptor.name
        if name in others:
            raise StateError(
                f"state {name!r} is used as both list state and union list state",
                detail="the conflicting declaration is in this operator or in the restored "
                "snapshot",
                hint="keep the original declaration, or give the two states different names",
            )
        self._types[name] = resolve_state_type(
            f"state {name!r}", self._types.get(name, ""), descriptor.type_info
        )
        return OperatorListState(lists.setdefault(name, []), self.keep)

    def broadcast_entries(self) -> dict[str, dict[Any, Any]]:
        """Return the entries of each broadcast state, by state name."""
        return {name: dict(state.items()) for name, state in self._broadcast.items()}

    def put_broadcast(self, name: str, entries: dict[Any, Any]) -> None:
        """Add entries to the named broadcast state, creating the state if necessary."""
        self._broadcast_named(name).put_all(entries)

    def is_empty(self) -> bool:
        """Return whether no state has been registered or restored."""
        return not (self._broadcast or self._lists or self._unions)

    def snapshot(self, with_broadcast: bool = True) -> Iterator[Piece]:
        """Take a snapshot of the state. Lists are short, so they are serialized immediately.

        Args:
            with_broadcast: Whether to include broadcast state, which is identical in all subtasks.
        """
        types = self._types
        pieces = [
            *(items_piece(name, items, "list", types[name]) for name, items in self._lists.items()),
            *(
                items_piece(name, items, "union", types[name])
                for name, items in self._unions.items()
            ),
        ]
        broadcast = [
            (StateInfo(name, "broadcast", type=state.table.type), state.table.snapshot(0))
            for name, state in self._broadcast.items()
            if with_broadcast
        ]
        return chain(pieces, (Piece(info, *part) for info, parts in broadcast for part in parts))

    def abort_snapshot(self) -> None:
        """Discard the unwritten part of the snapshot in progress."""
        for state in self._broadcast.values():
            state.table.abort_snapshot()

    def restore(self, piece: Piece) -> None:
        """Restore a snapshot piece that was assigned to this subtask."""
        name = piece.state.name
        if piece.state.distribution == "broadcast":
            table = self._broadcast_named(name).table
            table.type = piece.state.type
            for keys, values in pickling.loads_all(piece.data):
                table.put_all(dict(zip(keys, values, strict=True)))
            return
        lists = self._lists if piece.state.distribution == "list" else self._unions
        lists.setdefault(name, []).extend(items_of(piece))
        self._types[name] = piece.state.type
