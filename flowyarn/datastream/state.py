"""State interfaces and descriptors, which let functions store data between records.

A *descriptor* defines the name and type of a state. `RuntimeContext.get_state(descriptor)` returns
a state object that is always scoped to the current key. The state classes in this module are
abstract and are implemented by the state backends.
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
    """Provides access to operator state, which is scoped to a subtask instead of a key."""

    @abstractmethod
    def get_broadcast_state(self, state_descriptor: MapStateDescriptor) -> BroadcastState[Any, Any]:
        """Return the broadcast state for a descriptor.

        Args:
            state_descriptor: The name, key type and value type of the state.
        """

    @abstractmethod
    def get_list_state(self, state_descriptor: ListStateDescriptor) -> ListState[Any]:
        """Return a list state whose elements are redistributed when the parallelism changes.

        Args:
            state_descriptor: The name and element type of the state.
        """

    @abstractmethod
    def get_union_list_state(self, state_descriptor: ListStateDescriptor) -> ListState[Any]:
        """Return a list state that uses union redistribution.

        When the job is restored, every subtask receives the elements of all subtasks.

        Args:
            state_descriptor: The name and element type of the state.
        """


class State(ABC):
    """Base class for all state types."""

    @abstractmethod
    def clear(self) -> None:
        """Remove the contents of this state. Keyed state is cleared only for the current key."""


class ValueState(State, Generic[T]):
    """State that holds a single value per key."""

    @abstractmethod
    def value(self) -> T | None:
        """Return the value for the current key, or `None` if no value is set."""

    @abstractmethod
    def update(self, value: T | None) -> None:
        """Set the value for the current key.

        Args:
            value: The new value. `None` clears the state.
        """


class AppendingState(State, Generic[IN, OUT]):
    """Base class for state that accumulates added values."""

    @abstractmethod
    def get(self) -> OUT | None:
        """Return the accumulated result of all values added to the state."""

    @abstractmethod
    def add(self, value: IN) -> None:
        """Add a value to the state.

        Args:
            value: The value to add.
        """


class MergingState(AppendingState[IN, OUT]):
    """An `AppendingState` that supports merging, for example when session windows merge."""


class ReducingState(MergingState[T, T]):
    """State that combines all added values into a single value with a `ReduceFunction`."""


class AggregatingState(MergingState[IN, OUT]):
    """State that aggregates all added values with an `AggregateFunction`."""


class ListState(MergingState[T, Iterable[T]]):
    """State that holds a list of values."""

    @abstractmethod
    def update(self, values: list[T]) -> None:
        """Replace the contents of the list.

        Args:
            values: The new elements.
        """

    @abstractmethod
    def add_all(self, values: list[T]) -> None:
        """Append multiple values to the list.

        Args:
            values: The values to append.
        """

    def __iter__(self) -> Iterator[T]:
        return iter(self.get() or ())


class MapState(State, Generic[K, V]):
    """State that holds a map whose entries are read and written individually."""

    @abstractmethod
    def get(self, key: K) -> V | None:
        """Return the value for a map key, or `None` if the key is absent.

        Args:
            key: The map key to look up.
        """

    @abstractmethod
    def put(self, key: K, value: V) -> None:
        """Add or replace an entry.

        Args:
            key: The map key.
            value: The value to store.
        """

    @abstractmethod
    def put_all(self, dict_value: dict[K, V]) -> None:
        """Add or replace multiple entries.

        Args:
            dict_value: The entries to store.
        """

    @abstractmethod
    def remove(self, key: K) -> None:
        """Remove the entry for a map key, if it exists.

        Args:
            key: The map key to remove.
        """

    @abstractmethod
    def contains(self, key: K) -> bool:
        """Return whether the map contains a key.

        Args:
            key: The map key to look up.
        """

    @abstractmethod
    def items(self) -> Iterable[tuple[K, V]]:
        """Return an iterable of all `(key, value)` pairs in the map."""

    @abstractmethod
    def keys(self) -> Iterable[K]:
        """Return an iterable of all keys in the map."""

    @abstractmethod
    def values(self) -> Iterable[V]:
        """Return an iterable of all values in the map."""

    @abstractmethod
    def is_empty(self) -> bool:
        """Return whether the map has no entries."""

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
    """A read-only view of broadcast state, used on the non-broadcast input."""

    @abstractmethod
    def get(self, key: K) -> V | None:
        """Return the value for a key, or `None` if the key is absent.

        Args:
            key: The key to look up.
        """

    @abstractmethod
    def contains(self, key: K) -> bool:
        """Return whether the broadcast state contains a key.

        Args:
            key: The key to look up.
        """

    @abstractmethod
    def items(self) -> Iterable[tuple[K, V]]:
        """Return an iterable of all `(key, value)` pairs in the broadcast state."""

    @abstractmethod
    def keys(self) -> Iterable[K]:
        """Return an iterable of all keys in the broadcast state."""

    @abstractmethod
    def values(self) -> Iterable[V]:
        """Return an iterable of all values in the broadcast state."""

    @abstractmethod
    def is_empty(self) -> bool:
        """Return whether the broadcast state has no entries."""

    def __getitem__(self, key: K) -> V | None:
        return self.get(key)

    def __contains__(self, key: K) -> bool:
        return self.contains(key)

    def __iter__(self) -> Iterator[K]:
        return iter(self.keys())


class BroadcastState(ReadOnlyBroadcastState[K, V]):
    """Writable broadcast state, used on the broadcast input."""

    @abstractmethod
    def put(self, key: K, value: V) -> None:
        """Add or replace an entry.

        Args:
            key: The key of the entry.
            value: The value to store.
        """

    @abstractmethod
    def put_all(self, dict_value: dict[K, V]) -> None:
        """Add or replace multiple entries.

        Args:
            dict_value: The entries to store.
        """

    @abstractmethod
    def remove(self, key: K) -> None:
        """Remove the entry for a key, if it exists.

        Args:
            key: The key to remove.
        """

    def __setitem__(self, key: K, value: V) -> None:
        self.put(key, value)

    def __delitem__(self, key: K) -> None:
        self.remove(key)


class StateDescriptor(ABC):  # noqa: B024
    """Base class for descriptors, which define the name and type of a state.

    Args:
        name: The state name, which must be unique within the operator.
        type_info: The type of the state's contents.

    Raises:
        ArgumentTypeError: If `name` is not a non-empty string.
    """

    def __init__(self, name: str, type_info: TypeInformation) -> None:
        if not isinstance(name, str) or not name:
            raise ArgumentTypeError(f"state name must be a non-empty string, got {name!r}")
        self.name = name
        self.type_info = type_info
        self._ttl_config: StateTtlConfig | None = None

    def get_name(self) -> str:
        """Return the state name."""
        return self.name

    def enable_time_to_live(self, ttl_config: StateTtlConfig) -> None:
        """Enable time-to-live (TTL), so that the entries of this state expire.

        TTL applies only to keyed state. Operator state and broadcast state ignore it.

        Args:
            ttl_config: The TTL settings, created with `StateTtlConfig.new_builder`.
        """
        self._ttl_config = ttl_config

    @property
    def ttl_config(self) -> StateTtlConfig | None:
        """The time-to-live settings, or `None` if entries never expire."""
        return self._ttl_config

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r}, {self.type_info})"


class ValueStateDescriptor(StateDescriptor):
    """Descriptor for a `ValueState`.

    Args:
        name: The state name, which must be unique within the operator.
        value_type_info: The type of the value. A list of types denotes a `Row` with those field
            types.

    Raises:
        ArgumentTypeError: If `name` is not a non-empty string.
    """

    def __init__(self, name: str, value_type_info: TypeInformation | list[TypeInformation]) -> None:
        super().__init__(name, _row(value_type_info))


class ListStateDescriptor(StateDescriptor):
    """Descriptor for a `ListState`.

    Args:
        name: The state name, which must be unique within the operator.
        elem_type_info: The type of the list elements. A list of types denotes a `Row` with those
            field types.

    Raises:
        ArgumentTypeError: If `name` is not a non-empty string.
    """

    def __init__(self, name: str, elem_type_info: TypeInformation | list[TypeInformation]) -> None:
        super().__init__(name, ListTypeInfo(_row(elem_type_info)))


class MapStateDescriptor(StateDescriptor):
    """Descriptor for a `MapState` or a `BroadcastState`.

    Args:
        name: The state name, which must be unique within the operator.
        key_type_info: The type of the map keys.
        value_type_info: The type of the map values.

    Raises:
        ArgumentTypeError: If `name` is not a non-empty string.
    """

    def __init__(
        self, name: str, key_type_info: TypeInformation, value_type_info: TypeInformation
    ) -> None:
        super().__init__(name, MapTypeInfo(key_type_info, value_type_info))
        self.key_type_info = key_type_info
        self.value_type_info = value_type_info


class ReducingStateDescriptor(StateDescriptor):
    """Descriptor for a `ReducingState`.

    Args:
        name: The state name, which must be unique within the operator.
        reduce_function: A `ReduceFunction` or callable that combines two values. A `ReduceFunction`
            subclass is instantiated without arguments.
        type_info: The type of the values.

    Raises:
        ArgumentTypeError: If `name` is not a non-empty string, or `reduce_function` is neither a
            `ReduceFunction` nor a callable.
    """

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
                detail=f"got {reduce_function!r}",
            )

    def get_reduce_function(self) -> Any:
        """Return the reduce function as an object with a `reduce(a, b)` method."""
        return self._reduce_function


class AggregatingStateDescriptor(StateDescriptor):
    """Descriptor for an `AggregatingState`.

    Args:
        name: The state name, which must be unique within the operator.
        agg_function: The `AggregateFunction` that aggregates the added values.
        state_type_info: The type of the accumulator.

    Raises:
        ArgumentTypeError: If `name` is not a non-empty string, or `agg_function` is not an
            `AggregateFunction`.
    """

    def __init__(
        self, name: str, agg_function: AggregateFunction, state_type_info: TypeInformation
    ) -> None:
        super().__init__(name, state_type_info)
        if not isinstance(agg_function, AggregateFunction):
            raise ArgumentTypeError(
                "the input must be an AggregateFunction", detail=f"got {agg_function!r}"
            )
        self._agg_function = agg_function

    def get_agg_function(self) -> AggregateFunction:
        """Return the aggregate function."""
        return self._agg_function


def _row(type_info: TypeInformation | list[TypeInformation]) -> TypeInformation:
    """Convert a list of types to a `Row` type, and return any other type unchanged."""
    return RowTypeInfo(type_info) if isinstance(type_info, list) else type_info
