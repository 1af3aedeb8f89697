"""Joins of rows whose event times are near each other."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import ProcessJoinFunction
from flowyarn.datastream.process_functions import KeyedCoProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.datastream.state import MapStateDescriptor
from flowyarn.table.plan.joins import Interval
from flowyarn.table.runtime.operators.changelog import QueryFunction, Record
from flowyarn.table.runtime.operators.join import LEFT, OUTER, RIGHT, JoinCondition
from flowyarn.table.runtime.operators.windows import to_ms

#: The shortest span, ms. Rows are kept by spans of time that are long enough for a row's partners
#: to lie in at most three.
_SPAN_MS_MIN: Final = 1000


class IntervalPairs(QueryFunction, ProcessJoinFunction):
    """Pairs that an interval join finds, if the rest of the condition is true."""

    def __init__(self, matching: JoinCondition) -> None:
        self._matching = matching

    def process_element(self, left: Record, right: Record, ctx: ProcessJoinFunction.Context) -> Any:
        """The pair, or nothing."""
        matching = self._matching
        row = matching.row(LEFT, left)
        partners = matching.partners(LEFT, row, [matching.row(RIGHT, right)])
        return [row + partner for partner in partners]


class OuterIntervalJoin(QueryFunction, KeyedCoProcessFunction):
    """Joins rows of two sides; one without a partner comes with NULLs when none can come any more.

    Args:
        kind: "LEFT", "RIGHT" or "FULL".
        matching: what else must be true of a pair.
        interval: how near the times are to each other.
    """

    def __init__(self, kind: str, matching: JoinCondition, interval: Interval) -> None:
        self._outer = OUTER[kind]
        self._matching = matching
        self._times = interval.left, interval.right
        lower, upper = interval.lower_ms, interval.upper_ms
        #: For each input, how far before and after a row its partners may be (ms).
        self._bounds = (lower, upper), (-upper, -lower)
        self._span_ms = max(_SPAN_MS_MIN, (upper - lower) // 2)

    def open(self, runtime_context: RuntimeContext) -> None:
        kinds = Types.LONG(), Types.PICKLED_BYTE_ARRAY()
        #: For each input, the state of its rows: number of a span -> (time, row, whether it had a
        #: partner).
        self._spans = [
            runtime_context.get_map_state(MapStateDescriptor(name, *kinds))
            for name in ("left", "right")
        ]

    def process_element1(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> Any:
        return list(self._joined(LEFT, value, ctx))

    def process_element2(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> Any:
        return list(self._joined(RIGHT, value, ctx))

    def _joined(
        self, side: int, record: Record, ctx: KeyedCoProcessFunction.Context
    ) -> Iterator[Record]:
        matching, row = self._matching, self._matching.row(side, record)
        time_ms = to_ms(row[self._times[side]])
        partners = []
        has_key = matching.has_key(side, record, False)
        if has_key:
            partners = self._partners(side, row, time_ms)
        for partner in partners:
            yield matching.pair(side, row, partner)
        last_ms = time_ms + self._bounds[side][1]
        if has_key and last_ms > ctx.timer_service().current_watermark():
            span = time_ms // self._span_ms
            kept = self._spans[side].get(span) or []
            self._spans[side].put(span, [*kept, (time_ms, row, bool(partners))])
            ctx.timer_service().register_event_time_timer(last_ms)
        elif not partners and self._outer[side]:
            yield matching.pair(side, row, None)

    def _partners(self, side: int, row: Record, time_ms: int) -> list[Record]:
        """The rows of the other side that go with a row; they have a partner now."""
        lower, upper = self._bounds[side]
        first_ms, last_ms = time_ms + lower, time_ms + upper
        spans, partners = self._spans[1 - side], []
        for span in range(first_ms // self._span_ms, last_ms // self._span_ms + 1):
            kept = spans.get(span) or []
            near = [one[1] for one in kept if first_ms <= one[0] <= last_ms]
            found = self._matching.partners(side, row, near)
            partners += found
            if found and self._outer[1 - side]:
                joined = set(map(id, found))
                spans.put(span, [(t, one, j or id(one) in joined) for t, one, j in kept])
        return partners

    def on_timer(
        self, timestamp: int, ctx: KeyedCoProcessFunction.OnTimerContext
    ) -> Iterator[Record]:
        """No partner can come any more for the rows of a time: forget them."""
        for side, spans in enumerate(self._spans):
            time_ms = timestamp - self._bounds[side][1]
            span = time_ms // self._span_ms
            kept = spans.get(span)
            if not kept:
                continue
            left = [one for one in kept if one[0] > time_ms]
            if len(left) == len(kept):
                continue
            if left:
                spans.put(span, left)
            else:
                spans.remove(span)
            for one_ms, row, joined in kept:
                if one_ms <= time_ms and not joined and self._outer[side]:
                    yield self._matching.pair(side, row, None)
