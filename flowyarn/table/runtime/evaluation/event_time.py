"""Extraction of event time from a table's rows, for generating watermarks at the source."""

from __future__ import annotations

import dataclasses
from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation, Types
from flowyarn.common.watermark_strategy import BatchTimestampExtractor
from flowyarn.records.batch import COLUMN_ROWS_MIN, RecordBatch
from flowyarn.table.functions.temporal import EPOCH, MILLISECOND
from flowyarn.table.plan.expressions import Expression, Reference, rewrite
from flowyarn.table.runtime.evaluation.calculation import Calculation

if TYPE_CHECKING:
    import pyarrow as pa


@dataclass(frozen=True)
class RowTimes(BatchTimestampExtractor):
    """A timestamp extractor that evaluates a TIMESTAMP or TIMESTAMP_LTZ expression on records.

    Attributes:
        time: The expression. Rows for which it is NULL have no timestamp.
        zone: The name of the session time zone.
    """

    time: Expression
    zone: str

    def __getstate__(self) -> dict[str, Any]:
        """Return only the dataclass fields, omitting the values that a task has cached."""
        return {field.name: getattr(self, field.name) for field in dataclasses.fields(self)}

    @cached_property
    def _calculation(self) -> Calculation:
        return Calculation(None, (self.time,), self.zone, conforms=True)

    @cached_property
    def _column_indices(self) -> list[int]:
        """The indices of the columns that the expression reads, in ascending order."""
        return sorted(self._calculation.fields)

    @cached_property
    def _narrowed_calculation(self) -> Calculation:
        """The calculation rewritten for records that contain only the columns in
        `_column_indices`.
        """

        def change(part: Expression) -> Expression | None:
            if not isinstance(part, Reference):
                return None
            return Reference(part.data_type, self._column_indices.index(part.index))

        return Calculation(None, (rewrite(self.time, change),), self.zone, conforms=True)

    @cached_property
    def _narrowed_type(self) -> list[TypeInformation]:
        """The last input and result type of `_narrowed_rows`. A type caches its converters."""
        return []

    @property
    def fields(self) -> frozenset[int | tuple[int, ...]]:  # type: ignore[override]
        """The paths of the fields that the expression reads."""
        return self._calculation.paths_read(None)

    @property
    def functions(self) -> Sequence[Any]:  # type: ignore[override]
        """The user-defined functions that the expression calls."""
        return self._calculation.functions

    def of(self, batch: RecordBatch) -> array[int]:
        """Return the timestamps in milliseconds, leaving a columnar batch in columnar form."""
        if batch.has_rows:
            return _milliseconds(self._calculation.project(batch.rows()))
        columns = batch.changelog() if batch.has_changelog else batch.columns()
        if len(batch) >= COLUMN_ROWS_MIN and self._calculation.knows_columns:
            from flowyarn.records.arrow import milliseconds_of

            computed = self._calculation.of_columns(columns)
            if computed is not None and isinstance(computed[0], list):
                return _milliseconds(computed[0])
            if computed is not None:
                return milliseconds_of(computed[0].column(0))
        return _milliseconds(
            self._narrowed_calculation.project(self._narrowed_rows(batch, columns))
        )

    def _narrowed_rows(self, batch: RecordBatch, columns: pa.RecordBatch) -> Sequence[Any]:
        """Return one tuple per row, containing only the columns that the expression reads."""
        from flowyarn.records.arrow import rows_from_columns

        if not self._column_indices:
            return [()] * len(batch)
        type_info = batch.type_info
        assert isinstance(type_info, RowTypeInfo | TupleTypeInfo), (
            "a table source must produce rows or tuples"
        )
        types, cached = type_info.get_field_types(), self._narrowed_type
        if not cached or cached[0] is not type_info:
            cached[:] = type_info, Types.TUPLE([types[index] for index in self._column_indices])
        return rows_from_columns(columns.select(self._column_indices), cached[1])


def _milliseconds(rows: Sequence[Any]) -> array[int]:
    return array(
        "q", [NO_TIMESTAMP if time is None else (time - EPOCH) // MILLISECOND for (time,) in rows]
    )
