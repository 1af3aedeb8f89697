"""Conversions between upsert streams and full changelogs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import RecordBatch
from flowyarn.table.runtime.operators.changelog import DELETE, UPDATE_BEFORE
from flowyarn.table.runtime.stateful.arrays import Ints
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState
from flowyarn.table.runtime.stateful.layout import Changelog


class ChangelogNormalizer(BatchFunction):
    """Converts an upsert stream to a full changelog by storing the latest row of each key."""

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
        return self.updates(self.output, befores, afters)


class SinkUpsertMaterializer(BatchFunction):
    """Stores a key's rows until they are retracted, and emits the latest remaining row.

    The result is therefore the same whether a row is retracted before or after its replacement
    arrives, as can happen when the changes come from several subtasks.
    """

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._state = state.values("rows", self.changes.ttl_ms)

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        keys, groups = self.keys(rows)
        #: The rows of each key, latest first.
        stored: list[tuple[bytes, ...]] = [value or () for value in self._state.get(keys)]
        befores: list[bytes | None] = []
        afters: list[bytes | None] = []
        changed: dict[Any, tuple[bytes, ...] | None] = {}
        packed = self.output.pack(rows.columns, rows.length)
        for group, row, kind in zip(groups.tolist(), packed, rows.kinds.tolist(), strict=True):
            old = stored[group]
            if not kind & 1:
                new = (row, *old)
            elif not old:
                # The key's state has expired. The sink table may still contain the row.
                old, new = (row,), ()
            elif (index := self.output.find(row, old)) >= 0:
                new = old[:index] + old[index + 1 :]
            else:
                continue
            stored[group], changed[keys[group]] = new, new or None
            befores.append(old[0] if old else None)
            afters.append(new[0] if new else None)
        self._state.put(list(changed), list(changed.values()))
        return self.updates(self.output, befores, afters)
