"""Tests for jobs with so many queries that their threads use the wakeup queue."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from flowyarn.common import Configuration
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment
from flowyarn.table.udf import udf
from flowyarn_engine.graph import build_job_graph, build_stream_graph
from flowyarn_engine.graph.pipelines import QUEUED_PIPELINES_MIN

ROWS = 2_000
FAILURE_ROW = ROWS // 2


@pytest.mark.slow
@pytest.mark.extended(except_for=["2"])
@pytest.mark.parametrize("parallelism", [1, 2, 3])
def test_queued_queries_are_exact_after_a_failure(parallelism: int, tmp_path: Path) -> None:
    marker = tmp_path / "failed"

    def fail_once(number: int) -> int:
        if number >= FAILURE_ROW and not marker.exists():
            marker.touch()
            raise RuntimeError("planned failure")
        return number

    options = {
        "parallelism.default": str(parallelism),
        "execution.checkpointing.interval": "200 ms",
        "execution.checkpointing.dir": str(tmp_path / "checkpoints"),
        "restart-strategy.type": "fixed-delay",
        "restart-strategy.fixed-delay.attempts": "3",
        "restart-strategy.fixed-delay.delay": "10 ms",
    }
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
    t_env = StreamTableEnvironment.create(env)
    t_env.create_temporary_function("fail_once", udf(fail_once, result_type="BIGINT"))
    t_env.execute_sql(f"""CREATE TABLE numbers (n BIGINT, arrival AS PROCTIME()) WITH (
        'connector' = 'datagen', 'rows-per-second' = '1500', 'fields.n.kind' = 'sequence',
        'fields.n.start' = '0', 'fields.n.end' = '{ROWS - 1}')""")
    # Each query deduplicates the remainders of a division, so its result is `range(divisor)`.
    divisors = random.Random(parallelism).sample(range(100, ROWS), QUEUED_PIPELINES_MIN + 2)
    queries = {
        divisor: f"""SELECT remainder FROM (
            SELECT *, ROW_NUMBER() OVER (PARTITION BY remainder ORDER BY arrival) AS place
            FROM (SELECT n % {divisor} AS remainder, arrival FROM numbers)) WHERE place = 1"""
        for divisor in divisors
    }
    queries[ROWS] = "SELECT fail_once(n) FROM numbers"
    inserts = t_env.create_statement_set()
    for count, query in queries.items():
        t_env.execute_sql(f"""CREATE TABLE out{count} (n BIGINT)
            WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = '{tmp_path}/{count}')""")
        inserts.add_insert_sql(f"INSERT INTO out{count} {query}")
    inserts.attach_as_datastream()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert sum(vertex.uses_wakeup_queue for vertex in graph.vertices) == len(divisors)

    env.execute()

    assert marker.exists()
    for count in queries:
        lines = "".join(file.read_text() for file in tmp_path.glob(f"{count}/part*")).split()
        assert sorted(map(int, lines)) == list(range(count))
