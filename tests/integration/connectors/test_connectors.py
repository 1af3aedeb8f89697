"""Sources and sinks in embedded jobs, at parallelism 1 and at 2 (in slot processes)."""

from __future__ import annotations

import gzip
import socket
import threading

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from processes import await_condition

from flowyarn.common import Duration, Encoder, Time, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import (
    BucketAssigner,
    FileEnumeratorProvider,
    FileSink,
    FileSource,
    RollingPolicy,
    StreamFormat,
)
from flowyarn.datastream.formats.csv import CsvBulkWriters, CsvReaderFormat, CsvSchema
from flowyarn.datastream.formats.parquet import ParquetBulkWriters, ParquetColumnarRowInputFormat
from flowyarn.datastream.functions import ProcessWindowFunction
from flowyarn.datastream.window import TumblingEventTimeWindows
from flowyarn.errors import JobFailedError
from flowyarn.io import file_splits

pytestmark = pytest.mark.integration

LINES = [f"line {i}" for i in range(5000)]
PAIR = Types.ROW_NAMED(["name", "number"], [Types.STRING(), Types.LONG()])
CSV = CsvSchema.builder().add_string_column("name").add_number_column("number").build()
SHARED = FileEnumeratorProvider.block_splitting_file_enumerator()


@pytest.fixture(params=[1, 2])
def env(request, monkeypatch):
    monkeypatch.setattr(file_splits, "SPLIT_BYTES_MIN", 1000)
    env = StreamExecutionEnvironment.create_local_environment(request.param)
    env.set_parallelism(request.param)
    return env


def collected(stream):
    with stream.execute_and_collect() as records:
        return list(records)


def visible(directory):
    return [
        path
        for path in sorted(directory.rglob("*"))
        if path.is_file() and not path.name.startswith(".")
    ]


def test_text_files_are_read_and_written(env, tmp_path):
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "a.txt").write_text("\n".join(LINES[:3000]))
    (tmp_path / "in" / "b.gz").write_bytes(gzip.compress("\r\n".join(LINES[3000:]).encode()))
    env.read_text_file(str(tmp_path / "in")).write_as_text(str(tmp_path / "out"))
    env.execute()
    out = tmp_path / "out"
    files = [out] if env.get_parallelism() == 1 else [out / "1", out / "2"]
    written = [line for file in files for line in file.read_text().splitlines()]
    assert sorted(written) == sorted(LINES)
    if env.get_parallelism() == 1:
        assert written == LINES


@pytest.mark.slow(except_for=["1"])
def test_csv_input_is_copied_to_csv_and_parquet_files(env, tmp_path):
    (tmp_path / "in.csv").write_text("".join(f"n{i},{i}\n" for i in range(5000)))
    csv_format = CsvReaderFormat.for_schema(CSV)
    builder = FileSource.for_record_stream_format(csv_format, str(tmp_path / "in.csv"))
    source = builder.set_file_enumerator(SHARED).build()
    rows = env.from_source(source, WatermarkStrategy.no_watermarks(), "csv")
    for name, factory in (
        ("csv", CsvBulkWriters.for_schema(CSV)),
        ("parquet", ParquetBulkWriters.for_row_type(PAIR)),
    ):
        builder = FileSink.for_bulk_format(str(tmp_path / name), factory)
        builder.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())
        rows.sink_to(builder.build())
    env.execute()
    lines = "".join(file.read_text() for file in visible(tmp_path / "csv")).splitlines()
    assert sorted(lines) == sorted(f"n{i},{i}" for i in range(5000))
    table = pa.concat_tables(pq.read_table(file) for file in visible(tmp_path / "parquet"))
    assert sorted(table.column("number").to_pylist()) == list(range(5000))


