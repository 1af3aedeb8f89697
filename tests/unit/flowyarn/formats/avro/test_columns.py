"""Tests of the conversion between Avro and Arrow columns, which must equal the row path."""

from __future__ import annotations

import io
import json
import pickle
from decimal import Decimal
from random import Random
from typing import Any

import cloudpickle
import fastavro
import pyarrow as pa
import pytest

from flowyarn.common.types import Row
from flowyarn.errors import ServiceError
from flowyarn.formats.avro.messages import AvroRowDeserializationSchema
from flowyarn.formats.avro.rows import AvroRowEncoder, schema_of, table_decoder
from flowyarn.formats.schema_registry import encode_schema_header
from flowyarn.native import compiled
from flowyarn.records.arrow import rows_from_columns
from flowyarn.records.data_types import DataType, DataTypes, RowField
from tests.fuzz.avro_formats import (
    LEAF_TYPES,
    Generator,
    check_decoding,
    check_random_case,
    long,
    open_decoder,
)

pytestmark = pytest.mark.skipif(
    compiled.extension("avro") is None, reason="needs the compiled extension"
)


def record(name: str = "r", /, **fields: Any) -> dict[str, Any]:
    columns = [{"name": column, "type": kind} for column, kind in fields.items()]
    return {"type": "record", "name": name, "fields": columns}


def encode(schema: Any, **values: Any) -> bytes:
    stream = io.BytesIO()
    fastavro.schemaless_writer(stream, schema, values)
    return stream.getvalue()


def declined_indexes(kind: DataType, schema: Any, bodies: list[bytes]) -> list[int]:
    messages = [encode_schema_header(0) + body for body in bodies]
    decoded = open_decoder([RowField("a", kind)], [schema]).accepted_columns(messages)
    assert decoded is not None
    return decoded[1]


@pytest.mark.extended(except_for=["0"])
@pytest.mark.parametrize("first_seed", range(0, 1000, 40))
def test_columns_equal_rows_for_random_schemas_and_damaged_messages(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 40):
        check_random_case(Random(seed))


@pytest.mark.parametrize("kind", LEAF_TYPES, ids=str)
def test_no_type_needs_the_row_path(kind: DataType) -> None:
    nested = DataTypes.ROW([RowField("a", DataTypes.ARRAY(kind))])
    fields = [RowField("a", kind), RowField("b", DataTypes.MAP(DataTypes.STRING(), nested))]
    generator, decoder = Generator(Random(0), oddity=0), open_decoder(fields)
    messages = [generator.value(schema_of(fields)) for _ in range(10)]
    decoded = decoder.accepted_columns(messages)
    assert decoded is not None
    assert decoded[1] == []
    check_decoding(decoder, messages)


def test_writer_schemas_alternate_in_one_batch() -> None:
    tier = {"type": "enum", "name": "tier", "symbols": ["basic", "plus"]}
    cents = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 3}
    place = record("place", city="string")
    old = record(id="int", removed=place, tier=tier)
    new = record(tier=["string", "null"], price=cents, origin=place, home="place", id="long")
    fields = [
        RowField("id", DataTypes.BIGINT().not_null()),
        RowField("tier", DataTypes.STRING()),
        RowField("price", DataTypes.DECIMAL(5, 2)),
        RowField("home", DataTypes.ROW([RowField("city", DataTypes.STRING())])),
    ]
    oslo, rome = {"city": "Oslo"}, {"city": "Rome"}
    messages = [
        encode_schema_header(0) + encode(old, id=1, removed=oslo, tier="plus"),
        encode_schema_header(1)
        + encode(new, tier=None, price=Decimal("-1.005"), origin=oslo, home=rome, id=2**40),
    ]
    decoded = open_decoder(fields, [old, new]).accepted_columns(messages * 2)
    assert decoded is not None
    assert decoded[0].to_pylist() == 2 * [
        {"id": 1, "tier": "plus", "price": None, "home": None},
        {"id": 2**40, "tier": None, "price": Decimal("-1.01"), "home": rome},
    ]


@pytest.mark.parametrize(
    ("avro_type", "value", "expected"),
    [
        ("double", 0.1, 0.10000000149011612),
        ("double", -1e39, float("-inf")),
        ("int", 2**24 + 1, 2.0**24),
        # Rounding these to a double first would result in a tie.
        ("long", 2**60 + 2**36 + 1, 2.0**60 + 2.0**37),
        ("long", -(2**60 + 2**36 + 1), -(2.0**60 + 2.0**37)),
    ],
)
def test_float_column_has_single_precision(avro_type: str, value: float, expected: float) -> None:
    schema = record(a=avro_type)
    decoder = open_decoder([RowField("a", DataTypes.FLOAT())], [schema])
    message = encode_schema_header(0) + encode(schema, a=value)
    assert decoder.deserialize(message) == Row(a=expected)
    check_decoding(decoder, [message])


