"""Execution and measurement of one TPC-H query on flowyarn, DuckDB or Flink."""

from __future__ import annotations

import importlib
import json
import time
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from benchmarks.measure import Outcome, forked
from benchmarks.suites.tpch import reference
from benchmarks.suites.tpch.data import Dataset
from benchmarks.suites.tpch.reference import Row
from flowyarn.common import Configuration
from flowyarn.datastream import SinkFunction, StreamExecutionEnvironment
from flowyarn.table import EnvironmentSettings, StreamTableEnvironment, optimizer

_SETTINGS = {"parallelism.default": "1", "restart-strategy.type": "none"}


def duckdb_outcome(data: Dataset, query: str, timeout_s: int) -> Outcome:
    """Run the original text of a query on single-threaded DuckDB, not counting its startup."""

    def execute() -> Outcome:
        database = reference.connect(data.tables(query))
        start_cpu_s = time.process_time()
        rows = database.execute(data.original_text(query)).fetchall()
        return Outcome(rows, None, time.process_time() - start_cpu_s)

    process = forked(execute, timeout_s)
    return process if process.error else process.value


def _session(
    data: Dataset, query: str
) -> tuple[StreamExecutionEnvironment, StreamTableEnvironment]:
    """Create a batch session that contains the tables of a query."""
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(dict(_SETTINGS)))
    tables = StreamTableEnvironment.create(env, EnvironmentSettings.in_batch_mode())
    for key, value in _SETTINGS.items():
        tables.get_config().set(key, value)
    for statement in data.create_statements(query):
        tables.execute_sql(statement)
    return env, tables


#: The rows of the job that runs in this process.
_received_rows: list[Row] = []


class _Receiver(SinkFunction):
    """Appends rows to `_received_rows`."""

    def invoke(self, value: Any, context: SinkFunction.Context) -> None:
        # The class may be shipped by value. The import finds the list of this process, not a copy.
        module = importlib.import_module("benchmarks.suites.tpch.engines")
        module._received_rows.append(reference.comparable(value))


def rows_in_process(data: Dataset, query: str) -> list[Row]:
    """Run a query at parallelism 1 in this process, which has already imported all modules."""
    env, tables = _session(data, query)
    stream = tables.to_data_stream(tables.sql_query(data.flink_text(query)))
    stream.add_sink(_Receiver())
    env.execute(query)
    return _received_rows


def cartesian_product_count(data: Dataset, query: str) -> int:
    """Return the number of Cartesian products in the optimized plan of a query."""
    _, tables = _session(data, query)
    relation = tables.sql_query(data.flink_text(query))._relation
    optimized = optimizer.Optimizer(tables.get_config().settings).optimized(relation)
    return len(optimizer.cartesian_products(optimized))


def flink_outcome(
    submit: Callable[[object], str], data: Dataset, query: str, reorders_joins: bool
) -> Outcome:
    """Run a query on Flink. `submit` sends a request to its JVM."""
    settings = {"table.optimizer.join-reorder-enabled": str(reorders_joins).lower()}
    statements = [*data.create_statements(query), data.flink_text(query)]
    line = submit({"settings": settings, "statements": statements})
    reply = json.loads(line, parse_float=Decimal)
    return Outcome(list(map(tuple, reply.get("rows", ()))), reply.get("error"), float(reply["cpu"]))
