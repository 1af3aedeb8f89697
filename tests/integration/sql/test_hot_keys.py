"""Tests of local aggregation and of split DISTINCT aggregates in running jobs."""

from __future__ import annotations

import datetime as dt
import math
import zlib
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table import StreamTableEnvironment
from flowyarn.table.functions.encodings import bucket_hash
from flowyarn.table.runtime.stateful.local_aggregation import LocalAggregation
from flowyarn.table.translation import local_aggregation
from flowyarn_engine.graph import build_job_graph, build_stream_graph
from tests.support.sql.pieces import Piece, piece
from tests.support.sql.results import Expected
from tests.support.sql.running import Setting, run_together
from tests.support.sql.sinks import Query
from tests.support.sql.tables import Table, random_records

pytestmark = pytest.mark.integration

STRATEGY: Final = "table.optimizer.agg-phase-strategy"
SPLIT: Final = "table.optimizer.distinct-agg.split.enabled"
ROWS: Final = 400_000
GROUPS: Final = "SELECT k, {} FROM t GROUP BY k"
TUMBLE: Final = (
    "SELECT k, {} FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)) "
    "GROUP BY k, window_start, window_end"
)

CUMULATE: Final = TUMBLE.replace("TUMBLE", "CUMULATE").replace("HOUR", "HOUR, INTERVAL '1' DAY")
#: The throttled source emits single rows. A deduplication forwards them as parallel batches.
VIEWS: Final = {
    "batched": piece(
        "rows",
        "(SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY ts) AS rn FROM t1) "
        "WHERE rn = 1)",
    )
}


def planned(directory: Path, query: str, options: dict[str, str]) -> StreamExecutionEnvironment:
    env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(2)
    tables = StreamTableEnvironment.create(env)
    for key, value in options.items():
        tables.get_config().set(key, value)
    tables.execute_sql(
        "CREATE TABLE t (k BIGINT, v BIGINT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH "
        f"('connector' = 'filesystem', 'path' = '{directory}', 'format' = 'parquet')"
    )
    tables.execute_sql("CREATE TABLE s (k BIGINT, n DOUBLE) WITH ('connector' = 'blackhole')")
    tables.create_statement_set().add_insert_sql(f"INSERT INTO s {query}").attach_as_datastream()
    return env


@pytest.mark.extended(except_for=["auto"])
@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "options", "shares"),
    [
        (GROUPS.format("SUM(v)"), {}, (0, 0.3)),
        (GROUPS.format("SUM(v)"), {STRATEGY: "ONE_PHASE"}, (0.9, 1)),
        (TUMBLE.format("SUM(v)"), {STRATEGY: "TWO_PHASE"}, (0, 0.3)),
        (GROUPS.format("COUNT(DISTINCT v)"), {SPLIT: "true"}, (0.5, 0.6)),
    ],
    ids=["auto", "one-phase", "window", "split"],
)
def test_share_of_records_that_reach_the_hot_subtask(
    tmp_path: Path, query: str, options: dict[str, str], shares: tuple[float, float]
) -> None:
    for part, values in enumerate(np.split(np.arange(ROWS), 2)):
        times = pa.array(values, pa.timestamp("ms"))
        columns = {"k": np.where(values % 10, -1, values % 10_000), "v": values, "ts": times}
        pq.write_table(pa.table(columns), tmp_path / f"{part}.parquet")
    client: Any = planned(tmp_path, query, options).execute_async()
    client.get_job_execution_result().result()
    vertex = next(vertex for vertex in client._view().vertices if "Aggregate" in vertex.name)
    records = max(subtask.current.io.records_in for subtask in vertex.subtasks)
    assert shares[0] < records / ROWS < shares[1]


