"""What may be a key, and the form in which dicts take it."""

from __future__ import annotations

from decimal import Decimal
from typing import Any, Final

from flowyarn.errors import TypeMismatchError
from flowyarn.system.text import short

#: Types of keys that can be used as they are: hashable, and always equal to themselves.
PLAIN_KEYS: Final = frozenset((str, int, bool, bytes, type(None)))

#: NaN is one key, though no two NaNs are equal: they all become this one.
NAN_KEY: Final = float("nan")


def usable(key: Any) -> Any:
    """A key as dicts take it: NaN is one key, and lists are tuples (PyFlink takes them too).

    Raises:
        TypeMismatchError: it holds something that can change, or a type without an encoding.
    """
    key_class = type(key)
    if key_class in PLAIN_KEYS:
        return key
    if key_class is tuple or isinstance(key, list):
        return tuple(map(usable, key))
    if isinstance(key, float | Decimal) and key != key:
        return NAN_KEY
    from flowyarn_engine.keys.groups import check_type

    check_type(key)
    try:
        hash(key)
    except TypeError as error:
        raise TypeMismatchError(
            f"{short(key)} cannot be a key: it holds something that can change",
            detail=str(error),
            hint="use tuples in place of lists, and frozen values inside",
        ) from None
    return key


def usable_of(key: Any, record: Any) -> Any:
    """`usable` for the key of a record, which an error names."""
    try:
        return usable(key)
    except TypeMismatchError as error:
        error.detail = f"{error.detail}\nthe record: {short(record)}"
        raise
