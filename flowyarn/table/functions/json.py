"""Built-in JSON functions, which read and write JSON like Jackson in Flink.

SQL clauses such as `NULL ON EMPTY` are passed as keyword strings. See
`flowyarn.table.sql.json_calls`.
"""

from __future__ import annotations

import base64
import datetime
import json
import math
import re
from collections.abc import Callable, Iterable, Sequence
from decimal import Context, Decimal
from functools import partial
from json.encoder import encode_basestring
from typing import Any, Final, NoReturn

from flowyarn.common.java_format import java_float
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType, DataTypes, RowType
from flowyarn.system.text import short
from flowyarn.table.functions.json_paths import NoMatch, ScalarFiltered, json_path
from flowyarn.table.functions.registry import builtin
from flowyarn.table.functions.type_rules import (
    BYTES,
    FLOATS,
    INTEGERS,
    PRECISION_MAX,
    STRING_TYPES,
)

_TEXT: Final = DataTypes.STRING()
_PATH: Final = {1: json_path}
_EMPTY_VALUES: Final = {"EMPTY ARRAY": "[]", "EMPTY OBJECT": "{}"}
_WHITESPACE: Final = " \t\n\r"
_ESCAPE: Final = re.compile(r"\\u00(..)|\\\\")
#: Floats that Java writes with an exponent or in quotes, and escapes that it writes in uppercase.
_UNLIKE_JACKSON: Final = re.compile(r"e[-+][0-9]|\.(?:000|(?<=[0-9]{8}\.))|Infinity|\\u00")
_EXACT: Final = Context(prec=PRECISION_MAX)

#: Serializes a value that is not NULL.
_Writer = Callable[[Any], str]


class _Empty(Exception):
    """An empty result, which triggers the ON EMPTY behavior."""


class _JsonError(Exception):
    """Invalid JSON or a path mismatch, which triggers the ON ERROR behavior."""


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON number")


_DECODER: Final = json.JSONDecoder(parse_constant=_reject_constant)
_EXACT_DECODER: Final = json.JSONDecoder(parse_constant=_reject_constant, parse_float=Decimal)
_encode: Final = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


def _parse(text: str, decoder: json.JSONDecoder = _DECODER) -> Any:
    """Return the first JSON value in a string. Like Flink, ignore the text after that value."""
    text = text.lstrip(_WHITESPACE)
    try:
        value, end = decoder.raw_decode(text)
    except (ValueError, ArithmeticError, RecursionError) as error:
        raise _JsonError(f"invalid JSON: {error}") from None
    if end < len(text) and text[end - 1] not in '}]"' and text[end] not in _WHITESPACE:
        raise _JsonError(f"invalid JSON: unexpected character at position {end + 1}")
    return value


def _select(text: str, path: str) -> tuple[Any, type[Exception]]:
    """Return the non-null value at a path, and the exception for a value of the wrong kind."""
    try:
        compiled = json_path(path)
    except ValueError as error:
        raise _JsonError(str(error)) from None
    mismatch = _Empty if compiled.is_lax else _JsonError
    try:
        document = _parse(text)
    except _JsonError as error:
        raise mismatch(str(error)) from None
    if document is None:
        raise _JsonError("the JSON document is null")
    try:
        value = compiled.read(document, document)
    except ScalarFiltered:
        raise _JsonError(f"the filter in path {path} requires an object or array") from None
    except NoMatch:
        value = None
    if value is None:
        raise mismatch(f"no value at path {path}")
    return value, mismatch


def _fallback(behavior: str, default: str | None, reason: Exception) -> str | None:
    """Apply an ON EMPTY or ON ERROR behavior by returning its fallback value or raising."""
    if behavior == "ERROR":
        raise SqlError(str(reason), hint="use NULL ON EMPTY NULL ON ERROR to return NULL instead")
    return default if behavior == "DEFAULT" else _EMPTY_VALUES.get(behavior)


def _well_formed(text: str) -> str:
    """Replace unpaired surrogates, which a JSON escape can produce but UTF-8 cannot encode."""
    return text if text.isascii() else text.encode(errors="replace").decode()


def _unquoted(value: Any) -> str:
    """Return a parsed value as a SQL string."""
    if isinstance(value, str):
        return _well_formed(value)
    return java_float(value, False) if isinstance(value, float) else _serialized(value)


@builtin(
    "JSON_VALUE", "text, text, word?, text?, word?, text?", _TEXT, strict=False, patterns=_PATH
)
def json_value(
    text: str | None,
    path: str | None,
    on_empty: str = "NULL",
    for_empty: str | None = None,
    on_error: str = "NULL",
    for_error: str | None = None,
) -> str | None:
    """Return the scalar at a path as a string."""
    if text is None or path is None:
        return None
    try:
        value, mismatch = _select(text, path)
        if isinstance(value, dict | list):
            raise mismatch(f"expected a scalar at path {path}, got an object or array")
    except _Empty as reason:
        return _fallback(on_empty, for_empty, reason)
    except _JsonError as reason:
        return _fallback(on_error, for_error, reason)
    return _unquoted(value)


