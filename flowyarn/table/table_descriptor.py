"""Descriptors that define a table by its schema, connector, format and options."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import Enum
from typing import TYPE_CHECKING, Any, TypeVar

from flowyarn.common.config_options import ConfigOption, format_value
from flowyarn.errors import check_argument
from flowyarn.table.connector_options import option_value
from flowyarn.table.schema import Schema

if TYPE_CHECKING:
    from flowyarn.table.connectors.scan_filter import ScanFilter

__all__ = ["FormatDescriptor", "TableDescriptor"]

T = TypeVar("T")


def format_prefix(option: str, name: str) -> str:
    """Return the prefix of a format's option keys, such as `value.json.`.

    Args:
        option: The key of the option that selects the format, such as `value.format`.
        name: The name of the format.
    """
    return f"{option.removesuffix('format')}{name}."


class PendingChange(Enum):
    """A DDL statement that read-only mode has applied in memory only."""

    CREATE = "create"
    ALTER = "alter"


@dataclass(frozen=True)
class TableDescriptor:
    """The definition of an external table, created with `for_connector` or CREATE TABLE.

    Args:
        connector: The name of the connector.
        schema: The table's schema. Empty by default.
        options: The connector and format options, without the `connector` key.
        partition_keys: The names of the partition columns.
        comment: The table's comment, or `None`.
        pending: The DDL change that read-only mode has not applied to the external table, or
            `None`.
        scan_filter: The filter with which a scan prunes partitions and files. The planner sets it.
        name: The table's name in the query. The planner sets it.
        projected_from: The schema before the planner removed unused columns, or `None`.

    Example:
        >>> from flowyarn.table import TableDescriptor
        >>> builder = TableDescriptor.for_connector("datagen")
        >>> builder.option("number-of-rows", 10).build().get_options()
        {'connector': 'datagen', 'number-of-rows': '10'}
    """

    connector: str
    schema: Schema = Schema()
    options: dict[str, str] = field(default_factory=dict)
    partition_keys: tuple[str, ...] = ()
    comment: str | None = None
    #: The DDL change that read-only mode has not applied to the external table.
    pending: PendingChange | None = None
    scan_filter: ScanFilter | None = field(default=None, repr=False)
    name: str = field(default="", repr=False, compare=False)
    projected_from: Schema | None = field(default=None, repr=False)

    @property
    def declared_schema(self) -> Schema:
        """The schema with all columns, even if a scan reads only some of them."""
        return self.projected_from or self.schema

    @staticmethod
    def for_connector(connector: str) -> TableDescriptor.Builder:
        """Return a builder for a table that uses the specified connector.

        Args:
            connector: The name of the connector, such as `kafka`.
        """
        return TableDescriptor.Builder(connector)

    def get_schema(self) -> Schema | None:
        """Return the schema, or `None` if no schema was declared."""
        return None if self.schema == Schema() else self.schema

    def get_options(self) -> dict[str, str]:
        """Return all options, including the `connector` option."""
        return {"connector": self.connector, **self.options}

    def option(self, option: ConfigOption[T]) -> T:
        """Return the parsed value of a connector option, or its default if it is not set.

        Args:
            option: The option, as the connector declares it.

        Raises:
            SqlError: If the value does not match the option's type, choices or bounds.
        """
        return option_value(self.options, option)

    def format_of(self, option: str = "format") -> FormatDescriptor:
        """Return a descriptor of the format that an option selects, with the format's options.

        Args:
            option: The key of the option that selects the format, such as `value.format`.

        Raises:
            KeyError: If `option` is not set.
        """
        name = self.options[option]
        prefix = format_prefix(option, name)
        format_options = {
            key.removeprefix(prefix): value
            for key, value in self.options.items()
            if key.startswith(prefix)
        }
        return FormatDescriptor(name, format_options)

    def get_partition_keys(self) -> list[str]:
        """Return the names of the partition columns."""
        return list(self.partition_keys)

    def get_comment(self) -> str | None:
        """Return the table's comment, or `None` if it has no comment."""
        return self.comment

    class Builder:
        """A builder for a `TableDescriptor`."""

        def __init__(self, connector: str) -> None:
            self._descriptor = TableDescriptor(connector)

        def schema(self, schema: Schema) -> TableDescriptor.Builder:
            """Set the table's schema."""
            hint = "create the schema with flowyarn.table.Schema.new_builder()"
            check_argument(schema, Schema, type(None), hint=hint)
            self._descriptor = replace(self._descriptor, schema=schema)
            return self

        def option(self, key: str | ConfigOption[Any], value: Any) -> TableDescriptor.Builder:
            """Set a connector option. The value is stored as a string."""
            name = key.key if isinstance(key, ConfigOption) else key
            options = {**self._descriptor.options, name: format_value(value)}
            self._descriptor = replace(self._descriptor, options=options)
            return self

        def format(
            self, format: str | FormatDescriptor, format_option: ConfigOption[str] | None = None
        ) -> TableDescriptor.Builder:
            """Set the connector's format.

            Args:
                format: The name of the format, or a `FormatDescriptor` whose options are also
                    added.
                format_option: The option that selects the format. If `None`, the `format` option is
                    used.
            """
            option = "format" if format_option is None else format_option.key
            if not isinstance(format, FormatDescriptor):
                return self.option(option, format)
            prefix = format_prefix(option, format.format)
            for key, value in format.options.items():
                self.option(f"{prefix}{key}", value)
            return self.option(option, format.format)

        def partitioned_by(self, *partition_keys: str) -> TableDescriptor.Builder:
            """Set the columns by which the table is partitioned."""
            self._descriptor = replace(self._descriptor, partition_keys=partition_keys)
            return self

        def comment(self, comment: str) -> TableDescriptor.Builder:
            """Set the table's comment."""
            self._descriptor = replace(self._descriptor, comment=comment)
            return self

        def build(self) -> TableDescriptor:
            """Return the configured `TableDescriptor`."""
            return self._descriptor


@dataclass(frozen=True)
class FormatDescriptor:
    """The definition of a format, such as JSON or CSV, and its options.

    Args:
        format: The name of the format.
        options: The format's options, with keys that omit the format's prefix.
    """

    format: str
    options: dict[str, str] = field(default_factory=dict)

    def get_format(self) -> str:
        """Return the name of the format."""
        return self.format

    def get_options(self) -> dict[str, str]:
        """Return the format's options, with keys that omit the format's prefix."""
        return self.options

    @staticmethod
    def for_format(format: str) -> FormatDescriptor.Builder:
        """Return a builder for the specified format.

        Args:
            format: The name of the format, such as `json`.
        """
        return FormatDescriptor.Builder(format)

    class Builder:
        """A builder for a `FormatDescriptor`."""

        def __init__(self, format: str) -> None:
            self._format = format
            self._options: dict[str, str] = {}

        def option(self, key: str | ConfigOption[Any], value: Any) -> FormatDescriptor.Builder:
            """Set a format option. Omit the format's prefix from the key."""
            self._options[key.key if isinstance(key, ConfigOption) else key] = format_value(value)
            return self

        def build(self) -> FormatDescriptor:
            """Return the configured `FormatDescriptor`."""
            return FormatDescriptor(self._format, dict(self._options))
