"""The PostgreSQL type matrix: snapshot and WAL values are compared with the server's own answer."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import uuid4

import psycopg
import pytest
from database_server import DatabaseServer
from deadline import DEADLINE_S
from external_systems import with_clause
from processes import await_condition
from pyarrow import parquet

from flowyarn.common.time import Instant
from flowyarn.connectors.cdc.database import Change, Key, Start, Startup
from flowyarn.connectors.cdc.postgres.database import PostgresDatabase
from flowyarn.connectors.cdc.postgres.server import Server
from flowyarn.connectors.cdc.postgres.slot import ON_REQUEST, Slot
from flowyarn.connectors.cdc.rows import RowRecords, UnrepresentableValueError
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import ConfigurationError, JobFailedError
from flowyarn.records.data_types import DataType, DataTypes, RowField
from flowyarn.table import StreamTableEnvironment

pytestmark = pytest.mark.integration

STRING, INT, ARRAY = DataTypes.STRING(), DataTypes.INT(), DataTypes.ARRAY
STRINGS = ["", "NULL", " a,b ", "{\"ü\\'}", "two\nlines\t"]
NON_FINITE = ["NaN", "Infinity", "-Infinity"]
DATES = ["infinity", "-infinity", "0044-03-15 BC", "10000-01-01", "2024-02-29"]

#: Type -> edge values. Every type can be read as a string.
EDGE_VALUES: dict[str, list[str]] = {
    **dict.fromkeys(("text", "varchar", "bpchar", "name", "refcursor", "citext"), STRINGS),
    **dict.fromkeys(("int2", "int4", "int8"), ["0", "-32768"]),
    **dict.fromkeys(("oid", "xid", "cid", "xid8"), ["4294967295"]),
    **dict.fromkeys(("float4", "float8"), [*NON_FINITE, "-0", "1.2345678e30", "1e-40"]),
    **dict.fromkeys(("date", "timestamp", "timestamptz"), DATES),
    **dict.fromkeys(("int2vector", "oidvector"), ["1 2 3"]),
    **dict.fromkeys(("json", "jsonb"), ['{"b":  [1e2, null], "a": "ü\\n"}', "null"]),
    **dict.fromkeys(("inet", "cidr"), ["10.0.0.0/8", "::1"]),
    **dict.fromkeys(("macaddr", "macaddr8"), ["08:00:2b:01:02:03"]),
    **dict.fromkeys(("lseg", "path", "box", "polygon", "line"), ["(0.1,0),(1,1e100)"]),
    **dict.fromkeys(("txid_snapshot", "pg_snapshot"), ["10:20:14,15"]),
    **dict.fromkeys(("int4range", "int8range", "numrange"), ["empty", "(,5]"]),
    **dict.fromkeys(("daterange", "tsrange", "tstzrange"), ["[2024-03-01,infinity)"]),
    **dict.fromkeys(("int4multirange", "int8multirange", "nummultirange"), ["{[1,2),[5,)}", "{}"]),
    **dict.fromkeys(("datemultirange", "tsmultirange", "tstzmultirange"), ["{[2024-03-01,)}"]),
    **dict.fromkeys(("tsvector", "tsquery"), ["'a b'", "ü"]),
    **dict.fromkeys(("tid", "point"), ["(1,2)"]),
    "bool": ["true", "false"],
    "bytea": ["", "\\x00ff5c"],
    '"char"': ["a", ""],
    "numeric": [*NON_FINITE, "1e-1000", "1e1000", "0.00"],
    "money": ["-92233720368547758.08", "1234.5"],
    "time": ["24:00:00", "00:00:00.5"],
    "timetz": ["24:00:00-15:59", "01:02:03.4+05:45"],
    "interval": ["-178000000 years", "1 mon -2 days 00:00:00.000001"],
    '"bit"': ["0", "10110"],
    "varbit": ["", "101"],
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
    "xml": ["<a b='ü'>,</a>"],
    "circle": ["<(0,0),1.5>"],
    "aclitem": ["flow=r/flow"],
    "pg_lsn": ["FFFFFFFF/0"],
    "jsonpath": ['$.a[*] ? (@ == "b")'],
    "regproc": ["now"],
    "regprocedure": ["abs(int)"],
    "regoper": ["||/"],
    "regoperator": ["+(int,int)"],
    "regclass": ["pg_type"],
    "regcollation": ['"C"'],
    "regtype": ["int", "mood"],
    "regrole": ["flow"],
    "regnamespace": ["public"],
    "regconfig": ["english"],
    "regdictionary": ["simple"],
    "hstore": ['a=>NULL, "b c"=>"ü,"', ""],
    "ltree": ["a.b"],
    "mood": ["ok", "NULL", "so, so"],
    "pair": ['(1,"2024-03-01 12:00+02")', "(,)"],
    # A user-defined type with the name of a built-in type.
    "public.date": ["2024-01-01"],
}
#: Types that accept no input, because only the server creates their values.
INTERNAL_TYPES = {
    *("pg_node_tree", "pg_ndistinct", "pg_dependencies", "pg_mcv_list", "gtsvector"),
    *("pg_brin_bloom_summary", "pg_brin_minmax_multi_summary"),
}
USER_TYPES = """
CREATE EXTENSION hstore; CREATE EXTENSION citext; CREATE EXTENSION ltree;
CREATE TYPE mood AS ENUM ('ok', 'NULL', 'so, so'); CREATE TYPE pair AS (n int, at timestamptz);
CREATE TYPE public.date AS ENUM ('2024-01-01'); CREATE DOMAIN temper AS mood
"""

#: A type, its SQL type, the type as which the server returns the expected values, and edge values.
TYPED: list[tuple[str, DataType, str, list[str]]] = [
    ("bool", DataTypes.BOOLEAN(), "bool", ["false", "true"]),
    ("bit(1)", DataTypes.BOOLEAN(), "text{}::bool", ["0", "1"]),
    ("int4", DataTypes.BOOLEAN(), "bool", ["0", "1", "2", "-1"]),
    ("int2", DataTypes.SMALLINT(), "int2", ["-32768", "32767"]),
    ("int4", INT, "int4", ["-2147483648", "2147483647"]),
    ("int8", DataTypes.BIGINT(), "int8", [str(-(2**63)), str(2**63 - 1)]),
    ("oid", DataTypes.BIGINT(), "int8", ["4294967295"]),
    ("float4", DataTypes.FLOAT(), "float4", [*NON_FINITE, "-0", "0.375", "16777216"]),
    ("float8", DataTypes.DOUBLE(), "float8", [*NON_FINITE, "-0", "5e-324", "0.30000000000000004"]),
    ("numeric", DataTypes.DOUBLE(), "float8", [*NON_FINITE, "0.10"]),
    (
        "numeric",
        DataTypes.DECIMAL(38, 9),
        "numeric(38, 9)",
        ["9" * 29 + ".999999999", "-1e-9", "0"],
    ),
    ("money", DataTypes.DECIMAL(19, 2), "numeric", ["-92233720368547758.08", "1234.5"]),
    ("text", STRING, "text", STRINGS),
    ("char(3)", STRING, "bpchar", ["ü", ""]),
    ("bytea", DataTypes.BYTES(), "bytea", ["", "\\x00ff5c22"]),
    ("date", DataTypes.DATE(), "date", ["0001-01-01", "1582-10-10", "9999-12-31"]),
    ("time", DataTypes.TIME(6), "time", ["00:00", "23:59:59.999999"]),
    ("time", DataTypes.TIME(), "time", ["12:00:00.000001"]),
    ("timestamp", DataTypes.TIMESTAMP(3), "timestamp", ["2024-03-31 02:30:00.123456"]),
    ("timestamp", DataTypes.TIMESTAMP(), "timestamp", ["0001-01-01", "9999-12-31 23:59:59.999999"]),
    ("timestamptz", DataTypes.TIMESTAMP_LTZ(3), "timestamptz", ["1969-12-31 23:59:59.999999+00"]),
    (
        "timestamptz",
        DataTypes.TIMESTAMP_LTZ(),
        "timestamptz",
        ["0001-01-01 00:00+00", "1883-01-01 12:00+05:45", "9999-12-31 23:59:59.999999+00"],
    ),
]

UNUSUAL_SETTINGS = {
    "DateStyle": "SQL, DMY",
    "IntervalStyle": "sql_standard",
    "TimeZone": "Asia/Kathmandu",
    "bytea_output": "escape",
    "extra_float_digits": "-5",
    "lc_monetary": "POSIX",
}

#: Column name -> its PostgreSQL type, its SQL type, and a SQL expression for the value of each row.
Columns = Mapping[str, tuple[str, DataType, Sequence[str]]]


class Sandbox:
    """A new database with unusual settings, and a connection that overrides those settings."""

    def __init__(self, postgresql: DatabaseServer, encoding: str) -> None:
        self.name = f"d{uuid4().hex[:12]}"
        self._address = f"host=127.0.0.1 port={postgresql.port} user=flow"
        self.server = Server("127.0.0.1", postgresql.port, "flow", postgresql.password, self.name)
        with self._connect("flow") as connection:
            connection.execute(
                f"CREATE DATABASE {self.name} TEMPLATE template0 ENCODING '{encoding}' LOCALE 'C'"
            )
            for setting, value in UNUSUAL_SETTINGS.items():
                connection.execute(f"ALTER DATABASE {self.name} SET {setting} = '{value}'")
        self.connection = self._connect(self.name)
        self.connection.execute(
            "SET DateStyle = ISO; SET IntervalStyle = iso_8601; SET TimeZone = UTC; "
            "SET bytea_output = hex; SET extra_float_digits = 1"
        )

    def _connect(self, database: str) -> Any:
        return psycopg.connect(
            f"{self._address} dbname={database} client_encoding=UTF8",
            password=self.server.password,
            autocommit=True,
        )

    def drop(self) -> None:
        self.connection.close()
        Slot.of(self.name).release(self.server, ON_REQUEST)
        with self._connect("flow") as connection:
            connection.execute(f"DROP DATABASE {self.name} WITH (FORCE)")

    def create(self, columns: Columns, key: str = "id") -> None:
        definitions = ", ".join(f"{name} {column[0]}" for name, column in columns.items())
        self.connection.execute(
            f"DROP TABLE IF EXISTS t; CREATE TABLE t (id int, {definitions}, PRIMARY KEY ({key})); "
            "ALTER TABLE t REPLICA IDENTITY FULL"
        )

    def insert(self, columns: Columns, first_id: int = 0) -> int:
        """Insert the values of the columns, padded with NULLs, and return the number of rows."""
        count = max(len(values) for _, _, values in columns.values())
        for number in range(count):
            row = [[*values, *["NULL"] * count][number] for _, _, values in columns.values()]
            self.connection.execute(f"INSERT INTO t VALUES ({first_id + number}, {', '.join(row)})")
        return count

    def database(self, columns: Columns) -> PostgresDatabase:
        types = {"id": INT, **{name: column[1] for name, column in columns.items()}}
        selection = Selection((("public", "t"),), tuple(types))
        slot = Slot.of(self.name, replaces_existing=True)
        database = PostgresDatabase(self.server, selection, slot, declared_types=types)
        return database.for_source(self.name)

    def answer(self, expressions: Sequence[str]) -> list[tuple[Any, ...]]:
        """Query the table in the binary format, which the connector does not use."""
        query = f"SELECT id, {', '.join(expressions)} FROM t ORDER BY id"
        return list(self.connection.execute(query, binary=True))

    def declare(self, tables: StreamTableEnvironment, schema: str) -> None:
        options = {
            "connector": "postgres-cdc",
            "hostname": "127.0.0.1",
            "port": self.server.port,
            "username": "flow",
            "password": self.server.password,
            "database-name": self.name,
            "schema-name": "public",
            "table-name": "t",
            "slot.name": self.name,
        }
        tables.execute_sql(f"CREATE TABLE t {schema} {with_clause(options)}")


@pytest.fixture
def sandbox(postgresql: DatabaseServer, request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    sandbox = Sandbox(postgresql, getattr(request, "param", "UTF8"))
    yield sandbox
    sandbox.drop()


def literal(text: str, type_name: str) -> str:
    return f"$${text}$$::{type_name}"


def records_of(database: PostgresDatabase) -> RowRecords:
    return RowRecords([RowField(*column) for column in database.declared_types.items()], "flow")


def logged(database: PostgresDatabase, start: Start, count: int) -> list[Change]:
    changes: list[Change] = []
    end_s = time.monotonic() + DEADLINE_S
    with closing(database.open_log(start.tables, start.position)) as log:
        while len(changes) < count and time.monotonic() < end_s:
            if block := log.fetch():
                changes += block.changes
    assert len(changes) == count
    return changes


def comparable(value: Any) -> Any:
    """Return a form of a value that distinguishes types, scales and -0, and equates NaNs."""
    if isinstance(value, list):
        return list(map(comparable, value))
    if isinstance(value, Instant):
        since = timedelta(seconds=value.seconds, microseconds=value.nanos // 1000)
        value = datetime(1970, 1, 1, tzinfo=UTC) + since
    return None if value is None else f"{type(value).__name__} {value}"


def assert_equal(rows: Sequence[Any], expected: Sequence[Any], columns: Columns) -> None:
    for row, expected_row in zip(rows, expected, strict=True):
        for name, value, expected_value in zip(["id", *columns], row, expected_row, strict=True):
            assert comparable(value) == comparable(expected_value), columns.get(name, "id")[:2]


def check_snapshot_and_wal(sandbox: Sandbox, columns: Columns, answers: Sequence[str]) -> None:
    """Compare copied, inserted, updated and deleted rows with the result of `answers`."""
    sandbox.create(columns)
    database = sandbox.database(columns)
    start = database.prepare(Startup())
    count = sandbox.insert(columns)
    expected = sandbox.answer(answers)
    records, table = records_of(database), start.tables[0]
    (copied,) = database.read_chunk(table, None, None)
    assert_equal(records.copied(table, copied.rows).rows(), expected, columns)
    sandbox.connection.execute("UPDATE t SET id = id; DELETE FROM t")
    rows = records.changed(logged(database, start, 3 * count)).rows()
    four_times = [row for row in expected for _ in range(4)]
    assert_equal(sorted(rows, key=lambda row: row[0]), four_times, columns)


def test_matrix_covers_all_built_in_types(postgresql: DatabaseServer) -> None:
    rows = postgresql.query(
        "SELECT typname FROM pg_type WHERE typnamespace = 'pg_catalog'::regnamespace "
        "AND typtype NOT IN ('c', 'p') AND typoutput <> 'array_out'::regproc"
    )
    assert {name for (name,) in rows} - {name.strip('"') for name in EDGE_VALUES} <= INTERNAL_TYPES


@pytest.mark.parametrize("sandbox", ["UTF8", "LATIN1"], indirect=True)
def test_string_columns_contain_the_servers_text(sandbox: Sandbox) -> None:
    sandbox.connection.execute(USER_TYPES)
    columns: dict[str, tuple[str, DataType, Sequence[str]]] = {}
    answers: list[str] = []

    def add(type_name: str, declared: DataType, values: Sequence[str], answer: str) -> None:
        name = f"ü{len(columns)}"
        columns[name] = type_name, declared, values
        answers.append(f"CASE WHEN num_nulls({name}) = 0 THEN {answer.format(name)} END")

    for type_name, strings in EDGE_VALUES.items():
        values = [literal(text, type_name) for text in strings]
        text = "{0}::text" if type_name == "bool" else "concat({0})"
        add(type_name, STRING, values, text)
        # Spread the arrays over several rows, because a row must fit in a page.
        arrays = ["NULL"] * (6 + len(columns) % 4) + [f"ARRAY[{', '.join(values)}, NULL]"]
        if type_name in ("int2vector", "oidvector"):
            arrays[-1] = """'{"1 2",NULL}'"""
        add(f"{type_name}[]", STRING, arrays, "concat({0})")
        element = text.format("{0}[i]")
        add(
            f"{type_name}[]",
            ARRAY(STRING),
            arrays,
            f"ARRAY(SELECT CASE WHEN num_nulls({{0}}[i]) = 0 THEN {element} END "
            "FROM generate_subscripts({0}, 1) i)",
        )
    add("int[]", STRING, ["'[0:1][-1:-1]={{1},{2}}'"], "concat({0})")
    large = "(SELECT {} FROM generate_series(1, 3000) n)"
    add("text", STRING, [large.format("string_agg(md5(n::text), 'ü')")], "{0}")
    add("text[]", ARRAY(STRING), [large.format("array_agg(md5(n::text))")], "{0}")
    check_snapshot_and_wal(sandbox, columns, answers)


def typed_columns(sandbox: Sandbox) -> tuple[Columns, list[str]]:
    """Return the columns for `TYPED`, also in arrays and domains, and their expected values."""
    columns: dict[str, tuple[str, DataType, Sequence[str]]] = {}
    answers = []
    for number, (type_name, declared, answer_type, strings) in enumerate(TYPED):
        domain = f"d{number}"
        sandbox.connection.execute(
            f"CREATE DOMAIN {domain}_base AS {type_name}; CREATE DOMAIN {domain} AS {domain}_base; "
            f"CREATE DOMAIN {domain}_list AS {domain}[]"
        )
        values = [literal(text, type_name) for text in strings]
        array = f"ARRAY[{', '.join(values)}, NULL]"
        for column_type, column_declared, column_values in (
            (type_name, declared, values),
            (domain, declared, values),
            (f"{type_name}[]", ARRAY(declared), [array, "'{}'"]),
            (f"{domain}[]", ARRAY(declared), ["'{}'", array]),
            (f"{domain}_list", ARRAY(declared), ["NULL", "'{NULL}'", array]),
            (f"{type_name}[]", ARRAY(ARRAY(declared)), [*["NULL"] * 3, f"ARRAY[{array}, {array}]"]),
        ):
            name = f"c{len(columns)}"
            columns[name] = column_type, column_declared, column_values
            suffix = "[]" if column_declared.name == "ARRAY" else ""
            answers.append(f"{name}::{type_name}{suffix}::{answer_type.format(suffix)}{suffix}")
    return columns, answers


def test_typed_columns_equal_the_servers_values(sandbox: Sandbox) -> None:
    check_snapshot_and_wal(sandbox, *typed_columns(sandbox))


def test_array_of_array_domain_is_a_nested_array(sandbox: Sandbox) -> None:
    sandbox.connection.execute("CREATE DOMAIN words AS text[]")
    columns = {"v": ("words[]", ARRAY(ARRAY(STRING)), ["""'{"{a,\\"b c\\"}",NULL,"{}"}'"""])}
    sandbox.create(columns)
    sandbox.insert(columns)
    database = sandbox.database(columns)
    (copied,) = database.read_chunk(database.prepare(Startup()).tables[0], None, None)
    assert copied.rows == [(0, [["a", "b c"], None, []])]


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg")
def test_typed_columns_reach_iceberg_unchanged(sandbox: Sandbox, tmp_path: Path) -> None:
    from pyiceberg.catalog.sql import SqlCatalog

    columns, answers = typed_columns(sandbox)
    sandbox.create(columns)
    count = sandbox.insert(columns)
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    env.enable_checkpointing(200)
    tables = StreamTableEnvironment.create(env)
    definitions = ", ".join(f"{name} {column[1]}" for name, column in columns.items())
    schema = f"(id INT, {definitions}, PRIMARY KEY (id) NOT ENFORCED)"
    sandbox.declare(tables, schema)
    uri = f"sqlite:{tmp_path}/catalog.db"
    options = {"type": "iceberg", "catalog-type": "jdbc", "uri": f"jdbc:{uri}"}
    tables.execute_sql(f"CREATE CATALOG lake {with_clause({**options, 'warehouse': tmp_path})}")
    tables.execute_sql("CREATE DATABASE lake.db")
    tables.execute_sql(f"CREATE TABLE lake.db.t {schema} WITH ('write.upsert.enabled' = 'true')")
    client = tables.execute_sql("INSERT INTO lake.db.t SELECT * FROM t").get_job_client()
    assert client is not None
    catalog = SqlCatalog("lake", uri=uri.replace(":", ":///", 1))

    def lake_rows() -> list[tuple[Any, ...]]:
        """Read the data files. No row is updated, so the equality deletes match nothing."""
        if client.get_job_status().result().name == "FAILED":
            client.get_job_execution_result().result()
        table = catalog.load_table("db.t")
        snapshot = table.current_snapshot()
        rows = [
            tuple(row.values())
            for manifest in (snapshot.manifests(table.io) if snapshot else ())
            for entry in manifest.fetch_manifest_entry(table.io)
            if entry.data_file.content == 0
            for row in parquet.read_table(
                entry.data_file.file_path.removeprefix("file://")
            ).to_pylist()
        ]
        return sorted(rows, key=lambda row: row[0])

    try:
        await_condition(lambda: len(lake_rows()) == count)
        sandbox.insert(columns, count)
        await_condition(lambda: len(lake_rows()) == 2 * count)
        assert_equal(lake_rows(), sandbox.answer(answers), columns)
    finally:
        client.cancel().result()
        catalog.engine.dispose()


def test_unrepresentable_values_fail_in_snapshot_and_wal(sandbox: Sandbox) -> None:
    decimal = DataTypes.DECIMAL(5, 2)
    cases = [
        *[("date", DataTypes.DATE(), text) for text in DATES[:4]],
        *[("timestamp", DataTypes.TIMESTAMP(), text) for text in DATES[:4]],
        *[("timestamptz", DataTypes.TIMESTAMP_LTZ(), text) for text in DATES[:4]],
        *[("numeric", decimal, text) for text in (*NON_FINITE, "1000", "0.001", "1e100000")],
        ("timestamp", DataTypes.TIMESTAMP(), "0001-12-31 01:02:03.123456 BC"),
        ("timestamptz", DataTypes.TIMESTAMP_LTZ(), "0001-12-31 01:02:03.123456+00 BC"),
        ("time", DataTypes.TIME(6), "24:00:00"),
        ("int8", INT, "2147483648"),
        ("int8", DataTypes.DOUBLE(), str(2**53 + 1)),
        ("float8", DataTypes.FLOAT(), "1e300"),
        ("varbit", DataTypes.BOOLEAN(), "10"),
        ("date[]", ARRAY(DataTypes.DATE()), "{infinity}"),
        ("int[]", ARRAY(INT), "[0:1]={1,2}"),
        ("int[]", ARRAY(ARRAY(INT)), "{1}"),
        ("text[]", ARRAY(STRING), "{{a},{b}}"),
        ("text[]", ARRAY(ARRAY(STRING)), '{"{a}"}'),
    ]
    columns = {
        f"c{number}": (type_name, declared, [*["NULL"] * number, literal(text, type_name)])
        for number, (type_name, declared, text) in enumerate(cases)
    }
    sandbox.create(columns)
    database = sandbox.database(columns)
    start = database.prepare(Startup())
    changes = logged(database, start, sandbox.insert(columns))
    records, table = records_of(database), start.tables[0]
    (copied,) = database.read_chunk(table, None, None)
    for name, row, change in zip(columns, copied.rows, changes, strict=True):
        message = f"column '{name}' of table public.t has a value that cannot be converted"
        with pytest.raises(UnrepresentableValueError, match=message):
            records.copied(table, [row])
        with pytest.raises(UnrepresentableValueError, match=message):
            records.changed([change])


def test_unconvertible_columns_are_rejected_before_the_slot_is_created(sandbox: Sandbox) -> None:
    sandbox.connection.execute(USER_TYPES)
    for type_name, declared, hint in (
        ("text", INT, "STRING"),
        ("text", ARRAY(STRING), "STRING"),
        ("bool", INT, "BOOLEAN"),
        ("bit(8)", DataTypes.BOOLEAN(), "STRING"),
        ("timestamp", DataTypes.DATE(), "TIMESTAMP(6)"),
        ("timetz", DataTypes.TIME(), "STRING"),
        ("public.date", DataTypes.DATE(), "STRING"),
        ("int[]", INT, "ARRAY<INT>"),
        ("mood[]", ARRAY(INT), "ARRAY<STRING>"),
        ("hstore", DataTypes.MAP(STRING, STRING), "STRING"),
    ):
        columns = {"v": (type_name, declared, ())}
        sandbox.create(columns)
        with pytest.raises(ConfigurationError, match=r"column 'v' of table public\.t has") as error:
            sandbox.database(columns).prepare(Startup())
        assert error.value.hint == f"declare the column as {hint}"
    for type_name, declared, key, message in (
        ("int GENERATED ALWAYS AS (id * 2) STORED", INT, "id", "no replicated column 'v'"),
        ("int[]", ARRAY(INT), "v", r"key column 'v' has type integer\[\]"),
    ):
        columns = {"v": (type_name, declared, ())}
        sandbox.create(columns, key)
        with pytest.raises(ConfigurationError, match=message):
            sandbox.database(columns).prepare(Startup())
    slots = "SELECT 1 FROM pg_replication_slots WHERE database = current_database()"
    assert not sandbox.connection.execute(slots).fetchall()


def test_sql_job_fails_for_an_unconvertible_column(sandbox: Sandbox) -> None:
    sandbox.create({"v": ("uuid", INT, ())})
    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.get_execution_environment())
    sandbox.declare(tables, "(id INT, v INT, PRIMARY KEY (id) NOT ENFORCED)")
    with pytest.raises(JobFailedError, match="has type uuid, which cannot be converted to INT"):
        list(tables.execute_sql("SELECT * FROM t").collect())


@pytest.mark.extended
def test_keys_are_assigned_to_the_chunks_that_contain_them(sandbox: Sandbox) -> None:
    sandbox.connection.execute(USER_TYPES)
    for type_name, declared, strings in (
        ("char(3)", STRING, ["aa", "ab", "ac", "b"]),
        ("bit(3)", STRING, ["000", "001", "010"]),
        ("int", STRING, ["9", "10", "-1"]),
        ("real", DataTypes.FLOAT(), ["0.1", "1.1", *NON_FINITE]),
        ("numeric", DataTypes.DOUBLE(), ["2", "10", *NON_FINITE]),
        ("date", STRING, DATES),
        ("timestamptz", DataTypes.TIMESTAMP_LTZ(), DATES),
        ("bytea", DataTypes.BYTES(), ["", "\\x00", "\\xff"]),
        ("citext", STRING, ["a", "B", "c"]),
        ("mood", STRING, EDGE_VALUES["mood"]),
        ("temper", STRING, EDGE_VALUES["mood"]),
        ('varchar(3) COLLATE "C"', STRING, ["a", "B"]),
        ("int[]", STRING, ["{9}", "{10}", "{9,1}"]),
        ("pair", STRING, ["(9,)", "(10,)", "(-1,)"]),
        ("regclass", STRING, ["pg_type", "pg_class", "pg_proc"]),
    ):
        columns = {"v": (type_name, declared, [literal(text, type_name) for text in strings])}
        sandbox.create(columns, "v")
        database = replace(sandbox.database(columns), chunk_rows=1)
        start = database.prepare(Startup())
        table = start.tables[0]
        changes = logged(database, start, sandbox.insert(columns))
        ids = [row[0] for row in sandbox.connection.execute("SELECT id FROM t ORDER BY v")]
        bounds: list[Key] = []
        finished = False
        while not finished:
            more, finished = database.split_into_chunks(table, bounds[-1] if bounds else None)
            bounds += more
        chunks = [
            [row[0] for copied in database.read_chunk(table, low, high) for row in copied.rows]
            for low, high in zip([None, *bounds], [*bounds, None], strict=True)
        ]
        assert chunks == [*[[row_id] for row_id in ids], []], type_name
        keys = [table.key_of(change.after or ()) for change in changes]
        with closing(database.open_log(start.tables, start.position)) as log:
            ranks = log.ranks(table, bounds, keys)
        assert ranks == [ids.index(row_id) for row_id in range(len(ids))], type_name
