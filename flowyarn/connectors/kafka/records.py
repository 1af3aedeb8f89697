"""Deserialization of Kafka message values, keys and metadata into records."""

from __future__ import annotations

from abc import ABC, abstractmethod
from array import array
from bisect import bisect_left
from collections.abc import Sequence
from itertools import groupby, repeat
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.connectors.kafka.fetched import (
    Parts,
    Run,
    between,
    concatenated,
    concatenated_numbers,
    has_none,
)
from flowyarn.errors import (
    ConfigurationError,
    FlowyarnError,
    InputError,
    ServiceError,
)
from flowyarn.records.batch import RecordBatch, join

if TYPE_CHECKING:
    from flowyarn.connectors.kafka.columns import Columns


#: Errors that are not caused by a malformed message.
_NON_DATA_ERRORS: Final = (ConfigurationError, ServiceError)
#: The Java client's names, indexed by librdkafka's timestamp type.
TIMESTAMP_TYPES: Final = ("NoTimestampType", "CreateTime", "LogAppendTime")
#: The number of parts into which a tolerant decoder divides messages to isolate an invalid one.
_SEARCH_PARTS: Final = 16


class KafkaRecord(NamedTuple):
    """A Kafka message with its metadata.

    Attributes:
        key: The key, or None if the message has none. It is bytes unless it has been deserialized.
        value: The value, or None for a tombstone (a deletion in a compacted topic).
        topic: The name of the topic.
        partition: The partition ID.
        offset: The offset within the partition.
        timestamp: The log append time or the producer's timestamp in milliseconds, or None if
            unknown.
        headers: The `(name, value)` pairs in order. A name may occur more than once.
    """

    key: Any
    value: Any
    topic: str
    partition: int
    offset: int
    timestamp: int | None
    headers: Sequence[tuple[str, bytes | None]]


class DetailedRecord(KafkaRecord):
    """A `KafkaRecord` with the metadata that only table columns expose.

    Attributes:
        leader_epoch: The epoch of the partition leader that appended the message, if known.
        timestamp_type: The Java client's name for the type of the timestamp.
    """

    leader_epoch: int | None
    timestamp_type: str


class DeserializationFailure(NamedTuple):
    """A message that could not be deserialized.

    See `KafkaSourceBuilder.side_output_deserialization_errors`.

    Attributes:
        record: The message, with its key and value as bytes.
        reason: A description of the error that the deserializer raised.
    """

    record: KafkaRecord
    reason: str


class KafkaRecordDeserializationSchema(ABC):
    """Deserializes whole Kafka messages, including keys and metadata, into records.

    The schema is shipped to the tasks, and each subtask has its own copy. If you need only the
    message value, use `KafkaSourceBuilder.set_value_only_deserializer`.

    Attributes:
        returns_lists: Whether a message can contain any number of records. If true, `deserialize`
            returns a list of records.
    """

    returns_lists = False
    _parts = Parts(keys=True, headers=True)

    def open(self) -> None:  # noqa: B027
        """Initialize the schema. Called once per subtask, before the first message."""

    @abstractmethod
    def deserialize(self, record: KafkaRecord) -> Any:
        """Return the record for a message, or None to skip the message.

        Args:
            record: The message, with its key and value as bytes.
        """

    def get_produced_type(self) -> TypeInformation:
        """Return the type of the produced records, `Types.PICKLED_BYTE_ARRAY()` by default."""
        return Types.PICKLED_BYTE_ARRAY()

    def _columnar_value_schema(self) -> DeserializationSchema | None:
        """Return the value schema with which `_columns` reads, or None if there is none."""
        return None

    def _columns(self, runs: Sequence[Run]) -> Columns | None:
        """Return the records of all messages in columnar form, or None to use `deserialize`."""
        return None

    @staticmethod
    def value_only(schema: DeserializationSchema) -> KafkaRecordDeserializationSchema:
        """Return a schema that deserializes only message values.

        Messages without a value are skipped.

        Args:
            schema: The schema for message values.

        Raises:
            ConfigurationError: If `schema` overrides `is_end_of_stream`.
        """
        return ValueOnly(schema)

    @staticmethod
    def key_and_value(
        key_schema: DeserializationSchema, value_schema: DeserializationSchema
    ) -> KafkaRecordDeserializationSchema:
        """Return a schema that produces `(key, value)` tuples.

        A missing key or value is None.

        Args:
            key_schema: The schema for message keys.
            value_schema: The schema for message values.
        """
        return _KeyAndValue(key_schema, value_schema)

    @staticmethod
    def whole_record(
        key_schema: DeserializationSchema, value_schema: DeserializationSchema
    ) -> KafkaRecordDeserializationSchema:
        """Return a schema that produces a `KafkaRecord` with a deserialized key and value.

        Args:
            key_schema: The schema for message keys.
            value_schema: The schema for message values.
        """
        return _WholeRecord(key_schema, value_schema)


