"""Aggregate functions that accumulate the rows of many groups at once.

COUNT, SUM and AVG have columns of numbers as their state. So do MIN, MAX, FIRST_VALUE and
LAST_VALUE on insert-only input, whose state is one value. A single row is lifted to the state of a
group of one row, so adding rows and merging groups are the same reduction. All other aggregates
keep the state of their `Kernel`, which remains the definition of every aggregate.

For example, SUM(x) adds a batch to a stored group by summing these *state columns*:

                    rows  count  total
    stored group       2      2     30
    insert 5           1      1      5
    insert NULL        1      0      0
    retract 10        -1     -1    -10
    new state          3      2     25

The reduction `Totals` returns the last line for each group. `Prefixes` returns the running state
after each line, for operators that emit a result per row. Stored states precede the rows, and rows
remain in arrival order, on which FIRST_VALUE, LAST_VALUE and sums of floats depend.

The state value of a group is one packed row with the row count, the keys, and the columns of each
accumulator. If any aggregate uses a kernel, the value is `(packed row, kernel state, ...)`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from decimal import Decimal
from itertools import pairwise, repeat
from operator import itemgetter
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.records.data_types import EXACT, DataType
from flowyarn.records.values import defensive_copy
from flowyarn.table.functions.aggregates import Distinct, Kernel, UserAggregateKernel
from flowyarn.table.functions.type_rules import FLOATS, INTEGERS
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.fragments.columns import is_opaque
from flowyarn.table.runtime.operators.aggregation import argument_reader, kernel_of
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.arrays import (
    Flags,
    Ints,
    Prefixes,
    Totals,
    column_of,
    group_ids,
    last_rows,
    non_null,
    numbers,
    take,
)
from flowyarn.table.runtime.stateful.collections import Entries
from flowyarn.table.runtime.stateful.kernels import CountDistinct, stored_kernel
from flowyarn.table.runtime.stateful.layout import (
    Changelog,
    Packer,
    is_exact,
    stored_type,
    to_column,
    to_values,
)
from flowyarn.table.runtime.stateful.ordering import order_scores

Reduction = Totals | Prefixes
KernelFactory = Callable[[Aggregate, Sequence[DataType], bool, Entries], Kernel]

_LIMB_BITS: Final = 32
_LIMB_MASK: Final = 2**_LIMB_BITS - 1


class _Accumulator(ABC):
    """An aggregate whose state consists of columns.

    Attributes:
        types: The types of the state columns.
    """

    types: list[pa.DataType]

    @abstractmethod
    def lift(self, arguments: list[pa.Array], weights: Ints) -> list[pa.Array]:
        """Return the state of each row, whose weight is 1, -1 if retracted, or 0 if skipped."""

    @abstractmethod
    def reduce(self, states: list[pa.Array], reduction: Reduction) -> list[pa.Array]:
        """Merge states."""

    def results(self, states: list[pa.Array]) -> pa.Array:
        """Return the aggregate value of each state."""
        return states[0]

    def from_kernel(self, states: Sequence[Any], result: DataType) -> list[pa.Array]:
        """Convert states of the aggregate's kernel."""
        return [to_column(states, result)]

    def columns(self, name: str) -> list[shapes.Column]:
        """Describe the state columns of the aggregate called `name`."""
        return [[name, "int64"]]


class _Count(_Accumulator):
    """The accumulator of COUNT."""

    def __init__(self) -> None:
        self.types = [pa.int64()]

    def lift(self, arguments: list[pa.Array], weights: Ints) -> list[pa.Array]:
        return [column_of(weights)]

    def reduce(self, states: list[pa.Array], reduction: Reduction) -> list[pa.Array]:
        return [column_of(reduction.sums(numbers(states[0])))]


