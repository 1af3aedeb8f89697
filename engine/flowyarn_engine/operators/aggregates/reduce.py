"""The operator for a rolling reduce on a keyed stream."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, islice
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.types import Row
from flowyarn.datastream.operator_specs import OperatorBlob, ReduceSpec
from flowyarn.datastream.transformations import key_field
from flowyarn.expressions.tree import Argument, Field, Items, Node
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.keys.validation import normalize_record_key
from flowyarn_engine.operators.functions.function_operator import (
    CHUNK_ROWS_MAX,
    FunctionOperator,
    inline_key,
    may_use_state,
    reducer,
)
from flowyarn_engine.operators.functions.stateless import mapped
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.registry import implements

if TYPE_CHECKING:
    from flowyarn_engine.operators.aggregates.reduce_columns import ColumnReduce
    from flowyarn_engine.state.snapshot import Piece

#: The name of the state that holds the reduced value of each key.
STATE_NAME: Final = "_reduce"


@implements(ReduceSpec)
class ReduceOperator(FunctionOperator[ReduceSpec]):
    """Emits the key's reduced value for every record, or only the final values in batch mode.

    The user's reduce function may mutate and return its first argument, which is the value stored
    in state. It may also retain other objects and mutate them later. The operator must protect
    records that it has already emitted from both kinds of mutation.
    """

    handles_watermarks = True
    calls_functions = True
    keeps_keys = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._reduce = reducer(self.spec.function, context.blob.input_type())
        reader = self.key_readers[0]
        assert reader is not None, "reduce requires a key"
        self._keys = reader
        self._keys_are_plain = False
        # A function with an `open` method may have requested keyed state there. The backend's
        # current key must then be set before each call.
        self._needs_key = may_use_state(self.spec.function)
        #: The vectorized implementation of the reduce. It is created only if the user function
        #: could be parsed into an expression tree.
        self._column_reduce: ColumnReduce | None = None
        # Computes the key of one record inside the reduce loop, which is cheaper than building a
        # list of the batch's keys first.
        self._key_function = None if self._needs_key else inline_key(context.blob.keys[0])

    def sees_order(self) -> bool:
        """Return True, because the function may depend on the order of its arguments."""
        return True

    def open(self) -> None:
        from flowyarn.common.typeinfo import Types
        from flowyarn.datastream.state import ValueStateDescriptor

        super().open()
        value_type = self.context.blob.output_type or Types.PICKLED_BYTE_ARRAY()
        descriptor = ValueStateDescriptor(STATE_NAME, value_type)
        self._state: Any = self.keyed_backend().get_state(descriptor)
        self._enable_vectorization()

    def _enable_vectorization(self) -> None:
        """Enable vectorization if the reduce function can be evaluated on whole columns."""
        if not (self._needs_key or self.context.batch or not self.keyed_backend().in_memory):
            self._reduced_fields = reduced_fields(self.context.blob, self.spec.function)
            self.tries_columns = self._reduced_fields is not None

    def process_columns(self, batch: RecordBatch, input_index: int) -> bool:
        """Try to reduce a columnar batch with vectorized operations; return whether it
        succeeded.
        """
        if self._column_reduce is None:
            from flowyarn_engine.operators.aggregates.reduce_columns import ColumnReduce

            assert self._reduced_fields is not None, "the function was analyzed in open()"
            function, table = self.spec.function, self._state.table
            self._column_reduce = ColumnReduce(function, *self._reduced_fields, table)
        reduced = self._column_reduce.reduced(batch)
        if reduced is not None:
            self.output.emit(reduced)
        self.tries_columns = self._column_reduce.fits
        return reduced is not None

    def state_pieces(self) -> Iterator[Piece]:
        """Snapshot the state, including reduced values that are currently in NumPy arrays."""
        backend = self.keyed_backend()
        entries = () if self._column_reduce is None else self._column_reduce.snapshot()
        return chain(
            super().state_pieces(), (backend.piece(STATE_NAME, states) for _, states in entries)
        )

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Reduce every record into its key's value."""
        if self._column_reduce is not None:
            self._column_reduce.flush()
        rows = batch.rows()
        values: list[Any] = []
        try:
            with self.context.user_code():
                self._reduce_all(batch, rows, values)
        except Exception:
            self._emit(mapped(batch, values, private=not self.only_reads))
            raise
        self._emit(mapped(batch, values, private=not self.only_reads))

    def _emit(self, batch: RecordBatch) -> None:
        if not self.context.batch:
            self.output.emit(batch)
        elif batch.watermarks:
            self.output.emit_watermark(batch.watermarks[-1][1])

    def _reduce_all(self, batch: RecordBatch, rows: list[Any], out: list[Any]) -> None:
        table = self._state.table
        reduce = self._reduce
        if self._needs_key or not self.only_reads:
            keys = self._keys(batch)
            self._running_isolated(table.writable(keys), keys, rows, out)
            return
        entries = table.whole() if self._keys_are_plain and batch.keys is None else None
        if entries is not None:
            assert self._key_function is not None, "plain keys require an inline key function"
            self.with_inline_keys(
                batch,
                partial(_running_by, reduce, entries, self._key_function, rows, out),
            )
            return
        keys = self._keys(batch)
        _running(reduce, table.writable(keys), keys, rows, out)
        # Decide whether later batches can compute their keys inside the reduce loop. Tuple keys
        # rule this out, because they may originate from lists, which must be made hashable first.
        # So do Row records, whose key fields are read in bulk.
        self._keys_are_plain = (
            self._key_function is not None
            and type(keys[0]) is not tuple
            and type(rows[0]) is not Row
        )

    def _running_isolated(
        self, values: dict[Any, Any], keys: list[Any], rows: list[Any], out: list[Any]
    ) -> None:
        """Reduce each record into `values` and append a defensive copy of the result to `out`.

        This variant of `_running` also sets the current key before each call. It is used for
        functions that may access keyed state or mutate their results.
        """
        backend, reduce, isolate = self.keyed_backend(), self._reduce, self.copy_value
        get, append = values.get, out.append
        for key, row in zip(keys, rows, strict=True):
            before = get(key)
            if before is None:
                values[key] = row
                append(isolate(row))
                continue
            backend.key = key
            reduced = reduce(before, row)
            emitted = isolate(reduced)
            append(emitted)
            values[key] = reduced if emitted is reduced or reduced is before else isolate(emitted)

    def finish(self) -> None:
        """Emit the final values in batch mode."""
        if self.context.batch:
            self.run_chunks(self._final())

    def _final(self) -> Iterator[RecordBatch]:
        table = self._state.table
        keys = iter(table.keys())
        while chunk := list(islice(keys, CHUNK_ROWS_MAX)):
            yield RecordBatch([table.get(key) for key in chunk], None)


