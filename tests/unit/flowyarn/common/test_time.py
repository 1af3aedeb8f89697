import pytest

from flowyarn.common.time import Duration, Instant, Time


@pytest.mark.parametrize(
    ("duration", "nanos", "text"),
    [
        (Duration.of_days(1), 86_400 * 10**9, "PT24H"),
        (Duration.of_hours(2), 7_200 * 10**9, "PT2H"),
        (Duration.of_minutes(3), 180 * 10**9, "PT3M"),
        (Duration.of_seconds(90), 90 * 10**9, "PT1M30S"),
        (Duration.of_millis(1_500), 1_500 * 10**6, "PT1.5S"),
        (Duration.of_nanos(1), 1, "PT0.000000001S"),
        (Duration.of_millis(0), 0, "PT0S"),
        (Duration.of_seconds(-90), -90 * 10**9, "PT-1M-30S"),
    ],
)
def test_duration_converts_units_and_formats_as_iso_8601(duration, nanos, text):
    assert duration.to_nanos() == nanos
    assert duration.to_millis() == nanos // 10**6
    assert str(duration) == text


def test_durations_are_compared_by_length_regardless_of_unit():
    assert Duration.of_seconds(60) == Duration.of_minutes(1)
    assert hash(Duration.of_seconds(60)) == hash(Duration.of_minutes(1))
    assert Duration.of_seconds(1) < Duration.of_minutes(1)
    assert Duration.of_millis(250).to_seconds() == 0.25


@pytest.mark.parametrize("millis", [0, 1, 999, 1_000, -1, -1_000, -1_001, 1_700_000_000_123])
def test_instant_round_trips_epoch_millis(millis):
    instant = Instant.of_epoch_milli(millis)
    assert instant.to_epoch_milli() == millis
    assert 0 <= instant.nanos < 10**9


def test_instants_are_compared_by_value():
    assert Instant(1, 5) == Instant(1, 5) and hash(Instant(1, 5)) == hash(Instant(1, 5))
    assert Instant(1, 5) < Instant(2, 0)
    assert repr(Instant(1, 5)) == "Instant<1, 5>"


def test_duration_and_time_are_interchangeable():
    assert Duration.of_seconds(2).to_milliseconds() == Time.seconds(2).to_millis() == 2000
    assert repr(Time.hours(-1.5).to_milliseconds()) == "-5400000"


def test_time_values_are_compared_by_length_regardless_of_unit():
    assert Time.days(1) == Time.hours(24) == Time.minutes(1440) == Time.seconds(86_400)
    assert Time.milliseconds(5).to_milliseconds() == 5
    assert str(Time.seconds(1)) == "1000 ms"
    assert hash(Time.seconds(1)) == hash(Time.milliseconds(1_000))
    assert Time.seconds(1) < Time.seconds(2)
