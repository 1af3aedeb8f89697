"""What a CSV file looks like. Users import these from `formats.csv`."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.errors import ConfigurationError

if TYPE_CHECKING:
    from flowyarn.records.data_types import DataType

    ColumnType = TypeInformation | DataType


def type_info_of(column_type: ColumnType) -> TypeInformation:
    """The type information of a column's type, which may be a DataType."""
    if isinstance(column_type, TypeInformation):
        return column_type
    return column_type.to_type_info()


@dataclass(frozen=True)
class CsvColumn:
    """A column.

    Attributes:
        separator: between the elements of an array; None for a column that is none; "" for an
            array whose text is one element.
        decimal: precision and scale, where declared: values are rounded to it.
    """

    name: str
    type_info: TypeInformation
    separator: str | None = None
    decimal: tuple[int, int] | None = None


@dataclass(frozen=True)
class CsvSchema:
    """The columns of a CSV file, and the signs by which they are told apart.

    Make one by `CsvSchema.builder()`.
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
    #: Whether lines that are read may have columns behind these. Not with `escape_char`.
    allow_further_columns: bool = False
    #: A character of ASCII that ends a record that is read, as a newline does. Not with quotes.
    further_line_end: str | None = None

    @staticmethod
    def builder() -> CsvSchemaBuilder:
        """Begin a schema without columns."""
        return CsvSchemaBuilder()

    def get_type_info(self) -> RowTypeInfo:
        """Types.ROW_NAMED of the columns: what a record is."""
        return Types.ROW_NAMED(self.names, [column.type_info for column in self.columns])

    @property
    def names(self) -> list[str]:
        """The names of the columns, in order."""
        return [column.name for column in self.columns]

    def size(self) -> int:
        """How many columns there are."""
        return len(self.columns)

    def __len__(self) -> int:
        return len(self.columns)

    def __str__(self) -> str:
        return ", ".join(f"{column.name}: {column.type_info}" for column in self.columns)


class CsvSchemaBuilder:
    """Configures a CsvSchema."""

    def __init__(self) -> None:
        self._columns: list[CsvColumn] = []
        self._settings: dict[str, Any] = {}
        self._array_separator = ";"

    def build(self) -> CsvSchema:
        """The schema.

        Raises:
            ConfigurationError: there is no column, or one sign has two meanings.
        """
        if not self._columns:
            raise ConfigurationError("a CSV schema needs at least one column")
        schema = CsvSchema(tuple(self._columns), **self._settings)
        signs = [schema.column_separator, schema.quote_char, schema.escape_char]
        given = [sign for sign in signs if sign is not None]
        if len(set(given)) < len(given):
            raise ConfigurationError(
                f"column separator, quote and escape character must differ: {given}"
            )
        return schema

    def _set(self, **settings: Any) -> CsvSchemaBuilder:
        self._settings.update(settings)
        return self

    def _add(self, column: CsvColumn) -> CsvSchemaBuilder:
        if any(column.name == one.name for one in self._columns):
            raise ConfigurationError(f"the CSV schema has a column {column.name!r} already")
        self._columns.append(column)
        return self

    def add_array_column(
        self, name: str, separator: str = ";", element_type: ColumnType | None = None
    ) -> CsvSchemaBuilder:
        """A column whose text is several values with a separator between them."""
        element = Types.STRING() if element_type is None else type_info_of(element_type)
        return self._add(CsvColumn(name, Types.LIST(element), separator))

    def add_boolean_column(self, name: str) -> CsvSchemaBuilder:
        """A column of `true` and `false`."""
        return self._add(CsvColumn(name, Types.BOOLEAN()))

    def add_number_column(
        self, name: str, number_type: ColumnType | None = None
    ) -> CsvSchemaBuilder:
        """A column of numbers; BIGINT unless said otherwise."""
        type_info = Types.LONG() if number_type is None else type_info_of(number_type)
        parameters = getattr(number_type, "parameters", ())
        decimal = tuple(parameters) if type_info == Types.BIG_DEC() and parameters else None
        return self._add(CsvColumn(name, type_info, decimal=decimal))

    def add_string_column(self, name: str) -> CsvSchemaBuilder:
        """A column of text."""
        return self._add(CsvColumn(name, Types.STRING()))

    def add_column(self, name: str, column_type: ColumnType) -> CsvSchemaBuilder:
        """A column of any basic type, a date, a time or a timestamp (ISO 8601)."""
        return self._add(CsvColumn(name, type_info_of(column_type)))

    def add_columns_from(self, schema: CsvSchema) -> CsvSchemaBuilder:
        """The columns of another schema."""
        for column in schema.columns:
            self._add(column)
        return self

    def clear_columns(self) -> CsvSchemaBuilder:
        """Begin anew with the columns."""
        self._columns.clear()
        return self

    def set_allow_comments(self, allow: bool = True) -> CsvSchemaBuilder:
        """Whether lines that begin with `#` are left out."""
        return self._set(allow_comments=allow)

    def set_any_property_name(self, name: str) -> CsvSchemaBuilder:
        """Refused.

        Raises:
            ConfigurationError: a line has the columns of the schema and no others.
        """
        raise ConfigurationError(
            "CsvSchemaBuilder.set_any_property_name is not supported",
            hint="add a column for every field of a line",
        )

    def disable_array_element_separator(self) -> CsvSchemaBuilder:
        """Arrays have one element: the whole text."""
        return self.set_array_element_separator("")

    def remove_array_element_separator(self, index: int) -> CsvSchemaBuilder:
        """The array column at this position has one element: the whole text."""
        self._columns[index] = replace(self._columns[index], separator="")
        return self

    def set_array_element_separator(self, separator: str) -> CsvSchemaBuilder:
        """What stands between the elements of all array columns there are."""
        self._columns = [
            column if column.separator is None else replace(column, separator=separator)
            for column in self._columns
        ]
        return self

    def set_column_separator(self, char: str) -> CsvSchemaBuilder:
        """What stands between columns; a comma unless said otherwise."""
        return self._set(column_separator=_one_char("Column separator", char))

    def disable_escape_char(self) -> CsvSchemaBuilder:
        """No character escapes the next one. The default."""
        return self._set(escape_char=None)

    def set_escape_char(self, char: str) -> CsvSchemaBuilder:
        """What takes its meaning from the next character."""
        return self._set(escape_char=_one_char("Escape char", char))

    def set_line_separator(self, separator: str) -> CsvSchemaBuilder:
        r"""What ends a line that is written. When reading, `\n` and `\r\n` end one."""
        return self._set(line_separator=separator)

    def set_null_value(self, null_value: str) -> CsvSchemaBuilder:
        """The text of an absent value. (Numbers of no text are always absent.)"""
        return self._set(null_value=null_value)

    def disable_quote_char(self) -> CsvSchemaBuilder:
        """No value is quoted."""
        return self._set(quote_char=None)

    def set_quote_char(self, char: str) -> CsvSchemaBuilder:
        """What stands around values that have separators in them."""
        return self._set(quote_char=_one_char("Quote char", char))

    def set_skip_first_data_row(self, skip: bool = True) -> CsvSchemaBuilder:
        """Whether the first line (behind a header) is left out."""
        return self._set(skip_first_data_row=skip)

    def set_strict_headers(self, strict: bool = True) -> CsvSchemaBuilder:
        """Whether the names in the header must be those of the schema, in order."""
        return self._set(strict_headers=strict)

    def set_use_header(self, use: bool = True) -> CsvSchemaBuilder:
        """Whether the first line is a header (and written as one)."""
        return self._set(use_header=use)

    def size(self) -> int:
        """How many columns there are so far."""
        return len(self._columns)

    def __len__(self) -> int:
        return len(self._columns)


def _one_char(what: str, char: str) -> str:
    if len(char) != 1:
        raise ValueError(f"{what} must be a single char, got {char}")
    return char
