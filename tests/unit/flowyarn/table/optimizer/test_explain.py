"""Tests of the text of EXPLAIN and of the warnings about plans."""

from __future__ import annotations

import re
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from flowyarn.table import EnvironmentSettings, ExplainDetail, TableEnvironment


@pytest.fixture
def tables(tmp_path: Path) -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    for region in ("eu", "us", "asia"):
        (tmp_path / f"region={region}").mkdir()
        rows = pa.table({"id": range(1000), "price": [1.0] * 1000, "note": [""] * 1000})
        pq.write_table(rows, tmp_path / f"region={region}" / "part")
    tables.execute_sql(
        "CREATE TABLE orders (id BIGINT, price DOUBLE, note STRING, region STRING) "
        "PARTITIONED BY (region) "
        f"WITH ('connector' = 'filesystem', 'format' = 'parquet', 'path' = '{tmp_path}')"
    )
    tables.execute_sql(
        "CREATE TABLE users (id BIGINT, born DATE) "
        "WITH ('connector' = 'datagen', 'number-of-rows' = '20')"
    )
    return tables


def line_of(plan: str, text: str) -> str:
    (line,) = [line for line in plan.splitlines() if text in line]
    return line


def test_explain_shows_names_filters_partitions_and_estimates(tables: TableEnvironment) -> None:
    plan = tables.explain_sql(
        "SELECT u.born, SUM(o.price) AS revenue FROM orders o LEFT JOIN users u "
        "ON o.id = u.id AND u.born > DATE '2000-01-01' WHERE o.region = 'eu' GROUP BY u.born"
    )
    scan = line_of(plan, "table=[orders]")
    assert "filter=[(region = 'eu')]" in scan and "partitions=[1 of 3]" in scan
    assert "rows=[1,000]" in scan and "note" not in scan
    assert "keys=[id = id0]" in line_of(plan, "Join(")
    assert "groupBy=[born], select=[SUM(price) AS sum_price]" in plan
    assert "(born > DATE '2000-01-01')" in plan
    assert not re.search(r"\$\d", plan)


def test_explain_estimates_streaming_plans_only_on_request(tables: TableEnvironment) -> None:
    tables.get_config().set("execution.runtime-mode", "streaming")
    assert "rows=" not in tables.explain_sql("SELECT * FROM users")
    assert "rows=[20]" in tables.explain_sql("SELECT * FROM users", ExplainDetail.ESTIMATED_COST)


def test_explain_expands_a_shared_subplan_once(tables: TableEnvironment) -> None:
    plan = tables.explain_sql(
        "WITH n AS (SELECT id, COUNT(*) AS c FROM orders GROUP BY id) "
        "SELECT * FROM n AS a JOIN n AS b ON a.id = b.c"
    )
    assert plan.count("GroupAggregate(") == 1
    assert "reuse_id=[1]" in plan and "Reused(reference_id=[1])" in plan


@pytest.mark.slow
def test_cartesian_product_is_reported_when_explained_and_when_run(
    tables: TableEnvironment, caplog: pytest.LogCaptureFixture
) -> None:
    query = "SELECT o.price FROM orders o, users u WHERE o.id < u.id"
    warning = "The join of orders with users is a Cartesian product"
    assert f"[WARNING] {warning}" in tables.explain_sql(query)
    tables.execute_sql("CREATE TABLE prices (price DOUBLE) WITH ('connector' = 'blackhole')")
    tables.execute_sql(f"INSERT INTO prices {query}").wait()
    assert caplog.text.count(warning) == 1


@pytest.mark.parametrize(
    "query",
    [
        "SELECT * FROM orders o, users u WHERE o.id = u.id",
        "SELECT * FROM orders WHERE price > (SELECT AVG(price) FROM orders)",
    ],
)
def test_join_with_a_key_or_a_single_row_has_no_warning(
    tables: TableEnvironment, query: str
) -> None:
    assert "WARNING" not in tables.explain_sql(query)
