"""Data exchange modes of Flink's legacy DataSet API."""

from __future__ import annotations

from enum import Enum

__all__ = ["ExecutionMode"]


class ExecutionMode(Enum):
    """The data exchange mode of a batch program, accepted only for compatibility.

    The mode has no effect. The option `execution.batch-shuffle-mode` selects the data exchange.
    """

    PIPELINED = 0
    PIPELINED_FORCED = 1
    BATCH = 2
    BATCH_FORCED = 3
