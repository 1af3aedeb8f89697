"""An unbounded, keyed job whose output `endless_output.Output` can verify at any time.

Each source counts up from 0. An output line is `source number count emitted_ms`, where `count` is
the running count of the record's key and `emitted_ms` is the machine's monotonic time at the
source.

Files in a host's own `/tmp` change the behavior of the subtasks on that host:

    /tmp/idle      the source emits nothing
    /tmp/busy      the keyed function blocks in its current record, and holds the GIL; the file
                   /tmp/blocked shows that it has done so
    /tmp/broken    the keyed function raises an I/O error
"""

from __future__ import annotations

import argparse
import ctypes
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from flowyarn.common import Encoder, SimpleStringSchema, Types, WatermarkStrategy
from flowyarn.datastream import DataStream, KeyedProcessFunction, StreamExecutionEnvironment
from flowyarn.datastream.connectors import file_system
from flowyarn.datastream.connectors.base import Boundedness, DeliveryGuarantee, Source
from flowyarn.datastream.connectors.source_reader import (
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.datastream.connectors.split_assigner import FixedSplitEnumerator
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.records.batch import RecordBatch

#: The number of keys per source. Every block of records contains each key once.
KEYS: Final = 16
_BLOCK_INTERVAL_S: Final = 0.1

#: The source, the number, the time at the source, and padding.
Record = tuple[int, int, int, str]


class Numbers(Source):
    boundedness = Boundedness.CONTINUOUS_UNBOUNDED

    def __init__(self, sources: int, padding: int) -> None:
        self.sources, self.padding = sources, padding

    def create_enumerator(self, context: Any, restored: Any = None) -> FixedSplitEnumerator:
        splits = [PositionedSplit(str(source), 0) for source in range(self.sources)]
        return FixedSplitEnumerator(context, lambda: splits, restored)

    def create_reader(self, context: Any) -> NumbersReader:
        reader = NumbersReader(context, concurrent=True)
        reader.padding = self.padding
        return reader


class NumbersReader(SourceReaderBase[PositionedSplit]):
    padding = 0

    def create_split_reader(self, split: PositionedSplit) -> NumbersSplitReader:
        return NumbersSplitReader(int(split.split_id), split.position, self.padding)


class NumbersSplitReader(SplitReader[PositionedSplit]):
    blocking = True

    def __init__(self, source: int, position: int, padding: int) -> None:
        self._source, self._next, self._padding = source, position, padding

    def fetch(self) -> Block | None:
        time.sleep(_BLOCK_INTERVAL_S)
        if Path("/tmp/idle").exists():
            return None
        numbers, now_ms = range(self._next, self._next + KEYS), int(time.monotonic() * 1000)
        self._next = numbers.stop
        rows = [(self._source, n, now_ms, os.urandom(self._padding // 2).hex()) for n in numbers]
        return Block(RecordBatch.from_rows(rows), self._next)


class Count(KeyedProcessFunction):
    def open(self, runtime_context: Any) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, value: Record, ctx: Any) -> Iterator[str]:
        if Path("/tmp/broken").exists():
            raise OSError(5, "Input/output error", "/tmp/broken")
        if Path("/tmp/busy").exists():
            Path("/tmp/blocked").touch()
            # A call through PyDLL does not release the GIL, like many C extensions.
            ctypes.PyDLL(None).system(b"while [ -e /tmp/busy ]; do sleep 0.1; done")
        count = (self.count.value() or 0) + 1
        self.count.update(count)
        source, number, emitted_ms, _ = value
        yield f"{source} {number} {count} {emitted_ms}"


def read_kafka(env: StreamExecutionEnvironment, servers: str, topic: str) -> DataStream:
    from flowyarn.datastream.connectors.kafka import KafkaSource

    source = KafkaSource.builder().set_bootstrap_servers(servers).set_topics(topic)
    source.set_group_id(topic).set_value_only_deserializer(SimpleStringSchema())
    lines = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "numbers")
    return lines.map(lambda line: (*map(int, line.split()), ""))


def write_files(lines: DataStream, url: str) -> None:
    sink = file_system.FileSink.for_row_format(url, Encoder.simple_string_encoder())
    sink.with_rolling_policy(file_system.RollingPolicy.on_checkpoint_rolling_policy())
    sink.with_bucket_assigner(file_system.BucketAssigner.base_path_bucket_assigner())
    lines.sink_to(sink.build())


def write_kafka(lines: DataStream, servers: str, topic: str) -> None:
    from flowyarn.datastream.connectors.kafka import KafkaRecordSerializationSchema, KafkaSink

    schema = KafkaRecordSerializationSchema.builder().set_topic(topic)
    schema.set_value_serialization_schema(SimpleStringSchema())
    sink = KafkaSink.builder().set_bootstrap_servers(servers).set_record_serializer(schema.build())
    sink.set_delivery_guarantee(DeliveryGuarantee.EXACTLY_ONCE).set_transactional_id_prefix(topic)
    lines.sink_to(sink.build())


def write_log(lines: DataStream, path: str) -> None:
    def append(line: str) -> None:
        with open(path, "a") as file:
            file.write(line + "\n")

    lines.map(append)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--sources", type=int, required=True, help="parallelism of the source")
    parser.add_argument("--padding", type=int, default=0, help="extra bytes per shuffled record")
    parser.add_argument(
        "--input", nargs=2, metavar=("SERVERS", "TOPIC"), help="read `source number emitted_ms`"
    )
    parser.add_argument("--files", metavar="URL", help="commit files to this directory")
    parser.add_argument("--kafka", nargs=2, metavar=("SERVERS", "TOPIC"), help="commit to a topic")
    parser.add_argument("--log", metavar="PATH", help="append to a file, without checkpoints")
    options = parser.parse_args()

    env = StreamExecutionEnvironment.get_execution_environment()
    if options.input:
        records = read_kafka(env, *options.input)
    else:
        source = Numbers(options.sources, options.padding)
        records = env.from_source(source, WatermarkStrategy.no_watermarks(), "numbers")
    lines = (
        records.set_parallelism(options.sources)
        .key_by(lambda record: record[0] * KEYS + record[1] % KEYS)
        .process(Count(), Types.STRING())
        .name("count")
    )
    if options.files:
        write_files(lines, options.files)
    if options.kafka:
        write_kafka(lines, *options.kafka)
    if options.log:
        write_log(lines, options.log)
    env.execute("endless")


if __name__ == "__main__":
    main()
