"""Table schema declarations, as in `pyflink.table.schema`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType
from flowyarn.table.sql.nodes import Column, Node, Watermark
from flowyarn.table.sql.statements import parse_expression, parse_type

if TYPE_CHECKING:
    from flowyarn.table.expression import Expression
    from flowyarn.table.resolved_schema import ResolvedSchema

__all__ = ["Schema"]


def _node(expression: str | Expression) -> Node:
    """Return the syntax tree of a SQL string or a Table API expression."""
    return parse_expression(expression) if isinstance(expression, str) else expression.node


@dataclass(frozen=True)
class Schema:
    """The declared columns, watermark and primary key of a table.

    Use `Schema.new_builder()` to create a schema.

    Attributes:
        columns: The physical, computed and metadata columns, in order.
        watermark: The event-time column and its watermark expression, or None if not declared.
        primary_key: The names of the primary key columns. Empty if no key is declared.
    """

    columns: tuple[Column, ...] = ()
    watermark: Watermark | None = None
    primary_key: tuple[str, ...] = ()

    @staticmethod
    def new_builder() -> Schema.Builder:
        """Return a schema builder with no columns."""
        return Schema.Builder()

    @property
    def physical_fields(self) -> tuple[RowField, ...]:
        """The physical columns, which excludes computed and metadata columns."""
        return tuple(
            [
                RowField(column.name, column.data_type)
                for column in self.columns
                if column.data_type is not None and column.metadata is None
            ]
        )

    @property
    def metadata(self) -> tuple[Column, ...]:
        """The columns that contain connector metadata."""
        return tuple([column for column in self.columns if column.metadata is not None])

    @property
    def read_fields(self) -> tuple[RowField, ...]:
        """The fields that a source produces: physical columns followed by metadata columns."""
        metadata = [
            RowField(column.name, column.data_type) for column in self.metadata if column.data_type
        ]
        return (*self.physical_fields, *metadata)

    @property
    def written_fields(self) -> tuple[RowField, ...]:
        """The fields that a sink receives, which excludes computed and virtual metadata columns."""
        return tuple(
            [
                RowField(column.name, column.data_type)
                for column in self.columns
                if column.data_type is not None and not column.virtual
            ]
        )

    def row_type(self) -> RowType:
        """Return the ROW type of the physical columns."""
        return DataTypes.ROW(self.physical_fields)

    class Builder:
        """A builder for `Schema`."""

        def __init__(self) -> None:
            self._schema = Schema()

        def _with(self, column: Column) -> Schema.Builder:
            if column.name in [existing.name for existing in self._schema.columns]:
                raise ProgramError(f"duplicate column name {column.name!r}")
            self._schema = replace(self._schema, columns=(*self._schema.columns, column))
            return self

        def column(self, column_name: str, data_type: DataType | str) -> Schema.Builder:
            """Add a physical column with a `DataType` or a SQL type string."""
            if isinstance(data_type, str):
                data_type = parse_type(data_type)
            if not isinstance(data_type, DataType):
                raise ProgramError(
                    f"column {column_name!r} does not have a valid data type",
                    hint="pass a data type such as DataTypes.INT()",
                )
            return self._with(Column(column_name, data_type))

        def column_by_expression(self, column_name: str, expr: str | Expression) -> Schema.Builder:
            """Add a computed column, defined by a SQL string or a Table API expression."""
            return self._with(Column(column_name, expression=_node(expr)))

        def column_by_metadata(
            self,
            column_name: str,
            data_type: DataType | str,
            metadata_key: str | None = None,
            is_virtual: bool = False,
        ) -> Schema.Builder:
            """Add a column that contains connector metadata.

            Args:
                column_name: The column name.
                data_type: The column type, as a `DataType` or a SQL type string.
                metadata_key: The connector's metadata key. Defaults to the column name.
                is_virtual: Whether the column is read-only and therefore not written to sinks.
            """
            parsed = parse_type(data_type) if isinstance(data_type, str) else data_type
            key = metadata_key or column_name
            return self._with(Column(column_name, parsed, metadata=key, virtual=is_virtual))

        def watermark(self, column_name: str, watermark_expr: str | Expression) -> Schema.Builder:
            """Declare the event-time column and the expression that computes its watermark."""
            watermark = Watermark(column_name, _node(watermark_expr))
            self._schema = replace(self._schema, watermark=watermark)
            return self

        def primary_key(self, *column_names: str) -> Schema.Builder:
            """Declare the primary key, whose columns uniquely identify a row."""
            self._schema = replace(self._schema, primary_key=column_names)
            return self

        def from_fields(
            self, field_names: Sequence[str], field_data_types: Sequence[DataType | str]
        ) -> Schema.Builder:
            """Add physical columns from parallel sequences of names and types."""
            for name, data_type in zip(field_names, field_data_types, strict=True):
                self.column(name, data_type)
            return self

        def from_resolved_schema(self, resolved_schema: ResolvedSchema) -> Schema.Builder:
            """Add the columns of a resolved schema as physical columns."""
            return self.from_fields(
                resolved_schema.get_column_names(), resolved_schema.get_column_data_types()
            )

        def from_row_data_type(self, data_type: DataType) -> Schema.Builder:
            """Add the fields of a ROW type as physical columns."""
            assert isinstance(data_type, RowType), "a DataTypes.ROW"
            return self.from_fields(data_type.names, data_type.field_types())

        def primary_key_named(self, constraint_name: str, *column_names: str) -> Schema.Builder:
            """Declare the primary key, like `primary_key`. The constraint name is ignored."""
            return self.primary_key(*column_names)

        def from_schema(self, unresolved_schema: Schema) -> Schema.Builder:
            """Add the columns of another schema and adopt its watermark and primary key, if any."""
            other = unresolved_schema
            for column in other.columns:
                self._with(column)
            self._schema = replace(
                self._schema,
                watermark=other.watermark or self._schema.watermark,
                primary_key=other.primary_key or self._schema.primary_key,
            )
            return self

        def build(self) -> Schema:
            """Return the schema."""
            return self._schema
