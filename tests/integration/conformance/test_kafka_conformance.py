"""Comparison of the kafka and upsert-kafka connectors with Flink's. See tests/flink/README.md."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any, Final

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from deadline import DEADLINE_S
from kafka_server import KafkaServer
from processes import await_condition

from tests.flink.conformance import Difference, LikeFlink
from tests.flink.engines import ERROR, Engine

#: Table options. None removes a default of `create`.
Options = Mapping[str, str | None]

SELECT: Final = "SELECT * FROM t"
KEYED: Final = {"key.format": "json", "key.fields": "id"}
EXCEPT_KEY: Final = {"value.fields-include": "EXCEPT_KEY"}
UPSERT: Final = {
    "connector": "upsert-kafka",
    "key.format": "json",
    "value.format": "json",
    "format": None,
    "scan.startup.mode": None,
}
PLAIN: Final = "id INT, name STRING"
WITH_KEY: Final = "id INT PRIMARY KEY NOT ENFORCED, name STRING"
#: Flink's default transaction timeout exceeds the broker's limit.
TRANSACTIONS: Final = {"properties.transaction.timeout.ms": "60000"}
#: Later than all timestamps that the tests write, and earlier than the clock.
YEAR_2025_MS: Final = 1_735_689_600_000


def create(kafka: KafkaServer, topic: str, columns: str, options: Options, name: str = "t") -> str:
    """Return the DDL of a bounded JSON table. `$topic` in an option is replaced by `topic`."""
    defaults = {
        "connector": "kafka",
        "topic": topic,
        "properties.bootstrap.servers": kafka.address,
        "format": "json",
        "scan.startup.mode": "earliest-offset",
        "scan.bounded.mode": "latest-offset",
    }
    pairs = [
        f"'{key}' = '{value.replace('$topic', topic)}'"
        for key, value in {**defaults, **options}.items()
        if value is not None
    ]
    return f"CREATE TABLE {name} ({columns}) WITH ({', '.join(pairs)})"


@cache
def producer_of(kafka: KafkaServer) -> Producer:
    return Producer({"bootstrap.servers": kafka.address, "max.in.flight": 1, "log_level": 0})


def topic_with(
    kafka: KafkaServer, messages: Sequence[Mapping[str, Any]], partitions: int = 1, **config: str
) -> str:
    """Create a topic with messages, each specified as the arguments of `Producer.produce`."""
    topic, producer = kafka.new_topic(partitions, **config), producer_of(kafka)
    producer.list_topics(topic, DEADLINE_S)
    for message in messages:
        producer.produce(topic, **message)
    assert producer.flush(DEADLINE_S) == 0
    return topic


def messages_in(kafka: KafkaServer, topic: str) -> list[dict[str, Any]]:
    """Return a topic's committed messages by partition and offset, with bytes as Latin-1."""

    def decoded(data: bytes | None) -> str | None:
        return None if data is None else data.decode("latin-1")

    settings = {"group.id": "reader", "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": kafka.address, **settings})
    partitions = consumer.list_topics(topic, DEADLINE_S).topics[topic].partitions
    consumer.assign([TopicPartition(topic, number, 0) for number in partitions])
    messages, ended = [], set()
    while len(ended) < len(partitions):
        message = consumer.poll(DEADLINE_S)
        if message.error() is not None:
            ended.add(message.partition())
            continue
        timestamp = message.timestamp()[1]
        messages.append(
            {
                "partition": message.partition(),
                "key": decoded(message.key()),
                "value": decoded(message.value()),
                "timestamp": timestamp if timestamp < YEAR_2025_MS else "now",
                "headers": sorted(
                    [name, decoded(value)] for name, value in message.headers() or ()
                ),
            }
        )
    consumer.close()
    return sorted(messages, key=lambda message: message["partition"])