class _Sum(_Accumulator):
    """The accumulator of SUM, SUM0 and AVG, with the count followed by the total.

    An exact total is split into 32-bit limbs, least significant first, so that adding limbs in 64
    bits cannot overflow. The sum of integers needs only one limb, because it wraps around.

    `reduce` propagates the carries, so that all limbs but the last are in `range(2**32)`. The last
    limb has the sign. For example, -1 has the limbs `(2**32 - 1, -1)`. Adding 3, which is `(3, 0)`,
    yields `(2**32 + 2, -1)`, and `(2, 0)` after the carry.
    """

    def __init__(self, aggregate: Aggregate, argument: DataType) -> None:
        self._aggregate = aggregate
        self._kernel = kernel_of(aggregate, retracts=True)
        self._scale = argument.parameters[1] if argument.name == "DECIMAL" else None
        self._is_float = argument.name in FLOATS
        self._wraps = argument.name in INTEGERS and aggregate.name != "AVG"
        limbs = 1 if self._wraps else 2 if self._scale is None else 4
        self.types = [pa.int64(), *([pa.float64()] if self._is_float else [pa.int64()] * limbs)]

    def columns(self, name: str) -> list[shapes.Column]:
        total = ["double"] if self._is_float else ["limbs", len(self.types) - 1, self._scale]
        return [[f"{name}$count", "int64"], [f"{name}$sum", *total]]

    def lift(self, arguments: list[pa.Array], weights: Ints) -> list[pa.Array]:
        values = numbers(arguments[0])
        if self._is_float:
            with np.errstate(all="ignore"):
                totals = np.where(weights != 0, values, 0).astype(np.float64) * weights
            return [column_of(weights), column_of(totals, pa.float64())]
        if self._scale is None:
            values = values.astype(np.int64)
        limbs = [values]
        if not self._wraps:
            words = values.view("<i4").reshape(len(weights), -1).T.astype(np.int64)
            limbs = [*(words[:-1] & _LIMB_MASK), words[-1]]
        return [column_of(weights), *[column_of(limb * weights) for limb in limbs]]

    def reduce(self, states: list[pa.Array], reduction: Reduction) -> list[pa.Array]:
        counts, *limbs = [reduction.sums(numbers(column)) for column in states]
        for lower, higher in pairwise(limbs):
            higher += lower >> _LIMB_BITS
            lower &= _LIMB_MASK
        return list(map(column_of, [counts, *limbs], self.types))

    def results(self, states: list[pa.Array]) -> pa.Array:
        counts, *limbs = map(numbers, states)
        result = self._aggregate.data_type
        if self._wraps:
            valid = None if self._aggregate.name == "SUM0" else counts != 0
            return column_of(limbs[0], stored_type(result), valid)
        totals = limbs.pop().tolist()
        for limb in reversed(limbs):
            pairs = zip(totals, limb.tolist(), strict=True)
            totals = [(total << _LIMB_BITS) + low for total, low in pairs]
        if self._scale is not None:
            totals = [Decimal(total).scaleb(-self._scale, EXACT) for total in totals]
        sums = list(zip(totals, counts.tolist(), strict=True))
        return to_column(self._kernel.results(sums), result)

    def from_kernel(self, states: Sequence[Any], result: DataType) -> list[pa.Array]:
        totals, columns = [total for total, _ in states], [[count for _, count in states]]
        if self._scale is not None:
            totals = [int(Decimal(total).scaleb(self._scale, EXACT)) for total in totals]
        elif self._wraps:
            totals = [(total + 2**63) % 2**64 - 2**63 for total in totals]
        for _ in self.types[2:]:
            columns.append([total & _LIMB_MASK for total in totals])
            totals = [total >> _LIMB_BITS for total in totals]
        return list(map(pa.array, [*columns, totals], self.types))


class _Selection(_Accumulator):
    """The accumulator of MIN, MAX, FIRST_VALUE and LAST_VALUE, with the selected value."""

    def __init__(self, name: str, argument: DataType) -> None:
        self._name = name
        self._argument = argument
        self.types = [stored_type(argument)]

    def columns(self, name: str) -> list[shapes.Column]:
        return [shapes.column(name, self._argument)]

    def lift(self, arguments: list[pa.Array], weights: Ints) -> list[pa.Array]:
        if weights.all():
            return arguments
        return take(arguments, np.where(weights != 0, np.arange(len(weights)), -1))

    def reduce(self, states: list[pa.Array], reduction: Reduction) -> list[pa.Array]:
        length = len(states[0])
        scores = order_scores(states[0]) if self._name in ("MIN", "MAX") else np.arange(length)
        if self._name in ("MIN", "FIRST_VALUE"):
            scores = ~scores  # reverses the order, and cannot overflow like a negation
        return take(states, reduction.winners(scores, non_null(states, length)))


