"""Aggregates by key: GROUP BY without a window."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from operator import add
from typing import Any, Final

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.functions.aggregates import Distinct, Kernel, UserAggregateKernel, kernel
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.operators.changelog import (
    ChangelogSpec,
    QueryFunction,
    Record,
    at_end,
    fields,
    key_fields,
)

#: For batches with fewer records than this, the change by each record is emitted. For larger ones
#: (and for records that were combined before they were sent) a key's change is emitted once.
_TOGETHER_MIN: Final = 128


def _argument(aggregate: Aggregate) -> Callable[[Record], Any]:
    """What an aggregate takes of a record; None where the record does not count."""
    where, arguments = aggregate.condition, aggregate.arguments
    if aggregate.function is not None or aggregate.name == "LAG" or len(arguments) > 1:
        taken = fields(arguments)
        skips_nulls = aggregate.function is None and aggregate.name != "LAG"

        def take(record: Record) -> Any:
            values = taken(record)
            return None if skips_nulls and None in values else values

    elif arguments:
        only = arguments[0]

        def take(record: Record) -> Any:
            return record[only]

    else:

        def take(record: Record) -> Any:
            return True

    if where is None:
        return take
    return lambda record: take(record) if record[where] else None


class Partial(tuple[Any, ...]):
    """Many records as one: the fields of their key, the end of their slice, and their group."""

    __slots__ = ()

    @property
    def end_ms(self) -> int:
        """The end of the slice that they are in; 0 where there are no windows."""
        return int(self[-2])

    @property
    def group(self) -> tuple[Any, ...]:
        """What an `Aggregator` keeps of them."""
        group: tuple[Any, ...] = self[-1]
        return group


class Aggregator:
    """Several aggregates of the rows of a group.

    What is kept of a group is a list: how many rows it has, and each aggregate's state.

    Args:
        aggregates: over the fields of records.
        retracts: rows may be taken back.
    """

    def __init__(self, aggregates: Sequence[Aggregate], retracts: bool) -> None:
        self._functions = [
            aggregate.function for aggregate in aggregates if aggregate.function is not None
        ]
        self._kernels = [_kernel(aggregate, retracts) for aggregate in aggregates]
        self._arguments = [_argument(aggregate) for aggregate in aggregates]
        self._parts = list(enumerate(zip(self._kernels, self._arguments, strict=True), start=1))

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user's functions."""
        for function in self._functions:
            function.open(runtime_context)

    def close(self) -> None:
        """Close the user's functions."""
        for function in self._functions:
            function.close()

    def start(self) -> list[Any]:
        """A group without rows."""
        return [0, *[one.start for one in self._kernels]]

    def add(self, group: list[Any], record: Record) -> None:
        """A row more."""
        group[0] += 1
        for index, (aggregate, argument) in self._parts:
            value = argument(record)
            if value is not None:
                group[index] = aggregate.add(group[index], value)

    def retract(self, group: list[Any], record: Record) -> None:
        """A row less."""
        group[0] -= 1
        for index, (aggregate, argument) in self._parts:
            value = argument(record)
            if value is not None:
                group[index] = aggregate.retract(group[index], value)

    def merged(self, groups: Sequence[Sequence[Any]]) -> list[Any]:
        """Several groups as one; they stay as they are."""
        merged = list(groups[0])
        for group in groups[1:]:
            merged[0] += group[0]
            for index, (aggregate, _) in self._parts:
                merged[index] = aggregate.merge(merged[index], group[index])
        return merged

    def merged_each(self, groups: Sequence[Any], others: Sequence[Any]) -> list[tuple[Any, ...]]:
        """Each group with the other one at its place, as `merged` has them."""
        (counts, *states), (more, *further) = zip(*groups, strict=True), zip(*others, strict=True)
        columns = [
            kernel.merge_each(*both)
            for kernel, *both in zip(self._kernels, states, further, strict=True)
        ]
        return list(zip(map(add, counts, more), *columns, strict=True))

    def results(self, group: Sequence[Any]) -> Record:
        """The aggregates' values."""
        return tuple([one.result(s) for one, s in zip(self._kernels, group[1:], strict=True)])

    def results_of_each(self, groups: Sequence[Any]) -> Iterable[Record]:
        """`results` for many groups."""
        if not self._kernels or not groups:
            return [()] * len(groups)
        _, *states = zip(*groups, strict=True)
        columns = [one.results(column) for one, column in zip(self._kernels, states, strict=True)]
        return zip(*columns, strict=True)


