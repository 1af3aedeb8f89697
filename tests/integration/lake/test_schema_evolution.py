"""Tests of lake tables whose schemas other writers changed, judged by pyiceberg and deltalake."""

from __future__ import annotations

import datetime
import json
from collections.abc import Iterator
from decimal import Decimal
from itertools import count
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID

import pyarrow as pa
import pytest
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from iceberg import new_catalog
from pyarrow import parquet
from pyiceberg import types
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.schema import Schema
from pyiceberg.transforms import BucketTransform, IdentityTransform

from flowyarn.common import Row
from flowyarn.common.time import Instant
from flowyarn.connectors.delta.committer import DeltaCommitter
from flowyarn.connectors.delta.source import DeltaSource
from flowyarn.connectors.lake.files import Replacement
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import FlowyarnError, OutputTargetError
from flowyarn.table import EnvironmentSettings, TableEnvironment

pytestmark = pytest.mark.integration

SEEDS = [0, *[pytest.param(seed, marks=pytest.mark.extended) for seed in range(1, 4)]]
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
#: Few names, so that the names of dropped and renamed fields are used again.
NAMES = "abcdef"
PRIMITIVES = [
    *(types.IntegerType(), types.FloatType(), types.DecimalType(5, 2), types.StringType()),
    *(types.DateType(), types.TimeType(), types.TimestampType(), types.TimestamptzType()),
    *(types.FixedType(3), types.UUIDType()),
]
PROMOTIONS = {
    "int": types.LongType(),
    "float": types.DoubleType(),
    "decimal(5, 2)": types.DecimalType(25, 2),
}
FIRST, SECOND = UUID(int=1), UUID(int=2**127 + 5)


class Lake:
    """An Iceberg catalog and a batch SQL session whose current database is in that catalog."""

    def __init__(self, directory: Path) -> None:
        loader = new_catalog(directory)
        self.catalog = loader.load()
        self.tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
        self.tables.get_config().set("parallelism.default", "1")
        self.tables.get_config().set("table.local-time-zone", "UTC")
        self.options = ", ".join([f"'{key}' = '{value}'" for key, value in loader.options.items()])
        self.run(f"CREATE CATALOG lake WITH ('type' = 'iceberg', {self.options})")
        self.run("USE lake.sales")

    def run(self, statement: str) -> None:
        self.tables.execute_sql(statement).wait()

    def select(self, query: str) -> list[Any]:
        with self.tables.execute_sql(query).collect() as rows:
            return normalized(rows)

    def declare(self, name: str, columns: str) -> None:
        """Declare the table `t` again with other columns."""
        self.run(
            f"CREATE TEMPORARY TABLE {name} ({columns}) WITH ('connector' = 'iceberg', "
            "'catalog-name' = 'lake', 'catalog-database' = 'sales', 'catalog-table' = 't', "
            f"{self.options})"
        )


@pytest.fixture
def lake(tmp_path: Path) -> Lake:
    return Lake(tmp_path)


