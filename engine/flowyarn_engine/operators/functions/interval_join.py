"""The interval join: records of two keyed streams whose times are near each other.

A pair is of a left record at `l` and a right one at `r` where lower <= r - l <= upper. Each record
is kept as long as a partner may come, and paired with the partners that came before it.

What is kept stands in *spans* of event time, all of one length. A span has a table from key to its
records, in the order of their times, so partners are found by bisection, and a span that is over is
dropped with all that is in it: there is no timer for each record.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.functions import ProcessJoinFunction
from flowyarn.datastream.operator_specs import IntervalJoinSpec
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.errors import ProgramError
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.records.values import all_immutable
from flowyarn.system.text import short
from flowyarn_engine.operators.functions.function_operator import method_of
from flowyarn_engine.operators.functions.row_process import Call, Chunk, RowProcessOperator
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.sorted_input import BOTH
from flowyarn_engine.state.table import StateTable

LEFT: Final = 0
RIGHT: Final = 1

#: The names of the state tables of both inputs. Time is cut into numbered spans; the number of a
#: span is the namespace of its table.
_KEPT: Final = ("_interval-join/left", "_interval-join/right")

#: The shortest span (ms). A span is half of the join's interval otherwise: a record is kept at most
#: that much longer than needed, and its partners lie in three spans.
_SPAN_MS_MIN: Final = 1000
_SPANS_OF_INTERVAL: Final = 2

#: What a span holds for a key: the sorted times of its records, and the records.
_Kept = tuple[list[int], list[Any]]

#: Entries that the tables lend for the length of a batch, by the number of the span.
_Lent = dict[int, dict[Any, _Kept]]


class _PairContext(ProcessJoinFunction.Context):
    """What is known about a joined pair; set before each call."""

    left_ms: int = 0
    right_ms: int = 0

    def get_left_timestamp(self) -> int:
        return self.left_ms

    def get_right_timestamp(self) -> int:
        return self.right_ms

    def get_timestamp(self) -> int:
        return max(self.left_ms, self.right_ms)


@implements(IntervalJoinSpec)
class IntervalJoinOperator(RowProcessOperator[IntervalJoinSpec]):
    """See the module's text."""

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        spec = self.spec
        lower = spec.lower_ms if spec.lower_inclusive else spec.lower_ms + 1
        upper = spec.upper_ms if spec.upper_inclusive else spec.upper_ms - 1
        # For each input, how far before and after a record its partners may be (ms).
        self._bounds = ((lower, upper), (-upper, -lower))
        self._span_ms = max(_SPAN_MS_MIN, (upper - lower) // _SPANS_OF_INTERVAL)
        self._late_tags = (spec.left_late_tag, spec.right_late_tag)
        self._function = method_of(spec.function, "process_element")
        self._pair = _PairContext()
        #: Whether the function may change records: it then gets copies of those that are kept.
        self._copies = False
        #: The tables of each input, by the number of their span.
        self._spans: tuple[dict[int, StateTable], dict[int, StateTable]] = ({}, {})

    def has_timers(self) -> bool:
        return True

    def open(self) -> None:
        super().open()
        self._late_dropped = self.context.metrics.counter(LATE_RECORDS)
        backend = self.keyed_backend()
        for name, spans in zip(_KEPT, self._spans, strict=True):
            spans.update({span: backend.namespace(name, span) for span in backend.namespaces(name)})
            self._copies = self._copies or (bool(spans) and not self.only_reads)

    # -------------------------------------------------------------------------------- records

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Pair every record with those of the other input."""
        self._sides = [input_index] * len(batch)
        if input_index == BOTH:
            self._sides, rows = map(list, zip(*batch.rows(), strict=True))
            batch = batch.with_records(rows)
        stamps = batch.timestamps
        if stamps is None or NO_TIMESTAMP in stamps:
            first = batch.rows()[0 if stamps is None else stamps.index(NO_TIMESTAMP)]
            raise ProgramError(
                "an interval join was given a record without timestamp",
                detail=f"the record: {short(first)}",
                hint="call assign_timestamps_and_watermarks(...) on both streams",
            )
        self._copies = self._copies or not (self.only_reads or all_immutable(batch.rows()))
        self.process_rows(batch, self._join, input_index)

    def _rows(
        self,
        batch: RecordBatch,
        keys: list[Any] | None,
        start: int,
        end: int,
        call: Call,
        out: Chunk,
    ) -> Iterator[RecordBatch]:
        assert keys is not None and batch.timestamps is not None, "checked before"
        out.with_timestamps()
        records = zip(keys, self._sides, batch.rows(), batch.timestamps, strict=True)
        pairs = self._pairs(islice(records, start, end), keys, out)
        return self._call_each(pairs, self.keyed_backend(), call, out)

    def _pairs(
        self, records: Iterable[tuple[Any, int, Any, int]], keys: list[Any], out: Chunk
    ) -> Iterator[tuple[Any, tuple[Any, Any], int]]:
        """Keep each record, and find its partners: the key, both records, and the later time."""
        length, watermark, context = self._span_ms, self.timers.watermark, self._pair
        lent: tuple[_Lent, _Lent] = ({}, {})
        # A record can be dropped when the watermark has passed the time of its last possible
        # partner.
        over_ms = [watermark - max(upper, 0) for _, upper in self._bounds]
        views = [
            (lent[side], lent[1 - side], *self._bounds[side], over_ms[1 - side] + 1)
            for side in (LEFT, RIGHT)
        ]
        for key, side, row, time in records:
            if time < watermark:
                self._drop(side, row, time, out)
                continue
            own_spans, other_spans, lower, upper, first_ms = views[side]
            span = time // length
            if span not in own_spans:
                own_spans[span] = self._span(side, span).writable(keys)
            kept = own_spans[span].get(key)
            if kept is None:
                own_spans[span][key] = [time], [row]
            else:
                place = bisect_right(kept[0], time)
                kept[0].insert(place, time)
                kept[1].insert(place, row)
            last_ms = time + upper
            if time + lower > first_ms:
                first_ms = time + lower
            for span in range(first_ms // length, last_ms // length + 1):
                if span not in other_spans:
                    if span not in self._spans[1 - side]:
                        continue
                    other_spans[span] = self._span(1 - side, span).writable(keys)
                kept = other_spans[span].get(key)
                if kept is None:
                    continue
                for place in range(bisect_left(kept[0], first_ms), bisect_right(kept[0], last_ms)):
                    partner_ms, partner = kept[0][place], kept[1][place]
                    if side == LEFT:
                        context.left_ms, context.right_ms = time, partner_ms
                        yield key, (row, partner), max(time, partner_ms)
                    else:
                        context.left_ms, context.right_ms = partner_ms, time
                        yield key, (partner, row), max(time, partner_ms)

    def _join(self, pair: tuple[Any, Any], context: Any) -> Iterable[Any] | None:
        """Call the function with two records, which are both kept for other pairs."""
        left, right = pair
        if self._copies:
            left, right = self.own(left), self.own(right)
        return self._function(left, right, self._pair)  # type: ignore[no-any-return]

    def _drop(self, side: int, row: Any, time: int, out: Chunk) -> None:
        """A record came too late."""
        late_tag = self._late_tags[side]
        if late_tag is None:
            self._late_dropped.inc()
        else:
            out.rows.append((OutputTag(late_tag), row))
            out.stamp(time)

    def _span(self, side: int, span: int) -> StateTable:
        """The table of a span, made or found."""
        table = self._spans[side].get(span)
        if table is None:
            table = self._spans[side][span] = self.keyed_backend().namespace(_KEPT[side], span)
        return table

    # --------------------------------------------------------------------------------- the end

    def has_due_timers(self, timestamp_ms: int) -> bool:
        return any(self._over(side, timestamp_ms) for side in (LEFT, RIGHT))

    def _over(self, side: int, watermark: int) -> list[int]:
        """The spans whose last record has had its last partner."""
        reach, length = max(self._bounds[side][1], 0), self._span_ms
        return [
            span
            for span in self._spans[side]
            if min((span + 1) * length - 1 + reach, MAX_WATERMARK) <= watermark
        ]

    def _advance(self, watermark: int, out: Chunk) -> Iterator[RecordBatch]:
        """Forget what no partner can come for any more."""
        yield from super()._advance(watermark, out)
        for side, name in enumerate(_KEPT):
            for span in self._over(side, watermark):
                del self._spans[side][span]
                self.keyed_backend().drop_namespace(name, span)
