"""Tests for splitting bytes into log lines and parsing their leading timestamps."""

from __future__ import annotations

import io
import time

import pytest

from flowyarn.client.logs.lines import LINE_BYTES_MAX, parse_since, split_lines, text_of, time_of
from flowyarn.errors import UsageError


@pytest.mark.parametrize(
    ("data", "final", "expected"),
    [
        (b"", True, []),
        (b"a\nb\n", False, [(10, b"a\n"), (12, b"b\n")]),
        (b"a\nhalf", False, [(10, b"a\n")]),
        (b"a\nhalf", True, [(10, b"a\n"), (12, b"half")]),
        (b"\n\n", False, [(10, b"\n"), (11, b"\n")]),
    ],
)
def test_line_without_a_trailing_newline_is_returned_only_on_the_final_read(
    data: bytes, final: bool, expected: list[tuple[int, bytes]]
) -> None:
    assert list(split_lines(io.BytesIO(data), 10, final=final)) == expected


def test_overlong_line_is_split() -> None:
    data = b"x" * (LINE_BYTES_MAX + 5)
    assert [len(raw) for _, raw in split_lines(io.BytesIO(data), 0, final=False)] == [
        LINE_BYTES_MAX
    ]


def test_invalid_utf8_is_replaced() -> None:
    assert text_of(b"caf\xc3\xa9 \xff\xfe\x00\r\n") == "café \ufffd\ufffd\x00"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2026-11-23 23:30:42,844 INFO  name - text", 1795476642.844),
        ("2026-11-23T23:30:42.5Z text", 1795476642.5),
        ("2026-11-24 00:30:42+01:00 text", 1795476642.0),
        ("26/11/23 23:30:42 INFO skein.Driver: text", 1795476642.0),
        ("2026-13-23 23:30:42,844 no such month", None),
        ("text 2026-11-23 23:30:42", None),
        ("", None),
    ],
)
def test_leading_timestamp_is_parsed(text: str, expected: float | None) -> None:
    assert time_of(text, 0) == expected


def test_local_timestamps_use_utc_offset_of_writing_machine() -> None:
    assert time_of("2026-11-23 23:30:42", 3600) == 1795476642 - 3600
    here = time.mktime((2026, 11, 23, 23, 30, 42, 0, 0, -1))
    assert time_of("2026-11-23 23:30:42", None) == here


@pytest.mark.parametrize(
    ("text", "ago"), [("30s", 30), ("10m", 600), ("1.5h", 5400), ("2d", 172_800), ("7", 7)]
)
def test_since_option_accepts_a_duration(text: str, ago: float) -> None:
    assert parse_since(text, 1_000_000.0) == 1_000_000.0 - ago


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("2026-11-23", "2026-11-23 00:00:00"),
        ("2026-11-23T10:00", "2026-11-23 10:00:00"),
        ("2026-11-23 10:00:05.5", "2026-11-23 10:00:05.5"),
    ],
)
def test_since_option_accepts_a_timestamp(text: str, normal: str) -> None:
    assert parse_since(text, 0.0) == time_of(normal, None)


@pytest.mark.parametrize("text", ["", "yesterday", "10 parsecs", "2026-11-23T10:00 and more"])
def test_since_option_rejects_an_invalid_value(text: str) -> None:
    with pytest.raises(UsageError, match="--since"):
        parse_since(text, 0.0)
