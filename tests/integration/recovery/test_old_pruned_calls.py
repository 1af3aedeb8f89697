"""Restoring queries whose filters and limits the rule `call-pruning` copies ahead of their calls.

Versions 0.1.0 and 0.2.0 lack that rule. Their savepoints therefore have stored results and pending
calls for rows that the filters and limits discard. Version 0.1.0 had no async functions or models.

To store the state of the installed flowyarn version in tests/sql_state_savepoints, run
`PYTHONPATH=tests/support:. python tests/integration/recovery/test_old_pruned_calls.py NAME`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S, HOUR_S
from old_savepoints import HERE
from processes import await_condition

from flowyarn.common import Configuration, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import StateError
from flowyarn.table import Schema, StreamTableEnvironment, TableDescriptor
from flowyarn.table.udf import udf, udtf
from flowyarn_engine.entrypoint.savepoint_content import preview_restore
from tests.integration.recovery.test_old_filter_state import STORED, graph_of, results

pytestmark = pytest.mark.integration

ROWS, CUT = 12, 6
_COUNTS = "(SELECT k, COUNT(*) AS n FROM l GROUP BY k)"
_NUMBERED = "ROW_NUMBER() OVER (PARTITION BY k ORDER BY n)"
#: The queries that the stored savepoints were taken from, with their results. Do not change them.
QUERIES = {
    "sum": ("SELECT SUM(y) FROM (SELECT n, tenfold(n) AS y FROM l) WHERE n % 5 = 2", [[90]]),
    "stored": (
        f"SELECT k, n FROM (SELECT *, noise(n) AS y FROM {_COUNTS}) WHERE k = 1 AND y >= 0",
        [[1, 4]],
    ),
    "retracted": (
        "SELECT COUNT(DISTINCT y) FROM "
        f"(SELECT k, n, noise(n) AS y FROM {_COUNTS}) WHERE k > 0 AND n > 1",
        [[2]],
    ),
    "expanded": (
        "SELECT SUM(y) FROM (SELECT * FROM l, LATERAL TABLE(twice(n)) AS t (y)) WHERE k = 1",
        [[44]],
    ),
    "limit": ("SELECT series(n) FROM l LIMIT 4 OFFSET 4", [[40], [50], [60], [70]]),
    "top": (
        "SELECT n, tenfold(n) FROM l ORDER BY n % 7 DESC, n LIMIT 3",
        [[6, 60], [5, 50], [4, 40]],
    ),
    "ranked": (
        f"SELECT y FROM (SELECT tenfold(n) AS y, {_NUMBERED} AS r FROM l) WHERE r <= 3",
        [[n * 10] for n in range(9)],
    ),
    "joined": (
        "SELECT y FROM (SELECT n, tenfold(n) AS y FROM l) JOIN (VALUES (1), (8)) AS v (m) ON n = m",
        [[10], [80]],
    ),
}
PENDING = {
    "pending_filter": (
        "SELECT y FROM (SELECT n, k, awaited(n) AS y FROM l) WHERE k = 1",
        [[10], [40], [70], [100]],
    ),
    "pending_limit": (
        "SELECT awaited(n + 1) FROM l WHERE n <> 3 LIMIT 5 OFFSET 2",
        [[30], [50], [60], [70], [80]],
    ),
    "pending_top": (
        "SELECT n, awaited(n) FROM l ORDER BY n DESC LIMIT 2",
        [[11, 110], [10, 100]],
    ),
}


def add_input(numbers: range) -> None:
    Path("input").mkdir(exist_ok=True)
    Path("input", str(numbers.start)).write_text("".join([f"{n},{n % 3}\n" for n in numbers]))


def queries_of(version: str) -> dict[str, tuple[str, Any]]:
    return QUERIES if version == "0.1.0" else QUERIES | PENDING


def build(queries: dict[str, tuple[str, Any]], savepoint: Path | None, assume: bool = False) -> Any:
    """Return the job's environment. Without a savepoint, it is unbounded and async calls hang."""

    async def awaited(n: int) -> int:
        if savepoint is None:
            with Path("pending").open("a") as log:
                print(n, file=log)
            await asyncio.sleep(HOUR_S)
        return n * 10

    options = {"execution.checkpointing.interval": "300 ms"}
    if savepoint is not None:
        options = {"execution.state-recovery.path": str(savepoint)}
    if assume:
        options["execution.state-recovery.assume-unchanged-queries"] = "true"
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
    t_env = StreamTableEnvironment.create(env.set_parallelism(1))
    varies: dict[str, Any] = {"result_type": "BIGINT", "deterministic": False}
    functions = {
        "tenfold": udf(lambda n: n * 10, **varies),
        "noise": udf(lambda n: random.getrandbits(60), **varies),
        "series": udf(lambda n: n * 10, func_type="pandas", **varies),
        "twice": udtf(lambda n: [n, n], result_types="BIGINT", deterministic=False),
    }
    if queries.keys() & PENDING:
        functions["awaited"] = udf(awaited, **varies)
    for name, function in functions.items():
        t_env.create_temporary_function(name, function)
    monitor = "" if savepoint else ", 'source.monitor-interval' = '1 h'"
    t_env.execute_sql(f"""CREATE TABLE l (n BIGINT, k BIGINT)
        WITH ('connector' = 'filesystem', 'path' = '{HERE}/input', 'format' = 'csv'{monitor})""")
    statements = t_env.create_statement_set()
    for name, (query, _) in queries.items():
        table = t_env.sql_query(query)
        schema = Schema.new_builder().from_row_data_type(table.get_schema().to_row_data_type())
        sink = TableDescriptor.for_connector("filesystem").schema(schema.build())
        sink = sink.option("path", f"{HERE}/output/{name}").format("debezium-json")
        t_env.create_temporary_table(f"{name}_output", sink.build())
        statements.add_insert(f"{name}_output", table)
    statements.attach_as_datastream()
    # The state of this operator has no uid, so it depends on the positions of all operators.
    stream = t_env.to_data_stream(t_env.sql_query("SELECT tenfold(n) FROM l WHERE k = 0 LIMIT 3"))
    totals = stream.map(lambda row: row[0], Types.LONG()).key_by(lambda _: 0)
    totals.reduce(lambda a, b: a + b).map(lambda n: Path("total").write_text(str(n))).print()
    return env


