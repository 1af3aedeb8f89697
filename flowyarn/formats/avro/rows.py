"""Conversion between table rows and Avro messages.

The Avro schema is derived from the table's columns, as in Flink. With `avro-confluent`, each
message references its writer schema in a schema registry, and columns are matched against that
schema by name.
"""

from __future__ import annotations

import datetime
import json
import re
from collections.abc import Callable, Mapping, Sequence
from decimal import ROUND_HALF_UP, Decimal
from functools import partial
from typing import Any, Final, TypeVar, cast

from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row, row_maker
from flowyarn.errors import InputError, SqlError
from flowyarn.formats.avro.confluent import (
    ConfluentRegistryAvroDeserializationSchema,
    ConfluentRegistryAvroSerializationSchema,
)
from flowyarn.formats.avro.messages import (
    AvroDeserializationSchema,
    AvroSerializationSchema,
)
from flowyarn.formats.avro.schema import AvroSchema
from flowyarn.formats.schema_registry import SchemaRegistry
from flowyarn.records.data_types import EXACT, DataType, DataTypes, RowField, RowType

#: The namespace of Avro schemas that are derived from tables, as in Flink.
_NAMESPACE: Final = "org.apache.flink.avro.generated"
_PLAIN: Final = {
    "BOOLEAN": "boolean",
    "TINYINT": "int",
    "SMALLINT": "int",
    "INT": "int",
    "BIGINT": "long",
    "FLOAT": "float",
    "DOUBLE": "double",
    "CHAR": "string",
    "VARCHAR": "string",
    "STRING": "string",
    "BINARY": "bytes",
    "VARBINARY": "bytes",
    "BYTES": "bytes",
}
_NAME: Final = re.compile("[A-Za-z_][A-Za-z0-9_]*")
_EPOCH: Final = datetime.datetime(1970, 1, 1)
_MICROSECOND: Final = datetime.timedelta(microseconds=1)

T = TypeVar("T")
#: Converts a value; None for types whose values need no conversion.
Change = Callable[[Any], Any] | None


def schema_of(fields: Sequence[RowField], name: str = "record") -> dict[str, Any]:
    """Return the Avro record schema for a list of row fields.

    Raises:
        SqlError: If a field's name or type cannot be represented in Avro.
    """
    columns = []
    for field in fields:
        if not _NAME.fullmatch(field.name):
            raise SqlError(
                f"invalid Avro field name {field.name!r}",
                hint="use only letters, digits and _, and do not start with a digit",
            )
        field_schema = _schema(field.data_type, f"{name}_{field.name}")
        column: dict[str, Any] = {"name": field.name, "type": field_schema}
        if field.data_type.nullable:
            column["default"] = None
        columns.append(column)
    return {"type": "record", "name": name, "namespace": _NAMESPACE, "fields": columns}


def _schema(kind: DataType, name: str) -> Any:
    """Return the Avro schema for a data type. A nested record is named `name`."""
    schema: Any
    if isinstance(kind, RowType):
        fields = zip(kind.names, kind.field_types(), strict=True)
        schema = schema_of([RowField(*field) for field in fields], name)
    elif kind.name in _PLAIN:
        schema = _PLAIN[kind.name]
    elif kind.name == "DATE":
        schema = {"type": "int", "logicalType": "date"}
    elif kind.name == "TIME":
        schema = {"type": "int", "logicalType": "time-millis"}
    elif kind.name in ("TIMESTAMP", "TIMESTAMP_LTZ"):
        unit = "millis" if kind.parameters[0] <= 3 else "micros"
        schema = {"type": "long", "logicalType": f"timestamp-{unit}"}
    elif kind.name == "DECIMAL":
        precision, scale = kind.parameters
        schema = {
            "type": "bytes",
            "logicalType": "decimal",
            "precision": precision,
            "scale": scale,
        }
    elif kind.name == "ARRAY":
        schema = {"type": "array", "items": _schema(kind.parameters[0], name)}
    elif kind.name == "MAP" and kind.parameters[0].name in ("CHAR", "VARCHAR", "STRING"):
        schema = {"type": "map", "values": _schema(kind.parameters[1], name)}
    else:
        raise SqlError(f"Avro has no type for {kind}")
    return ["null", schema] if kind.nullable else schema


# ------------------------------------------------------------------------------------------ reading


