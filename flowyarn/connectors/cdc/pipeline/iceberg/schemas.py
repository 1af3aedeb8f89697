"""Creation of Iceberg tables for a pipeline's targets, and the updates that keep them equal.

A table property maps the column IDs of the target to field IDs. The updates are derived from the
difference between the target and the table, so applying a target twice has no further effect.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection
from contextlib import suppress
from functools import lru_cache
from itertools import count
from typing import Any, Final

from pyiceberg.catalog import Catalog
from pyiceberg.exceptions import (
    CommitFailedException,
    NoSuchNamespaceError,
    NoSuchTableError,
    TableAlreadyExistsError,
)
from pyiceberg.io.pyarrow import PyArrowFileIO, _pyarrow_to_schema_without_ids
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema, assign_fresh_schema_ids
from pyiceberg.table import Table
from pyiceberg.table.metadata import new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER
from pyiceberg.table.update import AddSchemaUpdate, SetCurrentSchemaUpdate, SetPropertiesUpdate
from pyiceberg.transforms import parse_transform
from pyiceberg.types import DecimalType, IcebergType, NestedField

from flowyarn.connectors.cdc.pipeline.events import Action, Column, ExistingRows, Target
from flowyarn.connectors.cdc.pipeline.iceberg.steps import Lake
from flowyarn.connectors.cdc.pipeline.mirror import DROP_TABLE, TRUNCATE_TABLE
from flowyarn.connectors.cdc.pipeline.options import PARTITION_FIELD
from flowyarn.connectors.iceberg.append import PIPELINE, STALE_BEFORE
from flowyarn.connectors.iceberg.definitions import NEW_PROPERTIES, ensure_database
from flowyarn.connectors.iceberg.grouped_commit import has_rows
from flowyarn.connectors.iceberg.options import MAIN
from flowyarn.connectors.iceberg.sink import IcebergLayout
from flowyarn.connectors.iceberg.untrusted_metadata import check_writable
from flowyarn.connectors.lake.types import arrow_schema
from flowyarn.errors import OutputTargetError
from flowyarn.records.data_types import DataType, RowField

#: The table properties with the `Target.lineage` that has created the table, the lineage that
#: writes to it, and the field ID of each of that lineage's column IDs.
CREATED_BY: Final = f"{PIPELINE}created-by"
LINEAGE: Final = f"{PIPELINE}lineage"
FIELD_IDS: Final = f"{PIPELINE}field-ids"

_PROMOTIONS: Final = {("int", "long"), ("float", "double")}

#: The schema change that a pipeline file must name to allow an action on an existing table.
_PERMISSIONS: Final = {
    Action.TRUNCATE: TRUNCATE_TABLE,
    Action.MARK: TRUNCATE_TABLE,
    Action.DROP: DROP_TABLE,
}


def load(catalog: Catalog, lake: Lake, name: str) -> Table | None:
    """Return the table with an ID, or None if it does not exist."""
    loader = lake.loader(name)
    try:
        return catalog.load_table((loader.database, loader.table))
    except (NoSuchTableError, NoSuchNamespaceError):
        return None


def create(catalog: Catalog, lake: Lake, target: Target) -> Table:
    """Create the table of a target, or return the table that another writer has just created."""
    loader = lake.loader(target.name)
    if not lake.creates_tables:
        raise OutputTargetError(
            f"{loader} does not exist, and the pipeline excludes create.table",
            hint="create the table, or remove create.table from exclude.schema.changes",
        )
    next_id = count(len(target.columns) + 1).__next__
    fields = [
        NestedField(
            number, column.name, _fresh(column, next_id), required=column.name in target.key
        )
        for number, column in enumerate(target.columns, 1)
    ]
    schema = Schema(*fields, identifier_field_ids=_identifiers(fields, target))
    properties = {**NEW_PROPERTIES, **lake.properties, **target.options}
    check_writable(properties)
    properties[CREATED_BY] = properties[LINEAGE] = target.lineage
    properties[FIELD_IDS] = json.dumps({c.id: n for n, c in enumerate(target.columns, 1)})
    spec = _spec(schema, target.partition_keys or lake.partition_keys.get(target.name, ()), target)
    identifier = loader.database, loader.table
    # Create no table that cannot be written, because correcting the file would not change it.
    metadata = new_table_metadata(schema, spec, UNSORTED_SORT_ORDER, "draft", dict(properties))
    draft = Table(identifier, metadata, "", PyArrowFileIO(), catalog)
    IcebergLayout(loader, {}, draft).check_keys(target.key)
    ensure_database(catalog, (loader.database,))
    with suppress(TableAlreadyExistsError, CommitFailedException):
        catalog.create_table(identifier, schema, partition_spec=spec, properties=properties)
    return catalog.load_table(identifier)


def _spec(schema: Schema, keys: Collection[str], target: Target) -> PartitionSpec:
    fields: list[PartitionField] = []
    for number, key in enumerate(dict.fromkeys(keys), 1000):
        match = PARTITION_FIELD.fullmatch(key)
        transform, name = (match[1].lower(), match[2]) if match else ("identity", key)
        if name not in target.names:
            raise OutputTargetError(
                f"cannot partition table {target.name} by {key}: it has no column {name!r}",
                detail=f"columns: {', '.join(target.names)}",
            )
        source, function = schema.find_field(name), parse_transform(transform)
        if re.search(r"\[0+\]", transform):
            raise OutputTargetError(
                f"cannot partition table {target.name} by {key}: the number must be positive"
            )
        if not function.can_transform(source.field_type):
            raise OutputTargetError(
                f"cannot partition table {target.name} by {key}: column {name!r} has type "
                f"{source.field_type}",
                hint="choose another partition field, or CAST the column in a transform",
            )
        label = name if match is None else f"{name}_{re.sub('[^a-z]', '', transform)}"
        if match and label in (*target.names, *[field.name for field in fields]):
            label = f"{label}_{number}"
        fields.append(PartitionField(source.field_id, number, function, label))
    return PartitionSpec(*fields)


@lru_cache(1024)
def _iceberg_type(data_type: DataType) -> IcebergType:
    schema = _pyarrow_to_schema_without_ids(arrow_schema([RowField("value", data_type)]))
    return schema.fields[0].field_type


def _fresh(column: Column, next_id: Any) -> Any:
    """Return the type of a new field, with new IDs for its nested fields."""
    return assign_fresh_schema_ids(_iceberg_type(column.data_type), next_id)


def _identifiers(fields: Collection[NestedField], target: Target) -> list[int]:
    keys = [field for field in fields if field.name in target.key]
    is_allowed = all(
        field.required
        and field.field_type.is_primitive
        and str(field.field_type) not in ("float", "double")
        for field in keys
    )
    return [field.field_id for field in keys] if is_allowed else []


def _holds(wide: IcebergType, narrow: IcebergType) -> bool:
    """Return whether a field of one type can store the values of another."""
    if isinstance(wide, DecimalType) and isinstance(narrow, DecimalType):
        return wide.scale == narrow.scale and wide.precision >= narrow.precision
    # The names of nested types contain field IDs.
    names = [re.sub(r"\d+: ", "", str(type_)) for type_ in (narrow, wide)]
    return names[0] == names[1] or tuple(names) in _PROMOTIONS


def _fits(field: NestedField, column: Column) -> bool:
    type_ = _iceberg_type(column.data_type)
    return _holds(field.field_type, type_) or (str(field.field_type), str(type_)) == (
        "uuid",
        "string",
    )


def is_adopted(table: Table, target: Target) -> bool:
    """Return whether the table's field IDs refer to the target's column IDs."""
    return table.properties.get(LINEAGE) == target.lineage


def is_own(table: Table, target: Target) -> bool:
    """Return whether the pipeline has created the table, or has taken it over with no rows left."""
    creator = table.properties.get(CREATED_BY)
    return creator == target.lineage or (
        creator is not None and target.existing_rows is not ExistingRows.KEEP
    )


def check_permission(lake: Lake, target: Target, action: Action | None) -> None:
    """Raise `OutputTargetError` if an action needs a table that the pipeline has created."""
    permission = _PERMISSIONS.get(action) if action else None
    if permission is not None and permission not in lake.allowed:
        raise OutputTargetError(
            f"the pipeline would {'drop' if action is Action.DROP else 'remove rows from'} the "
            f"Iceberg table {target.name}, which it did not create",
            hint=f"to allow that, add {permission} to include.schema.changes in the sink, as "
            f"in [column, {permission}]; then resume the job",
        )


def check_adoptable(table: Table, target: Target) -> None:
    """Raise `OutputTargetError` if a table has rows that the pipeline would leave stale."""
    if target.existing_rows is ExistingRows.REJECT and has_rows(table, MAIN):
        raise OutputTargetError(
            f"the Iceberg table {target.name} has rows, and the pipeline starts a new copy of it",
            detail="rows that were deleted from the database since the last copy would stay in the "
            "table",
            hint="if an earlier job wrote the rows, resume it with `flow run -s`, or replace them "
            "with `flow run --resnapshot`; otherwise add a route to another table, or set "
            "`keep-existing-rows: true` in the sink",
        )


def field_ids(table: Table, target: Target) -> dict[str, int]:
    """Return the field ID of each column ID that the table knows, including retired ones."""
    if is_adopted(table, target):
        ids: dict[str, int] = json.loads(table.properties[FIELD_IDS])
        return ids
    # An ID without a number is the column's first name, which an existing table should have.
    column_ids = target.retired.union([column.id for column in target.columns])
    return {
        field.name: field.field_id for field in table.schema().fields if field.name in column_ids
    }


def fits(schema: Schema, ids: dict[str, int], target: Target) -> bool:
    """Return whether files with the target's rows are valid for a version of its table."""
    fields = {field.field_id: field for field in schema.fields}
    for column in target.columns:
        field = fields.pop(ids.get(column.id, 0), None)
        if field is None or not _fits(field, column):
            return False
        if field.required and column.data_type.nullable and column.name not in target.key:
            return False
    return not any(field.required for field in fields.values())


