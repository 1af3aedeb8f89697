"""Execution and measurement of one job on flowyarn or Flink."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from functools import partial

from benchmarks import systems
from benchmarks.measure import Outcome, forked
from flowyarn.common import Configuration
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.udf import udf

from .reference import Change

_FLINK_SETTINGS = {
    "pipeline.object-reuse": "true",
    "table.exec.mini-batch.enabled": "true",
    "table.exec.mini-batch.allow-latency": "2s",
    "table.exec.mini-batch.size": "50000",
    "taskmanager.memory.managed.size": "512m",
    "rest.bind-address": "127.0.0.1",
    "jobmanager.bind-host": "127.0.0.1",
    "taskmanager.bind-host": "127.0.0.1",
}


@dataclass(frozen=True)
class Job:
    """Statements that end with an INSERT or a SELECT, and their configuration.

    Attributes:
        stop_total: The sum of the second column at which an unbounded SELECT is canceled, or 0.
    """

    statements: list[str]
    settings: Mapping[str, str]
    stop_total: int = 0


#: Runs a job. The value of the outcome is the changelog of a SELECT, and empty for an INSERT.
Engine = Callable[[Job], Outcome]


def execute(job: Job) -> list[Change]:
    """Run a job on flowyarn. An INSERT at parallelism 1 runs in this process."""
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(dict(job.settings)))
    tables = StreamTableEnvironment.create(env)
    for key, value in job.settings.items():
        tables.get_config().set(key, value)
    count_char = udf(lambda text, letter: text.count(letter), result_type=DataTypes.BIGINT())
    tables.create_temporary_function("count_char", count_char)
    *definitions, last = job.statements
    for statement in definitions:
        tables.execute_sql(statement)
    if not last.upper().startswith("INSERT"):
        return _changes(tables.to_changelog_stream(tables.sql_query(last)), job.stop_total)
    inserts = tables.create_statement_set()
    inserts.add_insert_sql(last)
    inserts.attach_as_datastream()
    env.execute()
    return []


def _changes(changelog: DataStream, stop_total: int) -> list[Change]:
    changes: list[Change] = []
    total = 0
    with changelog.execute_and_collect() as rows:
        for row in rows:
            changes.append((str(row.get_row_kind()), tuple(row)))
            if stop_total and (total := total + row[1]) >= stop_total:
                break
    return changes


@contextmanager
def flowyarn(timeout_s: int) -> Iterator[Engine]:
    """Yield an engine that runs each job in a forked process."""
    yield lambda job: forked(partial(execute, job), timeout_s)


@contextmanager
def flink(timeout_s: int) -> Iterator[Engine]:
    """Start a JVM, and yield an engine that runs all jobs in it."""
    jvm_options = (*systems.JVM_HEAP, "-Duser.timezone=UTC")
    with systems.flink_server("NexmarkSql", timeout_s, *jvm_options) as submit:

        def execute_in_jvm(job: Job) -> Outcome:
            settings = {**_FLINK_SETTINGS, **job.settings}
            reply = json.loads(submit(asdict(job) | {"settings": settings}))
            return Outcome(reply.get("changes"), reply.get("error"), reply["cpu"])

        yield execute_in_jvm
