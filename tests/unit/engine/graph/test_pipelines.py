from __future__ import annotations

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.udf import udf
from flowyarn_engine.graph import build_job_graph, build_stream_graph


@pytest.mark.parametrize(
    ("right", "threads"),
    [
        ("b", 1),
        ("(SELECT id FROM b GROUP BY id)", 1),
        ("(SELECT id FROM b WHERE fetched(id) > 0)", 2),
        ("(SELECT id FROM b WHERE fetched(id) > 0 GROUP BY id)", 2),
    ],
)
def test_join_shares_its_thread_with_inputs_that_cannot_block(right: str, threads: int) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    t_env = StreamTableEnvironment.create(env)
    t_env.create_temporary_function("fetched", udf(lambda n: n, result_type=DataTypes.INT()))
    for name in "ab":
        t_env.execute_sql(
            f"CREATE TABLE {name} (id INT) WITH ('connector' = 'kafka', 'topic' = '{name}', "
            "'properties.bootstrap.servers' = 'localhost:1', 'format' = 'json', "
            "'scan.startup.mode' = 'earliest-offset')"
        )
    joined = t_env.sql_query(f"SELECT a.id FROM a JOIN {right} AS r ON a.id = r.id")
    t_env.to_changelog_stream(joined).print()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert len({vertex.pipeline for vertex in graph.vertices}) == threads
