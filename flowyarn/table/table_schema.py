"""The column names and types of a table. Corresponds to `pyflink.table.table_schema`."""

from __future__ import annotations

from collections.abc import Sequence

from flowyarn.records.data_types import DataType, RowField, RowType

__all__ = ["TableSchema"]


class TableSchema:
    """The names and data types of a table's columns.

    Args:
        field_names: The column names.
        data_types: The column types, one per name.

    Raises:
        ValueError: If the numbers of names and types differ.
    """

    def __init__(
        self, field_names: Sequence[str] = (), data_types: Sequence[DataType] = ()
    ) -> None:
        pairs = zip(field_names, data_types, strict=True)
        self._row = RowType([RowField(name, data_type) for name, data_type in pairs])

    def get_field_names(self) -> list[str]:
        """Return the column names in order."""
        return self._row.names

    def get_field_data_types(self) -> list[DataType]:
        """Return the column types in order."""
        return self._row.field_types()

    def get_field_name(self, field_index: int) -> str | None:
        """Return the name of a column, or `None` if the index is out of range.

        Args:
            field_index: The zero-based index of the column.
        """
        return self._row.names[field_index] if 0 <= field_index < len(self._row) else None

    def get_field_data_type(self, field: int | str) -> DataType | None:
        """Return the type of a column, or `None` if the column does not exist.

        Args:
            field: The name or zero-based index of the column.

        Raises:
            TypeError: If `field` is neither a string nor an integer.
        """
        if not isinstance(field, int | str):
            raise TypeError(f"expected a column name or index, got {field!r}")
        name = self.get_field_name(field) if isinstance(field, int) else field
        matching_types = [column.data_type for column in self._row if column.name == name]
        return matching_types[0] if matching_types else None

    def get_field_count(self) -> int:
        """Return the number of columns."""
        return len(self._row)

    def to_row_data_type(self) -> RowType:
        """Return a non-nullable row type with the columns of this schema."""
        return RowType(self._row.fields, nullable=False)

    def copy(self) -> TableSchema:
        """Return a copy of this schema."""
        return TableSchema(self.get_field_names(), self.get_field_data_types())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TableSchema) and self._row == other._row

    def __hash__(self) -> int:
        return hash(self._row)

    def __repr__(self) -> str:
        return "\n".join(
            ["root", *[f" |-- {column.name}: {column.data_type}" for column in self._row], ""]
        )

    @classmethod
    def builder(cls) -> TableSchema.Builder:
        """Return a new builder with no columns."""
        return TableSchema.Builder()

    class Builder:
        """A builder for `TableSchema`."""

        def __init__(self) -> None:
            self._fields: dict[str, DataType] = {}

        def field(self, name: str, data_type: DataType) -> TableSchema.Builder:
            """Add a column, or replace the type of an existing column with the same name.

            Args:
                name: The column name.
                data_type: The column type.
            """
            self._fields[name] = data_type
            return self

        def build(self) -> TableSchema:
            """Return a schema with the columns added so far."""
            return TableSchema(list(self._fields), list(self._fields.values()))
