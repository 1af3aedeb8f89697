"""The state that a window holds for each key, and the rows that it emits when it closes.

| Class | State value of a group |
|---|---|
| `Aggregates` | The accumulators, as `Aggregation.pack` returns them |
| `TopRows` | A ranking, as `Ranking.saved` returns it |
| `AllRows` | A list of packed rows |
| `JoinedRows` | A pair of such lists, for the left and the right input |

A large list is replaced with the `Handle` of a `StoredList`, whose rows are in a separate state
(`Entries`). Large accumulators and rankings have handles of such *collections* too. A collection
is stored under the state key of its group, and must be deleted explicitly.

Invariants between calls, which `check_invariants` verifies:

1. Each collection belongs to exactly one state value, and each handle's collection exists.
2. A value has at least one row, except for the accumulators of an updating input.
3. A ranking satisfies the invariants in `top_n.py`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.table.functions.canonical_values import canonical
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.operators.join import LEFT, OUTER, RIGHT
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.accumulators import Aggregation
from flowyarn.table.runtime.stateful.arrays import Flags, Ints, non_null, numbers, slices, take
from flowyarn.table.runtime.stateful.collections import (
    Address,
    Entries,
    Handle,
    StoredList,
    addresses_in,
    drop_collections,
    inline_max,
    opened,
)
from flowyarn.table.runtime.stateful.function import Input, Signature
from flowyarn.table.runtime.stateful.join_layout import JoinLayout
from flowyarn.table.runtime.stateful.layout import Changelog, Layout
from flowyarn.table.runtime.stateful.matching import (
    Matcher,
    Selection,
    called_functions,
    side_by_side,
)
from flowyarn.table.runtime.stateful.top_n import Ranking, Ranks

#: Output columns, and the group that each row belongs to.
Results = Iterator[tuple[list[pa.Array], Ints]]

#: The size of the rows of a window join that are unpacked together.
_BLOCK_BYTES_MAX: Final = 16 * 2**20


class Stored(NamedTuple):
    """The state of groups that are about to change.

    Attributes:
        owners: The group of each value, in any order. A new group has no value. A group that merges
            sessions or slices has several values, which are merged in the order of `values`.
        keys: The state key of each group.
    """

    values: list[Any]
    owners: Ints
    keys: list[Any]

    def by_group(self) -> list[Any]:
        """Return the value or None for each group. No group may have several values."""
        values = dict(zip(self.owners.tolist(), self.values, strict=True))
        assert len(values) == len(self.values), "these groups cannot be merged"
        return list(map(values.get, range(len(self.keys))))


class WindowContents(ABC):
    """Maintains one state value for each group, which is a key in a window or in a slice.

    Within a call, the groups are numbered from 0. `groups` has the group of each row, and `owners`
    has the group of each state value. `TopRows` and `JoinedRows` cannot merge values. The planner
    uses them only for rows that already have a window, so that no group has several values.

    Attributes:
        functions: The user-defined functions that are called.
    """

    functions: Sequence[Any] = ()

    def start(self, inputs: Sequence[Input], layouts: Sequence[Layout], entries: Entries) -> None:
        """Prepare for the records of the function's inputs."""
        self._layouts = layouts
        self._entries = entries
        self._inline_max = inline_max(entries)

    @abstractmethod
    def added(self, stored: Stored, side: int, rows: Changelog, groups: Ints) -> list[Any]:
        """Return the value of each group after adding the rows of an input."""

    @abstractmethod
    def results(self, values: list[Any], owners: Ints, bounds: list[pa.Array]) -> Results:
        """Yield the results of groups whose `window_start`, `_end` and `_time` are `bounds`.

        Unlike in `Stored`, each group has at least one value, and `owners` ascends. For example,
        `[0, 0, 1]` means that group 0 has two slices. If there are as many values as groups, value
        n thus belongs to group n. The values must not change, because later windows may use them.
        """

    def shape(self, signature: Signature) -> shapes.Shape:
        """Describe the value of a group."""
        left, *right = map(Input.shape, signature.inputs)
        return shapes.fields(left=left, right=right[0]) if right else left

    def check_invariants(self, values: list[Any], others: Sequence[Address] = ()) -> None:
        """Assert the invariants of the module docstring. Only tests call this method.

        Args:
            values: The values of all groups.
            others: The collections that the window function itself uses.
        """
        used = Counter(map(canonical, [*addresses_in(tuple(values)), *others]))
        existing = [(key, n) for key, maps in self._entries.owners.items() for n in maps]
        assert used == Counter(map(canonical, existing)), "a collection is leaked, shared or lost"
        self._check_values(values)

    @abstractmethod
    def _check_values(self, values: list[Any]) -> None:
        """Assert invariants 2 and 3."""

    def _replaced(self, stored: Stored, values: list[Any]) -> list[Any]:
        """Delete the collections that the new `values` no longer use, and return the values."""
        if large_keys := self._entries.owners:  # the state keys that have collections
            is_large = np.array(list(map(large_keys.__contains__, stored.keys)))
            old = map(stored.values.__getitem__, np.flatnonzero(is_large[stored.owners]).tolist())
            new = map(values.__getitem__, np.flatnonzero(is_large).tolist())
            drop_collections(self._entries, old, successors=new)
        return values

    def _append(self, lists: list[Any], keys: list[Any], rows: list[bytes], groups: Ints) -> None:
        """Append rows to the lists of their groups, and replace the large lists with handles."""
        for group, row in zip(groups.tolist(), rows, strict=True):
            lists[group].append(row)
        for group, current in enumerate(lists):
            if type(current) is list:
                if len(current) <= self._inline_max:
                    continue
                lists[group] = StoredList(self._entries)
                lists[group].extend(current)
            lists[group] = lists[group].save(keys[group])


