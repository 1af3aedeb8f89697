"""Public import path for the Protobuf format in `flowyarn.formats.protobuf`."""

from flowyarn.formats.protobuf import (
    ConfluentRegistryProtobufDeserializationSchema,
    ConfluentRegistryProtobufSerializationSchema,
    ProtobufDeserializationSchema,
    ProtobufSerializationSchema,
)

__all__ = [
    "ConfluentRegistryProtobufDeserializationSchema",
    "ConfluentRegistryProtobufSerializationSchema",
    "ProtobufDeserializationSchema",
    "ProtobufSerializationSchema",
]
