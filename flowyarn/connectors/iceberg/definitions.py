"""Conversion between SQL table definitions and Iceberg tables."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.iceberg.catalog import TableLoader, translate_errors
from flowyarn.connectors.iceberg.options import EXPIRE_SNAPSHOTS
from flowyarn.connectors.lake.options import COMPACTION
from flowyarn.connectors.lake.types import arrow_schema
from flowyarn.errors import FlowyarnError, SqlError
from flowyarn.records.data_types import RowField
from flowyarn.records.sql_types import row_fields
from flowyarn.table.connector_options import matches
from flowyarn.table.schema import Schema
from flowyarn.table.sql.nodes import Column
from flowyarn.table.table_descriptor import TableDescriptor

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog
    from pyiceberg.table import Table

#: Default properties of new tables. They enable compaction and delete old metadata and snapshots.
#: Each commit writes a metadata file that lists all snapshots. Without cleanup, these files add up
#: to gigabytes per day. With cleanup, pyiceberg retains the last 100 metadata files by default.
NEW_PROPERTIES: Final = {
    "write.metadata.delete-after-commit.enabled": "true",
    EXPIRE_SNAPSHOTS: "true",
    COMPACTION.key: "true",
}


def is_missing(loader: TableLoader) -> bool:
    """Return whether a table does not exist. Always False for a read-only catalog."""
    if loader.catalog.is_read_only:
        return False
    catalog = loader.catalog.load()
    with translate_errors(f"looking up {loader}", SqlError):
        return not catalog.table_exists((loader.database, loader.table))


def create_missing(loader: TableLoader, table: TableDescriptor) -> None:
    """Create an Iceberg table and its database if they do not exist.

    As in Flink, this happens when the table is first used.

    Raises:
        SqlError: If the table cannot be created.
    """
    if not is_missing(loader):
        return
    catalog = loader.catalog.load()
    with translate_errors(f"creating the database of {loader}", SqlError):
        ensure_database(catalog, loader.database)
    try:
        create(catalog, loader.database, loader.table, table)
    except FlowyarnError:  # each catalog reports a concurrent creation differently
        if is_missing(loader):
            raise


def ensure_database(catalog: Catalog, database: str | tuple[str, ...]) -> None:
    """Create a database unless it exists or another client creates it first."""
    if catalog.namespace_exists(database):
        return
    try:
        catalog.create_namespace(database)
    except Exception:  # each catalog reports a concurrent creation differently
        if not catalog.namespace_exists(database):
            raise


def create(catalog: Catalog, database: str, name: str, table: TableDescriptor) -> None:
    """Create a table.

    Raises:
        SqlError: If Iceberg does not support the schema, the table exists, or the catalog rejects
            the table.
    """
    computed = [
        column.name
        for column in table.schema.columns
        if column.data_type is None or column.metadata
    ]
    if computed or table.schema.watermark is not None:
        raise SqlError(
            "an Iceberg table cannot have a "
            f"{'column that is computed' if computed else 'watermark'}",
            hint="declare it in a TEMPORARY TABLE that uses the iceberg connector",
        )
    # Primary key columns are NOT NULL, even if they are not declared that way.
    keys = table.schema.primary_key
    fields = [
        RowField(column.name, column.data_type.not_null()) if column.name in keys else column
        for column in table.schema.physical_fields
    ]
    with translate_errors(f"creating the Iceberg table {database}.{name}", SqlError):
        transaction = catalog.create_table_transaction(
            (database, name), arrow_schema(fields), properties=NEW_PROPERTIES | properties_of(table)
        )
        if table.partition_keys:
            with transaction.update_spec() as spec:
                for key in table.partition_keys:
                    spec.add_identity(key)
        if table.schema.primary_key:
            with transaction.update_schema() as update:
                update.set_identifier_fields(*table.schema.primary_key)
        transaction.commit_transaction()


def properties_of(table: TableDescriptor) -> dict[str, str]:
    """Return the options and the comment that are stored as Iceberg table properties."""
    from flowyarn.connectors.iceberg.untrusted_metadata import check_writable

    properties = _without_connector_options(table.options)
    check_writable(properties)
    if table.comment is not None:
        properties["comment"] = table.comment
    return properties


def _without_connector_options(options: Mapping[str, str]) -> dict[str, str]:
    from flowyarn.connectors.iceberg.table import NO_PROPERTIES

    return {
        key: value
        for key, value in options.items()
        if not any(matches(option, key) for option in NO_PROPERTIES)
    }


def describe_table(table: Table, location_options: Mapping[str, str]) -> TableDescriptor:
    """Return the SQL definition of an Iceberg table.

    Args:
        table: The Iceberg table.
        location_options: The connector options that locate the table.

    Raises:
        ProgramError: If a column type has no SQL equivalent.
    """
    from pyiceberg.io.pyarrow import schema_to_pyarrow
    from pyiceberg.transforms import IdentityTransform

    from flowyarn.connectors.iceberg.append import INTERNAL_PROPERTIES

    schema = table.schema()
    columns = [
        Column(field.name, field.data_type) for field in row_fields(schema_to_pyarrow(schema))
    ]
    # SQL can declare only top-level columns as partition keys and primary keys.
    names = {field.field_id: field.name for field in schema.fields}
    keys = [
        names[field.source_id]
        for field in table.spec().fields
        if isinstance(field.transform, IdentityTransform) and field.source_id in names
    ]
    # Drop Iceberg table properties that have the name of a connector option, such as
    # `oauth2-server-uri` or `overwrite-enabled`. They would otherwise configure the connector.
    properties = _without_connector_options(table.properties)
    comment = properties.pop("comment", None)
    table_options = {
        key: field for key, field in properties.items() if not key.startswith(INTERNAL_PROPERTIES)
    }
    key_ids = schema.identifier_field_ids if names.keys() >= {*schema.identifier_field_ids} else ()
    primary_key = tuple([names[field_id] for field_id in key_ids])
    return TableDescriptor(
        "iceberg",
        Schema(tuple(columns), None, primary_key),
        {**table_options, **location_options},
        tuple(keys),
        comment,
    )


def alter(table: Table, old: TableDescriptor, new: TableDescriptor) -> None:
    """Apply the differences between two table definitions to an Iceberg table.

    Raises:
        SqlError: If Iceberg does not allow the change.
    """
    before, after = properties_of(old), properties_of(new)
    with translate_errors(f"altering the Iceberg table {'.'.join(table.name())}", SqlError):
        transaction = table.transaction()
        removed = [key for key in before if key not in after]
        if removed:
            transaction.remove_properties(*removed)
        changed = {key: value for key, value in after.items() if before.get(key) != value}
        if changed:
            transaction.set_properties(changed)
        if old.schema.physical_fields != new.schema.physical_fields:
            with transaction.update_schema() as update:
                _change_columns(update, old, new)
        transaction.commit_transaction()


def _change_columns(update: Any, old: TableDescriptor, new: TableDescriptor) -> None:
    """Add, drop and rename columns, and change their types."""
    before = {field.name: field.data_type for field in old.schema.physical_fields}
    after = {field.name: field.data_type for field in new.schema.physical_fields}
    dropped = [name for name in before if name not in after]
    added = [name for name in after if name not in before]
    is_renamed = (
        len(dropped) == len(added) == 1
        and list(before).index(dropped[0]) == list(after).index(added[0])
        and before[dropped[0]] == after[added[0]]
    )
    if is_renamed:
        update.rename_column(dropped[0], added[0])
        return
    types = _iceberg_types(new)
    for name in dropped:
        update.delete_column(name)
    for name in added:
        update.add_column(name, types[name], required=not after[name].nullable)
    for name, data_type in after.items():
        if name in before and before[name] != data_type:
            update.update_column(name, types[name], required=not data_type.nullable)


def _iceberg_types(table: TableDescriptor) -> dict[str, Any]:
    """Return the pyiceberg type of each column, by name."""
    from pyiceberg.io.pyarrow import _pyarrow_to_schema_without_ids

    schema = _pyarrow_to_schema_without_ids(arrow_schema(table.schema.physical_fields))
    return {field.name: field.field_type for field in schema.fields}
