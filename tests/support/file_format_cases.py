"""Round-trip tests for every file format, in which one job writes and another reads.

Use `from file_format_cases import *`. The importing module must define the fixtures `directory_url`
and `compacted_url`, which provide a new directory for each test.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest

from flowyarn.common import Encoder, Types, WatermarkStrategy
from flowyarn.common.serialization import BulkWriterFactory
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import (
    BucketAssigner,
    BulkFormat,
    FileCompactor,
    FileCompactStrategy,
    FileSink,
    FileSource,
    StreamFormat,
)
from flowyarn.datastream.formats.avro import AvroBulkWriters, AvroReaderFormat, AvroSchema
from flowyarn.datastream.formats.csv import CsvBulkWriters, CsvReaderFormat, CsvSchema
from flowyarn.datastream.formats.json import (
    JsonBulkWriters,
    JsonReaderFormat,
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)
from flowyarn.datastream.formats.orc import OrcBulkWriters, OrcColumnarRowInputFormat
from flowyarn.datastream.formats.parquet import (
    AvroParquetReaders,
    AvroParquetWriters,
    ParquetBulkWriters,
    ParquetColumnarRowInputFormat,
)
from flowyarn.io.filesystems import list_files

__all__ = ["test_compaction_merges_files_into_one", "test_file_format_round_trips"]

READING = Types.ROW_NAMED(["id", "temperature"], [Types.STRING(), Types.DOUBLE()])
ROWS = [(f"sensor_{i % 7}", i / 4) for i in range(2_000)]
AVRO = AvroSchema.parse_string(
    json.dumps(
        {
            "type": "record",
            "name": "reading",
            "fields": [{"name": "id", "type": "string"}, {"name": "temperature", "type": "double"}],
        }
    )
)
CSV = CsvSchema.builder().add_string_column("id")
CSV = CSV.add_number_column("temperature", Types.DOUBLE()).set_use_header().build()
TO_JSON = JsonRowSerializationSchema.builder().with_type_info(READING).build()
FROM_JSON = JsonRowDeserializationSchema.builder().type_info(READING).build()


@dataclass(frozen=True)
class Case:
    """The writer, reader and record type of a file format."""

    write: BulkWriterFactory | Encoder
    read: StreamFormat | BulkFormat
    record: Callable[[tuple[str, float]], Any] = tuple
    type_info: TypeInformation | None = READING


def _dict(row: tuple[str, float]) -> dict[str, Any]:
    return {"id": row[0], "temperature": row[1]}


CASES = {
    "text": Case(Encoder.simple_string_encoder(), StreamFormat.text_line_format(), str, None),
    "csv": Case(CsvBulkWriters.for_schema(CSV), CsvReaderFormat.for_schema(CSV)),
    "json": Case(JsonBulkWriters.for_schema(TO_JSON), JsonReaderFormat.for_schema(FROM_JSON)),
    "parquet": Case(
        ParquetBulkWriters.for_row_type(READING), ParquetColumnarRowInputFormat(READING)
    ),
    "orc": Case(OrcBulkWriters.for_row_type(READING), OrcColumnarRowInputFormat(READING)),
    "avro": Case(
        AvroBulkWriters.for_generic_record(AVRO),
        AvroReaderFormat.for_generic_record(AVRO),
        _dict,
        None,
    ),
    "avro in parquet": Case(
        AvroParquetWriters.for_generic_record(AVRO),
        AvroParquetReaders.for_generic_record(AVRO),
        _dict,
        None,
    ),
}


@pytest.mark.extended(except_for=["*csv", "*parquet"])
@pytest.mark.parametrize("name", CASES)
def test_file_format_round_trips(name: str, directory_url: str) -> None:
    case = CASES[name]
    write(case, sink_of(case, directory_url), 1)
    check(case, directory_url)


@pytest.mark.extended(except_for=["*csv", "*parquet"])
@pytest.mark.parametrize("name", CASES)
def test_compaction_merges_files_into_one(name: str, compacted_url: str) -> None:
    write_compacted(CASES[name], compacted_url)
    check(CASES[name], compacted_url)


def sink_of(case: Case, directory_url: str) -> Any:
    if isinstance(case.write, Encoder):
        sink: Any = FileSink.for_row_format(directory_url, case.write)
    else:
        sink = FileSink.for_bulk_format(directory_url, case.write)
    return sink.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())


def write_compacted(case: Case, directory_url: str) -> None:
    strategy = FileCompactStrategy.builder().set_size_threshold(1 << 30).build()
    sink = sink_of(case, directory_url)
    write(case, sink.enable_compact(strategy, FileCompactor.concat_file_compactor()), 2)


def write(case: Case, sink: Any, parallelism: int) -> None:
    env = StreamExecutionEnvironment.create_local_environment(parallelism)
    env.set_parallelism(parallelism)
    records = list(map(case.record, ROWS))
    env.from_collection(records, case.type_info).rebalance().sink_to(sink.build())
    env.execute()


def check(case: Case, directory_url: str) -> None:
    assert len(list_files(directory_url)) == 1
    env = StreamExecutionEnvironment.create_local_environment(1)
    env.set_parallelism(1)
    if isinstance(case.read, StreamFormat):
        source = FileSource.for_record_stream_format(case.read, directory_url)
    else:
        source = FileSource.for_bulk_file_format(case.read, directory_url)
    stream = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "files")
    with stream.execute_and_collect() as results:
        rows = [tuple(record) if case.type_info else record for record in results]
    assert sorted(rows, key=repr) == sorted(map(case.record, ROWS), key=repr)
