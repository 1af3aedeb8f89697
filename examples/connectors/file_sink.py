"""Write sensor readings to compacted Parquet files, with one directory per sensor.

python examples/connectors/file_sink.py --output /tmp/readings
python -c 'import pyarrow.dataset as d; print(d.dataset("/tmp/readings").to_table())'
"""

import argparse
from pathlib import Path

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import (
    BucketAssigner,
    FileCompactor,
    FileCompactStrategy,
    FileSink,
    FileSource,
    OutputFileConfig,
    StreamFormat,
)
from flowyarn.datastream.formats.parquet import ParquetBulkWriters

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"
READING = Types.ROW_NAMED(
    ["id", "at", "temperature"], [Types.STRING(), Types.LONG(), Types.DOUBLE()]
)


class BySensor(BucketAssigner):
    """Assigns each reading to a directory named after its sensor, such as `sensor_1`."""

    def get_bucket_id(self, element, processing_time_ms):
        return element[0]


def parse(line):
    sensor, at, temperature = line.split(",")
    return sensor, int(at), float(temperature)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument(
        "--output", required=True, help="path or URL of the output directory to create"
    )
    options = parser.parse_args()

    # Each subtask finishes one file per sensor at every checkpoint. The files stay hidden until
    # they span ten checkpoints or reach 128 MiB, and are then compacted into one file.
    strategy = (
        FileCompactStrategy.builder()
        .enable_compaction_on_checkpoint(10)
        .set_size_threshold(128 << 20)
        .build()
    )
    sink = (
        FileSink.for_bulk_format(options.output, ParquetBulkWriters.for_row_type(READING))
        .with_bucket_assigner(BySensor())
        .with_output_file_config(OutputFileConfig.builder().with_part_suffix(".parquet").build())
        .enable_compact(strategy, FileCompactor.concat_file_compactor())
        .build()
    )

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    env.enable_checkpointing(1000)  # for exactly-once output
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(SENSORS))
    lines = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "lines")
    lines.rebalance().map(parse, output_type=READING).sink_to(sink)
    env.execute("readings by sensor")


if __name__ == "__main__":
    main()
