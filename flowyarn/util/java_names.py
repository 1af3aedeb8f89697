"""Java-style method names for programs that use PyFlink's internal JVM objects.

PyFlink lacks some Flink features, so programs access them through the JVM:

    DataStream(env._j_stream_execution_environment.socketTextStream("localhost", 9999))
    config = Configuration(j_configuration=get_j_env_configuration(
        env._j_stream_execution_environment))

Such calls also work in flowyarn, which forwards them to the equivalent Python method. There is no
JVM, so a method without an equivalent raises an error that names the method.
"""

from __future__ import annotations

import re
from typing import Any

from flowyarn.errors import ProgramError

#: Java methods whose Python name is not simply the snake case form.
_OTHER_NAMES = {"toMap": "to_dict"}


class NoJvmError(ProgramError, AttributeError):
    """Raised when a program uses a feature that requires a JVM."""


class JavaNames:
    """A proxy that maps Java method names to Python names, such as `setString` to `set_string`."""

    def __init__(self, target: Any) -> None:
        self._target = target

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        python_name = _OTHER_NAMES.get(name) or re.sub("([A-Z])", r"_\1", name).lower()
        method = getattr(self._target, python_name, None)
        if method is None:
            raise no_jvm(f"{type(self._target).__name__}.{name}()")
        if name != "getConfiguration":
            return method
        return lambda: JavaNames(method())


def no_jvm(feature: str) -> NoJvmError:
    """Return the error for a feature that requires a JVM."""
    return NoJvmError(
        f"{feature} is not supported: there is no JVM",
        hint="see docs/project/flink-compatibility.md for alternatives to Java features",
    )
