"""Run benchmark suites, or write the benchmark page. See benchmarks/README.md.

`report` measures suites, saves them in benchmarks/results, and writes docs/project/benchmarks.md,
its charts, and the figures in README.md and docs/project/comparison.md. By default, it measures
every published suite that has no result for this commit, which takes more than two hours.

The exit status is 1 if a suite cannot be measured, if flowyarn fails or returns a wrong result, or
if it misses a target. `report` checks only the target of `regression`.
"""

from __future__ import annotations

import argparse
import compileall
import importlib
import multiprocessing
import os
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

from benchmarks import ROOT
from benchmarks.options import Options, UsageError
from benchmarks.report import machine, page
from benchmarks.results import (
    SECTIONS,
    SYSTEMS,
    BenchmarkError,
    Section,
    Series,
    check_publishable,
    failures,
)
from benchmarks.suites import SUITES

_QUICK_ROOT = ROOT / "build" / "quick-report"
_RESULTS = Path("benchmarks/results")
#: The files that `report` writes. They do not count as uncommitted changes.
_OUTPUTS = (_RESULTS, page.PAGE, page.CHARTS, page.README, page.COMPARISON)
_FAILURE, _USAGE_ERROR = 1, 2


def _git(*arguments: str) -> str:
    command = ["git", "-C", str(ROOT), *arguments]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def _commit(revision: str = "HEAD") -> str:
    try:
        return _git("rev-parse", "--quiet", "--verify", f"{revision}^{{commit}}")
    except subprocess.CalledProcessError:
        raise argparse.ArgumentTypeError(f"{revision} is not a commit") from None


def _is_dirty() -> bool:
    return bool(_git("status", "--porcelain", "--", *(f":!{path}" for path in _OUTPUTS)))


def _system(name: str) -> str:
    return next((system for system in SYSTEMS if system.lower() == name.lower()), name)


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench",
        usage="%(prog)s SUITE... [options]\n       %(prog)s report [SUITE...] [--render] [options]",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("suites", nargs="*", metavar="SUITE", help="without arguments, the suites are listed")
    add("--only", nargs="+", default=[], metavar="CASE", help="cases to run (default: all)")
    add("--systems", nargs="+", default=[], type=_system, choices=SYSTEMS, metavar="SYSTEM",
        help=f"any of {', '.join(SYSTEMS)} (default: all)")  # fmt: skip
    add("--rounds", type=int, metavar="N", help="runs per case (default: depends on the suite)")
    add("--quick", action="store_true", help="use tiny inputs; report to build/quick-report")
    add("--queries", type=Path, metavar="DIRECTORY", help="read Nexmark's q0.sql... from here")
    add("--baseline", type=_commit, metavar="COMMIT", help="the commit for `regression`")
    add("--render", action="store_true", help="only write the page from the saved results")
    arguments = parser.parse_intermixed_args()
    arguments.is_report = arguments.suites[:1] == ["report"]
    names = arguments.suites = arguments.suites[arguments.is_report :]
    choices = SECTIONS if arguments.is_report else SUITES
    if unknown := [name for name in names if name not in choices]:
        parser.error(f"unknown suite {unknown[0]!r}; choose from {', '.join(choices)}")
    if sys.argv[1:] and not (names or arguments.is_report):
        parser.error("name a suite or `report`")
    if arguments.render and (names or not arguments.is_report):
        parser.error("--render requires `report` without suites")
    if arguments.is_report and (arguments.only or arguments.systems or arguments.queries):
        parser.error("`report` does not support --only, --systems and --queries")
    if arguments.queries and any(SUITES[name].module != "nexmark_sql" for name in names):
        parser.error("--queries applies only to the Nexmark SQL suites")
    if arguments.baseline and names and "regression" not in names:
        parser.error("--baseline applies only to the regression suite")
    if "regression" in names and not arguments.baseline:
        parser.error("the regression suite requires --baseline")
    if arguments.rounds is not None and arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if arguments.is_report and not (names or arguments.render or arguments.quick) and _is_dirty():
        parser.error("the working tree has uncommitted changes")
    return arguments


def _record(name: str, options: Options, measurements: Iterable[Series]) -> Section:
    """Consume a suite's results, and record the conditions under which it ran."""
    commit, was_dirty = _commit(), _is_dirty()
    busy_cores, start_s = machine.busy_cores(), time.monotonic()
    initial_steal_s = machine.steal_time_s()
    results = []
    with machine.load_samples() as loads:
        for series in measurements:
            medians = [f"{metric} {series.median(metric) or 0:.3g}" for metric in series.values]
            outcome = series.error or ", ".join(["done", *medians])
            print(f"{name}: {series.case} on {series.system}: {outcome}", flush=True)
            results.append(series)
    if not results:
        raise UsageError("--only and --systems select nothing")
    return Section(
        results,
        commit,
        is_dirty=was_dirty or _is_dirty() or _commit() != commit,
        is_quick=options.quick,
        date=time.strftime("%Y-%m-%d"),
        duration_s=time.monotonic() - start_s,
        setup={},
        busy_cores=busy_cores,
        loads=[statistics.mean(loads), max(loads)],
        baseline=options.baseline if name == "regression" else None,
        steal_time_s=machine.steal_time_s() - initial_steal_s,
    )


