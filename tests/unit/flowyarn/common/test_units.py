import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common.time import Duration
from flowyarn.common.units import (
    format_duration,
    format_memory_size,
    parse_duration,
    parse_memory_size,
)


@pytest.mark.parametrize(
    ("text", "nanos"),
    [
        ("10 s", 10 * 10**9), ("10s", 10 * 10**9), (" 1 min ", 60 * 10**9), ("1m", 60 * 10**9),
        ("500", 500 * 10**6), ("500 ms", 500 * 10**6), ("0.5 s", None), ("2 h", 7_200 * 10**9),
        ("1 d", 86_400 * 10**9), ("3 days", 3 * 86_400 * 10**9), ("5 µs", 5_000), ("5 us", 5_000),
        ("7 ns", 7), ("1 MIN", 60 * 10**9), ("", None), ("s", None),
        ("5 parsecs", None), ("-5 s", None),
    ],
)  # fmt: skip
def test_parse_duration_accepts_only_valid_strings(text, nanos):
    if nanos is None:
        with pytest.raises(ValueError):
            parse_duration(text)
    else:
        assert parse_duration(text).to_nanos() == nanos


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("1024", 1024), ("1 kb", 1024), ("1600m", 1600 << 20), ("64 mb", 64 << 20), ("2g", 2 << 30),
        ("1 tb", 1 << 40), ("5 bytes", 5), ("3 MB", 3 << 20), ("1 gibibytes", 1 << 30), ("0", 0),
        ("x", None), ("5 xb", None), ("-1", None), ("1.5g", None),
    ],
)  # fmt: skip
def test_parse_memory_size_accepts_only_valid_strings(text, size):
    if size is None:
        with pytest.raises(ValueError):
            parse_memory_size(text)
    else:
        assert parse_memory_size(text) == size


@pytest.mark.parametrize(
    ("millis", "text"),
    [(0, "0 ms"), (90_000, "90 s"), (3_600_000, "1 h"), (60_000, "1 min"), (1_500, "1500 ms")],
)
def test_format_duration_uses_largest_whole_unit(millis, text):
    assert format_duration(Duration.of_millis(millis)) == text


@pytest.mark.parametrize(
    ("size", "text"), [(0, "0 bytes"), (20, "20 bytes"), (1536 << 20, "1536 mb"), (1 << 30, "1 gb")]
)
def test_format_memory_size_uses_largest_whole_unit(size, text):
    assert format_memory_size(size) == text


@given(st.integers(0, 10**18))
def test_durations_and_memory_sizes_round_trip(number):
    assert parse_duration(format_duration(Duration.of_nanos(number))).to_nanos() == number
    assert parse_memory_size(format_memory_size(number)) == number
