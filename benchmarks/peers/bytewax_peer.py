"""The benchmark workloads on Bytewax. Usage: bytewax_peer.py WORKLOAD FILE."""

import sys
from datetime import timedelta

import bytewax.operators as op
from bytewax.connectors.files import FileSource
from bytewax.dataflow import Dataflow
from bytewax.outputs import DynamicSink, StatelessSinkPartition
from bytewax.testing import run_main


class Discard(StatelessSinkPartition):
    def write_batch(self, items):
        Discard.written += len(items)


Discard.written = 0


class DiscardSink(DynamicSink):
    def build(self, step_id, worker_index, worker_count):
        return Discard()


def word_count(lines):
    words = op.flat_map("split", lines, lambda line: [(word, 1) for word in line.split()])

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


def main():
    workload, path = sys.argv[1:3]
    flow = Dataflow(workload)
    lines = op.input("lines", flow, FileSource(path, batch_size=1000))
    results = {"w1": word_count, "w3": readings}[workload](lines)
    op.output("discard", results, DiscardSink())
    run_main(flow, epoch_interval=timedelta(seconds=10))
    print(Discard.written)


if __name__ == "__main__":
    main()
