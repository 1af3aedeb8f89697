"""Read from Kafka and compute each sensor's highest temperature per 5-second window.

Requires a Kafka broker. To start a local test broker (requires Java and Maven):

    scripts/services start kafka

Pass --fill to write readings to the `sensors` topic before the job starts:

    python examples/connectors/kafka_source.py --fill

With --follow, the job keeps waiting for more readings. Press Ctrl-C to stop.
"""

import argparse
import json
from pathlib import Path

from flowyarn.common import Duration, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.kafka import KafkaOffsetsInitializer, KafkaSource
from flowyarn.datastream.formats.json import JsonRowDeserializationSchema
from flowyarn.datastream.window import TumblingEventTimeWindows

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--servers", default="127.0.0.1:19092", help="Kafka bootstrap servers")
    parser.add_argument("--fill", action="store_true", help="write the readings first")
    parser.add_argument("--follow", action="store_true", help="wait for more readings")
    options = parser.parse_args()
    if options.fill:
        fill(options.servers)

    # Example message: {"id": "sensor_1", "at": 1547718199000, "temperature": 35.8}
    reading = Types.ROW_NAMED(
        ["id", "at", "temperature"], [Types.STRING(), Types.LONG(), Types.DOUBLE()]
    )
    builder = (
        KafkaSource.builder()
        .set_bootstrap_servers(options.servers)
        .set_topics("sensors")
        .set_group_id("hottest")  # lets monitoring tools track consumer lag
        .set_starting_offsets(KafkaOffsetsInitializer.earliest())
        .set_value_only_deserializer(
            JsonRowDeserializationSchema.builder().type_info(reading).build()
        )
    )
    if not options.follow:
        builder.set_bounded(KafkaOffsetsInitializer.latest())  # stop at the current end offsets

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    env.enable_checkpointing(1000)  # for exactly-once state

    # The source generates watermarks per partition, so a fast partition does not make the records
    # of a slow partition late. A partition with no records for 10 seconds is marked idle.
    event_time = (
        WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
        .with_timestamp_assigner(lambda row, _: row.at)
        .with_idleness(Duration.of_seconds(10))
    )
    readings = env.from_source(builder.build(), event_time, "sensors")
    (
        readings.key_by(lambda row: row.id)
        .window(TumblingEventTimeWindows.of(Duration.of_seconds(5)))
        .reduce(lambda a, b: a if a.temperature >= b.temperature else b)
        .map(lambda row: f"{row.id}: {row.temperature}")
        .print()
    )
    env.execute("hottest")


def fill(servers):
    """Write the file's readings to the topic, creating the topic if necessary."""
    from confluent_kafka import Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": servers, "log_level": 4})  # warnings and errors
    if "sensors" not in admin.list_topics(timeout=10).topics:
        admin.create_topics([NewTopic("sensors", num_partitions=2)])["sensors"].result()
    producer = Producer({"bootstrap.servers": servers})
    for line in SENSORS.read_text().split():
        sensor, at, temperature = line.split(",")
        reading = {"id": sensor, "at": int(at), "temperature": float(temperature)}
        producer.produce("sensors", json.dumps(reading), key=sensor)
    producer.flush()


if __name__ == "__main__":
    main()
