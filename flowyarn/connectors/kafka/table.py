"""The `kafka` and `upsert-kafka` table connectors."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption
from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.common.types import Row, RowKind, row_maker
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.kafka.offsets import (
    KafkaOffsetResetStrategy,
    KafkaOffsetsInitializer,
    KafkaTopicPartition,
)
from flowyarn.connectors.kafka.options import (
    BOOTSTRAP_SERVERS,
    BOUNDED_MODE,
    BOUNDED_OFFSETS,
    BOUNDED_TIMESTAMP,
    BUFFER_INTERVAL,
    BUFFER_MAX_ROWS,
    DELIVERY_GUARANTEE,
    DISCOVERY_INTERVAL,
    FORMAT,
    GROUP_ID,
    KAFKA_OPTIONS,
    KEY_FIELDS,
    KEY_FIELDS_PREFIX,
    KEY_FORMAT,
    OFFSET_RESET,
    PARTITIONER,
    STARTUP_MODE,
    STARTUP_OFFSETS,
    STARTUP_TIMESTAMP,
    TOPIC,
    TOPIC_PATTERN,
    TRANSACTIONAL_ID_PREFIX,
    UPSERT_KAFKA_OPTIONS,
    VALUE_FIELDS_INCLUDE,
    VALUE_FORMAT,
)
from flowyarn.connectors.kafka.record_serialization import (
    KafkaPartitioner,
    KafkaRecordSerializationSchema,
    Messages,
)
from flowyarn.connectors.kafka.records import (
    KafkaRecord,
    KafkaRecordDeserializationSchema,
    ValueOnly,
)
from flowyarn.connectors.kafka.reducing_upsert_sink import ReducingUpsertSink
from flowyarn.connectors.kafka.sink import KafkaSink
from flowyarn.connectors.kafka.source import KafkaSource
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import SqlError
from flowyarn.io.base import DeliveryGuarantee, Sink
from flowyarn.records.data_types import DataType, DataTypes, RowField
from flowyarn.table.connector_options import DeclaredOption
from flowyarn.table.connectors.base import Connector, SinkChangelogMode
from flowyarn.table.formats import base as formats
from flowyarn.table.formats.base import MessageFormat
from flowyarn.table.table_descriptor import FormatDescriptor, TableDescriptor

#: Metadata column of a message -> the function that reads it.
_METADATA: Final[dict[str, Callable[[KafkaRecord], Any]]] = {
    "topic": lambda record: record.topic,
    "partition": lambda record: record.partition,
    "offset": lambda record: record.offset,
    "timestamp": lambda record: (
        None if record.timestamp is None else Instant.of_epoch_milli(record.timestamp)
    ),
    "headers": lambda record: dict(record.headers),
}
#: Prefix of the metadata keys that the value format provides.
_VALUE_PREFIX: Final = "value."
_GUARANTEES: Final = {
    "none": DeliveryGuarantee.NONE,
    "at-least-once": DeliveryGuarantee.AT_LEAST_ONCE,
    "exactly-once": DeliveryGuarantee.EXACTLY_ONCE,
}


class KafkaTable(Connector):
    """The `kafka` connector. Tables are insert-only unless the format is a changelog format."""

    name = "kafka"
    side_effect_free = True
    options: Collection[DeclaredOption] = KAFKA_OPTIONS
    required: Collection[str] = (BOOTSTRAP_SERVERS.key,)
    metadata_types = {"timestamp": DataTypes.TIMESTAMP_LTZ(3)}
    _changes = True  # whether changelog formats are allowed

    def check(self, table: TableDescriptor) -> None:
        """Validate the table's options."""
        super().check(table)
        if (TOPIC.key in table.options) == (TOPIC_PATTERN.key in table.options):
            raise SqlError(
                f"connector {self.name} requires exactly one of the options 'topic' and "
                "'topic-pattern'"
            )
        if self._value_option(table) not in table.options:
            raise SqlError(f"connector {self.name} requires the option 'format'")
        self._start(table)
        self._end(table)
        self._partitioner(table)

    def format_options(self, table: TableDescriptor) -> Sequence[DeclaredOption]:
        if FORMAT.key in table.options and VALUE_FORMAT.key in table.options:
            raise SqlError("options 'format' and 'value.format' are aliases and cannot both be set")
        value, changes = self._value_option(table), self._changes
        return [
            *formats.options_of(table, KEY_FORMAT.key, MessageFormat, changes=False),
            *formats.options_of(table, value, MessageFormat, changes=changes),
        ]

    def check_metadata(self, table: TableDescriptor) -> None:
        """Reject unknown metadata keys, and non-VIRTUAL metadata other than `timestamp`."""
        format_metadata = self._format_metadata(table)
        for column in table.schema.metadata:
            if column.metadata in format_metadata:
                continue
            if column.metadata not in _METADATA:
                raise SqlError(
                    f"connector {self.name} does not support the metadata key {column.metadata!r}",
                    detail=f"supported metadata keys: {', '.join([*_METADATA, *format_metadata])}",
                )
            if not column.virtual and column.metadata != "timestamp":
                raise SqlError(
                    f"metadata {column.metadata!r} is read-only",
                    hint=f"`{column.name}` {column.data_type} METADATA ... VIRTUAL",
                )

    def metadata_types_of(self, table: TableDescriptor) -> Mapping[str, DataType]:
        return {**self.metadata_types, **self._format_metadata(table)}

    def _format_metadata(self, table: TableDescriptor) -> dict[str, DataType]:
        """Return the types of the value format's metadata, by prefixed key."""
        if self._value_option(table) not in table.options:
            return {}
        types = formats.message_format(self._value_format(table)).metadata_types
        return {_VALUE_PREFIX + key: data_type for key, data_type in types.items()}

    def _value_option(self, table: TableDescriptor) -> str:
        """Return the name of the option that specifies the value format."""
        return FORMAT.key if FORMAT.key in table.options else VALUE_FORMAT.key

    def _value_format(self, table: TableDescriptor) -> FormatDescriptor:
        return table.format_of(self._value_option(table))

    def _has_changelog_format(self, table: TableDescriptor) -> bool:
        return formats.message_format(self._value_format(table)).is_changelog

    def emits_changes(self, table: TableDescriptor) -> bool:
        return self._has_changelog_format(table)

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Accept all row kinds with a changelog format, otherwise only inserts."""
        return (
            SinkChangelogMode.REPLACED if self.emits_changes(table) else SinkChangelogMode.INSERTS
        )

    def date_time_separator(self, table: TableDescriptor) -> str | None:
        """Return the value format's separator between date and time, if it has one."""
        form = self._value_format(table)
        return formats.message_format(form).date_time_separator(form.options)

    # ------------------------------------------------------------------------------------ keys

    def _key_fields(self, table: TableDescriptor) -> list[str]:
        """Return the names of the columns stored in the message key."""
        key_names = table.option(KEY_FIELDS) or []
        names = [field.name for field in table.schema.physical_fields]
        for name in key_names:
            if name not in names:
                raise SqlError(f"key.fields refers to unknown column {name!r}")
        if bool(key_names) != (KEY_FORMAT.key in table.options):
            raise SqlError("options 'key.format' and 'key.fields' must be set together")
        return key_names

    def _value_fields(self, table: TableDescriptor, keys: Sequence[str]) -> list[RowField]:
        """Return the columns stored in the message value."""
        include = table.option(VALUE_FIELDS_INCLUDE)
        fields = table.schema.physical_fields
        return [field for field in fields if include == "ALL" or field.name not in keys]

    def _key_columns(self, table: TableDescriptor, keys: Sequence[str]) -> list[RowField]:
        """Return the key columns with `key.fields-prefix` removed from their names."""
        prefix = table.option(KEY_FIELDS_PREFIX) or ""
        fields = {field.name: field for field in table.schema.physical_fields}
        return [RowField(name.removeprefix(prefix), fields[name].data_type) for name in keys]

    # --------------------------------------------------------------------------------- reading

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        builder = KafkaSource.builder().set_starting_offsets(self._start(table))
        for key, value in table.options.items():
            if key.startswith("properties."):
                builder.set_property(key.removeprefix("properties."), value)
        if (interval := table.option(DISCOVERY_INTERVAL)) is not None:
            builder.set_property("partition.discovery.interval.ms", str(interval.to_millis()))
        if (topics := table.option(TOPIC)) is not None:
            builder.set_topics(*[part.strip() for part in topics.split(";")])
        else:
            builder.set_topic_pattern(table.options[TOPIC_PATTERN.key])
        end = self._end(table)
        if end is not None:
            builder.set_bounded(end)
        source = builder.set_deserializer(self._deserializer(table)).build()
        return env.from_source(source, watermarks, name)

    def _deserializer(self, table: TableDescriptor) -> KafkaRecordDeserializationSchema:
        form = self._value_format(table)
        value_format = formats.message_format(form)
        keys = self._key_fields(table)
        values = self._value_fields(table, keys)
        if not keys and not table.schema.metadata:
            schema = _reading(form, values)
            return _NullableValue(schema) if value_format.reads_tombstones else ValueOnly(schema)
        value_names, metadata = [field.name for field in values], []
        for column in table.schema.metadata:
            if column.metadata not in _METADATA and column.data_type is not None:
                value_names.append(column.name)
                key = str(column.metadata).removeprefix(_VALUE_PREFIX)
                metadata.append(RowField(key, column.data_type))
        schema = value_format.reading_with_metadata(form.options, values, metadata)
        key_schema = None
        if keys:
            columns = self._key_columns(table, keys)
            key_schema = _reading(table.format_of(KEY_FORMAT.key), columns)
        return _RecordDeserializer(
            table, key_schema, keys, schema, value_names, value_format.reads_tombstones
        )

    def _start(self, table: TableDescriptor) -> KafkaOffsetsInitializer:
        mode = table.option(STARTUP_MODE)
        if mode == "group-offsets":
            reset = table.option(OFFSET_RESET).upper()
            if reset not in KafkaOffsetResetStrategy.__members__:
                raise SqlError(
                    f"auto.offset.reset must be earliest, latest or none, got {reset.lower()!r}"
                )
            return KafkaOffsetsInitializer.committed_offsets(KafkaOffsetResetStrategy[reset])
        return _offsets(table, STARTUP_MODE, STARTUP_TIMESTAMP, STARTUP_OFFSETS)

    def _end(self, table: TableDescriptor) -> KafkaOffsetsInitializer | None:
        mode = table.option(BOUNDED_MODE)
        if mode == "unbounded":
            return None
        if mode == "group-offsets":
            return KafkaOffsetsInitializer.committed_offsets()
        return _offsets(table, BOUNDED_MODE, BOUNDED_TIMESTAMP, BOUNDED_OFFSETS)

    # --------------------------------------------------------------------------------- writing

    def _partitioner(self, table: TableDescriptor) -> KafkaPartitioner | None:
        """Return the partitioner, or None to let the Kafka client choose (by key, if present)."""
        partitioner_name = table.option(PARTITIONER)
        if partitioner_name == "round-robin" and self._key_fields(table):
            raise SqlError(
                "sink.partitioner = 'round-robin' requires messages without keys",
                hint="remove the option to write messages with the same key to the same partition",
            )
        if partitioner_name == "round-robin" and self.emits_changes(table):
            raise SqlError("sink.partitioner = 'round-robin' would reorder the changes of a row")
        return (
            FixedPartitioner()
            if partitioner_name == "fixed" or self._writes_changes(table)
            else None
        )

    def _writes_changes(self, table: TableDescriptor) -> bool:
        """Return whether this is a keyless changelog, which needs a fixed partition for
        ordering.
        """
        return self.emits_changes(table) and not self._key_fields(table)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        if TOPIC.key not in table.options:
            raise SqlError(f"table {name!r} is read-only because it has no 'topic' option")
        keys = self._key_fields(table)
        if any(not column.virtual for column in table.schema.metadata):
            raise SqlError(
                f"metadata columns of table {name!r} are read-only",
                hint="declare the metadata columns VIRTUAL",
            )
        return rows.sink_to(self._sink(table, self._messages(rows.get_type(), table, keys)))

    def _sink(self, table: TableDescriptor, messages: KafkaRecordSerializationSchema) -> KafkaSink:
        builder = KafkaSink.builder().set_record_serializer(messages)
        for key, value in table.options.items():
            if key == BOOTSTRAP_SERVERS.key:
                builder.set_bootstrap_servers(value)
            elif key.startswith("properties.") and key != GROUP_ID.key:
                builder.set_property(key.removeprefix("properties."), value)
        guarantee = _GUARANTEES[table.option(DELIVERY_GUARANTEE)]
        builder.set_delivery_guarantee(guarantee)
        prefix = table.option(TRANSACTIONAL_ID_PREFIX)
        if prefix is not None:
            builder.set_transactional_id_prefix(prefix)
        elif guarantee is DeliveryGuarantee.EXACTLY_ONCE:
            raise SqlError(
                "exactly-once delivery requires the option 'sink.transactional-id-prefix'"
            )
        return builder.build()

    def _messages(
        self, kind: TypeInformation, table: TableDescriptor, keys: Sequence[str]
    ) -> KafkaRecordSerializationSchema:
        assert isinstance(kind, RowTypeInfo)
        topic = table.options[TOPIC.key]
        columns = self._value_fields(table, keys)
        value_names = [column.name for column in columns]
        value_schema = _ProjectingSerializer(
            kind, value_names, columns, self._value_format(table), f"{topic}-value"
        )
        key_schema = None
        if keys:
            columns = self._key_columns(table, keys)
            key_schema = _ProjectingSerializer(
                kind, keys, columns, table.format_of(KEY_FORMAT.key), f"{topic}-key"
            )
        partitioner = self._partitioner(table)
        schema = (
            KafkaRecordSerializationSchema
            if self._has_changelog_format(table)
            else _TombstoneSerializer
        )
        return schema(value_schema, topic, key_schema=key_schema, partitioner=partitioner)


