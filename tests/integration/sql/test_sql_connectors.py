"""SQL connectors for Kafka, databases and search engines, configured with Flink's options."""

from __future__ import annotations

import json
from typing import Any

import pytest
from database_server import DatabaseServer
from kafka_server import KafkaServer
from processes import await_condition
from services import SearchServer

from flowyarn.common.types import RowKind
from flowyarn.errors import SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment

pytestmark = pytest.mark.integration

#: An updating query. HAVING retracts the group that grows beyond 2 rows.
CHANGES = """
    SELECT k, COUNT(*) AS n, MAX(v) AS last_v FROM
    (VALUES (1, 10), (2, 20), (2, 21), (3, 30), (3, 31), (3, 32)) AS t(k, v)
    GROUP BY k HAVING COUNT(*) < 3"""


def session(**options: str) -> TableEnvironment:
    tables = TableEnvironment.create()
    tables.get_config().set("table.exec.mini-batch.enabled", "false")  # emit every change
    for name, value in options.items():
        tables.get_config().set(name, value)
    return tables


def rows_left(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    """Run a query and return the sorted rows that remain after applying its changelog."""
    rows: list[tuple[Any, ...]] = []
    with tables.execute_sql(query).collect() as results:
        for row in results:
            if row.get_row_kind() in (RowKind.INSERT, RowKind.UPDATE_AFTER):
                rows.append(tuple(row))
            else:
                rows.remove(tuple(row))
    return sorted(rows)


def test_window_query_on_a_kafka_table_can_use_key_and_metadata_columns(kafka: KafkaServer) -> None:
    readings, sums = kafka.new_topic(2), kafka.new_topic()
    kafka.write(
        readings,
        [json.dumps({"at": f"2026-01-01 00:00:{n:02}", "x": n}) for n in range(60)],
        key="sensor",
        partition=0,
        headers={"from": "test"},
    )
    tables = session(**{"table.exec.source.idle-timeout": "100 ms"})
    tables.execute_sql(f"""
        CREATE TABLE readings (
            sensor STRING, `at` TIMESTAMP(3), x INT,
            place BIGINT METADATA FROM 'offset' VIRTUAL,
            WATERMARK FOR `at` AS `at`
        ) WITH (
            'connector' = 'kafka', 'topic' = '{readings}',
            'properties.bootstrap.servers' = '{kafka.address}',
            'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset',
            'key.format' = 'raw', 'key.fields' = 'sensor', 'value.format' = 'json',
            'value.fields-include' = 'EXCEPT_KEY')""")
    tables.execute_sql(f"""
        CREATE TABLE sums (sensor STRING, start_ TIMESTAMP(3), total INT, places BIGINT) WITH (
            'connector' = 'kafka', 'topic' = '{sums}', 'format' = 'json',
            'properties.bootstrap.servers' = '{kafka.address}')""")
    tables.execute_sql("""
        INSERT INTO sums SELECT sensor, window_start, SUM(x), MAX(place)
        FROM TABLE(TUMBLE(TABLE readings, DESCRIPTOR(`at`), INTERVAL '20' SECOND))
        GROUP BY sensor, window_start, window_end""").wait()
    records = sorted([json.loads(message.value()) for message in kafka.read(sums)], key=str)
    assert records == [
        {
            "sensor": "sensor",
            "start_": f"2026-01-01 00:00:{start:02}",
            "total": sum(range(start, start + 20)),
            "places": start + 19,
        }
        for start in (0, 20, 40)
    ]


def test_kafka_json_with_nested_rows_is_copied_unchanged(kafka: KafkaServer) -> None:
    source, sink = kafka.new_topic(), kafka.new_topic()
    messages = [
        f'{{"id":{n},"bid":{{"price":{n}.5,"at":"2026-01-01 00:00:00.{n}1"}},"person":null}}'
        for n in range(900)
    ]
    kafka.write(source, messages)
    tables = session()
    columns = "id INT, bid ROW<price DECIMAL(9, 2), `at` TIMESTAMP(6)>, person ROW<name STRING>"
    options = f"""'connector' = 'kafka', 'format' = 'json',
        'properties.bootstrap.servers' = '{kafka.address}'"""
    tables.execute_sql(f"""
        CREATE TABLE events ({columns}, `at` AS bid.`at`, WATERMARK FOR `at` AS `at`)
        WITH ({options}, 'topic' = '{source}',
            'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset')""")
    tables.execute_sql(f"""
        CREATE TABLE copies ({columns}) WITH ({options}, 'topic' = '{sink}',
            'key.format' = 'json', 'key.fields' = 'id', 'sink.partitioner' = 'fixed')""")
    tables.execute_sql("INSERT INTO copies SELECT id, bid, person FROM events").wait()
    assert [(copy.key().decode(), copy.value().decode()) for copy in kafka.read(sink)] == [
        (f'{{"id":{n}}}', message) for n, message in enumerate(messages)
    ]


@pytest.mark.extended(except_for=["0"])
@pytest.mark.parametrize("rows", [0, 100])
def test_upsert_kafka_keeps_the_latest_row_of_each_key(kafka: KafkaServer, rows: int) -> None:
    topic = kafka.new_topic(2)
    tables = session()
    tables.execute_sql(f"""
        CREATE TABLE counts (k INT, n BIGINT, last_v INT, PRIMARY KEY (k) NOT ENFORCED) WITH (
            'connector' = 'upsert-kafka', 'topic' = '{topic}',
            'properties.bootstrap.servers' = '{kafka.address}',
            'key.format' = 'json', 'value.format' = 'json',
            'sink.buffer-flush.max-rows' = '{rows}', 'sink.buffer-flush.interval' = '{rows} s',
            'scan.bounded.mode' = 'latest-offset')""")
    tables.execute_sql(f"INSERT INTO counts {CHANGES}").wait()
    messages = [(json.loads(message.key()), message.value()) for message in kafka.read(topic)]
    assert len(messages) == (3 if rows else 8), (
        "expected every change, or only the last change per key if buffered"
    )
    assert ({"k": 3}, None) in messages, "the deleted row has no tombstone"
    assert rows_left(tables, "SELECT * FROM counts") == [(1, 1, 10), (2, 2, 21)]


def test_debezium_json_is_read_as_changelog(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()
    before, after = {"id": 1, "total": 5}, {"id": 1, "total": 7}
    changes = [
        {"before": None, "after": before, "op": "c"},
        {"before": None, "after": {"id": 2, "total": 9}, "op": "r"},
        {"before": before, "after": after, "op": "u"},
        {"before": {"id": 2, "total": 9}, "after": None, "op": "d"},
    ]
    kafka.write(topic, list(map(json.dumps, changes)))
    tables = session()
    tables.execute_sql(f"""
        CREATE TABLE orders (id INT, total INT) WITH (
            'connector' = 'kafka', 'topic' = '{topic}', 'format' = 'debezium-json',
            'properties.bootstrap.servers' = '{kafka.address}',
            'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset')""")
    assert rows_left(tables, "SELECT * FROM orders") == [(1, 7)]
    assert rows_left(tables, "SELECT SUM(total), COUNT(*) FROM orders") == [(7, 1)]


@pytest.mark.parametrize("form", ["canal-json", "debezium-json"])
def test_changelog_formats_round_trip(kafka: KafkaServer, form: str) -> None:
    tables = session()
    tables.execute_sql(f"""
        CREATE TABLE counts (k INT, n BIGINT, last_v INT) WITH (
            'connector' = 'kafka', 'topic' = '{kafka.new_topic()}', 'format' = '{form}',
            'properties.bootstrap.servers' = '{kafka.address}',
            'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset')""")
    tables.execute_sql(f"INSERT INTO counts {CHANGES}").wait()
    assert rows_left(tables, "SELECT SUM(n), SUM(last_v) FROM counts") == [(3, 31)]


def test_jdbc_sink_inserts_updates_and_deletes_rows(database: DatabaseServer) -> None:
    name = database.new_table("k INT PRIMARY KEY, n BIGINT, last_v INT")
    tables = session()
    tables.execute_sql(f"""
        CREATE TABLE counts (k INT, n BIGINT, last_v INT, PRIMARY KEY (k) NOT ENFORCED) WITH (
            'connector' = 'jdbc', 'url' = '{database.url}', 'table-name' = '{name}',
            'username' = 'flow', 'password' = '{database.password}')""")
    tables.execute_sql(f"INSERT INTO counts {CHANGES}").wait()
    assert database.query(f"SELECT k, n, last_v FROM {name} ORDER BY k") == [(1, 1, 10), (2, 2, 21)]
    tables.get_config().set("execution.runtime-mode", "BATCH")
    rows = tables.execute_sql("SELECT k, last_v FROM counts ORDER BY k DESC").collect()
    assert list(map(tuple, rows)) == [(2, 21), (1, 10)]


@pytest.mark.parametrize(
    ("name", "fixture"), [("elasticsearch-7", "elasticsearch"), ("opensearch", "opensearch")]
)
def test_elasticsearch_and_opensearch_sinks_insert_update_and_delete_documents(
    name: str, fixture: str, request: pytest.FixtureRequest
) -> None:
    server: SearchServer = request.getfixturevalue(fixture)
    index = server.new_index(n="long")
    tables = session()
    tables.execute_sql(f"""
        CREATE TABLE counts (k INT, n BIGINT, last_v INT, PRIMARY KEY (k) NOT ENFORCED) WITH (
            'connector' = '{name}', 'hosts' = '{server.address}',
            'index' = '{index}')""")
    tables.execute_sql(f"INSERT INTO counts {CHANGES}").wait()
    await_condition(lambda: len(server.documents(index)) == 2)
    assert server.documents(index) == {
        "1": {"k": 1, "n": 1, "last_v": 10},
        "2": {"k": 2, "n": 2, "last_v": 21},
    }


def test_batch_mode_writes_final_rows_only(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    tables.execute_sql(f"""
        CREATE TABLE counts (k INT, n BIGINT, last_v INT) WITH (
            'connector' = 'kafka', 'topic' = '{topic}', 'format' = 'csv',
            'properties.bootstrap.servers' = '{kafka.address}')""")
    tables.execute_sql(f"INSERT INTO counts {CHANGES}").wait()
    assert sorted([message.value() for message in kafka.read(topic)]) == [b"1,1,10", b"2,2,21"]


@pytest.mark.extended
def test_confluent_avro_reader_may_omit_and_add_columns(kafka: KafkaServer, registry: str) -> None:
    options = f"""
        'connector' = 'kafka', 'topic' = '{kafka.new_topic()}',
        'value.format' = 'avro-confluent', 'value.avro-confluent.url' = '{registry}',
        'properties.bootstrap.servers' = '{kafka.address}',
        'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset'"""
    tables = session()
    tables.execute_sql(f"CREATE TABLE writer (id STRING, big BIGINT) WITH ({options})")
    tables.execute_sql(f"CREATE TABLE reader (big BIGINT, missing STRING) WITH ({options})")
    tables.execute_sql("INSERT INTO writer VALUES ('a', 5000000000)").wait()
    assert rows_left(tables, "SELECT * FROM reader") == [(5000000000, None)]


def test_jdbc_catalog_exposes_database_tables(database: DatabaseServer) -> None:
    is_postgresql = database.kind == "postgresql"
    columns = {
        "id": "INT PRIMARY KEY",
        "n": "BIGINT NOT NULL",
        "price": "DECIMAL(8, 2)",
        "size": "DOUBLE PRECISION",
        "name": "VARCHAR(20)",
        "letters": "TEXT",
        "born": "DATE",
        "ts": "TIMESTAMP(3)" if is_postgresql else "DATETIME(3)",
        "good": "BOOLEAN",
        "data": "BYTEA" if is_postgresql else "BLOB",
    }
    name = database.new_table(", ".join([f"{column} {kind}" for column, kind in columns.items()]))
    tables = session()
    tables.execute_sql(f"""CREATE CATALOG server WITH ('type' = 'jdbc',
        'base-url' = '{database.url.removesuffix("/flow")}', 'default-database' = 'flow',
        'username' = 'flow', 'password' = '{database.password}')""")
    tables.use_catalog("server")
    assert (f"public.{name}" if is_postgresql else name) in tables.list_tables()
    assert "flow" in tables.list_databases()
    schema = tables.from_path(name).get_schema()
    assert [str(data_type) for data_type in schema.get_field_data_types()] == [
        "INT NOT NULL",
        "BIGINT NOT NULL",
        "DECIMAL(8, 2)",
        "DOUBLE",
        "VARCHAR(20)",
        "STRING",
        "DATE",
        "TIMESTAMP(3)",
        "BOOLEAN",
        "BYTES",
    ]
    values = (
        "1, 2, 3.5, 0.5, 'a', 'b', DATE '2026-12-21', TIMESTAMP '2026-12-21 08:00:00.5', TRUE, "
        "CAST('x' AS BYTES)"
    )
    tables.execute_sql(f"INSERT INTO {name} VALUES ({values})").wait()
    tables.use_catalog("default_catalog")
    actual = rows_left(tables, f"SELECT * FROM server.flow.{name}")
    assert actual == rows_left(tables, f"SELECT {values}")
    for statement in (
        "CREATE TABLE server.flow.t (a INT) WITH ('connector' = 'print')",
        "CREATE DATABASE server.mine",
    ):
        with pytest.raises(SqlError, match="is read-only"):
            tables.execute_sql(statement)
    with pytest.raises(SqlError, match="table .* does not exist"):
        tables.execute_sql("SELECT * FROM server.flow.nothing")
