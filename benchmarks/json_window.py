"""Kafka-to-Kafka JSON job: the maximum temperature per sensor in 10 s windows.

    json_window.py SERVERS SOURCE TARGET PARALLELISM [--functions]

By default, the key, the timestamp and the maximum are specified by field name, which only flowyarn
supports. With `--functions`, they are computed by functions, as in PyFlink programs.
"""

import sys

from flowyarn.common import Duration, Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.kafka import (
    KafkaOffsetsInitializer,
    KafkaRecordSerializationSchema,
    KafkaSink,
    KafkaSource,
)
from flowyarn.datastream.formats.json import (
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)
from flowyarn.datastream.window import TumblingEventTimeWindows

READING = Types.ROW_NAMED(["id", "ts", "temp"], [Types.STRING(), Types.LONG(), Types.DOUBLE()])


class EventTime(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return value[1]


def hotter(first, second):
    return first if first[2] >= second[2] else second


def main():
    servers, source, target, parallelism = sys.argv[1:5]
    reader = KafkaSource.builder().set_bootstrap_servers(servers).set_topics(source)
    reader.set_bounded(KafkaOffsetsInitializer.latest())
    from_json = JsonRowDeserializationSchema.builder().type_info(READING).build()
    reader.set_value_only_deserializer(from_json)
    to_json = JsonRowSerializationSchema.builder().with_type_info(READING).build()
    schema = KafkaRecordSerializationSchema.builder().set_topic(target)
    schema.set_value_serialization_schema(to_json)
    writer = KafkaSink.builder().set_bootstrap_servers(servers)
    writer.set_record_serializer(schema.build())

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(int(parallelism))
    env.enable_checkpointing(1000)
    ten_seconds = TumblingEventTimeWindows.of(Time.seconds(10))
    if "--functions" in sys.argv:
        # PyFlink applies timestamp assigners only downstream of the source, where partitions are
        # interleaved and one partition may be far ahead of another.
        strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_hours(1))
        strategy = strategy.with_timestamp_assigner(EventTime())
        readings = env.from_source(reader.build(), WatermarkStrategy.no_watermarks(), "Kafka")
        readings = readings.assign_timestamps_and_watermarks(strategy)
        highest = readings.key_by(lambda reading: reading[0]).window(ten_seconds).reduce(hotter)
    else:
        strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
        strategy = strategy.with_timestamp_field("ts")
        readings = env.from_source(reader.build(), strategy, "Kafka")
        highest = readings.key_by("id").window(ten_seconds).max("temp")
    highest.sink_to(writer.build())
    env.execute("window")


if __name__ == "__main__":
    main()
