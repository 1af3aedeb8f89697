"""Java's number syntax and pseudorandom numbers, which Flink's functions expose."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

#: The characters that Java's `String.trim` removes.
_WHITESPACE: Final = "".join(map(chr, range(33)))
_DIGITS: Final = r"(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?"
_DECIMAL: Final = re.compile(rf"[+-]?{_DIGITS}")
_DOUBLE: Final = re.compile(
    rf"[+-]?(?:NaN|Infinity)|([+-]?{_DIGITS})[fFdD]?"
    r"|([+-]?0[xX][0-9a-fA-F.]+[pP][+-]?\d+)[fFdD]?",
    re.ASCII,
)
_INTEGER: Final = re.compile(r" *([+-]?)(?=[\d.])(\d*)(?:\.\d*)? *", re.ASCII)


def parse_integer(text: str) -> int:
    """Parse an integer as Flink does, dropping a fraction. Raise ValueError if it is invalid."""
    if text.isdigit() and text.isascii():
        return int(text)
    match = _INTEGER.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not an integer")
    return int(f"{match[1]}0{match[2]}")


def parse_double(text: str) -> float:
    """Parse a number like `Double.parseDouble`. Raise ValueError if it is invalid."""
    match = _DOUBLE.fullmatch(text.strip(_WHITESPACE))
    if match is None:
        raise ValueError(f"{text!r} is not a number")
    if match[2] is None:
        return float(match[1] or match[0])
    try:
        return float.fromhex(match[2])
    except OverflowError:
        return float("-inf" if match[2].startswith("-") else "inf")


def parse_decimal(text: str) -> Decimal:
    """Parse a trimmed number like `BigDecimal`. Raise ValueError if it is invalid."""
    match = _DECIMAL.fullmatch(text.strip(_WHITESPACE))
    if match is None:
        raise ValueError(f"{text!r} is not a number")
    return Decimal(match[0])


class JavaRandom:
    """The linear congruential generator that the specification of `java.util.Random` defines."""

    _MULTIPLIER: Final = 0x5DEECE66D
    _MASK: Final = 2**48 - 1

    def __init__(self, seed: int) -> None:
        self._state = (seed ^ self._MULTIPLIER) & self._MASK

    def _bits(self, count: int) -> int:
        self._state = (self._state * self._MULTIPLIER + 11) & self._MASK
        return self._state >> (48 - count)

    def next_double(self) -> float:
        """Return the next number in the range [0, 1)."""
        return ((self._bits(26) << 27) + self._bits(27)) / 2.0**53

    def next_int(self, bound: int) -> int:
        """Return the next integer in the range [0, `bound`)."""
        if bound.bit_count() == 1:
            return (bound * self._bits(31)) >> 31
        # Numbers in the last, incomplete multiple of `bound` would bias the result.
        while (number := self._bits(31)) - number % bound + bound > 2**31:
            pass
        return number % bound
