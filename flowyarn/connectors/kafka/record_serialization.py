"""Serialization of records to Kafka messages.

Determines the topic, key, value, headers, partition and timestamp of each message.
"""

from __future__ import annotations

import codecs
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from flowyarn.common.serialization import SerializationSchema, SimpleStringSchema
from flowyarn.errors import ConfigurationError
from flowyarn.records.batch import RecordBatch

#: Serialized record values. None is a tombstone, which deletes the key in a compacted topic.
Bytes = Sequence[bytes | str | None]

Headers = Mapping[str, bytes] | Iterable[tuple[str, bytes]]


class Messages(NamedTuple):
    """A batch of messages for one topic, with one sequence per field.

    A field that the messages do not have is None.

    Attributes:
        rows: The records from which the messages were created.
        timestamps: The timestamps in milliseconds. 0 means the send time.
    """

    topic: str
    rows: Sequence[Any]
    values: Bytes
    keys: Bytes | None = None
    timestamps: Sequence[int] | None = None
    headers: Sequence[list[tuple[str, bytes]]] | None = None


class KafkaTopicSelector(ABC):
    """Selects the target topic of each record."""

    @abstractmethod
    def apply(self, data: Any) -> str:
        """Return the name of the topic for a record.

        Args:
            data: The record to write.
        """


class KafkaPartitioner(ABC):
    """Selects the target partition of each record, like Flink's `FlinkKafkaPartitioner`.

    Without a partitioner, records with the same key are written to the same partition that the Java
    client would choose. Records without a key may be written to any partition.
    """

    def open(self, parallel_instance_id: int, parallel_instances: int) -> None:  # noqa: B027
        """Initialize the partitioner. Called once per subtask, before the first record.

        Args:
            parallel_instance_id: The zero-based index of the sink subtask.
            parallel_instances: The parallelism of the sink.
        """

    @abstractmethod
    def partition(
        self, record: Any, key: bytes | None, value: bytes, target_topic: str, partitions: list[int]
    ) -> int:
        """Return the partition for a record, which must be an element of `partitions`.

        Args:
            record: The record to write.
            key: The serialized key, or None if the message has no key.
            value: The serialized value. It is empty for a tombstone.
            target_topic: The topic to which the record is written.
            partitions: The IDs of all partitions of the topic.
        """


class KafkaRecordSerializationSchema(SerializationSchema):
    """Serializes records to Kafka messages. Use `builder()` to create a schema.

    Args:
        value_schema: The schema that serializes a record to the message value.
        topic: The topic for all records, or None to use `select_topic`.
        select_topic: A callable that returns the topic of a record. Required if `topic` is None.
        key_schema: The schema that serializes a record to the message key, or None for no keys.
        headers: A callable that returns the headers of a record, or None for no headers.
        partitioner: The partitioner, or None to let the Kafka client choose partitions.
        with_timestamps: Whether to write event timestamps as Kafka message timestamps.
    """

    def __init__(
        self,
        value_schema: SerializationSchema,
        topic: str | None = None,
        select_topic: Callable[[Any], str] | None = None,
        key_schema: SerializationSchema | None = None,
        headers: Callable[[Any], Headers] | None = None,
        partitioner: KafkaPartitioner | None = None,
        with_timestamps: bool = True,
    ) -> None:
        self.topic = topic
        self.partitioner = partitioner
        self._value_schema = value_schema
        self._select_topic = select_topic
        self._key_schema = key_schema
        self._headers = headers
        self.with_timestamps = with_timestamps

    @staticmethod
    def builder() -> KafkaRecordSerializationSchemaBuilder:
        """Return a new builder for a `KafkaRecordSerializationSchema`."""
        return KafkaRecordSerializationSchemaBuilder()

    def open(self) -> None:
        """Open the key and value schemas. Called once per subtask, before the first record."""
        self._value_schema.open()
        if self._key_schema is not None:
            self._key_schema.open()

    def serialize(self, element: Any) -> bytes:
        return self._value_schema.serialize(element)

    def messages(self, rows: Sequence[Any], timestamps: Sequence[int] | None) -> list[Messages]:
        """Serialize records to Kafka messages, grouped by topic.

        Args:
            rows: The records to serialize.
            timestamps: The event timestamps in milliseconds, with `NO_TIMESTAMP` for a record that
                has none. None if no record has a timestamp.

        Returns:
            One batch of messages per target topic.
        """
        if self.topic is not None:
            return [self._messages(self.topic, rows, timestamps)]
        assert self._select_topic is not None
        by_topic: dict[str, list[int]] = {}
        for index, row in enumerate(rows):
            by_topic.setdefault(self._select_topic(row), []).append(index)
        return [
            self._messages(
                topic,
                [rows[index] for index in indices],
                None if timestamps is None else [timestamps[index] for index in indices],
            )
            for topic, indices in by_topic.items()
        ]

    def _batch_messages(self, batch: RecordBatch) -> list[Messages]:
        return self.messages(batch.rows(), batch.timestamps)

    def _messages(
        self, topic: str, rows: Sequence[Any], timestamps: Sequence[int] | None
    ) -> Messages:
        keys = headers = times = None
        if self._key_schema is not None:
            keys = _bytes(self._key_schema, rows)
        if self._headers is not None:
            headers = [_pairs(record_headers) for record_headers in map(self._headers, rows)]
        if timestamps is not None and self.with_timestamps:
            times = timestamps
            if min(times, default=0) < 0:  # use 0 (send time) if missing or before 1970
                times = [max(time, 0) for time in times]
        return Messages(topic, rows, _bytes(self._value_schema, rows), keys, times, headers)


