"""The `datastream` suite's jobs on flowyarn. Usage: jobs.py [print] JOB FILE.

The `regression` suite also runs this program with an earlier flowyarn, so it imports nothing from
`benchmarks`. Every result record is produced, and then printed or discarded.
"""

from __future__ import annotations

import re
import sys
from typing import Any

import numpy as np
import pyarrow as pa

from flowyarn.common import Duration, Time, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import (
    FileEnumeratorProvider,
    FileSource,
    StreamFormat,
)
from flowyarn.datastream.formats.csv import CsvReaderFormat, CsvSchema
from flowyarn.datastream.window import TumblingEventTimeWindows
from flowyarn.io.discard import DiscardingSink

split = lambda line: [(word, 1) for word in line.split()]  # noqa: E731
find_words = lambda line: [(word, 1) for word in re.findall(r"\w+", line.lower())]  # noqa: E731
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


def tokenize(lines: pa.RecordBatch) -> pa.RecordBatch:
    """Split a batch of lines into (word, 1) rows."""
    text = lines.column(0)
    offsets: Any = np.frombuffer(
        text.buffers()[1], np.int64 if pa.types.is_large_string(text.type) else np.int32
    )[text.offset : text.offset + len(text) + 1]
    start, end = int(offsets[0]), int(offsets[-1])
    letters = np.frombuffer(text.buffers()[2], np.uint8)[start:end]
    is_letter = letters > 32
    # A line boundary separates words like a space, although the buffer has no character for it.
    breaks = np.zeros(len(letters) + 1, bool)
    breaks[offsets - start] = True
    starts = is_letter.copy()
    starts[1:] &= ~is_letter[:-1] | breaks[1 : len(letters)]
    word_starts = np.flatnonzero(starts)
    # With the spaces removed, the words are contiguous. The offset of a word is then the number of
    # letters before it.
    before = np.cumsum(is_letter, dtype=np.int32)
    word_offsets = np.empty(len(word_starts) + 1, np.int32)
    word_offsets[:-1] = before[word_starts] - 1
    word_offsets[-1] = before[-1] if len(before) else 0
    words = pa.StringArray.from_buffers(
        len(word_starts), pa.py_buffer(word_offsets), pa.py_buffer(letters[is_letter])
    )
    return pa.record_batch({"word": words, "count": pa.array(np.ones(len(words), np.int64))})


def _stream(env: Any, builder: Any, strategy: Any, name: str) -> Any:
    """Read one large file in splits shared among all subtasks. Record order does not matter."""
    builder.set_file_enumerator(FileEnumeratorProvider.block_splitting_file_enumerator())
    return env.from_source(builder.build(), strategy, name)


def _lines(env: Any, path: str) -> Any:
    builder = FileSource.for_record_stream_format(StreamFormat.text_line_format(), path)
    return _stream(env, builder, WatermarkStrategy.no_watermarks(), "lines")


def word_count_batches(env: Any, path: str) -> Any:
    """Count words with field keys and the built-in sum, so that no user code runs per record."""
    counted = Types.ROW_NAMED(["word", "count"], [Types.STRING(), Types.LONG()])
    return _lines(env, path).map_batches(tokenize, output_type=counted).key_by("word").sum("count")


def word_count_split(env: Any, path: str) -> Any:
    """Count words with Python functions, each of which is called once per record."""
    return _lines(env, path).flat_map(split).key_by(word).reduce(add_counts)


def word_count_regex(env: Any, path: str) -> Any:
    """Count words with a regular expression as the tokenizer."""
    return _lines(env, path).flat_map(find_words).key_by(word).reduce(add_counts)


def map_filter_reduce(env: Any, path: str) -> Any:
    """Emit a running sum of the warm readings of each sensor."""
    rows = _readings(env, path, WatermarkStrategy.no_watermarks())
    # Leave the columns unchanged, but type the records as tuples, not Rows, as the peers do.
    kind = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])
    readings = rows.map_batches(lambda batch: batch, output_type=kind)
    return readings.map(to_fahrenheit).filter(is_warm).key_by(sensor).reduce(add_temperatures)


def _readings(env: Any, path: str, strategy: Any) -> Any:
    """Return a stream of Rows with the readings from a CSV file."""
    schema = CsvSchema.builder().add_string_column("id")
    schema.add_number_column("ts", Types.LONG()).add_number_column("temp", Types.DOUBLE())
    builder = FileSource.for_record_stream_format(CsvReaderFormat.for_schema(schema.build()), path)
    return _stream(env, builder, strategy, "readings")


def _timed_readings(env: Any, path: str) -> Any:
    """Return the readings with event time from `ts` and an out-of-orderness bound of 2 s."""
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
    return _readings(env, path, strategy.with_timestamp_field("ts"))


def windows_aggregate(env: Any, path: str) -> Any:
    """Compute the maximum and mean per sensor in 10 s event-time windows."""
    keyed = _timed_readings(env, path).key_by("id")
    windows = keyed.window(TumblingEventTimeWindows.of(Time.seconds(10)))
    return windows.aggregate([("max", "temp"), ("avg", "temp")])


def windows_reduce(env: Any, path: str) -> Any:
    """Emit (sensor, maximum, sum, count) for the same windows, with a Python function."""
    kind = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])
    readings = _timed_readings(env, path).map_batches(lambda batch: batch, output_type=kind)
    windows = readings.map(as_window_value).key_by(sensor)
    return windows.window(TumblingEventTimeWindows.of(Time.seconds(10))).reduce(combine_readings)


JOBS = {
    "word-count-batches": word_count_batches,
    "word-count-split": word_count_split,
    "word-count-regex": word_count_regex,
    "windows-aggregate": windows_aggregate,
    "windows-reduce": windows_reduce,
    "map-filter-reduce": map_filter_reduce,
}


def main() -> None:
    """Run the job that the command line names."""
    name, path = sys.argv[-2:]
    env = StreamExecutionEnvironment.get_execution_environment()
    results = JOBS[name](env.set_parallelism(1), path)
    if sys.argv[1] == "print":
        results.print()
    else:
        results.sink_to(DiscardingSink())
    env.execute(name)


if __name__ == "__main__":
    main()