def _run_suite(name: str, arguments: argparse.Namespace, directory: Path | None) -> None:
    """Measure a suite, print its results, save them if there is a directory, and exit."""
    suite = SUITES[name]
    options = Options(
        only=arguments.only,
        systems=arguments.systems,
        rounds=arguments.rounds or (1 if arguments.quick else suite.rounds),
        quick=arguments.quick,
        queries=arguments.queries and arguments.queries.resolve(),
        baseline=arguments.baseline,
    )
    module = importlib.import_module(f"benchmarks.suites.{suite.module}")
    try:
        section = _record(name, options, module.run(options, *suite.arguments))
    except UsageError as error:
        print(f"scripts/bench {name}: error: {error}", file=sys.stderr)
        sys.exit(_USAGE_ERROR)
    problems = failures({name: section})
    if directory:
        section.setup = machine.setup()
        section.save(directory / f"{name}.json")
    elif hasattr(module, "missed_targets") and not options.quick:
        problems += module.missed_targets(section, *suite.arguments)
    print(f"\n{page.tables(name, section)}\n")
    for problem in problems:
        print(f"FAILED: {problem}")
    sys.exit(_FAILURE if problems else 0)


def _run(names: Iterable[str], arguments: argparse.Namespace, directory: Path | None = None) -> int:
    """Run each suite in a new process, so that its imports and threads affect no other suite."""
    # pip compiles the bytecode of the peers and the baseline. With PYTHONDONTWRITEBYTECODE, this
    # checkout would otherwise compile its modules in every run.
    for package in () if arguments.quick else ("flowyarn", "engine/flowyarn_engine"):
        compileall.compile_dir(ROOT / package, quiet=1)
    status = 0
    for name in names:
        context = multiprocessing.get_context("fork")
        process = context.Process(target=_run_suite, args=(name, arguments, directory), name=name)
        process.start()
        try:
            process.join()
        except KeyboardInterrupt:
            # Ctrl-C has reached the suite, too. A second interruption would abort its cleanup.
            process.join()
            raise
        except SystemExit:
            process.terminate()
            raise
        if process.exitcode:
            status = max(status, _USAGE_ERROR if process.exitcode == _USAGE_ERROR else _FAILURE)
    return status


def _load(directory: Path) -> dict[str, Section]:
    paths = {name: directory / f"{name}.json" for name in SECTIONS}
    return {name: Section.load(path) for name, path in paths.items() if path.exists()}


def _pending(saved: dict[str, Section], baseline: str | None) -> list[str]:
    """Return the published suites that have no valid result for this commit and baseline."""
    commit = _commit()
    finished = {
        name
        for name, section in saved.items()
        if section.commit == commit and not section.is_dirty
        if section.baseline in (None, baseline)
    }
    return [
        name for name in SECTIONS if name not in finished and (baseline or name != "regression")
    ]


def _report(arguments: argparse.Namespace) -> int:
    root = _QUICK_ROOT if arguments.quick else ROOT
    directory, status = root / _RESULTS, 0
    if not arguments.render:
        names = arguments.suites or _pending(_load(directory), arguments.baseline)
        status = _run(names, arguments, directory)
    # A quick report shows the published results of the suites that it has not measured.
    sections = _load(ROOT / _RESULTS) | _load(directory)
    for path in (page.README, page.COMPARISON) if arguments.quick else ():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / path, root / path)
    try:
        check_publishable(sections, allow_dirty=arguments.quick)
        page.render(sections, root)
    except BenchmarkError as error:
        print(f"FAILED: the page was not written: {error}")
        return _FAILURE
    print(f"Wrote {root / page.PAGE}")
    return status


def main() -> int:
    """Run the command, and return the exit status."""
    # Stop brokers, clusters and JVMs after SIGTERM, too.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    # Only this process needs the path that `scripts/bench` sets.
    os.environ.pop("PYTHONPATH", None)
    arguments = _parse_arguments()
    if arguments.quick:
        # The optimizing JIT compiler would use most of the time of such short runs.
        os.environ["_JAVA_OPTIONS"] = "-XX:TieredStopAtLevel=1"
    if arguments.is_report:
        return _report(arguments)
    if arguments.suites:
        return _run(arguments.suites, arguments)
    for name, suite in SUITES.items():
        print(f"{name:20} {suite.summary}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
