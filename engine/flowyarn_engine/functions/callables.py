"""Identifiers for an operator's user functions, used to replay a call that raised.

An operator can hold a function as a lambda, a method of an object or a `partial`, in a decorator's
closure, or in a query expression. All of these are found by traversing the operator's object graph.
Functions are identified by their qualified names, so that the replay can find them in another
process. Lambdas with the same name are distinguished by traversal order.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final

#: The maximum number of objects to traverse per operator.
OBJECTS_MAX: Final = 20_000

_OWN_PACKAGES: Final = ("flowyarn", "flowyarn_engine")
_WITHOUT_PARTS: Final = (str, bytes, int, float, type(None), ModuleType, CodeType)

#: Identifies a callable within an operator: (qualified name, index among the callables with that
#: name).
Place = tuple[str, int]


def callables_in(*roots: Any) -> Iterator[tuple[Place, Callable[..., Any]]]:
    """Yield the functions, methods and classes reachable from `roots`, breadth first.

    Each callable is yielded with its identifier, a (qualified name, index) pair. Callables that
    flowyarn defines are skipped. The search stops after `OBJECTS_MAX` objects.
    """
    counts: dict[str, int] = {}
    for name, function in _named(roots):
        number = counts[name] = counts.get(name, -1) + 1
        yield (name, number), function


def _named(roots: Iterable[Any]) -> Iterator[tuple[str, Callable[..., Any]]]:
    waiting = deque(roots)
    seen: dict[int, Any] = {}  # keeps the objects alive so that IDs are not reused
    while waiting and len(seen) < OBJECTS_MAX:
        value = waiting.popleft()
        if isinstance(value, _WITHOUT_PARTS) or id(value) in seen:
            continue
        seen[id(value)] = value
        if isinstance(value, FunctionType | BuiltinFunctionType | type):
            if not is_ours(value):
                yield value.__qualname__, value
        elif not is_ours(type(value)):
            yield from _methods(value)
        waiting.extend(_parts(value))


def is_ours(value: Any) -> bool:
    """Return whether a function, a class or an instance's class is defined by flowyarn."""
    return str(getattr(value, "__module__", "")).partition(".")[0] in _OWN_PACKAGES


def is_traced() -> bool:
    """Return whether a debugger or coverage tool is tracing the program."""
    monitoring = getattr(sys, "monitoring", None)
    return sys.gettrace() is not None or (
        monitoring is not None and any(map(monitoring.get_tool, range(6)))
    )


def _methods(owner: Any) -> Iterator[tuple[str, Callable[..., Any]]]:
    """Yield the name and bound method of each user-defined method of an object."""
    kind = type(owner)
    for name in dir(kind):
        function = getattr(kind, name, None)
        if isinstance(function, FunctionType) and not is_ours(function):
            yield f"{kind.__qualname__}.{name}", MethodType(function, owner)


def _parts(value: Any) -> Iterable[Any]:
    """Return the objects that `value` references directly."""
    if isinstance(value, dict):
        return list(value.values())
    if isinstance(value, list | tuple | set | frozenset):
        return value
    if isinstance(value, type):
        return ()
    if isinstance(value, MethodType):
        return value.__self__, value.__func__
    if isinstance(value, partial):
        return value.func, value.args, value.keywords
    if isinstance(value, FunctionType):
        cells = value.__closure__ or ()
        return [*_contents(cells), *vars(value).values()]
    slots = getattr(type(value), "__struct_fields__", None) or getattr(value, "__slots__", ())
    names = (slots,) if isinstance(slots, str) else slots
    slot_values = [getattr(value, name, None) for name in names if name != "__dict__"]
    return [*slot_values, *getattr(value, "__dict__", {}).values()]


def _contents(cells: Iterable[Any]) -> Iterator[Any]:
    for cell in cells:
        try:
            yield cell.cell_contents
        except ValueError:  # the closure variable is not bound yet
            continue


def place_of_code(code: CodeType, owner: Any, *roots: Any) -> Place | None:
    """Find the function with this code object, and return its (name, index) identifier.

    Args:
        code: The code object of the function that was called.
        owner: The first argument of the call, which is `self` for a method.
        roots: The operator's objects to search.

    Returns:
        The identifier that `callables_in` assigns to the function, or None if it is not found.
    """
    for place, function in callables_in(*roots):
        if getattr(function, "__code__", None) is code and (
            not isinstance(function, MethodType) or function.__self__ is owner
        ):
            return place
    return None
