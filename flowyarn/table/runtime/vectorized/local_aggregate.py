"""Vectorized pre-aggregation with Arrow, which combines records by key before the shuffle.

Flink calls this the local phase of an aggregation. As in Flink, floats are summed in a different
order than in row-by-row processing.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.records.data_types import DataType
from flowyarn.table.functions.type_rules import INTEGERS, STRING_TYPES
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.windows import Windows
from flowyarn.table.runtime.operators.aggregation import Partial

if TYPE_CHECKING:
    import pyarrow as pa

_KEYS: Final = (*INTEGERS, *STRING_TYPES, "BOOLEAN", "DATE", "TIMESTAMP")
_SUMMED: Final = (*INTEGERS, "DOUBLE")
_COMPARED: Final = (*INTEGERS, *STRING_TYPES, "DATE", "TIMESTAMP")

#: The limit of signed 64-bit integers.
_LONG: Final = 2**63


def may_combine(
    types: Sequence[DataType],
    keys: tuple[int, ...],
    aggregates: tuple[Aggregate, ...],
    windows: Windows | None,
) -> bool:
    """Return whether Arrow can compute the aggregates with SQL semantics.

    The resulting accumulators must also match those of `Aggregator`.
    """
    if keys != tuple(range(len(keys))) or (windows is not None and windows.kind == "SESSION"):
        return False
    if any(types[key].name not in _KEYS for key in keys):
        return False
    for aggregate in aggregates:
        type_names = [types[index].name for index in aggregate.arguments]
        supported = {
            "COUNT": len(type_names) <= 1,
            "SUM": type_names and type_names[0] in _SUMMED,
            "AVG": type_names and type_names[0] in _SUMMED,
            "MIN": type_names and type_names[0] in _COMPARED,
            "MAX": type_names and type_names[0] in _COMPARED,
        }.get(aggregate.name)
        if (
            not supported
            or aggregate.distinct
            or aggregate.condition is not None
            or aggregate.function is not None
        ):
            return False
    return True


class LocalAggregate:
    """Computes partial aggregates (`Partial`) from Arrow record batches.

    Args:
        type_info: The type of the records.
        keys: The number of leading columns that form the key.
        windows: The windows over the column `time`, or None for a non-windowed aggregation.
    """

    def __init__(
        self,
        type_info: TypeInformation,
        keys: int,
        aggregates: tuple[Aggregate, ...],
        windows: Windows | None,
        time: int | None,
    ) -> None:
        self.type_info = type_info
        self._keys = keys
        self._aggregates = aggregates
        self._windows = windows
        self._time = time

    def of_columns(self, batches: list[pa.RecordBatch]) -> list[Partial] | None:
        """Return one `Partial` per key, or per key and window slice if the aggregation has windows.

        Returns None if only row-by-row processing produces the exact result.
        """
        import pyarrow as pa

        input_table = pa.Table.from_batches(batches)
        columns = {f"k{index}": input_table.column(index) for index in range(self._keys)}
        if self._windows is not None:
            ends = self._slice_ends(input_table)
            if ends is None:
                return None
            columns["end"] = ends
        names = list(columns)
        aggregations: list[tuple[Any, str]] = [([], "count_all")]
        for number, aggregate in enumerate(self._aggregates):
            if not aggregate.arguments:
                continue
            column = input_table.column(aggregate.arguments[0])
            if aggregate.name in ("SUM", "AVG") and not _sums_fit(column):
                return None
            if aggregate.name in ("MIN", "MAX") and _has_nan(column):
                return None
            columns[f"a{number}"] = column
            functions = {"COUNT": ("count",), "MIN": ("min",), "MAX": ("max",)}
            for function in functions.get(aggregate.name, ("sum", "count")):
                aggregations.append((f"a{number}", function))
        table = pa.table(columns)
        combined = table.group_by(names, use_threads=False).aggregate(aggregations)
        lists = {name: combined.column(name).to_pylist() for name in combined.column_names}
        counts = lists["count_all"]
        states = [
            self._states(number, aggregate, lists)
            for number, aggregate in enumerate(self._aggregates)
        ]
        groups = zip(counts, *states, strict=True)
        group_ends = lists["end"] if self._windows is not None else [0] * len(counts)
        keys = [lists[f"k{index}"] for index in range(self._keys)]
        return list(map(Partial, zip(*keys, group_ends, groups, strict=True)))

    def _states(self, number: int, aggregate: Aggregate, lists: dict[str, list[Any]]) -> list[Any]:
        """Return the aggregate's accumulator for each group, in the format of its `Kernel`."""
        if not aggregate.arguments:
            return lists["count_all"]
        if aggregate.name in ("COUNT", "MIN", "MAX"):
            return lists[f"a{number}_{aggregate.name.lower()}"]
        sums, counts = lists[f"a{number}_sum"], lists[f"a{number}_count"]
        return [(total if count else 0, count) for total, count in zip(sums, counts, strict=True)]

    def _slice_ends(self, table: pa.Table) -> pa.Array | None:
        """Return the end of each record's slice in milliseconds, or None if any time is NULL."""
        import numpy as np
        import pyarrow as pa

        assert self._time is not None and self._windows is not None
        column = table.column(self._time)
        if column.null_count:
            return None
        times = column.cast(pa.timestamp("ms"), safe=False).cast(pa.int64()).to_numpy()
        length, offset = self._windows.slice_ms, self._windows.offset_ms
        return pa.array(times - np.mod(times - offset, length) + length)


def _has_nan(column: pa.ChunkedArray) -> bool:
    """Return whether the column contains NaN, which Arrow's min and max ignore."""
    import pyarrow as pa
    import pyarrow.compute as pc

    return pa.types.is_floating(column.type) and bool(pc.any(pc.is_nan(column)).as_py())


def _sums_fit(column: pa.ChunkedArray) -> bool:
    """Return whether every partial sum of the column is guaranteed to fit in 64 bits."""
    import pyarrow as pa
    import pyarrow.compute as pc

    if not pa.types.is_integer(column.type):
        return True
    extremes = pc.min_max(column).as_py()
    if extremes["min"] is None:
        return True
    return bool(max(-extremes["min"], extremes["max"]) * len(column) < _LONG)
