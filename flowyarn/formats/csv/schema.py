"""The schema of a CSV file and its builder.

Users import both from `flowyarn.datastream.formats.csv`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.errors import ConfigurationError

if TYPE_CHECKING:
    from flowyarn.records.data_types import DataType

    ColumnType = TypeInformation | DataType


def type_info_of(column_type: ColumnType) -> TypeInformation:
    """Convert a column type, which may be a `DataType`, to type information."""
    if isinstance(column_type, TypeInformation):
        return column_type
    return column_type.to_type_info()


@dataclass(frozen=True)
class CsvColumn:
    """A column of a CSV schema.

    Attributes:
        separator: The separator between array elements, or `None` if the column is not an array.
            With "", the whole field is a single element.
        decimal: The declared precision and scale to which values are rounded, or `None`.
    """

    name: str
    type_info: TypeInformation
    separator: str | None = None
    decimal: tuple[int, int] | None = None


@dataclass(frozen=True)
class CsvSchema:
    """The columns of a CSV file and its format settings, such as separators and quoting.

    Create a schema with `CsvSchema.builder()`.

    Args:
        columns: The columns, in file order.
        column_separator: The character between columns.
        quote_char: The character that encloses quoted values, or `None` to disable quoting.
        escape_char: The escape character, or `None` to disable escaping.
        line_separator: The string written after each line.
        null_value: The string that represents null. With `None`, null is written as an empty field.
        allow_comments: Whether lines that start with `#` are skipped.
        use_header: Whether files have a header line.
        strict_headers: Whether the header must list the column names in order.
        skip_first_data_row: Whether the first line after the header, if any, is skipped.
        allow_further_columns: Whether input lines may have extra trailing columns. Not supported
            with `escape_char`.
        further_line_end: An ASCII character that ends an input record in addition to the newline,
            or `None`. Not supported with quoting.
        row_separator: The separator between the fields of a nested row.
        plain_decimals: Whether decimals are written without an exponent, as `100` instead of
            `1E+2`.
        retains_scale: Whether all decimals, including those in arrays and rows, are written with
            their trailing zeros and without an exponent. Takes precedence over `plain_decimals`.
        sql_timestamps: Whether timestamps are written as in the `csv` table format, which quotes
            them and omits the trailing zeros of their fractional seconds.

    Example:
        >>> from flowyarn.datastream.formats.csv import CsvSchema
        >>> builder = CsvSchema.builder().set_column_separator("|")
        >>> schema = builder.add_number_column("id").add_string_column("name").build()
        >>> schema.names
        ['id', 'name']
    """

    columns: tuple[CsvColumn, ...]
    column_separator: str = ","
    quote_char: str | None = '"'
    escape_char: str | None = None
    line_separator: str = "\n"
    null_value: str | None = None
    allow_comments: bool = False
    use_header: bool = False
    strict_headers: bool = False
    skip_first_data_row: bool = False
    allow_further_columns: bool = False
    further_line_end: str | None = None
    row_separator: str = ";"
    plain_decimals: bool = True
    retains_scale: bool = True
    sql_timestamps: bool = False

    @staticmethod
    def builder() -> CsvSchemaBuilder:
        """Return a builder for a schema, initially without columns."""
        return CsvSchemaBuilder()

    def get_type_info(self) -> RowTypeInfo:
        """Return the record type, a `Types.ROW_NAMED` with one field per column."""
        return Types.ROW_NAMED(self.names, [column.type_info for column in self.columns])

    @property
    def names(self) -> list[str]:
        """The names of the columns, in order."""
        return [column.name for column in self.columns]

    def size(self) -> int:
        """Return the number of columns."""
        return len(self.columns)

    def __len__(self) -> int:
        return len(self.columns)

    def __str__(self) -> str:
        return ", ".join(f"{column.name}: {column.type_info}" for column in self.columns)


class CsvSchemaBuilder:
    """A builder for a `CsvSchema`. Columns appear in the order in which they are added."""

    def __init__(self) -> None:
        self._columns: list[CsvColumn] = []
        self._settings: dict[str, Any] = {}

    def build(self) -> CsvSchema:
        """Return the configured schema.

        Raises:
            ConfigurationError: If there are no columns, or if the column separator, quote character
                and escape character are not distinct.
        """
        if not self._columns:
            raise ConfigurationError("a CSV schema needs at least one column")
        schema = CsvSchema(tuple(self._columns), **self._settings)
        special_chars = [schema.column_separator, schema.quote_char, schema.escape_char]
        enabled_chars = [char for char in special_chars if char is not None]
        if len(set(enabled_chars)) < len(enabled_chars):
            raise ConfigurationError(
                f"column separator, quote and escape character must differ: {enabled_chars}"
            )
        return schema

    def _set(self, **settings: Any) -> CsvSchemaBuilder:
        self._settings.update(settings)
        return self

    def _add(self, column: CsvColumn) -> CsvSchemaBuilder:
        if any(column.name == existing.name for existing in self._columns):
            raise ConfigurationError(f"the CSV schema already has a column named {column.name!r}")
        self._columns.append(column)
        return self

    def add_array_column(
        self, name: str, separator: str = ";", element_type: ColumnType | None = None
    ) -> CsvSchemaBuilder:
        """Add an array column, whose fields contain several values joined by a separator.

        Args:
            name: The column name.
            separator: The separator between the elements.
            element_type: The element type, as a `TypeInformation` or `DataType`. Defaults to
                STRING.

        Raises:
            ConfigurationError: If a column with this name already exists.
        """
        element = Types.STRING() if element_type is None else type_info_of(element_type)
        return self._add(CsvColumn(name, Types.LIST(element), separator))

    def add_boolean_column(self, name: str) -> CsvSchemaBuilder:
        """Add a boolean column, with the values `true` and `false`.

        Args:
            name: The column name.

        Raises:
            ConfigurationError: If a column with this name already exists.
        """
        return self._add(CsvColumn(name, Types.BOOLEAN()))

    def add_number_column(
        self, name: str, number_type: ColumnType | None = None
    ) -> CsvSchemaBuilder:
        """Add a numeric column.

        Args:
            name: The column name.
            number_type: The numeric type, as a `TypeInformation` or `DataType`. Defaults to BIGINT.

        Raises:
            ConfigurationError: If a column with this name already exists.
        """
        type_info = Types.LONG() if number_type is None else type_info_of(number_type)
        parameters = getattr(number_type, "parameters", ())
        decimal = tuple(parameters) if type_info == Types.BIG_DEC() and parameters else None
        return self._add(CsvColumn(name, type_info, decimal=decimal))

    def add_string_column(self, name: str) -> CsvSchemaBuilder:
        """Add a string column.

        Args:
            name: The column name.

        Raises:
            ConfigurationError: If a column with this name already exists.
        """
        return self._add(CsvColumn(name, Types.STRING()))

    def add_column(self, name: str, column_type: ColumnType) -> CsvSchemaBuilder:
        """Add a column of any basic type, or of dates, times or timestamps in ISO 8601 format.

        Args:
            name: The column name.
            column_type: The column type, as a `TypeInformation` or `DataType`.

        Raises:
            ConfigurationError: If a column with this name already exists.
        """
        return self._add(CsvColumn(name, type_info_of(column_type)))

    def add_columns_from(self, schema: CsvSchema) -> CsvSchemaBuilder:
        """Add all columns of another schema.

        Args:
            schema: The schema to copy the columns from. Its other settings are not copied.

        Raises:
            ConfigurationError: If a column with the same name already exists.
        """
        for column in schema.columns:
            self._add(column)
        return self

    def clear_columns(self) -> CsvSchemaBuilder:
        """Remove all columns added so far."""
        self._columns.clear()
        return self

    def set_allow_comments(self, allow: bool = True) -> CsvSchemaBuilder:
        """Set whether lines that start with `#` are skipped as comments. Disabled by default.

        Args:
            allow: Whether to skip these lines.
        """
        return self._set(allow_comments=allow)

    def set_any_property_name(self, name: str) -> CsvSchemaBuilder:
        """Raise an error, because fields that are not in the schema cannot be collected.

        Args:
            name: Unused.

        Raises:
            ConfigurationError: Always.
        """
        raise ConfigurationError(
            "CsvSchemaBuilder.set_any_property_name is not supported",
            hint="add a column for every field of a line",
        )

    def disable_array_element_separator(self) -> CsvSchemaBuilder:
        """Disable splitting in the array columns added so far, so each field is one element."""
        return self.set_array_element_separator("")

    def remove_array_element_separator(self, index: int) -> CsvSchemaBuilder:
        """Disable splitting in one array column, so each of its fields is one element.

        Args:
            index: The zero-based position of the array column.

        Raises:
            IndexError: If there is no column at this position.
        """
        self._columns[index] = replace(self._columns[index], separator="")
        return self

    def set_array_element_separator(self, separator: str) -> CsvSchemaBuilder:
        """Set the element separator of all array columns added so far.

        Args:
            separator: The separator between elements. An empty string disables splitting.
        """
        self._columns = [
            column if column.separator is None else replace(column, separator=separator)
            for column in self._columns
        ]
        return self

    def set_column_separator(self, char: str) -> CsvSchemaBuilder:
        """Set the column separator. The default is a comma.

        Args:
            char: The separator character.

        Raises:
            ValueError: If `char` is not a single character.
        """
        return self._set(column_separator=_one_char("Column separator", char))

    def disable_escape_char(self) -> CsvSchemaBuilder:
        """Disable escaping. This is the default."""
        return self._set(escape_char=None)

    def set_escape_char(self, char: str) -> CsvSchemaBuilder:
        """Set the escape character, which removes the special meaning of the next character.

        Args:
            char: The escape character.

        Raises:
            ValueError: If `char` is not a single character.
        """
        return self._set(escape_char=_one_char("Escape char", char))

    def set_line_separator(self, separator: str) -> CsvSchemaBuilder:
        r"""Set the line separator for writing. When reading, both `\n` and `\r\n` end a line.

        Args:
            separator: The string written after each line. The default is `\n`.
        """
        return self._set(line_separator=separator)

    def set_null_value(self, null_value: str) -> CsvSchemaBuilder:
        """Set the string that represents null. By default, empty numeric fields are null.

        Args:
            null_value: The string that is read as, and written for, a null value.
        """
        return self._set(null_value=null_value)

    def disable_quote_char(self) -> CsvSchemaBuilder:
        """Disable the quoting of values."""
        return self._set(quote_char=None)

    def set_quote_char(self, char: str) -> CsvSchemaBuilder:
        """Set the character that encloses values containing separators. The default is `"`.

        Args:
            char: The quote character.

        Raises:
            ValueError: If `char` is not a single character.
        """
        return self._set(quote_char=_one_char("Quote char", char))

    def set_skip_first_data_row(self, skip: bool = True) -> CsvSchemaBuilder:
        """Set whether the first line after the header, if any, is skipped. Disabled by default.

        Args:
            skip: Whether to skip the first data row when reading.
        """
        return self._set(skip_first_data_row=skip)

    def set_strict_headers(self, strict: bool = True) -> CsvSchemaBuilder:
        """Set whether the header is validated against the schema. Disabled by default.

        Args:
            strict: Whether the header must list the schema's column names in order.
        """
        return self._set(strict_headers=strict)

    def set_use_header(self, use: bool = True) -> CsvSchemaBuilder:
        """Set whether files have a header line. Disabled by default.

        Args:
            use: Whether the first line is treated as a header when reading, and a header is written
                when writing.
        """
        return self._set(use_header=use)

    def size(self) -> int:
        """Return the number of columns added so far."""
        return len(self._columns)

    def __len__(self) -> int:
        return len(self._columns)


def _one_char(description: str, char: str) -> str:
    if len(char) != 1:
        raise ValueError(f"{description} must be a single char, got {char}")
    return char
