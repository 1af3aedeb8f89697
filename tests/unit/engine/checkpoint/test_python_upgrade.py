"""Restores on another Python version. Different lambdas stand in for different bytecode."""

from __future__ import annotations

import platform
from collections.abc import Callable
from typing import Any

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import StateError
from flowyarn.table import StreamTableEnvironment, Table
from flowyarn.table.expressions import col
from flowyarn.table.udf import udf, udtf
from flowyarn_engine.checkpoint.state_matching import StateMatch, expected_state, match_state
from flowyarn_engine.graph import build_job_graph, build_stream_graph
from flowyarn_engine.graph.job_graph_pb2 import JobGraph

Query = Callable[[Table, Any, Any], Table]
OTHER_PYTHON = "3.1.0"
COUNTS = "SELECT v, COUNT(v) AS n FROM t GROUP BY v"


def sums(table: Table, value: Any) -> Table:
    return table.group_by(col("k")).select(col("k"), value.sum.alias("v"))


QUERIES: dict[str, Query] = {
    "argument": lambda t, f, _: sums(t, f(col("v"))),
    "key": lambda t, f, _: sums(t.select(f(col("k")).alias("k"), col("v")), col("v")),
    "table_function": lambda t, _, g: sums(t.join_lateral(g(col("v")).alias("y")), col("y")),
    "filter_before": lambda t, f, _: sums(t.filter(f(col("v")) > 0), col("v")),
    "filter_after": lambda t, f, _: sums(t, col("v")).filter(f(col("v")) > 0),
    "filter_between": lambda t, f, _: sums(sums(t, col("v")).filter(f(col("v")) > 0), col("v")),
    "union": lambda t, f, _: sums(
        sums(t, f(col("v"))).union_all(sums(t, f(col("k") + 1))), col("v")
    ),
    "join": lambda t, f, _: (
        sums(t, f(col("v")))
        .join(sums(t, f(col("k") + 1)).alias("j", "w"), col("k") == col("j"))
        .select(col("k"), col("v") - col("w"))
    ),
}


def job(query: Query, is_old: bool, to_stream: bool = False, other: str = COUNTS) -> JobGraph:
    """Return a job with a query that has lambdas, and a second query without any."""
    env = StreamExecutionEnvironment.get_execution_environment()
    t_env = StreamTableEnvironment.create(env)
    t_env.execute_sql(
        "CREATE TABLE t (k BIGINT, v BIGINT) "
        "WITH ('connector' = 'filesystem', 'format' = 'json', 'path' = '/data')"
    )
    for sink in "ab":
        t_env.execute_sql(f"CREATE TABLE {sink} (k BIGINT, v BIGINT) WITH ('connector' = 'print')")
    scalar = udf((lambda n: n + 1) if is_old else (lambda n: 1 + n), result_type="BIGINT")
    expand = udtf((lambda n: [n]) if is_old else (lambda n: (n,)), result_types="BIGINT")
    table, inserts = query(t_env.from_path("t"), scalar, expand), t_env.create_statement_set()
    if to_stream:
        t_env.to_changelog_stream(table).print()
    else:
        inserts.add_insert("a", table)
    inserts.add_insert_sql(f"INSERT INTO b {other}")
    inserts.attach_as_datastream()
    return build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph


def restored(old: JobGraph, new: JobGraph, version: str, assume: bool = True) -> StateMatch:
    new.assume_unchanged_queries = assume
    match = match_state(expected_state(old), new, version)
    match.check(new)
    return match


@pytest.mark.parametrize("to_stream", [False, True])
@pytest.mark.parametrize("name", QUERIES)
def test_each_operator_restores_its_own_state(name: str, to_stream: bool) -> None:
    old, new = [job(QUERIES[name], is_old, to_stream) for is_old in (True, False)]
    if name != "filter_before":  # a changed filter on insert-only input needs no permission
        with pytest.raises(StateError) as error:
            restored(old, new, OTHER_PYTHON, assume=False)
        assert "assume-unchanged-queries" in str(error.value.hint)
    match = restored(old, new, OTHER_PYTHON)
    assert {line.split("  ")[0] for line in match.lines()} == {"kept"}
    old_ids, new_ids = [
        [operator.id for operator in expected_state(graph) if operator.HasField("identity")]
        for graph in (old, new)
    ]
    assert [match.restored[key].id for key in new_ids] == old_ids


@pytest.mark.parametrize("version", [platform.python_version(), ""])
def test_option_has_no_effect_unless_the_python_version_differs(version: str) -> None:
    old, new = [job(QUERIES["argument"], is_old) for is_old in (True, False)]
    with pytest.raises(StateError, match="not in the program") as error:
        restored(old, new, version)
    assert "assume-unchanged-queries" not in str(error.value.hint)


@pytest.mark.parametrize(
    ("other", "problem"),
    [
        ("SELECT v, MAX(k + {}) FROM t GROUP BY v", r"program: GroupAggregate\(v\) on t -> b\n"),
        (COUNTS + " HAVING COUNT(v) > {}", "updating input has changed for Query result -> b"),
        (
            f"SELECT n, COUNT(*) FROM ({COUNTS}) WHERE n > {{}} GROUP BY n",
            "updating input has changed for GroupAggregate",
        ),
    ],
    ids=["aggregate", "last-filter", "inner-filter"],
)
def test_changed_query_without_lambdas_is_still_rejected(other: str, problem: str) -> None:
    old, new = [job(QUERIES["argument"], n == 1, other=other.format(n)) for n in (1, 2)]
    with pytest.raises(StateError, match=problem):
        restored(old, new, OTHER_PYTHON)


def test_query_with_other_operators_is_still_rejected() -> None:
    with pytest.raises(StateError, match="not in the program"):
        restored(job(QUERIES["union"], True), job(QUERIES["argument"], False), OTHER_PYTHON)
