"""The compiled part of flowyarn, where it is there.

Python's code does the same, slower: where there was no compiler, and on nodes with another Python
than the client's, from which the sources come.
"""

from __future__ import annotations

import functools
import os
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import logging
    from types import ModuleType

#: An environment variable. If it is set, the Python code is used, not the compiled one.
PYTHON_ONLY: Final = "FLOW_PYTHON_ONLY"

kernel: ModuleType | None = None
#: The reason why there is no compiled module.
missing = f"{PYTHON_ONLY} is set"

if not os.environ.get(PYTHON_ONLY):
    try:
        from flowyarn.native import kernel as kernel
    except ImportError as error:
        missing = str(error)


@functools.cache
def say_if_missing(logger: logging.Logger) -> None:
    """Tell the log that Python's code runs instead: once a process that runs jobs."""
    if kernel is None:
        logger.warning(
            "flowyarn's compiled part is not there (%s): "
            "Rows, and records that are copied, take up to three times the CPU",
            missing,
        )
