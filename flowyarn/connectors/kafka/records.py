"""Messages of Kafka as records: deserialisers of values, of keys, and of all that a message has."""

from __future__ import annotations

from abc import ABC, abstractmethod
from array import array
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.errors import (
    ConfigurationError,
    FlowyarnError,
    InputError,
    ServiceError,
)
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    from confluent_kafka import Message


#: Errors that do not mean that the message is unreadable.
_NOT_THE_MESSAGE: Final = (ConfigurationError, ServiceError)


class KafkaRecord(NamedTuple):
    """A message with all that Kafka knows of it.

    Attributes:
        key: its key, None where it has none; bytes, unless a deserialiser has read it.
        value: its value; None in a tombstone (a deletion, in compacted topics).
        timestamp: when it was written, or what its writer said, ms; None where unknown.
        headers: names and values, in order; a name may come several times.
    """

    key: Any
    value: Any
    topic: str
    partition: int
    offset: int
    timestamp: int | None
    headers: Sequence[tuple[str, bytes | None]]


class DeserializationFailure(NamedTuple):
    """A message that its deserialiser could not read (`side_output_deserialization_errors`).

    Attributes:
        record: the message; key and value are bytes.
        reason: what the deserialiser said.
    """

    record: KafkaRecord
    reason: str


class KafkaRecordDeserializationSchema(ABC):
    """Makes records of whole messages. Shipped to the tasks; one copy a subtask.

    Where the value says it all, `KafkaSourceBuilder.set_value_only_deserializer` will do.
    """

    def open(self) -> None:  # noqa: B027
        """Called once in the task, before the first message."""

    @abstractmethod
    def deserialize(self, record: KafkaRecord) -> Any:
        """The record of a message, whose key and value are bytes; None to leave it out."""

    def get_produced_type(self) -> TypeInformation:
        """The type of the records."""
        return Types.PICKLED_BYTE_ARRAY()

    @staticmethod
    def value_only(schema: DeserializationSchema) -> KafkaRecordDeserializationSchema:
        """Only values count; messages without a value are left out."""
        return ValueOnly(schema)

    @staticmethod
    def key_and_value(
        key_schema: DeserializationSchema, value_schema: DeserializationSchema
    ) -> KafkaRecordDeserializationSchema:
        """Tuples of key and value; None for what a message has not."""
        return _KeyAndValue(key_schema, value_schema)

    @staticmethod
    def whole_record(
        key_schema: DeserializationSchema, value_schema: DeserializationSchema
    ) -> KafkaRecordDeserializationSchema:
        """`KafkaRecord`s, whose key and value are read by these schemas."""
        return _WholeRecord(key_schema, value_schema)


class ValueOnly(KafkaRecordDeserializationSchema):
    """Reads values by a schema; the decoder gives it many at a time."""

    def __init__(self, schema: DeserializationSchema) -> None:
        if type(schema).is_end_of_stream is not DeserializationSchema.is_end_of_stream:
            raise ConfigurationError(
                f"{type(schema).__name__}.is_end_of_stream would not be asked by a Kafka source",
                hint="say where it ends: KafkaSourceBuilder.set_bounded()",
            )
        self.schema = schema

    def open(self) -> None:
        self.schema.open()

    def deserialize(self, record: KafkaRecord) -> Any:
        return None if record.value is None else self.schema.deserialize(record.value)

    def get_produced_type(self) -> TypeInformation:
        return self.schema.get_produced_type()


class _KeyAndValue(KafkaRecordDeserializationSchema):
    def __init__(self, key: DeserializationSchema, value: DeserializationSchema) -> None:
        self._key = key
        self._value = value

    def open(self) -> None:
        self._key.open()
        self._value.open()

    def deserialize(self, record: KafkaRecord) -> Any:
        key, value = record.key, record.value
        return (
            None if key is None else self._key.deserialize(key),
            None if value is None else self._value.deserialize(value),
        )

    def get_produced_type(self) -> TypeInformation:
        return Types.TUPLE([self._key.get_produced_type(), self._value.get_produced_type()])


class _WholeRecord(_KeyAndValue):
    def deserialize(self, record: KafkaRecord) -> Any:
        key, value = super().deserialize(record)
        return record._replace(key=key, value=value)

    def get_produced_type(self) -> TypeInformation:
        return Types.PICKLED_BYTE_ARRAY()


