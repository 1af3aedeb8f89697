"""SQL queries with large keys at the real thresholds, compared with plain Python."""

from __future__ import annotations

import json
import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterable
from datetime import datetime, timedelta
from functools import partial
from operator import itemgetter
from pathlib import Path
from random import Random
from typing import Any

import pytest
from old_savepoints import stop_with_savepoint
from processes import await_condition
from sql.stepwise import StepwiseQuery, replayed, stepwise

from flowyarn.common import Configuration, Row, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import Schema, StreamTableEnvironment
from flowyarn_engine.state import batch_state
from flowyarn_engine.state.batch_state import Entries

pytestmark = [pytest.mark.integration, pytest.mark.slow]

BACKENDS = pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
INSERT, DELETE = 0, 3
SECOND = "INTERVAL '1' SECOND"
WINDOWS = {
    "HOP": f"HOP(TABLE a, DESCRIPTOR(ts), {SECOND}, INTERVAL '3' SECOND)",
    "CUMULATE": f"CUMULATE(TABLE a, DESCRIPTOR(ts), {SECOND}, INTERVAL '4' SECOND)",
    "SESSION": f"SESSION(TABLE a PARTITION BY k, DESCRIPTOR(ts), {SECOND})",
}
SESSIONS = (
    f"SELECT window_start, COUNT(DISTINCT v), COUNT(*) FROM TABLE({WINDOWS['SESSION']}) "
    "GROUP BY k, window_start, window_end"
)


def at(time_ms: int) -> datetime:
    return datetime(1970, 1, 1) + timedelta(milliseconds=time_ms)


def result(query: StepwiseQuery) -> Counter[Any]:
    rows = query.rows
    assert not -rows, "a row was retracted but never added"
    return +rows


def has_collections(query: StepwiseQuery) -> bool:
    return any(
        operator.keyed_backend().is_filled(name)
        for harness in query._harnesses.values()
        for operator in harness.chain.operators.values()
        if getattr(operator, "_backend", None) is not None
        for name in ("entries", "collections")
    )


def grouped(pairs: Iterable[tuple[Any, Any]]) -> dict[Any, list[Any]]:
    groups = defaultdict(list)
    for key, value in pairs:
        groups[key].append(value)
    return groups


def window_ends(kind: str, time_ms: int) -> range:
    first = time_ms // 1000 * 1000 + 1000
    last = first + 2000 if kind == "HOP" else time_ms // 4000 * 4000 + 4000
    return range(first, last + 1, 1000)


@pytest.mark.extended(except_for=["hashmap"])
@BACKENDS
def test_retractions_under_nan_and_null_keys(backend: str) -> None:
    sql = (
        "SELECT MIN(k), MIN(v), MAX(v), COUNT(DISTINCT v), SUM(DISTINCT v), LAST_VALUE(v) FROM c "
        "GROUP BY CASE WHEN k = 0 THEN CAST('NaN' AS DOUBLE) END"
    )
    rows = [(v % 2, v, 0) for v in Random(1).sample(range(9_000), 1_400)]
    live: dict[Any, None] = {}
    steps = [(INSERT, rows[:1_200]), (INSERT, rows[1_200:])]
    steps += [(DELETE, sorted(rows)[a:b]) for a, b in [(0, 20), (20, 1_000), (1_000, 1_400)]]
    with stepwise(sql, backend) as query:
        for number, (kind, part) in enumerate(steps):
            step = partial(query.change, "c", *[(kind, *row) for row in part])
            replayed(query, step) if number % 2 else step()
            for row in part:
                live.pop(row) if kind == DELETE else live.setdefault(row)
            groups = grouped(row[:2] for row in live)
            assert result(query) == Counter(
                (k, min(vs), max(vs), len(vs), sum(vs), vs[-1]) for k, vs in groups.items()
            )
            assert has_collections(query) == bool(live)


