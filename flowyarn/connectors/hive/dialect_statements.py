"""Execution of the Hive dialect's DDL, with the Metastore calls that Hive itself makes."""

from __future__ import annotations

import datetime
import re
from collections.abc import Sequence
from copy import deepcopy
from itertools import chain
from typing import Final
from urllib.parse import unquote

from flowyarn.config.check import hide_secrets
from flowyarn.connectors.hive import dialect_tables
from flowyarn.connectors.hive.sink import DEFAULT_PARTITION
from flowyarn.connectors.hive.types import data_type
from flowyarn.errors import SqlError
from flowyarn.hadoop.metastore import creation
from flowyarn.hadoop.metastore.client import Metastore, user
from flowyarn.hadoop.metastore.types import Column, Database, Partition, Table
from flowyarn.io import filesystems as fs
from flowyarn.table.functions.type_rules import INTEGERS
from flowyarn.table.sql.hive.nodes import HivePartition, HiveStatement

Rows = list[Sequence[str | None]]

#: Thrift's values of `PrincipalType`.
_OWNER_TYPES: Final = {"USER": 1, "ROLE": 2, "GROUP": 3}


def execute(metastore: Metastore, node: HiveStatement) -> Rows:
    """Execute a statement whose names start with the database, and return its rows.

    Raises:
        SqlError: If the statement is invalid.
        MetastoreError: If the Metastore rejects the statement.
    """
    if node.is_on_database:
        return _on_database(metastore, node)
    # Hive 3 introduced catalogs.
    is_hive_2 = metastore.database(node.path[0]).catalog is None
    if node.action == "CREATE TABLE":
        template = _table(metastore, node.other_path) if node.other_path else None
        creation.create_table(metastore, dialect_tables.created_table(node, template, is_hive_2))
        return []
    table = _table(metastore, node.path)
    if node.action.startswith("DESCRIBE"):
        return _description(table, is_detailed=node.action == "DESCRIBE FORMATTED")
    if node.action == "SHOW TBLPROPERTIES":
        properties = _listed(table.parameters)
        return [pair for pair in properties if not node.names or pair[0] in node.names]
    if node.action == "SHOW PARTITIONS":
        names = _partition_names(metastore, table, *node.partitions or [HivePartition(())])
        return [(name,) for name in names]
    if node.action == "DROP TABLE":
        metastore.drop_table(table.database, table.name, purges=node.purges)
    elif node.action == "ADD PARTITION":
        _add_partitions(metastore, table, node)
    elif node.action == "DROP PARTITION":
        _drop_partitions(metastore, table, node)
    elif node.partitions:
        _alter_partition(metastore, table, node, is_hive_2)
    else:
        database, name = node.path
        dialect_tables.alter_table(table, node, is_hive_2)
        context = {"CASCADE": "true"} if node.cascades else {}
        metastore.alter_table(database, name, table, DO_NOT_UPDATE_STATS="true", **context)
    return []


def _table(metastore: Metastore, path: Sequence[str]) -> Table:
    table = metastore.table(*path)
    if table is None:
        raise SqlError(f"Hive table {'.'.join(path)} does not exist")
    if table.type in ("VIRTUAL_VIEW", "MATERIALIZED_VIEW"):
        raise SqlError(f"{table.name!r} is a Hive view", hint="run the statement in Hive")
    return table


def _listed(parameters: dict[str, str] | None) -> list[tuple[str, str]]:
    return sorted(hide_secrets(parameters or {}).items())


def _on_database(metastore: Metastore, node: HiveStatement) -> Rows:
    [name] = node.path
    location = node.location and dialect_tables.absolute_location(node.location)
    if node.action == "CREATE DATABASE":
        properties, owner_type = dict(node.properties), _OWNER_TYPES["USER"]
        creation.create_database(
            metastore, Database(name, node.comment, location, properties, user(), owner_type)
        )
        return []
    database = metastore.database(name)
    if node.action == "DESCRIBE DATABASE":
        kind = {number: kind for kind, number in _OWNER_TYPES.items()}.get(database.owner_type or 0)
        pairs = [f"{key}={value}" for key, value in _listed(database.parameters)]
        text = f"{{{', '.join(pairs)}}}" if pairs else ""
        return [(name, database.description, database.location, database.owner, kind, text)]
    if location and (database.catalog is None or ":/" not in location):
        raise SqlError(
            "ALTER DATABASE ... SET LOCATION requires Hive 3 or later, and a URI with a scheme"
        )
    database.location = location or database.location
    database.parameters = (database.parameters or {}) | dict(node.properties)
    if node.names:
        database.owner_type, database.owner = _OWNER_TYPES[node.names[0]], node.names[1]
    metastore.alter_database(database)
    return []