def _from_avro(kind: DataType) -> Callable[[Any], Any]:
    """Return a function that converts a fastavro value to a column value.

    The value may have been written with a different type. The function raises an exception if the
    value cannot be converted to the column's type.
    """
    if kind.name == "TIMESTAMP":
        return _time
    if kind.name == "TIMESTAMP_LTZ":
        return lambda value: _instant(_time(value))
    if kind.name == "ARRAY":
        element = _from_avro(kind.parameters[0])
        return lambda values: [_unless_null(element, item) for item in values]
    if kind.name == "MAP":
        convert = _from_avro(kind.parameters[1])
        return lambda pairs: {key: _unless_null(convert, item) for key, item in pairs.items()}
    if isinstance(kind, RowType):
        fields = zip(kind.names, kind.field_types(), strict=True)
        return AvroToRowConverter([RowField(*field) for field in fields]).row
    if kind.name == "DECIMAL":
        return partial(_decimal, *kind.parameters)
    if kind.name in _INTEGER_BITS:
        return partial(_integer, _INTEGER_BITS[kind.name])
    return _OTHER_CONVERTERS[kind.name]


def _time(value: Any) -> datetime.datetime:
    """Convert to a naive datetime. An integer is milliseconds since the epoch, as in Flink."""
    if type(value) is int:
        return _EPOCH + datetime.timedelta(milliseconds=value)
    return cast(datetime.datetime, value).replace(tzinfo=None)


def _date(value: Any) -> datetime.date:
    if type(value) is int:
        return _EPOCH.date() + datetime.timedelta(days=value)
    return _require_type(datetime.date, value)


def _time_of_day(value: Any) -> datetime.time:
    if type(value) is int:
        return (_EPOCH + datetime.timedelta(milliseconds=value)).time()
    return _require_type(datetime.time, value)


def _integer(bits: int, value: Any) -> int:
    if type(value) is not int or not -(1 << bits - 1) <= value < 1 << bits - 1:
        raise TypeError(f"{value!r} is not an integer that fits in {bits} bits")
    return value


def _decimal(precision: int, scale: int, value: Any) -> Decimal:
    if type(value) is bytes:
        value = Decimal(int.from_bytes(value, signed=True)).scaleb(-scale, EXACT)
    rounded = _require_type(Decimal, value).quantize(
        Decimal(1).scaleb(-scale), ROUND_HALF_UP, EXACT
    )
    if len(rounded.as_tuple().digits) > precision:
        raise ValueError(f"{value} has more than {precision} digits")
    return rounded


def _text(value: Any) -> str:
    return value.decode() if type(value) is bytes else str(value)


def _number(value: Any) -> float:
    return float(value if type(value) is int else _require_type(float, value))


def _require_type(kind: type[T], value: Any) -> T:
    if type(value) is not kind:
        raise TypeError(f"{value!r} is not of type {kind.__name__}")
    return value


_INTEGER_BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "INT": 32, "BIGINT": 64}
_OTHER_CONVERTERS: Final[dict[str, Callable[[Any], Any]]] = {
    "BOOLEAN": partial(_require_type, bool),
    "FLOAT": _number,
    "DOUBLE": _number,
    "DATE": _date,
    "TIME": _time_of_day,
    **dict.fromkeys(("CHAR", "VARCHAR", "STRING"), _text),
    **dict.fromkeys(("BINARY", "VARBINARY", "BYTES"), partial(_require_type, bytes)),
}


