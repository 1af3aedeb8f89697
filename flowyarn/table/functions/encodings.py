"""Built-in functions for character sets, Base64, hashes and URLs."""

from __future__ import annotations

import base64
import codecs
import datetime
import hashlib
import ipaddress
import re
import struct
import zlib
from collections.abc import Callable, Iterable, Sequence
from ctypes import c_float
from decimal import Decimal
from functools import lru_cache, reduce
from typing import Any, Final
from urllib.parse import quote_plus, unquote_plus

from flowyarn.errors import SqlError
from flowyarn.records.data_types import EXACT, DataType, DataTypes
from flowyarn.table.functions.registry import builtin
from flowyarn.table.functions.type_rules import BYTES, STRING_TYPES, TIMESTAMPS

_TEXT: Final = DataTypes.STRING()
_HEXADECIMAL: Final = re.compile("[0-9a-fA-F]*")
_INVALID_PERCENT_ESCAPE: Final = re.compile("%(?![0-9a-fA-F]{2})")
_IPV4: Final = re.compile(r"(?:0*[0-9]{1,3}\.){0,3}0*[0-9]{1,3}")
_SHA2_LENGTHS: Final = (224, 256, 384, 512)

#: The protocols for which `java.net.URL` has a handler. Flink does not parse other URLs.
_URL: Final = re.compile(
    r"(?:url:)?(?P<PROTOCOL>https?|ftp|file|mailto|jrt|jar(?=:.*!/)):"
    r"(?://(?!//)(?P<AUTHORITY>[^/?#]*))?"
    r"(?P<FILE>(?P<PATH>[^?#]*)(?:\?(?P<QUERY>[^#]*))?)(?:#(?P<REF>.*))?",
    re.IGNORECASE | re.ASCII | re.DOTALL,
)
_HOST_AND_PORT: Final = re.compile(r"(\[.*?\]|(?!\[)[^:]*)(?::(\+?\d{1,10}|-1)?)?", re.DOTALL)
_CONTROLS_AND_SPACE: Final = "".join(map(chr, range(33)))


def _bytes(value: str | bytes) -> bytes:
    return value.encode(errors="replace") if isinstance(value, str) else value


@builtin("TO_BASE64", "text or bytes", _TEXT)
def to_base64(value: str | bytes) -> str:
    """Encode a string or bytes as Base64."""
    return base64.b64encode(_bytes(value)).decode()


@builtin("FROM_BASE64", "text or bytes", _TEXT, may_be_null=True)
def from_base64(value: str | bytes) -> str | None:
    """Decode Base64 with optional padding, or return NULL if it is invalid."""
    data = _bytes(value)
    if not data.endswith(b"="):
        data += b"=" * (-len(data) % 4)
    if len(data) % 4 or data.endswith(b"==="):
        return None
    try:
        return base64.b64decode(data, validate=True).decode(errors="replace")
    except ValueError:
        return None


@builtin("UNHEX", "text", DataTypes.BYTES(), may_be_null=True)
def unhex(text: str) -> bytes | None:
    """Decode hexadecimal digits. As in Flink, an unpaired first digit becomes a zero byte."""
    if not _HEXADECIMAL.fullmatch(text):
        return None
    return bytes.fromhex("00" + text[1:] if len(text) % 2 else text)


@lru_cache(maxsize=64)
def codec_name(charset: str) -> str:
    """Return the name of the Python codec for a character set, or raise ValueError."""
    try:
        "a".encode(charset, "replace")  # rejects codecs such as base64
        return codecs.lookup(charset).name
    except (LookupError, ValueError):
        raise ValueError(f"unknown character set {charset!r}") from None


@builtin("ENCODE", "text, text", DataTypes.BYTES(), patterns={1: codec_name})
def encode(text: str, charset: str) -> bytes:
    """Encode a string with a character set, replacing unsupported characters with `?`."""
    try:
        codec = codec_name(charset)
    except ValueError as error:
        raise SqlError(f"invalid argument of ENCODE: {error}") from None
    if codec in ("utf-16", "utf-32"):
        # Java is big-endian, and writes a byte order mark only for UTF-16.
        byte_order_mark = "\ufeff" if text and codec == "utf-16" else ""
        return (byte_order_mark + text).encode(f"{codec}-be", "replace")
    return text.encode(codec, "replace")


