"""Text-based table formats: `json`, `csv`, and `raw`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from flowyarn.common.config_options import ConfigOption
from flowyarn.common.serialization import (
    BulkWriterFactory,
    DeserializationSchema,
    SerializationSchema,
    SimpleStringSchema,
)
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.common.types import Row, row_maker
from flowyarn.errors import SqlError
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
    DATE_TIME_SEPARATORS,
    DISABLE_QUOTING,
    ESCAPE_CHARACTER,
    FAIL_ON_MISSING_FIELD,
    FIELD_DELIMITER,
    IGNORE_PARSE_ERRORS,
    NULL_LITERAL,
    QUOTE_CHARACTER,
    TIMESTAMP_STANDARD,
)
from flowyarn.table.functions.type_rules import TIMESTAMPS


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
        builder = JsonRowDeserializationSchema.builder().type_info(row_type(fields))
        if option_value(options, FAIL_ON_MISSING_FIELD):
            builder = builder.fail_on_missing_field()
        if option_value(options, IGNORE_PARSE_ERRORS):
            builder = builder.ignore_parse_errors()
        return builder.build()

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
        IGNORE_PARSE_ERRORS,
    )

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        lines = CsvRowDeserializationSchema.Builder(row_type(fields))
        lines.set_allow_comments(option_value(options, ALLOW_COMMENTS))
        lines.set_ignore_parse_errors(option_value(options, IGNORE_PARSE_ERRORS))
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
        reader = CsvReaderFormat.for_schema(_csv(options, fields))
        if option_value(options, IGNORE_PARSE_ERRORS):
            reader = reader.with_ignore_parse_errors()
        return reader

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return CsvBulkWriters.for_schema(_csv(options, fields, times=DataTypes.STRING()))


def _unescaped(text: str) -> str:
    """Translate the option value `\\t` to a tab."""
    return "\t" if text == "\\t" else text


def _apply_characters(
    options: Mapping[str, str], *setters: tuple[ConfigOption[Any], Callable[[str], object]]
) -> None:
    """Call the setter of each option that is set or has a default."""
    for option, setter in setters:
        text = option_value(options, option)
        if text is not None:
            setter(_unescaped(text))


def _set_characters(builder: Any, options: Mapping[str, str]) -> None:
    _apply_characters(
        options,
        (FIELD_DELIMITER, builder.set_field_delimiter),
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
    _apply_characters(
        options,
        (FIELD_DELIMITER, schema.set_column_separator),
        (QUOTE_CHARACTER, schema.set_quote_char),
        (ESCAPE_CHARACTER, schema.set_escape_char),
        (NULL_LITERAL, schema.set_null_value),
    )
    if option_value(options, DISABLE_QUOTING):
        schema.disable_quote_char()
    return schema.set_allow_comments(option_value(options, ALLOW_COMMENTS)).build()


class Raw(TextFormat, FileFormat):
    """The `raw` format, whose single column holds an entire message or line."""

    options = (CHARSET,)

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        return _RawDeserializer(row_type(fields), option_value(options, CHARSET))

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        return _RawSerializer(row, option_value(options, CHARSET))

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> StreamFormat:
        return LineRowFormat(row_type(fields), option_value(options, CHARSET))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return LineRowWriters(row, option_value(options, CHARSET))


def _only_field(row: RowTypeInfo) -> TypeInformation:
    types = row.get_field_types()
    if len(types) != 1 or types[0] not in (Types.STRING(), Types.PRIMITIVE_ARRAY(Types.BYTE())):
        raise SqlError("the raw format requires exactly one column of type STRING or BYTES")
    return types[0]


class _RawDeserializer(DeserializationSchema):
    """A schema that deserializes an entire message into a single column."""

    def __init__(self, row: RowTypeInfo, charset: str) -> None:
        is_text = _only_field(row) == Types.STRING()
        self._row = row
        self._schema = SimpleStringSchema(charset) if is_text else None

    def deserialize(self, message: bytes) -> Row:
        value = message if self._schema is None else self._schema.deserialize(message)
        return row_maker(self._row.get_field_names())([(value,)])[0]

    def get_produced_type(self) -> TypeInformation:
        return self._row


class _RawSerializer(SerializationSchema):
    """A schema that serializes a single column as the entire message."""

    def __init__(self, row: RowTypeInfo, charset: str) -> None:
        _only_field(row)
        self._charset = charset

    def serialize(self, element: Row) -> bytes:
        value = element[0]
        return value.encode(self._charset) if isinstance(value, str) else bytes(value or b"")
