"""Write sensor readings above a temperature threshold to Kafka as JSON, exactly once.

Requires a Kafka broker. To start a local test broker (requires Java and Maven):

    scripts/services start kafka

While the job runs, consumers with `isolation.level=read_committed` see new records after each
checkpoint.
"""

import argparse
from pathlib import Path

from flowyarn.common import Row, SimpleStringSchema, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import DeliveryGuarantee
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat
from flowyarn.datastream.connectors.kafka import KafkaRecordSerializationSchema, KafkaSink
from flowyarn.datastream.formats.json import JsonRowSerializationSchema

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"
READING = Types.ROW_NAMED(
    ["id", "at", "temperature"], [Types.STRING(), Types.LONG(), Types.DOUBLE()]
)


class Sensor(SimpleStringSchema):
    """Uses the sensor ID as the key, so a sensor's readings stay in order in one partition."""

    def serialize(self, element):
        return element.id.encode()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--servers", default="127.0.0.1:19092", help="Kafka bootstrap servers")
    parser.add_argument("--above", type=float, default=30, help="temperature threshold (exclusive)")
    options = parser.parse_args()
    make_topic(options.servers)

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    env.enable_checkpointing(1000)  # each checkpoint commits the pending records

    lines = env.from_source(
        FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(SENSORS)).build(),
        WatermarkStrategy.no_watermarks(),
        "sensor.txt",
    )
    hot = lines.map(reading, output_type=READING).filter(lambda row: row[2] > options.above)
    hot.sink_to(
        KafkaSink.builder()
        .set_bootstrap_servers(options.servers)
        .set_delivery_guarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .set_transactional_id_prefix("hot")  # must be unique to this job
        .set_record_serializer(
            KafkaRecordSerializationSchema.builder()
            .set_topic("hot")
            .set_key_serialization_schema(Sensor())
            .set_value_serialization_schema(
                JsonRowSerializationSchema.builder().with_type_info(READING).build()
            )
            .build()
        )
        .build()
    )
    env.execute("hot sensors")


def reading(line):
    sensor, at, temperature = line.split(",")
    return Row(id=sensor, at=int(at), temperature=float(temperature))


def make_topic(servers):
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": servers, "log_level": 4})  # warnings and errors
    if "hot" not in admin.list_topics(timeout=10).topics:
        admin.create_topics([NewTopic("hot", num_partitions=2)])["hot"].result()


if __name__ == "__main__":
    main()
