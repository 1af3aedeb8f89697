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
from ctypes import c_float
from dataclasses import replace
from decimal import Decimal
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row, row_maker
from flowyarn.errors import InputError, SqlError, TypeMismatchError
from flowyarn.formats.avro.confluent import (
    ConfluentRegistryAvroDeserializationSchema,
    ConfluentRegistryAvroSerializationSchema,
)
from flowyarn.formats.avro.declared_schema import adapted, matched_schema, resolved
from flowyarn.formats.avro.json_encoding import JsonMessages
from flowyarn.formats.avro.logical_types import (
    Micros,
    Nanos,
    TimeMicros,
    Unscaled,
    decimal_of,
    table_types,
    underlying_types,
)
from flowyarn.formats.avro.messages import (
    AvroDeserializationSchema,
    AvroSerializationSchema,
)
from flowyarn.formats.avro.schema import AvroSchema
from flowyarn.formats.schema_registry import HEAD_BYTES, SchemaRegistry
from flowyarn.records.data_types import EXACT, DataType, DataTypes, RowField, RowType
from flowyarn.records.sql_types import arrow_type, row_type
from flowyarn.records.sql_values import decimal_rounding, utc_time, value_converter

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.formats.avro.columns import ColumnDecoder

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
_MAPS: Final = ("MAP", "MULTISET")
_NAME: Final = re.compile(r"[^\W\d]\w*")
_EPOCH: Final = datetime.datetime(1970, 1, 1)
_MICROSECOND: Final = datetime.timedelta(microseconds=1)

T = TypeVar("T")
#: Converts a value; None for types whose values need no conversion.
Change = Callable[[Any], Any] | None


