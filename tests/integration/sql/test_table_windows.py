"""Table API windows that SQL lacks: count windows, and batch windows on any time column."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from flowyarn.common.types import Row
from flowyarn.errors import SqlError
from flowyarn.table import AggregateFunction, EnvironmentSettings, Table, TableEnvironment
from flowyarn.table.expressions import col, lit, row_interval
from flowyarn.table.udf import udaf
from flowyarn.table.window import Session, Slide, Tumble

pytestmark = pytest.mark.slow

#: Key, time in ms, value. The rows of each key are in one file, not sorted by time.
READINGS = {
    "a": ["1,3000,4", "1,1000,1", "1,4000,8", "1,2000,2", "1,9000,16"],
    "b": ["2,1000,1", "2,2000,2", "3,1000,5"],
    "c": ["4,2000,2", "4,1000,1", "4,8000,4"],
}


class Total(AggregateFunction):
    """A sum that supports neither merging nor retraction."""

    def create_accumulator(self) -> list[int]:
        return [0]

    def accumulate(self, accumulator: list[int], *args: Any) -> None:
        accumulator[0] += args[0]

    def get_value(self, accumulator: list[int]) -> int:
        return accumulator[0]


total = udaf(Total(), result_type="BIGINT")


def readings(path: Path, batch: bool, parallelism: int) -> Table:
    settings = EnvironmentSettings.in_batch_mode() if batch else None
    tables = TableEnvironment.create(settings)
    tables.get_config().set("parallelism.default", str(parallelism))
    for name, lines in READINGS.items():
        (path / name).write_text("\n".join(lines))
    tables.execute_sql(
        "CREATE TABLE readings (k INT, t BIGINT, v BIGINT, p AS PROCTIME()) "
        f"WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv')"
    )
    return tables.from_path("readings")


def rows(table: Table) -> list[tuple[Any, ...]]:
    return sorted([tuple(row) for row in table.execute().collect()])


@pytest.mark.extended(except_for=["False-p-*-1"])
@pytest.mark.parametrize("parallelism", [1, 3])
@pytest.mark.parametrize(
    ("batch", "time", "pairs", "triples"),
    [
        (False, "p", {1: [5, 10], 2: [3], 4: [3]}, {1: [13, 26], 4: [7]}),
        (True, "t", {1: [3, 12], 2: [3], 4: [3]}, {1: [7, 28], 4: [7]}),
    ],
)
def test_tumbling_and_sliding_count_windows_sum_the_expected_rows_per_key(
    tmp_path: Path, parallelism: int, batch: bool, time: str, pairs: Any, triples: Any
) -> None:
    table = readings(tmp_path, batch, parallelism)
    window = Tumble.over(row_interval(2)).on(col(time)).alias("w")
    result = table.window(window).group_by(table.k, col("w")).select(table.k, table.v.sum)
    assert rows(result) == [(key, total) for key, sums in pairs.items() for total in sums]
    sliding = Slide.over(row_interval(3)).every(row_interval(2)).on(col(time)).alias("w")
    result = table.window(sliding).group_by(table.k, col("w")).select(table.k, total(table.v))
    assert rows(result) == [(key, total) for key, sums in triples.items() for total in sums]


@pytest.mark.extended
@pytest.mark.parametrize("parallelism", [1, 3])
def test_batch_windows_accept_any_time_column(tmp_path: Path, parallelism: int) -> None:
    table = readings(tmp_path, True, parallelism)

    def sums(window: Any) -> list[tuple[Any, ...]]:
        grouped = table.window(window.alias("w")).group_by(table.k, col("w"))
        return [row for row in rows(grouped.select(table.k, table.v.sum)) if row[0] == 1]

    assert sums(Tumble.over(lit(2).seconds).on(table.t)) == [(1, 1), (1, 6), (1, 8), (1, 16)]
    assert sums(Session.with_gap(lit(1).seconds).on(table.t)) == [(1, 15), (1, 16)]
    sliding = Slide.over(lit(2).seconds).every(lit(1).seconds).on(table.t)
    assert sums(sliding) == [(1, total) for total in (1, 3, 6, 8, 12, 16, 16)]


def test_window_rowtime_can_be_selected_with_pandas_aggregate(tmp_path: Path) -> None:
    table = readings(tmp_path, True, 1)
    count = udaf(lambda frame: len(frame), result_type="BIGINT", func_type="pandas")
    window = Tumble.over(lit(5).seconds).on(table.t).alias("w")
    result = table.window(window).group_by(col("w")).aggregate(count.alias("n"))
    counts = [(row[0].second, row[1]) for row in rows(result.select(col("w").rowtime, col("n")))]
    assert counts == [(4, 9), (9, 2)]


def test_count_windows_require_processing_time_in_streaming_mode(tmp_path: Path) -> None:
    table = readings(tmp_path, False, 1)
    window = Tumble.over(row_interval(2))
    by_value = table.window(window.on(table.v).alias("w")).group_by(col("w"))
    with pytest.raises(
        SqlError, match=r"(?s)require processing time in streaming mode.*PROCTIME\(\)"
    ):
        by_value.select(table.v.sum).execute()
    grouped = table.window(window.on(table.p).alias("w")).group_by(col("w"))
    with pytest.raises(SqlError, match="no start"):
        grouped.select(col("w").start)
    # A non-keyed aggregate over whole rows receives exactly the table's columns.
    count = udaf(lambda frame: len(frame.columns), result_type="BIGINT", func_type="pandas")
    assert list(grouped.aggregate(count).select(col("*")).execute().collect())[0] == Row(4)
