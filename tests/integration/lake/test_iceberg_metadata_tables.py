"""Iceberg's metadata tables in SQL, compared with pyiceberg and with Iceberg's Java library."""

from __future__ import annotations

import datetime
import json
import subprocess
from decimal import Decimal
from pathlib import Path
from typing import Any, Final

import pytest
from iceberg import new_catalog
from maven import jars
from pyiceberg.transforms import DayTransform
from pyiceberg.types import LongType
from requirements import java_command, require_java

from flowyarn.common import Row
from flowyarn.common.time import Instant
from flowyarn.connectors.iceberg.catalog import CatalogLoader
from flowyarn.connectors.iceberg.metadata_connector import METADATA_TABLES
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType, RowType
from flowyarn.table import EnvironmentSettings, TableEnvironment
from tests.chaos.lake_readers import _PACKAGES, _VERSION

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
    pytest.mark.slow,
]

TABLES: Final = ("orders", "plain", "unused")
EPOCH: Final = datetime.datetime(1970, 1, 1)
#: SQL type name -> Iceberg's name of the type that its Flink connector maps to it.
ICEBERG_TYPES: Final = {
    "BIGINT": "long",
    "TIMESTAMP_LTZ": "timestamptz",
    "VARBINARY": "binary",
    "VARCHAR": "string",
}


def session(catalog: CatalogLoader, settings: EnvironmentSettings) -> TableEnvironment:
    tables = TableEnvironment.create(settings)
    tables.get_config().set("parallelism.default", "1")
    options = ", ".join([f"'{key}' = '{value}'" for key, value in catalog.options.items()])
    tables.execute_sql(f"CREATE CATALOG lake WITH ('type' = 'iceberg', {options})")
    tables.execute_sql("USE lake.sales")
    return tables


@pytest.fixture(scope="module")
def catalog(tmp_path_factory: pytest.TempPathFactory) -> CatalogLoader:
    """A catalog with an evolved upsert table, an overwritten table and an empty table."""
    loader = new_catalog(tmp_path_factory.mktemp("lake"))
    tables = session(loader, EnvironmentSettings.in_batch_mode())
    tables.execute_sql(
        """CREATE TABLE orders (id INT, region STRING, price DECIMAL(10, 2), due DATE,
        paid TIMESTAMP_LTZ(6), buyer ROW<name STRING, age INT>, tags ARRAY<STRING>,
        PRIMARY KEY (id, region) NOT ENFORCED)
        PARTITIONED BY (region) WITH ('write.upsert.enabled' = 'true')"""
    )
    for name in ("plain", "unused"):
        tables.execute_sql(f"CREATE TABLE {name} (n INT, seen TIMESTAMP(6))")
    details = "DATE '2024-02-29', TO_TIMESTAMP_LTZ(1001, 3), ROW('Ann', 30), ARRAY['a']"
    for statement in (
        f"INSERT INTO orders VALUES (1, 'east', 1.50, {details}), (2, 'west', 2.25, {details})",
        f"INSERT INTO orders VALUES (1, 'east', 3.75, {details})",
        "INSERT INTO plain VALUES (1, TIMESTAMP '2024-01-01 10:00:00')",
        "INSERT OVERWRITE plain VALUES (2, TIMESTAMP '2024-01-02 10:00:00')",
    ):
        tables.execute_sql(statement).wait()
    orders = loader.load_table("sales", "orders")
    first_id = orders.snapshots()[0].snapshot_id
    orders.manage_snapshots().create_tag(first_id, "first", max_ref_age_ms=10**12).commit()
    with loader.load_table("sales", "plain").update_schema() as schema:
        schema.update_column("n", LongType())
    with loader.load_table("sales", "plain").update_spec() as spec:
        spec.add_field("seen", DayTransform(), "seen_day")
    # The file of the old spec is the only one of the NULL partition. With files of several specs,
    # the Java library reports the spec of the one that it happens to read last.
    tables.execute_sql("INSERT INTO plain VALUES (3, TIMESTAMP '2024-01-03 10:00:00')").wait()
    return loader


def query(tables: TableEnvironment, statement: str) -> list[Row]:
    with tables.execute_sql(statement).collect() as rows:
        return list(rows)


