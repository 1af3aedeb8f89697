"""Serialization of records as plain Avro messages, without an embedded schema.

The schema registry variants in `flowyarn.formats.avro.confluent` extend these classes.
"""

from __future__ import annotations

import io
from collections.abc import Sequence
from functools import cached_property
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.typeinfo import ListTypeInfo, RowTypeInfo, TypeInformation, Types
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.formats.avro.logical_types import (
    public_type_names,
    register_conversions,
    row_types,
    underlying_types,
    written_types,
)
from flowyarn.formats.avro.schema import (
    AvroSchema,
    GenericRecordAvroTypeInfo,
    fastavro_library,
    number_check,
    type_of_schema,
)

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.formats.avro.columns import ColumnDecoder

#: Exceptions that fastavro raises for corrupt data, in addition to `SchemaResolutionError`.
_CORRUPT: Final = (ValueError, KeyError, TypeError, IndexError, EOFError, OverflowError)


class AvroDeserializationSchema(DeserializationSchema):
    """Deserializes Avro messages to generic records (dicts).

    Create an instance with `for_generic`. As in Flink, a logical type has the value of its
    underlying type. For example, a `timestamp-millis` is an `int`, and a `decimal` is `bytes`.

    Args:
        schema: The exact Avro schema that the messages were written with.
    """

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema

    @cached_property
    def _read_schema(self) -> Any:
        return underlying_types(self._schema.parsed)

    @staticmethod
    def for_generic(schema: AvroSchema) -> AvroDeserializationSchema:
        """Create a deserialization schema that reads messages as generic records.

        Args:
            schema: The exact Avro schema that the messages were written with.

        Returns:
            A deserialization schema that produces dicts.
        """
        return AvroDeserializationSchema(schema)

    def deserialize(self, message: bytes) -> Any:
        """Deserialize one Avro message.

        Args:
            message: The Avro-encoded record.

        Returns:
            The decoded record.

        Raises:
            InputError: If the message is not a valid record of the schema.
        """
        return self._records([message])[0]

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        return (
            self._records(messages)
            if self._uses_default_deserialize()
            else super().deserialize_all(messages)
        )

    def _uses_default_deserialize(self) -> bool:
        """Return True unless a subclass overrides `deserialize`."""
        return type(self).deserialize is AvroDeserializationSchema.deserialize

    def _records(self, messages: list[bytes]) -> list[Any]:
        fastavro = fastavro_library()
        try:
            return self._read(messages)
        except (*_CORRUPT, fastavro.read.SchemaResolutionError) as error:
            raise InputError(f"cannot decode message with the Avro schema: {error!r}") from error

    def _read(self, messages: list[bytes]) -> list[Any]:
        read, stream = fastavro_library().schemaless_reader, io.BytesIO
        schema = self._read_schema
        return [
            read(stream(message), schema, None, handle_unicode_errors="replace")
            for message in messages
        ]

    def get_produced_type(self) -> TypeInformation:
        return GenericRecordAvroTypeInfo(self._schema)


class AvroSerializationSchema(SerializationSchema):
    """Serializes generic records (dicts), Rows or tuples to Avro messages.

    Create an instance with `for_generic`.

    Args:
        schema: The Avro schema of the records.
    """

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema
        record = schema.parsed if isinstance(schema.parsed, dict) else {}
        self._names = [field["name"] for field in record.get("fields", ())]
        self._check = number_check(schema.parsed)
        self._written_schema = written_types(schema.parsed)

    @staticmethod
    def for_generic(schema: AvroSchema) -> AvroSerializationSchema:
        """Create a serialization schema that writes generic records.

        Args:
            schema: The Avro schema of the records.

        Returns:
            A serialization schema that accepts dicts, Rows and tuples.
        """
        return AvroSerializationSchema(schema)

    def serialize(self, element: Any) -> bytes:
        """Serialize one record to an Avro message.

        Args:
            element: A dict, Row or tuple. Tuples and Rows without field names are matched to the
                schema's fields by position.

        Returns:
            The Avro-encoded record.

        Raises:
            TypeMismatchError: If a number is out of range for its type in the schema.
        """
        return self._messages([element])[0]

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        uses_default_serialize = type(self).serialize is AvroSerializationSchema.serialize
        return (
            self._messages(elements) if uses_default_serialize else super().serialize_all(elements)
        )

    def _header(self) -> bytes:
        """Return the prefix of every message."""
        return b""

    def _messages(self, elements: Sequence[Any]) -> list[bytes]:
        header = self._header()
        records = list(elements)
        if set(map(type, records)) != {dict}:
            records = list(map(self._to_dict, records))
        self._check(records)
        register_conversions()
        write, schema = fastavro_library().schemaless_writer, self._written_schema
        stream = io.BytesIO()
        messages = []
        with public_type_names():
            for record in records:
                stream.write(header)
                write(stream, schema, record)
                messages.append(stream.getvalue())
                stream.seek(0)
                stream.truncate()
        return messages

    def _to_dict(self, element: Any) -> Any:
        if isinstance(element, Row):
            element = element.as_dict(True) if element._fields else tuple(element)
        if isinstance(element, tuple):
            return dict(zip(self._names, element, strict=True))
        return element


