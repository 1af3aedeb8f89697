"""Parquet files, read and written by columns. PyFlink's module of that name."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from flowyarn.common.serialization import BulkWriterFactory
from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.errors import ConfigurationError
from flowyarn.formats.column_files import (
    ROW_GROUP_ROWS,
    ColumnarRowFormat,
    ColumnFileReader,
    ColumnFileWriter,
    ColumnFileWriterFactory,
)
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import StreamFormat
from flowyarn.io.source_reader import SplitReader

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.formats.avro.schema import AvroSchema
    from flowyarn.records.data_types import RowType

__all__ = [
    "AvroParquetReaders",
    "AvroParquetWriters",
    "ParquetBulkWriters",
    "ParquetColumnarRowInputFormat",
]


#: Names of compression codecs, as Hadoop spells them.
_CODECS: Final = ("UNCOMPRESSED", "SNAPPY", "GZIP", "BROTLI", "LZ4", "ZSTD")


class ParquetColumnarRowInputFormat(ColumnarRowFormat):
    """Reads columns of Parquet files; a record is a Row with their names.

    Args:
        row_type: the columns to read: a RowType of `flowyarn.table`, or Types.ROW_NAMED.
        hadoop_config: not needed; accepted for programs that pass it.
        batch_size: records read at one go, at least.
        is_utc_timestamp: timestamps are UTC always, whatever is said here.
        is_case_sensitive: whether names of columns must be written as in the file.

    Raises (when the job runs):
        InputError: a file is no Parquet file, or lacks a column.
    """

    def __init__(
        self,
        row_type: RowType | RowTypeInfo,
        hadoop_config: Any = None,
        batch_size: int = 2048,
        is_utc_timestamp: bool = False,
        is_case_sensitive: bool = True,
    ) -> None:
        super().__init__(row_type, batch_size, is_case_sensitive)

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        return ParquetReader(split, context, self)


class ParquetReader(ColumnFileReader):
    """Reads one split."""

    kind = "Parquet"

    def open_file(self, source: Any) -> Any:
        from pyarrow import parquet

        return parquet.ParquetFile(source)

    def schema_of(self, file: Any) -> pa.Schema:
        return file.schema_arrow

    def begins_of_groups(self, file: Any) -> Iterable[int]:
        """Where the first column of each row group begins."""
        for index in range(file.num_row_groups):
            column = file.metadata.row_group(index).column(0)
            first = column.dictionary_page_offset
            pages = column.data_page_offset
            yield pages if first is None else min(first, pages)

    def batches(
        self, file: Any, group: int, rows: int, names: list[str]
    ) -> Iterable[pa.RecordBatch]:
        """A row group, decoded piece by piece."""
        batches: Iterable[pa.RecordBatch] = file.iter_batches(
            rows, [group], names, use_threads=False
        )
        return batches


class ParquetBulkWriters:
    """Where writers of Parquet files are made."""

    @staticmethod
    def for_row_type(
        row_type: RowType | RowTypeInfo, hadoop_config: Any = None, utc_timestamp: bool = False
    ) -> BulkWriterFactory:
        """For `FileSink.for_bulk_format`.

        Args:
            row_type: the columns: a RowType of `flowyarn.table`, or Types.ROW_NAMED.
            hadoop_config: a dict or Configuration, of which `parquet.compression` counts: SNAPPY
                unless it is given, or UNCOMPRESSED, GZIP, BROTLI, LZ4, ZSTD.
            utc_timestamp: timestamps are UTC always, whatever is said here.

        Raises:
            ConfigurationError: there is no such compression.
        """
        as_dict = getattr(hadoop_config, "to_dict", None)
        given = (as_dict() if as_dict is not None else hadoop_config) or {}
        codec = str(given.get("parquet.compression", "SNAPPY")).upper()
        if codec not in _CODECS:
            raise ConfigurationError(
                f"parquet.compression cannot be {codec!r}", hint=f"there are {', '.join(_CODECS)}"
            )
        return ParquetWriterFactory(row_type, codec)


class ParquetWriterFactory(ColumnFileWriterFactory):
    """Writes Parquet files."""

    def __init__(self, row_type: RowType | RowTypeInfo, codec: str) -> None:
        super().__init__(row_type)
        self._codec = codec

    def create(self, stream: BinaryIO, type_info: Any) -> ColumnFileWriter:
        return _ParquetWriter(stream, self.get_row_type(), self.decimals, self._codec)

    def read(self, file: BinaryIO) -> Iterable[pa.RecordBatch]:
        from pyarrow import parquet

        opened = parquet.ParquetFile(file, coerce_int96_timestamp_unit="us")
        batches: Iterable[pa.RecordBatch] = opened.iter_batches(ROW_GROUP_ROWS, use_threads=False)
        return batches


class _ParquetWriter(ColumnFileWriter):
    def __init__(
        self,
        stream: BinaryIO,
        type_info: RowTypeInfo,
        decimals: dict[str, tuple[int, int]],
        codec: str,
    ) -> None:
        self._codec = codec
        super().__init__(stream, type_info, decimals)

    def open_file(self, stream: BinaryIO, schema: pa.Schema) -> Any:
        from pyarrow import parquet

        # As in Flink, timestamps are written as INT96, which Hive and Spark read as UTC.
        codec = "NONE" if self._codec == "UNCOMPRESSED" else self._codec
        return parquet.ParquetWriter(
            stream, schema, compression=codec, use_deprecated_int96_timestamps=True
        )

    def write_table(self, table: pa.Table) -> None:
        self.file.write_table(table, ROW_GROUP_ROWS)


class AvroParquetReaders:
    """Where readers of Parquet files as generic Avro records (dicts) are made."""

    @staticmethod
    def for_generic_record(schema: AvroSchema) -> StreamFormat:
        """For `FileSource.for_record_stream_format`."""
        from flowyarn.formats.avro.parquet import AvroParquetFormat

        return AvroParquetFormat(schema)


class AvroParquetWriters:
    """Where writers of generic Avro records (dicts) to Parquet files are made."""

    @staticmethod
    def for_generic_record(schema: AvroSchema) -> BulkWriterFactory:
        """For `FileSink.for_bulk_format`."""
        from flowyarn.formats.avro.parquet import AvroParquetWriterFactory

        return AvroParquetWriterFactory(schema)
