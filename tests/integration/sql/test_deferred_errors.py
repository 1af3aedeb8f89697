"""A filter below a join fails exactly if a row for which it fails is part of the join's result."""

from __future__ import annotations

import json
import sqlite3
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import FlowyarnError
from flowyarn.table import DataTypes, EnvironmentSettings, StreamTableEnvironment, TableEnvironment
from flowyarn.table.udf import udf

pytestmark = pytest.mark.integration

#: Enough rows for a batch to be evaluated on columns.
COUNT = 300
_NEAR = "b.ts BETWEEN a.ts - INTERVAL '1' SECOND AND a.ts + INTERVAL '1' SECOND"
_WINDOWS = "TABLE(TUMBLE(TABLE {}, DESCRIPTOR(ts), INTERVAL '1' HOUR))"
#: Test ID -> a query that returns the IDs that both `a` and `b` have, if they pass the term `{}`.
QUERIES = {
    "inner": "SELECT a.id FROM a JOIN b ON a.id = b.id WHERE {}",
    "three": "SELECT a.id FROM a JOIN a AS c ON a.id = c.id JOIN b ON c.id = b.id WHERE {}",
    "padded": "SELECT a.id FROM b LEFT JOIN a ON a.id = b.id AND {} WHERE a.id >= 0",
    "semi": "SELECT id FROM a WHERE id IN (SELECT id FROM b) AND {}",
    "exists": "SELECT id FROM b WHERE EXISTS (SELECT 1 FROM a WHERE a.id = b.id AND {})",
    "groups": """SELECT a.id FROM (SELECT id, n, part FROM a GROUP BY id, n, part) AS a
        JOIN b ON a.id = b.id WHERE {}""",
    "interval": f"SELECT a.id FROM a JOIN b ON a.id = b.id AND {_NEAR} WHERE {{}}",
    "window": f"""SELECT a.id FROM {_WINDOWS.format("a")} AS a JOIN {_WINDOWS.format("b")} AS b
        ON a.id = b.id AND a.window_start = b.window_start AND a.window_end = b.window_end
        WHERE {{}}""",
    "lookup": "SELECT a.id FROM a JOIN j FOR SYSTEM_TIME AS OF a.p ON a.id = j.id WHERE {}",
    "cached_lookup": "SELECT a.id FROM a JOIN b FOR SYSTEM_TIME AS OF a.p ON a.id = b.id WHERE {}",
}
#: Terms that are true if `n` is 1, false if it is 2, and fail if it is 0.
TERMS = {
    "division": "2 / a.n > 1",
    "function": "halves(a.n) > 1",
    "pandas": "all_halves(a.n) > 1",
    "partition": "CAST(a.part AS INT) < 2",
}


