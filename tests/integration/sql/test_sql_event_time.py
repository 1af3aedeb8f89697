"""Event time on multi-partition Kafka topics, with per-partition watermarks."""

from __future__ import annotations

import json
from collections import Counter

import pytest
from kafka_server import KafkaServer

from flowyarn.table import TableEnvironment

pytestmark = pytest.mark.integration

ROWS = 1_500
#: Queries by name. Each returns one numeric column whose sum is the number of rows in `t`.
QUERIES = {
    "windows": """SELECT COUNT(*) FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
        GROUP BY window_start, window_end""",
    "sessions": """SELECT COUNT(*) FROM TABLE(
        SESSION(TABLE t PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
        GROUP BY k, window_start, window_end""",
    "pairs": """SELECT CAST(1 AS BIGINT) FROM t a JOIN t b ON a.id = b.id
        AND a.ts BETWEEN b.ts - INTERVAL '5' SECOND AND b.ts""",
    "frames": """SELECT n - n + 1 FROM (SELECT COUNT(*) OVER (PARTITION BY k ORDER BY ts
        RANGE BETWEEN INTERVAL '1' MINUTE PRECEDING AND CURRENT ROW) AS n FROM t)""",
}


def table(kafka: KafkaServer, topic: str, *options: str) -> str:
    """Return the DDL of a Kafka table whose watermark is updated after every row."""
    properties = [
        "'connector' = 'kafka', 'format' = 'json', 'scan.startup.mode' = 'earliest-offset'",
        f"'topic' = '{topic}', 'properties.bootstrap.servers' = '{kafka.address}'",
        "'scan.watermark.emit.strategy' = 'on-event'",
        *options,
    ]
    return f"""CREATE TABLE t (k INT, id BIGINT, ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3),
        WATERMARK FOR ts AS ts - INTERVAL '10' SECOND) WITH ({", ".join(properties)})"""


def write(kafka: KafkaServer, topic: str, partition: int, seconds: range) -> None:
    """Write rows to one partition in timestamp order."""
    rows = [{"k": partition, "id": second, "ms": second * 1000} for second in seconds]
    kafka.write(topic, map(json.dumps, rows), partition=partition)


@pytest.mark.extended(except_for=["1"])
@pytest.mark.parametrize("parallelism", [1, 2, 3])
def test_reading_a_kafka_backlog_from_several_partitions_drops_no_rows_as_late(
    kafka: KafkaServer, parallelism: int
) -> None:
    topic = kafka.new_topic(4)  # the last partition stays empty
    for partition in range(3):
        write(kafka, topic, partition, range(partition, ROWS, 3))
    tables = TableEnvironment.create()
    tables.get_config().set("parallelism.default", str(parallelism))
    tables.execute_sql(table(kafka, topic, "'scan.bounded.mode' = 'latest-offset'"))
    query = " UNION ALL ".join(f"SELECT '{name}', * FROM ({QUERIES[name]})" for name in QUERIES)
    counted: Counter[str] = Counter()
    with tables.execute_sql(query).collect() as rows:
        for name, count in rows:
            counted[name] += count
    assert counted == dict.fromkeys(QUERIES, ROWS)


def test_idle_partitions_do_not_stall_watermark(kafka: KafkaServer) -> None:
    topic = kafka.new_topic(3)  # partition 1 becomes idle and partition 2 stays empty
    write(kafka, topic, 0, range(300))
    write(kafka, topic, 1, range(70))
    tables = TableEnvironment.create()
    tables.execute_sql(table(kafka, topic, "'scan.watermark.idle-timeout' = '500 ms'"))
    with tables.execute_sql(QUERIES["windows"]).collect() as rows:
        counts = [count for _, (count,) in zip(range(4), rows, strict=False)]
    assert counts[2:] == [60, 60], "the first partition alone must advance the watermark"
