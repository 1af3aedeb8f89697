"""Delta tables as deltalake implements them, and Iceberg tables as Iceberg's Java library does.

Both libraries convert the types in a data file to the table's types. A stored type is therefore a
pair of the type in the table's metadata and the types in the Parquet file.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path
from typing import Any, Final

import pyarrow as pa
from deltalake import DeltaTable, QueryBuilder, write_deltalake

from flowyarn.table.types import DataType
from tests.integration.type_matrix.columnar_formats import (
    arrow_table,
    flink_parquet_scalar,
    leaves_in_file,
    parquet_leaves,
    python_values,
)
from tests.integration.type_matrix.columns import (
    BINARIES,
    INTERVALS,
    STRINGS,
    TIMESTAMPS,
    Column,
    children,
    convert,
    fields_of,
    is_storable,
    row_type_of,
    rows_of,
)
from tests.integration.type_matrix.tables import Specification, Stored, Tables, only_file
from tests.integration.type_matrix.text_formats import format_scalar, parse_scalar

#: The names that the two specifications share.
_COMMON: Final = {
    **{name: name.lower() for name in ("BOOLEAN", "FLOAT", "DOUBLE", "DATE")},
    "BIGINT": "long",
    **dict.fromkeys(STRINGS, "string"),
    **dict.fromkeys(BINARIES, "binary"),
}
_DELTA: Final = {
    **_COMMON,
    "TINYINT": "byte",
    "SMALLINT": "short",
    "INT": "integer",
    "TIMESTAMP": "timestamp_ntz",
    "TIMESTAMP_LTZ": "timestamp",
}
_ICEBERG: Final = {
    **_COMMON,
    **dict.fromkeys(("TINYINT", "SMALLINT", "INT"), "int"),
    "TIME": "time",
    "TIMESTAMP": "timestamp",
    "TIMESTAMP_LTZ": "timestamptz",
}


def _parquet_scalar(scalar: DataType) -> str:
    """Return a type from the Parquet appendix of Iceberg's specification. Spark writes the same."""
    if scalar.name == "DECIMAL" and scalar.parameters[0] <= 18:
        return f"INT{32 if scalar.parameters[0] <= 9 else 64} {scalar}".removesuffix(" NOT NULL")
    if scalar.name == "TIME":
        return "INT64 TIME(microseconds)"
    if scalar.name in TIMESTAMPS:
        return f"INT64 TIMESTAMP(microseconds, {'local' if scalar.name == 'TIMESTAMP' else 'UTC'})"
    return flink_parquet_scalar(scalar)


# ------------------------------------------------------------------------------------------- Delta


def _delta_field(name: str, data_type: DataType) -> dict[str, Any]:
    field = {"name": name, "type": _delta_type(data_type), "nullable": data_type.nullable}
    return {**field, "metadata": {}}


def _delta_type(data_type: DataType) -> Any:
    """Return a type in the JSON form of the Delta protocol."""
    if data_type.name == "ROW":
        return {"type": "struct", "fields": [_delta_field(*f) for f in fields_of(data_type)]}
    if data_type.name == "ARRAY":
        [element] = children(data_type)
        array = {"type": "array", "elementType": _delta_type(element)}
        return {**array, "containsNull": element.nullable}
    if data_type.name == "MAP":
        key, value = children(data_type)
        types = {"keyType": _delta_type(key), "valueType": _delta_type(value)}
        return {"type": "map", **types, "valueContainsNull": value.nullable}
    if data_type.name == "DECIMAL":
        return "decimal({},{})".format(*data_type.parameters)
    return _DELTA[data_type.name]


class _Delta(Specification):
    def can_read(self, data_type: DataType) -> bool:
        return is_storable(data_type, unsupported=("TIME", "MULTISET", *INTERVALS))

    def stored_type(self, data_type: DataType) -> Any:
        return _delta_field("", data_type), parquet_leaves(data_type, _parquet_scalar)


class DeltaTables(Tables):
    """Tables of the `delta` connector."""

    def __init__(self, directory: Path) -> None:
        super().__init__(_Delta(), directory)

    def options(self, place: str) -> dict[str, str]:
        return {"connector": "delta", "table-path": place}

    def write(self, place: str, columns: Sequence[Column]) -> None:
        write_deltalake(place, arrow_table(columns))

    def read(self, place: str, columns: Sequence[Column]) -> list[Stored]:
        table, leaves = DeltaTable(place), leaves_in_file(only_file(place, "*.parquet"))
        rows = pa.table(QueryBuilder().register("t", table).execute("SELECT * FROM t"))
        fields = json.loads(table.schema().to_json())["fields"]
        return [
            Stored(python_values(rows, column), ({**field, "name": ""}, leaves[column.name]))
            for column, field in zip(columns, fields, strict=True)
        ]


