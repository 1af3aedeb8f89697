"""Reads pickled NumPy scalars and arrays without NumPy's own unpickling functions.

NumPy's functions are unsafe for untrusted data because they trust the item size stored in the
pickle.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

#: Matches the NumPy dtype codes whose values are plain bytes without object references.
_PLAIN_TYPE: Final = re.compile(r"[biufcSUMm?]\d*")


class _Type:
    """A safe stand-in for `numpy.dtype` during unpickling.

    It only stores the dtype's name and its pickled state (the argument of `__setstate__`).
    """

    __slots__ = ("_name", "_state")

    def __init__(self, name: str, *_: Any) -> None:
        self._name = name
        self._state: Any = ()

    def __setstate__(self, state: Any) -> None:
        self._state = state

    def read(self, data: bytes) -> Any:
        """Return `data` as an array of this dtype."""
        import numpy as np

        if not _PLAIN_TYPE.fullmatch(self._name):
            raise ValueError(f"cannot read NumPy dtype {self._name}")
        order = self._state[1] if len(self._state) > 1 else "|"
        unit = ""
        if self._name in ("M8", "m8"):
            name, count = self._state[-1][1][:2]
            unit = f"[{int(count)}{bytes(name).decode()}]"
        return np.frombuffer(data, np.dtype(f"{order}{self._name}{unit}"))


def _scalar(kind: _Type, data: bytes) -> Any:
    return kind.read(data)[0].item()


def _from_buffer(data: bytes, kind: _Type, shape: Any, order: str) -> Any:
    return kind.read(data).reshape(shape, order=order).tolist()


#: Replacements for the callables in pickled arrays, by (module, name). The keys use the module
#: names of older NumPy versions.
FUNCTIONS: Final[dict[tuple[str, str], Callable[..., Any]]] = {
    ("numpy", "dtype"): _Type,
    ("numpy.core.multiarray", "scalar"): _scalar,
    ("numpy.core.numeric", "_frombuffer"): _from_buffer,
}