@builtin("DECODE", "bytes, text", _TEXT, patterns={1: codec_name})
def decode(data: bytes, charset: str) -> str:
    """Decode bytes with a character set, replacing invalid sequences."""
    try:
        codec = codec_name(charset)
    except ValueError as error:
        raise SqlError(f"invalid argument of DECODE: {error}") from None
    if codec in ("utf-16", "utf-32"):
        marks = ("\ufeff".encode(f"{codec}-be"), "\ufeff".encode(f"{codec}-le"))
        codec = codec if data.startswith(marks) else f"{codec}-be"
    return data.decode(codec, "replace")


# ------------------------------------------------------------------------------------------ hashes


def _digest(name: str) -> None:
    def digest(value: str | bytes) -> str:
        return hashlib.new(name, _bytes(value), usedforsecurity=False).hexdigest()

    builtin(name.upper(), "text or bytes", _TEXT)(digest)


for _name in ("md5", "sha1", "sha224", "sha256", "sha384", "sha512"):
    _digest(_name)


def _sha2_algorithm(bits: int) -> str:
    if bits not in _SHA2_LENGTHS:
        raise ValueError(f"the hash length must be 224, 256, 384 or 512, got {bits}")
    return f"sha{bits}"


@builtin("SHA2", "text or bytes, integer", _TEXT, patterns={1: _sha2_algorithm})
def sha2(value: str | bytes, bits: int) -> str:
    """Return the hexadecimal SHA-2 digest of a string, with a length of `bits` bits."""
    try:
        return hashlib.new(_sha2_algorithm(bits), _bytes(value)).hexdigest()
    except ValueError as error:
        raise SqlError(f"invalid argument of SHA2: {error}") from None


def _fold(numbers: Iterable[int]) -> int:
    """Combine numbers like Java's `hashCode` methods, as a signed 32-bit integer."""
    return (reduce(lambda code, n: (31 * code + n) % 2**32, numbers, 0) + 2**31) % 2**32 - 2**31


def _text_hash(text: str) -> int:
    data = text.encode("utf-16-be", "surrogatepass")
    return _fold([abs(_fold(struct.unpack(f">{len(data) // 2}H", data)))])


def _long_hash(value: int) -> int:
    return _fold([value ^ (value % 2**64 >> 32)])


def _decimal_hash(value: Decimal) -> int:
    whole, _, fraction = f"{value.copy_abs():f}".partition(".")
    magnitude = _fold(struct.unpack(">4I", int(whole + fraction).to_bytes(16)))
    return _fold([-magnitude if value < 0 else magnitude, len(fraction)])


