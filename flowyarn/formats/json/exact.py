"""Encoding and decoding of untyped JSON values without rounding decimals."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

#: Delimits the digits of a decimal that no float can represent, because `json` can only write
#: integers and floats as numbers. The marker is a lone surrogate, which no encodable string
#: contains.
_DIGITS: Final = "\ud800"
_EXACT: Final = re.compile(f'"{_DIGITS}([^"{_DIGITS}]*){_DIGITS}"')


def exact_number(number: str | Decimal) -> float | Decimal:
    """Return the number as a float if no digits are lost, and otherwise as a `Decimal`."""
    exact, rounded = Decimal(number), float(number)
    return rounded if not exact.is_finite() or Decimal(repr(rounded)) == exact else exact


def exact_encoder(default: Callable[[Any], Any]) -> Callable[[Any], str]:
    """Return a function that encodes a value as compact JSON with all digits of its decimals.

    Args:
        default: Converts the other values that `json` does not support, or raises `TypeError`.
    """

    def convert(value: Any) -> Any:
        if not isinstance(value, Decimal):
            return default(value)
        if value.is_finite() and value == value.to_integral_value():
            return int(value)
        number = exact_number(value)
        return number if isinstance(number, float) else f"{_DIGITS}{value}{_DIGITS}"

    encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, default=convert)

    def encode(value: Any) -> str:
        text = encoder.encode(value)
        return _EXACT.sub(r"\1", text) if _DIGITS in text else text

    return encode
