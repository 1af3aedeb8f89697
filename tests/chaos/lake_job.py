"""Chaos job that appends to Iceberg and Delta tables and merges a sample into a third table."""

from __future__ import annotations

from pathlib import Path

from lake_tables import FIELDS, MERGED_EVERY, delta, iceberg, merged
from records import Record
from source import IN_TIME, arguments

from flowyarn.common import Row
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.delta import DeltaSink
from flowyarn.datastream.connectors.iceberg import IcebergSink


def row(record: Record) -> Row:
    return Row(key=record.key, number=record.number, part=record.key % 2)


def main() -> None:
    out, source = arguments()
    directory = Path(out).parent
    env = StreamExecutionEnvironment.get_execution_environment()
    rows = env.from_source(source, IN_TIME, "records").map(row, output_type=FIELDS.to_type_info())
    IcebergSink.for_row_data(rows).table_loader(iceberg(directory)).append()
    rows.sink_to(DeltaSink.for_row_data(delta(directory), None, FIELDS).build())
    # Keys are unique, so the stream does not need to be keyed.
    merged_rows = rows.filter(lambda record: record["number"] % MERGED_EVERY == 0)
    merged_rows.sink_to(DeltaSink(merged(directory), FIELDS, keys=["number"]))
    env.execute("lake")


if __name__ == "__main__":
    main()