class Aggregates(WindowContents):
    """Emits one row per group, with its keys, its window and its aggregates.

    Args:
        start_is_key: Whether the last key is the start of the window, which the rows contain.
    """

    def __init__(self, aggregates: Sequence[Aggregate], start_is_key: bool) -> None:
        self._aggregates = aggregates
        self._start_is_key = start_is_key
        self.functions = [call.function for call in aggregates if call.function is not None]

    def start(self, inputs: Sequence[Input], layouts: Sequence[Layout], entries: Entries) -> None:
        super().start(inputs, layouts, entries)
        (source,) = inputs
        self._key_count = len(source.keys)
        self._aggregation = Aggregation(
            source.types, source.keys, self._aggregates, source.has_kinds, entries
        )

    def added(self, stored: Stored, side: int, rows: Changelog, groups: Ints) -> list[Any]:
        return self.merged(stored, (rows, groups))

    def shape(self, signature: Signature) -> shapes.Shape:
        return self._aggregation.shape(signature.names)

    def merged(self, stored: Stored, added: tuple[Changelog, Ints] | None = None) -> list[Any]:
        """Return one value for each group that replaces its stored values."""
        aggregation, (values, owners, keys) = self._aggregation, stored
        accumulators = aggregation.unpack(values)
        aggregation.prepare_merge(accumulators, owners)
        merged = aggregation.merge(accumulators, owners, len(keys), added)
        return self._replaced(stored, aggregation.pack(merged, keys))

    def results(self, values: list[Any], owners: Ints, bounds: list[pa.Array]) -> Results:
        aggregation, count = self._aggregation, len(bounds[0])
        merged = aggregation.unpack(values)
        with self._entries.temporary():
            if len(values) > count:  # otherwise, each group has exactly one value
                merged = aggregation.merge_copies(merged, owners, count)
            groups = np.flatnonzero(merged.counts)  # retractions may have emptied a group
            if len(groups) < count:
                merged, bounds = merged.select(groups), take(bounds, groups)
            columns = aggregation.results(merged)
        window = bounds[1:] if self._start_is_key else bounds
        yield [*columns[: self._key_count], *window, *columns[self._key_count :]], groups

    def _check_values(self, values: list[Any]) -> None:
        counts = self._aggregation.unpack(values).counts
        assert self._layouts[0].has_kinds or (counts > 0).all(), "an empty group is stored"


class TopRows(WindowContents):
    """Emits the rows of each group whose rank is within a range. Groups cannot be merged."""

    def __init__(self, ranks: Ranks) -> None:
        self._ranks = ranks

    def start(self, inputs: Sequence[Input], layouts: Sequence[Layout], entries: Entries) -> None:
        super().start(inputs, layouts, entries)
        self._ranking = Ranking(self._ranks, layouts[0], entries)

    def added(self, stored: Stored, side: int, rows: Changelog, groups: Ints) -> list[Any]:
        ranking, rankings = self._ranking, self._ranking.opened(stored.by_group(), rows, groups)
        changes, groups = ranking.changes(rankings, rows, groups, prunes=True)
        for group, change in zip(groups.tolist(), changes, strict=True):
            ranking.apply(rankings[group], change)
        return self._replaced(stored, list(map(ranking.saved, rankings, stored.keys)))

    def results(self, values: list[Any], owners: Ints, bounds: list[pa.Array]) -> Results:
        assert len(values) == len(bounds[0]), "each group must have one ranking"
        yield self._ranking.results(values)  # the index of a value is also its group

    def _check_values(self, values: list[Any]) -> None:
        for value in values:
            self._ranking.check_invariants(value)


