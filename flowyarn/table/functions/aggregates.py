"""Aggregates of SQL: what is kept of the values of a group, and what follows from it.

Whoever adds a value owns the state, and goes on with what is returned; two states that are merged
stay as they are. NULL is no value: it never comes here. Each aggregate can take values back, and so
serves streams whose rows change, too.
"""

from __future__ import annotations

import json
import math
import operator
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any, Final

from flowyarn.errors import SqlError
from flowyarn.records.conversion import all_fit
from flowyarn.records.data_types import EXACT, DataType, DataTypes
from flowyarn.table.functions.not_a_number import (
    findable,
    given,
    greater,
    greatest,
    least,
    lesser,
    place_of,
)
from flowyarn.table.functions.operators import divide, fitting
from flowyarn.table.functions.type_rules import FLOATS, NUMBERS, TEXTS, with_nullability

#: Integer types -> the codes of `struct` by which overflows are found.
_CODES: Final = {"TINYINT": "b", "SMALLINT": "h", "INT": "i", "BIGINT": "q"}


class Kernel(ABC):
    """An aggregate of values.

    Attributes:
        start: the state of a group without values.
    """

    start: Any = None

    @abstractmethod
    def add(self, state: Any, value: Any) -> Any:
        """The state with one more value; of several arguments that is a tuple."""

    @abstractmethod
    def retract(self, state: Any, value: Any) -> Any:
        """The state without a value that was added."""

    @abstractmethod
    def merge(self, state: Any, other: Any) -> Any:
        """The state of two groups together, the other one's values behind this one's."""

    def result(self, state: Any) -> Any:
        """The aggregate's value."""
        return state

    def merge_each(self, states: Sequence[Any], others: Sequence[Any]) -> list[Any]:
        """`merge` for many groups: each state with the other one at its place."""
        return list(map(self.merge, states, others))

    def results(self, states: Sequence[Any]) -> list[Any]:
        """`result` for many groups."""
        return list(map(self.result, states))


class Count(Kernel):
    """How many values there are."""

    start = 0

    def add(self, state: int, value: Any) -> int:
        return state + 1

    def retract(self, state: int, value: Any) -> int:
        return state - 1

    def merge(self, state: int, other: int) -> int:
        return state + other

    def merge_each(self, states: Sequence[int], others: Sequence[int]) -> list[int]:
        return list(map(operator.add, states, others))

    def results(self, states: Sequence[int]) -> list[int]:
        return list(states)


class Sum(Kernel):
    """The sum, and how many values are in it: without any it is NULL."""

    start = (0, 0)

    def __init__(self, result: DataType) -> None:
        self._fit = fitting(result)
        self._is_decimal = result.name == "DECIMAL"
        #: The `struct` code of the result's integer type; None for other types.
        self._code = _CODES.get(result.name)

    def add(self, state: tuple[Any, int], value: Any) -> tuple[Any, int]:
        """The sum with a value."""
        if type(value) is Decimal:
            return EXACT.add(state[0], value), state[1] + 1
        return state[0] + value, state[1] + 1

    def retract(self, state: tuple[Any, int], value: Any) -> tuple[Any, int]:
        """The sum without a value."""
        if type(value) is Decimal:
            return EXACT.subtract(state[0], value), state[1] - 1
        return state[0] - value, state[1] - 1

    def merge(self, state: tuple[Any, int], other: tuple[Any, int]) -> tuple[Any, int]:
        total, count = self.add(state, other[0])
        return total, count - 1 + other[1]

    def result(self, state: tuple[Any, int]) -> Any:
        if not state[1]:
            return None
        return state[0] if self._fit is None else self._fit(state[0])

    def merge_each(self, states: Sequence[Any], others: Sequence[Any]) -> list[Any]:
        if self._is_decimal:
            return super().merge_each(states, others)
        return [
            (total + more, count + further)
            for (total, count), (more, further) in zip(states, others, strict=True)
        ]

    def results(self, states: Sequence[Any]) -> list[Any]:
        fits = self._fit is None
        if self._code is not None:
            fits = all_fit(self._code, [total for total, _ in states])
        return (
            [total if count else None for total, count in states]
            if fits
            else super().results(states)
        )


class SumOrZero(Sum):
    """The sum; 0 without values."""

    def result(self, state: tuple[Any, int]) -> Any:
        return super().result((state[0], 1))

    def results(self, states: Sequence[Any]) -> list[Any]:
        return super().results([(total, 1) for total, _ in states])


