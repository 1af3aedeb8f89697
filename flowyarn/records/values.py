"""Which values never change, and copies of those that may.

Whatever is kept, queued or given to several consumers can be shared as long as nobody changes it.
Most records cannot be changed (numbers, texts, tuples of them). A test for a whole list looks at
the *types* of its values, as a set, so it costs a few nanoseconds a value. Everything else is
copied, as deeply as it can change: `own` is the one place where that happens.
"""

from __future__ import annotations

import copy
import copyreg
import datetime
import decimal
import fractions
import functools
import itertools
import pickle
import types
import uuid
from collections.abc import Callable, Collection
from enum import Enum
from typing import Any, Final, TypeVar

from flowyarn.common.types import BARE_ROW, Row, RowKind
from flowyarn.native.compiled import kernel

#: Values of exactly these types never change. `immutable` adds classes to them.
IMMUTABLE_TYPES: Final[set[type]] = {
    type(None),
    bool,
    int,
    float,
    complex,
    str,
    bytes,
    range,
    type,
    types.FunctionType,
    types.BuiltinFunctionType,
    types.ModuleType,
    decimal.Decimal,
    fractions.Fraction,
    datetime.date,
    datetime.datetime,
    datetime.time,
    datetime.timedelta,
    datetime.timezone,
    uuid.UUID,
    RowKind,
}

#: Types whose instances consist of items only, and change only if these do. Named tuples are added
#: when they are first seen.
TUPLE_TYPES: Final[set[type]] = {tuple}

#: Frozen dataclasses, whose instances change only if their attributes do. They are added when they
#: are first seen.
FROZEN_TYPES: Final[set[type]] = set()

#: Numpy's classes whose instances never change. From numpy 2 on `bool_` is another name of `bool`.
_NUMPY_SCALARS: Final = {"number", "bool", "bool_", "datetime64"}

#: Tuples that are nested deeper than this count as mutable: to check them would cost more than a
#: copy.
_DEPTH_MAX: Final = 4

#: Up to this many entries a loop over a dict is faster than making sets of types.
_FEW: Final = 10

C = TypeVar("C", bound=type)


def immutable(kind: C) -> C:
    """Decorates a class whose instances are never changed, nor copied with what they hold."""
    IMMUTABLE_TYPES.add(kind)
    return kind


def _all_immutable(values: Collection[Any], depth: int = _DEPTH_MAX) -> bool:
    """Whether every value is known never to change: plain values, and what holds only such."""
    if IMMUTABLE_TYPES.issuperset(map(type, values)):
        return True
    kinds = set(map(type, values)) - IMMUTABLE_TYPES
    if depth == 0 or not all(map(_may_be_immutable, kinds)):
        return False
    holders = [value for value in values if type(value) not in IMMUTABLE_TYPES]
    if not FROZEN_TYPES.isdisjoint(kinds):
        holders = [
            vars(holder).values() if type(holder) in FROZEN_TYPES else holder for holder in holders
        ]
    return all_immutable(list(itertools.chain.from_iterable(holders)), depth - 1)


def _is_immutable(value: Any, depth: int = _DEPTH_MAX) -> bool:
    """Whether this one value is known never to change."""
    value_class = type(value)
    if value_class in IMMUTABLE_TYPES:
        return True
    if depth == 0 or not _may_be_immutable(value_class):  # type: ignore[arg-type]
        return False
    if value_class in IMMUTABLE_TYPES:  # `_may_be_immutable` has just added the class
        return True
    for part in vars(value).values() if value_class in FROZEN_TYPES else value:
        if type(part) not in IMMUTABLE_TYPES and not is_immutable(part, depth - 1):
            return False
    return True


@functools.lru_cache(1024)
def _may_be_immutable(kind: type) -> bool:
    """Whether instances hold items and nothing else, or are found to be of an immutable type."""
    if issubclass(kind, tuple) and not kind.__dictoffset__:
        TUPLE_TYPES.add(kind)
    if kind in TUPLE_TYPES or kind is frozenset:
        return True
    # Classes are compared by name: while another thread imports numpy, its module in `sys.modules`
    # is incomplete.
    names = {one.__name__ for one in kind.__mro__ if one.__module__ == "numpy"}
    if issubclass(kind, Enum | type) or not names.isdisjoint(_NUMPY_SCALARS):
        IMMUTABLE_TYPES.add(kind)
    parameters = vars(kind).get("__dataclass_params__")
    if parameters is not None and parameters.frozen and _holds_attributes(kind):
        FROZEN_TYPES.add(kind)
    return kind in IMMUTABLE_TYPES or kind in FROZEN_TYPES