@cache
def numbers_topic(kafka: KafkaServer) -> str:
    """Return a topic with the IDs 0 to 3 and 10 to 13 in two partitions, one second apart.

    The group with the topic's name has committed the offsets 1 and 3.
    """
    messages = [
        {
            "key": json.dumps({"id": 10 * partition + offset}),
            "value": json.dumps({"id": 10 * partition + offset, "name": "n"}),
            "partition": partition,
            "timestamp": 1000 * (offset + 1),
        }
        for partition in range(2)
        for offset in range(4)
    ]
    topic = topic_with(kafka, messages, 2)
    offsets = [TopicPartition(topic, 0, 1), TopicPartition(topic, 1, 3)]
    request = [ConsumerGroupTopicPartitions(topic, offsets)]

    def commit() -> bool:
        # The call does not raise the errors of single partitions, such as a starting coordinator's.
        result = kafka.admin.alter_consumer_group_offsets(request)[topic].result(DEADLINE_S)
        return not any(partition.error for partition in result.topic_partitions)

    await_condition(commit)
    return topic


def start(
    mode: str | None, specific_offsets: str | None = None, timestamp_millis: str | None = None
) -> dict[str, str | None]:
    return {"scan.startup.mode": mode} | without_none(
        {
            "scan.startup.specific-offsets": specific_offsets,
            "scan.startup.timestamp-millis": timestamp_millis,
        }
    )


def end(
    mode: str, specific_offsets: str | None = None, timestamp_millis: str | None = None
) -> dict[str, str | None]:
    return {"scan.bounded.mode": mode} | without_none(
        {
            "scan.bounded.specific-offsets": specific_offsets,
            "scan.bounded.timestamp-millis": timestamp_millis,
        }
    )


def without_none(options: dict[str, str | None]) -> dict[str, str | None]:
    return {key: value for key, value in options.items() if value is not None}


GROUP: Final = {"properties.group.id": "$topic"}
NEW_GROUP: Final = {"properties.group.id": "$topic-new"}
RESET: Final = "properties.auto.offset.reset"
OFFSETS: Final = "partition:0,offset:2;partition:1,offset:1"
TIMED: Final = f"{PLAIN}, ts TIMESTAMP_LTZ(3) METADATA FROM 'timestamp', WATERMARK FOR ts AS ts"
ALIGNED: Final = {
    "scan.watermark.alignment.group": "g",
    "scan.watermark.alignment.max-drift": "1 min",
}

#: The columns and options of tables that read `numbers_topic`.
SOURCES: Final[dict[str, tuple[str, Options]]] = {
    "start-latest": (PLAIN, start("latest-offset")),
    "start-group-by-default": (PLAIN, start(None) | GROUP),
    "start-new-group-earliest": (PLAIN, start("group-offsets") | NEW_GROUP | {RESET: "EARLIEST"}),
    "start-new-group-latest": (PLAIN, start("group-offsets") | NEW_GROUP | {RESET: "latest"}),
    "start-timestamp": (PLAIN, start("TIMESTAMP", timestamp_millis="2001")),
    "start-timestamp-after-end": (PLAIN, start("timestamp", timestamp_millis="9000")),
    "start-offsets": (PLAIN, start("specific-offsets", specific_offsets=f"{OFFSETS};")),
    "start-some-offsets": (
        PLAIN,
        start("specific-offsets", specific_offsets="partition:0,offset:2") | GROUP,
    ),
    "end-group": (PLAIN, end("group-offsets") | GROUP),
    "end-timestamp": (PLAIN, end("timestamp", timestamp_millis="3000")),
    "end-timestamp-after-end": (PLAIN, end("timestamp", timestamp_millis="9000")),
    "end-offsets": (PLAIN, end("specific-offsets", specific_offsets=OFFSETS)),
    "upsert-end-offsets": (WITH_KEY, UPSERT | end("specific-offsets", specific_offsets=OFFSETS)),
    "upsert-pattern": (WITH_KEY, UPSERT | {"topic": None, "topic-pattern": "$topic.*"}),
    "format-and-value-format": (PLAIN, {"value.format": "csv"}),
    "unused-options": (
        PLAIN,
        KEYED
        | {
            "topic": "$topic;",
            "sink.partitioner": "round-robin",
            "sink.semantic": "exactly-once",
            "scan.startup.timestamp-millis": "3000",
            "scan.topic-partition-discovery.interval": "0",
        },
    ),
    "watermark-options": (
        TIMED,
        ALIGNED
        | {
            "scan.watermark.alignment.update-interval": "50 ms",
            "scan.watermark.emit.strategy": "ON-EVENT",
            "scan.watermark.idle-timeout": "1 min",
        },
    ),
    "metadata-precision": (
        "id INT, ts TIMESTAMP_LTZ(6) METADATA FROM 'timestamp', p STRING METADATA FROM 'partition'",
        {},
    ),
}