class Average(Sum):
    """The sum divided by the number of values."""

    def result(self, state: tuple[Any, int]) -> Any:
        """The quotient in its type: of whole numbers it is one, too."""
        total, count = state
        if not count:
            return None
        quotient = divide(total, count)
        return quotient if self._fit is None else self._fit(quotient)

    def results(self, states: Sequence[Any]) -> list[Any]:
        return list(map(self.result, states))


class Extreme(Kernel):
    """The least or greatest value of rows that stay."""

    def __init__(self, choose: Callable[..., Any]) -> None:
        self._choose = choose

    def add(self, state: Any, value: Any) -> Any:
        return value if state is None else self._choose(state, value)

    def retract(self, state: Any, value: Any) -> Any:
        """Nothing is taken back here."""
        raise AssertionError("values stay")

    def merge(self, state: Any, other: Any) -> Any:
        return state if other is None else self.add(state, other)

    def merge_each(self, states: Sequence[Any], others: Sequence[Any]) -> list[Any]:
        choose = self._choose
        return [
            state if other is None else other if state is None else choose(state, other)
            for state, other in zip(states, others, strict=True)
        ]


class _Counted(Kernel):
    """How often there is each value, as it is `findable`: what needs all if some may go."""

    def add(self, state: dict[Any, int] | None, value: Any) -> dict[Any, int]:
        """With a value."""
        counts, value = {} if state is None else state, findable(value)
        counts[value] = counts.get(value, 0) + 1
        return counts

    def retract(self, state: dict[Any, int] | None, value: Any) -> dict[Any, int]:
        """Without it."""
        counts, value = {} if state is None else state, findable(value)
        left = counts.get(value, 0) - 1
        if left:
            counts[value] = left
        else:
            del counts[value]
        return counts

    def merge(self, state: dict[Any, int] | None, other: dict[Any, int] | None) -> Any:
        counts = dict(state or {})
        for value, count in (other or {}).items():
            counts[value] = counts.get(value, 0) + count
        return counts


class RetractableExtreme(_Counted):
    """The least or greatest value of rows that may go."""

    def __init__(self, choose: Callable[..., Any]) -> None:
        self._choose = choose

    def result(self, state: dict[Any, int] | None) -> Any:
        return self._choose(state) if state else None


class MultisetOf(_Counted):
    """How often there is each value, as a MULTISET."""

    def result(self, state: dict[Any, int] | None) -> dict[Any, int]:
        """A copy: the state goes on."""
        return {given(value): count for value, count in (state or {}).items()}


class _Listed(Kernel):
    """All values, in their order."""

    start = ()

    def add(self, state: tuple[Any, ...], value: Any) -> tuple[Any, ...]:
        """With a value behind them."""
        return (*state, value)

    def retract(self, state: tuple[Any, ...], value: Any) -> tuple[Any, ...]:
        """Without it."""
        place = place_of(value, state)
        return state[:place] + state[place + 1 :]

    def merge(self, state: tuple[Any, ...], other: tuple[Any, ...]) -> tuple[Any, ...]:
        return state + other


class ArrayOf(_Listed):
    """An array of the values."""

    def result(self, state: tuple[Any, ...]) -> list[Any] | None:
        """The values; NULL without any."""
        return list(state) or None


class SingleValue(_Listed):
    """The only value."""

    def result(self, state: tuple[Any, ...]) -> Any:
        """The value; NULL without any.

        Raises:
            SqlError: there are several.
        """
        if len(state) > 1:
            raise SqlError(
                "a query that stands for one value gives several rows",
                hint="take an aggregate such as MAX(...) of them, or write a JOIN",
            )
        return state[0] if state else None


class JoinedTexts(_Listed):
    """Texts with something between them."""

    def result(self, state: tuple[Any, ...]) -> str | None:
        if not state:
            return None
        if isinstance(state[0], tuple):
            return str(state[0][1]).join([text for text, _ in state])
        return ",".join(state)


class JsonArrayOf(_Listed):
    """A JSON array of values that are JSON already."""

    def result(self, state: tuple[str, ...]) -> str:
        """The array as a text."""
        return f"[{','.join(state)}]"


class JsonObjectOf(_Listed):
    """A JSON object of keys, and values that are JSON already."""

    def result(self, state: tuple[tuple[str, str], ...]) -> str:
        """The object as a text.

        Raises:
            SqlError: a key is there twice.
        """
        keys = [key for key, _ in state]
        if len(set(keys)) < len(keys):
            raise SqlError(
                f"JSON_OBJECTAGG found the key {max(keys, key=keys.count)!r} twice",
                hint="a JSON object has each key once: group by it, too, or use JSON_ARRAYAGG",
            )
        members = [f"{json.dumps(key, ensure_ascii=False)}:{value}" for key, value in state]
        return f"{{{','.join(members)}}}"


