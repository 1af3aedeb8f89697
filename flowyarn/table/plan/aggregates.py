"""Aggregation relations, which produce one row per key or per key and window."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from flowyarn.records.data_types import DataType, RowField
from flowyarn.table.plan.relations import PROCTIME, ROWTIME, SingleRel, listed
from flowyarn.table.plan.traits import OF_ALL, Traits, columns_of
from flowyarn.table.plan.windows import WindowColumns, Windows, window_fields


@dataclass(frozen=True)
class Aggregate:
    """A call of an aggregate function on input columns.

    Attributes:
        name: The name in `flowyarn.table.functions.aggregates`, or the name by which the query
            calls a user-defined function.
        arguments: The indices of the argument columns in the input.
        condition: The index of the filter column. Only rows for which it is true are aggregated.
        function: The user-defined `AggregateFunction`, or None for a built-in function.
    """

    name: str
    arguments: tuple[int, ...]
    data_type: DataType
    distinct: bool = False
    condition: int | None = None
    function: Any = None

    def __str__(self) -> str:
        distinct = "DISTINCT " if self.distinct else ""
        where = "" if self.condition is None else f" FILTER ${self.condition}"
        arguments = listed(f"${argument}" for argument in self.arguments)
        return f"{self.name}({distinct}{arguments or '*'}){where}"


@dataclass(frozen=True, eq=False)
class GroupAggregate(SingleRel):
    """An aggregation by key, whose columns are the keys followed by the aggregates.

    A key's row is updated whenever one of its aggregates changes.
    """

    keys: tuple[int, ...]
    aggregates: tuple[Aggregate, ...]
    labels: tuple[str, ...]

    @property
    def fields(self) -> tuple[RowField, ...]:
        types = [self.input.fields[key].data_type for key in self.keys]
        types += [aggregate.data_type for aggregate in self.aggregates]
        return tuple(
            [RowField(name, data_type) for name, data_type in zip(self.labels, types, strict=True)]
        )

    @cached_property
    def traits(self) -> Traits:
        groups = columns_of(*range(len(self.keys)))
        return Traits(is_updating=True, order=groups, keys=groups, times={}, window=None)

    @property
    def summary(self) -> str:
        keys = listed(self.input.names[key] for key in self.keys)
        return f"GroupAggregate(groupBy=[{keys}], select=[{listed(self.aggregates)}])"


@dataclass(frozen=True, eq=False)
class WindowAggregate(SingleRel):
    """An aggregation by key and window.

    The output columns are the keys, `window_start`, `window_end`, `window_time` and the aggregates.

    Attributes:
        windows: The windows to assign by the `time` column. If None, the rows are already assigned
            to windows, and the `time` column contains the window end.
    """

    keys: tuple[int, ...]
    aggregates: tuple[Aggregate, ...]
    labels: tuple[str, ...]
    time: int
    windows: Windows | None

    @property
    def in_event_time(self) -> bool:
        """Whether the windows close in event time rather than processing time."""
        if self.windows is None:
            assert self.input.window is not None, "the input must already be windowed"
            return self.input.window.in_event_time
        return self.input.times[self.time] == ROWTIME

    @property
    def fields(self) -> tuple[RowField, ...]:
        types = [self.input.fields[key].data_type for key in self.keys]
        types += [aggregate.data_type for aggregate in self.aggregates]
        fields = [
            RowField(name, data_type) for name, data_type in zip(self.labels, types, strict=True)
        ]
        count, window = len(self.keys), window_fields(self.window.in_local_time)
        return (*fields[:count], *window, *fields[count:])

    @property
    def window(self) -> WindowColumns:
        start = len(self.keys)
        if self.windows is None:
            assert self.input.window is not None, "the input must already be windowed"
            return replace(self.input.window, start=start, end=start + 1)
        in_local_time = self.input.types[self.time].name == "TIMESTAMP_LTZ"
        return WindowColumns(start, start + 1, self.in_event_time, in_local_time, self.windows)

    @cached_property
    def traits(self) -> Traits:
        """Insert-only traits, because each window emits its result once, when it closes."""
        end = self.window.end
        return Traits(
            is_updating=False,
            order=OF_ALL,
            keys=columns_of(*range(end + 1)),
            times={end + 1: ROWTIME if self.in_event_time else PROCTIME},
            window=self.window,
        )

    @property
    def summary(self) -> str:
        keys = listed(self.input.names[key] for key in self.keys)
        window = self.windows or "of the rows"
        return (
            f"WindowAggregate(groupBy=[{keys}], window=[{window}], "
            f"select=[{listed(self.aggregates)}])"
        )