INVALID_SOURCES: Final[dict[str, tuple[str, Options]]] = {
    "no-topic": (PLAIN, {"topic": None}),
    "topic-and-pattern": (PLAIN, {"topic-pattern": "$topic"}),
    "invalid-pattern": (PLAIN, {"topic": None, "topic-pattern": "("}),
    "no-servers": (PLAIN, {"properties.bootstrap.servers": None}),
    "no-format": (PLAIN, {"format": None}),
    "no-group": (PLAIN, start(None)),
    "no-group-for-end": (PLAIN, end("group-offsets")),
    "no-committed-offset": (PLAIN, start(None) | NEW_GROUP),
    "unknown-reset": (PLAIN, start(None) | NEW_GROUP | {RESET: "smallest"}),
    "unknown-start": (PLAIN, start("earliest")),
    "unknown-end": (PLAIN, end("earliest-offset")),
    "no-start-timestamp": (PLAIN, start("timestamp")),
    "negative-start-timestamp": (PLAIN, start("timestamp", timestamp_millis="-1")),
    "no-end-timestamp": (PLAIN, end("timestamp")),
    "no-start-offsets": (PLAIN, start("specific-offsets")),
    "no-end-offsets": (PLAIN, end("specific-offsets")),
    "offsets-reversed": (PLAIN, start("specific-offsets", specific_offsets="offset:1,partition:0")),
    "offsets-with-space": (
        PLAIN,
        start("specific-offsets", specific_offsets="partition:0,offset: 1"),
    ),
    "offsets-of-two-topics": (
        PLAIN,
        start("specific-offsets", specific_offsets=OFFSETS) | {"topic": "$topic;other"},
    ),
    "offsets-of-pattern": (
        PLAIN,
        end("specific-offsets", specific_offsets=OFFSETS) | {"topic": None, "topic-pattern": "x"},
    ),
    "key-format-alone": (PLAIN, {"key.format": "json"}),
    "key-fields-alone": (PLAIN, {"key.fields": "id"}),
    "unknown-key-field": (PLAIN, KEYED | {"key.fields": "id,name"}),
    "changelog-key": (PLAIN, KEYED | {"key.format": "debezium-json"}),
    "prefix-with-all-fields": (PLAIN, KEYED | {"key.fields-prefix": "i"}),
    "key-without-prefix": (PLAIN, KEYED | EXCEPT_KEY | {"key.fields-prefix": "k_"}),
    "unknown-fields-include": (PLAIN, {"value.fields-include": "KEY"}),
    "primary-key": (WITH_KEY, {}),
    "scan-parallelism": (PLAIN, {"scan.parallelism": "2"}),
    "buffer": (PLAIN, {"sink.buffer-flush.max-rows": "2"}),
    "unknown-metadata": ("id INT, size INT METADATA VIRTUAL", {}),
    "metadata-twice": ("id INT, a INT METADATA FROM 'offset', b INT METADATA FROM 'offset'", {}),
    "metadata-type": ("id INT, headers INT METADATA", {}),
    "timestamp-as-number": ("id INT, `timestamp` BIGINT METADATA", {}),
    "unknown-emit-strategy": (TIMED, {"scan.watermark.emit.strategy": "on-events"}),
    "alignment-group-alone": (TIMED, {"scan.watermark.alignment.group": "g"}),
    "alignment-drift-alone": (TIMED, {"scan.watermark.alignment.max-drift": "1 s"}),
    "alignment-interval-alone": (TIMED, {"scan.watermark.alignment.update-interval": "1 s"}),
    "upsert-no-primary-key": (PLAIN, UPSERT),
    "upsert-no-topic": (WITH_KEY, UPSERT | {"topic": None}),
    "upsert-no-key-format": (WITH_KEY, UPSERT | {"key.format": None}),
    "upsert-key-fields": (WITH_KEY, UPSERT | KEYED),
    "upsert-start": (WITH_KEY, UPSERT | start("earliest-offset")),
    "upsert-changelog-value": (WITH_KEY, UPSERT | {"value.format": "canal-json"}),
    "upsert-prefix-with-all-fields": (WITH_KEY, UPSERT | {"key.fields-prefix": "i"}),
    "upsert-discovery": (WITH_KEY, UPSERT | {"scan.topic-partition-discovery.interval": "1 s"}),
}


