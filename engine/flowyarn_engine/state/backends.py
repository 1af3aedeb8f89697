"""The interface between operators and keyed state backends.

An operator sets `backend.key` before each call to user code that may access state. The backend's
state objects always refer to that key. All methods run on the task's thread, as does the iterator
that `snapshot` returns.

A backend does not depend on operators. It uses key groups, which are the unit in which state is
redistributed among subtasks.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import compress
from typing import TYPE_CHECKING, Any, Final, NoReturn

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import StateError
from flowyarn.records.values import defensive_copy, no_copy
from flowyarn.system.clock import Clock
from flowyarn_engine.keys.groups import key_group
from flowyarn_engine.keys.validation import PLAIN_KEYS, normalize_key
from flowyarn_engine.state import pickling
from flowyarn_engine.state.snapshot import Piece, StateInfo

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.state import MapState, State, StateDescriptor, ValueState
    from flowyarn_engine.state.objects import MergingListState
    from flowyarn_engine.state.table import StateTable
    from flowyarn_engine.state.timers import TimerQueue
    from flowyarn_engine.state.values import Keep

#: The content type that identifies timers in a snapshot.
TIMERS: Final = "timers"

#: Identifies one state table of a state that has a table per namespace, as (state name, namespace).
Namespace = tuple[str, int]

#: The number of keys to read at a time when iterating over a state table.
KEYS_PER_CHUNK: Final = 1024


class _NoKey:
    """A placeholder for a missing current key. Any lookup with it raises `StateError`."""

    def __hash__(self) -> NoReturn:
        raise StateError(
            "keyed state was accessed outside of a record or timer callback, so there is no "
            "current key",
            hint="get the state in open(), and read or update it in the processing methods",
        )

    def __repr__(self) -> str:
        return "NO_KEY"


NO_KEY: Final = _NoKey()


class Cursor:
    """Holds the key under which a state object reads and writes its value.

    The operator sets `key` before it calls user code.
    """

    __slots__ = ("key",)

    def __init__(self) -> None:
        self.key: Any = NO_KEY


class KeyedStateBackend(ABC):
    """The store for the keyed state of one operator in one subtask.

    Each state is stored in a state table, which maps keys to values. State objects without a
    namespace read the current key directly from the backend, so they need no separate `Cursor`.

    Args:
        max_parallelism: The number of key groups.
        clock: The source of processing time for state TTL.
        key_groups: The key groups of this subtask. Defaults to all key groups.

    Attributes:
        key: The current key, which the operator sets and the state objects read.
        in_memory: Whether the state tables and their keys fit in memory. If so, operators may hold
            the state in other representations, such as arrays.
    """

    in_memory = False

    def __init__(self, max_parallelism: int, clock: Clock, key_groups: range | None = None) -> None:
        self.key: Any = NO_KEY
        self._max_parallelism = max_parallelism
        self._clock = clock
        groups = key_groups or range(max_parallelism)
        self._key_groups = groups[0], groups[-1]
        #: State tables by name, or by name and namespace.
        self._tables: dict[str | Namespace, StateTable] = {}
        self._queues: dict[str, TimerQueue] = {}
        self._states: dict[tuple[str, type, int], tuple[State, TypeInformation]] = {}

    def keep_only(self, key: Any) -> None:
        """Discard the state of all keys except `key`. Used for in-memory state in BATCH mode."""
        raise AssertionError(f"{type(self).__name__} does not support keep_only()")

    def key_group(self, key: Any) -> int:
        """Return the key group of a key."""
        return key_group(key, self._max_parallelism)

    def get_state(
        self, descriptor: StateDescriptor, cursor: Cursor | None = None, keep: Keep = no_copy
    ) -> State:
        """Return the state object for a descriptor, creating and caching it on first use.

        Args:
            descriptor: The state's kind, name, type and TTL.
            cursor: The cursor for state that is scoped by key and namespace, such as a window. The
                operator sets its `key` to `(key, namespace)`. If None, the state is scoped by key
                only.
            keep: Applied to values before they are stored. Pass `defensive_copy` for user
                functions, which may modify a value later.

        Raises:
            StateError: If the name is already used by a state of another kind or type.
        """
        identity = (descriptor.name, type(descriptor), id(cursor))
        state, type_info = self._states.get(identity, (None, descriptor.type_info))
        if state is None:
            from flowyarn_engine.state.ttl_state import create_state

            state = create_state(self, descriptor, cursor or self, self._clock, keep)
            self._states[identity] = state, type_info
        elif type_info is not descriptor.type_info and type_info != descriptor.type_info:
            raise StateError(
                f"state {descriptor.name!r} was declared with two types",
                detail=f"first as {type_info}, then as {descriptor.type_info}",
                hint="use different names for the two states",
            )
        return state

    def share_values(self) -> None:
        """Make the existing state objects store values without copying them.

        User code must then not modify a value after storing it.
        """
        self._keep_with(no_copy)

    def copy_values(self) -> None:
        """Undo `share_values`, also for the values that are already stored."""
        self._keep_with(defensive_copy)
        for table in self._tables.values():
            table.unshare()

    def _keep_with(self, keep: Keep) -> None:
        for state, _ in self._states.values():
            if hasattr(state, "_keep"):
                state._keep = keep

    def is_plain(self) -> bool:
        """Return whether all stored values are known to be plain. See `all_plain`."""
        return all(table.is_plain() for table in self._tables.values())

    def apply_to_keys(
        self, descriptor: StateDescriptor, function: Callable[[Any, Any], Any], keep: Keep
    ) -> None:
        """Call `function(key, state)` for every key that has a value in the state."""
        state = self.get_state(descriptor, keep=keep)
        previous_key = self.key
        try:
            for keys in self._tables[descriptor.name].key_chunks(KEYS_PER_CHUNK):
                for self.key in keys:
                    function(self.key, state)
        finally:
            self.key = previous_key

    def table(self, name: str, kind: str, by_namespace: bool, with_ttl: bool = False) -> StateTable:
        """Return the state table (per-key storage) of the state called `name`.

        The table is created unless it already exists or was restored.

        Raises:
            StateError: If the name is already used by a state of another kind.
        """
        table = self._tables.get(name)
        if table is None:
            table = self._tables[name] = self.new_table(name, kind, by_namespace, with_ttl)
        if (table.kind, table.by_namespace) != (kind, by_namespace):
            raise StateError(
                f"state {name!r} is used as {kind} state, but it is {table.kind} state",
                detail="the other declaration is elsewhere in this operator or in the restored "
                "snapshot",
                hint="use different names for the two states",
            )
        if table.with_ttl != with_ttl:
            from flowyarn_engine.state.ttl import change_layout

            change_layout(table, with_ttl, self._clock.now_ms())
        return table

    def tables(self) -> Mapping[str | Namespace, StateTable]:
        """Return the state tables by name, or by name and namespace."""
        return self._tables

    def timer_queues(self) -> Mapping[str, TimerQueue]:
        """Return the timer queues by name."""
        return self._queues

    def take_tables(self, names: Collection[str]) -> list[StateTable]:
        """Unregister and return all state tables of some states. The caller must drop them."""
        keys = [key for key, table in self._tables.items() if table.name in names]
        return [self._tables.pop(key) for key in keys]

    @abstractmethod
    def new_table(
        self, name: str, kind: str, by_namespace: bool = False, with_ttl: bool = False
    ) -> StateTable:
        """Create an empty state table (per-key storage) without registering it in the backend."""

    def drop_table(self, table: StateTable) -> None:  # noqa: B027
        """Release the resources of a state table created by `new_table`."""

    @abstractmethod
    def value_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> ValueState[Any]:
        """Create a value state backed by `table`."""

    @abstractmethod
    def list_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> MergingListState:
        """Create a list state backed by `table`."""

    @abstractmethod
    def map_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> MapState[Any, Any]:
        """Create a map state backed by `table`."""

    def namespace(self, name: str, namespace: int) -> StateTable:
        """Return the state table that holds one value per key for a state name and namespace.

        The table is created if necessary.
        """
        table = self._tables.get((name, namespace))
        if table is None:
            table = self._tables[name, namespace] = self.new_table(name, "value")
        return table

    def namespaces(self, name: str) -> list[int]:
        """Return the namespaces in which the state called `name` has a state table."""
        return [
            table_key[1]
            for table_key in self._tables
            if isinstance(table_key, tuple) and table_key[0] == name
        ]

    def rename_namespace(self, name: str, namespace: int, new_name: str) -> None:
        """Move a namespace's state table from the state `name` to the state `new_name`.

        The new name must be unused in that namespace.
        """
        table = self._tables[new_name, namespace] = self._tables.pop((name, namespace))
        table.name = new_name

    def drop_namespace(self, name: str, namespace: int) -> None:
        """Delete the state table of the state `name` in one namespace, with all its entries."""
        self.drop_table(self._tables.pop((name, namespace)))

    def is_filled(self, name: str) -> bool:
        """Return whether the state called `name` has a value for any key in any namespace."""
        return any(
            table.name == name and next(iter(table.key_chunks(1)), None) is not None
            for table in self._tables.values()
        )

    def timer_queue(self, name: str) -> TimerQueue:
        """Return the timer queue called `name`, creating it if necessary."""
        queue = self._queues.get(name)
        if queue is None:
            queue = self._queues[name] = self.new_timer_queue()
        return queue

    @abstractmethod
    def new_timer_queue(self) -> TimerQueue:
        """Create a timer queue without registering it in the backend."""

    def clean_up(self) -> bool:
        """Do a little background work, and return whether more is ready.

        Call this method regularly, between batches.
        """
        return False

    @abstractmethod
    def snapshot(self, as_files: bool = False) -> Iterator[Piece]:
        """Snapshot the current state and return an iterator that serializes it lazily.

        Args:
            as_files: Whether a file-based backend may return its files instead of serialized
                entries.
        """

    def _snapshot_timers(self) -> Iterator[Piece]:
        """Snapshot the timers that are in memory."""
        queues = [
            (StateInfo(name, content=TIMERS, key_groups=self._key_groups), queue.snapshot())
            for name, queue in self._queues.items()
        ]
        return (Piece(info, *part) for info, parts in queues for part in parts)

    def _info(self, name: str | Namespace, table: StateTable) -> StateInfo:
        return StateInfo(
            table.name,
            content=table.kind,
            by_namespace=table.by_namespace,
            with_ttl=table.with_ttl,
            namespace=name[1] if isinstance(name, tuple) else None,
            key_groups=self._key_groups,
            type=table.type,
        )

    def piece(
        self, name: str | Namespace, entries: dict[Any, Any], type_text: str | None = None
    ) -> Piece:
        """Serialize value state that an operator holds outside the backend, as a snapshot chunk.

        Args:
            name: The name of the state table, optionally with a namespace.
            entries: The values by key, for all or some of the keys.
            type_text: The state's type description (see `StateInfo.type`). If None, the state table
                must exist and its type is used.
        """
        declared = self._tables[name].type if type_text is None else type_text
        name, namespace = name if isinstance(name, tuple) else (name, None)
        data = pickling.dumps((list(entries), list(entries.values())), f"state {name!r}")
        info = StateInfo(name, namespace=namespace, key_groups=self._key_groups, type=declared)
        return Piece(info, len(entries), data)

    def abort_snapshot(self) -> None:
        """Abort the snapshot in progress, discarding the data that is not yet written."""
        for table in self._tables.values():
            table.abort_snapshot()

    def restore(self, piece: Piece) -> None:
        """Restore one chunk of a snapshot, skipping keys outside this subtask's key groups.

        Call this method before any state is accessed.
        """
        state = piece.state
        first, last = self._key_groups
        assert piece.files is None, "a backend that restores from files must open them itself"
        foreign = state.key_groups[0] < first or last < state.key_groups[1]
        if state.content == TIMERS:
            queue = self.timer_queue(state.name)
            for timers in pickling.loads_all(piece.data):
                for timestamp_ms, key, namespace in timers:
                    if not foreign or self._is_own(key):
                        queue.add(timestamp_ms, normalize_key(key), namespace)
            return
        table = self._tables.get(state.table)
        if table is None:
            table = self._tables[state.table] = self.new_table(
                state.name, state.content, state.by_namespace, state.with_ttl
            )
            table.type = state.type
        for keys, values in self._in_layout_of(table, piece):
            entries = dict(
                zip(normalize_restored_keys(keys, state.by_namespace), values, strict=True)
            )
            if foreign:
                owners = [key[0] for key in entries] if state.by_namespace else list(entries)
                groups = map(self.key_group, owners)
                is_local = [first <= group <= last for group in groups]
                entries = dict(compress(entries.items(), is_local))
            # A list or map may continue from an earlier piece. A table on disk appends by itself.
            if table.kind in ("list", "map") and (collections := table.whole()):
                add = list.extend if table.kind == "list" else dict.update
                for key in entries.keys() & collections.keys():
                    add(collections[key], entries.pop(key))
            table.put_all(entries)

    def _in_layout_of(self, table: StateTable, piece: Piece) -> Iterator[tuple[Any, Any]]:
        """Return the keys and values of a piece, in parts.

        If only the piece or only the table has TTL timestamps, add them to the other. The subtasks
        of a snapshot can differ, because each converts a table when a function first requests it.
        """
        parts = pickling.loads_all(piece.data)
        if table.with_ttl == piece.state.with_ttl:
            return parts
        from flowyarn_engine.state.ttl import change_layout, with_timestamps

        now_ms = self._clock.now_ms()
        if table.with_ttl:
            return ((keys, with_timestamps(table.kind, values, now_ms)) for keys, values in parts)
        change_layout(table, True, now_ms)
        return parts

    def _is_own(self, key: Any) -> bool:
        """Return whether a key belongs to this subtask's key groups."""
        return self._key_groups[0] <= self.key_group(key) <= self._key_groups[1]

    def close(self) -> None:  # noqa: B027
        """Release all resources."""


def normalize_restored_keys(keys: list[Any], by_namespace: bool) -> list[Any]:
    """Normalize restored keys so that they match the keys of new records.

    An unpickled NaN is a new object and does not equal any other NaN, so a dict lookup would miss
    it.
    """
    if set(map(type, [key for key, _ in keys] if by_namespace else keys)) <= PLAIN_KEYS:
        return keys
    if by_namespace:
        return [(normalize_key(key), namespace) for key, namespace in keys]
    return list(map(normalize_key, keys))


def local_directory(configuration: Mapping[str, str], work_dir: str = "") -> str | None:
    """Return the directory for temporary files, or None for the system default.

    Args:
        configuration: The configuration of the job or the TaskManager.
        work_dir: The slot's working directory, if any. It takes precedence over the configuration.
    """
    directories = Configuration(configuration).get(options.TMP_DIRS) or ""
    return work_dir or re.split("[,:]", directories)[0].strip() or None
