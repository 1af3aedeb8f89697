"""Relations of two inputs; see `relations.py`."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from flowyarn.records.data_types import RowField
from flowyarn.table.plan.expressions import (
    Expression,
    origin,
)
from flowyarn.table.plan.relations import PROCTIME, Relation, SingleRel, TableScan, listed
from flowyarn.table.plan.traits import (
    OF_ALL,
    OF_NONE,
    Family,
    Traits,
    columns_of,
    either,
    joined,
    renamed,
    shifted_family,
    without,
)
from flowyarn.table.plan.windows import waiting_for

if TYPE_CHECKING:
    pass


@dataclass(frozen=True)
class Interval:
    """How near to each other the event times of joined rows are.

    Attributes:
        lower_ms, upper_ms: how far the right time may be before and after the left one.
        left, right: the columns that have them.
    """

    lower_ms: int
    upper_ms: int
    left: int
    right: int

    @property
    def reach_ms(self) -> int:
        """How far a row may be behind the watermark when its last partner comes."""
        return max(self.upper_ms, -self.lower_ms, 0)

    def __str__(self) -> str:
        return f"{self.lower_ms}..{self.upper_ms} ms"


@dataclass(frozen=True, eq=False)
class Join(Relation):
    """Pairs of rows.

    Attributes:
        kind: "INNER", "LEFT", "RIGHT", "FULL", "SEMI" or "ANTI".
        keys: what is equal: of the columns of the left input, and of those of the right one.
        condition: what must be true besides, of the columns of both.
        windowed: both have windows, which are equal: results come when these end.
        interval: how near their times are to each other: rows are only kept as long.
    """

    kind: str
    left: Relation
    right: Relation
    keys: tuple[tuple[Expression, Expression], ...]
    condition: Expression | None = None
    windowed: bool = False
    interval: Interval | None = None

    @property
    def inputs(self) -> tuple[Relation, ...]:
        return self.left, self.right

    @property
    def fields(self) -> tuple[RowField, ...]:
        """Those of both; of the side that may be missing with NULL."""
        if self.kind in ("SEMI", "ANTI"):
            return self.left.fields
        left = _nullable(self.left.fields, self.kind in ("RIGHT", "FULL"))
        return (*left, *_nullable(self.right.fields, self.kind in ("LEFT", "FULL")))

    @cached_property
    def traits(self) -> Traits:
        """See `_order` and `_keys`; rows of joined windows, and of times near each other, stay."""
        left, right, width = self.left.traits, self.right.traits, len(self.left.fields)
        stays = self.windowed or self.interval is not None
        is_updating = not stays and (
            self.kind not in ("INNER", "SEMI") or left.is_updating or right.is_updating
        )
        left_times, right_times = left.times, right.times
        if self.interval is not None:
            left_times = waiting_for(self.left, self.interval.left)
            right_times = waiting_for(self.right, self.interval.right)
        times = {} if self.kind in ("RIGHT", "FULL") else dict(left_times)
        if self.kind in ("INNER", "RIGHT"):
            times |= {column + width: time_kind for column, time_kind in right_times.items()}
        window = left.window if self.windowed and self.kind != "FULL" else None
        if window is not None and self.kind == "RIGHT":
            assert right.window is not None, "both have windows"
            start, end = right.window.start + width, right.window.end + width
            window = replace(right.window, start=start, end=end)
        return Traits(
            is_updating=is_updating,
            order=self._order if is_updating else OF_ALL,
            keys=self._keys,
            times={
                column: time_kind
                for column, time_kind in times.items()
                if stays or time_kind == PROCTIME
            },
            window=window,
        )

    @property
    def summary(self) -> str:
        equal = listed(f"{left} = {right}" for left, right in self.keys)
        where = "" if self.condition is None else f", where=[{self.condition}]"
        name = "WindowJoin" if self.windowed else "IntervalJoin" if self.interval else "Join"
        bounds = "" if self.interval is None else f", bounds=[{self.interval}]"
        return f"{name}(joinType=[{self.kind}], keys=[{equal}]{bounds}{where})"

    @cached_property
    def _equal(self) -> list[tuple[int | None, int | None]]:
        """The columns of both inputs, by their places here, that are equal; None: no column is."""
        width, pairs = len(self.left.fields), []
        for left, right in self.keys:
            place = origin(right)
            pairs.append((origin(left), None if place is None else place + width))
        return pairs

    @property
    def _order(self) -> Family:
        """A key's subtask tells of all its pairs, if it hears of both rows in order."""
        left, right = self.left.traits.order, self.right.traits.order
        if self.kind in ("SEMI", "ANTI"):
            return joined(left, *[_any_of([one]) for one, _ in self._equal])
        # In an outer join the columns of the side that may be missing cannot tell to which key a
        # row belongs.
        by_key = {
            "INNER": [_any_of(pair) for pair in self._equal],
            "LEFT": [_any_of([one]) for one, _ in self._equal],
            "RIGHT": [_any_of([other]) for _, other in self._equal],
            "FULL": [joined(_any_of([one]), _any_of([other])) for one, other in self._equal],
        }[self.kind]
        right = shifted_family(right, len(self.left.fields))
        return self._in_other_words(joined(left, right, *by_key))

    @property
    def _keys(self) -> Family:
        """A pair is known by both rows' keys; by that of one which has one partner at most."""
        left = self.left.traits.keys
        if self.kind in ("SEMI", "ANTI"):
            return left
        right = shifted_family(self.right.traits.keys, len(self.left.fields))
        if self.kind == "FULL":
            # A row without a right partner and one without a left partner could both be all NULL.
            # So a unique key must include a column that is never NULL.
            fields = (*self.left.fields, *self.right.fields)
            never_null = {n for n, field in enumerate(fields) if not field.data_type.nullable}
            return frozenset([columns for columns in joined(left, right) if columns & never_null])
        lefts, rights = zip(*self._equal, strict=True) if self._equal else ((), ())
        by_left = joined(left, without(right, rights))
        by_right = joined(right, without(left, lefts))
        keys = {"LEFT": by_left, "RIGHT": by_right}.get(self.kind, either(by_left, by_right))
        return self._in_other_words(keys)

    def _in_other_words(self, family: Family) -> Family:
        """The family also by the columns that have the same values; a missing side's have not."""
        others: dict[int, set[int]] = {}
        for left, right in self._equal:
            if left is not None and right is not None:
                if self.kind in ("INNER", "LEFT"):
                    others.setdefault(right, {right}).add(left)
                if self.kind in ("INNER", "RIGHT"):
                    others.setdefault(left, {left}).add(right)
        return renamed(family, lambda column: others.get(column, (column,)))


