"""Built-in aggregates of field 0 for streams whose record type is unknown.

On such a stream, `sum()` adds the records themselves if they are numbers, and their first fields if
they are tuples. The records are inspected at run time to decide which case applies.
"""

from __future__ import annotations

import copy
from typing import Any

from flowyarn.common.types import Row
from flowyarn.datastream.functions import ReduceFunction


class FirstFieldOrValue(ReduceFunction):
    """A reduce function that aggregates the first field of records, or scalar records."""

    def __init__(self, kind: str, first: bool = True) -> None:
        self._kind = kind
        self._first = first

    def reduce(self, value1: Any, value2: Any) -> Any:
        if not isinstance(value1, (tuple, list, Row)):
            return self._combine(value1, value2, value1, value2)
        old, new = value1[0], value2[0]
        if self._kind in ("min_by", "max_by"):
            return self._combine(old, new, value1, value2)
        result = self._combine(old, new, old, new)
        if isinstance(value1, tuple):
            return (result, *value1[1:])
        record = copy.copy(value1)
        record[0] = result
        return record

    def _combine(self, old: Any, new: Any, if_old: Any, if_new: Any) -> Any:
        """Return the sum, or `if_old` or `if_new` depending on which value is the min or max."""
        if self._kind == "sum":
            return old + new
        wins = new < old if self._kind.startswith("min") else new > old
        return if_new if wins or (not self._first and new == old) else if_old
