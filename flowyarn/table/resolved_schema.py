"""The resolved schema of a table, like `ResolvedSchema` in `pyflink.table.catalog`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from flowyarn.records.data_types import DataType, RowField, RowType

__all__ = ["PhysicalColumn", "ResolvedSchema"]


@dataclass(frozen=True)
class PhysicalColumn:
    """A column of a table."""

    name: str
    data_type: DataType

    def get_name(self) -> str:
        """Return the column name."""
        return self.name

    def get_data_type(self) -> DataType:
        """Return the column's data type."""
        return self.data_type

    def is_physical(self) -> bool:
        """Return whether the column is part of the row data, which is always true."""
        return True


class ResolvedSchema:
    """The column names and types of a table after resolving expressions and time attributes.

    Args:
        fields: The columns, in order.
        times: A mapping from the position of each time attribute to ROWTIME or PROCTIME.
    """

    def __init__(self, fields: Sequence[RowField], times: Mapping[int, str] | None = None) -> None:
        self._fields = tuple(fields)
        self._times = dict(times or {})

    def get_columns(self) -> list[PhysicalColumn]:
        """Return the columns in order."""
        return [PhysicalColumn(field.name, field.data_type) for field in self._fields]

    def get_column(self, column: int | str) -> PhysicalColumn | None:
        """Return a column by name or 0-based position, or None if it does not exist."""
        columns = self.get_columns()
        if isinstance(column, int):
            return columns[column] if 0 <= column < len(columns) else None
        return next((candidate for candidate in columns if candidate.name == column), None)

    def get_column_count(self) -> int:
        """Return the number of columns."""
        return len(self._fields)

    def get_column_names(self) -> list[str]:
        """Return the column names in order."""
        return [field.name for field in self._fields]

    def get_column_data_types(self) -> list[DataType]:
        """Return the column data types in order."""
        return [field.data_type for field in self._fields]

    def to_physical_row_data_type(self) -> RowType:
        """Return a non-nullable ROW type with one field per column."""
        return RowType(self._fields, False)

    to_source_row_data_type = to_sink_row_data_type = to_physical_row_data_type

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, ResolvedSchema):
            return False
        return (self._fields, self._times) == (other._fields, other._times)

    def __hash__(self) -> int:
        return hash(self._fields)

    def __repr__(self) -> str:
        marks = [
            f" *{self._times[n]}*" if n in self._times else "" for n in range(len(self._fields))
        ]
        lines = [f"  {field}{mark}" for field, mark in zip(self._fields, marks, strict=True)]
        return "\n".join(["(", ",\n".join(lines), ")"])
