"""Loads flowyarn's compiled extensions if they are available.

Otherwise, a slower pure Python implementation is used. This happens if no compiler was available at
installation, or if the client shipped the package to a cluster node that runs a different Python
version. Setting the environment variable `FLOW_PYTHON_ONLY` also disables the extensions.
"""

from __future__ import annotations

import functools
import importlib
import os
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import logging
    from types import ModuleType

#: The environment variable that, if set, disables the compiled extension.
PYTHON_ONLY: Final = "FLOW_PYTHON_ONLY"

kernel: ModuleType | None = None
#: The reason why the compiled extension is unavailable, if `kernel` is None.
missing = f"{PYTHON_ONLY} is set"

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


@functools.cache
def warn_if_missing(logger: logging.Logger) -> None:
    """Log a warning if the compiled extension is missing, once per process that runs jobs."""
    if kernel is None:
        logger.warning(
            "The compiled extension of flowyarn is not available (%s); processing Rows and "
            "copying records uses up to three times as much CPU",
            missing,
        )
