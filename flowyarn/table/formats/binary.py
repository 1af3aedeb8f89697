"""Binary table formats: `avro`, `avro-confluent`, `orc`, and `parquet`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from flowyarn.common.serialization import (
    BulkWriterFactory,
    DeserializationSchema,
    SerializationSchema,
)
from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.errors import SqlError
from flowyarn.formats.avro.row_files import AvroRowFormat, AvroRowWriters
from flowyarn.formats.avro.rows import AvroRowDecoder, AvroRowEncoder
from flowyarn.formats.orc import OrcBulkWriters, OrcColumnarRowInputFormat
from flowyarn.formats.parquet import ParquetBulkWriters, ParquetColumnarRowInputFormat
from flowyarn.formats.schema_registry import SchemaRegistry
from flowyarn.io.file_source import BulkFormat, StreamFormat
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.formats.base import FileFormat, MessageFormat


class Avro(MessageFormat, FileFormat):
    """The `avro` format, whose Avro schema is derived from the table's columns."""

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        return AvroRowDecoder(fields, None)

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        return AvroRowEncoder(fields, None, subject)

    def reader(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> StreamFormat | BulkFormat:
        return AvroRowFormat(fields)

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return AvroRowWriters(fields)


class AvroConfluent(MessageFormat):
    """The `avro-confluent` format, whose Avro schemas are stored in a schema registry."""

    options = ("url", "subject", "basic-auth.credentials-source", "basic-auth.user-info")

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        return AvroRowDecoder(fields, _registry(options))

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        return AvroRowEncoder(fields, _registry(options), options.get("subject", subject))


def _registry(options: Mapping[str, str]) -> SchemaRegistry:
    url = options.get("url")
    if url is None:
        raise SqlError("the avro-confluent format requires the option 'avro-confluent.url'")
    auth_options = {
        "basic.auth.credentials.source": options.get("basic-auth.credentials-source"),
        "basic.auth.user.info": options.get("basic-auth.user-info"),
    }
    return SchemaRegistry(
        url, {key: value for key, value in auth_options.items() if value is not None}
    )


class Orc(FileFormat):
    """The `orc` format for Apache ORC files."""

    options = ("compress", "stripe.size")

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> BulkFormat:
        return OrcColumnarRowInputFormat(DataTypes.ROW(list(fields)))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return OrcBulkWriters.for_row_type(
            DataTypes.ROW(list(fields)), _prefixed_options("orc", options)
        )


class Parquet(FileFormat):
    """The `parquet` format for Apache Parquet files."""

    options = ("compression",)

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> BulkFormat:
        return ParquetColumnarRowInputFormat(DataTypes.ROW(list(fields)))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        properties = _prefixed_options("parquet", options)
        return ParquetBulkWriters.for_row_type(DataTypes.ROW(list(fields)), properties)


def _prefixed_options(name: str, options: Mapping[str, str]) -> dict[str, str]:
    """Return the options prefixed with the format name, as the underlying writer expects."""
    return {f"{name}.{key}": value for key, value in options.items()}
