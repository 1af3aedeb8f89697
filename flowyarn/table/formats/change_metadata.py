"""The metadata of the CDC formats, with the keys and types of Flink's documentation."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.records.data_types import DataType, DataTypes

_EPOCH: Final = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


@dataclass(frozen=True)
class MetadataField:
    """A field of a CDC message that a table can read as a metadata column.

    Attributes:
        path: The names of the nested JSON fields that lead to the value.
        to_micros: For a timestamp, the function that converts the JSON value to microseconds since
            the epoch.
        in_payload: Whether the path starts in `payload` if the message has that field.
    """

    path: tuple[str, ...]
    data_type: DataType
    to_micros: Callable[[Any], int] | None = None
    in_payload: bool = True

    def read(self, message: Any) -> Any:
        """Return the JSON value, or None if it is missing. Timestamps are in microseconds."""
        value = message
        if self.in_payload and isinstance(message.get("payload"), dict):
            value = message["payload"]
        for name in self.path:
            value = value.get(name) if isinstance(value, dict) else None
        return value if value is None or self.to_micros is None else self.to_micros(value)


def _from_seconds(value: Any) -> int:
    return int(value) * 1_000_000


def _from_millis(value: Any) -> int:
    return int(value) * 1_000


def _from_string(value: Any) -> int:
    time = datetime.datetime.fromisoformat(value)
    since_epoch = time.replace(tzinfo=time.tzinfo or datetime.UTC) - _EPOCH
    return since_epoch // datetime.timedelta(microseconds=1)


_STRING: Final = DataTypes.STRING()
_STRINGS: Final = DataTypes.ARRAY(_STRING)
_TIMESTAMP: Final = DataTypes.TIMESTAMP_LTZ(3)

DEBEZIUM_METADATA: Final[Mapping[str, MetadataField]] = {
    "schema": MetadataField(("schema",), _STRING, in_payload=False),
    "ingestion-timestamp": MetadataField(("ts_ms",), _TIMESTAMP, _from_millis),
    "source.timestamp": MetadataField(("source", "ts_ms"), _TIMESTAMP, _from_millis),
    "source.database": MetadataField(("source", "db"), _STRING),
    "source.schema": MetadataField(("source", "schema"), _STRING),
    "source.table": MetadataField(("source", "table"), _STRING),
    "source.properties": MetadataField(("source",), DataTypes.MAP(_STRING, _STRING)),
}
CANAL_METADATA: Final[Mapping[str, MetadataField]] = {
    "database": MetadataField(("database",), _STRING),
    "table": MetadataField(("table",), _STRING),
    "sql-type": MetadataField(("sqlType",), DataTypes.MAP(_STRING, DataTypes.INT())),
    "pk-names": MetadataField(("pkNames",), _STRINGS),
    "ingestion-timestamp": MetadataField(("ts",), _TIMESTAMP, _from_millis),
    "event-timestamp": MetadataField(("es",), _TIMESTAMP, _from_millis),
}
MAXWELL_METADATA: Final[Mapping[str, MetadataField]] = {
    "database": MetadataField(("database",), _STRING),
    "table": MetadataField(("table",), _STRING),
    "primary-key-columns": MetadataField(("primary_key_columns",), _STRINGS),
    "ingestion-timestamp": MetadataField(("ts",), _TIMESTAMP, _from_seconds),
}
OGG_METADATA: Final[Mapping[str, MetadataField]] = {
    "table": MetadataField(("table",), _STRING),
    "primary-keys": MetadataField(("primary_keys",), _STRINGS),
    "ingestion-timestamp": MetadataField(("current_ts",), DataTypes.TIMESTAMP_LTZ(6), _from_string),
    "event-timestamp": MetadataField(("op_ts",), DataTypes.TIMESTAMP_LTZ(6), _from_string),
}
