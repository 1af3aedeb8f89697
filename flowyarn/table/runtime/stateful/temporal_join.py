"""The event-time temporal join, which joins each row with the version valid at its time."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    TIMED_DELETION,
    UPDATE_BEFORE,
    key_fields,
)
from flowyarn.table.runtime.operators.join import LEFT, RIGHT
from flowyarn.table.runtime.stateful.arrays import Ints, non_null, take
from flowyarn.table.runtime.stateful.function import BatchState, RowState, Signature
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.matching import Selection
from flowyarn.table.runtime.stateful.paged_lists import AnyList, merge_sorted
from flowyarn.table.runtime.stateful.timed_function import NEVER, KeyState
from flowyarn.table.runtime.stateful.timed_join import Arrivals, TimedJoin
from flowyarn.table.runtime.stateful.timed_rows import (
    TIME_ORDER,
    bound_after,
    changes_in,
    epochs,
    event_times,
    limited_bound,
    picked,
    runs,
    time_of,
    times_and_tags,
)

#: The tags of a version. The tag of a left row is `_LEFT_TAG` plus its row kind, so the row is
#: greater than the versions of the same time.
_DELETED: Final = 0
_PRESENT: Final = 1
_LEFT_TAG: Final = 2
_END: Final = bound_after(MAX_WATERMARK)


class TemporalRowTimeJoin(TimedJoin):
    """Joins each left row when the watermark reaches it, and a late row at once.

    The first list of a key has the waiting left rows. The second list has the last version up to
    the watermark, and all later versions. With a TTL, they expire when neither input uses the key.

    Args:
        is_outer: Whether to emit a row padded with NULLs if no version matches.
        times: The index of the time field in each input.
    """

    row_states = ("waiting", "versions", "used")

    def __init__(
        self,
        signature: Signature,
        is_outer: bool,
        condition: Expression | None,
        zone: str,
        times: tuple[int, int],
    ) -> None:
        super().__init__(signature, condition, zone)
        self._is_outer = is_outer
        self._times = times

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._released: list[bytes] = []
        #: The version of each released row. The empty value has the tag `_DELETED`.
        self._versions: list[bytes] = []

    def _accepted(
        self, side: int, rows: Changelog, reached_ms: Ints
    ) -> tuple[Ints, Ints, npt.ArrayLike]:
        column = rows.columns[self._times[side]]
        if side == LEFT:
            times_ms = event_times(column, "a temporal join")
            return np.arange(rows.length), times_ms, rows.kinds + _LEFT_TAG
        has_key = non_null(rows.columns[self._matcher.widths[RIGHT] :], rows.length)
        kinds = rows.kinds & ~TIMED_DELETION
        indices = np.flatnonzero(has_key & (kinds != UPDATE_BEFORE))
        times_ms = event_times(take([column], indices)[0], "a temporal join")
        return indices, times_ms, np.where(kinds[indices] == DELETE, _DELETED, _PRESENT)

    def _join(self, arrivals: Arrivals, keys: list[Any]) -> Iterator[RecordBatch]:
        states = self._load(keys)
        rows, sides, groups, times_ms, reached_ms, _ = arrivals
        is_behind, length = times_ms <= reached_ms, len(rows)
        starts = epochs(changes_in(reached_ms) | changes_in(sides), is_behind)
        # Late left rows are the first of their epoch. They stay in order, as they may be updates.
        is_late = is_behind & (sides == LEFT)
        labels = np.where(is_late, np.arange(length), length + 2 * groups + sides)
        firsts, added_rows = runs(rows, times_ms, starts * 3 * length + labels)
        for state, added, side, first_ms, watermark in zip(
            picked(states, groups[firsts]),
            added_rows,
            sides[firsts].tolist(),
            times_ms[firsts].tolist(),
            reached_ms[starts[firsts]].tolist(),
            strict=True,
        ):
            if state.due_ms <= watermark:
                yield from self._catch_up([state], watermark)
            if first_ms <= watermark and side == LEFT:
                self._look_up(added, state.second)
                continue
            merge_sorted(state.second if side else state.first, added, TIME_ORDER)
            if first_ms <= watermark:
                last_late = added[bisect_left(added, bound_after(watermark)) - 1]
                state.last_ms = max(state.last_ms, time_of(last_late))
            if first_ms < state.due_ms:
                state.due_ms = first_ms if first_ms > watermark else watermark + 1
        yield from self._results(by_time=False)
        self._store(states)

    def _look_up(self, rows: list[bytes], versions: AnyList) -> None:
        self._released += rows
        for row in rows:
            count = bisect_left(versions, row)
            self._versions.append(versions[count - 1] if count else b"")

    def _limited(self, state: KeyState, bound: bytes, bytes_max: int) -> bytes:
        bound = limited_bound(state.second, super()._limited(state, bound, bytes_max), bytes_max)
        return max(bound, bound_after(state.due_ms))

    def _release(self, state: KeyState, bound: bytes) -> int:
        waiting, versions, size = state.first, state.second, 0
        next_version = bisect_left(versions, bound)
        if count := bisect_left(waiting, bound):
            self._look_up(waiting[:count], versions[:next_version])
            size = count * len(waiting[0]) + next_version * len(self._versions[-1])
            del waiting[:count]
        obsolete = next_version - 1
        if state.last_ms != NO_TIMESTAMP:
            if not count and time_of(versions[obsolete]) < state.due_ms:
                # Only late versions are due. The last of them remains, for late left rows.
                obsolete = bisect_left(versions, bound_after(state.last_ms)) - 1
            state.last_ms = NO_TIMESTAMP
        state.due_ms = time_of(waiting[0]) if waiting else NEVER
        if next_version < len(versions):
            state.due_ms = min(state.due_ms, time_of(versions[next_version]))
        if bound == _END and self.changes.at_end:
            state.second = []
        elif obsolete > 0:
            del versions[:obsolete]
        return size

    def _is_waiting(self, state: KeyState) -> bool:
        return bool(state.first or (state.second and time_of(state.second[-1]) >= state.due_ms))

    def _emit(self, by_time: bool) -> Iterator[RecordBatch]:
        rows, versions = self._released, self._versions
        if not rows:
            return
        self._released, self._versions = [], []
        # Many rows can share one large version.
        numbers = dict(zip(distinct := list(set(versions)), range(len(distinct)), strict=True))
        is_present = times_and_tags(distinct)[1] == _PRESENT
        matches = np.where(is_present, is_present.cumsum() - 1, -1)
        matches = matches[np.fromiter(map(numbers.__getitem__, versions), np.int64, len(rows))]
        right, _ = self._unpacked(RIGHT, picked(distinct, np.flatnonzero(is_present)))
        left, is_valid = self._unpacked(LEFT, rows)
        tested = np.flatnonzero(is_valid & (matches >= 0))
        passes = self._matcher.passes([Selection(left, tested), Selection(right, matches[tested])])
        matches[tested[~passes]] = -1

        times_ms, tags = times_and_tags(rows)
        order = np.flatnonzero(is_valid & ((matches >= 0) | self._is_outer))
        if by_time:
            order = order[times_ms[order].argsort(kind="stable")]
        sides = [Selection(left, order), Selection(right, matches[order])]
        yield from self._output(sides, times_ms[order], tags[order] - np.int8(_LEFT_TAG))

    def convert(self, old: RowState) -> None:
        super().convert(old)
        source, nulls = self.signature.inputs[LEFT], (None,) * self._matcher.widths[RIGHT]
        for keys, maps in old.chunks("versions"):
            versions = [
                (group, time_ms, _DELETED if row is None else _PRESENT, row or nulls)
                for group, times in enumerate(maps)
                if None not in key_fields(keys[group], len(source.keys))
                for time_ms, (row,) in times.items()
            ]
            states, (rows, times_ms, groups) = self._load(keys), self._converted(RIGHT, versions)
            firsts, lists = runs(rows, times_ms, groups)
            for state, added in zip(picked(states, groups[firsts]), lists, strict=True):
                state.second, next_version = added, bisect_left(added, bound_after(old.watermark))
                if next_version and state.key in old.overdue_ms:
                    state.last_ms, state.due_ms = old.overdue_ms[state.key], old.watermark + 1
                elif next_version < len(added):
                    state.due_ms = time_of(added[next_version])
            self._store(states, is_use=False)
        for keys, maps in old.chunks("waiting"):
            records = [
                (group, time_ms, _LEFT_TAG + (record[-1] if source.has_kinds else INSERT), record)
                for group, times in enumerate(maps)
                for time_ms, waiting in times.items()
                for record in waiting
            ]
            states, extra = self._load(keys), len(source.keys) + source.has_kinds
            rows, times_ms, groups = self._converted(LEFT, records, extra)
            firsts, lists = runs(rows, times_ms, groups)
            for state, added in zip(picked(states, groups[firsts]), lists, strict=True):
                state.first, state.due_ms = added, min(state.due_ms, time_of(added[0]))
            self._store(states, is_use=False)
