"""Tests that aggregates, GROUP BY, CSV and Parquet need no per-record Python call into flowyarn.

This applies to both columnar and row data. Calls are counted while a job runs in this thread, on a
small and a large input. Batches have their maximum size regardless of machine load, so per-batch
work is negligible compared with one call per record.
"""

from __future__ import annotations

import itertools
import random
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute
import pyarrow.csv
import pyarrow.parquet
import pytest

import flowyarn
import flowyarn_engine
from flowyarn.common import Configuration, Row, Types, WatermarkStrategy
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource
from flowyarn.datastream.formats.csv import CsvReaderFormat, CsvSchema
from flowyarn.datastream.formats.parquet import ParquetColumnarRowInputFormat
from flowyarn.datastream.functions import (
    FilterFunction,
    FlatMapFunction,
    MapFunction,
    RuntimeContext,
)
from flowyarn.io import number_seq
from flowyarn.io.discard import DiscardingSink
from flowyarn.records.values import all_immutable
from flowyarn.system.clock import SystemClock
from flowyarn.table import StreamTableEnvironment
from flowyarn_engine.network import buffer_debloater
from flowyarn_engine.operators.functions import function_operator
from flowyarn_engine.taskmanager.task import batch_size, single_record_budget

pytestmark = [pytest.mark.integration, pytest.mark.slow]

FEW, MANY = 50_000, 300_000
#: Work per batch adds up to 0.01 (CSV is read in blocks of 1 MiB), and thread scheduling varies
#: that by about 0.001. A single call per record adds 1.
CALLS_PER_RECORD_MAX = 0.02

#: Generous time and row limits per batch, so that slow processing never shrinks a batch.
LARGE_BATCHES = {"task.time-slice": "100 s", "task.batch.max-rows": "100000"}

NAMES = ["id", "amount", "temperature"]
TYPES = [Types.STRING(), Types.LONG(), Types.DOUBLE()]
OURS = tuple(str(Path(list(package.__path__)[0])) for package in (flowyarn, flowyarn_engine))


def table(rows: int) -> pa.Table:
    rng = random.Random(rows)
    ids = pa.array([f"sensor_{i}" for i in range(200)])
    picked = pa.array([rng.randrange(200) for _ in range(rows)])
    amounts = pa.array([rng.randrange(1000) for _ in range(rows)])
    return pa.table([ids.take(picked), amounts, pa.compute.divide(amounts, 10.0)], names=NAMES)


def csv_source(directory: Path, rows: int) -> FileSource:
    path = directory / f"{rows}.csv"
    pa.csv.write_csv(table(rows), path, pa.csv.WriteOptions(include_header=False))
    schema = CsvSchema.builder().add_string_column("id").add_number_column("amount", TYPES[1])
    schema.add_number_column("temperature", TYPES[2])
    readings = CsvReaderFormat.for_schema(schema.build())
    return FileSource.for_record_stream_format(readings, str(path)).build()


def parquet_source(directory: Path, rows: int) -> FileSource:
    path = directory / f"{rows}.parquet"
    pa.parquet.write_table(table(rows), path)
    parquet = ParquetColumnarRowInputFormat(Types.ROW_NAMED(NAMES, TYPES), batch_size=65_536)
    return FileSource.for_bulk_file_format(parquet, str(path)).build()


@pytest.fixture(autouse=True)
def large_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make sources and `flat_map` emit large chunks, so that per-chunk work is negligible too.

    Counting calls slows a task down. Allow equally large chunks to queue for it, and disable
    processing records one at a time (`SingleRecordBudget`).
    """
    monkeypatch.setattr(number_seq, "BLOCK_ROWS", 100_000)
    monkeypatch.setattr(function_operator, "CHUNK_ROWS_MAX", 100_000)
    monkeypatch.setattr(buffer_debloater, "DEBLOAT_TARGET_S", 100.0)
    monkeypatch.setattr(single_record_budget, "FIRST_S", 0.0)
    monkeypatch.setattr(single_record_budget, "CREDIT_S_MAX", 0.0)


@pytest.fixture(autouse=True)
def simulated_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Advance the tasks' clocks by one microsecond per reading, independently of real time.

    Metric reports, time slices, buffer timeouts and adaptive batch sizes depend on elapsed time.
    With real clocks, a slow machine adds calls in proportion to the number of records.
    """
    microseconds = itertools.count()
    monkeypatch.setattr(time, "perf_counter", lambda: next(microseconds) / 1e6)
    monkeypatch.setattr(SystemClock, "monotonic_ms", lambda self: next(microseconds) / 1e3)
    # A real wait for the CPU would cancel a simulated duration, so batches would remain small.
    monkeypatch.setattr(batch_size._Schedule, "delayed_s", lambda self: 0.0)


def environment(*, reuse_objects: bool = False) -> StreamExecutionEnvironment:
    configuration = Configuration()
    configuration.set_boolean("pipeline.object-reuse", reuse_objects)
    for key, value in LARGE_BATCHES.items():
        configuration.set_string(key, value)
    env = StreamExecutionEnvironment.get_execution_environment(configuration)
    env.set_parallelism(1)
    return env


def calls_of(stream: DataStream) -> Counter[str]:
    """Run the job and return the number of Python calls into flowyarn, by function."""
    stream.sink_to(DiscardingSink())
    calls: Counter[str] = Counter()

    def count(frame: FrameType, event: str, argument: Any) -> None:
        if event == "call" and frame.f_code.co_filename.startswith(OURS):
            calls[f"{frame.f_code.co_filename}:{frame.f_code.co_qualname}"] += 1

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        stream.get_execution_environment().execute()
    finally:
        sys.setprofile(before)
    return calls


