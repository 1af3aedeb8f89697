"""Tests that the vectorized JSON and CSV code agrees with the row implementations."""

from __future__ import annotations

import datetime
import io
import math
import random
import struct
from decimal import Decimal
from typing import Any

import pytest

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import (
    DecimalTypeInfo,
    RowTypeInfo,
    TypeInformation,
    Types,
    UtcTimestampTypeInfo,
    element_type,
)
from flowyarn.common.types import Row
from flowyarn.formats.json.encoder import JsonEncoding
from flowyarn.formats.json.format import JsonRowDeserializationSchema, JsonRowSerializationSchema
from flowyarn.native.compiled import extension
from flowyarn.records.batch import RecordBatch
from flowyarn.records.conversion import is_bytes
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.formats.base import row_type
from flowyarn.table.formats.text import Csv

ROUNDS = 300
PLAIN = {"write-bigdecimal-in-scientific-notation": "false"}


def random_type(rng: random.Random, leaves: list[TypeInformation], depth: int) -> TypeInformation:
    choice = rng.random() if depth else 1
    if choice < 0.25:
        return Types.LIST(random_type(rng, leaves, depth - 1))
    return random_row_type(rng, leaves, depth - 1) if choice < 0.5 else rng.choice(leaves)


def random_row_type(rng: random.Random, leaves: list[TypeInformation], depth: int) -> RowTypeInfo:
    names = rng.sample(["a", "b", "c", "d", "e", "ä😀", ","], rng.randint(1, 3))
    return Types.ROW_NAMED(names, [random_type(rng, leaves, depth) for _ in names])


FLOATS = [0.0, -0.0, 1.0, 0.1, 1e-3, 9.99e-4, 1e7, 9999999.0, 1e22, math.nan, math.inf, -math.inf]
DECIMALS = "0 0.00 -1.50 100 100.00 1E+3 1E-7 0.0000010 10.01 12345678901234567890.123456789"
TIMESTAMP_VALUES = [
    datetime.datetime(year, 1, 10, 0, 0, 0, micros)
    for year in (1, 1969, 9999)
    for micros in (0, 1, 120_000)
]
VALUES: dict[TypeInformation, Any] = {
    Types.STRING(): lambda rng: "".join(
        rng.choices(
            rng.choice(["aä", "a😀", "aaaaaaa\\,", 'a",;\\ \n\x00\x1f\x7f\u2028u']),
            k=rng.randint(0, 26),
        )
    ),
    Types.BOOLEAN(): lambda rng: rng.random() < 0.5,
    Types.LONG(): lambda rng: rng.choice([0, -1, 2**63 - 1, -(2**63)]),
    Types.DOUBLE(): lambda rng: rng.choice([*FLOATS, *[10 ** rng.uniform(-5, 9)] * 9]),
    Types.FLOAT(): lambda rng: struct.unpack("f", struct.pack("f", VALUES[Types.DOUBLE()](rng)))[0],
    Types.BIG_DEC(): lambda rng: Decimal(rng.choice(DECIMALS.split())),
    DecimalTypeInfo(38, 9): lambda rng: Decimal(f"{VALUES[Types.BIG_DEC()](rng):.9f}"),
    Types.SQL_TIMESTAMP(): lambda rng: rng.choice(TIMESTAMP_VALUES),
    UtcTimestampTypeInfo(): lambda rng: rng.choice(TIMESTAMP_VALUES),
    Types.SQL_DATE(): lambda rng: datetime.date(rng.choice([1, 1969, 9999]), 2, 28),
    Types.SQL_TIME(): lambda rng: datetime.time(1, 2, 3, rng.choice([0, 500_000])),
    Types.INSTANT(): lambda rng: Instant(rng.randint(-9, 9), 1000),
    Types.PRIMITIVE_ARRAY(Types.BYTE()): lambda rng: rng.randbytes(rng.randint(0, 4)),
    Types.MAP(Types.STRING(), Types.INT()): lambda rng: rng.choice([{}, {"😀": None, "a": 1}]),
}


def random_value(rng: random.Random, type_info: TypeInformation, is_root: bool = False) -> Any:
    if not is_root and rng.random() < 0.2:
        return None
    if isinstance(type_info, RowTypeInfo):
        return Row(*[random_value(rng, part) for part in type_info.get_field_types()])
    if (element := element_type(type_info)) is not None and not is_bytes(type_info):
        return [random_value(rng, element) for _ in range(rng.randint(0, 2))]
    return VALUES[type_info](rng)


def test_json_from_columns_matches_json_from_rows() -> None:
    rng = random.Random(0)
    for _ in range(ROUNDS // 5):
        type_info = random_row_type(rng, list(VALUES), 2)
        flags = [rng.random() < 0.5 for _ in range(3)]
        encoding = JsonEncoding("FAIL", "null", *flags, separator=rng.choice([None, " ", "T"]))
        schema = JsonRowSerializationSchema(type_info, encoding)
        rows = [random_value(rng, type_info, True) for _ in range(140)]
        columns = RecordBatch.from_rows(rows, type_info=type_info).columns()
        assert schema.serialize_columns(columns[3:]) == list(map(schema.serialize, rows[3:]))


@pytest.mark.skipif(not extension("json_columns"), reason="needs the compiled JSON parser")
@pytest.mark.parametrize("literal", ['"7.5"', "-0.50", "1.50e0", '"007.5"', '"-00.5"'])
def test_json_columns_write_parsed_decimals_like_rows(literal: str) -> None:
    type_info = Types.ROW_NAMED(["a"], [Types.BIG_DEC()])
    messages = [f'{{"a":{literal}}}'.encode()] * 130
    reader = JsonRowDeserializationSchema(type_info, False, False, None)
    writer = JsonRowSerializationSchema(type_info)
    expected = writer.serialize_all(reader.deserialize_all(messages))
    columns = reader.deserialize_columns(messages)
    assert columns is not None
    assert writer.serialize_columns(columns) == expected


@pytest.mark.parametrize(
    "options",
    [
        {"write-bigdecimal-in-scientific-notation": "true"},
        {"field-delimiter": ";", "escape-character": "\\", "null-literal": "n/a", **PLAIN},
        {"disable-quote-character": "true", **PLAIN},
    ],
)
def test_csv_from_columns_matches_csv_from_rows(options: dict[str, str]) -> None:
    types = [DataTypes.STRING(), DataTypes.BOOLEAN(), DataTypes.BIGINT(), DataTypes.DOUBLE()]
    types += [DataTypes.FLOAT(), DataTypes.DECIMAL(38, 9), DataTypes.DATE(), DataTypes.BYTES()]
    types += [DataTypes.TIMESTAMP(6), DataTypes.TIMESTAMP_LTZ(6)]
    fields = [RowField(f"f{index}", data_type) for index, data_type in enumerate(types)]
    rng, type_info, file = random.Random(0), row_type(fields), io.BytesIO()
    rows = [random_value(rng, type_info, True) for _ in range(ROUNDS)]
    writer = Csv().writers(options, fields, type_info).create(file, type_info)
    columns = RecordBatch.from_rows(rows, type_info=type_info).columns()
    for start in range(0, ROUNDS, 3):  # small slices are often ASCII, which has its own code
        writer.write_batch(columns[start : start + 3])
    lines = Csv().create_serializer(options, fields, type_info, "").serialize_all(rows)
    assert file.getvalue().split(b"\n") == b"\n".join([*lines, b""]).split(b"\n")
