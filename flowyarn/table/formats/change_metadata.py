"""The metadata of the CDC formats, with the keys and types of Flink's documentation."""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from flowyarn.formats.java_parsers import parse_integer
from flowyarn.formats.json.columnar import Node, Notation, node_of
from flowyarn.formats.json.decoder import PARSE_ERRORS, Converters
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.records.sql_types import type_info
from flowyarn.records.sql_values import utc_time_of_millis

_OGG_TIMESTAMP: Final = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)(?: (\d\d?):(\d\d?):(\d\d?)(?:\.(\d{1,9}))?)?", re.ASCII
)
_OGG_ISO_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}")


@dataclass(frozen=True)
class MetadataField:
    """A field of a change event that a table can read as a metadata column.

    Attributes:
        name: The name of the JSON field.
        json_type: The type as which the JSON field is read, or None for `data_type`.
        convert: The function that converts a value of `json_type` to `data_type`.
        in_payload: Whether the field is in `payload` if messages include their schema.
        node: The equivalent of `convert` for the columnar parser.
    """

    name: str
    data_type: DataType
    json_type: DataType | None = None
    convert: Callable[[Any], Any] | None = None
    in_payload: bool = True
    node: Node | None = None

    def column(self) -> Node:
        """Return the description of the metadata for the columnar parser."""
        assert (self.node is None) == (self.convert is None)
        node = self.node or node_of(type_info(self.data_type), None)
        return replace(node, name=self.name, in_payload=self.in_payload)

    def reader(self, converters: Converters) -> Callable[[Any, Any], Any]:
        """Return a function that reads the metadata from a parsed message and its payload."""
        from_json = converters.create(type_info(self.json_type or self.data_type))

        def read(message: Mapping[str, Any], payload: Mapping[str, Any]) -> Any:
            value = (payload if self.in_payload else message).get(self.name)
            try:
                value = None if value is None else from_json(value)
                return value if value is None or self.convert is None else self.convert(value)
            except PARSE_ERRORS as error:
                if converters.ignore_parse_errors:
                    return None
                raise ValueError(f"field {self.name!r}: {error}") from error

        return read


def _from_seconds(seconds: int) -> datetime.datetime:
    return utc_time_of_millis(seconds * 1000)


def _source_property(key: str, source: Mapping[str, str | None]) -> str | None:
    return source.get(key)


def _source_timestamp(source: Mapping[str, str | None]) -> datetime.datetime | None:
    millis = source.get("ts_ms")
    return None if millis is None else utc_time_of_millis(parse_integer(millis))


def _ogg_event_timestamp(text: str) -> datetime.datetime:
    if not (match := _OGG_TIMESTAMP.fullmatch(text)):
        raise ValueError(f"{text!r} does not have the format of '2026-03-01 09:30:00.123456'")
    *parts, fraction = match.groups("0")
    year, month, day, hour, minute, second = map(int, parts)
    micros = int(fraction[:6].ljust(6, "0"))
    return datetime.datetime(year, month, day, hour, minute, second, micros)


def _ogg_ingestion_timestamp(text: str) -> datetime.datetime | None:
    """Parse `current_ts`. As in Flink, an unknown notation results in NULL."""
    try:
        is_iso = _OGG_ISO_TIMESTAMP.fullmatch(text)
        return _ogg_event_timestamp(text.replace("T", " ") if is_iso else text.strip())
    except ValueError:
        return None


_STRING: Final = DataTypes.STRING()
_STRINGS: Final = DataTypes.ARRAY(_STRING)
_PROPERTIES: Final = DataTypes.MAP(_STRING, _STRING)
_BIGINT: Final = DataTypes.BIGINT()
_MILLIS: Final = DataTypes.TIMESTAMP_LTZ(3)
_MICROS: Final = DataTypes.TIMESTAMP_LTZ(6)
_EPOCH_MILLIS: Final = Node("epoch", 8, scale=1000)
_EPOCH_SECONDS: Final = Node("epoch", 8, scale=1_000_000)
_OGG_NOTATION: Final = Notation.SPACE | Notation.NO_ZONE


def _millis(name: str) -> MetadataField:
    return MetadataField(name, _MILLIS, _BIGINT, utc_time_of_millis, node=_EPOCH_MILLIS)


def _source(
    key: str, data_type: DataType, convert: Callable[[Any], Any], node: Node
) -> MetadataField:
    return MetadataField("source", data_type, _PROPERTIES, convert, node=replace(node, member=key))


def _ogg_timestamp(name: str, convert: Callable[[Any], Any], notation: Notation) -> MetadataField:
    node = Node("timestamp", 8, notation=notation)
    return MetadataField(name, _MICROS, _STRING, convert, node=node)


DEBEZIUM_METADATA: Final[Mapping[str, MetadataField]] = {
    "schema": MetadataField("schema", _STRING, in_payload=False),
    "ingestion-timestamp": _millis("ts_ms"),
    "source.timestamp": _source("ts_ms", _MILLIS, _source_timestamp, _EPOCH_MILLIS),
    **{
        f"source.{key}": _source(name, _STRING, partial(_source_property, name), Node("string", 4))
        for key, name in (("database", "db"), ("schema", "schema"), ("table", "table"))
    },
    "source.properties": MetadataField("source", _PROPERTIES),
}
CANAL_METADATA: Final[Mapping[str, MetadataField]] = {
    "database": MetadataField("database", _STRING),
    "table": MetadataField("table", _STRING),
    "sql-type": MetadataField("sqlType", DataTypes.MAP(_STRING, DataTypes.INT())),
    "pk-names": MetadataField("pkNames", _STRINGS),
    "ingestion-timestamp": _millis("ts"),
    "event-timestamp": _millis("es"),
}
MAXWELL_METADATA: Final[Mapping[str, MetadataField]] = {
    "database": MetadataField("database", _STRING),
    "table": MetadataField("table", _STRING),
    "primary-key-columns": MetadataField("primary_key_columns", _STRINGS),
    "ingestion-timestamp": MetadataField(
        "ts", _MILLIS, _BIGINT, _from_seconds, node=_EPOCH_SECONDS
    ),
}
OGG_METADATA: Final[Mapping[str, MetadataField]] = {
    "table": MetadataField("table", _STRING),
    "primary-keys": MetadataField("primary_keys", _STRINGS),
    "ingestion-timestamp": _ogg_timestamp(
        "current_ts", _ogg_ingestion_timestamp, _OGG_NOTATION | Notation.LETTER_T_WITH_MICROS
    ),
    "event-timestamp": _ogg_timestamp("op_ts", _ogg_event_timestamp, _OGG_NOTATION),
}
