"""Lookup joins with tables that are loaded from files."""

from __future__ import annotations

import json
from collections import Counter
from itertools import islice
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from flowyarn.common import Configuration, RestartStrategies
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import FlowyarnError, SqlError
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.udf import udf

pytestmark = pytest.mark.integration

ONE_ROW = "(SELECT 1 AS id, PROCTIME() AS p) AS o"
AS_OF = "FOR SYSTEM_TIME AS OF o.p AS d"


def environment(parallelism: int = 1, **options: str) -> StreamTableEnvironment:
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
    env.set_parallelism(parallelism)
    return StreamTableEnvironment.create(env)


def create(
    tables: StreamTableEnvironment, definition: str, path: Path, form: str, options: str = ""
) -> None:
    tables.execute_sql(
        f"CREATE TABLE {definition} WITH "
        f"({options} 'connector' = 'filesystem', 'path' = '{path}', 'format' = '{form}')"
    )


def rows(tables: StreamTableEnvironment, query: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(query).collect() as result:
        return [tuple(row) for row in result]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("kind", "form", "parallelism"),
    [
        ("LEFT", "parquet", 1),
        ("INNER", "json", 1),
        ("INNER", "parquet", 2),
        ("LEFT", "json", 3),
    ],
)
def test_file_lookup_join_matches_a_nested_loop_after_a_failure(
    kind: str, form: str, parallelism: int, tmp_path: Path
) -> None:
    random, marker = Random(f"{kind}{form}"), tmp_path / "failed"

    def key() -> tuple[int | None, str | None]:
        return random.choice([None, *range(12)]), random.choice([None, "a", "b", "c"])

    def fail_once(number: int) -> int:
        if number >= 1500 and not marker.exists():
            marker.touch()
            raise OSError("injected failure")
        return number

    orders = [(n, *key(), random.randrange(100)) for n in range(3000)]
    items = [(*key(), random.randrange(100)) for _ in range(100)] * 2
    tables = environment(parallelism)
    tables._env.enable_checkpointing(50)
    tables._env.set_restart_strategy(RestartStrategies.fixed_delay_restart(3, 1))
    tables.create_temporary_function("fail_once", udf(fail_once, result_type=DataTypes.BIGINT()))
    for name, names, records in (("o", "nabv", orders), ("d", "abw", items)):
        (tmp_path / name).mkdir()
        for part in range(4):
            table = pa.Table.from_pylist(
                [dict(zip(names, r, strict=True)) for r in records[part::4]]
            )
            if name == "o" or form == "parquet":
                pq.write_table(table, tmp_path / name / str(part))
            else:
                lines = "\n".join(map(json.dumps, table.to_pylist()))
                (tmp_path / name / str(part)).write_text(lines)
    create(
        tables, "o (n BIGINT, a INT, b STRING, v INT, p AS PROCTIME())", tmp_path / "o", "parquet"
    )
    create(tables, "d (a BIGINT, b STRING, w INT, c AS COALESCE(w, 0) + 1)", tmp_path / "d", form)
    create(tables, "sink (n BIGINT, c INT)", tmp_path / "sink", "parquet")
    tables.execute_sql(
        f"INSERT INTO sink SELECT fail_once(o.n), d.c FROM o {kind} JOIN d {AS_OF} "
        "ON d.a = o.a AND o.b = d.b AND d.w < o.v"
    ).wait()

    expected: Counter[tuple[int, int | None]] = Counter()
    for n, a, b, v in orders:
        matches = [w + 1 for *key_, w in items if key_ == [a, b] and None not in key_ and w < v]
        expected.update([(n, c) for c in matches or [None] * (kind == "LEFT")])
    assert marker.exists()
    assert Counter(rows(tables, "SELECT * FROM sink")) == expected


@pytest.mark.extended(except_for=["csv", "orc"])
@pytest.mark.slow
@pytest.mark.parametrize("form", ["csv", "json", "parquet", "orc", "avro"])
def test_file_lookup_join_reads_some_columns_of_a_partitioned_table(
    form: str, tmp_path: Path
) -> None:
    tables = environment()
    columns = "unused STRING, id INT, price DECIMAL(5, 2), dt STRING"
    create(tables, f"d ({columns}) PARTITIONED BY (dt)", tmp_path, form)
    tables.execute_sql("INSERT INTO d VALUES ('x', 1, 1.5, 'a'), ('y', 2, 2, 'a')").wait()
    (tmp_path / "dt=pruned").mkdir()
    (tmp_path / "dt=pruned" / "part").write_text("invalid")
    query = f"SELECT d.price, d.dt FROM {ONE_ROW} JOIN d {AS_OF} ON d.id = o.id AND d.dt < 'b'"
    assert repr(rows(tables, query)) == "[(Decimal('1.50'), 'a')]"


@pytest.mark.extended(except_for=["DECIMAL(6, 1)-DECIMAL(9, 3)-*"])
@pytest.mark.slow
@pytest.mark.parametrize(
    ("left", "right", "keys"),
    [
        ("DECIMAL(6, 1)", "DECIMAL(9, 3)", ["1", "1.5", "1.54", "2"]),
        ("BIGINT", "DECIMAL(9, 3)", ["1", "2"]),
        ("DOUBLE", "DOUBLE", ["NaN", "0.0", "-0.0", "1.5"]),
    ],
)
def test_file_lookup_join_compares_keys_like_a_regular_join(
    left: str, right: str, keys: list[str], tmp_path: Path
) -> None:
    tables, path = environment(), tmp_path / "keys.csv"
    path.write_text("".join([f"{n},{key}\n" for n, key in enumerate(keys)]))
    create(tables, f"o (n INT, k {left}, p AS PROCTIME())", path, "csv")
    create(tables, f"d (n INT, k {right})", path, "csv")
    expected = sorted(rows(tables, "SELECT o.n, d.n FROM o JOIN d ON o.k = d.k"))
    assert rows(tables, f"SELECT o.n, d.n FROM o JOIN d {AS_OF} ON o.k = d.k") == expected