def check(make: Callable[[int], DataStream]) -> None:
    """Assert that a large input causes almost no more calls than a small input."""
    calls_of(make(1000))  # warm up imports and one-time initialization
    few, many = calls_of(make(FEW)), calls_of(make(MANY))
    assert sum(few.values()) > 100, "the job did not run in this thread"
    on_top = (sum(many.values()) - sum(few.values())) / (MANY - FEW)
    assert on_top < CALLS_PER_RECORD_MAX, (many - few).most_common(10)


@pytest.mark.extended(except_for=["sum-amount-csv_source"])
@pytest.mark.parametrize("make_source", [csv_source, parquet_source])
@pytest.mark.parametrize(
    ("kind", "field"),
    [("sum", "amount"), ("sum", "temperature"), ("min", "amount"), ("max", "temperature")],
)
def test_aggregating_columnar_data_needs_no_python_call_per_record(
    tmp_path: Path, make_source, kind, field
) -> None:
    def make(rows: int) -> DataStream:
        source = make_source(tmp_path, rows)
        readings = environment().from_source(source, WatermarkStrategy.no_watermarks(), "readings")
        pairs = readings.map_batches(
            lambda batch: batch.select(["id", field]),
            output_type=Types.ROW_NAMED(["id", field], [TYPES[0], TYPES[NAMES.index(field)]]),
        )
        keyed = pairs.key_by("id")
        return {"sum": keyed.sum, "min": keyed.min, "max": keyed.max}[kind](field)

    check(make)


@pytest.mark.extended
def test_sql_group_by_needs_no_python_call_per_record(tmp_path: Path) -> None:
    """Nearly every record has a distinct key, so pre-aggregation can combine very few of them."""

    def make(rows: int) -> DataStream:
        source, env = parquet_source(tmp_path, rows), environment()
        tables = StreamTableEnvironment.create(env)
        readings = env.from_source(source, WatermarkStrategy.no_watermarks(), "readings")
        tables.create_temporary_view("readings", tables.from_data_stream(readings))
        query = "SELECT id, amount, SUM(amount) AS total, COUNT(*) AS n FROM readings"
        return tables.to_changelog_stream(tables.sql_query(f"{query} GROUP BY id, amount"))

    check(make)


class Reading(NamedTuple):
    id: str
    amount: int
    temperature: float


def fresh_record(record: Any) -> Any:
    """Return an equal record without calling into flowyarn.

    The engine would copy a mutable record that the function still references.
    """
    if type(record) is dict:
        return dict(record)
    if type(record) is not Row:
        return record
    copy = Row.__new__(Row)
    for name in ("_fields", "_row_kind", "_values"):
        setattr(copy, name, getattr(record, name))
    return copy


def records(rows: int, make_record: Callable[[str, int, float], Any]) -> DataStream:
    """Return a stream of records, with object reuse for mutable types because copying adds
    calls.
    """
    samples = [make_record(f"sensor_{i % 200}", i, i / 10) for i in range(1000)]
    env = environment(reuse_objects=not all_immutable(samples))
    return env.generate_sequence(1, rows).map(lambda i: fresh_record(samples[i % 1000]))


ROWS: dict[str, Callable[[str, int, float], Any]] = {
    "Row": lambda id, amount, temperature: Row(id=id, amount=amount, temperature=temperature),
    "namedtuple": Reading,
    "tuple": lambda *values: values,
    "dict": lambda *values: dict(zip(NAMES, values, strict=True)),
}


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["sum", "max", "min_by"])
@pytest.mark.parametrize("record", ROWS)
def test_aggregating_rows_needs_no_python_call_per_record(record, kind) -> None:
    fields = ("f0", "f1") if record == "tuple" else ("id", "amount")

    def make(rows: int) -> DataStream:
        keyed = records(rows, ROWS[record]).key_by(fields[0])
        return getattr(keyed, kind)(fields[1])

    check(make)


@pytest.mark.extended
@pytest.mark.parametrize("record", ["Row", "namedtuple"])
def test_multiple_aggregates_on_a_composite_key_need_no_python_call_per_record(record) -> None:
    def make(rows: int) -> DataStream:
        keyed = records(rows, ROWS[record]).key_by("id", "temperature")
        return keyed.aggregate([("sum", "amount"), ("avg", "temperature"), ("count", None)])

    check(make)


class Keyed(MapFunction, FilterFunction, FlatMapFunction):
    """A function that may use state, so the current key must be set for every record."""

    def open(self, runtime_context: RuntimeContext) -> None:
        self.subtask = runtime_context.get_index_of_this_subtask()

    def map(self, value):
        return value

    def filter(self, value):
        return True

    def flat_map(self, value):
        return [value]


@pytest.mark.extended
@pytest.mark.parametrize("step", ["map", "filter", "flat_map"])
@pytest.mark.parametrize("function", [Keyed(), None])
def test_user_functions_on_keyed_streams_need_no_framework_python_call_per_record(
    step, function
) -> None:
    called = getattr(Keyed(), step) if function is None else function

    def make(rows: int) -> DataStream:
        keyed = records(rows, ROWS["Row"]).key_by("id")
        return getattr(keyed, step)(called)

    check(make)


@pytest.mark.extended
def test_lambda_user_functions_need_no_framework_python_call_per_record() -> None:
    def make(rows: int) -> DataStream:
        stream = records(rows, ROWS["tuple"])
        many = stream.map(lambda record: record).filter(bool).flat_map(lambda record: (record,))
        return many.key_by(lambda record: record[0]).reduce(lambda first, other: other)

    check(make)
