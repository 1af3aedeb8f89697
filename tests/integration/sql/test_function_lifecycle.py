"""Every streaming operator opens and closes the user-defined functions in its expressions."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment, connectors
from flowyarn.table.runtime.operators.lookup import LookupCache
from flowyarn.table.udf import ScalarFunction, udf, udtf

pytestmark = pytest.mark.integration

BOTH = "same(a.id + b.id) >= 0"
NEAR = "ON a.id = b.id AND b.{0} BETWEEN a.{0} - INTERVAL '1' HOUR AND a.{0} + INTERVAL '1' HOUR"
LOOKUP = "SELECT a.id FROM t a JOIN external_ FOR SYSTEM_TIME AS OF a.p AS b"
MATCH = "SELECT * FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES {} AS n PATTERN (A) DEFINE A AS {})"
QUERIES = {
    "inner interval join": f"SELECT a.id FROM t a JOIN t b {NEAR.format('ts')} AND {BOTH}",
    "outer interval join": f"SELECT a.id FROM t a LEFT JOIN t b {NEAR.format('ts')} AND {BOTH}",
    "processing time join": f"SELECT a.id FROM t a JOIN t b {NEAR.format('p')} AND {BOTH}",
    "temporal join": "SELECT a.id FROM t a JOIN t FOR SYSTEM_TIME AS OF a.ts AS b "
    f"ON a.id = b.id AND {BOTH}",
    "lookup condition": f"{LOOKUP} ON a.id = b.id AND {BOTH}",
    "lookup key": f"{LOOKUP} ON same(a.id) = b.id",
    "table function argument": "SELECT n FROM t, LATERAL TABLE(once(same(id))) AS f(n)",
    "match definition": MATCH.format("A.id", "same(A.id) >= 0"),
    "match aggregate": MATCH.format("SUM(same(A.id))", "A.id >= 0"),
}


class Same(ScalarFunction):
    """Returns its argument, but only after `open`. Creates a file in `close`."""

    def __init__(self, closed: Path) -> None:
        self._closed = closed

    def open(self, function_context: Any) -> None:
        self._factor = 1

    def eval(self, value: int) -> int:
        return value * self._factor

    def close(self) -> None:
        self._closed.touch()


class EveryKey:
    """A lookup table that has one row for every key."""

    cache = LookupCache()

    def __init__(self, table: Any, keys: Sequence[str]) -> None: ...

    def rows(self, keys: Sequence[tuple[Any, ...]]) -> dict[Any, list[tuple[Any, ...]]]:
        return {key: [key] for key in keys}


@pytest.mark.extended(except_for=["inner interval join"])
@pytest.mark.parametrize("name", QUERIES)
def test_operator_opens_and_closes_its_functions(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connectors, "lookup", EveryKey)
    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.create_local_environment(1))
    tables.create_temporary_function("same", udf(Same(tmp_path / "closed"), result_type="BIGINT"))
    tables.create_temporary_function("once", udtf(lambda n: [n], result_types=["BIGINT"]))
    tables.execute_sql("""CREATE TABLE t (id BIGINT, p AS PROCTIME(),
        ts AS TO_TIMESTAMP_LTZ(id * 1000, 3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)
        WITH ('connector' = 'datagen', 'fields.id.kind' = 'sequence', 'fields.id.start' = '1',
        'fields.id.end' = '3')""")
    tables.execute_sql("""CREATE TABLE external_ (id BIGINT)
        WITH ('connector' = 'jdbc', 'url' = 'jdbc:sqlite:unused.db', 'table-name' = 'c')""")
    with tables.execute_sql(QUERIES[name]).collect() as rows:
        assert sorted(row[0] for row in rows) == [1, 2, 3]
    assert (tmp_path / "closed").exists()


class Exclusive(ScalarFunction):
    """Creates a directory in `open` and removes it in `close`, so that neither can be repeated."""

    def __init__(self, lock: Path) -> None:
        self._lock = lock

    def open(self, function_context: Any) -> None:
        self._lock.mkdir()

    def eval(self, value: Any) -> int:
        return 1

    def close(self) -> None:
        self._lock.rmdir()


@pytest.mark.slow
@pytest.mark.parametrize(
    "query",
    [
        "SELECT one(id) + one(ROW(id)) FROM t",
        "SELECT n FROM t, LATERAL TABLE(once(one(id) + one(ROW(id)))) AS f(n)",
    ],
    ids=["projection", "table function argument"],
)
def test_function_that_an_operator_calls_twice_is_opened_once(query: str, tmp_path: Path) -> None:
    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.create_local_environment(1))
    tables.create_temporary_function("one", udf(Exclusive(tmp_path / "lock"), result_type="BIGINT"))
    tables.create_temporary_function("once", udtf(lambda n: [n], result_types=["BIGINT"]))
    tables.create_temporary_view("t", tables.from_elements([(7,)], ["id"]))
    with tables.execute_sql(query).collect() as rows:
        assert [row[0] for row in rows] == [2]
    assert not (tmp_path / "lock").exists()