@pytest.mark.extended(except_for=["n DESC-<lambda>-10-0"])
@pytest.mark.parametrize(
    ("order", "score", "limit", "offset"),
    [
        ("n DESC", lambda row: -row[1], 10, 0),
        ("n DESC", lambda row: -row[1], 2, 190),
        ("n DESC", lambda row: -row[1], 193, 0),
        ("n", lambda row: row[1], 10, 0),
        ("hi DESC", lambda row: math.inf if row[2] is None else -row[2], 10, 0),
        ("lo", lambda row: -1 if row[3] is None else row[3], 10, 0),
        ("lo NULLS LAST", lambda row: math.inf if row[3] is None else row[3], 1, 0),
    ],
)
def test_top_groups(order: str, score: Any, limit: int, offset: int) -> None:
    sql = (
        "SELECT k, COUNT(*) AS n, MAX(v) AS hi, MIN(v) AS lo FROM a GROUP BY k "
        f"ORDER BY {order}, k LIMIT {limit} OFFSET {offset}"
    )
    random, seen = Random(2), []
    batches: list[list[Any]] = [
        [(random.randrange(500), random.choice([None, *range(1, 6)]), 0) for _ in range(size)]
        for size in (900, 5, 600, 40, 900)
    ]
    # In these two batches, no row can reach the leading ranks.
    batches[3:3] = [[(k, 3, 0) for k in range(1_000, 1_200)], [(2_000, 3, 0)]]
    with stepwise(sql, "hashmap") as query:
        for batch in batches:
            replayed(query, partial(query.insert, "a", *batch))
            seen += batch
            rows = []
            for k, values in sorted(grouped(row[:2] for row in seen).items()):
                numbers = list(filter(None, values))
                rows.append(
                    (k, len(values), max(numbers, default=None), min(numbers, default=None))
                )
            assert result(query) == Counter(sorted(rows, key=score)[offset:][:limit])


@pytest.mark.extended(except_for=["hashmap"])
@BACKENDS
def test_ranking_with_duplicates_grows_and_shrinks(backend: str) -> None:
    sql = (
        "SELECT v, r FROM (SELECT v, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v) AS r FROM c) "
        "WHERE r <= 300"
    )
    values = Random(3).choices(range(900), k=5_000)
    with stepwise(sql, backend) as query:
        query.change("c", *[(INSERT, 1, v, 0) for v in values])
        values.sort()
        for count in (3, 4_000, 900, 97):
            step = partial(query.change, "c", *[(DELETE, 1, v, 0) for v in values[:count]])
            replayed(query, step) if count == 3 else step()
            del values[:count]
            assert result(query) == Counter((v, r) for r, v in enumerate(values[:300], 1))
        assert not has_collections(query)


@pytest.mark.extended
@BACKENDS
@pytest.mark.parametrize("kind", ["HOP", "CUMULATE"])
def test_windows_with_late_rows(kind: str, backend: str) -> None:
    sql = (
        "SELECT window_end, COUNT(DISTINCT v), LISTAGG(DISTINCT CAST(v AS STRING)), "
        f"LISTAGG(CAST(v AS STRING)) FROM TABLE({WINDOWS[kind]}) GROUP BY window_start, window_end"
    )
    large = 16_500 if backend == "hashmap" else 600
    random, expected, closed_ms = Random(4), defaultdict(list), 0
    steps = [(1_500, 9, 0), (2_500, large, 2_000), (500, 300, 3_000), (4_500, 300, 9_000)]
    with stepwise(sql, backend) as query:

        def send(values: list[int], time_ms: int, until_ms: int) -> None:
            query.insert("a", *[(1, v, time_ms) for v in values])
            query.watermark(until_ms)

        for time_ms, count, until_ms in steps:
            values = random.sample(range(2 * large), count)
            step = partial(send, values, time_ms, until_ms)
            replayed(query, step) if time_ms == 500 else step()
            for end in window_ends(kind, time_ms):
                if end > closed_ms:
                    expected[at(end)] += map(str, values)
            closed_ms = until_ms
            assert has_collections(query) == (0 < until_ms < 9_000)
        assert [
            (end, n, sorted(distinct.split(",")), sorted(listed.split(",")))
            for end, n, distinct, listed in query.changes
        ] == [(e, len(set(vs)), sorted(set(vs)), sorted(vs)) for e, vs in sorted(expected.items())]


