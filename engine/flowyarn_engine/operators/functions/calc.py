"""The query operator that filters and projects whole batches."""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.fields import FieldPath, FieldsRead
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.datastream.operator_specs import CalcSpec
from flowyarn.errors import ProgramError
from flowyarn.records.batch import COLUMN_ROWS_MIN, RecordBatch, columns_or_changelog
from flowyarn_engine.operators.chain_node import ChainOutput
from flowyarn_engine.operators.functions.called_functions import CalledFunctions
from flowyarn_engine.operators.operator import (
    Operator,
    OperatorContext,
    Output,
)
from flowyarn_engine.operators.registry import implements

if TYPE_CHECKING:
    import pyarrow as pa

_EPOCH: Final = datetime(1970, 1, 1)
_MILLISECOND: Final = timedelta(milliseconds=1)


@implements(CalcSpec)
class CalcOperator(Operator[CalcSpec]):
    """Filters and projects the rows of a query, vectorized where possible."""

    def __init__(self, spec: CalcSpec) -> None:
        super().__init__(spec)
        self._calculation = spec.calculation
        self._functions = CalledFunctions()
        #: The last input and result type of `_as_tuples`. A type object caches its converters.
        self._row_type: TypeInformation | None = None
        self._tuple_type: TypeInformation | None = None
        # Otherwise, the positions of embedded watermarks in the output would be unknown.
        self.handles_watermarks = spec.calculation.is_one_to_one

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self.only_reads = not self._calculation.functions
        # Functions that are called for each row can be slow, so they receive batches in slices.
        self.takes_columns = self._calculation.knows_columns and not self._calculation.row_functions
        self.decodes_dictionaries = self.takes_columns
        self.calls_functions = bool(self._calculation.functions)

    def fields_read(self) -> FieldsRead | None:
        if self.spec.reads_row_kinds:
            return None
        fields: FieldsRead | None = self._calculation.paths_read(self._used_outputs())
        return fields

    def _used_outputs(self) -> list[FieldPath] | None:
        """Return the output fields that the rest of the chain reads, or None for all fields."""
        if self._calculation.rows is not None or not isinstance(self.output, ChainOutput):
            return None
        fields = self.output.fields_read()
        paths = [field for field in fields or () if isinstance(field, tuple)]
        if fields is None or len(paths) < len(fields):
            return None
        return paths if self.spec.time_field is None else [*paths, (self.spec.time_field,)]

    def open(self) -> None:
        self._functions.open(self._calculation.functions, self.context)

    def close(self) -> None:
        """Close the user functions that were opened."""
        self._functions.close(self.context)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        result = None
        if self.spec.reads_row_kinds:
            batch = _with_row_kinds(batch)
        if batch.has_columns and not batch.has_rows:
            if len(batch) >= COLUMN_ROWS_MIN and self._calculation.knows_columns:
                result = self._by_columns(batch)
            if result is None:
                batch = self._as_tuples(batch)
        self.output.emit(self._by_rows(batch) if result is None else result)

    def _as_tuples(self, batch: RecordBatch) -> RecordBatch:
        """Retype a columnar batch so that its rows are tuples, which are cheaper than Rows."""
        row_type = batch.type_info
        if not isinstance(row_type, RowTypeInfo):
            return batch.with_records(None, batch.columns(), row_type)
        if row_type is not self._row_type:
            self._row_type, self._tuple_type = row_type, Types.TUPLE(row_type.get_field_types())
        return batch.with_records(None, batch.columns(), self._tuple_type)

    def _by_rows(self, batch: RecordBatch) -> RecordBatch:
        calculation, time_field = self._calculation, self.spec.time_field
        batch.rows()
        with self.context.user_code():
            if calculation.passes is not None:
                batch = batch.filter(calculation.passes(batch.rows()))
            rows = calculation.project(batch.rows())
        batch = batch.with_records(rows, None, calculation.output_type)
        if time_field is not None:
            batch = batch.with_timestamps(_times_of_rows(rows, time_field), batch.watermarks)
        return batch

    def _by_columns(self, batch: RecordBatch) -> RecordBatch | None:
        columns = batch.columns()
        with self.context.user_code():
            result = self._calculation.of_columns(columns)
        if result is None:
            return None
        output, mask = result
        kind, time_field = self._calculation.output_type, self.spec.time_field
        rows, columns = (output, None) if isinstance(output, list) else (None, output)
        changelog = None
        if self._calculation.kinds and columns is not None:
            columns, changelog = columns_or_changelog(columns)
        if time_field is not None and batch.timestamps is not None:
            batch = batch.with_timestamps(None, batch.watermarks)
        if batch.timestamps is None and not batch.watermarks and mask is not None:
            batch = RecordBatch(
                rows, columns, type_info=kind, private=batch.private, changelog=changelog
            )
        else:
            counts = None if mask is None else mask.to_numpy(zero_copy_only=False)
            batch = batch.with_records(rows, columns, kind, counts=counts, changelog=changelog)
        if time_field is None:
            return batch
        if rows is not None:
            return batch.with_timestamps(_times_of_rows(rows, time_field), batch.watermarks)
        return batch.with_timestamps(_times_of_column(output.column(time_field)), batch.watermarks)


def _with_row_kinds(batch: RecordBatch) -> RecordBatch:
    """Convert Rows to tuples whose last field is the row kind."""
    if batch.has_rows:
        return batch.with_records([(*row, row.get_row_kind().value) for row in batch.rows()])
    assert isinstance(batch.type_info, RowTypeInfo), "only Rows have row kinds"
    kind = Types.TUPLE([*batch.type_info.get_field_types(), Types.BYTE()])
    return batch.with_records(None, batch.changelog(), kind)


def _times_of_rows(rows: Sequence[Any], field: int) -> array[int]:
    try:
        return array("q", [(row[field] - _EPOCH) // _MILLISECOND for row in rows])
    except TypeError:
        raise _null_rowtime_error() from None


def _times_of_column(column: pa.Array) -> array[int]:
    from flowyarn.records.arrow import milliseconds_of

    if column.null_count:
        raise _null_rowtime_error()
    return milliseconds_of(column)


def _null_rowtime_error() -> ProgramError:
    return ProgramError(
        "a row has no event time: its rowtime column is NULL",
        hint="define the rowtime as a computed column that supplies a default with COALESCE; a "
        "WHERE clause is evaluated too late to remove such rows",
    )
