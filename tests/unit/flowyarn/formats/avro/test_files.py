import io
import json
import pickle

import fastavro
import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.connectors.files.sink import FileSink
from flowyarn.connectors.files.sink_config import BucketAssigner
from flowyarn.errors import ConfigurationError, InputError, TypeMismatchError
from flowyarn.formats.avro.files import (
    AvroBulkWriters,
    AvroDeserializationSchema,
    AvroInputFormat,
    AvroRowDeserializationSchema,
    AvroRowSerializationSchema,
    AvroSchema,
    AvroSerializationSchema,
    GenericRecordAvroTypeInfo,
)
from flowyarn.formats.parquet import AvroParquetWriters
from flowyarn.native import compiled
from flowyarn.records.batch import RecordBatch

TEXT = json.dumps(
    {
        "type": "record",
        "name": "reading",
        "fields": [
            {"name": "id", "type": "string"},
            {"name": "value", "type": ["null", "double"], "default": None},
            {"name": "tags", "type": {"type": "array", "items": "long"}},
        ],
    }
)
RECORDS = [{"id": f"s{i}", "value": i / 2 or None, "tags": [i]} for i in range(100)]


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "a.avro"
    with path.open("wb") as stream:
        fastavro.writer(stream, json.loads(TEXT), RECORDS, codec="deflate", sync_interval=50)
    return path


@pytest.mark.parametrize("restore", [None, 1, 3])
def test_reader_returns_all_records_when_restored_from_a_checkpoint(file, read_all, restore):
    source = AvroInputFormat(file, AvroSchema.parse_string(TEXT))
    assert read_all(source, parallelism=2, max_rows=7, restore_after=restore) == RECORDS
    assert "reading" in repr(source.get_produced_type())


def test_reader_rejects_non_avro_file(tmp_path, read_all):
    (tmp_path / "a.avro").write_text("no avro at all")
    with pytest.raises(InputError, match="a.avro cannot be read as Avro"):
        read_all(AvroInputFormat(tmp_path / "a.avro", AvroSchema.parse_string(TEXT)))


def test_file_sink_writes_avro_files(tmp_path, writer_context):
    schema = AvroSchema.parse_string(TEXT)
    builder = FileSink.for_bulk_format(str(tmp_path), AvroBulkWriters.for_generic_record(schema))
    builder.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())
    sink = pickle.loads(pickle.dumps(builder.build()))
    assert not sink.prefers_columns
    writer = sink.create_writer(writer_context())
    writer.write_batch(RecordBatch.from_rows(RECORDS), 0)
    writer.write_batch(RecordBatch.from_rows([Row(id="r", value=None, tags=[])]), 0)
    writer.flush(True)
    sink.create_committer().commit(writer.prepare_commit())
    writer.close()
    (path,) = tmp_path.iterdir()
    with path.open("rb") as stream:
        written = list(fastavro.reader(stream))
    assert written == [*RECORDS, {"id": "r", "value": None, "tags": []}]


def test_rows_round_trip_through_the_avro_serialization_schemas():
    writer = AvroRowSerializationSchema(avro_schema_string=TEXT)
    reader = pickle.loads(pickle.dumps(AvroRowDeserializationSchema(avro_schema_string=TEXT)))
    row = Row(id="a", value=0.5, tags=[1, 2])
    for element in (row, Row("a", 0.5, [1, 2]), row.as_dict(), ("a", 0.5, [1, 2])):
        assert reader.deserialize(writer.serialize(element)) == row
    assert reader.get_produced_type() == Types.ROW_NAMED(
        ["id", "value", "tags"], [Types.STRING(), Types.DOUBLE(), Types.LIST(Types.LONG())]
    )
    with pytest.raises(InputError, match="cannot decode message with the Avro schema"):
        reader.deserialize(b"")