def plain(value: Any) -> Any:
    """Convert a value from flowyarn or Arrow so that structs and maps are lists."""
    if isinstance(value, dict):
        return [plain(item) for item in value.values()]
    if isinstance(value, Row | list | tuple):
        return [plain(item) for item in value]
    if isinstance(value, Instant):
        return EPOCH + datetime.timedelta(seconds=value.seconds, microseconds=value.nanos // 1000)
    if isinstance(value, datetime.datetime) and value.tzinfo is None:
        return value.replace(tzinfo=datetime.UTC)
    return value.bytes if isinstance(value, UUID) else value


def with_map_entries(value: Any) -> Any:
    """Convert the maps in a value from flowyarn to lists of entries, as Arrow returns them."""
    if isinstance(value, dict):
        return [(key, with_map_entries(item)) for key, item in value.items()]
    return [with_map_entries(item) for item in value] if isinstance(value, Row | list) else value


def normalized(rows: Any) -> list[Any]:
    values = rows.to_pylist() if isinstance(rows, pa.Table) else map(with_map_entries, rows)
    return sorted(map(plain, values), key=lambda row: row[0])


def random_value(rng: Random, kind: pa.DataType, nullable: bool = True) -> Any:
    number = rng.randrange(-99, 100)
    if nullable and rng.random() < 0.15:
        return None
    if pa.types.is_struct(kind):
        return {field.name: random_value(rng, field.type, field.nullable) for field in kind}
    if pa.types.is_map(kind):
        return [(key, random_value(rng, kind.item_type)) for key in "xy"[: rng.randrange(3)]]
    if pa.types.is_nested(kind):
        return [random_value(rng, kind.value_type) for _ in range(rng.randrange(3))]
    if pa.types.is_decimal(kind):
        return Decimal(number).scaleb(-kind.scale)
    if pa.types.is_temporal(kind):
        moment = EPOCH + datetime.timedelta(number, microseconds=number)
        if pa.types.is_timestamp(kind):
            return moment if kind.tz else moment.replace(tzinfo=None)
        return moment.date() if pa.types.is_date(kind) else moment.time()
    if kind == pa.uuid() or pa.types.is_fixed_size_binary(kind):
        return rng.randbytes(16 if kind == pa.uuid() else kind.byte_width)
    if pa.types.is_floating(kind):
        return number / 4
    return number if pa.types.is_integer(kind) else str(number)


def storage_type(kind: pa.DataType) -> pa.DataType:
    """Replace UUIDs with bytes, because PyArrow cannot build nested UUIDs from Python values."""
    if pa.types.is_struct(kind):
        return pa.struct([field.with_type(storage_type(field.type)) for field in kind])
    if pa.types.is_map(kind):
        return pa.map_(kind.key_type, storage_type(kind.item_type))
    if pa.types.is_nested(kind):
        return pa.list_(storage_type(kind.value_type))
    return pa.binary(16) if kind == pa.uuid() else kind


def random_rows(rng: Random, schema: pa.Schema, ids: Iterator[int]) -> pa.Table:
    """Return rows whose first column is a unique ID."""
    kind = pa.struct(list(schema))
    rows = [random_value(rng, kind, False) | {schema.names[0]: next(ids)} for _ in range(4)]
    return pa.Table.from_struct_array(pa.array(rows, storage_type(kind))).cast(schema)


# --------------------------------------------------------------------------------------- Iceberg


def random_type(rng: Random, ids: Iterator[int], depth: int) -> types.IcebergType:
    shape = rng.choice(["struct", "list", "map", ""]) if depth else ""
    if not shape:
        return rng.choice([*PRIMITIVES, *PRIMITIVES[:3]])
    struct = types.StructType(
        *[
            types.NestedField(next(ids), name, random_type(rng, ids, depth - 1))
            for name in rng.sample(NAMES, 3)
        ]
    )
    if shape == "list":
        return types.ListType(next(ids), struct, False)
    if shape == "map":
        return types.MapType(next(ids), types.StringType(), next(ids), struct, False)
    return struct


def structs(kind: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield the path and the fields of every struct in an Iceberg type."""
    if isinstance(kind, types.StructType):
        yield path, kind.fields
        for field in kind.fields:
            yield from structs(field.field_type, (*path, field.name))
    elif isinstance(kind, types.ListType):
        yield from structs(kind.element_type, (*path, "element"))
    elif isinstance(kind, types.MapType):
        yield from structs(kind.value_type, (*path, "value"))


def evolve_iceberg(rng: Random, table: Any) -> None:
    """Apply one random change to any struct. The column `id` is never changed."""
    path, fields = rng.choice(list(structs(table.schema().as_struct())))
    field = rng.choice([field for field in fields if field.name != "id"])
    unused = [name for name in NAMES if name not in [field.name for field in fields]]
    action = rng.choice(["rename", "rename", "drop", "add", "promote", "move"])
    with table.update_schema() as update:
        if action == "rename" and unused:
            update.rename_column((*path, field.name), rng.choice(unused))
        elif action == "drop" and len(fields) > 2:
            update.delete_column((*path, field.name))
        elif action == "add" and unused:
            update.add_column((*path, rng.choice(unused)), random_type(rng, count(1), 1))
        elif action == "move" and not path:
            update.move_after(field.name, "id")
        elif str(field.field_type) in PROMOTIONS:
            update.update_column((*path, field.name), PROMOTIONS[str(field.field_type)])


def without_empty_lists(value: Any) -> Any:
    """Replace empty lists with NULL, because pyiceberg confuses the two for lists of structs."""
    return (
        [without_empty_lists(item) for item in value] or None if isinstance(value, list) else value
    )


@pytest.mark.extended
@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_iceberg_random_evolution_matches_pyiceberg(seed: int, lake: Lake) -> None:
    rng, field_ids, row_ids = Random(seed), count(2), count()
    columns = [types.NestedField(1, "id", types.IntegerType())]
    columns += [
        types.NestedField(next(field_ids), name, random_type(rng, field_ids, 2)) for name in "abc"
    ]
    table = lake.catalog.create_table("sales.t", Schema(*columns))
    for step in range(4):
        table.append(random_rows(rng, schema_to_pyarrow(table.schema()), row_ids))
        for _ in range(8):
            evolve_iceberg(rng, table)
        if step == 1:
            table.update_spec().add_field("id", BucketTransform(2), "bucket").commit()
        if step == 2:
            table.update_schema().update_column("id", types.LongType()).commit()
    expected = without_empty_lists(normalized(table.scan().to_arrow()))
    assert without_empty_lists(lake.select("SELECT * FROM t")) == expected

    # Copy some rows. pyiceberg finds their values only if the nested field IDs are correct.
    table.update_schema().rename_column("id", "number").commit()
    others = ", ".join(table.schema().as_arrow().names[1:])
    lake.run(f"INSERT INTO t SELECT number + 100, {others} FROM t WHERE number >= 2")
    copies = [[row[0] + 100, *row[1:]] for row in expected[2:]]
    assert without_empty_lists(normalized(table.refresh().scan().to_arrow())) == expected + copies


@pytest.mark.extended
def test_iceberg_name_mapping_finds_nested_fields(lake: Lake, tmp_path: Path) -> None:
    data = pa.Table.from_pylist([{"id": 1, "items": [{"a": 1, "b": 2}], "s": {"a": "x"}}])
    parquet.write_table(data, tmp_path / "imported.parquet")
    table = lake.catalog.create_table("sales.t", data.schema)
    table.add_files([f"file://{tmp_path}/imported.parquet"])
    for old, new in [("items.element.a", "c"), ("items", "lines"), ("s.a", "z"), ("id", "k")]:
        table.update_schema().rename_column(old, new).commit()
    assert lake.select("SELECT * FROM t") == [[1, [[1, 2]], ["x"]]]
    lake.declare("keyed", "k BIGINT, PRIMARY KEY (k) NOT ENFORCED")
    lake.run("INSERT INTO keyed /*+ OPTIONS('upsert-enabled' = 'true') */ VALUES (1)")
    assert lake.select("SELECT * FROM t") == [[1, None, None]]


@pytest.mark.extended
def test_iceberg_defaults_apply_to_old_files_and_omitted_fields(lake: Lake) -> None:
    data = pa.Table.from_pylist([{"id": 1, "s": {"a": 1}}, {"id": 2, "s": None}])
    table = lake.catalog.create_table("sales.t", data.schema)
    table.append(data)
    day = datetime.date(2024, 2, 29)
    with table.update_schema() as update:
        update.add_column(("s", "unit"), types.StringType(), required=True, default_value="kg")
        update.add_column("since", types.DateType(), required=True, default_value=day)
        update.add_column("price", types.DecimalType(5, 2), default_value=Decimal("1.50"))
    table.update_schema().set_default_value(("s", "unit"), "g").commit()
    lake.declare("narrow", "id BIGINT, s ROW<a BIGINT>")
    lake.run("INSERT INTO narrow SELECT id + 2, s FROM narrow")
    structs = [[1, "kg"], None, [1, "g"], None]
    expected = [[number + 1, struct, day, Decimal("1.50")] for number, struct in enumerate(structs)]
    assert lake.select("SELECT * FROM t WHERE since = DATE '2024-02-29'") == expected
    assert normalized(table.refresh().scan("id > 2").to_arrow()) == expected[2:]


@pytest.mark.extended
def test_iceberg_stale_nested_name_is_rejected(lake: Lake) -> None:
    data = pa.Table.from_pylist([{"s": {"zip": "10115"}}])
    table = lake.catalog.create_table("sales.t", data.schema)
    table.append(data)
    table.update_schema().rename_column("s.zip", "postcode").commit()
    lake.declare("stale", "s ROW<zip STRING>")
    with pytest.raises(FlowyarnError, match="no nested field 'zip'"):
        lake.select("SELECT * FROM stale")
    with pytest.raises(FlowyarnError, match="has no field 'zip'"):
        lake.run("INSERT INTO stale SELECT ROW('1')")


@pytest.mark.extended
@pytest.mark.slow
@pytest.mark.parametrize("transform", [IdentityTransform(), BucketTransform(4)])
def test_iceberg_uuid_is_binary_or_string(transform: Any, lake: Lake) -> None:
    key = types.NestedField(1, "u", types.UUIDType(), required=True)
    table = lake.catalog.create_table("sales.t", Schema(key, types.NestedField(2, "n", "int")))
    table.update_spec().add_field("u", transform, "part").commit()
    lake.declare("strings", "u STRING, n INT, PRIMARY KEY (u) NOT ENFORCED")
    lake.run(f"INSERT INTO strings VALUES ('{FIRST}', 1), ('{SECOND}', 2)")
    expected = [[FIRST.bytes, 1], [SECOND.bytes, 2]]
    assert normalized(table.refresh().scan().to_arrow()) == expected
    assert lake.select("SELECT * FROM t") == expected
    lake.run(
        f"INSERT INTO strings /*+ OPTIONS('upsert-enabled' = 'true') */ VALUES ('{SECOND}', 3)"
    )
    assert lake.select(f"SELECT * FROM strings WHERE u = '{SECOND}'") == [[str(SECOND), 3]]


@pytest.mark.extended
def test_iceberg_partition_sources_may_be_nested_or_dropped(lake: Lake) -> None:
    data = pa.Table.from_pylist([{"id": 1, "old": "x", "s": {"id": 7}}])
    table = lake.catalog.create_table("sales.t", data.schema)
    table.update_spec().add_identity("old").commit()
    table.append(data)
    table.update_spec().remove_field("old").add_field("s.id", IdentityTransform(), "p").commit()
    table.update_schema().delete_column("old").commit()
    lake.run("INSERT INTO t SELECT 2, ROW(8)")
    assert lake.select("SELECT * FROM t WHERE id > 0") == [[1, [7]], [2, [8]]]
    assert [task.file.partition[0] for task in table.refresh().scan("id = 2").plan_files()] == [8]


@pytest.mark.slow
def test_iceberg_identity_partition_fills_missing_column(lake: Lake) -> None:
    day = datetime.date(1969, 12, 31)
    data = pa.table({"id": [1], "d": [day], "n": pa.array([5], pa.int32())})
    table = lake.catalog.create_table("sales.t", data.schema)
    table.update_spec().add_identity("d").add_identity("n").commit()
    table.append(data)
    (task,) = table.scan().plan_files()
    path = task.file.file_path.removeprefix("file://")
    parquet.write_table(parquet.ParquetFile(path).read(["id"]), path)
    table.update_schema().rename_column("d", "e").update_column("n", types.LongType()).commit()
    assert lake.select("SELECT * FROM t WHERE n = 5") == [[1, day, 5]]


@pytest.mark.slow
def test_iceberg_stream_follows_renamed_columns(lake: Lake) -> None:
    data = pa.table({"a": [1], "b": [-1]})
    table = lake.catalog.create_table("sales.t", data.schema)
    table.append(data)
    tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    tables.execute_sql(f"CREATE CATALOG lake WITH ('type' = 'iceberg', {lake.options})")
    hint = "/*+ OPTIONS('streaming' = 'true', 'monitor-interval' = '50 ms') */"
    with tables.execute_sql(f"SELECT * FROM lake.sales.t {hint} WHERE a > 0").collect() as rows:
        assert tuple(next(rows)) == (1, -1)
        for old, new in ["ac", "ba"]:
            table.update_schema().rename_column(old, new).commit()
        table.append(pa.table({"c": [2], "a": [-2]}))
        assert tuple(next(rows)) == (2, -2)


# ----------------------------------------------------------------------------------------- Delta

DELTA_TYPES = {
    "integer": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "string": pa.string(),
    "date": pa.date32(),
    "timestamp": pa.timestamp("us", "UTC"),
    "timestamp_ntz": pa.timestamp("us"),
    "decimal(5,2)": pa.decimal128(5, 2),
    "decimal(20,4)": pa.decimal128(20, 4),
}


def delta_field(name: str, kind: Any, ids: Iterator[int]) -> dict[str, Any]:
    number = next(ids)
    metadata = {"delta.columnMapping.id": number, "delta.columnMapping.physicalName": f"c{number}"}
    return {"name": name, "type": kind, "nullable": True, "metadata": metadata}


def random_delta_type(rng: Random, ids: Iterator[int], depth: int) -> Any:
    shape = rng.choice(["struct", "array", "map", ""]) if depth else ""
    if not shape:
        return rng.choice([name for name in DELTA_TYPES if name != "timestamp_ntz"])
    fields = [delta_field(name, random_delta_type(rng, ids, depth - 1), ids) for name in "abc"]
    struct = {"type": "struct", "fields": fields}
    if shape == "array":
        return {"type": shape, "elementType": struct, "containsNull": True}
    if shape == "map":
        return {"type": shape, "keyType": "string", "valueType": struct, "valueContainsNull": True}
    return struct


def delta_structs(kind: Any, is_item: bool = False) -> Iterator[tuple[list[Any], bool]]:
    """Yield the fields of every struct, and whether the struct is inside an array or a map."""
    if isinstance(kind, str):
        return
    if kind["type"] != "struct":
        yield from delta_structs(kind.get("elementType") or kind["valueType"], True)
        return
    yield kind["fields"], is_item
    for field in kind["fields"]:
        yield from delta_structs(field["type"], is_item)


def file_type(kind: Any, prefix: str = "") -> pa.DataType:
    """Return the type in a data file, with physical names that start with `prefix`."""
    if isinstance(kind, str):
        return DELTA_TYPES[kind]
    if kind["type"] == "array":
        return pa.list_(file_type(kind["elementType"], prefix))
    if kind["type"] == "map":
        return pa.map_(pa.string(), file_type(kind["valueType"], prefix))
    return pa.struct(
        [
            pa.field(
                prefix + field["metadata"]["delta.columnMapping.physicalName"],
                file_type(field["type"], prefix),
                metadata={"PARQUET:field_id": str(field["metadata"]["delta.columnMapping.id"])},
            )
            for field in kind["fields"]
        ]
    )


def commit_delta(
    directory: Path, schema: Any, mode: str, rows: pa.Table, features: tuple[str, ...] = ()
) -> None:
    """Commit a schema and a data file. deltalake cannot change a table with column mapping."""
    (directory / "_delta_log").mkdir(parents=True, exist_ok=True)
    version = len(list((directory / "_delta_log").iterdir()))
    path = directory / f"{version}.parquet"
    parquet.write_table(rows, path)
    names = ["columnMapping", *features]
    protocol = {"minReaderVersion": 3, "minWriterVersion": 7}
    configuration = {"delta.columnMapping.mode": mode, "delta.columnMapping.maxColumnId": "9999"}
    metadata = {"id": "t", "format": {"provider": "parquet", "options": {}}, "partitionColumns": []}
    ids = rows.column(0).to_pylist()
    statistics = {"numRecords": len(ids), "nullCount": {"c1": 0}}
    statistics |= {"minValues": {"c1": min(ids)}, "maxValues": {"c1": max(ids)}}
    added = {"path": path.name, "size": path.stat().st_size, "stats": json.dumps(statistics)}
    actions = [
        {"protocol": {**protocol, "readerFeatures": names, "writerFeatures": names}},
        {
            "metaData": metadata
            | {"schemaString": json.dumps(schema), "configuration": configuration}
        },
        {"add": added | {"partitionValues": {}, "modificationTime": version, "dataChange": True}},
    ]
    log_file = directory / "_delta_log" / f"{version:020}.json"
    log_file.write_text("\n".join(map(json.dumps, actions)))


def read_delta(directory: Path, row_filter: str | None = None) -> list[Any]:
    env = StreamExecutionEnvironment.create_local_environment(1)
    source = DeltaSource(str(directory), row_filter=row_filter)
    with env.from_source(source, None, "rows").execute_and_collect() as rows:
        return normalized(rows)


def read_with_deltalake(directory: Path) -> list[Any]:
    query = QueryBuilder().register("t", DeltaTable(directory))
    return normalized(pa.table(query.execute("SELECT * FROM t").read_all()))


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["name", "id"])
@pytest.mark.parametrize("seed", SEEDS)
def test_delta_random_evolution_matches_deltalake(seed: int, mode: str, tmp_path: Path) -> None:
    rng, ids, row_ids = Random(seed), count(1), count()
    columns = [delta_field("id", "long", ids)]
    columns += [delta_field(name, random_delta_type(rng, ids, 2), ids) for name in "abc"]
    schema = {"type": "struct", "fields": columns}
    for _ in range(4):
        for _ in range(6):
            fields, is_item = rng.choice(list(delta_structs(schema)))
            unused = [name for name in NAMES if name not in [field["name"] for field in fields]]
            # The first field is retained, because deltalake requires one common field per struct.
            position, action = rng.randrange(1, len(fields)), rng.choice(["rename", "drop", "add"])
            # deltalake cannot read files in which a struct in a map has other fields.
            if action == "rename" or is_item:
                fields[position]["name"] = rng.choice([*unused, fields[position]["name"]])
            elif action == "drop" and len(fields) > 2:
                del fields[position]
            elif unused:
                kind = random_delta_type(rng, ids, 1)
                fields.insert(position, delta_field(rng.choice(unused), kind, ids))
        rows = random_rows(rng, pa.schema(list(file_type(schema))), row_ids)
        commit_delta(tmp_path, schema, mode, rows)
    assert read_delta(tmp_path, "id >= 4") == read_with_deltalake(tmp_path)[4:]


def test_delta_id_mode_ignores_names_in_files(tmp_path: Path) -> None:
    ids = count(1)
    columns = [delta_field("id", "long", ids)]
    inner = {"type": "struct", "fields": [delta_field("a", "string", ids)]}
    schema = {"type": "struct", "fields": [*columns, delta_field("s", inner, ids)]}
    rows = pa.table([[1], [("x",)]], schema=pa.schema(list(file_type(schema, "other_"))))
    commit_delta(tmp_path, schema, "id", rows)
    assert read_delta(tmp_path) == [[1, ["x"]]]


@pytest.mark.slow
def test_delta_widened_types_are_converted(tmp_path: Path) -> None:
    changes = [
        ("integer", "long", 1, 1),
        ("integer", "double", 2, 2.0),
        ("integer", "decimal(20,4)", 3, Decimal("3.0000")),
        ("decimal(5,2)", "decimal(20,4)", Decimal("1.25"), Decimal("1.2500")),
        ("float", "double", 0.5, 0.5),
        ("date", "timestamp_ntz", EPOCH.date(), EPOCH),
    ]
    for step in range(2):
        ids = count(1)
        fields = [
            delta_field(NAMES[index], change[step], ids) for index, change in enumerate(changes)
        ]
        schema = {"type": "struct", "fields": fields}
        rows = pa.table([[change[2 + step]] for change in changes], names=list(NAMES))
        kinds = pa.schema(list(file_type(schema)))
        rows = rows.rename_columns(kinds.names).cast(kinds)
        commit_delta(tmp_path, schema, "name", rows, ("typeWidening", "timestampNtz"))
    old, new = read_delta(tmp_path, "a = 1")
    assert old == [change[3] for change in changes]
    assert repr(old) == repr(new)


@pytest.mark.slow
def test_delta_writes_extreme_values(lake: Lake, tmp_path: Path) -> None:
    lake.run(
        "CREATE TEMPORARY TABLE d (n DECIMAL(20, 0), valid_to TIMESTAMP(6)) "
        f"WITH ('connector' = 'delta', 'table-path' = '{tmp_path}/d')"
    )
    last = datetime.datetime.max
    lake.run(f"INSERT INTO d VALUES (CAST('{2**64 - 1}' AS DECIMAL(20, 0)), TIMESTAMP '{last}')")
    expected = [[2**64 - 1, plain(last)]]
    assert read_with_deltalake(tmp_path / "d") == expected
    assert lake.select(f"SELECT * FROM d WHERE valid_to = TIMESTAMP '{last}'") == expected


@pytest.mark.slow
def test_delta_append_only_table_rejects_changes(lake: Lake, tmp_path: Path) -> None:
    path = tmp_path / "d"
    write_deltalake(path, pa.table({"id": [1]}), configuration={"delta.appendOnly": "true"})
    lake.run(
        "CREATE TEMPORARY TABLE d (id BIGINT, PRIMARY KEY (id) NOT ENFORCED) "
        f"WITH ('connector' = 'delta', 'table-path' = '{path}')"
    )
    for target in ("OVERWRITE d", "INTO d /*+ OPTIONS('upsert-enabled' = 'true') */"):
        with pytest.raises(FlowyarnError, match=r"sets delta\.appendOnly"):
            lake.run(f"INSERT {target} VALUES (1)")
    # The property can also be set after the job has started.
    with pytest.raises(OutputTargetError, match=r"sets delta\.appendOnly"):
        DeltaCommitter(str(path), DeltaTable(path)).commit([Replacement("sink", 1, "", 0, ())])
    assert read_with_deltalake(path) == [[1]]
