"""SQL semantics for NaN: it is greater than all numbers.

In Python, NaN is neither less nor greater than a number and does not equal itself. The result of a
sort or search would therefore depend on its position.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any


def greater(value: Any, other: Any) -> Any:
    """Return the greater of two values, or the first if they are equal."""
    return other if other > value or (other != other and value == value) else value


def lesser(value: Any, other: Any) -> Any:
    """Return the lesser of two values, or the first if they are equal."""
    return other if other < value or (value != value and other == other) else value


def greatest(forms: Collection[Any]) -> Any:
    """Return the maximum of values in canonical form, in which NaN is `...`."""
    return ... if ... in forms else max(forms)


def least(forms: Collection[Any]) -> Any:
    """Return the minimum of values in canonical form, in which NaN is `...`."""
    if ... not in forms:
        return min(forms)
    return min([form for form in forms if form is not ...], default=...)