def _instant(value: datetime.datetime) -> Instant:
    seconds, micros = divmod((value - _EPOCH) // _MICROSECOND, 1_000_000)
    return Instant(seconds, micros * 1000)


def _unless_null(change: Callable[[Any], Any], value: Any) -> Any:
    return None if value is None else change(value)


class AvroToRowConverter:
    """Converts fastavro records (dicts) to Rows.

    A missing field becomes NULL, or raises `ValueError` if the column is NOT NULL.
    """

    def __init__(self, fields: Sequence[RowField]) -> None:
        self._fields = [
            (field.name, _from_avro(field.data_type), field.data_type.nullable) for field in fields
        ]
        self._make = row_maker([field.name for field in fields])

    def row(self, record: Mapping[str, Any]) -> Row:
        """Convert one record to a Row."""
        [row] = self.rows([record])
        return row

    def rows(self, records: Sequence[Mapping[str, Any]]) -> list[Row]:
        """Convert a sequence of records to Rows."""
        columns = [self._column(*field, records) for field in self._fields]
        rows: list[Row] = self._make(list(zip(*columns, strict=True)))
        return rows

    @staticmethod
    def _column(
        name: str,
        change: Callable[[Any], Any],
        nullable: bool,
        records: Sequence[Mapping[str, Any]],
    ) -> list[Any]:
        values = [record.get(name) for record in records]
        if not nullable and None in values:
            raise ValueError(f"column {name!r} is NOT NULL, but a record has no value for it")
        try:
            return [None if value is None else change(value) for value in values]
        except (AttributeError, TypeError, ValueError, OverflowError) as error:
            raise ValueError(f"column {name!r}: {error}") from error


class AvroRowDecoder(DeserializationSchema):
    """Deserializes Avro messages to table rows.

    Args:
        fields: The table's columns.
        registry: The registry that stores the writer schemas. If None, messages must have been
            written with the schema derived from `fields`.
    """

    def __init__(self, fields: Sequence[RowField], registry: SchemaRegistry | None) -> None:
        self._columns = tuple(fields)
        schema = AvroSchema.parse_string(json.dumps(schema_of(fields)))
        self._messages: AvroDeserializationSchema
        if registry is None:
            self._messages = AvroDeserializationSchema(schema)
        else:
            self._messages = _WriterSchemaDeserializer(schema, registry)

    def open(self) -> None:
        self._rows = AvroToRowConverter(self._columns)

    def deserialize(self, message: bytes) -> Row:
        [row] = self.deserialize_all([message])
        assert isinstance(row, Row)
        return row

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        records = self._messages.deserialize_all(messages)
        try:
            return self._rows.rows(records)
        except ValueError as error:
            raise InputError(f"message does not match the table schema: {error}") from error

    def get_produced_type(self) -> TypeInformation:
        return DataTypes.ROW(list(self._columns)).to_type_info()


class _WriterSchemaDeserializer(ConfluentRegistryAvroDeserializationSchema):
    """Decodes each record with its writer schema, regardless of that schema's name."""

    def _reader_schema(self, writer_schema: Any) -> Any:
        return None


# ------------------------------------------------------------------------------------------ writing


def _to_avro(kind: DataType) -> Change:
    """Return a converter from column values to fastavro values, or None if none is needed."""
    if kind.name in ("TIMESTAMP", "TIMESTAMP_LTZ"):
        unit = 1000 if kind.parameters[0] <= 3 else 1
        return lambda value: _micros(value) // unit
    if kind.name == "ARRAY":
        element = _to_avro(kind.parameters[0])
        return element and (lambda values: [_unless_null(element, item) for item in values])
    if kind.name == "MAP":
        convert = _to_avro(kind.parameters[1])
        return convert and (lambda pairs: {k: _unless_null(convert, v) for k, v in pairs.items()})
    if isinstance(kind, RowType):
        fields = zip(kind.names, kind.field_types(), strict=True)
        return RowToAvroConverter([RowField(*field) for field in fields])
    return None


def _micros(value: Any) -> int:
    """Return an Instant or datetime as microseconds since the epoch."""
    if isinstance(value, Instant):
        return value.seconds * 1_000_000 + value.nanos // 1000
    return int((value.replace(tzinfo=None) - _EPOCH) // _MICROSECOND)


class RowToAvroConverter:
    """Converts Rows to fastavro records (dicts)."""

    def __init__(self, fields: Sequence[RowField]) -> None:
        self._changes = [(field.name, _to_avro(field.data_type)) for field in fields]

    def __call__(self, row: Any) -> dict[str, Any]:
        """Convert a Row to a dict."""
        return {
            name: value if change is None or value is None else change(value)
            for (name, change), value in zip(self._changes, row, strict=True)
        }


class AvroRowEncoder(SerializationSchema):
    """Serializes table rows to Avro messages.

    Args:
        fields: The table's columns.
        registry: The registry in which the schema is registered under `subject`. If None, messages
            contain no schema ID.
    """

    def __init__(
        self, fields: Sequence[RowField], registry: SchemaRegistry | None, subject: str
    ) -> None:
        self._columns = tuple(fields)
        schema = AvroSchema.parse_string(json.dumps(schema_of(fields)))
        self._messages: AvroSerializationSchema
        if registry is None:
            self._messages = AvroSerializationSchema(schema)
        else:
            self._messages = ConfluentRegistryAvroSerializationSchema(subject, schema, registry)

    def open(self) -> None:
        self._record = RowToAvroConverter(self._columns)

    def serialize(self, element: Row) -> bytes:
        return self.serialize_all([element])[0]

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        return self._messages.serialize_all(list(map(self._record, elements)))
