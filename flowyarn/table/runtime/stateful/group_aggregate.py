"""Group aggregation for GROUP BY without a window, like Flink's `GroupAggFunction`.

A *group* has the accumulators of a key, from the key's first row until all its rows are retracted.
A key can therefore have several consecutive groups within one batch. `keys` has the distinct state
keys of the batch. Elsewhere, as in `row_keys`, a key is an index into that list. A batch is
processed in four phases:

1. Load the stored groups, and assign each change to a group (`_lifetimes`).
2. Aggregate the changes. Compute a result after each change, or only one result per key if the
   batch may be merged. An empty group has the result None, which deletes the key's row.
3. Pair each result with the previous result of its key, to form the updates.
4. Store the last group of each changed key, and emit the updates.

In batch mode (`at_end`), only `advance` computes results, at the end of the input.

The state "groups" has `(accumulators, last emitted row)` per key. The row is packed into `bytes`.
Between calls, each stored group has at least one row, and has an emitted row except in batch mode.
Packed rows and accumulators are never empty, even without columns, so only None is falsy.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, islice
from typing import Any, Final

import numpy as np
import pyarrow as pa

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.operators.changelog import INSERT
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.accumulators import Aggregation, Groups
from flowyarn.table.runtime.stateful.arrays import Flags, Ints, Prefixes, last_rows
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState, Signature
from flowyarn.table.runtime.stateful.kernels import stored_kernel
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.percentiles import running_kernel

#: The number of groups whose results are computed together at the end of the input.
_GROUPS_MAX: Final = 8_192
#: Without retractions, these aggregates never return to an earlier value.
_MONOTONIC: Final = ("COUNT", "MIN", "MAX")
#: The indices of the two parts of a state value.
_ACCUMULATORS: Final = 0
_EMITTED: Final = 1


class GroupAggregation(BatchFunction):
    """Maintains one row per key, with the key fields and the aggregates."""

    def __init__(self, signature: Signature, aggregates: Sequence[Aggregate]) -> None:
        super().__init__(signature)
        self._aggregates = aggregates
        self.functions = [call.function for call in aggregates if call.function is not None]
        #: Whether to emit a key whose changes in a batch cancel out. A failed attempt with other
        #: batches may have written an intermediate result to an upsert sink.
        self._repeats_rows = signature.repeats_rows and (
            self.changes.input_has_row_kind
            or any(call.function is not None or call.name not in _MONOTONIC for call in aggregates)
        )

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        (source,) = self.signature.inputs
        # These differ only for PERCENTILE: repeated results use a tree, and a single result sorts.
        kernel = stored_kernel if self.changes.at_end else running_kernel
        self._aggregation = Aggregation(
            source.types, source.keys, self._aggregates, source.has_kinds, state.entries, kernel
        )
        self._state = state.owning_values("groups", self.changes.ttl_ms)

    def shape(self, name: str) -> shapes.Shape:
        names = self.signature.names
        result = shapes.rows(shapes.columns(names, self.signature.types))
        return shapes.fields(accumulators=self._aggregation.shape(names), result=result)

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        aggregation, merges_changes = self._aggregation, self.merges_changes(rows)

        # Phase 1: load and assign groups.
        keys, row_keys = self.keys(rows)
        stored, stored_keys, emitted = self._load(keys)
        groups, count = row_keys, len(keys)
        if self.changes.input_has_row_kind:
            counts = np.zeros(len(keys), np.int64)
            counts[stored_keys] = stored.counts
            applied, groups, count = _lifetimes(row_keys, rows.signs, counts)
            if not len(applied):
                return
            rows, row_keys = rows.select(applied), row_keys[applied]

        # Phase 2: aggregate.
        lasts = last_rows(row_keys, len(keys))
        changed_keys = np.flatnonzero(lasts >= 0)  # the other keys had only dropped retractions
        last_groups = groups[lasts[changed_keys]]
        emits_each = not (merges_changes or self.changes.at_end)
        if emits_each:
            merged, has_result, results = aggregation.merge_each(
                stored, stored_keys, count, (rows, groups)
            )
        else:
            merged = aggregation.merge(stored, stored_keys, count, (rows, groups))
        remains = merged.counts[last_groups] != 0
        remaining = merged.select(last_groups[remains])

        # Phase 3: form the updates.
        befores: list[bytes | None] = []
        afters: list[bytes | None] = []
        repeats = merges_changes and self._repeats_rows
        if emits_each:
            befores, afters = self._replace_results(emitted, row_keys, results, has_result)
        elif not self.changes.at_end:
            results = aggregation.results(remaining)
            if repeats and not remains.all():
                # A *transient* key was created and emptied within this batch. Treat its first
                # result as emitted, to delete any row that a failed attempt has written.
                transient = [key for key in changed_keys[~remains].tolist() if not emitted[key]]
                for key, first_result in self._first_results(rows, row_keys, transient):
                    emitted[key] = first_result
            befores, afters = self._replace_results(emitted, changed_keys, results, remains)

        # Phase 4: store and emit.
        self._store(keys, emitted, changed_keys.tolist(), remains, remaining)
        yield from self.updates(self.output, befores, afters, repeats=repeats)

    def _load(self, keys: list[Any]) -> tuple[Groups, Ints, list[bytes | None]]:
        """Return the stored groups, the key of each of them, and each key's last emitted row."""
        states = self._state.get(keys)
        stored_keys = np.array([key for key, state in enumerate(states) if state], np.int64)
        stored = self._aggregation.unpack([state[_ACCUMULATORS] for state in states if state])
        return stored, stored_keys, [state and state[_EMITTED] for state in states]

    def _replace_results(
        self,
        emitted: list[bytes | None],
        key_indices: Ints,
        results: list[pa.Array],
        has_result: Flags,
    ) -> tuple[list[bytes | None], list[bytes | None]]:
        """Record the new row of each key in `emitted`, and return the old and the new rows.

        Args:
            results: The rows for the positions at which `has_result` is true.
        """
        befores = []
        afters = _scattered(self.output.pack(results, int(has_result.sum())), has_result)
        for key, row in zip(key_indices.tolist(), afters, strict=True):
            befores.append(emitted[key])
            emitted[key] = row
        return befores, afters

    def _store(
        self,
        keys: list[Any],
        emitted: list[bytes | None],
        changed: list[int],
        remains: Flags,
        remaining: Groups,
    ) -> None:
        """Write the groups of the `changed` keys for which `remains` is true. Delete the others."""
        keys = [keys[key] for key in changed]
        values = _scattered(self._aggregation.pack(remaining, compress(keys, remains)), remains)
        self._state.put(
            keys,
            [value and (value, emitted[key]) for key, value in zip(changed, values, strict=True)],
        )

    def _first_results(
        self, rows: Changelog, row_keys: Ints, transient: list[int]
    ) -> Iterable[tuple[int, bytes]]:
        """Return each key with the packed result of its first row.

        The deletion of a group that was never emitted needs a real result, because downstream
        expressions and NOT NULL checks also apply to deleted rows.
        """
        if not transient:
            return ()
        present, firsts = np.unique(row_keys, return_index=True)
        first_rows = rows.select(firsts[np.searchsorted(present, transient)])
        aggregation, count = self._aggregation, len(transient)
        groups = aggregation.merge(
            aggregation.unpack([]), np.zeros(0, np.int64), count, (first_rows, np.arange(count))
        )
        return zip(transient, self.output.pack(aggregation.results(groups), count), strict=True)

    def advance(self, time_ms: int) -> Iterator[RecordBatch]:
        """Emit the final rows in batch mode."""
        if not self.changes.at_end or time_ms != MAX_WATERMARK:
            return
        aggregation, items, keys = self._aggregation, self._state.items(), []
        while chunk := list(islice(items, _GROUPS_MAX)):
            keys += [key for key, _ in chunk]
            yield self._final_rows(aggregation.unpack([state[_ACCUMULATORS] for _, state in chunk]))
        self._state.put(keys, [None] * len(keys))
        if not keys and not self.signature.inputs[0].keys:
            # An aggregation without GROUP BY has a result even if there are no rows, such as a
            # COUNT of 0. Merging no states into one group creates its empty accumulators.
            nothing = aggregation.unpack([])
            yield self._final_rows(aggregation.merge(nothing, np.zeros(0, np.int64), 1))

    def _final_rows(self, groups: Groups) -> RecordBatch:
        kinds = np.full(len(groups.counts), INSERT, np.int8)
        return self.emitted(Changelog(self._aggregation.results(groups), kinds))

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        stored, stored_keys, emitted = self._load([key for key, _ in self._state.items()])
        assert (stored.counts > 0).all(), "a group without rows is stored"
        for key in stored_keys.tolist():
            assert (emitted[key] is None) == self.changes.at_end, "the emitted row is wrong"


