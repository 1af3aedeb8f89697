"""The functions with which a filter defers its errors. See `translation.deferred_errors`.

A *marker* is a string column. It is NULL for a row that has passed its filters. Otherwise, it has
one word for each filter that failed, with the filter's ID and arguments. Joins store markers, so
savepoints contain them. A marker has no error in it, because the error may be temporary.
"""

from __future__ import annotations

import base64
import io
import logging
import pickle
from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from flowyarn.table.functions.time_zones import time_zone
from flowyarn.table.plan.expressions import Expression, UserCall, walk
from flowyarn.table.plan.filter_rules import is_volatile
from flowyarn.table.runtime.evaluation.rows import RowFunction, row_filter
from flowyarn.table.runtime.evaluation.user_functions import UserFunctions

if TYPE_CHECKING:
    from flowyarn.datastream.runtime_context import RuntimeContext

_log = logging.getLogger(__name__)

#: The result of an `Attempt` for a row that does not satisfy the condition.
REJECTED: Final = ""


class Attempt:
    """A scalar function that evaluates a condition, and returns `REJECTED` or a marker.

    Args:
        condition: A condition on the arguments of the function.
        filter_id: A digest that changes only if the query changes its filters.
        zone: The name of the session time zone.
    """

    vectorized = True
    only_reads = False

    def __init__(self, condition: Expression, filter_id: str, zone: str) -> None:
        self.condition = condition
        self.filter_id = filter_id
        self._zone = zone

    def __getstate__(self) -> dict[str, Any]:
        """Exclude the compiled condition, which each task builds for itself."""
        return {name: value for name, value in vars(self).items() if name != "passes"}

    @cached_property
    def passes(self) -> RowFunction:
        """A function that evaluates the condition for rows of arguments, and may raise."""
        return row_filter(self.condition, time_zone(self._zone))

    def is_deterministic(self) -> bool:
        """Return whether equal arguments have equal results."""
        return not is_volatile(self.condition)

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user-defined functions of the condition."""
        UserFunctions([self.condition]).open(runtime_context)

    def close(self) -> None:
        """Close the user-defined functions of the condition."""
        UserFunctions([self.condition]).close()

    def of_columns(self, columns: Sequence[Sequence[Any]], length: int) -> list[str | None]:
        """Return the result for each of `length` rows."""
        rows, passes = list(zip(*columns, strict=True)) or [()] * length, self.passes
        calls = [node for node in walk(self.condition) if isinstance(node, UserCall)]
        if calls and not any(call.function.vectorized for call in calls):
            return [self._result(passes, row) for row in rows]  # never repeats a call
        try:
            return [None if passed else REJECTED for passed in passes(rows)]
        except Exception:
            return [self._result(passes, row) for row in rows]

    def _result(self, passes: RowFunction, row: tuple[Any, ...]) -> str | None:
        try:
            return None if passes([row])[0] else REJECTED
        except Exception:
            stream = io.BytesIO()
            pickler = pickle.Pickler(stream, 5)
            pickler.fast = True  # a retraction must have the same marker as its row
            pickler.dump(row)
            return f"{self.filter_id}:{base64.b64encode(stream.getvalue()).decode()} "


class Recheck:
    """A scalar function that evaluates the failed filters of a marker again, and may raise."""

    vectorized = False
    only_reads = False

    def __init__(self, attempts: Sequence[Attempt]) -> None:
        self._attempts = {attempt.filter_id: attempt for attempt in attempts}
        self._opened: list[Attempt] = []
        self._has_warned = False

    def is_deterministic(self) -> bool:
        """Return True, so that the rows are not stored for their retractions."""
        return True

    def open(self, runtime_context: RuntimeContext) -> None:
        """Retain the context, so that the filters' functions are opened only if one has failed."""
        self._context = runtime_context

    def close(self) -> None:
        """Close the functions that were opened."""
        while self._opened:
            self._opened.pop().close()

    def eval(self, marker: str) -> bool:
        """Return whether the row passes the filters now."""
        for word in marker.split():
            filter_id, _, arguments = word.partition(":")
            attempt = self._attempts.get(filter_id)
            if attempt is None:  # the row has never passed a filter that an upgrade has replaced
                if not self._has_warned:
                    self._has_warned = True
                    _log.warning(
                        "Discarding restored rows for which a filter raised an error, because the "
                        "query's filters or the Python version of their lambdas have changed"
                    )
                return False
            if attempt not in self._opened:
                attempt.open(self._context)
                self._opened.append(attempt)
            if not attempt.passes([pickle.loads(base64.b64decode(arguments))])[0]:
                return False
        return True
