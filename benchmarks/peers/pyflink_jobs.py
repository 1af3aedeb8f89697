"""The `datastream` suite's jobs in PyFlink's thread mode.

Usage: pyflink_jobs.py JOB FILE REPEATS TINY, or print JOB FILE

The arguments and the output are those of Harness.java. All runs share one JVM.
"""

import json
import os
import re
import sys
import time
from pathlib import Path

from pyflink.common import Configuration, Duration, Time, Types, WatermarkStrategy
from pyflink.common.watermark_strategy import TimestampAssigner
from pyflink.datastream import StreamExecutionEnvironment
from pyflink.datastream.connectors.file_system import FileSource, StreamFormat
from pyflink.datastream.window import TumblingEventTimeWindows

sys.path.append(str(Path(__file__).parents[2]))
from benchmarks import measure


def split(line):
    return [(word, 1) for word in line.split()]


def find_words(line):
    return [(word, 1) for word in re.findall(r"\w+", line.lower())]


def word_count(lines, tokenizer):
    pair = Types.TUPLE([Types.STRING(), Types.LONG()])
    return (
        lines.flat_map(tokenizer, output_type=pair)
        .key_by(lambda word: word[0], key_type=Types.STRING())
        .reduce(lambda a, b: (a[0], a[1] + b[1]))
    )


def parse(line):
    sensor, _, celsius = line.split(",")
    return sensor, float(celsius) * 1.8 + 32.0


def readings(lines):
    pair = Types.TUPLE([Types.STRING(), Types.DOUBLE()])
    return (
        lines.map(parse, output_type=pair)
        .filter(lambda reading: reading[1] > 50.0)
        .key_by(lambda reading: reading[0], key_type=Types.STRING())
        .reduce(lambda a, b: (a[0], a[1] + b[1]))
    )


class SecondField(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return int(value.split(",")[1])


def window_value(line):
    sensor, _, text = line.split(",")
    celsius = float(text)
    return sensor, celsius, celsius, 1


def windows(lines):
    kind = Types.TUPLE([Types.STRING(), Types.DOUBLE(), Types.DOUBLE(), Types.LONG()])
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
    return (
        lines.assign_timestamps_and_watermarks(strategy.with_timestamp_assigner(SecondField()))
        .map(window_value, output_type=kind)
        .key_by(lambda reading: reading[0], key_type=Types.STRING())
        .window(TumblingEventTimeWindows.of(Time.seconds(10)))
        .reduce(
            lambda a, b: (a[0], a[1] if a[1] >= b[1] else b[1], a[2] + b[2], a[3] + b[3]),
            output_type=kind,
        )
    )


JOBS = {
    "word-count-split": lambda lines: word_count(lines, split),
    "word-count-regex": lambda lines: word_count(lines, find_words),
    "windows-reduce": windows,
    "map-filter-reduce": readings,
}


def execute(job, path, show=False):
    config = Configuration()
    config.set_string("python.execution-mode", "thread")
    for key in ("rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"):
        config.set_string(key, "127.0.0.1")
    env = StreamExecutionEnvironment.get_execution_environment(config)
    env.set_parallelism(1)
    env.get_config().enable_object_reuse()
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), path).build()
    lines = env.from_source(source, WatermarkStrategy.no_watermarks(), "lines")
    results = JOBS[job](lines)
    # A filter that drops every record saves the conversion of the results to Java objects.
    (results if show else results.filter(lambda _: False)).print()
    env.execute(job)


def main():
    if sys.argv[1] == "print":
        execute(sys.argv[2], sys.argv[3], show=True)
        return
    job, path, repeats, tiny = sys.argv[1:]
    for file in [path, tiny] * int(repeats):
        start_cpu_s, start_s = measure.cpu_s(os.getpid()), time.perf_counter()
        execute(job, file)
        cost = {
            "wall": time.perf_counter() - start_s,
            "cpu": measure.cpu_s(os.getpid()) - start_cpu_s,
        }
        print(json.dumps(cost), flush=True)


if __name__ == "__main__":
    main()
