"""Nexmark in streaming SQL: checks the results and compares CPU time with Flink 1.20.

    scripts/bench nexmark-sql [--variant flat] [--only q5 ...] [--on flowyarn flink]

The queries are in queries.sql. To run the Nexmark project's own files, pass the directory with its
q0.sql to q22.sql as `--queries DIRECTORY`. Their results are checked against those of queries.sql.

The variants are:

    flat     All 22 queries on three Parquet tables, at parallelism 1 with state on the heap.
    nested   The same on the benchmark's single nested table, through its views.
    kafka    q1, q5, q17 and q20 on the nested table as JSON in Kafka, at parallelism 2 with a
             checkpoint every 10 s. The broker's CPU time is not counted.
    rocksdb  q5, q9, q17 and q20 as in `flat`, with state in RocksDB.

The metric is the user and system time of all processes, less that of the same job on 500 events.
The input has 1 million events, or 5 million if a query needs less than 0.6 us per event. For
`kafka` it has 3 million. flowyarn runs with its defaults. Flink runs in one JVM with a heap of
3 GB, the serial collector, object reuse and mini-batches of 2 s or 50,000 rows. Its rounds follow
two warm-up runs of the query, and its JIT compiler and planner are not counted.

Each result is checked once, on a separate input that spans 100 s of event time. The final table
of the changelog must equal DuckDB's result. For q12, which uses processing time, the window bounds
and the total of each bidder are checked.

The exit status is 1 if a query fails or returns a wrong result, or if `flat` misses a target. No
query may exceed both twice Flink's CPU time and 1 us per event. The geometric mean of all 22
queries may be at most 0.8 times Flink's.
"""

from __future__ import annotations

import argparse
import multiprocessing
import signal
import sys
import tempfile
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from tpc_engines import import_modules_of

from . import engines, kafka, reference, statements
from .engines import Engine, Job
from .events import Events
from .report import WRONG, Report, Result

_TINY_EVENTS = 500
#: The input size for queries that need less than `_FAST_US` per event.
_MANY_EVENTS, _FAST_US = 5_000_000, 0.6
_CHECK_SPAN_S = 100
_ENGINES = {"flowyarn": engines.flowyarn, "flink": engines.flink}
_WARM_UP_RUNS = {"flowyarn": 0, "flink": 2}
_PREPARATION_TIMEOUT_S = 600


@dataclass(frozen=True)
class _Variant:
    """The queries, input and options of a variant."""

    queries: list[str]
    is_nested: bool = False
    events: int = 1_000_000
    settings: Mapping[str, str] = field(default_factory=dict)


_VARIANTS = {
    "flat": _Variant(statements.QUERIES),
    "nested": _Variant(statements.QUERIES, is_nested=True),
    "kafka": _Variant(
        ["q1", "q5", "q17", "q20"],
        is_nested=True,
        events=3_000_000,
        settings={
            "parallelism.default": str(kafka.PARTITIONS),
            "execution.checkpointing.interval": "10s",
        },
    ),
    "rocksdb": _Variant(["q5", "q9", "q17", "q20"], settings={"state.backend.type": "rocksdb"}),
}


class _QueryError(Exception):
    """A failed job or a wrong result."""