class ValueOnly(KafkaRecordDeserializationSchema):
    """Value-only schema. `Decoder` passes values to the wrapped schema in batches."""

    _parts = Parts()

    def __init__(self, schema: DeserializationSchema) -> None:
        if type(schema).is_end_of_stream is not DeserializationSchema.is_end_of_stream:
            raise ConfigurationError(
                f"{type(schema).__name__}.is_end_of_stream is not supported by the Kafka source",
                hint="set stopping offsets with KafkaSourceBuilder.set_bounded()",
            )
        self.schema = schema
        self.returns_lists = schema.returns_lists

    def open(self) -> None:
        self.schema.open()

    def deserialize(self, record: KafkaRecord) -> Any:
        return None if record.value is None else self.schema.deserialize(record.value)

    def get_produced_type(self) -> TypeInformation:
        return self.schema.get_produced_type()

    def _columnar_value_schema(self) -> DeserializationSchema:
        return self.schema

    def _columns(self, runs: Sequence[Run]) -> Columns | None:
        from flowyarn.connectors.kafka.columns import read_columns

        return read_columns(self.schema, concatenated([run.values for run in runs]))


class _KeyAndValue(KafkaRecordDeserializationSchema):
    _parts = Parts(keys=True)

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
    _parts = Parts(keys=True, headers=True)

    def deserialize(self, record: KafkaRecord) -> Any:
        key, value = super().deserialize(record)
        return record._replace(key=key, value=value)

    def get_produced_type(self) -> TypeInformation:
        return Types.PICKLED_BYTE_ARRAY()


class Decoded(NamedTuple):
    """The records of consecutive messages.

    Attributes:
        sources: The index of each record's message, or None if each message has exactly one record.
    """

    batch: RecordBatch
    sources: Any

    def records_before(self, message_index: int) -> int:
        """Return the number of records in the messages before the one at `message_index`."""
        return message_index if self.sources is None else bisect_left(self.sources, message_index)


class Segment(NamedTuple):
    """A number of consecutive messages, with their columns or None if they must be read as rows."""

    size: int
    columns: Decoded | None


