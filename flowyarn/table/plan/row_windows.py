"""Windows of so many rows, which only the Table API has: `Tumble.over(row_interval(10))`."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import Final

from flowyarn.records.data_types import RowField
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.relations import PROCTIME, SingleRel, listed
from flowyarn.table.plan.traits import OF_ALL, OF_NONE, Traits

#: The internal function for windows by row count in GROUP BY: column, step to the next window,
#: size.
ROW_WINDOWS: Final = "$ROWS"


@dataclass(frozen=True)
class RowWindows:
    """Which rows of a key belong together.

    Attributes:
        size: how many a window has.
        step: how many rows after a window the next one begins.
    """

    size: int
    step: int


@dataclass(frozen=True, eq=False)
class RowWindowAggregate(SingleRel):
    """Aggregates by key of so many rows each: keys, then aggregates.

    Windows that lack rows have no result.

    Attributes:
        time: the column in whose order rows are counted; PROCTIME: as they come.
    """

    keys: tuple[int, ...]
    aggregates: tuple[Aggregate, ...]
    labels: tuple[str, ...]
    time: int
    windows: RowWindows

    @property
    def as_they_come(self) -> bool:
        """Whether rows are counted as they come."""
        return self.input.times.get(self.time) == PROCTIME

    @property
    def fields(self) -> tuple[RowField, ...]:
        types = [self.input.fields[key].data_type for key in self.keys]
        types += [aggregate.data_type for aggregate in self.aggregates]
        return tuple(
            [RowField(name, data_type) for name, data_type in zip(self.labels, types, strict=True)]
        )

    @cached_property
    def traits(self) -> Traits:
        """The result of a window comes once, and a key has many."""
        return Traits(is_updating=False, order=OF_ALL, keys=OF_NONE, times={}, window=None)

    @property
    def summary(self) -> str:
        """Keys, aggregates and windows."""
        keys = listed(self.input.names[key] for key in self.keys)
        return (
            f"RowWindowAggregate(groupBy=[{keys}], size=[{self.windows.size} rows], "
            f"step=[{self.windows.step} rows], select=[{listed(self.aggregates)}])"
        )
