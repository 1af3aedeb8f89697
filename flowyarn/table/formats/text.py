"""Text-based table formats: `json`, `csv`, and `raw`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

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
from flowyarn.table.formats.base import FileFormat, MessageFormat, is_true, row_type
from flowyarn.table.functions.type_rules import TIMESTAMPS

#: Timestamp format standard -> separator between date and time.
_STANDARDS: Final = {"SQL": " ", "ISO-8601": "T"}


class TextFormat(MessageFormat):
    """A format that writes timestamps as strings."""

    def date_time_separator(self, options: Mapping[str, str]) -> str | None:
        standard = options.get("timestamp-format.standard", "SQL")
        if standard not in _STANDARDS:
            raise SqlError(f"timestamp-format.standard must be SQL or ISO-8601, got {standard!r}")
        return _STANDARDS[standard]


class Json(TextFormat, FileFormat):
    """The `json` format, with one JSON object per message or per line of a file."""

    options = ("fail-on-missing-field", "ignore-parse-errors", "timestamp-format.standard")

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> JsonRowDeserializationSchema:
        builder = JsonRowDeserializationSchema.builder().type_info(row_type(fields))
        if is_true(options, "fail-on-missing-field"):
            builder = builder.fail_on_missing_field()
        if is_true(options, "ignore-parse-errors"):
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
        "allow-comments",
        "array-element-delimiter",
        "disable-quote-character",
        "escape-character",
        "field-delimiter",
        "ignore-parse-errors",
        "null-literal",
        "quote-character",
    )

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        lines = CsvRowDeserializationSchema.Builder(row_type(fields))
        lines.set_allow_comments(is_true(options, "allow-comments"))
        lines.set_ignore_parse_errors(is_true(options, "ignore-parse-errors"))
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
        if is_true(options, "ignore-parse-errors"):
            reader = reader.with_ignore_parse_errors()
        return reader

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return CsvBulkWriters.for_schema(_csv(options, fields, times=DataTypes.STRING()))


def _character_option(options: Mapping[str, str], key: str) -> str | None:
    """Return the value of a character option, translating `\\t` to a tab."""
    text = options.get(key)
    return "\t" if text == "\\t" else text


def _apply_character_options(
    options: Mapping[str, str], **setters: Callable[[str], object]
) -> None:
    """Call the setter of each option that is set. Keyword names use `_` in place of `-`."""
    for name, setter in setters.items():
        text = _character_option(options, name.replace("_", "-"))
        if text is not None:
            setter(text)


def _set_characters(builder: Any, options: Mapping[str, str]) -> None:
    if is_true(options, "disable-quote-character"):
        builder.disable_quote_character()
    _apply_character_options(
        options,
        field_delimiter=builder.set_field_delimiter,
        array_element_delimiter=builder.set_array_element_delimiter,
        quote_character=builder.set_quote_character,
        escape_character=builder.set_escape_character,
        null_literal=builder.set_null_literal,
    )


def _csv(
    options: Mapping[str, str], fields: Sequence[RowField], times: DataType | None = None
) -> CsvSchema:
    """Build the CSV schema for files. If set, `times` replaces the type of timestamp columns."""
    schema = CsvSchema.builder()
    for column in fields:
        data_type = column.data_type
        if data_type.name == "ARRAY":
            delimiter = _character_option(options, "array-element-delimiter") or ";"
            schema.add_array_column(column.name, delimiter, data_type.parameters[0])
        else:
            is_time = data_type.name in TIMESTAMPS
            schema.add_column(column.name, (times if is_time else None) or data_type)
    _apply_character_options(
        options,
        field_delimiter=schema.set_column_separator,
        quote_character=schema.set_quote_char,
        escape_character=schema.set_escape_char,
        null_literal=schema.set_null_value,
    )
    if is_true(options, "disable-quote-character"):
        schema.disable_quote_char()
    return schema.set_allow_comments(is_true(options, "allow-comments")).build()


class Raw(TextFormat, FileFormat):
    """The `raw` format, whose single column holds an entire message or line."""

    options = ("charset",)

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        return _RawDeserializer(row_type(fields), _charset(options))

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        return _RawSerializer(row, _charset(options))

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> StreamFormat:
        return LineRowFormat(row_type(fields), _charset(options))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return LineRowWriters(row, _charset(options))


def _charset(options: Mapping[str, str]) -> str:
    return options.get("charset", "UTF-8")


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
