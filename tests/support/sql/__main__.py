"""Differential testing of random queries against DuckDB.

    scripts/random-sql --runs 1000 --kind joins --parallelism 3

Prints the number of correct queries of each kind, and a command that reproduces each wrong result.
Unspecified settings (sources, parallelism, mode, sink changelog mode) are derived from the seed.
"""

from __future__ import annotations

import argparse
import math
import shlex
import sys
import time
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import replace
from typing import Final

from .dimensions import DIMENSIONS, planted_difference
from .planted import RELATIONS, detect_bug
from .queries import KINDS
from .smallest import Difference, smallest
from .tables import SOURCES
from .trials import Asked, Trial, Wanted, judged

#: Options that do not affect what a seed generates.
_RUNNER_OPTIONS: Final = ("seed", "runs", "seconds", "only", "smallest", "refused", "planted")
#: The number of copies of a query in the job when it is selected with `--only`.
_TRIES: Final = 12


def main() -> int:
    """Run random queries until the query count or the time limit is reached."""
    arguments = _arguments()
    if arguments.dimension:
        return _run_dimension(arguments)
    if arguments.planted:
        return _print_planted(arguments.seed)
    options = Wanted(
        kinds=arguments.kind or tuple(KINDS),
        sources=arguments.source or (),
        parallelism=arguments.parallelism,
        streaming=None if arguments.mode is None else arguments.mode == "streaming",
        accepts=arguments.accepts or "",
        accident=arguments.accident or "",
        server=arguments.server or "",
        queries=arguments.queries or 40,
    )
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    seed, runs = arguments.seed, 0
    until = time.monotonic() + arguments.seconds
    with suppress(KeyboardInterrupt):  # still print the summary of the results so far
        while runs < arguments.runs and time.monotonic() < until:
            trial = Trial(seed, options)
            # A race condition may need several attempts and concurrent queries to reproduce.
            cases = [*trial.asked(arguments.only or ())] * (_TRIES if arguments.only else 1)
            runs += max(1, len(cases))
            for case, word, detail in judged(trial, cases):
                counts[case.kind][word] += 1
                if word == "wrong" or word == "refused" and arguments.refused:
                    print(f"{_again(arguments, seed, case.number)}  # {case.kind}, {trial.setting}")
                    print(f"  {detail[:1000]}", flush=True)
                if word == "wrong" and arguments.smallest:
                    _print_smallest(trial, case, detail, arguments.smallest)
                    break
            seed += 1
            if arguments.only:
                break
    _print_table(counts)
    return int(any(count["wrong"] for count in counts.values()))


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add(
        "--seed",
        type=int,
        default=1,
        help="seed of the first trial; incremented for each trial (default: 1)",
    )
    add("--runs", type=int, default=1000, help="number of queries to run (default: 1000)")
    add(
        "--seconds",
        type=float,
        default=math.inf,
        help="start no new trial after this many seconds (default: no limit)",
    )
    add("--queries", type=int, default=0, help="number of queries per trial (default: 40)")
    add(
        "--only", type=int, nargs="+", help="run only the queries with these numbers, from one seed"
    )
    add("--kind", nargs="+", choices=KINDS, help="kinds of queries to generate (default: all)")
    add(
        "--source",
        nargs="+",
        choices=[*SOURCES, "changes", "kafka", "partitioned"],
        help="sources of the input tables",
    )
    add(
        "--dimension",
        choices=DIMENSIONS,
        help="test this dimension with its own oracle instead of DuckDB; "
        "combines with --seed, --runs, --seconds, --queries and --planted",
    )
    add("--parallelism", type=int, default=0)
    add("--mode", choices=["streaming", "batch"])
    add(
        "--accepts",
        choices=["CHANGES", "UPSERTS", "REPLACED"],
        help="changelog mode of the sink tables",
    )
    add("--accident", choices=["failure", "savepoint"], help="disruption to inject into each job")
    add(
        "--server",
        choices=["postgresql", "upsert-kafka", "elasticsearch"],
        help="server that hosts the sink tables",
    )
    add(
        "--smallest",
        type=float,
        default=0,
        metavar="SECONDS",
        help="time limit for shrinking a query with a wrong result (default: no shrinking)",
    )
    add(
        "--planted",
        action="store_true",
        help="plant bugs in the traits of relations and report how each is detected",
    )
    add("--refused", action="store_true", help="also print rejected queries")
    return parser.parse_args()


def _run_dimension(arguments: argparse.Namespace) -> int:
    """Run the queries of a dimension, or plant its bugs, and return the exit code."""
    name, seed, queries = arguments.dimension, arguments.seed, arguments.queries or 40
    if arguments.planted:
        texts = {bug: planted_difference(name, bug, seed, queries) for bug in DIMENSIONS[name].BUGS}
        for bug, text in texts.items():
            print(f"{bug}: {text[:200] or 'NOT FOUND'!r}")
        return int(not all(texts.values()))
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    until = time.monotonic() + arguments.seconds
    with suppress(KeyboardInterrupt):
        while (
            sum(map(Counter.total, counts.values())) < arguments.runs and time.monotonic() < until
        ):
            for kind, text in DIMENSIONS[name].differences(seed, queries):
                counts[kind]["wrong" if text else "right"] += 1
                if text:
                    options = f"--dimension {name} --seed {seed} --queries {queries} --runs 1"
                    print(f"scripts/random-sql {options}  # {kind}\n  {text[:3000]}", flush=True)
            seed += 1
    _print_table(counts)
    return int(any(count["wrong"] for count in counts.values()))


def _again(arguments: argparse.Namespace, seed: int, number: int) -> str:
    """Return the command that reproduces a query."""
    shaping = []
    for option, value in vars(arguments).items():
        if value and option not in _RUNNER_OPTIONS:
            values = value if isinstance(value, list) else [value]
            shaping.append(f"--{option} {' '.join([shlex.quote(str(value)) for value in values])}")
    return " ".join(
        ["scripts/random-sql", *shaping, f"--seed {seed} --only {number} --smallest 60"]
    )


def _print_smallest(trial: Trial, case: Asked, detail: str, seconds: float) -> None:
    views = {name: view.sql for name, view in trial.views.items()}
    query = replace(case.query, sql=case.query.sql.with_views(views))
    print(smallest(Difference(query, trial.tables, detail), trial.setting, seconds), flush=True)


def _print_planted(seed: int) -> int:
    missed = 0
    for relation, (_, entries) in RELATIONS.items():
        for entry in entries.split():
            detail = detect_bug(relation, entry, seed)
            missed += not detail
            print(f"{relation.__name__:16}{entry:8}{detail[:200] or 'NOT FOUND'!r}", flush=True)
    return int(missed > 0)


def _print_table(counts: dict[str, Counter[str]]) -> None:
    words = ["right", "wrong", "refused"]
    print(f"{'kind':27}{''.join([f'{word:>9}' for word in words])}")
    for kind in dict.fromkeys([*KINDS, *counts, "all"]):
        count = sum(counts.values(), Counter()) if kind == "all" else counts.get(kind)
        if count is not None:
            print(f"{kind:27}{''.join([f'{count[word]:9}' for word in words])}")


if __name__ == "__main__":
    sys.exit(main())
