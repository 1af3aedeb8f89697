"""A filter and a projection: what most of a query is, on whichever face a batch has."""

from __future__ import annotations

import dataclasses
import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.common.types import RowKind, row_maker
from flowyarn.table.plan.expressions import Expression, UserCall, references, walk
from flowyarn.table.runtime.evaluation.rows import RowFunction, row_filter, row_projection
from flowyarn.table.runtime.evaluation.types import record_type

if TYPE_CHECKING:
    import pyarrow as pa


def time_zone(name: str) -> datetime.tzinfo:
    """A time zone by its name."""
    return datetime.UTC if name in ("UTC", "Z", "Etc/UTC") else ZoneInfo(name)


@dataclass(frozen=True)
class Calculation:
    """What a `CalcSpec` carries out.

    Attributes:
        condition: which rows are kept; None: all.
        columns: of the rows that are made.
        zone: the name of the session's time zone.
        rows: the type of the Rows that are made; None: tuples are.
        kinds: the last column is what a Row does to the table: INSERT, DELETE ...
    """

    condition: Expression | None
    columns: tuple[Expression, ...]
    zone: str = "UTC"
    rows: TypeInformation | None = None
    kinds: bool = False

    def __getstate__(self) -> dict[str, Any]:
        """Without what is made for a task."""
        return {field.name: getattr(self, field.name) for field in dataclasses.fields(self)}

    @property
    def _expressions(self) -> tuple[Expression, ...]:
        return (*self.columns, *([] if self.condition is None else [self.condition]))

    @cached_property
    def output_type(self) -> TypeInformation:
        """The type of the rows that are made."""
        return self.rows or record_type([one.data_type for one in self.columns])

    @cached_property
    def fields(self) -> frozenset[int]:
        """The columns that it looks at."""
        return frozenset().union(*map(references, self._expressions))

    @cached_property
    def functions(self) -> list[Any]:
        """The user's functions that it calls."""
        calls = [one for part in self._expressions for one in walk(part)]
        return [call.function for call in calls if isinstance(call, UserCall)]

    # ----------------------------------------------------------------------------------- rows

    @cached_property
    def passes(self) -> RowFunction | None:
        """Says of rows whether they are kept; None where all are."""
        if self.condition is None:
            return None
        return row_filter(self.condition, time_zone(self.zone))

    @cached_property
    def project(self) -> RowFunction:
        """Makes rows of those that are kept."""
        project = row_projection(self.columns, time_zone(self.zone))
        if self.rows is None:
            return project
        assert isinstance(self.rows, RowTypeInfo)
        make, kinds = row_maker(self.rows.get_field_names()), list(RowKind)

        def make_rows(records: Sequence[Any]) -> list[Any]:
            made = project(records)
            if not self.kinds:
                return make(made)
            rows = make([one[:-1] for one in made])
            for row, one in zip(rows, made, strict=True):
                row._row_kind = kinds[one[-1]]
            return rows

        return make_rows

    # -------------------------------------------------------------------------------- columns

    @cached_property
    def _on_columns(self) -> tuple[Any, Sequence[Any]] | None:
        from flowyarn.table.runtime.vectorized.expressions import NotVectorizable, column

        if self.kinds or not self.columns:
            # Columns have no place for the kind of a change; and without any column the number of
            # rows would be lost.
            return None
        try:
            test = None if self.condition is None else column(self.condition)
            return test, [column(one) for one in self.columns]
        except NotVectorizable:
            return None

    @property
    def knows_columns(self) -> bool:
        """Whether it can be carried out on columns."""
        return self._on_columns is not None

    def of_columns(self, batch: pa.RecordBatch) -> tuple[pa.RecordBatch, pa.Array | None] | None:
        """The rows that are made of a batch of columns, and which of them were kept (None: all).

        Nothing is given for what only rows can tell.
        """
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema
        from flowyarn.table.runtime.vectorized.expressions import full

        assert self._on_columns is not None, "asked before"
        test, columns = self._on_columns
        schema = arrow_schema(self.output_type)
        kept = None
        try:
            if test is not None:
                kept = full(test(batch), batch.num_rows).fill_null(False)
                batch = batch.filter(kept)
            arrays = [full(one(batch), batch.num_rows) for one in columns]
            arrays = [
                array if array.type == arrow_type else array.cast(arrow_type)
                for array, arrow_type in zip(arrays, schema.types, strict=True)
            ]
        except pa.ArrowException:
            return None
        return pa.RecordBatch.from_arrays(arrays, schema=schema), kept
