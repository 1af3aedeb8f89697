"""File sinks for the chaos jobs."""

from __future__ import annotations

from flowyarn.common import Encoder, Row, Types
from flowyarn.datastream import DataStream
from flowyarn.datastream.connectors.file_system import (
    BucketAssigner,
    FileCompactor,
    FileCompactStrategy,
    FileSink,
)
from flowyarn.datastream.formats.parquet import ParquetBulkWriters


def write_rows(stream: DataStream, directory: str) -> None:
    """Write each record as a line of space-separated numbers."""
    lines = stream.map(lambda numbers: " ".join(map(str, numbers)), output_type=Types.STRING())
    sink = FileSink.for_row_format(directory, Encoder.simple_string_encoder())
    lines.sink_to(sink.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner()).build())


def write_parquet(stream: DataStream, directory: str, *names: str) -> None:
    """Write each record as a row of integers, compacting files before they are committed."""
    kind = Types.ROW_NAMED(list(names), [Types.LONG()] * len(names))
    sink = FileSink.for_bulk_format(directory, ParquetBulkWriters.for_row_type(kind))
    strategy = FileCompactStrategy.builder().enable_compaction_on_checkpoint(3).build()
    sink.enable_compact(strategy, FileCompactor.concat_file_compactor())
    stream.map(lambda numbers: Row(*numbers), output_type=kind).sink_to(
        sink.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner()).build()
    )
