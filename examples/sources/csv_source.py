"""Vectorized CSV parsing and aggregation with Arrow, without a Python call per record."""

from pathlib import Path

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource
from flowyarn.datastream.formats.csv import CsvReaderFormat, CsvSchema

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    schema = (
        CsvSchema.builder()
        .add_string_column("id")
        .add_number_column("timestamp", Types.LONG())
        .add_number_column("temperature", Types.DOUBLE())
        .build()
    )
    source = FileSource.for_record_stream_format(
        CsvReaderFormat.for_schema(schema), str(SENSORS)
    ).build()
    readings = env.from_source(source, WatermarkStrategy.no_watermarks(), "sensor readings")
    readings.key_by("id").max("temperature").print()
    env.execute("csv source")


if __name__ == "__main__":
    main()
