"""Compatibility utilities for programs written for PyFlink."""

from __future__ import annotations

from typing import Any


class JavaObjectWrapper:
    """A wrapper for compatibility with PyFlink. Without a JVM, it wraps a Python object.

    Args:
        j_object: The object to wrap.
    """

    def __init__(self, j_object: Any) -> None:
        self._j_object = j_object

    def get_java_object(self) -> Any:
        """Return the wrapped object."""
        return self._j_object