# ----------------------------------------------------------------------------------------- Iceberg


def _iceberg_type(data_type: DataType, ids: Iterator[int], has_fixed: bool = False) -> Any:
    """Return a type in the JSON form of Iceberg's specification."""

    def member(prefix: str, child: DataType) -> dict[str, Any]:
        return {
            f"{prefix}id": next(ids),
            prefix[:-1] or "type": _iceberg_type(child, ids, has_fixed),
        }

    if data_type.name == "ROW":
        fields = [
            {"name": name, "required": not child.nullable, **member("", child)}
            for name, child in fields_of(data_type)
        ]
        return {"type": "struct", "fields": fields}
    if data_type.name == "ARRAY":
        [element] = children(data_type)
        return {
            "type": "list",
            **member("element-", element),
            "element-required": not element.nullable,
        }
    if data_type.name == "MAP":
        key, value = children(data_type)
        members = {**member("key-", key), **member("value-", value)}
        return {"type": "map", **members, "value-required": not value.nullable}
    if data_type.name == "DECIMAL":
        return "decimal({}, {})".format(*data_type.parameters)
    if data_type.name == "BINARY" and has_fixed:
        return f"fixed[{data_type.parameters[0]}]"
    return _ICEBERG[data_type.name]


def _without_ids(node: Any) -> Any:
    if isinstance(node, dict):
        return {key: _without_ids(value) for key, value in node.items() if not key.endswith("id")}
    return list(map(_without_ids, node)) if isinstance(node, list) else node


class _Iceberg(Specification):
    def can_read(self, data_type: DataType) -> bool:
        return is_storable(data_type, unsupported=("MULTISET", *INTERVALS))

    def stored_type(self, data_type: DataType) -> Any:
        def scalar(part: DataType) -> str:
            return "INT32" if _ICEBERG.get(part.name) == "int" else _parquet_scalar(part)

        iceberg_type = _without_ids(_iceberg_type(data_type, count()))
        return iceberg_type, not data_type.nullable, parquet_leaves(data_type, scalar)


class IcebergTables(Tables):
    """Tables of the `iceberg` connector.

    Args:
        java: A process that runs IcebergTables.java. Only `read` and `write` need it.
    """

    def __init__(self, directory: Path, java: subprocess.Popen[str] | None = None) -> None:
        super().__init__(_Iceberg(), directory)
        self._java = java

    def options(self, place: str) -> dict[str, str]:
        # Java creates tables in a `hadoop` catalog.
        catalog = {"catalog-type": "jdbc", "uri": f"jdbc:sqlite:{place}/catalog.db"}
        if Path(place, "matrix", "t", "metadata", "version-hint.text").exists():
            catalog = {"catalog-type": "hadoop"}
        names = {"catalog-name": "lake", "catalog-database": "matrix"}
        return {"connector": "iceberg", **names, **catalog, "warehouse": place}

    def _request(self, **request: Any) -> Any:
        assert self._java and self._java.stdin and self._java.stdout
        print(json.dumps(request), file=self._java.stdin, flush=True)
        response = self._java.stdout.readline()
        assert response.startswith("{"), response
        return json.loads(response)

    def write(self, place: str, columns: Sequence[Column]) -> None:
        def text(scalar: DataType, value: Any) -> str:
            return format_scalar(scalar, value, "T")

        row_type = row_type_of(columns)
        rows = [convert(row_type, row, text, make_map=list) for row in rows_of(columns)]
        schema = _iceberg_type(row_type, count(1), has_fixed=True)
        self._request(location=f"{place}/matrix/t", schema=schema, rows=rows)

    def read(self, place: str, columns: Sequence[Column]) -> list[Stored]:
        def value(scalar: DataType, text: str) -> Any:
            return parse_scalar(scalar, text, "T")

        table = self._request(location=str(max(Path(place).rglob("*.metadata.json"))))
        leaves = leaves_in_file(only_file(place, "*.parquet"))
        fields = _without_ids(table["schema"]["fields"])
        return [
            Stored(
                [convert(column.type, row[index], value) for row in table["rows"]],
                (field["type"], field["required"], leaves[column.name]),
            )
            for index, (column, field) in enumerate(zip(columns, fields, strict=True))
        ]
