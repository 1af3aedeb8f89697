"""Group aggregation for GROUP BY without a window."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from operator import add
from typing import Any, Final

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.functions.aggregates import (
    NULL_ELEMENT,
    Distinct,
    Kernel,
    UserAggregateKernel,
    kernel,
)
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.operators.changelog import (
    ChangelogSpec,
    QueryFunction,
    Record,
    at_end,
    fields,
    key_fields,
)

#: With mini-batch aggregation enabled, a record batch of at least this size emits one net change
#: per key. A smaller batch emits a change for each record, unless its records are pre-aggregated.
_MERGE_CHANGES_MIN_RECORDS: Final = 128


def _argument(aggregate: Aggregate) -> Callable[[Record], Any]:
    """Return a function that extracts an aggregate's argument from a record.

    The function returns None if the aggregate must skip the record.
    """
    where, arguments = aggregate.condition, aggregate.arguments
    if aggregate.function is not None or aggregate.name == "LAG" or len(arguments) > 1:
        get_arguments = fields(arguments)
        skips_nulls = aggregate.function is None and aggregate.name != "LAG"

        def take(record: Record) -> Any:
            values = get_arguments(record)
            return None if skips_nulls and None in values else values

    elif aggregate.name == "ARRAY_AGG":
        index = arguments[0]

        def take(record: Record) -> Any:
            return NULL_ELEMENT if record[index] is None else record[index]

    elif arguments:
        index = arguments[0]

        def take(record: Record) -> Any:
            return record[index]

    else:

        def take(record: Record) -> Any:
            return True

    if where is None:
        return take
    return lambda record: take(record) if record[where] else None


class Partial(tuple[Any, ...]):
    """A partial aggregate of several records: their key fields, slice end and accumulators."""

    __slots__ = ()

    @property
    def end_ms(self) -> int:
        """The end of the records' window slice, or 0 if there are no windows."""
        return int(self[-2])

    @property
    def group(self) -> tuple[Any, ...]:
        """The `Aggregator` state for the records."""
        group: tuple[Any, ...] = self[-1]
        return group


