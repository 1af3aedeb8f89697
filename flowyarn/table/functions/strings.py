"""Built-in string functions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from flowyarn.errors import SqlError
from flowyarn.records.data_types import LENGTH_MAX, DataType, DataTypes
from flowyarn.table.functions.registry import builtin
from flowyarn.table.functions.type_rules import BYTES, STRING_TYPES, with_nullability

_TEXT = DataTypes.STRING()
_INT = DataTypes.INT()
_WORD = re.compile("[a-zA-Z0-9]+")
#: The characters of Java's `Character.isWhitespace`, which excludes no-break spaces.
_WHITESPACE = re.compile(r"[^\S\x85\xa0\u2007\u202f]")


@builtin("||", "text, text", _TEXT, source=lambda types, result: "({0} + {1})", never_raises=True)
def join_two(left: str, right: str) -> str:
    """Concatenate two strings."""
    return left + right


@builtin("CONCAT", "text*", _TEXT, never_raises=True)
def concat(*strings: str) -> str:
    """Concatenate strings. The SQL result is NULL if any argument is NULL."""
    return "".join(strings)


@builtin("CONCAT_WS", "text, text*", _TEXT, strict=False)
def concat_ws(separator: str | None, *strings: str | None) -> str | None:
    """Join strings with a separator, skipping NULL values."""
    if separator is None:
        return None
    return separator.join([text for text in strings if text is not None])


# The aliases LENGTH, UCASE and LCASE lack `never_raises`, so that existing jobs keep their plans.
@builtin("LENGTH", "text", _INT, source=lambda *_: "len({0})")
@builtin(
    "CHAR_LENGTH, CHARACTER_LENGTH", "text", _INT, source=lambda *_: "len({0})", never_raises=True
)
def length(text: str) -> int:
    """Return the number of characters in a string."""
    return len(text)


@builtin("UCASE", "text", _TEXT, source=lambda *_: "{0}.upper()")
@builtin("UPPER", "text", _TEXT, source=lambda *_: "{0}.upper()", never_raises=True)
def upper(text: str) -> str:
    """Convert a string to uppercase."""
    return text.upper()


@builtin("LCASE", "text", _TEXT, source=lambda *_: "{0}.lower()")
@builtin("LOWER", "text", _TEXT, source=lambda *_: "{0}.lower()", never_raises=True)
def lower(text: str) -> str:
    """Convert a string to lowercase."""
    return text.lower()


@builtin("INITCAP", "text", _TEXT)
def capitalized(text: str) -> str:
    """Convert the first letter of each ASCII word to uppercase and the rest to lowercase."""
    return _WORD.sub(lambda word: word[0].capitalize(), text)


@builtin("TRIM", "word, text, text?", _TEXT)
def trim(side: str, text: str, characters: str = " ") -> str:
    """Remove `characters` from the start, the end or both ends of a string."""
    if side == "LEADING":
        return text.lstrip(characters)
    return text.rstrip(characters) if side == "TRAILING" else text.strip(characters)


@builtin("LTRIM", "text, text?", _TEXT)
def left_trim(text: str, characters: str = " ") -> str:
    """Remove `characters` from the start of a string."""
    return text.lstrip(characters)


@builtin("RTRIM", "text, text?", _TEXT)
def right_trim(text: str, characters: str = " ") -> str:
    """Remove `characters` from the end of a string."""
    return text.rstrip(characters)


@builtin("BTRIM", "text, text?", _TEXT)
def both_trim(text: str, characters: str = " ") -> str:
    """Remove `characters` from both ends of a string."""
    return text.strip(characters)


@builtin("SUBSTRING, SUBSTR", "text, integer, integer?", _TEXT, may_be_null=True, never_raises=True)
def substring(text: str, start: int, count: int | None = None) -> str | None:
    """Return the substring that begins at `start` (1 is the first character, -1 the last)."""
    if count is not None and count < 0:
        return None
    if start < 0 and -start > len(text):
        return ""
    begin = start - 1 if start > 0 else len(text) + start if start < 0 else 0
    return text[begin:] if count is None else text[begin : begin + count]


@builtin("LEFT", "text, integer", _TEXT)
def left(text: str, count: int) -> str:
    """Return the first `count` characters."""
    return text[: max(0, count)]


@builtin("RIGHT", "text, integer", _TEXT)
def right(text: str, count: int) -> str:
    """Return the last `count` characters."""
    return text[-count:] if count > 0 else ""


@builtin("POSITION, LOCATE", "text, text, integer?", _INT)
def position(part: str, text: str, start: int = 1) -> int:
    """Return the 1-based position of `part` in `text` at or after `start`, or 0."""
    return text.find(part, start - 1 if start > 0 and part else 0) + 1


@builtin("INSTR", "text, text, integer?, integer?", _INT)
def instr(text: str, part: str, start: int = 1, occurrence: int = 1) -> int:
    """Return the position of an occurrence of `part`, searching backward if `start` is negative."""
    if occurrence < 1:
        raise SqlError(f"the occurrence of INSTR must be positive, got {occurrence}")
    if start < 0:
        from_end = instr(text[::-1], part[::-1], -start, occurrence)
        return from_end and len(text) + 2 - from_end - len(part)
    if start == 0 or not part:
        return min(start, 1)
    index = text.find(part, start - 1)
    while occurrence > 1 and index >= 0:
        index = text.find(part, index + 1)
        occurrence -= 1
    return index + 1


def _affix_type(types: Sequence[DataType]) -> DataType | None:
    is_bytes = {data_type.name in BYTES for data_type in types if data_type.parameters}
    return DataTypes.BOOLEAN() if len(is_bytes) < 2 else None


@builtin("STARTSWITH", "text or bytes, text or bytes", _affix_type, never_raises=True)
def starts_with(value: Any, prefix: Any) -> bool:
    """Return whether a string or bytes start with `prefix`."""
    return bool(value.startswith(prefix))


@builtin("ENDSWITH", "text or bytes, text or bytes", _affix_type, never_raises=True)
def ends_with(value: Any, suffix: Any) -> bool:
    """Return whether a string or bytes end with `suffix`."""
    return bool(value.endswith(suffix))


def _choice_type(types: Sequence[DataType]) -> DataType | None:
    return with_nullability(types[1], True) if types[1].name in (*STRING_TYPES, *BYTES) else None


@builtin("ELT", "integer, any, any*", _choice_type, strict=False, coercion="common")
def choice(index: int | None, *values: Any) -> Any:
    """Return the value at a 1-based index, or NULL if the index is out of range."""
    return values[index - 1] if index is not None and 0 < index <= len(values) else None


@lru_cache(maxsize=256)
def _translation(old: str, new: str) -> dict[int, str]:
    # Reversed, so that the first occurrence of a repeated character takes precedence.
    return {ord(old[index]): new[index : index + 1] for index in reversed(range(len(old)))}


@builtin("TRANSLATE", "text, text, text", _TEXT, strict=False)
def translate(text: str | None, old: str | None, new: str | None) -> str | None:
    """Replace each character of `old` with its counterpart in `new`, or remove it."""
    return text.translate(_translation(old, new or "")) if text and old else text


@builtin("REPLACE", "text, text, text", _TEXT)
def replace(text: str, old: str, new: str) -> str:
    """Replace every occurrence of `old` with `new`."""
    return text.replace(old, new)


@builtin("OVERLAY", "text, text, integer, integer?", _TEXT)
def overlay(text: str, other: str, start: int, count: int | None = None) -> str:
    """Replace the substring at the 1-based position `start` with `other`."""
    if not 0 < start <= len(text):
        return text
    count = len(other) if count is None else count
    return text[: start - 1] + other + (text[start - 1 + count :] if count > 0 else "")


def _check_length(size: int) -> None:
    if size > LENGTH_MAX:
        raise SqlError(f"a string of {size} characters exceeds the maximum length, {LENGTH_MAX}")


@builtin("REPEAT", "text, integer", _TEXT)
def repeat(text: str, count: int) -> str:
    """Repeat a string `count` times."""
    _check_length(len(text) * count)
    return text * count


@builtin("REVERSE", "text", _TEXT)
def reverse(text: str) -> str:
    """Reverse a string."""
    return text[::-1]


@builtin("LPAD", "text, integer, text", _TEXT, may_be_null=True)
def left_pad(text: str, size: int, filling: str) -> str | None:
    """Left-pad or truncate a string to `size` characters."""
    if size < 0 or not filling:
        return None
    _check_length(size)
    missing = size - len(text)
    return text[:size] if missing <= 0 else (filling * missing)[:missing] + text


@builtin("RPAD", "text, integer, text", _TEXT, may_be_null=True)
def right_pad(text: str, size: int, filling: str) -> str | None:
    """Right-pad or truncate a string to `size` characters."""
    if size < 0 or not filling:
        return None
    _check_length(size)
    return (text + filling * max(0, size - len(text)))[:size]


@builtin("ASCII", "text", _INT)
def ascii_code(text: str) -> int:
    """Return the first byte of a string's UTF-8 encoding as a signed number, or 0."""
    return int.from_bytes(text[:1].encode(errors="replace")[:1], signed=True)


@builtin("CHR", "integer", _TEXT)
def character(number: int) -> str:
    """Return the character with the code `number` modulo 256, or "" for a negative number."""
    return chr(number % 256) if number >= 0 else ""


@builtin("SPLIT_INDEX", "text, text or integer, integer", _TEXT, may_be_null=True)
def split_index(text: str, separator: str | int, index: int) -> str | None:
    """Split a string at a separator or character code, and return the part at a 0-based index."""
    if isinstance(separator, int):
        if not 0 < separator < 256:
            return None
        separator = chr(separator)
    parts = text.split(separator) if separator else _WHITESPACE.split(text)
    return parts[index] if text and 0 <= index < len(parts) else None


@builtin("SPLIT", "text, text", DataTypes.ARRAY(DataTypes.STRING()))
def split(text: str, separator: str) -> list[str]:
    """Split a string at a separator, or into characters if the separator is empty."""
    return text.split(separator) if separator and text else list(text)


@builtin("CURRENT_DATABASE", "", DataTypes.STRING(False))
def current_database() -> str:
    """Declare CURRENT_DATABASE, which the binder replaces with a session constant."""
    raise AssertionError("CURRENT_DATABASE must be resolved by the binder")