@pytest.mark.slow
def test_parquet_is_read_with_event_time(env, tmp_path):
    numbers = list(range(3000))
    table = pa.table({"number": numbers, "name": [f"n{i}" for i in numbers]})
    pq.write_table(table, tmp_path / "in.parquet", row_group_size=500)
    parquet_format = ParquetColumnarRowInputFormat(PAIR)
    path = str(tmp_path / "in.parquet")
    builder = FileSource.for_bulk_file_format(parquet_format, path)
    source = builder.set_file_enumerator(SHARED).build()
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(
        lambda row, _: row["number"]
    )
    rows = env.from_source(source, strategy, "parquet")
    sums = rows.map(lambda row: ("all", row[1])).key_by(lambda pair: pair[0]).sum(1)
    assert max(number for _, number in collected(sums)) == sum(numbers)


def lines_of_file(env, path):
    path.write_text("".join(f"n{i % 3},{i}\n" for i in range(9000)))
    return env.read_text_file(str(path)).map(lambda line: line.split(","))


def rows_of_csv(env, path):
    path.write_text("".join(f"n{i % 3},{i}\n" for i in range(9000)))
    source = FileSource.for_record_stream_format(CsvReaderFormat.for_schema(CSV), str(path))
    return env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "csv")


def rows_of_parquet(env, path):
    table = pa.table({"name": [f"n{i % 3}" for i in range(9000)], "number": range(9000)})
    pq.write_table(table, path, row_group_size=1000, use_dictionary=False, compression="none")
    source = FileSource.for_bulk_file_format(ParquetColumnarRowInputFormat(PAIR), str(path))
    return env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "parquet")


@pytest.mark.extended(except_for=["1-lines_of_file"])
@pytest.mark.slow
@pytest.mark.parametrize("read", [lines_of_file, rows_of_csv, rows_of_parquet])
def test_file_source_preserves_record_order(env, tmp_path, read):
    """At any parallelism, the records of each key arrive in order and no record is late."""
    rows = read(env, tmp_path / "in").map(lambda row: (row[0], int(row[1])))
    by_name = rows.key_by(lambda row: row[0])
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(
        lambda row, _: row[1]
    )
    timed = by_name.map(lambda row: row).assign_timestamps_and_watermarks(strategy)
    windows = timed.key_by(lambda row: row[0]).window(TumblingEventTimeWindows.of(Time.seconds(1)))
    results = collected(windows.process(Numbers()))
    assert sorted(number for _, numbers in results for number in numbers) == list(range(9000))
    assert all(numbers == sorted(numbers) for _, numbers in results)


class Numbers(ProcessWindowFunction):
    def process(self, key, context, elements):
        yield key, [number for _, number in elements]


def test_failed_job_leaves_no_visible_files(env, tmp_path):
    def fail_late(value):
        if value == 4000:
            raise ValueError("mine")
        return str(value)

    numbers = env.from_collection(range(5000)).map(fail_late)
    numbers.write_as_text(str(tmp_path / "text"))
    builder = FileSink.for_row_format(str(tmp_path / "rows"), Encoder.simple_string_encoder())
    numbers.sink_to(builder.build())
    with pytest.raises(JobFailedError, match="mine"):
        env.execute()
    assert visible(tmp_path) == []


def test_file_source_errors_identify_the_missing_file_or_corrupt_line(env, tmp_path):
    env.read_text_file(str(tmp_path / "none.txt")).print()
    with pytest.raises(JobFailedError, match=r"none\.txt does not exist"):
        env.execute()
    (tmp_path / "bad.csv").write_text("a,1\nb,two\n")
    csv_format = CsvReaderFormat.for_schema(CSV)
    source = FileSource.for_record_stream_format(csv_format, str(tmp_path / "bad.csv")).build()
    env.from_source(source, WatermarkStrategy.no_watermarks(), "csv").print()
    with pytest.raises(JobFailedError, match=r"bad\.csv: line 2") as failed:
        env.execute()
    assert "b,two" in str(failed.value)


