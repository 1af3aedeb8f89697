"""Comparison of the jdbc connector with Flink's. See tests/flink/README.md."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from functools import cache
from typing import Any, Final
from uuid import uuid4

import pytest
from database_server import DatabaseServer

from flowyarn.connectors.jdbc.database import Database
from flowyarn.errors import OutputError
from tests.flink.conformance import Difference, LikeFlink
from tests.flink.engines import ERROR, Engine

pytestmark = pytest.mark.integration


def on_both(table: Mapping[str, Any]) -> dict[str, Any]:
    return {f"{prefix}-{name}": case for prefix in ("pg", "my") for name, case in table.items()}


#: Test ID -> accepted difference.
DIFFERENCES: Final[dict[str, Difference]] = {
    **on_both(
        {
            "numbers-as-string": Difference(
                "jdbc-declared-types",
                [
                    ["-1", "1.0", "0.1", "1.5000000000", "true", "2024-01-02", "01:02:00"],
                    [None, "1.0E-5", None, "1.00E-8", None, None, None],
                    [None, "1.0E10", "1.0E10", "0E-10", "false", None, "01:02:03"],
                    [None, None, None, None, None, None, None],
                ],
            )
        }
    ),
    **on_both(
        {
            "other-number-types": Difference(
                "jdbc-declared-types", [[1, 2, "3.0", 4.5], [None, None, None, None]]
            )
        }
    ),
    **on_both(
        {"date-as-timestamp": Difference("jdbc-declared-types", [["2024-01-02T00:00"], [None]])}
    ),
    **on_both({"integer-overflow": Difference("jdbc-integer-overflow", ERROR)}),
    **on_both({"time-fraction": Difference("jdbc-fractional-seconds", [["01:02:03.456"], [None]])}),
    "my-write-timestamps": Difference(
        "jdbc-fractional-seconds",
        [
            ["1969-12-31 23:59:59.987654", "1969-12-31 23:59:59", None],
            ["2024-01-02 03:04:00.000000", "2024-01-02 03:04:00", "\x00'\\"],
            [None, None, None],
        ],
    ),
    "pg-timestamps-as-string": Difference(
        "jdbc-declared-types",
        [
            ["1969-12-31 23:59:59.987654", None],
            ["2024-01-02 03:04:00.0", "2024-01-01 18:04:05.12"],
            [None, None],
        ],
    ),
    "my-timestamps-as-string": Difference(
        "jdbc-declared-types",
        [
            ["1969-12-31T23:59:59.987654", None],
            ["2024-01-02T03:04", "2024-01-02 03:04:00.0"],
            ["2024-01-02T03:04:05.100", None],
            [None, None],
        ],
    ),
    "pg-timestamp-ltz": Difference("jdbc-declared-types", [["2024-01-01T18:04:05Z"], [None]]),
    "pg-objects-as-string": Difference(
        "jdbc-declared-types",
        [
            [
                "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
                '{"a":  1.0}',
                '{"a": 1.0, "b": "é"}',
                "10.0.0.1",
                "[1,4)",
                "(1.5,2.5)",
            ],
            [None, "null", None, "10.0.0.1/8", None, None],
            [None, None, None, None, None, None],
        ],
    ),
    "pg-interval-as-string": Difference(
        "jdbc-declared-types", [["-00:01:30"], ["1 year 2 mons 3 days 04:05:06.5"], [None]]
    ),
    "pg-arrays-as-string": Difference(
        "jdbc-declared-types",
        [
            ["{1,NULL}", '{a,"b c","","NULL","\\"",é}', "{t,f}", "{1,0.5}"],
            ["{{1},{2}}", None, None, None],
            ["{}", None, None, None],
            [None, None, None, None],
        ],
    ),
    "pg-object-arrays": Difference(
        "jdbc-declared-types",
        [[["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"], ['{"a": true}']], [None, None]],
    ),
    "pg-write-string-to-int": Difference("jdbc-declared-types", [["12"], [None]]),
    "pg-write-array": Difference("jdbc-declared-types", [["{1,2}"], [None]]),
    "my-write-server-time-zone": Difference(
        "jdbc-server-time-zone", [["2024-01-02 03:04:00"], [None]]
    ),
    "pg-more-partitions-than-values": Difference("jdbc-accepted-options", [[1], [2]]),
    "pg-unknown-driver": Difference("jdbc-accepted-options", [[1], [2], [4], [5]]),
    "my-qualified-name": Difference("jdbc-accepted-options", [[1]]),
    "my-subquery": Difference("jdbc-accepted-options", [[2]]),
    "pg-partial-without-limit": Difference(
        "jdbc-accepted-options", [[1, "Ann"], [1, "Ann"], [2, "ann"]]
    ),
}


@cache
def database_of(server: DatabaseServer) -> Database:
    """Return a shared connection factory, whose later connections are faster than its first."""
    return Database(server.options(), OutputError)


class Jdbc:
    """A database server and the comparison with Flink for one test case."""

    def __init__(self, server: DatabaseServer, like_flink: LikeFlink, case: str) -> None:
        self.server = server
        self.is_postgresql = server.kind == "postgresql"
        self._like_flink = like_flink
        self._difference = DIFFERENCES.get(case)

    def query(self, sql: str) -> list[Any]:
        """Execute and commit a statement, and return its rows, if any."""
        with closing(database_of(self.server).connect()) as connection:
            cursor = connection.cursor()
            cursor.execute(sql)
            rows = list(cursor.fetchall()) if cursor.description else []
            connection.commit()
        return rows

    def create(self, columns: str, rows: str = "") -> str:
        """Create a database table and return its name."""
        name = f"t{uuid4().hex[:12]}"
        self.query(f"CREATE TABLE {name} ({columns})")
        if rows:
            self.query(f"INSERT INTO {name} VALUES {rows}")
        return name

    def declare(self, name: str, columns: str, options: Mapping[str, str | None] = {}) -> str:
        """Return the DDL of the table `t`. The option `?` contains the URL's properties."""
        url = self.server.url.replace("jdbc:mariadb:", "jdbc:mysql:")
        # With TLS, each connection to MariaDB would load the system's certificates.
        properties = options.get("?") or ("" if self.is_postgresql else "useSSL=false")
        all_options = {
            "connector": "jdbc",
            "url": f"{url}?{properties}" if properties else url,
            "table-name": name,
            "username": "flow",
            "password": self.server.password,
            **options,
            "?": None,
        }
        pairs = [f"'{key}' = '{value}'" for key, value in all_options.items() if value is not None]
        return f"CREATE TABLE t ({columns}) WITH ({', '.join(pairs)})"

    def contents(self, name: str, columns: str) -> list[list[Any]]:
        """Return the sorted rows of a database table, formatted by the database."""
        text_type = "TEXT" if self.is_postgresql else "CHAR"
        casts = ", ".join([f"CAST({column} AS {text_type})" for column in columns.split(", ")])
        return sorted(map(list, self.query(f"SELECT {casts} FROM {name}")), key=str)

    def compare(self, observe: Any) -> None:
        self._like_flink(observe, self._difference)

    def compare_rows(self, *statements: str, **arguments: Any) -> None:
        self.compare(lambda engine: engine.rows(*statements, **arguments))


