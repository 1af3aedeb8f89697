"""Restoring unfinished calls of functions and models, which exist since version 0.2.0.

At the savepoint, an async function and an `openai` model have not answered, and a join stores rows
whose filter has failed. Vectorized calls have no state, but identify the aggregations downstream.

To store the state of the installed flowyarn version in tests/sql_state_savepoints, run
`PYTHONPATH=tests/support:. python tests/integration/recovery/test_old_pending_calls.py NAME`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import sys
import tempfile
from pathlib import Path

import pytest
from deadline import DEADLINE_S, HOUR_S
from example_models import model_ddl, session
from old_savepoints import HERE
from openai_server import OpenAiServer, running_server
from processes import await_condition

from flowyarn.table import TableResult
from flowyarn.table.udf import udf
from tests.integration.recovery.test_old_filter_state import STORED, results

pytestmark = pytest.mark.integration

ROWS, CUT = 6, 4
#: The queries that the stored savepoints were taken from. Do not change them.
QUERIES = {
    "function": "SELECT n, CASE WHEN n > 0 THEN describe_price(price) END FROM l",
    "chat": "SELECT n, y FROM ML_PREDICT(TABLE l, MODEL chat, DESCRIPTOR(s))",
    "python": "SELECT SUM(y), MIN(s) FROM ML_PREDICT(TABLE l, MODEL m, DESCRIPTOR(n))",
    "arrow": "SELECT SUM(unchanged(n)), MIN(s) FROM l",
    "filter": "SELECT l.n, l.s FROM l JOIN r ON l.n = r.n WHERE is_odd(l.n)",
}
EXPECTED = {
    "function": [[n, f"costs {n}.25" if n else None] for n in range(ROWS)],
    "chat": [[n, f"text {n}/0"] for n in range(ROWS)],
    "python": [[sum(range(ROWS)) * 10, "text 0"]],
    "arrow": [[sum(range(ROWS)), "text 0"]],
    "filter": [[n, f"text {n}"] for n in range(1, ROWS, 2)],
}


def add_input(table: str, numbers: range) -> None:
    Path("input", table).mkdir(parents=True, exist_ok=True)
    lines = [f"{n},text {n},{n}.25\n" for n in numbers]
    Path("input", table, f"{numbers.start}-{numbers.stop}").write_text("".join(lines))


def start(server: OpenAiServer, savepoint: Path | None) -> TableResult:
    """Start the job. Without a savepoint, the job is unbounded and its calls hang or fail."""

    async def describe_price(price: object) -> str:
        if savepoint is None:
            Path(f"called with {price}").touch()
            await asyncio.sleep(HOUR_S)
        return f"costs {price}"

    def is_odd(number: int) -> bool:
        if savepoint is None:
            Path(f"called with {number}").touch()
            raise ConnectionError
        return number % 2 == 1

    tables = session(
        server.ddl(),
        "ALTER MODEL m RENAME TO chat",
        model_ddl("x BIGINT", "y BIGINT", formula="inputs.x * 10"),
    )
    if savepoint is None:
        tables.get_config().set("execution.checkpointing.interval", "1 s")
    else:
        tables.get_config().set("execution.state-recovery.path", str(savepoint))
    unchanged = udf(lambda column: column, result_type="BIGINT", func_type="arrow")
    tables.create_temporary_function("unchanged", unchanged)
    tables.create_temporary_function("describe_price", udf(describe_price, result_type="STRING"))
    tables.create_temporary_function("is_odd", udf(is_odd, result_type="BOOLEAN"))
    files = "'connector' = 'filesystem'"
    monitor = "" if savepoint else ", 'source.monitor-interval' = '1 h'"
    for name in "lr":
        tables.execute_sql(f"""CREATE TABLE {name} (n BIGINT, s STRING, price DECIMAL(6, 2))
            WITH ({files}, 'path' = '{HERE}/input/{name}', 'format' = 'csv'{monitor})""")
    statements = tables.create_statement_set()
    for name, query in QUERIES.items():
        tables.execute_sql(f"""CREATE TABLE {name}_output (n BIGINT, s STRING)
            WITH ({files}, 'path' = '{HERE}/output/{name}', 'format' = 'debezium-json')""")
        statements.add_insert_sql(f"INSERT INTO {name}_output {query}")
    return statements.execute()


@pytest.mark.extended
@pytest.mark.parametrize(
    "archive", sorted(STORED.glob("*/calls.zip")), ids=lambda path: path.parent.name
)
def test_restored_job_repeats_its_unfinished_calls(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(archive)
    add_input("l", range(CUT, ROWS))
    add_input("r", range(ROWS))
    with running_server() as server:
        start(server, tmp_path / "savepoint").wait()
    assert results() == {
        name: dict.fromkeys(map(json.dumps, rows), 1) for name, rows in EXPECTED.items()
    }


def make(target: Path, server: OpenAiServer) -> None:
    """Take a savepoint while calls are pending, and store its directory without the input."""

    def hang(_: str) -> None:
        server.stopped.wait()

    def is_ready() -> bool:
        sums = [json.loads(row)[0] for rows in results().values() for row in rows]
        return (
            len(server.requests) >= CUT
            and len(list(Path().glob("called *"))) == 2 * CUT - 1
            and sorted(sums) == [0, sum(range(CUT)), sum(range(CUT)) * 10]
        )

    server.status = hang
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input("l", range(CUT))
        Path("input", "r").mkdir()
        client = start(server, None).get_job_client()
        assert client is not None
        await_condition(is_ready, pause_s=0.2)
        with tempfile.TemporaryDirectory() as savepoints:  # a stop would wait for the calls
            shutil.copytree(client.trigger_savepoint(savepoints).result(DEADLINE_S), "savepoint")
        client.cancel().result(DEADLINE_S)
        shutil.rmtree("input")
        shutil.make_archive(str(target / "calls"), "zip")


if __name__ == "__main__":
    with running_server() as openai:
        make(STORED / sys.argv[1], openai)
