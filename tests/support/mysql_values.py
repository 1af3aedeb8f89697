"""Sample values of all MySQL and MariaDB types, and their Python equivalents.

When run as a script, it records a server's binlog events for these values, for tests that run
without a server:

    python tests/support/mysql_values.py PORT PASSWORD FILE [SETTING=VALUE ...]
"""

from __future__ import annotations

import datetime
import sys
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from typing import Any

from flowyarn.connectors.cdc.mysql.catalog import Catalog
from flowyarn.connectors.cdc.mysql.open_binlog import open_stream
from flowyarn.connectors.cdc.mysql.server import Server, query
from flowyarn.connectors.cdc.mysql.snapshots import log_end

UTC = datetime.UTC
_date, _time, _datetime = datetime.date, datetime.time, datetime.datetime

_LONG = "12345678901234567890123456789012345.123456789012345678901234567891"

#: Each column's declaration and its (SQL literal, Python value) pairs. Every non-key column is also
#: NULL in one row.
COLUMNS: list[tuple[str, list[tuple[str, Any]]]] = [
    (
        "BIGINT UNSIGNED NOT NULL PRIMARY KEY",
        [("1", 1), ("2", 2), ("18446744073709551615", 2**64 - 1)],
    ),
    ("TINYINT", [("-128", -128), ("127", 127)]),
    ("TINYINT UNSIGNED", [("255", 255), ("0", 0)]),
    ("SMALLINT", [("-32768", -32768), ("1", 1)]),
    ("MEDIUMINT", [("-8388608", -8388608), ("8388607", 8388607)]),
    ("MEDIUMINT UNSIGNED", [("16777215", 16777215), ("0", 0)]),
    ("INT UNSIGNED ZEROFILL", [("4294967295", 4294967295), ("7", 7)]),
    ("BIGINT", [("-9223372036854775808", -(2**63)), ("3", 3)]),
    ("FLOAT", [("1.1", 1.1), ("-3.4028234e38", -3.4028235e38)]),
    ("DOUBLE", [("0.1", 0.1), ("-1.7976931348623157e308", -1.7976931348623157e308)]),
    ("DECIMAL(10, 3)", [("-1234567.891", Decimal("-1234567.891")), ("0", Decimal("0.000"))]),
    (
        "DECIMAL(65, 30)",
        [(_LONG, Decimal(_LONG)), ("-0.5", Decimal("-0.5"))],
    ),
    (
        "DECIMAL(9, 9)",
        [("0.123456789", Decimal("0.123456789")), ("-0.999999999", Decimal("-0.999999999"))],
    ),
    ("DATE", [("'2020-02-29'", _date(2020, 2, 29)), ("'0000-00-00'", None)]),
    (
        "DATETIME",
        [("'2020-02-29 23:59:58'", _datetime(2020, 2, 29, 23, 59, 58)), ("'2020-00-01'", None)],
    ),
    (
        "DATETIME(3)",
        [
            ("'1000-01-01 00:00:00.123'", _datetime(1000, 1, 1, 0, 0, 0, 123000)),
            ("'9999-12-31 23:59:59.999'", _datetime(9999, 12, 31, 23, 59, 59, 999000)),
        ],
    ),
    (
        "DATETIME(6)",
        [("'2020-01-01 00:00:00.000001'", _datetime(2020, 1, 1, 0, 0, 0, 1)), ("NULL", None)],
    ),
    (
        "TIMESTAMP NULL",
        [("'2020-01-01 12:00:00'", _datetime(2020, 1, 1, 12, tzinfo=UTC)), ("0", None)],
    ),
    (
        "TIMESTAMP(5) NULL",
        [
            ("'2037-12-31 01:02:03.12345'", _datetime(2037, 12, 31, 1, 2, 3, 123450, UTC)),
            ("NULL", None),
        ],
    ),
    ("TIME", [("'23:59:59'", _time(23, 59, 59)), ("'00:00:00'", _time(0))]),
    ("TIME(4)", [("'01:02:03.0405'", _time(1, 2, 3, 40500)), ("'12:00:00'", _time(12))]),
    ("YEAR", [("2155", 2155), ("'0000'", 0)]),
    ("CHAR(5)", [("'é€'", "é€"), ("''", "")]),
    ("CHAR(200)", [("REPEAT('ü', 200)", "ü" * 200), ("'a'", "a")]),
    ("VARCHAR(20) CHARACTER SET latin1", [("X'E98081'", "é€\x81"), ("'a'", "a")]),
    ("VARCHAR(300)", [("REPEAT('y', 300)", "y" * 300), ("' '", " ")]),
    ("TEXT", [("'\U0001f600'", "\U0001f600"), ("''", "")]),
    ("MEDIUMTEXT CHARACTER SET utf16", [("'z\U0001f600'", "z\U0001f600"), ("''", "")]),
    ("BINARY(4)", [("X'6100'", b"a\0\0\0"), ("''", bytes(4))]),
    ("VARBINARY(10)", [("X'0001'", b"\0\1"), ("''", b"")]),
    ("BLOB", [("REPEAT(X'FF', 300)", b"\xff" * 300), ("''", b"")]),
    ("BIT(1)", [("b'1'", b"\1"), ("b'0'", b"\0")]),
    ("BIT(10)", [("769", b"\3\1"), ("0", b"\0\0")]),
    ("ENUM('x', 'ü''s', 'z')", [("'ü''s'", "ü's"), ("'z'", "z")]),
    ("SET('one', 'two', 'three')", [("'three,one'", "one,three"), ("''", "")]),
    ("BOOLEAN", [("TRUE", 1), ("FALSE", 0)]),
]
#: MySQL only, because MariaDB stores JSON as the original text.
JSON: tuple[str, list[tuple[str, Any]]] = (
    "JSON",
    [
        (
            """'{"b": [1, -2.5, true, null, "\\\\u0001\\\\n"], "a": {}, "long": -12, "d": 1e20}'""",
            '{"a": {}, "b": [1, -2.5, true, null, "\\u0001\\n"], "d": 1e20, "long": -12}',
        ),
        (
            "JSON_ARRAY(CAST('2020-02-29 01:02:03.5' AS DATETIME(6)), CAST('-12:34:56' AS TIME), "
            "CAST('2020-02-29' AS DATE), 1.50, 1e-5, 1e-20, -1234567890123456, "
            "18446744073709551615, X'00FF', 70000, -1, 1e0, 100000e10)",
            '["2020-02-29 01:02:03.500000", "-12:34:56.000000", "2020-02-29", 1.50, 0.00001, '
            '1e-20, -1234567890123456, 18446744073709551615, "base64:type15:AP8=", 70000, -1, 1.0, '
            "1e15]",
        ),
    ],
)