class AllRows(WindowContents):
    """Emits the rows of each group with their window, ordered by the field `time`."""

    def __init__(self, time: int) -> None:
        self._time = time

    def added(self, stored: Stored, side: int, rows: Changelog, groups: Ints) -> list[Any]:
        lists: list[Any] = [[] for _ in stored.keys]
        for group, value in zip(stored.owners.tolist(), stored.values, strict=True):
            if lists[group]:
                lists[group].extend(opened(self._entries, value))
            else:
                lists[group] = opened(self._entries, value)
        self._append(lists, stored.keys, self._layouts[0].pack(rows.columns, rows.length), groups)
        return self._replaced(stored, lists)

    def results(self, values: list[Any], owners: Ints, bounds: list[pa.Array]) -> Results:
        values = [opened(self._entries, value) for value in values]
        columns = self._layouts[0].unpack(list(chain.from_iterable(values)))
        groups = owners.repeat(list(map(len, values)))
        # The column is in microseconds, but event time is in milliseconds. Ties keep their order.
        times_ms = numbers(columns[self._time]) // 1000
        # `groups` ascends, so rows move only within their group, and `groups` needs no reordering.
        order = np.lexsort((times_ms, groups))
        for part, output in side_by_side([Selection(columns, order), Selection(bounds, groups)]):
            yield output, groups[part]

    def _check_values(self, values: list[Any]) -> None:
        assert all(opened(self._entries, value) for value in values), "an empty group is stored"


class _Block(NamedTuple):
    """Unpacked rows of one input of a join, with their groups in ascending order."""

    columns: list[pa.Array]
    groups: Ints


def _candidates(left_groups: Ints, right_groups: Ints, count: int) -> tuple[Ints, Ints]:
    """Return the start and the length of the run of right rows in each left row's group.

    >>> _candidates(np.array([0, 1, 2, 2]), right_groups=np.array([0, 0, 2]), count=3)
    (array([0, 2, 2, 2]), array([2, 0, 1, 1]))
    """
    sizes = np.bincount(right_groups, minlength=count)
    return (sizes.cumsum() - sizes)[left_groups], sizes[left_groups]


