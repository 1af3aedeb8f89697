"""Avro formats for files and messages, compatible with PyFlink's Avro module.

Requires the `avro` extra. A generic record is a dict, in which a logical type has the value of its
underlying type. `AvroBulkWriters` writes files with the deflate codec. Files are read block by
block and are not divided into splits.
"""

from __future__ import annotations

import importlib
import io
import json
import sys
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, BinaryIO, Final

from flowyarn.common.serialization import BulkWriter, BulkWriterFactory
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError, FlowyarnError, InputError
from flowyarn.formats.avro.logical_types import (
    public_type_names,
    table_types,
    underlying_types,
    written_types,
)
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
from flowyarn.system.extras import install_hint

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

#: The optional module that fastavro uses for each codec.
_CODEC_MODULES: Final = {
    "snappy": "cramjam",
    "zstandard": "compression.zstd" if sys.version_info >= (3, 14) else "backports.zstd",
}
#: A Snappy block ends with the checksum of its uncompressed data and the file's sync marker.
_CHECKSUM_BYTES: Final = 4
_SYNC_BYTES: Final = 16
_MAGIC: Final = b"Obj\x01"
_METADATA_SCHEMA: Final = {"type": "map", "values": "bytes"}


class AvroInputFormat(FileSource):
    """A source that reads generic records from Avro files, for use with `env.create_input`.

    Args:
        path: The file or directory to read.
        schema: The reader schema. A file may have been written with an older schema.
    """

    def __init__(self, path: str, schema: AvroSchema) -> None:
        super().__init__(AvroReaderFormat(schema), (str(path),))


class AvroReaderFormat(StreamFormat):
    """A stream format that reads Avro files as generic records.

    This class is a flowyarn extension. PyFlink offers only `AvroInputFormat`.

    Args:
        schema: The reader schema, or None to read each file with its own schema.
    """

    def __init__(self, schema: AvroSchema | None) -> None:
        self._schema = schema

    @staticmethod
    def for_generic_record(schema: AvroSchema) -> AvroReaderFormat:
        """Create a format that reads Avro files as generic records (dicts).

        Args:
            schema: The reader schema. A file may have been written with an older schema.

        Returns:
            A format to pass to `FileSource.for_record_stream_format`.
        """
        return AvroReaderFormat(schema)

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        return AvroFileReader(split, context, self._schema)

    def get_produced_type(self) -> GenericRecordAvroTypeInfo | None:
        return None if self._schema is None else GenericRecordAvroTypeInfo(self._schema)


def _require_codec(codec: str) -> None:
    if module := _CODEC_MODULES.get(codec):
        try:
            importlib.import_module(module)
        except ImportError as error:
            raise ConfigurationError(
                f"the Avro codec {codec!r} requires the {module} package", hint=install_hint("avro")
            ) from error


class _WithWriterSchema:
    """A view of an Avro file in which a function has rewritten the schema in the header."""

    def __init__(self, file: io.BufferedReader, rewrite: Callable[[Any], Any]) -> None:
        fastavro, header = fastavro_library(), io.BytesIO()
        magic = file.read(len(_MAGIC))
        if magic != _MAGIC:
            raise ValueError("the file has no Avro header")
        metadata = fastavro.schemaless_reader(file, _METADATA_SCHEMA)
        metadata["avro.schema"] = json.dumps(rewrite(json.loads(metadata["avro.schema"]))).encode()
        fastavro.schemaless_writer(header, _METADATA_SCHEMA, metadata)
        self._header = io.BytesIO(magic + header.getvalue())
        self._file = file
        self.tell = file.tell

    def read(self, size: int) -> bytes:
        # No value spans the end of the metadata.
        return self._header.read(size) or self._file.read(size)


def _read_blocks(
    file: io.BufferedReader, rewrite: Callable[[Any], Any], schema: Any = None
) -> Iterator[Any]:
    """Yield the blocks of a file. This also verifies Snappy checksums, which fastavro ignores."""
    view = _WithWriterSchema(file, rewrite)
    blocks = fastavro_library().block_reader(view, schema, handle_unicode_errors="replace")
    _require_codec(blocks.codec)
    for block in blocks:
        if blocks.codec == "snappy" and file.seekable():
            file.seek(-_CHECKSUM_BYTES - _SYNC_BYTES, io.SEEK_CUR)
            checksum = file.read(_CHECKSUM_BYTES + _SYNC_BYTES)[:_CHECKSUM_BYTES]
            if int.from_bytes(checksum) != zlib.crc32(block.bytes_.getvalue()):
                raise ValueError(f"checksum mismatch in the block at byte {block.offset}")
        yield block


