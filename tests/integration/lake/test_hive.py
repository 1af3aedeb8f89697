"""Tests of SQL on tables in a real Hive Metastore, using data files written by pyarrow."""

from __future__ import annotations

import datetime
import os
import random
from collections.abc import Iterator
from decimal import Decimal
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from hive import MetastoreServer, add_partition, register, storage, write
from services import service_directory

from flowyarn.errors import FlowyarnError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.table.catalog import HiveCatalog

pytestmark = pytest.mark.integration

_DEFAULT = "__HIVE_DEFAULT_PARTITION__"


@pytest.fixture
def directory() -> Iterator[Path]:
    """Yield a directory for tables in which the server can create subdirectories."""
    with service_directory() as path:
        path.chmod(0o777)
        yield path


@pytest.fixture
def tables(metastore: MetastoreServer) -> TableEnvironment:
    """Return a table environment with the catalog `hive`."""
    session = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    session.execute_sql(
        f"CREATE CATALOG hive WITH ('type' = 'hive', 'hive-conf-dir' = '{metastore.conf_dir}')"
    )
    return session


def rows(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    """Return the rows of a query in a deterministic order."""
    with tables.execute_sql(query).collect() as result:
        return sorted([tuple(row) for row in result], key=repr)


@pytest.mark.extended
def test_partitions_are_read_from_metastore_locations(
    metastore: MetastoreServer, tables: TableEnvironment, directory: Path
) -> None:
    database = metastore.new_database(directory)
    columns = [("id", "bigint"), ("note", "string")]
    register(
        metastore.client,
        database,
        "orders",
        storage("parquet", f"file:{directory}/orders", columns),
        [("day", "string"), ("hour", "int")],
    )
    places = {("2026-12-21", "7"): "elsewhere/a", ("2026-12-22", "23"): "b", (_DEFAULT, "1"): "c"}
    for number, (values, place) in enumerate(places.items()):
        # The second partition has a different format, and all files lack a column of the table.
        form = "orc" if number == 1 else "parquet"
        write(form, directory / place / "part-0", pa.table({"ID": [number, number + 10]}))
        files = storage(form, f"file:{directory}/{place}", columns)
        add_partition(metastore.client, database, "orders", values, files)
    missing = storage("parquet", f"file:{directory}/gone", columns)
    add_partition(metastore.client, database, "orders", ("2026-12-23", "0"), missing)
    (directory / "gone").rmdir()

    name = f"hive.{database}.orders"
    assert rows(tables, f"SELECT * FROM {name}") == [
        (0, None, "2026-12-21", 7),
        (1, None, "2026-12-22", 23),
        (10, None, "2026-12-21", 7),
        (11, None, "2026-12-22", 23),
        (12, None, None, 1),
        (2, None, None, 1),
    ]
    # Corrupt the files of two partitions to verify that pruned partitions are not read.
    for place in ("elsewhere/a", "c"):
        (directory / place / "part-0").write_text("no Parquet")
    late = f"SELECT id FROM {name} WHERE day >= '2026-12-22' AND hour > 22"
    assert rows(tables, late) == [(1,), (11,)]
    assert rows(tables, f"SELECT COUNT(*) FROM {name} WHERE hour IN (22, 23)") == [(2,)]
    computed = f"SELECT id FROM {name} WHERE MOD(hour, 10) = 3 OR RIGHT(day, 2) LIKE '_3'"
    assert rows(tables, computed) == [(1,), (11,)]
    assert "partitions=[2 of 4]" in tables.explain_sql(computed)
    with pytest.raises(FlowyarnError, match="cannot be read as Parquet"):
        rows(tables, f"SELECT id FROM {name}")


def test_catalog_supports_the_sql_statements_use_show_describe_and_select(
    metastore: MetastoreServer, tables: TableEnvironment, directory: Path
) -> None:
    database = metastore.new_database(directory)
    columns = [("id", "int"), ("tags", "array<string>")]
    layout = {"field.delim": ",", "collection.delim": ";"}
    files = storage("text", f"file:{directory}/t", columns, **layout)
    register(metastore.client, database, "t", files, parameters={"skip.header.line.count": "1"})
    (directory / "t" / "a.csv").write_text("id,tags\n1,a;b\n2\n")

    tables.execute_sql("USE CATALOG hive")
    assert tables.get_current_database() == "default"
    assert database in tables.list_databases()
    tables.execute_sql(f"USE {database}")
    assert rows(tables, "SHOW TABLES") == [("t",)]
    assert rows(tables, "DESCRIBE t")[0][:2] == ("id", "INT")
    (created,) = rows(tables, "SHOW CREATE TABLE t")[0]
    assert "'connector' = 'hive'" in created
    assert rows(tables, "SELECT * FROM t") == [(1, ["a", "b"]), (2, None)]
    with pytest.raises(FlowyarnError, match="table 'u' does not exist"):
        tables.execute_sql("SELECT * FROM u")


def test_unsupported_hive_tables_are_listed_but_not_readable(
    metastore: MetastoreServer, tables: TableEnvironment, directory: Path
) -> None:
    database, client = metastore.new_database(directory), metastore.client
    columns = [("id", "int")]
    plain = storage("orc", f"file:{directory}/a", columns)
    inserts = {"transactional": "true", "transactional_properties": "insert_only"}
    register(client, database, "changes", plain, parameters=inserts, table_type="MANAGED_TABLE")
    view = storage("text", "", columns)
    view.location = None
    register(client, database, "v", view, table_type="VIRTUAL_VIEW")
    sequence = storage("text", f"file:{directory}/s", columns)
    sequence.input_format = "org.apache.hadoop.mapred.SequenceFileInputFormat"
    register(client, database, "s", sequence)
    union = storage("orc", f"file:{directory}/u", [("u", "uniontype<int,string>")])
    register(client, database, "u", union)
    assert rows(tables, f"SHOW TABLES FROM hive.{database}") == [
        ("changes",),
        ("s",),
        ("u",),
        ("v",),
    ]
    for name, reason in {
        "changes": "is a transactional Hive table",
        "v": "is a Hive view",
        "s": "has an unsupported storage format",
        "u": "has an unsupported Hive type",
    }.items():
        with pytest.raises(FlowyarnError, match=reason):
            rows(tables, f"SELECT * FROM hive.{database}.{name}")


_MAKERS: dict[str, tuple[pa.DataType, Any]] = {
    "tinyint": (pa.int8(), lambda dice: dice.randint(-128, 127)),
    "int": (pa.int32(), lambda dice: dice.randint(-(2**31), 2**31 - 1)),
    "bigint": (pa.int64(), lambda dice: dice.randint(-(2**63), 2**63 - 1)),
    "double": (pa.float64(), lambda dice: dice.uniform(-1e6, 1e6)),
    "boolean": (pa.bool_(), lambda dice: dice.random() < 0.5),
    "string": (
        pa.string(),
        lambda dice: "".join(dice.choices("abc ,;'\"äß€", k=dice.randint(0, 9))),
    ),
    "date": (
        pa.date32(),
        lambda dice: datetime.date(2026, 1, 1) + datetime.timedelta(dice.randint(0, 999)),
    ),
    "timestamp": (
        pa.timestamp("us"),
        lambda dice: (
            datetime.datetime(2026, 1, 1) + datetime.timedelta(microseconds=dice.randrange(10**15))
        ),
    ),
    "decimal(12,3)": (
        pa.decimal128(12, 3),
        lambda dice: Decimal(dice.randint(-(10**11), 10**11)).scaleb(-3),
    ),
}
_KEYS = {"string": "k{}", "int": "{}", "date": "2026-01-0{}"}


def _random_table(
    metastore: MetastoreServer, database: str, directory: Path, seed: int
) -> tuple[str, list[tuple[Any, ...]], list[str]]:
    """Create a table with random columns and partitions.

    Returns:
        The table's name, rows and column names.
    """
    dice, name = random.Random(seed), f"t{seed}"
    types = {f"c{i}": dice.choice(list(_MAKERS)) for i in range(dice.randint(1, 6))}
    key = dice.choice(list(_KEYS))
    form = dice.choice(["parquet", "orc", "text"])
    columns = list(types.items())
    files = storage(form, f"file:{directory}/{name}", columns)
    register(metastore.client, database, name, files, [("k", key)])
    expected: list[tuple[Any, ...]] = []
    for number in range(1, dice.randint(2, 5)):
        form = dice.choice(["parquet", "orc", "text"])
        place = directory / name / dice.choice([f"k={number}", f"x/{number}"])
        text = _KEYS[key].format(number)
        value = {"string": str, "int": int, "date": datetime.date.fromisoformat}[key](text)
        add_partition(
            metastore.client, database, name, [text], storage(form, f"file:{place}", columns)
        )
        for part in range(dice.randint(0, 3)):
            count = dice.choice([1, 7, 2000])
            columns_of_part = {
                column: pa.array(
                    [
                        None if dice.random() < 0.1 else _MAKERS[type_name][1](dice)
                        for _ in range(count)
                    ],
                    _MAKERS[type_name][0],
                )
                for column, type_name in types.items()
            }
            table = pa.table(columns_of_part)
            write(form, place / f"{part}", table)
            expected += [(*row.values(), value) for row in table.to_pylist()]
    return name, expected, [*types, "k"]


@pytest.mark.extended
@pytest.mark.parametrize(
    "seeds", [range(4), pytest.param(range(4, 60), marks=pytest.mark.extended)]
)
def test_random_tables_are_read_correctly(
    metastore: MetastoreServer, tables: TableEnvironment, directory: Path, seeds: range
) -> None:
    database = metastore.new_database(directory)
    for seed in seeds:
        name, expected, columns = _random_table(metastore, database, directory, seed)
        tables.get_config().set("parallelism.default", str(1 + seed % 3))
        read = rows(tables, f"SELECT * FROM hive.{database}.{name}")
        assert read == sorted(expected, key=repr), f"seed {seed}"
        if not expected:
            continue
        key = expected[0][-1]
        literal = {str: f"'{key}'", int: str(key)}.get(type(key), f"DATE '{key}'")
        query = f"SELECT {columns[0]} FROM hive.{database}.{name} WHERE k > {literal}"
        matching = [row[:1] for row in expected if row[-1] > key]
        assert rows(tables, query) == sorted(matching, key=repr), f"seed {seed}, WHERE"


def _session(metastore: MetastoreServer) -> TableEnvironment:
    """Return a new table environment that registers the catalog through PyFlink's API."""
    session = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    session.register_catalog("hive", HiveCatalog("hive", None, metastore.conf_dir))
    session.use_catalog("hive")
    return session


@pytest.mark.extended(except_for=["parquet"])
@pytest.mark.parametrize("form", ["parquet", "text"])
def test_ddl_and_inserts_are_visible_to_other_sessions(
    metastore: MetastoreServer, tables: TableEnvironment, directory: Path, form: str
) -> None:
    database = f"made_{form}_{directory.name.replace('-', '_')}".lower()
    tables.execute_sql(
        f"CREATE DATABASE hive.{database} WITH ('hive.database.location-uri' = 'file:{directory}')"
    )
    tables.execute_sql(
        f"CREATE TABLE hive.{database}.t (id BIGINT, Note STRING, ts TIMESTAMP(3), k INT) "
        f"PARTITIONED BY (k) WITH ('connector' = 'hive', 'format' = '{form}', "
        f"'path' = 'file:{directory}/t', "
        "'sink.partition-commit.policy.kind' = 'metastore,success-file')"
    )
    with pytest.raises(FlowyarnError, match="already"):
        tables.execute_sql(f"CREATE TABLE hive.{database}.t (id INT) WITH ('connector' = 'hive')")
    time = datetime.datetime(2026, 12, 21, 10, 11, 12, 500_000)
    expected = [(1, "a", time, 1), (2, None, None, 1), (3, "b,'c\"", time, None)]
    values = "(1, 'a', TIMESTAMP '2026-12-21 10:11:12.5', 1), (2, NULL, NULL, 1), "
    values += "(3, 'b,''c\"', TIMESTAMP '2026-12-21 10:11:12.5', NULL)"
    tables.execute_sql(f"INSERT INTO hive.{database}.t VALUES {values}").wait()

    other = _session(metastore)
    other.use_database(database)
    assert rows(other, "SELECT * FROM t") == expected
    partitions = metastore.client.partitions(database, "t")
    assert sorted([partition.values for partition in partitions]) == [["1"], [_DEFAULT]]
    assert (directory / "t" / "k=1" / "_SUCCESS").exists()
    # Changes made in this session are also visible in the first session.
    other.execute_sql("ALTER TABLE t ADD more DOUBLE")
    other.execute_sql("ALTER TABLE t RENAME TO u")
    other.execute_sql(
        "INSERT OVERWRITE u PARTITION (k = 1) SELECT 4, 'd', CAST(NULL AS TIMESTAMP), 0.5"
    ).wait()
    assert rows(tables, f"SELECT id, more FROM hive.{database}.u") == [(3, None), (4, 0.5)]
    with pytest.raises(FlowyarnError, match="has tables: u"):
        tables.execute_sql(f"DROP DATABASE hive.{database}")
    other.execute_sql("DROP TABLE u")
    assert rows(tables, f"SHOW TABLES FROM hive.{database}") == []
    tables.execute_sql(f"DROP DATABASE hive.{database}")
    assert database not in metastore.client.databases()


def test_text_table_has_plain_decimals(metastore: MetastoreServer, directory: Path) -> None:
    tables, name = _session(metastore), f"decimals_{directory.name.replace('-', '_')}".lower()
    tables.execute_sql(
        f"CREATE TABLE {name} (a DECIMAL(5, 2), b DECIMAL(9, 8), c ARRAY<DECIMAL(5, 2)>) "
        f"WITH ('connector' = 'hive', 'format' = 'text', 'path' = 'file:{directory}/t')"
    )
    tables.execute_sql(f"INSERT INTO {name} VALUES (100.00, 0.00000001, ARRAY[100.00])").wait()
    (file,) = (directory / "t").glob("part-*")
    assert file.read_text() == "100.00\x010.00000001\x01100.00\n"


def test_non_hive_table_definitions_are_stored_as_flink_properties_in_metastore(
    metastore: MetastoreServer, tables: TableEnvironment, directory: Path
) -> None:
    database = metastore.new_database(directory)
    tables.execute_sql(
        f"CREATE TABLE hive.{database}.lines (id INT, twice AS id * 2) "
        f"WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = '{directory}/lines')"
    )
    tables.execute_sql(f"INSERT INTO hive.{database}.lines VALUES (1), (2)").wait()
    assert rows(_session(metastore), f"SELECT * FROM {database}.lines") == [(1, 2), (2, 4)]
    table = metastore.client.table(database, "lines")
    assert table is not None and table.parameters is not None
    assert table.parameters["flink.connector"] == "filesystem"
    assert table.parameters["flink.schema.1.expr"] == "id * 2"
    tables.execute_sql(f"ALTER TABLE hive.{database}.lines SET ('csv.field-delimiter' = ';')")
    table = metastore.client.table(database, "lines")
    assert table is not None and (table.parameters or {})["flink.csv.field-delimiter"] == ";"
    tables.execute_sql(f"DROP TABLE hive.{database}.lines")
    assert metastore.client.tables(database) == []


def test_streaming_read_discovers_new_partitions(
    metastore: MetastoreServer, directory: Path
) -> None:
    database, columns = metastore.new_database(directory), [("id", "int")]
    files = storage("orc", f"file:{directory}/t", columns)
    register(metastore.client, database, "t", files, [("k", "int")])

    def add(number: int) -> None:
        place = directory / f"p{number}"
        write("orc", place / "a", pa.table({"id": [number]}))
        files = storage("orc", f"file:{place}", columns)
        add_partition(metastore.client, database, "t", [str(number)], files)

    add(1)
    session = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    session.register_catalog("hive", HiveCatalog("hive", database, metastore.conf_dir))
    options = "'streaming-source.enable' = 'true', 'streaming-source.monitor-interval' = '100 ms'"
    result = session.execute_sql(f"SELECT * FROM hive.{database}.t /*+ OPTIONS({options}) */")
    with result.collect() as result_rows:
        for number in (1, 2, 3):
            assert tuple(next(result_rows)) == (number, number)
            add(number + 1)


@pytest.mark.extended
def test_lookup_join_reads_all_partitions_or_the_latest(
    metastore: MetastoreServer, directory: Path
) -> None:
    database, columns = metastore.new_database(directory), [("note", "string"), ("id", "int")]
    files = storage("orc", f"file:{directory}/t", columns)
    register(metastore.client, database, "t", files, [("dt", "string")])
    session = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    session.register_catalog("hive", HiveCatalog("hive", database, metastore.conf_dir))
    streaming = "'streaming-source.enable' = 'true'"
    latest = f"{streaming}, 'streaming-source.partition.include' = 'latest'"

    def add(day: str) -> None:
        write("orc", directory / day / "a", pa.table({"note": ["unused"], "id": [1]}))
        files = storage("orc", f"file:{directory}/{day}", columns)
        add_partition(metastore.client, database, "t", [day], files)

    def days(options: str, condition: str = "TRUE") -> list[str]:
        query = (
            "SELECT t.dt FROM (SELECT 1 AS id, PROCTIME() AS p) AS o "
            f"JOIN hive.{database}.t /*+ OPTIONS({options}) */ FOR SYSTEM_TIME AS OF o.p AS t "
            f"ON t.id = o.id AND {condition}"
        )
        return [day for (day,) in rows(session, query)]

    with pytest.raises(FlowyarnError, match="has no partition"):
        days(latest)
    add("2026-9-30")
    add("2026-10-1")
    assert days("'lookup.join.cache.ttl' = '1 h'") == ["2026-10-1", "2026-9-30"]
    assert days(latest) == ["2026-9-30"]
    assert days(latest, "t.dt = '2026-10-1'") == []
    assert days(f"{latest}, 'streaming-source.partition-order' = 'partition-time'") == ["2026-10-1"]
    add("2026-8-1")  # the last partition by neither name nor time, and not by the Metastore's time
    add("2026-7-1")
    os.utime(directory / "2026-8-1", (2**31 - 1, 2**31 - 1))
    for key in ("streaming-source.partition-order", "streaming-source.consume-order"):
        assert days(f"{latest}, '{key}' = 'create-time'") == ["2026-8-1"]
    scan = f"/*+ OPTIONS({streaming}, 'streaming-source.partition-order' = 'create-time') */"
    with session.execute_sql(f"SELECT dt FROM hive.{database}.t {scan}").collect() as scanned:
        assert len({row[0] for row in islice(scanned, 4)}) == 4
    with pytest.raises(FlowyarnError, match="requires both"):
        days(streaming)
    with pytest.raises(FlowyarnError, match="reads all partitions"):
        rows(session, f"SELECT * FROM hive.{database}.t /*+ OPTIONS({latest}) */")


def test_delta_table_registered_in_metastore_can_be_queried_by_name(
    metastore: MetastoreServer, tables: TableEnvironment, directory: Path
) -> None:
    import deltalake

    deltalake.write_deltalake(str(directory / "t"), pa.table({"id": [1, 2], "k": ["a", "b"]}))
    database = metastore.new_database(directory)
    # Register the table as Spark does. The real columns are stored in the Delta log.
    files = storage("parquet", f"file:{directory}/t-__PLACEHOLDER__", [("col", "array<string>")])
    assert files.serde is not None
    files.serde.parameters = {"path": f"file:{directory}/t"}
    provider = {"spark.sql.sources.provider": "delta"}
    register(metastore.client, database, "t", files, parameters=provider)
    assert rows(tables, f"SELECT k, id FROM hive.{database}.t") == [("a", 1), ("b", 2)]