def _any_of(columns: Iterable[int | None]) -> Family:
    """Each of some columns by itself, but for those that are none."""
    return frozenset(frozenset({column}) for column in columns if column is not None)


def _nullable(fields: tuple[RowField, ...], nullable: bool) -> tuple[RowField, ...]:
    from flowyarn.table.functions.type_rules import with_nullability

    if not nullable:
        return fields
    return tuple(
        [replace(field, data_type=with_nullability(field.data_type, True)) for field in fields]
    )


@dataclass(frozen=True, eq=False)
class LookupJoin(SingleRel):
    """Each row with those that a table outside has for it when the row comes.

    Attributes:
        kind: "INNER" or "LEFT".
        table: what is asked, with the columns that it gives.
        keys: of the rows' columns, and the names of the table's that are equal to them.
        retry: how often the table is asked again if it has none, and how long before (ms).
    """

    kind: str
    table: TableScan
    keys: tuple[tuple[Expression, str], ...]
    condition: Expression | None
    retry: tuple[int, int] | None = None

    @property
    def fields(self) -> tuple[RowField, ...]:
        """Those of both; of the table with NULL, if it may have no row."""
        return (*self.input.fields, *_nullable(self.table.fields, self.kind == "LEFT"))

    @cached_property
    def traits(self) -> Traits:
        """The input's; a row stays one if the table is asked by its key."""
        key = self.table.table.schema.primary_key
        asked_by_key = key and set(key) <= {name for _, name in self.keys}
        given = self.input.traits
        return given if asked_by_key else replace(given, keys=OF_NONE)

    @property
    def summary(self) -> str:
        equal = listed(f"{value} = {name}" for value, name in self.keys)
        return f"LookupJoin(table=[{self.table.name}], joinType=[{self.kind}], lookup=[{equal}])"


@dataclass(frozen=True, eq=False)
class TemporalJoin(Relation):
    """Each row with what a table's row of the same key was at its time.

    Attributes:
        kind: "INNER" or "LEFT".
        keys: what is equal: of the columns of the left input, and of those of the table.
        left_time: the event time of each row.
        right_time: from when on a row of the table holds.
    """

    kind: str
    left: Relation
    right: Relation
    keys: tuple[tuple[Expression, Expression], ...]
    condition: Expression | None
    left_time: int
    right_time: int

    @property
    def inputs(self) -> tuple[Relation, ...]:
        return self.left, self.right

    @property
    def fields(self) -> tuple[RowField, ...]:
        """Those of both; of the table with NULL, if it may have no row."""
        return (*self.left.fields, *_nullable(self.right.fields, self.kind == "LEFT"))

    @cached_property
    def traits(self) -> Traits:
        """The left input's: a row has one version at most, which stays the same."""
        given = self.left.traits
        columns = [origin(left) for left, _ in self.keys]
        joined_by = OF_NONE if None in columns else columns_of(*columns)  # type: ignore[arg-type]
        order = joined(given.order, joined_by) if given.is_updating else OF_ALL
        return replace(given, order=order, times=waiting_for(self.left, self.left_time))

    @property
    def summary(self) -> str:
        equal = listed(f"{left} = {right}" for left, right in self.keys)
        return f"TemporalJoin(joinType=[{self.kind}], keys=[{equal}])"
