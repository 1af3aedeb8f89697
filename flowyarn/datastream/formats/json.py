"""PyFlink's module of that name; the code is in `flowyarn.formats.json.format`."""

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
