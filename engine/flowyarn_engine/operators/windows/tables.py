"""Event-time windows for SQL and Table API queries, with one state table per window.

A state table holds the window's state for every key. A window ends for all keys at the same time,
so no timers are needed. Records are added to the window's state table in bulk. When the watermark
passes the end of the window, all results are emitted and the state table is deleted. Late records
are dropped.
"""

from __future__ import annotations

from array import array
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.operator_specs import WindowTablesSpec
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.functions.function_operator import CHUNK_ROWS_MAX, FunctionOperator
from flowyarn_engine.operators.registry import implements

#: The name of the windows' state tables; the end of a window is the namespace.
_WINDOWS: Final = "windows"


@implements(WindowTablesSpec)
class WindowTablesOperator(FunctionOperator[WindowTablesSpec]):
    """Operator that runs a query's event-time windows, with one state table per window."""

    def __init__(self, spec: WindowTablesSpec) -> None:
        super().__init__(spec)
        self._watermark = NO_TIMESTAMP
        #: Maps the end of each open window to the window's maximum timestamp in milliseconds.
        self._last_ms: dict[int, int] = {}

    def open(self) -> None:
        """Open the function and restore the watermark and the open windows."""
        super().open()
        self._late = self.context.metrics.counter(LATE_RECORDS)
        restored_ms = self.context.task.restored_watermark
        if restored_ms is not None:
            self._watermark = restored_ms
        for end in self.keyed_backend().namespaces(_WINDOWS):
            self._last_ms[end] = self.spec.function.last_ms(end)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        function, rows, read_keys = self.spec.function, batch.rows(), self.key_readers[input_index]
        assert read_keys is not None, "query windows require a keyed input"
        windows: defaultdict[int | None, list[tuple[Any, Any]]] = defaultdict(list)
        with self.context.user_code():
            ends = function.ends(rows, input_index)
            for end, key, row in zip(ends, read_keys(batch), rows, strict=True):
                windows[end].append((key, row))
            for end, records in windows.items():
                if end is not None and self._is_open(end):
                    table = self.keyed_backend().namespace(_WINDOWS, end)
                    function.add(table.writable([key for key, _ in records]), records, input_index)
                elif end is not None:
                    self._late.inc(len(records))

    def _is_open(self, end: int) -> bool:
        if end not in self._last_ms:
            last_ms = self.spec.function.last_ms(end)
            if last_ms <= self._watermark:
                return False
            self._last_ms[end] = last_ms
        return True

    def process_watermark(self, timestamp_ms: int) -> None:
        """Emit the results of the windows that have ended, then forward the watermark."""
        self._watermark = max(self._watermark, timestamp_ms)
        ended = sorted([end for end, last_ms in self._last_ms.items() if last_ms <= timestamp_ms])
        self.run_chunks(self._results(ended), lambda: self.output.emit_watermark(timestamp_ms))

    def awaits_event_time(self) -> bool:
        return bool(self._last_ms)

    def _results(self, ends: Sequence[int]) -> Iterator[RecordBatch]:
        backend = self.keyed_backend()
        for end in ends:
            results = self.spec.function.results(end, backend.namespace(_WINDOWS, end).items())
            stamp = array("q", [self._last_ms.pop(end)])
            while rows := list(islice(results, CHUNK_ROWS_MAX)):
                yield RecordBatch(rows, None, stamp * len(rows))
            backend.drop_namespace(_WINDOWS, end)