@pytest.mark.extended(
    except_for=[
        "*-latest",
        "start-offsets",
        "end-timestamp",
        "upsert-end-offsets",
        "unused-options",
    ]
)
@pytest.mark.parametrize("case", SOURCES)
def test_source_options(like_flink: LikeFlink, kafka: KafkaServer, case: str) -> None:
    table = create(kafka, numbers_topic(kafka), *SOURCES[case])
    like_flink(lambda engine: engine.rows(table, SELECT))


@pytest.mark.parametrize("case", INVALID_SOURCES)
def test_invalid_source(like_flink: LikeFlink, kafka: KafkaServer, case: str) -> None:
    table = create(kafka, numbers_topic(kafka), *INVALID_SOURCES[case])
    like_flink(lambda engine: engine.rows(table, SELECT))


@pytest.mark.parametrize("mode", ["latest-offset", "unbounded"])
def test_source_in_batch_mode(like_flink: LikeFlink, kafka: KafkaServer, mode: str) -> None:
    table = create(kafka, numbers_topic(kafka), PLAIN, end(mode))
    like_flink(lambda engine: engine.rows(table, "SELECT SUM(id) FROM t", batch=True))


@pytest.mark.parametrize("option", ["topic", "topic-pattern"])
def test_source_reads_several_topics(
    like_flink: LikeFlink, kafka: KafkaServer, option: str
) -> None:
    first, second, third = (topic_with(kafka, [{"value": f'{{"id": {n}}}'}]) for n in range(3))
    # A pattern must match the whole name.
    topics = f"{first}; {second}" if option == "topic" else f"{first}|{second}|{third[:-1]}"
    table = create(kafka, "", "id INT, topic STRING METADATA", {"topic": None, option: topics})
    like_flink(lambda engine: engine.rows(table, f"SELECT id, topic = '{first}' FROM t"))


def keyed(*pairs: tuple[str | None, str | None]) -> list[dict[str, Any]]:
    return [{"key": key, "value": value} for key, value in pairs]


def event(operation: str, before: Any, after: Any) -> dict[str, Any]:
    rows = [row and {"id": row[0], "name": row[1]} for row in (before, after)]
    return {"value": json.dumps({"op": operation, "before": rows[0], "after": rows[1]})}


HEADERS: Final = [
    {"value": '{"id": 1}', "timestamp": 1_700_000_000_123},
    {
        "value": '{"id": 2}',
        "timestamp": 1,
        "headers": [("a", b"1"), ("a", b"2"), ("empty", b""), ("null", None), ("é", "ü".encode())],
    },
]
NO_KEY: Final = keyed((None, '{"id": 1, "name": "a"}'), ('{"id": 2}', '{"id": 2, "name": "b"}'))
UPSERTS: Final = keyed(
    ('{"id": 1}', '{"id": 1, "name": "a"}'),
    ('{"id": 1}', '{"id": 1, "name": "a"}'),
    ('{"id": 2}', None),
    ('{"id": 1}', '{"id": 1, "name": "b"}'),
    ('{"id": 1}', None),
    ('{"id": 1}', None),
    ('{"id": 1}', '{"id": 1, "name": "c"}'),
)
DUPLICATES: Final = [
    *[event("c", None, (1, "a"))] * 2,
    *[event("u", (1, "a"), (1, "b"))] * 2,
    event("c", None, (2, "c")),
    *[event("d", (2, "c"), None)] * 2,
    {"value": None},
]

