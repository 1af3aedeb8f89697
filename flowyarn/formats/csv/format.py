"""CSV: reading and writing files by columns, and single records as lines. PyFlink's module."""

from __future__ import annotations

import csv
import io
from typing import TYPE_CHECKING, Any

from flowyarn.common.java_format import to_java_string
from flowyarn.common.serialization import (
    BulkWriterFactory,
    DeserializationSchema,
    SerializationSchema,
)
from flowyarn.common.typeinfo import (
    BasicType,
    BasicTypeInfo,
    ListTypeInfo,
    RowTypeInfo,
    TypeInformation,
    _ArrayTypeInfo,
)
from flowyarn.common.types import Row
from flowyarn.errors import InputError
from flowyarn.formats.csv.columnar import columns_of_csv, is_plain
from flowyarn.formats.csv.schema import CsvSchema, CsvSchemaBuilder
from flowyarn.formats.value_parsers import parser_of
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import StreamFormat
from flowyarn.io.source_reader import SplitReader
from flowyarn.records.conversion import check_readable

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = [
    "CsvBulkWriters",
    "CsvReaderFormat",
    "CsvRowDeserializationSchema",
    "CsvRowSerializationSchema",
    "CsvSchema",
    "CsvSchemaBuilder",
]


class CsvReaderFormat(StreamFormat):
    """Reads CSV files as columns; a record is a Row with the schema's names.

    A file is cut into splits if it has no quote character in it (values with newlines could not be
    told from records); the others are read whole.

    Raises (when the job runs):
        InputError: a line is not a record of the schema.
    """

    def __init__(self, schema: CsvSchema, ignores_errors: bool = False) -> None:
        check_readable(schema.get_type_info())
        self.schema = schema
        self.ignores_errors = ignores_errors

    @staticmethod
    def for_schema(schema: CsvSchema) -> CsvReaderFormat:
        """A format with these columns."""
        return CsvReaderFormat(schema)

    def with_ignore_parse_errors(self) -> CsvReaderFormat:
        """The same format, but lines that are no records of the schema are left out."""
        return CsvReaderFormat(self.schema, ignores_errors=True)

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        from flowyarn.formats.csv.reader import CsvReader

        return CsvReader(split, context, self.schema, self.ignores_errors)

    def is_splittable(self, path: str) -> bool:
        from flowyarn.formats.csv.reader import can_split

        return can_split(path, self.schema)

    def get_produced_type(self) -> RowTypeInfo:
        return self.schema.get_type_info()


class CsvBulkWriters:
    """Where writers of CSV files are made."""

    @staticmethod
    def for_schema(schema: CsvSchema) -> BulkWriterFactory:
        """For `FileSink.for_bulk_format`."""
        from flowyarn.formats.csv.writer import CsvBulkWriterFactory

        return CsvBulkWriterFactory(schema)


class _CsvRowSettings:
    """What both directions of the row schemas can be told."""

    def __init__(self, type_info: TypeInformation) -> None:
        if not isinstance(type_info, RowTypeInfo):
            raise TypeError(f"CSV rows are described by Types.ROW, not {type_info}")
        self.type_info = type_info
        self.delimiter = ","
        self.array_delimiter = ";"
        self.quote: str | None = '"'
        self.escape: str | None = None
        self.null_literal: str | None = None
        self.line_delimiter = "\n"
        self.allow_comments = False
        self.ignore_parse_errors = False

    def copy(self) -> _CsvRowSettings:
        settings = _CsvRowSettings(self.type_info)
        settings.__dict__.update(self.__dict__)
        return settings


