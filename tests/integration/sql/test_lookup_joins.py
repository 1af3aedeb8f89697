"""Lookup joins of updating tables, against a table that changes with every lookup."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

import pytest

from flowyarn.common import Types
from flowyarn.common.types import Row, RowKind
from flowyarn.datastream.transformations import walk
from flowyarn.errors import SqlError
from flowyarn.table import ChangelogMode, Schema, StreamTableEnvironment, connectors
from flowyarn.table.plan.traits import RequiredTraits
from flowyarn.table.runtime.operators.lookup import LookupCache

pytestmark = pytest.mark.integration

JOIN = "JOIN customers FOR SYSTEM_TIME AS OF o.p AS c ON c.id = o.customer"
PARALLELISMS = [1, *[pytest.param(count, marks=pytest.mark.slow) for count in (2, 3)]]


class Customers:
    """A table whose `version` grows with each lookup. Only even customers exist."""

    cache = LookupCache()

    def __init__(self, table: Any, keys: Sequence[str]) -> None:
        self.names = [field.name for field in table.schema.read_fields]
        self.version = 0

    def rows(self, keys: Sequence[tuple[Any, ...]]) -> dict[Any, list[tuple[Any, ...]]]:
        self.version += 1
        rows = [{"id": key, "version": self.version, "city": "Oslo"} for (key,) in keys]
        return {
            (row["id"],): [tuple(row[name] for name in self.names)]
            for row in rows
            if row["id"] % 2 == 0
        }


@pytest.fixture(autouse=True)
def changing_table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connectors, "lookup", Customers)
    # With one pending row, a retraction is never looked up together with its insertion.
    monkeypatch.setattr("flowyarn.table.translation.per_row._LOOKUPS_MAX", 1)


def environment(parallelism: int = 1, extra_column: str = "") -> StreamTableEnvironment:
    """Insert orders 0 to 11, move each to the next customer, and delete the first six."""
    tables = StreamTableEnvironment.create()
    tables._env.set_parallelism(parallelism)
    changes = [Row(n, n % 4) for n in range(12)]
    changes += [Row.of_kind(RowKind.UPDATE_AFTER, n, n % 4 + 1) for n in range(12)]
    changes += [Row.of_kind(RowKind.DELETE, n, 0) for n in range(6)]
    row_type = Types.ROW_NAMED(["id", "customer"], [Types.INT(), Types.INT()])
    schema = Schema.new_builder().column("id", "INT NOT NULL").column("customer", "INT")
    schema.column_by_expression("p", "PROCTIME()").primary_key("id")
    stream = tables._env.from_collection(changes, row_type)
    orders = tables.from_changelog_stream(stream, schema.build(), ChangelogMode.upsert())
    tables.create_temporary_view("orders", orders)
    tables.execute_sql(
        f"CREATE TABLE customers ({extra_column} id INT PRIMARY KEY NOT ENFORCED, version INT, "
        "own_time AS PROCTIME()) "
        "WITH ('connector' = 'jdbc', 'url' = 'jdbc:sqlite:unused.db', 'table-name' = 'c')"
    )
    return tables


def final_rows(tables: StreamTableEnvironment, query: str) -> list[tuple[Any, ...]]:
    """Apply a query's changelog, in which every retraction must match an earlier row."""
    rows = Counter[tuple[Any, ...]]()
    for row in tables.execute_sql(query).collect():
        rows[tuple(row)] += -1 if row.get_row_kind().value % 2 else 1
        assert rows[tuple(row)] >= 0, row
    return sorted(rows.elements())


@pytest.mark.extended(except_for=["*-1"])
@pytest.mark.slow
@pytest.mark.parametrize("parallelism", PARALLELISMS)
@pytest.mark.parametrize(("kind", "ids"), [("", [7, 9, 11]), ("LEFT", [6, 7, 8, 9, 10, 11])])
def test_lookup_join_retracts_the_emitted_values(
    kind: str, ids: list[int], parallelism: int
) -> None:
    tables = environment(parallelism)
    rows = final_rows(tables, f"SELECT o.id, c.version FROM orders o {kind} {JOIN}")
    assert [row[0] for row in rows] == ids
    counts = f"SELECT COUNT(*) AS n FROM orders o {kind} {JOIN} GROUP BY c.version"
    assert sum(count for (count,) in final_rows(tables, counts)) == len(ids)