def _query_type(types: Sequence[DataType]) -> DataType:
    return DataTypes.ARRAY(_TEXT) if len(types) == 6 else _TEXT


@builtin(
    "JSON_QUERY",
    "text, text, word?, word?, word?, word?",
    _query_type,
    may_be_null=True,
    patterns=_PATH,
)
def json_query(
    text: str,
    path: str,
    wrapper: str = "WITHOUT",
    on_empty: str = "NULL",
    on_error: str = "NULL",
    returning: str | None = None,
) -> str | list[str | None] | None:
    """Return the object or array at a path as a JSON string, or as an ARRAY if `returning`."""
    try:
        value, mismatch = _select(text, path)
        if wrapper == "UNCONDITIONAL" or (wrapper == "CONDITIONAL" and type(value) is not list):
            value = [value]
        if not isinstance(value, dict | list):
            raise mismatch(f"expected an object or array at path {path}")
        if returning is None:
            return _compact(value)
        if not isinstance(value, list):
            raise _JsonError(f"expected an array at path {path}")
        return [None if element is None else _unquoted(element) for element in value]
    except _Empty as reason:
        fallback = _fallback(on_empty, None, reason)
    except (_JsonError, RecursionError) as reason:
        fallback = _fallback(on_error, None, reason)
    return [] if returning and fallback else fallback


@builtin("JSON_EXISTS", "text, text, word?", DataTypes.BOOLEAN(), may_be_null=True, patterns=_PATH)
def json_exists(text: str, path: str, on_error: str = "FALSE") -> bool | None:
    """Return whether a value other than null exists at a path."""
    try:
        _select(text, path)
    except _Empty:
        return False
    except _JsonError as reason:
        if on_error == "ERROR":
            raise SqlError(str(reason)) from None
        return {"TRUE": True, "FALSE": False}.get(on_error)
    return True


@builtin("IS JSON", "text, word", DataTypes.BOOLEAN(False), strict=False)
def is_json(text: str | None, kind: str) -> bool:
    """Return whether a string is JSON of a kind: VALUE (any), OBJECT, ARRAY or SCALAR."""
    try:
        value = _parse(text or "")
    except _JsonError:
        return False
    actual = "OBJECT" if type(value) is dict else "ARRAY" if type(value) is list else "SCALAR"
    return kind in ("VALUE", actual)


@builtin("JSON_QUOTE", "text", _TEXT)
def json_quote(text: str) -> str:
    """Return a string as a JSON string literal that contains only ASCII characters."""
    return json.dumps(text).replace("/", "\\/")


@builtin("JSON_UNQUOTE", "text", _TEXT)
def json_unquote(text: str) -> str:
    """Return the value of a JSON string literal, and any other string unchanged."""
    if not (text.startswith('"') and text.endswith('"')):
        return text
    try:
        return _well_formed(json.loads(text))
    except ValueError:
        return text


# ------------------------------------------------------------------------------- JSON construction


class _Raw(str):
    """JSON text that is embedded in other JSON without quoting."""


def _string(text: str) -> str:
    if type(text) is _Raw:
        return str(text)
    quoted = encode_basestring(text)
    if "\\u00" in quoted:
        quoted = _ESCAPE.sub(lambda m: f"\\u00{m[1].upper()}" if m[1] else m[0], quoted)
    return quoted


def _float(value: float, is_single: bool = False) -> str:
    text = java_float(value, is_single)
    return text if math.isfinite(value) else f'"{text}"'


def _decimal(value: Decimal) -> str:
    return str(value.normalize(_EXACT)) if value else "0"


def _time(value: datetime.datetime | datetime.time, zone: str = "") -> str:
    text = value.replace(tzinfo=None).isoformat()
    return f'"{text.rstrip("0") if value.microsecond else text}{zone}"'


def _array(elements: Iterable[str]) -> str:
    return f"[{','.join(elements)}]"


def object_text(members: Iterable[tuple[Any, str]]) -> str:
    """Return the JSON object for pairs of a key and a serialized value, sorted by key."""
    return _object(sorted([(_key(key), value) for key, value in members]))


def _object(members: Iterable[tuple[str, str]]) -> str:
    return "{" + ",".join([f"{_string(key)}:{value}" for key, value in members]) + "}"


def _serialized(value: Any, join: Callable[[Any], str] = _object) -> str:
    """Serialize a parsed value. `join` builds an object from its members."""
    if isinstance(value, str):
        return _string(_well_formed(value))
    if isinstance(value, dict):
        return join([(_well_formed(key), _serialized(v, join)) for key, v in value.items()])
    if isinstance(value, list):
        return _array([_serialized(element, join) for element in value])
    if isinstance(value, float):
        return _float(value)
    if isinstance(value, bool):
        return "true" if value else "false"
    return "null" if value is None else str(value)


