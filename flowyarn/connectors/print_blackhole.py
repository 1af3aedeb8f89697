"""The `print` and `blackhole` table sinks, for debugging and benchmarking."""

from __future__ import annotations

from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.errors import SqlError
from flowyarn.io.discard import DiscardingSink
from flowyarn.table.connectors.base import Connector, SinkChangelogMode
from flowyarn.table.table_descriptor import TableDescriptor


class Print(Connector):
    """A sink that writes rows to the standard output of its tasks, such as `+I[a, 1]`."""

    name = "print"
    side_effect_free = True
    options = ("print-identifier", "standard-error")

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Accept all row kinds. Each change is printed as one line."""
        return SinkChangelogMode.CHANGES

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        to_error = table.options.get("standard-error", "false").lower()
        if to_error not in ("true", "false"):
            raise SqlError(f"standard-error must be true or false, got {to_error!r}")
        identifier = table.options.get("print-identifier")
        if to_error == "true":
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
