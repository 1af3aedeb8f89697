"""CPU time of Nexmark in the DataStream API, on flowyarn and on Flink's Java API."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

from benchmarks import data, measure, systems
from benchmarks.options import Options
from benchmarks.results import FLINK, FLOWYARN, Series
from benchmarks.suites import datastream
from benchmarks.suites.nexmark.queries import QUERIES

PROGRAM = Path(__file__).with_name("queries.py")
_COMMANDS = {FLOWYARN: [sys.executable, str(PROGRAM)], FLINK: systems.flink_command("Nexmark")}


def run(options: Options) -> Iterator[Series]:
    """Measure each query. If both systems run, compare their outputs."""
    queries, included = options.cases(QUERIES, quick=["q5"]), options.included(*_COMMANDS)
    systems.install(included)
    millions = 0.1 if options.quick else 1
    path = data.auctions(millions)
    # The sample spans 25 s of event time, which is more than two windows.
    sample = data.auctions(0.02 if options.quick else 0.25)
    for query in queries:
        outputs = [_output(system, query, sample) for system in included]
        for system in included:
            command = [*_COMMANDS[system], query]
            runs = datastream.costs(system, command, path, data.head(path, 50), options)
            is_equal = outputs[0] == outputs[-1] != []
            # Flink is the reference, so a difference is flowyarn's error.
            series = datastream.per_record(
                query, system, runs, millions, is_equal or system == FLINK
            )
            series.is_checked = is_equal and len(outputs) > 1
            yield series


def _output(system: str, query: str, path: Path) -> list[str]:
    """Return the sorted output of a query, or only the number of results for q4 and q6."""
    lines = measure.run([*_COMMANDS[system], "print", query, path]).output.splitlines()
    if query in ("q4", "q6"):  # auctions that expire together may do so in any order
        return [str(len(lines))]
    return sorted(map(_normalized, lines))


def _normalized(line: str) -> str:
    """Normalize a printed record, because untyped tuples are printed in Python's format."""
    parts = [part.strip(" '()") for part in line.split(",")]
    return ",".join(repr(float(part)) if "." in part else part for part in parts)
