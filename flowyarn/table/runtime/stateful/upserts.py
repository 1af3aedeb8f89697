"""Conversions between upsert streams and full changelogs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import RecordBatch
from flowyarn.table.runtime.operators.changelog import DELETE, TIMED_DELETION, UPDATE_BEFORE
from flowyarn.table.runtime.stateful.arrays import Ints, non_null, take
from flowyarn.table.runtime.stateful.collections import Handle, inline_max
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState, Signature
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.trees import SortedList


class ChangelogNormalizer(BatchFunction):
    """Converts an upsert stream to a full changelog by storing the latest row of each key.

    Args:
        times: The fields from which a temporal join computes the time of a version. If a deletion
            has other values for them, the row is first updated to these values. The update and the
            deletion then have the flag `TIMED_DELETION`.
    """

    def __init__(self, signature: Signature, times: Sequence[int] = ()) -> None:
        super().__init__(signature)
        self._times = times

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._state = state.values("rows", self.changes.ttl_ms)

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        rows = rows.select(np.flatnonzero(rows.kinds != UPDATE_BEFORE))
        keys, groups = self.keys(rows)
        latest, befores = self._state.get(keys), []
        afters: list[bytes | None] = [*self.output.pack(rows.columns, rows.length)]
        for index in np.flatnonzero(rows.kinds == DELETE).tolist():
            afters[index] = None
        for group, row in zip(groups.tolist(), afters, strict=True):
            befores.append(latest[group])
            latest[group] = row
        self._state.put(keys, latest)
        if self._times and None in afters:
            return self._with_deletion_times(rows, befores, afters)
        return self.updates(self.output, befores, afters)

    def _with_deletion_times(
        self, rows: Changelog, befores: list[bytes | None], afters: list[bytes | None]
    ) -> Iterator[RecordBatch]:
        """Emit the changes, with an update before each deletion that has its own time.

        If a' is the row a with that time, the pair (a, None) becomes (a, a') and (a', None).
        """
        times = [rows.columns[field] for field in self._times]
        timed = np.flatnonzero((rows.kinds == DELETE) & non_null(times, rows.length))
        deleted = {index: row for index in timed.tolist() if (row := befores[index])}
        if not deleted:
            return self.updates(self.output, befores, afters)
        indices, columns = np.array(list(deleted)), self.output.unpack(list(deleted.values()))
        for field, column in zip(self._times, take(times, indices), strict=True):
            columns[field] = column
        updated = np.array(self.output.pack(columns, len(indices)), object)
        differs = updated != np.array(list(deleted.values()), object)
        indices, updated = indices[differs], updated[differs]
        flags = np.zeros(rows.length, np.int64)
        flags[indices] = TIMED_DELETION
        return self.updates(
            self.output,
            np.insert(np.array(befores, object), indices + 1, updated).tolist(),
            np.insert(np.array(afters, object), indices, updated).tolist(),
            flags=np.insert(flags, indices, TIMED_DELETION),
        )


class SinkUpsertMaterializer(BatchFunction):
    """Stores a key's rows until they are retracted, and emits the latest remaining row.

    The result is therefore the same whether a row is retracted before or after its replacement
    arrives, as can happen when the changes come from several subtasks.
    """

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._state = state.owning_values("rows", self.changes.ttl_ms)
        self._entries = state.entries

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        keys, groups = self.keys(rows)
        #: The rows of each key, latest first, as a tuple or a `SortedList`.
        stored: list[Any] = [
            SortedList(self._entries, value) if type(value) is Handle else value or ()
            for value in self._state.get(keys)
        ]
        befores: list[bytes | None] = []
        afters: list[bytes | None] = []
        changed: dict[Any, Any] = {}
        packed, size_max = (
            self.output.pack(rows.columns, rows.length),
            inline_max(self._entries, True),
        )
        for group, row, kind in zip(groups.tolist(), packed, rows.kinds.tolist(), strict=True):
            is_retraction = kind & 1  # UPDATE_BEFORE and DELETE are odd
            current = stored[group]
            before = current[0] if current else None
            if is_retraction and not current:
                before = row  # The key's state has expired. The sink table may still contain it.
            elif is_retraction:
                if (current := self._without(current, row)) is None:
                    continue
            elif type(current) is not tuple:
                current.insert(row, first=True)
            elif len(current) < size_max:
                current = (row, *current)
            else:
                current = SortedList(self._entries)
                current.extend((row, *stored[group]))
            stored[group] = changed[keys[group]] = current
            befores.append(before)
            afters.append(current[0] if current else None)
        values = [
            (current if type(current) is tuple else current.save(key)) if current else None
            for key, current in changed.items()
        ]
        self._state.put(list(changed), values)
        return self.updates(self.output, befores, afters)

    def _without(self, rows: Any, row: bytes) -> Any:
        """Return the rows of a key after removing a row, or None if no row is equal."""
        if type(rows) is tuple:
            index = self.output.find(row, rows)
            return None if index < 0 else rows[:index] + rows[index + 1 :]
        if not rows.discard(row):
            if not self.output.has_variants(row) or (index := self.output.find(row, rows[:])) < 0:
                return None
            rows.discard(rows[index])
        return rows
