"""CPU time of small DataStream jobs on files, on flowyarn, Flink, PyFlink and Bytewax."""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks import data, measure, systems
from benchmarks.measure import Measured
from benchmarks.options import Options
from benchmarks.results import BYTEWAX, FLINK, FLOWYARN, PYFLINK, WRONG, Series

PROGRAM = Path(__file__).with_name("jobs.py")
COMMANDS = {
    FLOWYARN: [sys.executable, str(PROGRAM)],
    FLINK: systems.flink_command("DataStreamJobs"),
    PYFLINK: [systems.PYFLINK_PYTHON, str(systems.PEERS / "pyflink_jobs.py")],
    BYTEWAX: [systems.BYTEWAX_PYTHON, str(systems.PEERS / "bytewax_jobs.py")],
}
_ENVIRONMENTS = {
    FLINK: systems.FLINK_ENVIRON,
    PYFLINK: systems.FLINK_ENVIRON | systems.pyflink_environ(),
}
#: The input of each system relative to flowyarn's, so that a run takes a few seconds.
_INPUT_SHARES = {FLOWYARN: 1, FLINK: 1, BYTEWAX: 0.25, PYFLINK: 0.05}
_CHECK_MILLIONS = 0.05

#: A key and the numbers that a job emits for it.
_Record = tuple[str, tuple[float, ...]]


@dataclass(frozen=True)
class Job:
    """A job of jobs.py, and its input.

    Attributes:
        is_python: Whether the job calls Python functions per record, as PyFlink and Bytewax must.
    """

    title: str
    input: Callable[[float], Path]
    millions: float
    is_python: bool = True


JOBS = {
    "word-count-batches": Job("Word count, map_batches", data.words, 6, is_python=False),
    "word-count-split": Job("Word count, str.split", data.words, 6),
    "word-count-regex": Job("Word count, re.findall", data.words, 6),
    "windows-aggregate": Job("Windows, built-in aggregates", data.readings, 2, is_python=False),
    "windows-reduce": Job("Windows, reduce", data.readings, 2),
    "map-filter-reduce": Job("Map, filter, reduce", data.readings, 2),
}


def run(options: Options) -> Iterator[Series]:
    """Check and measure each job on every system that implements it."""
    names = options.cases(JOBS, quick=["windows-reduce"])
    systems.install(options.included(*COMMANDS))
    for name in names:
        job = JOBS[name]
        for system in options.included(*(COMMANDS if job.is_python else (FLOWYARN, FLINK))):
            millions = job.millions * _INPUT_SHARES[system] * (0.05 if options.quick else 1)
            path = job.input(millions)
            runs = costs(system, [*COMMANDS[system], name], path, data.head(path, 10), options)
            sample = job.input(0.002 if options.quick else _CHECK_MILLIONS)
            is_correct = _matches(printed(system, name, sample).output, _reference(name, sample))
            yield per_record(job.title, system, runs, millions, is_correct)


def costs(
    system: str, command: Sequence[str], path: Path, tiny: Path, options: Options
) -> list[Measured]:
    """Return the cost of each round of a job on `path`, minus that of the same job on `tiny`."""
    if system not in systems.WARM_UP_RUNS:
        return [
            measure.run([*command, path]) - measure.run([*command, tiny])
            for _ in range(options.rounds)
        ]
    count = options.rounds + (0 if options.quick else systems.WARM_UP_RUNS[system])
    runs = systems.runs_in_one_jvm(command, path, tiny, count, **_ENVIRONMENTS[system])
    return runs[-options.rounds :]


def per_record(
    case: str, system: str, runs: Sequence[Measured], millions: float, is_correct: bool
) -> Series:
    """Return a series with the CPU time and the wall time in microseconds per record."""
    values = {
        "cpu": [cost.cpu_s / millions for cost in runs],
        "wall": [cost.wall_s / millions for cost in runs],
    }
    error = None if is_correct else f"{WRONG}the output differs from the reference"
    return Series(case, system, values, round(millions * data.MILLION), is_correct, error)


def printed(system: str, name: str, path: Path) -> Measured:
    """Run a job that prints its results."""
    return measure.run([*COMMANDS[system], "print", name, path], **_ENVIRONMENTS.get(system, {}))


def _reference(name: str, path: Path) -> list[_Record]:
    """Compute the output of a job with plain loops."""
    text = path.read_text()
    if name.startswith("word-count"):
        return _running_sums([(word, 1) for word in text.split()])
    fields = (line.split(",") for line in text.splitlines())
    readings = [(sensor, int(ms), float(celsius)) for sensor, ms, celsius in fields]
    if name == "map-filter-reduce":
        converted = [(sensor, celsius * 1.8 + 32.0) for sensor, _, celsius in readings]
        return _running_sums([reading for reading in converted if reading[1] > 50.0])
    windows: dict[tuple[str, int], list[float]] = {}
    for sensor, ms, celsius in readings:
        windows.setdefault((sensor, ms // 10_000), []).append(celsius)
    return [
        (sensor, (max(values), sum(values), len(values)))
        if name == "windows-reduce"
        else (sensor, (max(values), sum(values) / len(values)))
        for (sensor, _), values in windows.items()
    ]


def _running_sums(pairs: Sequence[tuple[str, float]]) -> list[_Record]:
    sums: dict[str, float] = {}
    records: list[_Record] = []
    for key, value in pairs:
        sums[key] = sums.get(key, 0) + value
        records.append((key, (sums[key],)))
    return records


def _matches(output: str, expected: Sequence[_Record]) -> bool:
    """Return whether printed tuples or Rows equal the records, except for order and rounding."""
    fields = (re.findall(r"[\w.-]+", line.removeprefix("+I")) for line in output.splitlines())
    actual = [(key, tuple(map(float, numbers))) for key, *numbers in fields]
    return len(actual) == len(expected) and all(
        key == expected_key
        and len(numbers) == len(expected_numbers)
        and all(map(math.isclose, numbers, expected_numbers))
        for (key, numbers), (expected_key, expected_numbers) in zip(
            sorted(actual), sorted(expected), strict=True
        )
    )