#: The columns, options and messages of tables whose changelog is compared.
READS: Final[dict[str, tuple[str, Options, Sequence[Mapping[str, Any]]]]] = {
    "metadata": (
        """`partition` INT METADATA, id INT, headers MAP<STRING, BYTES> METADATA,
        `leader-epoch` INT METADATA, `offset` BIGINT NOT NULL METADATA VIRTUAL,
        `timestamp` TIMESTAMP_LTZ(3) METADATA, `timestamp-type` STRING METADATA""",
        {},
        HEADERS,
    ),
    "metadata-casts": (
        """id INT, headers MAP<STRING, STRING> METADATA, `offset` STRING METADATA,
        `partition` DOUBLE METADATA, `timestamp` TIMESTAMP(0) METADATA""",
        {},
        HEADERS,
    ),
    "metadata-seconds": ("id INT, `timestamp` TIMESTAMP_LTZ(0) METADATA", {}, HEADERS),
    "tombstone": (PLAIN, KEYED, keyed(('{"id": 1}', None), ('{"id": 2}', '{"name": "b"}'))),
    "key-prefix": (
        "id INT, k_name STRING, name STRING, k_id INT",
        EXCEPT_KEY | {"key.format": "csv", "key.fields": "k_id;k_name", "key.fields-prefix": "k_"},
        keyed(("1,é", '{"id": 2, "name": "b", "k_id": 3}')),
    ),
    "raw-key-and-value": (
        "k STRING, v STRING",
        EXCEPT_KEY | {"key.format": "raw", "key.fields": "k", "format": "raw"},
        keyed((None, None), ("", ""), ("k", None), (None, "v")),
    ),
    "no-key": (PLAIN, KEYED, NO_KEY),
    "invalid-key": (PLAIN, KEYED, keyed(("{", '{"id": 1}'))),
    "ignored-key": (
        PLAIN,
        KEYED | EXCEPT_KEY | {"key.json.ignore-parse-errors": "true"},
        keyed(("{", '{"name": "a"}'), ("", '{"name": "b"}'), ('{"id": "x"}', '{"name": "c"}')),
    ),
    "upsert": (WITH_KEY, UPSERT, UPSERTS),
    "upsert-metadata": (f"{WITH_KEY}, `offset` INT METADATA", UPSERT | EXCEPT_KEY, UPSERTS),
    "upsert-no-key": (WITH_KEY, UPSERT, [*NO_KEY, *keyed((None, None))]),
    "upsert-ignored-messages": (
        WITH_KEY,
        UPSERT | {f"{part}.json.ignore-parse-errors": "true" for part in ("key", "value")},
        [UPSERTS[0], *keyed(('{"id": 1}', ""), ('{"id": 1}', "{"), ("{", '{"id": 2}'))],
    ),
    "upsert-value-without-key": (
        WITH_KEY,
        UPSERT,
        keyed(('{"id": 1}', '{"name": "a"}'), ('{"id": 2}', '{"name": "b"}')),
    ),
}
READ_DIFFERENCES: Final = {
    "no-key": Difference("kafka-message-without-key", [["+I", [1, "a"]], ["+I", [2, "b"]]]),
    "upsert-value-without-key": Difference(
        "upsert-value-without-key", [["+I", [1, "a"]], ["+I", [2, "b"]]]
    ),
}


@pytest.mark.extended(
    except_for=["metadata", "tombstone", "no-key", "upsert", "upsert-ignored-messages"]
)
@pytest.mark.parametrize("case", READS)
def test_read(like_flink: LikeFlink, kafka: KafkaServer, case: str) -> None:
    columns, options, messages = READS[case]
    table = create(kafka, topic_with(kafka, messages), columns, options)
    like_flink(
        lambda engine: engine.changes(table, SELECT, zone="Asia/Kolkata"),
        differs=READ_DIFFERENCES.get(case),
    )