class CsvRowDeserializationSchema(DeserializationSchema):
    """Makes Rows of lines of CSV."""

    def __init__(self, settings: _CsvRowSettings) -> None:
        self._settings = settings
        self._parsers: list[Any] = []

    def open(self) -> None:
        separator = self._settings.array_delimiter
        types = self._settings.type_info.get_field_types()
        self._parsers = [parser_of(one, separator) for one in types]

    def deserialize(self, message: bytes) -> Row | None:
        """The Row of a line; None for a comment, or a corrupt line that is to be ignored.

        Raises:
            InputError: the line is not a record of the declared type.
        """
        settings = self._settings
        if not self._parsers:
            self.open()
        text = message.decode()
        if settings.allow_comments and text.startswith("#"):
            return None
        try:
            return self._parse(text)
        except (ValueError, ArithmeticError, csv.Error) as error:
            if settings.ignore_parse_errors:
                return None
            raise InputError(
                f"a CSV line is not a record of {settings.type_info}",
                detail=f"line: {text.rstrip()[:200]}\nreason: {error}",
            ) from error

    def _parse(self, text: str) -> Row:
        settings = self._settings
        reader = csv.reader(
            io.StringIO(text, newline=""),
            delimiter=settings.delimiter,
            quotechar=settings.quote,
            quoting=csv.QUOTE_MINIMAL if settings.quote else csv.QUOTE_NONE,
            escapechar=settings.escape,
            doublequote=True,
        )
        values = next(reader, [])
        if len(values) != len(self._parsers):
            raise ValueError(f"{len(values)} fields, {len(self._parsers)} are declared")
        null = settings.null_literal
        row = Row(
            *[
                None if value == null else parse(value)
                for parse, value in zip(self._parsers, values, strict=True)
            ]
        )
        row.set_field_names(settings.type_info.get_field_names())
        return row

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """The records as columns, where all lines are plain."""
        settings = self._settings
        own = type(self).deserialize is CsvRowDeserializationSchema.deserialize
        special = settings.escape or settings.null_literal is not None or settings.allow_comments
        if special or not own or not is_plain(settings.type_info):
            return None
        return columns_of_csv(messages, settings.type_info, settings.delimiter, settings.quote)

    def get_produced_type(self) -> TypeInformation:
        return self._settings.type_info

    class Builder:
        """Configures a CsvRowDeserializationSchema."""

        def __init__(self, type_info: TypeInformation) -> None:
            self._settings = _CsvRowSettings(type_info)

        def set_field_delimiter(self, delimiter: str) -> CsvRowDeserializationSchema.Builder:
            """What stands between fields; a comma unless said otherwise."""
            self._settings.delimiter = delimiter
            return self

        def set_allow_comments(self, allow_comments: bool) -> CsvRowDeserializationSchema.Builder:
            """Whether lines that begin with `#` are skipped."""
            self._settings.allow_comments = allow_comments
            return self

        def set_array_element_delimiter(
            self, delimiter: str
        ) -> CsvRowDeserializationSchema.Builder:
            """What stands between elements of arrays and nested rows; `;` unless said otherwise."""
            self._settings.array_delimiter = delimiter
            return self

        def disable_quote_character(self) -> CsvRowDeserializationSchema.Builder:
            """No character stands around fields. (Flink's Java API has this method.)"""
            self._settings.quote = None
            return self

        def set_quote_character(self, c: str) -> CsvRowDeserializationSchema.Builder:
            """What stands around fields that have delimiters in them."""
            self._settings.quote = c
            return self

        def set_escape_character(self, c: str) -> CsvRowDeserializationSchema.Builder:
            """What takes its meaning from the next character."""
            self._settings.escape = c
            return self

        def set_null_literal(self, null_literal: str) -> CsvRowDeserializationSchema.Builder:
            """The text of an absent value."""
            self._settings.null_literal = null_literal
            return self

        def set_ignore_parse_errors(
            self, ignore_parse_errors: bool
        ) -> CsvRowDeserializationSchema.Builder:
            """Whether corrupt lines are skipped rather than fail the job."""
            self._settings.ignore_parse_errors = ignore_parse_errors
            return self

        def build(self) -> CsvRowDeserializationSchema:
            """The schema."""
            return CsvRowDeserializationSchema(self._settings.copy())


