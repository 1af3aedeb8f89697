"""Windowed streams. Import these classes from `flowyarn.datastream.data_stream`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Self, TypeVar

from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.arguments import check_function, field_aggregate
from flowyarn.datastream.functions import (
    AggregateFunction,
    AllWindowFunction,
    Function,
    NullByteKeySelector,
    ProcessAllWindowFunction,
    ProcessWindowFunction,
    ReduceFunction,
    WindowFunction,
)
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.output_types import OutputType, declared_type, output_type_of
from flowyarn.datastream.time_characteristic import TimeCharacteristic
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError, milliseconds
from flowyarn.datastream.window import (
    CountEvictor,
    CountTrigger,
    CountTumblingWindowAssigner,
    Evictor,
    GlobalWindows,
    MergingWindowAssigner,
    SlidingEventTimeWindows,
    SlidingProcessingTimeWindows,
    Trigger,
    TumblingEventTimeWindows,
    TumblingProcessingTimeWindows,
    WindowAssigner,
)

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.keyed_stream import KeyedStream
    from flowyarn.datastream.stream import DataStream
    from flowyarn.datastream.stream_execution_environment import StreamExecutionEnvironment


class _Windowed:
    """Base class for keyed and non-keyed windowed streams."""

    #: The accepted window function classes, and the operator's description in plans.
    _function_kinds: tuple[type[Function], type[Function]]
    _description: str
    _all_windows: bool

    def __init__(
        self, keyed_stream: KeyedStream, window_assigner: WindowAssigner[Any, Any]
    ) -> None:
        if not isinstance(window_assigner, WindowAssigner):
            raise ArgumentTypeError(
                f"window assigner must be a WindowAssigner, got {window_assigner!r}",
                hint="for example TumblingEventTimeWindows.of(Time.seconds(5))",
            )
        self._keyed_stream = keyed_stream
        self._window_assigner = window_assigner
        self._allowed_lateness = 0
        self._late_data_output_tag: OutputTag | None = None
        self._window_trigger: Trigger[Any, Any] | None = None
        self._evictor: Evictor | None = None

    def get_execution_environment(self) -> StreamExecutionEnvironment:
        """Return the execution environment of this stream."""
        return self._keyed_stream.get_execution_environment()

    def get_input_type(self) -> TypeInformation:
        """Return the type of the input records."""
        return self._keyed_stream.get_type()

    def trigger(self, trigger: Trigger[Any, Any]) -> Self:
        """Set the trigger that fires the windows, replacing the assigner's default trigger.

        Args:
            trigger: The trigger to use.

        Raises:
            ArgumentTypeError: If `trigger` is not a `Trigger`, or if the assigner merges windows
                and the trigger does not support merging.

        Example:
            >>> from flowyarn.datastream.window import CountTrigger, GlobalWindows
            >>> keyed = env.from_collection([1, 2, 3, 4]).key_by(lambda n: "all")
            >>> windows = keyed.window(GlobalWindows.create())
            >>> list(windows.trigger(CountTrigger.of(2)).sum().execute_and_collect())
            [3, 10]
        """
        if not isinstance(trigger, Trigger):
            raise ArgumentTypeError(f"expected a Trigger, got {trigger!r}")
        if isinstance(self._window_assigner, MergingWindowAssigner) and not trigger.can_merge():
            raise ArgumentTypeError(
                "a merging window assigner cannot be used with a trigger that does not support "
                "merging",
                detail=f"assigner {self._window_assigner}, trigger {type(trigger).__name__}",
            )
        self._window_trigger = trigger
        return self

    def allowed_lateness(self, time_ms: Any) -> Self:
        """Set how long an event-time window accepts late records after its end.

        With the default trigger, each such record fires the window again. The default allowed
        lateness is 0.

        Args:
            time_ms: The allowed lateness, as milliseconds, a `Time`, a `Duration` or a `timedelta`.

        Raises:
            ArgumentTypeError: If `time_ms` is not a duration.
            ArgumentValueError: If `time_ms` is negative.

        Example:
            >>> from flowyarn.common import Time, WatermarkStrategy
            >>> from flowyarn.datastream.window import TumblingEventTimeWindows
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy = strategy.with_timestamp_assigner(lambda n, timestamp: n)
            >>> times = env.from_collection([1, 2, 5000])
            >>> times = times.assign_timestamps_and_watermarks(strategy)
            >>> keyed = times.key_by(lambda n: "all")
            >>> windows = keyed.window(TumblingEventTimeWindows.of(Time.seconds(1)))
            >>> sums = windows.allowed_lateness(Time.seconds(1)).sum()
            >>> list(sums.execute_and_collect())
            [3, 5000]
        """
        self._allowed_lateness = milliseconds(time_ms)
        if self._allowed_lateness < 0:
            raise ArgumentValueError(f"the allowed lateness cannot be negative: {time_ms}")
        return self

    def side_output_late_data(self, output_tag: OutputTag) -> Self:
        """Send late records to a side output instead of dropping them.

        A record is late if its windows have expired, taking the allowed lateness into account.

        Args:
            output_tag: The tag of the side output.

        Raises:
            ArgumentTypeError: If `output_tag` is not an `OutputTag`.

        Example:
            >>> from flowyarn.datastream import OutputTag
            >>> from flowyarn.common import Time, WatermarkStrategy
            >>> from flowyarn.datastream.window import TumblingEventTimeWindows
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy = strategy.with_timestamp_assigner(lambda n, timestamp: n)
            >>> times = env.from_collection([1, 2, 5000])
            >>> times = times.assign_timestamps_and_watermarks(strategy)
            >>> keyed = times.key_by(lambda n: "all")
            >>> windows = keyed.window(TumblingEventTimeWindows.of(Time.seconds(1)))
            >>> late = OutputTag("late")
            >>> sums = windows.side_output_late_data(late).sum()
            >>> list(sums.get_side_output(late).execute_and_collect())  # none are late
            []
        """
        if not isinstance(output_tag, OutputTag):
            raise ArgumentTypeError(f"expected an OutputTag, got {output_tag!r}")
        self._late_data_output_tag = output_tag
        return self

    def evictor(self, evictor: Evictor) -> Self:
        """Set an evictor that removes records before or after the window function runs.

        Args:
            evictor: The evictor to use.

        Raises:
            ArgumentTypeError: If `evictor` is not an `Evictor`.

        Example:
            >>> from flowyarn.datastream.window import CountEvictor
            >>> keyed = env.from_collection([1, 2, 3, 4]).key_by(lambda n: "all")
            >>> last_two = keyed.count_window(4).evictor(CountEvictor.of(2))
            >>> list(last_two.sum().execute_and_collect())
            [7]
        """
        if not isinstance(evictor, Evictor):
            raise ArgumentTypeError(f"expected an Evictor, got {evictor!r}")
        self._evictor = evictor
        return self

    # --------------------------------------------------------------------------- window operations

    def reduce(
        self,
        reduce_function: Callable[..., Any] | ReduceFunction,
        window_function: Any = None,
        output_type: Any = None,
    ) -> DataStream:
        """Reduce the records of each window incrementally, as they arrive.

        Args:
            reduce_function: A callable or `ReduceFunction` that combines two records.
            window_function: An optional window function, of a class that `apply` or `process`
                accepts. It receives the window and the reduced record, and returns the records to
                emit.
            output_type: The type of the results. Without `window_function`, the default is the
                input type.

        Returns:
            A stream of the window results.

        Raises:
            ArgumentTypeError: If either function has an unsupported type.

        Example:
            >>> keyed = env.from_collection([1, 2, 3, 4]).key_by(lambda n: "all")
            >>> products = keyed.count_window(2).reduce(lambda a, b: a * b)
            >>> list(products.execute_and_collect())
            [2, 12]
        """
        check_function(reduce_function, ReduceFunction)
        output = self._output(window_function, output_type)
        if window_function is None and output_type is None:
            output = OutputType(self._keyed_stream._transformation.output_type, False)
        return self._window(reduce_function, window_function, output)

    def aggregate(
        self,
        aggregate_function: Any,
        window_function: Any = None,
        accumulator_type: Any = None,
        output_type: Any = None,
    ) -> DataStream:
        """Aggregate the records of each window into an accumulator, as they arrive.

        Args:
            aggregate_function: An `AggregateFunction`, or a list of built-in aggregates as `(kind,
                field)` pairs (see `KeyedStream.aggregate`).
            window_function: An optional window function, of a class that `apply` or `process`
                accepts. It receives the window and the aggregated value, and returns the records to
                emit.
            accumulator_type: The type of the accumulator. By default, the accumulator can be any
                object.
            output_type: The type of the results. By default, the type is inferred from the function
                if possible.

        Returns:
            A stream of the window results.

        Raises:
            ArgumentTypeError: If either function has an unsupported type.

        Example:
            >>> from flowyarn.datastream.functions import AggregateFunction
            >>> class Distinct(AggregateFunction):
            ...     def create_accumulator(self):
            ...         return set()
            ...     def add(self, value, accumulator):
            ...         return accumulator | {value}
            ...     def get_result(self, accumulator):
            ...         return len(accumulator)
            ...     def merge(self, acc_a, acc_b):
            ...         return acc_a | acc_b
            >>> keyed = env.from_collection([1, 1, 2, 3]).key_by(lambda n: "all")
            >>> list(keyed.count_window(2).aggregate(Distinct()).execute_and_collect())
            [1, 2]
        """
        declared_type(accumulator_type)
        output = self._output(window_function, output_type)
        if isinstance(aggregate_function, (list, tuple)):
            fields = tuple(field_aggregate(aggregate) for aggregate in aggregate_function)
            return self._window(fields, window_function, output)
        check_function(aggregate_function, AggregateFunction, plain=False)
        if window_function is None and output_type is None:
            output = output_type_of(aggregate_function, "get_result", None)
        return self._window(aggregate_function, window_function, output)

    def sum(self, position_to_sum: int | str = 0) -> DataStream:
        """Compute the sum of a field in each window.

        Args:
            position_to_sum: The position or name of the field. For scalar records, 0 selects the
                record itself.

        Returns:
            A stream with the first record of each window, in which the field is replaced by the
            sum.

        Raises:
            ArgumentTypeError: If the stream has a basic type and the position is not 0.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> rows = env.from_collection([("a", 2, "x"), ("a", 1, "y"), ("a", 4, "z")])
            >>> windows = rows.key_by(lambda row: row[0]).count_window(3)
            >>> list(windows.sum(1).execute_and_collect())
            [('a', 7, 'x')]
        """
        return self._built_in("sum", position_to_sum)

    def min(self, position_to_min: int | str = 0) -> DataStream:
        """Compute the minimum of a field in each window.

        Args:
            position_to_min: The position or name of the field. For scalar records, 0 selects the
                record itself.

        Returns:
            A stream with the first record of each window, in which the field is replaced by the
            minimum.

        Raises:
            ArgumentTypeError: If the stream has a basic type and the position is not 0.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> rows = env.from_collection([("a", 2, "x"), ("a", 1, "y"), ("a", 4, "z")])
            >>> windows = rows.key_by(lambda row: row[0]).count_window(3)
            >>> list(windows.min(1).execute_and_collect())
            [('a', 1, 'x')]
        """
        return self._built_in("min", position_to_min)

    def max(self, position_to_max: int | str = 0) -> DataStream:
        """Compute the maximum of a field in each window.

        Args:
            position_to_max: The position or name of the field. For scalar records, 0 selects the
                record itself.

        Returns:
            A stream with the first record of each window, in which the field is replaced by the
            maximum.

        Raises:
            ArgumentTypeError: If the stream has a basic type and the position is not 0.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> rows = env.from_collection([("a", 2, "x"), ("a", 1, "y"), ("a", 4, "z")])
            >>> windows = rows.key_by(lambda row: row[0]).count_window(3)
            >>> list(windows.max(1).execute_and_collect())
            [('a', 4, 'x')]
        """
        return self._built_in("max", position_to_max)

    def min_by(self, position_to_min_by: int | str = 0, first: bool = True) -> DataStream:
        """Select the record with the smallest value of a field in each window.

        Args:
            position_to_min_by: The position or name of the field. For scalar records, 0 selects the
                record itself.
            first: Whether to select the first record in case of a tie. If false, the last record is
                selected.

        Returns:
            A stream of the selected records.

        Raises:
            ArgumentTypeError: If the stream has a basic type and the position is not 0.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> rows = env.from_collection([("a", 2, "x"), ("a", 1, "y"), ("a", 4, "z")])
            >>> windows = rows.key_by(lambda row: row[0]).count_window(3)
            >>> list(windows.min_by(1).execute_and_collect())
            [('a', 1, 'y')]
        """
        return self._built_in("min_by", position_to_min_by, first)

    def max_by(self, position_to_max_by: int | str = 0, first: bool = True) -> DataStream:
        """Select the record with the largest value of a field in each window.

        Args:
            position_to_max_by: The position or name of the field. For scalar records, 0 selects the
                record itself.
            first: Whether to select the first record in case of a tie. If false, the last record is
                selected.

        Returns:
            A stream of the selected records.

        Raises:
            ArgumentTypeError: If the stream has a basic type and the position is not 0.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> rows = env.from_collection([("a", 2, "x"), ("a", 1, "y"), ("a", 4, "z")])
            >>> windows = rows.key_by(lambda row: row[0]).count_window(3)
            >>> list(windows.max_by(1).execute_and_collect())
            [('a', 4, 'z')]
        """
        return self._built_in("max_by", position_to_max_by, first)

    def _built_in(self, kind: str, position: int | str, first: bool = True) -> DataStream:
        aggregator = self._keyed_stream._built_in(kind, position, first)
        output = OutputType(self._keyed_stream._transformation.output_type, False)
        aggregation = (aggregator,) if isinstance(aggregator, specs.FieldAggregate) else aggregator
        return self._window(aggregation, None, output)

    def apply(self, window_function: Any, output_type: Any = None) -> DataStream:
        """Apply a function to all records of a window when the window fires.

        Args:
            window_function: A `WindowFunction`, or an `AllWindowFunction` for a non-keyed stream.
            output_type: The type of the results. By default, the type is inferred from the function
                if possible.

        Returns:
            A stream of the records that the function emits.

        Raises:
            ArgumentTypeError: If `window_function` is not of the required class.

        Example:
            >>> from flowyarn.datastream.functions import WindowFunction
            >>> class Total(WindowFunction):
            ...     def apply(self, key, window, inputs):
            ...         yield key, sum(inputs)
            >>> keyed = env.from_collection([1, 2, 3, 4]).key_by(lambda n: n % 2)
            >>> sorted(keyed.count_window(2).apply(Total()).execute_and_collect())
            [(0, 6), (1, 4)]
        """
        function_class = self._function_kinds[0]
        if not isinstance(window_function, function_class):
            raise ArgumentTypeError(
                f"window_function should be a {function_class.__name__}",
                detail=f"got {window_function!r}",
            )
        return self._window(None, window_function, self._output(window_function, output_type))

    def process(self, process_window_function: Any, output_type: Any = None) -> DataStream:
        """Process all records of a window when the window fires, with access to state.

        Args:
            process_window_function: A `ProcessWindowFunction`, or a `ProcessAllWindowFunction` for
                a non-keyed stream.
            output_type: The type of the results. By default, the type is inferred from the function
                if possible.

        Returns:
            A stream of the records that the function emits.

        Raises:
            ArgumentTypeError: If `process_window_function` is not of the required class.

        Example:
            >>> from flowyarn.datastream.functions import ProcessWindowFunction
            >>> class Total(ProcessWindowFunction):
            ...     def process(self, key, context, elements):
            ...         yield key, sum(elements)
            >>> keyed = env.from_collection([1, 2, 3, 4]).key_by(lambda n: n % 2)
            >>> sorted(keyed.count_window(2).process(Total()).execute_and_collect())
            [(0, 6), (1, 4)]
        """
        function_class = self._function_kinds[1]
        if not isinstance(process_window_function, function_class):
            raise ArgumentTypeError(
                f"process_window_function should be a {function_class.__name__}",
                detail=f"got {process_window_function!r}",
            )
        output = self._output(process_window_function, output_type)
        return self._window(None, process_window_function, output)

    def _output(self, function: Any, output_type: Any) -> OutputType:
        """Validate an optional window function and return its output type.

        Raises:
            ArgumentTypeError: If the function's class is not accepted by this stream.
        """
        if function is None:
            return OutputType(declared_type(output_type), output_type is not None)
        if not isinstance(function, self._function_kinds):
            names = " or ".join(function_class.__name__ for function_class in self._function_kinds)
            raise ArgumentTypeError(
                f"window_function should be a {names}", detail=f"got {function!r}"
            )
        method = "apply" if isinstance(function, self._function_kinds[0]) else "process"
        return output_type_of(function, method, output_type, many=True)

    def _window(self, aggregation: Any, function: Any, output: OutputType) -> DataStream:
        assigner = self._window_assigner
        trigger = self._window_trigger
        if trigger is None:
            trigger = assigner.get_default_trigger(self.get_execution_environment())
        spec = specs.WindowSpec(
            assigner=assigner,
            trigger=trigger,
            evictor=self._evictor,
            allowed_lateness_ms=self._allowed_lateness,
            late_tag=self._late_data_output_tag.tag_id if self._late_data_output_tag else None,
            aggregation=aggregation,
            function=function,
            all_windows=self._all_windows,
        )
        functions = [func for func in (aggregation, function) if func is not None]
        function_names = ", ".join(_name(func) for func in functions)
        stream = self._keyed_stream._operator(type(assigner).__name__, spec, output)
        if self._all_windows:
            stream.force_non_parallel()
        return stream.set_description(
            f"{self._description}({assigner}, {type(trigger).__name__}, {function_names})"
        )


class WindowedStream(_Windowed):
    """A keyed stream whose records are grouped into windows per key.

    Create a windowed stream with `KeyedStream.window` or `KeyedStream.count_window`.

    Args:
        keyed_stream: The input stream.
        window_assigner: The assigner that maps records to windows.

    Raises:
        ArgumentTypeError: If `window_assigner` is not a `WindowAssigner`.
    """

    _function_kinds = (WindowFunction, ProcessWindowFunction)
    _description = "Window"
    _all_windows = False


class AllWindowedStream(_Windowed):
    """A non-keyed stream whose records are grouped into windows in a single subtask.

    Create such a stream with `DataStream.window_all`.

    Args:
        data_stream: The input stream.
        window_assigner: The assigner that maps records to windows.

    Raises:
        ArgumentTypeError: If `window_assigner` is not a `WindowAssigner`.
    """

    _function_kinds = (AllWindowFunction, ProcessAllWindowFunction)
    _description = "AllWindow"
    _all_windows = True

    def __init__(self, data_stream: DataStream, window_assigner: WindowAssigner[Any, Any]) -> None:
        super().__init__(data_stream.key_by(NullByteKeySelector()), window_assigner)


def time_window_assigner(
    env: StreamExecutionEnvironment, size: Any, slide: Any = None
) -> WindowAssigner[Any, Any]:
    """Return the assigner for `time_window` under the environment's time characteristic."""
    size_ms = milliseconds(size)
    event_time = env.get_stream_time_characteristic() is not TimeCharacteristic.ProcessingTime
    if slide is None:
        tumbling = TumblingEventTimeWindows if event_time else TumblingProcessingTimeWindows
        return tumbling(size_ms, 0)
    sliding = SlidingEventTimeWindows if event_time else SlidingProcessingTimeWindows
    return sliding(size_ms, milliseconds(slide), 0)


W = TypeVar("W", "WindowedStream", "AllWindowedStream")


def count_window(window: Callable[[WindowAssigner[Any, Any]], W], size: int, slide: int = 0) -> W:
    """Create tumbling count windows, or sliding count windows if `slide` is not 0.

    The `window` callable applies an assigner to the stream.
    """
    if slide == 0:
        return window(CountTumblingWindowAssigner(size))
    windows = window(GlobalWindows.create())
    return windows.evictor(CountEvictor.of(size)).trigger(CountTrigger.of(slide))


def _name(function: Any) -> str:
    if isinstance(function, tuple):
        return ", ".join(f"{aggregate.kind}({aggregate.field})" for aggregate in function)
    return type(function).__name__
