"""The `datagen` connector, which generates rows at a configurable rate.

The options are modeled on those of Flink's `datagen` connector.
"""

from __future__ import annotations

import datetime
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.common.units import parse_duration
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.checkpointed import (
    CheckpointedFunction,
    FunctionInitializationContext,
    FunctionSnapshotContext,
)
from flowyarn.datastream.functions import RichParallelSourceFunction, SourceFunction
from flowyarn.datastream.state import ListStateDescriptor
from flowyarn.errors import ConfigurationError
from flowyarn.records.data_types import EXACT, DataType
from flowyarn.system.clock import SystemClock
from flowyarn.table.connectors.base import COMMON_OPTIONS, Connector
from flowyarn.table.functions.type_rules import BYTES, STRING_TYPES, TIMESTAMPS
from flowyarn.table.table_descriptor import TableDescriptor

ROWS_PER_SECOND: Final = 10_000
TEXT_LENGTH: Final = 100
COLLECTION_LENGTH: Final = 3

#: Data type -> default minimum and maximum value.
_RANGES: Final[dict[str, tuple[float, float]]] = {
    "TINYINT": (-(2**7), 2**7 - 1),
    "SMALLINT": (-(2**15), 2**15 - 1),
    "INT": (-(2**31), 2**31 - 1),
    "BIGINT": (-(2**63), 2**63 - 1),
    "FLOAT": (-3.4e38, 3.4e38),
    "DOUBLE": (-8.9e307, 8.9e307),
    "DECIMAL": (-1.0e9, 1.0e9),
}
_INTEGER_TYPES: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")
_FIELD_OPTIONS: Final = (
    *("kind", "min", "max", "max-past", "length", "var-len", "start", "end", "null-rate"),
)
#: Collection type -> option prefixes for its elements, keys and values.
_COLLECTIONS: Final = {"ARRAY": ("element",), "MULTISET": ("element",), "MAP": ("key", "value")}

EPOCH: Final = datetime.datetime(1970, 1, 1)


def _time(now_ms: int) -> datetime.datetime:
    return EPOCH + datetime.timedelta(milliseconds=now_ms)


#: Data type -> function that converts epoch milliseconds to a value of that type.
_TIME_CONVERTERS: Final[dict[str, Callable[[int], Any]]] = {
    "TIMESTAMP": _time,
    "TIMESTAMP_LTZ": Instant.of_epoch_milli,
    "DATE": lambda now_ms: _time(now_ms).date(),
    "TIME": lambda now_ms: _time(now_ms).time(),
}

#: A function that generates a column value from a row number.
Make = Callable[[int], Any]


#: State for the remaining rows. Each entry is a series: `(next row number, stride)`.
_SERIES: Final = ListStateDescriptor("series", Types.PICKLED_BYTE_ARRAY())

#: The row limit of an unbounded table. No job reaches it.
_UNBOUNDED_ROWS: Final = 2**63


class RowGenerator(RichParallelSourceFunction, CheckpointedFunction):
    """A parallel source that generates each second's rows in one burst.

    Each subtask starts with one series of row numbers, such as 1, 4, 7, ... for subtask 1 of 3.
    After a restore with a different parallelism, a subtask may have several series or none.
    """

    def __init__(self, columns: list[Make], rows_per_second: int, rows: int | None) -> None:
        self._columns = columns
        self._rows_per_second = rows_per_second
        self._end = rows or _UNBOUNDED_ROWS
        self._series: list[tuple[int, int]] | None = None

    def ends_by_itself(self) -> bool:
        return self._end != _UNBOUNDED_ROWS

    def initialize_state(self, context: FunctionInitializationContext) -> None:
        """Restore the series of this subtask, if the job is restored."""
        self._state = context.get_operator_state_store().get_list_state(_SERIES)
        if context.is_restored():
            self._series = list(self._state.get() or [])

    def snapshot_state(self, context: FunctionSnapshotContext) -> None:
        self._state.update(self._series or [])

    def open(self, runtime_context: Any) -> None:
        super().open(runtime_context)
        self._cancelled = threading.Event()
        if self._series is None:
            first = runtime_context.get_index_of_this_subtask()
            self._series = [(first, runtime_context.get_number_of_parallel_subtasks())]

    def run(self, ctx: SourceFunction.SourceContext) -> None:
        """Generate this subtask's rows until the row limit is reached or the job is canceled."""
        assert self._series is not None, "run() was called before open()"
        due = time.monotonic()
        while any([self._emit_series(ctx, index) for index in range(len(self._series))]):
            due += 1
            if self._cancelled.wait(max(0, due - time.monotonic())):
                return

    def _emit_series(self, ctx: SourceFunction.SourceContext, index: int) -> bool:
        """Emit one second's rows of a series and return whether more rows remain."""
        assert self._series is not None, "run() was called before open()"
        first, step = self._series[index]
        rate = max(1, len(range(first % step, self._rows_per_second, step)))
        for number in range(first, min(first + rate * step, self._end), step):
            with ctx.get_checkpoint_lock():
                ctx.collect(Row(*[make(number) for make in self._columns]))
                self._series[index] = number + step, step
        return self._series[index][0] < self._end

    def cancel(self) -> None:
        self._cancelled.set()


