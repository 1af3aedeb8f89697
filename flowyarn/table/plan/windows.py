"""Windows of time: which there are, and rows that belong to them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from math import gcd
from typing import Final

from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.plan.relations import ROWTIME, Calc, Relation, SingleRel
from flowyarn.table.plan.traits import Traits, columns_of, joined

#: The names of the columns that windows add to a row.
WINDOW_COLUMNS: Final = ("window_start", "window_end", "window_time")


@dataclass(frozen=True)
class WindowColumns:
    """Which columns say to what window a row belongs; `time` may be gone.

    Attributes:
        in_event_time: windows end when event time has come so far; else when clocks have.
        in_local_time: the columns are what clocks show: windows go by a TIMESTAMP_LTZ.
        windows: which there are.
    """

    start: int
    end: int
    in_event_time: bool
    in_local_time: bool
    windows: Windows


@dataclass(frozen=True)
class Windows:
    """Which windows a time belongs to.

    Attributes:
        kind: "TUMBLE", "HOP", "CUMULATE" or "SESSION".
        size_ms: how long a window is; of a session, the gap that ends it.
        step_ms: from one window to the next, or of a cumulative one to the next longer one.
    """

    kind: str
    size_ms: int
    step_ms: int
    offset_ms: int = 0

    @cached_property
    def slice_ms(self) -> int:
        """The longest time such that each window consists of whole ones."""
        return gcd(self.size_ms, self.step_ms)

    def __str__(self) -> str:
        step = "" if self.kind in ("TUMBLE", "SESSION") else f", step=[{self.step_ms} ms]"
        name = "gap" if self.kind == "SESSION" else "size"
        return f"{self.kind}({name}=[{self.size_ms} ms]{step})"


@dataclass(frozen=True, eq=False)
class AssignWindows(SingleRel):
    """Each row with each window that it belongs to, by a column of time.

    Attributes:
        keys: columns; rows that differ in them have sessions of their own.
    """

    windows: Windows
    time: int
    keys: tuple[int, ...] = ()

    @property
    def fields(self) -> tuple[RowField, ...]:
        """The input's, and the window's."""
        return (*self.input.fields, *window_fields(self.window.in_local_time))

    @property
    def window(self) -> WindowColumns:
        start = len(self.input.fields)
        in_local_time = self.input.types[self.time].name == "TIMESTAMP_LTZ"
        in_event_time = self.input.times[self.time] == ROWTIME
        return WindowColumns(start, start + 1, in_event_time, in_local_time, self.windows)

    @cached_property
    def traits(self) -> Traits:
        """A row is there once for each of its windows; the last moment of that is its time."""
        given, start = self.input.traits, len(self.input.fields)
        of_one_window = self.windows.kind in ("TUMBLE", "SESSION")
        return replace(
            given,
            keys=given.keys if of_one_window else joined(given.keys, columns_of(start, start + 1)),
            times={start + 2: given.times[self.time]},
            window=self.window,
        )

    @property
    def summary(self) -> str:
        return f"WindowTableFunction(window=[{self.windows}], time=[{self.input.names[self.time]}])"


def waiting_for(rows: Relation, column: int) -> Mapping[int, str]:
    """The times of rows that wait until the time in a column has come.

    Behind a join by intervals rows have several event times: the others may be over by then.
    """
    if rows.times.get(column) != ROWTIME:
        return rows.times
    same = {column}
    if isinstance(rows, Calc):
        same = {n for n, (_, one) in enumerate(rows.columns) if one == rows.columns[column][1]}
    return {
        one: time_kind
        for one, time_kind in rows.times.items()
        if one in same or time_kind != ROWTIME
    }


def window_fields(in_local_time: bool) -> tuple[RowField, ...]:
    """The columns that windows add; see `WindowColumns`."""
    moment = DataTypes.TIMESTAMP(3, False)
    last = DataTypes.TIMESTAMP_LTZ(3, False) if in_local_time else moment
    types = (moment, moment, last)
    return tuple(
        [RowField(name, data_type) for name, data_type in zip(WINDOW_COLUMNS, types, strict=True)]
    )
