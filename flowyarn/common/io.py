"""The base class of the input formats that file sources use."""

from __future__ import annotations

from flowyarn.common.utils import JavaObjectWrapper

__all__ = ["InputFormat"]


class InputFormat(JavaObjectWrapper):
    """Base class of the input formats in `formats`, which define how to read a file."""
