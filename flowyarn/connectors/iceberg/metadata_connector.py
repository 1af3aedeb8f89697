"""The `iceberg-metadata` table connector, which catalogs use for names such as `orders$files`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.iceberg.catalog import translate_errors
from flowyarn.connectors.iceberg.options import CATALOG_NAME, CATALOG_OPTIONS, DATABASE, TABLE
from flowyarn.connectors.iceberg.table import table_loader
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import InputError, SqlError
from flowyarn.io.collection import CollectionSource
from flowyarn.table.connector_options import find_option
from flowyarn.table.connectors.base import Connector
from flowyarn.table.formats.base import row_type
from flowyarn.table.schema import Schema
from flowyarn.table.sql.nodes import Column
from flowyarn.table.table_descriptor import TableDescriptor

METADATA_TABLES: Final = (
    *("snapshots", "history", "metadata_log_entries", "refs", "partitions"),
    *[
        f"{prefix}{name}"
        for prefix in ("", "all_")
        for name in ("manifests", "entries", "files", "data_files", "delete_files")
    ],
)
_KIND: ConfigOption[str] = ConfigOption(
    "metadata-table",
    OptionType.ENUM,
    choices=METADATA_TABLES,
    description="Name of the metadata table, which follows the `$` in a query.",
)
_TABLE: Final = replace(TABLE, description="Name of the table in the Iceberg catalog.")
_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    CATALOG_NAME,
    DATABASE,
    _TABLE,
    _KIND,
    *CATALOG_OPTIONS,
)


class IcebergMetadataTable(Connector):
    """The `iceberg-metadata` table connector. It reads the rows while a query is planned."""

    name = "iceberg-metadata"
    side_effect_free = True
    options = _OPTIONS
    required = (CATALOG_NAME.key, _TABLE.key, _KIND.key)
    location_options = (DATABASE.key, _TABLE.key, _KIND.key)

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        loader = table_loader(table, name)
        iceberg_table = loader.load()
        from flowyarn.connectors.iceberg.metadata_tables import MetadataTable

        metadata = MetadataTable(iceberg_table, table.option(_KIND))
        if list(table.schema.physical_fields) != metadata.fields:
            raise SqlError(
                f"the columns of {name!r} differ from those of the metadata table of {loader}",
                hint=f"query `{loader.table}${table.option(_KIND)}` in an Iceberg catalog",
            )
        with translate_errors(f"reading the metadata of {loader}", InputError):
            source = CollectionSource(metadata.rows(), row_type(metadata.fields))
        return env.from_source(source, watermarks, name).set_parallelism(1)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        raise SqlError(f"the metadata table {name!r} is read-only")


def describe_metadata_table(
    name: str, find_table: Callable[[str], TableDescriptor | None]
) -> TableDescriptor | None:
    """Return the definition of a table such as `orders$files`, or None if it does not exist.

    Args:
        name: The name in a query.
        find_table: Returns a table of the same database by name, or None.
    """
    base_name, _, kind = name.rpartition("$")
    kind = kind.lower()
    if not base_name or kind not in METADATA_TABLES:
        return None
    base = find_table(base_name)
    if base is None or base.connector != "iceberg":
        return None
    table = table_loader(base, base_name).load()
    from flowyarn.connectors.iceberg.metadata_tables import MetadataTable

    fields = MetadataTable(table, kind).fields
    options = {
        key: value for key, value in base.options.items() if find_option(_OPTIONS, key) is not None
    }
    schema = Schema(tuple([Column(field.name, field.data_type) for field in fields]))
    return TableDescriptor(IcebergMetadataTable.name, schema, {**options, _KIND.key: kind})


def reject_metadata_table(table: TableDescriptor | None, name: str) -> None:
    """Raise `SqlError` if `table`, which a statement would change, is a metadata table."""
    if table is not None and table.connector == IcebergMetadataTable.name:
        raise SqlError(f"the metadata table {name!r} is read-only")
