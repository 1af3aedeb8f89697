"""Descriptors for connectors and formats."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self

from flowyarn.common.config_options import format_value
from flowyarn.errors import check_argument
from flowyarn.records.data_types import DataType, RowField, RowType
from flowyarn.table.string_expressions import as_old_type
from flowyarn.table.table_schema import TableSchema
from flowyarn.util.java_names import no_jvm


class Descriptor:
    """Base class for builders that collect options.

    Args:
        group: The prefix of the option keys.
    """

    def __init__(self, group: str) -> None:
        self._group = group
        self._options: dict[str, str] = {}

    def _set(self, key: str, value: Any) -> Self:
        """Set an option. Ignore None, so that constructors can forward omitted arguments."""
        if value is not None:
            self._options[f"{self._group}.{key}"] = format_value(value)
        return self

    def to_properties(self) -> dict[str, str]:
        """Return the options, keyed by their Flink 1.10 names."""
        return dict(self._options)


# -------------------------------------------------------------------------------------- connectors


class ConnectorDescriptor(Descriptor):
    """Base class for descriptors of the external system that stores a table."""

    def __init__(self, type: str) -> None:
        super().__init__("connector")
        self._set("type", type)


class FileSystem(ConnectorDescriptor):
    """Connector descriptor for a file or a directory of files."""

    def __init__(self, path: str | None = None) -> None:
        super().__init__("filesystem")
        self._set("path", path)

    def path(self, path_str: str) -> Self:
        """Set the path or URL of the file or directory."""
        return self._set("path", path_str)


class Kafka(ConnectorDescriptor):
    """Connector descriptor for a Kafka topic.

    By default, reading starts at the committed offsets of the consumer group.
    """

    def __init__(
        self,
        version: str | None = None,
        topic: str | None = None,
        properties: Mapping[str, str] | None = None,
        start_from_earliest: bool = False,
        start_from_latest: bool = False,
    ) -> None:
        super().__init__("kafka")
        self._set("version", version)._set("topic", topic).properties(properties or {})
        if start_from_earliest:
            self.start_from_earliest()
        if start_from_latest:
            self.start_from_latest()
        self._offsets: dict[int, int] = {}

    def version(self, version: str) -> Self:
        """Accept a Kafka version. It has no effect, because the client queries the brokers."""
        return self._set("version", version)

    def topic(self, topic: str) -> Self:
        """Set the topic name."""
        return self._set("topic", topic)

    def property(self, key: str, value: str) -> Self:
        """Set a Kafka client property, such as `bootstrap.servers`."""
        return self._set(f"properties.{key}", value)

    def properties(self, property_dict: Mapping[str, str]) -> Self:
        """Set several Kafka client properties."""
        for key, value in property_dict.items():
            self.property(key, value)
        return self

    def start_from_earliest(self) -> Self:
        """Start reading at the earliest offsets."""
        return self._set("startup-mode", "earliest-offset")

    def start_from_latest(self) -> Self:
        """Start reading at the latest offsets, so that only new messages are read."""
        return self._set("startup-mode", "latest-offset")

    def start_from_group_offsets(self) -> Self:
        """Start reading at the committed offsets of the consumer group."""
        return self._set("startup-mode", "group-offsets")

    def start_from_timestamp(self, timestamp: int) -> Self:
        """Start reading at a timestamp, in milliseconds since the epoch."""
        return self._set("startup-mode", "timestamp")._set("startup-timestamp-millis", timestamp)

    def start_from_specific_offsets(self, specific_offsets_dict: Mapping[int, int]) -> Self:
        """Start reading at specific offsets, given as a mapping from partition to offset."""
        self._offsets = dict(specific_offsets_dict)
        text = ";".join(
            [
                f"partition:{partition},offset:{offset}"
                for partition, offset in self._offsets.items()
            ]
        )
        return self._set("startup-mode", "specific-offsets")._set("specific-offsets", text)

    def start_from_specific_offset(self, partition: int, specific_offset: int) -> Self:
        """Set the start offset of one partition, keeping the offsets of other partitions."""
        return self.start_from_specific_offsets({**self._offsets, partition: specific_offset})

    def sink_partitioner_fixed(self) -> Self:
        """Make each sink subtask write to a single partition."""
        return self._set("sink-partitioner", "fixed")

    def sink_partitioner_round_robin(self) -> Self:
        """Let the Kafka client distribute the messages across the partitions."""
        return self._set("sink-partitioner", "round-robin")

    def sink_partitioner_custom(self, partitioner_class_name: str) -> Self:
        """Raise `NoJvmError`, because a custom partitioner is a Java class."""
        raise no_jvm(f"using the partitioner {partitioner_class_name}")


class _Custom(Descriptor):
    """A descriptor that accepts options by their fully qualified keys."""

    def property(self, key: str, value: str) -> Self:
        """Set an option by its fully qualified key."""
        return self.properties({key: value})

    def properties(self, property_dict: Mapping[str, str]) -> Self:
        """Set several options by their fully qualified keys."""
        self._options.update(property_dict)
        return self


class CustomConnectorDescriptor(_Custom, ConnectorDescriptor):
    """Descriptor for any connector, identified by name.

    `version` and `format_needed` are ignored. The connector determines whether it needs a format.
    """

    def __init__(self, type: str, version: int, format_needed: bool) -> None:
        ConnectorDescriptor.__init__(self, type)


# ---------------------------------------------------------------------------------------- formats


class FormatDescriptor(Descriptor):
    """Base class for descriptors of a file or message format.

    Attributes:
        fields: The fields of the format. If empty, the table's columns are used.
    """

    def __init__(self, type: str) -> None:
        super().__init__("format")
        self._set("type", type)
        self.fields: list[RowField] = []


class CustomFormatDescriptor(_Custom, FormatDescriptor):
    """Descriptor for any format, identified by name."""

    def __init__(self, type: str, version: int) -> None:
        FormatDescriptor.__init__(self, type)


class _NamedFieldFormat(FormatDescriptor):
    """A format whose fields are matched to columns by name."""

    def schema(self, schema_data_type: DataType) -> Self:
        """Set the fields of the format from a ROW type."""
        check_argument(schema_data_type, RowType, hint="DataTypes.ROW([DataTypes.FIELD(...)])")
        self.fields = list(schema_data_type.parameters)
        return self

    def derive_schema(self) -> Self:
        """Derive the fields of the format from the table's columns."""
        self.fields = []
        return self


