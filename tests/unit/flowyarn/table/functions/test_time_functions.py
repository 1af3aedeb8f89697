"""Tests of time zones and date patterns that the answers recorded from Flink do not cover."""

from __future__ import annotations

import datetime

import pytest

from flowyarn.errors import ConfigurationError, SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.table.functions.calendar_fields import historical_date, historical_day
from flowyarn.table.functions.time_zones import END_OF_TIME, from_local, time_zone, to_local


@pytest.fixture
def tables() -> TableEnvironment:
    return TableEnvironment.create(EnvironmentSettings.in_streaming_mode())


@pytest.mark.parametrize(
    ("name", "minutes"), [("GMT+8", 480), ("GMT-03:30", -210), ("GMT+0545", 345), ("+01:00", 60)]
)
def test_session_time_zone_accepts_offsets(
    tables: TableEnvironment, name: str, minutes: int
) -> None:
    tables.get_config().set_local_timezone(name)
    zone = time_zone(tables.get_config().get_local_timezone())
    assert zone.utcoffset(None) == datetime.timedelta(minutes=minutes)


@pytest.mark.parametrize("name", ["UTC+1", "+08:00", "PST", "GMT+19", "Europe", "../UTC"])
def test_session_time_zone_rejects_other_ids(tables: TableEnvironment, name: str) -> None:
    tables.get_config().set("table.local-time-zone", name)
    with pytest.raises(ConfigurationError, match="unknown time zone"):
        tables.get_config().get_local_timezone()


@pytest.mark.parametrize(
    ("start", "argument"),
    [
        ("DATE_FORMAT(LOCALTIMESTAMP, ", "'yyyy-bb'"),
        ("DATE_FORMAT('2024-01-01 00:00:00', ", "'QQ'"),
        ("TO_TIMESTAMP('x', ", "'HHH'"),
        ("TO_DATE('x', ", "'yyyy-QQ'"),
        ("CONVERT_TZ('x', 'UTC', ", "'Middle/Earth'"),
        ("TO_TIMESTAMP_LTZ('x', 'yyyy', ", "'PST'"),
        ("TO_TIMESTAMP_LTZ(1, ", "12"),
    ],
)
def test_invalid_constant_fails_at_planning_with_its_position(
    tables: TableEnvironment, start: str, argument: str
) -> None:
    column = len(f"SELECT {start}") + 1
    with pytest.raises(SqlError, match=f"invalid argument of .*column {column}"):
        tables.sql_query(f"SELECT {start}{argument})")


@pytest.mark.parametrize("name", ["America/Denver", "Asia/Seoul"])
def test_time_zone_conversion_stays_in_range(name: str) -> None:
    zone = time_zone(name)
    assert to_local(from_local(END_OF_TIME, zone), zone) == END_OF_TIME
    for time in (datetime.datetime.min, END_OF_TIME - datetime.timedelta(hours=1)):
        assert to_local(time, zone).year == from_local(time, zone).year == time.year


def test_historical_calendar_round_trips_around_the_reform() -> None:
    reform = datetime.date(1582, 10, 15).toordinal()
    assert historical_date(reform - 1) == (1582, 10, 4)
    for day_number in (*range(-800, 800), *range(reform - 800, reform + 800)):
        assert historical_day(*historical_date(day_number)) == day_number