def _pairs(headers: Headers) -> list[tuple[str, bytes]]:
    return list(headers.items() if isinstance(headers, Mapping) else headers)


def _bytes(schema: SerializationSchema, rows: Sequence[Any]) -> Bytes:
    is_text = type(schema) is SimpleStringSchema and codecs.lookup(schema._charset).name == "utf-8"
    if is_text and set(map(type, rows)) <= {str}:
        return rows  # the client encodes strings itself, which is faster
    return schema.serialize_all(rows)


class KafkaRecordSerializationSchemaBuilder:
    """Builder for a `KafkaRecordSerializationSchema`.

    A value schema and either a topic or a topic selector are required.
    """

    def __init__(self) -> None:
        self._topic: str | None = None
        self._select_topic: Callable[[Any], str] | None = None
        self._key_schema: SerializationSchema | None = None
        self._value_schema: SerializationSchema | None = None
        self._headers: Callable[[Any], Headers] | None = None
        self._partitioner: KafkaPartitioner | None = None

    def set_topic(self, topic: str) -> KafkaRecordSerializationSchemaBuilder:
        """Write all records to one topic, replacing any topic selector.

        Args:
            topic: The name of the topic.
        """
        self._topic, self._select_topic = topic, None
        return self

    def set_topic_selector(
        self, topic_selector: Callable[[Any], str] | KafkaTopicSelector
    ) -> KafkaRecordSerializationSchemaBuilder:
        """Select the topic per record, replacing any fixed topic.

        Args:
            topic_selector: A callable or `KafkaTopicSelector` that returns the topic of a record.
        """
        is_selector = isinstance(topic_selector, KafkaTopicSelector)
        self._topic = None
        self._select_topic = topic_selector.apply if is_selector else topic_selector  # type: ignore[union-attr,assignment]
        return self

    def set_key_serialization_schema(
        self, key_serialization_schema: SerializationSchema
    ) -> KafkaRecordSerializationSchemaBuilder:
        """Set the schema for message keys. By default, messages have no key.

        Args:
            key_serialization_schema: A schema that receives the whole record and returns the key.

        Raises:
            ConfigurationError: If the argument is not a `SerializationSchema`.
        """
        self._key_schema = _checked(key_serialization_schema)
        return self

    def set_value_serialization_schema(
        self, value_serialization_schema: SerializationSchema
    ) -> KafkaRecordSerializationSchemaBuilder:
        """Set the schema for message values.

        Args:
            value_serialization_schema: A schema that receives the whole record and returns the
                value.

        Raises:
            ConfigurationError: If the argument is not a `SerializationSchema`.
        """
        self._value_schema = _checked(value_serialization_schema)
        return self

    def set_header_provider(
        self, header_provider: Callable[[Any], Headers]
    ) -> KafkaRecordSerializationSchemaBuilder:
        """Set the function that provides message headers.

        Args:
            header_provider: A callable that receives a record and returns a mapping from header
                names to bytes. To repeat a name, return `(name, value)` pairs instead.
        """
        self._headers = header_provider
        return self

    def set_partitioner(
        self, partitioner: KafkaPartitioner
    ) -> KafkaRecordSerializationSchemaBuilder:
        """Set a custom partitioner.

        Args:
            partitioner: The partitioner that selects the partition of each record.

        Raises:
            ConfigurationError: If `partitioner` is not a `KafkaPartitioner`.
        """
        if not isinstance(partitioner, KafkaPartitioner):
            raise ConfigurationError(f"{partitioner!r} is not a KafkaPartitioner")
        self._partitioner = partitioner
        return self

    def build(self) -> KafkaRecordSerializationSchema:
        """Return the configured schema.

        Raises:
            ConfigurationError: If neither a topic nor a topic selector is set, or if the value
                schema is missing.
        """
        if self._topic is None and self._select_topic is None:
            raise ConfigurationError(
                "a Kafka record serializer requires a topic",
                hint="call set_topic() or set_topic_selector()",
            )
        if self._value_schema is None:
            raise ConfigurationError(
                "a Kafka record serializer requires a value serialization schema",
                hint="call set_value_serialization_schema(SimpleStringSchema()), for example",
            )
        return KafkaRecordSerializationSchema(
            self._value_schema,
            self._topic,
            self._select_topic,
            self._key_schema,
            self._headers,
            self._partitioner,
        )


def _checked(schema: SerializationSchema) -> SerializationSchema:
    if not isinstance(schema, SerializationSchema):
        raise ConfigurationError(f"{schema!r} is not a SerializationSchema")
    return schema
