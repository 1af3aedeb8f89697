"""CPU time of typical jobs, relative to minimal Python loops that compute the same results.

Each job alternates with its loop in one process, embedded at parallelism 1. The CPU time of the job
on ten records is subtracted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from benchmarks.measure import own_cpu_s
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, WRONG, Section, Series
from benchmarks.suites.overhead.operator_jobs import JOBS, written_rows
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.io.discard import DiscardingSink

#: Last measured CPU ratio of each job to its loop. The joins were measured with 120,000 records.
EXPECTED_RATIOS = {
    "side_outputs": 1.6,
    "sessions": 1.7,
    "sliding": 1.1,
    "tumbling": 1.6,
    "processing_time": 1.6,
    "window_join": 1.7,
    "interval_join": 2.3,
    "interval_hot": 2.3,
    "rows": 2.7,
    "broadcast": 1.7,
    "dict_state": 1.8,
    "objects": 2.7,
    "value_state": 2.0,
    "timers": 2.6,
    "wide_parquet": 0.6,
    "wide_csv": 0.5,
    "parquet_copy": 0.3,
    "trades": 1.8,
}
#: The limit applies to the best round, because other load slows down some rounds but not all.
_MAX_SLOWDOWN = 1.5
_RECORDS, _CHECKED_RECORDS = 30_000, 2_000


def run(options: Options) -> Iterator[Series]:
    """Check and measure each job."""
    count = _CHECKED_RECORDS if options.quick else _RECORDS
    for name in options.cases(JOBS) if options.includes(FLOWYARN) else ():
        job, loop = JOBS[name]
        actual, expected = _results(name, _CHECKED_RECORDS)
        # The first runs create the input files.
        _execute(job, 10)
        loop(count)
        ratios = []
        for _ in range(options.rounds):
            loop_s = own_cpu_s(partial(loop, count))
            job_s = own_cpu_s(partial(_execute, job, count)) - own_cpu_s(partial(_execute, job, 10))
            ratios.append(job_s / loop_s)
        error = None if actual == expected else f"{WRONG}the output differs from the loop's"
        yield Series(name, FLOWYARN, {"ratio": ratios}, count, not error, error)


def missed_targets(section: Section) -> Iterator[str]:
    """Yield each job that has become more than 50% slower."""
    for series in section.series:
        best, expected = min(series.values["ratio"]), EXPECTED_RATIOS.get(series.case)
        if expected and best > _MAX_SLOWDOWN * expected:
            yield f"{series.case} needs {best:.1f} times the loop's CPU time, expected {expected}"


def _execute(job: Callable[[Any, int], list[Any]], count: int) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    for stream in job(env, count):
        stream.sink_to(DiscardingSink())
    env.execute(job.__name__)


def _results(name: str, count: int) -> tuple[list[str], list[str]]:
    """Return the sorted results of a job and of its baseline loop."""
    job, loop = JOBS[name]
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    streams = job(env, count)
    if not streams:
        env.execute(name)
        return sorted(map(_format_record, written_rows())), sorted(map(_format_record, loop(count)))
    merged = streams[0].union(*streams[1:]) if len(streams) > 1 else streams[0]
    with merged.execute_and_collect() as results:
        job_results = sorted(map(_format_record, results))
    return job_results, sorted(map(_format_record, loop(count)))


def _format_record(record: Any) -> str:
    """Format a record, rounding floats because merging partial sums changes the summation order."""
    values = record.values() if isinstance(record, dict) else record
    values = values if isinstance(values, Iterable) else [values]
    return repr([round(value, 6) if isinstance(value, float) else value for value in values])