class Decoder:
    """Makes batches of messages.

    Args:
        schema: how messages are read.
        tolerant: a message that cannot be read is no error.
        columns_wanted: columns are worked on next.

    Attributes:
        has_columns: the schema can make columns of many messages.
    """

    def __init__(
        self,
        schema: KafkaRecordDeserializationSchema,
        tolerant: bool = False,
        columns_wanted: bool = False,
    ) -> None:
        self._schema = schema
        self._tolerant = tolerant
        self._type = schema.get_produced_type()
        self._values: DeserializationSchema | None = None
        self.has_columns = False
        if isinstance(schema, ValueOnly):
            self._values = schema.schema
            read = type(schema.schema).deserialize_columns
            self.has_columns = read is not DeserializationSchema.deserialize_columns and (
                columns_wanted or schema.schema.prefers_columns
            )
        schema.open()

    def columns(self, messages: list[Message]) -> RecordBatch | None:
        """All messages as one batch of columns, one row each; None: `batch` has to read them."""
        if self._values is None or not self.has_columns:
            return None
        values = [message.value() for message in messages]
        columns = None if None in values else self._values.deserialize_columns(values)
        if columns is None:
            return None
        return RecordBatch(None, columns, _timestamps(messages), type_info=self._type)

    def batch(
        self, messages: list[Message]
    ) -> tuple[RecordBatch | None, list[DeserializationFailure]]:
        """The records of messages of one partition, and those that cannot be read.

        There is no batch where all are left out.

        Raises:
            InputError: a message cannot be read; names its topic, partition and offset.
        """
        unreadable: list[DeserializationFailure] = []
        try:
            rows = self._rows(messages)
        except _NOT_THE_MESSAGE:
            raise
        except Exception as error:  # a schema may be user code
            if not self._tolerant:
                self._explain(messages, error)
                raise
            rows = [self._row(message, unreadable) for message in messages]
        if self._values is not None and self._values.gives_lists:
            pairs = zip(messages, rows, strict=True)
            messages = [message for message, records in pairs for _ in records or ()]
            rows = [row for records in rows for row in records or ()]
        elif None in rows:
            kept = [index for index, row in enumerate(rows) if row is not None]
            rows = [rows[index] for index in kept]
            messages = [messages[index] for index in kept]
        if not rows:
            return None, unreadable
        times = _timestamps(messages)
        return RecordBatch(rows, None, times, type_info=self._type, private=True), unreadable

    def _row(self, message: Message, unreadable: list[DeserializationFailure]) -> Any:
        """The record of a message; None where it is left out, or cannot be read."""
        record = record_of(message)
        try:
            return self._schema.deserialize(record)
        except _NOT_THE_MESSAGE:
            raise
        except Exception as error:
            said = str(error) if isinstance(error, FlowyarnError) else repr(error)
            unreadable.append(DeserializationFailure(record, said))
            return None

    def _rows(self, messages: list[Message]) -> list[Any]:
        if self._values is not None:
            values = [message.value() for message in messages]
            if None not in values:
                return self._values.deserialize_all(values)
        deserialize = self._schema.deserialize
        return [deserialize(record_of(message)) for message in messages]

    def _explain(self, messages: list[Message], error: Exception) -> None:
        """Find the message that cannot be read, and say where it is."""
        for message in messages:
            record = record_of(message)
            try:
                self._schema.deserialize(record)
            except FlowyarnError as found:
                raise InputError(
                    f"{place(record)} cannot be read: {found.message}",
                    detail=found.detail,
                    hint=found.hint,
                ) from found
            except Exception as found:
                # An error of the user's code is raised as it is, with a note about the message.
                found.add_note(f"Kafka: {place(record)}")
                raise
        first = place(record_of(messages[0]))
        error.add_note(f"Kafka: {first} or one of the {len(messages) - 1} behind it")


def _timestamps(messages: list[Message]) -> array[int] | None:
    """When they were written; None where Kafka does not know (formats of before 2016)."""
    # `timestamp()` returns a pair: the type of the time, and the time.
    timestamps = array("q", [message.timestamp()[1] for message in messages])
    return None if timestamps[0] < 0 else timestamps


def record_of(message: Message) -> KafkaRecord:
    """A message of the client's as ours."""
    time_type, timestamp = message.timestamp()
    return KafkaRecord(
        message.key(),
        message.value(),
        message.topic(),
        message.partition(),
        message.offset(),
        timestamp if time_type else None,
        message.headers() or (),
    )


def batch_of(unreadable: list[DeserializationFailure]) -> RecordBatch:
    """Messages that cannot be read, as records."""
    times = array("q", [one.record.timestamp or NO_TIMESTAMP for one in unreadable])
    return RecordBatch(unreadable, None, times, private=True)


def place(record: KafkaRecord) -> str:
    """Where a message is, for people."""
    return f"offset {record.offset} of {record.topic}, partition {record.partition},"