class Aggregator:
    """An evaluator of several aggregates over the rows of a group.

    A group's state is a list of the row count followed by each aggregate's accumulator.

    Args:
        aggregates: The aggregates, whose arguments are field indices of the records.
        retracts: Whether rows can be retracted.
    """

    def __init__(self, aggregates: Sequence[Aggregate], retracts: bool) -> None:
        self._functions = [
            aggregate.function for aggregate in aggregates if aggregate.function is not None
        ]
        self._kernels = [_kernel(aggregate, retracts) for aggregate in aggregates]
        self._arguments = [_argument(aggregate) for aggregate in aggregates]
        self._parts = list(enumerate(zip(self._kernels, self._arguments, strict=True), start=1))

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user-defined functions."""
        for function in self._functions:
            function.open(runtime_context)

    def close(self) -> None:
        """Close the user-defined functions."""
        for function in self._functions:
            function.close()

    def start(self) -> list[Any]:
        """Return the state of an empty group."""
        return [0, *[kernel.start for kernel in self._kernels]]

    def add(self, group: list[Any], record: Record) -> None:
        """Add a record to a group in place."""
        group[0] += 1
        for index, (aggregate, argument) in self._parts:
            value = argument(record)
            if value is not None:
                group[index] = aggregate.add(group[index], value)

    def retract(self, group: list[Any], record: Record) -> None:
        """Retract a record from a group in place."""
        group[0] -= 1
        for index, (aggregate, argument) in self._parts:
            value = argument(record)
            if value is not None:
                group[index] = aggregate.retract(group[index], value)

    def merged(self, groups: Sequence[Sequence[Any]]) -> list[Any]:
        """Return the result of merging several groups, without modifying them."""
        merged = list(groups[0])
        for group in groups[1:]:
            merged[0] += group[0]
            for index, (aggregate, _) in self._parts:
                merged[index] = aggregate.merge(merged[index], group[index])
        return merged

    def merged_each(self, groups: Sequence[Any], others: Sequence[Any]) -> list[tuple[Any, ...]]:
        """Merge `groups` and `others` pairwise, as `merged` does."""
        (counts, *states), (other_counts, *other_states) = (
            zip(*groups, strict=True),
            zip(*others, strict=True),
        )
        columns = [
            kernel.merge_each(*both)
            for kernel, *both in zip(self._kernels, states, other_states, strict=True)
        ]
        return list(zip(map(add, counts, other_counts), *columns, strict=True))

    def results(self, group: Sequence[Any]) -> Record:
        """Return the aggregate values of a group."""
        return tuple(
            [kernel.result(state) for kernel, state in zip(self._kernels, group[1:], strict=True)]
        )

    def results_of_each(self, groups: Sequence[Any]) -> Iterable[Record]:
        """Return the aggregate values of each group."""
        if not self._kernels or not groups:
            return [()] * len(groups)
        _, *states = zip(*groups, strict=True)
        columns = [
            kernel.results(column) for kernel, column in zip(self._kernels, states, strict=True)
        ]
        return zip(*columns, strict=True)


def _kernel(aggregate: Aggregate, retracts: bool) -> Kernel:
    if aggregate.function is not None:
        aggregating: Kernel = UserAggregateKernel(aggregate.function)
    else:
        aggregating = kernel(aggregate.name, aggregate.data_type, retracts)
    return Distinct(aggregating) if aggregate.distinct else aggregating


class GroupAggregation(QueryFunction, KeyedProcessFunction):
    """A function that maintains one row per key, with the key fields and the aggregates.

    Args:
        keys: The indices of the key fields.
        aggregates: The aggregates, whose arguments are field indices of the records.

    Attributes:
        groups: The keyed state, which contains a key's group and its last emitted row. Both are
            tuples because, unlike lists, the garbage collector stops tracking them. Old savepoints
            store the group as a list.
    """

    def __init__(
        self, keys: tuple[int, ...], aggregates: tuple[Aggregate, ...], changes: ChangelogSpec
    ) -> None:
        self._keys = keys
        self._aggregates = aggregates
        self._changes = changes
        self.only_reads = all(aggregate.function is None for aggregate in aggregates)

    def open(self, runtime_context: RuntimeContext) -> None:
        self._aggregator = Aggregator(self._aggregates, self._changes.input_has_row_kind)
        self._aggregator.open(runtime_context)
        self.groups = runtime_context.get_state(self._changes.value_state("group"))
        self._key = fields(self._keys)

    def close(self) -> None:
        self._aggregator.close()

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> Any:
        changes, state = self._changes, self.groups.value()
        # In BATCH mode, a None record ensures that a query without GROUP BY emits its single row
        # even if the input is empty.
        if value is None:
            if state is None:
                self.groups.update((tuple(self._aggregator.start()), None))
                at_end(ctx)
            return None
        group, before = state or (None, None)
        group = self._apply_record(group, value)
        if changes.at_end:
            if state is None:
                at_end(ctx)
            self.groups.update((group, None))
            return None
        if group is None:
            self.groups.clear()
            return changes.update(before, None)
        row = self._key(value) + self._aggregator.results(group)
        self.groups.update((group, row))
        return changes.update(before, row)

    def _apply_record(
        self, previous: Sequence[Any] | None, record: Record
    ) -> tuple[Any, ...] | None:
        """Return the group after adding or retracting a record, or None if it is then empty."""
        aggregator, removes = self._aggregator, self._changes.is_retraction(record)
        if previous is None and removes:
            return None  # the row was never added, or the group has expired
        group = aggregator.start() if previous is None else list(previous)
        if type(record) is Partial:
            group = aggregator.merged([group, record.group])
        elif removes:
            aggregator.retract(group, record)
        else:
            aggregator.add(group, record)
        return tuple(group) if group[0] else None

    def merges_changes(self, records: Sequence[Record]) -> bool:
        """Return whether to emit net changes per key, which is not worthwhile for small batches."""
        return len(records) >= _MERGE_CHANGES_MIN_RECORDS or type(records[0]) is Partial

    def changes_of(
        self, keys: list[Any], records: list[Record], states: dict[Any, Any]
    ) -> list[Record]:
        """Aggregate a batch of records and return the net change of each key's row.

        Args:
            keys: The key of each record.
            states: A mapping from each distinct key to its `groups` value or None. It is updated in
                place.
        """
        aggregator, before = self._aggregator, _rows(states)
        if len(states) == len(keys) and set(map(type, records)) == {Partial}:
            start = aggregator.start()
            groups = aggregator.merged_each(
                [start if state is None else state[0] for state in states.values()],
                [record[-1] for record in records],
            )
        else:
            updated_groups = {
                key: None if state is None else state[0] for key, state in states.items()
            }
            for key, record in zip(keys, records, strict=True):
                updated_groups[key] = self._apply_record(updated_groups[key], record)
            last = dict(zip(keys, records, strict=True))
            states.update(dict.fromkeys(states))
            keys = [key for key, group in updated_groups.items() if group is not None]
            records = [last[key] for key in keys]
            groups = [group for group in updated_groups.values() if group is not None]
        rows = map(add, map(self._key, records), aggregator.results_of_each(groups))
        states.update(zip(keys, zip(groups, rows, strict=True), strict=True))
        return self._changes.updates(before, _rows(states))

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        """Emit the key's final row in BATCH mode."""
        state = self.groups.value()
        assert state is not None, "a key with a timer must have state"
        group = state[0]
        if not group[0] and self._keys:
            return None
        return [
            key_fields(ctx.get_current_key(), len(self._keys)) + self._aggregator.results(group)
        ]


def _rows(states: dict[Any, Any]) -> list[Record | None]:
    return [None if state is None else state[1] for state in states.values()]