class DataGen(Connector):
    """The `datagen` table connector, which generates random or sequential values."""

    name = "datagen"
    side_effect_free = True
    options = ("rows-per-second", "number-of-rows", "fields.")

    def check(self, table: TableDescriptor) -> None:
        """Validate the table options."""
        super().check(table)
        generator(table)

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        rows = table.schema.row_type().to_type_info()
        stream: DataStream = env.add_source(generator(table), name, rows)
        if watermarks is not None:
            stream = stream.assign_timestamps_and_watermarks(watermarks)
        return stream


def generator(descriptor: TableDescriptor) -> RowGenerator:
    """Create a row generator from the options of a table.

    Raises:
        ConfigurationError: If an option is unknown, missing or invalid, or if a column type is not
            supported.
        ValueError: If a numeric field option, such as `min` or `length`, is not a number.
    """
    options = {key: value for key, value in descriptor.options.items() if key not in COMMON_OPTIONS}
    rate = _number(options, "rows-per-second", ROWS_PER_SECOND)
    rows = [_number(options, "number-of-rows", None)]
    columns = []
    for column in descriptor.schema.physical_fields:
        make, ends = _column(column.data_type, f"fields.{column.name}", options)
        columns.append(make)
        rows.append(ends)
    if options:
        raise ConfigurationError(
            f"unknown option for the datagen connector: {', '.join(sorted(options))}",
            hint=f"field options have the form fields.NAME.<{'|'.join(_FIELD_OPTIONS)}>",
        )
    row_limits = [row for row in rows if row is not None]
    return RowGenerator(columns, rate, min(row_limits) if row_limits else None)


def _column(data_type: DataType, where: str, options: dict[str, str]) -> tuple[Make, int | None]:
    """Return the value generator of a column and its row limit (None if unlimited).

    Args:
        data_type: The type of the column.
        where: The prefix of the column's options, which are removed from `options`.
    """
    kind = options.pop(f"{where}.kind", "random")
    if kind == "sequence":
        start = int(_required(options, where, "start"))
        end = int(_required(options, where, "end"))
        is_text = data_type.name in ("CHAR", "VARCHAR")
        convert: Callable[[int], Any] = str if is_text else int
        return (lambda number: convert(start + number)), end - start + 1
    if kind != "random":
        raise ConfigurationError(f"{where}.kind must be random or sequence, got {kind}")
    make = _random(data_type, where, options)
    return (lambda _: make()), None


def _random(data_type: DataType, where: str, options: dict[str, str]) -> Callable[[], Any]:
    null_rate = float(options.pop(f"{where}.null-rate", "0"))
    make = _value(data_type, where, options)
    if not null_rate:
        return make
    return lambda: None if random.random() < null_rate else make()


def _value(data_type: DataType, where: str, options: dict[str, str]) -> Callable[[], Any]:
    name, parameters = data_type.name, data_type.parameters
    if name in _RANGES:
        low, high = (
            options.pop(f"{where}.{end}", default)
            for end, default in zip(("min", "max"), _RANGES[name], strict=True)
        )
        if name in _INTEGER_TYPES:
            first, last = int(low), int(high)
            return lambda: random.randint(first, last)
        lower, upper = float(low), float(high)
        if name == "DECIMAL":
            step = Decimal(1).scaleb(-parameters[1])
            return lambda: Decimal(random.uniform(lower, upper)).quantize(step, None, EXACT)
        return lambda: random.uniform(lower, upper)
    if name in (*STRING_TYPES, *BYTES):
        length = int(options.pop(f"{where}.length", min(parameters[0], TEXT_LENGTH)))
        varies = options.pop(f"{where}.var-len", "false").lower() == "true"

        def size() -> int:
            return random.randint(1, length) if varies else length

        if name in BYTES:
            return lambda: random.randbytes(size())
        return lambda: f"{random.getrandbits(4 * length):0{length}x}"[: size()]
    if name == "ROW":
        makes = [
            _random(parameter.data_type, f"{where}.{parameter.name}", options)
            for parameter in parameters
        ]
        return lambda: Row(*[make() for make in makes])
    if name in _COLLECTIONS:
        count = int(options.pop(f"{where}.length", COLLECTION_LENGTH))
        makes = [
            _random(parameter, f"{where}.{part}", options)
            for parameter, part in zip(parameters, _COLLECTIONS[name], strict=True)
        ]
        if name == "ARRAY":
            return lambda: [makes[0]() for _ in range(count)]
        if name == "MULTISET":
            return lambda: dict(Counter(makes[0]() for _ in range(count)))
        return lambda: {makes[0](): makes[1]() for _ in range(count)}
    if name == "BOOLEAN":
        return lambda: random.random() < 0.5
    if name not in _TIME_CONVERTERS:
        raise ConfigurationError(f"the datagen connector does not support type {data_type}")
    past_ms = 0
    if name in TIMESTAMPS:
        past_ms = parse_duration(options.pop(f"{where}.max-past", "0 ms")).to_millis()
    clock, convert = SystemClock(), _TIME_CONVERTERS[name]
    return lambda: convert(clock.now_ms() - random.randint(0, past_ms))


def _number(options: dict[str, str], key: str, default: Any) -> Any:
    """Remove a positive integer option from `options` and return its value."""
    text = options.pop(key, None)
    if text is None:
        return default
    if not text.isdecimal() or int(text) == 0:
        raise ConfigurationError(f"datagen option {key} must be a positive integer, got {text}")
    return int(text)


def _required(options: dict[str, str], where: str, name: str) -> str:
    text = options.pop(f"{where}.{name}", None)
    if text is None:
        raise ConfigurationError(f"a sequence needs {where}.start and {where}.end")
    return text