def columns(is_mysql: bool) -> list[tuple[str, list[tuple[str, Any]]]]:
    """Return the columns that the server supports."""
    return [*COLUMNS, JSON] if is_mysql else COLUMNS


def rows(is_mysql: bool) -> list[tuple[Any, ...]]:
    """Return the expected rows of the table: two rows of values and one row of NULLs."""
    value_rows = [tuple([values[row][1] for _, values in columns(is_mysql)]) for row in range(2)]
    return [*value_rows, (2**64 - 1, *[None] * (len(value_rows[0]) - 1))]


def statements(table: str, is_mysql: bool) -> Iterator[str]:
    """Yield the statements that create and populate the table."""
    yield f"DROP TABLE IF EXISTS {table}"
    declared = ", ".join([f"c{n} {sql_type}" for n, (sql_type, _) in enumerate(columns(is_mysql))])
    yield f"CREATE TABLE {table} ({declared}) CHARACTER SET utf8mb4"
    for row in range(2):
        values = ", ".join([pairs[row][0] for _, pairs in columns(is_mysql)])
        yield f"INSERT INTO {table} VALUES ({values})"
    yield f"INSERT INTO {table} (c0) VALUES (18446744073709551615)"


def record(server: Server, path: Path, settings: list[str]) -> None:
    """Write the binlog events of the table `recorded` to `path`, in order, without checksums."""
    with server.session() as connection:
        catalog = Catalog(connection)
        begin = log_end(server, catalog)
        for setting in settings:
            query(connection, f"SET {setting}")
        for sql in statements("flow.recorded", not catalog.is_mariadb):
            query(connection, sql)
        query(connection, "UPDATE flow.recorded SET c1 = 5 WHERE c0 < 3")
        query(connection, "DELETE FROM flow.recorded WHERE c0 = 2")
    with closing(open_stream(server, begin, ends=True)) as stream, path.open("wb") as file:
        for event in stream.until_end():
            file.write(len(event).to_bytes(4, "little") + event)


if __name__ == "__main__":
    port, password, name, *settings = sys.argv[1:]
    record(Server("127.0.0.1", int(port), "flow", password), Path(name), settings)
