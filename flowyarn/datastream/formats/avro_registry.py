"""Public import path for the Confluent Avro format in `flowyarn.formats.avro.confluent`."""

from flowyarn.formats.avro.confluent import (
    ConfluentRegistryAvroDeserializationSchema,
    ConfluentRegistryAvroSerializationSchema,
)

__all__ = ["ConfluentRegistryAvroDeserializationSchema", "ConfluentRegistryAvroSerializationSchema"]
