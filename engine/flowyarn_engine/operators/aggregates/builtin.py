"""The built-in aggregates. Each class defines its per-key state and computes a result from it.

For most aggregates, the state is the aggregated value itself. An average stores `(sum, count)`, and
`min_by` and `max_by` store `(value, record)`.

For row input, the states are stored in a dict by key, which `add` updates in a single loop. For
columnar input, they are stored in NumPy arrays (see the `arrays` module). Each aggregate specifies
the NumPy function that updates these arrays, and how to convert between array elements and states.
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

#: Every integer up to this magnitude is exactly representable as a float.
_EXACT_MAX: Final = 2**53

States = dict[Any, Any]
Values = Sequence[Any]


class Aggregate(ABC):
    """A built-in aggregate over one field.

    Attributes:
        kind: The aggregate's name, as in `FieldAggregate`.
        field: The aggregated field, as in `FieldAggregate`.
        read: Extracts the values to aggregate from a list of records.
        keeps_record: Whether the result is a whole record.
        ufunc: The name of the NumPy function that adds a value to an array element, or None if
            there is no such function.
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
            The aggregate value of each record's key after that record.

        Raises:
            ProgramError: If the values cannot be added or compared.
        """
        values = self.read(rows)
        try:
            return self.add_values(states, keys, values, rows)
        except TypeError as error:
            raise self.not_computable(values, rows, error) from error

    @abstractmethod
    def add_values(self, states: States, keys: Values, values: Values, rows: Values) -> list[Any]:
        """Add records like `add`, using values that were already extracted from them."""

    def start(self, value: Any, record: Any) -> Any:
        """Return the state for a single record whose aggregated field is `value`."""
        return value

    @abstractmethod
    def merge(self, a: Any, b: Any) -> Any:
        """Merge two states; the records of `a` precede those of `b`."""

    def results(self, states: list[Any]) -> list[Any]:
        """Return the result value of each state."""
        return states

    # ---------------------------------------------------------------------------------- arrays

    def of_arrays(self, accumulators: Array, counts: Callable[[], Array]) -> Array:
        """Return the result values for arrays of accumulators and record counts."""
        return accumulators

    def to_states(self, accumulators: list[Any], counts: list[int]) -> list[Any]:
        """Convert accumulators and record counts, read from NumPy arrays, to per-key states."""
        return accumulators

    def from_states(self, states: list[Any]) -> tuple[list[Any], list[int] | None]:
        """Convert states to accumulators and record counts (None if the states have no counts)."""
        return states, None

    def not_computable(self, values: Values, rows: Values, error: TypeError) -> ProgramError:
        """Return the error to raise for values that cannot be added or compared."""
        kinds = list(map(type, values))
        usual = max(set(kinds), key=kinds.count)
        # Pick a sample record for the error message. A record whose value has a different type than
        # most others is the likely cause.
        odd = next(
            (row for row, value_class in zip(rows, kinds, strict=True) if value_class is not usual),
            rows[0],
        )
        names = ", ".join(sorted({value_class.__name__ for value_class in kinds}))
        return ProgramError(
            f"cannot compute {self.kind}({self.field!r}) of values of type {names}",
            detail=f"{error}; sample record: {short(odd)}",
            hint="aggregate a numeric field (or, for min and max, a field whose values all have "
            "the same type)",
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
        # Python integers are unbounded, so wrap the sums to fit the 64-bit arrays.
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

    def of_arrays(self, accumulators: Array, counts: Callable[[], Array]) -> Array:
        return counts()

    def to_states(self, accumulators: list[Any], counts: list[int]) -> list[Any]:
        return counts

    def from_states(self, states: list[Any]) -> tuple[list[Any], list[int] | None]:
        return [0] * len(states), states


class _Average(Aggregate):
    """The `avg` aggregate, which stores `(sum, count)` for each key.

    For integers, the exact sum is divided by the count and the result is rounded only once, as with
    Python's `/`.
    """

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

    def of_arrays(self, accumulators: Array, counts: Callable[[], Array]) -> Array:
        import numpy as np

        divisors = counts()
        results: Array = accumulators / divisors
        if accumulators.dtype.kind != "f":
            large = np.flatnonzero((accumulators > _EXACT_MAX) | (accumulators < -_EXACT_MAX))
            if len(large):
                states = self.to_states(accumulators[large].tolist(), divisors[large].tolist())
                results[large] = self.results(states)
        return results

    def to_states(self, accumulators: list[Any], counts: list[int]) -> list[Any]:
        return list(zip(accumulators, counts, strict=True))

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
    """The `min_by` and `max_by` aggregates: the record with the smallest or largest value.

    Attributes:
        least: Whether to select the smallest value rather than the largest.
        first: Whether the first record wins a tie rather than the last.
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
    """Create the implementation of the aggregate that `spec` describes."""
    return _KINDS[spec.kind](spec)
