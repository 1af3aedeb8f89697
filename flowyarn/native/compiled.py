"""Loads flowyarn's compiled extensions if they are available.

Otherwise, a slower pure Python implementation is used. This happens if no compiler was available at
installation, or if the client shipped the package to a cluster node that runs a different Python
version. Setting the environment variable `FLOW_PYTHON_ONLY` also disables the extensions.
"""

from __future__ import annotations

import functools
import importlib
import os
from importlib.machinery import EXTENSION_SUFFIXES
from typing import TYPE_CHECKING, Final

from flowyarn.system.standard_streams import print_to_stderr

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType

#: The environment variable that, if set, disables the compiled extensions.
PYTHON_ONLY: Final = "FLOW_PYTHON_ONLY"

kernel: ModuleType | None = None
#: The reason why the compiled extension is unavailable, if `kernel` is None.
missing = f"{PYTHON_ONLY} is set"
_is_checked = False

if not os.environ.get(PYTHON_ONLY):
    try:
        from flowyarn.native import kernel as kernel
    except ImportError as error:
        missing = str(error)


@functools.cache
def extension(name: str) -> ModuleType | None:
    """Import the extension `flowyarn/native/NAME.pyx`, or return None if it is unavailable.

    Only `kernel` is imported at startup, because most jobs need few of the others.
    """
    if kernel is None:
        return None
    try:
        return importlib.import_module(f"flowyarn.native.{name}")
    except ImportError:
        return None


def missing_extensions() -> list[str]:
    """Return the names of the extensions that are unavailable, without importing any."""
    # Every extension has a stub, and a wheel contains the stubs even if nothing was compiled.
    files = os.listdir(os.path.dirname(__file__))
    return [
        name
        for name in sorted(file.removesuffix(".pyi") for file in files if file.endswith(".pyi"))
        if kernel is None or not any(name + suffix in files for suffix in EXTENSION_SUFFIXES)
    ]


def warn_if_missing(warn: Callable[[str], object] | None = None) -> None:
    """Report missing extensions once per process, unless they are disabled on purpose.

    Args:
        warn: Receives the message. By default, the message is printed to standard error.
    """
    global _is_checked
    if _is_checked or os.environ.get(PYTHON_ONLY):
        return
    _is_checked = True
    if names := missing_extensions():
        message = (
            f"flowyarn cannot load its C extensions ({', '.join(names)}), so jobs may use several "
            "times as much CPU; install a C compiler and Python's headers and reinstall flowyarn, "
            f"or set {PYTHON_ONLY}=1 to run without the extensions"
        )
        if warn is None:
            print_to_stderr(f"warning: {message}")
        else:
            warn(message)
