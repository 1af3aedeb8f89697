"""Row patterns: the conditions of their variables, and what is taken of matches.

`flowyarn.cep` finds the matches.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, Final

from flowyarn.cep import (
    AfterMatchSkipStrategy,
    IterativeCondition,
    Pattern,
    PatternProcessFunction,
    RichIterativeCondition,
)
from flowyarn.cep.functions import Match as Found
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.plan.expressions import TRUE
from flowyarn.table.plan.ordering import Match, MatchValue, Order, Variable
from flowyarn.table.runtime.evaluation.calculation import time_zone
from flowyarn.table.runtime.evaluation.rows import row_filter, row_projection
from flowyarn.table.runtime.operators.aggregation import Aggregator
from flowyarn.table.runtime.operators.changelog import QueryFunction, Record, fields
from flowyarn.table.runtime.operators.rank import sort_key

#: Gives the rows that a pattern variable has matched; for "" those of all variables.
RowsOf = Callable[[str], Sequence[Record]]

_SKIPS: Final = {
    "PAST LAST ROW": AfterMatchSkipStrategy.skip_past_last_event,
    "TO NEXT ROW": AfterMatchSkipStrategy.skip_to_next,
}


def pattern_of(match: Match, zone: str) -> Pattern:
    """The pattern that rows, as tuples, have to follow."""
    if match.skip_to:
        skip = AfterMatchSkipStrategy.skip_to_last
        if match.skip == "TO FIRST":
            skip = AfterMatchSkipStrategy.skip_to_first
        strategy = skip(match.skip_to).throw_exception_on_miss()
    else:
        strategy = _SKIPS[match.skip]()
    names = tuple([one.name for one in match.variables])
    pattern = Pattern.begin(names[0], strategy)
    for index, variable in enumerate(match.variables):
        if index:
            pattern = pattern.next(variable.name)
        pattern = _quantified(pattern, variable)
        if variable.condition is not None:
            pattern = pattern.where(Definition(variable, names, zone))
    return pattern if match.within_ms is None else pattern.within(match.within_ms)


def _quantified(pattern: Pattern, variable: Variable) -> Pattern:
    """How often a variable occurs: its rows come directly one after the other."""
    least, most = variable.least, variable.most
    if (least, most) == (1, 1):
        return pattern
    if (least, most) == (0, 1):
        return pattern.optional()
    if most is None:
        pattern = pattern.times_or_more(max(least, 1)).consecutive()
    else:
        pattern = pattern.times(max(least, 1), most).consecutive()
    if variable.greedy and least != most:
        pattern = pattern.greedy()
    return pattern if least else pattern.optional()


class _Picks:
    """Takes values of rows.

    Args:
        picks: what is taken.
        zone: the name of the session's time zone.
    """

    def __init__(self, picks: Sequence[MatchValue], zone: str) -> None:
        self._takes = [
            (pick, row_projection(pick.values, time_zone(zone)), self._aggregator(pick))
            for pick in picks
        ]

    @staticmethod
    def _aggregator(pick: MatchValue) -> Aggregator | None:
        return None if pick.aggregate is None else Aggregator([pick.aggregate], retracts=False)

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user's functions."""
        for _, _, aggregator in self._takes:
            if aggregator is not None:
                aggregator.open(runtime_context)

    def close(self) -> None:
        """Close the user's functions."""
        for _, _, aggregator in self._takes:
            if aggregator is not None:
                aggregator.close()

    def of(self, rows_of: RowsOf) -> Record:
        """The values."""
        made: list[Any] = []
        for pick, values, aggregator in self._takes:
            rows = rows_of(pick.variable)
            if aggregator is not None:
                group = aggregator.start()
                for row in values(rows):
                    aggregator.add(group, row)
                made.append(aggregator.results(group)[0])
            elif len(rows) <= pick.offset:
                made.append(None)
            else:
                row = rows[-1 - pick.offset if pick.from_end else pick.offset]
                made.append(values([row])[0][0])
        return tuple(made)


class Definition(RichIterativeCondition):
    """The condition of a variable: of a row, and of those that the match has already.

    Args:
        variable: whose it is.
        names: of all variables, in their order.
        zone: the name of the session's time zone.
    """

    def __init__(self, variable: Variable, names: tuple[str, ...], zone: str) -> None:
        self._variable = variable
        self._names = names
        self._zone = zone

    def open(self, runtime_context: RuntimeContext) -> None:
        self._picks = _Picks(self._variable.picks, self._zone)
        self._picks.open(runtime_context)
        self._passes = row_filter(self._variable.condition or TRUE, time_zone(self._zone))

    def close(self) -> None:
        self._picks.close()

    def filter(self, value: Record, ctx: IterativeCondition.Context) -> bool:
        def rows_of(name: str) -> Sequence[Record]:
            if name:
                before = ctx.get_events_for_pattern(name)
                return [*before, value] if name == self._variable.name else before
            return [*(row for one in self._names for row in ctx.get_events_for_pattern(one)), value]

        return bool(self._passes([self._picks.of(rows_of)])[0])


class Matches(QueryFunction, PatternProcessFunction):
    """Makes a record of each match.

    Args:
        match: says of what.
        zone: the name of the session's time zone.
    """

    def __init__(self, match: Match, zone: str) -> None:
        self._keys = match.keys
        self._measures = match.picks
        self._names = tuple([variable.name for variable in match.variables])
        self._zone = zone

    def open(self, runtime_context: RuntimeContext) -> None:
        self._picks = _Picks(self._measures, self._zone)
        self._picks.open(runtime_context)
        self._key = fields(self._keys)

    def close(self) -> None:
        self._picks.close()

    def process_match(self, match: Found, ctx: PatternProcessFunction.Context) -> list[Record]:
        every = [row for name in self._names for row in match.get(name, ())]
        picked = self._picks.of(lambda name: match.get(name, ()) if name else every)
        return [self._key(every[0]) + picked]


class RowComparator:
    """Compares rows of the same time.

    Args:
        order: columns, the time before all.
    """

    def __init__(self, order: tuple[Order, ...]) -> None:
        self._order = order

    @cached_property
    def _key(self) -> Callable[[Record], tuple[Any, ...]]:
        return sort_key(self._order)

    def compare(self, one: Record, other: Record) -> int:
        """Below 0 where the first one comes first."""
        first, second = self._key(one), self._key(other)
        return (second < first) - (first < second)
