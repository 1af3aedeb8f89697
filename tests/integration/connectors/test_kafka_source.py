"""Tests of KafkaSource and FlinkKafkaConsumer against a real broker."""

from __future__ import annotations

import os
import signal
import threading
import time
from contextlib import closing
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import pytest
from deadline import DEADLINE_S
from kafka_server import KafkaServer
from processes import await_condition
from standalone import StandaloneCluster

from flowyarn.common import RestartStrategies, SimpleStringSchema, Types, WatermarkStrategy
from flowyarn.connectors.kafka.fetched import Parts
from flowyarn.connectors.kafka.partitions import KafkaPartitionSplit
from flowyarn.connectors.kafka.prefetched import open_consumer
from flowyarn.connectors.kafka.reader import KafkaReader, ReaderSettings
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import InputStatus, SplitBatch
from flowyarn.datastream.connectors.kafka import (
    FlinkKafkaConsumer,
    KafkaOffsetResetStrategy,
    KafkaOffsetsInitializer,
    KafkaRecordDeserializationSchema,
    KafkaSource,
    KafkaSourceBuilder,
    KafkaTopicPartition,
)
from flowyarn.datastream.formats.json import JsonRowDeserializationSchema
from flowyarn.errors import JobFailedError
from flowyarn.io.discard import DiscardingSink
from flowyarn_engine.metrics.registry import OperatorMetricGroup

pytestmark = pytest.mark.integration

Offsets = KafkaOffsetsInitializer


def source_of(kafka: KafkaServer, *topics: str) -> KafkaSourceBuilder:
    """Return a builder for a string source that is bounded by the latest offsets."""
    builder = KafkaSource.builder().set_bootstrap_servers(kafka.address)
    builder.set_value_only_deserializer(SimpleStringSchema()).set_bounded(Offsets.latest())
    return builder.set_topics(*topics) if topics else builder


def records_of(source: Any, parallelism: int = 1, take: int | None = None) -> list[Any]:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    if isinstance(source, KafkaSource):
        stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "kafka")
    else:
        stream = env.add_source(source)
    with stream.execute_and_collect() as results:
        return list(results) if take is None else [next(results) for _ in range(take)]


@pytest.mark.extended(except_for=["1"])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_source_reads_each_record_once_in_partition_order(
    kafka: KafkaServer,
    parallelism: int,
) -> None:
    topics = kafka.new_topic(3), kafka.new_topic(1)
    for number in range(3):
        kafka.write(topics[0], [f"{number}:{i}" for i in range(2500)], partition=number)
    kafka.write(topics[1], [f"3:{i}" for i in range(10)])
    records = records_of(source_of(kafka, *topics).build(), parallelism)
    for number, count in enumerate([2500, 2500, 2500, 10]):
        prefix = f"{number}:"
        assert [record for record in records if record.startswith(prefix)] == [
            f"{prefix}{i}" for i in range(count)
        ]


@pytest.mark.extended
def test_source_honors_subscription_and_starting_and_stopping_offsets(kafka: KafkaServer) -> None:
    topic = kafka.new_topic(2)
    for time_ms in (1000, 2000, 3000, 4000):
        kafka.write(topic, [str(time_ms)], partition=0, timestamp=time_ms)
    kafka.write(topic, ["other"], partition=1, timestamp=1)
    first, second = KafkaTopicPartition(topic, 0), KafkaTopicPartition(topic, 1)

    def read(builder: KafkaSourceBuilder) -> list[str]:
        return sorted(records_of(builder.build()))

    assert read(source_of(kafka, topic).set_starting_offsets(Offsets.latest())) == []
    assert read(source_of(kafka, topic).set_starting_offsets(Offsets.timestamp(2500))) == [
        "3000",
        "4000",
    ]
    offsets = Offsets.offsets({first: 3})
    assert read(source_of(kafka, topic).set_starting_offsets(offsets)) == ["4000", "other"]
    ends = Offsets.offsets({first: 2, second: 0})
    assert read(source_of(kafka, topic).set_bounded(ends)) == ["1000", "2000"]
    assert read(source_of(kafka).set_partitions({second})) == ["other"]
    assert read(source_of(kafka).set_topic_pattern(f"{topic[:-1]}.")) == sorted(
        ["1000", "2000", "3000", "4000", "other"]
    )

    group = source_of(kafka, topic).set_group_id(f"group-{topic}")
    with pytest.raises(JobFailedError, match="no committed offset for"):
        read(group.set_starting_offsets(Offsets.committed_offsets()))
    reset = Offsets.committed_offsets(KafkaOffsetResetStrategy.LATEST)
    assert read(group.set_starting_offsets(reset)) == []


