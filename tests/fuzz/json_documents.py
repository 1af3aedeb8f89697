"""Random types, and JSON documents that have these types or nearly do."""

from __future__ import annotations

import base64
import datetime
import json
import random
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from flowyarn.common.typeinfo import (
    DecimalTypeInfo,
    LocalTimeTypeInfo,
    MapTypeInfo,
    RowTypeInfo,
    TimeIntervalTypeInfo,
    TypeInformation,
    Types,
    element_type,
    is_instant,
)
from flowyarn.records.conversion import is_bytes
from flowyarn.records.data_types import DataType, DataTypes, RowField

_NAMES: Final = ("a", "b", "id", "Id", "a_long_field_name", "ä😀", 'q"\\', "$kind", "op", "data")
_ATOMS: Final = (
    *(DataTypes.STRING(), DataTypes.STRING(), DataTypes.CHAR(3), DataTypes.BYTES()),
    *(DataTypes.TINYINT(), DataTypes.SMALLINT(), DataTypes.INT(), DataTypes.BIGINT()),
    *(DataTypes.BOOLEAN(), DataTypes.FLOAT(), DataTypes.DOUBLE(), DataTypes.DATE()),
    *(DataTypes.TIME(), DataTypes.TIMESTAMP(3), DataTypes.TIMESTAMP_LTZ(6)),
)
_LOCAL_DATE, _LOCAL_TIME, _LOCAL_TIMESTAMP = map(LocalTimeTypeInfo, LocalTimeTypeInfo.TimeType)
#: The types that only the DataStream API has.
STREAM_TYPES: Final = (
    *(Types.BIG_INT(), Types.BIG_DEC(), Types.INSTANT(), TimeIntervalTypeInfo()),
    *(_LOCAL_DATE, _LOCAL_TIME, _LOCAL_TIMESTAMP, Types.OBJECT_ARRAY(Types.INSTANT())),
)
_BITS: Final[dict[TypeInformation, int]] = {
    Types.BYTE(): 8,
    Types.SHORT(): 16,
    Types.INT(): 32,
    Types.LONG(): 64,
    Types.BIG_INT(): 200,
    TimeIntervalTypeInfo(): 56,
}
_CHARACTERS: Final = (
    "abcXYZ 019",
    'a"\\/\b\f\n\r\t\x00\x1f\x7fu',
    "aä\x80\u07ff\u0800€\ud7ff\ue000\uffff\U00010000😀\U0010ffff",
)
_ODD_NUMBERS: Final = """
    0 -0 0.0 -0.0 -0e0 0e9999 1.0 100.0 12.50 1e2 1E+2 1e-7 0.001 0.0009 1e7 9999999.0 1e22 1e23
    1e39 3.4028235e38 3.4028236e38 1e308 1e309 1e-400 -1e-400 4.9e-324 1e9999 1e99999999999999999999
    127 128 -128 -129 32768 2147483647 2147483648 -2147483649 2147483647.5 -2147483648.5 1.9 -1.9
    9007199254740993 9007199254740993.0 9223372036854775807 9223372036854775808 0.5 9.5 99.95 0.05
    -9223372036854775808 -9223372036854775809 18446744073709551617 9.223372036854775807e18
    86399999913600000 253402300799 253402300800 253402300799999 253402300800000 -62135596800
    -62135596801 -62135596800000 -62135596800001 01 1. .5 +1 - 1e 1e+ 1f 0x1p3 1_0 NaN Infinity
    -Infinity +Infinity nan ١٢
"""
_ODD_VALUES: Final = r"""
    true false null "" "x" "true" "TRUE" "\ttrue" "true\u0020" "tru" "yes" [] {} [null] [[]] [1,"a"]
    {"a":1,"a":2} {"a":{"b":1.50}} {"1":1,"01":2} {"0":1,"-0":2} {"NaN":1,"NaN":2} {"":null}
    "\ud800" "\udc00" "\ud800\u0041" "\ud83d\uDE00" "\u00e" "\x" "QQ" "QQ==QQ==" "QR==" "Q==="
    "====" "QQ=Q" "\u0020QQ==" "-_-_"
"""
_ODD_DATES: Final = """
    2024-02-29 2023-02-29 1900-02-29 2000-02-29 2023-04-31 2023-13-01 2023-00-10 2023-01-00
    0000-12-31 0001-01-01 9999-12-31 1969-12-31 2024-2-3 20240203
"""
_ODD_TIMES: Final = """
    00:00:00 23:59:59 24:00:00 12:00:60 12:60:00 12:30 12 12:30:00. 12:30:00.5 12:30:00,5 12:30.5
    12:30:00.123456 23:59:59.999999999 23:59:59.1234567891
"""
_ODD_ZONES: Final = ("", "", "Z", "Z", "z", "+01:00", "-23:59", "+24:00", "+00:60", "+0100", " ")