@pytest.mark.extended(except_for=["hashmap"])
@BACKENDS
def test_many_open_sessions_merge(backend: str) -> None:
    rows = [(1, n, 1_500 * n) for n in range(400)]
    rows += [(1, v + n, 1_500 * n) for n in (7, 8, 300) for v in range(300)]
    bridges = [(1, -n, 1_500 * n + 700) for n in range(400) if n % 5]
    sessions: list[list[Any]] = []
    for _, v, ms in sorted(rows + bridges, key=lambda row: row[2]):
        if not sessions or ms - sessions[-1][-1][0] > 1_000:
            sessions.append([])
        sessions[-1].append((ms, v))
    with stepwise(SESSIONS, backend) as query:
        query.insert("a", *rows)
        replayed(query, partial(query.insert, "a", *bridges))
        query.watermark(300_000)
        query.watermark()
        assert result(query) == Counter(
            (at(s[0][0]), len({v for _, v in s}), len(s)) for s in sessions
        )
        assert not has_collections(query)


@pytest.mark.extended(except_for=["False-hashmap"])
@BACKENDS
@pytest.mark.parametrize("windowed", [False, True])
def test_full_join_of_a_large_key(windowed: bool, backend: str) -> None:
    sides, on = ["a", "b"], "l.k = r.k AND l.v < r.v"
    if windowed:
        tumble = "(SELECT * FROM TABLE(TUMBLE(TABLE {}, DESCRIPTOR(ts), {})))"
        sides = [tumble.format(name, SECOND) for name in sides]
        on += " AND l.window_start = r.window_start AND l.window_end = r.window_end"
    count = 16_500 if windowed and backend == "hashmap" else 1_024
    sql = f"SELECT l.v, r.v FROM {sides[0]} l FULL JOIN {sides[1]} r ON {on}"
    with stepwise(sql, backend) as query:
        query.insert("a", *[(1, v, 5) for v in range(count)], (2, -2, 5))
        replayed(query, partial(query.insert, "a", *[(1, count + v, 5) for v in range(70)]))
        query.insert("b", (1, 900, 5), (1, -1, 5), (3, -3, 5))
        query.watermark()
        expected = [(v, 900 if v < 900 else None) for v in range(count + 70)]
        assert result(query) == Counter([*expected, (-2, None), (None, -1), (None, -3)])
        assert not has_collections(query)


@pytest.mark.extended(except_for=["hashmap"])
@BACKENDS
def test_expired_values_do_not_return(backend: str) -> None:
    with stepwise("SELECT k, MAX(v), COUNT(DISTINCT v) FROM c GROUP BY k", backend, "1 s") as query:
        query.change("c", *[(INSERT, 1, v, 0) for v in range(600)])
        query.advance_time(5_000)
        query.restore()
        query.change("c", *[(INSERT, 1, v, 0) for v in range(300)])
        assert query.changes[-1][:3] == (1, 299, 300)
        query.advance_time(5_000)
        query.change("c", (INSERT, 2, 0, 0))
        assert not has_collections(query)


def tables_of(rows: list[Any], options: dict[str, Any], pace: Any = None) -> StreamTableEnvironment:
    configuration = Configuration()
    for key, value in options.items():
        configuration.set_string(key, str(value))
    env = StreamExecutionEnvironment.get_execution_environment(configuration)
    tables = StreamTableEnvironment.create(env)
    tables.get_config().set("table.local-time-zone", "UTC")
    row_type = Types.ROW_NAMED(["k", "v", "ms"], [Types.INT(), Types.INT(), Types.LONG()])
    stream = env.from_collection([Row(*row) for row in rows], row_type).uid("rows")
    if pace:
        stream = stream.map(pace, row_type).set_parallelism(1)
    schema = Schema.new_builder().column_by_expression("ts", "TO_TIMESTAMP_LTZ(ms, 3)")
    schema.watermark("ts", f"ts - {SECOND}")
    tables.create_temporary_view("a", tables.from_data_stream(stream, schema.build()))
    return tables