def reduced_fields(blob: OperatorBlob, function: Any) -> tuple[int, Sequence[Node]] | None:
    """Analyze a reduce function for vectorization.

    Returns:
        The position of the key field, and the expression that computes each field of the function's
        result. None if the function cannot be vectorized. Vectorization requires the key to be a
        field that the function passes through unchanged.
    """
    expression, key = blob.facts.expression, key_field(blob.keys[0])
    if expression is None or expression.parameters != 2 or type(function) is not FunctionType:
        return None
    result = expression.result
    if not isinstance(key, int) or not isinstance(result, Items):
        return None
    if not 0 <= key < len(result.items) or len(result.items) < 2:
        return None
    key_node = result.items[key]
    if not isinstance(key_node, Field) or not isinstance(key_node.record, Argument):
        return None
    return (key, result.items) if key_node.field in (key, key - len(result.items)) else None


def _running(
    reduce: Callable[[Any, Any], Any],
    values: dict[Any, Any],
    keys: list[Any],
    rows: list[Any],
    out: list[Any],
) -> None:
    """Reduce each record into `values` and append its key's new value to `out`."""
    get, append = values.get, out.append
    for key, row in zip(keys, rows, strict=True):
        before = get(key)
        if before is not None:
            row = reduce(before, row)
        values[key] = row
        append(row)


def _running_by(
    reduce: Callable[[Any, Any], Any],
    values: dict[Any, Any],
    key_of: Callable[[Any], Any],
    rows: list[Any],
    out: list[Any],
) -> None:
    """Reduce each record into `values` and append its key's new value to `out`.

    Unlike `_running`, this function computes each key inside the loop with `key_of`. It validates
    only keys that are not in `values` yet.
    """
    get, append = values.get, out.append
    for row in rows:
        key = key_of(row)
        try:
            before = get(key)
        except TypeError:
            before = None  # the key is not hashable: a list, most likely
        if before is None:
            key = normalize_record_key(key, row)
            before = get(key)
        if before is not None:
            row = reduce(before, row)
        values[key] = row
        append(row)
