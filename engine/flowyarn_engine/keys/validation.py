"""Validation of keys and their normalization for use in dicts."""

from __future__ import annotations

import math
from decimal import Decimal
from typing import Any, Final

from flowyarn.errors import TypeMismatchError
from flowyarn.system.text import short

#: Key types that need no normalization, because their values are hashable and always equal to
#: themselves.
PLAIN_KEYS: Final = frozenset((str, int, bool, bytes, type(None)))

#: The canonical NaN. No two NaNs are equal, so every NaN key is replaced with this object. Query
#: functions use the same object.
NAN_KEY: Final = math.nan


def normalize_key(key: Any) -> Any:
    """Normalize a key for use in a dict.

    NaN becomes `NAN_KEY`. Lists become tuples and a bytearray becomes bytes, because PyFlink also
    accepts them as keys.

    Raises:
        TypeMismatchError: If the key contains a mutable value or a type that has no encoding.
    """
    key_class = type(key)
    if key_class in PLAIN_KEYS:
        return key
    if key_class is tuple or isinstance(key, list):
        return tuple(map(normalize_key, key))
    if key_class is bytearray:
        return bytes(key)
    if isinstance(key, float | Decimal) and key != key:
        return NAN_KEY
    from flowyarn_engine.keys.groups import check_type

    check_type(key)
    try:
        hash(key)
    except TypeError as error:
        raise TypeMismatchError(
            f"{short(key)} cannot be a key: it contains a mutable value",
            detail=str(error),
            hint="use tuples instead of lists, and only immutable values inside a key",
        ) from None
    return key


def normalize_record_key(key: Any, record: Any) -> Any:
    """Normalize a record's key like `normalize_key`, and include the record in any error."""
    try:
        return normalize_key(key)
    except TypeMismatchError as error:
        error.detail = f"{error.detail}\nthe record: {short(record)}"
        raise