def _timestamp_hash(value: datetime.datetime) -> int:
    elapsed_us = (value - datetime.datetime(1970, 1, 1)) // datetime.timedelta(microseconds=1)
    return _fold([_long_hash(elapsed_us // 1000), elapsed_us % 1000 * 1000])


_HASH_CODES: Final[dict[str, Callable[[Any], int]]] = {
    **dict.fromkeys(STRING_TYPES, _text_hash),
    **dict.fromkeys(("TINYINT", "SMALLINT", "INT"), int),
    "BIGINT": _long_hash,
    "DECIMAL": _decimal_hash,
    "FLOAT": lambda value: int.from_bytes(struct.pack(">f", value), signed=True),
    "DOUBLE": lambda value: _long_hash(int.from_bytes(struct.pack(">d", value))),
    "BOOLEAN": lambda value: 1231 if value else 1237,
    "DATE": lambda value: (value - datetime.date(1970, 1, 1)).days,
    **dict.fromkeys(TIMESTAMPS, _timestamp_hash),
}


def _hash_type(types: Sequence[DataType]) -> DataType | None:
    return DataTypes.INT() if types[0].name in _HASH_CODES else None


@builtin("HASH_CODE", "any", _hash_type, typed=True)
def hash_code(types: Sequence[DataType]) -> Callable[[Any], int]:
    """Return the function that computes Java's `hashCode`, or its absolute value for a string."""
    return _HASH_CODES[types[0].name]


def _in_utc(value: datetime.datetime) -> datetime.datetime:
    return value.replace(tzinfo=None) - (value.utcoffset() or datetime.timedelta(0))


#: For each type, a conversion after which exactly the equal SQL values have equal strings.
_BUCKET_VALUES: Final[dict[str, Callable[[Any], object]]] = {
    **dict.fromkeys((*STRING_TYPES, "DATE"), str),
    **dict.fromkeys(TIMESTAMPS, _in_utc),
    "BOOLEAN": float,
    "FLOAT": lambda value: c_float(value).value + 0.0,  # the value may not have been rounded yet
    "DOUBLE": lambda value: float(value) + 0.0,
    "DECIMAL": lambda value: format(EXACT.normalize(value or 0), "f"),
}
#: The types that `$BUCKET_HASH` supports.
BUCKET_HASH_TYPES: Final = (*BYTES, *_BUCKET_VALUES)


@builtin("$BUCKET_HASH", "any", DataTypes.BIGINT(), typed=True, never_raises=True)
def bucket_hash(types: Sequence[DataType]) -> Callable[[Any], int]:
    """Return a hash function whose result is equal for equal SQL values, such as 0.0 and -0.0.

    The state of split DISTINCT aggregates depends on the result, so it must not change.
    """
    if types[0].name in BYTES:
        return zlib.crc32
    convert = _BUCKET_VALUES[types[0].name]
    return lambda value: zlib.crc32(_bytes(str(convert(value))))


# -------------------------------------------------------------------------------------------- URLs


@builtin("URL_ENCODE", "text", _TEXT)
def url_encode(text: str) -> str:
    """Encode a string as `application/x-www-form-urlencoded`."""
    return quote_plus(_bytes(text), safe="*").replace("~", "%7E")


@builtin("URL_DECODE", "text", _TEXT, may_be_null=True)
def url_decode(text: str) -> str | None:
    """Decode `application/x-www-form-urlencoded`, or return NULL if an escape is invalid."""
    return None if _INVALID_PERCENT_ESCAPE.search(text) else unquote_plus(text)


@builtin("INET_ATON", "text", DataTypes.BIGINT(), may_be_null=True)
def inet_aton(address: str) -> int | None:
    """Return an IPv4 address as a number. The last part of a short address is the last byte."""
    if not _IPV4.fullmatch(address):
        return None
    *leading, last = parts = [int(part[-4:]) for part in address.split(".")]
    return None if max(parts) > 255 else int.from_bytes(bytes(leading).ljust(3, b"\0")) * 256 + last


@builtin("INET_NTOA", "integer", _TEXT, may_be_null=True)
def inet_ntoa(number: int) -> str | None:
    """Return a number as an IPv4 address, or NULL if it is out of range."""
    return ".".join(map(str, number.to_bytes(4))) if 0 <= number < 2**32 else None


@lru_cache(maxsize=128)
def _url_parts(url: str) -> dict[str, str | None]:
    """Split a URL like `java.net.URL`. An invalid URL has no parts."""
    match = _URL.fullmatch(url.strip(_CONTROLS_AND_SPACE))
    if match is None:
        return {}
    user, at_sign, address = (match["AUTHORITY"] or "").rpartition("@")
    if "@" in user:
        at_sign = address = ""
    host_and_port = _HOST_AND_PORT.fullmatch(address)
    if host_and_port is None or int(host_and_port[2] or 0) >= 2**31:
        return {}
    host = host_and_port[1]
    if host.startswith("["):
        try:
            ipaddress.IPv6Address(host[1:-1])
        except ValueError:
            return {}
    return {
        **match.groupdict(),
        "PROTOCOL": match["PROTOCOL"].lower(),
        "USERINFO": user if at_sign else None,
        "HOST": host,
    }


@builtin("PARSE_URL", "text, text, text?", _TEXT, may_be_null=True)
def parse_url(url: str, part: str, key: str | None = None) -> str | None:
    """Return a part of a URL without decoding it. For QUERY, `key` selects one parameter."""
    component = _url_parts(url).get(part)
    if key is None or component is None:
        return component
    _, separator, rest = f"&{component}".partition(f"&{key}=")
    return rest.partition("&")[0] if separator and part == "QUERY" else None
