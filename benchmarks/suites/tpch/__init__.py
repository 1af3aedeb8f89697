"""CPU time of TPC-H in batch mode at parallelism 1, on flowyarn, DuckDB and Flink.

The time includes planning and job startup. Python modules are imported once, before a process is
forked for each run. DuckDB's startup and Flink's JIT compiler are excluded.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from benchmarks import measure, systems
from benchmarks.measure import Outcome
from benchmarks.options import Options
from benchmarks.results import DUCKDB, FLINK, FLOWYARN, WRONG, BenchmarkError, Section, Series
from benchmarks.suites.tpch import engines, reference
from benchmarks.suites.tpch.data import Dataset, dataset
from benchmarks.suites.tpch.reference import Answer

_QUERIES = [f"q{number}" for number in range(1, 23)]
#: The highest acceptable geometric mean of flowyarn's CPU time, relative to each system.
_TARGETS = {DUCKDB: 4.5, FLINK: 0.5}
_TINY_SCALE = 0.01
#: A query with joins, an aggregation and a sort. It determines the imports.
_WARM_UP_QUERY = "q3"
_TIMEOUT_S, _PREPARATION_TIMEOUT_S = 120, 600


def run(options: Options) -> Iterator[Series]:
    """Check and measure each query."""
    queries = options.cases(_QUERIES, quick=["q6"])
    systems.install(options.included(FLINK))
    data = dataset(_TINY_SCALE if options.quick else 1)
    warm_up = partial(engines.rows_in_process, dataset(_TINY_SCALE), _WARM_UP_QUERY)
    measure.import_modules_of(warm_up, _PREPARATION_TIMEOUT_S)
    answers = {query: _answer(data, query) for query in queries}

    def series(query: str, system: str, execute: Callable[..., Outcome]) -> Series:
        outcomes = [execute(data, query, answers[query]) for _ in range(options.rounds)]
        error = next((outcome.error for outcome in outcomes if outcome.error), None)
        values = {"cpu": [outcome.cpu_s for outcome in outcomes]}
        return Series(query, system, values, 0, system != DUCKDB and not error, error)

    for query in queries:
        for system in options.included(FLOWYARN, DUCKDB):
            yield series(query, system, _on_flowyarn if system == FLOWYARN else _on_duckdb)
    if options.includes(FLINK):
        with systems.flink_server("Tpch", _TIMEOUT_S) as submit:
            for query in queries:
                yield series(query, FLINK, partial(_on_flink, submit))


def missed_targets(section: Section) -> Iterator[str]:
    """Yield each system against which the mean of all queries is too high."""
    for peer, target in _TARGETS.items():
        ratios = section.ratios(peer, "cpu").values()
        if len(ratios) == len(_QUERIES) and (mean := statistics.geometric_mean(ratios)) > target:
            yield f"the mean is {mean:.2f} times the CPU time of {peer} (target: at most {target})"


def _answer(data: Dataset, query: str) -> Answer:
    outcome = measure.forked(partial(reference.answer, data, query), _PREPARATION_TIMEOUT_S)
    if not isinstance(outcome.value, Answer):
        raise BenchmarkError(f"cannot compute the answer to {query}: {outcome.error}")
    return outcome.value


def _on_flowyarn(data: Dataset, query: str, answer: Answer) -> Outcome:
    if measure.forked(partial(engines.cartesian_product_count, data, query), _TIMEOUT_S).value:
        return Outcome(None, "the plan has a needless Cartesian product", 0)
    outcome = measure.forked(partial(engines.rows_in_process, data, query), _TIMEOUT_S)
    return _checked(outcome, answer)


def _on_duckdb(data: Dataset, query: str, _: Answer) -> Outcome:
    return engines.duckdb_outcome(data, query, _TIMEOUT_S)


def _on_flink(
    submit: Callable[[object], str], data: Dataset, query: str, answer: Answer
) -> Outcome:
    """Run a query twice with join reordering and twice without, and return the best second run."""
    variants = []
    for reorders_joins in (True, False)[: len(data.tables(query))]:
        outcome = engines.flink_outcome(submit, data, query, reorders_joins)
        if not outcome.error:
            outcome = engines.flink_outcome(submit, data, query, reorders_joins)
        variants.append(_checked(outcome, answer))
    return min(variants, key=lambda variant: (bool(variant.error), variant.cpu_s))


def _checked(outcome: Outcome, answer: Answer) -> Outcome:
    """Return the outcome, with an error if its rows are wrong."""
    difference = None if outcome.error else answer.difference(outcome.value)
    return replace(outcome, error=WRONG + difference) if difference else outcome