def has_accumulator(aggregate: Aggregate, types: Sequence[DataType]) -> bool:
    """Return whether the state of an aggregate of insert-only rows consists of columns."""
    return _accumulator(aggregate, types, retracts=False) is not None


def _accumulator(
    aggregate: Aggregate, types: Sequence[DataType], retracts: bool
) -> _Accumulator | None:
    """Return the accumulator for an aggregate, or None if it needs its kernel."""
    name, arguments = aggregate.name, [types[index] for index in aggregate.arguments]
    if aggregate.function is not None or aggregate.distinct:
        return None
    if name == "COUNT":
        return _Count()
    if len(arguments) != 1 or is_opaque(arguments[0]):
        return None
    if name in ("SUM", "SUM0", "AVG"):
        return _Sum(aggregate, arguments[0])
    if name in ("MIN", "MAX", "FIRST_VALUE", "LAST_VALUE") and not retracts:
        return _Selection(name, arguments[0])
    return None


def _passes_filter(aggregate: Aggregate, rows: Changelog) -> Flags:
    if aggregate.condition is None:
        return np.ones(rows.length, np.bool_)
    condition = rows.columns[aggregate.condition]
    passes: Flags = numbers(condition) & non_null([condition], rows.length)
    return passes


class _KernelAggregate:
    """An aggregate whose state is one Python object per group."""

    def __init__(
        self,
        aggregate: Aggregate,
        types: Sequence[DataType],
        retracts: bool,
        entries: Entries,
        create_kernel: KernelFactory,
    ) -> None:
        self.aggregate = aggregate
        self._types = [types[index] for index in aggregate.arguments]
        self.kernel = create_kernel(aggregate, types, retracts, entries)
        is_count = aggregate.function is None and aggregate.name == "COUNT" and aggregate.distinct
        if is_count and not retracts and list(map(is_exact, self._types)) == [True]:
            self.kernel = CountDistinct(entries)
        positions = tuple(range(len(self._types)))
        self._argument = argument_reader(replace(aggregate, arguments=positions, condition=None))
        self._ignores_duplicates = isinstance(self.kernel, Distinct) and not retracts

    def opened(self, values: list[Any]) -> list[Any]:
        """Return the states for stored values. Only a tuple can be or contain a handle."""
        if not self.kernel.mutates:
            return values
        opened = self.kernel.opened
        return [opened(value) if isinstance(value, tuple) else value for value in values]

    def merged(self, states: Sequence[Any], groups: Ints, count: int) -> list[Any]:
        """Return the state of each of `count` groups, merged in order."""
        start, merge = self.kernel.start, self.kernel.merge
        merged = [start] * count
        for group, state in zip(groups.tolist(), states, strict=True):
            merged[group] = state if merged[group] is start else merge(merged[group], state)
        return merged

    def copy_merged(self, states: list[Any], groups: Ints) -> None:
        """Replace the states that `merged` would mutate with copies."""
        kernel = self.kernel
        if not kernel.mutates or isinstance(kernel, UserAggregateKernel):
            return
        used = np.flatnonzero([state is not kernel.start for state in states])
        _, firsts, counts = np.unique(groups[used], return_index=True, return_counts=True)
        for index in used[firsts[counts > 1]].tolist():
            states[index] = kernel.copy(states[index])

    def add(self, states: list[Any], rows: Changelog, groups: Ints) -> None:
        """Add or retract rows in the states of their groups."""
        if isinstance(self.kernel, CountDistinct):
            column = rows.columns[self.aggregate.arguments[0]]
            passes = _passes_filter(self.aggregate, rows) & non_null([column], rows.length)
            if not passes.all():
                column, groups = take([column], np.flatnonzero(passes))[0], groups[passes]
            self.kernel.add_all(states, groups.tolist(), to_values(column, self._types[0]))
            return
        chosen = np.flatnonzero(_passes_filter(self.aggregate, rows))
        if self._ignores_duplicates:
            arguments = take([rows.columns[index] for index in self.aggregate.arguments], chosen)
            chosen = chosen[group_ids([*arguments, column_of(groups[chosen])], len(chosen))[1]]
        add, retract = self.kernel.add, self.kernel.retract
        for group, value, retracts in self._steps(rows, groups, chosen):
            if value is not None:
                states[group] = (retract if retracts else add)(states[group], value)

    def add_each(
        self, states: list[Any], rows: Changelog, groups: Ints, has_result: Flags
    ) -> pa.Array:
        """Like `add`, and return the result after each row for which `has_result` is true."""
        kernel, results = self.kernel, []
        for (group, value, retracts), passes, is_needed in zip(
            self._steps(rows, groups, np.arange(rows.length)),
            _passes_filter(self.aggregate, rows).tolist(),
            has_result.tolist(),
            strict=True,
        ):
            if passes and value is not None:
                states[group] = (kernel.retract if retracts else kernel.add)(states[group], value)
            if is_needed:
                # A user function may return a part of its accumulator, which the next row changes.
                results.append(defensive_copy(kernel.result(states[group])))
        return to_column(results, self.aggregate.data_type)

    def _steps(
        self, rows: Changelog, groups: Ints, chosen: Ints
    ) -> Iterator[tuple[int, Any, bool]]:
        """Return the group, the argument and whether it is retracted, for the chosen rows."""
        columns = take([rows.columns[index] for index in self.aggregate.arguments], chosen)
        fields = list(map(to_values, columns, self._types))
        records = zip(*fields, strict=True) if fields else repeat((), len(chosen))
        retracts = rows.is_retraction[chosen].tolist()
        return zip(groups[chosen].tolist(), map(self._argument, records), retracts, strict=True)


