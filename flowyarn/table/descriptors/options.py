"""Descriptors of systems and of formats."""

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
    """Collects options.

    Args:
        group: what their keys begin with.
    """

    def __init__(self, group: str) -> None:
        self._group = group
        self._options: dict[str, str] = {}

    def _set(self, key: str, value: Any) -> Self:
        """Set an option, unless it is None: constructors pass on what they were not given."""
        if value is not None:
            self._options[f"{self._group}.{key}"] = format_value(value)
        return self

    def to_properties(self) -> dict[str, str]:
        """The options, by their names in Flink 1.10."""
        return dict(self._options)


# ---------------------------------------------------------------------------------------- systems


class ConnectorDescriptor(Descriptor):
    """Where a table is."""

    def __init__(self, type: str) -> None:
        super().__init__("connector")
        self._set("type", type)


class FileSystem(ConnectorDescriptor):
    """A file, or a directory of them."""

    def __init__(self, path: str | None = None) -> None:
        super().__init__("filesystem")
        self._set("path", path)

    def path(self, path_str: str) -> Self:
        """Its path or URL."""
        return self._set("path", path_str)


class Kafka(ConnectorDescriptor):
    """A topic; it is read from the offsets of its group on, if nothing else is said."""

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
        """Without effect: the client asks the brokers for theirs."""
        return self._set("version", version)

    def topic(self, topic: str) -> Self:
        """Its name."""
        return self._set("topic", topic)

    def property(self, key: str, value: str) -> Self:
        """An option of Kafka's client, such as `bootstrap.servers`."""
        return self._set(f"properties.{key}", value)

    def properties(self, property_dict: Mapping[str, str]) -> Self:
        """Several of them."""
        for key, value in property_dict.items():
            self.property(key, value)
        return self

    def start_from_earliest(self) -> Self:
        """Read all messages that there are."""
        return self._set("startup-mode", "earliest-offset")

    def start_from_latest(self) -> Self:
        """Read only messages that come from now on."""
        return self._set("startup-mode", "latest-offset")

    def start_from_group_offsets(self) -> Self:
        """Read on from where the consumer group is."""
        return self._set("startup-mode", "group-offsets")

    def start_from_timestamp(self, timestamp: int) -> Self:
        """Read the messages from a time on, in ms since 1970."""
        return self._set("startup-mode", "timestamp")._set("startup-timestamp-millis", timestamp)

    def start_from_specific_offsets(self, specific_offsets_dict: Mapping[int, int]) -> Self:
        """Read partitions from these offsets on."""
        self._offsets = dict(specific_offsets_dict)
        text = ";".join([f"partition:{one},offset:{at}" for one, at in self._offsets.items()])
        return self._set("startup-mode", "specific-offsets")._set("specific-offsets", text)

    def start_from_specific_offset(self, partition: int, specific_offset: int) -> Self:
        """Read one more partition from an offset on."""
        return self.start_from_specific_offsets({**self._offsets, partition: specific_offset})

    def sink_partitioner_fixed(self) -> Self:
        """Each subtask writes to one partition."""
        return self._set("sink-partitioner", "fixed")

    def sink_partitioner_round_robin(self) -> Self:
        """Each subtask writes to all partitions."""
        return self._set("sink-partitioner", "round-robin")

    def sink_partitioner_custom(self, partitioner_class_name: str) -> Self:
        """Refused: it is a class of Java."""
        raise no_jvm(f"the partitioner {partitioner_class_name}")


class _Custom(Descriptor):
    """Takes options by their whole keys."""

    def property(self, key: str, value: str) -> Self:
        """An option."""
        return self.properties({key: value})

    def properties(self, property_dict: Mapping[str, str]) -> Self:
        """Several options."""
        self._options.update(property_dict)
        return self


class CustomConnectorDescriptor(_Custom, ConnectorDescriptor):
    """Any connector, by its name. The connector itself knows whether it needs a format."""

    def __init__(self, type: str, version: int, format_needed: bool) -> None:
        ConnectorDescriptor.__init__(self, type)


# ---------------------------------------------------------------------------------------- formats


