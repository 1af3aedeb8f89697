"""PERCENTILE for the operators that compute a result after each batch or row.

The state counts the canonical forms of the aggregate's arguments, which are `(value, percentage)`
or `(value, percentage, frequency)`. A small state is a dict that is sorted for each result. A large
state is a B+ tree, ordered by value, in which an entry occupies `count * frequency` positions. The
frequency is 1 by default, and an entry with a negative count or frequency has no positions. One
descent then finds the value of a rank.

>>> counts = _Frequencies(entries=None)
>>> counts[10, 0.5, 1] = 2  # positions 0 and 1
>>> counts[20, 0.5, 3] = 1  # positions 2 to 4
>>> [counts._value_at(rank) for rank in range(1, 6)], counts.percentile()
([10.0, 10.0, 20.0, 20.0, 20.0], 20.0)
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from flowyarn.records.data_types import DataType
from flowyarn.table.functions.aggregates import Kernel, Percentile, percentile_of
from flowyarn.table.functions.canonical_values import from_canonical
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.stateful.collections import Entries
from flowyarn.table.runtime.stateful.kernels import Growing, stored_kernel
from flowyarn.table.runtime.stateful.trees import NAN_FORM, SortedCounts

#: The indices of the arguments in a form.
_VALUE: Final = 0
_PERCENTAGE: Final = 1
_FREQUENCY: Final = 2


class _Frequencies(SortedCounts):
    """The counts of `Percentile`, in which each occurrence of a value has a position."""

    kind = "frequencies"

    def _key_of(self, form: Any) -> Any:
        is_nan = form[_VALUE] is NAN_FORM
        return is_nan, form  # NaN is the greatest number

    def _weight(self, key: Any) -> int:
        _, form = key
        frequency: int = form[_FREQUENCY] if len(form) > _FREQUENCY else 1
        return max(frequency, 0)

    def _form_at(self, position: int) -> Any:
        _, leaf, offset = self._locate(position)
        for key, count in zip(leaf.keys, leaf.values, strict=True):
            offset -= count * self._weight(key)
            if offset < 0:
                _, form = key
                return form
        raise AssertionError("the position must exist")

    def _value_at(self, rank: int) -> float:
        return float(from_canonical(self._form_at(rank - 1)[_VALUE]))

    def percentile(self) -> Any:
        if not self._size:
            return None
        percentage = from_canonical(self._form_at(0)[_PERCENTAGE])
        return percentile_of(self._value_at, self._size, percentage)


class _Percentile(Growing):
    """Kernel for PERCENTILE that finds a rank without sorting."""

    def result(self, state: Any) -> Any:
        return state.percentile() if type(state) is _Frequencies else self._kernel.result(state)


def running_kernel(
    aggregate: Aggregate, types: Sequence[DataType], retracts: bool, entries: Entries
) -> Kernel:
    """Like `stored_kernel`, for repeated results. For one result, sorting beats a tree."""
    kernel = stored_kernel(aggregate, types, retracts, entries)
    return _Percentile(kernel, entries, _Frequencies) if isinstance(kernel, Percentile) else kernel
