"""The runtime execution modes: streaming, batch and automatic."""

from __future__ import annotations

from enum import Enum

__all__ = ["RuntimeExecutionMode"]


class RuntimeExecutionMode(Enum):
    """The mode in which a job is executed.

    Attributes:
        STREAMING: Emit every update of a result.
        BATCH: Emit only final results.
        AUTOMATIC: Use `BATCH` if all sources are bounded, and `STREAMING` otherwise.
    """

    STREAMING = 0
    BATCH = 1
    AUTOMATIC = 2
