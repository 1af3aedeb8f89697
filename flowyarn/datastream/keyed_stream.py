"""`KeyedStream`, a data stream that is partitioned by key.

Import it from `flowyarn.datastream` or `flowyarn.datastream.data_stream`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum
from typing import TYPE_CHECKING, Any, Never

from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.arguments import check_function, field_aggregate
from flowyarn.datastream.functions import (
    FilterFunction,
    FlatMapFunction,
    KeyedProcessFunction,
    MapFunction,
    ProcessFunction,
    ProcessJoinFunction,
    ReduceFunction,
)
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.output_types import OutputType, output_type_of
from flowyarn.datastream.stream import DataStream, T
from flowyarn.datastream.transformations import (
    KeySpec,
    OperatorTransformation,
    PartitionerKind,
    PartitionerSpec,
    PartitionTransformation,
    key_function,
)
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError, milliseconds
from flowyarn.errors import ProgramError

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.window import WindowAssigner
    from flowyarn.datastream.windowed_stream import WindowedStream


class KeyedStream(DataStream[T]):
    """A data stream that is partitioned by key, created by `DataStream.key_by`.

    All records with the same key are processed by the same subtask. A keyed stream represents a
    partitioning rather than an operator, so it has no name, uid or other operator settings.

    Args:
        origin_stream: The stream to partition.
        key: The fields or the function that define the key of a record.
        key_type: The type of the key, or None if it is not declared.

    Example:
        >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
        >>> keyed = sales.key_by(lambda sale: sale[0])
        >>> sorted(keyed.sum(1).execute_and_collect())
        [('a', 2), ('a', 5), ('b', 5)]
    """

    class AccumulateType(Enum):
        """The built-in aggregations of a single field."""

        MIN = "min"
        MAX = "max"
        MIN_BY = "min_by"
        MAX_BY = "max_by"
        SUM = "sum"

    _key: KeySpec

    def __init__(
        self, origin_stream: DataStream[T], key: KeySpec, key_type: TypeInformation | None = None
    ) -> None:
        origin = origin_stream._transformation
        super().__init__(
            origin_stream._env,
            PartitionTransformation(
                name="Keyed Stream",
                inputs=(origin,),
                output_type=origin.output_type,
                declared=origin.declared,
                partitioner=PartitionerSpec(kind=PartitionerKind.HASH, key=key),
            ),
        )
        self._origin_stream = origin_stream
        self._key = key
        self._key_type = key_type

    # ----------------------------------------------------------------------- per-record operations

    def map(self, func: Callable[..., Any] | MapFunction, output_type: Any = None) -> DataStream:
        """Transform each record into exactly one record.

        Args:
            func: A callable or `MapFunction` that returns the new record. A `MapFunction` can
                access keyed state.
            output_type: The type of the emitted records, as a `TypeInformation` or a list of field
                types for a `Row`. If None, the type is inferred from the function where possible.

        Returns:
            A non-keyed stream of the transformed records.

        Raises:
            ArgumentTypeError: If `func` is neither a callable nor a `MapFunction`, or if
                `output_type` is invalid.

        Example:
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> sorted(keyed.map(lambda sale: sale[1] * 10).execute_and_collect())
            [20, 30, 50]
        """
        check_function(func, MapFunction)
        output = output_type_of(func, "map", output_type)
        return self._operator("Map", specs.MapSpec(function=func), output)

    def flat_map(
        self, func: Callable[..., Any] | FlatMapFunction, output_type: Any = None
    ) -> DataStream:
        """Transform each record into zero or more records.

        Args:
            func: A callable or `FlatMapFunction` that yields the new records or returns them as an
                iterable. A `FlatMapFunction` can access keyed state.
            output_type: The type of the emitted records, as a `TypeInformation` or a list of field
                types for a `Row`. If None, the type is inferred from the function where possible.

        Returns:
            A non-keyed stream of the emitted records.

        Raises:
            ArgumentTypeError: If `func` is neither a callable nor a `FlatMapFunction`, or if
                `output_type` is invalid.

        Example:
            >>> keyed = env.from_collection(["a b", "c"]).key_by(lambda line: line[0])
            >>> sorted(keyed.flat_map(lambda line: line.split()).execute_and_collect())
            ['a', 'b', 'c']
        """
        check_function(func, FlatMapFunction)
        output = output_type_of(func, "flat_map", output_type, many=True)
        return self._operator("FlatMap", specs.FlatMapSpec(function=func), output)

    def filter(self, func: Callable[[T], Any] | FilterFunction) -> DataStream[T]:
        """Drop the records for which a predicate is false.

        Args:
            func: The predicate, as a callable or a `FilterFunction`. A
                `FilterFunction` can access keyed state.

        Returns:
            A non-keyed stream of the remaining records. Their type is unchanged.

        Raises:
            ArgumentTypeError: If `func` is neither a callable nor a `FilterFunction`.

        Example:
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> sorted(keyed.filter(lambda sale: sale[1] > 2).execute_and_collect())
            [('a', 3), ('b', 5)]
        """
        check_function(func, FilterFunction)
        return self._operator("Filter", specs.FilterSpec(function=func), self._same_type())

    def process(
        self, func: KeyedProcessFunction | ProcessFunction, output_type: Any = None
    ) -> DataStream:
        """Process each record with access to the state and timers of its key.

        Args:
            func: A `KeyedProcessFunction` or `ProcessFunction`.
            output_type: The type of the emitted records, as a `TypeInformation` or a list of field
                types for a `Row`. If None, the type is inferred from the function where possible.

        Returns:
            A non-keyed stream of the records that the function emits.

        Raises:
            ArgumentTypeError: If `func` is neither a `KeyedProcessFunction` nor a
                `ProcessFunction`, or if `output_type` is invalid.

        Example:
            >>> from flowyarn.datastream.functions import KeyedProcessFunction
            >>> class Label(KeyedProcessFunction):
            ...     def process_element(self, value, ctx):
            ...         yield f"{ctx.get_current_key()}={value[1]}"
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> sorted(keyed.process(Label()).execute_and_collect())
            ['a=2', 'a=3', 'b=5']
        """
        if not isinstance(func, (KeyedProcessFunction, ProcessFunction)):
            raise ArgumentTypeError(
                "KeyedProcessFunction is required for KeyedStream", detail=f"got {func!r}"
            )
        output = output_type_of(func, "process_element", output_type, many=True)
        return self._operator("KEYED PROCESS", specs.KeyedProcessSpec(function=func), output)

    # ------------------------------------------------------------------- aggregates

    def reduce(self, func: Callable[[T, T], Any] | ReduceFunction) -> DataStream[T]:
        """Apply a rolling reduce to the records of each key.

        Each record is combined with the current value of its key, and the new value is emitted. In
        BATCH mode, only the final value of each key is emitted.

        Args:
            func: A callable or `ReduceFunction` that combines two records into a record of the same
                type.

        Returns:
            A stream of the reduced values, with the same type as this stream.

        Raises:
            ArgumentTypeError: If `func` is neither a callable nor a `ReduceFunction`.

        Example:
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> totals = keyed.reduce(lambda a, b: (a[0], a[1] + b[1]))
            >>> sorted(totals.execute_and_collect())
            [('a', 2), ('a', 5), ('b', 5)]
        """
        check_function(func, ReduceFunction)
        return self._operator("Reduce", specs.ReduceSpec(function=func), self._same_type())

    def sum(self, position_to_sum: int | str = 0) -> DataStream:
        """Compute the rolling sum of a field for each key.

        The other fields keep their values from the first record of the key. The sum has the field's
        declared type, so an INT sum wraps around at 32 bits. Integers without a declared type do
        not overflow.

        Args:
            position_to_sum: The zero-based position or the name of the field. Use 0 for a stream of
                scalar values.

        Returns:
            A stream with one updated result per input record. In BATCH mode, only the final result
            of each key is emitted.

        Raises:
            ArgumentTypeError: If the field is neither an integer nor a string, or if it is not 0
                for a stream of a basic type.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> sorted(keyed.sum(1).execute_and_collect())
            [('a', 2), ('a', 5), ('b', 5)]
        """
        return self._accumulate(position_to_sum, KeyedStream.AccumulateType.SUM)

    def min(self, position_to_min: int | str = 0) -> DataStream:
        """Compute the rolling minimum of a field for each key.

        The other fields keep their values from the first record of the key. Use `min_by` to get the
        whole record that contains the minimum.

        Args:
            position_to_min: The zero-based position or the name of the field. Use 0 for a stream of
                scalar values.

        Returns:
            A stream with one updated result per input record. In BATCH mode, only the final result
            of each key is emitted.

        Raises:
            ArgumentTypeError: If the field is neither an integer nor a string, or if it is not 0
                for a stream of a basic type.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> bids = env.from_collection([("a", 5, "Ann"), ("a", 3, "Bob")])
            >>> list(bids.key_by(0).min(1).execute_and_collect())
            [('a', 5, 'Ann'), ('a', 3, 'Ann')]
        """
        return self._accumulate(position_to_min, KeyedStream.AccumulateType.MIN)

    def max(self, position_to_max: int | str = 0) -> DataStream:
        """Compute the rolling maximum of a field for each key.

        The other fields keep their values from the first record of the key. Use `max_by` to get the
        whole record that contains the maximum.

        Args:
            position_to_max: The zero-based position or the name of the field. Use 0 for a stream of
                scalar values.

        Returns:
            A stream with one updated result per input record. In BATCH mode, only the final result
            of each key is emitted.

        Raises:
            ArgumentTypeError: If the field is neither an integer nor a string, or if it is not 0
                for a stream of a basic type.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> bids = env.from_collection([("a", 3, "Ann"), ("a", 5, "Bob")])
            >>> list(bids.key_by(0).max(1).execute_and_collect())
            [('a', 3, 'Ann'), ('a', 5, 'Ann')]
        """
        return self._accumulate(position_to_max, KeyedStream.AccumulateType.MAX)

    def min_by(self, position_to_min_by: int | str = 0, first: bool = True) -> DataStream:
        """Emit the record with the minimum value of a field so far for each key.

        Args:
            position_to_min_by: The zero-based position or the name of the field. Use 0 for a stream
                of scalar values.
            first: Whether to keep the first or the last of several records with the same minimum.
                The default, True, keeps the first.

        Returns:
            A stream with one updated result per input record. In BATCH mode, only the final result
            of each key is emitted.

        Raises:
            ArgumentTypeError: If the field is neither an integer nor a string, or if it is not 0
                for a stream of a basic type.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> bids = env.from_collection([("a", 5, "Ann"), ("a", 3, "Bob")])
            >>> list(bids.key_by(0).min_by(1).execute_and_collect())
            [('a', 5, 'Ann'), ('a', 3, 'Bob')]
        """
        return self._accumulate(position_to_min_by, KeyedStream.AccumulateType.MIN_BY, first)

    def max_by(self, position_to_max_by: int | str = 0, first: bool = True) -> DataStream:
        """Emit the record with the maximum value of a field so far for each key.

        Args:
            position_to_max_by: The zero-based position or the name of the field. Use 0 for a stream
                of scalar values.
            first: Whether to keep the first or the last of several records with the same maximum.
                The default, True, keeps the first.

        Returns:
            A stream with one updated result per input record. In BATCH mode, only the final result
            of each key is emitted.

        Raises:
            ArgumentTypeError: If the field is neither an integer nor a string, or if it is not 0
                for a stream of a basic type.
            ArgumentValueError: If the stream's row or tuple type has no such field.

        Example:
            >>> bids = env.from_collection([("a", 3, "Ann"), ("a", 5, "Bob")])
            >>> list(bids.key_by(0).max_by(1).execute_and_collect())
            [('a', 3, 'Ann'), ('a', 5, 'Bob')]
        """
        return self._accumulate(position_to_max_by, KeyedStream.AccumulateType.MAX_BY, first)

    def aggregate(self, aggregates: Iterable[specs.FieldAggregate | tuple[str, Any]]) -> DataStream:
        """Compute several rolling built-in aggregates for each key.

        Args:
            aggregates: `(kind, field)` pairs, such as `("sum", 1)`, `("avg", "price")` or
                `("count", None)`. The supported kinds are sum, min, max, min_by, max_by, count and
                avg.

        Returns:
            A stream of records that consist of the key fields followed by the aggregates. A single
            sum, min, max, min_by or max_by aggregate preserves the structure of the input record
            instead.

        Raises:
            ArgumentValueError: If `aggregates` is empty or contains an unknown aggregate.

        Example:
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> totals = keyed.aggregate([("sum", 1), ("count", None)])
            >>> sorted(totals.execute_and_collect())
            [('a', 2, 1), ('a', 5, 2), ('b', 5, 1)]
        """
        field_aggregates = tuple(field_aggregate(aggregate) for aggregate in aggregates)
        if not field_aggregates:
            raise ArgumentValueError("aggregate() requires at least one aggregate")
        output = OutputType(None, False)
        return self._operator("Aggregate", specs.AggregateSpec(aggregates=field_aggregates), output)

    def _accumulate(
        self, position: int | str, acc_type: AccumulateType, first: bool = True
    ) -> DataStream:
        if not isinstance(position, (int, str)) or isinstance(position, bool):
            raise ArgumentTypeError(
                "the field position must be of int or str type to locate the value to calculate "
                "for min, max, min_by, max_by and sum",
                detail=f"the given type is {type(position).__name__}",
            )
        aggregation = self._built_in(acc_type.value, position, first)
        spec: specs.OperatorSpec
        if isinstance(aggregation, specs.FieldAggregate):
            spec = specs.AggregateSpec(aggregates=(aggregation,))
        else:
            spec = specs.ReduceSpec(function=aggregation)
        return self._operator("Reduce", spec, self._same_type())

    def _built_in(
        self, kind: str, position: int | str, first: bool
    ) -> specs.FieldAggregate | ReduceFunction:
        """Return the spec or reduce function that implements a built-in field aggregate."""
        field = self._field(position, kind)
        if field == 0 and self._transformation.output_type is None:
            from flowyarn.datastream.value_aggregates import FirstFieldOrValue

            return FirstFieldOrValue(kind, first)
        return specs.FieldAggregate(kind=kind, field=field, first=first)

    def _field(self, position: int | str, kind: str) -> int | str | None:
        """Validate `position` against the record type, if known, and return the field.

        Returns None for a stream of a basic type, where the whole record is aggregated.

        Raises:
            ArgumentTypeError: If the stream has a basic type and `position` is not 0.
            ArgumentValueError: If the row or tuple type has no such field.
        """
        from flowyarn.common.typeinfo import BasicTypeInfo, RowTypeInfo, TupleTypeInfo

        type_info = self._transformation.output_type
        if isinstance(type_info, BasicTypeInfo):
            if position != 0:
                raise ArgumentTypeError(
                    f"the {kind} field {position!r} was selected on a basic type",
                    detail="a field expression on a basic type can only select the 0th field, "
                    "which means selecting the entire basic type",
                )
            return None
        if isinstance(type_info, (RowTypeInfo, TupleTypeInfo)):
            names = type_info.get_field_names() if isinstance(type_info, RowTypeInfo) else []
            count = len(type_info.get_field_types())
            field_exists = position in names if isinstance(position, str) else 0 <= position < count
            if not field_exists:
                raise ArgumentValueError(
                    f"cannot calculate {kind} of unknown field {position!r}",
                    detail=f"the record type is {type_info}",
                )
        return position

    # ------------------------------------------------------------------- windows and joins

    def window(self, window_assigner: WindowAssigner[Any, Any]) -> WindowedStream:
        """Group the records of each key into windows.

        Args:
            window_assigner: The `WindowAssigner` that assigns each record to its windows.

        Returns:
            A `WindowedStream` on which to apply an aggregation or a window function.

        Example:
            >>> from flowyarn.datastream.window import CountTumblingWindowAssigner
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> windows = keyed.window(CountTumblingWindowAssigner(2))
            >>> list(windows.sum(1).execute_and_collect())
            [('a', 5)]
        """
        from flowyarn.datastream.windowed_stream import WindowedStream

        return WindowedStream(self, window_assigner)

    def time_window(self, size: Any, slide: Any = None) -> WindowedStream:
        """Group the records of each key into tumbling or sliding time windows.

        The windows use event time unless the environment's time characteristic is `ProcessingTime`.

        Args:
            size: The window length, as a `Time`, `Duration`, `timedelta` or number of milliseconds.
            slide: The interval between the starts of sliding windows, in the same forms as `size`.
                If None, the windows are tumbling.

        Returns:
            A `WindowedStream` on which to apply an aggregation or a window function.

        Raises:
            ArgumentTypeError: If `size` or `slide` is not a duration.

        Example:
            >>> from flowyarn.common import Time, WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy = strategy.with_timestamp_assigner(lambda event, _: event[1])
            >>> clicks = env.from_collection([("a", 0, 1), ("a", 900, 1), ("a", 1500, 1)])
            >>> keyed = clicks.assign_timestamps_and_watermarks(strategy).key_by(0)
            >>> counts = keyed.time_window(Time.seconds(1)).sum(2)
            >>> list(counts.execute_and_collect())
            [('a', 0, 2), ('a', 1500, 1)]
        """
        from flowyarn.datastream.windowed_stream import time_window_assigner

        return self.window(time_window_assigner(self._env, size, slide))

    def count_window(self, size: int, slide: int = 0) -> WindowedStream:
        """Group the records of each key into tumbling or sliding count windows.

        As in Flink's Java API, a sliding window also fires when it contains fewer than `size`
        records. This differs from `CountSlidingWindowAssigner`, which fires only full windows.

        Args:
            size: The number of records in a window.
            slide: The number of records between firings of a sliding window. Each firing covers the
                last `size` records. If 0, the windows are tumbling.

        Returns:
            A `WindowedStream` on which to apply an aggregation or a window function.

        Example:
            >>> sales = env.from_collection([("a", 2), ("b", 5), ("a", 3)])
            >>> keyed = sales.key_by(lambda sale: sale[0])
            >>> list(keyed.count_window(2).sum(1).execute_and_collect())
            [('a', 5)]
        """
        from flowyarn.datastream.windowed_stream import count_window

        return count_window(self.window, size, slide)

    def interval_join(self, other: KeyedStream) -> IntervalJoin:
        """Join with another keyed stream on equal keys and an event-time interval.

        Args:
            other: The right input of the join.

        Returns:
            An `IntervalJoin`. Call `between` to set the bounds, then `process` to create the joined
            stream.

        Raises:
            ArgumentTypeError: If `other` is not a `KeyedStream`.

        Example:
            >>> from flowyarn.common import Time, WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy = strategy.with_timestamp_assigner(lambda event, _: event[1])
            >>> def keyed(events):
            ...     stream = env.from_collection(events)
            ...     return stream.assign_timestamps_and_watermarks(strategy).key_by(0)
            >>> orders = keyed([("a", 1000)])
            >>> payments = keyed([("a", 3000), ("a", 9000)])
            >>> join = orders.interval_join(payments)
            >>> join = join.between(Time.seconds(-5), Time.seconds(5))
            >>> pairs = join.process(lambda order, payment: (order[1], payment[1]))
            >>> list(pairs.execute_and_collect())
            [(1000, 3000)]
        """
        if not isinstance(other, KeyedStream):
            raise ArgumentTypeError(f"interval_join() requires a KeyedStream, got {other!r}")
        return IntervalJoin(self, other)

    # ------------------------------------------------------------------------ rekeying and helpers

    def key_by(
        self,
        key_selector: Any,
        key_type: TypeInformation | int | str | None = None,
        *more_fields: int | str,
        key_type_info: TypeInformation | None = None,
    ) -> KeyedStream[T]:
        """Partition the original stream by a different key, replacing the current key.

        Args:
            key_selector: A callable or `KeySelector` that returns the key, a field position or
                name, or a list of fields.
            key_type: The type of the key. If `key_selector` is a field, this can instead be the
                second key field.
            more_fields: Additional key fields.
            key_type_info: The name of `key_type` in PyFlink 1.12, accepted for compatibility.

        Returns:
            A stream that is partitioned by the new key only.

        Raises:
            ArgumentTypeError: If `key_selector` or the key type is invalid.
            ProgramError: If a `KeySelector` overrides `open`, which is never called.

        Example:
            >>> sales = env.from_collection([("a", "x", 2), ("b", "x", 5)])
            >>> list(sales.key_by(0).key_by(1).sum(2).execute_and_collect())
            [('a', 'x', 2), ('a', 'x', 7)]
        """
        return self._origin_stream.key_by(
            key_selector, key_type, *more_fields, key_type_info=key_type_info
        )

    def _plain(self) -> DataStream:
        return DataStream(self._env, self._transformation)

    def _operator(
        self,
        name: str,
        spec: specs.OperatorSpec,
        output: OutputType = OutputType(None, False),  # noqa: B008
        **options: Any,
    ) -> DataStream:
        if not options.get("is_sink"):
            options.setdefault("keys", (self._key,))
            options.setdefault("key_types", (self._key_type,))
        return super()._operator(name, spec, output, **options)

    def _collected(self) -> DataStream:
        """Return a stream of `Row(key, record)` for collecting, as in PyFlink."""
        return self.map(_WithKey(self._key)).set_parallelism(1)

    # ---------------------------------------------------------------------- unsupported operations

    def _settable(self, setting: str) -> OperatorTransformation:
        raise ProgramError(
            f"set {setting} for KeyedStream is not supported",
            detail="key_by() creates a partitioning, not an operator",
            hint="call this method on the operator that follows key_by()",
        )

    def get_name(self) -> Never:
        """Raise an error, because a keyed stream is a partitioning and has no name.

        Returns:
            This method never returns.

        Raises:
            ProgramError: Always.
        """
        raise ProgramError("get name of KeyedStream is not supported")

    def cache(self) -> Never:
        """Raise an error, because caching is not supported for any stream.

        Returns:
            This method never returns.

        Raises:
            ProgramError: Always.

        Example:
            >>> from flowyarn.errors import ProgramError
            >>> try:
            ...     env.from_collection([1, 2]).key_by(lambda n: n % 2).cache()
            ... except ProgramError:
            ...     print("not supported")
            not supported
        """
        raise ProgramError("cache for KeyedStream is not supported")

    def _partition(
        self, kind: PartitionerKind, key: KeySpec | None = None, custom: Any = None
    ) -> DataStream:
        raise ProgramError(
            "cannot override partitioning for KeyedStream",
            hint="remove key_by(), or partition the output of the keyed operator",
        )


class IntervalJoin:
    """An event-time interval join of two keyed streams.

    Call `between` to set the bounds, then `process` to create the joined stream.
    """

    def __init__(self, left: KeyedStream, right: KeyedStream) -> None:
        self._left = left
        self._right = right
        self._bounds: tuple[int, int] | None = None
        self._lower_inclusive = True
        self._upper_inclusive = True
        self._left_late: OutputTag | None = None
        self._right_late: OutputTag | None = None

    def between(self, lower_bound: Any, upper_bound: Any) -> IntervalJoin:
        """Set the time bounds of the join.

        Two records match if their timestamps satisfy `left + lower_bound <= right <= left +
        upper_bound`.

        Args:
            lower_bound: The lower bound, as a `Time`, `Duration`, `timedelta` or number of
                milliseconds.
            upper_bound: The upper bound, in the same forms.

        Raises:
            ArgumentValueError: If the lower bound is greater than the upper bound.
        """
        lower, upper = milliseconds(lower_bound), milliseconds(upper_bound)
        if lower > upper:
            raise ArgumentValueError(
                f"the lower bound {lower} ms is above the upper bound {upper} ms"
            )
        self._bounds = (lower, upper)
        return self

    def lower_bound_exclusive(self) -> IntervalJoin:
        """Exclude pairs whose time difference equals the lower bound."""
        self._lower_inclusive = False
        return self

    def upper_bound_exclusive(self) -> IntervalJoin:
        """Exclude pairs whose time difference equals the upper bound."""
        self._upper_inclusive = False
        return self

    def side_output_left_late_data(self, output_tag: OutputTag) -> IntervalJoin:
        """Send late records of the left stream to the side output `output_tag`."""
        self._left_late = output_tag
        return self

    def side_output_right_late_data(self, output_tag: OutputTag) -> IntervalJoin:
        """Send late records of the right stream to the side output `output_tag`."""
        self._right_late = output_tag
        return self

    def process(
        self, func: ProcessJoinFunction | Callable[..., Any], output_type: Any = None
    ) -> DataStream:
        """Apply a function to each joined pair and return the resulting stream.

        Args:
            func: A `ProcessJoinFunction`, or a callable that takes the left and right records and
                returns one record.
            output_type: The type of the emitted records, as a `TypeInformation` or a list of field
                types for a `Row`. If None, the type is inferred from the function where possible.

        Raises:
            ProgramError: If `between` has not been called.
        """
        check_function(func, ProcessJoinFunction)
        if self._bounds is None:
            raise ProgramError(
                "an interval join has no bounds", hint="call between(lower, upper) before process()"
            )
        returns_iterable = isinstance(func, ProcessJoinFunction)
        output = output_type_of(func, "process_element", output_type, many=returns_iterable)
        function = func if isinstance(func, ProcessJoinFunction) else _PairFunction(func)
        spec = specs.IntervalJoinSpec(
            lower_ms=self._bounds[0],
            upper_ms=self._bounds[1],
            lower_inclusive=self._lower_inclusive,
            upper_inclusive=self._upper_inclusive,
            function=function,
            left_late_tag=self._left_late.tag_id if self._left_late else None,
            right_late_tag=self._right_late.tag_id if self._right_late else None,
        )
        return self._left._two_input_operator(self._right, "Interval Join", spec, output)


class _PairFunction(ProcessJoinFunction):
    """Adapts a callable `(left, right) -> record` to `ProcessJoinFunction`."""

    def __init__(self, function: Callable[[Any, Any], Any]) -> None:
        self._function = function

    def process_element(self, left: Any, right: Any, ctx: ProcessJoinFunction.Context) -> Any:
        return (self._function(left, right),)


class _WithKey:
    """A map function that wraps each record in `Row(key, record)`."""

    def __init__(self, key: KeySpec) -> None:
        self._key = key

    def __call__(self, value: Any) -> Any:
        from flowyarn.common.types import Row

        return Row(f0=key_function(self._key)(value), f1=value)