def test_generic_records_round_trip_through_the_avro_serialization_schemas():
    schema = AvroSchema(TEXT)
    writer = AvroSerializationSchema.for_generic(schema)
    reader = pickle.loads(pickle.dumps(AvroDeserializationSchema.for_generic(schema)))
    messages = writer.serialize_all(RECORDS)
    assert messages == [writer.serialize(Row(**record)) for record in RECORDS]
    assert reader.deserialize_all(messages) == RECORDS
    assert reader.get_produced_type() == GenericRecordAvroTypeInfo(schema)
    with pytest.raises(InputError, match="cannot decode message with the Avro schema"):
        reader.deserialize_all([*messages, messages[0][:-2]])


def test_overridden_serialize_and_deserialize_methods_are_called_for_each_message():
    class Marked(AvroRowDeserializationSchema):
        def deserialize(self, message):
            return super().deserialize(message[1:])

    class Marks(AvroRowSerializationSchema):
        def serialize(self, element):
            return b"#" + super().serialize(element)

    flat = '{"type": "record", "name": "r", "fields": [{"name": "x", "type": "long"}]}'
    rows = [Row(x=i) for i in range(3)]
    messages = Marks(avro_schema_string=flat).serialize_all(rows)
    schema = Marked(avro_schema_string=flat)
    assert schema.deserialize_columns(messages) is None
    assert schema.deserialize_all(messages) == rows


@pytest.mark.skipif(compiled.extension("avro") is None, reason="needs the compiled extension")
def test_messages_are_deserialized_into_a_columnar_batch():
    fields = [("a", "long"), ("b", ["null", "string"]), ("c", "double"), ("d", "boolean")]
    text = json.dumps(
        {"type": "record", "name": "r", "fields": [{"name": n, "type": t} for n, t in fields]}
    )
    rows = [Row(a=i, b=None if i % 2 else str(i), c=i / 2, d=i == 1) for i in range(5)]
    messages = AvroRowSerializationSchema(avro_schema_string=text).serialize_all(rows)
    schema = AvroRowDeserializationSchema(avro_schema_string=text)
    columns = schema.deserialize_columns(messages)
    batch = RecordBatch(None, columns, type_info=schema.get_produced_type())
    assert batch.rows() == schema.deserialize_all(messages) == rows
    assert schema.deserialize_columns([*messages, b""]) is None


def test_avro_schemas_are_parsed_and_validated(tmp_path):
    (tmp_path / "s.avsc").write_text(TEXT)
    schema = AvroSchema.parse_file(str(tmp_path / "s.avsc"))
    assert GenericRecordAvroTypeInfo(schema) == GenericRecordAvroTypeInfo(AvroSchema(TEXT))
    for wrong in ("{", '{"type": "nothing"}', '{"type": "record"}'):
        with pytest.raises(ConfigurationError, match="invalid Avro schema"):
            AvroSchema.parse_string(wrong)
    with pytest.raises(ConfigurationError, match="Java Avro class"):
        AvroRowSerializationSchema("org.x.Reading")
    with pytest.raises(ConfigurationError, match="avro_schema_string is required"):
        AvroRowDeserializationSchema()


@pytest.mark.parametrize(
    ("schema", "value", "words"),
    [
        ("int", 3_000_000_000, "3000000000 in x"),
        ("int", 1.5, "1.5 in x"),
        (["null", "long"], 2**63, "9223372036854775808 in x"),
        ("float", 1e300, r"1e\+300 in x"),
        ({"type": "array", "items": "int"}, [1, 2**31], r"2147483648 in x\[\]"),
        ({"type": "map", "values": "int"}, {"a": 2**31}, r"in x\[\]"),
    ],
)
def test_writers_reject_numbers_that_do_not_fit_schema(schema, value, words):
    text = json.dumps({"type": "record", "name": "r", "fields": [{"name": "x", "type": schema}]})
    for writers in (AvroBulkWriters, AvroParquetWriters):
        factory = writers.for_generic_record(AvroSchema.parse_string(text))
        writer = factory.create(io.BytesIO(), None)
        with pytest.raises(TypeMismatchError, match=f"{words} does not fit"):
            writer.write_rows([{"x": None}, {"x": value}])
    with pytest.raises(TypeMismatchError, match=words):
        AvroRowSerializationSchema(avro_schema_string=text).serialize(Row(x=value))
