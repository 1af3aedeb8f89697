"""Text-based table formats: `json`, `csv`, and `raw`."""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption
from flowyarn.common.serialization import (
    BulkWriterFactory,
    DeserializationSchema,
    SerializationSchema,
    SimpleStringSchema,
)
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.common.types import Row, row_maker
from flowyarn.errors import InputError, SqlError
from flowyarn.formats.csv.columnar import is_arrow_delimiter
from flowyarn.formats.csv.format import (
    CsvBulkWriters,
    CsvReaderFormat,
    CsvRowDeserializationSchema,
    CsvRowSerializationSchema,
    CsvSchema,
)
from flowyarn.formats.json.format import (
    JsonBulkWriters,
    JsonReaderFormat,
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)
from flowyarn.formats.raw import LineRowFormat, LineRowWriters
from flowyarn.io.file_source import StreamFormat
from flowyarn.records.data_types import DataType, DataTypes, RowField
from flowyarn.table.connector_options import option_value
from flowyarn.table.formats.base import FileFormat, MessageFormat, row_type
from flowyarn.table.formats.options import (
    ALLOW_COMMENTS,
    ARRAY_DELIMITER,
    CHARSET,
    CSV_IGNORE_PARSE_ERRORS,
    DATE_TIME_SEPARATORS,
    DISABLE_QUOTING,
    ENDIANNESS,
    ESCAPE_CHARACTER,
    FAIL_ON_MISSING_FIELD,
    FIELD_DELIMITER,
    IGNORE_PARSE_ERRORS,
    NULL_LITERAL,
    QUOTE_CHARACTER,
    TIMESTAMP_STANDARD,
)
from flowyarn.table.functions.type_rules import TIMESTAMPS

_JAVA_ESCAPE: Final = re.compile(r"\\(?:u+([0-9a-fA-F]{4})|([0-3][0-7]{2}|[0-7]{1,2})|([^u]))")
_CONTROL_CHARACTERS: Final = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}
#: The fixed-size types of the `raw` format, with their `struct` format characters.
_RAW_NUMBERS: Final = (
    (Types.BOOLEAN(), "?"),
    (Types.BYTE(), "b"),
    (Types.SHORT(), "h"),
    (Types.INT(), "i"),
    (Types.LONG(), "q"),
    (Types.FLOAT(), "f"),
    (Types.DOUBLE(), "d"),
)


class TextFormat(MessageFormat):
    """A format that writes timestamps as strings."""

    def date_time_separator(self, options: Mapping[str, str]) -> str | None:
        return DATE_TIME_SEPARATORS[option_value(options, TIMESTAMP_STANDARD)]


class Json(TextFormat, FileFormat):
    """The `json` format, with one JSON object per message or per line of a file."""

    options = (FAIL_ON_MISSING_FIELD, IGNORE_PARSE_ERRORS, TIMESTAMP_STANDARD)

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> JsonRowDeserializationSchema:
        return JsonRowDeserializationSchema(
            row_type(fields),
            option_value(options, FAIL_ON_MISSING_FIELD),
            option_value(options, IGNORE_PARSE_ERRORS),
            option_value(options, TIMESTAMP_STANDARD),
        )

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> JsonRowSerializationSchema:
        return JsonRowSerializationSchema.builder().with_type_info(row).build()

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> StreamFormat:
        return JsonReaderFormat.for_schema(self.reading(options, fields))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return JsonBulkWriters.for_schema(self.writing(options, fields, row, ""))


class Csv(TextFormat, FileFormat):
    """The `csv` format. Its options map to methods of the CSV schema builders."""

    options = (
        FIELD_DELIMITER,
        ARRAY_DELIMITER,
        QUOTE_CHARACTER,
        DISABLE_QUOTING,
        ESCAPE_CHARACTER,
        NULL_LITERAL,
        ALLOW_COMMENTS,
        CSV_IGNORE_PARSE_ERRORS,
    )

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        lines = CsvRowDeserializationSchema.Builder(row_type(fields))
        lines.set_allow_comments(option_value(options, ALLOW_COMMENTS))
        lines.set_ignore_parse_errors(option_value(options, CSV_IGNORE_PARSE_ERRORS))
        _set_characters(lines, options)
        return lines.build()

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        lines = CsvRowSerializationSchema.Builder(row)
        lines.set_line_delimiter("")
        _set_characters(lines, options)
        return lines.build()

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> StreamFormat:
        schema = _csv(options, fields)
        if not is_arrow_delimiter(schema.column_separator):
            raise SqlError(
                f"cannot read files with csv.field-delimiter {schema.column_separator!r}",
                hint="read whole lines with the raw format and split them with SPLIT_INDEX",
            )
        ignores_errors = option_value(options, CSV_IGNORE_PARSE_ERRORS)
        return CsvReaderFormat(schema, nulls_invalid_fields=ignores_errors)

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return CsvBulkWriters.for_schema(_csv(options, fields, times=DataTypes.STRING()))


def _unescaped(text: str) -> str:
    """Translate the option value `\\t` to a tab."""
    return "\t" if text == "\\t" else text


