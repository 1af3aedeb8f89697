"""Tests of logical types in the DataStream API. Tables have conformance tests."""

from __future__ import annotations

import datetime
import io
import json
import pickle
import traceback
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import pyarrow.parquet
import pytest
from fastavro import block_reader

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.formats.avro.confluent import ConfluentRegistryAvroDeserializationSchema
from flowyarn.formats.avro.files import (
    AvroBulkWriters,
    AvroDeserializationSchema,
    AvroInputFormat,
    AvroRowDeserializationSchema,
    AvroRowSerializationSchema,
    AvroSchema,
    AvroSerializationSchema,
)
from flowyarn.formats.parquet import AvroParquetWriters
from flowyarn.formats.schema_registry import encode_schema_header
from tests.fuzz.avro_formats import Schemas, container_file, encode_raw

TYPES = {
    "id": {"type": "string", "logicalType": "uuid"},
    "at": {"type": "long", "logicalType": "timestamp-millis"},
    "local": ["null", {"type": "long", "logicalType": "local-timestamp-micros"}],
    "days": {"type": "array", "items": {"type": "int", "logicalType": "date"}},
    "price": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2},
}
ODD = {"id": "", "at": 2**63 - 1, "local": 2**63 - 1, "days": [-719_528], "price": b"\x7f\xff"}


def record(*names: str) -> dict[str, Any]:
    fields = [{"name": name, "type": TYPES[name]} for name in names]
    return {"type": "record", "name": "Event", "fields": fields}


def parsed(*names: str) -> AvroSchema:
    return AvroSchema.parse_string(json.dumps(record(*names)))


def test_generic_record_passes_through_unchanged() -> None:
    message = encode_raw(record(*TYPES), ODD)
    assert AvroDeserializationSchema(parsed(*TYPES)).deserialize(message) == ODD
    assert AvroSerializationSchema(parsed(*TYPES)).serialize(ODD) == message


def test_registry_message_has_underlying_values() -> None:
    registry: Any = Schemas([record(*TYPES)])
    message = encode_schema_header(0) + encode_raw(record(*TYPES), ODD)
    for names in (list(TYPES), ["price", "local"]):
        schema = ConfluentRegistryAvroDeserializationSchema(parsed(*names), registry)
        assert repr(sorted(schema.deserialize(message).items())) == repr(
            sorted((name, ODD[name]) for name in names)
        )


def test_file_has_underlying_values(tmp_path: Path) -> None:
    (tmp_path / "data.avro").write_bytes(container_file(record(*TYPES), [ODD]))
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    stream = env.create_input(AvroInputFormat(str(tmp_path), parsed("id", "at")))
    with stream.execute_and_collect() as records:
        assert list(records) == [{"id": "", "at": 2**63 - 1}]


#: Values of a `uuid` field, each with the string that is written.
UUIDS = [("", ""), ("no UUID", "no UUID"), (UUID(int=1), str(UUID(int=1)))]


@pytest.mark.parametrize(("value", "text"), UUIDS, ids=["empty", "malformed", "object"])
def test_uuid_is_written_unchecked_to_a_message(value: Any, text: str) -> None:
    for serializer in (
        AvroSerializationSchema(parsed("id")),
        AvroRowSerializationSchema(avro_schema_string=json.dumps(record("id"))),
    ):
        assert serializer.serialize(Row(id=value)) == encode_raw(record("id"), {"id": text})


@pytest.mark.parametrize(("value", "text"), UUIDS, ids=["empty", "malformed", "object"])
def test_uuid_is_written_unchecked_to_a_file_with_the_users_schema(value: Any, text: str) -> None:
    file = io.BytesIO()
    writer = AvroBulkWriters.for_generic_record(parsed("id")).create(
        file, Types.PICKLED_BYTE_ARRAY()
    )
    for _ in range(3):
        writer.write_rows([{"id": value}] * 20_000)  # more than one block
    writer.finish()
    blocks = block_reader(io.BytesIO(file.getvalue()))
    assert json.loads(blocks.metadata["avro.schema"]) == record("id")
    content = b"".join(block.bytes_.getvalue() for block in blocks)
    assert content == encode_raw(record("id"), {"id": text}) * 60_000


def test_malformed_uuid_selects_its_union_member_in_parquet() -> None:
    fields = [{"name": "id", "type": ["long", TYPES["id"]]}]
    schema = AvroSchema.parse_string(json.dumps({**record(), "fields": fields}))
    file = io.BytesIO()
    writer = AvroParquetWriters.for_generic_record(schema).create(file, Types.PICKLED_BYTE_ARRAY())
    writer.write_rows([{"id": "no UUID"}])
    writer.finish()
    rows = pyarrow.parquet.read_table(io.BytesIO(file.getvalue())).to_pylist()
    assert rows == [{"id": {"member0": None, "member1": "no UUID"}}]


@pytest.mark.parametrize("name", ["id", "at"])
def test_union_error_shows_the_users_logical_type(name: str) -> None:
    text = json.dumps({**record(), "fields": [{"name": "value", "type": ["null", TYPES[name]]}]})
    schema = AvroSchema.parse_string(text)
    writer = AvroBulkWriters.for_generic_record(schema).create(
        io.BytesIO(), Types.PICKLED_BYTE_ARRAY()
    )
    for write in (
        AvroSerializationSchema(schema).serialize_all,
        AvroRowSerializationSchema(avro_schema_string=text).serialize_all,
        writer.write_rows,
    ):
        with pytest.raises(ValueError, match=TYPES[name]["logicalType"]) as error:
            write([Row(value=[])])
        assert "flowyarn-row-" not in "".join(traceback.format_exception(error.value))


def test_row_has_the_types_of_pyflink() -> None:
    text = json.dumps(record(*TYPES))
    message = encode_raw(record(*TYPES), {**ODD, "id": "A", "at": -1, "days": [1]})
    reader = pickle.loads(pickle.dumps(AvroRowDeserializationSchema(avro_schema_string=text)))
    row = reader.deserialize(message)
    at, days = datetime.datetime(1969, 12, 31, 23, 59, 59, 999_000), [datetime.date(1970, 1, 2)]
    assert row == Row(id="A", at=at, local=2**63 - 1, days=days, price=Decimal("327.67"))
    row["price"] = ODD["price"]  # has more digits than its precision
    assert AvroRowSerializationSchema(avro_schema_string=text).serialize(row) == message
