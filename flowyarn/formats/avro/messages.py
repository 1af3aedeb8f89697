"""Records as messages of Avro: the record alone, without a schema before it.

The schemas of `avro_registry` are made from these.
"""

from __future__ import annotations

import io
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.common.types import Row
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.formats.avro.schema import (
    AvroSchema,
    GenericRecordAvroTypeInfo,
    fastavro_library,
    number_check,
    type_of_schema,
)
from flowyarn.formats.json.columnar import is_plain

if TYPE_CHECKING:
    import pyarrow as pa

#: Exceptions of fastavro for bytes that are no record, beside its `SchemaResolutionError`.
_CORRUPT: Final = (ValueError, KeyError, TypeError, IndexError, EOFError, OverflowError)


class AvroDeserializationSchema(DeserializationSchema):
    """Makes generic records (dicts) of Avro messages; see `for_generic`."""

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema

    @staticmethod
    def for_generic(schema: AvroSchema) -> AvroDeserializationSchema:
        """Messages were written with this very schema."""
        return AvroDeserializationSchema(schema)

    def deserialize(self, message: bytes) -> Any:
        """The record of a message.

        Raises:
            InputError: the bytes are no record of the schema.
        """
        return self._records([message])[0]

    def deserialize_all(self, messages: list[bytes]) -> list[Any]:
        return self._records(messages) if self._is_own() else super().deserialize_all(messages)

    def _is_own(self) -> bool:
        """Whether no subclass of the user's has something to say to each message."""
        return type(self).deserialize is AvroDeserializationSchema.deserialize

    def _records(self, messages: list[bytes]) -> list[Any]:
        from fastavro.read import SchemaResolutionError

        try:
            return self._read(messages)
        except (*_CORRUPT, SchemaResolutionError) as error:
            raise InputError(f"a message is no Avro record of the schema: {error!r}") from error

    def _read(self, messages: list[bytes]) -> list[Any]:
        read, stream = fastavro_library().schemaless_reader, io.BytesIO
        schema = self._schema.parsed
        return [read(stream(message), schema, None) for message in messages]

    def get_produced_type(self) -> TypeInformation:
        return GenericRecordAvroTypeInfo(self._schema)


class AvroSerializationSchema(SerializationSchema):
    """Makes Avro messages of generic records (dicts), Rows or tuples; see `for_generic`."""

    def __init__(self, schema: AvroSchema) -> None:
        self._schema = schema
        self._names = [field["name"] for field in schema.parsed.get("fields", ())]
        self._check = number_check(schema.parsed)
        self._head = b""  # the first bytes of each message

    @staticmethod
    def for_generic(schema: AvroSchema) -> AvroSerializationSchema:
        """Write records of this schema."""
        return AvroSerializationSchema(schema)

    def serialize(self, element: Any) -> bytes:
        """The message of a record.

        Raises:
            TypeMismatchError: a number does not fit into its type in the schema.
        """
        return self._messages([element])[0]

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        own = type(self).serialize is AvroSerializationSchema.serialize
        return self._messages(elements) if own else super().serialize_all(elements)

    def _messages(self, elements: Sequence[Any]) -> list[bytes]:
        records = list(elements)
        if set(map(type, records)) != {dict}:
            records = list(map(self._to_dict, records))
        self._check(records)
        write, schema = fastavro_library().schemaless_writer, self._schema.parsed
        stream = io.BytesIO()
        messages = []
        for record in records:
            stream.write(self._head)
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
    """Makes Rows of Avro messages. PyFlink's class.

    Raises:
        ConfigurationError: no schema was given, or a Java class.
    """

    def __init__(
        self, record_class: str | None = None, avro_schema_string: str | None = None
    ) -> None:
        super().__init__(_given(record_class, avro_schema_string))
        self._type = type_of_schema(self._schema.parsed)

    def _records(self, messages: list[bytes]) -> list[Any]:
        return list(map(_to_row, super()._records(messages)))

    def deserialize_columns(self, messages: list[bytes]) -> pa.RecordBatch | None:
        """The records as columns, where their fields are texts, numbers and booleans."""
        plain = isinstance(self._type, RowTypeInfo) and is_plain(self._type)
        if not plain or not self._is_own():
            return None
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema

        try:
            records = super()._records(messages)
        except InputError:
            return None
        schema = arrow_schema(self._type)
        columns = [
            pa.array([record[field.name] for record in records], field.type) for field in schema
        ]
        return pa.RecordBatch.from_arrays(columns, schema=schema)

    def get_produced_type(self) -> TypeInformation:
        return self._type


class AvroRowSerializationSchema(AvroSerializationSchema):
    """Makes Avro messages of Rows with the names of the schema. PyFlink's class.

    Raises:
        ConfigurationError: no schema was given, or a Java class.
    """

    def __init__(
        self, record_class: str | None = None, avro_schema_string: str | None = None
    ) -> None:
        super().__init__(_given(record_class, avro_schema_string))


def _given(record_class: str | None, text: str | None) -> AvroSchema:
    if record_class is not None:
        raise ConfigurationError(
            f"the Avro class {record_class} is Java's, and there is no JVM",
            hint="pass its schema as avro_schema_string",
        )
    if text is None:
        raise ConfigurationError("an Avro row schema needs avro_schema_string")
    return AvroSchema.parse_string(text)


def _to_row(value: Any) -> Any:
    if isinstance(value, dict):
        return Row(**{name: _to_row(one) for name, one in value.items()})
    return value
