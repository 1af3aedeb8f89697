"""Type inference from the annotations of user functions.

`int` maps to LONG, `float` to DOUBLE, `str` to STRING, `tuple[str, int]` to TUPLE, `list[...]` to
LIST and `dict[...]` to MAP. `X | None` maps to X, because every type accepts None. No type is
inferred from an annotation that is incomplete or has no equivalent type, such as a namedtuple, a
user class or a union.

An inferred type enables columnar processing. Unlike a declared type, it is not used to check or
narrow records. Python ints have no fixed width, so an annotation does not guarantee that they fit.
"""

from __future__ import annotations

import collections.abc
import datetime
import inspect
import types
import typing
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import TypeInformation, Types

#: The value of `position` that selects a function's return value instead of a parameter.
RETURN = -1

_PLAIN: dict[Any, Callable[[], TypeInformation]] = {
    str: Types.STRING,
    bool: Types.BOOLEAN,
    int: Types.LONG,
    float: Types.DOUBLE,
    bytes: lambda: Types.PRIMITIVE_ARRAY(Types.BYTE()),
    Decimal: Types.BIG_DEC,
    datetime.date: Types.SQL_DATE,
    datetime.time: Types.SQL_TIME,
    datetime.datetime: Types.SQL_TIMESTAMP,
    Instant: Types.INSTANT,
}

_ITERABLES = {
    collections.abc.Iterable,
    collections.abc.Iterator,
    collections.abc.Generator,
    collections.abc.Sequence,
    collections.abc.Collection,
    list,
    set,
    frozenset,
}


def type_from_hints(
    function: Callable[..., Any], position: int = RETURN, *, element: bool = False
) -> TypeInformation | None:
    """Infer the type of a function's parameter or return value from its annotation.

    Args:
        function: A function, a bound method or a callable object.
        position: The zero-based index of the parameter, not counting `self`, or RETURN for the
            return value.
        element: Whether to infer the element type of an annotated iterable, such as the result of a
            flat_map or process function.

    Returns:
        The type, or None if there is no annotation or no type can be inferred from it.
    """
    hint = _hint(function, position)
    if hint is None:
        return None
    if element:
        hint = _element_hint(hint)
    return None if hint is None else type_from_hint(hint)


def type_from_hint(hint: Any) -> TypeInformation | None:
    """Return the type that corresponds to an annotation, or None if there is no such type."""
    if isinstance(hint, TypeInformation):
        return hint
    if hint in _PLAIN:
        return _PLAIN[hint]()
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        rest = [argument for argument in arguments if argument is not type(None)]
        return type_from_hint(rest[0]) if len(rest) == 1 else None
    inner = [type_from_hint(argument) for argument in arguments]
    if not inner or any(inner_type is None for inner_type in inner):
        return None
    inner_types = typing.cast("list[TypeInformation]", inner)
    if origin is tuple:
        return Types.TUPLE(inner_types)
    if origin is list:
        return Types.LIST(inner_types[0])
    if origin is dict:
        return Types.MAP(inner_types[0], inner_types[1])
    return None


def _element_hint(hint: Any) -> Any:
    arguments = typing.get_args(hint)
    return arguments[0] if typing.get_origin(hint) in _ITERABLES and arguments else None


def _hint(function: Callable[..., Any], position: int) -> Any:
    target = function
    if not inspect.isroutine(target):
        target = type(function).__call__.__get__(function)
    if not getattr(getattr(target, "__func__", target), "__annotations__", None):
        return None
    try:
        hints = typing.get_type_hints(target)
    except (NameError, TypeError, AttributeError, SyntaxError):
        return None  # an annotation that cannot be evaluated here is ignored
    if position == RETURN:
        return hints.get("return")
    try:
        parameters = list(inspect.signature(target).parameters.values())
    except (TypeError, ValueError):
        return None
    return hints.get(parameters[position].name) if position < len(parameters) else None
