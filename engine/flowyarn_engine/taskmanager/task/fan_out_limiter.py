"""How many rows a chain gets at once so that it emits no more than its consumers take soon.

What is emitted beyond that only waits, and the barriers of checkpoints wait behind it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from flowyarn_engine.network.elements import ResultPartition

#: The weight of the newest call in the average, when it gave fewer records for each row than
#: before.
_NEWEST: Final = 0.25


class FanOutLimiter:
    """Learns how many records come of a row, and so how many rows the outputs have room for.

    Args:
        partitions: the task's outputs; only those hold it back that go by their consumers' pace.
    """

    __slots__ = ("_before", "_partitions", "_per_row")

    def __init__(self, partitions: Sequence[ResultPartition]) -> None:
        self._partitions = [partition for partition in partitions if partition.by_pace]
        self._per_row = 0.0
        self._before = 0

    def rows(self, wanted: int) -> int:
        """How many of the `wanted` rows the chain is to get now, at least one."""
        partitions = self._partitions
        if not partitions:
            return wanted
        self._before = sum([partition.records_out for partition in partitions])
        most = min([partition.batch_rows() for partition in partitions])
        if wanted * self._per_row <= most:
            return wanted
        return int(most / self._per_row) or 1

    def measured(self, rows: int) -> None:
        """The chain got that many rows, after `rows` was asked."""
        if rows and self._partitions:
            emitted = sum([partition.records_out for partition in self._partitions]) - self._before
            per_row = emitted / rows
            if per_row < self._per_row:
                per_row = (1 - _NEWEST) * self._per_row + _NEWEST * per_row
            self._per_row = per_row
