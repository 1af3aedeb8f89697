"""Sentences for what people write who know Flink from Java.

Python alone would say that there is no such attribute, or that an argument is missing; and a method
`onTimer` would never be called. What there is instead is said here: for attributes when they are
asked for, for parameters and names of methods when a program gives its function to a stream.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping
from typing import Any, Final, Never

from flowyarn.datastream.operator_specs import OperatorSpec
from flowyarn.datastream.process_functions import Function
from flowyarn.datastream.utils import ArgumentTypeError

_YIELD: Final = "yield what is to be emitted"
_IN_OPEN: Final = (
    "ask for state in open(), by runtime_context.{name}(descriptor), and keep it in self"
)
_GETTERS: Final = (
    "get_state",
    "get_list_state",
    "get_map_state",
    "get_reducing_state",
    "get_aggregating_state",
)

#: Names that users of Java's API look for in contexts of functions on records -> what to use here.
OF_CONTEXTS: Final = {
    "collect": _YIELD,
    "output": "yield tag, value",
    **dict.fromkeys(_GETTERS, _IN_OPEN),
}

#: Names that users of Java's API look for in contexts of functions on windows -> what to use here.
OF_WINDOWS: Final = {
    "collect": _YIELD,
    "output": "yield tag, value",
    **dict.fromkeys(_GETTERS, "call context.global_state().{name}(descriptor), or window_state()"),
}


def _camel_case(name: str) -> str:
    return re.sub("_([a-z])", lambda found: found[1].upper(), name)


class _Instead:
    """An attribute that is not there, and says what is."""

    def __init__(self, name: str, instead: str) -> None:
        self._text = f"there is no {name}() here: {instead}"

    def __get__(self, instance: object, owner: type | None = None) -> Never:
        raise AttributeError(self._text)


def explain(cls: type, instead: Mapping[str, str]) -> None:
    """Let a class say what there is in place of these methods, and of its own by Java's names.

    A `__getattr__` would do the same, and make every other attribute slower.
    """
    own = [name for name in dir(cls) if "_" in name and not name.startswith("_")]
    sentences = {name: text.format(name=name) for name, text in instead.items()}
    sentences |= {name: f"its name is {name}()" for name in own}
    for name, text in sentences.items():
        for spelled in {name, _camel_case(name)}.difference(dir(cls)):
            setattr(cls, spelled, _Instead(spelled, text))


def check_functions(spec: OperatorSpec) -> None:
    """Refuse functions of a step that have a method which cannot be called, or never would be.

    Raises:
        ArgumentTypeError: says which, and how it is called.
    """
    for function in spec.functions:
        if isinstance(function, Function):
            _check_methods(type(function))


def _check_methods(cls: type) -> None:
    ours: dict[str, Any] = {}
    for base in cls.__mro__:
        if base.__module__.startswith("flowyarn."):
            for name, method in vars(base).items():
                if inspect.isfunction(method) and not name.startswith("_"):
                    ours.setdefault(name, method)
    for name, method in ours.items():
        given = inspect.getattr_static(cls, name)
        java = _camel_case(name)
        if given is not method and inspect.isfunction(given):
            # The method is bound first, so that `self`, whatever its name, does not count as a
            # parameter.
            check_parameters(given.__get__(cls), method, f"{cls.__name__}.{name}")
        elif java != name and inspect.isfunction(inspect.getattr_static(cls, java, None)):
            raise ArgumentTypeError(
                f"{cls.__name__}.{java}() would never be called", hint=f"its name is {name}()"
            )


def check_parameters(function: Any, like: Any, name: str) -> None:
    """Refuse a function that wants more arguments than it will get.

    Args:
        function: the user's.
        like: our method that shows how it will be called.
        name: what the user's is called in the error.

    Raises:
        ArgumentTypeError: it wants more.
    """
    wanted = _required(function)
    called_with = [
        parameter for parameter in inspect.signature(like).parameters if parameter != "self"
    ]
    if wanted[:1] == ["self"]:
        wanted = wanted[1:]
    if len(wanted) > len(called_with):
        hint = f"there is no Collector as in Java: {_YIELD}"
        if called_with == ["value"] and wanted[-1] not in ("out", "collector"):
            hint = (
                "a record is one argument, also where it is a tuple: its fields are value[0], ..."
            )
        raise ArgumentTypeError(
            f"{name}() takes ({', '.join(wanted)}), but is called with ({', '.join(called_with)})",
            hint=hint,
        )


def _required(function: Any) -> list[str]:
    """The parameters of a function without which it cannot be called."""
    kinds = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
    parameters = inspect.signature(function).parameters.values()
    return [one.name for one in parameters if one.kind in kinds and one.default is one.empty]
