"""The base class of interval joins and temporal joins.

The engine passes a mini-batch to `process` one input after the other, and then reports the arrival
order to `end_buffer`. The result for a late row depends on that order. `end_buffer` therefore packs
the buffered rows as timed rows, restores their order, and calls the subclass's `_join` once.

An input record has the row's fields, whose number is in `Matcher.widths`, and then the key fields.
A *timed row* is a byte string of a time, a one-byte *tag* that the subclass defines, and the row's
fields. A key stores a list of timed rows per input, `KeyState.first` and `KeyState.second`. Its
*due time* is the next time at which the subclass must emit or delete rows.

**Invariants** between mini-batches:

- A stored key has at least one row, and both lists are sorted by time.
- A key has a timer at its due time, unless that is `NEVER`.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import RecordBatch
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.operators.changelog import INSERT, Record
from flowyarn.table.runtime.operators.join import LEFT, RIGHT, JoinCondition
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.arrays import Flags, Ints, non_null
from flowyarn.table.runtime.stateful.function import BatchState, Input, Signature
from flowyarn.table.runtime.stateful.join_layout import JoinLayout
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.matching import (
    Matcher,
    Selection,
    called_functions,
    side_by_side,
)
from flowyarn.table.runtime.stateful.timed_function import NEVER, KeyState, TimedFunction
from flowyarn.table.runtime.stateful.timed_rows import TAG, TIME_ORDER, picked, prefix_column


class Arrivals(NamedTuple):
    """Rows of both inputs.

    Attributes:
        rows: The timed rows, without their key fields.
        sides: The input of each row, `LEFT` or `RIGHT`.
        groups: The position of each row's key.
        reached_ms: The watermark at each row's arrival, or the millisecond before that arrival in
            processing time.
        has_key: Whether the key is free of NULLs and can therefore match.
    """

    rows: list[bytes]
    sides: Ints
    groups: Ints
    times_ms: Ints
    reached_ms: Ints
    has_key: Flags


class TimedJoin(TimedFunction):
    """Processes the buffered rows of both inputs together, because their order affects the result.

    Args:
        condition: A predicate on the fields of both rows that must hold in addition to key
            equality.
        zone: The name of the session time zone.
    """

    def __init__(self, signature: Signature, condition: Expression | None, zone: str) -> None:
        super().__init__(signature)
        self._condition = condition
        self._zone = zone
        self.functions = called_functions(condition)

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._matcher = Matcher(self.signature.inputs, self._condition, self._zone)
        self._layouts = [
            JoinLayout(
                Input(source.types[:width], keys=(), has_kinds=False, marker=source.marker),
                prefix_size=TAG + 1,  # the time and the tag
            )
            for source, width in zip(self.signature.inputs, self._matcher.widths, strict=True)
        ]
        self._buffer: list[tuple[int, Changelog, Ints]] = []

    def shape(self, name: str) -> shapes.Shape:
        left, right = (
            replace(source, types=source.types[:width]).shape()
            for source, width in zip(self.signature.inputs, self._matcher.widths, strict=True)
        )
        return shapes.fields(left=left, right=right) if name == "rows" else None

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        self._buffer.append((side, rows, reached_ms))
        return iter(())

    def end_buffer(self, order: Sequence[tuple[int, int]]) -> Iterator[RecordBatch]:
        """Join the buffered rows. `order` has pairs of an input and a number of its rows."""
        buffer, self._buffer = self._buffer, []
        remaining = _arrival_positions(order)
        keys: list[Any] = []
        parts, positions = [], []
        for side, rows, reached_ms in buffer:
            indices, times_ms, tags = self._accepted(side, rows, reached_ms)
            positions.append(remaining[side][indices])
            remaining[side] = remaining[side][rows.length :]
            if count := len(indices):
                accepted = rows.select(indices)
                part_keys, groups = self.keys(accepted, side)
                part = Arrivals(
                    rows=self._packed(side, accepted.columns, times_ms, tags),
                    sides=np.full(count, side),
                    groups=groups + len(keys),
                    times_ms=times_ms,
                    reached_ms=reached_ms[indices],
                    has_key=non_null(accepted.columns[self._matcher.widths[side] :], count),
                )
                parts.append(part)
                keys += part_keys
        if not parts:
            return
        arrivals = _in_arrival_order(parts, np.concatenate(positions))
        if len(parts) > 1:
            keys, key_positions = _distinct(keys)
            arrivals = arrivals._replace(groups=key_positions[arrivals.groups])
        yield from self._join(arrivals, keys)

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        timer_ms = self._timers.next_ms()  # only the earliest timer can be read without firing
        for state in self._load([key for key, _ in self._values.items()]):
            assert state.first or state.second, "a key without rows is stored"
            for rows in (state.first[:], state.second[:]):
                assert list(rows) == sorted(rows, key=TIME_ORDER), "a list is not in time order"
            if state.due_ms != NEVER:
                assert timer_ms is not None and timer_ms <= state.due_ms, "a timer is missing"
            self._check_key(state)

    @abstractmethod
    def _check_key(self, state: KeyState) -> None:
        """Assert the subclass's invariants for one key, as a part of `check_invariants`."""

    @abstractmethod
    def _accepted(
        self, side: int, rows: Changelog, reached_ms: Ints
    ) -> tuple[Ints, Ints, npt.ArrayLike]:
        """Return the indices, the times and the tags of the rows that are not dropped."""

    @abstractmethod
    def _join(self, arrivals: Arrivals, keys: list[Any]) -> Iterator[RecordBatch]:
        """Process rows in arrival order, and update the state of their keys."""

    def _packed(
        self, side: int, columns: list[pa.Array], times_ms: Ints, tags: npt.ArrayLike
    ) -> list[bytes]:
        fields = columns[: self._matcher.widths[side]]
        return self._layouts[side].pack(fields, len(times_ms), prefix_column(times_ms, tags))

    def _unpacked(self, side: int, rows: Sequence[bytes]) -> tuple[list[pa.Array], Flags]:
        """Return the columns of timed rows, and which rows are valid.

        A row for which an upstream filter has raised is stored with a deferred error. The row is
        invalid if the job was since restored without that filter, which the row has never passed.
        """
        columns = self._layouts[side].unpack(rows)
        is_valid = self._layouts[side].valid_rows(rows, columns)
        return columns, np.ones(len(rows), np.bool_) if is_valid is None else is_valid

    def _output(
        self, sides: Sequence[Selection], times_ms: Ints, kinds: npt.NDArray[np.int8] | None = None
    ) -> Iterator[RecordBatch]:
        kinds = np.full(len(times_ms), INSERT, np.int8) if kinds is None else kinds
        for part, columns in side_by_side(sides):
            timestamps = times_ms[part] if self.in_event_time else None
            yield self.output.records(Changelog(columns, kinds[part]), timestamps)

    def _converted(
        self, side: int, records: list[tuple[int, int, int, Record]], extra: int = 0
    ) -> tuple[list[bytes], Ints, Ints]:
        """Convert records of version 0.1.0 to timed rows, their times and their keys' positions.

        Invalid records, as defined in `_unpacked`, are omitted.

        Args:
            records: The position of the key, the time, the tag and the record.
            extra: The number of fields that follow the row in a record.
        """
        matching = JoinCondition((self._matcher.widths[0], self._matcher.widths[1]), None)
        restored = [
            (numbers, row)
            for *numbers, record in records
            if (row := matching.restored(side, record, extra)) is not None
        ]
        groups, times_ms, tags = np.array([part[0] for part in restored], np.int64).reshape(-1, 3).T
        if not restored:
            return [], times_ms, groups
        rows = self._layouts[side].changelog(RecordBatch.from_rows([row for _, row in restored]))
        return self._packed(side, rows.columns, times_ms, tags), times_ms, groups