def _description(table: Table, is_detailed: bool) -> Rows:
    storage, keys = table.storage, table.partition_keys or []
    assert storage is not None and storage.serde is not None, "a table has a storage descriptor"

    def column_rows(columns: Sequence[Column]) -> Rows:
        return [(column.name, column.type, column.comment or "") for column in columns]

    rows = column_rows([*(storage.columns or ()), *([] if is_detailed else keys)])
    if keys:
        rows += [("# Partition Information", None, None), *column_rows(keys)]
    if not is_detailed:
        return rows
    details = {
        "Database": table.database,
        "Owner": table.owner,
        "Location": storage.location,
        "Table Type": table.type,
        "SerDe Library": storage.serde.library,
        "InputFormat": storage.input_format,
        "OutputFormat": storage.output_format,
    }
    rows.append(("# Detailed Table Information", None, None))
    rows += [(f"{label}:", value, None) for label, value in details.items()]
    for label, parameters in (
        ("Table Parameters:", table.parameters),
        ("Storage Desc Params:", storage.serde.parameters),
    ):
        rows += [(label, None, None), *[("", *pair) for pair in _listed(parameters)]]
    return rows


# -------------------------------------------------------------------------------------- partitions


def _values(table: Table, partition: HivePartition, *, is_complete: bool) -> list[str]:
    """Return a value for each partition key, with "" for the keys that `partition` omits."""
    types = {key.name: key.type for key in table.partition_keys or ()}
    if not types:
        raise SqlError(f"table {table.name!r} is not partitioned")
    values = dict(partition.values)
    if not values.keys() <= types.keys() or (is_complete and len(values) < len(types)):
        raise SqlError(
            f"the partition columns of {table.name!r} are {', '.join(types)}, "
            f"got {', '.join(values)}"
        )
    return [_normalized(values[key], types[key]) if key in values else "" for key in types]


def _normalized(text: str, hive_type: str) -> str:
    """Return the form in which Hive and the sink store a partition value."""
    if hive_type == "string" or text == DEFAULT_PARTITION:
        return text
    column_type = data_type(hive_type)
    try:
        if column_type is not None and column_type.name in INTEGERS:
            if not re.fullmatch(r"[+-]?[0-9]+", text):  # `int` would also accept 1_0
                raise ValueError(text)
            return str(int(text))
        if hive_type == "date":
            return datetime.datetime.strptime(text, "%Y-%m-%d").date().isoformat()
    except ValueError:
        raise SqlError(f"the partition value {text!r} is not a valid {hive_type}") from None
    if column_type and column_type.name == "VARCHAR" and len(text) <= column_type.parameters[0]:
        return text
    raise SqlError(
        f"the {hive_type} partition value {text!r} is not supported in the Hive dialect",
        hint="run the statement in Hive",
    )


def _partition_names(
    metastore: Metastore, table: Table, partition: HivePartition, *, is_complete: bool = False
) -> list[str]:
    """Return the sorted names of the existing partitions that have the specified values."""
    values = _values(table, partition, is_complete=is_complete)

    def matches(name: str) -> bool:
        parts = [unquote(part.partition("=")[2]) for part in name.split("/")]
        return all(value in ("", part) for value, part in zip(values, parts, strict=True))

    # The server treats each value as a pattern, in which a period matches any character. It cannot
    # be given other special characters.
    patterns = [value if re.fullmatch(r"[\w.-]+", value) else "" for value in values]
    return sorted(filter(matches, metastore.partition_names(table.database, table.name, patterns)))


def _add_partitions(metastore: Metastore, table: Table, node: HiveStatement) -> None:
    assert table.storage is not None and table.storage.location, "a table has a location"
    partitions = []
    for partition in node.partitions:
        storage, location = deepcopy(table.storage), partition.location
        if location is not None and not dialect_tables.is_absolute(location):
            location = fs.join(table.storage.location, location)
        storage.location = location
        values = _values(table, partition, is_complete=True)
        partitions.append(Partition(values, table.database, table.name, 0, 0, storage, {}))
    creation.create_partitions(metastore, table, partitions, node.is_conditional)


def _drop_partitions(metastore: Metastore, table: Table, node: HiveStatement) -> None:
    """Drop the matching partitions. As in Hive, it is not an error if none matches."""
    matches = [_partition_names(metastore, table, partition) for partition in node.partitions]
    for name in dict.fromkeys(chain(*matches)):
        metastore.drop_partition(table.database, table.name, name, purges=node.purges)


def _alter_partition(
    metastore: Metastore, table: Table, node: HiveStatement, is_hive_2: bool
) -> None:
    names = _partition_names(metastore, table, node.partitions[0], is_complete=True)
    if not names:
        name = "/".join(map("=".join, node.partitions[0].values))
        raise SqlError(f"partition {name} does not exist", hint="SHOW PARTITIONS lists them")
    [partition] = metastore.partitions_named(table.database, table.name, names)
    assert partition.storage is not None, "a partition has a storage descriptor"
    if node.action == "RENAME PARTITION":
        old_values = partition.values
        partition.values = _values(table, node.partitions[1], is_complete=True)
        metastore.rename_partition(old_values, partition)
    else:
        partition.parameters = dialect_tables.modified(partition.parameters)
        dialect_tables.alter_storage(partition.storage, node, is_hive_2)
        metastore.alter_partition(partition)
