"""Tests for the JDBC lookup source, with SQLite."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from datetime import date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from flowyarn.connectors.jdbc.table import JdbcTable
from flowyarn.errors import InputError
from flowyarn.table import TableEnvironment
from flowyarn.table.runtime.operators.lookup import TableLookup

COLUMNS = "n INT, s STRING, d DATE, t TIME, ts TIMESTAMP(3), m DECIMAL(10, 2)"
ROW = (1, "Ann", date(2024, 1, 2), time(3, 4), datetime(2024, 1, 2, 3, 4), Decimal("1.50"))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    with closing(sqlite3.connect(tmp_path / "people.db")) as connection, connection:
        connection.execute(
            f"CREATE TABLE people ({COLUMNS.replace('STRING', 'TEXT COLLATE NOCASE')})"
        )
        connection.execute(
            "INSERT INTO people VALUES "
            "(1, 'Ann', '2024-01-02', '03:04:00', '2024-01-02 03:04:00', 1.5)"
        )
        rows = [(n, f"Name {n // 2}") for n in range(2, 1000)]
        connection.executemany("INSERT INTO people (n, s) VALUES (?, ?)", rows)
    return tmp_path / "people.db"


def lookup(path: Path, *keys: str, columns: str = COLUMNS, name: str = "people") -> TableLookup:
    tables = TableEnvironment.create()
    tables.execute_sql(f"""CREATE TABLE people ({columns}) WITH (
        'connector' = 'jdbc', 'url' = 'jdbc:sqlite:{path}', 'table-name' = '{name}')""")
    scan: Any = tables.from_path("people")._relation
    return JdbcTable().lookup(scan.table, keys)


@pytest.mark.parametrize(("position", "key"), list(enumerate(["n", "s", "d", "t", "ts", "m"])))
def test_lookup_returns_declared_types_for_each_key_type(
    path: Path, position: int, key: str
) -> None:
    values = (ROW[position],)
    assert repr(lookup(path, key).rows([values])) == repr({values: [ROW]})


def test_lookup_assigns_rows_to_all_keys_that_the_collation_matches(path: Path) -> None:
    numbers = {(f"{word} {n}",): n for n in range(1, 520) for word in ("name", "NAME")}
    rows = lookup(path, "s").rows(list(numbers))
    assert {key: [row[0] for row in matches] for key, matches in rows.items()} == {
        key: [2 * n, 2 * n + 1] for key, n in numbers.items() if n < 500
    }


def test_lookup_matches_all_columns_of_a_composite_key(path: Path) -> None:
    assert lookup(path, "s", "n").rows([("ann", 2), ("ANN", 1)]) == {("ANN", 1): [ROW]}


@pytest.mark.parametrize(
    ("columns", "name", "message"),
    [
        ("n INT, wrong STRING", "people", "no such column: wrong"),
        ("n INT", "wrong", "no such table"),
    ],
)
def test_lookup_of_a_missing_name_suppresses_restarts(
    path: Path, columns: str, name: str, message: str
) -> None:
    with pytest.raises(InputError, match=message) as raised:
        lookup(path, "n", columns=columns, name=name).rows([(1,)])
    assert raised.value.suppresses_restarts