def _arrival_positions(order: Sequence[tuple[int, int]]) -> list[Ints]:
    """Return, for each input, the positions of its rows among the rows of both inputs.

    >>> _arrival_positions([(LEFT, 2), (RIGHT, 1), (LEFT, 1)])
    [array([0, 1, 3]), array([2])]
    """
    sides = np.repeat([side for side, _ in order], [count for _, count in order])
    return [np.flatnonzero(sides == side) for side in (LEFT, RIGHT)]


def _in_arrival_order(parts: list[Arrivals], positions: Ints) -> Arrivals:
    """Concatenate the parts, and sort their rows by `positions`."""
    row_lists, *array_fields = zip(*parts, strict=True)
    order = positions.argsort(kind="stable")
    rows = picked(list(chain.from_iterable(row_lists)), order)
    return Arrivals(rows, *[np.concatenate(arrays)[order] for arrays in array_fields])


def _distinct(keys: list[Any]) -> tuple[list[Any], Ints]:
    """Return the distinct keys, and the position of each of `keys` among them.

    >>> _distinct(["a", "b", "a", "c"])
    (['a', 'b', 'c'], array([0, 1, 0, 2]))
    """
    first_indices: dict[Any, int] = {}
    firsts = np.fromiter(map(first_indices.setdefault, keys, range(len(keys))), np.int64, len(keys))
    is_first = firsts == np.arange(len(keys))
    return list(first_indices), (is_first.cumsum() - 1)[firsts]
