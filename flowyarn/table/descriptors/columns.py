"""Descriptors for table schemas and time attributes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import LENGTH_MAX, DataType
from flowyarn.table.descriptors.options import Descriptor
from flowyarn.table.string_expressions import as_old_type
from flowyarn.table.table_schema import TableSchema
from flowyarn.util.java_names import no_jvm


class Rowtime(Descriptor):
    """Descriptor for the timestamps and watermarks of an event-time attribute."""

    def __init__(self) -> None:
        super().__init__("rowtime")

    def timestamps_from_field(self, field_name: str) -> Self:
        """Read event time from a field that holds a timestamp, a string, or epoch milliseconds."""
        return self._set("timestamps.type", "from-field")._set("timestamps.from", field_name)

    def timestamps_from_source(self) -> Self:
        """Use the Kafka message timestamp, in the session time zone, as event time."""
        return self._set("timestamps.type", "from-source")

    def timestamps_from_extractor(self, extractor: str) -> Self:
        """Raise `NoJvmError`, because a timestamp extractor is a Java class."""
        raise no_jvm(f"using the timestamp extractor {extractor}")

    def watermarks_periodic_ascending(self) -> Self:
        """Generate watermarks for rows that arrive in ascending timestamp order."""
        return self._set("watermarks.type", "periodic-ascending")

    def watermarks_periodic_bounded(self, delay: int) -> Self:
        """Generate watermarks for rows that are at most `delay` milliseconds out of order."""
        return self._set("watermarks.type", "periodic-bounded")._set("watermarks.delay", delay)

    def watermarks_from_source(self) -> Self:
        """Use the connector's watermarks.

        The table cannot be read if its connector does not generate watermarks, as is the case for
        `FileSystem` and `Kafka`.
        """
        return self._set("watermarks.type", "from-source")

    def watermarks_from_strategy(self, strategy: str) -> Self:
        """Raise `NoJvmError`, because a custom watermark strategy is a Java class."""
        raise no_jvm(f"using the watermark strategy {strategy}")


@dataclass
class DescribedColumn:
    """A column of a `Schema`.

    Attributes:
        options: Additional properties: `from`, `proctime`, and the `Rowtime` properties.
    """

    name: str
    data_type: DataType
    options: dict[str, str]


class Schema(Descriptor):
    """Descriptor for the columns of a table.

    Attributes:
        columns: The columns in declaration order.
    """

    def __init__(
        self,
        schema: TableSchema | None = None,
        fields: Mapping[str, DataType | str] | None = None,
        rowtime: Rowtime | None = None,
    ) -> None:
        super().__init__("schema")
        self.columns: list[DescribedColumn] = []
        if schema is not None:
            self.schema(schema)
        self.fields(fields or {})
        if rowtime is not None:
            self.rowtime(rowtime)

    def schema(self, table_schema: TableSchema) -> Self:
        """Replace all columns with the columns of `table_schema`."""
        self.columns = []
        return self.fields(
            {field.name: field.data_type for field in table_schema.to_row_data_type()}
        )

    def field(self, field_name: str, field_type: DataType | str) -> Self:
        """Add a column."""
        if any(column.name == field_name for column in self.columns):
            raise ProgramError(f"duplicate column name {field_name!r}")
        self.columns.append(DescribedColumn(field_name, as_old_type(field_type), {}))
        return self

    def fields(self, fields: Mapping[str, DataType | str]) -> Self:
        """Add one column for each name and type in `fields`."""
        for name, data_type in fields.items():
            self.field(name, data_type)
        return self

    def from_origin_field(self, origin_field_name: str) -> Self:
        """Read the last added column from a source field with a different name."""
        return self._update_last_column({"from": origin_field_name})

    def proctime(self) -> Self:
        """Declare the last added column as the processing-time attribute."""
        return self._update_last_column({"proctime": "true"})

    def rowtime(self, rowtime: Rowtime) -> Self:
        """Declare the last added column as the event-time attribute."""
        return self._update_last_column(rowtime.to_properties())

    def _update_last_column(self, options: Mapping[str, str]) -> Self:
        if not self.columns:
            raise ProgramError("the schema has no columns yet", hint="call field(...) first")
        self.columns[-1].options.update(options)
        return self

    def to_properties(self) -> dict[str, str]:
        """Return the columns as Flink 1.10 properties, with STRING spelled as VARCHAR."""
        properties: dict[str, str] = {}
        for number, column in enumerate(self.columns):
            data_type = str(column.data_type).replace("STRING", f"VARCHAR({LENGTH_MAX})")
            options = {"name": column.name, "data-type": data_type, **column.options}
            properties |= {f"schema.{number}.{key}": value for key, value in options.items()}
        return properties
