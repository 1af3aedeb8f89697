"""Relations that go by an order of rows, or by which one came last; see `relations.py`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any

from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType, DataTypes, RowField
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.expressions import (
    Expression,
)
from flowyarn.table.plan.relations import SingleRel, listed
from flowyarn.table.plan.traits import (
    OF_ALL,
    OF_NONE,
    Traits,
    columns_of,
    either,
)
from flowyarn.table.plan.windows import waiting_for

if TYPE_CHECKING:
    pass


@dataclass(frozen=True)
class Order:
    """A column to sort by."""

    column: int
    descending: bool = False
    nulls_first: bool = True

    def __str__(self) -> str:
        return f"${self.column} {'DESC' if self.descending else 'ASC'}"


@dataclass(frozen=True, eq=False)
class Rank(SingleRel):
    """The rows of each key from one place to another in an order.

    Attributes:
        keys: columns; none: there is one order for all.
        first, last: places from 1 on; `last` None: to the end.
        numbered: a last column has the place.
        latest_first: of rows that are equal in the order, the later one stands first.
        windowed: keys have a window: results come when it ends.
    """

    keys: tuple[int, ...]
    order: tuple[Order, ...]
    first: int = 1
    last: int | None = None
    numbered: bool = False
    latest_first: bool = False
    windowed: bool = False

    @property
    def fields(self) -> tuple[RowField, ...]:
        """The input's, and the place."""
        number = (RowField("$rank", DataTypes.BIGINT(False)),) if self.numbered else ()
        return (*self.input.fields, *number)

    @property
    def by_time(self) -> bool:
        """Whether rows are ranked as time goes on: once it has come so far, none has another place.

        LIMIT does not wait for that: what there is comes at once, and may be replaced.
        """
        if self.windowed or self.input.is_updating or len(self.order) != 1:
            return False
        first, is_limit = self.order[0], not self.keys and not self.numbered
        return not is_limit and first.column in self.input.times and not first.descending

    @property
    def _times(self) -> Mapping[int, str]:
        """Those of rows that are not pushed out."""
        return waiting_for(self.input, self.order[0].column) if self.by_time else self.input.times

    @cached_property
    def traits(self) -> Traits:
        """A later row may push others out; where time orders them, none does."""
        given = self.input.traits
        is_updating = bool(self.order) or given.is_updating
        if self.windowed or self.by_time:
            is_updating = False
        keys = OF_NONE if self.numbered and is_updating else given.keys
        if self.numbered:
            keys = either(keys, columns_of(*self.keys, len(self.input.fields)))
        if self.first == self.last:
            keys = either(keys, columns_of(*self.keys))
        return Traits(
            is_updating=is_updating,
            order=columns_of(*self.keys) if is_updating else OF_ALL,
            keys=keys,
            times={} if is_updating else self._times,
            window=None if is_updating else given.window,
        )

    @property
    def summary(self) -> str:
        """Keys, order and places."""
        keys = listed(self.input.names[key] for key in self.keys)
        takes_first = self.by_time and (self.first, self.last) != (1, None)
        name = "WindowRank" if self.windowed else "TimeRank" if takes_first else "Rank"
        last = "" if self.last is None else self.last
        return (
            f"{name}(partitionBy=[{keys}], orderBy=[{listed(self.order)}], "
            f"range=[{self.first}..{last}])"
        )


@dataclass(frozen=True, eq=False)
class Sort(SingleRel):
    """All rows in an order: at the end of a bounded input, or by event time."""

    order: tuple[Order, ...]

    @cached_property
    def traits(self) -> Traits:
        """Rows come when none before them can change; sorted by time, they come as it goes on."""
        given, first = self.input.traits, self.order[0]
        by_time = not given.is_updating and not first.descending and first.column in given.times
        return Traits(
            is_updating=False,
            order=OF_ALL,
            keys=given.keys,
            times=waiting_for(self.input, first.column) if by_time else {},
            window=given.window if by_time else None,
        )

    @property
    def summary(self) -> str:
        return f"Sort(orderBy=[{listed(self.order)}])"


@dataclass(frozen=True)
class Frame:
    """Which rows around a row count for it.

    Attributes:
        unit: "ROWS", or "RANGE": rows that are equal in the order count together.
        first, last: where it begins and ends: so many rows behind the row, or so much behind its
            value in the order; negative: before it. None: it has no end there.
    """

    unit: str = "RANGE"
    first: Any = None
    last: Any = 0

    def __str__(self) -> str:
        ends = [
            "UNBOUNDED" if one is None else "CURRENT ROW" if not one else str(one)
            for one in (self.first, self.last)
        ]
        return f"{self.unit} BETWEEN {' AND '.join(ends)}"