def schema_updates(table: Table, target: Target) -> list[Any]:
    """Return the updates that give a table the columns of its target. Other fields are retained.

    Raises:
        OutputTargetError: If the table cannot be altered accordingly.
    """
    old, ids = table.schema(), field_ids(table, target)
    retired = {ids.pop(column_id) for column_id in target.retired if column_id in ids}
    others = {field.field_id: field for field in old.fields if field.field_id not in retired}
    next_id = count(table.metadata.last_column_id + 1).__next__
    owns = is_own(table, target)
    is_empty = owns and not _may_have_rows(table)
    fields = []
    for column in target.columns:
        # A user may have added the column to the table in advance.
        unmapped = (
            id_ for id_, f in others.items() if f.name == column.name and id_ not in ids.values()
        )
        field = others.pop(ids.get(column.id, 0), None) or others.pop(next(unmapped, 0), None)
        fields.append(_field(table, target, column, field, next_id, is_empty))
        ids[column.id] = fields[-1].field_id
    for field in others.values():
        name = f"{field.name}_{field.field_id}" if field.name in target.names else field.name
        # Leftover fields get no values, so make them optional if the pipeline owns the table.
        fields.append(
            field.model_copy(update={"name": name, "required": field.required and not owns})
        )
    if not owns and {*old.fields} == {*fields}:
        fields = list(old.fields)  # retain the user's order
    identifiers = _identifiers(fields, target)
    if not owns:
        required = {field.field_id for field in fields if field.required}
        identifiers = old.identifier_field_ids if required >= {*old.identifier_field_ids} else []
    _check_partitioning(table, fields, target)
    updates: list[Any] = []
    if tuple(fields) != old.fields or set(identifiers) != set(old.identifier_field_ids):
        schema_id = max([schema.schema_id for schema in table.metadata.schemas]) + 1
        schema = Schema(*fields, schema_id=schema_id, identifier_field_ids=identifiers)
        updates += [
            AddSchemaUpdate.model_validate({"schema": schema}),
            SetCurrentSchemaUpdate.model_validate({"schema-id": -1}),
        ]
    properties: dict[str, str] = {FIELD_IDS: json.dumps(ids), **_adoption(table, target)}
    if any(table.properties.get(key) != value for key, value in properties.items()):
        updates.append(SetPropertiesUpdate(updates=properties))
    return updates


