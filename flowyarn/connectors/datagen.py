"""The `datagen` connector, which generates rows at a configurable rate.

The options are modeled on those of Flink's `datagen` connector.
"""

from __future__ import annotations

import math
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from decimal import Decimal
from typing import Any, Final, TypeVar

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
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
from flowyarn.records.data_types import EXACT, LENGTH_MAX, DataType
from flowyarn.records.sql_types import row_type
from flowyarn.records.sql_values import utc_time_of_millis
from flowyarn.system.clock import SystemClock
from flowyarn.table.connectors.base import WITHOUT_ALIGNMENT, Connector
from flowyarn.table.connectors.table_statistics import TableStatistics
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
PARALLELISM: ConfigOption[int | None] = ConfigOption(
    "scan.parallelism",
    OptionType.INTEGER,
    minimum=1,
    description="Number of source subtasks. By default, the source has the parallelism of the job.",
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
    "default is the type's minimum for integers, and 0 for FLOAT, DOUBLE and DECIMAL.",
)
MAX: ConfigOption[str | None] = ConfigOption(
    "fields.#.max",
    description="Largest value of a random numeric column, as a number of the column's type. The "
    "default is the type's maximum.",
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
    minimum=0,
    description="Length of a random string or binary value, or number of elements in a "
    "collection. The default is 100 for STRING and BYTES, and 3 for collections. For VARCHAR(n) "
    "and VARBINARY(n), n is both the default and the maximum. Cannot be set for CHAR and BINARY. "
    "For a nested value, replace `#` with a path such as `address.city` or `tags.element`.",
)
VAR_LEN: ConfigOption[bool] = ConfigOption(
    "fields.#.var-len",
    OptionType.BOOLEAN,
    default=False,
    description="Whether VARCHAR and VARBINARY values vary in length. If `true`, each value has a "
    "random length of at least 1 and less than `fields.#.length`. Has no effect if "
    "`fields.#.length` is less than 2.",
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
    "FLOAT": (0.0, 3.4028234663852886e38),
    "DOUBLE": (0.0, sys.float_info.max),
    "DECIMAL": (0.0, sys.float_info.max),
}
_INTEGER_TYPES: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")
_FIELD_OPTIONS: Final = (KIND, MIN, MAX, MAX_PAST, LENGTH, VAR_LEN, START, END, NULL_RATE)
#: Collection type -> option prefixes for its elements, keys and values.
_COLLECTIONS: Final = {"ARRAY": ("element",), "MULTISET": ("element",), "MAP": ("key", "value")}