def test_monitored_directory_picks_up_new_files(env, tmp_path):
    directory = tmp_path / "in"
    directory.mkdir()
    (directory / "a").write_text("one\n")
    builder = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(directory))
    source = builder.monitor_continuously(Duration.of_millis(20)).build()
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "files")
    with stream.execute_and_collect() as records:
        assert next(records) == "one"
        (tmp_path / "b").write_text("two\nthree")
        (tmp_path / "b").rename(directory / "b")
        assert [next(records), next(records)] == ["two", "three"]


def to_text(stream, directory):
    stream.write_as_text(str(directory / "out"))


def to_part_files(stream, directory):
    policy = RollingPolicy.default_rolling_policy(1 << 20, 200, 200)
    builder = FileSink.for_row_format(str(directory), Encoder.simple_string_encoder())
    stream.sink_to(builder.with_rolling_policy(policy).build())


def to_parquet(stream, directory):
    kind = Types.ROW_NAMED(["line"], [Types.STRING()])
    builder = FileSink.for_bulk_format(str(directory), ParquetBulkWriters.for_row_type(kind))
    stream.map(lambda line: (line,), output_type=kind).sink_to(builder.build())


def lines_in(directory):
    files = [path for path in visible(directory) if path.stat().st_size]
    parquet = [path for path in files if path.read_bytes()[:4] == b"PAR1"]
    texts = [path.read_text() for path in files if path not in parquet]
    rows = [line for path in parquet for line in pq.read_table(path)["line"].to_pylist()]
    return sorted([*"".join(texts).splitlines(), *rows])


def watch(env, directory):
    """Return an unbounded stream of the lines of the files that `drop` adds to `directory`."""
    directory.mkdir()
    builder = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(directory))
    source = builder.monitor_continuously(Duration.of_millis(20)).build()
    return env.from_source(source, WatermarkStrategy.no_watermarks(), "lines")


def drop(directory, line):
    (directory.parent / line).write_text(f"{line}\n")
    (directory.parent / line).rename(directory / line)


def hidden(directory):
    return [path for path in directory.rglob(".*") if path.is_file() and path.stat().st_size]


@pytest.mark.extended(except_for=["1-to_text"])
@pytest.mark.parametrize("write", [to_text, to_part_files, to_parquet])
def test_unbounded_stream_output_is_readable_while_job_runs(env, tmp_path, write):
    env.enable_checkpointing(200)
    write(watch(env, tmp_path / "in"), tmp_path / "out")
    client = env.execute_async()
    for lines in (["a"], ["a", "b"]):
        drop(tmp_path / "in", lines[-1])
        await_condition(lambda lines=lines: lines_in(tmp_path / "out") == lines)
    client.cancel().result()
    assert lines_in(tmp_path / "out") == ["a", "b"] and not hidden(tmp_path / "out")


@pytest.mark.slow(except_for=["1-to_part_files"])
@pytest.mark.parametrize("write", [to_part_files, to_parquet])
def test_canceling_an_unbounded_job_commits_its_in_progress_files(env, tmp_path, write):
    write(watch(env, tmp_path / "in"), tmp_path / "out")
    client = env.execute_async()
    drop(tmp_path / "in", "a")
    await_condition(lambda: hidden(tmp_path / "out") or visible(tmp_path / "out"))
    client.cancel().result()
    assert lines_in(tmp_path / "out") == ["a"] and not hidden(tmp_path / "out")


def test_socket_source_reads_lines(env):
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve():
            connection, _ = server.accept()
            with connection:
                connection.sendall(b"to be\nor not to be\n")

        thread = threading.Thread(target=serve)
        thread.start()
        lines = env.socket_text_stream("127.0.0.1", server.getsockname()[1])
        counts = lines.flat_map(lambda line: line.split()).map(lambda word: (word, 1))
        results = collected(counts.key_by(lambda pair: pair[0]).sum(1))
        thread.join()
    assert sorted(results) == [("be", 1), ("be", 2), ("not", 1), ("or", 1), ("to", 1), ("to", 2)]


def test_collecting_from_long_running_source_can_stop_early(env):
    with env.from_sequence(0, 2**62).execute_and_collect() as records:
        assert next(records) >= 0
