"""The fast path for tumbling count windows with the default trigger.

The state of each key consists of its total record count and the contents of its current window.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Any, Final

from flowyarn.datastream.operator_specs import WindowSpec
from flowyarn.datastream.trigger import CountTrigger
from flowyarn.datastream.window_assigner import CountTumblingWindowAssigner
from flowyarn.datastream.windows import CountWindow
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.functions.function_operator import CHUNK_ROWS_MAX
from flowyarn_engine.operators.functions.row_process import Chunk
from flowyarn_engine.operators.windows.operator import WindowOperator, Windows
from flowyarn_engine.operators.windows.restored import (
    BY_WINDOW,
    COUNTED,
    Restored,
    type_of_tables,
)

#: The name of the state in which `CountTumblingWindowAssigner` stores each key's record count. The
#: fast path does not call the assigner, but imports this state after a restore.
_COUNTS: Final = "tumble-count-assigner"


def is_counted(spec: WindowSpec) -> bool:
    """Return whether `CountWindows` supports a window specification."""
    assigner, trigger = spec.assigner, spec.trigger
    return (
        type(assigner) is CountTumblingWindowAssigner
        and (
            trigger is None
            or (type(trigger) is CountTrigger and trigger._window_size == assigner._window_size)
        )
        and spec.evictor is None
    )


class CountWindows(Windows):
    """Tumbling count windows that store one state entry per key."""

    form = COUNTED
    restorable_forms = (BY_WINDOW,)
    releases_records = True

    def __init__(self, operator: WindowOperator) -> None:
        super().__init__(operator)
        self._size: int = operator.spec.assigner._window_size
        self._contents = operator.contents

    def open(self) -> None:
        backend = self._operator.keyed_backend()
        self._table = backend.table(COUNTED, "value", by_namespace=False)
        self._table.type = type_of_tables(self._operator, self._table.type)
        counts = backend.table(_COUNTS, "value", by_namespace=False)
        for keys in counts.key_chunks(CHUNK_ROWS_MAX):
            for key in keys:
                self._table.put(key, (counts.get(key), None))
                counts.delete(key)

    def put(self, restored: Restored) -> None:
        count, _ = self._table.get(restored.key)
        if count % self._size and count // self._size == restored.window.id:
            self._table.put(restored.key, (count, restored.contents))

    def add(
        self, keys: list[Any], rows: list[Any], timestamps: array[int] | None, out: Chunk
    ) -> Iterator[RecordBatch]:
        windows, size, contents = self._table.writable(keys), self._size, self._contents
        first, add = contents.first, contents.add
        for key, row in zip(keys, rows, strict=True):
            count, current = windows.get(key) or (0, None)
            count, current = count + 1, first(row) if current is None else add(row, current)
            if count % size:
                windows[key] = count, current
                continue
            windows[key] = count, None
            window, result = CountWindow(count // size - 1), contents.result(key, current)
            yield from self._operator.fire(window, (key,), [result], out)
