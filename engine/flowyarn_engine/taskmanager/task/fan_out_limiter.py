"""Batch size limits for operator chains that emit many records per input record.

A chain should emit only as many records as downstream tasks can accept soon. Any excess output
would be queued and would delay checkpoint barriers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from flowyarn_engine.network.elements import ResultPartition

#: The weight of the newest sample in the moving average of the fan-out (output records per input
#: row). It applies only when the fan-out falls. A higher sample replaces the average.
_NEWEST: Final = 0.25


class FanOutLimiter:
    """Limits input batches so that their expected output fits the downstream capacity.

    The expected output is based on the measured fan-out (output records per input row). Each
    output has its own fan-out, so a slow output that receives few records does not limit the input.

    Args:
        partitions: The task's outputs. Only partitions with buffer debloating enabled limit the
            batch size.
    """

    __slots__ = ("_before", "_partitions", "_per_row")

    def __init__(self, partitions: Sequence[ResultPartition]) -> None:
        self._partitions = [partition for partition in partitions if partition.by_pace]
        self._per_row = [0.0] * len(self._partitions)
        self._before = [0] * len(self._partitions)

    def rows(self, requested: int) -> int:
        """Return the number of rows to pass to the chain, between 1 and `requested`."""
        for index, partition in enumerate(self._partitions):
            self._before[index] = partition.records_out
            capacity, per_row = partition.batch_rows(), self._per_row[index]
            if requested * per_row > capacity:
                requested = int(capacity / per_row) or 1
        return requested

    def measured(self, rows: int) -> None:
        """Update the estimate of output records per input row after a batch is processed.

        Args:
            rows: The number of input rows processed since the last call to the `rows()` method.
        """
        if not rows:
            return
        for index, partition in enumerate(self._partitions):
            per_row = (partition.records_out - self._before[index]) / rows
            if per_row < self._per_row[index]:
                per_row = (1 - _NEWEST) * self._per_row[index] + _NEWEST * per_row
            self._per_row[index] = per_row