class JoinedRows(WindowContents):
    """Joins the rows of each group, which cannot be merged. See `RegularJoin` for the arguments.

    The algorithm is a block nested loop join. Small groups are joined together, as one block per
    input. A large group is joined alone, in blocks of about `_BLOCK_BYTES_MAX`. A left block emits
    its matching pairs, and then the rows that depend on whether they had any match. The unmatched
    right rows of an outer join follow the last left block.
    """

    def __init__(self, kind: str, condition: Expression | None, zone: str) -> None:
        self._kind = kind
        self._is_filter = kind in ("SEMI", "ANTI")
        self._condition = condition
        self._zone = zone
        self.functions = called_functions(condition)

    def start(self, inputs: Sequence[Input], layouts: Sequence[Layout], entries: Entries) -> None:
        super().start(inputs, layouts, entries)
        self._sides = list(map(JoinLayout, inputs))
        self._matcher = Matcher(inputs, self._condition, self._zone)

    def added(self, stored: Stored, side: int, rows: Changelog, groups: Ints) -> list[Any]:
        pairs: list[Any] = [value or ([], []) for value in stored.by_group()]
        lists = [opened(self._entries, pair[side]) for pair in pairs]
        self._append(lists, stored.keys, self._sides[side].pack(rows.columns, rows.length), groups)
        # `_replaced` is not needed, because a list that only grows keeps its collection.
        if side == LEFT:
            return [(left, right) for left, (_, right) in zip(lists, pairs, strict=True)]
        return [(left, right) for (left, _), right in zip(pairs, lists, strict=True)]

    def results(self, values: list[Any], owners: Ints, bounds: list[pa.Array]) -> Results:
        # A handle counts as more than a block, so that its group is alone in its part.
        sizes = [
            _BLOCK_BYTES_MAX + 1 if type(rows) is Handle else sum(map(len, rows))
            for rows in chain.from_iterable(values)
        ]
        for part in slices(np.array(sizes).reshape(-1, 2).sum(axis=1), _BLOCK_BYTES_MAX):
            for columns, groups in self._joined(values[part]):
                yield columns, owners[part][groups]

    def _check_values(self, values: list[Any]) -> None:
        for pair in values:
            assert any(opened(self._entries, rows) for rows in pair), "an empty group is stored"

    def _blocks(self, side: int, values: list[Any]) -> Iterator[_Block]:
        """Yield the rows of an input in at least one block. Only a single group has several."""
        if len(values) > 1:  # these groups have no handles (see `results`)
            lists = [value[side] for value in values]
            groups = np.arange(len(lists)).repeat(list(map(len, lists)))
            yield self._block(side, list(chain.from_iterable(lists)), groups)
            return
        rows: list[bytes] = []
        size = 0
        for row in opened(self._entries, values[0][side]):
            if size > _BLOCK_BYTES_MAX:
                yield self._block(side, rows, np.zeros(len(rows), np.int64))
                rows, size = [], 0
            rows.append(row)
            size += len(row)
        yield self._block(side, rows, np.zeros(len(rows), np.int64))

    def _block(self, side: int, rows: list[bytes], groups: Ints) -> _Block:
        """Unpack rows, and omit the invalid rows of a restored state.

        A row is invalid if it was stored with the deferred error of a filter, and a job upgrade has
        since replaced that filter.
        """
        columns = self._sides[side].unpack(rows)
        if (is_valid := self._sides[side].valid_rows(rows, columns)) is None:
            return _Block(columns, groups)
        return _Block(take(columns, np.flatnonzero(is_valid)), groups[is_valid])

    def _joined(self, values: list[Any]) -> Results:
        """Join each block of left rows with each block of right rows."""
        is_outer = OUTER.get(self._kind, (False, False))
        #: The number of a right block -> whether each of its rows has had a match.
        right_matches: dict[int, Flags] = {}
        for left in self._blocks(LEFT, values):
            is_matched = np.zeros(len(left.groups), np.bool_)
            # The join keys follow the fields, and a NULL key matches no row.
            is_searching = non_null(left.columns[self._matcher.widths[LEFT] :], len(left.groups))
            for number, right in enumerate(self._blocks(RIGHT, values)):
                matches = right_matches.setdefault(number, np.zeros(len(right.groups), np.bool_))
                for left_rows, right_rows in self._pairs(left, right, is_searching, len(values)):
                    is_matched[left_rows], matches[right_rows] = True, True
                    if not self._is_filter:
                        sides = (left.columns, left_rows), (right.columns, right_rows)
                        yield from self._output(left.groups[left_rows], *sides)
                if self._is_filter:
                    is_searching &= ~is_matched
                if not is_searching.any():
                    break
            if self._is_filter:
                rows = np.flatnonzero(is_matched if self._kind == "SEMI" else ~is_matched)
                yield from self._output(left.groups[rows], (left.columns, rows))
            elif is_outer[LEFT]:
                yield from self._unmatched(LEFT, left, is_matched)
        if is_outer[RIGHT]:
            for number, right in enumerate(self._blocks(RIGHT, values)):
                matches = right_matches.get(number, np.zeros(len(right.groups), np.bool_))
                yield from self._unmatched(RIGHT, right, matches)

    def _pairs(
        self, left: _Block, right: _Block, is_searching: Flags, group_count: int
    ) -> Iterator[tuple[Ints, Ints]]:
        """Yield the left and the right positions of the matches of the left rows that search."""
        starts, counts = _candidates(left.groups, right.groups, group_count)
        counts *= is_searching
        if self._is_filter and self._condition is None:
            counts = np.minimum(counts, 1)  # any candidate decides the result
        pairs = self._matcher.pairs(LEFT, left.columns, right.columns, starts, counts)
        return ((left_rows, right_rows) for _, left_rows, right_rows in pairs)

    def _unmatched(self, side: int, block: _Block, is_matched: Flags) -> Results:
        """Pad the unmatched rows of a block with NULLs for the other input."""
        rows = np.flatnonzero(~is_matched)
        empty_columns = self._sides[RIGHT if side == LEFT else LEFT].unpack([])
        nulls = empty_columns, np.full_like(rows, -1)  # this position selects NULL
        if side == LEFT:
            return self._output(block.groups[rows], (block.columns, rows), nulls)
        return self._output(block.groups[rows], nulls, (block.columns, rows))

    def _output(self, groups: Ints, *sides: tuple[list[pa.Array], Ints]) -> Results:
        widths = self._matcher.widths
        chosen = [Selection(columns[: widths[n]], rows) for n, (columns, rows) in enumerate(sides)]
        for part, columns in side_by_side(chosen):
            yield columns, groups[part]