def schema_of(
    fields: Sequence[RowField], local_timestamps: bool = False, name: str = "record"
) -> dict[str, Any]:
    """Return the Avro record schema for a list of row fields.

    Args:
        local_timestamps: Whether TIMESTAMP maps to Avro's `local-timestamp` types instead of its
            `timestamp` types.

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
        field_schema = _schema(field.data_type, local_timestamps, f"{name}_{field.name}")
        column: dict[str, Any] = {"name": field.name, "type": field_schema}
        if field.data_type.nullable:
            column["default"] = None
        columns.append(column)
    return {"type": "record", "name": name, "namespace": _NAMESPACE, "fields": columns}


def _schema(kind: DataType, local_timestamps: bool, name: str) -> Any:
    """Return the Avro schema for a data type. A nested record is named `name`."""
    schema: Any
    if isinstance(kind, RowType):
        # In Flink's CREATE TABLE, the fields of a nullable row are nullable despite NOT NULL.
        types = [_nullable(part) if kind.nullable else part for part in kind.field_types()]
        fields = zip(kind.names, types, strict=True)
        schema = schema_of([RowField(*field) for field in fields], local_timestamps, name)
    elif kind.name in _PLAIN:
        schema = _PLAIN[kind.name]
    elif kind.name == "DATE":
        schema = {"type": "int", "logicalType": "date"}
    elif kind.name == "TIME":
        schema = {"type": "int", "logicalType": "time-millis"}
    elif kind.name in ("TIMESTAMP", "TIMESTAMP_LTZ"):
        unit = "millis" if kind.parameters[0] <= 3 else "micros"
        prefix = "local-" if local_timestamps and kind.name == "TIMESTAMP" else ""
        schema = {"type": "long", "logicalType": f"{prefix}timestamp-{unit}"}
    elif kind.name == "DECIMAL":
        precision, scale = kind.parameters
        schema = {
            "type": "bytes",
            "logicalType": "decimal",
            "precision": precision,
            "scale": scale,
        }
    elif kind.name == "ARRAY":
        schema = {"type": "array", "items": _schema(kind.parameters[0], local_timestamps, name)}
    elif kind.name in _MAPS and _PLAIN.get(kind.parameters[0].name) == "string":
        schema = {"type": "map", "values": _schema(_value_type(kind), local_timestamps, name)}
    else:
        raise SqlError(f"Avro has no type for {kind}")
    return ["null", schema] if kind.nullable else schema


def _nullable(kind: DataType) -> DataType:
    return RowType(kind.fields) if isinstance(kind, RowType) else replace(kind, nullable=True)


def _value_type(kind: DataType) -> DataType:
    """Return the value type of a MAP, or the type of the counts of a MULTISET."""
    return kind.parameters[1] if kind.name == "MAP" else DataTypes.INT()


def _micros_per_unit(kind: DataType) -> int:
    """Return the resolution of a timestamp type in the derived schema."""
    return 1000 if kind.parameters[0] <= 3 else 1


# ------------------------------------------------------------------------------------------ reading


def _from_avro(kind: DataType, is_derived: bool) -> Callable[[Any], Any]:
    """Return a function that converts a fastavro value to a column value.

    The value may have been written with a different type. The function raises an exception if the
    value cannot be converted to the column's type. See `AvroToRowConverter` for `is_derived`.
    """
    if kind.name in ("TIMESTAMP", "TIMESTAMP_LTZ"):
        return partial(_time, _micros_per_unit(kind) if is_derived else 1000)
    if kind.name == "ARRAY":
        element = _from_avro(kind.parameters[0], is_derived)
        return lambda values: [_unless_null(element, item) for item in values]
    if kind.name in _MAPS:
        convert = _from_avro(_value_type(kind), is_derived)
        return lambda pairs: {key: _unless_null(convert, item) for key, item in pairs.items()}
    if isinstance(kind, RowType):
        fields = zip(kind.names, kind.field_types(), strict=True)
        return AvroToRowConverter([RowField(*field) for field in fields], is_derived).row
    if kind.name == "DECIMAL":
        return partial(_decimal, kind.parameters[1], decimal_rounding(*kind.parameters))
    if kind.name in _INTEGER_BITS:
        return partial(_integer, _INTEGER_BITS[kind.name])
    return _OTHER_CONVERTERS[kind.name]


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and type(value) is not bool


def _time(micros_per_unit: int, value: Any) -> datetime.datetime:
    """Convert the units since the epoch. The unit of the writer's logical type takes precedence."""
    if type(value) is Nanos:
        return _EPOCH + _MICROSECOND * (value // 1000)
    unit = 1 if type(value) is Micros else micros_per_unit
    return _EPOCH + _MICROSECOND * (_integer(64, value) * unit)


def _date(value: Any) -> datetime.date:
    return _EPOCH.date() + datetime.timedelta(days=_integer(64, value))


def _time_of_day(value: Any) -> datetime.time:
    micros = _integer(64, value) * (1 if type(value) is TimeMicros else 1000)
    moment = _EPOCH + _MICROSECOND * micros
    if moment.date() != _EPOCH.date():
        raise ValueError(f"{value!r} is not a time of day")
    return moment.time()


def _integer(bits: int, value: Any) -> int:
    if not _is_integer(value) or not -(1 << bits - 1) <= value < 1 << bits - 1:
        raise TypeError(f"{value!r} is not an integer that fits in {bits} bits")
    return int(value)


def _decimal(scale: int, fit: Callable[[Any], Decimal | None], value: Any) -> Decimal | None:
    if type(value) is Unscaled:
        return fit(decimal_of(value, value.scale))
    return fit(decimal_of(_require_type(bytes, value), scale))


def _bytes(value: Any) -> bytes:
    """Convert bytes or, as Avro's schema resolution allows, a string."""
    if type(value) is str:
        return value.encode()
    return bytes(value) if type(value) is Unscaled else _require_type(bytes, value)


def _text(value: Any) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _number(value: Any) -> float:
    return float(value if _is_integer(value) else _require_type(float, value))


def _single_precision(value: Any) -> float:
    """Round a number to the nearest 32-bit float, like a cast in Java."""
    if _is_integer(value) and value.bit_length() > 53 and value & 0x7FF:
        # A double lacks up to 11 low bits of a long. The next bit retains their effect on a tie.
        value = value & ~0x7FF | 0x800
    return c_float(_number(value)).value


def _require_type(kind: type[T], value: Any) -> T:
    if type(value) is not kind:
        raise TypeError(f"{value!r} is not of type {kind.__name__}")
    return value


_INTEGER_BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "INT": 32, "BIGINT": 64}
_OTHER_CONVERTERS: Final[dict[str, Callable[[Any], Any]]] = {
    "BOOLEAN": partial(_require_type, bool),
    "FLOAT": _single_precision,
    "DOUBLE": _number,
    "DATE": _date,
    "TIME": _time_of_day,
    **dict.fromkeys(("CHAR", "VARCHAR", "STRING"), _text),
    **dict.fromkeys(("BINARY", "VARBINARY", "BYTES"), _bytes),
}


