from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from flowyarn.common import DeserializationSchema, Row, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.io.base import Source
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.formats import text
from flowyarn.table.udf import udf
from flowyarn_engine.graph import build_job_graph, build_stream_graph
from flowyarn_engine.graph.pipelines import QUEUED_PIPELINES_MIN


class Custom(Source):
    def create_enumerator(self, *_: Any) -> Any:
        raise AssertionError("the job does not run")

    def create_reader(self, context: Any) -> Any:
        raise AssertionError("the job does not run")


@pytest.mark.parametrize(
    ("right", "threads"),
    [
        ("b", 1),
        ("custom", 2),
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
    custom = env.from_source(Custom(), None, "custom", Types.ROW_NAMED(["id"], [Types.INT()]))
    t_env.create_temporary_view("custom", t_env.from_data_stream(custom))
    joined = t_env.sql_query(f"SELECT a.id FROM a JOIN {right} AS r ON a.id = r.id")
    t_env.to_changelog_stream(joined).print()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert len({vertex.pipeline for vertex in graph.vertices}) == threads


def test_pipelines_share_a_thread_unless_they_can_block() -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    t_env = StreamTableEnvironment.create(env)
    t_env.create_temporary_function("fetched", udf(lambda n: n, result_type=DataTypes.INT()))
    for sink in ("blackhole", "print"):
        t_env.execute_sql(f"CREATE TABLE `{sink}` (id INT) WITH ('connector' = '{sink}')")
    inserts = t_env.create_statement_set()
    queries = [("blackhole", "id")] * 3 + [("blackhole", "fetched(id)")] * 2 + [("print", "id")]
    for number, (sink, value) in enumerate(queries):
        t_env.execute_sql(
            f"CREATE TABLE t{number} (id INT) WITH ('connector' = 'kafka', 'topic' = 't{number}', "
            "'properties.bootstrap.servers' = 'localhost:1', 'format' = 'json', "
            "'scan.startup.mode' = 'earliest-offset')"
        )
        inserts.add_insert_sql(f"INSERT INTO `{sink}` SELECT {value} FROM t{number} GROUP BY id")
    inserts.attach_as_datastream()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert sorted(Counter(vertex.pipeline for vertex in graph.vertices).values()) == [2, 2, 2, 6]


@pytest.mark.parametrize(
    ("candidates", "queued"),
    [(QUEUED_PIPELINES_MIN - 1, 0), (QUEUED_PIPELINES_MIN, QUEUED_PIPELINES_MIN)],
)
def test_many_queries_use_the_wakeup_queue_if_only_their_sinks_can_block(
    candidates: int, queued: int, tmp_path: Path
) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    t_env = StreamTableEnvironment.create(env)
    t_env.create_temporary_function("fetched", udf(lambda n: n, result_type=DataTypes.INT()))
    inserts = t_env.create_statement_set()
    files = f"'filesystem', 'format' = 'csv', 'path' = '{tmp_path}'"
    queries = [("'print'", "id + 1")] + [(files, "id + 1")] * (candidates - 1)
    queries += [(files, "fetched(id)"), ("'blackhole'", "-id")]
    for number, (sink, value) in enumerate(queries):
        t_env.execute_sql(
            f"CREATE TABLE t{number} (id INT) WITH ('connector' = 'kafka', 'topic' = 't{number}', "
            "'properties.bootstrap.servers' = 'localhost:1', 'format' = 'json', "
            "'scan.startup.mode' = 'earliest-offset')"
        )
        t_env.execute_sql(f"CREATE TABLE out{number} (id INT) WITH ('connector' = {sink})")
        inserts.add_insert_sql(f"INSERT INTO out{number} SELECT {value} FROM t{number}")
    inserts.attach_as_datastream()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert len({vertex.pipeline for vertex in graph.vertices}) == len(queries)
    assert sum(vertex.uses_wakeup_queue for vertex in graph.vertices) == queued


def fetched(record: Any, *_: Any) -> int:
    raise AssertionError("the job does not run")


@pytest.mark.parametrize(("callback", "threads"), [("", 1), ("assigner", 2), ("key selector", 5)])
def test_queries_with_datastream_callbacks_share_no_thread(callback: str, threads: int) -> None:
    env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(1)
    t_env = StreamTableEnvironment.create(env)
    t_env.execute_sql("CREATE TABLE sums (n INT) WITH ('connector' = 'blackhole')")
    inserts, strategy = t_env.create_statement_set(), WatermarkStrategy.for_monotonous_timestamps()
    if callback == "assigner":
        strategy = strategy.with_timestamp_assigner(fetched)
    for _ in range(2):
        stream = env.from_collection([Row(1)], Types.ROW_NAMED(["f0"], [Types.INT()]))
        stream = stream.assign_timestamps_and_watermarks(strategy)
        if callback == "key selector":
            stream.key_by(fetched).print().set_parallelism(2)
        table = t_env.from_data_stream(stream)
        inserts.add_insert_sql(f"INSERT INTO sums SELECT SUM(f0 + 1) FROM {table}")
    inserts.attach_as_datastream()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert len({vertex.pipeline for vertex in graph.vertices}) == threads


class Fetching(DeserializationSchema):
    def deserialize(self, message: bytes) -> Any:
        raise AssertionError("the job does not run")


@pytest.mark.parametrize(("is_user_defined", "threads"), [(False, 1), (True, 2)])
@pytest.mark.parametrize(
    "connector",
    [
        "'filesystem', 'path' = '/'",
        "'kafka', 'topic' = 't', 'properties.bootstrap.servers' = 'localhost:1', "
        "'scan.startup.mode' = 'earliest-offset'",
    ],
)
def test_queries_with_user_defined_deserializers_share_no_thread(
    connector: str, is_user_defined: bool, threads: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    if is_user_defined:
        monkeypatch.setattr(text, "_RawDeserializer", lambda *_: Fetching())
    env = StreamExecutionEnvironment.get_execution_environment()
    t_env = StreamTableEnvironment.create(env)
    t_env.execute_sql("CREATE TABLE results (word STRING) WITH ('connector' = 'blackhole')")
    inserts = t_env.create_statement_set()
    for name in "ab":
        t_env.execute_sql(
            f"CREATE TABLE {name} (word STRING) WITH ('connector' = {connector}, 'format' = 'raw')"
        )
        inserts.add_insert_sql(f"INSERT INTO results SELECT UPPER(word) FROM {name}")
    inserts.attach_as_datastream()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert len({vertex.pipeline for vertex in graph.vertices}) == threads


def test_sources_without_a_query_share_no_thread() -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.from_collection([1]).union(env.from_collection([2])).print()
    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    assert len({vertex.pipeline for vertex in graph.vertices}) == 3