@pytest.mark.xfail(
    sys.version_info[:2] != (3, 11),
    reason="open defect: the state of `expanded` is identified by a lambda's Python 3.11 bytecode",
    raises=AssertionError,
)
@pytest.mark.extended(except_for=["0.2.0"])
@pytest.mark.parametrize(
    "archive", sorted(STORED.glob("*/pruned.zip")), ids=lambda path: path.parent.name
)
def test_restored_queries_keep_all_state_and_report_no_change(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    check_restore(archive, assume=False)


@pytest.mark.extended(except_for=["0.2.0"])
@pytest.mark.parametrize(
    "archive", sorted(STORED.glob("*/pruned.zip")), ids=lambda path: path.parent.name
)
def test_queries_that_are_assumed_unchanged_restore_on_any_python(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    check_restore(archive, assume=True)


def check_restore(archive: Path, assume: bool) -> None:
    """Restore a stored savepoint in the working directory, and check the state and the results."""
    shutil.unpack_archive(archive)
    add_input(range(CUT, ROWS))
    queries, savepoint = queries_of(archive.parent.name), Path.cwd() / "savepoint"
    env = build(queries, savepoint, assume)
    graph = graph_of(env)
    graph.assume_unchanged_queries = assume
    match = preview_restore(graph, str(savepoint))
    assert match and {line.split("  ")[0] for line in match.lines()} == {"kept"}
    env.execute()
    assert results() == {
        name: dict.fromkeys(map(json.dumps, rows), 1) for name, (_, rows) in queries.items()
    }
    assert Path("total").read_text() == "90"


@pytest.mark.extended
def test_changed_limit_is_rejected_because_a_sort_lacks_the_discarded_rows(tmp_path: Path) -> None:
    async def hang(n: int) -> None:
        (tmp_path / "called").touch()
        await asyncio.sleep(HOUR_S)

    def job(count: int, options: dict[str, str]) -> Any:
        env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
        t_env = StreamTableEnvironment.create(env.set_parallelism(1))
        t_env.create_temporary_function("hang", udf(hang, result_type="BIGINT"))
        t_env.create_temporary_view("g", t_env.from_elements(range(2000), ["n"]))
        table = t_env.sql_query("SELECT n, hang(n) AS y FROM g")
        t_env.to_data_stream(table.order_by(table.n.desc).fetch(count)).print()
        return env

    client = job(1, {}).execute_async()
    await_condition((tmp_path / "called").exists)
    savepoint = client.trigger_savepoint(str(tmp_path)).result(DEADLINE_S)
    client.cancel().result(DEADLINE_S)
    graph = graph_of(job(2, {"execution.state-recovery.path": savepoint}))
    match = preview_restore(graph, savepoint)
    assert match is not None
    with pytest.raises(StateError, match="not in the program: Rank"):
        match.check(graph)


def make(version: str) -> None:
    """Take a savepoint after the first input file, and store its directory."""
    queries = queries_of(version)

    def is_ready() -> bool:
        calls = Path("pending").read_text().split() if Path("pending").exists() else []
        has_calls = version == "0.1.0" or len(calls) >= (3 * CUT - 1 if version == "0.2.0" else 3)
        return has_calls and Path("total").exists() and all(map(results().get, QUERIES))

    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input(range(CUT))
        client = build(queries, None).execute_async()
        await_condition(is_ready, pause_s=0.2)
        with tempfile.TemporaryDirectory() as savepoints:  # a stop would wait for the calls
            shutil.copytree(client.trigger_savepoint(savepoints).result(DEADLINE_S), "savepoint")
        client.cancel().result(DEADLINE_S)
        shutil.rmtree("input")
        shutil.make_archive(str(STORED / version / "pruned"), "zip")


if __name__ == "__main__":
    make(sys.argv[1])
