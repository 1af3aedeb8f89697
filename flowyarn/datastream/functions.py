"""The functions that a program is made of.

Wherever a function is taken, a plain callable may be given instead, except for process functions
and the functions of connected streams. A class brings `open` and `close`, which run once for each
parallel instance, and constructor arguments. Functions are pickled when a job is submitted: what
cannot be pickled (a connection, say) is made in `open`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

from flowyarn.datastream.async_functions import (
    AsyncFunction,
    AsyncRetryPredicate,
    AsyncRetryStrategy,
)
from flowyarn.datastream.checkpointed import (
    CheckpointedFunction,
    CheckpointListener,
    FunctionInitializationContext,
    FunctionSnapshotContext,
)
from flowyarn.datastream.java_api_hints import OF_CONTEXTS, OF_WINDOWS, explain
from flowyarn.datastream.process_functions import (
    BaseBroadcastProcessFunction,
    BroadcastProcessFunction,
    CoProcessFunction,
    Function,
    KeyedBroadcastProcessFunction,
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    ProcessFunction,
    RichFunction,
)
from flowyarn.datastream.pyflink_exports import all_names
from flowyarn.datastream.runtime_context import KeyedStateStore, RuntimeContext
from flowyarn.datastream.source_functions import (
    ParallelSourceFunction,
    RichParallelSourceFunction,
    RichSinkFunction,
    RichSourceFunction,
    SinkFunction,
    SourceFunction,
)
from flowyarn.datastream.timerservice import TimerService
from flowyarn.datastream.window_functions import (
    AllWindowFunction,
    PassThroughAllWindowFunction,
    PassThroughWindowFunction,
    ProcessAllWindowFunction,
    ProcessWindowFunction,
    WindowFunction,
)

__all__ = [
    "AggregateFunction",
    "AllWindowFunction",
    "AsyncFunction",
    "AsyncRetryPredicate",
    "AsyncRetryStrategy",
    "BaseBroadcastProcessFunction",
    "BroadcastProcessFunction",
    "CheckpointListener",
    "CheckpointedFunction",
    "CoFlatMapFunction",
    "CoGroupFunction",
    "CoMapFunction",
    "CoProcessFunction",
    "FilterFunction",
    "FlatJoinFunction",
    "FlatMapFunction",
    "Function",
    "FunctionInitializationContext",
    "FunctionSnapshotContext",
    "FunctionWrapper",
    "JoinFunction",
    "KeySelector",
    "KeyedBroadcastProcessFunction",
    "KeyedCoProcessFunction",
    "KeyedProcessFunction",
    "KeyedStateStore",
    "MapFunction",
    "NullByteKeySelector",
    "ParallelSourceFunction",
    "Partitioner",
    "PassThroughAllWindowFunction",
    "PassThroughWindowFunction",
    "ProcessAllWindowFunction",
    "ProcessFunction",
    "ProcessJoinFunction",
    "ProcessWindowFunction",
    "ReduceFunction",
    "ReduceFunctionWrapper",
    "RichFilterFunction",
    "RichFlatMapFunction",
    "RichFunction",
    "RichMapFunction",
    "RichParallelSourceFunction",
    "RichReduceFunction",
    "RichSinkFunction",
    "RichSourceFunction",
    "RuntimeContext",
    "SinkFunction",
    "SourceFunction",
    "TimerService",
    "WindowFunction",
]

if not TYPE_CHECKING:
    __getattr__ = all_names(__name__)

#: Classes in which people look for methods of Java's API -> what to use instead. (The same methods
#: with Java's spelling are found without this.)
_ASKED_FOR: dict[type, Mapping[str, str]] = {
    RuntimeContext: {},
    TimerService: {},
    RichFunction: {},
    KeyedProcessFunction.OnTimerContext: OF_CONTEXTS,
    KeyedBroadcastProcessFunction.Context: OF_CONTEXTS,
    KeyedBroadcastProcessFunction.OnTimerContext: OF_CONTEXTS,
    ProcessWindowFunction.Context: OF_WINDOWS,
    ProcessAllWindowFunction.Context: OF_WINDOWS,
}
for _class, _instead in _ASKED_FOR.items():
    explain(_class, _instead)


class MapFunction(Function):
    """Makes exactly one record of each."""

    @abstractmethod
    def map(self, value: Any) -> Any:
        """The record that takes the place of `value`."""


class CoMapFunction(Function):
    """Maps the records of two connected streams to one; None emits nothing."""

    @abstractmethod
    def map1(self, value: Any) -> Any:
        """What a record of the first stream becomes."""

    @abstractmethod
    def map2(self, value: Any) -> Any:
        """What a record of the second stream becomes."""


class FlatMapFunction(Function):
    """Makes any number of records of each."""

    @abstractmethod
    def flat_map(self, value: Any) -> Iterable[Any]:
        """The records that take the place of `value`: usually a generator."""


class CoFlatMapFunction(Function):
    """Makes any number of records of each record of two connected streams."""

    @abstractmethod
    def flat_map1(self, value: Any) -> Iterable[Any] | None:
        """What a record of the first stream becomes; None for nothing."""

    @abstractmethod
    def flat_map2(self, value: Any) -> Iterable[Any] | None:
        """What a record of the second stream becomes; None for nothing."""


class ReduceFunction(Function):
    """Combines two values into one of the same type; must be associative."""

    @abstractmethod
    def reduce(self, value1: Any, value2: Any) -> Any:
        """The combination: `value1` is what was combined so far, `value2` is new."""


class AggregateFunction(Function):
    """Adds records to an accumulator, from which the result is read."""

    @abstractmethod
    def create_accumulator(self) -> Any:
        """A fresh accumulator, for a new aggregate."""

    @abstractmethod
    def add(self, value: Any, accumulator: Any) -> Any:
        """The accumulator with `value` added: a new one, or the same one changed."""

    @abstractmethod
    def get_result(self, accumulator: Any) -> Any:
        """The result of what was accumulated."""

    @abstractmethod
    def merge(self, acc_a: Any, acc_b: Any) -> Any:
        """Two accumulators as one (called when session windows grow together)."""


class KeySelector(Function):
    """Says which key a record has. Must give equal keys for equal records, everywhere."""

    @abstractmethod
    def get_key(self, value: Any) -> Any:
        """The key of `value`: hashable, and of a type with a canonical encoding."""


class NullByteKeySelector(KeySelector):
    """The same key for every record: makes a stream keyed without partitioning it."""

    def get_key(self, value: Any) -> int:
        return 0


class FilterFunction(Function):
    """Decides which records stay."""

    @abstractmethod
    def filter(self, value: Any) -> bool:
        """Whether `value` stays."""


class Partitioner(Function):
    """Decides to which parallel instance of the next operator a record goes."""

    @abstractmethod
    def partition(self, key: Any, num_partitions: int) -> int:
        """The instance, from 0 to `num_partitions` - 1, for a record with `key`."""


class JoinFunction(Function):
    """Makes one record of a pair that a join found."""

    @abstractmethod
    def join(self, first: Any, second: Any) -> Any:
        """The record made of the pair."""


class FlatJoinFunction(Function):
    """Makes any number of records of a pair that a join found."""

    @abstractmethod
    def join(self, first: Any, second: Any) -> Iterable[Any]:
        """The records made of the pair."""


class CoGroupFunction(Function):
    """Makes any number of records of all that share a key and a window, on both sides."""

    @abstractmethod
    def co_group(self, first: Iterable[Any], second: Iterable[Any]) -> Iterable[Any]:
        """The records made of the two groups; one of them may be empty."""


class ProcessJoinFunction(Function):
    """Makes any number of records of a pair that an interval join found."""

    class Context(ABC):
        """What is known about a joined pair."""

        @abstractmethod
        def get_left_timestamp(self) -> int:
            """The left record's timestamp, ms."""

        @abstractmethod
        def get_right_timestamp(self) -> int:
            """The right record's timestamp, ms."""

        @abstractmethod
        def get_timestamp(self) -> int:
            """The pair's timestamp, ms: the later one of the two."""

    @abstractmethod
    def process_element(self, left: Any, right: Any, ctx: ProcessJoinFunction.Context) -> Any:
        """The records made of the pair: an iterable, usually a generator, or None."""


class RichMapFunction(RichFunction, MapFunction):
    """A MapFunction with `get_runtime_context`."""


class RichFlatMapFunction(RichFunction, FlatMapFunction):
    """A FlatMapFunction with `get_runtime_context`."""


class RichFilterFunction(RichFunction, FilterFunction):
    """A FilterFunction with `get_runtime_context`."""


class RichReduceFunction(RichFunction, ReduceFunction):
    """A ReduceFunction with `get_runtime_context`."""


class FunctionWrapper(Function):
    """Base of wrappers that make a Function of a plain callable."""

    def __init__(self, func: Callable[..., Any]) -> None:
        self._func = func


class ReduceFunctionWrapper(FunctionWrapper):
    """A plain callable of two values as a ReduceFunction."""

    def reduce(self, value1: Any, value2: Any) -> Any:
        """Call the callable."""
        return self._func(value1, value2)
