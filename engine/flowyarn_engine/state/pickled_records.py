"""Unpickling of state without the program that wrote it.

Each pickled object is loaded as a `Record`, a generic stand-in that holds only the object's data.
No name in a pickle is imported or called, except for Python's plain data types. It is therefore
safe to inspect a savepoint from an untrusted source.
"""

from __future__ import annotations

import io
import pickle
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

from flowyarn.errors import StateError

#: Types that are unpickled normally. They are implemented in C, so a pickle cannot modify them.
_PLAIN: Final[dict[tuple[str, str], Any]] = {
    (data_type.__module__, data_type.__qualname__): data_type
    for data_type in (
        *(date, datetime, time, timedelta, timezone, Decimal),
        *(set, frozenset, complex, deque, OrderedDict, defaultdict),
    )
}


class Fields(dict[str, Any]):
    """The fields of an object by name. Unnamed fields are called `f0`, `f1` and so on."""


class Record:
    """A stand-in for a pickled object whose real class is not loaded.

    The stand-in stores the constructor arguments, state and items that the unpickler passes to it.
    """

    __slots__ = ("_added", "_arguments", "_called", "_state")

    _arguments: tuple[Any, ...]
    _state: Any
    _added: Any

    def __new__(cls, *arguments: Any, **named: Any) -> Record:
        """Create a record that stores the constructor arguments."""
        record = super().__new__(cls)
        record._arguments = arguments
        record._state = named or None
        record._added = None
        record._called = False
        return record

    def __init__(self, *arguments: Any, **named: Any) -> None:
        # The unpickler runs `__init__` only if the pickle calls the class. If the pickle only calls
        # `__new__`, `_called` remains False and the arguments are treated as the object's fields.
        self._called = True

    def __setstate__(self, state: Any) -> None:
        self._state = state

    def __setitem__(self, key: Any, value: Any) -> None:
        self._added = self._added or {}
        self._added[key] = value

    def append(self, value: Any) -> None:
        """Record an item of a pickled list subclass."""
        self.extend((value,))

    def extend(self, values: Iterable[Any]) -> None:
        """Record the items of a pickled list subclass."""
        self._added = [*(self._added or ()), *values]

    def value(self) -> Any:
        """Return the object's fields, or its content if it wraps a single value, list or dict."""
        state = self._state
        if isinstance(state, tuple) and len(state) == 2 and isinstance(state[1], dict):
            # The state of a class with `__slots__` is a pair of dicts.
            state = {**(state[0] or {}), **state[1]}
        if isinstance(state, dict) and state:
            return Fields({str(name): value for name, value in state.items()})
        if isinstance(state, tuple | list) and state:
            return numbered(state)
        if self._added is not None:
            return self._added
        if self._called and len(self._arguments) == 1:
            # The pickle called the class with one argument, as it does for an enum member or for a
            # container other than a list. That argument is the content.
            return self._arguments[0]
        return numbered(self._arguments) if self._arguments else type(self).__qualname__


def numbered(values: Iterable[Any]) -> Fields:
    """Return the values as fields named `f0`, `f1` and so on."""
    return Fields({f"f{index}": value for index, value in enumerate(values)})


def _row(names: list[str] | None, values: Iterable[Any], *_: Any) -> Record:
    """Create the stand-in for a `Row` from the arguments that `Row.__reduce__` returns."""
    row = Record()
    row.__setstate__(dict(zip(names, values, strict=False)) if names else tuple(values))
    return row


class _Attribute(Record):
    """A stand-in for the result of a `getattr` call in a pickle.

    The result is either a method that the pickle then calls, or an enum member. Early Python 3.11
    releases pickle an enum member as `getattr(enum_class, name)`, without its value.
    """

    __slots__ = ()

    def __call__(self, *arguments: Any) -> Record:
        return Record(*arguments)


class _Uuid(Record):
    __slots__ = ()

    def value(self) -> Any:
        fields = super().value()
        return str(UUID(int=fields["int"])) if isinstance(fields, dict) else fields


class _Unpickler(pickle.Unpickler):
    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file)
        #: The stand-in class for each (module, name) that the pickle references. Each unpickler
        #: creates its own stand-in classes, because a malicious pickle could modify them.
        self._classes: dict[tuple[str, str], Any] = {}

    def find_class(self, module: str, name: str) -> Any:
        """Return the stand-in for a class or function."""
        stand_in = _PLAIN.get((module, name)) or self._classes.get((module, name))
        if stand_in is None:
            stand_in = self._classes[module, name] = self._create_stand_in(module, name)
        return stand_in

    def _create_stand_in(self, module: str, name: str) -> Any:
        from flowyarn_engine.state import pickled_arrays

        if (module, name) == ("flowyarn_engine.state.pickling", "find_class"):
            return _wrap_in_class(self.find_class)
        if (module, name) == ("flowyarn.common.types", "_create_row"):
            return _wrap_in_class(_row)
        if (module, name) == ("builtins", "getattr"):
            return _wrap_in_class(self._attribute)
        if (module, name) == ("cloudpickle.cloudpickle", "_make_skeleton_class"):
            return _wrap_in_class(lambda _, name, *__: self.find_class("__main__", name))
        if (module, name) == ("uuid", "UUID"):
            return type(name, (_Uuid,), {"__slots__": ()})
        if function := pickled_arrays.FUNCTIONS.get((module.replace("._core.", ".core."), name)):
            return _wrap_in_class(function)
        return type(name.rpartition(".")[2], (Record,), {"__slots__": (), "__module__": module})

    def _attribute(self, owner: Any, name: str) -> Any:
        if (owner.__module__, owner.__qualname__, name) == ("zoneinfo", "ZoneInfo", "_unpickle"):
            return ZoneInfo._unpickle  # type: ignore[attr-defined]
        return _Attribute(name)


def _wrap_in_class(function: Callable[..., Any]) -> type:
    """Wrap a function in a class whose constructor calls it.

    An untrusted pickle can then call the function, but cannot access the function object itself.
    """
    return type(
        "Call", (), {"__slots__": (), "__new__": lambda _, *arguments: function(*arguments)}
    )


def records_in(data: bytes) -> Iterator[Any]:
    """Yield each value in a sequence of concatenated pickles from `pickling.dumps`.

    Objects other than plain data are loaded as `Record` stand-ins, without importing their classes.

    Raises:
        StateError: If the data cannot be unpickled.
    """
    stream = io.BytesIO(data)
    while stream.tell() < len(data):
        yield record_at(stream)


def record_at(stream: io.BytesIO) -> Any:
    """Load the next pickle of a stream, as `records_in` does."""
    try:
        return _Unpickler(stream).load()
    # Corrupt or malicious data can cause any exception.
    except Exception as error:
        raise StateError(
            "state is not a readable pickle", detail=f"{type(error).__name__}: {error}"
        ) from error
