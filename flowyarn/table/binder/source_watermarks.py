"""Watermarks of tables: a table's definition says them, and its source makes them.

Only the source sees partitions and files apart. Behind it their rows are mixed, and a partition
that is read faster would make the rows of the others late.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from flowyarn.common.time import Duration
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.table.plan.expressions import Expression, substitute
from flowyarn.table.plan.ordering import ChangelogNormalize
from flowyarn.table.plan.relations import Calc, Relation, StreamScan, TableScan
from flowyarn.table.runtime.evaluation.event_time import RowTimes


@dataclass(frozen=True)
class Watermarks:
    """Which watermarks a source makes, for each of its splits.

    Attributes:
        time: what they follow: an expression over the source's columns.
        delay_ms: how far they are behind its greatest value.
        each_row: one stands behind each row that brings time forward; else they come now and then.
        idle_ms: a split without rows for so long is not waited for; 0: it always is; None: the
            session says it.
    """

    time: Expression
    delay_ms: int = 0
    each_row: bool = False
    idle_ms: int | None = None

    def strategy(self, records: Sequence[Expression], zone: str, idle_ms: int) -> WatermarkStrategy:
        """The strategy for a source.

        Args:
            records: what gives the source's columns, of its records.
            zone: the name of the session's time zone.
            idle_ms: what the session says of idleness.
        """
        times = RowTimes(substitute(self.time, tuple(records)), zone)
        strategy = WatermarkStrategy.for_batch_times(
            times, self.delay_ms, each_record=self.each_row
        )
        idle_ms = idle_ms if self.idle_ms is None else self.idle_ms
        return strategy.with_idleness(Duration.of_millis(idle_ms)) if idle_ms else strategy


def at_source(relation: Relation, watermarks: Watermarks) -> Relation:
    """A table's rows, from a source that makes watermarks.

    Args:
        relation: the rows: a source and what is computed of its columns.
        watermarks: go by the relation's columns.
    """
    if isinstance(relation, TableScan | StreamScan):
        return replace(relation, watermarks=watermarks)
    assert isinstance(relation, Calc | ChangelogNormalize), (
        f"{relation.summary} is no part of a definition"
    )
    if isinstance(relation, Calc):
        columns = tuple([column for _, column in relation.columns])
        watermarks = replace(watermarks, time=substitute(watermarks.time, columns))
    return replace(relation, input=at_source(relation.input, watermarks))