def _own(value: Any) -> Any:
    """The value as it is now: itself if it can never change, else a copy that nobody else has.

    What cannot be copied (a lock, a connection) can only be shared.
    """
    value_class: type = type(value)
    if value_class in TUPLE_TYPES:
        for part in value:
            if type(part) not in IMMUTABLE_TYPES:
                return _own_tuple(value)
        return value
    if value_class in IMMUTABLE_TYPES:
        return value
    copier = _COPIERS.get(value_class)
    if copier is not None:
        return copier(value)
    if _may_be_immutable(value_class):
        return value if is_immutable(value) else _deep_copy(value)
    _COPIERS[value_class] = copier = _own_object if _holds_attributes(value_class) else _deep_copy
    return copier(value)


def as_it_is(value: Any) -> Any:
    """What stands in place of `own` where nothing has to be copied."""
    return value


def _own_all(values: list[Any]) -> list[Any]:
    """Values as they are now, each by itself; the same list if none can ever change."""
    return values if all_immutable(values) else list(map(own, values))


def _deep_copy(value: Any) -> Any:
    """Pickling is several times faster than `deepcopy`, where it works."""
    try:
        return pickle.loads(pickle.dumps(value, 5))
    except Exception:  # `__reduce__` and similar methods of the user's may raise anything
        try:
            return copy.deepcopy(value)
        except Exception:  # `__reduce__` and similar methods of the user's may raise anything
            return value


def _own_tuple(value: tuple[Any, ...]) -> tuple[Any, ...]:
    """A tuple often holds one value that can change, as `(tag, record)` does."""
    mutable_at = -1
    for index, part in enumerate(value):
        part_class = type(part)
        if part_class not in IMMUTABLE_TYPES and not is_immutable(part):
            # Two mutable parts may refer to each other, so they must be copied together.
            if mutable_at >= 0 or type(value) is not tuple:
                return _deep_copy(value)  # type: ignore[no-any-return]
            mutable_at = index
    if mutable_at < 0:
        return value
    copied = own(value[mutable_at])
    if len(value) == 2:
        return (value[0], copied) if mutable_at else (copied, value[1])
    return (*value[:mutable_at], copied, *value[mutable_at + 1 :])


def _own_list(value: list[Any]) -> Any:
    return value[:] if all_immutable(value) else _deep_copy(value)


def _own_dict(value: dict[Any, Any]) -> Any:
    if len(value) <= _FEW:
        for key, item in value.items():
            if type(item) in _COPIERS:
                return _deep_copy(value)
            if type(item) not in IMMUTABLE_TYPES or type(key) not in IMMUTABLE_TYPES:
                break
        else:
            return value.copy()
    flat = all_immutable(value.values()) and all_immutable(value)
    return value.copy() if flat else _deep_copy(value)


def _own_set(value: set[Any]) -> Any:
    return value.copy() if all_immutable(value) else _deep_copy(value)


def _own_row(value: Row) -> Any:
    for item in value._values:
        if type(item) not in IMMUTABLE_TYPES:
            return value.__copy__() if all_immutable(value._values) else _deep_copy(value)
    row: Row = BARE_ROW(Row)
    row._fields = value._fields
    row._values = value._values[:]
    row._row_kind = value._row_kind
    return row


def _holds_attributes(kind: type) -> bool:
    """Whether instances are no more than their `__dict__`, and pickled as that, as dataclasses."""
    return (
        kind.__dictoffset__ != 0
        and kind.__basicsize__ <= _Plain.__basicsize__
        and all(getattr(kind, name) is getattr(object, name) for name in _MADE_BY)
        and not hasattr(kind, "__setstate__")
        and kind not in copyreg.dispatch_table
    )


class _Plain:
    """What a class without slots is."""


#: Methods that create, pickle and restore an object. Only a class that has those of `object` can be
#: copied by its `__dict__`.
_MADE_BY: Final = ("__new__", "__reduce_ex__", "__reduce__", "__getstate__")


def _own_object(value: Any) -> Any:
    held = value.__dict__
    for item in held.values():
        if type(item) not in IMMUTABLE_TYPES and not is_immutable(item):
            return _deep_copy(value)
    copied = object.__new__(type(value))
    copied.__dict__.update(held)
    return copied


#: Type -> the function that copies its values. Flat ones are copied without pickling.
_COPIERS: Final[dict[type, Callable[[Any], Any]]] = {
    list: _own_list,
    dict: _own_dict,
    set: _own_set,
    Row: _own_row,
}


def _classified(kind: type) -> int:
    """What `kernel.pyx` is to know of a class: one of the numbers there."""
    if kind in _COPIERS and _COPIERS[kind] is not _own_object:
        return 0
    if kind in IMMUTABLE_TYPES or _may_be_immutable(kind):
        return 1 if kind in IMMUTABLE_TYPES else 3 if kind in FROZEN_TYPES else 2
    return 4 if _holds_attributes(kind) else 0


if kernel is not None:
    kernel.know_classes(_classified, _own)

is_immutable = _is_immutable if kernel is None else kernel.is_immutable
all_immutable = _all_immutable if kernel is None else kernel.all_immutable
own = _own if kernel is None else kernel.own
own_all = _own_all if kernel is None else kernel.own_all
