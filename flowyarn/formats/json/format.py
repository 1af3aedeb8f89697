"""JSON serialization schemas, as in PyFlink's `formats.json`, and a JSON Lines file format."""

from __future__ import annotations

import base64
import datetime
import json
import re
from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.serialization import (
    BulkWriterFactory,
    DeserializationSchema,
    SerializationSchema,
)
from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import (
    BasicType,
    BasicTypeInfo,
    ListTypeInfo,
    MapTypeInfo,
    RowTypeInfo,
    TimeIntervalTypeInfo,
    TypeInformation,
    Types,
    _ArrayTypeInfo,
)
from flowyarn.common.types import Row, row_maker
from flowyarn.errors import ConfigurationError, InputError, TypeMismatchError
from flowyarn.formats.json.columnar import columns_of_json, is_plain
from flowyarn.formats.json.encoder import objects_of
from flowyarn.formats.value_parsers import parser_of
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import StreamFormat
from flowyarn.io.source_reader import SplitReader

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = [
    "JsonBulkWriters",
    "JsonReaderFormat",
    "JsonRowDeserializationSchema",
    "JsonRowSerializationSchema",
]

Convert = Callable[[Any], Any]


class JsonReaderFormat(StreamFormat):
    """A format that reads JSON Lines files, which have one JSON object per line.

    This class does not exist in PyFlink.

    Args:
        schema: The schema that deserializes each line.
    """

    def __init__(self, schema: JsonRowDeserializationSchema) -> None:
        self.schema = schema

    @staticmethod
    def for_schema(schema: JsonRowDeserializationSchema) -> JsonReaderFormat:
        """Return a format for use with `FileSource.for_record_stream_format`.

        Args:
            schema: The schema that deserializes each line.
        """
        return JsonReaderFormat(schema)

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        from flowyarn.formats.json.files import JsonLineReader

        return JsonLineReader(split, context, self.schema)

    def is_splittable(self, path: str) -> bool:
        """Return `True`, because the objects in a JSON Lines file contain no newlines.

        Args:
            path: The file path. Unused.
        """
        return True

    def get_produced_type(self) -> TypeInformation:
        return self.schema.get_produced_type()


class JsonBulkWriters:
    """Creates writer factories for JSON Lines files. This class does not exist in PyFlink."""

    @staticmethod
    def for_schema(schema: JsonRowSerializationSchema) -> BulkWriterFactory:
        """Return a writer factory for use with `FileSink.for_bulk_format`.

        Args:
            schema: The schema that serializes each record to one line.
        """
        from flowyarn.formats.json.files import JsonWriterFactory

        return JsonWriterFactory(schema)


