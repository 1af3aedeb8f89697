"""Creation of a table from connector, format, and schema descriptors."""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING, Final, Self

from flowyarn.errors import ProgramError, check_argument
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table import schema
from flowyarn.table.connectors.old_options import upgrade_options
from flowyarn.table.descriptors.columns import DescribedColumn, Schema
from flowyarn.table.descriptors.options import ConnectorDescriptor, FormatDescriptor, OldCsv
from flowyarn.table.expression import Expression, TimePointUnit
from flowyarn.table.expressions import call, col, lit, source_watermark
from flowyarn.table.functions.type_rules import INTEGERS
from flowyarn.table.table_descriptor import TableDescriptor

if TYPE_CHECKING:
    from flowyarn.table.table_environment import TableEnvironment

_TIME: Final = DataTypes.TIMESTAMP(3)
_TIMESTAMPS: Final = "rowtime.timestamps.type"
_WATERMARKS: Final = "rowtime.watermarks.type"


class ConnectTableDescriptor:
    """Builder for a table definition, returned by `TableEnvironment.connect`."""

    def __init__(self, environment: TableEnvironment, connector: ConnectorDescriptor) -> None:
        check_argument(connector, ConnectorDescriptor, hint='FileSystem().path("...")')
        self._environment = environment
        self._connector = connector
        self._format: FormatDescriptor | None = None
        self._schema = Schema()

    def with_format(self, format_descriptor: FormatDescriptor) -> Self:
        """Set the format of the table's files or messages."""
        check_argument(format_descriptor, FormatDescriptor, hint="OldCsv(), Csv() or Json()")
        self._format = format_descriptor
        return self

    def with_schema(self, schema: Schema) -> Self:
        """Set the schema of the table."""
        check_argument(schema, Schema, hint="use the Schema class from the descriptors module")
        self._schema = schema
        return self

    def in_append_mode(self) -> Self:
        """Do nothing, because the connector determines which changelog mode it supports."""
        return self

    in_retract_mode = in_upsert_mode = in_append_mode

    def create_temporary_table(self, path: str) -> Self:
        """Register the table as a temporary table under `path`.

        A read-only view is registered instead if the schema requires a projection. This is the
        case, for example, if a column renames or converts a source field, or if a processing-time
        column precedes a physical column.

        Raises:
            ProgramError: If the table has no columns, or an option or a column is invalid.
        """
        if not self._schema.columns:
            raise ProgramError(f"table {path!r} has no columns", hint="call with_schema(...)")
        columns, schema_names = self._columns()
        format_options = {} if self._format is None else self._format.to_properties()
        options = upgrade_options({**self._connector.to_properties(), **format_options})
        table = TableDescriptor(options.pop("connector"), columns, options)
        names = [column.name for column in self._schema.columns]
        if [column.name for column in columns.columns] == schema_names == names:
            self._environment.create_temporary_table(path, table)
        else:
            projection = [
                col(schema_name).alias(name)
                for schema_name, name in zip(schema_names, names, strict=True)
            ]
            view = self._environment.from_descriptor(table).select(*projection)
            self._environment.create_temporary_view(path, view)
        return self

    #: Aliases used in PyFlink 1.10 and earlier.
    register_table_source = register_table_sink = create_temporary_table
    register_table_source_and_sink = create_temporary_table

    def _physical_fields(self) -> dict[str, DataType]:
        """Return the names and types of the physical fields, in order."""
        described = [] if self._format is None else self._format.fields
        by_position = isinstance(self._format, OldCsv)
        stored = {} if by_position else {field.name: field.data_type for field in described}
        for column in self._schema.columns:
            if (origin := _origin(column)) is None:
                continue
            if _TIMESTAMPS in column.options:  # the field's type may differ from the column's
                stored.setdefault(origin, column.data_type)
            else:
                stored[origin] = column.data_type
        if (
            by_position
            and described
            and [field.data_type for field in described] != [*stored.values()]
        ):
            raise ProgramError(
                "the OldCsv field types do not match the table's column types",
                detail=f"the OldCsv fields are {', '.join(map(str, described))}",
                hint="omit the OldCsv fields to derive them from the schema",
            )
        return stored

    def _columns(self) -> tuple[schema.Schema, list[str]]:
        """Return the equivalent CREATE TABLE schema and the name of each declared column in it."""
        stored, schema_names = self._physical_fields(), []
        builder = schema.Schema.new_builder().from_fields([*stored], [*stored.values()])
        for column in self._schema.columns:
            origin = _origin(column)
            # A computed column needs a name that does not collide with a physical field.
            name = origin or (f"${column.name}" if column.name in stored else column.name)
            if "proctime" in column.options:
                builder.column_by_expression(name, "PROCTIME()")
            elif origin is None:
                builder.column_by_metadata(name, _TIME, "timestamp", is_virtual=True)
            elif _TIMESTAMPS in column.options and stored[origin].name != _TIME.name:
                name = f"${column.name}"
                builder.column_by_expression(name, _time_of(origin, stored[origin]))
            if _TIMESTAMPS in column.options or _WATERMARKS in column.options:
                builder.watermark(name, _watermark(column, col(name)))
            schema_names.append(name)
        return builder.build(), schema_names


def _origin(column: DescribedColumn) -> str | None:
    """Return the physical field that a column is read from, or None if there is none."""
    options = column.options
    if "proctime" in options or options.get(_TIMESTAMPS) == "from-source":
        return None
    return options.get("rowtime.timestamps.from") or options.get("from", column.name)


def _time_of(field: str, data_type: DataType) -> Expression:
    """Return an expression that converts a field to a timestamp.

    Integers are epoch milliseconds in UTC, regardless of the session time zone.
    """
    if data_type.name not in INTEGERS:
        return col(field).cast(_TIME)
    epoch = lit(datetime.datetime(1970, 1, 1), _TIME)
    return call("TIMESTAMPADD", TimePointUnit.MILLISECOND, col(field), epoch)


def _watermark(column: DescribedColumn, time: Expression) -> Expression:
    options = column.options
    if _TIMESTAMPS not in options or _WATERMARKS not in options:
        raise ProgramError(
            f"event-time column {column.name!r} requires both timestamps and watermarks",
            hint='Rowtime().timestamps_from_field("ts").watermarks_periodic_bounded(5000)',
        )
    if options[_WATERMARKS] == "from-source":
        return source_watermark()
    # With ascending timestamps, the next row may have the same timestamp, so lag by 1 ms.
    delay_ms = int(options.get("rowtime.watermarks.delay", 1))
    watermark: Expression = time - datetime.timedelta(milliseconds=delay_ms)
    return watermark