class AvroRowDeserializationSchema(AvroDeserializationSchema):
    """Deserializes Avro messages to Rows, like the PyFlink class of the same name.

    As in Flink, dates, times and decimals become objects. A `timestamp-millis` or
    `timestamp-micros` becomes a `datetime` in UTC without a time zone. Other logical types, such as
    `uuid`, have the values of their underlying types.

    Args:
        record_class: The name of a Java record class in PyFlink. Not supported, so it must be None.
        avro_schema_string: The Avro schema as a JSON string. Required.

    Raises:
        ConfigurationError: If `record_class` is set, or `avro_schema_string` is missing or invalid.
    """

    def __init__(
        self, record_class: str | None = None, avro_schema_string: str | None = None
    ) -> None:
        super().__init__(_schema_from_arguments(record_class, avro_schema_string))
        self._type = type_of_schema(self._read_schema)

    def __getstate__(self) -> dict[str, Any]:
        cached = ("_decoder", "_read_schema")
        return {name: value for name, value in self.__dict__.items() if name not in cached}

    @cached_property
    def _read_schema(self) -> Any:
        return row_types(self._schema.parsed)

    def _records(self, messages: list[bytes]) -> list[Any]:
        return [_to_row(record, self._type) for record in super()._records(messages)]

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """Deserialize messages to Arrow columns.

        Args:
            messages: The Avro-encoded records.

        Returns:
            A batch with one row per message, or None if the messages must be deserialized as Rows.
            The result is None if a message is corrupt, if a subclass overrides `deserialize`, if
            flowyarn was installed without a C compiler, or if a field has a pickled type. Maps,
            dates, times, decimals, references to named types and unions of several types are
            pickled.
        """
        from flowyarn.formats.columnar_fallback import with_declined_messages

        decoded = self._decoder and self._decoder.decode(messages)
        return with_declined_messages(self, messages, *decoded) if decoded else None

    @cached_property
    def _decoder(self) -> ColumnDecoder | None:
        from flowyarn.formats.avro.columns import column_decoder

        is_row = isinstance(self._type, RowTypeInfo)
        if not is_row or _is_pickled(self._type) or not self._uses_default_deserialize():
            return None
        schema = self._read_schema
        return column_decoder(self._type, lambda header: schema)

    def get_produced_type(self) -> TypeInformation:
        return self._type


class AvroRowSerializationSchema(AvroSerializationSchema):
    """Serializes Rows to Avro messages, like the PyFlink class of the same name.

    The field names of the Rows must match those of the schema. Rows without field names are matched
    to the schema's fields by position. A `datetime` without a time zone is a time in UTC.

    Args:
        record_class: The name of a Java record class in PyFlink. Not supported, so it must be None.
        avro_schema_string: The Avro schema as a JSON string. Required.

    Raises:
        ConfigurationError: If `record_class` is set, or `avro_schema_string` is missing or invalid.
    """

    def __init__(
        self, record_class: str | None = None, avro_schema_string: str | None = None
    ) -> None:
        super().__init__(_schema_from_arguments(record_class, avro_schema_string))
        self._written_schema = row_types(self._written_schema, is_written=True)


def _schema_from_arguments(record_class: str | None, text: str | None) -> AvroSchema:
    if record_class is not None:
        raise ConfigurationError(
            f"cannot use the Java Avro class {record_class} without a JVM",
            hint="pass its schema as avro_schema_string",
        )
    if text is None:
        raise ConfigurationError("avro_schema_string is required for an Avro row schema")
    return AvroSchema.parse_string(text)


def _is_pickled(type_info: TypeInformation) -> bool:
    """Return whether a result of `type_of_schema` is or contains a pickled type."""
    if isinstance(type_info, RowTypeInfo):
        return any(map(_is_pickled, type_info.get_field_types()))
    if isinstance(type_info, ListTypeInfo):
        return _is_pickled(type_info.elem_type)
    return type_info == Types.PICKLED_BYTE_ARRAY()


def _to_row(value: Any, type_info: TypeInformation | None) -> Any:
    if isinstance(value, dict):
        types = type_info.get_field_types() if isinstance(type_info, RowTypeInfo) else []
        fields = zip_longest(value.items(), types)
        return Row(**{name: _to_row(item, item_type) for (name, item), item_type in fields})
    if isinstance(value, list) and isinstance(type_info, ListTypeInfo):
        item_type = type_info.elem_type
        if isinstance(item_type, RowTypeInfo | ListTypeInfo):
            return [_to_row(item, item_type) for item in value]
    return value
