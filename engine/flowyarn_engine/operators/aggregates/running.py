"""Rolling built-in field aggregates by key: sum, min, max, min_by, max_by, count and avg.

Each aggregate stores its per-key state in its own state table. A result may also have fields that
are neither key fields nor aggregated. Their values are copied from the first record that arrived
for the key, which is stored in an additional table. While the input consists of large columnar
batches, the aggregates' states are held in NumPy arrays instead of their tables.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.types import Row
from flowyarn.datastream.operator_specs import AggregateSpec
from flowyarn.datastream.transformations import FieldKey
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.aggregates.results import AggregateResults
from flowyarn_engine.operators.functions.function_operator import (
    CHUNK_ROWS_MAX,
    FunctionOperator,
)
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.records import ResolvedField
from flowyarn_engine.operators.registry import implements

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn_engine.operators.aggregates.arrays import AggregateArrays, Borrowed
    from flowyarn_engine.state.snapshot import Piece

#: The name template for an aggregate's keyed state. The placeholder is the aggregate's position.
_TABLE: Final = "_aggregate/{}"

#: The minimum number of rows in a columnar batch for moving the aggregates' state into NumPy
#: arrays. Smaller batches update the state tables directly, unless the state is already in arrays.
COLUMN_ROWS_MIN: Final = 2048

#: With an on-disk state backend, the maximum number of keys whose state is held in NumPy arrays.
#: Above this limit, the state is written back to the backend.
ARRAY_KEYS_MAX: Final = 1_000_000


@implements(AggregateSpec)
class AggregateOperator(FunctionOperator[AggregateSpec]):
    """Emits the updated aggregate for every record, or only the final values in batch mode."""

    takes_columns = True

    handles_watermarks = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        reader = self.key_readers[0]
        assert reader is not None, "an aggregate requires a key"
        self._keys = reader
        key = context.blob.keys[0]
        self._key_fields: tuple[int | str, ...] = key.fields if isinstance(key, FieldKey) else ()
        self._results = AggregateResults(
            self.spec.aggregates, self._key_fields or None, context.blob.input_type(0)
        )
        self._replaced = ResolvedField(self._results.replaces)
        #: A cache for `_needs_first`: the length of the last tuple record checked, and whether
        #: tuples of that length have fields that are neither key fields nor aggregated.
        self._tuples = (0, True)
        #: The per-key states while they are held in NumPy arrays for vectorized processing. None
        #: while they are in the state tables.
        self._borrowed: Borrowed[AggregateArrays] | None = None

    def open(self) -> None:
        from flowyarn.common.typeinfo import Types
        from flowyarn.datastream.state import ValueStateDescriptor

        super().open()
        backend = self.keyed_backend()

        def table(name: str) -> Any:
            state: Any = backend.get_state(ValueStateDescriptor(name, Types.PICKLED_BYTE_ARRAY()))
            return state.table

        self._tables = [table(_TABLE.format(i)) for i in range(len(self.spec.aggregates))]
        self._first = table("_aggregate/first")

    def state_pieces(self) -> Iterator[Piece]:
        """Snapshot the state, including per-key states that are currently in NumPy arrays."""
        backend = self.keyed_backend()
        borrowed = () if self._borrowed is None else self._borrowed.snapshot()
        pieces = (backend.piece(_TABLE.format(index), entries) for index, entries in borrowed)
        return chain(super().state_pieces(), pieces)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Aggregate a batch as columns or as rows, depending on its representation."""
        self._results.learn(batch.type_info)
        results = None
        if batch.has_columns and not batch.has_rows:
            results = self._by_columns(batch)
        if results is None:
            results = self._by_rows(batch)
        if not self.context.batch:
            self.output.emit(results)
        elif batch.watermarks:
            self.output.emit_watermark(batch.watermarks[-1][1])

    def _flush_arrays(self) -> None:
        """Write the per-key states that are held in NumPy arrays back to the state tables."""
        if self._borrowed is not None:
            self._borrowed.flush()
            self._borrowed = None

    # ----------------------------------------------------------------------------------- rows

    def _by_rows(self, batch: RecordBatch) -> RecordBatch:
        self._flush_arrays()
        rows = firsts = batch.rows()
        with self.context.user_code():
            keys = self._keys(batch)
            values = [
                aggregate.add(table.writable(keys), keys, rows)
                for aggregate, table in zip(self._results.aggregates, self._tables, strict=True)
            ]
            if self._results.replaces is not None and self._needs_first(rows[0]):
                setdefault = self._first.writable(keys).setdefault
                firsts = [setdefault(key, row) for key, row in zip(keys, rows, strict=True)]
            if self.context.batch:
                return batch
            return self._output_batch(batch, self._results.rows(keys, firsts, values), None)

    def _output_batch(self, batch: RecordBatch, rows: Any, columns: Any) -> RecordBatch:
        type_info = self._results.type_info
        return batch.with_records(rows, columns, type_info, private=False)

    def _needs_first(self, row: Any) -> bool:
        """Return whether the first record that arrives for each key must be stored.

        That record supplies the result fields that are neither key fields nor aggregated.
        """
        if self.context.batch or not self._key_fields:
            return True
        if type(row) is tuple:
            if len(row) != self._tuples[0]:
                self._tuples = len(row), self._has_others(row)
            return self._tuples[1]
        return not isinstance(row, Row) or self._has_others(row)

    def _has_others(self, row: Any) -> bool:
        key_positions = {ResolvedField(field).position(row) for field in self._key_fields}
        return not key_positions.union((self._replaced.position(row),)).issuperset(range(len(row)))

    # -------------------------------------------------------------------------------- columns

    def _by_columns(self, batch: RecordBatch) -> RecordBatch | None:
        """Aggregate a columnar batch; return None to fall back to row processing."""
        import pyarrow as pa

        from flowyarn.common.fields import column_indices
        from flowyarn.records.arrow import stores_plain_values
        from flowyarn_engine.operators.aggregates.arrays import field_columns

        results, columns = self._results, batch.columns()
        assert batch.type_info is not None, "a columnar batch must have a type"
        if not self._key_fields or any(aggregate.keeps_record for aggregate in results.aggregates):
            return None
        # The keys and records stored in state must be the same as with row processing. Float keys
        # fall back to rows, because every NaN would be a separate key here.
        key_columns = column_indices(columns.schema, self._key_fields)
        keys = [columns.column(index) for index in key_columns]
        if any(pa.types.is_floating(key.type) for key in keys):
            return None
        if not stores_plain_values(batch.type_info, range(columns.num_columns)):
            return None
        values = field_columns(results.aggregates, columns)
        if values is None:
            return None
        others = None
        if results.replaces is not None:
            replaced = column_indices(columns.schema, (results.replaces,))
            others = set(range(columns.num_columns)).difference(key_columns, replaced)
            if not others and not self.context.batch:
                # every field is a key or aggregated, so none is copied from a stored record
                others = None
        is_small = self._borrowed is None and len(batch) < COLUMN_ROWS_MIN
        aggregated = (self._aggregate_in_tables if is_small else self._aggregate_in_arrays)(
            batch, keys, values, others
        )
        if aggregated is None or self.context.batch:
            return None if aggregated is None else batch
        return self._output_batch(batch, None, results.columns(keys, *aggregated))

    def _aggregate_in_tables(
        self, batch: RecordBatch, keys: list[Any], values: list[Any], others: set[int] | None
    ) -> tuple[pa.RecordBatch, list[Any]]:
        """Aggregate a small columnar batch by updating the per-key state tables directly.

        Args:
            batch: The input records.
            keys: The key columns.
            values: The input column of each aggregate (None for a count).
            others: The indices of the columns that are neither key fields nor aggregated. Their
                values are copied from the first record that arrived for the key. None if no such
                records are stored.

        Returns:
            The batch's columns with `others` replaced, and each aggregate's value after each
            record.
        """
        from flowyarn.records.arrow import values_of

        lists = list(map(values_of, keys))
        record_keys = lists[0] if len(lists) == 1 else list(zip(*lists, strict=True))
        results = [
            aggregate.add_values(
                table.writable(record_keys),
                record_keys,
                record_keys if column is None else column.tolist(),
                record_keys,
            )
            for aggregate, table, column in zip(
                self._results.aggregates, self._tables, values, strict=True
            )
        ]
        if others is None:
            return batch.columns(), results
        firsts = self._first_records(batch, record_keys, range(len(record_keys)))
        return _with_fields(batch.columns(), others, firsts), results

    def _aggregate_in_arrays(
        self, batch: RecordBatch, keys: list[Any], values: list[Any], others: set[int] | None
    ) -> tuple[pa.RecordBatch, list[Any]] | None:
        """Aggregate a columnar batch with the per-key states held in NumPy arrays.

        The arguments and the result are the same as for `_aggregate_in_tables`. Return None if the
        arrays cannot hold the data, for example because a column type changed or the sum of an
        average could exceed 64 bits.
        """
        from flowyarn_engine.operators.aggregates import arrays

        key_count = 0 if self._borrowed is None else len(self._borrowed.keys)
        if key_count > ARRAY_KEYS_MAX and not self.keyed_backend().in_memory:
            self._flush_arrays()
        if self._borrowed is None:
            state_arrays = arrays.AggregateArrays(self._results.aggregates, values)
            self._borrowed = arrays.Borrowed(self._tables, state_arrays)
        state_arrays = self._borrowed.arrays
        numbers = self._borrowed.number(keys, batch.key_numbers)
        if numbers is None or not state_arrays.fits(numbers, values):
            return None
        columns, all_keys = batch.columns(), self._borrowed.keys
        groups = arrays.group(numbers, len(all_keys))
        if others is not None:
            group_keys = [all_keys[number] for number in groups.numbers.tolist()]
            firsts = self._first_records(batch, group_keys, groups.order[groups.starts].tolist())
            columns = _with_fields(columns, others, firsts, groups.group_indices())
        if self.context.batch:
            state_arrays.add(numbers, values)
            return columns, []
        return columns, state_arrays.running(groups, values)

    def _first_records(
        self, batch: RecordBatch, keys: list[Any], positions: Sequence[int]
    ) -> list[Any]:
        """Return the first record that ever arrived for each of `keys`.

        For a key that has no stored record yet, store the batch's record at the corresponding index
        in `positions`.
        """
        first = self._first.writable(keys)
        new: dict[Any, int] = {}
        for key, position in zip(keys, positions, strict=True):
            if key not in first:
                new.setdefault(key, position)
        if new:
            first.update(zip(new, batch.take(list(new.values())).rows(), strict=True))
        return [first[key] for key in keys]

    # ------------------------------------------------------------------------------ batch mode

    def finish(self) -> None:
        """Emit the final values in batch mode."""
        if self.context.batch:
            self._flush_arrays()
            self.run_chunks(self._final())

    def _final(self) -> Iterator[RecordBatch]:
        results = self._results
        keys = iter(self._tables[0].keys())
        while chunk := list(islice(keys, CHUNK_ROWS_MAX)):
            rows = results.of_states(self._first, self._tables, chunk)
            yield RecordBatch(rows, None, type_info=results.type_info)


def _with_fields(
    columns: pa.RecordBatch, fields: set[int], records: list[Any], indices: Any = None
) -> pa.RecordBatch:
    """Return `columns` with the values of `fields` replaced by those in `records`.

    `indices` contains the index into `records` for each row. If it is None, rows and records
    correspond by position.
    """
    import pyarrow as pa

    from flowyarn.common.fields import reader

    for index in fields:
        field = columns.schema.field(index)
        arrow_type = field.type.value_type if pa.types.is_dictionary(field.type) else field.type
        column = pa.array(reader((index,))(records), arrow_type)
        if indices is not None:
            column = column.take(pa.array(indices))
        columns = columns.set_column(index, field.name, column)
    return columns