@pytest.mark.extended
@pytest.mark.parametrize(("backend", "parallelism"), [("rocksdb", 1), ("hashmap", 3)])
def test_top_counts_of_a_job(backend: str, parallelism: int) -> None:
    keys = Random(5).choices(range(900), k=6_000)
    options = {"state.backend.type": backend, "parallelism.default": parallelism}
    tables = tables_of([(k, 0, 0) for k in keys], options)
    tables.get_config().set("table.exec.mini-batch.size", "201")
    sql = "SELECT COUNT(*) AS n FROM a GROUP BY k ORDER BY n DESC LIMIT 20"
    actual = Counter[int]()
    with tables.execute_sql(sql).collect() as changes:
        for row in changes:
            actual[row[0]] += -1 if row.get_row_kind().value % 2 else 1
    assert actual == Counter(n for _, n in Counter(keys).most_common(20))


@pytest.mark.extended
def test_cumulate_is_rescaled_onto_the_other_backend(tmp_path: Path) -> None:
    random = Random(6)
    rows = [([None, 1, 2][n % 3], random.randrange(3_000), n // 2) for n in range(8_000)]
    reached, resumed = tmp_path / "reached", tmp_path / "resumed"

    def pace(row: Row) -> Row:
        if not resumed.exists():
            if row[2] == 2_500:
                reached.touch()
            time.sleep(0.01 if row[2] > 2_500 else 0.0001)
        return row

    def start(backend: str, parallelism: int, more: dict[str, str]) -> Any:
        options = {"state.backend.type": backend, "parallelism.default": parallelism, **more}
        tables = tables_of(rows, {**options, "execution.checkpointing.interval": "1 s"}, pace)
        tables.execute_sql(
            "CREATE TABLE sink (k INT, n BIGINT, d BIGINT, s INT) WITH ("
            f"'connector' = 'filesystem', 'path' = '{tmp_path}/out', 'format' = 'json')"
        )
        return tables.execute_sql(
            "INSERT INTO sink SELECT k, COUNT(*), COUNT(DISTINCT v), SUM(DISTINCT v) "
            f"FROM TABLE({WINDOWS['CUMULATE']}) GROUP BY k, window_start, window_end"
        )

    client = start("rocksdb", 2, {}).get_job_client()
    await_condition(reached.exists, pause_s=0.02)
    savepoint = stop_with_savepoint(client, str(tmp_path / "savepoints"))
    resumed.touch()
    start("hashmap", 3, {"execution.state-recovery.path": savepoint}).wait()
    files = (tmp_path / "out").rglob("part-*")
    actual = [json.loads(line) for file in files for line in file.read_text().splitlines()]
    groups = grouped(((k, end), v) for k, v, ms in rows for end in window_ends("CUMULATE", ms))
    assert Counter(tuple(map(row.get, "knds")) for row in actual) == Counter(
        (k, len(vs), len(set(vs)), sum(set(vs))) for (k, _), vs in groups.items()
    )


def counted(monkeypatch: pytest.MonkeyPatch, method: str) -> list[int]:
    """Record the number of entries that each call of a method of `Entries` accesses."""
    sizes, original = [], getattr(Entries, method)

    def counting(self: Entries, address: Any, names: Any) -> Any:
        sizes.append(len(names))
        return original(self, address, names)

    monkeypatch.setattr(Entries, method, counting)
    return sizes


def test_extending_a_session_backward_copies_only_the_new_values(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with stepwise(SESSIONS, "rocksdb") as query:
        query.insert("a", *[(1, v, 9_000) for v in range(2_000)])
        added = counted(monkeypatch, "add")
        query.insert("a", (1, -1, 7_500))
        query.insert("a", (1, -2, 8_200))
        assert sum(added) < 100


def test_listagg_reads_its_pages_once_per_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    with stepwise("SELECT k, LISTAGG(CAST(v AS STRING)) FROM a GROUP BY k", "rocksdb") as query:
        query.insert("a", *[(1, v, 0) for v in range(1_280)])
        pages = counted(monkeypatch, "get")
        query.insert("a", *[(1, v, 0) for v in range(50)])
        assert sum(pages) <= 40


def test_small_hopping_window_is_merged_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    sql = f"SELECT COUNT(DISTINCT v) FROM TABLE({WINDOWS['HOP']}) GROUP BY window_start, window_end"
    with stepwise(sql, "rocksdb") as query:
        query.insert("a", *[(1, v, 3 * v) for v in range(1_000)])
        added = counted(monkeypatch, "add")
        query.watermark()
        assert not added, "computing a small result must not write state"


@pytest.mark.extended(except_for=["FULL-equi-hashmap"])
@BACKENDS
@pytest.mark.parametrize("condition", ["", "AND c.v < d.v"], ids=["equi", "theta"])
@pytest.mark.parametrize("kind", ["FULL", "ANTI"])
def test_chunked_join(
    kind: str, condition: str, backend: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batch_state, "_CHUNK_ROWS_MAX", 4)
    on = f"NULLIF(c.k, 0) = d.k {condition}"
    sql = f"SELECT c.v, d.v FROM c FULL JOIN d ON {on}"
    if kind == "ANTI":
        sql = f"SELECT v, CAST(NULL AS INT) FROM c WHERE NOT EXISTS (SELECT 1 FROM d WHERE {on})"

    def matches(left: Any, right: Any) -> bool:
        return bool(0 != left[0] == right[0] and (not condition or left[1] < right[1]))

    random = Random(3)
    lefts: list[Any] = []
    rights: list[Any] = []
    with StepwiseQuery(sql, {"state.backend.type": backend}) as query:
        for step in range(12):
            table, live = ("d", rights) if step % 2 else ("c", lefts)
            changes = []
            for _ in range(14):
                if live and random.random() < (0.9 if step in (5, 7, 10) else 0.2):
                    changes.append((DELETE, *live.pop(random.randrange(len(live)))))
                else:
                    live.append((random.choice([0, 1, 1, 1, 2]), random.randrange(12), 0))
                    changes.append((INSERT, *live[-1]))
            query.change(table, *changes)
            if step == 3:
                query.restore()
            rows = [(a[1], None) for a in lefts if not any(matches(a, b) for b in rights)]
            if kind == "FULL":
                rows += [(None, b[1]) for b in rights if not any(matches(a, b) for a in lefts)]
                rows += [(a[1], b[1]) for a in lefts for b in rights if matches(a, b)]
            assert query.rows == Counter(rows)


def scanned(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record the size of each chunk that a join reads."""
    sizes, original = [], batch_state.Maps._chunk

    def counting(*arguments: Any) -> Any:
        chunk = original(*arguments)
        sizes.append(len(chunk.rows))
        return chunk

    monkeypatch.setattr(batch_state.Maps, "_chunk", counting)
    return sizes


def test_insert_only_join_scans_a_large_key_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_state, "_CHUNK_ROWS_MAX", 100)
    with StepwiseQuery("SELECT a.v, b.v FROM a JOIN b ON a.k = b.k", {}) as query:
        query.insert("a", *[(1, v, 0) for v in range(101)])
        sizes = scanned(monkeypatch)
        query.insert("b", *[(1, v, 0) for v in range(40)])
        assert query.rows == Counter((a, b) for a in range(101) for b in range(40))
        assert sum(sizes) <= 3 * 101


@pytest.mark.extended(except_for=["theta"])
@pytest.mark.parametrize("condition", ["AND a.v < b.v", ""], ids=["theta", "equi"])
def test_insert_only_join_of_a_large_key_ends_with_the_latest_row(
    condition: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batch_state, "_CHUNK_ROWS_MAX", 4)
    probes = [10, 6, 2]
    with StepwiseQuery(f"SELECT a.v, b.v FROM a JOIN b ON a.k = b.k {condition}", {}) as query:
        query.insert("a", *[(1, v, 0) for v in range(10)])
        query.insert("b", *[(1, v, 0) for v in probes])
    expected = [(a, b) for b in probes for a in range(10) if a < b or not condition]
    assert query.changes[-1] == expected[-1]
    for side in map(itemgetter, (0, 1)):  # a stable sort retains the order of each row's matches
        assert sorted(query.changes, key=side) == sorted(expected, key=side)


def test_semi_join_without_left_rows_scans_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    sql = "SELECT v FROM a WHERE EXISTS (SELECT 1 FROM b WHERE MOD(b.v, 2) = a.k)"
    with StepwiseQuery(sql, {"table.exec.state.ttl": "1 h"}) as query:
        sizes = scanned(monkeypatch)
        for start in range(0, 3_000, 100):
            query.insert("b", *[(1, start + v, 0) for v in range(100)])
        assert sum(sizes) <= 3_000
