"""The `raw` file format, which maps each line of text to a single-column row."""

from __future__ import annotations

import copy
from collections.abc import Iterable
from typing import Any, BinaryIO

from flowyarn.common.serialization import BulkWriter, RowDataBulkWriterFactory
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.errors import SqlError
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import StreamFormat
from flowyarn.io.filesystems import copy_all
from flowyarn.io.source_reader import ConvertingReader, SplitReader
from flowyarn.io.text_format import TextLineFormat
from flowyarn.records.batch import RecordBatch


class LineRowFormat(StreamFormat):
    """A format that reads each line as a `Row`.

    Raises:
        SqlError: If the row type is not a single STRING column.
    """

    def __init__(self, row_type: RowTypeInfo, charset: str) -> None:
        self._type = _checked(row_type)
        self._lines = TextLineFormat(charset)

    def is_splittable(self, path: str) -> bool:
        return self._lines.is_splittable(path)

    def get_produced_type(self) -> TypeInformation:
        return self._type

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        inner = copy.copy(context)
        inner.output_type = Types.STRING()
        return ConvertingReader(self._lines.open(split, inner), self._rows)

    def _rows(self, lines: RecordBatch) -> RecordBatch:
        columns = lines.columns().rename_columns(self._type.get_field_names())
        return RecordBatch.from_columns(columns, self._type)


class LineRowWriters(RowDataBulkWriterFactory):
    """Factory for writers that write each `Row` as a line, and NULL as an empty line.

    Raises:
        SqlError: If the row type is not a single STRING column.
    """

    by_rows = True

    def __init__(self, row_type: RowTypeInfo, charset: str) -> None:
        super().__init__(_checked(row_type))
        self._charset = charset

    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        return _Writer(stream, self._charset)

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        """Concatenate the files."""
        for file in files:
            copy_all(file, stream)


class _Writer(BulkWriter):
    def __init__(self, stream: BinaryIO, charset: str) -> None:
        self._stream = stream
        self._charset = charset

    def write_rows(self, rows: list[Any]) -> None:
        self._stream.write("".join([f"{text or ''}\n" for (text,) in rows]).encode(self._charset))

    def finish(self) -> None:
        pass


def _checked(row_type: RowTypeInfo) -> RowTypeInfo:
    if row_type.get_field_types() != [Types.STRING()]:
        raise SqlError("the raw file format requires exactly one column of type STRING")
    return row_type
