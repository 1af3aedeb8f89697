"""Tests that per-row operators run with their input, so that changes are not reordered."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from flowyarn.common import Types
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.transformations import (
    OperatorTransformation,
    Transformation,
    UnionTransformation,
    walk,
)
from flowyarn.table import StreamTableEnvironment
from flowyarn.table.runtime.operators.changelog import NestedKey

TOTAL = "SELECT 'sum' AS what, SUM(f0) AS n FROM t"


@pytest.mark.parametrize(
    "query",
    [
        TOTAL,
        f"SELECT * FROM ({TOTAL} UNION ALL SELECT 'count', COUNT(*) FROM t) WHERE n > 1",
        f"SELECT what, n + 1 FROM ({TOTAL} UNION ALL SELECT f1, COUNT(*) FROM t GROUP BY f1)",
    ],
)
def test_no_rebalance_is_inserted_between_the_operators_of_a_query(query: str) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(3)
    tables = StreamTableEnvironment.create(env)
    pairs = Types.TUPLE([Types.LONG(), Types.STRING()])
    tables.create_temporary_view("t", env.from_collection([(1, "a")], pairs))
    changes = tables.to_retract_stream(tables.sql_query(query), pairs)
    assert list(rebalanced_edges(changes)) == []


def rebalanced_edges(stream: DataStream) -> Iterator[str]:
    """Yield the non-keyed edges between operators that differ in parallelism."""
    for step in walk([stream._transformation]):
        if not isinstance(step, OperatorTransformation) or step.parallelism == 1:
            continue  # a single subtask receives the rows of each upstream subtask in order
        for origin in _origins(step):
            if origin.parallelism != step.parallelism:
                yield f"{origin.name} -> {step.name}"


def _origins(step: Transformation) -> Iterator[OperatorTransformation]:
    for upstream in step.inputs:
        if isinstance(upstream, OperatorTransformation):
            yield upstream
        elif isinstance(upstream, UnionTransformation):
            yield from _origins(upstream)


def test_nondeterministic_calc_keys_map_columns_by_their_canonical_form() -> None:
    tables = StreamTableEnvironment.create()
    tables.execute_sql("CREATE TABLE t (k INT) WITH ('connector' = 'datagen')")
    groups = "SELECT k, MAP['n', COUNT(*)] FROM t GROUP BY k"
    query = f"SELECT *, UUID() FROM ({groups} UNION ALL {groups})"
    changes = tables.to_changelog_stream(tables.sql_query(query))
    steps = walk([changes._transformation])
    (remembers,) = [step for step in steps if (step.uid or "").startswith("Calc-")]
    assert isinstance(remembers, OperatorTransformation)
    assert remembers.keys == (NestedKey((0, 1)),)
