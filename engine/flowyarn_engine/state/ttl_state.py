"""State objects with time-to-live (TTL), and the factory for keyed state objects."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import TYPE_CHECKING, Any

from flowyarn.datastream.state import (
    AggregatingStateDescriptor,
    ListStateDescriptor,
    MapState,
    MapStateDescriptor,
    ReducingStateDescriptor,
    State,
    StateDescriptor,
    ValueState,
    ValueStateDescriptor,
)
from flowyarn.errors import StateError
from flowyarn.records.values import no_copy
from flowyarn.system.clock import Clock
from flowyarn_engine.state.objects import (
    Cell,
    HashMapAggregatingState,
    HashMapReducingState,
    MapView,
    MergingListState,
    column_of,
)
from flowyarn_engine.state.ttl import Stamped, TimeToLive
from flowyarn_engine.state.types import resolve_state_type
from flowyarn_engine.state.values import Keep, check_elements

if TYPE_CHECKING:
    from flowyarn_engine.state.backends import Cursor, KeyedStateBackend
    from flowyarn_engine.state.table import StateTable


class TtlCell(Cell):
    """Storage for one value per key, where each value expires after the state's TTL."""

    def __init__(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, ttl: TimeToLive
    ) -> None:
        super().__init__(table, cursor)
        self._ttl = ttl

    def read(self) -> Any:
        """Return the value of the current key, or None if there is none.

        An expired value is deleted, and is returned only with `ReturnExpiredIfNotCleanedUp`. With
        `OnReadAndWrite`, reading an unexpired value restarts its TTL.
        """
        entry: Stamped | None = self.table.get(self.cursor.key)
        if entry is None:
            return None
        value, stamp_ms = entry
        ttl = self._ttl
        now_ms = ttl.now_ms()
        if stamp_ms + ttl.ttl_ms <= now_ms:
            self.delete()
            return value if ttl.show_expired else None
        if ttl.on_read:
            self._put(value, now_ms)
        return value

    def _put(self, value: Any, now_ms: int) -> None:
        key = self.cursor.key
        self.table.put(key, (value, now_ms))
        self._ttl.wrote(key, now_ms)

    def write(self, value: Any) -> None:
        if value is None:
            self.delete()
        else:
            self._put(value, self._ttl.now_ms())

    def merge_namespaces(
        self, key: Any, target: Any, sources: Iterable[Any], merge: Callable[[Any, Any], Any]
    ) -> None:
        """Merge a key's unexpired values from the `sources` namespaces into `target`.

        Combining two values restarts the TTL.
        """
        now_ms = self._ttl.now_ms()
        namespaces = [target, *sources]
        for namespace in namespaces:
            entry: Stamped | None = self.table.get((key, namespace))
            if entry is not None and self._ttl.expired(entry[1], now_ms):
                self.table.delete((key, namespace))

        def merge_stamped(a: Stamped, b: Stamped) -> Stamped:
            return merge(a[0], b[0]), now_ms

        super().merge_namespaces(key, target, namespaces, merge_stamped)
        self._ttl.wrote((key, target), now_ms)


class TtlListState(MergingListState):
    """List state whose elements expire individually.

    Args:
        state: The underlying list of `(value, last access in ms)` pairs.
    """

    def __init__(
        self, state: MergingListState, cursor: Cursor | KeyedStateBackend, ttl: TimeToLive
    ) -> None:
        self._state = state
        self._cursor = cursor
        self._ttl = ttl

    def get(self) -> list[Any]:
        entry: Any = self._state.get() or []
        now_ms = self._ttl.now_ms()
        expired_ms = now_ms - self._ttl.ttl_ms
        alive = [stamped for stamped in entry if stamped[1] > expired_ms]
        if self._ttl.on_read and alive:
            self._state.update([(value, now_ms) for value, _ in alive])
            self._ttl.wrote(self._cursor.key, now_ms)
        elif len(alive) != len(entry):
            self._state.update(alive)
        visible = entry if self._ttl.show_expired else alive
        return [value for value, _ in visible]

    def add(self, value: Any) -> None:
        self.add_all([value])

    def add_all(self, values: Iterable[Any]) -> None:
        self._state.add_all(self._stamped(values))

    def update(self, values: Iterable[Any]) -> None:
        self._state.update(self._stamped(values))

    def _stamped(self, values: Iterable[Any]) -> list[Stamped]:
        now_ms = self._ttl.now_ms()
        values = list(values)
        check_elements(values)
        stamped = [(value, now_ms) for value in values]
        self._ttl.wrote(self._cursor.key, now_ms)
        return stamped

    def clear(self) -> None:
        self._state.clear()

    def merge_namespaces(self, key: Any, target: Any, sources: Iterable[Any]) -> None:
        """Merge the key's lists from `sources` into `target` without refreshing their TTL."""
        self._state.merge_namespaces(key, target, sources)
        self._ttl.wrote((key, target), self._ttl.now_ms())