@pytest.mark.extended
def test_metadata_tables_agree_with_pyiceberg(catalog: CatalogLoader) -> None:
    tables = session(catalog, EnvironmentSettings.in_streaming_mode())
    inspect = catalog.load_table("sales", "orders").inspect
    for kind, columns in {
        "snapshots": ("snapshot_id", "parent_id", "operation", "manifest_list"),
        "refs": ("name", "type", "snapshot_id", "max_reference_age_in_ms"),
        "files": ("file_path", "content", "record_count", "equality_ids"),
        "partitions": ("record_count", "file_count", "equality_delete_file_count"),
    }.items():
        rows = query(tables, f"SELECT {', '.join(columns)} FROM lake.sales.orders${kind}")
        expected = getattr(inspect, kind)().select(columns).to_pylist()
        assert sorted(map(tuple, rows)) == sorted([tuple(row.values()) for row in expected])
    bounds = query(
        tables,
        """SELECT f.`partition`.region, f.readable_metrics.price.upper_bound
        FROM `orders$data_files` AS f""",
    )
    prices = [("east", Decimal("1.50")), ("east", Decimal("3.75")), ("west", Decimal("2.25"))]
    assert sorted(map(tuple, bounds)) == prices
    assert query(tables, "SELECT * FROM unused$entries") == []


@pytest.mark.extended
def test_metadata_tables_are_read_only_and_not_listed(catalog: CatalogLoader) -> None:
    tables = session(catalog, EnvironmentSettings.in_batch_mode())
    for statement, message in (
        ("INSERT INTO orders$refs SELECT * FROM plain$refs", "is read-only"),
        ("DROP TABLE orders$refs", "is read-only"),
        ("ALTER TABLE orders$refs RENAME TO other", "is read-only"),
        ("ALTER TABLE orders$refs SET ('uri' = 'x')", "is read-only"),
        ("SELECT * FROM orders$snapshot", "does not exist"),
        ("SELECT * FROM missing$snapshots", "does not exist"),
        ("SELECT * FROM orders$files /*+ OPTIONS('snapshot-id' = '1') */", "has no option"),
    ):
        with pytest.raises(SqlError, match=message):
            tables.execute_sql(statement)
    assert tables.list_tables() == list(TABLES)


def plain(value: Any) -> Any:
    """Convert a value to JSON's types, as IcebergMetadata.java does."""
    match value:
        case dict():
            return {str(key): plain(item) for key, item in value.items()}
        case str():  # the Java program reports its argument without the scheme
            return value.removeprefix("file://")
        case list() | Row():
            return list(map(plain, value))
        case Instant():
            return value.to_epoch_milli() * 1000
        case datetime.datetime():
            epoch = EPOCH.replace(tzinfo=datetime.UTC) if value.tzinfo else EPOCH
            return (value - epoch) // datetime.timedelta(microseconds=1)
        case datetime.date():
            return (value - EPOCH.date()).days
        case bytes() | bytearray():
            return value.hex()
    return str(value) if isinstance(value, Decimal) else value


def iceberg_type(data_type: DataType) -> Any:
    """Describe a type as IcebergMetadata.java does."""
    if isinstance(data_type, RowType):
        return [[field.name, iceberg_type(field.data_type)] for field in data_type.fields]
    names = {"ARRAY": ("element",), "MAP": ("key", "value")}.get(data_type.name)
    if names is not None:
        return [
            [name, iceberg_type(t)] for name, t in zip(names, data_type.parameters, strict=True)
        ]
    if data_type.name == "DECIMAL":
        return f"decimal{tuple(data_type.parameters)}"
    return ICEBERG_TYPES.get(data_type.name, data_type.name.lower())


@pytest.mark.extended
def test_metadata_tables_equal_those_of_the_java_library(catalog: CatalogLoader) -> None:
    require_java()
    files = [catalog.load_table("sales", name).metadata_location for name in TABLES]
    program = str(Path(__file__).with_name("IcebergMetadata.java"))
    command = [
        java_command(),
        "-cp",
        str(jars(f"iceberg-data-{_VERSION}", _PACKAGES) / "*"),
        program,
        *files,
    ]
    output = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    tables = session(catalog, EnvironmentSettings.in_batch_mode())

    def ordered(rows: list[Any]) -> list[Any]:
        return sorted(rows, key=lambda row: json.dumps(row, sort_keys=True))

    answers = map(json.loads, output.replace("file://", "").splitlines())
    differences = []
    for name, answer in zip(TABLES, answers, strict=True):
        assert set(answer) == set(METADATA_TABLES)
        for kind, expected in answer.items():
            result = tables.execute_sql(f"SELECT * FROM {name}${kind}")
            columns = [[field.name, iceberg_type(field.data_type)] for field in result.fields]
            rows = ordered(list(map(plain, result.collect())))
            for actual, reference in (
                (columns, expected["type"]),
                (rows, ordered(expected["rows"])),
            ):
                if actual != reference:
                    differences.append(f"{name}${kind}:\n{actual}\n{reference}")
    assert not differences, "\n".join(differences)
