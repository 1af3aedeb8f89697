"""The `print` and `blackhole` table sinks, for debugging and benchmarking."""

from __future__ import annotations

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.io.discard import DiscardingSink
from flowyarn.table.connectors.base import Connector, SinkChangelogMode
from flowyarn.table.table_descriptor import TableDescriptor

IDENTIFIER: ConfigOption[str | None] = ConfigOption(
    "print-identifier",
    description="Label at the start of each line, as in `label> +I[1]`. By default, lines have no "
    "label.",
)
STANDARD_ERROR: ConfigOption[bool] = ConfigOption(
    "standard-error",
    OptionType.BOOLEAN,
    default=False,
    description="Whether to write to standard error instead of standard output.",
)


class Print(Connector):
    """A sink that writes rows to the standard output of its tasks, such as `+I[a, 1]`."""

    name = "print"
    side_effect_free = True
    options = (IDENTIFIER, STANDARD_ERROR)

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Accept all row kinds. Each change is printed as one line."""
        return SinkChangelogMode.CHANGES

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        identifier = table.option(IDENTIFIER)
        if table.option(STANDARD_ERROR):
            return rows.print_to_err(identifier)
        return rows.print(identifier)


class Blackhole(Connector):
    """A sink that discards all rows."""

    name = "blackhole"
    side_effect_free = True

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        return SinkChangelogMode.CHANGES

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        return rows.sink_to(DiscardingSink())
