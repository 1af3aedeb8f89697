"""The built-in aggregates, each a class: what it keeps of a key's records, and what that gives.

What is kept for a key is its *state*: the value itself; for an average `(sum, count)`, for min_by
and max_by `(value, record)`. States stand in a dict, which `add` brings up to date in one loop; or,
while records come as columns, in arrays (see `arrays`). An aggregate says by which function of
numpy values are added there, and how states get into arrays and out of them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.datastream.operator_specs import FieldAggregate
from flowyarn.errors import ProgramError
from flowyarn.records.conversion import all_fit, wrapped
from flowyarn.system.text import short

if TYPE_CHECKING:
    import numpy.typing as npt

    Array = npt.NDArray[Any]

#: Every integer up to this size has an exact float.
_EXACT_MAX: Final = 2**53

States = dict[Any, Any]
Values = Sequence[Any]


class Aggregate(ABC):
    """One aggregate of one field.

    Attributes:
        kind, field: as in its FieldAggregate.
        read: gives the aggregated values of records.
        keeps_record: what it gives is a whole record.
        ufunc: numpy's function that adds a value to what an array holds; None where there is none.
    """

    keeps_record = False
    ufunc: str | None = None

    def __init__(self, spec: FieldAggregate) -> None:
        from flowyarn.common.fields import reader

        self.kind = spec.kind
        self.field = spec.field
        self.read: Callable[[Values], Values] = (
            (lambda rows: rows) if spec.field is None else reader((spec.field,))
        )

    # ----------------------------------------------------------------------------------- dicts

    def add(self, states: States, keys: Values, rows: Values) -> list[Any]:
        """Add records to the states of their keys.

        Returns:
            The key's value after each record.

        Raises:
            ProgramError: values cannot be added or compared.
        """
        values = self.read(rows)
        try:
            return self.add_values(states, keys, values, rows)
        except TypeError as error:
            raise self.not_computable(values, rows, error) from error

    @abstractmethod
    def add_values(self, states: States, keys: Values, values: Values, rows: Values) -> list[Any]:
        """As `add`, given the aggregated values of the records too."""

    def start(self, value: Any, record: Any) -> Any:
        """The state of one record, given its aggregated value."""
        return value

    @abstractmethod
    def merge(self, a: Any, b: Any) -> Any:
        """The state of the records of two states, of which those of `a` came first."""

    def results(self, states: list[Any]) -> list[Any]:
        """The values that states give."""
        return states

    # ---------------------------------------------------------------------------------- arrays

    def of_arrays(self, kept: Array, counts: Callable[[], Array]) -> Array:
        """The values that arrays give: what was kept, and of how many records."""
        return kept

    def to_states(self, kept: list[Any], counts: list[int]) -> list[Any]:
        """What arrays hold, as states."""
        return kept

    def from_states(self, states: list[Any]) -> tuple[list[Any], list[int] | None]:
        """What arrays hold for states; and of how many records they are, if they know it."""
        return states, None

    def not_computable(self, values: Values, rows: Values, error: TypeError) -> ProgramError:
        """What to raise where values cannot be added or compared."""
        kinds = list(map(type, values))
        usual = max(set(kinds), key=kinds.count)
        # The record to blame is most likely the one whose type differs from the majority.
        odd = next(
            (row for row, value_class in zip(rows, kinds, strict=True) if value_class is not usual),
            rows[0],
        )
        names = ", ".join(sorted({value_class.__name__ for value_class in kinds}))
        return ProgramError(
            f"cannot compute {self.kind}({self.field!r}) of values of type {names}",
            detail=f"{error}; a record: {short(odd)}",
            hint="aggregate a field that holds numbers (or, for min and max, values of one type)",
        )


class _Sum(Aggregate):
    ufunc = "add"

    def add_values(self, states: States, keys: Values, values: Values, rows: Values) -> list[Any]:
        out: list[Any] = []
        get = states.get
        for key, value in zip(keys, values, strict=True):
            before = get(key)
            if before is not None:
                value = before + value
            states[key] = value
            out.append(value)  # binding `out.append` to a local name would be slower here
        return out

    def merge(self, a: Any, b: Any) -> Any:
        return a + b

    def from_states(self, states: list[Any]) -> tuple[list[Any], list[int] | None]:
        # A sum of Python integers has no limit, one of 64-bit integers has.
        if not all_fit("q", states):
            states = [wrapped(state, 64) if type(state) is int else state for state in states]
        return states, None


class _Count(Aggregate):
    def add_values(self, states: States, keys: Values, values: Values, rows: Values) -> list[Any]:
        out: list[Any] = []
        get, append = states.get, out.append
        for key in keys:
            states[key] = count = get(key, 0) + 1
            append(count)
        return out

    def start(self, value: Any, record: Any) -> Any:
        return 1

    def merge(self, a: Any, b: Any) -> Any:
        return a + b

    def of_arrays(self, kept: Array, counts: Callable[[], Array]) -> Array:
        return counts()

    def to_states(self, kept: list[Any], counts: list[int]) -> list[Any]:
        return counts

    def from_states(self, states: list[Any]) -> tuple[list[Any], list[int] | None]:
        return [0] * len(states), states


class _Average(Aggregate):
    """Of the true total, however large, and rounded once: as Python divides integers."""

    ufunc = "add"

    def add_values(self, states: States, keys: Values, values: Values, rows: Values) -> list[Any]:
        out: list[Any] = []
        get, append = states.get, out.append
        for key, value in zip(keys, values, strict=True):
            before = get(key)
            total, count = (value, 1) if before is None else (before[0] + value, before[1] + 1)
            states[key] = (total, count)
            append(total / count)
        return out

    def start(self, value: Any, record: Any) -> Any:
        return value, 1

    def merge(self, a: Any, b: Any) -> Any:
        return a[0] + b[0], a[1] + b[1]

    def results(self, states: list[Any]) -> list[Any]:
        return [total / count for total, count in states]

    def of_arrays(self, kept: Array, counts: Callable[[], Array]) -> Array:
        import numpy as np

        divisors = counts()
        results: Array = kept / divisors
        if kept.dtype.kind != "f":
            large = np.flatnonzero((kept > _EXACT_MAX) | (kept < -_EXACT_MAX))
            if len(large):
                states = self.to_states(kept[large].tolist(), divisors[large].tolist())
                results[large] = self.results(states)
        return results

    def to_states(self, kept: list[Any], counts: list[int]) -> list[Any]:
        return list(zip(kept, counts, strict=True))

    def from_states(self, states: list[Any]) -> tuple[list[Any], list[int] | None]:
        return [total for total, _ in states], [count for _, count in states]


class _Extreme(Aggregate):
    """The smallest or the largest value."""

    def __init__(self, spec: FieldAggregate) -> None:
        super().__init__(spec)
        self._least = spec.kind in ("min", "min_by")
        self.ufunc = "minimum" if self._least else "maximum"

    def add_values(self, states: States, keys: Values, values: Values, rows: Values) -> list[Any]:
        out: list[Any] = []
        get, append, least = states.get, out.append, self._least
        for key, value in zip(keys, values, strict=True):
            before = get(key)
            if before is None or (value < before if least else value > before):
                states[key] = before = value
            append(before)
        return out

    def merge(self, a: Any, b: Any) -> Any:
        return b if (b < a if self._least else b > a) else a


class MinMaxBy(Aggregate):
    """min_by and max_by: the record with the smallest or the largest value.

    Attributes:
        least: it is the smallest.
        first: of records with equal values the first one counts, not the last.
    """

    keeps_record = True

    def __init__(self, spec: FieldAggregate) -> None:
        super().__init__(spec)
        self.least = spec.kind == "min_by"
        self.first = spec.first

    def add_values(self, states: States, keys: Values, values: Values, rows: Values) -> list[Any]:
        out: list[Any] = []
        get, append, least, first = states.get, out.append, self.least, self.first
        for key, value, row in zip(keys, values, rows, strict=True):
            before = get(key)
            if before is None:
                states[key] = before = (value, row)
            else:
                extreme = before[0]
                better = value < extreme if least else value > extreme
                if better or (not first and value == extreme):
                    states[key] = before = (value, row)
            append(before[1])
        return out

    def start(self, value: Any, record: Any) -> Any:
        return value, record

    def merge(self, a: Any, b: Any) -> Any:
        better = b[0] < a[0] if self.least else b[0] > a[0]
        return b if better or (not self.first and b[0] == a[0]) else a

    def results(self, states: list[Any]) -> list[Any]:
        return [record for _, record in states]


_KINDS: Final[dict[str, type[Aggregate]]] = {
    "sum": _Sum,
    "count": _Count,
    "avg": _Average,
    "min": _Extreme,
    "max": _Extreme,
    "min_by": MinMaxBy,
    "max_by": MinMaxBy,
}


def aggregate_of(spec: FieldAggregate) -> Aggregate:
    """What carries an aggregate out."""
    return _KINDS[spec.kind](spec)
