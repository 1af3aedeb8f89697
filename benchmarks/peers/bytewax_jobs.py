"""The `datastream` suite's jobs on Bytewax. Usage: bytewax_jobs.py [print] JOB FILE."""

import re
import sys
from datetime import UTC, datetime, timedelta

import bytewax.operators as op
from bytewax.connectors.files import FileSource
from bytewax.connectors.stdio import StdOutSink
from bytewax.dataflow import Dataflow
from bytewax.operators import windowing
from bytewax.outputs import DynamicSink, StatelessSinkPartition
from bytewax.testing import run_main


class Discard(StatelessSinkPartition):
    def write_batch(self, items):
        pass


class DiscardSink(DynamicSink):
    def build(self, step_id, worker_index, worker_count):
        return Discard()


def split(line):
    return [(word, 1) for word in line.split()]


def find_words(line):
    return [(word, 1) for word in re.findall(r"\w+", line.lower())]


def word_count(lines, tokenizer):
    words = op.flat_map("split", lines, tokenizer)

    def count(state, increment):
        state = (state or 0) + increment
        return state, state

    return op.stateful_map("count", words, count)


def readings(lines):
    def parse(line):
        sensor, _, celsius = line.split(",")
        return sensor, float(celsius) * 1.8 + 32.0

    parsed = op.map("map", lines, parse)
    warm = op.filter("filter", parsed, lambda reading: reading[1] > 50.0)

    def add(state, value):
        state = value if state is None else state + value
        return state, state

    return op.stateful_map("reduce", warm, add)


def windows(lines):
    def parse(line):
        sensor, ms, text = line.split(",")
        celsius = float(text)
        return sensor, (celsius, celsius, 1, datetime.fromtimestamp(int(ms) / 1000, UTC))

    def combine(a, b):
        return a[0] if a[0] >= b[0] else b[0], a[1] + b[1], a[2] + b[2], a[3]

    epoch = datetime.fromtimestamp(0, UTC)
    # With a constant system time, the watermark depends only on the records, as in Flink.
    clock = windowing.EventClock(
        lambda value: value[3],
        wait_for_system_duration=timedelta(seconds=2),
        now_getter=lambda: epoch,
        to_system_utc=lambda _: None,
    )
    windower = windowing.TumblingWindower(timedelta(seconds=10), align_to=epoch)
    parsed = op.map("parse", lines, parse)
    reduced = windowing.reduce_window("reduce", parsed, clock, windower, combine)
    return op.map_value("result", reduced.down, lambda window: window[1][:3])


JOBS = {
    "word-count-split": lambda lines: word_count(lines, split),
    "word-count-regex": lambda lines: word_count(lines, find_words),
    "windows-reduce": windows,
    "map-filter-reduce": readings,
}


def main():
    job, path = sys.argv[-2:]
    flow = Dataflow(job)
    lines = op.input("lines", flow, FileSource(path, batch_size=1000))
    sink = StdOutSink() if sys.argv[1] == "print" else DiscardSink()
    op.output("sink", JOBS[job](lines), sink)
    run_main(flow, epoch_interval=timedelta(seconds=10))


if __name__ == "__main__":
    main()