class JsonRowDeserializationSchema(DeserializationSchema):
    """Deserializes JSON objects into `Row` records.

    Create a schema with `JsonRowDeserializationSchema.builder()`.

    Args:
        type_info: The row type of the records.
        fail_on_missing_field: Whether a missing field is an error. If false, the field is `None`.
        ignore_parse_errors: Whether invalid messages are skipped instead of raising an error.

    Example:
        >>> from flowyarn.common import Types
        >>> from flowyarn.datastream.formats.json import JsonRowDeserializationSchema
        >>> row_type = Types.ROW_NAMED(["id", "name"], [Types.INT(), Types.STRING()])
        >>> schema = JsonRowDeserializationSchema.builder().type_info(row_type).build()
        >>> list(schema.deserialize(b'{"id": 1, "name": "Ada"}'))
        [1, 'Ada']
    """

    def __init__(
        self, type_info: RowTypeInfo, fail_on_missing_field: bool, ignore_parse_errors: bool
    ) -> None:
        self._type = type_info
        self._fail_on_missing_field = fail_on_missing_field
        self._ignore_parse_errors = ignore_parse_errors
        self._convert: Convert | None = None
        self._parse: Convert = json.loads

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_convert": None, "_parse": json.loads}

    def open(self) -> None:
        self._convert = _from_json(self._type, self._fail_on_missing_field)
        if _has_decimals(self._type):
            self._parse = _parse_with_literals

    def deserialize(self, message: bytes) -> Row | None:
        """Deserialize a JSON object into a `Row`.

        Args:
            message: The encoded JSON object.

        Returns:
            The row, or `None` if the message is invalid and parse errors are ignored.

        Raises:
            InputError: If the message is not valid JSON or does not match the declared type, unless
                parse errors are ignored.
        """
        if self._convert is None:
            self.open()
            assert self._convert is not None
        try:
            row: Row | None = self._convert(self._parse(message))
            return row
        except (ValueError, TypeError, ArithmeticError, AttributeError) as error:
            if self._ignore_parse_errors:
                return None
            raise InputError(
                f"JSON message is not a record of type {self._type}",
                detail=f"text: {message[:200].decode(errors='replace')}\nreason: {error}",
            ) from error

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """Deserialize a batch of messages into Arrow columns, if possible.

        Vectorized parsing supports only STRING, INT, LONG, DOUBLE and BOOLEAN fields. It is not
        used for small batches, with `fail_on_missing_field`, or if a subclass overrides
        `deserialize`.

        Args:
            messages: The encoded JSON objects.

        Returns:
            A batch with one row per message, or `None` if the messages must be deserialized one at
            a time.
        """
        is_default_method = type(self).deserialize is JsonRowDeserializationSchema.deserialize
        if self._fail_on_missing_field or not is_default_method or not is_plain(self._type):
            return None
        return columns_of_json(messages, self._type)

    def get_produced_type(self) -> TypeInformation:
        return self._type

    @staticmethod
    def builder() -> JsonRowDeserializationSchema.Builder:
        """Return a builder for a deserialization schema."""
        return JsonRowDeserializationSchema.Builder()

    class Builder:
        """A builder for a `JsonRowDeserializationSchema`."""

        def __init__(self) -> None:
            self._type: TypeInformation | None = None
            self._fail_on_missing_field = False
            self._ignore_parse_errors = False

        def type_info(self, type_info: TypeInformation) -> JsonRowDeserializationSchema.Builder:
            """Set the record type.

            Args:
                type_info: A row type, created with `Types.ROW_NAMED`.
            """
            self._type = type_info
            return self

        def json_schema(self, json_schema: str) -> JsonRowDeserializationSchema.Builder:
            """Derive the record type from a JSON schema.

            Args:
                json_schema: A JSON schema that describes an object.

            Raises:
                ConfigurationError: If the schema is not valid JSON, does not describe an object, or
                    uses an unsupported type.
            """
            self._type = type_of_json_schema(json_schema)
            return self

        def fail_on_missing_field(self) -> JsonRowDeserializationSchema.Builder:
            """Treat a missing field as an error. By default, a missing field is `None`."""
            self._fail_on_missing_field = True
            return self

        def ignore_parse_errors(self) -> JsonRowDeserializationSchema.Builder:
            """Skip invalid messages. By default, they fail the job."""
            self._ignore_parse_errors = True
            return self

        def build(self) -> JsonRowDeserializationSchema:
            """Return the configured schema.

            Raises:
                ConfigurationError: If no row type is set, or if both `fail_on_missing_field` and
                    `ignore_parse_errors` are enabled.
            """
            if not isinstance(self._type, RowTypeInfo):
                raise ConfigurationError(
                    f"a JSON row schema needs a row type, got {self._type}",
                    hint="call type_info(Types.ROW_NAMED(...)) or json_schema(...)",
                )
            if self._fail_on_missing_field and self._ignore_parse_errors:
                raise ConfigurationError(
                    "fail_on_missing_field and ignore_parse_errors cannot both be enabled"
                )
            return JsonRowDeserializationSchema(
                self._type, self._fail_on_missing_field, self._ignore_parse_errors
            )