def test_records_of_aborted_transactions_are_not_read(kafka: KafkaServer) -> None:
    from confluent_kafka import Producer

    topic = kafka.new_topic()
    producer = Producer({"bootstrap.servers": kafka.address, "transactional.id": topic})
    producer.init_transactions(20)
    for value, end in (("yes", producer.commit_transaction), ("no", producer.abort_transaction)):
        producer.begin_transaction()
        producer.produce(topic, value)
        producer.flush()
        end(20)
    # Transaction markers follow the last record. The source must still detect the end.
    assert records_of(source_of(kafka, topic).build()) == ["yes"]
    dirty = source_of(kafka, topic).set_property("isolation.level", "read_uncommitted")
    assert records_of(dirty.build()) == ["yes", "no"]


def test_deserializers_expose_key_value_and_metadata(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()
    headers = [("trace", b"1"), ("trace", None)]
    kafka.write(topic, ["value"], key="key", timestamp=5, headers=headers)
    kafka.write(topic, [None], key="gone", timestamp=6)
    text = SimpleStringSchema()
    whole = KafkaRecordDeserializationSchema.whole_record(text, text)
    assert records_of(source_of(kafka, topic).set_deserializer(whole).build()) == [
        ("key", "value", topic, 0, 0, 5, headers),
        ("gone", None, topic, 0, 1, 6, ()),
    ]
    pairs = KafkaRecordDeserializationSchema.key_and_value(text, text)
    assert records_of(source_of(kafka, topic).set_deserializer(pairs).build()) == [
        ("key", "value"),
        ("gone", None),
    ]
    assert records_of(source_of(kafka, topic).build()) == ["value"]


def test_source_discovers_new_partitions(kafka: KafkaServer) -> None:
    from confluent_kafka.admin import NewPartitions

    topic = kafka.new_topic()
    kafka.write(topic, ["a"])
    source = (
        KafkaSource.builder()
        .set_bootstrap_servers(kafka.address)
        .set_value_only_deserializer(SimpleStringSchema())
        .set_topics(topic)
        .set_property("partition.discovery.interval.ms", "200")
        .build()
    )
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "kafka")
    with stream.execute_and_collect() as results:
        assert next(results) == "a"
        kafka.admin.create_partitions([NewPartitions(topic, 2)])[topic].result(DEADLINE_S)
        kafka.write(topic, ["b"], partition=1)
        assert next(results) == "b"


