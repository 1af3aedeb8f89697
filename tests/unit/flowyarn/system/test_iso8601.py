"""Tests that ISO 8601 strings are parsed alike on every Python version."""

from datetime import datetime, time

import pytest

from flowyarn.errors import FlowyarnError
from flowyarn.system import iso8601
from flowyarn.table import EnvironmentSettings, TableEnvironment


@pytest.mark.parametrize("text", ["24:00:00", "24:00", "T24:00", "240000"])
def test_time_with_hour_24_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="hour must be"):
        iso8601.parse_time(text)


@pytest.mark.parametrize("text", ["2026-01-31 24:00:00", "2026-01-31T24:00Z", "20260131T240000"])
def test_timestamp_with_hour_24_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="hour must be"):
        iso8601.parse_datetime(text)


def test_24_is_accepted_in_other_fields() -> None:
    assert iso8601.parse_time("00:24:24") == time(0, 24, 24)
    assert iso8601.parse_datetime("2424-01-24 00:24:00") == datetime(2424, 1, 24, 0, 24)


@pytest.mark.parametrize("literal", ["TIME '24:00:00'", "TIMESTAMP '2026-01-31 24:00:00'"])
def test_sql_literal_with_hour_24_is_rejected(literal: str) -> None:
    t_env = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    with pytest.raises(FlowyarnError, match="23:59:59"):
        t_env.sql_query(f"SELECT {literal}")