class Decoder:
    """Deserializes Kafka messages into record batches.

    Args:
        schema: The deserialization schema.
        tolerant: Whether to return deserialization failures instead of raising an error.
        prefers_columns: Whether the downstream operator is vectorized.

    Attributes:
        has_columns: Whether columnar deserialization is supported by the schema and enabled.
        parts: The optional parts that the messages must have.
    """

    def __init__(
        self,
        schema: KafkaRecordDeserializationSchema,
        tolerant: bool = False,
        prefers_columns: bool = False,
    ) -> None:
        self._schema = schema
        self._tolerant = tolerant
        # A `DeserializationFailure` contains the whole message.
        self.parts = schema._parts._replace(keys=True, headers=True) if tolerant else schema._parts
        self._type = schema.get_produced_type()
        self._values = schema.schema if isinstance(schema, ValueOnly) else None
        self.has_columns = False
        if (values := schema._columnar_value_schema()) is not None:
            read = type(values).deserialize_columns
            self.has_columns = read is not DeserializationSchema.deserialize_columns and (
                prefers_columns or values.prefers_columns
            )
        schema.open()

    def columns(self, runs: Sequence[Run]) -> Decoded | None:
        """Return the records of all messages as columns, or None if `rows` must be used."""
        columns = self._schema._columns(runs) if self.has_columns else None
        if columns is None:
            return None
        import numpy as np

        from flowyarn.records.arrow import with_row_kinds

        fields, kinds, sources = columns
        times = _timestamps(runs)
        if times is not None and sources is not None:
            times = array("q", np.frombuffer(times, np.int64)[sources].tobytes())
        if kinds is None:
            return Decoded(RecordBatch.from_columns(fields, self._type, times), sources)
        changelog = with_row_kinds(fields, kinds)
        return Decoded(RecordBatch.from_changelog(changelog, self._type, times), sources)

    def segments(self, runs: Sequence[Run]) -> list[Segment]:
        """Read messages as columns where possible. A tolerant decoder isolates invalid messages."""
        whole = Segment(sum(map(len, runs)), self.columns(runs))
        if whole.columns is not None or not (self._tolerant and self.has_columns):
            return [whole]
        segments = self._divided(runs, whole.size)
        groups = groupby(segments, lambda segment: segment.columns is None)
        return [_joined(list(group)) for _, group in groups]

    def _divided(self, runs: Sequence[Run], size: int) -> list[Segment]:
        """Read the parts of messages that the schema has declined as a whole."""
        if size == 1:
            return [Segment(size, None)]
        step = -(-size // _SEARCH_PARTS)
        parts = [between(runs, start, start + step) for start in range(0, size, step)]
        results = [Segment(sum(map(len, part)), self.columns(part)) for part in parts]
        if all(result.columns is None for result in results):
            return results  # the cause is probably not a few invalid messages
        segments = []
        for part, result in zip(parts, results, strict=True):
            segments += self._divided(part, result.size) if result.columns is None else [result]
        return segments

    def rows(self, runs: Sequence[Run]) -> tuple[Decoded, list[DeserializationFailure]]:
        """Deserialize messages into rows and a list of failures.

        Unless the decoder is `tolerant`, a message that cannot be deserialized raises an error that
        includes its topic, partition and offset. A `FlowyarnError` from the schema is converted to
        an `InputError`. Other exceptions keep their type.
        """
        unreadable: list[DeserializationFailure] = []
        try:
            rows = self._rows(runs)
        except _NON_DATA_ERRORS:
            raise
        except Exception as error:  # a schema may be user code
            if not self._tolerant:
                self._explain(_records_of(runs), error)
                raise
            rows = [self._row(record, unreadable) for record in _records_of(runs)]
        sources = None
        if self._schema.returns_lists:
            sources = [index for index, records in enumerate(rows) for _ in records or ()]
            rows = [row for records in rows for row in records or ()]
        elif has_none(rows):
            sources = [index for index, row in enumerate(rows) if row is not None]
            rows = [rows[index] for index in sources]
        times = _timestamps(runs)
        if times is not None and sources is not None:
            times = array("q", [times[index] for index in sources])
        batch = RecordBatch(rows, None, times, type_info=self._type, private=True)
        return Decoded(batch, sources), unreadable

    def _row(self, record: KafkaRecord, unreadable: list[DeserializationFailure]) -> Any:
        """Return the record for a message, or None if it is skipped or cannot be deserialized."""
        try:
            return self._schema.deserialize(record)
        except _NON_DATA_ERRORS:
            raise
        except Exception as error:
            reason = str(error) if isinstance(error, FlowyarnError) else repr(error)
            unreadable.append(DeserializationFailure(record, reason))
            return None

    def _rows(self, runs: Sequence[Run]) -> list[Any]:
        if self._values is not None:
            # The schema may keep or modify its argument.
            values = concatenated([run.values for run in runs])[:]
            if not has_none(values):
                return self._values.deserialize_all(values)
        deserialize = self._schema.deserialize
        return [deserialize(record) for record in _records_of(runs)]

    def _explain(self, records: list[KafkaRecord], error: Exception) -> None:
        """Raise the first failing message's error with its position, or else annotate `error`."""
        for record in records:
            try:
                self._schema.deserialize(record)
            except FlowyarnError as cause:
                raise InputError(
                    f"{place(record)} cannot be read: {cause.message}",
                    detail=cause.detail,
                    hint=cause.hint,
                ) from cause
            except Exception as cause:
                # Re-raise errors from user code with a note that identifies the message.
                cause.add_note(f"Kafka: {place(record)}")
                raise
        error.add_note(f"Kafka: {place(records[0])} or one of the next {len(records) - 1} messages")


def _joined(segments: list[Segment]) -> Segment:
    """Join consecutive segments, of which either all or none have columns."""
    if len(segments) == 1:
        return segments[0]
    size = 0
    batches = []
    sources: list[int] = []
    for length, columns in segments:
        if columns is not None and len(columns.batch):
            batches.append(columns.batch)
            indices = range(length) if columns.sources is None else columns.sources.tolist()
            sources += [size + index for index in indices]
        size += length
    return Segment(size, Decoded(join(batches), sources) if batches else None)


def _timestamps(runs: Sequence[Run]) -> array[int] | None:
    """Return the timestamps of the messages, or None if no message has one."""
    timestamps = concatenated_numbers([run.timestamps for run in runs])
    return None if timestamps[0] < 0 and max(timestamps) < 0 else timestamps


def _records_of(runs: Sequence[Run]) -> list[KafkaRecord]:
    """Return a record for each message, which is a `DetailedRecord` if its run has the details."""
    records: list[KafkaRecord] = []
    for run in runs:
        fields = zip(
            run.keys or repeat(None),
            run.values,
            repeat(run.topic),
            repeat(run.partition),
            run.offsets,
            [None if time_ms == NO_TIMESTAMP else time_ms for time_ms in run.timestamps],
            run.headers or repeat(()),
            strict=False,
        )
        if not run.leader_epochs:
            records += map(KafkaRecord._make, fields)
            continue
        details = zip(fields, run.leader_epochs, run.timestamp_types, strict=True)
        for message_fields, leader_epoch, time_type in details:
            record = DetailedRecord(*message_fields)
            record.leader_epoch, record.timestamp_type = leader_epoch, TIMESTAMP_TYPES[time_type]
            records.append(record)
    return records


def batch_of(unreadable: list[DeserializationFailure]) -> RecordBatch:
    """Return a record batch of deserialization failures."""
    times = array("q", [failure.record.timestamp or NO_TIMESTAMP for failure in unreadable])
    return RecordBatch(unreadable, None, times, private=True)


def place(record: KafkaRecord) -> str:
    """Format the offset, topic and partition of a message for errors and logs."""
    return f"offset {record.offset} of {record.topic}, partition {record.partition},"