class FormatDescriptor(Descriptor):
    """What files or messages look like.

    Attributes:
        fields: those that they have; none: the columns of the table.
    """

    def __init__(self, type: str) -> None:
        super().__init__("format")
        self._set("type", type)
        self.fields: list[RowField] = []


class CustomFormatDescriptor(_Custom, FormatDescriptor):
    """Any format, by its name."""

    def __init__(self, type: str, version: int) -> None:
        FormatDescriptor.__init__(self, type)


class _OfRows(FormatDescriptor):
    """A format whose fields are found by their names."""

    def schema(self, schema_data_type: DataType) -> Self:
        """The fields, as a ROW."""
        check_argument(schema_data_type, RowType, hint="DataTypes.ROW([DataTypes.FIELD(...)])")
        self.fields = list(schema_data_type.parameters)
        return self

    def derive_schema(self) -> Self:
        """The fields are the columns of the table."""
        self.fields = []
        return self


class Json(_OfRows):
    """Objects of JSON, whose times are those of ISO 8601."""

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
        """Without effect: fields are read and written by the table's columns and their types."""
        return self._set("json-schema", json_schema)

    def fail_on_missing_field(self, fail_on_missing_field: bool) -> Self:
        """Whether the job fails where a field is missing; else it is NULL."""
        return self._set("fail-on-missing-field", fail_on_missing_field)

    def ignore_parse_errors(self, ignore_parse_errors: bool) -> Self:
        """Whether what cannot be read is left out."""
        return self._set("ignore-parse-errors", ignore_parse_errors)


class _Delimited(FormatDescriptor):
    """What both formats of CSV can be told."""

    def __init__(self, field_delimiter: str | None) -> None:
        super().__init__("csv")
        self._set("field-delimiter", field_delimiter)

    def field_delimiter(self, delimiter: str) -> Self:
        """What stands between fields; a comma unless said otherwise."""
        return self._set("field-delimiter", delimiter)

    def line_delimiter(self, delimiter: str) -> Self:
        """What ends a line of a file."""
        return self._set("line-delimiter", delimiter)

    def quote_character(self, quote_character: str) -> Self:
        """What stands around values that have delimiters in them."""
        return self._set("quote-character", quote_character)

    def ignore_parse_errors(self) -> Self:
        """Leave out lines that do not fit the columns."""
        return self._set("ignore-parse-errors", True)


class Csv(_Delimited, _OfRows):
    """Values side by side, in messages. Files have the options of `OldCsv`, as in Flink."""

    def __init__(self, schema: DataType | None = None, field_delimiter: str | None = None) -> None:
        super().__init__(field_delimiter)
        if schema is not None:
            self.schema(schema)

    def allow_comments(self) -> Self:
        """Leave out lines that begin with `#`."""
        return self._set("allow-comments", True)

    def array_element_delimiter(self, delimiter: str) -> Self:
        """What stands between the elements of an array."""
        return self._set("array-element-delimiter", delimiter)

    def escape_character(self, escape_character: str) -> Self:
        """What takes its meaning from the next character."""
        return self._set("escape-character", escape_character)

    def null_literal(self, null_literal: str) -> Self:
        """The text of NULL."""
        return self._set("null-literal", null_literal)


class OldCsv(_Delimited):
    """Values side by side, in files. Its fields are the table's columns, by their positions."""

    def __init__(
        self, schema: TableSchema | None = None, field_delimiter: str | None = None
    ) -> None:
        super().__init__(field_delimiter)
        if schema is not None:
            self.schema(schema)

    def schema(self, table_schema: TableSchema) -> Self:
        """All fields."""
        self.fields = list(table_schema.to_row_data_type().fields)
        return self

    def field(self, field_name: str, field_type: DataType | str) -> Self:
        """Add a field."""
        self.fields.append(RowField(field_name, as_old_type(field_type)))
        return self

    def comment_prefix(self, prefix: str) -> Self:
        """Leave out lines that begin so."""
        return self._set("comment-prefix", prefix)

    def ignore_first_line(self) -> Self:
        """Each file begins with a header."""
        return self._set("ignore-first-line", True)
