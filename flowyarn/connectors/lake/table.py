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
from flowyarn.table.sql.nodes import Call, Literal, Name
from flowyarn.table.table_descriptor import TableDescriptor

#: The options of a table that name its `TimeColumn`, and the unit of its numbers.
TIME_OPTIONS: Final = ("watermark-column", "watermark-column-time-unit")
#: Precisions of TO_TIMESTAMP_LTZ -> what its number counts.
_PRECISIONS: Final = {0: "SECONDS", 3: "MILLISECONDS"}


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

    def apply_filters(
        self, table: TableDescriptor, conditions: Sequence[Expression]
    ) -> TableDescriptor:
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
    """The column of the files that has a table's event time: by its WATERMARK, or its options.

    Raises:
        ConfigurationError: the options are wrong, or name another time than the WATERMARK does.
    """
    name, unit = map(table.options.get, TIME_OPTIONS)
    if name is None and unit is not None:
        raise ConfigurationError(f"{TIME_OPTIONS[1]} has no effect without {TIME_OPTIONS[0]}")
    named = None if name is None else TimeColumn(name, (unit or USUAL_UNIT).upper())
    watermark = table.schema.watermark
    if watermark is None:
        return named
    found = _stored_time(table, watermark.column)
    if named is None or (found and found.name == name and (unit is None or found == named)):
        return found
    # A time that is computed in another way may lie hours before the bounds of files, as by a zone.
    raise ConfigurationError(
        f"the event time {watermark.column!r} is not the {TIME_OPTIONS[0]} {name!r}"
        + (f" in {named.unit}" if unit else ""),
        hint="leave the option out; or let the WATERMARK be for that column, or for "
        f"TO_TIMESTAMP_LTZ({name}, 3)",
    )


def _stored_time(table: TableDescriptor, name: str) -> TimeColumn | None:
    """The column of the files that is the same time as a column of the table, if any."""
    stored = {one.name: one.data_type.name for one in table.schema.physical_fields}
    expression = {one.name: one.expression for one in table.schema.columns}.get(name)
    match expression or Name((name,)):
        case Name(parts=(column,)) if stored.get(column, "").startswith("TIMESTAMP"):
            return TimeColumn(column)
        case Call(
            name="TO_TIMESTAMP_LTZ", arguments=(Name(parts=(column,)), Literal(value=digits))
        ):
            if stored.get(column) == "BIGINT" and digits in _PRECISIONS:
                return TimeColumn(column, _PRECISIONS[digits])
    return None
