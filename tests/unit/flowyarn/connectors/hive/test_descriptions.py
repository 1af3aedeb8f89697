"""Tests for Hive Metastore types, table metadata and partition filters."""

from __future__ import annotations

import pytest

from flowyarn.connectors.hive import flink_tables
from flowyarn.connectors.hive.filters import partition_filter
from flowyarn.connectors.hive.types import data_type, hive_type
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataTypes
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.table.plan.expressions import conjuncts
from flowyarn.table.table_descriptor import TableDescriptor


@pytest.mark.parametrize(
    "text",
    [
        "int",
        "string",
        "varchar(10)",
        "decimal(10,2)",
        "timestamp",
        "binary",
        "map<string,array<struct<a:double,b_2:date>>>",
    ],
)
def test_hive_types_round_trip(text: str) -> None:
    kind = data_type(text)
    assert kind is not None and hive_type(kind, "c") == text


def test_types_that_exist_only_in_hive_or_only_in_flink_are_unsupported() -> None:
    assert data_type("uniontype<int,string>") is None
    assert data_type("interval_day_time") is None
    with pytest.raises(SqlError, match="'c' has type TIME"):
        hive_type(DataTypes.TIME(), "c")


def _tables() -> TableEnvironment:
    return TableEnvironment.create(EnvironmentSettings.in_batch_mode())


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("d = 'a' AND x = 1", 'd = "a"'),
        ("'b' < d AND n BETWEEN 1 AND 3", 'd > "b" and n >= 1 and n <= 3'),
        ("d IN ('a', 'b') OR n <> 3", '((d = "a" or d = "b") or n <> 3)'),
        ("d = 'a' OR x = 1", ""),
        ("d = 'it''s' AND n = 2", "n = 2"),
        ("e >= DATE '2026-12-21'", 'e >= "2026-12-21"'),
        ("UPPER(d) = 'A' AND d IS NOT NULL", ""),
    ],
)
def test_predicates_convert_to_partition_filter(condition: str, expected: str) -> None:
    tables = _tables()
    tables.execute_sql(
        "CREATE TABLE t (x INT, d STRING, n INT, e DATE) WITH ('connector' = 'datagen')"
    )
    relation = tables.sql_query(f"SELECT x FROM t WHERE {condition}")._relation
    predicates = conjuncts(relation.condition)  # type: ignore[attr-defined]
    fields = relation.inputs[0].fields
    assert partition_filter(predicates, fields, ("d", "n", "e")) == expected


def test_flink_table_round_trips_through_metastore_parameters() -> None:
    tables = _tables()
    tables.execute_sql(
        "CREATE TABLE t (id BIGINT NOT NULL, price DECIMAL(10, 2) COMMENT 'gross', "
        "ts TIMESTAMP_LTZ(3) METADATA FROM 'timestamp' VIRTUAL, twice AS price * 2, "
        "at AS TO_TIMESTAMP('2026-12-21'), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND, "
        "PRIMARY KEY (id) NOT ENFORCED) COMMENT 'orders' WITH ('connector' = 'upsert-kafka', "
        "'topic' = 'a', 'properties.bootstrap.servers' = 'b', 'key.format' = 'json', "
        "'value.format' = 'json')"
    )
    table = tables._catalogs.entry(tables._catalogs.path(["t"]))
    assert isinstance(table, TableDescriptor)
    parameters = flink_tables.to_parameters(table)
    assert flink_tables.is_flink_table(parameters)
    assert parameters["flink.schema.1.data-type"] == "DECIMAL(10, 2)"
    restored = flink_tables.read("t", parameters)
    assert flink_tables.to_parameters(restored) == parameters
    tables.create_table("again", restored)
    statements = [
        next(iter(tables.execute_sql(f"SHOW CREATE TABLE {name}").collect()))[0]
        for name in ("t", "again")
    ]
    assert statements[0].partition("(")[2] == statements[1].partition("(")[2]
