"""The PRINTF function, which follows `java.util.Formatter` with the US locale."""

from __future__ import annotations

import datetime
import math
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from decimal import ROUND_HALF_UP, Decimal, localcontext
from functools import lru_cache
from typing import Any, Final

from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.functions.casts import text_of
from flowyarn.table.functions.registry import builtin

_SPECIFIER: Final = re.compile(
    r"%(?:([1-9][0-9]*)\$)?([-#+ 0,(<]*)([0-9]{1,9})?(?:\.([0-9]{1,9}))?(.?)", re.DOTALL
)
_INTEGER_BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "INT": 32, "BIGINT": 64}
#: Supported conversion -> the flags that it accepts.
_FLAGS: Final = {
    **dict.fromkeys("sSbBcC%", "-"),
    **dict.fromkeys("oxX", "-#0"),
    **dict.fromkeys("dgG", "-+ 0,("),
    **dict.fromkeys("eE", "-#+ 0("),
    "f": "-#+ 0,(",
    "n": "",
}


@dataclass(frozen=True)
class _Specifier:
    """A format specifier. `index` is the 0-based argument, or None for `%%` and `%n`."""

    index: int | None
    flags: str
    width: int
    precision: int | None
    conversion: str


@lru_cache(maxsize=256)
def _parse(template: str) -> tuple[str | _Specifier, ...]:
    """Split a format string into text and specifiers, or raise ValueError."""
    parts: list[str | _Specifier] = []
    position, next_index, last_index = 0, 0, None
    for match in _SPECIFIER.finditer(template):
        number, flags, width, precision, conversion = match.groups()
        is_relative, flags = "<" in flags, flags.replace("<", "")
        if (
            conversion not in _FLAGS
            or not set(flags) <= set(_FLAGS[conversion])
            or len(set(flags)) < len(flags)
            or any(set(pair) <= set(flags) for pair in ("-0", "+ "))
            or (not width and ("-" in flags or "0" in flags))
            or (precision and conversion in "cCdoxX%n")
            or (width and conversion == "n")
            or (is_relative and last_index is None)
        ):
            raise ValueError(f"invalid or unsupported format specifier {match[0]!r}")
        takes_argument = conversion not in "%n"
        if takes_argument and not is_relative:
            last_index = int(number) - 1 if number else next_index
            next_index += not number
        index = last_index if takes_argument else None
        digits = int(precision) if precision else None
        parts.append(template[position : match.start()])
        parts.append(_Specifier(index, flags, int(width or 0), digits, conversion))
        position = match.end()
    return (*parts, template[position:])


def _magnitude(value: Decimal, specifier: _Specifier) -> str:
    """Format a non-negative number for the conversion e, f or g."""
    conversion = specifier.conversion.lower()
    digits = 6 if specifier.precision is None else specifier.precision
    with localcontext(rounding=ROUND_HALF_UP):
        if conversion == "g":
            digits = max(digits, 1) - 1
            exponent = Decimal(f"{value:.{digits}e}").adjusted() if value else 0
            conversion = "f" if -4 <= exponent <= digits else "e"
            digits -= exponent if conversion == "f" else 0
        point = "." if "#" in specifier.flags and not digits else ""
        if conversion == "f":
            return f"{value:{',' * (',' in specifier.flags)}.{digits}f}{point}"
        mantissa, _, power = f"{value:.{digits}e}".partition("e")
    return f"{mantissa}{point}e{int(power) if value else 0:+03d}"


def _signed(digits: str, is_negative: bool, specifier: _Specifier, prefix: str = "") -> str:
    """Add the sign and the zero padding to a formatted magnitude."""
    flags, suffix = specifier.flags, ""
    if is_negative:
        prefix, suffix = ("(", ")") if "(" in flags else ("-", "")
    elif "+" in flags or " " in flags:
        prefix = "+" if "+" in flags else " "
    if "0" in flags and digits != "Infinity":
        digits = digits.rjust(specifier.width - len(prefix + suffix), "0")
    return prefix + digits + suffix


def _convert(specifier: _Specifier, value: Any, data_type: DataType) -> str:
    """Format one argument, or raise ValueError if the conversion does not apply to its type."""
    conversion, bits = specifier.conversion.lower(), _INTEGER_BITS.get(data_type.name)
    if conversion == "b":
        return ("false" if value is None or value is False else "true")[: specifier.precision]
    if value is None:
        return "null"[: specifier.precision]
    if conversion == "s":
        text = text_of(data_type, datetime.UTC)(value)
        return str(text.lower() if data_type.name == "BOOLEAN" else text)[: specifier.precision]
    if conversion == "c" and bits and bits < 64:
        return chr(value).encode(errors="replace").decode()
    if conversion == "d" and bits:
        return _signed(f"{abs(value):{',' * (',' in specifier.flags)}d}", value < 0, specifier)
    if conversion in "ox" and bits:
        radix = {"o": "0", "x": "0x"}[conversion] if "#" in specifier.flags else ""
        return _signed(format(value % 2**bits, conversion), False, specifier, radix)
    if conversion in "efg" and isinstance(value, float | Decimal):
        if math.isnan(value):
            return "NaN"
        # Java rounds the shortest decimal representation instead of the exact binary value.
        number = Decimal(str(value))
        digits = "Infinity" if math.isinf(value) else _magnitude(number.copy_abs(), specifier)
        return _signed(digits, number.is_signed(), specifier)
    raise ValueError(f"%{conversion} does not apply to {data_type}")


@builtin("PRINTF", "text, any*", DataTypes.STRING(), strict=False, typed=True, patterns={0: _parse})
def printf(types: Sequence[DataType]) -> Callable[..., str | None]:
    """Return a function that formats values, or returns NULL if they do not fit the format."""

    def render(part: str | _Specifier, values: Sequence[Any]) -> str:
        if isinstance(part, str):
            return part
        if part.index is None:
            text = "%" if part.conversion == "%" else "\n"
        else:
            text = _convert(part, values[part.index], types[part.index + 1])
        text = text.upper() if part.conversion.isupper() else text
        return text.ljust(part.width) if "-" in part.flags else text.rjust(part.width)

    def apply(template: str | None, *values: Any) -> str | None:
        if template is None:
            return None
        try:
            return "".join([render(part, values) for part in _parse(template)])
        except (ValueError, IndexError):
            return None

    return apply
