"""Tests for the Protocol Buffers format. Schema registration is tested with a registry
elsewhere.
"""

from __future__ import annotations

import pytest
from readings_pb2 import Reading, Sensor

from flowyarn.errors import ConfigurationError, InputError
from flowyarn.formats.protobuf import (
    ConfluentRegistryProtobufDeserializationSchema,
    ProtobufDeserializationSchema,
    ProtobufSerializationSchema,
)

READINGS = [Reading(id=f"sensor_{i}", at=i, temperature=i / 2) for i in range(3)]


def test_instances_of_a_generated_protobuf_class_round_trip_through_serialization():
    messages = ProtobufSerializationSchema().serialize_all(READINGS)
    schema = ProtobufDeserializationSchema(Reading)
    assert schema.deserialize_all(messages) == READINGS
    assert schema.deserialize(messages[1]) == READINGS[1]
    with pytest.raises(InputError, match="cannot parse a message as readings.Reading"):
        schema.deserialize_all([*messages, b"\xff"])


@pytest.mark.parametrize(
    "indexes",
    [
        b"\0",  # The first message type in the .proto file.
        b"\x02\x02",  # The second message type.
        b"\x04\x02\x80\x01",  # A message type nested in the second.
    ],
)
def test_registry_header_with_message_indexes_is_skipped(indexes):
    schema = ConfluentRegistryProtobufDeserializationSchema(Reading)
    message = b"\0\0\0\0\x07" + indexes + READINGS[1].SerializeToString()
    assert schema.deserialize(message) == READINGS[1]


def test_missing_or_truncated_registry_header_is_rejected():
    schema = ConfluentRegistryProtobufDeserializationSchema(Reading)
    for message in (READINGS[1].SerializeToString(), b"", b"\0\0\0"):
        with pytest.raises(InputError, match="has no schema registry header"):
            schema.deserialize(message)
    with pytest.raises(InputError, match="message header is truncated"):
        schema.deserialize(b"\0\0\0\0\x07\x02\x80")


def test_deserialization_schema_requires_a_generated_protobuf_message_class():
    for wrong in ("Reading", Sensor(id="a").id, int):
        with pytest.raises(ConfigurationError, match="not a Protocol Buffers message class"):
            ProtobufDeserializationSchema(wrong)