#: Data type -> function that converts epoch milliseconds to a value of that type.
_TIME_CONVERTERS: Final[dict[str, Callable[[int], Any]]] = {
    "TIMESTAMP": utc_time_of_millis,
    "TIMESTAMP_LTZ": utc_time_of_millis,
    "DATE": lambda now_ms: utc_time_of_millis(now_ms).date(),
    "TIME": lambda now_ms: utc_time_of_millis(now_ms).time(),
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
        self.rows = rows
        self._end = _UNBOUNDED_ROWS if rows is None else rows
        self._series: list[tuple[int, int]] | None = None

    def is_bounded_source(self) -> bool:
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
        while self._series and self._emit_burst(ctx, self._series):
            due += 1
            if self._cancelled.wait(max(0, due - time.monotonic())):
                return

    def _emit_burst(self, ctx: SourceFunction.SourceContext, series: list[tuple[int, int]]) -> bool:
        """Emit one second's rows and return whether more rows remain."""
        rates = [len(range(first % step, self._rows_per_second, step)) for first, step in series]
        for _ in range(sum([max(1, rate) for rate in rates])):
            # If the event time follows a sequence, any other order would produce late rows.
            number, step = least = min(series)
            if number >= self._end:
                break
            with ctx.get_checkpoint_lock():
                ctx.collect(Row(*[make(number) for make in self._columns]))
                series[series.index(least)] = number + step, step
        return min(series)[0] < self._end

    def cancel(self) -> None:
        self._cancelled.set()


class DataGen(Connector):
    """The `datagen` table connector, which generates random or sequential values."""

    name = "datagen"
    side_effect_free = True
    options = (ROWS_PER_SECOND, NUMBER_OF_ROWS, PARALLELISM, *_FIELD_OPTIONS, *WITHOUT_ALIGNMENT)

    def check(self, table: TableDescriptor) -> None:
        """Validate the table options."""
        super().check(table)
        generator(table)

    def is_unbounded(self, table: TableDescriptor) -> bool:
        return not generator(table).is_bounded_source()

    def statistics(self, table: TableDescriptor) -> TableStatistics | None:
        rows = generator(table).rows
        return None if rows is None else TableStatistics(rows)

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        rows = row_type(table.schema.physical_fields)
        stream: DataStream = env.add_source(generator(table), name, rows)
        if (parallelism := table.option(PARALLELISM)) is not None:
            stream.set_parallelism(parallelism)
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
        if end < start - 1:
            raise ConfigurationError(
                f"fields.{field}.start must not exceed fields.{field}.end, got {start} and {end}"
            )
        _check_range(data_type, field, start, end)
        convert = _sequence_converter(data_type)
        return (lambda number: convert(start + number)), end - start + 1
    make = _random(data_type, field, options)
    return (lambda _: make()), None


def _sequence_converter(data_type: DataType) -> Callable[[int], Any]:
    name = data_type.name
    if name in _INTEGER_TYPES:
        return int
    if name in STRING_TYPES:
        return str
    if name in BYTES:
        return lambda number: number.to_bytes(8, signed=True)
    if name == "DECIMAL":
        return Decimal
    if name in ("FLOAT", "DOUBLE"):
        return float
    raise ConfigurationError(
        f"the datagen connector cannot generate a sequence of type {data_type}",
        hint="generate a numeric sequence and convert it in a computed column",
    )


def _check_range(data_type: DataType, field: str, *bounds: float) -> None:
    """Reject bounds that an integer column cannot store."""
    if data_type.name in _INTEGER_TYPES:
        minimum, maximum = _RANGES[data_type.name]
        for bound in bounds:
            if not minimum <= bound <= maximum:
                raise ConfigurationError(
                    f"the bound {bound} of field {field!r} is out of range for {data_type.name}"
                )


def _bounds(
    field: str, options: _FieldOptions, bound_type: OptionType, defaults: tuple[float, float]
) -> tuple[Any, Any]:
    lower, upper = (
        options.get(_for_column(option, bound_type, default), field)
        for option, default in zip((MIN, MAX), defaults, strict=True)
    )
    if lower > upper:
        raise ConfigurationError(
            f"fields.{field}.min must not exceed fields.{field}.max, got {lower} and {upper}"
        )
    return lower, upper


def _number(data_type: DataType, field: str, options: _FieldOptions) -> Callable[[], Any]:
    name = data_type.name
    if name in _INTEGER_TYPES:
        lower, upper = _bounds(field, options, OptionType.INTEGER, _RANGES[name])
        _check_range(data_type, field, lower, upper)
        return lambda: random.randint(lower, upper)
    lower, upper = _bounds(field, options, OptionType.FLOAT, _RANGES[name])
    if name != "DECIMAL":
        # Halved, so that the width of the range cannot overflow.
        return lambda: 2 * random.uniform(lower / 2, upper / 2)
    precision, scale = data_type.parameters
    largest = 10**precision - 1
    # The bounds in units of the last digit, limited to the precision.
    first = max(math.ceil(Decimal(str(lower)).scaleb(scale, EXACT)), -largest)
    last = min(math.floor(Decimal(str(upper)).scaleb(scale, EXACT)), largest)
    if first > last:
        raise ConfigurationError(
            f"{data_type} has no value between fields.{field}.min and fields.{field}.max"
        )
    return lambda: Decimal(random.randint(first, last)).scaleb(-scale, EXACT)


def _length(data_type: DataType, field: str, options: _FieldOptions) -> Callable[[], int]:
    """Return a generator for the length of string or binary values."""
    declared: int = data_type.parameters[0]
    length, varies = options.get(LENGTH, field), options.get(VAR_LEN, field)
    if data_type.name in ("CHAR", "BINARY") and (varies or length is not None):
        raise ConfigurationError(
            f"cannot change the length of field {field!r}, which has the type {data_type}",
            hint="declare the field as VARCHAR or VARBINARY",
        )
    if length is not None and length > declared:
        raise ConfigurationError(f"fields.{field}.length is {length}, too long for {data_type}")
    size = (TEXT_LENGTH if declared == LENGTH_MAX else declared) if length is None else length
    return (lambda: random.randrange(1, size)) if varies and size > 1 else lambda: size


def _hex_digits(length: int) -> str:
    return random.randbytes((length + 1) // 2).hex()[:length]


def _random(data_type: DataType, field: str, options: _FieldOptions) -> Callable[[], Any]:
    null_rate = options.get(NULL_RATE, field)
    make = _value(data_type, field, options)
    if not null_rate:
        return make
    return lambda: None if random.random() < null_rate else make()


def _value(data_type: DataType, field: str, options: _FieldOptions) -> Callable[[], Any]:
    name, parameters = data_type.name, data_type.parameters
    if name in _RANGES:
        return _number(data_type, field, options)
    if name in (*STRING_TYPES, *BYTES):
        size = _length(data_type, field, options)
        return (lambda: random.randbytes(size())) if name in BYTES else lambda: _hex_digits(size())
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
