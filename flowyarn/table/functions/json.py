"""Built-in JSON functions.

SQL clauses such as `NULL ON EMPTY` are passed as keyword strings. See
`flowyarn.table.sql.json_calls`.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final

from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.functions.registry import builtin

_STEP: Final = re.compile(
    r"\.?(?:(?<=\.)(?P<name>\w+|\*)|\[(?P<index>\d+|\*)\]|\[(['\"])(?P<quoted>.*?)\3\])"
)
_EMPTY_VALUES: Final[dict[str, Any]] = {"EMPTY ARRAY": "[]", "EMPTY OBJECT": "{}"}


class _Missing(Exception):
    """A path has no value, which triggers the ON EMPTY behavior."""


class _JsonError(Exception):
    """Invalid JSON or a path mismatch, which triggers the ON ERROR behavior."""


@lru_cache(maxsize=256)
def _parse_path(path: str) -> tuple[bool, tuple[str | int, ...]]:
    """Parse a JSON path into a lax mode flag and its segments (names, indexes and `*`)."""
    mode = re.match(r"\s*(lax|strict)\s+", path)
    text = path[mode.end() if mode else 0 :].strip()
    steps: list[str | int] = []
    position = 1
    while text.startswith("$") and position < len(text):
        step = _STEP.match(text, position)
        if step is None:
            break
        index = step["index"]
        steps.append(
            int(index) if index and index != "*" else index or step["quoted"] or step["name"]
        )
        position = step.end()
    if not text.startswith("$") or position < len(text):
        raise SqlError(
            f"invalid JSON path {path!r}", hint="use a path such as '$.store.books[0].title'"
        )
    return mode is not None and mode[1] == "lax", tuple(steps)


def _find_matches(value: Any, steps: tuple[str | int, ...]) -> Iterator[Any]:
    if not steps:
        yield value
        return
    step, rest = steps[0], steps[1:]
    if step == "*":
        parts = value.values() if isinstance(value, dict) else value
        for part in parts if isinstance(value, dict | list) else ():
            yield from _find_matches(part, rest)
    elif isinstance(value, dict):
        if step in value:
            yield from _find_matches(value[step], rest)
    elif isinstance(value, list) and isinstance(step, int) and step < len(value):
        yield from _find_matches(value[step], rest)


def _value_at(text: str, path: str) -> Any:
    """Return the value at a path, or a list of all matches if the path has a wildcard."""
    may_be_empty, steps = _parse_path(path)
    try:
        matches = list(_find_matches(json.loads(text), steps))
    except ValueError as error:
        raise _JsonError(f"invalid JSON: {error}") from error
    if "*" in steps:
        return matches
    if not matches:
        raise (_Missing if may_be_empty else _JsonError)(f"no value at path {path}")
    return matches[0]


def _fallback(behavior: str, default: Any, reason: Exception) -> Any:
    """Apply an ON EMPTY or ON ERROR behavior by returning its fallback value or raising."""
    if behavior == "ERROR":
        raise SqlError(str(reason), hint="use NULL ON EMPTY NULL ON ERROR to return NULL instead")
    return default if behavior == "DEFAULT" else _EMPTY_VALUES.get(behavior)


@builtin(
    "JSON_VALUE",
    "text, text, word?, text?, word?, text?",
    DataTypes.STRING(),
    strict=False,
    may_be_null=True,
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
        matches = _value_at(text, path)
        if matches is None:
            raise _Missing(f"the value at path {path} is null")
        if isinstance(matches, dict | list):
            raise _JsonError(f"expected a scalar at path {path}, got an object or array")
    except _Missing as reason:
        return _fallback(on_empty, for_empty, reason)  # type: ignore[no-any-return]
    except _JsonError as reason:
        return _fallback(on_error, for_error, reason)  # type: ignore[no-any-return]
    return matches if isinstance(matches, str) else json.dumps(matches)


@builtin("JSON_QUERY", "text, text, word?, word?, word?", DataTypes.STRING(), may_be_null=True)
def json_query(
    text: str, path: str, wrapper: str = "WITHOUT", on_empty: str = "NULL", on_error: str = "NULL"
) -> str | None:
    """Return the object or array at a path as a JSON string."""
    try:
        matches = _value_at(text, path)
        if wrapper == "UNCONDITIONAL" or (
            wrapper == "CONDITIONAL" and not isinstance(matches, dict | list)
        ):
            matches = [matches]
        if matches is None:
            raise _Missing(f"the value at path {path} is null")
        if not isinstance(matches, dict | list):
            raise _JsonError(f"expected an object or array at path {path}")
    except _Missing as reason:
        return _fallback(on_empty, None, reason)  # type: ignore[no-any-return]
    except _JsonError as reason:
        return _fallback(on_error, None, reason)  # type: ignore[no-any-return]
    return _to_json(matches)


@builtin("JSON_EXISTS", "text, text, word?", DataTypes.BOOLEAN(), may_be_null=True)
def json_exists(text: str, path: str, on_error: str = "FALSE") -> bool | None:
    """Return whether a value exists at a path."""
    try:
        return bool(_value_at(text, path) != [])
    except _Missing:
        return False
    except _JsonError as reason:
        if on_error == "ERROR":
            raise SqlError(str(reason)) from reason
        return {"TRUE": True, "FALSE": False}.get(on_error)


@builtin("IS JSON", "text, word", DataTypes.BOOLEAN())
def is_json(text: str, kind: str) -> bool:
    """Return whether a string is JSON of a kind: VALUE (any), OBJECT, ARRAY or SCALAR."""
    try:
        value = json.loads(text)
    except ValueError:
        return False
    is_kind = {"OBJECT": isinstance(value, dict), "ARRAY": isinstance(value, list)}
    return is_kind.get(kind, kind == "VALUE" or not isinstance(value, dict | list))


# ------------------------------------------------------------------------------- JSON construction


def _to_json(value: Any) -> str:
    """Serialize a value as compact JSON."""
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False, default=_plain)


def _plain(value: Any) -> Any:
    """Convert a decimal, binary or temporal SQL value to a JSON-serializable value."""
    if isinstance(value, Decimal):
        return int(value) if value == value.to_integral_value() else float(value)
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return value.isoformat()


def _text_type(types: Sequence[DataType]) -> DataType | None:
    """Return STRING, or None for ROW arguments, whose values have no field names here."""
    return (
        None if any(["ROW" in str(data_type) for data_type in types]) else DataTypes.STRING(False)
    )


@builtin("JSON_STRING", "any", _text_type)
def json_string(value: Any) -> str:
    """Serialize a value as a JSON string."""
    return _to_json(value)


@builtin("$JSON", "text", DataTypes.STRING())
def json_part(text: str) -> Any:
    """Parse JSON so that it is nested in other JSON instead of quoted as a string."""
    return json.loads(text)


@builtin("JSON_OBJECT", "word, any*", _text_type, strict=False)
def json_object(on_null: str, *pairs: Any) -> str:
    """Build a JSON object from alternating keys and values."""
    members = dict(zip(pairs[::2], pairs[1::2], strict=True))
    return _to_json(
        {key: value for key, value in members.items() if value is not None or on_null == "NULL"}
    )


@builtin("JSON_ARRAY", "word, any*", _text_type, strict=False)
def json_array(on_null: str, *values: Any) -> str:
    """Build a JSON array from the values."""
    return _to_json([value for value in values if value is not None or on_null == "NULL"])
