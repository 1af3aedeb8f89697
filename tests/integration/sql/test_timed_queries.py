"""OVER aggregations and time-based joins at the real thresholds, compared with plain Python."""

from __future__ import annotations

from collections import Counter
from functools import partial
from random import Random
from typing import Any

import pytest
from sql.stepwise import StepwiseQuery, replayed, stepwise

from flowyarn.common import Configuration, Row, Types
from flowyarn.datastream import ProcessFunction, StreamExecutionEnvironment
from flowyarn.table import Schema, StreamTableEnvironment
from flowyarn.table.runtime.stateful import accumulators
from flowyarn.table.runtime.stateful.interval_join import IntervalJoin

pytestmark = [pytest.mark.integration, pytest.mark.slow]

BACKENDS = pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
INSERT, UPDATE, DELETE = 0, 2, 3
SECOND, HOUR = "INTERVAL '1' SECOND", "INTERVAL '1' HOUR"
TEMPORAL = "SELECT a.v, u.v FROM a LEFT JOIN upserts FOR SYSTEM_TIME AS OF a.ts AS u ON a.k = u.k"
ROWS = [(n % 3, n, 1_000 * n) for n in range(12)]


def has_state(query: StepwiseQuery) -> bool:
    return any(
        operator.keyed_backend().is_filled(name)
        for harness in query._harnesses.values()
        for operator in harness.chain.operators.values()
        if getattr(operator, "_backend", None) is not None
        for name in ("rows", "uses", "entries", "collections")
    )


def stream_of(sql: str, mode: str) -> Any:
    configuration = Configuration()
    configuration.set_string("execution.runtime-mode", mode)
    configuration.set_string("parallelism.default", "1")
    env = StreamExecutionEnvironment.get_execution_environment(configuration)
    tables = StreamTableEnvironment.create(env)
    row_type = Types.ROW_NAMED(["k", "v", "ms"], [Types.INT(), Types.INT(), Types.LONG()])
    for name in "ab":
        stream = env.from_collection([Row(*row) for row in ROWS], row_type)
        schema = Schema.new_builder().column_by_expression("ts", "TO_TIMESTAMP_LTZ(ms, 3)")
        schema.column_by_expression("p", "PROCTIME()").watermark("ts", f"ts - {SECOND}")
        tables.create_temporary_view(name, tables.from_data_stream(stream, schema.build()))
    return tables.to_data_stream(tables.sql_query(sql))


def interval(time: str, kind: str = "INNER", bound: str = HOUR) -> str:
    return (
        f"SELECT a.v, b.v AS w FROM a {kind} JOIN b ON a.k = b.k "
        f"AND b.{time} BETWEEN a.{time} - {bound} AND a.{time} + {bound}"
    )


@pytest.mark.extended(except_for=["p"])
@pytest.mark.parametrize("time", ["p", "ts"])
def test_interval_join_in_automatic_mode(time: str) -> None:
    actual = Counter(map(tuple, stream_of(interval(time), "AUTOMATIC").execute_and_collect()))
    assert actual == Counter((a[1], b[1]) for a in ROWS for b in ROWS if a[0] == b[0])


