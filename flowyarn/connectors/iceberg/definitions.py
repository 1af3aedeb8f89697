"""Iceberg tables as SQL describes them, and the other way round."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.iceberg.catalog import EXPIRE_SNAPSHOTS, TableLoader, translated
from flowyarn.connectors.lake.types import arrow_schema, row_fields
from flowyarn.errors import SqlError
from flowyarn.records.data_types import RowField
from flowyarn.table.schema import Schema
from flowyarn.table.sql.nodes import Column
from flowyarn.table.table_descriptor import TableDescriptor

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog
    from pyiceberg.table import Table

#: Properties of a new table, unless it says otherwise. Each commit writes a file that lists all
#: snapshots: gigabytes a day, if none of them were removed. The last hundred stay.
_NEW: Final = {"write.metadata.delete-after-commit.enabled": "true", EXPIRE_SNAPSHOTS: "true"}


def is_missing(loader: TableLoader) -> bool:
    """Return whether a table does not exist in a catalog that could create it."""
    if loader.catalog.is_directory:
        return False
    catalog = loader.catalog.load()
    with translated(f"looking for {loader}", SqlError):
        return not catalog.table_exists((loader.database, loader.table))


def create_missing(loader: TableLoader, table: TableDescriptor) -> None:
    """Create a table and its database at the first use, as Flink does.

    Raises:
        SqlError: If the table cannot be created.
    """
    if not is_missing(loader):
        return
    catalog = loader.catalog.load()
    with translated(f"looking for {loader}", SqlError):
        if not catalog.namespace_exists(loader.database):
            catalog.create_namespace_if_not_exists(loader.database)
    create(catalog, loader.database, loader.table, table)


def create(catalog: Catalog, database: str, name: str, table: TableDescriptor) -> None:
    """Make a table.

    Raises:
        SqlError: a column is of a type that Iceberg lacks, or the catalog refuses it.
    """
    from pyiceberg.exceptions import TableAlreadyExistsError

    computed = [one.name for one in table.schema.columns if one.data_type is None or one.metadata]
    if computed or table.schema.watermark is not None:
        raise SqlError(
            f"an Iceberg table has no {'column that is computed' if computed else 'watermark'}",
            hint="say it of a TEMPORARY TABLE with the connector iceberg",
        )
    # Columns of the primary key are never NULL, whether declared so or not.
    keys = table.schema.primary_key
    fields = [
        RowField(one.name, one.data_type.not_null()) if one.name in keys else one
        for one in table.schema.physical_fields
    ]
    with translated(f"creating the Iceberg table {database}.{name}", SqlError):
        try:
            transaction = catalog.create_table_transaction(
                (database, name), arrow_schema(fields), properties=_NEW | properties_of(table)
            )
        except TableAlreadyExistsError:
            return
        if table.partition_keys:
            with transaction.update_spec() as spec:
                for key in table.partition_keys:
                    spec.add_identity(key)
        if table.schema.primary_key:
            with transaction.update_schema() as update:
                update.set_identifier_fields(*table.schema.primary_key)
        transaction.commit_transaction()


def properties_of(table: TableDescriptor) -> dict[str, str]:
    """What the table itself keeps of its options."""
    from flowyarn.connectors.iceberg.untrusted_metadata import check_writable

    properties = _without_connector_options(table.options)
    check_writable(properties)
    if table.comment is not None:
        properties["comment"] = table.comment
    return properties


def _without_connector_options(options: Mapping[str, str]) -> dict[str, str]:
    from flowyarn.connectors.iceberg.table import NO_PROPERTIES

    prefixes = tuple([key for key in NO_PROPERTIES if key.endswith(".")])
    return {
        key: value
        for key, value in options.items()
        if key not in NO_PROPERTIES and not key.startswith(prefixes)
    }


def described(table: Table, place: Mapping[str, str]) -> TableDescriptor:
    """A table as CREATE TABLE would have it.

    Args:
        table: the table.
        place: the options by which the connector finds it.

    Raises:
        ProgramError: a column is of a type that SQL lacks.
    """
    from pyiceberg.io.pyarrow import schema_to_pyarrow
    from pyiceberg.transforms import IdentityTransform

    from flowyarn.connectors.iceberg.append import PROGRESS

    schema = table.schema()
    columns = [Column(one.name, one.data_type) for one in row_fields(schema_to_pyarrow(schema))]
    keys = [
        schema.find_column_name(one.source_id)
        for one in table.spec().fields
        if isinstance(one.transform, IdentityTransform)
    ]
    # A property such as `oauth2-server-uri` or `overwrite-enabled` must not act as an option.
    properties = _without_connector_options(table.properties)
    comment = properties.pop("comment", None)
    own = {key: one for key, one in properties.items() if not key.startswith(PROGRESS)}
    names = {one.field_id: one.name for one in schema.fields}
    primary_key = tuple([names[number] for number in schema.identifier_field_ids])
    return TableDescriptor(
        "iceberg",
        Schema(tuple(columns), None, primary_key),
        {**own, **place},
        tuple([str(key) for key in keys]),
        comment,
    )


def alter(table: Table, old: TableDescriptor, new: TableDescriptor) -> None:
    """Change a table as a description was changed.

    Raises:
        SqlError: Iceberg does not allow that.
    """
    before, after = properties_of(old), properties_of(new)
    with translated(f"changing the Iceberg table {'.'.join(table.name())}", SqlError):
        transaction = table.transaction()
        removed = [key for key in before if key not in after]
        if removed:
            transaction.remove_properties(*removed)
        changed = {key: one for key, one in after.items() if before.get(key) != one}
        if changed:
            transaction.set_properties(changed)
        if old.schema.physical_fields != new.schema.physical_fields:
            with transaction.update_schema() as update:
                _change_columns(update, old, new)
        transaction.commit_transaction()


def _change_columns(update: Any, old: TableDescriptor, new: TableDescriptor) -> None:
    """Add, drop, rename columns, and give them other types."""
    before = {one.name: one.data_type for one in old.schema.physical_fields}
    after = {one.name: one.data_type for one in new.schema.physical_fields}
    gone = [name for name in before if name not in after]
    come = [name for name in after if name not in before]
    is_renamed = (
        len(gone) == len(come) == 1
        and list(before).index(gone[0]) == list(after).index(come[0])
        and before[gone[0]] == after[come[0]]
    )
    if is_renamed:
        update.rename_column(gone[0], come[0])
        return
    types = _iceberg_types(new)
    for name in gone:
        update.delete_column(name)
    for name in come:
        update.add_column(name, types[name], required=not after[name].nullable)
    for name, data_type in after.items():
        if name in before and before[name] != data_type:
            update.update_column(name, types[name], required=not data_type.nullable)


def _iceberg_types(table: TableDescriptor) -> dict[str, Any]:
    """The types of columns as pyiceberg has them."""
    from pyiceberg.io.pyarrow import _pyarrow_to_schema_without_ids

    schema = _pyarrow_to_schema_without_ids(arrow_schema(table.schema.physical_fields))
    return {one.name: one.field_type for one in schema.fields}