@pytest.mark.parametrize("columns", [WITH_KEY, PLAIN], ids=["primary-key", "no-primary-key"])
def test_duplicate_change_events(like_flink: LikeFlink, kafka: KafkaServer, columns: str) -> None:
    table = create(kafka, topic_with(kafka, DUPLICATES), columns, {"format": "debezium-json"})
    query = "SELECT name, COUNT(*) FROM t GROUP BY name"
    settings = {"table.exec.source.cdc-events-duplicate": "true"}
    like_flink(lambda engine: engine.rows(table, query, settings=settings))


def test_aligned_sources_are_read_completely(like_flink: LikeFlink, kafka: KafkaServer) -> None:
    options = ALIGNED | {
        "scan.watermark.alignment.max-drift": "2 s",
        "scan.watermark.alignment.update-interval": "5 ms",
        "scan.watermark.emit.strategy": "on-event",
    }
    first = create(kafka, numbers_topic(kafka), TIMED, options)
    second = create(kafka, topic_with(kafka, HEADERS[::-1]), TIMED, options, "u")
    query = "SELECT id FROM t UNION ALL SELECT id FROM u"
    like_flink(lambda engine: engine.rows(first, second, query))


def test_source_reads_log_append_time(like_flink: LikeFlink, kafka: KafkaServer) -> None:
    topic = topic_with(kafka, HEADERS, 1, **{"message.timestamp.type": "LogAppendTime"})
    table = create(kafka, topic, "id INT, `timestamp-type` STRING METADATA VIRTUAL", {})
    like_flink(lambda engine: engine.rows(table, SELECT))


TWO_ROWS: Final = "VALUES (1, 'a'), (2, 'é')"
#: Inserts and updates the key 1, and inserts and deletes the key 2.
CHANGES: Final = """SELECT id, MAX(name) FROM (VALUES (1, 'a'), (2, 'b'), (1, 'c'), (2, 'z'))
    AS v (id, name) GROUP BY id HAVING MAX(name) < 'z'"""
TIME: Final = "TIMESTAMP '2024-01-02 03:04:05.678'"
BUFFER: Final = {"sink.buffer-flush.max-rows": "100", "sink.buffer-flush.interval": "1 h"}
TIMESTAMP_COLUMN: Final = "ts TIMESTAMP_LTZ(3) METADATA FROM 'timestamp'"

