"""The operator of a lookup join whose table is cached as a whole."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from flowyarn.datastream.operator_specs import CachedLookupSpec
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.functions.called_functions import CalledFunctions
from flowyarn_engine.operators.operator import Operator
from flowyarn_engine.operators.registry import implements


@implements(CachedLookupSpec)
class CachedLookupOperator(Operator[CachedLookupSpec]):
    """Joins batches with a table, which it loads when a batch arrives and the cache has expired."""

    def __init__(self, spec: CachedLookupSpec) -> None:
        super().__init__(spec)
        self.calls_functions = bool(spec.join.functions)
        self.only_reads = self.takes_columns = not self.calls_functions
        self._functions = CalledFunctions()
        self._cache: Any = None
        self._expires_ms = 0
        self._pending: Iterator[RecordBatch] = iter(())

    def open(self) -> None:
        self._functions.open(self.spec.join.functions, self.context)

    def close(self) -> None:
        """Release the cache and close the user functions that were opened."""
        self._cache, self._pending = None, iter(())
        self._functions.close(self.context)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        join, context = self.spec.join, self.context
        if self._cache is None or context.clock.now_ms() >= self._expires_ms:
            self._cache = None  # two versions may not fit in memory
            with context.user_code():
                self._cache = join.load(context.managed_memory_bytes)
            self._expires_ms = context.clock.now_ms() + join.lookup.ttl_ms
        self._pending = join.joined(batch, self._cache)
        self.resume()

    def resume(self) -> None:
        """Emit the joined rows of the current batch until the output is backpressured."""
        self.suspended = False
        while not self.suspended:
            with self.context.user_code():
                joined = next(self._pending, None)
            if joined is None:
                return
            self.output.emit(joined)
            self.suspended = not self.output.available()
