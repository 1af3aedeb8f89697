"""How built-in functions are described, and found by name."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, Literal, TypeVar

from flowyarn.records.data_types import DataType
from flowyarn.table.functions.type_rules import BYTES, FLOATS, INTEGERS, NUMBERS, TEXTS, TIMESTAMPS

F = TypeVar("F", bound=Callable[..., Any])

#: Families of types, as `@builtin` names them -> the data types in them.
FAMILIES: Final[Mapping[str, tuple[str, ...]]] = {
    "text": TEXTS,
    "integer": tuple(INTEGERS),
    "number": NUMBERS,
    "float": FLOATS,
    "boolean": ("BOOLEAN",),
    "bytes": BYTES,
    "date": ("DATE",),
    "timestamp": TIMESTAMPS,
    "time": ("DATE", "TIME", *TIMESTAMPS),
    "array": ("ARRAY",),
    "map": ("MAP",),
    "any": (),
    "word": (),
}

#: Gives the type of a function's result for the types of its arguments; None if these do not fit
#: together.
ResultType = Callable[[Sequence[DataType]], DataType | None]


@dataclass(frozen=True)
class BuiltIn:
    """A built-in function.

    Attributes:
        parameters: kinds of `FAMILIES`; "?" behind one that may be missing, "*" behind one that may
            come any number of times.
        result_type: see `ResultType`; whether NULL is possible follows from the arguments, unless
            the function is not strict.
        function: takes the values of the arguments.
        strict: NULL among the arguments gives NULL, and the function is not called.
        may_be_null: it may also give NULL for values.
        zoned: it is given the session's time zone, a `tzinfo`, before all arguments.
        source: from the arguments' types and the result's, Python source in place of a call:
            `{0}`, `{1}` are the arguments, `{t}` is a variable for it alone. Or None.
        fits: what the function computes is to be rounded to the result's type.
        typed: the function is given the types of the arguments, and gives what takes their values.
        volatile: with so many arguments, or fewer, it may give another value each time.
        by_value: the type of the result, where it also follows from the values of arguments that
            are constants (others are None).
        alike: into which types arguments are brought before the function is given them. "compared":
            such as can be compared. "common": those of the kind "any" into one type, since the
            result is, or holds, one of them. "computed": DECIMAL into DOUBLE, beside a float.
        moments: how a TIMESTAMP_LTZ is taken. "local": it goes in, and comes out, as the session's
            clocks show it: days begin by them. "exact": as it is, where all times are such: how
            long it is between them does not depend on clocks that are put forward. None: as a
            TIMESTAMP by the session's clocks, where a time is wanted.
    """

    name: str
    parameters: tuple[str, ...]
    result_type: ResultType
    function: Callable[..., Any]
    strict: bool = True
    may_be_null: bool = False
    zoned: bool = False
    source: Callable[[Sequence[DataType], DataType], str | None] | None = None
    fits: bool = False
    typed: bool = False
    volatile: int = -1
    by_value: Callable[[Sequence[DataType], Sequence[Any]], DataType] | None = None
    alike: Literal["compared", "common", "computed"] | None = None
    moments: Literal["local", "exact"] | None = None

    @property
    def signature(self) -> str:
        """What it takes, as messages say it."""
        return f"{self.name}({', '.join(self.parameters)})"

    def parameter_kinds(self, count: int) -> list[str] | None:
        """The kind of each of so many arguments; None if it does not take so many."""
        kinds = [parameter for parameter in self.parameters if parameter[-1] != "*"]
        least = sum(one[-1] != "?" for one in kinds)
        repeated = [parameter for parameter in self.parameters if parameter[-1] == "*"]
        if count < least or (count > len(kinds) and not repeated):
            return None
        kinds = kinds[:count] + repeated * (count - len(kinds))
        return [one.rstrip("?*") for one in kinds]


_MODULES: Final = (
    "collections",
    "conditions",
    "json",
    "numbers",
    "operators",
    "external_conversion",
    "strings",
    "temporal",
)
_functions: dict[str, BuiltIn] = {}


def builtin(
    names: str, parameters: str, result: DataType | ResultType, **details: Any
) -> Callable[[F], F]:
    """Decorates what a built-in function does.

    Args:
        names: its names, with commas between them.
        parameters: as in `BuiltIn`, with commas between them.
        result: the type of the result, or how it follows from the arguments'.
        details: further attributes of `BuiltIn`.
    """
    kinds = tuple(parameters.split(", ")) if parameters else ()
    assert {one.rstrip("?*") for one in kinds} <= FAMILIES.keys(), parameters
    result_type = (lambda _: result) if isinstance(result, DataType) else result

    def register(function: F) -> F:
        for name in names.split(", "):
            assert name not in _functions, f"{name} is there twice"
            _functions[name] = BuiltIn(name, kinds, result_type, function, **details)
        return function

    return register


@cache
def built_ins() -> Mapping[str, BuiltIn]:
    """All built-in functions by name."""
    for module in _MODULES:
        importlib.import_module(f"flowyarn.table.functions.{module}")
    return _functions


def first(types: Sequence[DataType]) -> DataType:
    """The result is of the first argument's type."""
    return types[0]