class Json(_NamedFieldFormat):
    """Format descriptor for JSON objects with ISO 8601 timestamps."""

    def __init__(
        self,
        json_schema: str | None = None,
        schema: DataType | None = None,
        derive_schema: bool = False,
    ) -> None:
        super().__init__("json")
        self._set("json-schema", json_schema)
        if schema is not None and not derive_schema:
            self.schema(schema)

    def json_schema(self, json_schema: str) -> Self:
        """Accept a JSON schema. It has no effect, because the table's schema is used instead."""
        return self._set("json-schema", json_schema)

    def fail_on_missing_field(self, fail_on_missing_field: bool) -> Self:
        """Set whether a missing field fails the job instead of being read as NULL."""
        return self._set("fail-on-missing-field", fail_on_missing_field)

    def ignore_parse_errors(self, ignore_parse_errors: bool) -> Self:
        """Set whether to read invalid fields as NULL and skip messages that cannot be parsed."""
        return self._set("ignore-parse-errors", ignore_parse_errors)


class _Delimited(FormatDescriptor):
    """Options shared by `Csv` and `OldCsv`."""

    def __init__(self, field_delimiter: str | None) -> None:
        super().__init__("csv")
        self._set("field-delimiter", field_delimiter)

    def field_delimiter(self, delimiter: str) -> Self:
        """Set the field delimiter. The default is a comma."""
        return self._set("field-delimiter", delimiter)

    def line_delimiter(self, delimiter: str) -> Self:
        """Set the line delimiter for files."""
        return self._set("line-delimiter", delimiter)

    def quote_character(self, quote_character: str) -> Self:
        """Set the character that encloses values containing delimiters."""
        return self._set("quote-character", quote_character)

    def ignore_parse_errors(self) -> Self:
        """Skip lines that do not match the schema."""
        return self._set("ignore-parse-errors", True)


class Csv(_Delimited, _NamedFieldFormat):
    """Format descriptor for CSV messages. As in Flink, files use the options of `OldCsv`."""

    def __init__(self, schema: DataType | None = None, field_delimiter: str | None = None) -> None:
        super().__init__(field_delimiter)
        if schema is not None:
            self.schema(schema)

    def allow_comments(self) -> Self:
        """Skip lines that start with `#`."""
        return self._set("allow-comments", True)

    def array_element_delimiter(self, delimiter: str) -> Self:
        """Set the delimiter between array elements."""
        return self._set("array-element-delimiter", delimiter)

    def escape_character(self, escape_character: str) -> Self:
        """Set the character that escapes the next character."""
        return self._set("escape-character", escape_character)

    def null_literal(self, null_literal: str) -> Self:
        """Set the string that represents NULL."""
        return self._set("null-literal", null_literal)


class OldCsv(_Delimited):
    """Format descriptor for CSV files. Fields are matched to the table's columns by position."""

    def __init__(
        self, schema: TableSchema | None = None, field_delimiter: str | None = None
    ) -> None:
        super().__init__(field_delimiter)
        if schema is not None:
            self.schema(schema)

    def schema(self, table_schema: TableSchema) -> Self:
        """Replace all fields with the columns of `table_schema`."""
        self.fields = list(table_schema.to_row_data_type().fields)
        return self

    def field(self, field_name: str, field_type: DataType | str) -> Self:
        """Add a field."""
        self.fields.append(RowField(field_name, as_old_type(field_type)))
        return self

    def comment_prefix(self, prefix: str) -> Self:
        """Skip lines that start with `prefix`. Only `#` is supported."""
        return self._set("comment-prefix", prefix)

    def ignore_first_line(self) -> Self:
        """Skip the header line of each file."""
        return self._set("ignore-first-line", True)
