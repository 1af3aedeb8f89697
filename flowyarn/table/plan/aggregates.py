"""Relations of groups: one row for the rows of a key, or of a key and a window."""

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
    """An aggregate of some columns.

    Attributes:
        name: in `flowyarn.table.functions.aggregates`, or as the query calls a user's.
        arguments: columns of the input.
        condition: a column; only rows for which it is true count.
        function: an `AggregateFunction` of the user's.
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
    """Aggregates by key: keys come first, then the aggregates. A change of one changes its row."""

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
    """Aggregates by key and window: keys, the window's three columns, and the aggregates.

    Attributes:
        windows: by the column `time`; None: rows have their window, whose end is in `time`.
    """

    keys: tuple[int, ...]
    aggregates: tuple[Aggregate, ...]
    labels: tuple[str, ...]
    time: int
    windows: Windows | None

    @property
    def in_event_time(self) -> bool:
        """Whether windows end by event time."""
        if self.windows is None:
            assert self.input.window is not None, "rows have a window"
            return self.input.window.in_event_time
        return self.input.times[self.time] == ROWTIME

    @property
    def fields(self) -> tuple[RowField, ...]:
        """Keys, the window and aggregates."""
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
            assert self.input.window is not None, "rows have a window"
            return replace(self.input.window, start=start, end=start + 1)
        in_local_time = self.input.types[self.time].name == "TIMESTAMP_LTZ"
        return WindowColumns(start, start + 1, self.in_event_time, in_local_time, self.windows)

    @cached_property
    def traits(self) -> Traits:
        """The result of a window comes once, when it is over."""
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
        """Keys, aggregates and windows."""
        keys = listed(self.input.names[key] for key in self.keys)
        window = self.windows or "of the rows"
        return (
            f"WindowAggregate(groupBy=[{keys}], window=[{window}], "
            f"select=[{listed(self.aggregates)}])"
        )
