"""Vectorized processing: `map_batches` calls a function with Arrow record batches."""

from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.common import Types
from flowyarn.datastream import StreamExecutionEnvironment

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"

READING = Types.ROW_NAMED(["id", "fahrenheit"], [Types.STRING(), Types.DOUBLE()])


def to_fahrenheit(lines: pa.RecordBatch) -> pa.RecordBatch:
    fields = pc.split_pattern(lines.column(0), ",")
    celsius = pc.cast(pc.list_element(fields, 2), pa.float64())
    return pa.record_batch(
        {"id": pc.list_element(fields, 0), "fahrenheit": pc.add(pc.multiply(celsius, 1.8), 32.0)}
    )


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    env.read_text_file(str(SENSORS)).map_batches(to_fahrenheit, output_type=READING).print()
    env.execute("batches")


if __name__ == "__main__":
    main()
