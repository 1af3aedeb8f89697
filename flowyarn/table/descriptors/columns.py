"""Descriptors of columns and of their times."""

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
    """Where event time comes from, and how late rows may be."""

    def __init__(self) -> None:
        super().__init__("rowtime")

    def timestamps_from_field(self, field_name: str) -> Self:
        """It is in a field: a time, its text, or milliseconds since 1970."""
        return self._set("timestamps.type", "from-field")._set("timestamps.from", field_name)

    def timestamps_from_source(self) -> Self:
        """It is the timestamp that Kafka has for a message, as clocks of the session show it."""
        return self._set("timestamps.type", "from-source")

    def timestamps_from_extractor(self, extractor: str) -> Self:
        """Refused: it is a class of Java."""
        raise no_jvm(f"the extractor {extractor}")

    def watermarks_periodic_ascending(self) -> Self:
        """Rows come in the order of their times."""
        return self._set("watermarks.type", "periodic-ascending")

    def watermarks_periodic_bounded(self, delay: int) -> Self:
        """Rows come up to so many milliseconds late."""
        return self._set("watermarks.type", "periodic-bounded")._set("watermarks.delay", delay)

    def watermarks_from_source(self) -> Self:
        """The connector has watermarks of its own. None has: such a table is refused."""
        return self._set("watermarks.type", "from-source")

    def watermarks_from_strategy(self, strategy: str) -> Self:
        """Refused: it is a class of Java."""
        raise no_jvm(f"the strategy {strategy}")


@dataclass
class DescribedColumn:
    """A column of a `Schema`.

    Attributes:
        options: what else is said of it: `from`, `proctime`, and those of a `Rowtime`.
    """

    name: str
    data_type: DataType
    options: dict[str, str]


class Schema(Descriptor):
    """The columns of a table.

    Attributes:
        columns: in order.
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
        """All columns, in place of those that there are."""
        self.columns = []
        return self.fields({one.name: one.data_type for one in table_schema.to_row_data_type()})

    def field(self, field_name: str, field_type: DataType | str) -> Self:
        """Add a column."""
        if any(column.name == field_name for column in self.columns):
            raise ProgramError(f"there are two columns {field_name!r}")
        self.columns.append(DescribedColumn(field_name, as_old_type(field_type), {}))
        return self

    def fields(self, fields: Mapping[str, DataType | str]) -> Self:
        """Add columns."""
        for name, data_type in fields.items():
            self.field(name, data_type)
        return self

    def from_origin_field(self, origin_field_name: str) -> Self:
        """The last column has another name in the data."""
        return self._of_last({"from": origin_field_name})

    def proctime(self) -> Self:
        """The last column is the processing time."""
        return self._of_last({"proctime": "true"})

    def rowtime(self, rowtime: Rowtime) -> Self:
        """The last column is the event time."""
        return self._of_last(rowtime.to_properties())

    def _of_last(self, options: Mapping[str, str]) -> Self:
        if not self.columns:
            raise ProgramError("the schema has no column yet", hint="call field(...) first")
        self.columns[-1].options.update(options)
        return self

    def to_properties(self) -> dict[str, str]:
        """The columns as the options of Flink 1.10, which has no short name for texts."""
        properties: dict[str, str] = {}
        for number, column in enumerate(self.columns):
            data_type = str(column.data_type).replace("STRING", f"VARCHAR({LENGTH_MAX})")
            options = {"name": column.name, "data-type": data_type, **column.options}
            properties |= {f"schema.{number}.{key}": value for key, value in options.items()}
        return properties