def test_unusual_message_takes_the_row_path_alone() -> None:
    decoder = open_decoder([RowField("a", DataTypes.ARRAY(DataTypes.STRING().not_null()))])
    usual, unusual = b"\2\2\2a\0", b"\2\4\2b\2\xff\0"
    decoded = decoder.accepted_columns([usual, unusual, usual])
    assert decoded is not None
    assert decoded[1] == [1]
    columns = decoder.deserialize_columns([usual, unusual, usual])
    assert columns is not None
    assert columns.to_pydict() == {"a": [["a"], ["b", "\ufffd"], ["a"]]}


@pytest.mark.parametrize("header", [b"", b"\0\0", b"\1\0\0\0\0", encode_schema_header(9)])
def test_message_without_known_schema_rejects_the_batch(header: bytes) -> None:
    decoder = open_decoder([RowField("a", DataTypes.INT())], [record(a="int")])
    valid = encode_schema_header(0) + b"\2"
    assert decoder.deserialize_columns([valid, header + b"\2"]) is None
    check_decoding(decoder, [valid])


def test_registry_outage_is_raised_at_the_first_lookup() -> None:
    def writer_schema(header: bytes) -> Any:
        raise ServiceError("the registry does not answer")

    decoder = table_decoder([RowField("a", DataTypes.INT())], writer_schema)
    assert decoder is not None
    with pytest.raises(ServiceError):
        decoder.decode([b"\0"])


@pytest.mark.parametrize("count", [2**40, -(2**63)])
def test_huge_array_of_nulls_is_declined(count: int) -> None:
    schema = record(a={"type": "array", "items": "null"})
    bodies = [long(count) + b"\0\0", b"\2\0"]
    assert declined_indexes(DataTypes.ARRAY(DataTypes.INT()), schema, bodies) == [0]


def test_deep_recursion_is_declined() -> None:
    bodies = [b"\2\2" * depth + b"\2\0" for depth in (3, 1_000_000)]
    assert declined_indexes(DataTypes.INT(), record(a="int", next=["null", "r"]), bodies) == [1]


@pytest.mark.parametrize("size", [2, 40])
def test_map_with_duplicate_key_is_declined(size: int) -> None:
    kind = DataTypes.MAP(DataTypes.STRING(), DataTypes.INT())
    entries = long(size) + b"".join(b"\4%02d\0" % key for key in range(size))
    bodies = [entries + b"\0", entries + b"\2\x0401\0\0"]
    assert declined_indexes(kind, record(a={"type": "map", "values": "int"}), bodies) == [1]


def test_block_of_file_is_decoded_completely_or_not_at_all() -> None:
    decoder = table_decoder([RowField("a", DataTypes.TINYINT())], lambda header: record(a="int"))
    assert decoder is not None
    assert decoder.decode_block(long(1) + long(128), 2) is None
    assert decoder.decode_block(long(1) + long(2), 3) is None
    columns = decoder.decode_block(long(1) + long(2), 2)
    assert columns is not None
    assert columns.to_pydict() == {"a": [1, 2]}


def test_row_schema_decodes_nested_records_into_columns() -> None:
    items = {"type": "array", "items": record("item", sku="bytes", weight="float")}
    schema = record(id=["null", "long"], items=items)
    message = encode(schema, id=1, items=[{"sku": b"a", "weight": 0.5}])
    rows = AvroRowDeserializationSchema(avro_schema_string=json.dumps(schema))
    columns = rows.deserialize_columns([message])
    assert columns is not None
    expected = [Row(id=1, items=[Row(sku=b"a", weight=0.5)])]
    assert rows_from_columns(columns, rows.get_produced_type()) == expected
    assert pickle.loads(pickle.dumps(rows)).deserialize_all([message]) == expected


def test_table_decoder_can_be_pickled_after_use() -> None:
    decoder = open_decoder([RowField("a", DataTypes.INT())])
    columns = decoder.deserialize_columns([b"\2\2"])
    assert pickle.loads(cloudpickle.dumps(decoder)).deserialize_columns([b"\2\2"]) == columns


def test_row_schema_with_pickled_field_returns_no_columns() -> None:
    schema = record(a={"type": "array", "items": ["bytes", "long"]})
    rows = AvroRowDeserializationSchema(avro_schema_string=json.dumps(schema))
    assert rows.deserialize_columns([encode(schema, a=[b"x"])]) is None


@pytest.mark.parametrize("column", [pa.array([None], pa.int32()), pa.array([1], pa.int8())])
def test_encoder_declines_forbidden_null_and_other_arrow_type(column: pa.Array) -> None:
    encoder = AvroRowEncoder([RowField("a", DataTypes.INT().not_null())], None, "")
    assert encoder.serialize_columns(pa.record_batch({"a": column})) is None