#: The columns and options of a sink table, and the query that is inserted.
WRITES: Final[dict[str, tuple[str, Options, str]]] = {
    "event-time": ("id INT, ts TIMESTAMP_LTZ(3)", {}, "SELECT id, ts FROM numbers WHERE id < 2"),
    "metadata": (
        f"""{TIMESTAMP_COLUMN}, id INT, headers MAP<STRING, BYTES> METADATA,
        `offset` BIGINT METADATA VIRTUAL, topic STRING METADATA VIRTUAL""",
        {},
        """VALUES (TO_TIMESTAMP_LTZ(1500, 3), 1, MAP['é', x'ff', 'null', CAST(NULL AS BYTES)]),
        (CAST(NULL AS TIMESTAMP_LTZ(3)), 2, CAST(NULL AS MAP<STRING, BYTES>))""",
    ),
    "metadata-casts": (
        "id INT, `timestamp` TIMESTAMP(3) METADATA, headers MAP<STRING, STRING> METADATA",
        KEYED,
        f"SELECT 1, {TIME}, MAP['a', 'é', 'b', '']",
    ),
    "timestamp-zero": (f"id INT, {TIMESTAMP_COLUMN}", {}, "SELECT 1, TO_TIMESTAMP_LTZ(0, 3)"),
    "timestamp-negative": (f"id INT, {TIMESTAMP_COLUMN}", {}, "SELECT 1, TO_TIMESTAMP_LTZ(-5, 3)"),
    "key-prefix": (
        "id INT, k_name STRING, k_id INT",
        KEYED | EXCEPT_KEY | {"key.fields": "k_id;k_name", "key.fields-prefix": "k_"},
        "VALUES (1, 'é', 2), (3, CAST(NULL AS STRING), CAST(NULL AS INT))",
    ),
    "raw-key-and-value": (
        "k STRING, v STRING",
        EXCEPT_KEY | {"key.format": "raw", "key.fields": "k", "format": "raw"},
        "VALUES ('', ''), ('k', CAST(NULL AS STRING)), (CAST(NULL AS STRING), 'v')",
    ),
    "key-timestamp-standard": (
        "id TIMESTAMP(3)",
        KEYED | {"key.json.timestamp-format.standard": "ISO-8601"},
        f"SELECT {TIME}",
    ),
    "avro-key-json-value": ("id TIMESTAMP(3)", KEYED | {"key.format": "avro"}, f"SELECT {TIME}"),
    "json-key-avro-value": ("id TIMESTAMP(3)", KEYED | {"format": "avro"}, f"SELECT {TIME}"),
    "only-key-columns": ("id INT", KEYED | EXCEPT_KEY, "SELECT 1"),
    "changelog": (WITH_KEY, KEYED | {"format": "debezium-json"}, CHANGES),
    "changelog-round-robin": (
        PLAIN,
        {"format": "debezium-json", "sink.partitioner": "round-robin"},
        CHANGES,
    ),
    "guarantee-none": (PLAIN, {"sink.delivery-guarantee": "none"}, TWO_ROWS),
    "exactly-once": (
        PLAIN,
        TRANSACTIONS
        | {"sink.delivery-guarantee": "exactly-once", "sink.transactional-id-prefix": "$topic"},
        TWO_ROWS,
    ),
    "semantic": (PLAIN, TRANSACTIONS | {"sink.semantic": "EXACTLY_ONCE"}, TWO_ROWS),
    "upsert": (WITH_KEY, UPSERT, CHANGES),
    "upsert-buffer": (WITH_KEY, UPSERT | BUFFER | EXCEPT_KEY, f"{CHANGES} AND id = 1"),
    "upsert-metadata": (
        f"{TIMESTAMP_COLUMN}, {WITH_KEY}, headers MAP<STRING, BYTES> METADATA",
        UPSERT,
        f"SELECT TO_TIMESTAMP_LTZ(id, 3), c.*, MAP['h', x'01'] FROM ({CHANGES}) AS c",
    ),
    "upsert-buffer-array-key": (
        "id ARRAY<INT> PRIMARY KEY NOT ENFORCED, name STRING",
        UPSERT | BUFFER,
        "VALUES (ARRAY[1], 'a'), (ARRAY[1], 'b')",
    ),
}
WRITE_DIFFERENCES: Final = {
    "timestamp-zero": Difference(
        "kafka-timestamp-zero",
        [{"partition": 0, "key": None, "value": '{"id":1}', "timestamp": 1, "headers": []}],
    )
}

INVALID_SINKS: Final[dict[str, tuple[str, Options, str]]] = {
    "updates": (PLAIN, {}, CHANGES),
    "primary-key": (WITH_KEY, {}, TWO_ROWS),
    "read-only-metadata": ("id INT, `offset` BIGINT METADATA", {}, "SELECT 1, 2"),
    "format-metadata": (
        "id INT, origin STRING METADATA FROM 'value.table'",
        {"format": "canal-json"},
        TWO_ROWS,
    ),
    "topic-metadata-of-one-topic": ("id INT, topic STRING METADATA", {}, TWO_ROWS),
    "metadata-type": ("id INT, headers INT METADATA", {}, "SELECT 1, 2"),
    "topics-without-metadata": (PLAIN, {"topic": "$topic;other"}, TWO_ROWS),
    "unlisted-topic": ("id INT, topic STRING METADATA", {"topic": "$topic;other"}, TWO_ROWS),
    "null-topic": (
        "id INT, topic STRING METADATA",
        {"topic": None, "topic-pattern": "$topic"},
        "SELECT 1, CAST(NULL AS STRING)",
    ),
    "round-robin-with-key": (PLAIN, KEYED | {"sink.partitioner": "round-robin"}, TWO_ROWS),
    "partitioner-class": (PLAIN, {"sink.partitioner": "org.example.Partitioner"}, TWO_ROWS),
    "no-transactional-id": (PLAIN, {"sink.delivery-guarantee": "exactly-once"}, TWO_ROWS),
    "unknown-guarantee": (PLAIN, {"sink.delivery-guarantee": "twice"}, TWO_ROWS),
    "unknown-semantic": (PLAIN, {"sink.semantic": "twice"}, TWO_ROWS),
    "upsert-semantic": (WITH_KEY, UPSERT | {"sink.semantic": "none"}, TWO_ROWS),
    "upsert-partitioner": (WITH_KEY, UPSERT | {"sink.partitioner": "fixed"}, TWO_ROWS),
    "upsert-buffer-rows": (WITH_KEY, UPSERT | {"sink.buffer-flush.max-rows": "2"}, TWO_ROWS),
    "upsert-buffer-time": (WITH_KEY, UPSERT | {"sink.buffer-flush.interval": "1 s"}, TWO_ROWS),
}


