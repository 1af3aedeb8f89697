"""Benchmark workloads for PyFlink's thread mode.

Usage: pyflink_peer.py WORKLOAD FILE [PARALLELISM]

flowyarn runs the same functions with only the import changed (see benchmarks/workloads.py).
"""

import sys

from pyflink.common import Configuration, Types, WatermarkStrategy
from pyflink.datastream import StreamExecutionEnvironment
from pyflink.datastream.connectors.file_system import FileSource, StreamFormat


def word_count(lines):
    pair = Types.TUPLE([Types.STRING(), Types.LONG()])
    return (
        lines.flat_map(lambda line: [(word, 1) for word in line.split()], output_type=pair)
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


def main():
    workload, path = sys.argv[1:3]
    config = Configuration()
    config.set_string("python.execution-mode", "thread")
    env = StreamExecutionEnvironment.get_execution_environment(config)
    env.set_parallelism(int(sys.argv[3]) if len(sys.argv) > 3 else 1)
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), path).build()
    lines = env.from_source(source, WatermarkStrategy.no_watermarks(), "lines")
    # A filter that drops every record is the closest thing to a discarding sink without a JAR.
    results = {"w1": word_count, "w3": readings}[workload](lines)
    results.filter(lambda _: False).print()
    env.execute(workload)


if __name__ == "__main__":
    main()