def _unless_null(change: Callable[[Any], Any], value: Any) -> Any:
    return None if value is None else change(value)


class AvroToRowConverter:
    """Converts fastavro records (dicts) to Rows.

    A missing field becomes NULL, or raises `ValueError` if the column is NOT NULL.

    Args:
        is_derived: Whether the writer schema is the one that is derived from `fields`. Otherwise,
            the records are those of `table_types`, and a plain integer in a timestamp column is a
            number of milliseconds, as in Flink.
    """

    def __init__(self, fields: Sequence[RowField], is_derived: bool = False) -> None:
        self._fields = [
            (field.name, _from_avro(field.data_type, is_derived), field.data_type.nullable)
            for field in fields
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


def table_decoder(
    fields: Sequence[RowField],
    writer_schema: Callable[[bytes], Any],
    header_size: int = 0,
    reader_schema: Any = None,
) -> ColumnDecoder | None:
    """Return the result of `column_decoder` for the columns of a table."""
    from flowyarn.formats.avro.columns import column_decoder

    strict_type = arrow_type(RowType(fields), strict=True)
    return column_decoder(row_type(fields), writer_schema, header_size, strict_type, reader_schema)


class AvroRowDecoder(DeserializationSchema):
    """Deserializes Avro messages to table rows.

    Args:
        fields: The table's columns.
        registry: The registry that stores the writer schemas. If None, messages must have been
            written with the schema derived from `fields`.
        is_json: Whether messages without a registry have Avro's JSON encoding.
        declared: The reader schema for messages with a registry, if the table declares one.
    """

    def __init__(
        self,
        fields: Sequence[RowField],
        registry: SchemaRegistry | None,
        is_json: bool = False,
        declared: AvroSchema | None = None,
    ) -> None:
        self._columns = tuple(fields)
        self._type = row_type(fields)
        self._is_derived = registry is None
        self._declared = declared and matched_schema(declared, schema_of(fields))
        definition = underlying_types(schema_of(fields))
        schema = AvroSchema.parse_string(json.dumps(definition))
        self._messages: AvroDeserializationSchema | JsonMessages
        if registry is not None:
            self._messages = _WriterSchemaDeserializer(schema, registry)
        elif is_json:
            self._messages = JsonMessages(definition)
        else:
            self._messages = AvroDeserializationSchema(schema)

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in self.__dict__.items() if name != "_decoder"}

    def open(self) -> None:
        self._rows = AvroToRowConverter(self._columns, self._is_derived)

    @cached_property
    def _decoder(self) -> ColumnDecoder | None:
        if isinstance(self._messages, JsonMessages):
            return None
        if isinstance(self._messages, _WriterSchemaDeserializer):
            return table_decoder(
                self._columns, self._messages._writer_schema, HEAD_BYTES, self._declared
            )
        return table_decoder(self._columns, lambda header: schema_of(self._columns))

    def accepted_columns(self, messages: list[bytes]) -> tuple[pa.RecordBatch, list[int]] | None:
        """Return the result of `ColumnDecoder.decode`, or None if there is no such decoder."""
        return None if self._decoder is None else self._decoder.decode(messages)

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        from flowyarn.formats.columnar_fallback import with_declined_messages

        decoded = self.accepted_columns(messages)
        return None if decoded is None else with_declined_messages(self, messages, *decoded)

    def deserialize(self, message: bytes) -> Row:
        [row] = self.deserialize_all([message])
        assert isinstance(row, Row)
        return row

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        records = self._messages.deserialize_all(messages)
        try:
            if self._declared:
                records = [resolved(self._declared, record) for record in records]
            return self._rows.rows(records)
        except ValueError as error:
            raise InputError(f"message does not match the table schema: {error}") from error

    def get_produced_type(self) -> TypeInformation:
        return self._type