def all_halves(numbers: Any) -> Any:
    return numbers.map(lambda number: 2 // int(number))


def environment(directory: Path, ids: list[int], *, batch: bool = False) -> TableEnvironment:
    """Declare `a`, whose column `n` is the ID modulo 3, and `b` and `j`, which have `ids`."""
    for n, part in enumerate(["none", "1", "2"]):
        write(directory / "a" / f"part={part}", [{"id": i, "n": n} for i in range(n, COUNT, 3)])
    write(directory / "b", [{"id": number} for number in ids])
    with closing(sqlite3.connect(directory / "j.db")) as database, database:
        database.execute("CREATE TABLE j (id INT)")
        database.executemany("INSERT INTO j VALUES (?)", [(number,) for number in ids])
    mode = EnvironmentSettings.in_batch_mode if batch else EnvironmentSettings.in_streaming_mode
    env = StreamExecutionEnvironment.get_execution_environment()
    tables = StreamTableEnvironment.create(env.set_parallelism(1), mode())
    times = "ts TIMESTAMP(3), p AS PROCTIME(), WATERMARK FOR ts AS ts - INTERVAL '1' DAY"
    files = "WITH ('connector' = 'filesystem', 'format' = 'json', 'path' = '{}')".format
    tables.execute_sql(
        f"CREATE TABLE a (id INT, n INT, part STRING, {times}) PARTITIONED BY (part) "
        + files(directory / "a")
    )
    tables.execute_sql(f"CREATE TABLE b (id INT, {times}) {files(directory / 'b')}")
    tables.execute_sql(
        f"""CREATE TABLE j (id INT) WITH ('connector' = 'jdbc', 'table-name' = 'j',
        'url' = 'jdbc:sqlite:{directory}/j.db')"""
    )
    number = DataTypes.INT()
    tables.create_temporary_function("halves", udf(lambda n: 2 // n, result_type=number))
    vectorized = udf(all_halves, result_type=number, func_type="pandas")
    tables.create_temporary_function("all_halves", vectorized)
    return tables


def write(directory: Path, rows: list[dict[str, int]]) -> None:
    directory.mkdir(parents=True)
    lines = [json.dumps({**row, "ts": "2026-01-01 00:00:00"}) for row in rows]
    (directory / "rows").write_text("\n".join(lines))


def ids_of(tables: TableEnvironment, query: str) -> list[int]:
    counts: Counter[int] = Counter()
    with tables.execute_sql(query).collect() as rows:
        for row in rows:
            counts[row[0]] += 1 if row.get_row_kind().short_string.startswith("+") else -1
    return sorted(counts.elements())


CASES = [
    *[(name, "division", False) for name in QUERIES],
    *[(name, "division", True) for name in ("inner", "padded", "exists", "groups")],
    *[("inner", term, batch) for term in [*TERMS][1:] for batch in (False, True)],
    ("exists", "function", False),
]


@pytest.mark.extended(except_for=["inner-division-False"])
@pytest.mark.parametrize(("name", "term", "batch"), CASES)
def test_term_does_not_fail_for_rows_without_match(
    name: str, term: str, batch: bool, tmp_path: Path
) -> None:
    tables = environment(tmp_path, [i for i in range(COUNT) if i % 3], batch=batch)
    assert ids_of(tables, QUERIES[name].format(TERMS[term])) == list(range(1, COUNT, 3))


@pytest.mark.extended(except_for=["inner-division-False"])
@pytest.mark.parametrize(("name", "term", "batch"), CASES)
def test_term_fails_for_row_with_match(name: str, term: str, batch: bool, tmp_path: Path) -> None:
    tables = environment(tmp_path, [i for i in range(COUNT) if i % 3 or i == 150], batch=batch)
    with pytest.raises(FlowyarnError, match=r"by zero|'none' cannot be cast"):
        ids_of(tables, QUERIES[name].format(TERMS[term]))


@pytest.mark.slow
def test_function_is_called_again_only_after_it_has_failed(tmp_path: Path) -> None:
    tables, log = environment(tmp_path, list(range(COUNT))), tmp_path / "calls"
    log.touch()

    def is_small(number: int) -> bool:
        is_first = f"<{number}>" not in log.read_text()
        with log.open("a") as calls:
            print(f"<{number}>", file=calls)
        if is_first and number in (1, 7):
            raise TimeoutError
        return number < 3

    tables.create_temporary_function("is_small", udf(is_small, result_type=DataTypes.BOOLEAN()))
    assert ids_of(tables, QUERIES["inner"].format("is_small(a.id)")) == [0, 1, 2]
    assert len(log.read_text().split()) == COUNT + 2


@pytest.mark.parametrize("join", ["a LEFT JOIN b", "b RIGHT JOIN a"])
def test_outer_join_emits_the_row_whose_on_term_fails_only_once(join: str, tmp_path: Path) -> None:
    """The join checks the marker of `b`, and must forward only the marker of `a`."""
    tables, has_failed = environment(tmp_path, [1]), tmp_path / "has-failed"

    def fails_once(number: int) -> bool:
        if not has_failed.exists():
            has_failed.touch()
            raise TimeoutError
        return True

    tables.create_temporary_function("fails_once", udf(fails_once, result_type=DataTypes.BOOLEAN()))
    sql = f"""SELECT COALESCE(b.id, -1) FROM {join} ON a.id = b.id AND fails_once(b.id)
        WHERE 2 / (a.id + 1) > 0"""
    assert ids_of(tables, sql) == [-1, 1]
    assert has_failed.exists()
