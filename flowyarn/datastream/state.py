"""State: what a function remembers between records, by key.

A *descriptor* names a state and says what is in it; `RuntimeContext.get_state(descriptor)` gives
the state object, which always means the current key. The classes of state objects are abstract
here; state backends implement them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from flowyarn.common.typeinfo import ListTypeInfo, MapTypeInfo, RowTypeInfo, TypeInformation
from flowyarn.datastream.functions import AggregateFunction, ReduceFunction, ReduceFunctionWrapper
from flowyarn.datastream.pyflink_exports import all_names
from flowyarn.datastream.state_ttl import StateTtlConfig
from flowyarn.datastream.utils import ArgumentTypeError

__all__ = [
    "AggregatingState",
    "AggregatingStateDescriptor",
    "AppendingState",
    "BroadcastState",
    "ListState",
    "ListStateDescriptor",
    "MapState",
    "MapStateDescriptor",
    "MergingState",
    "OperatorStateStore",
    "ReadOnlyBroadcastState",
    "ReducingState",
    "ReducingStateDescriptor",
    "State",
    "StateDescriptor",
    "StateTtlConfig",
    "ValueState",
    "ValueStateDescriptor",
]

if not TYPE_CHECKING:
    __getattr__ = all_names(__name__)

T = TypeVar("T")
K = TypeVar("K")
V = TypeVar("V")
IN = TypeVar("IN")
OUT = TypeVar("OUT")


class OperatorStateStore(ABC):
    """Hands out state that belongs to an operator's instance rather than to a key."""

    @abstractmethod
    def get_broadcast_state(self, state_descriptor: MapStateDescriptor) -> BroadcastState[Any, Any]:
        """The broadcast state of a descriptor."""

    @abstractmethod
    def get_list_state(self, state_descriptor: ListStateDescriptor) -> ListState[Any]:
        """A list whose items are dealt out anew when the parallelism changes."""

    @abstractmethod
    def get_union_list_state(self, state_descriptor: ListStateDescriptor) -> ListState[Any]:
        """A list of which every instance gets all items when the job is restored."""


class State(ABC):
    """Any state."""

    @abstractmethod
    def clear(self) -> None:
        """Forget everything that is kept for the current key."""


class ValueState(State, Generic[T]):
    """One value."""

    @abstractmethod
    def value(self) -> T | None:
        """The value, or None where there is none."""

    @abstractmethod
    def update(self, value: T | None) -> None:
        """Replace the value; None deletes it."""


class AppendingState(State, Generic[IN, OUT]):
    """A state that one adds to."""

    @abstractmethod
    def get(self) -> OUT | None:
        """What came of everything that was added."""

    @abstractmethod
    def add(self, value: IN) -> None:
        """Add a value."""


class MergingState(AppendingState[IN, OUT]):
    """An appending state of which two can be made one (windows that grow together)."""


class ReducingState(MergingState[T, T]):
    """What a ReduceFunction makes of everything added."""


class AggregatingState(MergingState[IN, OUT]):
    """What an AggregateFunction makes of everything added."""


class ListState(MergingState[T, Iterable[T]]):
    """A list of values."""

    @abstractmethod
    def update(self, values: list[T]) -> None:
        """Replace the list."""

    @abstractmethod
    def add_all(self, values: list[T]) -> None:
        """Add several values."""

    def __iter__(self) -> Iterator[T]:
        return iter(self.get() or ())


class MapState(State, Generic[K, V]):
    """A map; entries are read and written one by one."""

    @abstractmethod
    def get(self, key: K) -> V | None:
        """The value of `key`, or None."""

    @abstractmethod
    def put(self, key: K, value: V) -> None:
        """Set the value of `key`."""

    @abstractmethod
    def put_all(self, dict_value: dict[K, V]) -> None:
        """Set several."""

    @abstractmethod
    def remove(self, key: K) -> None:
        """Delete the entry of `key`, if there is one."""

    @abstractmethod
    def contains(self, key: K) -> bool:
        """Whether there is an entry of `key`."""

    @abstractmethod
    def items(self) -> Iterable[tuple[K, V]]:
        """All entries."""

    @abstractmethod
    def keys(self) -> Iterable[K]:
        """All keys."""

    @abstractmethod
    def values(self) -> Iterable[V]:
        """All values."""

    @abstractmethod
    def is_empty(self) -> bool:
        """Whether there is no entry."""

    def __getitem__(self, key: K) -> V | None:
        return self.get(key)

    def __setitem__(self, key: K, value: V) -> None:
        self.put(key, value)

    def __delitem__(self, key: K) -> None:
        self.remove(key)

    def __contains__(self, key: K) -> bool:
        return self.contains(key)

    def __iter__(self) -> Iterator[K]:
        return iter(self.keys())


