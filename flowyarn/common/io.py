"""`InputFormat` at the import path that PyFlink uses."""

from __future__ import annotations

from flowyarn.common.utils import JavaObjectWrapper

__all__ = ["InputFormat"]


class InputFormat(JavaObjectWrapper):
    """A placeholder for PyFlink's base class of input formats. No built-in format extends it."""
