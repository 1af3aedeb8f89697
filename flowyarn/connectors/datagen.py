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
from dataclasses import replace
from decimal import Decimal
from typing import Any, Final, TypeVar

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration, Instant
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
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
from flowyarn.table.connectors.base import Connector
from flowyarn.table.functions.type_rules import BYTES, STRING_TYPES, TIMESTAMPS
from flowyarn.table.table_descriptor import TableDescriptor

T = TypeVar("T")

TEXT_LENGTH: Final = 100
COLLECTION_LENGTH: Final = 3

ROWS_PER_SECOND: ConfigOption[int] = ConfigOption(
    "rows-per-second",
    OptionType.INTEGER,
    default=10_000,
    minimum=1,
    description="Number of rows that all subtasks together generate per second. Each subtask "
    "generates at least one row per second.",
)
NUMBER_OF_ROWS: ConfigOption[int | None] = ConfigOption(
    "number-of-rows",
    OptionType.INTEGER,
    minimum=1,
    description="Total number of rows. If unset, the table is unbounded unless a column is a "
    "sequence.",
)
KIND: ConfigOption[str] = ConfigOption(
    "fields.#.kind",
    OptionType.ENUM,
    default="random",
    choices=("random", "sequence"),
    description="Generator for a column. Replace `#` with the column's name. `random` generates "
    "random values. `sequence` counts from `fields.#.start` to `fields.#.end`, and the source "
    "finishes as soon as any sequence column reaches its end.",
)
MIN: ConfigOption[str | None] = ConfigOption(
    "fields.#.min",
    description="Smallest value of a random numeric column, as a number of the column's type. The "
    "default is the type's minimum for integers, -3.4e38 for FLOAT, -8.9e307 for DOUBLE and -1e9 "
    "for DECIMAL.",
)
MAX: ConfigOption[str | None] = ConfigOption(
    "fields.#.max",
    description="Largest value of a random numeric column, as a number of the column's type. The "
    "default is the type's maximum for integers, 3.4e38 for FLOAT, 8.9e307 for DOUBLE and 1e9 for "
    "DECIMAL.",
)
MAX_PAST: ConfigOption[Duration] = ConfigOption(
    "fields.#.max-past",
    OptionType.DURATION,
    default=Duration.of_millis(0),
    description="How far in the past a random timestamp can be, relative to the current time.",
)
LENGTH: ConfigOption[int | None] = ConfigOption(
    "fields.#.length",
    OptionType.INTEGER,
    description="Length of a random string or binary value, or number of elements generated for a "
    "collection. By default, a string or binary value has the length of its declared type, but at "
    "most 100, and a collection has 3 elements. To configure a nested value, replace `#` with its "
    "path, such as `address.city` for a ROW field, `tags.element` for array elements, or "
    "`prices.key` and `prices.value` for a map.",
)
VAR_LEN: ConfigOption[str] = ConfigOption(
    "fields.#.var-len",
    default="false",
    description="Whether string and binary values vary in length. If `true`, each value has a "
    "random length between 1 and `fields.#.length`.",
)
START: ConfigOption[int | None] = ConfigOption(
    "fields.#.start",
    OptionType.INTEGER,
    description="First value of a sequence. Required if `kind` is `sequence`.",
)
END: ConfigOption[int | None] = ConfigOption(
    "fields.#.end",
    OptionType.INTEGER,
    description="Last value of a sequence, inclusive. Required if `kind` is `sequence`.",
)
NULL_RATE: ConfigOption[float] = ConfigOption(
    "fields.#.null-rate",
    OptionType.FLOAT,
    default=0.0,
    description="Probability between 0 and 1 that a random value is NULL.",
)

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
_FIELD_OPTIONS: Final = (KIND, MIN, MAX, MAX_PAST, LENGTH, VAR_LEN, START, END, NULL_RATE)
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
    options = (ROWS_PER_SECOND, NUMBER_OF_ROWS, *_FIELD_OPTIONS)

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


class _FieldOptions:
    """A reader of the `fields.#.*` options that tracks which of them no column has used."""

    def __init__(self, table: TableDescriptor) -> None:
        self._table = table
        self.unused_keys = {key for key in table.options if key.startswith("fields.")}

    def get(self, option: ConfigOption[T], field: str) -> T:
        """Return the option's value for a column or nested field."""
        key = option.key.replace("#", field)
        self.unused_keys.discard(key)
        return self._table.option(replace(option, key=key))


