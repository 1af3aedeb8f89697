"""The descriptors that remain in `pyflink.table.descriptors` of PyFlink 1.20.

As in PyFlink, they only collect properties. To define a table, use CREATE TABLE or a
`TableDescriptor` with `flowyarn.table.Schema`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from flowyarn.common.config_options import format_value
from flowyarn.errors import ProgramError
from flowyarn.missing_modules import no_attribute
from flowyarn.records.data_types import LENGTH_MAX, DataType, DataTypes
from flowyarn.table.sql.statements import StatementParser
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_schema import TableSchema
from flowyarn.util.java_names import no_jvm

__all__ = ["Descriptor", "Rowtime", "Schema"]

if not TYPE_CHECKING:
    __getattr__ = partial(no_attribute, __name__)

#: Legacy type names and their SQL types.
_TYPES: Final = {
    "BYTE": DataTypes.TINYINT(),
    "SHORT": DataTypes.SMALLINT(),
    "LONG": DataTypes.BIGINT(),
    "DECIMAL": DataTypes.DECIMAL(38, 18),
    "SQL_DATE": DataTypes.DATE(),
    "SQL_TIME": DataTypes.TIME(),
    "SQL_TIMESTAMP": DataTypes.TIMESTAMP(3),
}


class _TypeParser(StatementParser):
    """A parser of SQL types that also accepts the legacy names, as in `ROW<n LONG>`."""

    def whole_type(self) -> DataType:
        data_type = self.data_type()
        if not self.ended:
            self.fail("the end of the type")
        return data_type

    def _base_type(self) -> DataType:
        if self.ahead().keyword != "(" and (name := self.take_one(_TYPES)):
            return _TYPES[name]
        return super()._base_type()


class Descriptor:
    """Base class for builders that collect options.

    Args:
        group: The prefix of the option keys.
    """

    def __init__(self, group: str) -> None:
        self._group = group
        self._options: dict[str, str] = {}

    def _set(self, key: str, value: Any) -> Self:
        self._options[f"{self._group}.{key}"] = format_value(value)
        return self

    def to_properties(self) -> dict[str, str]:
        """Return the options, keyed by their Flink 1.10 names."""
        return dict(self._options)


class Rowtime(Descriptor):
    """Descriptor for the timestamps and watermarks of an event-time attribute."""

    def __init__(self) -> None:
        super().__init__("rowtime")

    def timestamps_from_field(self, field_name: str) -> Self:
        """Read event time from a field that holds a timestamp, a string, or epoch milliseconds."""
        return self._set("timestamps.type", "from-field")._set("timestamps.from", field_name)

    def timestamps_from_source(self) -> Self:
        """Use the source's record timestamps as event time."""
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
        """Use the source's watermarks."""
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
        if isinstance(field_type, str):
            field_type = _TypeParser(SqlText(field_type)).whole_type()
        self.columns.append(DescribedColumn(field_name, field_type, {}))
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