class UpsertKafkaTable(KafkaTable):
    """The `upsert-kafka` connector. A message upserts its key's row, and a tombstone deletes it."""

    name = "upsert-kafka"
    options = UPSERT_KAFKA_OPTIONS
    required = (TOPIC.key, BOOTSTRAP_SERVERS.key, KEY_FORMAT.key, VALUE_FORMAT.key)
    emits_upserts = True
    _changes = False

    def check(self, table: TableDescriptor) -> None:
        """Validate the table's primary key and options."""
        if not table.schema.primary_key:
            raise SqlError(
                "connector upsert-kafka requires a primary key to use as the message key",
                hint="PRIMARY KEY (column) NOT ENFORCED",
            )
        super().check(table)
        self._flushing(table)

    def _flushing(self, table: TableDescriptor) -> tuple[int, int]:
        """Return the buffer's row limit and flush interval in ms, or (0, 0) for no buffering."""
        max_rows = table.option(BUFFER_MAX_ROWS)
        interval_ms = table.option(BUFFER_INTERVAL).to_millis()
        if (max_rows > 0) != (interval_ms > 0):
            raise SqlError(
                f"{BUFFER_MAX_ROWS.key} and {BUFFER_INTERVAL.key} must both be greater than 0, or "
                "both be 0"
            )
        return max_rows, interval_ms

    def emits_changes(self, table: TableDescriptor) -> bool:
        return True

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Accept an upsert changelog."""
        return SinkChangelogMode.UPSERTS

    def _key_fields(self, table: TableDescriptor) -> list[str]:
        return list(table.schema.primary_key)

    def _start(self, table: TableDescriptor) -> KafkaOffsetsInitializer:
        return KafkaOffsetsInitializer.earliest()

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        """Write upserts as messages and deletions as tombstones."""
        type_info, keys = rows.get_type(), self._key_fields(table)
        sink: Sink = self._sink(table, self._messages(type_info, table, keys))
        max_rows, interval_ms = self._flushing(table)
        if max_rows:
            assert isinstance(type_info, RowTypeInfo)
            places = [type_info.get_field_names().index(key) for key in keys]
            sink = ReducingUpsertSink(sink, places, max_rows, interval_ms)
        return rows.sink_to(sink)


# ------------------------------------------------------------------------------------------ helpers


def _offsets(
    table: TableDescriptor,
    mode_option: ConfigOption[str],
    timestamp_option: ConfigOption[int | None],
    offsets_option: ConfigOption[str | None],
) -> KafkaOffsetsInitializer:
    mode = table.option(mode_option)
    if mode == "earliest-offset":
        return KafkaOffsetsInitializer.earliest()
    if mode == "latest-offset":
        return KafkaOffsetsInitializer.latest()
    option: ConfigOption[Any] = timestamp_option if mode == "timestamp" else offsets_option
    value = table.option(option)
    if value is None:
        raise SqlError(f"{mode_option.key} = {mode!r} requires the option {option.key!r}")
    if mode == "timestamp":
        return KafkaOffsetsInitializer.timestamp(value)
    try:
        return KafkaOffsetsInitializer.offsets(_specific(table, value))
    except (KeyError, ValueError) as error:
        raise SqlError(
            f"invalid value for {option.key}: {value!r}",
            hint="use a value such as partition:0,offset:42;partition:1,offset:7",
        ) from error


def _specific(table: TableDescriptor, text: str) -> Mapping[KafkaTopicPartition, int]:
    topic, offsets = table.options[TOPIC.key], {}
    for part in text.split(";"):
        values = dict(entry.split(":") for entry in part.split(","))
        offsets[KafkaTopicPartition(topic, int(values["partition"]))] = int(values["offset"])
    return offsets


def _reading(form: FormatDescriptor, fields: Sequence[RowField]) -> DeserializationSchema:
    return formats.message_format(form).reading(form.options, fields)


class _NullableValue(ValueOnly):
    """Value-only deserializer for a format that reads a tombstone as a row."""

    def deserialize(self, record: KafkaRecord) -> Any:
        return self.schema.deserialize(record.value)


class _RecordDeserializer(KafkaRecordDeserializationSchema):
    """Deserializer that builds rows from a message's value, key and metadata.

    Args:
        keys: The columns that `key_schema` reads.
        values: The columns that `value_schema` reads, including the format's metadata columns.
        reads_tombstones: See `MessageFormat`.
    """

    returns_lists = True

    def __init__(
        self,
        table: TableDescriptor,
        key_schema: DeserializationSchema | None,
        keys: Sequence[str],
        value_schema: DeserializationSchema,
        values: Sequence[str],
        reads_tombstones: bool,
    ) -> None:
        self._type = formats.row_type(table.schema.read_fields)
        self._key_schema = key_schema
        self._keys = keys
        self._value_schema = value_schema
        self._values = values
        self._reads_tombstones = reads_tombstones
        self._metadata = {
            column.name: str(column.metadata)
            for column in table.schema.metadata
            if column.metadata in _METADATA
        }
        self._latest = table.connector == "upsert-kafka"

    def open(self) -> None:
        self._value_schema.open()
        if self._key_schema is not None:
            self._key_schema.open()
        self._names = self._type.get_field_names()
        self._make = row_maker(self._names)

    def deserialize(self, record: KafkaRecord) -> list[Row]:
        """Convert a message to rows, which share the message's key and metadata."""
        value_rows: Sequence[Any]
        if record.value is None and self._latest:
            value_rows = [Row.of_kind(RowKind.DELETE)]
        elif record.value is None and not self._reads_tombstones:
            return []
        else:
            value = self._value_schema.deserialize(record.value)
            if value is None:
                return []
            value_rows = value if self._value_schema.returns_lists else [value]
        field_values = {name: _METADATA[key](record) for name, key in self._metadata.items()}
        if self._key_schema is not None and record.key is not None:
            key_row = self._key_schema.deserialize(record.key)
            field_values.update(zip(self._keys, key_row or (), strict=False))
        # An upsert whose value omits the primary key must not be stored under a NULL key.
        primary_key = {name: field_values.get(name) for name in self._keys if self._latest}
        rows = []
        for value_row in value_rows:
            # As in Flink, the value takes precedence for a column that is also in the key.
            field_values.update(zip(self._values, value_row, strict=False))
            for name, key_value in primary_key.items():
                if field_values.get(name) is None:
                    field_values[name] = key_value
            (row,) = self._make([[field_values.get(name) for name in self._names]])
            if self._latest and record.value is not None:
                row.set_row_kind(RowKind.UPDATE_AFTER)
            elif isinstance(value_row, Row):
                row.set_row_kind(value_row.get_row_kind())
            rows.append(row)
        return rows

    def get_produced_type(self) -> TypeInformation:
        return self._type


