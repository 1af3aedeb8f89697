"""A table by its columns, its connector and the options of that."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any

from flowyarn.common.config_options import ConfigOption, format_value
from flowyarn.table.schema import Schema

__all__ = ["FormatDescriptor", "TableDescriptor"]


def format_prefix(option: str, name: str) -> str:
    """What the options of a format begin with.

    Args:
        option: the option that names the format, such as `value.format`.
        name: of the format.
    """
    return f"{option.removesuffix('format')}{name}."


class PendingChange(Enum):
    """A DDL statement that read-only mode has applied in memory only."""

    CREATE = "create"
    ALTER = "alter"


@dataclass(frozen=True)
class TableDescriptor:
    """The definition of an external table, from `for_connector` or CREATE TABLE."""

    connector: str
    schema: Schema = Schema()
    options: dict[str, str] = field(default_factory=dict)
    partition_keys: tuple[str, ...] = ()
    comment: str | None = None
    #: The change that the external table lacks, because read-only mode has skipped it.
    pending: PendingChange | None = None

    @staticmethod
    def for_connector(connector: str) -> TableDescriptor.Builder:
        """Start with the name of a connector."""
        return TableDescriptor.Builder(connector)

    def get_schema(self) -> Schema | None:
        """The columns; None if none were declared."""
        return None if self.schema == Schema() else self.schema

    def get_options(self) -> dict[str, str]:
        """The connector's options."""
        return {"connector": self.connector, **self.options}

    def format_of(self, option: str = "format") -> FormatDescriptor:
        """The format that an option names, such as `value.format`, with its own options."""
        name = self.options[option]
        prefix = format_prefix(option, name)
        own = {
            key.removeprefix(prefix): value
            for key, value in self.options.items()
            if key.startswith(prefix)
        }
        return FormatDescriptor(name, own)

    def get_partition_keys(self) -> list[str]:
        """The columns by which data is divided."""
        return list(self.partition_keys)

    def get_comment(self) -> str | None:
        """What is said about the table."""
        return self.comment

    class Builder:
        """Collects what there is to say."""

        def __init__(self, connector: str) -> None:
            self._made = TableDescriptor(connector)

        def schema(self, schema: Schema) -> TableDescriptor.Builder:
            """The columns."""
            self._made = replace(self._made, schema=schema)
            return self

        def option(self, key: str | ConfigOption[Any], value: Any) -> TableDescriptor.Builder:
            """An option of the connector."""
            name = key.key if isinstance(key, ConfigOption) else key
            options = {**self._made.options, name: format_value(value)}
            self._made = replace(self._made, options=options)
            return self

        def format(
            self, format: str | FormatDescriptor, format_option: ConfigOption[str] | None = None
        ) -> TableDescriptor.Builder:
            """The connector's format; a `FormatDescriptor` brings its own options.

            Args:
                format: its name, or a descriptor.
                format_option: the option that names it; None: `format`.
            """
            option = "format" if format_option is None else format_option.key
            if not isinstance(format, FormatDescriptor):
                return self.option(option, format)
            prefix = format_prefix(option, format.format)
            for key, value in format.options.items():
                self.option(f"{prefix}{key}", value)
            return self.option(option, format.format)

        def partitioned_by(self, *partition_keys: str) -> TableDescriptor.Builder:
            """The columns by which data is divided."""
            self._made = replace(self._made, partition_keys=partition_keys)
            return self

        def comment(self, comment: str) -> TableDescriptor.Builder:
            """What is said about the table."""
            self._made = replace(self._made, comment=comment)
            return self

        def build(self) -> TableDescriptor:
            """The descriptor."""
            return self._made


@dataclass(frozen=True)
class FormatDescriptor:
    """A format with its options."""

    format: str
    options: dict[str, str] = field(default_factory=dict)

    def get_format(self) -> str:
        """The format's name."""
        return self.format

    def get_options(self) -> dict[str, str]:
        """Its options, without the format's name before them."""
        return self.options

    @staticmethod
    def for_format(format: str) -> FormatDescriptor.Builder:
        """Start with the name of a format."""
        return FormatDescriptor.Builder(format)

    class Builder:
        """Collects options."""

        def __init__(self, format: str) -> None:
            self._format = format
            self._options: dict[str, str] = {}

        def option(self, key: str | ConfigOption[Any], value: Any) -> FormatDescriptor.Builder:
            """An option of the format."""
            self._options[key.key if isinstance(key, ConfigOption) else key] = format_value(value)
            return self

        def build(self) -> FormatDescriptor:
            """The descriptor."""
            return FormatDescriptor(self._format, dict(self._options))