@pytest.mark.slow
def test_file_lookup_join_supports_maps_functions_and_computed_keys(tmp_path: Path) -> None:
    tables, path = environment(), tmp_path / "d.json"
    path.write_text('{"id": 1, "m": {"a": 2}}\n{"id": 1, "m": {"a": 3}}\n')
    create(tables, "d (id INT, m MAP<STRING, INT>, a AS m['a'])", path, "json")
    tables.create_temporary_function("twice", udf(lambda n: 2 * n, result_type=DataTypes.INT()))
    query = f"SELECT d.m FROM {ONE_ROW} JOIN d {AS_OF} ON d.id = o.id AND d.a = twice(o.id)"
    assert rows(tables, query) == [({"a": 2},)]


@pytest.mark.slow
def test_file_lookup_join_splits_a_batch_with_many_matches(tmp_path: Path) -> None:
    tables = environment()
    pq.write_table(pa.table({"n": range(200), "id": [1, 2] * 100}), tmp_path / "o")
    pq.write_table(pa.table({"n": range(2000), "id": [1] * 2000}), tmp_path / "d")
    create(tables, "o (n BIGINT, id BIGINT, p AS PROCTIME())", tmp_path / "o", "parquet")
    create(tables, "d (n BIGINT, id BIGINT)", tmp_path / "d", "parquet")
    query = f"SELECT o.n, d.n FROM o LEFT JOIN d {AS_OF} ON d.id = o.id AND d.n - o.n = 1"
    assert rows(tables, query) == [(n, None if n % 2 else n + 1) for n in range(200)]


@pytest.mark.parametrize(
    ("ttl", "version"), [("1 ms", "new"), pytest.param("1 h", "old", marks=pytest.mark.slow)]
)
def test_file_lookup_join_reloads_after_the_ttl_and_retracts_the_emitted_rows(
    ttl: str, version: str, tmp_path: Path
) -> None:
    tables, path, directory = environment(), tmp_path / "d.csv", tmp_path / "o"
    directory.mkdir()

    def publish(name: str, *changes: dict[str, Any]) -> None:
        (tmp_path / name).write_text("\n".join(map(json.dumps, changes)))
        (tmp_path / name).rename(directory / name)

    monitor = "'source.monitor-interval' = '20 ms',"
    create(tables, "o (id INT, p AS PROCTIME())", directory, "debezium-json", monitor)
    options = f"'lookup.join.cache.ttl' = '{ttl}',"
    create(tables, "d (unused STRING, id INT, version STRING)", path, "csv", options)
    insert, delete = {"op": "c", "after": {"id": 1}}, {"op": "d", "before": {"id": 1}}
    path.write_text("x,1,old\n")
    publish("first", insert)
    query = f"SELECT d.version FROM o LEFT JOIN d {AS_OF} ON d.id = o.id"
    with tables.execute_sql(query).collect() as result:
        output = ((row.get_row_kind().name, row[0]) for row in result)
        assert next(output) == ("INSERT", "old")
        path.write_text("x,1,new\n")
        publish("second", delete, insert, {"op": "c", "after": {"id": 2}})
        assert list(islice(output, 3)) == [("DELETE", "old"), ("INSERT", version), ("INSERT", None)]


@pytest.mark.extended
def test_file_lookup_join_reports_a_missing_or_oversized_table(tmp_path: Path) -> None:
    tables, path = environment(**{"taskmanager.memory.managed.size": "1m"}), tmp_path / "d.csv"
    tables.execute_sql(
        "CREATE TABLE d (id INT) WITH "
        f"('connector.type' = 'filesystem', 'connector.path' = '{path}', 'format.type' = 'csv')"
    )
    query = f"SELECT d.id FROM {ONE_ROW} LEFT JOIN d {AS_OF} ON d.id = o.id"
    assert "LookupJoin" in tables.explain_sql(query)
    with pytest.raises(FlowyarnError, match="d.csv"):
        rows(tables, query)
    path.write_text("")
    assert rows(tables, query) == [(None,)]
    path.write_text("\n".join(map(str, range(20_000))))
    with pytest.raises(FlowyarnError, match="does not fit in the memory"):
        rows(tables, query)


def test_file_lookup_join_rejects_retries_and_changelogs(tmp_path: Path) -> None:
    tables = environment()
    create(tables, "plain (id INT)", tmp_path, "csv")
    create(tables, "changes (id INT)", tmp_path, "debezium-json")
    hint = (
        "/*+ LOOKUP('table' = 'd', 'retry-predicate' = 'lookup_miss', "
        "'retry-strategy' = 'fixed_delay', 'fixed-delay' = '1 s', 'max-attempts' = '3') */"
    )
    with pytest.raises(SqlError, match="cannot retry"):
        rows(tables, f"SELECT {hint} d.id FROM {ONE_ROW} JOIN plain {AS_OF} ON d.id = o.id")
    with pytest.raises(SqlError, match="changelog format"):
        rows(tables, f"SELECT d.id FROM {ONE_ROW} JOIN changes {AS_OF} ON d.id = o.id")