#: Pieces of syntax and of invalid UTF-8 for mutations.
FRAGMENTS: Final = (
    *(bytes([byte]) for byte in b'{}[]",:\\ \n\x0b\x000159-+.eEZT=\x80\xff'),
    *(b"null", b"\\u", b"\\ud83d", b"\\udc00", b"\xc0\x80", b"\xe0\x9f\xbf", b"\xed\xa0\x80"),
    *(b"\xf0\x8f\xbf\xbf", b"\xf4\x90\x80\x80", b"\xf0\x9f", b"\xef\xbb\xbf", b"9" * 90),
    b"[" * 2000,
)


def random_fields(rng: random.Random, depth: int = 3) -> list[RowField]:
    """Return the columns of a table."""
    names = rng.sample(_NAMES, rng.choice([1, 1, 2, 3, 6]))
    return [RowField(name, _random_type(rng, depth)) for name in names]


def _random_type(rng: random.Random, depth: int) -> DataType:
    match rng.randrange(12) if depth else None:
        case 0:
            return DataTypes.ROW(random_fields(rng, depth - 1))
        case 1:
            return DataTypes.ARRAY(_random_type(rng, depth - 1))
        case 2:
            key = rng.choice([DataTypes.STRING(), _random_type(rng, 0)])
            return DataTypes.MAP(key, _random_type(rng, depth - 1))
        case 3 if rng.random() < 0.3:
            return DataTypes.MULTISET(_random_type(rng, 0))
    if rng.random() < 0.15:
        precision = rng.choice([1, 3, 10, 18, 19, 38])
        return DataTypes.DECIMAL(precision, rng.randint(0, precision))
    return rng.choice(_ATOMS)