def _lifetimes(row_keys: Ints, signs: Ints, counts: Ints) -> tuple[Ints, Ints, int]:
    """Assign changes to groups, starting a new group whenever a key has no rows.

    A new group does not inherit rounding errors or unmatched retractions. A retraction for a key
    without rows is dropped, because the row was never added or its group has expired.

    Args:
        row_keys: The key of each change, which is also the number of the key's stored group.
        counts: The number of rows in each stored group.

    Returns:
        The changes that apply, the group of each of them, and the number of groups. That number
        includes groups without changes, because an emptied key reserves its next group at once.

    Key 0 loses its only row, ignores the next retraction, and then starts group 2:

    >>> _lifetimes(np.array([0, 0, 1, 0]), np.array([-1, -1, 1, 1]), counts=np.array([1, 0]))
    (array([0, 2, 3]), array([0, 1, 2]), 3)
    """
    prefixes = Prefixes(row_keys)
    totals = counts[row_keys] + prefixes.sums(signs)
    if totals.min() > 0:
        return np.arange(len(row_keys)), row_keys, len(counts)
    sizes, current, count = counts.tolist(), list(range(len(counts))), len(counts)
    applied, groups = [], []
    for row, (key, sign) in enumerate(zip(row_keys.tolist(), signs.tolist(), strict=True)):
        if sizes[key] + sign >= 0:
            applied.append(row)
            groups.append(current[key])
            sizes[key] += sign
            if not sizes[key]:
                current[key], count = count, count + 1
    return np.array(applied, np.int64), np.array(groups, np.int64), count


def _scattered(values: list[Any], present: Flags) -> list[Any]:
    """Return the values at the positions where `present` is true, and None elsewhere."""
    if len(values) == len(present):
        return values
    remaining = iter(values)
    return [next(remaining) if is_present else None for is_present in present.tolist()]