class FirstOrLast(Kernel):
    """The first or last value of rows that stay."""

    def __init__(self, first: bool) -> None:
        self._first = first

    def add(self, state: Any, value: Any) -> Any:
        return value if state is None or not self._first else state

    def retract(self, state: Any, value: Any) -> Any:
        """Nothing is taken back here."""
        raise AssertionError("values stay")

    def merge(self, state: Any, other: Any) -> Any:
        return state if other is None else self.add(state, other)


class RetractableFirstOrLast(_Listed):
    """The first or last value of rows that may go."""

    def __init__(self, first: bool) -> None:
        self._place = 0 if first else -1

    def result(self, state: tuple[Any, ...]) -> Any:
        return state[self._place] if state else None


class Lag(Kernel):
    """The value so many rows before, NULL among them."""

    start = ()

    def add(self, state: tuple[Any, ...], value: Any) -> tuple[Any, ...]:
        """With the values of a row: what is asked for, how far back, what stands for none."""
        back = value[1] if len(value) > 1 else 1
        return (*state, value)[-back - 1 :]

    def retract(self, state: tuple[Any, ...], value: Any) -> tuple[Any, ...]:
        """A frame has no effect."""
        return state

    def merge(self, state: tuple[Any, ...], other: tuple[Any, ...]) -> tuple[Any, ...]:
        """Rows are not merged."""
        raise AssertionError("rows come one by one")

    def result(self, state: tuple[Any, ...]) -> Any:
        """The value, or what stands for none."""
        last = state[-1]
        back = last[1] if len(last) > 1 else 1
        if len(state) == back + 1:
            return state[0][0]
        return last[2] if len(last) > 2 else None


class Deviation(Kernel):
    """Variance or standard deviation, by the sums of values and squares."""

    start = (0, 0.0, 0.0)

    def __init__(self, result: DataType, of_sample: bool, root: bool) -> None:
        self._fit = fitting(result)
        whole = result.name not in ("DECIMAL", *FLOATS)
        self._kind = Decimal if result.name == "DECIMAL" else int if whole else float
        self._of_sample = of_sample
        self._root = root

    def add(self, state: tuple[int, float, float], value: Any) -> tuple[int, float, float]:
        """With a value."""
        number = float(value)
        return state[0] + 1, state[1] + number, state[2] + number * number

    def retract(self, state: tuple[int, float, float], value: Any) -> tuple[int, float, float]:
        """Without it."""
        number = float(value)
        return state[0] - 1, state[1] - number, state[2] - number * number

    def merge(self, state: tuple[int, float, float], other: Any) -> tuple[int, float, float]:
        return state[0] + other[0], state[1] + other[1], state[2] + other[2]

    def result(self, state: tuple[int, float, float]) -> Any:
        count, total, squares = state
        degrees = count - self._of_sample
        if degrees <= 0:
            return None
        variance = max(0.0, squares - total * total / count) / degrees
        deviation = math.sqrt(variance) if self._root else variance
        return deviation if self._fit is None else self._fit(self._kind(deviation))


class Distinct(Kernel):
    """Another aggregate of each value once."""

    start = None

    def __init__(self, inner: Kernel) -> None:
        self._inner = inner

    def add(self, state: Any, value: Any) -> Any:
        """With a value, if it is new."""
        start: tuple[dict[Any, int], Any] = ({}, self._inner.start)
        counts, inner = start if state is None else state
        key = findable(value)
        seen = counts.get(key, 0)
        counts[key] = seen + 1
        return counts, inner if seen else self._inner.add(inner, value)

    def retract(self, state: Any, value: Any) -> Any:
        """Without a value, if it was the last of its kind."""
        (counts, inner), key = state, findable(value)
        counts[key] -= 1
        if counts[key]:
            return counts, inner
        del counts[key]
        return counts, self._inner.retract(inner, value)

    def merge(self, state: Any, other: Any) -> Any:
        """The values of both, each once."""
        if other is None or state is None:
            return state if other is None else other
        counts, inner = dict(state[0]), state[1]
        for value, count in other[0].items():
            if value not in counts:
                inner = self._inner.add(inner, given(value))
            counts[value] = counts.get(value, 0) + count
        return counts, inner

    def result(self, state: Any) -> Any:
        return self._inner.result(self._inner.start if state is None else state[1])


