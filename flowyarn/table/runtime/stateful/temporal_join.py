"""The event-time temporal join, which joins each row with the version valid at its time.

The algorithm is that of Flink's `TemporalRowTimeJoinOperator`. Each right row is a *version* of its
key, which is valid from its time until the next version. A deletion is a version that matches
nothing. A left row waits until the watermark reaches its time, because its version may still
arrive. A row is *late* if the watermark has reached its time. A late left row is joined at once.

    input            waiting   versions   output
    versions 5, 10             5, 10
    left row 8       8         5, 10
    watermark 12               10         row 8 with version 5
    left row 11                10         row 11 with version 10
    left row 7                 10         no match, because version 5 has been deleted

`_join` stores the rows of a mini-batch. When the watermark reaches a key's `due_ms`, the base class
calls `_release`. That method looks up the versions of the due rows, and deletes all versions up to
the watermark except the last. `_emit` then tests the condition and emits the rows of many keys.

A late version makes its key due at the next watermark. If nothing else is due then, only the
versions before the latest late version are deleted, as if each version had a timer at its own time.
Above, a late version 6 would thus remain in addition to 10, and a late left row 7 could find it.

**State.** In a `KeyState`, `first` has the waiting left rows and `second` has the versions. A row
is a byte string of its time, a one-byte tag and its fields. A *bound* is a byte string that sorts
after the rows up to a time. With a TTL, a key expires when neither input uses it, unless it has
waiting rows or versions ahead of the watermark. These are the versions from `due_ms` on.

**Invariants** between mini-batches:

- Both lists are sorted by time, and then by arrival. Of versions with equal times, the last wins.
- A left row has a greater tag than any version. Bisecting the versions for the row's own bytes
  therefore counts the versions up to and including its time.
- The key has a timer at `due_ms`, which is no later than any waiting row or any version that is
  ahead of the watermark. If nothing is left to release, `due_ms` is `NEVER`.
- `last_ms` is the time of the latest late version since the last release, or `NO_TIMESTAMP`.
"""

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
from flowyarn.table.runtime.stateful.arrays import Flags, Ints, non_null, take
from flowyarn.table.runtime.stateful.function import BatchState, RowState, Signature
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.matching import Selection
from flowyarn.table.runtime.stateful.paged_lists import AnyList, merge_sorted
from flowyarn.table.runtime.stateful.timed_function import NEVER, KeyState
from flowyarn.table.runtime.stateful.timed_join import Arrivals, TimedJoin
from flowyarn.table.runtime.stateful.timed_rows import (
    TAG,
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

#: The tags of a version. The tag of a left row is `_LEFT_TAG` plus its row kind.
_DELETED: Final = 0
_PRESENT: Final = 1
_LEFT_TAG: Final = 2
_END: Final = bound_after(MAX_WATERMARK)


class TemporalRowTimeJoin(TimedJoin):
    """Joins each left row when the watermark reaches it, and a late row at once.

    Args:
        is_outer: Whether to emit a row padded with NULLs if no version matches.
        times: The index of the time field in each input.
    """

    #: The states of flowyarn 0.1.0. The base class converts "used", the time of a key's last use.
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
        #: The version of each released row, or b"", which decodes as zeros and thus as `_DELETED`.
        self._versions: list[bytes] = []

    def _accepted(
        self, side: int, rows: Changelog, reached_ms: Ints
    ) -> tuple[Ints, Ints, npt.ArrayLike]:
        """Return the indices, the times and the tags of the left rows or the versions."""
        column = rows.columns[self._times[side]]
        if side == LEFT:
            times_ms = event_times(column, "a temporal join")
            return np.arange(rows.length), times_ms, rows.kinds + _LEFT_TAG
        has_key = non_null(rows.columns[self._matcher.widths[RIGHT] :], rows.length)
        kinds = rows.kinds & ~TIMED_DELETION  # a flag on the changes that carry a deletion time
        indices = np.flatnonzero(has_key & (kinds != UPDATE_BEFORE))
        times_ms = event_times(take([column], indices)[0], "a temporal join")
        return indices, times_ms, np.where(kinds[indices] == DELETE, _DELETED, _PRESENT)

    def _join(self, arrivals: Arrivals, keys: list[Any]) -> Iterator[RecordBatch]:
        """Store the rows of a mini-batch, and join its late left rows.

        A late row must see the state that it would see without buffering. Consecutive rows of one
        input and watermark therefore start a new *epoch* if they include a late row. A key releases
        all that is due at the start of an epoch before it receives the rows of that epoch.
        `reached_ms` is the watermark at each row's arrival.
        """
        states = self._load(keys)
        rows, sides, groups, times_ms, reached_ms, _ = arrivals
        is_late = times_ms <= reached_ms
        epoch_starts = epochs(changes_in(reached_ms) | changes_in(sides), is_late)
        firsts, added_rows = runs(rows, times_ms, _run_labels(epoch_starts, groups, sides, is_late))
        for state, added, side, first_ms, watermark in zip(
            picked(states, groups[firsts]),
            added_rows,
            sides[firsts].tolist(),
            times_ms[firsts].tolist(),
            reached_ms[epoch_starts[firsts]].tolist(),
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
        """Queue left rows for `_emit`, each with the last version up to its time."""
        self._released += rows
        for row in rows:
            count = bisect_left(versions, row)
            self._versions.append(versions[count - 1] if count else b"")

    def _limited(self, state: KeyState, bound: bytes, bytes_max: int) -> bytes:
        """Lower a bound to about `bytes_max` of each list, but not below the due time."""
        bound = limited_bound(state.second, super()._limited(state, bound, bytes_max), bytes_max)
        return max(bound, bound_after(state.due_ms))

    def _release(self, state: KeyState, bound: bytes) -> int:
        """Advance a key to `bound`, and return the approximate size of the queued rows."""
        waiting, versions, size = state.first, state.second, 0
        next_version = bisect_left(versions, bound)
        if count := bisect_left(waiting, bound):
            self._look_up(waiting[:count], versions[:next_version])
            # One row and one version serve as samples for the sizes of the others.
            size = count * len(waiting[0]) + next_version * len(self._versions[-1])
            del waiting[:count]
        first_retained = next_version - 1
        if state.last_ms != NO_TIMESTAMP:
            if not count and time_of(versions[first_retained]) < state.due_ms:
                # Only late versions are due, because a due version that arrived on time would be at
                # or after `due_ms`. The latest late version and its successors remain.
                first_retained = bisect_left(versions, bound_after(state.last_ms)) - 1
            state.last_ms = NO_TIMESTAMP
        state.due_ms = time_of(waiting[0]) if waiting else NEVER
        if next_version < len(versions):
            state.due_ms = min(state.due_ms, time_of(versions[next_version]))
        if bound == _END and self.changes.at_end:  # in batch mode, no late row can follow
            state.second = []
        elif first_retained > 0:
            del versions[:first_retained]
        return size

    def _is_waiting(self, state: KeyState) -> bool:
        return bool(state.first or (state.second and time_of(state.second[-1]) >= state.due_ms))

    def _emit(self, by_time: bool) -> Iterator[RecordBatch]:
        rows, versions = self._released, self._versions
        if not rows:
            return
        self._released, self._versions = [], []
        distinct, matches = _distinct_versions(versions)
        right, _ = self._unpacked(RIGHT, distinct)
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

    def _check_key(self, state: KeyState) -> None:
        """Assert the invariants of a key's tags and times, as a part of `check_invariants`.

        The watermark is unknown here, so `due_ms` is not compared with the versions ahead of it.
        """
        waiting, versions = state.first[:], state.second[:]
        assert all(row[TAG] >= _LEFT_TAG for row in waiting), "a left row has a version's tag"
        assert all(row[TAG] < _LEFT_TAG for row in versions), "a version has a left row's tag"
        assert all(state.due_ms <= time_of(row) for row in waiting), "a key is due too late"
        if state.last_ms != NO_TIMESTAMP:
            assert versions and state.last_ms < state.due_ms < NEVER, "a late version is not due"

    def convert(self, old: RowState) -> None:
        """Store the rows from a savepoint of version 0.1.0."""
        super().convert(old)
        self._convert_versions(old)
        self._convert_waiting_rows(old)

    def _convert_versions(self, old: RowState) -> None:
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
                # `overdue_ms` has the last unfired timer behind the watermark, from a late version.
                if next_version and state.key in old.overdue_ms:
                    state.last_ms, state.due_ms = old.overdue_ms[state.key], old.watermark + 1
                elif next_version < len(added):
                    state.due_ms = time_of(added[next_version])
            self._store(states, is_use=False)

    def _convert_waiting_rows(self, old: RowState) -> None:
        source = self.signature.inputs[LEFT]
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


def _run_labels(epoch_starts: Ints, groups: Ints, sides: Ints, is_late: Flags) -> Ints:
    """Label the rows. Rows with equal labels are processed together, in ascending label order.

    Each epoch has its own range of labels. Its late left rows are first, one at a time and in
    arrival order, because they may be updates. One label for each key and input follows. Here, one
    key has two late and two other left rows, and a late version that starts a second epoch:

    >>> sides, is_late = np.array([LEFT] * 4 + [RIGHT]), np.array([False, True, True, False, True])
    >>> _run_labels(np.array([0, 0, 0, 0, 4]), np.zeros(5, int), sides, is_late).tolist()
    [5, 1, 2, 5, 66]

    Args:
        epoch_starts: The first row of each row's epoch.
        groups: The position of each row's key, which is less than the number of rows.
    """
    count = len(sides)
    row_labels, list_labels = np.arange(count), count + 2 * groups + sides
    labels_per_epoch = 3 * count
    labels: Ints = np.where(is_late & (sides == LEFT), row_labels, list_labels)
    return epoch_starts * labels_per_epoch + labels


def _distinct_versions(versions: list[bytes]) -> tuple[list[bytes], Ints]:
    """Return the distinct present versions, and each version's position among them or -1.

    Many rows can share one large version, which is then unpacked only once.

    >>> present, deleted = [bytes(TAG) + bytes([tag]) for tag in (_PRESENT, _DELETED)]
    >>> distinct, positions = _distinct_versions([present, deleted, b"", present])
    >>> distinct == [present], positions.tolist()
    (True, [0, -1, -1, 0])
    """
    distinct = list(set(versions))
    index_of = dict(zip(distinct, range(len(distinct)), strict=True))
    indices = np.fromiter(map(index_of.__getitem__, versions), np.int64, len(versions))
    _, tags = times_and_tags(distinct)
    is_present = tags == _PRESENT
    positions = np.where(is_present, is_present.cumsum() - 1, -1)
    return picked(distinct, np.flatnonzero(is_present)), positions[indices]
