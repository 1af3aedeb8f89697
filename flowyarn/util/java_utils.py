"""The subset of `pyflink.util.java_utils` that works without a JVM."""

from __future__ import annotations

from typing import Any, NoReturn

from flowyarn.util.java_names import JavaNames, no_jvm


def get_j_env_configuration(j_env: JavaNames) -> Any:
    """Return the configuration of `env._j_stream_execution_environment`, with Java method names."""
    return j_env.getConfiguration()


def __getattr__(name: str) -> Any:
    if name.startswith("_"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def reject(*_: object, **__: object) -> NoReturn:
        raise no_jvm(f"{name}()")

    return reject
