"""Avro files and messages, by fastavro (`pip install flowyarn[avro]`). PyFlink's module.

A generic record is a dict. Files are read block by block; they are compressed inside and not cut
into splits.
"""

from __future__ import annotations

import io
from collections.abc import Iterable, Iterator
from typing import Any, BinaryIO

from flowyarn.common.serialization import BulkWriter, BulkWriterFactory
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row
from flowyarn.errors import InputError
from flowyarn.formats.avro.messages import (
    AvroDeserializationSchema,
    AvroRowDeserializationSchema,
    AvroRowSerializationSchema,
    AvroSerializationSchema,
)
from flowyarn.formats.avro.schema import (
    AvroSchema,
    GenericRecordAvroTypeInfo,
    fastavro_library,
    number_check,
)
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit, FileSplitReader
from flowyarn.io.file_source import FileSource, StreamFormat
from flowyarn.io.filesystems import open_input, reading
from flowyarn.io.source_reader import Block, SplitReader
from flowyarn.records.batch import RecordBatch

__all__ = [
    "AvroBulkWriters",
    "AvroDeserializationSchema",
    "AvroInputFormat",
    "AvroReaderFormat",
    "AvroRowDeserializationSchema",
    "AvroRowSerializationSchema",
    "AvroSchema",
    "AvroSerializationSchema",
    "GenericRecordAvroTypeInfo",
]


class AvroInputFormat(FileSource):
    """A source of the generic records of an Avro file or directory (`env.create_input`).

    Args:
        path: of the file or directory.
        schema: what the records are read as; the file's own schema may be an older one.
    """

    def __init__(self, path: str, schema: AvroSchema) -> None:
        super().__init__(AvroReaderFormat(schema), (str(path),))


class AvroReaderFormat(StreamFormat):
    """Reads Avro files as generic records. (PyFlink has only `AvroInputFormat` for that.)

    Args:
        schema: what the records are read as; None: as each file has them.
    """

    def __init__(self, schema: AvroSchema | None) -> None:
        self._schema = schema

    @staticmethod
    def for_generic_record(schema: AvroSchema) -> AvroReaderFormat:
        """For `FileSource.for_record_stream_format`.

        Args:
            schema: what the records are read as; a file's own schema may be an older one.
        """
        return AvroReaderFormat(schema)

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        return _AvroReader(split, context, self._schema)

    def get_produced_type(self) -> GenericRecordAvroTypeInfo | None:
        return None if self._schema is None else GenericRecordAvroTypeInfo(self._schema)


class _AvroReader(FileSplitReader):
    """Its position is the number of Avro blocks before it."""

    def __init__(
        self, split: FileSplit, context: SourceReaderContext, schema: AvroSchema | None
    ) -> None:
        super().__init__(split, context)
        self._schema = None if schema is None else schema.parsed
        self._file: io.BufferedReader | None = None
        self._blocks: Iterator[Any] | None = None
        self._count = 0

    def fetch(self) -> Block:
        path = self.split.path
        fastavro = fastavro_library()
        unlike = fastavro.read.SchemaResolutionError
        try:
            with reading(path):
                if self._blocks is None:
                    self._file = io.BufferedReader(open_input(path))  # type: ignore[arg-type]
                    self._blocks = iter(fastavro.block_reader(self._file, self._schema))
                    for _ in range(self.split.position or 0):
                        next(self._blocks, None)
                        self._count += 1
                block = next(self._blocks, None)
                rows = None if block is None else list(block)
        except (ValueError, KeyError, TypeError, IndexError, EOFError, unlike) as error:
            raise InputError(f"{path} cannot be read as Avro: {error}") from error
        if rows is None:
            return Block(None, self._count, finished=True)
        self._count += 1
        batch = RecordBatch(rows, None, type_info=self.context.output_type, private=True)
        return Block(batch, self._count)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


class AvroBulkWriters:
    """Where writers of Avro files are made."""

    @staticmethod
    def for_generic_record(schema: AvroSchema) -> BulkWriterFactory:
        """For `FileSink.for_bulk_format`: records are dicts of that schema."""
        return _AvroWriterFactory(schema)


class _AvroWriterFactory(BulkWriterFactory):
    by_rows = True

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema

    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        return _AvroWriter(stream, self._schema)

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        writer = _new_writer(stream, self._schema)
        for file in files:
            buffered = io.BufferedReader(file)  # type: ignore[type-var]
            for block in fastavro_library().block_reader(buffered):
                writer.write_block(block)
            buffered.detach()
        writer.flush()

    def get_row_type(self) -> TypeInformation:
        """Records are written as the objects they are."""
        return GenericRecordAvroTypeInfo(self._schema)


def _new_writer(stream: BinaryIO, schema: AvroSchema) -> Any:
    from fastavro.write import Writer

    return Writer(stream, schema.parsed, codec="deflate")


class _AvroWriter(BulkWriter):
    def __init__(self, stream: BinaryIO, schema: AvroSchema) -> None:
        self._writer = _new_writer(stream, schema)
        self._check = number_check(schema.parsed)

    def write_rows(self, rows: list[Any]) -> None:
        records = [row.as_dict(True) if isinstance(row, Row) else row for row in rows]
        self._check(records)
        write = self._writer.write
        for record in records:
            write(record)

    def finish(self) -> None:
        self._writer.flush()
