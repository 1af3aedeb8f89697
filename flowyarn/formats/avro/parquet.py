"""Reading and writing generic Avro records (dicts) in Parquet files.

Column types are derived from the Avro schema. Parquet has no unions, so a union of several types is
stored as in parquet-avro. It becomes a group with one member per type (`member0`, `member1`, ...),
of which only one is set.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from flowyarn.common.serialization import BulkWriter, BulkWriterFactory
from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError
from flowyarn.formats.avro.logical_types import written_types
from flowyarn.formats.avro.schema import (
    AvroSchema,
    GenericRecordAvroTypeInfo,
    number_check,
)
from flowyarn.formats.column_files import ROW_GROUP_ROWS
from flowyarn.formats.parquet import ParquetColumnarRowInputFormat, ParquetReader
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.file_format import FileSplit
from flowyarn.io.file_source import StreamFormat
from flowyarn.io.source_reader import SplitReader
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    import pyarrow as pa

Convert = Callable[[Any], Any]

_ARROW_NAMES: Final = {
    "null": "null",
    "boolean": "bool",
    "int": "int32",
    "long": "int64",
    "float": "float32",
    "double": "float64",
    "string": "string",
    "enum": "string",
    "bytes": "binary",
    "fixed": "binary",
}


class _Column:
    """The Arrow type for an Avro schema, with functions that convert values to and from Arrow.

    `encode` and `decode` are None if the values need no conversion.
    """

    def __init__(self, schema: Any) -> None:
        import pyarrow as pa

        self.encode: Convert | None = None
        self.decode: Convert | None = None
        kind = schema if isinstance(schema, str) else "union"
        if isinstance(schema, dict):
            kind = schema["type"]
        if kind == "union":
            self._union([_Column(member) for member in schema if member != "null"], schema)
        elif kind == "record":
            self._record({field["name"]: _Column(field["type"]) for field in schema["fields"]})
        elif kind in ("array", "map"):
            self._collection(kind, _Column(schema["items" if kind == "array" else "values"]))
        elif kind in _ARROW_NAMES:
            self.type: pa.DataType = getattr(pa, _ARROW_NAMES[kind].replace("bool", "bool_"))()
        else:
            raise ConfigurationError(f"Avro type {kind} is not supported in Parquet files")

    def _record(self, fields: dict[str, _Column]) -> None:
        import pyarrow as pa

        self.type = pa.struct([(name, column.type) for name, column in fields.items()])
        self.encode = _each_field(fields, "encode")
        self.decode = _each_field(fields, "decode")

    def _collection(self, kind: str, inner: _Column) -> None:
        import pyarrow as pa

        self.type = pa.list_(inner.type) if kind == "array" else pa.map_(pa.string(), inner.type)
        encode, decode = inner.encode or _same, inner.decode or _same
        if kind == "array":
            self.encode = lambda values: [encode(value) for value in values]
            self.decode = lambda values: [decode(value) for value in values]
        else:
            self.encode = lambda values: [(key, encode(value)) for key, value in values.items()]
            self.decode = lambda pairs: {key: decode(value) for key, value in pairs}

    def _union(self, members: list[_Column], schema: Any) -> None:
        import pyarrow as pa

        if len(members) == 1:
            (only,) = members
            self.type = only.type
            self.encode, self.decode = _nullable(only.encode), _nullable(only.decode)
            return
        names = [f"member{index}" for index in range(len(members))]
        kinds = [member for member in schema if member != "null"]
        written_kinds = written_types(kinds)
        self.type = pa.struct(
            [(name, column.type) for name, column in zip(names, members, strict=True)]
        )

        def encode(value: Any) -> Any:
            if value is None:
                return None
            for name, kind, column in zip(names, written_kinds, members, strict=True):
                if _matches_schema(kind, value):
                    return {name: (column.encode or _same)(value)}
            raise TypeError(f"{value!r} does not match any type in the union {kinds}")

        def decode(value: Any) -> Any:
            for name, column in zip(names, members, strict=True):
                if value is not None and value[name] is not None:
                    return (column.decode or _same)(value[name])
            return None

        self.encode, self.decode = encode, decode


def _matches_schema(schema: Any, value: Any) -> bool:
    from fastavro import validate

    return bool(validate(value, schema, raise_errors=False))


def _same(value: Any) -> Any:
    return value


def _nullable(convert: Convert | None) -> Convert | None:
    return None if convert is None else lambda value: None if value is None else convert(value)


def _each_field(fields: dict[str, _Column], direction: str) -> Convert:
    converters = [(name, getattr(column, direction) or _same) for name, column in fields.items()]
    return lambda record: {name: convert(record.get(name)) for name, convert in converters}


class AvroParquetFormat(StreamFormat):
    """Reads Parquet files as generic records."""

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        return _AvroParquetReader(split, context, self._schema)

    def is_splittable(self, path: str) -> bool:
        """Return True, because Parquet files can be split at row group boundaries."""
        return True

    def get_produced_type(self) -> TypeInformation:
        return GenericRecordAvroTypeInfo(self._schema)


class _AvroParquetReader(ParquetReader):
    keeps_dictionaries = False
    skips_nested_fields = False

    def __init__(self, split: FileSplit, context: SourceReaderContext, schema: AvroSchema) -> None:
        names = [field["name"] for field in schema.parsed["fields"]]
        # The declared type is a dummy: `make_batch` converts columns by the Avro schema.
        placeholder_type = Types.ROW_NAMED(
            names, [Types.PRIMITIVE_ARRAY(Types.BYTE())] * len(names)
        )
        super().__init__(split, context, ParquetColumnarRowInputFormat(placeholder_type))
        self._decode = _Column(schema.parsed).decode

    def make_batch(self, batch: pa.RecordBatch, names: list[str | None]) -> RecordBatch:
        """Convert an Arrow batch to a batch of dicts."""
        assert self._decode is not None
        rows = list(map(self._decode, batch.to_pylist()))
        return RecordBatch(rows, None, type_info=self.context.output_type, private=True)


class AvroParquetWriterFactory(BulkWriterFactory):
    """Factory for writers that write generic records to Parquet files."""

    accepts_rows = True

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema

    def create(self, stream: BinaryIO, type_info: TypeInformation) -> BulkWriter:
        return _AvroParquetWriter(stream, self._schema)

    def join(self, files: Iterable[BinaryIO], stream: BinaryIO) -> None:
        from pyarrow import parquet

        writer = _AvroParquetWriter(stream, self._schema)
        for file in files:
            for batch in parquet.ParquetFile(file).iter_batches(ROW_GROUP_ROWS, use_threads=False):
                writer.write_columns(batch)
        writer.finish()

    def get_row_type(self) -> TypeInformation:
        """Return the generic record type, so that records reach the writer unconverted."""
        return GenericRecordAvroTypeInfo(self._schema)


class _AvroParquetWriter(BulkWriter):
    def __init__(self, stream: BinaryIO, schema: AvroSchema) -> None:
        import pyarrow as pa
        from pyarrow import parquet

        column = _Column(schema.parsed)
        assert column.encode is not None
        self._encode = column.encode
        self._schema = pa.schema(column.type.fields)
        self._writer = parquet.ParquetWriter(stream, self._schema)
        self._check = number_check(schema.parsed)
        self._waiting: list[pa.RecordBatch] = []
        self._rows = 0

    def write_rows(self, rows: list[Any]) -> None:
        import pyarrow as pa

        records = [row.as_dict(True) if isinstance(row, Row) else row for row in rows]
        self._check(records)
        encoded = list(map(self._encode, records))
        self.write_columns(pa.RecordBatch.from_pylist(encoded, self._schema))

    def write_columns(self, batch: pa.RecordBatch) -> None:
        """Buffer encoded records, and write them once there are enough for a row group."""
        self._waiting.append(batch)
        self._rows += batch.num_rows
        if self._rows >= ROW_GROUP_ROWS:
            self._write()

    def _write(self) -> None:
        import pyarrow as pa

        if self._waiting:
            self._writer.write_table(pa.Table.from_batches(self._waiting, self._schema))
            self._waiting, self._rows = [], 0

    def finish(self) -> None:
        self._write()
        self._writer.close()