def _compact(value: Any) -> str:
    """Serialize a parsed value with the faster standard encoder, unless its output may differ."""
    text = _encode(value)
    return _serialized(value) if _UNLIKE_JACKSON.search(text) else _well_formed(text)


_WRITERS: Final[dict[str, _Writer]] = {
    **dict.fromkeys(STRING_TYPES, _string),
    **dict.fromkeys(INTEGERS, str),
    **dict.fromkeys(("BOOLEAN", "NULL"), _serialized),
    **dict.fromkeys(BYTES, lambda value: f'"{base64.b64encode(value).decode()}"'),
    **{name: partial(_float, is_single=name == "FLOAT") for name in FLOATS},
    "DECIMAL": _decimal,
    "DATE": lambda value: f'"{value.isoformat()}"',
    "TIME": _time,
    "TIMESTAMP": _time,
    "TIMESTAMP_LTZ": partial(_time, zone="Z"),
}


def _key(key: Any) -> str:
    if key is None:
        raise SqlError("the key of a JSON object must not be NULL")
    return str(key)


def _writer(data_type: DataType) -> _Writer:
    """Return the serializer for a type, or raise KeyError if the type has no JSON form."""
    if isinstance(data_type, RowType):
        names, fields = data_type.names, list(map(_nullable_writer, data_type.field_types()))
        return lambda row: object_text(
            [(name, write(value)) for name, write, value in zip(names, fields, row, strict=True)]
        )
    if data_type.name == "ARRAY":
        write = _nullable_writer(data_type.parameters[0])
        return lambda array: _array(map(write, array))
    if data_type.name in ("MAP", "MULTISET"):
        if data_type.parameters[0].name not in (*STRING_TYPES, *INTEGERS):
            raise KeyError(data_type.parameters[0].name)
        write = _nullable_writer(data_type.parameters[1]) if data_type.name == "MAP" else str
        return lambda entries: object_text([(k, write(v)) for k, v in entries.items()])
    return _WRITERS[data_type.name]


def _nullable_writer(data_type: DataType) -> _Writer:
    write = _writer(data_type)
    return lambda value: "null" if value is None else write(value)


def _text_type(types: Sequence[DataType]) -> DataType | None:
    """Return STRING, or None if a value has no JSON form."""
    try:
        for data_type in types:
            if data_type.name != "SYMBOL":
                _writer(data_type)
    except KeyError:
        return None
    return DataTypes.STRING(False)


def _object_type(types: Sequence[DataType]) -> DataType | None:
    has_pairs = len(types) % 2 == 1 and all(key.name in STRING_TYPES for key in types[1::2])
    return _text_type(types) if has_pairs else None


@builtin("JSON_STRING", "any", _text_type, typed=True)
def json_string(types: Sequence[DataType]) -> _Writer:
    """Return a function that serializes a value as a JSON string."""
    return _writer(types[0])


def _normalized(text: str) -> str | None:
    try:
        return _serialized(_parse(text, _EXACT_DECODER), object_text) if text.strip() else None
    except (_JsonError, RecursionError):
        raise ValueError(f"{short(text)} is not valid JSON") from None


@builtin("JSON", "text", _TEXT, may_be_null=True, patterns={0: _normalized})
def json_text(text: str) -> str | None:
    """Validate JSON, sort its keys and remove its whitespace. A blank string yields NULL."""
    try:
        return _normalized(text)
    except ValueError as error:
        raise SqlError(f"invalid argument of JSON: {error}") from None


@builtin("$RAW_JSON", "text", _TEXT)
def json_part(text: str) -> str:
    """Mark JSON so that it is nested in other JSON instead of quoted as a string."""
    return _Raw(text)


@builtin("JSON_OBJECT", "word, any*", _object_type, strict=False, typed=True)
def json_object(types: Sequence[DataType]) -> Callable[..., str]:
    """Return a function that builds a JSON object from alternating keys and values."""
    writers = list(map(_writer, types[2::2]))

    def build(on_null: str, *pairs: Any) -> str:
        members = {
            key: "null" if value is None else write(value)
            for key, value, write in zip(pairs[::2], pairs[1::2], writers, strict=True)
            if value is not None or on_null == "NULL"
        }
        return object_text(members.items())

    return build


@builtin("JSON_ARRAY", "word, any*", _text_type, strict=False, typed=True)
def json_array(types: Sequence[DataType]) -> Callable[..., str]:
    """Return a function that builds a JSON array from its arguments."""
    writers = list(map(_writer, types[1:]))

    def build(on_null: str, *values: Any) -> str:
        return _array(
            [
                "null" if value is None else write(value)
                for value, write in zip(values, writers, strict=True)
                if value is not None or on_null == "NULL"
            ]
        )

    return build
