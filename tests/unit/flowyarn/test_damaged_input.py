"""Malformed statements and log entries raise an error for the user, not an internal exception."""

from __future__ import annotations

import pytest

from flowyarn.connectors.cdc.mysql.binlog_json import read_json
from flowyarn.errors import InputError, SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment

HUGE = "9" * 5000


@pytest.mark.parametrize(
    ("query", "message"),
    [
        (f"SELECT {HUGE}", "too many digits"),
        (f"SELECT a FROM t LIMIT {HUGE}", "too large"),
        ("SELECT CAST(a AS DECIMAL(0, 0)) FROM t", "not a valid type"),
        ("SELECT CAST(a AS DECIMAL(2, 5)) FROM t", "not a valid type"),
        ("SELECT /*+ STATE_TTL('t' = 'soon') */ a FROM t GROUP BY a", "soon"),
        ("SELECT LAG(a, 1, ARRAY[1]) OVER (ORDER BY a) FROM t", "default value of LAG"),
    ],
    ids=["literal", "limit", "precision", "scale", "ttl", "lag"],
)
def test_malformed_query_raises_sql_error(query: str, message: str) -> None:
    t_env = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    t_env.execute_sql("CREATE VIEW t AS SELECT * FROM (VALUES (1)) AS v(a)")
    with pytest.raises(SqlError, match=message):
        t_env.sql_query(query)


@pytest.mark.parametrize("data", [b"\x00\x01", b"\x02\xff\xff\x00", b"\x0b\x00", b"\x63"])
def test_truncated_binlog_json_raises_input_error(data: bytes) -> None:
    with pytest.raises(InputError, match="corrupt JSON"):
        read_json(data)