def _kernel(aggregate: Aggregate, retracts: bool) -> Kernel:
    if aggregate.function is not None:
        aggregating: Kernel = UserAggregateKernel(aggregate.function)
    else:
        aggregating = kernel(aggregate.name, aggregate.data_type, retracts)
    return Distinct(aggregating) if aggregate.distinct else aggregating


class GroupAggregation(QueryFunction, KeyedProcessFunction):
    """Keeps a row for each key: its fields, and aggregates of the records that it had.

    Args:
        keys: fields of the records.
        aggregates: over the fields of the records.

    Attributes:
        groups: state: a key's group, and its row as it was told last. (These are tuples, which the
            garbage collector does not look at again, as it does at lists. Old savepoints have a
            group as a list.)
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
        changes, held = self._changes, self.groups.value()
        # In BATCH mode an empty record makes a query without GROUP BY give its one row, even if
        # there are no others.
        if value is None:
            if held is None:
                self.groups.update((tuple(self._aggregator.start()), None))
                at_end(ctx)
            return None
        group, before = held or (None, None)
        group = self._counted(group, value)
        if changes.at_end:
            if held is None:
                at_end(ctx)
            self.groups.update((group, None))
            return None
        if group is None:
            self.groups.clear()
            return changes.update(before, None)
        row = self._key(value) + self._aggregator.results(group)
        self.groups.update((group, row))
        return changes.update(before, row)

    def _counted(self, held: Sequence[Any] | None, record: Record) -> tuple[Any, ...] | None:
        """A group with a record more or less; None: it has no rows."""
        aggregator, removes = self._aggregator, self._changes.takes_back(record)
        if held is None and removes:
            return None  # the group's state has expired
        group = aggregator.start() if held is None else list(held)
        if type(record) is Partial:
            group = aggregator.merged([group, record.group])
        elif removes:
            aggregator.retract(group, record)
        else:
            aggregator.add(group, record)
        return tuple(group) if group[0] else None

    def takes_together(self, records: Sequence[Record]) -> bool:
        """Whether the changes of a batch are told together: few records are no burden."""
        return len(records) >= _TOGETHER_MIN or type(records[0]) is Partial

    def changes_of(
        self, keys: list[Any], records: list[Record], held: dict[Any, Any]
    ) -> list[Record]:
        """Count the records of a batch; tell how the row of each key has changed by all of them.

        Args:
            keys: the key of each record.
            held: each of these keys once, with its `groups` or None; it is brought up to date.
        """
        aggregator, before = self._aggregator, _rows(held)
        if len(held) == len(keys) and set(map(type, records)) == {Partial}:
            start = aggregator.start()
            groups = aggregator.merged_each(
                [start if one is None else one[0] for one in held.values()],
                [record[-1] for record in records],
            )
        else:
            counted = {key: None if one is None else one[0] for key, one in held.items()}
            for key, record in zip(keys, records, strict=True):
                counted[key] = self._counted(counted[key], record)
            last = dict(zip(keys, records, strict=True))
            held.update(dict.fromkeys(held))
            keys = [key for key, group in counted.items() if group is not None]
            records = [last[key] for key in keys]
            groups = [group for group in counted.values() if group is not None]
        rows = map(add, map(self._key, records), aggregator.results_of_each(groups))
        held.update(zip(keys, zip(groups, rows, strict=True), strict=True))
        return self._changes.updates(before, _rows(held))

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        """In BATCH mode: the key's row."""
        held = self.groups.value()
        assert held is not None, "the timer came with it"
        group = held[0]
        if not group[0] and self._keys:
            return None
        return [
            key_fields(ctx.get_current_key(), len(self._keys)) + self._aggregator.results(group)
        ]


def _rows(held: dict[Any, Any]) -> list[Record | None]:
    return [None if one is None else one[1] for one in held.values()]