class _Benchmark:
    """One run of a variant.

    Args:
        broker: The address of the Kafka broker, or None to read files.
    """

    def __init__(self, arguments: argparse.Namespace, broker: str | None) -> None:
        self._arguments = arguments
        self._variant = _VARIANTS[arguments.variant]
        self._broker = broker
        self._prepared: set[Events] = set()

    def run(self) -> Report:
        report = Report(self._arguments.variant)
        for name in self._arguments.on:
            if name == "flowyarn":
                self._import_modules()
            with _ENGINES[name](self._arguments.timeout) as engine:
                for query in self._arguments.only or self._variant.queries:
                    result = self._result(engine, query, _WARM_UP_RUNS[name])
                    print(f"{query} on {name}: {result.error or result.cell()}", flush=True)
                    report.results.setdefault(name, {})[query] = result
                    if self._arguments.save:
                        report.save(self._arguments.save)
        return report

    def _import_modules(self) -> None:
        """Import flowyarn's modules before the forks, so that their cost adds no noise."""
        with tempfile.TemporaryDirectory() as scratch:
            job = self._job("q5", self._events(_TINY_EVENTS), Path(scratch))
            import_modules_of(partial(engines.execute, job), _PREPARATION_TIMEOUT_S)

    def _result(self, engine: Engine, query: str, warm_up_runs: int) -> Result:
        result = Result(self._arguments.events or self._variant.events)
        try:
            if not self._arguments.no_check:
                self._check(engine, query)
                result.is_checked = True
            if self._arguments.rounds:
                self._measure(engine, query, warm_up_runs, result)
        except _QueryError as error:
            result.error = str(error)
        return result

    def _check(self, engine: Engine, query: str) -> None:
        count = self._arguments.check_events
        events = self._events(count, rate=max(count // _CHECK_SPAN_S, 1))
        with tempfile.TemporaryDirectory() as directory:
            scratch = Path(directory)
            job = self._job(query, events, scratch, self._arguments.queries, is_check=True)
            outcome = engine(job)
            if outcome.error:
                raise _QueryError(outcome.error)
            changes = outcome.value
            if query == statements.FILE_QUERY:
                changes = reference.written_changes(scratch)
        if difference := _in_subprocess(partial(reference.difference, query, events, changes)):
            raise _QueryError(WRONG + difference)

    def _measure(self, engine: Engine, query: str, warm_up_runs: int, result: Result) -> None:
        for _ in range(warm_up_runs):
            self._cost(engine, query, result.events)
        while len(result.rounds_us) < self._arguments.rounds:
            cpu_s, checkpoints = self._cost(engine, query, result.events)
            fixed_s, _ = self._cost(engine, query, _TINY_EVENTS)
            us = (cpu_s - fixed_s) / (result.events - _TINY_EVENTS) * 1e6
            # Any round may be the first fast one, because the JVM can still be warming up.
            if us < _FAST_US and result.events < _MANY_EVENTS and not self._arguments.events:
                result.events, result.rounds_us, result.checkpoints = _MANY_EVENTS, [], []
            else:
                result.rounds_us.append(us)
                if self._broker:
                    result.checkpoints.append(checkpoints)

    def _cost(self, engine: Engine, query: str, count: int) -> tuple[float, int]:
        """Run a query, and return its CPU seconds and the number of completed checkpoints."""
        with tempfile.TemporaryDirectory() as directory:
            scratch = Path(directory)
            job = self._job(query, self._events(count), scratch, self._arguments.queries)
            with kafka.completed_checkpoints(scratch / "checkpoints") as checkpoints:
                outcome = engine(job)
        if outcome.error:
            raise _QueryError(outcome.error)
        return outcome.cpu_s, len(checkpoints)

    def _job(
        self,
        query: str,
        events: Events,
        scratch: Path,
        directory: Path | None = None,
        is_check: bool = False,
    ) -> Job:
        settings = {
            "parallelism.default": "1",
            "restart-strategy.type": "none",
            **self._variant.settings,
        }
        if self._broker:
            settings["execution.checkpointing.dir"] = (scratch / "checkpoints").as_uri()
        # Processing-time windows do not fire at the end of a bounded input.
        is_unbounded = is_check and query == statements.PROCESSING_TIME_QUERY
        texts = statements.source_statements(events, self._broker, is_unbounded)
        texts += statements.query_statements(query, events, scratch, directory)
        if is_check and query != statements.FILE_QUERY:
            texts[-1] = statements.select(query, directory)
        return Job(texts, settings, stop_total=events.bid_count if is_unbounded else 0)

    def _events(self, count: int, rate: int = Events.rate) -> Events:
        events = Events(count, rate, self._variant.is_nested)
        if events not in self._prepared:
            _in_subprocess(events.generate)
            if self._broker:
                _in_subprocess(partial(kafka.fill_topic, self._broker, events))
            self._prepared.add(events)
        return events


def _in_subprocess(function: Callable[[], object]) -> Any:
    """Call a function in a new process, because threads in this one would break later forks."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        return pool.submit(function).result()


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench nexmark-sql",
        description=__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    add = parser.add_argument
    add("--variant", choices=_VARIANTS, default="flat", help="default: flat")
    add("--only", nargs="+", choices=statements.QUERIES, metavar="QUERY", help="default: all")
    add("--queries", type=Path, metavar="DIRECTORY", help="query files (default: queries.sql)")
    add("--on", nargs="+", choices=_ENGINES, default=list(_ENGINES), help="default: both")
    add("--events", type=int, help="a fixed input size for the measurement")
    add("--rounds", type=int, default=3, help="the median counts; 0 only checks (default: 3)")
    add("--no-check", action="store_true", help="do not compare the results with DuckDB's")
    add("--check-events", type=int, default=100_000, help="input size to check (default: 100000)")
    add("--timeout", type=int, default=600, help="seconds per job (default: 600)")
    add("--save", type=Path, metavar="FILE", help="write the results as JSON after each query")
    add("--load", type=Path, nargs="+", metavar="FILE", help="report saved results; run nothing")
    arguments = parser.parse_args()
    if arguments.events is not None and arguments.events <= _TINY_EVENTS:
        parser.error(f"--events must be greater than {_TINY_EVENTS}")
    if arguments.queries:
        try:
            for query in arguments.only or _VARIANTS[arguments.variant].queries:
                statements.read_file(query, arguments.queries)
        except (FileNotFoundError, ValueError) as error:
            parser.error(str(error))
    return arguments


def main() -> int:
    """Run the benchmark and return the exit status."""
    # Stop the broker and the JVM after SIGTERM, too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    arguments = _parse_arguments()
    if arguments.load:
        report = Report.load(arguments.load)
        if arguments.save:
            report.save(arguments.save)
    else:
        with kafka.broker() if arguments.variant == "kafka" else nullcontext() as broker:
            report = _Benchmark(arguments, broker).run()
    print(f"\n{report.table()}")
    problems = report.problems()
    for problem in problems:
        print(f"FAILED: {problem}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