class AvroFileReader(FileSplitReader):
    """Reader for one Avro file. The split position is the number of Avro blocks already read."""

    def __init__(
        self, split: FileSplit, context: SourceReaderContext, schema: AvroSchema | None
    ) -> None:
        super().__init__(split, context)
        self._schema = None if schema is None else underlying_types(schema.parsed)
        self._file: io.BufferedReader | None = None
        self._blocks: Iterator[Any] | None = None
        self._count = 0

    def fetch(self) -> Block:
        path = self.split.path
        with reading(path):
            try:
                if self._blocks is None:
                    self._file = io.BufferedReader(open_input(path))  # type: ignore[arg-type]
                    self._blocks = _read_blocks(self._file, self._rewrite, self._schema)
                    for _ in range(self.split.position or 0):
                        next(self._blocks, None)
                        self._count += 1
                block = next(self._blocks, None)
                batch = None if block is None else self._batch(block)
            except (FlowyarnError, OSError):
                raise
            except Exception as error:  # each codec has its own exception for corrupt data
                raise InputError(f"{path} cannot be read as Avro: {error}") from error
        if batch is None:
            return Block(None, self._count, finished=True)
        self._count += 1
        return Block(batch, self._count)

    def _rewrite(self, writer_schema: Any) -> Any:
        """Return the writer schema with which fastavro decodes the file."""
        return underlying_types(table_types(writer_schema))

    def _batch(self, block: Any) -> RecordBatch:
        """Decode one of fastavro's blocks."""
        return RecordBatch(list(block), None, type_info=self.context.output_type, private=True)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


class AvroBulkWriters:
    """Creates bulk writer factories for Avro files."""

    @staticmethod
    def for_generic_record(schema: AvroSchema) -> BulkWriterFactory:
        """Create a factory for writers that write generic records (dicts) to Avro files.

        Args:
            schema: The Avro schema of the records.

        Returns:
            A writer factory to pass to `FileSink.for_bulk_format`.
        """
        return AvroWriterFactory(schema, "deflate")


class AvroWriterFactory(BulkWriterFactory):
    """A factory for writers of generic records. `codec` is Avro's name of a compression codec."""

    accepts_rows = True

    def __init__(self, schema: AvroSchema, codec: str) -> None:
        _require_codec(codec)
        self._schema = schema
        self._codec = codec

    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        return _AvroWriter(stream, self._schema, self._codec)

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        writer = _new_writer(stream, json.loads(self._schema.text), self._codec)
        for file in files:
            buffered: Any = io.BufferedReader(file)
            for block in _read_blocks(buffered, underlying_types):
                writer.write_block(block)
            buffered.detach()
        writer.flush()

    def get_row_type(self) -> TypeInformation:
        """Return the generic record type, so that records reach the writer unconverted."""
        return GenericRecordAvroTypeInfo(self._schema)


def _new_writer(stream: BinaryIO, definition: Any, codec: str, **options: Any) -> Any:
    """Write a file's header, and return a fastavro writer for its records.

    `definition` is not parsed, because the header would then have fully qualified names.
    """
    _require_codec(codec)
    return fastavro_library().write.Writer(stream, definition, codec=codec, **options)


class _AvroWriter(BulkWriter):
    """Writes the user's schema to the header, but encodes the blocks with `written_types`."""

    def __init__(self, stream: BinaryIO, schema: AvroSchema, codec: str) -> None:
        definition = json.loads(schema.text)
        marker = _new_writer(stream, definition, codec).sync_marker
        self._stream, self._blocks = stream, io.BytesIO()
        self._writer = _new_writer(
            self._blocks, written_types(definition), codec, sync_marker=marker
        )
        self._take_blocks()  # discards the second header
        self._check = number_check(schema.parsed)

    def write_rows(self, rows: list[Any]) -> None:
        records = [row.as_dict(True) if isinstance(row, Row) else row for row in rows]
        self._check(records)
        write = self._writer.write
        with public_type_names():
            for record in records:
                write(record)
        self._stream.write(self._take_blocks())

    def finish(self) -> None:
        self._writer.flush()
        self._stream.write(self._take_blocks())
        self._stream.flush()

    def _take_blocks(self) -> bytes:
        blocks = self._blocks.getvalue()
        self._blocks.seek(0)
        self._blocks.truncate()
        return blocks
