"""Wall time of a whole process that counts the words in ten lines."""

from __future__ import annotations

from collections.abc import Iterator

from benchmarks import data, systems
from benchmarks.options import Options
from benchmarks.results import Series
from benchmarks.suites import datastream


def run(options: Options) -> Iterator[Series]:
    """Measure the word count of the `datastream` suite on each system."""
    [name] = options.cases(["word-count-split"])
    included = options.included(*datastream.COMMANDS)
    systems.install(included)
    path = data.head(data.words(0.05), 10)
    for system in included:
        walls = [datastream.printed(system, name, path).wall_s for _ in range(options.rounds)]
        yield Series("Word count on ten lines", system, {"wall": walls})