def generator(descriptor: TableDescriptor) -> RowGenerator:
    """Create a row generator from the options of a table.

    Raises:
        ConfigurationError: If a field option is missing or applies to no column, or if a column
            type is not supported.
        SqlError: If a value is invalid.
    """
    options = _FieldOptions(descriptor)
    rows = [descriptor.option(NUMBER_OF_ROWS)]
    columns = []
    for column in descriptor.schema.physical_fields:
        make, ends = _column(column.data_type, column.name, options)
        columns.append(make)
        rows.append(ends)
    if options.unused_keys:
        names = [option.key.rpartition(".")[2] for option in _FIELD_OPTIONS]
        raise ConfigurationError(
            f"unknown option for the datagen connector: {', '.join(sorted(options.unused_keys))}",
            hint=f"field options have the form fields.NAME.<{'|'.join(names)}>",
        )
    row_limit = min([row for row in rows if row is not None], default=None)
    return RowGenerator(columns, descriptor.option(ROWS_PER_SECOND), row_limit)


def _column(data_type: DataType, field: str, options: _FieldOptions) -> tuple[Make, int | None]:
    """Return the value generator of a column and its row limit (None if unlimited)."""
    if options.get(KIND, field) == "sequence":
        start, end = options.get(START, field), options.get(END, field)
        if start is None or end is None:
            raise ConfigurationError(
                f"a sequence needs fields.{field}.start and fields.{field}.end"
            )
        is_text = data_type.name in ("CHAR", "VARCHAR")
        convert: Callable[[int], Any] = str if is_text else int
        return (lambda number: convert(start + number)), end - start + 1
    make = _random(data_type, field, options)
    return (lambda _: make()), None


def _random(data_type: DataType, field: str, options: _FieldOptions) -> Callable[[], Any]:
    null_rate = options.get(NULL_RATE, field)
    make = _value(data_type, field, options)
    if not null_rate:
        return make
    return lambda: None if random.random() < null_rate else make()


def _value(data_type: DataType, field: str, options: _FieldOptions) -> Callable[[], Any]:
    name, parameters = data_type.name, data_type.parameters
    if name in _RANGES:
        # The type and the default of the bounds depend on the column.
        bound_type = OptionType.INTEGER if name in _INTEGER_TYPES else OptionType.FLOAT
        lower, upper = (
            options.get(_for_column(option, bound_type, default), field)
            for option, default in zip((MIN, MAX), _RANGES[name], strict=True)
        )
        if name in _INTEGER_TYPES:
            return lambda: random.randint(lower, upper)
        if name == "DECIMAL":
            step = Decimal(1).scaleb(-parameters[1])
            return lambda: Decimal(random.uniform(lower, upper)).quantize(step, None, EXACT)
        return lambda: random.uniform(lower, upper)
    if name in (*STRING_TYPES, *BYTES):
        length = options.get(
            _for_column(LENGTH, LENGTH.type, min(parameters[0], TEXT_LENGTH)), field
        )
        varies = options.get(VAR_LEN, field).lower() == "true"

        def size() -> int:
            return random.randint(1, length) if varies else length

        if name in BYTES:
            return lambda: random.randbytes(size())
        return lambda: f"{random.getrandbits(4 * length):0{length}x}"[: size()]
    if name == "ROW":
        makes = [
            _random(parameter.data_type, f"{field}.{parameter.name}", options)
            for parameter in parameters
        ]
        return lambda: Row(*[make() for make in makes])
    if name in _COLLECTIONS:
        count = options.get(_for_column(LENGTH, LENGTH.type, COLLECTION_LENGTH), field)
        makes = [
            _random(parameter, f"{field}.{part}", options)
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
        past_ms = options.get(MAX_PAST, field).to_millis()
    clock, convert = SystemClock(), _TIME_CONVERTERS[name]
    return lambda: convert(clock.now_ms() - random.randint(0, past_ms))


def _for_column(option: ConfigOption[Any], type: OptionType, default: float) -> ConfigOption[Any]:
    """Return a field option with the type and the default that a column's type determines."""
    return replace(option, type=type, default=default)