class JsonRowSerializationSchema(SerializationSchema):
    """Serializes `Row` records as JSON objects.

    Create a schema with `JsonRowSerializationSchema.builder()`.

    Args:
        type_info: The row type of the records. Its field names become the JSON keys.

    Example:
        >>> from flowyarn.common import Row, Types
        >>> from flowyarn.datastream.formats.json import JsonRowSerializationSchema
        >>> row_type = Types.ROW_NAMED(["id", "name"], [Types.INT(), Types.STRING()])
        >>> builder = JsonRowSerializationSchema.builder().with_type_info(row_type)
        >>> builder.build().serialize(Row(1, "Ada"))
        b'{"id":1,"name":"Ada"}'
    """

    def __init__(self, type_info: RowTypeInfo) -> None:
        self._type = type_info
        self._convert: Convert | None = None

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_convert": None}

    def open(self) -> None:
        self._convert = _to_json(self._type)

    def serialize(self, element: Any) -> bytes:
        """Serialize a `Row` as a compact JSON object.

        Args:
            element: The row to serialize.

        Returns:
            The UTF-8 encoded object, without whitespace between tokens.

        Raises:
            TypeMismatchError: If a map in the row has `None` as a key.
            TypeError: If a value cannot be represented in JSON.
        """
        if self._convert is None:
            self.open()
            assert self._convert is not None
        return encode(self._convert(element)).encode()

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        encoded = objects_of(elements, self._type.get_field_names()) if self._is_flat() else None
        return super().serialize_all(elements) if encoded is None else encoded

    def _is_flat(self) -> bool:
        is_default_method = type(self).serialize is JsonRowSerializationSchema.serialize
        return is_default_method and all(
            _to_json(field_type) is _scalar_to_json for field_type in self._type.get_field_types()
        )

    def get_type(self) -> RowTypeInfo:
        """Return the declared row type."""
        return self._type

    @staticmethod
    def builder() -> JsonRowSerializationSchema.Builder:
        """Return a builder for a serialization schema."""
        return JsonRowSerializationSchema.Builder()

    class Builder:
        """A builder for a `JsonRowSerializationSchema`."""

        def __init__(self) -> None:
            self._type: TypeInformation | None = None

        def with_type_info(self, type_info: TypeInformation) -> JsonRowSerializationSchema.Builder:
            """Set the record type.

            Args:
                type_info: A row type, created with `Types.ROW_NAMED`.
            """
            self._type = type_info
            return self

        def build(self) -> JsonRowSerializationSchema:
            """Return the configured schema.

            Raises:
                ConfigurationError: If no row type is set.
            """
            if not isinstance(self._type, RowTypeInfo):
                raise ConfigurationError(
                    f"a JSON row schema needs a row type, got {self._type}",
                    hint="call with_type_info(Types.ROW_NAMED(...))",
                )
            return JsonRowSerializationSchema(self._type)


class _Number(float):
    """A float that retains its JSON literal, so that it can be converted to an exact decimal."""

    __slots__ = ("text",)

    text: str

    def __new__(cls, text: str) -> _Number:
        number = super().__new__(cls, text)
        number.text = text
        return number


_decode = json.JSONDecoder(parse_float=_Number).decode


def _parse_with_literals(message: bytes) -> Any:
    """Parse JSON like `json.loads`, but retain the literals of floats, which is slower."""
    return _decode(message.decode(json.detect_encoding(message), "surrogatepass"))


def _has_decimals(type_info: TypeInformation) -> bool:
    if isinstance(type_info, RowTypeInfo):
        return any(map(_has_decimals, type_info.get_field_types()))
    if isinstance(type_info, MapTypeInfo):
        return _has_decimals(type_info._value_type_info)
    element = _element(type_info)
    return type_info == Types.BIG_DEC() if element is None else _has_decimals(element)


#: Delimits the digits of a decimal that no float can represent, because `json` can only write
#: integers and floats as numbers. The marker is a lone surrogate, which no encodable string
#: contains.
_DIGITS: Final = "\ud800"
_EXACT: Final = re.compile(f'"{_DIGITS}([^"{_DIGITS}]*){_DIGITS}"')