@pytest.mark.extended(except_for=["*-1"])
@pytest.mark.slow
@pytest.mark.parametrize("parallelism", PARALLELISMS)
@pytest.mark.parametrize(("kind", "ids"), [("", [7, 9, 11]), ("LEFT", [6, 7, 8, 9, 10, 11])])
def test_lookup_join_feeds_an_upsert_consumer(kind: str, ids: list[int], parallelism: int) -> None:
    tables = environment(parallelism)
    table = tables.sql_query(f"SELECT o.id, c.version FROM orders o {kind} {JOIN}")
    schema = Schema.new_builder().column("id", "INT NOT NULL").column("version", "INT")
    upserts = tables.to_changelog_stream(
        table, schema.primary_key("id").build(), ChangelogMode.upsert()
    )
    exists = {row[0]: row.get_row_kind().value % 2 == 0 for row in upserts.execute_and_collect()}
    assert sorted(filter(exists.get, exists)) == ids


def lookup_uids(tables: StreamTableEnvironment, kind: str, key: int) -> list[str]:
    relation = tables.sql_query(f"SELECT o.id, c.version FROM orders o {kind} {JOIN}")._relation
    stream = tables._session.translation().rows(relation, RequiredTraits(frozenset({key})))
    uids = [step.uid or "" for step in walk([stream._transformation])]
    return [uid for uid in uids if uid.startswith("LookupJoin")]


@pytest.mark.parametrize(("kind", "key", "count"), [("LEFT", 0, 1), ("LEFT", 1, 2), ("", 0, 2)])
def test_lookup_join_stores_matches_only_if_the_consumer_needs_them(
    kind: str, key: int, count: int
) -> None:
    assert len(lookup_uids(environment(), kind, key)) == count


@pytest.mark.slow
def test_lookup_join_state_ignores_unused_table_columns() -> None:
    wider = environment(extra_column="city STRING,")
    assert lookup_uids(environment(), "", 0) == lookup_uids(wider, "", 0)
    assert len(final_rows(wider, f"SELECT c.version FROM orders o {JOIN} AND c.version > 0")) == 3


WINDOWS = "TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' SECOND))"
BY_WINDOW = f"FROM {WINDOWS} GROUP BY window_start, window_end, id"


@pytest.mark.parametrize(
    ("left", "time"),
    [
        ("events", "c.own_time"),
        ("events", "own_time"),
        (WINDOWS, "e.p"),
        (f"(SELECT id, p {BY_WINDOW}, p)", "e.p"),
        (f"(SELECT id, MAX(p) AS p {BY_WINDOW})", "e.p"),
        ("(SELECT a.id, b.p FROM events a LEFT JOIN events b ON a.id = b.id)", "e.p"),
    ],
)
def test_lookup_join_accepts_any_processing_time(left: str, time: str) -> None:
    tables = environment()
    tables.execute_sql(
        "CREATE TABLE events (id INT, ts TIMESTAMP(3), p AS PROCTIME(), WATERMARK FOR ts AS ts) "
        "WITH ('connector' = 'datagen')"
    )
    query = f"SELECT e.id FROM {left} e JOIN customers FOR SYSTEM_TIME AS OF {{}} c ON c.id = e.id"
    assert "LookupJoin" in tables.explain_sql(query.format(time))
    with pytest.raises(SqlError, match="requires an event time attribute"):
        tables.explain_sql(query.format("e.id"))


def test_error_for_a_lookup_key_that_needs_a_cast_names_the_column() -> None:
    query = f"SELECT * FROM orders o {JOIN.replace('o.customer', '{}')}"
    with pytest.raises(SqlError, match="but 'id' is cast") as caught:
        environment().sql_query(query.format("CAST(o.customer AS DOUBLE)"))
    assert "CAST(... AS INT)" in str(caught.value)
    environment().sql_query(query.format("CAST(CAST(o.customer AS DOUBLE) AS INT)"))
