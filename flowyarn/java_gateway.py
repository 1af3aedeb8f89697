"""Stub for `pyflink.java_gateway`, so that programs that only import it still run."""

from __future__ import annotations

from typing import NoReturn

from flowyarn.util.java_names import no_jvm


def get_gateway() -> NoReturn:
    """Raise an error, because flowyarn has no JVM gateway.

    Raises:
        NoJvmError: Always.
    """
    raise no_jvm("get_gateway()")
