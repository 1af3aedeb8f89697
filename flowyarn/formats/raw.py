"""The `raw` file format for a STRING column, which maps each line of text to a row."""

from __future__ import annotations

import codecs
import copy
from collections.abc import Iterable
from typing import Any, BinaryIO

from flowyarn.common.serialization import (
    BulkWriter,
    DeserializationSchema,
    RowDataBulkWriterFactory,
)
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.formats.message_files import MessageLineFormat
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.filesystems import copy_all
from flowyarn.io.source_reader import ConvertingReader, SplitReader
from flowyarn.io.text_format import TextLineFormat, line_columns
from flowyarn.records.batch import RecordBatch


class LineRowFormat(MessageLineFormat):
    """A vectorized format that reads each line as a `Row` with one STRING column."""

    def __init__(self, schema: DeserializationSchema, row_type: RowTypeInfo, charset: str) -> None:
        super().__init__(schema, row_type)
        self._lines = TextLineFormat(charset)

    def is_splittable(self, path: str) -> bool:
        return self._lines.is_splittable(path)

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        if self.is_splittable(split.path):
            return super().open(split, context)
        # In charsets such as UTF-16, newlines can only be found after decoding.
        inner = copy.copy(context)
        inner.output_type = Types.STRING()
        return ConvertingReader(self._lines.open(split, inner), self._rows)

    def batch(self, data: bytes, path: str, offset: int) -> RecordBatch | None:
        if b"\r" in data and data.count(b"\r") != data.count(b"\r\n"):
            # `line_columns` would end a line at a carriage return, which is part of the value.
            return super().batch(data, path, offset)
        columns = line_columns(data, self._lines.charset)
        return self._rows(RecordBatch.from_columns(columns, Types.STRING()))

    def _rows(self, lines: RecordBatch) -> RecordBatch:
        columns = lines.columns().rename_columns(self._type.get_field_names())
        return RecordBatch.from_columns(columns, self._type)


class LineRowWriters(RowDataBulkWriterFactory):
    """Factory for writers that write each string as a line, and NULL as an empty line."""

    accepts_rows = True

    def __init__(self, row_type: RowTypeInfo, charset: str) -> None:
        super().__init__(row_type)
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
        # An incremental encoder writes the byte order mark only once.
        self._encoder = codecs.getincrementalencoder(charset)("replace")

    def write_rows(self, rows: list[Any]) -> None:
        text = "".join([f"{text or ''}\n" for (text,) in rows])
        self._stream.write(self._encoder.encode(text))

    def finish(self) -> None:
        pass
