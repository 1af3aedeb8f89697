"""Error hints for users who are used to Flink's Java API.

Without these hints, Python would only report a missing attribute or argument, and a method named
`onTimer` would silently never be called. The errors in this module name the Python equivalent.
Attributes are checked on access. Method names and parameters are checked when a function is applied
to a stream.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping
from typing import Any, Final, Never

from flowyarn.datastream.operator_specs import OperatorSpec
from flowyarn.datastream.process_functions import Function
from flowyarn.datastream.utils import ArgumentTypeError

_YIELD: Final = "yield the records to emit"
_IN_OPEN: Final = "call runtime_context.{name}(descriptor) in open() and store the state on self"
_GETTERS: Final = (
    "get_state",
    "get_list_state",
    "get_map_state",
    "get_reducing_state",
    "get_aggregating_state",
)

#: Hints for Java API methods on the contexts of process functions, by method name.
CONTEXT_HINTS: Final = {
    "collect": _YIELD,
    "output": "yield tag, value",
    **dict.fromkeys(_GETTERS, _IN_OPEN),
}

#: Hints for Java API methods on the contexts of window functions, by method name.
WINDOW_CONTEXT_HINTS: Final = {
    "collect": _YIELD,
    "output": "yield tag, value",
    **dict.fromkeys(_GETTERS, "call context.global_state().{name}(descriptor), or window_state()"),
}


def _camel_case(name: str) -> str:
    return re.sub("_([a-z])", lambda match: match[1].upper(), name)


class _MissingMethodHint:
    """A descriptor that raises `AttributeError` with a hint about the Python equivalent."""

    def __init__(self, name: str, instead: str) -> None:
        self._text = f"{name}() does not exist in the Python API: {instead}"

    def __get__(self, instance: object, owner: type | None = None) -> Never:
        raise AttributeError(self._text)


def explain(cls: type, instead: Mapping[str, str]) -> None:
    """Add hints to `cls` for the methods in `instead` and for camelCase names of its own methods.

    The hints are descriptors because a `__getattr__` would slow down access to all other
    attributes.
    """
    public_names = [name for name in dir(cls) if "_" in name and not name.startswith("_")]
    hints = {name: text.format(name=name) for name, text in instead.items()}
    hints |= {name: f"the Python name is {name}()" for name in public_names}
    for name, text in hints.items():
        for spelling in {name, _camel_case(name)}.difference(dir(cls)):
            setattr(cls, spelling, _MissingMethodHint(spelling, text))


def check_functions(spec: OperatorSpec) -> None:
    """Reject an operator's functions if a method has too many parameters or a Java-style name.

    Raises:
        ArgumentTypeError: If a method cannot be called or would never be called. The error names
            the method and the expected form.
    """
    for function in spec.functions:
        if isinstance(function, Function):
            _check_methods(type(function))


def _check_methods(cls: type) -> None:
    interface_methods: dict[str, Any] = {}
    for base in cls.__mro__:
        if base.__module__.startswith("flowyarn."):
            for name, method in vars(base).items():
                if inspect.isfunction(method) and not name.startswith("_"):
                    interface_methods.setdefault(name, method)
    for name, method in interface_methods.items():
        implementation = inspect.getattr_static(cls, name)
        java = _camel_case(name)
        if implementation is not method and inspect.isfunction(implementation):
            # Bind the method so that `self`, whatever its name, is not counted as a parameter.
            check_parameters(implementation.__get__(cls), method, f"{cls.__name__}.{name}")
        elif java != name and inspect.isfunction(inspect.getattr_static(cls, java, None)):
            raise ArgumentTypeError(
                f"{cls.__name__}.{java}() would never be called",
                hint=f"the Python name is {name}()",
            )


def check_parameters(function: Any, like: Any, name: str) -> None:
    """Reject a function that requires more arguments than it will receive.

    Args:
        function: The user's function.
        like: The interface method whose signature defines the arguments.
        name: The name of the user's function in the error message.

    Raises:
        ArgumentTypeError: If `function` has too many required parameters.
    """
    required = _required(function)
    called_with = [
        parameter for parameter in inspect.signature(like).parameters if parameter != "self"
    ]
    if required[:1] == ["self"]:
        required = required[1:]
    if len(required) > len(called_with):
        hint = f"the Python API has no Collector: {_YIELD}"
        if called_with == ["value"] and required[-1] not in ("out", "collector"):
            hint = (
                "a record is passed as one argument, even if it is a tuple; its fields are "
                "value[0], ..."
            )
        raise ArgumentTypeError(
            f"{name}() takes ({', '.join(required)}), but is called with "
            f"({', '.join(called_with)})",
            hint=hint,
        )


def _required(function: Any) -> list[str]:
    """Return the names of a function's required positional parameters."""
    kinds = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
    parameters = inspect.signature(function).parameters.values()
    return [
        parameter.name
        for parameter in parameters
        if parameter.kind in kinds and parameter.default is parameter.empty
    ]