def inserted(
    engine: Engine,
    kafka: KafkaServer,
    columns: str,
    options: Options,
    query: str,
    partitions: int = 1,
) -> Any:
    """Insert a query's rows into a new topic, and return its messages or `ERROR`."""
    topic = kafka.new_topic(partitions)
    result = engine.changes(
        create(kafka, numbers_topic(kafka), TIMED, {}, "numbers"),
        create(kafka, topic, columns, options),
        f"INSERT INTO t {query}",
        zone="Asia/Kolkata",
    )
    return ERROR if result == ERROR else messages_in(kafka, topic)


@pytest.mark.extended(
    except_for=[
        "event-time",
        "timestamp-zero",
        "raw-key-and-value",
        "json-key-avro-value",
        "changelog-round-robin",
        "semantic",
        "upsert-metadata",
    ]
)
@pytest.mark.parametrize("case", WRITES)
def test_write(like_flink: LikeFlink, kafka: KafkaServer, case: str) -> None:
    like_flink(
        lambda engine: inserted(engine, kafka, *WRITES[case]), differs=WRITE_DIFFERENCES.get(case)
    )


@pytest.mark.parametrize("case", INVALID_SINKS)
def test_invalid_sink(like_flink: LikeFlink, kafka: KafkaServer, case: str) -> None:
    like_flink(lambda engine: inserted(engine, kafka, *INVALID_SINKS[case]))


PARTITIONERS: Final[dict[str, tuple[str, Options]]] = {
    "default": (PLAIN, KEYED | {"sink.partitioner": "default"}),
    "fixed": (PLAIN, KEYED | {"sink.partitioner": "fixed"}),
    "upsert": (WITH_KEY, UPSERT | {"key.format": "raw", "sink.parallelism": "2"}),
}


@pytest.mark.parametrize("case", PARTITIONERS)
def test_partitioner(like_flink: LikeFlink, kafka: KafkaServer, case: str) -> None:
    query = "VALUES " + ", ".join(f"({number}, 'a')" for number in range(12))

    def observe(engine: Engine) -> Any:
        messages = inserted(engine, kafka, *PARTITIONERS[case], query, partitions=3)
        return sorted([message["key"], message["partition"]] for message in messages)

    like_flink(observe)


@pytest.mark.parametrize("case", ["list", "pattern", "upsert-list"])
def test_sink_selects_topic_by_metadata(
    like_flink: LikeFlink, kafka: KafkaServer, case: str
) -> None:
    def observe(engine: Engine) -> Any:
        topics = [kafka.new_topic(), kafka.new_topic()]
        columns, options = (WITH_KEY, UPSERT) if case == "upsert-list" else (PLAIN, {})
        if case == "pattern":
            options = {"topic": None, "topic-pattern": "|".join(topics)}
        table = create(kafka, ";".join(topics), f"topic STRING METADATA, {columns}", options)
        rows = ", ".join(f"('{topics[number % 2]}', {number}, 'a')" for number in range(3))
        assert engine.changes(table, f"INSERT INTO t VALUES {rows}") != ERROR
        return [messages_in(kafka, topic) for topic in topics]

    like_flink(observe)
