"""Execution of several queries in one job, with their results collected through files."""

from __future__ import annotations

import pickle
import tempfile
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any
from uuid import uuid4

from flowyarn.common import Configuration, Row
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import SinkFunction
from flowyarn.errors import FlowyarnError
from flowyarn.table import EnvironmentSettings, StreamTableEnvironment

#: The net number of occurrences of each row, or the message of the error that the query raised.
Result = Counter[Any] | str


def collect_all(
    queries: Sequence[str],
    declare: Callable[[StreamExecutionEnvironment, StreamTableEnvironment], None],
    hashable: Callable[[Any], Any],
    options: Mapping[str, str],
) -> list[Result]:
    """Run the queries and return their results. If the job fails, bisect the queries.

    Args:
        declare: Creates the tables.
        hashable: Converts a value of a result to the form in which it is compared.
        options: The configuration, including the runtime mode and the parallelism.
    """
    configuration = Configuration()
    for key, value in options.items():
        configuration.set_string(key, value)
    env = StreamExecutionEnvironment.get_execution_environment(configuration)
    settings = EnvironmentSettings.in_streaming_mode()
    if options.get("execution.runtime-mode") == "batch":
        settings = EnvironmentSettings.in_batch_mode()
    tables = StreamTableEnvironment.create(env, settings)
    tables.get_config().set("table.local-time-zone", "UTC")
    declare(env, tables)
    results = [Counter[Any]() for _ in queries]
    try:
        with tempfile.TemporaryDirectory(prefix="fy-sql-") as directory:
            for number, sql in enumerate(queries):
                stream = tables.to_changelog_stream(tables.sql_query(sql))
                stream.add_sink(_PickleSink(Path(directory), number))
            env.execute()  # unlike `execute_and_collect`, this can run planted bugs in this process
            for path in Path(directory).iterdir():
                number, rows = pickle.loads(path.read_bytes())
                for row in rows:
                    sign = -1 if row.get_row_kind().value % 2 else 1
                    results[number][tuple(map(hashable, row))] += sign
    except FlowyarnError as error:
        if len(queries) == 1:
            return [f"{type(error).__name__}: {error}"]
        halves = queries[: len(queries) // 2], queries[len(queries) // 2 :]
        return [
            result for half in halves for result in collect_all(half, declare, hashable, options)
        ]
    return list(results)


def difference(actual: Result, expected: Result) -> str:
    """Describe how two results differ, or return an empty string. An error is a difference."""
    for result in (actual, expected):
        if isinstance(result, str):
            return result
    assert isinstance(actual, Counter) and isinstance(expected, Counter)
    if actual == expected:
        return ""
    return f"missing: {list(expected - actual)[:3]}, unexpected: {list(actual - expected)[:3]}"


class _PickleSink(SinkFunction):
    """Writes the number of a query and the rows of one subtask to a file."""

    def __init__(self, directory: Path, number: int) -> None:
        self._directory = directory
        self._number = number
        self._rows: list[Row] = []

    def invoke(self, value: Row, context: Any = None) -> None:
        self._rows.append(value)

    def close(self) -> None:
        (self._directory / uuid4().hex).write_bytes(pickle.dumps((self._number, self._rows)))
