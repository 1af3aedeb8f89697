"""Binary table formats: `avro`, `avro-confluent`, `orc`, and `parquet`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from flowyarn.common.config_options import ConfigOption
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
from flowyarn.table.connector_options import option_value
from flowyarn.table.formats.base import FileFormat, MessageFormat
from flowyarn.table.formats.options import (
    CREDENTIALS_SOURCE,
    ORC_COMPRESSION,
    ORC_STRIPE_SIZE,
    PARQUET_COMPRESSION,
    REGISTRY_URL,
    SUBJECT,
    USER_INFO,
)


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

    options = (REGISTRY_URL, SUBJECT, CREDENTIALS_SOURCE, USER_INFO)
    required = (REGISTRY_URL.key,)

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        return AvroRowDecoder(fields, _registry(options))

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        return AvroRowEncoder(fields, _registry(options), option_value(options, SUBJECT) or subject)


def _registry(options: Mapping[str, str]) -> SchemaRegistry:
    url = option_value(options, REGISTRY_URL)
    if url is None:
        raise SqlError("the avro-confluent format requires the option 'avro-confluent.url'")
    auth_options = {
        "basic.auth.credentials.source": option_value(options, CREDENTIALS_SOURCE),
        "basic.auth.user.info": option_value(options, USER_INFO),
    }
    return SchemaRegistry(
        url, {key: value for key, value in auth_options.items() if value is not None}
    )


class Orc(FileFormat):
    """The `orc` format for Apache ORC files."""

    options = (ORC_COMPRESSION, ORC_STRIPE_SIZE)

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> BulkFormat:
        return OrcColumnarRowInputFormat(DataTypes.ROW(list(fields)))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        return OrcBulkWriters.for_row_type(
            DataTypes.ROW(list(fields)), _writer_properties("orc", self.options, options)
        )


class Parquet(FileFormat):
    """The `parquet` format for Apache Parquet files."""

    options = (PARQUET_COMPRESSION,)

    def reader(self, options: Mapping[str, str], fields: Sequence[RowField]) -> BulkFormat:
        return ParquetColumnarRowInputFormat(DataTypes.ROW(list(fields)))

    def writers(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo
    ) -> BulkWriterFactory:
        properties = _writer_properties("parquet", self.options, options)
        return ParquetBulkWriters.for_row_type(DataTypes.ROW(list(fields)), properties)


def _writer_properties(
    name: str, declared: Iterable[ConfigOption[Any]], options: Mapping[str, str]
) -> dict[str, Any]:
    """Return the options' values by keys prefixed with the format name, as the writer expects."""
    values = {f"{name}.{option.key}": option_value(options, option) for option in declared}
    return {key: value for key, value in values.items() if value is not None}