@dataclass
class Documents:
    """A generator of JSON text.

    Attributes:
        standard: The timestamp standard.
        oddity: The probability that a value is unusual or invalid. With 0, the documents are like
            those of common producers, and the compiled parser must accept them.
        omits_fields: Whether a field can be missing.
    """

    rng: random.Random
    standard: str | None
    oddity: float
    omits_fields: bool = True

    def is_odd(self) -> bool:
        """Decide whether the next value is unusual."""
        return self.rng.random() < self.oddity

    def value(self, type_info: TypeInformation) -> str:
        """Return a value of a type, or null."""
        rng = self.rng
        if rng.random() < 0.1:
            return "null"
        if self.is_odd() and rng.random() < 0.3:
            return rng.choice([rng.choice(_ODD_VALUES.split()), self.anything()])
        if isinstance(type_info, RowTypeInfo):
            return self.row(type_info)
        if isinstance(type_info, MapTypeInfo):
            return self._map(type_info)
        if (element := element_type(type_info)) is not None and not is_bytes(type_info):
            return self.array([self.value(element) for _ in range(rng.choice([0, 1, 2, 12]))])
        if type_info == Types.STRING() and rng.random() < 0.3:
            return self.anything()
        text, needs_quotes = self._atom(type_info)
        return self.quoted(text) if needs_quotes or rng.random() < 0.2 else text

    def row(self, type_info: RowTypeInfo) -> str:
        """Return an object with the fields of a row."""
        fields = zip(type_info.get_field_names(), type_info.get_field_types(), strict=True)
        return self.object(
            [
                (name, self.value(field_type))
                for name, field_type in fields
                for _ in range(1 + self.is_odd())
                if not (self.omits_fields and self.rng.random() < 0.15)
            ]
        )

    def object(self, members: list[tuple[str, str]]) -> str:
        """Return an object with the members in any order, and perhaps an undeclared member."""
        if self.rng.random() < 0.2:
            members = [*members, ("undeclared", self.anything())]
        if self.rng.random() < 0.5:
            members = self.rng.sample(members, len(members))
        return self._object(members)

    def array(self, elements: Sequence[str]) -> str:
        """Return an array."""
        return f"[{self._joined(elements)}]"

    def quoted(self, text: str) -> str:
        """Return a string in one of the styles of escaping."""
        literal = json.dumps(text, ensure_ascii=self.rng.random() < 0.5)
        return literal.replace("/", "\\/") if self.rng.random() < 0.2 else literal

    def anything(self, depth: int = 2) -> str:
        """Return a value of any type."""
        rng = self.rng
        match rng.randrange(6 if depth else 4):
            case 0:
                return self.quoted(self._string())
            case 1:
                return rng.choice(["true", "false", "null", str(rng.randint(-999, 999))])
            case 2 | 3:
                return self._odd_number() if self.is_odd() else self._real()
            case 4:
                return self.array([self.anything(depth - 1) for _ in range(rng.randint(0, 3))])
        names = rng.sample(_NAMES, rng.randint(0, 3))
        return self._object([(name, self.anything(depth - 1)) for name in names])

    def _object(self, members: Sequence[tuple[str, str]]) -> str:
        colon = self.rng.choice([":", ":", ": ", " :\t"])
        return f"{{{self._joined([f'{self.quoted(key)}{colon}{text}' for key, text in members])}}}"

    def _joined(self, parts: Sequence[str]) -> str:
        space = self.rng.choice(["", "", " ", "\r\n  "])
        return space + f"{space},{space}".join(parts) + space

    def _map(self, type_info: MapTypeInfo) -> str:
        key_type = type_info._key_type_info
        # Different strings can be the same key of another type, which the parser declines.
        count_max = 12 if self.oddity or key_type == Types.STRING() else 1
        keys = [self._atom(key_type)[0] for _ in range(self.rng.randint(0, count_max))]
        if not self.oddity:
            keys = ["0"][: len(keys)] if isinstance(key_type, DecimalTypeInfo) else keys
            keys = ["1"][: len(keys)] if key_type in (Types.FLOAT(), Types.DOUBLE()) else keys
        unique_keys = keys if self.is_odd() else dict.fromkeys(keys)
        return self._object([(key, self.value(type_info._value_type_info)) for key in unique_keys])

    def _atom(self, type_info: TypeInformation) -> tuple[str, bool]:
        """Return the text of a value, and whether it needs quotes."""
        rng = self.rng
        if type_info == Types.STRING():
            return self._string(), True
        if is_bytes(type_info):
            return base64.b64encode(rng.randbytes(rng.randint(0, 9))).decode(), True
        if type_info == Types.BOOLEAN():
            return rng.choice(["true", "false"]), False
        if (text := self._temporal(type_info)) is not None:
            return text, True
        if self.is_odd():
            return self._odd_number(), False
        if type_info in (Types.FLOAT(), Types.DOUBLE()) and rng.random() < 0.15:
            return rng.choice(["NaN", "Infinity", "-Infinity", "0.0", "-0.0"]), True
        if type_info in _BITS:
            limit = 1 << rng.choice([_BITS[type_info] - 1, rng.randrange(_BITS[type_info])])
            return str(rng.choice([-limit, limit - 1, rng.randrange(-limit, limit)])), False
        if isinstance(type_info, DecimalTypeInfo) and rng.random() < 0.7:
            whole = self._digits(type_info._precision - type_info._scale + 1).lstrip("0") or "0"
            return f"{rng.choice(['', '-'])}{whole}.{self._digits(type_info._scale + 2)}", False
        return self._real(), False

    def _string(self) -> str:
        return "".join(self.rng.choices(self.rng.choice(_CHARACTERS), k=self.rng.randint(0, 20)))

    def _digits(self, count_max: int) -> str:
        digits = self.rng.choice(["0123456789", "0123456789", "9", "09", "459", "0"])
        return "".join(self.rng.choices(digits, k=self.rng.randint(1, count_max)))

    def _real(self) -> str:
        rng = self.rng
        value = rng.choice([-1, 1]) * 10 ** rng.choice([rng.uniform(-9, 9), rng.uniform(-290, 290)])
        return rng.choice([repr(value), f"{value:.17g}", f"{value:.3E}", f"{value % 1e6:.2f}"])

    def _odd_number(self) -> str:
        rng = self.rng
        fraction = rng.choice(["", f".{self._digits(rng.choice([3, 20, 70]))}"])
        exponent = rng.choice(["", f"e{rng.randint(-30, 30)}", f"E{rng.randint(-340, 340):+}"])
        return rng.choice(
            [
                *rng.sample(_ODD_NUMBERS.split(), 2),
                f"{rng.choice(['', '-'])}{self._digits(20)}{fraction}{exponent}",
                repr(struct.unpack("d", rng.randbytes(8))[0]),
            ]
        )

    def _temporal(self, type_info: TypeInformation) -> str | None:
        rng = self.rng
        date = str(datetime.date.fromordinal(rng.randint(1, datetime.date.max.toordinal())))
        time = f"{rng.randrange(24):02}:{rng.randrange(60):02}:{rng.randrange(60):02}"
        time += rng.choice(["", f".{self._digits(9)}"])
        separator = {"SQL": " ", "ISO-8601": "T", None: rng.choice(" T")}[self.standard]
        zone = "Z" if is_instant(type_info) else ""
        date = rng.choice(_ODD_DATES.split()) if self.is_odd() else date
        time = rng.choice(_ODD_TIMES.split()) if self.is_odd() else time
        separator = rng.choice(" Tt_") if self.is_odd() else separator
        zone = rng.choice(_ODD_ZONES) if self.is_odd() else zone
        if type_info in (Types.SQL_DATE(), _LOCAL_DATE):
            return date
        if type_info in (Types.SQL_TIME(), _LOCAL_TIME):
            return time + zone
        if type_info in (Types.SQL_TIMESTAMP(), _LOCAL_TIMESTAMP) or is_instant(type_info):
            return date + separator + time + zone
        return None