class CsvRowSerializationSchema(SerializationSchema):
    """Makes lines of CSV of Rows."""

    def __init__(self, settings: _CsvRowSettings) -> None:
        self._settings = settings

    def serialize(self, element: Any) -> bytes:
        """The line of a Row, with its end."""
        settings = self._settings
        types = settings.type_info.get_field_types()
        fields = [self._field(value, one) for value, one in zip(element, types, strict=True)]
        return (settings.delimiter.join(fields) + settings.line_delimiter).encode()

    def _field(self, value: Any, type_info: TypeInformation) -> str:
        if value is None:
            return self._settings.null_literal or ""
        if isinstance(type_info, RowTypeInfo):
            parts = zip(value, type_info.get_field_types(), strict=True)
            text = self._settings.array_delimiter.join(self._plain(v, t) for v, t in parts)
        elif isinstance(type_info, ListTypeInfo | _ArrayTypeInfo):
            element = (
                type_info.elem_type
                if isinstance(type_info, ListTypeInfo)
                else type_info._element_type
            )
            text = self._settings.array_delimiter.join(self._plain(v, element) for v in value)
        else:
            text = self._plain(value, type_info)
            if isinstance(type_info, BasicTypeInfo) and type_info._basic_type not in (
                BasicType.STRING,
                BasicType.CHAR,
            ):
                return text
        return self._quoted(text)

    def _plain(self, value: Any, type_info: TypeInformation) -> str:
        if value is None:
            return self._settings.null_literal or ""
        return to_java_string(value, type_info)

    def _quoted(self, text: str) -> str:
        """Quoted where Jackson would: see `csv_writer`."""
        from flowyarn.formats.csv.writer import UNQUOTED_CHARS_MAX

        settings = self._settings
        quote, escape = settings.quote, settings.escape
        if quote is None:
            return text
        special = max(map(ord, f"{settings.delimiter}{quote}{escape or ''}\r\n"))
        if len(text) <= UNQUOTED_CHARS_MAX and all(ord(char) > special for char in text):
            return text
        if escape is not None:
            text = text.replace(escape, escape * 2)
        return quote + text.replace(quote, quote * 2) + quote

    class Builder:
        """Configures a CsvRowSerializationSchema."""

        def __init__(self, type_info: TypeInformation) -> None:
            self._settings = _CsvRowSettings(type_info)

        def set_field_delimiter(self, c: str) -> CsvRowSerializationSchema.Builder:
            """What stands between fields; a comma unless said otherwise."""
            self._settings.delimiter = c
            return self

        def set_line_delimiter(self, delimiter: str) -> CsvRowSerializationSchema.Builder:
            """What ends a line; a newline unless said otherwise."""
            self._settings.line_delimiter = delimiter
            return self

        def set_array_element_delimiter(self, delimiter: str) -> CsvRowSerializationSchema.Builder:
            """What stands between elements of arrays and nested rows; `;` unless said otherwise."""
            self._settings.array_delimiter = delimiter
            return self

        def disable_quote_character(self) -> CsvRowSerializationSchema.Builder:
            """Fields are never quoted."""
            self._settings.quote = None
            return self

        def set_quote_character(self, c: str) -> CsvRowSerializationSchema.Builder:
            """What stands around fields that have special characters in them."""
            self._settings.quote = c
            return self

        def set_escape_character(self, c: str) -> CsvRowSerializationSchema.Builder:
            """A character that is doubled in quoted fields, as quotes are."""
            self._settings.escape = c
            return self

        def set_null_literal(self, s: str) -> CsvRowSerializationSchema.Builder:
            """The text of an absent value."""
            self._settings.null_literal = s
            return self

        def build(self) -> CsvRowSerializationSchema:
            """The schema."""
            return CsvRowSerializationSchema(self._settings.copy())