def _may_have_rows(table: Table) -> bool:
    snapshot = table.current_snapshot()
    if snapshot is None:
        return False
    return snapshot.summary is None or snapshot.summary["total-data-files"] != "0"


def _adoption(table: Table, target: Target) -> dict[str, str]:
    """Return the properties with which a pipeline takes over an existing table."""
    if is_adopted(table, target):
        return {}
    check_adoptable(table, target)
    properties = {LINEAGE: target.lineage}
    if is_own(table, target):
        properties[CREATED_BY] = target.lineage
    if target.existing_rows is ExistingRows.REPLACE:
        properties[STALE_BEFORE] = str(table.metadata.next_sequence_number())
    return properties


def _field(
    table: Table,
    target: Target,
    column: Column,
    old: NestedField | None,
    next_id: Any,
    is_empty: bool,
) -> NestedField:
    """Return the field of a column. `is_empty` permits the changes that old rows would violate."""
    is_key, type_ = column.name in target.key, _iceberg_type(column.data_type)
    if old is not None and (_fits(old, column) or _holds(type_, old.field_type)):
        is_required = (
            is_key if is_empty else old.required and (is_key or not column.data_type.nullable)
        )
        field_type = old.field_type if _fits(old, column) else type_
        return old.model_copy(
            update={"name": column.name, "field_type": field_type, "required": is_required}
        )
    if old is not None and not is_empty:
        raise OutputTargetError(
            f"column {old.name!r} of the Iceberg table {target.name} has type {old.field_type}, "
            f"which cannot store {column.data_type}",
            hint="CAST the column in a transform, or route the table to a new sink table",
        )
    return NestedField(
        next_id(), column.name, _fresh(column, next_id), required=is_key and is_empty
    )


def _check_partitioning(table: Table, fields: Collection[NestedField], target: Target) -> None:
    ids = {field.field_id for field in fields}
    for field in table.schema().fields:
        is_source = any(part.source_id == field.field_id for part in table.spec().fields)
        if is_source and field.field_id not in ids:
            raise OutputTargetError(
                f"cannot drop or replace column {field.name!r}, by which the Iceberg table "
                f"{target.name} is partitioned",
                hint="remove the partition field with Spark's DROP PARTITION FIELD, "
                "and resume the job",
            )
