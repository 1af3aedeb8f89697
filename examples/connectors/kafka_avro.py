"""Avro schema evolution: write with an old schema and read with a new schema.

Requires a Kafka broker and a Confluent-compatible schema registry. To start both locally (requires
Java and Maven):

    scripts/services start kafka
    scripts/services start registry

Install the dependencies with `pip install '.[kafka,schema-registry]'` in the checkout.
"""

import argparse
from pathlib import Path

from flowyarn.common import WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat
from flowyarn.datastream.connectors.kafka import (
    KafkaOffsetsInitializer,
    KafkaRecordSerializationSchema,
    KafkaSink,
    KafkaSource,
)
from flowyarn.datastream.formats.avro import AvroSchema
from flowyarn.datastream.formats.avro_registry import (
    ConfluentRegistryAvroDeserializationSchema,
    ConfluentRegistryAvroSerializationSchema,
)

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"
TOPIC = "readings"
REGISTRY = "http://127.0.0.1:19081/apis/ccompat/v6"

OLD = """{"type": "record", "name": "Reading", "fields": [
    {"name": "id", "type": "string"},
    {"name": "temperature", "type": "float"}
]}"""
# Widens `temperature` to double and adds `unit`, which takes its default value in old records.
NEW = """{"type": "record", "name": "Reading", "fields": [
    {"name": "id", "type": "string"},
    {"name": "temperature", "type": "double"},
    {"name": "unit", "type": "string", "default": "C"}
]}"""


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--servers", default="127.0.0.1:19092", help="Kafka bootstrap servers")
    parser.add_argument("--registry", default=REGISTRY, help="schema registry URL")
    options = parser.parse_args()
    make_topic(options.servers)
    write(options.servers, options.registry)
    read(options.servers, options.registry)


def write(servers, registry):
    """Write readings with the old schema, which is registered on the first record."""
    env = StreamExecutionEnvironment.get_execution_environment()
    lines = env.from_source(
        FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(SENSORS)).build(),
        WatermarkStrategy.no_watermarks(),
        "sensor.txt",
    )
    schema = ConfluentRegistryAvroSerializationSchema.for_generic(
        f"{TOPIC}-value", AvroSchema.parse_string(OLD), registry
    )
    lines.map(reading).sink_to(
        KafkaSink.builder()
        .set_bootstrap_servers(servers)
        .set_record_serializer(
            KafkaRecordSerializationSchema.builder()
            .set_topic(TOPIC)
            .set_value_serialization_schema(schema)
            .build()
        )
        .build()
    )
    env.execute("write readings")


def reading(line):
    sensor, _, temperature = line.split(",")
    return {"id": sensor, "temperature": float(temperature)}


def read(servers, registry):
    """Read all readings as dicts with the fields of the new schema, and print them."""
    env = StreamExecutionEnvironment.get_execution_environment()
    source = (
        KafkaSource.builder()
        .set_bootstrap_servers(servers)
        .set_topics(TOPIC)
        .set_bounded(KafkaOffsetsInitializer.latest())
        .set_value_only_deserializer(
            ConfluentRegistryAvroDeserializationSchema.for_generic(
                AvroSchema.parse_string(NEW), registry
            )
        )
        .build()
    )
    readings = env.from_source(source, WatermarkStrategy.no_watermarks(), TOPIC)
    readings.map(
        lambda record: f"{record['id']}: {record['temperature']:.1f} {record['unit']}"
    ).print()
    env.execute("read readings")


def make_topic(servers):
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": servers, "log_level": 4})  # warnings and errors
    if TOPIC not in admin.list_topics(timeout=10).topics:
        admin.create_topics([NewTopic(TOPIC, num_partitions=1)])[TOPIC].result()


if __name__ == "__main__":
    main()