class _ProjectingSerializer(SerializationSchema):
    """Serializer that writes a subset of a row's fields in a given format.

    Args:
        kind: The type of the input rows.
        field_names: The names of the input fields to serialize.
        columns: The names and types of those fields in the message.
        form: The message format.
        subject: The default schema registry subject.
    """

    def __init__(
        self,
        kind: RowTypeInfo,
        field_names: Sequence[str],
        columns: Sequence[RowField],
        form: FormatDescriptor,
        subject: str,
    ) -> None:
        names, types = kind.get_field_names(), kind.get_field_types()
        self._places = [names.index(name) for name in field_names]
        written = [column.name for column in columns]
        row = Types.ROW_NAMED(written, [types[place] for place in self._places])
        message_format = formats.message_format(form)
        self._schema = message_format.writing(form.options, columns, row, subject)
        self._is_changelog = message_format.is_changelog
        self._all = self._places == list(range(len(names))) and written == list(names)
        self._names = written

    def open(self) -> None:
        self._schema.open()

    def serialize(self, element: Row) -> bytes:
        return self.serialize_all([element])[0]

    def serialize_all(self, elements: Sequence[Any]) -> list[bytes]:
        if not self._all:
            places = self._places
            rows = row_maker(self._names)([[row[place] for place in places] for row in elements])
            if self._is_changelog:
                for row, element in zip(rows, elements, strict=True):
                    row.set_row_kind(element.get_row_kind())
            elements = rows
        return self._schema.serialize_all(elements)


class FixedPartitioner(KafkaPartitioner):
    """Partitioner that maps each subtask to a single partition."""

    def open(self, parallel_instance_id: int, parallel_instances: int) -> None:
        self._index = parallel_instance_id

    def partition(
        self, record: Any, key: bytes | None, value: bytes, target_topic: str, partitions: list[int]
    ) -> int:
        return partitions[self._index % len(partitions)]


class _TombstoneSerializer(KafkaRecordSerializationSchema):
    """Record serializer that writes DELETE and UPDATE_BEFORE rows as tombstones."""

    def _messages(
        self, topic: str, rows: Sequence[Any], timestamps: Sequence[int] | None
    ) -> Messages:
        messages = super()._messages(topic, rows, timestamps)
        retraction_kinds = (RowKind.DELETE, RowKind.UPDATE_BEFORE)
        if not any([row.get_row_kind() in retraction_kinds for row in rows]):
            return messages
        values = [
            None if row.get_row_kind() in retraction_kinds else value
            for row, value in zip(rows, messages.values, strict=True)
        ]
        return messages._replace(values=values)