def _field_delimiter(options: Mapping[str, str]) -> str:
    """Return the field delimiter, which may be written as a Java escape sequence."""
    delimiter = option_value(options, FIELD_DELIMITER)
    if escape := _JAVA_ESCAPE.fullmatch(delimiter):
        hexadecimal, octal, character = escape.groups()
        if character:
            return _CONTROL_CHARACTERS.get(character) or str(character)
        return chr(int(hexadecimal, 16) if hexadecimal else int(octal, 8))
    if len(delimiter) != 1:
        raise SqlError(
            f"csv.field-delimiter must be a single character, got {delimiter!r}",
            hint="write a control character as an escape sequence, such as \\t or \\u0001",
        )
    return delimiter


def _apply_characters(
    options: Mapping[str, str], *setters: tuple[ConfigOption[Any], Callable[[str], object]]
) -> None:
    """Call the setter of each option that is set or has a default."""
    for option, setter in setters:
        text = option_value(options, option)
        if text is not None:
            setter(_unescaped(text))


def _set_characters(builder: Any, options: Mapping[str, str]) -> None:
    builder.set_field_delimiter(_field_delimiter(options))
    _apply_characters(
        options,
        (ARRAY_DELIMITER, builder.set_array_element_delimiter),
        (QUOTE_CHARACTER, builder.set_quote_character),
        (ESCAPE_CHARACTER, builder.set_escape_character),
        (NULL_LITERAL, builder.set_null_literal),
    )
    if option_value(options, DISABLE_QUOTING) and QUOTE_CHARACTER.key not in options:
        builder.disable_quote_character()


def _csv(
    options: Mapping[str, str], fields: Sequence[RowField], times: DataType | None = None
) -> CsvSchema:
    """Build the CSV schema for files. If set, `times` replaces the type of timestamp columns."""
    schema = CsvSchema.builder()
    for column in fields:
        data_type = column.data_type
        if data_type.name == "ARRAY":
            delimiter = _unescaped(
                option_value(options, ARRAY_DELIMITER) or ARRAY_DELIMITER.default_text()
            )
            schema.add_array_column(column.name, delimiter, data_type.parameters[0])
        else:
            is_time = data_type.name in TIMESTAMPS
            schema.add_column(column.name, (times if is_time else None) or data_type)
    schema.set_column_separator(_field_delimiter(options))
    _apply_characters(
        options,
        (QUOTE_CHARACTER, schema.set_quote_char),
        (ESCAPE_CHARACTER, schema.set_escape_char),
        (NULL_LITERAL, schema.set_null_value),
    )
    if option_value(options, DISABLE_QUOTING):
        schema.disable_quote_char()
    return schema.set_allow_comments(option_value(options, ALLOW_COMMENTS)).build()


class Raw(TextFormat, FileFormat):
    """The `raw` format, whose single column holds an entire message or line."""

    options = (CHARSET, ENDIANNESS)
    reads_tombstones = True

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        return _RawDeserializer(row_type(fields), options)

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        return _RawSerializer(fields, options)

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> StreamFormat:
        return LineRowFormat(row_type(fields), option_value(options, CHARSET))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return LineRowWriters(row, option_value(options, CHARSET))


def _struct_format(row: RowTypeInfo, options: Mapping[str, str]) -> str | None:
    """Return the `struct` format of a raw column, or None for STRING and BYTES."""
    types = row.get_field_types()
    if types in ([Types.STRING()], [Types.PRIMITIVE_ARRAY(Types.BYTE())]):
        return None
    for number_type, character in _RAW_NUMBERS:
        if types == [number_type]:
            return (">" if option_value(options, ENDIANNESS) == "big-endian" else "<") + character
    raise SqlError(
        "the raw format requires exactly one column of type STRING, BYTES, BOOLEAN, TINYINT, "
        "SMALLINT, INT, BIGINT, FLOAT or DOUBLE"
    )


class _RawDeserializer(DeserializationSchema):
    """A schema that deserializes an entire message into a single column."""

    def __init__(self, row: RowTypeInfo, options: Mapping[str, str]) -> None:
        self._row = row
        self._struct_format = _struct_format(row, options)
        is_text = row.get_field_types() == [Types.STRING()]
        self._schema = SimpleStringSchema(option_value(options, CHARSET)) if is_text else None

    def deserialize(self, message: bytes | None) -> Row:
        value: Any = message
        if message is not None and self._schema is not None:
            value = self._schema.deserialize(message)
        elif message is not None and self._struct_format is not None:
            size = struct.calcsize(self._struct_format)
            if len(message) != size:
                raise InputError(
                    f"raw message for column {self._row.get_field_names()[0]!r} must have a size "
                    f"of {size}, got {len(message)} bytes"
                )
            (value,) = struct.unpack(self._struct_format, message)
        return row_maker(self._row.get_field_names())([(value,)])[0]

    def get_produced_type(self) -> TypeInformation:
        return self._row


class _RawSerializer(SerializationSchema):
    """A schema that serializes a single column as the entire message, and NULL as None."""

    def __init__(self, fields: Sequence[RowField], options: Mapping[str, str]) -> None:
        self._struct_format = _struct_format(row_type(fields), options)
        self._charset = option_value(options, CHARSET)

    def serialize(self, element: Row) -> bytes | None:  # type: ignore[override]
        value = element[0]
        if value is None:
            return None
        if self._struct_format is not None:
            return struct.pack(self._struct_format, value)
        return value.encode(self._charset) if isinstance(value, str) else bytes(value)