class ReadOnlyBroadcastState(State, Generic[K, V]):
    """Broadcast state as the side that is not broadcast sees it."""

    @abstractmethod
    def get(self, key: K) -> V | None:
        """The value of `key`, or None."""

    @abstractmethod
    def contains(self, key: K) -> bool:
        """Whether there is an entry of `key`."""

    @abstractmethod
    def items(self) -> Iterable[tuple[K, V]]:
        """All entries."""

    @abstractmethod
    def keys(self) -> Iterable[K]:
        """All keys."""

    @abstractmethod
    def values(self) -> Iterable[V]:
        """All values."""

    @abstractmethod
    def is_empty(self) -> bool:
        """Whether there is no entry."""

    def __getitem__(self, key: K) -> V | None:
        return self.get(key)

    def __contains__(self, key: K) -> bool:
        return self.contains(key)

    def __iter__(self) -> Iterator[K]:
        return iter(self.keys())


class BroadcastState(ReadOnlyBroadcastState[K, V]):
    """Broadcast state as the broadcast side sees it."""

    @abstractmethod
    def put(self, key: K, value: V) -> None:
        """Set the value of `key`."""

    @abstractmethod
    def put_all(self, dict_value: dict[K, V]) -> None:
        """Set several."""

    @abstractmethod
    def remove(self, key: K) -> None:
        """Delete the entry of `key`, if there is one."""

    def __setitem__(self, key: K, value: V) -> None:
        self.put(key, value)

    def __delitem__(self, key: K) -> None:
        self.remove(key)


class StateDescriptor(ABC):  # noqa: B024
    """A state's name, unique within its operator, and the type of what is in it."""

    def __init__(self, name: str, type_info: TypeInformation) -> None:
        if not isinstance(name, str) or not name:
            raise ArgumentTypeError(f"a state's name is a text that is not empty, not {name!r}")
        self.name = name
        self.type_info = type_info
        self._ttl_config: StateTtlConfig | None = None

    def get_name(self) -> str:
        """The name."""
        return self.name

    def enable_time_to_live(self, ttl_config: StateTtlConfig) -> None:
        """Let entries expire."""
        self._ttl_config = ttl_config

    @property
    def ttl_config(self) -> StateTtlConfig | None:
        """How entries expire, or None when they never do."""
        return self._ttl_config

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r}, {self.type_info})"


class ValueStateDescriptor(StateDescriptor):
    """Describes a ValueState."""

    def __init__(self, name: str, value_type_info: TypeInformation | list[TypeInformation]) -> None:
        super().__init__(name, _row(value_type_info))


class ListStateDescriptor(StateDescriptor):
    """Describes a ListState."""

    def __init__(self, name: str, elem_type_info: TypeInformation | list[TypeInformation]) -> None:
        super().__init__(name, ListTypeInfo(_row(elem_type_info)))


class MapStateDescriptor(StateDescriptor):
    """Describes a MapState, or a BroadcastState."""

    def __init__(
        self, name: str, key_type_info: TypeInformation, value_type_info: TypeInformation
    ) -> None:
        super().__init__(name, MapTypeInfo(key_type_info, value_type_info))
        self.key_type_info = key_type_info
        self.value_type_info = value_type_info


class ReducingStateDescriptor(StateDescriptor):
    """Describes a ReducingState: a ReduceFunction (or callable) and the type of its values."""

    def __init__(
        self,
        name: str,
        reduce_function: ReduceFunction | Callable[[Any, Any], Any] | type[ReduceFunction],
        type_info: TypeInformation,
    ) -> None:
        super().__init__(name, type_info)
        if isinstance(reduce_function, type):
            reduce_function = reduce_function()
        if isinstance(reduce_function, ReduceFunction):
            self._reduce_function: Any = reduce_function
        elif callable(reduce_function):
            self._reduce_function = ReduceFunctionWrapper(reduce_function)
        else:
            raise ArgumentTypeError(
                "the input must be a ReduceFunction or a callable function",
                detail=f"it is {reduce_function!r}",
            )

    def get_reduce_function(self) -> Any:
        """The function: an object with `reduce(a, b)`."""
        return self._reduce_function


class AggregatingStateDescriptor(StateDescriptor):
    """Describes an AggregatingState: an AggregateFunction and the type of its accumulator."""

    def __init__(
        self, name: str, agg_function: AggregateFunction, state_type_info: TypeInformation
    ) -> None:
        super().__init__(name, state_type_info)
        if not isinstance(agg_function, AggregateFunction):
            raise ArgumentTypeError(
                "the input must be an AggregateFunction", detail=f"it is {agg_function!r}"
            )
        self._agg_function = agg_function

    def get_agg_function(self) -> AggregateFunction:
        """The function."""
        return self._agg_function


def _row(type_info: TypeInformation | list[TypeInformation]) -> TypeInformation:
    """A list of types means a Row of them."""
    return RowTypeInfo(type_info) if isinstance(type_info, list) else type_info
