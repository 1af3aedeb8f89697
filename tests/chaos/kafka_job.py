"""Chaos job that copies records from Kafka to Kafka and counts them per key.

See kafka_answers.py for the expected output.
"""

from __future__ import annotations

import argparse
import random
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any

from records import PARTITIONS, partition_of
from records import records as all_records

from flowyarn.common import SimpleStringSchema, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import DeliveryGuarantee
from flowyarn.datastream.connectors.kafka import (
    KafkaOffsetsInitializer,
    KafkaRecordSerializationSchema,
    KafkaSink,
    KafkaSource,
    KafkaTopicPartition,
)
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.io.discard import DiscardingSink


class Counted(KeyedProcessFunction):
    """Appends the running count of its key to each record."""

    def open(self, runtime_context: Any) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, value: str, ctx: Any) -> Iterator[str]:
        count = (self.count.value() or 0) + 1
        self.count.update(count)
        yield f"{value} {count}"


class Slow:
    """A value that is slow to pickle."""

    def __reduce__(self) -> tuple[Any, ...]:
        time.sleep(random.uniform(0, 0.01))
        return Slow, ()


class Delays(KeyedProcessFunction):
    """Delays checkpoints, so that sinks that have already flushed write to their next
    transaction.
    """

    def open(self, runtime_context: Any) -> None:
        described = ValueStateDescriptor("slow", Types.PICKLED_BYTE_ARRAY())
        self.slow = runtime_context.get_state(described)

    def process_element(self, value: str, ctx: Any) -> Iterator[str]:
        if self.slow.value() is None:
            self.slow.update(Slow())
        yield from ()


class KeyOf(SimpleStringSchema):
    """Serializes a record's key, which is its first word."""

    def serialize(self, element: str) -> bytes:
        return element.partition(" ")[0].encode()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--records", type=int, required=True)
    for name in ("servers", "input", "output"):
        parser.add_argument(f"--{name}", required=True)
    options = parser.parse_args()

    # The input topic is still growing, so compute its final offsets in advance.
    counts = Counter(partition_of(record) for record in all_records(options.records))
    ends = {KafkaTopicPartition(options.input, n): counts[n] for n in range(PARTITIONS)}
    source = KafkaSource.builder().set_bootstrap_servers(options.servers)
    source.set_topics(options.input).set_value_only_deserializer(SimpleStringSchema())
    source.set_unbounded(KafkaOffsetsInitializer.offsets(ends))

    schema = KafkaRecordSerializationSchema.builder().set_topic(options.output)
    schema.set_key_serialization_schema(KeyOf())
    schema.set_value_serialization_schema(SimpleStringSchema())
    sink = KafkaSink.builder().set_bootstrap_servers(options.servers)
    sink.set_record_serializer(schema.build()).set_transactional_id_prefix(options.output)
    sink.set_delivery_guarantee(DeliveryGuarantee.EXACTLY_ONCE)

    env = StreamExecutionEnvironment.get_execution_environment()
    records = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "input")
    keyed = records.key_by(lambda value: value.partition(" ")[0])
    keyed.process(Counted(), Types.STRING()).sink_to(sink.build())
    keyed.process(Delays(), Types.STRING()).sink_to(DiscardingSink())
    env.execute("chaos with Kafka")


if __name__ == "__main__":
    main()
