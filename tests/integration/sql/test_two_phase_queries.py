"""Local aggregation and split DISTINCT aggregates, compared with plain Python.

The aggregations run as jobs, because `StepwiseQuery` has no exchanges.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment

pytestmark = [pytest.mark.integration, pytest.mark.slow]

STRATEGY = "table.optimizer.agg-phase-strategy"
TWO_PHASE = {STRATEGY: "TWO_PHASE"}
SPLIT = {"table.optimizer.distinct-agg.split.enabled": "true"}
WITH_AND_WITHOUT_SPLIT = pytest.mark.parametrize("options", [{}, SPLIT], ids=["plain", "split"])


def run(path: Path, rows: list[Any], sql: str, options: Any, parallelism: int = 1) -> Counter[Any]:
    """Return the final rows of a query on rows of (k, v, ms), with a watermark after each row."""
    types = pa.int64(), pa.int64(), pa.timestamp("ms")
    columns = list(map(pa.array, zip(*rows, strict=True), types))
    pq.write_table(pa.table(columns, names=["k", "v", "ts"]), path / "t.parquet")
    env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(parallelism)
    tables = StreamTableEnvironment.create(env)
    for key, value in options.items():
        tables.get_config().set(key, value)
    tables.execute_sql(
        "CREATE TABLE t (k BIGINT, v BIGINT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ("
        f"'connector' = 'filesystem', 'path' = '{path}/t.parquet', 'format' = 'parquet', "
        "'scan.watermark.emit.strategy' = 'on-event')"
    )
    result = Counter[Any]()
    with tables.execute_sql(sql).collect() as changes:
        for row in changes:
            result[tuple(row)] += -1 if row.get_row_kind().value % 2 else 1
            assert result[tuple(row)] >= 0, "a row was retracted but never added"
    return +result


def windowed(calls: str, kind: str) -> str:
    sizes = "INTERVAL '1' SECOND" + ", INTERVAL '3' SECOND" * (kind != "TUMBLE")
    return (
        f"SELECT k, {calls} FROM TABLE({kind}(TABLE t, DESCRIPTOR(ts), {sizes})) "
        "GROUP BY k, window_start, window_end"
    )


def windows(rows: list[Any], kind: str) -> list[tuple[int, list[int]]]:
    """Return the key of each window and its values that are not late, in order of arrival."""
    groups, watermark = defaultdict(list), -1
    for k, v, ms in rows:
        first = ms // 1000 * 1000 + 1000
        last = {"TUMBLE": first, "HOP": first + 2000, "CUMULATE": ms // 3000 * 3000 + 3000}[kind]
        for end in range(first, last + 1, 1000):
            if end - 1 > watermark:
                groups[k, end].append(v)
        watermark = max(watermark, ms)
    return [(k, values) for (k, _), values in groups.items()]


def unordered() -> list[Any]:
    random = Random(1)
    return [(n % 2, n % 701, 10 * n + random.randrange(400) * 10) for n in range(3_000)]


@pytest.mark.extended(except_for=["plain"])
@WITH_AND_WITHOUT_SPLIT
def test_row_is_late_for_all_distinct_columns_or_none(tmp_path: Path, options: Any) -> None:
    rows, sql = unordered(), windowed("COUNT(DISTINCT v), COUNT(DISTINCT v + 1)", "TUMBLE")
    assert run(tmp_path, rows, sql, options) == Counter(
        (k, len(set(vs)), len(set(vs))) for k, vs in windows(rows, "TUMBLE")
    )


@pytest.mark.extended(except_for=["plain"])
@WITH_AND_WITHOUT_SPLIT
def test_infinite_sum_stays_infinite(tmp_path: Path, options: Any) -> None:
    rows = [(1, 1, 0), (0, 3, 0), (5, 1, 0)]
    sql = (
        "SELECT COUNT(DISTINCT v), SUM(CAST(k AS DOUBLE)), "
        "SUM(CASE WHEN k = 1 THEN CAST('Infinity' AS DOUBLE) END) FROM t"
    )
    assert run(tmp_path, rows, sql, options) == Counter([(2, 6.0, float("inf"))])


@pytest.mark.extended(except_for=["two-columns"])
@pytest.mark.parametrize(
    ("value", "values", "expected"),
    [
        ("6 / NULLIF(COUNT(DISTINCT v), 0) + 6 / NULLIF(COUNT(DISTINCT v + 1), 0)", [1, 2, 3], 4),
        ("COUNT(*) / NULLIF(COUNT(DISTINCT v), 0)", [1, None, 1], 3),
        ("AVG(DISTINCT v) + AVG(DISTINCT v + 1) + AVG(v)", [1, None, 1], 4),
    ],
    ids=["two-columns", "null-bucket", "averages"],
)
def test_guarded_division_tolerates_intermediate_counts_of_zero(
    tmp_path: Path, value: str, values: list[Any], expected: int
) -> None:
    """As in Flink, the final aggregation emits results that include only some of the buckets."""
    rows, sql = [(1, v, 0) for v in values], f"SELECT k, {value} FROM t GROUP BY k"
    assert run(tmp_path, rows, sql, SPLIT) == Counter([(1, expected)])


@pytest.mark.extended(except_for=["ONE_PHASE"])
@pytest.mark.parametrize("strategy", ["ONE_PHASE", "TWO_PHASE"])
def test_last_value_of_late_cumulate_rows(tmp_path: Path, strategy: str) -> None:
    rows = [(-1, 0, 2_500)]
    rows += [(k, v, ms) for k in range(500) for v, ms in enumerate([500, 1_500, 500])]
    actual = run(tmp_path, rows, windowed("LAST_VALUE(v)", "CUMULATE"), {STRATEGY: strategy})
    assert actual == Counter((k, vs[-1]) for k, vs in windows(rows, "CUMULATE"))


@pytest.mark.extended(except_for=["-HOP"])
@pytest.mark.parametrize("kind", ["HOP", "CUMULATE"])
@pytest.mark.parametrize("distinct", ["", "DISTINCT"])
def test_two_phase_windows_with_late_rows(tmp_path: Path, kind: str, distinct: str) -> None:
    rows, sql = unordered(), windowed(f"COUNT({distinct} v), AVG(v), MIN(v)", kind)
    assert run(tmp_path, rows, sql, TWO_PHASE | SPLIT) == Counter(
        (k, len(set(vs) if distinct else vs), sum(vs) // len(vs), min(vs))
        for k, vs in windows(rows, kind)
    )


@pytest.mark.parametrize("call", ["COUNT(*)", "COUNT(DISTINCT CAST(v AS SMALLINT))"])
def test_two_phase_top_groups(tmp_path: Path, call: str) -> None:
    random = Random(2)
    rows = [(n // 7_000 if n % 5 else random.randrange(400), n, 0) for n in range(20_000)]
    sql = f"SELECT k, {call} AS n FROM t GROUP BY k ORDER BY n DESC, k LIMIT 9"
    counts = Counter(sorted(row[0] for row in rows))
    assert run(tmp_path, rows, sql, TWO_PHASE | SPLIT, 2) == Counter(counts.most_common(9))


def test_two_phase_count_without_columns(tmp_path: Path) -> None:
    actual = run(tmp_path, [(1, 1, 0)] * 9_000, "SELECT COUNT(*) FROM t", TWO_PHASE)
    assert actual == Counter([(9_000,)])
