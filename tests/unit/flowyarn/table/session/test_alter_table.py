"""Tests for ALTER statements and filtered SHOW statements."""

from __future__ import annotations

import pytest

from flowyarn.errors import FlowyarnError
from flowyarn.table import TableEnvironment


@pytest.fixture
def tables() -> TableEnvironment:
    tables = TableEnvironment.create()
    tables.execute_sql("""CREATE TABLE t (id INT, name STRING, ts TIMESTAMP(3),
        PRIMARY KEY (id) NOT ENFORCED, WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen')""")
    tables.execute_sql("CREATE VIEW v AS SELECT id FROM t")
    return tables


def described(tables: TableEnvironment, name: str = "t") -> list[str]:
    with tables.execute_sql(f"DESCRIBE {name}").collect() as rows:
        return [" ".join([text for text in row if text]) for row in rows]


def shown(tables: TableEnvironment, statement: str) -> list[str]:
    with tables.execute_sql(f"SHOW {statement}").collect() as rows:
        return [row[0] for row in rows]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("ADD x INT FIRST", ["x INT TRUE", "id", "name", "ts"]),
        ("ADD (x INT NOT NULL AFTER id, y AS x + 1)", ["id", "x INT FALSE", "name", "ts", "y INT"]),
        ("MODIFY name INT AFTER ts", ["id", "ts", "name INT TRUE"]),
        ("MODIFY (PRIMARY KEY (name) NOT ENFORCED)", ["id", "name STRING FALSE PRI(name)", "ts"]),
        ("DROP name", ["id", "ts"]),
        ("DROP PRIMARY KEY", ["id INT TRUE", "name", "ts"]),
        ("DROP WATERMARK", ["id", "name", "ts TIMESTAMP(3) TRUE"]),
        ("RENAME id TO key", ["key INT FALSE PRI(key)", "name", "ts"]),
    ],
)
def test_alter_table_changes_schema(
    tables: TableEnvironment, change: str, expected: list[str]
) -> None:
    tables.execute_sql(f"ALTER TABLE t {change}")
    description = described(tables)
    assert len(description) == len(expected)
    for line, begin in zip(description, expected, strict=True):
        assert line.startswith(begin)


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("TABLE t ADD id INT", "column 'id' already exists"),
        ("TABLE t MODIFY nam INT", "column 'nam' does not exist"),
        ("TABLE t DROP ts", "the watermark requires column 'ts'"),
        ("TABLE t DROP id", "the primary key requires column 'id'"),
        ("TABLE t ADD (WATERMARK FOR ts AS ts)", "the table has a watermark"),
        ("TABLE t ADD (x AS y)", "there is no column 'y'"),
        ("TABLE t SET ('rows-per-secnd' = '1')", "datagen has no option 'rows-per-secnd'"),
        ("TABLE t RESET ('connector')", "a table requires a connector"),
        ("TABLE t ADD PARTITION (x = 1)", "ADD PARTITION is not supported"),
        ("TABLE v DROP id", "'v' is not a table"),
        ("TABLE nothing DROP id", "table 'nothing' does not exist"),
        ("DATABASE default_database SET ('a' = 'b')", "ALTER DATABASE is not supported"),
    ],
)
def test_invalid_alter_is_rejected_and_leaves_table_unchanged(
    tables: TableEnvironment, statement: str, message: str
) -> None:
    before = described(tables)
    with pytest.raises(FlowyarnError) as caught:
        tables.execute_sql(f"ALTER {statement}")
    assert message in str(caught.value)
    assert described(tables) == before


def test_alter_statements_update_the_names_and_definitions_of_tables_and_views(
    tables: TableEnvironment,
) -> None:
    tables.execute_sql("ALTER TABLE t SET ('rows-per-second' = '7', 'fields.id.min' = '1')")
    tables.execute_sql("ALTER TABLE t RESET ('fields.id.min')")
    tables.execute_sql("ALTER TABLE t RENAME TO u")
    tables.execute_sql("ALTER TABLE IF EXISTS t DROP id")
    tables.execute_sql("ALTER VIEW v AS SELECT name FROM u")
    tables.execute_sql("ALTER VIEW v RENAME TO w")
    assert shown(tables, "TABLES") == ["u", "w"]
    assert described(tables, "w") == ["name STRING TRUE"]
    created = shown(tables, "CREATE TABLE u")[0]
    assert "'rows-per-second' = '7'" in created
    assert "fields.id.min" not in created


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("TABLES LIKE 't%'", ["t"]),
        ("TABLES FROM default_database NOT ILIKE 'T'", ["v"]),
        ("VIEWS IN default_catalog.default_database", ["v"]),
        ("TABLES FROM other", []),
        ("COLUMNS FROM t LIKE '%a%'", ["name"]),
        ("DATABASES LIKE 'o%'", ["other"]),
        ("FUNCTIONS LIKE 'regexp_re%'", ["regexp_replace"]),
        ("CATALOGS NOT LIKE 'default%'", []),
    ],
)
def test_show_statements_filter_their_results_by_pattern_and_database(
    tables: TableEnvironment, statement: str, expected: list[str]
) -> None:
    tables.execute_sql("CREATE DATABASE other")
    assert shown(tables, statement) == expected


def test_show_jars_reflects_add_and_remove_jar(tables: TableEnvironment) -> None:
    tables.execute_sql("ADD JAR '/a.jar'")
    tables.execute_sql("ADD JAR '/b.jar'")
    tables.execute_sql("REMOVE JAR '/a.jar'")
    assert shown(tables, "JARS") == ["/b.jar"]


def test_output_of_show_create_table_recreates_the_same_table(tables: TableEnvironment) -> None:
    tables.execute_sql("""CREATE TABLE orders (
        id INT NOT NULL COMMENT 'it''s a number', millis BIGINT, `a day` STRING,
        offset_ BIGINT METADATA FROM 'offset' VIRTUAL,
        ts AS TO_TIMESTAMP_LTZ(millis, 3), later AS CURRENT_DATE + INTERVAL '14' MONTH,
        big AS CASE WHEN id > 5 OR `a day` LIKE 'x%' THEN UPPER(`a day`) ELSE 'no' END,
        p AS PROCTIME(), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND
        ) COMMENT 'all of them' WITH ('connector' = 'kafka', 'topic' = 'o', 'format' = 'json',
        'properties.bootstrap.servers' = 'h:1')""")
    tables.execute_sql("""CREATE TABLE files (id INT, day_ STRING, PRIMARY KEY (id) NOT ENFORCED)
        PARTITIONED BY (day_) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'csv')""")
    for name in ("orders", "files"):
        before, created = described(tables, name), shown(tables, f"CREATE TABLE {name}")[0]
        tables.execute_sql(f"DROP TABLE {name}")
        tables.execute_sql(created)
        assert described(tables, name) == before
        assert shown(tables, f"CREATE TABLE {name}") == [created]
    assert "PARTITIONED BY (`day_`)" in created
