"""Loads flowyarn's compiled extension if it is available.

Otherwise, a slower pure Python implementation is used. This happens if no compiler was available at
installation, or if the client shipped the package to a cluster node that runs a different Python
version. Setting the environment variable `FLOW_PYTHON_ONLY` also disables the extension.
"""

from __future__ import annotations

import functools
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
def warn_if_missing(logger: logging.Logger) -> None:
    """Log a warning if the compiled extension is missing, once per process that runs jobs."""
    if kernel is None:
        logger.warning(
            "The compiled extension of flowyarn is not available (%s); processing Rows and "
            "copying records uses up to three times as much CPU",
            missing,
        )
