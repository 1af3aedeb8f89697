"""PyFlink-compatible import path for the JSON format in `flowyarn.formats.json.format`."""

from flowyarn.formats.json.format import (
    JsonBulkWriters,
    JsonReaderFormat,
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)

__all__ = [
    "JsonBulkWriters",
    "JsonReaderFormat",
    "JsonRowDeserializationSchema",
    "JsonRowSerializationSchema",
]
