"""Pandas, Arrow and async functions in queries. DuckDB computes the expected results."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import time
from collections import Counter
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from processes import await_condition

from flowyarn.common import Configuration, RowKind
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import JobFailedError
from flowyarn.table import AsyncScalarFunction, StreamTableEnvironment
from flowyarn.table.udf import udf
from flowyarn_engine.graph.operator_ids import operator_ids
from flowyarn_engine.graph.state_identities import state_identities
from flowyarn_engine.graph.stream_graph import build_stream_graph

pytestmark = [pytest.mark.integration, pytest.mark.slow]

KINDS = ("pandas", "arrow", "async")
TOTALS = "(SELECT k, SUM(id) AS s FROM t GROUP BY k)"
#: The function `g` is declared as non-deterministic.
QUERIES = [
    "SELECT id, f(f(v) + 1) + f(k) FROM t WHERE k > 0 AND f(v) BETWEEN 2 AND 12 AND id > 3",
    "SELECT id, CASE WHEN f(k) > 4 THEN f(v) WHEN v > 3 THEN 0 ELSE g(id) END FROM t",
    "SELECT f(k), SUM(f(v)) FROM t GROUP BY f(k) HAVING f(COUNT(*)) > 2",
    f"SELECT k, g(s) FROM {TOTALS} WHERE s % 3 > 0",
    f"SELECT k, f(s) FROM {TOTALS} WHERE g(s) % 3 > 0",
    "SELECT a.id, b.v FROM t a JOIN t b ON f(a.id) = b.id WHERE f(a.v) > 4",
    "SELECT a.id, b.v FROM t a LEFT JOIN t b ON a.id = b.id AND f(a.v + b.k) > 8",
    "SELECT COUNT(*), MAX(f(CAST(1 AS BIGINT))) FROM t WHERE v IS NULL OR f(v) > 4",
]


def environment(directory: Path, rows: int, options: dict[str, Any]) -> StreamTableEnvironment:
    """Return an environment with the table `t`."""
    rng, path = random.Random(rows), directory / "t.parquet"
    values = [rng.choice([None, *range(9)]) for _ in range(rows)]
    pq.write_table(
        pa.table({"id": range(rows), "k": [n % 5 for n in range(rows)], "v": values}), path
    )
    configuration = Configuration({key: str(value) for key, value in options.items()})
    tables = StreamTableEnvironment.create(
        StreamExecutionEnvironment.get_execution_environment(configuration)
    )
    tables.execute_sql(
        "CREATE TABLE t (id BIGINT, k BIGINT, v BIGINT) "
        f"WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'parquet')"
    )
    return tables


def doubling(kind: str, on_call: Any = id, **options: Any) -> Any:
    """Return a function that doubles its argument, and passes the number of rows to `on_call`."""

    async def one(value: int | None) -> int | None:
        on_call(1)
        await asyncio.sleep(random.random() / 1000)
        return None if value is None else 2 * value

    def many(values: Any) -> Any:
        on_call(len(values))
        return values * 2 if kind == "pandas" else pc.multiply(values, 2)

    if kind == "async":
        return udf(one, result_type="BIGINT", **options)
    return udf(many, result_type="BIGINT", func_type=kind, **options)


def final_rows(tables: StreamTableEnvironment, query: str) -> Counter[Any]:
    rows: Counter[Any] = Counter()
    for row in tables.execute_sql(query).collect():
        rows[tuple(row)] += (
            1 if row.get_row_kind() in (RowKind.INSERT, RowKind.UPDATE_AFTER) else -1
        )
        assert rows[tuple(row)] >= 0
    return +rows


def expected_rows(directory: Path, query: str) -> Counter[Any]:
    with duckdb.connect() as database:
        database.sql(f"CREATE VIEW t AS FROM '{directory}/t.parquet'")
        database.sql("CREATE MACRO f(x) AS 2 * x; CREATE MACRO g(x) AS 2 * x")
        return Counter(database.sql(query).fetchall())


def checkpoints(directory: Path) -> dict[str, Any]:
    return {
        "execution.checkpointing.interval": "50 ms",
        "execution.checkpointing.dir": (directory / "checkpoints").as_uri(),
    }


@pytest.mark.extended(except_for=["SELECT id, f(f(v)*-pandas-streaming"])
@pytest.mark.parametrize("mode", ["streaming", "batch"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("query", QUERIES)
def test_function_in_any_position(query: str, kind: str, mode: str, tmp_path: Path) -> None:
    def check(rows: int) -> None:
        assert 0 < rows <= 40

    options = {"execution.runtime-mode": mode, "python.fn-execution.arrow.batch.size": 40}
    tables = environment(tmp_path, 300, options)
    tables.create_temporary_function("f", doubling(kind, check))
    tables.create_temporary_function("g", doubling(kind, check, deterministic=False))
    assert final_rows(tables, query) == expected_rows(tmp_path, query)


@pytest.mark.extended
@pytest.mark.parametrize("parallelism", [1, 2, 3])
@pytest.mark.parametrize("kind", KINDS)
def test_output_is_exact_after_a_killed_slot(kind: str, parallelism: int, tmp_path: Path) -> None:
    marker = tmp_path / "killed"

    def kill_after_checkpoint(rows: int) -> None:
        if not marker.exists():
            completed = {path.parent.name for path in tmp_path.glob("checkpoints/*/*/_metadata")}
            if completed - {"chk-1", "chk-2"}:
                marker.touch()
                os.kill(os.getpid(), signal.SIGKILL)
            time.sleep(0.03 * rows)  # the input must outlast the checkpoints

    options = {"parallelism.default": parallelism, **checkpoints(tmp_path)}
    tables = environment(tmp_path, 3_000, options)
    tables.create_temporary_function("f", doubling(kind, kill_after_checkpoint))
    tables.create_temporary_function("g", doubling(kind))
    query = "SELECT k, g(SUM(f(id))), COUNT(*) FROM t GROUP BY k"
    assert final_rows(tables, query) == expected_rows(tmp_path, query)
    assert marker.exists()


def test_each_function_gets_its_batch_size_despite_a_fixed_cost(tmp_path: Path) -> None:
    def size(values: Any) -> list[int]:
        time.sleep(0.012)
        return [len(values)] * len(values)

    tables = environment(tmp_path, 2_000, {"python.fn-execution.arrow.batch.size": 100})
    tables.create_temporary_function("f", udf(size, None, "INT", func_type="pandas"))
    tables.create_temporary_function("g", udf(size, None, "INT", func_type="arrow", batch_size=32))
    ids, first, second = zip(*final_rows(tables, "SELECT id, f(v), g(v) FROM t"), strict=True)
    assert (ids, max(first), max(second)) == (tuple(range(2_000)), 100, 32)


@pytest.mark.extended
@pytest.mark.parametrize("is_chained", [True, False])
def test_slow_function_does_not_stall_checkpoints(is_chained: bool, tmp_path: Path) -> None:
    options = {"pipeline.operator-chaining.enabled": is_chained, **checkpoints(tmp_path)}
    tables = environment(tmp_path, 50_000, options)
    tables.create_temporary_function("f", doubling("arrow", lambda rows: time.sleep(0.1 * rows)))
    # Rows are collected when their checkpoint completes, and the input would take over an hour.
    with tables.execute_sql("SELECT f(id) FROM t").collect() as rows:
        assert [next(rows)[0] for _ in range(15)] == list(range(0, 30, 2))


def test_async_function_is_called_only_for_rows_that_need_it(tmp_path: Path) -> None:
    async def positive(value: int) -> int:
        assert value > 0
        return 2 * value

    tables = environment(tmp_path, 100, {})
    tables.create_temporary_function("f", udf(positive, result_type="BIGINT"))
    tables.create_temporary_function("g", udf(lambda n: n and 2 * n, result_type="BIGINT"))
    query = (
        "SELECT CASE WHEN g(v) > 0 THEN f(f(10 % v + 1)) END, IF(k = 0, -1, f(k)), "
        "COALESCE(CASE WHEN k = 0 THEN k END, f(k)), k > 0 AND f(k) > 2 "
        "FROM t WHERE id = 0 OR f(id) > 9"
    )
    assert final_rows(tables, query) == expected_rows(tmp_path, query)


@pytest.mark.parametrize("key", ["max-concurrent-operations", "buffer-capacity"])
def test_async_calls_reach_but_do_not_exceed_the_concurrency(key: str, tmp_path: Path) -> None:
    class Concurrency(AsyncScalarFunction):
        async def open(self, function_context: Any) -> None:
            self.active, self.reached = 0, asyncio.Event()

        async def eval(self) -> int:
            active = self.active = self.active + 1
            if active == 13:
                self.reached.set()
            await self.reached.wait()
            await asyncio.sleep(random.random() / 100)
            self.active -= 1
            return active

        async def close(self) -> None:
            (tmp_path / "closed").touch()

    tables = environment(tmp_path, 100, {f"table.exec.async-scalar.{key}": 13})
    tables.create_temporary_function("f", udf(Concurrency(), result_type="INT"))
    ids, counts = zip(*final_rows(tables, "SELECT id, f() FROM t"), strict=True)
    assert (ids, max(counts)) == (tuple(range(100)), 13)
    await_condition((tmp_path / "closed").exists)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"retry-delay": "0 ms"}, "ValueError: attempt 4"),
        ({"max-attempts": 1}, "ValueError: attempt 2"),
        ({"retry-strategy": "NO_RETRY"}, "ValueError: attempt 1"),
        ({"timeout": "50 ms", "retry-delay": "1 h"}, "failing timed out after 50 ms"),
    ],
)
def test_async_failure_follows_the_options(options: Any, message: str, tmp_path: Path) -> None:
    attempts = []

    async def failing(value: int) -> None:
        attempts.append(value)
        raise ValueError(f"attempt {len(attempts)}")

    options = {f"table.exec.async-scalar.{key}": value for key, value in options.items()}
    tables = environment(tmp_path, 9, options)
    tables.create_temporary_function("f", udf(failing, result_type="INT"))
    with pytest.raises(JobFailedError, match=message):
        final_rows(tables, "SELECT f(id) FROM t WHERE id = 0")


@pytest.mark.parametrize(("setting", "expected"), [(None, "1"), ("3", "3")])
def test_slot_limits_native_threads_unless_the_user_has(
    setting: str | None, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"{library}_NUM_THREADS" for library in ("OMP", "MKL", "OPENBLAS")]
    for name in names:
        monkeypatch.delenv(name, raising=False)
    if setting:
        monkeypatch.setenv(names[0], setting)
    env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(2)
    assert list(env.from_collection(names).map(os.getenv).execute_and_collect()) == [expected] * 3


def test_values_without_an_arrow_form_pass_between_columns(tmp_path: Path) -> None:
    def label(ids: Any) -> list[str]:
        return ["\ud800" if n % 97 == 0 else "a" for n in ids.to_pylist()]

    tables = environment(tmp_path, 2_000, {})
    tables.create_temporary_function(
        "g", udf(label, None, "STRING", func_type="arrow", batch_size=40)
    )
    tables.create_temporary_function("f", doubling("pandas"))
    rows = final_rows(tables, "SELECT g(id), f(id) FROM t")
    assert list(rows) == list(zip(label(pa.array(range(2_000))), range(0, 4_000, 2), strict=True))


def test_rows_without_a_call_do_not_use_up_the_concurrency(tmp_path: Path) -> None:
    class Together(AsyncScalarFunction):
        async def open(self, function_context: Any) -> None:
            self.barrier = asyncio.Barrier(10)

        async def eval(self, value: int) -> int:
            await self.barrier.wait()
            return 2 * value

    tables = environment(tmp_path, 400, {})
    tables.create_temporary_function("f", udf(Together(), result_type="BIGINT NOT NULL"))
    query = "SELECT CASE WHEN id % 20 = 0 THEN f(f(id) + 1) END FROM t"
    assert final_rows(tables, query) == expected_rows(tmp_path, query)


@pytest.mark.parametrize("kind", ["pandas", "async"])
@pytest.mark.parametrize("columns", ["f(f(id)), id", "f(id), k + 1"])
def test_kind_of_function_does_not_change_the_identity_of_other_state(
    kind: str, columns: str, tmp_path: Path
) -> None:
    def identities(function: Any) -> list[Any]:
        tables = environment(tmp_path, 9, {})
        tables.create_temporary_function("f", function)
        totals = tables.sql_query("SELECT SUM(f(v)) FROM t")
        tables.to_changelog_stream(totals).print()
        rows = tables.to_data_stream(tables.sql_query(f"SELECT {columns} FROM t"))
        rows.key_by(lambda row: row[0]).reduce(max).name("Maximum").print()
        graph = build_stream_graph(rows.get_execution_environment()._pipeline(None))
        ids = operator_ids(graph)
        states = state_identities(graph, ids)
        nodes = [node for node in graph.nodes if node.name in ("Maximum", "GroupAggregate")]
        assert len(nodes) == 2
        return [(ids[node.id], states.get(node.id)) for node in nodes]

    assert identities(doubling(kind)) == identities(udf(abs, result_type="BIGINT"))
