"""Built-in string functions."""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from functools import lru_cache
from typing import Any
from urllib.parse import parse_qs, urlsplit

from flowyarn.records.data_types import DataTypes
from flowyarn.table.functions.registry import builtin

_TEXT = DataTypes.STRING()
_INT = DataTypes.INT()
_BOOLEAN = DataTypes.BOOLEAN()


@builtin("||", "text, text", _TEXT, source=lambda types, result: "({0} + {1})")
def join_two(left: str, right: str) -> str:
    """Concatenate two strings."""
    return left + right


@builtin("CONCAT", "text*", _TEXT)
def concat(*strings: str) -> str:
    """Concatenate strings. The SQL result is NULL if any argument is NULL."""
    return "".join(strings)


@builtin("CONCAT_WS", "text, text*", _TEXT, strict=False)
def concat_ws(separator: str | None, *strings: str | None) -> str | None:
    """Join strings with a separator, skipping NULL values."""
    if separator is None:
        return None
    return separator.join([text for text in strings if text is not None])


@builtin(
    "CHAR_LENGTH, CHARACTER_LENGTH, LENGTH",
    "text",
    _INT,
    source=lambda types, result: "len({0})",
)
def length(text: str) -> int:
    """Return the number of characters in a string."""
    return len(text)


@builtin("UPPER, UCASE", "text", _TEXT, source=lambda types, result: "{0}.upper()")
def upper(text: str) -> str:
    """Convert a string to uppercase."""
    return text.upper()


@builtin("LOWER, LCASE", "text", _TEXT, source=lambda types, result: "{0}.lower()")
def lower(text: str) -> str:
    """Convert a string to lowercase."""
    return text.lower()


@builtin("INITCAP", "text", _TEXT)
def capitalized(text: str) -> str:
    """Convert the first letter of each word to uppercase and the rest to lowercase."""
    return re.sub(r"[^\W_]+", lambda word: word[0].capitalize(), text)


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


@builtin("SUBSTRING, SUBSTR", "text, integer, integer?", _TEXT, may_be_null=True)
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


@builtin("POSITION", "text, text", _INT)
def position(part: str, text: str) -> int:
    """Return the 1-based position of `part` in `text`, or 0 if it does not occur."""
    return text.find(part) + 1


@builtin("INSTR", "text, text", _INT)
def instr(text: str, part: str) -> int:
    """Return the 1-based position of `part` in `text`, or 0 if it does not occur."""
    return text.find(part) + 1


@builtin("LOCATE", "text, text, integer?", _INT)
def locate(part: str, text: str, start: int = 1) -> int:
    """Return the 1-based position of `part` in `text` at or after `start`, or 0."""
    return text.find(part, start - 1) + 1


@builtin("REPLACE", "text, text, text", _TEXT)
def replace(text: str, old: str, new: str) -> str:
    """Replace every occurrence of `old` with `new`."""
    return text.replace(old, new)


@builtin("OVERLAY", "text, text, integer, integer?", _TEXT)
def overlay(text: str, other: str, start: int, count: int | None = None) -> str:
    """Replace the substring at the 1-based position `start` with `other`."""
    if not 0 < start <= len(text):
        return text
    end = start - 1 + (len(other) if count is None else count)
    return text[: start - 1] + other + text[end:]


@builtin("REPEAT", "text, integer", _TEXT)
def repeat(text: str, count: int) -> str:
    """Repeat a string `count` times."""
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
    missing = size - len(text)
    return text[:size] if missing <= 0 else (filling * missing)[:missing] + text


@builtin("RPAD", "text, integer, text", _TEXT, may_be_null=True)
def right_pad(text: str, size: int, filling: str) -> str | None:
    """Right-pad or truncate a string to `size` characters."""
    if size < 0 or not filling:
        return None
    return (text + filling * max(0, size - len(text)))[:size]


@builtin("ASCII", "text", _INT)
def ascii_code(text: str) -> int:
    """Return the first byte of a string's UTF-8 encoding, or 0 for an empty string."""
    return text.encode()[0] if text else 0


@builtin("CHR", "integer", _TEXT)
def character(number: int) -> str:
    """Return the character with the code `number` modulo 256."""
    return chr(number % 256)