class Groups(NamedTuple):
    """The state of several groups.

    Attributes:
        columns: The row counts, followed by the columns of the keys and the accumulators.
        objects: The states of each aggregate that uses a kernel.
    """

    columns: list[pa.Array]
    objects: list[list[Any]]

    @property
    def counts(self) -> Ints:
        """The number of rows in each group."""
        return numbers(self.columns[0])

    def select(self, indices: Ints) -> Groups:
        """Return the groups at `indices`."""
        positions = indices.tolist() if self.objects else []
        objects = [[states[index] for index in positions] for states in self.objects]
        return Groups(take(self.columns, indices), objects)


class Aggregation:
    """Computes the keys and several aggregates of groups.

    Args:
        types: The types of the input columns.
        keys: The input columns that are equal within a group.
        retracts: Whether rows can be retracted.
        entries: The state for large collections, or None if no aggregate uses a kernel.
    """

    def __init__(
        self,
        types: Sequence[DataType],
        keys: Sequence[int],
        aggregates: Sequence[Aggregate],
        retracts: bool,
        entries: Entries | None,
        create_kernel: KernelFactory = stored_kernel,
    ) -> None:
        self._keys = list(keys)
        self._key_types = [types[key] for key in keys]
        #: Each accumulator with its aggregate and the range of its state columns.
        self._accumulators: list[tuple[_Accumulator, Aggregate, slice]] = []
        self._kernels: list[_KernelAggregate] = []
        self._uses_kernel: list[bool] = []
        state_types = [pa.int64(), *[stored_type(types[key]) for key in keys]]
        for aggregate in aggregates:
            accumulator = _accumulator(aggregate, types, retracts)
            self._uses_kernel.append(accumulator is None)
            if accumulator is None:
                assert entries is not None, "a kernel needs state for its collections"
                self._kernels.append(
                    _KernelAggregate(aggregate, types, retracts, entries, create_kernel)
                )
                continue
            start = len(state_types)
            state_types += accumulator.types
            self._accumulators.append((accumulator, aggregate, slice(start, len(state_types))))
        self._packer = Packer(state_types)

    def pack(self, groups: Groups, keys: Iterable[Any]) -> list[Any]:
        """Return the state value of each group: a packed row, in a tuple with any kernel states.

        Args:
            keys: The state key of each group, under which its large collections are written.
        """
        rows = self._packer.pack(groups.columns, len(groups.counts))
        if not self._kernels:
            return rows
        keys, pairs = list(keys), zip(self._kernels, groups.objects, strict=True)
        objects = [kernel.kernel.all_saved(states, keys) for kernel, states in pairs]
        return list(zip(rows, *objects, strict=True))

    def shape(self, names: Sequence[str]) -> shapes.Shape:
        """Describe the values of `pack`, given names that start with keys and end with results."""
        columns = [["$rows", "int64"], *shapes.columns(names, self._key_types)]
        accumulators, kernels, objects = iter(self._accumulators), iter(self._kernels), {}
        result_names = names[len(names) - len(self._uses_kernel) :]
        for name, uses_kernel in zip(result_names, self._uses_kernel, strict=True):
            if uses_kernel:
                is_set = isinstance(next(kernels).kernel, CountDistinct)
                objects[name] = shapes.SET if is_set else None
            else:
                accumulator, _, _ = next(accumulators)
                columns += accumulator.columns(name)
        return shapes.extended(shapes.rows(columns), objects)

    def unpack(self, values: Sequence[Any]) -> Groups:
        """Return the inverse of `pack`."""
        if not self._kernels:
            return Groups(self._packer.unpack(values), [])
        parts = [list(map(itemgetter(index), values)) for index in range(len(self._kernels) + 1)]
        objects = list(map(_KernelAggregate.opened, self._kernels, parts[1:]))
        return Groups(self._packer.unpack(parts[0]), objects)

    def prepare_merge(self, stored: Groups, stored_groups: Ints) -> None:
        """Reorder states whose order does not matter, so that `merge` has less to copy."""
        for aggregate, states in zip(self._kernels, stored.objects, strict=True):
            if isinstance(aggregate.kernel, CountDistinct):
                aggregate.kernel.move_largest_first(states, stored_groups.tolist())

    def from_row_states(self, groups: Sequence[Sequence[Any]]) -> Groups:
        """Convert at least one group of an `Aggregator`. The aggregation must have no keys."""
        counts, *parts = zip(*groups, strict=True)
        columns, objects = [pa.array(counts, pa.int64())], []
        accumulators, kernels = iter(self._accumulators), iter(self._kernels)
        for states, uses_kernel in zip(parts, self._uses_kernel, strict=True):
            if not uses_kernel:
                accumulator, aggregate, _ = next(accumulators)
                columns += accumulator.from_kernel(states, aggregate.data_type)
            elif isinstance(next(kernels).kernel, CountDistinct):
                objects.append([state and dict.fromkeys(state[0]) for state in states])
            else:
                objects.append(list(states))
        return Groups(columns, objects)

    def merge_copies(self, stored: Groups, stored_groups: Ints, count: int) -> Groups:
        """Like `merge`, without changing the state values. The result must not be mutated."""
        for kernel, states in zip(self._kernels, stored.objects, strict=True):
            kernel.copy_merged(states, stored_groups)
        return self.merge(stored, stored_groups, count)

    def merge(
        self,
        stored: Groups,
        stored_groups: Ints,
        count: int,
        added: tuple[Changelog, Ints] | None = None,
    ) -> Groups:
        """Merge stored states in place into `count` groups, and then add rows to their groups.

        Args:
            stored_groups: The group into which each stored state is merged.
            added: The rows, and the group of each row.
        """
        objects = self._merged_objects(stored, stored_groups, count)
        if added is None:
            return Groups(self._reduced(stored.columns, Totals(stored_groups, count)), objects)
        rows, groups = added
        for kernel, states in zip(self._kernels, objects, strict=True):
            kernel.add(states, rows, groups)
        totals = Totals(np.concatenate([stored_groups, groups]), count)
        return Groups(self._reduced(self._with_rows(stored, rows), totals), objects)

    def merge_each(
        self,
        stored: Groups,
        stored_groups: Ints,
        count: int,
        added: tuple[Changelog, Ints],
        is_needed: Flags | bool = True,
    ) -> tuple[Groups, Flags, list[pa.Array]]:
        """Like `merge`, but also compute the result after each row for which `is_needed` is true.

        Returns:
            The groups, whether each row has a result, and these results. A row that leaves its
            group empty has none.
        """
        (rows, groups), start = added, len(stored_groups)
        all_groups = np.concatenate([stored_groups, groups])
        columns = self._reduced(self._with_rows(stored, rows), Prefixes(all_groups))
        has_result = (numbers(columns[0])[start:] != 0) & is_needed
        objects = self._merged_objects(stored, stored_groups, count)
        kernel_results = [
            kernel.add_each(states, rows, groups, has_result)
            for kernel, states in zip(self._kernels, objects, strict=True)
        ]
        results = self._results(take(columns, start + np.flatnonzero(has_result)), kernel_results)
        return Groups(take(columns, last_rows(all_groups, count)), objects), has_result, results

    def results(self, groups: Groups) -> list[pa.Array]:
        """Return the key columns followed by the aggregates."""
        kernel_results = [
            to_column(kernel.kernel.results(states), kernel.aggregate.data_type)
            for kernel, states in zip(self._kernels, groups.objects, strict=True)
        ]
        return self._results(groups.columns, kernel_results)

    def _results(self, columns: list[pa.Array], kernel_results: list[pa.Array]) -> list[pa.Array]:
        results = (
            accumulator.results(columns[part]) for accumulator, _, part in self._accumulators
        )
        kernels = iter(kernel_results)
        aggregates = [next(kernels if is_kernel else results) for is_kernel in self._uses_kernel]
        keys = columns[1 : 1 + len(self._keys)]
        return [*keys, *aggregates]

    def _merged_objects(self, stored: Groups, groups: Ints, count: int) -> list[list[Any]]:
        pairs = zip(self._kernels, stored.objects, strict=True)
        return [kernel.merged(states, groups, count) for kernel, states in pairs]

    def _with_rows(self, stored: Groups, rows: Changelog) -> list[pa.Array]:
        """Return the state columns of the stored groups, followed by those of single rows."""
        columns = self._lifted(rows)
        if not len(stored.counts):
            return columns
        return [pa.concat_arrays(pair) for pair in zip(stored.columns, columns, strict=True)]

    def partial_states(self, rows: Changelog, groups: Ints, count: int) -> list[bytes]:
        """Return the packed state columns of `count` groups of rows, for `Changelog.partials`."""
        return self._packer.pack(self._reduced(self._lifted(rows), Totals(groups, count)), count)

    def _lifted(self, rows: Changelog) -> list[pa.Array]:
        """Return the state columns of each row, or of the rows that it represents."""
        signs = rows.signs
        columns = [column_of(signs), *[rows.columns[key] for key in self._keys]]
        for accumulator, aggregate, _ in self._accumulators:
            arguments = [rows.columns[index] for index in aggregate.arguments]
            is_counted = _passes_filter(aggregate, rows) & non_null(arguments, rows.length)
            columns += accumulator.lift(arguments, signs * is_counted)
        return self._with_partials(columns, rows) if rows.partials else columns

    def _with_partials(self, columns: list[pa.Array], rows: Changelog) -> list[pa.Array]:
        """Replace the state of each row that has the packed state of a local aggregation.

        These states are appended to the columns. If they belong to rows 1 and 3 of four rows, the
        positions 0, 4, 2 and 5 are then selected.
        """
        _, states = rows.partials
        combined = np.flatnonzero(non_null([states], rows.length))
        positions = np.arange(rows.length)
        positions[combined] = rows.length + np.arange(len(combined))
        partials = self._packer.unpack(take([states], combined)[0].to_pylist())
        return take(list(map(pa.concat_arrays, zip(columns, partials, strict=True))), positions)

    def _reduced(self, states: list[pa.Array], reduction: Reduction) -> list[pa.Array]:
        counts = numbers(states[0])
        columns = [column_of(reduction.sums(counts))]
        if self._keys:
            columns += take(states[1 : 1 + len(self._keys)], reduction.firsts())
        for accumulator, _, part in self._accumulators:
            columns += accumulator.reduce(states[part], reduction)
        return columns
