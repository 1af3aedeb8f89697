"""Keyed state: the contract between operators and whatever keeps it.

An operator sets `backend.key` before each call of user code that may touch state; the state
objects that the backend hands out always speak of that key. Everything is called on the
task's thread, and so is what `snapshot` returns.

A backend knows key groups (state moves between subtasks by them) and nothing of operators.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from itertools import chain, compress
from typing import TYPE_CHECKING, Any, Final, NoReturn

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import StateError
from flowyarn.records.values import as_it_is
from flowyarn.system.clock import Clock
from flowyarn_engine.keys.groups import key_group
from flowyarn_engine.keys.validation import PLAIN_KEYS, usable
from flowyarn_engine.state import pickling
from flowyarn_engine.state.snapshot import Piece, StateInfo

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.state import MapState, State, StateDescriptor, ValueState
    from flowyarn_engine.state.objects import MergingListState
    from flowyarn_engine.state.table import Part, StateTable
    from flowyarn_engine.state.timers import TimerQueue
    from flowyarn_engine.state.values import Keep

#: The name under which timers stand in a snapshot.
TIMERS: Final = "timers"

#: The name of a state, and the namespace of one of its tables.
Namespace = tuple[str, int]

#: Keys are read from a table in portions of this many.
KEYS_AT_ONCE: Final = 1024


class _NoKey:
    """Stands for the current key where there is none: looking anything up by it fails."""

    def __hash__(self) -> NoReturn:
        raise StateError(
            "keyed state was used outside of a record or timer, so there is no current key",
            hint="get the state in open(), and read or update it in the processing methods",
        )

    def __repr__(self) -> str:
        return "NO_KEY"


NO_KEY: Final = _NoKey()


class Cursor:
    """What a state object looks its value up by: `key` is set before user code runs."""

    __slots__ = ("key",)

    def __init__(self) -> None:
        self.key: Any = NO_KEY


class KeyedStateBackend(ABC):
    """Keeps the keyed state of one operator of one subtask. It is the cursor of plain states.

    Args:
        max_parallelism: the number of key groups.
        clock: tells the processing time that time-to-live goes by.
        key_groups: those of this subtask; all, if not given.

    Attributes:
        key: the current key: set by the operator, read by every state object.
        in_memory: tables and their keys fit into memory, and may be kept in other forms there.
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
        """Forget the state of all other keys: for BATCH mode, where state is in memory."""
        raise AssertionError(f"{type(self).__name__} holds many keys")

    def key_group(self, key: Any) -> int:
        """The key group of a key."""
        return key_group(key, self._max_parallelism)

    def get_state(
        self, descriptor: StateDescriptor, cursor: Cursor | None = None, keep: Keep = as_it_is
    ) -> State:
        """The state of that name; the same descriptor gives the same state.

        Args:
            descriptor: says kind, name, type and time-to-live.
            cursor: for state by key *and namespace* (a window): its `key` is then a tuple
                `(key, namespace)`, set by the operator. None: state by key alone.
            keep: makes last what is put into it: `own` for functions of the user's.

        Raises:
            StateError: the name is taken by state of another kind.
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
                hint="give the two states different names",
            )
        return state

    def share_values(self) -> None:
        """From now on nobody changes what is put into state: it need not be copied."""
        for state, _ in self._states.values():
            if hasattr(state, "_keep"):
                state._keep = as_it_is

    def apply_to_keys(
        self, descriptor: StateDescriptor, function: Callable[[Any, Any], Any], keep: Keep
    ) -> None:
        """Call `function(key, state)` for every key that has a value in the state."""
        state = self.get_state(descriptor, keep=keep)
        before = self.key
        try:
            for keys in self._tables[descriptor.name].key_chunks(KEYS_AT_ONCE):
                for self.key in keys:
                    function(self.key, state)
        finally:
            self.key = before

    def table(self, name: str, kind: str, by_namespace: bool, with_ttl: bool = False) -> StateTable:
        """The table of a state, made or restored.

        Raises:
            StateError: the name is taken by a state of another kind.
        """
        table = self._tables.get(name)
        if table is None:
            table = self._tables[name] = self.new_table(name, kind, by_namespace, with_ttl)
        if (table.kind, table.by_namespace) != (kind, by_namespace):
            raise StateError(
                f"state {name!r} is used as {kind} state, but it is {table.kind} state",
                detail="it was declared so elsewhere in this operator, or in the restored snapshot",
                hint="give the two states different names",
            )
        if table.with_ttl != with_ttl:
            from flowyarn_engine.state.ttl import change_layout

            change_layout(table, with_ttl, self._clock.now_ms())
        return table

    @abstractmethod
    def new_table(
        self, name: str, kind: str, by_namespace: bool = False, with_ttl: bool = False
    ) -> StateTable:
        """An empty table that `table` does not know."""

    def drop_table(self, table: StateTable) -> None:  # noqa: B027
        """Release what a table of `new_table` holds."""

    @abstractmethod
    def value_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> ValueState[Any]:
        """The state object of a table of values."""

    @abstractmethod
    def list_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> MergingListState:
        """The state object of a table of lists."""

    @abstractmethod
    def map_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> MapState[Any, Any]:
        """The state object of a table of maps."""

    def namespace(self, name: str, namespace: int) -> StateTable:
        """Of several tables of values with one name, the one of a namespace, made or restored."""
        table = self._tables.get((name, namespace))
        if table is None:
            table = self._tables[name, namespace] = self.new_table(name, "value")
        return table

    def namespaces(self, name: str) -> list[int]:
        """The namespaces that there are tables of."""
        return [one[1] for one in self._tables if isinstance(one, tuple) and one[0] == name]

    def rename_namespace(self, name: str, namespace: int, to: str) -> None:
        """Give a table of `namespace` another name, which has none of that namespace."""
        table = self._tables[to, namespace] = self._tables.pop((name, namespace))
        table.name = to

    def drop_namespace(self, name: str, namespace: int) -> None:
        """Forget a table of `namespace` with all its entries."""
        self.drop_table(self._tables.pop((name, namespace)))

    def is_filled(self, name: str) -> bool:
        """Whether a table of that name has entries, in any namespace."""
        return any(
            table.name == name and next(iter(table.key_chunks(1)), None) is not None
            for table in self._tables.values()
        )

    def timer_queue(self, name: str) -> TimerQueue:
        """The timers of that name."""
        queue = self._queues.get(name)
        if queue is None:
            queue = self._queues[name] = self.new_timer_queue()
        return queue

    @abstractmethod
    def new_timer_queue(self) -> TimerQueue:
        """A queue that `timer_queue` does not know."""

    def snapshot(self, as_files: bool = False) -> Iterator[Piece]:
        """Take the state as it is now; what is returned writes it in pieces, as it is iterated.

        Args:
            as_files: a backend that has its state in files may give those.
        """
        now_ms = self._clock.now_ms()
        tables = [
            (self._info(name, table), table.snapshot(now_ms))
            for name, table in self._tables.items()
        ]
        queues = [(name, queue.snapshot()) for name, queue in self._queues.items()]
        return chain(
            (Piece(info, *part) for info, written in tables for part in written),
            (self._timers(name, part) for name, written in queues for part in written),
        )

    def _timers(self, name: str, part: Part, key_groups: tuple[int, int] | None = None) -> Piece:
        info = StateInfo(name, content=TIMERS, key_groups=key_groups or self._key_groups)
        return Piece(info, *part)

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
        """Entries of a table of values, which the operator keeps in another form.

        Args:
            name: the table's.
            entries: all, or some of them.
            type_text: see `StateInfo.type`; None: that of the table, which is there.
        """
        declared = self._tables[name].type if type_text is None else type_text
        name, namespace = name if isinstance(name, tuple) else (name, None)
        data = pickling.dumps((list(entries), list(entries.values())), f"state {name!r}")
        info = StateInfo(name, namespace=namespace, key_groups=self._key_groups, type=declared)
        return Piece(info, len(entries), data)

    def abort_snapshot(self) -> None:
        """Nobody wants what is left of the last cut."""
        for table in self._tables.values():
            table.abort_snapshot()

    def restore(self, piece: Piece) -> None:
        """Take a piece of state back, before any is asked for: what belongs to this subtask."""
        state = piece.state
        first, last = self._key_groups
        assert piece.files is None, "a backend that is given files opens them itself"
        foreign = state.key_groups[0] < first or last < state.key_groups[1]
        if state.content == TIMERS:
            queue = self.timer_queue(state.name)
            for timers in pickling.loads_all(piece.data):
                for timestamp_ms, key, namespace in timers:
                    if not foreign or self._is_own(key):
                        queue.add(timestamp_ms, usable(key), namespace)
            return
        table = self._tables.get(state.table)
        if table is None:
            table = self._tables[state.table] = self.new_table(
                state.name, state.content, state.by_namespace, state.with_ttl
            )
            table.type = state.type
        for keys, values in pickling.loads_all(piece.data):
            entries = dict(zip(usable_again(keys, state.by_namespace), values, strict=True))
            if foreign:
                owners = [key[0] for key in entries] if state.by_namespace else list(entries)
                groups = map(self.key_group, owners)
                own = [first <= group <= last for group in groups]
                entries = dict(compress(entries.items(), own))
            table.put_all(entries)

    def _is_own(self, key: Any) -> bool:
        """Whether a key is of this subtask's key groups."""
        return self._key_groups[0] <= self.key_group(key) <= self._key_groups[1]

    def close(self) -> None:  # noqa: B027
        """Release everything."""


def usable_again(keys: list[Any], by_namespace: bool) -> list[Any]:
    """Restored keys as operators look them up: a NaN is another one now."""
    if set(map(type, [key for key, _ in keys] if by_namespace else keys)) <= PLAIN_KEYS:
        return keys
    if by_namespace:
        return [(usable(key), namespace) for key, namespace in keys]
    return list(map(usable, keys))


def local_directory(configuration: Mapping[str, str], work_dir: str = "") -> str | None:
    """Where temporary files go; None for the system's directory.

    Args:
        configuration: the job's options, or a TaskManager's.
        work_dir: the slot's work directory, if there is a slot.
    """
    directories = Configuration(configuration).get(options.TMP_DIRS) or ""
    return work_dir or re.split("[,:]", directories)[0].strip() or None
