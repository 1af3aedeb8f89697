"""Tests for the JDBC lookup source, with SQLite."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from flowyarn.connectors.jdbc.table import JdbcTable
from flowyarn.errors import InputError
from flowyarn.table import TableDescriptor, TableEnvironment
from flowyarn.table.connectors.base import TableLookup
from flowyarn.table.runtime.operators.lookup import LookupCache

Lookups = Callable[..., TableLookup]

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


@pytest.fixture
def lookup(path: Path) -> Iterator[Lookups]:
    def create(*keys: str, columns: str = COLUMNS, name: str = "people") -> TableLookup:
        tables = TableEnvironment.create()
        tables.execute_sql(f"""CREATE TABLE people ({columns}) WITH (
            'connector' = 'jdbc', 'url' = 'jdbc:sqlite:{path}', 'table-name' = '{name}')""")
        scan: Any = tables.from_path("people")._relation
        return stack.enter_context(closing(JdbcTable().lookup(scan.table, keys)))

    with ExitStack() as stack:
        yield create


@pytest.mark.parametrize(("position", "key"), list(enumerate(["n", "s", "d", "t", "ts", "m"])))
def test_lookup_returns_declared_types_for_each_key_type(
    lookup: Lookups, position: int, key: str
) -> None:
    values = (ROW[position],)
    # The join rounds decimals to their scale, as it does for a scan.
    row = (*ROW[:-1], Decimal("1.5"))
    assert repr(lookup(key).rows([values])) == repr({values: [row]})


def test_lookup_assigns_rows_to_all_keys_that_the_collation_matches(lookup: Lookups) -> None:
    numbers = {(f"{word} {n}",): n for n in range(1, 520) for word in ("name", "NAME")}
    rows = lookup("s").rows(list(numbers))
    assert {key: [row[0] for row in matches] for key, matches in rows.items()} == {
        key: [2 * n, 2 * n + 1] for key, n in numbers.items() if n < 500
    }


def test_lookup_matches_all_columns_of_a_composite_key(lookup: Lookups) -> None:
    assert lookup("s", "n").rows([("ann", 2), ("ANN", 1)]) == {("ANN", 1): [ROW]}


@pytest.mark.parametrize(
    ("columns", "name", "message"),
    [
        ("n INT, wrong STRING", "people", "no such column: wrong"),
        ("n INT", "wrong", "no such table"),
    ],
)
def test_lookup_of_a_missing_name_suppresses_restarts(
    lookup: Lookups, columns: str, name: str, message: str
) -> None:
    with pytest.raises(InputError, match=message) as raised:
        lookup("n", columns=columns, name=name).rows([(1,)])
    assert raised.value.suppresses_restarts


def test_lookup_holds_no_lock_between_queries(lookup: Lookups, path: Path) -> None:
    people = lookup("n")
    assert people.rows([(1,)]) == {(1,): [ROW]}
    with closing(sqlite3.connect(path, timeout=0)) as connection, connection:
        connection.execute("DELETE FROM people")
    assert people.rows([(1,)]) == {}


LEGACY = {"lookup.cache.max-rows": "7", "lookup.cache.ttl": "1 min"}


@pytest.mark.parametrize(
    ("options", "cache"),
    [
        (LEGACY, LookupCache(7, 60.0)),
        ({**LEGACY, "lookup.cache": "NONE"}, LookupCache(7, 60.0)),
        (
            {**LEGACY, "lookup.cache.caching-missing-key": "false"},
            LookupCache(7, 60.0, missing=False),
        ),
        ({**LEGACY, "lookup.cache.max-rows": "-1"}, None),
        ({**LEGACY, "lookup.cache": "PARTIAL"}, LookupCache(100_000)),
        ({"lookup.cache": "FULL"}, LookupCache()),
    ],
)
def test_lookup_options_of_earlier_versions_select_the_same_cache(
    options: dict[str, str], cache: LookupCache | None
) -> None:
    table = TableDescriptor("jdbc", options={"table-name": "people", **options})
    assert JdbcTable().lookup_settings(table).cache == cache


@pytest.mark.parametrize("kind", ["NONE", "PARTIAL"])
def test_legacy_cache_options_are_not_ignored_silently(
    kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    options = {"table-name": "people", "lookup.cache": kind, **LEGACY}
    JdbcTable().lookup_settings(TableDescriptor("jdbc", options=options))
    assert ("Ignoring 'lookup.cache.max-rows'" in caplog.text) == (kind == "PARTIAL")


@pytest.mark.extended
def test_lookup_finds_a_row_that_the_sink_has_written(path: Path, lookup: Lookups) -> None:
    tables = TableEnvironment.create()
    tables.execute_sql(f"""CREATE TABLE people ({COLUMNS}) WITH (
        'connector' = 'jdbc', 'url' = 'jdbc:sqlite:{path}', 'table-name' = 'people')""")
    tables.execute_sql("INSERT INTO people (n, t, m) VALUES (0, TIME '05:06:00', 2.25)").wait()
    with closing(sqlite3.connect(path)) as connection:
        stored = connection.execute("SELECT t, m FROM people WHERE n = 0").fetchall()
    assert stored == [("05:06:00", 2.25)]
    key = time(5, 6), Decimal("2.25")
    assert lookup("t", "m").rows([key]) == {key: [(0, None, None, key[0], None, key[1])]}