@pytest.mark.parametrize(
    ("query", "options", "is_local"),
    [
        (GROUPS.format("SUM(v)"), {}, True),
        (GROUPS.format("SUM(v)"), {"table.exec.mini-batch.enabled": "false"}, False),
        (TUMBLE.format("SUM(v)"), {"table.exec.mini-batch.enabled": "false"}, True),
        (
            TUMBLE.format("SUM(v)").replace("TUMBLE(TABLE t", "SESSION(TABLE t PARTITION BY k"),
            {},
            False,
        ),
        (GROUPS.format("SUM(v * 0.1E0)"), {}, False),
        (GROUPS.format("SUM(v * 0.1E0)"), {STRATEGY: "two_phase"}, True),
        (CUMULATE.format("MAX(v)"), {}, True),
        (CUMULATE.format("LAST_VALUE(v)"), {}, False),
        (GROUPS.format("STDDEV(v)"), {STRATEGY: "TWO_PHASE"}, False),
    ],
)
def test_local_phase_applies_where_supported_and_retains_state_identities(
    tmp_path: Path, query: str, options: dict[str, str], is_local: bool
) -> None:
    graphs = [
        build_stream_graph(planned(tmp_path, query, settings)._pipeline("job"))
        for settings in (options, {**options, STRATEGY: "ONE_PHASE"})
    ]
    edges = [edge for node in graphs[0].nodes for edge in node.in_edges]
    assert any(edge.partitioner.combiner for edge in edges) == is_local
    jobs = [build_job_graph(graph, job_id="0" * 32).graph for graph in graphs]
    actual, expected = (
        [(step.id, step.identity) for vertex in job.vertices for step in vertex.operators]
        for job in jobs
    )
    assert actual == expected


def test_batch_aggregation_in_one_phase_exchanges_every_row(tmp_path: Path) -> None:
    for part in range(2):
        times = pa.array([0] * 500, pa.timestamp("ms"))
        pq.write_table(
            pa.table({"k": [1] * 500, "v": range(500), "ts": times}), tmp_path / str(part)
        )
    options = {STRATEGY: "ONE_PHASE", "execution.runtime-mode": "BATCH"}
    client: Any = planned(tmp_path, GROUPS.format("SUM(v)"), options).execute_async()
    client.get_job_execution_result().result()
    assert client.progress().vertices[-1].records_in == 1000