class _WriterSchemaDeserializer(ConfluentRegistryAvroDeserializationSchema):
    """Decodes each record with its writer schema, regardless of that schema's name."""

    def _schema_pair(self, writer_schema: Any) -> tuple[Any, Any]:
        return table_types(writer_schema), None


# ------------------------------------------------------------------------------------------ writing


def _to_avro(kind: DataType) -> Change:
    """Return the converter to a fastavro value, as a rule for `value_converter`."""
    if kind.name in ("TIMESTAMP", "TIMESTAMP_LTZ"):
        unit = _micros_per_unit(kind)
        return lambda value: _micros(value) // unit
    if kind.name == "DATE":
        return lambda value: value.toordinal() - _EPOCH.toordinal()
    if kind.name == "TIME":
        return lambda value: _micros(datetime.datetime.combine(_EPOCH, value)) // 1000
    if kind.name == "DECIMAL":
        return partial(_unscaled_bytes, kind.parameters[1])
    if isinstance(kind, RowType):
        names = kind.names
        return lambda row: dict(zip(names, row, strict=True))
    return _without_null_keys if kind.name in _MAPS else None


def _without_null_keys(entries: dict[Any, Any]) -> dict[Any, Any]:
    if None in entries:
        raise TypeMismatchError(
            "a map with a null key cannot be represented in Avro",
            hint="remove the entries with null keys",
        )
    return entries


def _unscaled_bytes(scale: int, value: Decimal) -> bytes:
    """Return the shortest two's complement of a decimal's unscaled value."""
    unscaled = int(value.scaleb(scale, EXACT))
    return unscaled.to_bytes(max(unscaled, ~unscaled).bit_length() // 8 + 1, signed=True)


def _micros(value: Any) -> int:
    """Return a timestamp as microseconds since the epoch."""
    return (utc_time(value) - _EPOCH) // _MICROSECOND


def record_converter(fields: Sequence[RowField]) -> Callable[[Any], dict[str, Any]]:
    """Return a function that converts a Row to a fastavro record."""
    convert = value_converter(RowType(fields), _to_avro, keys=False)
    assert convert is not None, "a row always has a converter"
    return convert


class _RegisteringSerializer(ConfluentRegistryAvroSerializationSchema):
    """Registers `schema`, but writes with `definition`, which has the same encoding."""

    def __init__(
        self, subject: str, schema: AvroSchema, registry: SchemaRegistry, definition: Any
    ) -> None:
        super().__init__(subject, schema, registry)
        self._written_schema = AvroSchema(json.dumps(underlying_types(definition))).parsed


class AvroRowEncoder(SerializationSchema):
    """Serializes table rows to Avro messages.

    Args:
        fields: The table's columns.
        registry: The registry in which the schema is registered under `subject`. If None, messages
            contain no schema ID.
        is_json: Whether messages without a registry have Avro's JSON encoding.
        declared: The schema to register and to write with, instead of the derived schema.
    """

    def __init__(
        self,
        fields: Sequence[RowField],
        registry: SchemaRegistry | None,
        subject: str,
        is_json: bool = False,
        declared: AvroSchema | None = None,
    ) -> None:
        self._columns = tuple(fields)
        self._type = row_type(fields)
        self._is_declared = declared is not None
        definition = schema_of(fields)
        if declared is not None:
            definition = matched_schema(declared, definition)
        self._definition = definition
        schema = AvroSchema.parse_string(json.dumps(definition))
        self._messages: AvroSerializationSchema | JsonMessages
        if registry is not None:
            self._messages = _RegisteringSerializer(
                subject, declared or schema, registry, definition
            )
        elif is_json:
            self._messages = JsonMessages(definition)
        else:
            self._messages = AvroSerializationSchema(schema)

    def open(self) -> None:
        self._record = record_converter(self._columns)

    def serialize(self, element: Row) -> bytes:
        return self.serialize_all([element])[0]

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        records = list(map(self._record, elements))
        if self._is_declared:
            records = [adapted(self._definition, record) for record in records]
        return self._messages.serialize_all(records)

    def serialize_columns(self, columns: pa.RecordBatch) -> list[bytes] | None:
        from flowyarn.formats.avro.columns import encode_columns

        if isinstance(self._messages, JsonMessages):
            return None
        return encode_columns(columns, self._type, self._definition, self._messages._header())
