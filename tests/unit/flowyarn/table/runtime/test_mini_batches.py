"""Tests for the vectorized, stateful operators as parts of a query."""

from __future__ import annotations

import datetime
import time

import pytest
from time_limits import TimeLimit

from flowyarn.common import Row, Types
from flowyarn.errors import TypeMismatchError
from flowyarn.table import FunctionContext, ScalarFunction, Schema, StreamTableEnvironment
from flowyarn.table.runtime.operators.changelog import DELETE
from flowyarn.table.udf import udf
from flowyarn.testing import OperatorHarness
from tests.support.sql.stepwise import StepwiseQuery


@pytest.mark.extended
def test_join_ignores_many_unknown_retractions(time_limit: TimeLimit) -> None:
    sql = "SELECT * FROM (SELECT k, CAST(v AS DOUBLE) AS x FROM c) AS c JOIN d ON c.k = d.k"
    with StepwiseQuery(sql, {}) as query:
        changes = [(DELETE, key, key, 0) for key in range(24_000)]
        started_s = time.process_time()
        query.change("c", *changes)
        # Comparing each row with all earlier rows of the batch takes about 20 s.
        time_limit.record("CPU time", time.process_time() - started_s, 5)
        query.insert("d", (1, 1, 0))
        assert query.changes == []


def unbuffered_environment() -> StreamTableEnvironment:
    """Return an environment whose operators process each batch at once."""
    tables = StreamTableEnvironment.create()
    tables.get_config().set("table.exec.mini-batch.allow-latency", "0 ms")
    return tables


def stateful_operator(tables: StreamTableEnvironment, sql: str) -> OperatorHarness:
    """Return a harness for the last stateful operator of a query."""
    stream = tables._session.translation().stream(tables.sql_query(sql)._relation)
    while stream._transformation.name == "Calc":
        stream._transformation = stream._transformation.inputs[0]
    return OperatorHarness.of(stream)


@pytest.mark.parametrize(
    "key",
    [datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC), datetime.time(1, tzinfo=datetime.UTC)],
)
def test_key_with_time_zone_is_rejected(key: datetime.datetime | datetime.time) -> None:
    tables = unbuffered_environment()
    key_type = Types.SQL_TIME() if isinstance(key, datetime.time) else Types.SQL_TIMESTAMP()
    stream = tables._env.from_collection([Row(key)], Types.ROW_NAMED(["k"], [key_type]))
    tables.create_temporary_view("t", stream)
    with stateful_operator(tables, "SELECT k, COUNT(*) FROM t GROUP BY k") as harness:
        harness.process_elements((None,), (key.replace(tzinfo=None),))
        with pytest.raises(TypeMismatchError, match="has a time zone"):
            harness.process_elements((None,), (key,))


class IsSuccessor(ScalarFunction):
    """A predicate that works only after it has been opened."""

    def open(self, function_context: FunctionContext) -> None:
        self.step = 1

    def eval(self, first: int, second: int) -> bool:
        return first + self.step == second


def test_join_opens_the_functions_of_its_condition() -> None:
    tables = unbuffered_environment()
    tables.create_temporary_function("is_successor", udf(IsSuccessor(), result_type="BOOLEAN"))
    sql = """
        SELECT * FROM (VALUES (1), (2)) AS a(x) JOIN (VALUES (1), (2)) AS b(y) ON is_successor(x, y)
    """
    with stateful_operator(tables, sql) as harness:
        harness.process_elements((1,), (2,), input=0)
        harness.process_elements((1,), (2,), input=1)
        assert [record.value for record in harness.emitted if record.kind == "record"] == [(1, 2)]


def test_deduplication_by_event_time_emits_timestamps() -> None:
    tables = unbuffered_environment()
    times = [datetime.datetime(1970, 1, 1, second=second) for second in (1, 2)]
    row_type = Types.ROW_NAMED(["k", "ts"], [Types.INT(), Types.SQL_TIMESTAMP()])
    stream = tables._env.from_collection([Row(1, times[0])], row_type)
    schema = Schema.new_builder().column("k", "INT").column("ts", "TIMESTAMP(3)")
    table = tables.from_data_stream(stream, schema.watermark("ts", "ts").build())
    tables.create_temporary_view("t", table)
    sql = """
        SELECT k, ts FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) n FROM t)
        WHERE n = 1
    """
    with stateful_operator(tables, sql) as harness:
        harness.process_elements((1, times[0]), (1, times[1]), timestamps=[1_000, 2_000])
        records = [element for element in harness.emitted if element.kind == "record"]
        assert [record.timestamp for record in records] == [1_000, 1_000, 2_000]