@pytest.fixture
def jdbc(
    request: pytest.FixtureRequest,
    like_flink: LikeFlink,
    postgresql: DatabaseServer,
    mariadb: DatabaseServer,
) -> Jdbc:
    """PostgreSQL if the ID of the test case starts with `pg`, and MariaDB otherwise."""
    case = request.node.callspec.id
    return Jdbc(postgresql if case.startswith("pg") else mariadb, like_flink, case)


def cases(table: Mapping[str, Any]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("case", table.values(), ids=list(table))


def lookup_query(columns: str, condition: str, keys: str, kind: str = "") -> str:
    return f"""SELECT {columns} FROM (SELECT k, PROCTIME() AS p FROM (VALUES {keys}) AS v(k)) AS e
        {kind} JOIN t FOR SYSTEM_TIME AS OF e.p ON {condition}"""


def strings(*values: str) -> str:
    return ", ".join([f"(CAST('{value}' AS STRING))" for value in values])


MOMENTS: Final = ("'2024-01-02 03:04:00'", "'1969-12-31 23:59:59.987654'")
ZERO_DATES: Final = [
    ("date", "DATE", "'0000-00-00'"),
    ("datetime", "TIMESTAMP(0)", "'0000-00-00 00:00:00'"),
    ("timestamp(3) NULL", "TIMESTAMP(3)", "'0000-00-00 00:00:00'"),
]

#: Columns as (database type, declared type, *literals), optionally after the URL's properties.
READS: Final[dict[str, list[Any]]] = {
    **on_both(
        {
            "numbers": [
                ("smallint", "SMALLINT", "-32768", "32767"),
                ("int", "INT", "-2147483648", "2147483647"),
                ("bigint", "BIGINT", "-9223372036854775808", "9223372036854775807"),
                ("float4", "FLOAT", "0.1", "-3.4e38", "1.17549e-38"),
                ("float8", "DOUBLE", "0.1", "1.7976931348623157e308", "5e-324"),
                ("boolean", "BOOLEAN", "TRUE", "FALSE"),
                ("decimal(38, 18)", "DECIMAL(38, 18)", "-" + "9" * 20 + "." + "9" * 18, "0"),
            ],
            "decimal-scale": [
                ("decimal(10, 4)", "DECIMAL(5, 2)", "1.005", "-1.005", "999.995", "123456", "2"),
                ("decimal(65, 30)", "DECIMAL(38, 2)", "1" * 35 + "." + "5" * 30),
            ],
            "strings": [
                ("text", "STRING", "''", "'Größe 😀'", "' a '", "'%s ?'"),
                ("char(5)", "STRING", "'a'", "''"),
                ("varchar(9)", "CHAR(3)", "'a'", "'abcdef'"),
                ("varchar(9)", "VARCHAR(3)", "'abcdef'"),
            ],
            "dates": [
                ("date", "DATE", "'0001-01-01'", "'9999-12-31'", "'1969-12-31'"),
                ("time", "TIME", "'00:00:00'", "'23:59:59'"),
            ],
            "time-fraction": [("time(6)", "TIME(3)", "'01:02:03.456789'")],
            "numbers-as-string": [
                ("int", "STRING", "-1"),
                ("float8", "STRING", "1", "1e10", "0.00001"),
                ("float4", "STRING", "0.1", "1e10"),
                ("decimal(20, 10)", "STRING", "1.5", "0", "0.00000001"),
                ("boolean", "STRING", "TRUE", "FALSE"),
                ("date", "STRING", "'2024-01-02'"),
                ("time(3)", "STRING", "'01:02:00'", "'01:02:03.5'"),
            ],
            "narrower-integers": [("int", "SMALLINT", "7"), ("int", "TINYINT", "-7")],
            "integer-overflow": [("int", "TINYINT", "300")],
            "other-number-types": [
                ("int", "BIGINT", "1"),
                ("bigint", "INT", "2"),
                ("int", "DECIMAL(5, 1)", "3"),
                ("decimal(5, 1)", "DOUBLE", "4.5"),
            ],
            "date-as-timestamp": [("date", "TIMESTAMP(3)", "'2024-01-02'")],
            "word-as-int": [("text", "INT", "'one'")],
            "word-as-boolean": [("text", "BOOLEAN", "'maybe'")],
            "fraction-as-int": [("decimal(5, 1)", "INT", "1.5")],
            "number-as-date": [("int", "DATE", "1")],
        }
    ),
    "pg-timestamps": [
        ("timestamp", "TIMESTAMP(6)", *MOMENTS, "'0001-01-01'", "'9999-12-31 23:59:59.999999'"),
        ("timestamptz", "TIMESTAMP(6)", "'2024-01-02 03:04:05+09'"),
    ],
    "pg-timestamps-as-string": [
        ("timestamp", "STRING", *MOMENTS),
        ("timestamptz", "STRING", "'2024-01-02 03:04:05.12+09'"),
    ],
    "pg-timestamp-precision": [("timestamp", "TIMESTAMP(3)", *MOMENTS)],
    "pg-timestamp-ltz": [("timestamptz", "TIMESTAMP_LTZ(3)", "'2024-01-02 03:04:05+09'")],
    "pg-special-floats": [("float8", "DOUBLE", "'NaN'", "'-Infinity'")],
    "pg-decimal-nan": [("numeric", "DECIMAL(5, 2)", "'NaN'")],
    "pg-bytes-and-bits": [
        ("bytea", "BYTES", "''", r"'\x00ff'"),
        ("bit(1)", "BOOLEAN", "B'0'", "B'1'"),
    ],
    "pg-money": [("money", "DOUBLE", "12.5", "-3")],
    "pg-time-zone": [("timetz", "TIME", "'10:00:00+02'")],
    "pg-objects-as-string": [
        ("uuid", "STRING", "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'"),
        ("json", "STRING", """'{"a":  1.0}'""", "'null'"),
        ("jsonb", "STRING", """'{"b": "é", "a":  1.0}'"""),
        ("inet", "STRING", "'10.0.0.1'", "'10.0.0.1/8'"),
        ("int4range", "STRING", "'[1,3]'"),
        ("point", "STRING", "'(1.5,2.5)'"),
    ],
    "pg-interval-as-string": [("interval", "STRING", "'14 months 3 days 04:05:06.5'", "'-90 s'")],
    "pg-arrays-as-string": [
        ("int[]", "STRING", "'{1,NULL}'", "'{}'", "'{{1},{2}}'"),
        ("text[]", "STRING", r"""'{a,"b c","","NULL","\"",é}'"""),
        ("bool[]", "STRING", "'{t,f}'"),
        ("float8[]", "STRING", "'{1,0.5}'"),
    ],
    "pg-arrays": [
        ("int[]", "ARRAY<INT>", "'{1,NULL}'", "'{}'"),
        ("text[]", "ARRAY<STRING>", """'{a,"b c",NULL}'"""),
        ("numeric[]", "ARRAY<DECIMAL(4, 1)>", "'{1.25,2}'"),
        ("date[]", "ARRAY<DATE>", "'{2024-01-02}'"),
        ("timestamptz[]", "ARRAY<TIMESTAMP(6)>", "'{2024-01-02 03:04:05+09}'"),
    ],
    "pg-object-arrays": [
        ("uuid[]", "ARRAY<STRING>", "'{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}'"),
        ("jsonb[]", "ARRAY<STRING>", """ARRAY['{"a": true}'::jsonb]"""),
    ],
    "my-unsigned": [
        ("tinyint", "TINYINT", "-128"),
        ("tinyint unsigned", "SMALLINT", "255"),
        ("smallint unsigned", "INT", "65535"),
        ("mediumint", "INT", "-8388608"),
        ("int unsigned", "BIGINT", "4294967295"),
        ("bigint unsigned", "DECIMAL(20, 0)", "18446744073709551615"),
    ],
    "my-bytes-and-bits": [
        ("blob", "BYTES", "''", "x'00ff'"),
        ("binary(3)", "BYTES", "'a'"),
        ("bit(1)", "BOOLEAN", "0", "1"),
        ("bit(12)", "BYTES", "258"),
        ("tinyint(1)", "BOOLEAN", "2", "-1", "-2"),
    ],
    "my-tiny-int-is-no-bit": [
        "tinyInt1isBit=false",
        ("tinyint(1)", "INT", "2"),
    ],
    "my-timestamps": [
        ("datetime(6)", "TIMESTAMP(6)", *MOMENTS, "'9999-12-31 23:59:59.999999'"),
        ("timestamp(3) NULL", "TIMESTAMP(3)", "'2024-01-02 03:04:05.678'"),
    ],
    "my-timestamps-as-string": [
        ("datetime(6)", "STRING", *MOMENTS, "'2024-01-02 03:04:05.1'"),
        ("timestamp NULL", "STRING", MOMENTS[0]),
    ],
    "my-objects-as-string": [
        ("enum('a', 'b')", "STRING", "'b'"),
        ("set('a', 'b')", "STRING", "'b,a'"),
        ("json", "STRING", """'{"a":  1.0}'"""),
        ("text CHARACTER SET latin1", "STRING", "'Müller €'"),
    ],
    "my-year": [("year", "DATE", "2024")],
    "my-year-is-no-date": ["yearIsDateType=false", ("year", "SMALLINT", "2024")],
    "my-time-above-one-day": [("time", "TIME", "'25:00:00'")],
    "my-negative-time": [("time", "TIME", "'-01:00:00'")],
    "my-zero-date": ZERO_DATES[:1],
    "my-zero-date-to-null": ["zeroDateTimeBehavior=CONVERT_TO_NULL", *ZERO_DATES],
    "my-zero-date-legacy-value": ["zeroDateTimeBehavior=convertToNull", *ZERO_DATES],
    "my-zero-date-rounded": ["zeroDateTimeBehavior=round", *ZERO_DATES],
    "my-zero-month": ["zeroDateTimeBehavior=convertToNull", ("date", "DATE", "'2024-00-10'")],
}


def spread(columns: list[Any]) -> tuple[dict[str, str], str, str, list[list[str]]]:
    """Return the options, both column lists and the rows of a case. The last row is all NULL."""
    options = {"?": columns[0]} if isinstance(columns[0], str) else {}
    columns = columns[len(options) :]
    stored, declared = (
        ", ".join([f"c{index} {column[side]}" for index, column in enumerate(columns)])
        for side in (0, 1)
    )
    rows = [
        [column[position] if position < len(column) else "NULL" for column in columns]
        for position in range(2, max(map(len, columns)) + 1)
    ]
    return options, stored, declared, rows


@pytest.mark.extended(
    except_for=[
        "*-numbers",
        "*-overflow",
        "pg-timestamps",
        "pg-money",
        "my-unsigned",
        "my-year-is-no-date",
        "my-zero-month",
    ]
)
@cases(READS)
def test_scan_converts_values(jdbc: Jdbc, case: list[Any]) -> None:
    options, stored, declared, rows = spread(case)
    name = jdbc.create(stored, ", ".join([f"({', '.join(row)})" for row in rows]))
    jdbc.compare_rows(jdbc.declare(name, declared, options), "SELECT * FROM t")


#: The literals are cast to the declared type.
WRITES: Final[dict[str, list[Any]]] = {
    **on_both(
        {
            "write-values": [
                ("smallint", "TINYINT", "-128"),
                ("bigint", "BIGINT", "'-9223372036854775808'"),
                ("float4", "FLOAT", "0.1"),
                ("float8", "DOUBLE", "0.1", "'1.7976931348623157e308'"),
                ("boolean", "BOOLEAN", "TRUE", "FALSE"),
                ("decimal(38, 18)", "DECIMAL(38, 18)", "'0.000000000000000001'", "'0'"),
                ("text", "STRING", "''", "'Größe 😀'", r"'a''\ %s ?'"),
                ("date", "DATE", "'0001-01-01'", "'9999-12-31'"),
                ("time", "TIME", "'23:59:59'"),
            ],
            "write-other-types": [
                ("float8", "FLOAT", "0.1"),
                ("decimal(20, 12)", "FLOAT", "0.1"),
                ("text", "FLOAT", "0.1"),
                ("decimal(5, 1)", "DECIMAL(5, 2)", "1.25", "-1.25"),
                ("text", "DECIMAL(20, 10)", "'0.00000001'", "'0'"),
                ("int", "BIGINT", "1"),
                ("text", "INT", "1"),
                ("text", "BOOLEAN", "TRUE"),
                ("date", "TIMESTAMP(3)", "'2024-01-02 23:04:05'"),
            ],
            "write-double-to-int": [
                ("int", "DOUBLE", "2.5", "3.5"),
                ("text", "DOUBLE", "2", "0.5"),
            ],
            "write-too-long": [("varchar(2)", "STRING", "'abc'")],
            "write-overflow": [("smallint", "INT", "70000")],
            "write-null": [("int NOT NULL", "INT")],
            "write-nan": [("float8", "DOUBLE", "'NaN'")],
            "write-string-to-int": [("int", "STRING", "'12'")],
        }
    ),
    "pg-write-timestamps": [
        ("timestamp", "TIMESTAMP(6)", *MOMENTS),
        ("timestamp(0)", "TIMESTAMP(6)", *MOMENTS),
        ("timestamptz", "TIMESTAMP(3)", *MOMENTS),
        ("bytea", "BYTES", "x'00ff'"),
    ],
    "pg-write-unspecified-strings": [
        "stringtype=unspecified",
        ("jsonb", "STRING", """'{"a":1}'"""),
        ("uuid", "STRING", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"),
    ],
    "pg-write-array": [("int[]", "ARRAY<INT>", "ARRAY[1, 2]")],
    "my-write-timestamps": [
        ("datetime(6)", "TIMESTAMP(6)", *MOMENTS),
        ("datetime", "TIMESTAMP(6)", *MOMENTS),
        ("blob", "BYTES", "x'00275c'"),
    ],
    "my-write-server-time-zone": [
        "serverTimezone=Asia/Shanghai",
        ("datetime", "TIMESTAMP(0)", MOMENTS[0]),
    ],
}


@pytest.mark.extended(
    except_for=["pg-write-values", "pg-write-nan", "my-write-overflow", "pg-write-array"]
)
@cases(WRITES)
def test_sink_converts_values(jdbc: Jdbc, case: list[Any]) -> None:
    options, stored, declared, rows = spread(case)
    types = [column[1] for column in case[len(options) :]]
    values = ", ".join([f"({', '.join(map('CAST({} AS {})'.format, row, types))})" for row in rows])
    names = ", ".join([f"c{index}" for index in range(len(types))])

    def observe(engine: Engine) -> Any:
        name = jdbc.create(stored)
        table = jdbc.declare(name, declared, {**options, "sink.max-retries": "0"})
        return engine.rows(table, f"INSERT INTO t VALUES {values}") or jdbc.contents(name, names)

    jdbc.compare(observe)


PEOPLE: Final = "id INT, name VARCHAR(9), code CHAR(4), price DECIMAL(6, 3), born DATE"
PEOPLE_DECLARED: Final = "id INT, name STRING, code STRING, price DECIMAL(6, 1), born DATE"
PEOPLE_ROWS: Final = """(1, 'Ann', 'a', 1.54, '2000-01-01'), (2, 'ann', 'A', 1.5, '2001-01-01'),
    (3, 'Änn ', 'b', 2, NULL), (4, 'Bob', 'a%', NULL, NULL), (5, NULL, NULL, 3, '1999-01-01')"""


def people(jdbc: Jdbc, options: Mapping[str, str | None] = {}) -> str:
    return jdbc.declare(jdbc.create(PEOPLE, PEOPLE_ROWS), PEOPLE_DECLARED, options)


def partitions(count: int, lower: int, upper: int) -> dict[str, str]:
    return {
        "scan.partition.column": "id",
        "scan.partition.num": str(count),
        "scan.partition.lower-bound": str(lower),
        "scan.partition.upper-bound": str(upper),
    }


CONDITIONS: Final = (
    "name = 'ann'",
    "'ann' <> name",
    "name > 'B'",
    "name IN ('ANN', 'Bob')",
    "name NOT IN ('ANN', 'Bob')",
    "name LIKE 'a%'",
    "name NOT LIKE 'a%'",
    "NOT (name = 'ann' OR id = 4)",
    "name = 'ann' OR name IS NULL",
    "name = 'ann' AND MOD(id, 2) = 1",
    "name = 'ann' OR MOD(id, 5) = 0",
    "UPPER(name) = 'ann'",
    "name = 'a''?%\\'",
    "code = 'a'",
    "code < name",
    "price = 1.5",
    "id BETWEEN 2 AND 4 AND price IS NOT NULL",
    "born >= DATE '2000-01-01'",
)


@pytest.mark.extended(except_for=["pg-always", "my-always"])
@cases(on_both({"always": {}, "never": {"filter.handling.policy": "never"}}))
def test_filters_are_evaluated_by_the_database(jdbc: Jdbc, case: dict[str, str]) -> None:
    table = people(jdbc, case)
    query = " UNION ALL ".join(
        [f"SELECT {number}, id FROM t WHERE {text}" for number, text in enumerate(CONDITIONS)]
    )
    jdbc.compare_rows(table, query)


SCAN_OPTIONS: Final[dict[str, Mapping[str, str | None]]] = {
    **on_both(
        {
            "partitions": partitions(2, 2, 4),
            "fetch-size-0": {"scan.fetch-size": "0"},
            "fetch-size-2": {"scan.fetch-size": "2", "scan.auto-commit": "false"},
            "unknown-property": {"?": "charset=utf8&noSuchProperty=1"},
            "no-timeouts": {"?": "connectTimeout=0&socketTimeout=0"},
            "wrong-password": {"password": "wrong"},
        }
    ),
    "pg-more-partitions-than-values": partitions(9, 1, 3),
    "pg-empty-partition-range": partitions(2, 4, 2),
    "pg-no-partitions": partitions(0, 1, 3),
    "pg-incomplete-partitions": {"scan.partition.column": "id"},
    "pg-negative-fetch-size": {"scan.fetch-size": "-1"},
    "pg-invalid-auto-commit": {"scan.auto-commit": "maybe"},
    "pg-invalid-policy": {"filter.handling.policy": "sometimes"},
    "pg-compatible-mode": {"compatible-mode": "mysql"},
    "pg-driver": {"driver": "org.postgresql.Driver", "connection.max-retry-timeout": "5 s"},
    "pg-unknown-driver": {"driver": "no.such.Driver"},
    "pg-short-retry-timeout": {"connection.max-retry-timeout": "500 ms"},
    "pg-negative-retries": {"sink.max-retries": "-1"},
    "pg-no-table-name": {"table-name": None},
    "pg-properties": {"?": "sslmode=disable&reWriteBatchedInserts=true&ApplicationName=a%20b"},
    "my-streaming-fetch-size": {"scan.fetch-size": "-2147483648"},
    "my-driver": {"driver": "com.mysql.cj.jdbc.Driver"},
    "my-properties": {
        "?": "useSSL=false&useUnicode=true&characterEncoding=UTF-8&serverTimezone=GMT%2B8"
        "&autoReconnect=true&failOverReadOnly=false&rewriteBatchedStatements=true"
        "&allowPublicKeyRetrieval=true&useCursorFetch=true&verifyServerCertificate=false"
    },
    "my-other-encoding": {"?": "characterEncoding=GBK"},
    "my-unknown-encoding": {"?": "characterEncoding=nothing"},
    "my-preferred-tls": {"?": "useSSL=true"},
    "my-required-tls": {"?": "useSSL=true&requireSSL=true"},
    "my-invalid-zero-date-behavior": {"?": "zeroDateTimeBehavior=maybe"},
}


@pytest.mark.extended(
    except_for=[
        "pg-partitions",
        "my-partitions",
        "pg-more-partitions-than-values",
        "pg-invalid-policy",
        "pg-no-table-name",
        "my-unknown-encoding",
    ]
)
@cases(SCAN_OPTIONS)
def test_scan_options(jdbc: Jdbc, case: dict[str, str]) -> None:
    jdbc.compare_rows(people(jdbc, case), "SELECT id FROM t WHERE id <> 3")


@pytest.mark.extended(
    except_for=["pg-schema", "pg-folded-names", "my-column-case", "my-session-variables"]
)
@cases(
    {
        "pg-schema": ("{schema}.{name}", "id INT", {}),
        "pg-current-schema": ("{name}", "id INT", {"?": "currentSchema=absent,%20{schema}"}),
        "pg-current-schema-and-options": (
            "{name}",
            "id INT",
            {"?": "currentSchema={schema}&options=-c%20statement_timeout=90000"},
        ),
        "pg-folded-names": ("{schema}.{upper}", "ID INT, userName STRING", {}),
        "pg-quoted-names": ('"{schema}"."{name}"', '`"id"` INT', {}),
        "pg-subquery": ("(SELECT id + 1 AS id FROM {schema}.{name}) s", "id INT", {}),
        "my-column-case": ("{name}", "ID INT, username STRING", {}),
        "my-qualified-name": ("flow.{name}", "id INT", {}),
        "my-subquery": ("(SELECT id + 1 AS id FROM {name}) s", "id BIGINT", {}),
        "my-session-variables": (
            "{name}_mode",
            "mode STRING",
            {"?": "sessionVariables=lc_time_names=de_DE,wait_timeout=99"},
        ),
    }
)
def test_names(jdbc: Jdbc, case: tuple[str, str, dict[str, str]]) -> None:
    name = jdbc.create("id INT, userName TEXT", "(1, 'Ann')")
    if jdbc.is_postgresql:
        jdbc.query(f"CREATE SCHEMA s{name}; ALTER TABLE {name} SET SCHEMA s{name}")
    else:
        jdbc.query(f"CREATE VIEW {name}_mode AS SELECT DAYNAME('2024-01-01') AS mode")
    names = {"name": name, "schema": f"s{name}", "upper": name.upper()}
    options = {key: value.format(**names) for key, value in case[2].items()}
    jdbc.compare_rows(jdbc.declare(case[0].format(**names), case[1], options), "SELECT * FROM t")


@pytest.mark.extended(except_for=["pg-scan-table", "pg-sink-column", "my-lookup-column"])
@cases(
    on_both(
        {
            f"{use}-{missing}": (missing, statement)
            for missing in ("table", "column")
            for use, statement in {
                "scan": "SELECT * FROM t",
                "lookup": lookup_query("t.*", "k = id", "(1)"),
                "sink": "INSERT INTO t VALUES (1, 2)",
            }.items()
        }
    )
)
def test_missing_name_fails(jdbc: Jdbc, case: tuple[str, str]) -> None:
    name = "absent" if case[0] == "table" else jdbc.create("id INT")
    options = {"sink.max-retries": "0", "lookup.max-retries": "0"}
    jdbc.compare_rows(jdbc.declare(name, "id INT, absent INT", options), case[1])


NAMES: Final = strings("ann", "ANN ", "Bob", "a", "b  ")
LOOKUPS: Final = on_both(
    {
        "collation": ("k = name", NAMES),
        "padding": ("k = code", NAMES),
        "decimal-key": ("k = price", "(CAST(1.5 AS DECIMAL(6, 1))), (CAST(2 AS DECIMAL(6, 1)))"),
        "date-key": ("k = born", "(DATE '2000-01-01'), (CAST(NULL AS DATE))"),
        "constant": ("k = id AND name = 'ann'", "(1), (2), (4)"),
        "condition": ("k = id AND code <> 'a' AND k < 4", "(1), (2), (3), (4)"),
    }
)


@pytest.mark.extended(except_for=["pg-collation", "pg-condition", "my-constant"])
@cases(LOOKUPS)
def test_lookup_is_evaluated_by_the_database(jdbc: Jdbc, case: tuple[str, str]) -> None:
    jdbc.compare_rows(people(jdbc), lookup_query("k, id", *case, kind="LEFT"))


PARTIAL: Final = {"lookup.cache": "PARTIAL"}
LEGACY: Final = {"lookup.cache.max-rows": "10", "lookup.cache.ttl": "1 h"}


@pytest.mark.extended(except_for=["pg-partial", "pg-full", "pg-legacy-without-ttl"])
@cases(
    {
        "pg-partial": {
            **PARTIAL,
            "lookup.partial-cache.max-rows": "1",
            "lookup.partial-cache.expire-after-write": "1 h",
            "lookup.partial-cache.expire-after-access": "1 h",
            "lookup.partial-cache.cache-missing-key": "false",
        },
        "pg-partial-without-limit": PARTIAL,
        "pg-limit-without-partial": {"lookup.partial-cache.max-rows": "10"},
        "pg-full": {"lookup.cache": "FULL"},
        "pg-legacy": {**LEGACY, "lookup.cache.caching-missing-key": "false"},
        "pg-legacy-disabled": {**LEGACY, "lookup.cache.max-rows": "-1"},
        "pg-legacy-without-ttl": {"lookup.cache.max-rows": "10"},
        "pg-negative-lookup-retries": {"lookup.max-retries": "-1"},
    }
)
def test_lookup_options(jdbc: Jdbc, case: dict[str, str]) -> None:
    query = lookup_query("k, name", "k = id", "(1), (9), (2), (1), (9)")
    jdbc.compare_rows(people(jdbc, case), query)


#: Keeps the keys that occur an odd number of times, so that the sink receives deletions.
ODD_COUNTS: Final = f"""SELECT k, CAST(COUNT(*) AS INT)
    FROM (VALUES {strings("a", "b", "a", "c", "b", "b")}) AS v(k)
    GROUP BY k HAVING MOD(COUNT(*), 2) = 1"""
KEY: Final = ", PRIMARY KEY (k) NOT ENFORCED"


@pytest.mark.extended(except_for=["pg-deletes", "pg-duplicate-key", "my-key-in-other-case"])
@cases(
    on_both(
        {
            "deletes": (KEY, ODD_COUNTS, {}),
            "flush-each-row": (KEY, ODD_COUNTS, {"sink.buffer-flush.max-rows": "1"}),
            "flush-at-end": (
                KEY,
                ODD_COUNTS,
                {"sink.buffer-flush.max-rows": "0", "sink.buffer-flush.interval": "0"},
            ),
            "key-in-other-case": (KEY, "VALUES ('OLD', 1)", {"sink.parallelism": "2"}),
            "all-columns-in-key": (", PRIMARY KEY (k, n) NOT ENFORCED", "VALUES ('old', 0)", {}),
            "duplicate-key": ("", "VALUES ('old', 1)", {"sink.max-retries": "0"}),
            "updates-without-key": ("", ODD_COUNTS, {}),
        }
    )
)
def test_sink_applies_changes(jdbc: Jdbc, case: tuple[str, str, dict[str, str]]) -> None:
    def observe(engine: Engine) -> Any:
        columns = "k VARCHAR(9) PRIMARY KEY, n INT, note VARCHAR(9) DEFAULT 'new', UNIQUE (k, n)"
        name = jdbc.create(columns, "('old', 0, 'first'), ('a', 0, 'first')")
        table = jdbc.declare(name, f"k STRING, n INT{case[0]}", case[2])
        return engine.rows(table, f"INSERT INTO t {case[1]}") or jdbc.contents(name, "k, n, note")

    jdbc.compare(observe)
