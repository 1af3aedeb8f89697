"""Definition and lookup of built-in functions."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Final, Literal, TypeVar

from flowyarn.records.data_types import DataType
from flowyarn.table.functions.type_rules import (
    BYTES,
    FLOATS,
    INTEGERS,
    INTERVALS,
    NUMBERS,
    STRING_TYPES,
    TIMESTAMPS,
)

F = TypeVar("F", bound=Callable[..., Any])

#: Type family name, as used in `@builtin` -> the data types in the family. "any" accepts every data
#: type, and "word" accepts a keyword such as a time unit.
FAMILIES: Final[Mapping[str, tuple[str, ...]]] = {
    "text": STRING_TYPES,
    "integer": tuple(INTEGERS),
    "number": NUMBERS,
    "float": FLOATS,
    "boolean": ("BOOLEAN",),
    "bytes": BYTES,
    "text or bytes": (*BYTES, *STRING_TYPES),
    "text or integer": (*INTEGERS, *STRING_TYPES),
    "text or number": (*NUMBERS, *STRING_TYPES),
    "date": ("DATE",),
    "timestamp": TIMESTAMPS,
    "time": ("DATE", "TIME", *TIMESTAMPS),
    "temporal": (*INTERVALS, "DATE", "TIME", *TIMESTAMPS),
    "array": ("ARRAY",),
    "map": ("MAP",),
    "any": (),
    "word": (),
}

#: Infers a function's result type from its argument types. Returns None if they are incompatible.
ResultType = Callable[[Sequence[DataType]], DataType | None]


@dataclass(frozen=True)
class BuiltIn:
    """The definition of a built-in function.

    A function named `$NAME` overloads the function `NAME`. The binder uses it for calls whose first
    argument is in the family of its first parameter.

    Attributes:
        parameters: A key of `FAMILIES` for each parameter. The suffix "?" marks an optional
            parameter, and "*" marks a variadic parameter.
        result_type: See `ResultType`. For a strict function, nullability is derived from the
            arguments.
        function: The implementation, which receives the argument values.
        strict: Whether a NULL argument yields NULL without calling the function.
        may_be_null: Whether the result can be NULL for non-NULL arguments.
        never_raises: Whether the planner may rely on a result for all arguments, and so evaluate a
            call for rows that the query excludes. Changing this for a released function can move
            filters and add join keys, which are part of the identity of state.
        zoned: Whether the function receives the session time zone, a `tzinfo`, before its
            arguments.
        source: An optional code generator. It receives the argument types and the result type, and
            returns Python source to inline, or None to use a call. `{0}` and `{1}` are the
            arguments, and `{t}` is a unique temporary variable.
        rounds_result: Whether the computed value must be rounded to the result type.
        typed: Whether `function` is a factory that receives the argument types and returns the
            implementation.
        stateful: Whether `function` is a factory that is called once for each call in a query. It
            receives whether each argument is a constant, and returns the implementation.
        volatile: The largest argument count for which the function is non-deterministic, or -1 if
            it is always deterministic.
        by_value: Infers a result type that also depends on the values of constant arguments. Other
            arguments are passed as None. It raises ValueError to reject the arguments.
        coercion: The implicit casts applied to the arguments. "compared" casts them to comparable
            types. "common" casts the "any" and "map" arguments to one type, because the result
            contains them. "computed" casts DECIMAL to DOUBLE if another argument is a float.
            "elements" casts the elements of the arrays and the "any" arguments to one type.
            "entries" casts alternating keys and values to one type each.
        keeps_instants: Whether TIMESTAMP_LTZ arguments are passed unchanged if all time arguments
            have that type, so that daylight saving time does not affect durations. Otherwise, they
            are cast to TIMESTAMP in the session time zone where a time is expected.
        patterns: Argument index -> a function that compiles a pattern, time zone or path, and
            raises ValueError if the value is invalid. The binder calls it for a constant argument
            that is not NULL, so that the query fails at planning. A `range` of indexes passes
            several arguments, such as a pattern and its optional escape character.
    """

    name: str
    parameters: tuple[str, ...]
    result_type: ResultType
    function: Callable[..., Any]
    strict: bool = True
    may_be_null: bool = False
    never_raises: bool = False
    zoned: bool = False
    source: Callable[[Sequence[DataType], DataType], str | None] | None = None
    rounds_result: bool = False
    typed: bool = False
    stateful: bool = False
    volatile: int = -1
    by_value: Callable[[Sequence[DataType], Sequence[Any]], DataType] | None = None
    coercion: Literal["compared", "common", "computed", "elements", "entries"] | None = None
    keeps_instants: bool = False
    patterns: Mapping[Any, Callable[..., object]] = field(default_factory=dict, compare=False)

    @property
    def signature(self) -> str:
        """The function name and parameter list, for error messages."""
        return f"{self.name}({', '.join(self.parameters)})"

    def parameter_kinds(self, count: int) -> list[str] | None:
        """Return the type family of each of `count` arguments, or None if the count is invalid."""
        kinds = [parameter for parameter in self.parameters if parameter[-1] != "*"]
        required_count = sum(kind[-1] != "?" for kind in kinds)
        repeated = [parameter for parameter in self.parameters if parameter[-1] == "*"]
        if count < required_count or (count > len(kinds) and not repeated):
            return None
        kinds = kinds[:count] + repeated * (count - len(kinds))
        return [kind.rstrip("?*") for kind in kinds]


_MODULES: Final = (
    "collections",
    "conditions",
    "encodings",
    "json",
    "numbers",
    "operators",
    "printf",
    "string_patterns",
    "strings",
    "temporal",
    "time_conversion",
)
_functions: dict[str, BuiltIn] = {}


def builtin(
    names: str, parameters: str, result: DataType | ResultType, **details: Any
) -> Callable[[F], F]:
    """Return a decorator that registers the implementation of a built-in function.

    Args:
        names: The comma-separated SQL names of the function.
        parameters: The comma-separated parameters, as described in `BuiltIn`.
        result: The result type, or a function that infers it from the argument types.
        details: Additional attributes of `BuiltIn`.
    """
    kinds = tuple(parameters.split(", ")) if parameters else ()
    assert {kind.rstrip("?*") for kind in kinds} <= FAMILIES.keys(), parameters
    result_type = (lambda _: result) if isinstance(result, DataType) else result

    def register(function: F) -> F:
        for name in names.split(", "):
            assert name not in _functions, f"{name} is already registered"
            _functions[name] = BuiltIn(name, kinds, result_type, function, **details)
        return function

    return register


@cache
def built_ins() -> Mapping[str, BuiltIn]:
    """Return all built-in functions by name."""
    for module in _MODULES:
        importlib.import_module(f"flowyarn.table.functions.{module}")
    return _functions


def first(types: Sequence[DataType]) -> DataType:
    """Return the type of the first argument as the result type."""
    return types[0]