def random_aggregation(chance: Random) -> Piece:
    calls, has_distinct = [("COUNT(*)", "COUNT(*)")], chance.random() < 0.5
    for name in chance.choices(["COUNT", "SUM", "AVG", "MIN", "MAX"], k=4):
        column = chance.choice(
            ["i1", "id", "d0", "f0", *["s0", "t0"] * (name not in ("SUM", "AVG"))]
        )
        distinct = "DISTINCT " * (has_distinct and chance.random() < 0.6)
        call = f"{name}({distinct}{column}){chance.choice(['', ' FILTER (WHERE b0)'])}"
        calls.append((call, f"TRUNC({call})" if name == "AVG" and column[0] == "i" else call))
    keys, rows, duck_rows = chance.choice([[], ["i0"], ["i0", "s0"]]), "batched", "batched"
    if chance.random() < 0.5:
        keys = [*keys, "window_start", "window_end"]
        rows = "TABLE(HOP(TABLE batched, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '2' MINUTE))"
        duck_rows = (
            "(SELECT *, date_trunc('minute', ts) - to_minutes(n) AS window_start, "
            "window_start + to_minutes(2) AS window_end FROM batched, range(2) r(n))"
        )
    groups = f" GROUP BY {', '.join(keys)}" if keys else ""
    text, duck = (", ".join([*keys, *items]) for items in zip(*calls, strict=True))
    return piece(
        "rows", f"(SELECT {text} FROM {rows}{groups})", f"(SELECT {duck} FROM {duck_rows}{groups})"
    )


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("parallelism", [2, 1, 3])
@pytest.mark.parametrize(
    ("accident", "phases"),
    [
        ("", ("TWO_PHASE", "TWO_PHASE")),
        ("failure", ("TWO_PHASE", "TWO_PHASE")),
        ("savepoint", ("TWO_PHASE", "ONE_PHASE")),
        ("savepoint", ("ONE_PHASE", "TWO_PHASE")),
    ],
)
def test_random_aggregations_of_a_hot_key_match_duckdb(
    accident: str,
    phases: tuple[str, str],
    parallelism: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    marker = tmp_path / "combined"

    class Observed(LocalAggregation):
        def __call__(self, is_parallel: bool) -> Any:
            combine: Any = super().__call__(is_parallel)

            def observed(batch: Any) -> Any:
                if (result := combine(batch)) is not batch:
                    marker.touch()
                return result

            return observed

    monkeypatch.setattr(local_aggregation, "LocalAggregation", Observed)
    chance = Random(f"{accident} {phases} {parallelism}")
    records = [
        (number, 1 if chance.random() < 0.9 else key, *values)
        for number, key, *values in random_records(chance, 1, 250)
    ]
    tables = [Table("t1", records, "stream")]
    queries = [Query(random_aggregation(chance)) for _ in range(6)]
    setting = Setting(
        parallelism=parallelism,
        accident=accident,
        merges_small_batches=True,
        phases=phases,
        distinct_buckets=chance.choice([3, 1024]),
    )
    expected = Expected(tables, VIEWS)
    for query, outcome in zip(queries, run_together(tables, VIEWS, queries, setting), strict=True):
        answer = expected.answer(query.sql)
        assert answer is not None
        assert (outcome.refused or outcome.difference(answer.rows)) == "", query.sql.sql()
    # A savepoint may precede the first row or follow the last.
    assert marker.exists() or accident == "savepoint"


def test_split_aggregates_retain_results_for_extreme_values() -> None:
    query = """
        SELECT k, COUNT(DISTINCT f), COUNT(DISTINCT n, f), AVG(n), AVG(DISTINCT n), SUM(n),
            AVG(CAST(n AS TINYINT)), AVG(CAST(n AS DECIMAL(28, 8))),
            SUM0(n), MAX(f)
        FROM (SELECT k, n, CAST(f AS DOUBLE) AS f FROM (VALUES
            (1, 9223372036854775807, '0.0'), (1, 9223372036854775807, '-0.0'), (1, 6, 'NaN'),
            (2, -1, 'NaN'), (2, -2, 'NaN'), (2, -2, '1'), (3, NULL, NULL)) AS t(k, n, f))
        GROUP BY k"""
    results = []
    for splits in (False, True):
        env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(1)
        tables = StreamTableEnvironment.create(env)
        tables.get_config().set(SPLIT, str(splits))
        assert tables.explain_sql(query).count("GroupAggregate") == 1 + splits
        with tables.execute_sql(query).collect() as rows:
            results.append({row[0]: repr(tuple(row)) for row in rows})
    assert results[0] == results[1]


def test_split_aggregations_inherit_the_state_ttl_hint(tmp_path: Path) -> None:
    query = "SELECT /*+ STATE_TTL('t' = '1 s') */ k, COUNT(DISTINCT v) + COUNT(DISTINCT ts) FROM t"
    graph = build_stream_graph(
        planned(tmp_path, f"{query} GROUP BY k", {SPLIT: "true"})._pipeline("job")
    )
    specs = [node.transformation.spec for node in graph.nodes if node.name == "GroupAggregate"]
    assert [spec.functions[0].changes.ttl_ms for spec in specs] == [1000, 1000]


@pytest.mark.parametrize(
    ("data_type", "equal_values", "hashed"),
    [
        (DataTypes.STRING(), ["é"], "é"),
        (DataTypes.BYTES(), [b"a", bytearray(b"a")], "a"),
        (DataTypes.BOOLEAN(), [True], "1.0"),
        (DataTypes.FLOAT(), [0.0, -0.0, -1e-60], "0.0"),
        (DataTypes.FLOAT(), [math.nan, -math.nan], "nan"),
        (DataTypes.FLOAT(), [0.1, float(np.float32(0.1))], "0.10000000149011612"),
        (DataTypes.DOUBLE(), [0.0, -0.0, 0], "0.0"),
        (DataTypes.DOUBLE(), [math.nan, -math.nan], "nan"),
        (DataTypes.DOUBLE(), [0.1, np.float64(0.1)], "0.1"),
        (DataTypes.DECIMAL(5, 2), [Decimal("0.00"), Decimal("-0")], "0"),
        (DataTypes.DECIMAL(5, 2), [Decimal("100.00"), Decimal("1E2"), 100], "100"),
        (DataTypes.DATE(), [dt.date.min], "0001-01-01"),
        (DataTypes.TIMESTAMP(6), [dt.datetime.max], "9999-12-31 23:59:59.999999"),
        (
            DataTypes.TIMESTAMP_LTZ(3),
            list(map(dt.datetime.fromisoformat, ["2026-01-01", "2026-01-01T02:00+02:00"])),
            "2026-01-01 00:00:00",
        ),
    ],
)
def test_bucket_hashes_in_savepoints_do_not_change(
    data_type: DataType, equal_values: list[Any], hashed: str
) -> None:
    assert set(map(bucket_hash([data_type]), equal_values)) == {zlib.crc32(hashed.encode())}


@pytest.mark.parametrize(
    ("data_type", "values"),
    [
        (DataTypes.DOUBLE(), [1.7e12 + n for n in range(1024)]),
        (DataTypes.DOUBLE(), [1e100 * n for n in range(1024)]),
        (DataTypes.DECIMAL(38, 0), [Decimal(10**37 + n) for n in range(1024)]),
    ],
)
def test_bucket_hash_spreads_close_and_large_values(data_type: DataType, values: list[Any]) -> None:
    assert len({code % 1024 for code in map(bucket_hash([data_type]), values)}) > 400
