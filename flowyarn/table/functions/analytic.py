"""Window functions that depend on a row's position, such as RANK, NTILE, and LEAD."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Any, Final

from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.functions.aggregates import AGGREGATES
from flowyarn.table.functions.registry import built_ins
from flowyarn.table.functions.type_rules import with_nullability

_BIGINT: Final = DataTypes.BIGINT(False)
_DOUBLE: Final = DataTypes.DOUBLE(False)

#: Function name -> (minimum number of arguments, maximum number of arguments, function that infers
#: the result type).
ANALYTIC_FUNCTIONS: Final[dict[str, tuple[int, int, Callable[[Sequence[DataType]], DataType]]]] = {
    "ROW_NUMBER": (0, 0, lambda _: _BIGINT),
    "RANK": (0, 0, lambda _: _BIGINT),
    "DENSE_RANK": (0, 0, lambda _: _BIGINT),
    "PERCENT_RANK": (0, 0, lambda _: _DOUBLE),
    "CUME_DIST": (0, 0, lambda _: _DOUBLE),
    "NTILE": (1, 1, lambda _: _BIGINT),
    "LAG": (1, 3, lambda types: with_nullability(types[0], True)),
    "LEAD": (1, 3, lambda types: with_nullability(types[0], True)),
}


def function_names() -> list[str]:
    """Return the sorted names of all built-in functions."""
    return sorted(
        [name for name in (*built_ins(), *AGGREGATES, *ANALYTIC_FUNCTIONS) if name[0].isalpha()]
    )


def evaluate_analytic_function(
    name: str,
    arguments: Sequence[int],
    rows: Sequence[tuple[Any, ...]],
    peers: Sequence[tuple[int, int]],
) -> list[Any]:
    """Evaluate a function from `ANALYTIC_FUNCTIONS` for each row of a partition.

    Args:
        name: The function name.
        arguments: The indexes of the row fields that hold the arguments.
        rows: The rows of one partition, sorted.
        peers: For each row, the start and exclusive end index of the rows with the same sort key.
    """
    count = len(rows)
    match name:
        case "ROW_NUMBER":
            return list(range(1, count + 1))
        case "RANK":
            return [first + 1 for first, _ in peers]
        case "DENSE_RANK":
            return list(accumulate([int(first == n) for n, (first, _) in enumerate(peers)]))
        case "PERCENT_RANK":
            return [first / max(count - 1, 1) for first, _ in peers]
        case "CUME_DIST":
            return [last / count for _, last in peers]
        case "NTILE":
            buckets = rows[0][arguments[0]]
            size, larger = divmod(count, buckets)
            sizes = [size + (n < larger) for n in range(min(buckets, count))]
            return [n for n, size in enumerate(sizes, start=1) for _ in range(size)]
    values = []
    for number, row in enumerate(rows):
        distance = row[arguments[1]] if len(arguments) > 1 else 1
        index = number + distance if name == "LEAD" else number - distance
        if 0 <= index < count:
            values.append(rows[index][arguments[0]])
        else:
            values.append(row[arguments[2]] if len(arguments) > 2 else None)
    return values