class UserAggregateKernel(Kernel):
    """An `AggregateFunction` of the user's; its accumulators may change."""

    def __init__(self, function: Any) -> None:
        self._function = function

    def add(self, state: Any, value: Any) -> Any:
        """Accumulate; `value` has all arguments."""
        accumulator = self._function.create_accumulator() if state is None else state
        self._function.accumulate(accumulator, *value)
        return accumulator

    def retract(self, state: Any, value: Any) -> Any:
        accumulator = self._function.create_accumulator() if state is None else state
        self._function.retract(accumulator, *value)
        return accumulator

    def merge(self, state: Any, other: Any) -> Any:
        """Merge into a new accumulator: others may hold these."""
        accumulator = self._function.create_accumulator()
        self._function.merge(accumulator, [one for one in (state, other) if one is not None])
        return accumulator

    def result(self, state: Any) -> Any:
        accumulator = self._function.create_accumulator() if state is None else state
        return self._function.get_value(accumulator)


# ----------------------------------------------------------------------------------- by name


def _number(types: Sequence[DataType]) -> DataType | None:
    return with_nullability(types[0], True) if types[0].name in NUMBERS else None


def _sum_type(types: Sequence[DataType]) -> DataType | None:
    if types[0].name == "DECIMAL":
        return DataTypes.DECIMAL(38, types[0].parameters[1])
    return _number(types)


def _average_type(types: Sequence[DataType]) -> DataType | None:
    if types[0].name == "DECIMAL":
        return DataTypes.DECIMAL(38, max(6, types[0].parameters[1]))
    return _number(types)


def _same(types: Sequence[DataType]) -> DataType:
    return with_nullability(types[0], True)


def _texts(types: Sequence[DataType]) -> DataType | None:
    return DataTypes.STRING() if all(data_type.name in TEXTS for data_type in types) else None


def _json_object(types: Sequence[DataType]) -> DataType | None:
    return DataTypes.STRING(False) if types[0].name in TEXTS else None


def _array(types: Sequence[DataType]) -> DataType:
    return DataTypes.ARRAY(types[0])


def _multiset(types: Sequence[DataType]) -> DataType | None:
    """Of values that have a hash in Python."""
    has_hash = types[0].name not in ("ARRAY", "MAP", "MULTISET", "ROW")
    return DataTypes.MULTISET(types[0], False) if has_hash else None


#: Name of an aggregate -> the number of its arguments at most, and the function that gives the type
#: of its result.
AGGREGATES: Final[dict[str, tuple[int, Callable[[Sequence[DataType]], DataType | None]]]] = {
    "COUNT": (1, lambda _: DataTypes.BIGINT(False)),
    "SUM": (1, _sum_type),
    "SUM0": (1, lambda types: (found := _sum_type(types)) and with_nullability(found, False)),
    "AVG": (1, _average_type),
    "MIN": (1, _same),
    "MAX": (1, _same),
    "FIRST_VALUE": (1, _same),
    "LAST_VALUE": (1, _same),
    "LISTAGG": (2, _texts),
    "SINGLE_VALUE": (1, _same),
    "ARRAY_AGG": (1, _array),
    "COLLECT": (1, _multiset),
    "JSON_ARRAYAGG": (1, lambda _: DataTypes.STRING(False)),
    "JSON_OBJECTAGG": (2, _json_object),
    "STDDEV": (1, _average_type),
    "STDDEV_SAMP": (1, _average_type),
    "STDDEV_POP": (1, _average_type),
    "VARIANCE": (1, _average_type),
    "VAR_SAMP": (1, _average_type),
    "VAR_POP": (1, _average_type),
}


def kernel(name: str, result: DataType, retracts: bool) -> Kernel:
    """A built-in aggregate; `retracts`: rows may be taken back."""
    match name:
        case "COUNT":
            return Count()
        case "SUM":
            return Sum(result)
        case "SUM0":
            return SumOrZero(result)
        case "AVG":
            return Average(result)
        case "MIN" | "MAX":
            if retracts:
                return RetractableExtreme(least if name == "MIN" else greatest)
            return Extreme(lesser if name == "MIN" else greater)
        case "FIRST_VALUE" | "LAST_VALUE":
            first = name == "FIRST_VALUE"
            return RetractableFirstOrLast(first) if retracts else FirstOrLast(first)
        case "LAG":
            return Lag()
        case "LISTAGG":
            return JoinedTexts()
        case "SINGLE_VALUE":
            return SingleValue()
        case "ARRAY_AGG":
            return ArrayOf()
        case "COLLECT":
            return MultisetOf()
        case "JSON_ARRAYAGG":
            return JsonArrayOf()
        case "JSON_OBJECTAGG":
            return JsonObjectOf()
    return Deviation(result, not name.endswith("POP"), name.startswith("STDDEV"))
