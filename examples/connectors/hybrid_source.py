"""Hybrid source: read historical readings from a file, then new readings from Kafka.

Requires a Kafka broker. To start a local test broker (requires Java and Maven):

    scripts/services start kafka

Pass --fill to write the new readings to Kafka before the job starts:

    python examples/connectors/hybrid_source.py --fill

With --follow, the job keeps waiting for more readings. Press Ctrl-C to stop.
"""

import argparse
from pathlib import Path

from flowyarn.common import SimpleStringSchema, Time, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat
from flowyarn.datastream.connectors.hybrid_source import HybridSource
from flowyarn.datastream.connectors.kafka import KafkaOffsetsInitializer, KafkaSource
from flowyarn.datastream.window import TumblingEventTimeWindows

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"
TOPIC = "sensor-lines"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--servers", default="127.0.0.1:19092", help="Kafka bootstrap servers")
    parser.add_argument("--fill", action="store_true", help="write new readings first")
    parser.add_argument("--follow", action="store_true", help="wait for more readings")
    options = parser.parse_args()
    if options.fill:
        fill(options.servers)

    # Both sources emit the same record type, a line such as sensor_1,1547718199000,35.8
    past = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(SENSORS))
    new = (
        KafkaSource.builder()
        .set_bootstrap_servers(options.servers)
        .set_topics(TOPIC)
        .set_starting_offsets(KafkaOffsetsInitializer.earliest())
        .set_value_only_deserializer(SimpleStringSchema())
    )
    if not options.follow:
        new.set_bounded(KafkaOffsetsInitializer.latest())  # stop at the current end offsets
    source = HybridSource.builder(past.build()).add_source(new.build()).build()

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    env.enable_checkpointing(1000)  # after a failure, resume from the checkpointed position
    event_time = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(
        lambda line, _: int(line.split(",")[1])
    )
    (
        env.from_source(source, event_time, "sensors")
        .map(lambda line: (line.split(",")[0], 1))
        .key_by(lambda pair: pair[0])
        .window(TumblingEventTimeWindows.of(Time.hours(1)))
        .reduce(lambda a, b: (a[0], a[1] + b[1]))
        .map(lambda pair: f"{pair[0]}: {pair[1]} readings in an hour")
        .print()
    )
    env.execute("past and present")


def fill(servers):
    """Write the file's readings to Kafka with their timestamps shifted by one day."""
    from confluent_kafka import Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": servers, "log_level": 4})  # warnings and errors
    if TOPIC not in admin.list_topics(timeout=10).topics:
        admin.create_topics([NewTopic(TOPIC, num_partitions=1)])[TOPIC].result()
    producer = Producer({"bootstrap.servers": servers})
    for line in SENSORS.read_text().split():
        sensor, at, temperature = line.split(",")
        producer.produce(TOPIC, f"{sensor},{int(at) + 24 * 3600 * 1000},{temperature}")
    producer.flush()


if __name__ == "__main__":
    main()
