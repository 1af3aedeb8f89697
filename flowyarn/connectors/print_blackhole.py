"""Sinks to look at, and to measure with: `print` and `blackhole`."""

from __future__ import annotations

from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.errors import SqlError
from flowyarn.io.discard import DiscardingSink
from flowyarn.table.connectors.base import Connector, SinkChangelogMode
from flowyarn.table.table_descriptor import TableDescriptor


class Print(Connector):
    """Writes rows to the tasks' standard output: `+I[a, 1]`."""

    name = "print"
    side_effect_free = True
    options = ("print-identifier", "standard-error")

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """All changes: each is a line."""
        return SinkChangelogMode.CHANGES

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        to_error = table.options.get("standard-error", "false").lower()
        if to_error not in ("true", "false"):
            raise SqlError(f"standard-error is true or false, not {to_error!r}")
        identifier = table.options.get("print-identifier")
        if to_error == "true":
            return rows.print_to_err(identifier)
        return rows.print(identifier)


class Blackhole(Connector):
    """Takes rows, and drops them."""

    name = "blackhole"
    side_effect_free = True

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        return SinkChangelogMode.CHANGES

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        return rows.sink_to(DiscardingSink())
