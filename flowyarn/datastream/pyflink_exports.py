"""Fallback lookup of public names, for compatibility with PyFlink imports.

PyFlink's modules import names from each other, and programs rely on these indirect exports:

    from pyflink.datastream.window import TumblingEventTimeWindows, Time
    from pyflink.datastream.functions import MapFunction, ValueStateDescriptor

To support such imports, the corresponding flowyarn modules look up missing attributes among all
public names.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any, Final, TypeVar

from flowyarn.missing_modules import no_attribute

#: The type variables of PyFlink's signatures. An IDE copies these names into user code when it
#: generates a method override, so they must be importable.
ACC = TypeVar("ACC")
IN = TypeVar("IN")
IN1 = TypeVar("IN1")
IN2 = TypeVar("IN2")
K = TypeVar("K")
KEY = TypeVar("KEY")
OUT = TypeVar("OUT")
T = TypeVar("T")
V = TypeVar("V")
W = TypeVar("W")
W2 = TypeVar("W2")

__all__ = ["ACC", "IN", "IN1", "IN2", "KEY", "OUT", "K", "T", "V", "W", "W2"]

#: The modules that export public names, in lookup order.
_PUBLIC: Final = (
    "flowyarn.common",
    "flowyarn.datastream",
    "flowyarn.datastream.functions",
    "flowyarn.datastream.state",
    "flowyarn.datastream.window",
    "flowyarn.common.watermark_strategy",
    "flowyarn.common.typeinfo",
    "flowyarn.metrics",
    "flowyarn.datastream.pyflink_exports",
)


def all_names(module_name: str) -> Callable[[str], Any]:
    """Create a module `__getattr__` that looks up missing names in the public modules.

    This supports PyFlink programs that import a name from a module that only re-exports it.
    """

    def get(name: str) -> Any:
        if not name.startswith("_"):
            for public in _PUBLIC:
                module = importlib.import_module(public)
                if name in module.__all__:
                    return getattr(module, name)
        no_attribute(module_name, name)

    return get