class TtlMapState(MapState[Any, Any]):
    """Map state whose values expire individually.

    Args:
        state: The underlying map with `(value, last access in ms)` pairs as values.
    """

    def __init__(
        self, state: MapState[Any, Stamped], cursor: Cursor | KeyedStateBackend, ttl: TimeToLive
    ) -> None:
        self._state = state
        self._cursor = cursor
        self._ttl = ttl

    def _apply_ttl(self, key: Any, entry: Stamped | None) -> Stamped | None:
        """Apply the TTL to a map entry that was just read, and return the entry or None.

        An expired entry is deleted, and is returned only with `ReturnExpiredIfNotCleanedUp`. With
        `OnReadAndWrite`, the TTL of an unexpired entry is restarted.
        """
        if entry is None:
            return None
        ttl = self._ttl
        now_ms = ttl.now_ms()
        if entry[1] + ttl.ttl_ms <= now_ms:
            self._state.remove(key)
            return entry if ttl.show_expired else None
        if ttl.on_read:
            self._state.put(key, (entry[0], now_ms))
            self._ttl.wrote(self._cursor.key, now_ms)
        return entry

    def get(self, key: Any) -> Any:
        """Return the value for `key`, or None."""
        value = self._apply_ttl(key, self._state.get(key))
        return None if value is None else value[0]

    def put(self, key: Any, value: Any) -> None:
        now_ms = self._ttl.now_ms()
        self._state.put(key, (value, now_ms))
        self._ttl.wrote(self._cursor.key, now_ms)

    def put_all(self, dict_value: dict[Any, Any]) -> None:
        now_ms = self._ttl.now_ms()
        self._state.put_all({key: (value, now_ms) for key, value in dict(dict_value).items()})
        self._ttl.wrote(self._cursor.key, now_ms)

    def remove(self, key: Any) -> None:
        self._state.remove(key)

    def contains(self, key: Any) -> bool:
        return self._apply_ttl(key, self._state.get(key)) is not None

    def items(self) -> Collection[tuple[Any, Any]]:
        items = self._state.items()
        if type(items) is MapView:
            return self._visible(items)
        entries = [(key, self._apply_ttl(key, stamped)) for key, stamped in items]
        return [(key, stamped[0]) for key, stamped in entries if stamped is not None]

    def _visible(self, items: MapView) -> MapView:
        """Apply the TTL to a map that is too large to load, and return its visible entries.

        The writes happen before the caller iterates, or they could undo the caller's own changes.
        Entries that are invisible anyway are left to the background cleanup, which saves a scan.
        """
        ttl = self._ttl
        expired_ms = -inf if ttl.show_expired else ttl.now_ms() - ttl.ttl_ms
        if ttl.on_read or ttl.show_expired:
            for key, stamped in items:
                self._apply_ttl(key, stamped)
        return MapView(
            lambda: ((key, value) for key, (value, stamp_ms) in items if stamp_ms > expired_ms)
        )

    def keys(self) -> Collection[Any]:
        return column_of(self.items(), 0)

    def values(self) -> Collection[Any]:
        return column_of(self.items(), 1)

    def is_empty(self) -> bool:
        return not any(self._apply_ttl(key, stamped) for key, stamped in self._state.items())

    def clear(self) -> None:
        self._state.clear()


class CellValueState(ValueState[Any]):
    """Value state with TTL."""

    def __init__(self, cell: TtlCell, keep: Keep) -> None:
        self.table = cell.table
        self._cell = cell
        self._keep = keep

    def value(self) -> Any:
        """Return the value of the current key, or None."""
        return self._cell.read()

    def update(self, value: Any) -> None:
        """Set the value of the current key, or delete it if `value` is None."""
        self._cell.write(self._keep(value))

    def clear(self) -> None:
        self._cell.delete()


def create_state(
    backend: KeyedStateBackend,
    descriptor: StateDescriptor,
    cursor: Cursor | KeyedStateBackend,
    clock: Clock,
    keep: Keep = no_copy,
) -> State:
    """Create the state object for a descriptor."""
    ttl = TimeToLive.of(descriptor, clock)
    by_namespace = cursor is not backend

    def table(kind: str) -> StateTable:
        # Per-window state may have the same name as per-key state. The prefix distinguishes them.
        name = f"window/{descriptor.name}" if by_namespace else descriptor.name
        opened = backend.table(name, kind, by_namespace, ttl is not None)
        opened.type = resolve_state_type(
            f"state {descriptor.name!r}", opened.type, descriptor.type_info
        )
        opened.expire(ttl)
        return opened

    def cell(kind: str) -> Cell:
        held_table = table(kind)
        return Cell(held_table, cursor) if ttl is None else TtlCell(held_table, cursor, ttl)

    if isinstance(descriptor, ValueStateDescriptor):
        state_table = table("value")
        if ttl is not None:
            return CellValueState(TtlCell(state_table, cursor, ttl), keep)
        return backend.value_state(state_table, cursor, keep)
    if isinstance(descriptor, ListStateDescriptor):
        values = backend.list_state(table("list"), cursor, keep)
        return values if ttl is None else TtlListState(values, cursor, ttl)
    if isinstance(descriptor, MapStateDescriptor):
        entries = backend.map_state(table("map"), cursor, keep)
        return entries if ttl is None else TtlMapState(entries, cursor, ttl)
    if isinstance(descriptor, ReducingStateDescriptor):
        function = descriptor.get_reduce_function()
        return HashMapReducingState(cell("reducing"), getattr(function, "reduce", function), keep)
    if isinstance(descriptor, AggregatingStateDescriptor):
        return HashMapAggregatingState(cell("aggregating"), descriptor.get_agg_function(), keep)
    raise StateError(f"{type(descriptor).__name__} is not supported for keyed state")
