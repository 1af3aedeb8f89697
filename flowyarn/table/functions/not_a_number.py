"""SQL semantics for NaN: greater than all numbers, and a single value in GROUP BY and DISTINCT.

In Python, NaN is neither less nor greater than a number and does not equal itself. The result of a
sort or search would therefore depend on its position.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import Any


def greater(value: Any, other: Any) -> Any:
    """Return the greater of two values, or the first if they are equal."""
    return other if other > value or (other != other and value == value) else value


def lesser(value: Any, other: Any) -> Any:
    """Return the lesser of two values, or the first if they are equal."""
    return other if other < value or (value != value and other == other) else value


def encode_nan(value: Any) -> Any:
    """Replace NaN in a value or row with `...`, so that lookups and equality tests work."""
    if type(value) is not tuple:
        return ... if value != value else value
    if float not in map(type, value):
        return value
    return tuple([... if item != item else item for item in value])


def decode_nan(value: Any) -> Any:
    """Restore the NaN values that `encode_nan` replaced."""
    if type(value) is tuple:
        return tuple(map(decode_nan, value))
    return math.nan if value is ... else value


def index_of(value: Any, values: Sequence[Any]) -> int:
    """Return the index of the first occurrence of a value, or -1. NaN matches NaN."""
    if value in values:
        return values.index(value)
    target = encode_nan(value)
    if target is value:
        return -1
    return next(
        (index for index, candidate in enumerate(values) if encode_nan(candidate) == target), -1
    )


def greatest(values: Collection[Any]) -> Any:
    """Return the maximum of values that were encoded with `encode_nan`."""
    return math.nan if ... in values else max(values)


def least(values: Collection[Any]) -> Any:
    """Return the minimum of values that were encoded with `encode_nan`."""
    if ... not in values:
        return min(values)
    return min([value for value in values if value is not ...], default=math.nan)
