"""File and user-defined sources and sinks produce the same results in every environment."""

from __future__ import annotations

import bz2
import gzip
import lzma
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from flowyarn.common import Encoder, Types, WatermarkStrategy
from flowyarn.datastream import (
    DataStream,
    ParallelSourceFunction,
    RichParallelSourceFunction,
    RichSinkFunction,
    RuntimeExecutionMode,
    SourceFunction,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.connectors.file_system import FileSink, FileSource
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.formats.csv import CsvReaderFormat, CsvSchema
from flowyarn.datastream.formats.parquet import ParquetBulkWriters, ParquetColumnarRowInputFormat

pytestmark = [pytest.mark.integration, pytest.mark.slow]

Env = StreamExecutionEnvironment
Program = Callable[[Env], DataStream]
ROW = Types.ROW_NAMED(["id", "n", "x"], [Types.STRING(), Types.LONG(), Types.DOUBLE()])
CHANCE = random.Random(11)
READINGS = [
    (CHANCE.choice(["a", "ü", "日本", "long " * 9]), CHANCE.randrange(-99, 99), CHANCE.random())
    for _ in range(5000)
]


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("data")
    lines = [f"{id},{n},{x!r}\n" for id, n, x in READINGS]
    texts = root / "texts"
    (texts / "inner").mkdir(parents=True)
    parts = ["".join(lines[start::5]).encode() for start in range(5)]
    (texts / "plain.txt").write_bytes(parts[0])
    (texts / "no newline at the end").write_bytes(parts[1].rstrip(b"\n"))
    (texts / "inner" / "packed.gz").write_bytes(gzip.compress(parts[2]))
    (texts / "packed.bz2").write_bytes(bz2.compress(parts[3]))
    (texts / "packed.xz").write_bytes(lzma.compress(parts[4]))
    (texts / ".hidden").write_text("not read\n")
    (root / "readings.csv").write_text("".join(lines))
    ids, ns, xs = (list(column) for column in zip(*READINGS, strict=True))
    table = pa.table({"id": ids, "n": ns, "x": xs})
    pq.write_table(table, root / "readings.parquet", row_group_size=700)
    return root


# ------------------------------------------------------------------- sources


def text_directory(env: Env, directory: Path) -> DataStream:
    return env.read_text_file(str(directory / "texts")).map(lambda line: line.split(",")[0])


def csv(env: Env, directory: Path) -> DataStream:
    schema = CsvSchema.builder().add_string_column("id").add_number_column("n", Types.LONG())
    schema = schema.add_number_column("x", Types.DOUBLE())
    form = CsvReaderFormat.for_schema(schema.build())
    source = FileSource.for_record_stream_format(form, str(directory / "readings.csv")).build()
    return env.from_source(source, WatermarkStrategy.no_watermarks(), "csv")


def parquet(env: Env, directory: Path) -> DataStream:
    form = ParquetColumnarRowInputFormat(ROW)
    source = FileSource.for_bulk_file_format(form, str(directory / "readings.parquet")).build()
    return env.from_source(source, WatermarkStrategy.no_watermarks(), "parquet")


def csv_summed(env: Env, directory: Path) -> DataStream:
    return csv(env, directory).set_parallelism(1).key_by("id").sum("n")


def csv_smallest_record(env: Env, directory: Path) -> DataStream:
    return csv(env, directory).set_parallelism(1).key_by("id").min_by("x")


def parquet_largest(env: Env, directory: Path) -> DataStream:
    return parquet(env, directory).set_parallelism(1).key_by("id").max("x")


def parquet_in_batch_mode(env: Env, directory: Path) -> DataStream:
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    return parquet(env, directory).map(lambda r: (r["id"], r["n"]), PAIR).key_by(0).sum(1)


def parquet_by_two_fields(env: Env, directory: Path) -> DataStream:
    keyed = parquet(env, directory).set_parallelism(1).key_by("id", "n")
    return keyed.aggregate([("count", None), ("max", "x"), ("sum", "x")])


PAIR = Types.TUPLE([Types.STRING(), Types.LONG()])


def numbers(env: Env, directory: Path) -> DataStream:
    source = NumberSequenceSource(-50, 5000)
    return env.from_source(source, WatermarkStrategy.no_watermarks(), "numbers")


class Counting(SourceFunction):
    """A non-parallel source that emits numbers with timestamps."""

    def run(self, ctx: Any) -> None:
        for number in range(500):
            ctx.collect_with_timestamp(number, number * 10)

    def cancel(self) -> None: ...


class Share(RichParallelSourceFunction):
    """A parallel source in which each subtask emits its share of the numbers."""

    def open(self, runtime_context: Any) -> None:
        self.index = runtime_context.get_index_of_this_subtask()
        self.count = runtime_context.get_number_of_parallel_subtasks()

    def run(self, ctx: Any) -> None:
        for number in range(self.index, 500, self.count):
            ctx.collect(("ü", number))

    def cancel(self) -> None: ...


class Everything(ParallelSourceFunction):
    """A source in which every subtask emits all records. Run it at parallelism 1."""

    def run(self, ctx: Any) -> None:
        for number in range(100):
            ctx.collect({number: None})

    def cancel(self) -> None: ...


def own_sources(env: Env, directory: Path) -> DataStream:
    first = env.add_source(Counting()).map(lambda n: n + 1)
    second = env.add_source(Share(), type_info=PAIR).map(lambda pair: pair[1])
    third = env.add_source(Everything()).set_parallelism(1).map(len)
    return first.union(second, third)


SOURCES = [text_directory, csv, parquet, numbers, own_sources, parquet_in_batch_mode]
IN_ORDER = [csv_summed, csv_smallest_record, parquet_largest, parquet_by_two_fields]


@pytest.mark.extended
@pytest.mark.parametrize("source", SOURCES, ids=lambda source: source.__name__)
def test_file_sources_read_the_same_records_locally_and_on_a_cluster(
    source: Any, directory: Path, everywhere: Any
) -> None:
    everywhere.check(lambda env: source(env, directory))


@pytest.mark.extended
@pytest.mark.parametrize("source", IN_ORDER, ids=lambda source: source.__name__)
def test_aggregating_file_data_gives_the_same_results_locally_and_on_a_cluster(
    source: Any, directory: Path, everywhere: Any
) -> None:
    fields = 2 if source is parquet_by_two_fields else 1
    everywhere.check(lambda env: source(env, directory), key=lambda record: tuple(record)[:fields])


# ------------------------------------------------------------------- sinks


class Appending(RichSinkFunction):
    """A user-defined sink that writes one file per subtask."""

    def __init__(self, path: str) -> None:
        self.path = path

    def open(self, runtime_context: Any) -> None:
        Path(self.path).mkdir(exist_ok=True)
        index = runtime_context.get_index_of_this_subtask()
        self.file = (Path(self.path) / str(index)).open("a", encoding="utf-8")

    def invoke(self, value: Any, context: Any) -> None:
        self.file.write(f"{value!r}\n")

    def close(self) -> None:
        self.file.close()


def as_text(stream: DataStream, path: str) -> None:
    stream.write_as_text(path)


def as_csv(stream: DataStream, path: str) -> None:
    stream.write_as_csv(path)


def as_rows(stream: DataStream, path: str) -> None:
    stream.sink_to(FileSink.for_row_format(path, Encoder.simple_string_encoder()).build())


def as_parquet(stream: DataStream, path: str) -> None:
    stream.sink_to(FileSink.for_bulk_format(path, ParquetBulkWriters.for_row_type(ROW)).build())


def as_own(stream: DataStream, path: str) -> None:
    stream.add_sink(Appending(path))


def written(path: Path) -> list[str]:
    """Return the sorted lines of all files under `path`."""
    return sorted(_lines(path))


def _lines(path: Path) -> Iterator[str]:
    for file in [path] if path.is_file() else path.rglob("*"):
        assert not file.name.startswith("."), f"{file} was left behind"
        if not file.is_file():
            continue
        data = file.read_bytes()
        if data[:4] == b"PAR1":
            yield from map(repr, pq.ParquetFile(file).read().to_pylist())
        else:
            yield from data.decode().splitlines()


@pytest.mark.extended
@pytest.mark.parametrize("sink", [as_text, as_csv, as_rows, as_parquet, as_own])
def test_file_sinks_write_the_same_records_locally_and_on_a_cluster(
    sink: Any, directory: Path, everywhere: Any, tmp_path: Path
) -> None:
    outputs = []
    for number, env in enumerate(everywhere.environments()):
        path = tmp_path / str(number)
        sink(parquet(env, directory).filter(lambda row: row["n"] > 0), str(path))
        env.execute(sink.__name__)
        outputs.append(written(path))
    assert len(outputs[0]) == sum(n > 0 for _, n, _ in READINGS)
    assert outputs[1] == outputs[0]
    assert outputs[2] == outputs[0]
