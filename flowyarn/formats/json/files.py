"""Reader and writer of JSON Lines files for `JsonReaderFormat` and `JsonBulkWriters`."""

from __future__ import annotations

import io
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, BinaryIO

from flowyarn.common.serialization import BulkWriter, BulkWriterFactory
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.errors import InputError
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import (
    FileSplit,
    FileSplitReader,
    LineBlocks,
    line_at,
)
from flowyarn.io.filesystems import copy_all
from flowyarn.io.source_reader import Block
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.formats.json.format import (
        JsonRowDeserializationSchema,
        JsonRowSerializationSchema,
    )


class JsonLineReader(FileSplitReader):
    """A reader for one split of a JSON Lines file. Blank lines are skipped."""

    def __init__(
        self, split: FileSplit, context: SourceReaderContext, schema: JsonRowDeserializationSchema
    ) -> None:
        super().__init__(split, context)
        self._schema = schema
        self._type = schema.get_produced_type()
        self._blocks: LineBlocks | None = None

    def fetch(self) -> Block:
        if self._blocks is None:
            self._blocks = LineBlocks(self.split)
            self._schema.open()
        begin = self._blocks.position
        data, finished = self._blocks.next()
        lines = [line for line in data.split(b"\n") if line and not line.isspace()]
        return Block(self._batch(lines, data, begin), self._blocks.position, finished)

    def _batch(self, lines: list[bytes], data: bytes, begin: int) -> RecordBatch | None:
        if not lines:
            return None
        columns = self._schema.deserialize_columns(lines)
        if columns is not None:
            from flowyarn.formats.columnar_fallback import batch_of

            return batch_of(columns, self._type)
        try:
            rows = [row for row in map(self._schema.deserialize, lines) if row is not None]
        except InputError as error:
            raise self._error(data, begin) or error from error
        return RecordBatch.from_rows(rows, type_info=self._type, private=True) if rows else None

    def _error(self, data: bytes, begin: int) -> InputError | None:
        """Return an error for the first line that cannot be deserialized, or `None`."""
        for line in io.BytesIO(data):
            try:
                if not line.isspace():
                    self._schema.deserialize(line)
            except InputError as error:
                location = line_at(self.split.path, begin)
                return InputError(
                    f"{self.split.path}: {location} is not a record of the declared type",
                    detail=f"{error.detail}\nexpected: {self._type}",
                    hint="fix the line, change the declared field types to match the data, or "
                    "call ignore_parse_errors() on the schema's builder",
                )
            begin += len(line)
        return None

    def close(self) -> None:
        if self._blocks is not None:
            self._blocks.close()


class JsonWriterFactory(BulkWriterFactory):
    """A factory for writers that write one JSON object per line."""

    accepts_rows = True
    also_accepts_columns = True

    def __init__(self, schema: JsonRowSerializationSchema) -> None:
        self._schema = schema

    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        return _JsonWriter(stream, self._schema)

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        """Concatenate the files into `stream`."""
        for file in files:
            copy_all(file, stream)

    def get_row_type(self) -> TypeInformation:
        """Return the row type of the serialization schema."""
        return self._schema.get_type()


class _JsonWriter(BulkWriter):
    def __init__(self, stream: BinaryIO, schema: JsonRowSerializationSchema) -> None:
        self._stream = stream
        self._type = schema.get_type()
        self._schema = schema

    def write_rows(self, rows: list[Any]) -> None:
        self._write_lines(self._schema.serialize_all(rows))

    def write_batch(self, batch: pa.RecordBatch) -> None:
        lines = self._schema.serialize_columns(batch)
        if lines is None:
            self.write_rows(RecordBatch.from_columns(batch, self._type).rows())
        else:
            self._write_lines(lines)

    def _write_lines(self, lines: list[bytes]) -> None:
        self._stream.write(b"\n".join([*lines, b""]))

    def finish(self) -> None:
        pass
