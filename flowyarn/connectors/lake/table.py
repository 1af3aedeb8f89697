"""What the connectors `iceberg` and `delta` have in common."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, Final

from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.lake.filters import narrowed
from flowyarn.connectors.lake.source import LakeSource
from flowyarn.connectors.lake.time_column import USUAL_UNIT, TimeColumn
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import ConfigurationError
from flowyarn.table.connectors.base import Connector
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.table_descriptor import TableDescriptor

#: The options of a table that name its `TimeColumn`, and the unit of its numbers.
TIME_OPTIONS: Final = ("watermark-column", "watermark-column-time-unit")


class LakeTable(Connector, ABC):
    """A table that keeps a list of its files, with the bounds of their columns."""

    @abstractmethod
    def source(self, table: TableDescriptor, name: str) -> LakeSource:
        """What reads the table."""

    @abstractmethod
    def sink_to(
        self,
        rows: DataStream,
        table: TableDescriptor,
        name: str,
        overwrites: Mapping[str, Any] | None,
    ) -> DataStreamSink:
        """Write Rows to the table; `overwrites` is as its sink takes it."""

    def has_watermarks(self, table: TableDescriptor) -> bool:
        return time_column(table) is not None

    def narrowed(self, table: TableDescriptor, conditions: Sequence[Expression]) -> TableDescriptor:
        """Leave out files that have no such rows."""
        return narrowed(table, conditions)

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        # Without a strategy readers would not emit the watermarks that the files' times give.
        strategy = watermarks or WatermarkStrategy.no_watermarks()
        return env.from_source(self.source(table, name), strategy, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        return self.sink_to(rows, table, name, None)

    def overwrite(
        self,
        rows: DataStream,
        table: TableDescriptor,
        name: str,
        partition: Sequence[Any] | None,
    ) -> DataStreamSink:
        named = {} if partition is None else dict(zip(table.partition_keys, partition, strict=True))
        return self.sink_to(rows, table, name, named)


def time_column(table: TableDescriptor) -> TimeColumn | None:
    """The column that a table's options name; else that of its WATERMARK, if files have it.

    Raises:
        ConfigurationError: there is a unit without a column, or no such unit.
    """
    name, unit = map(table.options.get, TIME_OPTIONS)
    if name is not None:
        return TimeColumn(name, (unit or USUAL_UNIT).upper())
    if unit is not None:
        raise ConfigurationError(f"{TIME_OPTIONS[1]} has no effect without {TIME_OPTIONS[0]}")
    watermark = table.schema.watermark
    stored = [one.name for one in table.schema.physical_fields]
    return TimeColumn(watermark.column) if watermark and watermark.column in stored else None