def _plain(value: Any) -> Any:
    if isinstance(value, Decimal):
        if value == value.to_integral_value():
            return int(value)
        number = float(value)
        is_exact = not value.is_finite() or Decimal(repr(number)) == value
        return number if is_exact else f"{_DIGITS}{value}{_DIGITS}"
    if isinstance(value, datetime.timedelta):
        return TimeIntervalTypeInfo().to_internal_type(value)
    raise TypeError(f"{value!r} cannot be represented in JSON")


_encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, default=_plain)


def encode(value: Any) -> str:
    """Encode a value as compact JSON, preserving all digits of decimals."""
    text = _encoder.encode(value)
    return _EXACT.sub(r"\1", text) if _DIGITS in text else text


def _element(type_info: TypeInformation) -> TypeInformation | None:
    if isinstance(type_info, ListTypeInfo):
        return type_info.elem_type
    return type_info._element_type if isinstance(type_info, _ArrayTypeInfo) else None


def _is_bytes(type_info: TypeInformation) -> bool:
    return type_info == Types.PRIMITIVE_ARRAY(Types.BYTE())


def _nullable(convert: Convert) -> Convert:
    return lambda value: None if value is None else convert(value)


def _from_json(type_info: TypeInformation, strict: bool) -> Convert:
    """Return a function that converts a parsed JSON value to the given type."""
    if _is_bytes(type_info):
        return lambda value: base64.b64decode(value, validate=True)
    if isinstance(type_info, RowTypeInfo):
        return _row_from_json(type_info, strict)
    element = _element(type_info)
    if element is not None:
        convert = _nullable(_from_json(element, strict))
        return lambda values: [convert(value) for value in _require_type(list, values)]
    if isinstance(type_info, MapTypeInfo):
        value_of = _nullable(_from_json(type_info._value_type_info, strict))
        return lambda values: {
            key: value_of(item) for key, item in _require_type(dict, values).items()
        }
    if isinstance(type_info, BasicTypeInfo):
        return _BASIC[type_info._basic_type](type_info)
    return parser_of(type_info)


def _require_type(kind: type, value: Any) -> Any:
    if not isinstance(value, kind):
        raise ValueError(f"{value!r} is not a {kind.__name__}")
    return value


def _row_from_json(type_info: RowTypeInfo, strict: bool) -> Convert:
    names = type_info.get_field_names()
    make = row_maker(names)
    fields = [
        (name, _from_json(field_type, strict))
        for name, field_type in zip(names, type_info.get_field_types(), strict=True)
    ]

    def convert(value: Any) -> Row:
        _require_type(dict, value)
        if strict:
            missing = [name for name in names if name not in value]
            if missing:
                raise ValueError(f"missing fields: {', '.join(missing)}")
        values = [
            None if (item := value.get(name)) is None else convert_field(item)
            for name, convert_field in fields
        ]
        return make([values])[0]

    return convert


def _text(_: TypeInformation) -> Convert:
    def convert(value: Any) -> str:
        return value if isinstance(value, str) else json.dumps(value)

    return convert


def _integer(type_info: TypeInformation) -> Convert:
    parse = parser_of(type_info)

    def convert(value: Any) -> int:
        if isinstance(value, bool | float):
            raise ValueError(f"{value!r} is not an integer")
        return int(parse(str(value)))

    return convert


def _float(_: TypeInformation) -> Convert:
    def convert(value: Any) -> float:
        if isinstance(value, bool):
            raise ValueError(f"{value!r} is not a number")
        return float(value)

    return convert


def _decimal(_: TypeInformation) -> Convert:
    return lambda value: Decimal(value.text if isinstance(value, _Number) else str(value))


def _boolean(type_info: TypeInformation) -> Convert:
    parse = parser_of(type_info)
    return lambda value: value if isinstance(value, bool) else parse(value)