@builtin("SPLIT_INDEX", "text, text, integer", _TEXT, may_be_null=True)
def split_index(text: str, separator: str, index: int) -> str | None:
    """Split a string and return the part at the 0-based `index`."""
    parts = text.split(separator) if separator else [text]
    return parts[index] if 0 <= index < len(parts) else None


@builtin("SPLIT", "text, text", DataTypes.ARRAY(DataTypes.STRING()))
def split(text: str, separator: str) -> list[str]:
    """Split a string at a separator, or into characters if the separator is empty."""
    return text.split(separator) if separator else list(text)


# -------------------------------------------------------------------------- regular expressions


@lru_cache(maxsize=256)
def _pattern(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern)


@builtin("REGEXP", "text, text", _BOOLEAN)
def regexp(text: str, pattern: str) -> bool:
    """Return whether any substring matches a regular expression."""
    return bool(pattern) and _pattern(pattern).search(text) is not None


@builtin("REGEXP_EXTRACT", "text, text, integer?", _TEXT, may_be_null=True)
def regexp_extract(text: str, pattern: str, group: int = 0) -> str | None:
    """Return the first match of a regular expression, or a group of that match."""
    match = _pattern(pattern).search(text)
    return match[group] if match and group <= match.re.groups else None


@builtin("REGEXP_REPLACE", "text, text, text", _TEXT)
def regexp_replace(text: str, pattern: str, replacement: str) -> str:
    """Replace every match of a regular expression with a literal string."""
    return _pattern(pattern).sub(lambda _: replacement, text)


# ---------------------------------------------------------------------------------------- encoding


@builtin("TO_BASE64", "text", _TEXT)
def to_base64(text: str) -> str:
    """Encode a string as Base64."""
    return base64.b64encode(text.encode()).decode()


@builtin("FROM_BASE64", "text", _TEXT, may_be_null=True)
def from_base64(text: str) -> str | None:
    """Decode a Base64 string, or return NULL if it is invalid."""
    try:
        return base64.b64decode(text, validate=True).decode()
    except (binascii.Error, UnicodeDecodeError):
        return None


@builtin("ENCODE", "text, text", DataTypes.BYTES())
def encode(text: str, charset: str) -> bytes:
    """Encode a string with a character set."""
    return text.encode(charset)


@builtin("DECODE", "bytes, text", _TEXT)
def decode(data: bytes, charset: str) -> str:
    """Decode bytes with a character set, replacing invalid sequences."""
    return data.decode(charset, "replace")


def _digest(name: str) -> None:
    def digest(text: str) -> str:
        return hashlib.new(name, text.encode(), usedforsecurity=False).hexdigest()

    builtin(name.upper(), "text", _TEXT)(digest)


for _name in ("md5", "sha1", "sha224", "sha256", "sha384", "sha512"):
    _digest(_name)


@builtin("SHA2", "text, integer", _TEXT)
def sha2(text: str, bits: int) -> str:
    """Return the hexadecimal SHA-2 digest of a string, with a length of `bits` bits."""
    return hashlib.new(f"sha{bits}", text.encode()).hexdigest()


@builtin("PARSE_URL", "text, text, text?", _TEXT, may_be_null=True)
def parse_url(url: str, part: str, key: str | None = None) -> str | None:
    """Return a part of a URL.

    The part is HOST, PATH, QUERY, REF, PROTOCOL, AUTHORITY, USERINFO or FILE. For QUERY, `key`
    selects a single parameter.
    """
    parts: Any = urlsplit(url)
    if key is not None:
        return parse_qs(parts.query).get(key, [None])[0] if part == "QUERY" else None
    components = {
        "HOST": parts.hostname,
        "PATH": parts.path,
        "QUERY": parts.query,
        "REF": parts.fragment,
        "PROTOCOL": parts.scheme,
        "AUTHORITY": parts.netloc,
        "USERINFO": parts.netloc.rpartition("@")[0],
        "FILE": parts.path + (f"?{parts.query}" if parts.query else ""),
    }.get(part)
    return components or None


@builtin("CURRENT_DATABASE", "", DataTypes.STRING(False))
def current_database() -> str:
    """Declare CURRENT_DATABASE, which the binder replaces with a session constant."""
    raise AssertionError("CURRENT_DATABASE must be resolved by the binder")
