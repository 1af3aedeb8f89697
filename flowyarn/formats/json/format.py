"""JSON: records as objects, and files with one a line. PyFlink's module of that name."""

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
    """Reads files with a JSON object in each line. (PyFlink has no such class.)"""

    def __init__(self, schema: JsonRowDeserializationSchema) -> None:
        self.schema = schema

    @staticmethod
    def for_schema(schema: JsonRowDeserializationSchema) -> JsonReaderFormat:
        """For `FileSource.for_record_stream_format`: each line is what the schema makes of it."""
        return JsonReaderFormat(schema)

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        from flowyarn.formats.json.files import JsonLineReader

        return JsonLineReader(split, context, self.schema)

    def is_splittable(self, path: str) -> bool:
        """Yes: no object has a newline in it."""
        return True

    def get_produced_type(self) -> TypeInformation:
        return self.schema.get_produced_type()


class JsonBulkWriters:
    """Where writers of such files are made. (PyFlink has no such class.)"""

    @staticmethod
    def for_schema(schema: JsonRowSerializationSchema) -> BulkWriterFactory:
        """For `FileSink.for_bulk_format`."""
        from flowyarn.formats.json.files import JsonWriterFactory

        return JsonWriterFactory(schema)


class JsonRowDeserializationSchema(DeserializationSchema):
    """Makes Rows of JSON objects."""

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
            self._parse = _parse_with_texts

    def deserialize(self, message: bytes) -> Row | None:
        """The Row of an object; None for corrupt text that is to be ignored.

        Raises:
            InputError: the text is no JSON, or not of the declared type.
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
                f"a JSON text is not a record of {self._type}",
                detail=f"text: {message[:200].decode(errors='replace')}\nreason: {error}",
            ) from error

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """The records as columns, where all of them are plain."""
        own = type(self).deserialize is JsonRowDeserializationSchema.deserialize
        if self._fail_on_missing_field or not own or not is_plain(self._type):
            return None
        return columns_of_json(messages, self._type)

    def get_produced_type(self) -> TypeInformation:
        return self._type

    @staticmethod
    def builder() -> JsonRowDeserializationSchema.Builder:
        """Begin a schema."""
        return JsonRowDeserializationSchema.Builder()

    class Builder:
        """Configures a JsonRowDeserializationSchema."""

        def __init__(self) -> None:
            self._type: TypeInformation | None = None
            self._fail_on_missing_field = False
            self._ignore_parse_errors = False

        def type_info(self, type_info: TypeInformation) -> JsonRowDeserializationSchema.Builder:
            """The type of the records: Types.ROW_NAMED."""
            self._type = type_info
            return self

        def json_schema(self, json_schema: str) -> JsonRowDeserializationSchema.Builder:
            """The type of the records, as a JSON schema."""
            self._type = type_of_json_schema(json_schema)
            return self

        def fail_on_missing_field(self) -> JsonRowDeserializationSchema.Builder:
            """A field that is not there is an error; without this it is None."""
            self._fail_on_missing_field = True
            return self

        def ignore_parse_errors(self) -> JsonRowDeserializationSchema.Builder:
            """Corrupt texts are skipped; without this they fail the job."""
            self._ignore_parse_errors = True
            return self

        def build(self) -> JsonRowDeserializationSchema:
            """The schema.

            Raises:
                ConfigurationError: no type was given, or none of a row; or both ways of treating
                    errors were asked for.
            """
            if not isinstance(self._type, RowTypeInfo):
                raise ConfigurationError(
                    f"a JSON row schema needs a row type, not {self._type}",
                    hint="call type_info(Types.ROW_NAMED(...)) or json_schema(...)",
                )
            if self._fail_on_missing_field and self._ignore_parse_errors:
                raise ConfigurationError(
                    "fail_on_missing_field and ignore_parse_errors contradict each other"
                )
            return JsonRowDeserializationSchema(
                self._type, self._fail_on_missing_field, self._ignore_parse_errors
            )


class JsonRowSerializationSchema(SerializationSchema):
    """Makes JSON objects of Rows."""

    def __init__(self, type_info: RowTypeInfo) -> None:
        self._type = type_info
        self._convert: Convert | None = None

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_convert": None}

    def open(self) -> None:
        self._convert = _to_json(self._type)

    def serialize(self, element: Any) -> bytes:
        """The object of a Row, without spaces."""
        if self._convert is None:
            self.open()
            assert self._convert is not None
        return encode(self._convert(element)).encode()

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        encoded = objects_of(elements, self._type.get_field_names()) if self._is_flat() else None
        return super().serialize_all(elements) if encoded is None else encoded

    def _is_flat(self) -> bool:
        own = type(self).serialize is JsonRowSerializationSchema.serialize
        return own and all(
            _to_json(field_type) is _scalar_to_json for field_type in self._type.get_field_types()
        )

    def get_type(self) -> RowTypeInfo:
        """The declared type."""
        return self._type

    @staticmethod
    def builder() -> JsonRowSerializationSchema.Builder:
        """Begin a schema."""
        return JsonRowSerializationSchema.Builder()

    class Builder:
        """Configures a JsonRowSerializationSchema."""

        def __init__(self) -> None:
            self._type: TypeInformation | None = None

        def with_type_info(self, type_info: TypeInformation) -> JsonRowSerializationSchema.Builder:
            """The type of the records: Types.ROW_NAMED."""
            self._type = type_info
            return self

        def build(self) -> JsonRowSerializationSchema:
            """The schema.

            Raises:
                ConfigurationError: no row type was given.
            """
            if not isinstance(self._type, RowTypeInfo):
                raise ConfigurationError(
                    f"a JSON row schema needs a row type, not {self._type}",
                    hint="call with_type_info(Types.ROW_NAMED(...))",
                )
            return JsonRowSerializationSchema(self._type)


class _Number(float):
    """A number with a fraction that still knows its text, for decimals."""

    __slots__ = ("text",)

    text: str

    def __new__(cls, text: str) -> _Number:
        number = super().__new__(cls, text)
        number.text = text
        return number


_decode = json.JSONDecoder(parse_float=_Number).decode


def _parse_with_texts(message: bytes) -> Any:
    """`json.loads`, but numbers with a fraction know their text; that makes them slow."""
    return _decode(message.decode(json.detect_encoding(message), "surrogatepass"))


def _has_decimals(type_info: TypeInformation) -> bool:
    if isinstance(type_info, RowTypeInfo):
        return any(map(_has_decimals, type_info.get_field_types()))
    if isinstance(type_info, MapTypeInfo):
        return _has_decimals(type_info._value_type_info)
    element = _element(type_info)
    return type_info == Types.BIG_DEC() if element is None else _has_decimals(element)


#: Marks the digits of a decimal that no float can represent, since `json` writes no other numbers.
#: It is half of a surrogate pair, which no encodable text contains.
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
    raise TypeError(f"{value!r} has no form in JSON")


_encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, default=_plain)


def encode(value: Any) -> str:
    """A value as JSON, without spaces; decimal numbers have all their digits."""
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
    """How a JSON value becomes one of that type."""
    if _is_bytes(type_info):
        return lambda value: base64.b64decode(value, validate=True)
    if isinstance(type_info, RowTypeInfo):
        return _row_from_json(type_info, strict)
    element = _element(type_info)
    if element is not None:
        convert = _nullable(_from_json(element, strict))
        return lambda values: [convert(value) for value in _of(list, values)]
    if isinstance(type_info, MapTypeInfo):
        value_of = _nullable(_from_json(type_info._value_type_info, strict))
        return lambda values: {key: value_of(one) for key, one in _of(dict, values).items()}
    if isinstance(type_info, BasicTypeInfo):
        return _BASIC[type_info._basic_type](type_info)
    return parser_of(type_info)


def _of(kind: type, value: Any) -> Any:
    if not isinstance(value, kind):
        raise ValueError(f"{value!r} is no {kind.__name__}")
    return value


def _row_from_json(type_info: RowTypeInfo, strict: bool) -> Convert:
    names = type_info.get_field_names()
    make = row_maker(names)
    fields = [
        (name, _from_json(field_type, strict))
        for name, field_type in zip(names, type_info.get_field_types(), strict=True)
    ]

    def convert(value: Any) -> Row:
        _of(dict, value)
        if strict:
            missing = [name for name in names if name not in value]
            if missing:
                raise ValueError(f"there is no field {', '.join(missing)}")
        values = [None if (item := value.get(name)) is None else one(item) for name, one in fields]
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
            raise ValueError(f"{value!r} is no whole number")
        return int(parse(str(value)))

    return convert


def _float(_: TypeInformation) -> Convert:
    def convert(value: Any) -> float:
        if isinstance(value, bool):
            raise ValueError(f"{value!r} is no number")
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
    """How a value of that type becomes what `json.dumps` takes."""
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
            name: one(value) for (name, one), value in zip(fields, row, strict=True)
        }
    element = _element(type_info)
    if element is not None:
        convert = _nullable(_to_json(element))
        return lambda values: [convert(value) for value in values]
    if isinstance(type_info, MapTypeInfo):
        value_of = _nullable(_to_json(type_info._value_type_info))
        return lambda values: {_key(key): value_of(one) for key, one in values.items()}
    return _scalar_to_json


def _key(key: Any) -> str:
    if key is None:
        raise TypeMismatchError(
            "a map has a value without a key, which JSON cannot say", hint="leave such values out"
        )
    return str(key)


def _scalar_to_json(value: Any) -> Any:
    if isinstance(value, Instant):
        at = datetime.datetime.fromtimestamp(value.seconds, datetime.UTC)
        fraction = f".{value.nanos:09d}".rstrip("0") if value.nanos else ""
        return f"{at:%Y-%m-%dT%H:%M:%S}{fraction}Z"
    if isinstance(value, datetime.datetime | datetime.date | datetime.time):
        return value.isoformat()
    return value


def type_of_json_schema(text: str) -> RowTypeInfo:
    """The row type that a JSON schema describes.

    Raises:
        ConfigurationError: it is no JSON schema of an object, or has something without a type here.
    """
    try:
        schema = json.loads(text)
    except ValueError as error:
        raise ConfigurationError(f"the JSON schema is no JSON: {error}") from error
    type_info = _type_of(schema, "the JSON schema")
    if not isinstance(type_info, RowTypeInfo):
        raise ConfigurationError("the JSON schema does not describe an object")
    return type_info


_FORMATS = {"date-time": Types.SQL_TIMESTAMP, "date": Types.SQL_DATE, "time": Types.SQL_TIME}


def _type_of(schema: Any, where: str) -> TypeInformation:
    kinds = schema.get("type") if isinstance(schema, dict) else None
    if isinstance(kinds, list):  # a list of types, such as ["string", "null"]
        others = [type_name for type_name in kinds if type_name != "null"]
        kinds = others[0] if len(others) == 1 else None
    if kinds == "object" and "properties" in schema:
        names = list(schema["properties"])
        types = [_type_of(one, f"{where}.{name}") for name, one in schema["properties"].items()]
        return Types.ROW_NAMED(names, types)
    if kinds == "array" and isinstance(schema.get("items"), dict):
        return Types.OBJECT_ARRAY(_type_of(schema["items"], f"{where}[]"))
    if kinds == "string":
        if schema.get("contentEncoding") == "base64":
            return Types.PRIMITIVE_ARRAY(Types.BYTE())
        return _FORMATS.get(schema.get("format"), Types.STRING)()
    simple = {"number": Types.BIG_DEC, "integer": Types.BIG_INT, "boolean": Types.BOOLEAN}
    if kinds in simple:
        return simple[kinds]()
    raise ConfigurationError(f"{where} has no type that is supported: {schema}")
