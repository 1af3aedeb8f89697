"""Tests for converting UDF return values to the declared result type."""

from __future__ import annotations

import datetime
from decimal import Decimal

import numpy as np
import pytest

from flowyarn.common.types import Row
from flowyarn.errors import TypeMismatchError
from flowyarn.table.functions.udf_conversion import result_converter
from flowyarn.table.sql.statements import parse_type

NOON = datetime.datetime(2020, 1, 2, 12, 0, 0, 123_456)
TOKYO = datetime.timezone(datetime.timedelta(hours=9))


@pytest.mark.parametrize(
    ("kind", "value", "result"),
    [
        # The expected values were checked against PyFlink's C coders.
        ("BIGINT", 2.9, 2),
        ("BIGINT", -2.9, -2),
        ("INT", True, 1),
        ("INT", np.int64(7), 7),
        ("DOUBLE", 2, 2.0),
        ("FLOAT", 0.1, 0.10000000149011612),
        ("BOOLEAN", 1, True),
        ("DECIMAL(10, 2)", Decimal("2.545"), Decimal("2.54")),
        ("DECIMAL(10, 2)", 0.1, Decimal("0.10")),
        ("DECIMAL(38, 18)", Decimal(10**18 + 1), Decimal(10**18 + 1)),
        ("STRING", "a", "a"),
        ("BYTES", bytearray(b"a"), b"a"),
        ("DATE", NOON, NOON.date()),
        ("TIMESTAMP(3)", NOON, NOON.replace(microsecond=123_000)),
        ("TIMESTAMP_LTZ(3)", NOON, NOON.replace(microsecond=123_000)),
        ("TIMESTAMP_LTZ(6)", NOON.replace(tzinfo=TOKYO), NOON - datetime.timedelta(hours=9)),
        ("TIMESTAMP(6)", NOON.replace(tzinfo=TOKYO), NOON),
        ("ARRAY<INT>", (1.5, None), [1, None]),
        ("ARRAY<INT>", np.array([1, 2]), [1, 2]),
        ("MAP<STRING, INT>", {"a": 1.5}, {"a": 1}),
        ("ROW<a INT, b STRING>", Row(b="x", a=1.5), (1, "x")),
        ("ROW<a INT, b STRING>", Row(1, None), (1, None)),
    ],
)
def test_udf_result_is_converted_to_declared_type(kind, value, result):
    converted = result_converter(parse_type(kind), "f")(value)
    assert converted == result
    assert type(converted) is type(result)
    assert result_converter(parse_type(kind), "f")(None) is None


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("INT", "7"),
        ("TINYINT", 300),
        ("BIGINT", float("nan")),
        ("DOUBLE", "2"),
        ("FLOAT", 1e300),
        ("DECIMAL(3, 2)", Decimal(10)),
        ("STRING", 5),
        ("TIMESTAMP(3)", datetime.date(2020, 1, 2)),
        ("ARRAY<INT>", "12"),
        ("ROW<a INT, b STRING>", (1,)),
        ("ROW<a INT>", Row(b=1)),
    ],
)
def test_inconvertible_udf_result_raises_type_mismatch(kind, value):
    with pytest.raises(TypeMismatchError, match="f returned .* which is not a valid "):
        result_converter(parse_type(kind), "f")(value)