_BASIC: dict[BasicType, Callable[[TypeInformation], Convert]] = {
    BasicType.STRING: _text,
    BasicType.CHAR: _text,
    BasicType.BYTE: _integer,
    BasicType.SHORT: _integer,
    BasicType.INT: _integer,
    BasicType.LONG: _integer,
    BasicType.BIG_INT: _integer,
    BasicType.FLOAT: _float,
    BasicType.DOUBLE: _float,
    BasicType.BIG_DEC: _decimal,
    BasicType.BOOLEAN: _boolean,
    BasicType.INSTANT: parser_of,
}


def _to_json(type_info: TypeInformation) -> Convert:
    """Return a function that prepares a value of the given type for JSON encoding."""
    if _is_bytes(type_info):
        return lambda value: base64.b64encode(bytes(value)).decode()
    if isinstance(type_info, RowTypeInfo):
        fields = [
            (name, _nullable(_to_json(field_type)))
            for name, field_type in zip(
                type_info.get_field_names(), type_info.get_field_types(), strict=True
            )
        ]
        return lambda row: {
            name: item(value) for (name, item), value in zip(fields, row, strict=True)
        }
    element = _element(type_info)
    if element is not None:
        convert = _nullable(_to_json(element))
        return lambda values: [convert(value) for value in values]
    if isinstance(type_info, MapTypeInfo):
        value_of = _nullable(_to_json(type_info._value_type_info))
        return lambda values: {_key(key): value_of(item) for key, item in values.items()}
    return _scalar_to_json


def _key(key: Any) -> str:
    if key is None:
        raise TypeMismatchError(
            "a map with a null key cannot be represented in JSON",
            hint="remove the entries with null keys",
        )
    return str(key)


def _scalar_to_json(value: Any) -> Any:
    if isinstance(value, Instant):
        timestamp = datetime.datetime.fromtimestamp(value.seconds, datetime.UTC)
        fraction = f".{value.nanos:09d}".rstrip("0") if value.nanos else ""
        return f"{timestamp:%Y-%m-%dT%H:%M:%S}{fraction}Z"
    if isinstance(value, datetime.datetime | datetime.date | datetime.time):
        return value.isoformat()
    return value


def type_of_json_schema(text: str) -> RowTypeInfo:
    """Return the row type that a JSON schema describes.

    Raises:
        ConfigurationError: If the schema is not valid JSON, does not describe an object, or uses an
            unsupported type.
    """
    try:
        schema = json.loads(text)
    except ValueError as error:
        raise ConfigurationError(f"the JSON schema is not valid JSON: {error}") from error
    type_info = _type_of(schema, "the JSON schema")
    if not isinstance(type_info, RowTypeInfo):
        raise ConfigurationError("the JSON schema does not describe an object")
    return type_info


_FORMATS = {"date-time": Types.SQL_TIMESTAMP, "date": Types.SQL_DATE, "time": Types.SQL_TIME}


def _type_of(schema: Any, location: str) -> TypeInformation:
    kinds = schema.get("type") if isinstance(schema, dict) else None
    if isinstance(kinds, list):  # a list of types, such as ["string", "null"]
        others = [type_name for type_name in kinds if type_name != "null"]
        kinds = others[0] if len(others) == 1 else None
    if kinds == "object" and "properties" in schema:
        names = list(schema["properties"])
        types = [
            _type_of(field_schema, f"{location}.{name}")
            for name, field_schema in schema["properties"].items()
        ]
        return Types.ROW_NAMED(names, types)
    if kinds == "array" and isinstance(schema.get("items"), dict):
        return Types.OBJECT_ARRAY(_type_of(schema["items"], f"{location}[]"))
    if kinds == "string":
        if schema.get("contentEncoding") == "base64":
            return Types.PRIMITIVE_ARRAY(Types.BYTE())
        return _FORMATS.get(schema.get("format"), Types.STRING)()
    simple = {"number": Types.BIG_DEC, "integer": Types.BIG_INT, "boolean": Types.BOOLEAN}
    if kinds in simple:
        return simple[kinds]()
    raise ConfigurationError(f"{location} has a missing or unsupported type: {schema}")
