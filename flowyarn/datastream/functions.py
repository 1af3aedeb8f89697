"""The interfaces for user-defined functions in the DataStream API.

Simple operations, such as `map`, `filter` and `reduce`, accept a plain callable in place of a
function object. A function class can also take constructor arguments and define `open` and `close`,
which run once per subtask. A `KeySelector` must not define `open`. Functions are pickled when the
job is submitted, so create unpicklable objects, such as connections, in `open`.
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
from flowyarn.datastream.java_api_hints import CONTEXT_HINTS, WINDOW_CONTEXT_HINTS, explain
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

#: Hints for Java API methods that users may try to call, by class. Hints for the camelCase names of
#: existing methods are generated automatically.
_JAVA_API_HINTS: dict[type, Mapping[str, str]] = {
    RuntimeContext: {},
    TimerService: {},
    RichFunction: {},
    KeyedProcessFunction.OnTimerContext: CONTEXT_HINTS,
    KeyedBroadcastProcessFunction.Context: CONTEXT_HINTS,
    KeyedBroadcastProcessFunction.OnTimerContext: CONTEXT_HINTS,
    ProcessWindowFunction.Context: WINDOW_CONTEXT_HINTS,
    ProcessAllWindowFunction.Context: WINDOW_CONTEXT_HINTS,
}
for _class, _instead in _JAVA_API_HINTS.items():
    explain(_class, _instead)


class MapFunction(Function):
    """A function that transforms each record into exactly one record."""

    @abstractmethod
    def map(self, value: Any) -> Any:
        """Return the output record for an input record.

        Args:
            value: The input record.
        """


class CoMapFunction(Function):
    """A function that maps each record of two connected streams to at most one record."""

    @abstractmethod
    def map1(self, value: Any) -> Any:
        """Return the output for a record of the first stream, or None to emit nothing.

        Args:
            value: The input record.
        """

    @abstractmethod
    def map2(self, value: Any) -> Any:
        """Return the output for a record of the second stream, or None to emit nothing.

        Args:
            value: The input record.
        """


class FlatMapFunction(Function):
    """A function that transforms each record into zero or more records."""

    @abstractmethod
    def flat_map(self, value: Any) -> Iterable[Any]:
        """Return or yield the output records for an input record.

        Args:
            value: The input record.
        """


class CoFlatMapFunction(Function):
    """A function that maps each record of two connected streams to zero or more records."""

    @abstractmethod
    def flat_map1(self, value: Any) -> Iterable[Any] | None:
        """Return or yield the output records for a record of the first stream.

        Returning None emits nothing.

        Args:
            value: The input record.
        """

    @abstractmethod
    def flat_map2(self, value: Any) -> Iterable[Any] | None:
        """Return or yield the output records for a record of the second stream.

        Returning None emits nothing.

        Args:
            value: The input record.
        """


class ReduceFunction(Function):
    """An associative function that combines two values into one value of the same type."""

    @abstractmethod
    def reduce(self, value1: Any, value2: Any) -> Any:
        """Return the combination of two values.

        Args:
            value1: The result so far.
            value2: The new value.
        """


class AggregateFunction(Function):
    """A function that aggregates records incrementally in an accumulator."""

    @abstractmethod
    def create_accumulator(self) -> Any:
        """Return an empty accumulator for a new aggregate."""

    @abstractmethod
    def add(self, value: Any, accumulator: Any) -> Any:
        """Add a record to an accumulator.

        Args:
            value: The record to add.
            accumulator: The current accumulator.

        Returns:
            The updated accumulator, which can be a new object or `accumulator` modified in place.
        """

    @abstractmethod
    def get_result(self, accumulator: Any) -> Any:
        """Return the result of the aggregation.

        Args:
            accumulator: The accumulator to compute the result from.
        """

    @abstractmethod
    def merge(self, acc_a: Any, acc_b: Any) -> Any:
        """Merge two accumulators.

        This method is called when windows merge, as session windows do. It may also be called to
        combine the partial results of a sliding window.

        Args:
            acc_a: The first accumulator.
            acc_b: The second accumulator.

        Returns:
            The merged accumulator.
        """


class KeySelector(Function):
    """A function that extracts the key from a record.

    The function must return equal keys for equal records in every process.
    """

    @abstractmethod
    def get_key(self, value: Any) -> Any:
        """Return the key of a record.

        Supported keys include numbers, strings, bytes, dates, times and enums, as well as tuples,
        Rows and frozen dataclasses of these types.

        Args:
            value: The record.
        """


class NullByteKeySelector(KeySelector):
    """A key selector that returns 0 for every record, so that all records share one key."""

    def get_key(self, value: Any) -> int:
        return 0


class FilterFunction(Function):
    """A predicate that selects the records to keep."""

    @abstractmethod
    def filter(self, value: Any) -> bool:
        """Return true to keep a record and false to drop it.

        Args:
            value: The record to test.
        """


class Partitioner(Function):
    """A function that selects the downstream subtask for each record."""

    @abstractmethod
    def partition(self, key: Any, num_partitions: int) -> int:
        """Return the index of the target subtask, from 0 to `num_partitions - 1`.

        Args:
            key: The key of the record.
            num_partitions: The number of downstream subtasks.
        """


class JoinFunction(Function):
    """A function that combines each joined pair of records into one record."""

    @abstractmethod
    def join(self, first: Any, second: Any) -> Any:
        """Return the output record for a joined pair.

        Args:
            first: The record from the first stream.
            second: The record from the second stream.
        """


class FlatJoinFunction(Function):
    """A function that emits zero or more records for each joined pair of records."""

    @abstractmethod
    def join(self, first: Any, second: Any) -> Iterable[Any]:
        """Return or yield the output records for a joined pair.

        Args:
            first: The record from the first stream.
            second: The record from the second stream.
        """


class CoGroupFunction(Function):
    """A function that processes all records of two streams that share a key and a window."""

    @abstractmethod
    def co_group(self, first: Iterable[Any], second: Iterable[Any]) -> Iterable[Any]:
        """Return or yield the output records for two groups, one of which may be empty.

        Args:
            first: The records from the first stream.
            second: The records from the second stream.
        """


class ProcessJoinFunction(Function):
    """A function that emits zero or more records for each pair in an interval join."""

    class Context(ABC):
        """Provides the timestamps of a joined pair."""

        @abstractmethod
        def get_left_timestamp(self) -> int:
            """Return the timestamp of the left record in milliseconds."""

        @abstractmethod
        def get_right_timestamp(self) -> int:
            """Return the timestamp of the right record in milliseconds."""

        @abstractmethod
        def get_timestamp(self) -> int:
            """Return the pair's timestamp in milliseconds: the later of the two timestamps."""

    @abstractmethod
    def process_element(self, left: Any, right: Any, ctx: ProcessJoinFunction.Context) -> Any:
        """Return or yield the output records for a joined pair.

        Returning None emits nothing.

        Args:
            left: The record from the left stream.
            right: The record from the right stream.
            ctx: The context, which provides the timestamps of the pair.
        """


class RichMapFunction(RichFunction, MapFunction):
    """A MapFunction with `get_runtime_context`."""


class RichFlatMapFunction(RichFunction, FlatMapFunction):
    """A FlatMapFunction with `get_runtime_context`."""


class RichFilterFunction(RichFunction, FilterFunction):
    """A FilterFunction with `get_runtime_context`."""


class RichReduceFunction(RichFunction, ReduceFunction):
    """A ReduceFunction with `get_runtime_context`."""


class FunctionWrapper(Function):
    """Base class for wrappers that adapt a plain callable to a `Function`.

    Args:
        func: The callable to wrap.
    """

    def __init__(self, func: Callable[..., Any]) -> None:
        self._func = func


class ReduceFunctionWrapper(FunctionWrapper):
    """A wrapper that provides a two-argument callable as a `reduce` method.

    Args:
        func: The callable that combines two values.
    """

    def reduce(self, value1: Any, value2: Any) -> Any:
        """Return the result of calling the wrapped callable with both values.

        Args:
            value1: The result so far.
            value2: The new value.
        """
        return self._func(value1, value2)
