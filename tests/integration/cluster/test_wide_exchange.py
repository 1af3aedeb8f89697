"""Results are exact at a parallelism at which exchanges buffer watermarks and merge input."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from flowyarn.common import Configuration, Row, RowKind, Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.window import TumblingEventTimeWindows
from flowyarn.table import StreamTableEnvironment
from flowyarn_engine.network.width import WIDE_CHANNELS

pytestmark = [pytest.mark.integration, pytest.mark.slow]

COUNT, KEYS = 40_000, 97


class Itself(TimestampAssigner):
    def extract_timestamp(self, value: int, record_timestamp: int) -> int:
        return value


def numbers(env: StreamExecutionEnvironment) -> DataStream:
    """Return the numbers in order from one subtask, with each number as its own timestamp."""
    watermarks = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(Itself())
    source = env.from_collection(range(COUNT), Types.LONG())
    return source.assign_timestamps_and_watermarks(watermarks).set_parallelism(1)


@pytest.fixture
def env(tmp_path: Path) -> StreamExecutionEnvironment:
    options = {
        "parallelism.default": str(WIDE_CHANNELS),
        "pipeline.auto-watermark-interval": "5 ms",
        "execution.checkpointing.interval": "200 ms",
        "execution.checkpointing.dir": str(tmp_path),
    }
    return StreamExecutionEnvironment.get_execution_environment(Configuration(options))


def test_no_record_becomes_late_in_consecutive_exchanges(env: StreamExecutionEnvironment) -> None:
    pairs = numbers(env).map(lambda n: (n % KEYS, n // 500, 1)).key_by(lambda item: item[0])
    per_key = pairs.window(TumblingEventTimeWindows.of(Time.milliseconds(500))).reduce(
        lambda a, b: (a[0], a[1], a[2] + b[2])
    )
    totals = per_key.key_by(lambda item: item[1] % 2).window(
        TumblingEventTimeWindows.of(Time.milliseconds(2_000))
    )
    sums = totals.reduce(lambda a, b: (0, a[1], a[2] + b[2]))
    assert [item[2] for item in sums.execute_and_collect()] == [1_000] * (COUNT // 1_000)


@pytest.mark.extended
def test_join_of_updating_inputs_with_nested_columns(env: StreamExecutionEnvironment) -> None:
    t_env = StreamTableEnvironment.create(env)
    row_type = Types.ROW_NAMED(["n", "tags"], [Types.LONG(), Types.OBJECT_ARRAY(Types.LONG())])
    t_env.create_temporary_view("t", numbers(env).map(lambda n: Row(n, [n % 5, 0]), row_type))
    result = t_env.execute_sql(
        "SELECT t.tags[1], SUM(sizes.c) FROM t "
        "JOIN (SELECT MOD(n, 4999) AS k, COUNT(*) AS c FROM t GROUP BY MOD(n, 4999)) AS sizes "
        "ON t.n = sizes.k GROUP BY t.tags[1]"
    )
    actual = Counter[tuple[int, int]]()
    for row in result.collect():
        is_added = row.get_row_kind() in (RowKind.INSERT, RowKind.UPDATE_AFTER)
        actual[row[0], row[1]] += 1 if is_added else -1
    expected = Counter(n % 4999 % 5 for n in range(COUNT))
    assert {row: count for row, count in actual.items() if count} == dict.fromkeys(
        expected.items(), 1
    )