@pytest.mark.extended(except_for=["p"])
@pytest.mark.parametrize("time", ["p", "ts"])
def test_range_frame_in_automatic_mode(time: str) -> None:
    sql = f"SELECT v, COUNT(*) OVER (PARTITION BY k ORDER BY {time} RANGE {HOUR} PRECEDING) FROM a"
    actual = sorted(map(tuple, stream_of(sql, "AUTOMATIC").execute_and_collect()))
    assert actual == [(v, v // 3 + 1) for _, v, _ in ROWS]


def test_large_results_are_computed_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes, original = [], accumulators.to_column

    def measured(*arguments: Any) -> Any:
        sizes.append((column := original(*arguments)).nbytes)
        return column

    monkeypatch.setattr(accumulators, "to_column", measured)
    text = "LISTAGG(CAST(v AS STRING)) OVER (PARTITION BY k ORDER BY ts ROWS 199 PRECEDING)"
    with stepwise(f"SELECT CHAR_LENGTH(s) FROM (SELECT {text} AS s FROM a)") as query:
        query.insert("a", *[(1, 10**9 + n, n) for n in range(12_000)])
        query.watermark()
        assert query.changes == [(11 * min(n + 1, 200) - 1,) for n in range(12_000)]
    assert max(sizes) < 16 * 2**20


def test_one_wide_row_does_not_split_the_other_pairs(monkeypatch: pytest.MonkeyPatch) -> None:
    calls, original = [], IntervalJoin._pairs
    monkeypatch.setattr(IntervalJoin, "_pairs", lambda *args: calls.append(1) or original(*args))
    sql = (
        "SELECT b.k FROM (SELECT k, ts, MAX(REPEAT('x', v)) OVER (PARTITION BY k ORDER BY ts) AS s "
        "FROM a) l JOIN b ON l.k = b.k AND l.s <> CAST(b.v AS STRING) "
        f"AND b.ts BETWEEN l.ts AND l.ts + {HOUR}"
    )
    with stepwise(sql) as query:
        query.insert("a", *[(k, 1 if k else 2**20, 5) for k in range(1_000)])
        query.watermark(5)
        query.insert("b", *[(k, 0, 9) for k in range(1_000)])
        assert sorted(query.changes) == [(k,) for k in range(1_000)]
    assert len(calls) < 10


def test_idle_state_is_removed_without_input() -> None:
    sql = "SELECT SUM(v) OVER (PARTITION BY k ORDER BY ts) FROM a"
    with stepwise(sql, ttl="1 s") as query:
        query.insert("a", (1, 1, 1))
        query.watermark(5)
        assert has_state(query)
        query.advance_time(60_000)
        assert not has_state(query)


@pytest.mark.extended(except_for=["ROWS 400-hashmap"])
@BACKENDS
@pytest.mark.parametrize("frame", ["ROWS 400", f"RANGE {SECOND}", "RANGE UNBOUNDED"])
def test_large_frames(frame: str, backend: str) -> None:
    calls = ["SUM(v)", "MIN(ms)", "MAX(v)", "COUNT(DISTINCT v)", "FIRST_VALUE(v)", "COUNT(*)"]
    sql = (
        f"SELECT {', '.join(f'{call} OVER w' for call in calls)} FROM a WINDOW w AS "
        f"(PARTITION BY CASE WHEN k = 1 THEN CAST('NaN' AS DOUBLE) END "
        f"ORDER BY ts {frame} PRECEDING)"
    )
    random, rows = Random(1), []
    with stepwise(sql, backend) as query:
        for start in (-1_000, 0, 1_000):
            part = [(1, random.randrange(900), start + random.randrange(1_800)) for _ in range(500)]
            rows += part
            query.insert("a", *part)
            step = partial(query.watermark, start + 999)
            step() if start else replayed(query, step)
        query.insert("a", (1, 5, 0))  # late
        query.watermark()
        rows.sort(key=lambda row: row[2])
        expected = []
        for n, (_, _, ms) in enumerate(rows):
            low = ms - (1_000 if SECOND in frame else 10**6)
            within = rows[max(n - 400, 0) : n + 1]
            if "RANGE" in frame:
                within = [row for row in rows if low <= row[2] <= ms]
            vs = [row[1] for row in within]
            expected.append((sum(vs), within[0][2], max(vs), len(set(vs)), vs[0], len(vs)))
        assert query.changes == expected
        assert has_state(query) == (SECOND not in frame)


@pytest.mark.extended(except_for=["hashmap"])
@BACKENDS
def test_full_interval_join_of_a_large_key(backend: str) -> None:
    random, sides = Random(2), {"a": [], "b": []}
    with stepwise(f"{interval('ts', 'FULL', SECOND)} AND a.v > b.v + 900", backend) as query:

        def send(parts: dict[str, Any], until_ms: int) -> None:
            for name, part in parts.items():
                query.insert(name, *part)
            query.watermark(until_ms)

        for start, count in [(-5_000, 600), (0, 4), (5_000, 200)]:
            parts = {
                name: [
                    (1, random.randrange(1_000), start + random.randrange(30_000))
                    for _ in range(count)
                ]
                for name in sides
            }
            step = partial(send, parts, start + 4_999)
            step() if start else replayed(query, step)
            sides = {name: rows + parts[name] for name, rows in sides.items()}
        query.watermark()
        left, right = sides.values()
        pairs = [(a, b) for a in left for b in right if a[1] > b[1] + 900]
        pairs = [(a, b) for a, b in pairs if abs(a[2] - b[2]) <= 1_000]
        lefts, rights = map(set, zip(*pairs, strict=True))
        expected = [(a[1], b[1]) for a, b in pairs]
        expected += [(a[1], None) for a in left if a not in lefts]
        expected += [(None, b[1]) for b in right if b not in rights]
        assert query.rows == Counter(expected)
        assert not has_state(query)


@pytest.mark.extended(except_for=["hashmap"])
@BACKENDS
def test_many_versions_wait_beyond_the_ttl(backend: str) -> None:
    random = Random(3)
    times = sorted(random.choices(range(900), k=700))
    versions = [(UPDATE if (n + 1) % 5 else DELETE, 1, n, ms) for n, ms in enumerate(times)]
    probes = [(1, n, random.randrange(-9, 950)) for n in range(700)]
    options = {"state.backend.type": backend, "table.exec.state.ttl": "1 s"}
    with StepwiseQuery(TEMPORAL, options, is_planned=True) as query:
        query.change("upserts", *versions)
        query.insert("a", *probes)
        query.advance_time(5_000)
        replayed(query, partial(query.watermark, 300))
        query.watermark(1_000)
        expected = []
        for _, v, ms in probes:
            valid = [None if kind == DELETE else n for kind, _, n, at in versions if at <= ms]
            expected.append((v, valid[-1] if valid else None))
        assert query.rows == Counter(expected)
        query.advance_time(5_000)
        query.watermark(2_000)
        assert not has_state(query)


@pytest.mark.extended(except_for=["upserts"])
@pytest.mark.parametrize(
    "view",
    [
        "upserts",
        "upserts WHERE RAND() < 2",
        "upserts CROSS JOIN UNNEST(ARRAY[v]) AS t (element)",
        "upserts UNION ALL SELECT k, v, ts FROM b",
    ],
)
def test_deleted_version_does_not_merge_the_sessions_of_its_source(view: str) -> None:
    sql = f"""WITH shared AS (SELECT k, v, ts FROM {view}) {TEMPORAL.replace("upserts", "shared")}
        UNION ALL SELECT MAX(k), SUM(v) FROM TABLE(SESSION(TABLE shared, DESCRIPTOR(ts), {SECOND}))
        GROUP BY window_start, window_end"""
    with StepwiseQuery(sql, {}, is_planned=True) as query:
        query.insert("upserts", (1, 5, 0), (2, 6, 0), (3, 7, 1_600))
        query.restore()
        query.change("upserts", (DELETE, 1, None, 800))
        query.insert("a", (1, 799, 799), (1, 800, 800))
        query.watermark()
        assert query.rows == Counter([(799, 5), (800, None), (2, 6), (3, 7)])


@pytest.mark.extended(except_for=["0 ms"])
@pytest.mark.parametrize("ttl", ["0 ms", "1 h"])
def test_temporal_join_does_not_alter_the_changelog_of_its_versioned_table(ttl: str) -> None:
    sql = f"{TEMPORAL} UNION ALL SELECT k, CAST(ms AS INT) FROM upserts"
    keys = [1, 2, 3, 4]
    with StepwiseQuery(sql, {"table.exec.state.ttl": ttl}, is_planned=True) as query:
        query.insert("upserts", *[(k, 0, 10) for k in keys])
        times: list[Any] = [30, 10, None, 5]
        query.change("upserts", *[(DELETE, k, None, times[k - 1]) for k in keys])
        query.watermark()
        assert query.changes == [(k, 10, kind) for kind in (INSERT, DELETE) for k in keys]


def test_temporal_self_join_retracts_a_deleted_row_once() -> None:
    with StepwiseQuery(TEMPORAL.replace("FROM a", "FROM upserts a"), {}, is_planned=True) as query:
        query.insert("upserts", (1, 5, 10))
        query.change("upserts", (DELETE, 1, None, 30))
        query.watermark()
        assert query.changes == [(5, 5, INSERT), (5, 5, DELETE)]


@pytest.mark.extended(except_for=["30-5"])
@pytest.mark.parametrize(("deleted_ms", "value"), [(30, 5), (None, None)])
def test_deleted_version_of_a_shared_upsert_source(deleted_ms: Any, value: int | None) -> None:
    sql = f"{TEMPORAL} UNION ALL SELECT CAST(ms AS INT), v FROM upserts"
    with StepwiseQuery(sql, {}, is_planned=True) as query:
        query.insert("upserts", (1, 5, 10), (2, 6, 11))
        query.restore()
        query.change("upserts", (DELETE, 3, None, 20), (DELETE, 1, None, deleted_ms))
        query.insert("a", (1, 29, 29), (1, 30, 30))
        query.watermark()
        assert query.rows == Counter([(29, value), (30, None), (11, 6)])


def test_deferred_error_of_an_unmatched_row() -> None:
    with StepwiseQuery(f"{interval('ts')} WHERE 10 / a.v > 1", {}, is_planned=True) as query:
        query.insert("a", (1, 0, 5), (2, 2, 5), (2, 20, 5))
        query.restore()
        query.insert("b", (2, 7, 6))
        assert query.changes == [(2, 7)]
        with pytest.raises(Exception, match="by zero"):
            query.insert("b", (1, 7, 6))


@pytest.mark.extended(except_for=["over"])
@pytest.mark.parametrize(
    ("sql", "has_time"),
    [
        ("SELECT v, ts, COUNT(*) OVER (PARTITION BY k ORDER BY p) FROM a", True),
        (f"{interval('p')} AND a.ms = b.ms", False),
    ],
    ids=["over", "join"],
)
def test_processing_time_result_has_the_timestamp_of_its_event_time_attribute(
    sql: str, has_time: bool
) -> None:
    class Stamped(ProcessFunction):
        def process_element(self, value: Any, ctx: Any) -> Any:
            yield value[0], ctx.timestamp()

    actual = sorted(stream_of(sql, "STREAMING").process(Stamped()).execute_and_collect())
    assert actual == [(v, ms if has_time else None) for _, v, ms in ROWS]