@dataclass(frozen=True, eq=False)
class OverAggregate(SingleRel):
    """Each row with functions of the rows around it.

    Attributes:
        obstacle: why a row's result is not known when it comes; None: it is.
    """

    keys: tuple[int, ...]
    order: tuple[Order, ...]
    aggregates: tuple[Aggregate, ...]
    frame: Frame
    obstacle: SqlError | None = None

    @property
    def fields(self) -> tuple[RowField, ...]:
        """The input's, and the functions'."""
        added = [
            RowField(f"$over{n}", aggregate.data_type)
            for n, aggregate in enumerate(self.aggregates)
        ]
        return (*self.input.fields, *added)

    @cached_property
    def traits(self) -> Traits:
        """The input's; rows wait for the time that they are ordered by."""
        given = self.input.traits
        times = waiting_for(self.input, self.order[0].column) if self.order else given.times
        return replace(given, times=times)

    @property
    def summary(self) -> str:
        """Keys, order and functions."""
        keys = listed(self.input.names[key] for key in self.keys)
        return (
            f"OverAggregate(partitionBy=[{keys}], orderBy=[{listed(self.order)}], "
            f"window=[{self.frame}], select=[{listed(self.aggregates)}])"
        )


@dataclass(frozen=True)
class MatchValue:
    """A value of the rows that a match has.

    Attributes:
        variable: whose rows; "": those of all.
        values: of each row: what is picked, or the aggregate's arguments.
        from_end: counted from the last row on; else from the first.
        offset: how many rows before or behind that one; where there is none, it is NULL.
        aggregate: of all rows, over `values`; None: it is the value of one row.
    """

    variable: str
    values: tuple[Expression, ...]
    from_end: bool = True
    offset: int = 0
    aggregate: Aggregate | None = None

    @property
    def data_type(self) -> DataType:
        """The type of the value, which may be NULL."""
        from flowyarn.table.functions.type_rules import with_nullability

        if self.aggregate is not None:
            return self.aggregate.data_type
        return with_nullability(self.values[0].data_type, True)

    def __str__(self) -> str:
        name = "LAST" if self.from_end else "FIRST"
        what = self.aggregate or f"{name}({listed(self.values)}, {self.offset})"
        return f"{self.variable or '*'}.{what}"


@dataclass(frozen=True)
class Variable:
    """A part of a row pattern.

    Attributes:
        least, most: how many rows it stands for; `most` None: any number.
        picks: what its condition is computed from.
        condition: over these; None: any row will do.
    """

    name: str
    least: int
    most: int | None
    greedy: bool
    picks: tuple[MatchValue, ...] = ()
    condition: Expression | None = None

    def __str__(self) -> str:
        count = f"{{{self.least},{'' if self.most is None else self.most}}}"
        where = "" if self.condition is None else f" AS {self.condition} OF {listed(self.picks)}"
        return f"{self.name}{count}{'' if self.greedy else '?'}{where}"


@dataclass(frozen=True, eq=False)
class Match(SingleRel):
    """What is picked of the rows that follow a pattern: the keys, and the picks.

    Attributes:
        order: the first column is a time attribute.
        skip, skip_to: as in the syntax tree.
        within_ms: a match takes less time; None: any.
    """

    keys: tuple[int, ...]
    order: tuple[Order, ...]
    variables: tuple[Variable, ...]
    skip: str
    skip_to: str
    within_ms: int | None
    picks: tuple[MatchValue, ...]

    @property
    def fields(self) -> tuple[RowField, ...]:
        """The keys, and the picks."""
        picked = [RowField(f"$pick{n}", pick.data_type) for n, pick in enumerate(self.picks)]
        return (*[self.input.fields[key] for key in self.keys], *picked)

    @cached_property
    def traits(self) -> Traits:
        """Matches come, and stay; the time of one is that of its last row."""
        time = self.order[0].column
        last = MatchValue("", (self.input.reference(time),))
        time_kind, width = self.input.times[time], len(self.keys)
        times = {width + place: time_kind for place, pick in enumerate(self.picks) if pick == last}
        return Traits(is_updating=False, order=OF_ALL, keys=OF_NONE, times=times, window=None)

    @property
    def summary(self) -> str:
        """Keys, order and pattern."""
        keys = listed(self.input.names[key] for key in self.keys)
        within = "" if self.within_ms is None else f", within=[{self.within_ms} ms]"
        return (
            f"Match(partitionBy=[{keys}], orderBy=[{listed(self.order)}], "
            f"measures=[{listed(self.picks)}], after=[SKIP {self.skip} {self.skip_to}]{within}, "
            f"pattern=[{' '.join(map(str, self.variables))}])"
        )


@dataclass(frozen=True, eq=False)
class ChangelogNormalize(SingleRel):
    """The changes of a table of which only the latest rows are known: its key's row before comes
    first."""

    keys: tuple[int, ...]

    @cached_property
    def traits(self) -> Traits:
        key = columns_of(*self.keys)
        return Traits(is_updating=True, order=key, keys=key, times={}, window=None)

    @property
    def summary(self) -> str:
        return f"ChangelogNormalize(key=[{listed(self.input.names[key] for key in self.keys)}])"


@dataclass(frozen=True, eq=False)
class Upserts(SingleRel):
    """The rows of a table by its key, where changes of one row may overtake each other."""

    keys: tuple[int, ...]

    @cached_property
    def traits(self) -> Traits:
        key = columns_of(*self.keys)
        return Traits(is_updating=True, order=key, keys=key, times={}, window=None)

    @property
    def summary(self) -> str:
        return f"SinkMaterializer(key=[{listed(self.names[key] for key in self.keys)}])"
