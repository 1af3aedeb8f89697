from io import BytesIO

import pytest

from flowyarn.common.io import InputFormat
from flowyarn.common.serialization import (
    Encoder,
    RowDataBulkWriterFactory,
    RowFieldExtractorSchema,
    SimpleStringSchema,
)
from flowyarn.common.serializer import TypeSerializer, VoidNamespaceSerializer
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row


@pytest.mark.parametrize("charset", ["UTF-8", "latin-1", "UTF-16"])
def test_simple_string_schema_round_trips(charset):
    schema = SimpleStringSchema(charset)
    assert schema.serialize("tést") == "tést".encode(charset)
    assert schema.deserialize(schema.serialize("tést")) == "tést"
    assert schema.get_produced_type() == Types.STRING()
    assert not schema.is_end_of_stream("x")


def test_simple_string_schema_rejects_non_strings_but_replaces_invalid_bytes():
    with pytest.raises(TypeError, match="5"):
        SimpleStringSchema().serialize(5)
    with pytest.raises(LookupError):
        SimpleStringSchema("no-such")
    assert SimpleStringSchema().deserialize(b"a\xff") == "a�"


@pytest.mark.parametrize(
    ("type_info", "record", "line"),
    [
        (None, "a", "a\n"),
        (Types.STRING(), "é", "é\n"),
        (Types.ROW([Types.INT()]), Row(1), "+I[1]\n"),
        (Types.TUPLE([Types.STRING(), Types.BOOLEAN()]), ("a", True), "(a,true)\n"),
        (None, ("a", 1), "('a', 1)\n"),
        (Types.PICKLED_BYTE_ARRAY(), Row(a=1), "Row(a=1)\n"),
    ],
)
def test_string_encoder_formats_records_by_type(type_info, record, line):
    stream = BytesIO()
    Encoder.simple_string_encoder().with_type(type_info).encode(record, stream)
    assert stream.getvalue() == line.encode()


class IntSerializer(TypeSerializer[int]):
    def serialize(self, element, stream):
        stream.write(element.to_bytes(4, "big"))

    def deserialize(self, stream):
        return int.from_bytes(stream.read(4), "big")


def test_values_round_trip_through_type_serializers():
    stream = BytesIO()
    IntSerializer().serialize(7, stream)
    VoidNamespaceSerializer().serialize(b"", stream)
    stream.seek(0)
    assert IntSerializer().deserialize(stream) == 7
    assert VoidNamespaceSerializer().deserialize(stream) == b""
    assert IntSerializer() == IntSerializer() != VoidNamespaceSerializer()
    assert hash(IntSerializer()) == hash(IntSerializer())
    assert repr(IntSerializer()) == "IntSerializer()"


def test_input_format_and_bulk_writer_factory_expose_their_constructor_arguments():
    assert InputFormat("x").get_java_object() == "x"

    class Factory(RowDataBulkWriterFactory):
        def create(self, stream, type_info):
            raise AssertionError

    assert Factory("type").get_row_type() == "type"


def test_row_field_extractor_schema_serializes_a_row_as_its_selected_bytes_field():
    schema = RowFieldExtractorSchema(1)
    assert schema == RowFieldExtractorSchema(1) != RowFieldExtractorSchema(0)
    assert schema.serialize(Row("a", b"key")) == schema.serialize(("a", b"key")) == b"key"
    assert schema.serialize(None) == schema.serialize(Row("a", None)) == b""
    with pytest.raises(TypeError, match="field 1 .* is not bytes"):
        schema.serialize(Row("a", "key"))
    with pytest.raises(ValueError, match="must be non-negative, got: -1"):
        RowFieldExtractorSchema(-1)


def test_simple_string_schema_deserializes_batch_to_column():
    messages = ["a", "", "ß\U0001f600", "a\x00b"]
    columns = SimpleStringSchema().deserialize_columns([message.encode() for message in messages])
    assert columns.column(0).to_pylist() == messages
    assert SimpleStringSchema().deserialize_columns([b"a", b"\xff"]) is None
    assert SimpleStringSchema("latin-1").deserialize_columns([b"a"]) is None

    class Upper(SimpleStringSchema):
        def deserialize(self, message):
            return super().deserialize(message).upper()

    assert Upper().deserialize_columns([b"a"]) is None
