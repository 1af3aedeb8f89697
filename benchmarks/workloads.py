"""The workloads as flowyarn jobs, and the functions that they and the floors share.

    python benchmarks/workloads.py WORKLOAD FILE [PARALLELISM]

W1: a running count for every word of a text (27 million words). W2: maximum and mean by sensor over
tumbling 10 s windows of 10 million readings, out of order by up to 2 s. W3: map, filter, key_by,
reduce by Python functions on 10 million readings. The results go to a sink that drops them; every
record is made. Started by itself a workload runs embedded; `flow run` takes the file to a cluster.
"""

from __future__ import annotations

import sys

import pyarrow as pa

# ------------------------------------------------------- the user's functions, W1 and W3 in Python

split = lambda line: [(word, 1) for word in line.split()]  # noqa: E731
word = lambda record: record[0]  # noqa: E731
add_counts = lambda a, b: (a[0], a[1] + b[1])  # noqa: E731

to_fahrenheit = lambda reading: (reading[0], reading[2] * 1.8 + 32.0)  # noqa: E731
is_warm = lambda reading: reading[1] > 50.0  # noqa: E731
sensor = lambda reading: reading[0]  # noqa: E731
add_temperatures = lambda a, b: (a[0], a[1] + b[1])  # noqa: E731

as_window_value = lambda reading: (reading[0], reading[2], reading[2], 1)  # noqa: E731
combine_readings = lambda a, b: (  # noqa: E731
    a[0],
    a[1] if a[1] >= b[1] else b[1],
    a[2] + b[2],
    a[3] + b[3],
)

READING_COLUMNS = [("id", pa.string()), ("ts", pa.int64()), ("temp", pa.float64())]


def tokenise(lines: pa.RecordBatch) -> pa.RecordBatch:
    """W1 on columns: the words of a batch of lines, each with a one."""
    import numpy as np

    text = lines.column(0)
    offsets = np.frombuffer(
        text.buffers()[1], np.int64 if pa.types.is_large_string(text.type) else np.int32
    )[text.offset : text.offset + len(text) + 1]
    start, end = int(offsets[0]), int(offsets[-1])
    letters = np.frombuffer(text.buffers()[2], np.uint8)[start:end]
    is_letter = letters > 32
    # A line's end parts words like a space does, though no character stands there.
    breaks = np.zeros(len(letters) + 1, bool)
    breaks[offsets - start] = True
    starts = is_letter.copy()
    starts[1:] &= ~is_letter[:-1] | breaks[1 : len(letters)]
    word_starts = np.flatnonzero(starts)
    # Without the spaces the words stand side by side: a word starts as many bytes in as there are
    # letters before it.
    before = np.cumsum(is_letter, dtype=np.int32)
    word_offsets = np.empty(len(word_starts) + 1, np.int32)
    word_offsets[:-1] = before[word_starts] - 1
    word_offsets[-1] = before[-1] if len(before) else 0
    words = pa.StringArray.from_buffers(
        len(word_starts), pa.py_buffer(word_offsets), pa.py_buffer(letters[is_letter])
    )
    return pa.record_batch({"word": words, "count": pa.array(np.ones(len(words), np.int64))})


# -------------------------------------------------------------------------------------- the jobs


def _stream(env, builder, strategy, name):
    """The records of one large file, which all subtasks share: the order in it does not matter."""
    from flowyarn.datastream.connectors.file_system import FileEnumeratorProvider

    builder.set_file_enumerator(FileEnumeratorProvider.block_splitting_file_enumerator())
    return env.from_source(builder.build(), strategy, name)


def _lines(env, path):
    from flowyarn.common import WatermarkStrategy
    from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat

    builder = FileSource.for_record_stream_format(StreamFormat.text_line_format(), path)
    return _stream(env, builder, WatermarkStrategy.no_watermarks(), "lines")


def w1_fields(env, path):
    """Fields and the built-in sum: nothing of the user's is called per record."""
    from flowyarn.common import Types

    counted = Types.ROW_NAMED(["word", "count"], [Types.STRING(), Types.LONG()])
    return _lines(env, path).map_batches(tokenise, output_type=counted).key_by("word").sum("count")


def w1_lambdas(env, path):
    """The same by Python functions, one call a record and function."""
    return _lines(env, path).flat_map(split).key_by(word).reduce(add_counts)


def w3_lambdas(env, path):
    """map, filter, key_by, reduce on readings that arrive as columns."""
    from flowyarn.common import Types, WatermarkStrategy

    rows = _readings(env, path, WatermarkStrategy.no_watermarks())
    # The columns as they are, but a record of them is a tuple, as in the floor, and not a Row.
    kind = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])
    readings = rows.map_batches(lambda batch: batch, output_type=kind)
    return readings.map(to_fahrenheit).filter(is_warm).key_by(sensor).reduce(add_temperatures)


def _readings(env, path, strategy):
    """The readings of a CSV or Parquet file, as Rows."""
    from flowyarn.common import Types
    from flowyarn.datastream.connectors.file_system import FileSource
    from flowyarn.datastream.formats.csv import CsvReaderFormat, CsvSchema
    from flowyarn.datastream.formats.parquet import ParquetColumnarRowInputFormat

    types = [Types.STRING(), Types.LONG(), Types.DOUBLE()]
    names = [name for name, _ in READING_COLUMNS]
    if path.endswith(".parquet"):
        parquet = ParquetColumnarRowInputFormat(Types.ROW_NAMED(names, types), batch_size=65_536)
        builder = FileSource.for_bulk_file_format(parquet, path)
    else:
        schema = CsvSchema.builder().add_string_column(names[0])
        schema.add_number_column(names[1], types[1]).add_number_column(names[2], types[2])
        lines = CsvReaderFormat.for_schema(schema.build())
        builder = FileSource.for_record_stream_format(lines, path)
    return _stream(env, builder, strategy, "readings")


def _timed_readings(env, path):
    """The same with their own event time, less 2 s."""
    from flowyarn.common import Duration, WatermarkStrategy

    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
    return _readings(env, path, strategy.with_timestamp_field("ts"))


def w2_fields(env, path):
    """Maximum and mean by sensor over 10 s of event time, by built-in aggregates."""
    from flowyarn.common import Time
    from flowyarn.datastream.window import TumblingEventTimeWindows

    keyed = _timed_readings(env, path).key_by("id")
    windows = keyed.window(TumblingEventTimeWindows.of(Time.seconds(10)))
    return windows.aggregate([("max", "temp"), ("avg", "temp")])


def w2_reduce(env, path):
    """The same by a Python function: (sensor, maximum, sum, count)."""
    from flowyarn.common import Time, Types
    from flowyarn.datastream.window import TumblingEventTimeWindows

    kind = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])
    readings = _timed_readings(env, path).map_batches(lambda batch: batch, output_type=kind)
    windows = readings.map(as_window_value).key_by(sensor)
    return windows.window(TumblingEventTimeWindows.of(Time.seconds(10))).reduce(combine_readings)


WORKLOADS = {one.__name__: one for one in (w1_fields, w1_lambdas, w2_fields, w2_reduce, w3_lambdas)}


def main():
    from flowyarn.datastream import StreamExecutionEnvironment
    from flowyarn.io.discard import DiscardingSink

    workload, path = sys.argv[1:3]
    env = StreamExecutionEnvironment.get_execution_environment()
    if len(sys.argv) > 3:
        env.set_parallelism(int(sys.argv[3]))
    results = WORKLOADS[workload](env, path)
    results.sink_to(DiscardingSink())
    env.execute(workload)


if __name__ == "__main__":
    main()
