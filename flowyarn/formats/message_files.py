"""Files that contain one message per line, for formats that have no file layout of their own."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, BinaryIO

from flowyarn.common.serialization import (
    BulkWriter,
    DeserializationSchema,
    RowDataBulkWriterFactory,
    SerializationSchema,
)
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.errors import InputError
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit, FileSplitReader, LineBlocks, line_at
from flowyarn.io.file_source import StreamFormat
from flowyarn.io.filesystems import copy_all
from flowyarn.io.source_reader import Block, SplitReader
from flowyarn.records.batch import RecordBatch


class MessageLineFormat(StreamFormat):
    """A format that deserializes each line, without its final LF or CRLF.

    Files are not split, because the order of a changelog matters.
    """

    def __init__(self, schema: DeserializationSchema, row_type: RowTypeInfo) -> None:
        self.schema = schema
        self._type = row_type

    def get_produced_type(self) -> TypeInformation:
        return self._type

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        return _Reader(split, context, self)

    def batch(self, data: bytes, path: str, offset: int) -> RecordBatch | None:
        """Deserialize a non-empty block of lines that starts at `offset` in the file `path`."""
        lines = data.removesuffix(b"\n").split(b"\n")
        if self.schema.prefers_columns:
            messages = [line.removesuffix(b"\r") for line in lines] if b"\r" in data else lines
            if (columns := self.schema.deserialize_columns(messages)) is not None:
                from flowyarn.formats.columnar_fallback import batch_of

                return batch_of(columns, self._type)
        rows: list[Any] = []
        for line in lines:
            try:
                result = self.schema.deserialize(line.removesuffix(b"\r"))
            except InputError as error:
                raise InputError(
                    f"{path}: cannot deserialize {line_at(path, offset)}", detail=str(error)
                ) from error
            if result is not None:
                rows += result if self.schema.returns_lists else [result]
            offset += len(line) + 1
        return RecordBatch.from_rows(rows, type_info=self._type, private=True) if rows else None


class _Reader(FileSplitReader):
    def __init__(
        self, split: FileSplit, context: SourceReaderContext, file_format: MessageLineFormat
    ) -> None:
        super().__init__(split, context)
        self._format = file_format
        self._blocks: LineBlocks | None = None

    def fetch(self) -> Block:
        if self._blocks is None:
            self._blocks = LineBlocks(self.split)
            self._format.schema.open()
        offset = self._blocks.position
        data, finished = self._blocks.next()
        batch = self._format.batch(data, self.split.path, offset) if data else None
        return Block(batch, self._blocks.position, finished)

    def close(self) -> None:
        if self._blocks is not None:
            self._blocks.close()


class MessageLineWriters(RowDataBulkWriterFactory):
    """A factory for writers that write each message as a line, and None as an empty line."""

    accepts_rows = True

    def __init__(self, schema: SerializationSchema, row_type: RowTypeInfo) -> None:
        super().__init__(row_type)
        self._schema = schema

    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        self._schema.open()
        return _Writer(stream, self._schema)

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        """Concatenate the files."""
        for file in files:
            copy_all(file, stream)


class _Writer(BulkWriter):
    def __init__(self, stream: BinaryIO, schema: SerializationSchema) -> None:
        self._stream = stream
        self._serialize = schema.serialize

    def write_rows(self, rows: list[Any]) -> None:
        self._stream.write(b"".join([(self._serialize(row) or b"") + b"\n" for row in rows]))

    def finish(self) -> None:
        pass