def test_legacy_consumer_commits_and_resumes_from_group_offsets(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()
    kafka.write(topic, ["a", "b"])
    properties = {
        "bootstrap.servers": kafka.address,
        "group.id": f"group-{topic}",
        "auto.commit.interval.ms": "100",
        "key.deserializer": "org.apache.kafka.common.serialization.StringDeserializer",
    }
    consumer = FlinkKafkaConsumer(topic, SimpleStringSchema(), properties)
    consumer.set_start_from_earliest()
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    with env.add_source(consumer).execute_and_collect() as results:
        assert [next(results), next(results)] == ["a", "b"]
        # The commit at shutdown has a time limit, so wait for the periodic commit.
        await_condition(lambda: kafka.committed(f"group-{topic}", topic) == [2])
    kafka.write(topic, ["c"])
    assert records_of(FlinkKafkaConsumer(topic, SimpleStringSchema(), properties), take=1) == ["c"]


def test_source_connects_with_tls_and_password(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()
    kafka.write(topic, ["a"])
    # The properties of the Java client.
    java = {
        "bootstrap.servers": kafka.secure["bootstrap.servers"],
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required "
        f'username="flow" password="{kafka.password}";',
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": kafka.secure["ssl.ca.location"],
    }
    for properties in (java, kafka.secure, {**kafka.secure, "sasl.mechanism": "PLAIN"}):
        assert records_of(source_of(kafka, topic).set_properties(properties).build()) == ["a"]


@pytest.mark.extended
def test_source_reports_configuration_and_connection_errors(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()

    def message(builder: KafkaSourceBuilder) -> str:
        with pytest.raises(JobFailedError) as raised:
            records_of(builder.build())
        return str(raised.value)

    assert f"cannot find topic {topic}x in Kafka at 127" in message(source_of(kafka, f"{topic}x"))
    missing = {KafkaTopicPartition(topic, 7)}
    assert f"cannot find partition {topic}-7" in message(source_of(kafka).set_partitions(missing))

    nobody = source_of(kafka, topic).set_bootstrap_servers("127.0.0.1:1")
    error = message(nobody.set_property("default.api.timeout.ms", "500"))
    assert "Kafka at 127.0.0.1:1 cannot be reached" in error and "Connection refused" in error

    wrong = {**kafka.secure, "sasl.password": "wrong"}
    error = message(source_of(kafka, topic).set_properties(wrong))
    assert "rejected the user flow" in error and "sasl.password" in error

    error = message(source_of(kafka, topic).set_properties({**kafka.secure, "ssl.ca.location": ""}))
    assert "cannot establish a TLS connection" in error and "ssl.ca.location" in error
    assert "no.such.property" in message(
        source_of(kafka, topic).set_property("no.such.property", "1")
    )


def test_job_fails_when_records_at_the_starting_offset_were_deleted(kafka: KafkaServer) -> None:
    from confluent_kafka import TopicPartition

    topic = kafka.new_topic()
    kafka.write(topic, map(str, range(20)))
    [done] = kafka.admin.delete_records([TopicPartition(topic, 0, 12)]).values()
    done.result(DEADLINE_S)
    begin = Offsets.offsets({KafkaTopicPartition(topic, 0): 5})
    with pytest.raises(
        JobFailedError, match="offset 5 of .* is no longer available: 7 records are"
    ):
        records_of(source_of(kafka, topic).set_starting_offsets(begin).build())


def test_source_is_exactly_once_when_slots_are_killed(
    kafka: KafkaServer,
    shared_cluster: StandaloneCluster,
    tmp_path: Path,
) -> None:
    topic, count = kafka.new_topic(3), 1000
    for number in range(3):
        kafka.write(topic, [f"{number}:{i}" for i in range(count)], partition=number)

    def kills_its_slot(value: str) -> str:
        time.sleep(0.0005)
        tried = tmp_path / value
        if value in ("0:400", "1:800") and not tried.exists():
            tried.touch()
            os.kill(os.getpid(), signal.SIGKILL)
        return value

    env = shared_cluster.environment()
    env.set_parallelism(2)
    env.enable_checkpointing(50)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(5, 50))
    source = source_of(kafka, topic).set_group_id(topic).build()
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "kafka")
    with stream.map(kills_its_slot).execute_and_collect() as results:
        records = list(results)
    assert len(list(tmp_path.iterdir())) == 2
    assert sorted(records) == sorted(f"{number}:{i}" for number in range(3) for i in range(count))
    # The consumer group's offsets are committed on checkpoints.
    assert max(kafka.committed(topic, topic, 3)) > 0


@pytest.mark.extended
def test_source_reports_offset_lag_and_error_metrics(
    kafka: KafkaServer, shared_cluster: StandaloneCluster
) -> None:
    topic = kafka.new_topic()
    kafka.write(topic, ['{"a": 1}', "{", '{"a": 3}'])
    row = Types.ROW_NAMED(["a"], [Types.INT()])
    schema = JsonRowDeserializationSchema.builder().type_info(row).build()
    builder = KafkaSource.builder().set_bootstrap_servers(kafka.address).set_topics(topic)
    builder.set_group_id(topic).set_value_only_deserializer(schema).skip_deserialization_errors()
    env = shared_cluster.environment(1)
    env.enable_checkpointing(50)
    stream = env.from_source(builder.build(), WatermarkStrategy.no_watermarks(), "kafka")
    stream.sink_to(DiscardingSink())
    client = env.execute_async()
    expected = {
        "numRecordsInErrors": "1",
        "pendingRecords": "0",
        f"KafkaSourceReader.topic.{topic}.partition.0.currentOffset": "2",
        f"KafkaSourceReader.topic.{topic}.partition.0.committedOffset": "3",
    }

    def shown() -> dict[str, str]:
        job = f"/jobs/{client.get_job_id()}"
        [vertex] = client._rest.get(job)["vertices"]
        names = [f"0.Source__kafka.{name}" for name in expected]
        path = f"{job}/vertices/{vertex['id']}/metrics?get={','.join(names)}"
        return {
            metric["id"].partition("kafka.")[2]: metric["value"]
            for metric in client._rest.get(path)
        }

    await_condition(lambda: shown() == expected)
    client.cancel().result()


@pytest.mark.extended
def test_source_resumes_after_broker_restart(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()
    kafka.write(topic, ["a"])
    source = (
        KafkaSource.builder()
        .set_bootstrap_servers(kafka.address)
        .set_value_only_deserializer(SimpleStringSchema())
        .set_topics(topic)
        .set_property("partition.discovery.interval.ms", "100")
        .build()
    )
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "kafka")
    with stream.execute_and_collect() as results:
        assert next(results) == "a"
        kafka.kill()
        kafka.start()
        kafka.write(topic, ["b"])
        assert next(results) == "b"


def test_legacy_consumer_commits_offsets_on_checkpoints_only_if_enabled(kafka: KafkaServer) -> None:
    topic = kafka.new_topic()
    kafka.write(topic, ["a"])
    properties = {
        "bootstrap.servers": kafka.address,
        "group.id": topic,
        "auto.commit.interval.ms": "1",
        "auto.offset.reset": "earliest",
    }
    consumer = FlinkKafkaConsumer([topic], SimpleStringSchema(), properties)
    consumer.set_commit_offsets_on_checkpoints(False)
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    env.enable_checkpointing(10)
    with env.add_source(consumer).execute_and_collect() as results:
        assert next(results) == "a"  # visible only after a checkpoint
    assert kafka.committed(topic, topic) == [-1001]
    consumer.set_commit_offsets_on_checkpoints(True)
    with env.add_source(consumer).execute_and_collect() as results:
        assert next(results) == "a"
        await_condition(lambda: kafka.committed(topic, topic) == [1])


def test_source_reports_missing_acls(kafka: KafkaServer) -> None:
    from confluent_kafka.admin import (
        AclBinding,
        AclOperation,
        AclPermissionType,
        ResourcePatternType,
        ResourceType,
    )

    def allow_others(kind: Any, name: str) -> None:
        pattern, principal = ResourcePatternType.LITERAL, "User:other"
        allow = AclPermissionType.ALLOW
        acl = AclBinding(kind, name, pattern, principal, "*", AclOperation.ALL, allow)
        kafka.admin.create_acls([acl])[acl].result(DEADLINE_S)

    topic, group = kafka.new_topic(), f"group-{uuid4()}"
    kafka.write(topic, ["a"])
    builder = source_of(kafka, topic).set_properties(kafka.secure).set_group_id(group)
    allow_others(ResourceType.GROUP, group)
    assert records_of(builder.build()) == ["a"]  # reading does not require access to the group
    builder.set_starting_offsets(Offsets.committed_offsets(KafkaOffsetResetStrategy.EARLIEST))
    with pytest.raises(JobFailedError, match=f"to read group {group}(?s:.*)READ on the group"):
        records_of(builder.build())
    allow_others(ResourceType.TOPIC, topic)
    with pytest.raises(JobFailedError, match=f"to read topic {topic}(?s:.*)READ and DESCRIBE"):
        records_of(builder.build())


def test_pausing_partitions_loses_no_records(kafka: KafkaServer) -> None:
    topic, count = kafka.new_topic(2), 20_000
    for number in range(2):
        kafka.write(topic, map(str, range(count)), partition=number)
    woken = threading.Event()
    context: Any = SimpleNamespace(
        prefers_rows=True,
        prefers_columns=False,
        wake=woken.set,
        metric_group=OperatorMetricGroup(),
    )
    settings = ReaderSettings({"bootstrap.servers": kafka.address})
    schema = KafkaRecordDeserializationSchema.value_only(SimpleStringSchema())
    reader = KafkaReader(context, schema, settings)
    reader.add_splits([KafkaPartitionSplit(topic, number, 0, count) for number in range(2)])
    reader.start()
    by_partition: dict[str, list[str]] = {f"{topic}-0": [], f"{topic}-1": []}
    first, second = by_partition
    paused, pauses = False, 0
    while sum(map(len, by_partition.values())) < 2 * count:
        polled = reader.poll_next(300)
        if isinstance(polled, SplitBatch) and polled.batch is not None:
            rows = iter(polled.batch.rows())
            for split_id, length in polled.splits or [(polled.split_id, len(polled.batch))]:
                by_partition[split_id] += islice(rows, length)
            should_pause = len(by_partition[first]) > len(by_partition[second]) + 500
            if should_pause != paused:
                paused, pauses = should_pause, pauses + should_pause
                reader.pause_or_resume_splits(*([[first], []] if paused else [[], [first]]))
        elif polled is InputStatus.NOTHING_AVAILABLE:
            assert woken.wait(DEADLINE_S)
            woken.clear()
    reader.close()
    assert pauses
    assert by_partition[first] == by_partition[second] == list(map(str, range(count)))


def test_consumer_returns_keys_timestamps_and_headers(kafka: KafkaServer) -> None:
    from confluent_kafka import TopicPartition

    topic, headers = kafka.new_topic(), [("trace", b"1"), ("trace", None)]
    values = [b"a", None, b"", bytes(10_000)] * 50
    kafka.write(topic, values, key="key", timestamp=5, headers=headers)
    properties = {"bootstrap.servers": kafka.address, "group.id": topic}
    messages: list[Any] = []
    with closing(open_consumer(properties, Parts(keys=True, headers=True, details=True))) as source:
        source.attach(topic, 0)
        source.consumer.incremental_assign([TopicPartition(topic, 0, 0)])

        def has_read_all() -> bool:
            if source.wait(0.1) and (fetch := source.take(len(values))):
                for run in fetch.runs:
                    fields = run.values, run.keys, run.timestamps, run.headers
                    messages.extend(zip(*fields, strict=True))
            return len(messages) >= len(values)

        await_condition(has_read_all)
    assert messages == [(value, b"key", 5, headers) for value in values]
