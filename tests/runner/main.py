"""The command `scripts/test`."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import run_directory
import startup
from pytest import ExitCode

from tests.runner import coverage_report
from tests.runner.reports import Case, read_cases, time_table
from tests.runner.stages import ALL, ROOT, SUITES, Stage, stages
from tests.runner.supervisor import leaked_processes, supervise

_OPTIONS_WITH_A_PATH = ("--deselect", "--ignore", "--ignore-glob")
_SLOWEST_FILES_SHOWN = 10


@dataclass(frozen=True)
class Request:
    """The parsed command line.

    Attributes:
        suites: The selected suites.
        targets: Directories, files or test ids that narrow the selection.
        pytest_arguments: All arguments that `scripts/test` does not know.
        coverage: Whether to measure coverage.
        reports: The directory for the JUnit reports and the time per test file.
    """

    suites: Sequence[str]
    targets: Sequence[str]
    pytest_arguments: Sequence[str]
    coverage: bool
    reports: Path

    @property
    def exit_first(self) -> bool:
        """Whether the first failure ends the run, as with pytest's `-x`."""
        pattern = re.compile(r"--exitfirst|-[lqsv]*x[lqsv]*")
        return any(map(pattern.fullmatch, self.pytest_arguments))


@dataclass
class Result:
    """The outcome of a stage. `exit_code` is that of pytest."""

    stage: str
    exit_code: int = ExitCode.NO_TESTS_COLLECTED
    duration_s: float = 0
    cases: list[Case] = field(default_factory=list)

    @property
    def passed(self) -> int:
        return sum(case.outcome == "passed" for case in self.cases)

    @property
    def failed_tests(self) -> list[str]:
        return [f"{case.file}::{case.name}" for case in self.cases if case.outcome == "failed"]

    @property
    def skip_reasons(self) -> list[str]:
        return [case.skip_reason for case in self.cases if case.outcome == "skipped"]

    @property
    def failed(self) -> bool:
        return self.exit_code not in (ExitCode.OK, ExitCode.NO_TESTS_COLLECTED)


def main(arguments: Sequence[str]) -> int:
    """Run the tests that the arguments select, and return the exit code."""
    request = parse(arguments)
    run = run_directory.create()
    return supervise(lambda: _run(request, run), lambda: run_directory.remove(run))


def parse(arguments: Sequence[str]) -> Request:
    """Parse the command line. Exit with code 2 if it is invalid."""
    parser = argparse.ArgumentParser(
        prog="scripts/test",
        usage="%(prog)s [options] [pytest arguments]",
        description="Run the core suite, which needs only Python, or other suites.\n"
        "Paths and -k select tests within these suites.",
        epilog="suites:\n"
        + "\n".join(f"  {name:<15}{contents}" for name, contents in SUITES.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    parser.add_argument(
        "--all",
        action="store_true",
        help="run the suites of CI (downloads servers, and installs "
        "Debian packages if run as root)",
    )
    for option, verb in (("--suite", "run"), ("--skip", "omit")):
        usage = f"{verb} this suite (can be repeated)"
        parser.add_argument(
            option, action="append", default=[], choices=SUITES, metavar="NAME", help=usage
        )
    parser.add_argument("--coverage", action="store_true", help="report coverage by package")
    parser.add_argument(
        "--reports",
        type=Path,
        default=ROOT / "build" / "test-reports",
        metavar="DIR",
        help="directory for the JUnit reports and the time per test file "
        "(default: build/test-reports)",
    )
    options, others = parser.parse_known_args(arguments)

    if any(argument.startswith(("--junitxml", "--junit-xml")) for argument in others):
        parser.error("--junitxml is not supported, because each stage has a report; use --reports")

    targets, pytest_arguments = [], []
    directories = [ROOT / path for stage in stages() for path in stage.paths]
    for previous, argument in zip(["", *others], others, strict=False):
        name, separator, test = argument.partition("::")
        path = Path(os.path.abspath(name))
        if previous in _OPTIONS_WITH_A_PATH or not _is_test_path(path):
            pytest_arguments.append(argument)
        elif path.exists() and any(_overlap(path, directory) for directory in directories):
            # xdist appends the group to the test ids that it prints.
            targets.append(str(path) + separator + re.sub(r"@\w+$", "", test))
        else:
            parser.error(f"no tests in {argument}")
    selected = {*(ALL if options.all else ()), *options.suite} or {"core"}
    suites = [name for name in SUITES if name in selected and name not in options.skip]
    return Request(suites, targets, pytest_arguments, options.coverage, options.reports)


def _is_test_path(path: Path) -> bool:
    return path.is_relative_to(ROOT / "tests") or path.is_relative_to(ROOT / "plugins")


def _overlap(path: Path, other: Path) -> bool:
    return path.is_relative_to(other) or other.is_relative_to(path)


def targets_of(stage: Stage, request: Request) -> list[str]:
    """Return the paths and test ids that a stage runs. The list is empty if it is not selected."""
    if not set(stage.suites) & set(request.suites):
        return []
    targets = []
    for path in (ROOT / name for name in stage.paths):
        for target in request.targets or [str(ROOT)]:
            target_path = Path(target.partition("::")[0])
            if target_path.is_relative_to(path):
                targets.append(target)
            elif path.is_relative_to(target_path):
                targets.append(str(path))
    return targets


def _run(request: Request, run: Path) -> int:
    started = time.monotonic()
    selected = [stage for stage in stages() if targets_of(stage, request)]
    results = [Result(stage.name) for stage in selected]
    request.reports.mkdir(parents=True, exist_ok=True)
    threads = []
    for stage, result in zip(selected, results, strict=True):
        if stage.in_background and len(selected) > 1:
            thread = threading.Thread(target=_run_stage, args=(stage, request, run, result, True))
            thread.start()
            threads.append(thread)
            continue
        _run_stage(stage, request, run, result, False)
        if result.exit_code == ExitCode.USAGE_ERROR:
            return 2
        if result.exit_code < 0 or (result.failed and request.exit_first):
            # The supervisor kills the background stage and the remaining servers.
            finished = results[len(threads) : results.index(result) + 1]
            return _summarize(
                request, finished, startup.retries(run), [], time.monotonic() - started
            )
    for thread in threads:
        thread.join()
    leaks = leaked_processes()
    if request.coverage and any(result.passed for result in results):
        coverage_report.print_report(run)
    return _summarize(request, results, startup.retries(run), leaks, time.monotonic() - started)


def _run_stage(stage: Stage, request: Request, run: Path, result: Result, tagged: bool) -> None:
    """Run a stage and fill in `result`. If `tagged`, output lines start with the stage's name."""
    print(f"\nscripts/test: {stage.name}", flush=True)
    started = time.monotonic()
    targets, report = targets_of(stage, request), run / f"{stage.name}.xml"
    arguments = [f"--junitxml={report}"]
    if stage.project == ROOT:
        suites = [name for name in stage.suites if name in request.suites]
        arguments.append(f"--suites={','.join(suites)}")
    has_several_files = len({t.partition("::")[0] for t in targets}) > 1 or os.path.isdir(
        targets[0]
    )
    if has_several_files and "--pdb" not in request.pytest_arguments:
        arguments += stage.parallel_options
    launcher = coverage_report.pytest_launcher(run) if request.coverage else ["-m", "pytest"]
    result.exit_code = ExitCode.INTERNAL_ERROR
    try:
        with stage.set_up() as interpreter:
            arguments += [*request.pytest_arguments, *targets]
            process = subprocess.Popen(
                [*interpreter.command, *launcher, *arguments],
                cwd=stage.project,
                env={**os.environ, **interpreter.environ},
                stdout=subprocess.PIPE if tagged else None,
                stderr=subprocess.STDOUT if tagged else None,
            )
            for line in process.stdout or ():
                os.write(sys.stdout.fileno(), stage.name.encode() + b": " + line)
            result.exit_code = _wait(process)
        if report.exists():
            result.cases = list(read_cases(report))
            shutil.copy(report, request.reports)
        elif not result.failed:  # for example, a test called os._exit(0)
            print("error: pytest exited before the end of its tests", file=sys.stderr)
            result.exit_code = ExitCode.INTERNAL_ERROR
    except subprocess.CalledProcessError as error:
        print(f"error: cannot set up {stage.name}: {error}", file=sys.stderr)
    result.duration_s = time.monotonic() - started


def _wait(process: subprocess.Popen[bytes]) -> int:
    try:
        return process.wait()
    except KeyboardInterrupt:
        process.wait()  # for pytest's report, within the supervisor's time limit
        raise


def _report_times(request: Request, results: Sequence[Result]) -> None:
    """Write the time per test file, and print the slowest files of a large run."""
    header, *files = time_table({result.stage: result.cases for result in results})
    path = request.reports / "times.txt"
    path.write_text("\n".join([header, *files, ""]))
    if len(files) > _SLOWEST_FILES_SHOWN:
        print(f"\nscripts/test: slowest files (all are in {path})")
        print(header, *files[:_SLOWEST_FILES_SHOWN], sep="\n")


def _summarize(
    request: Request,
    results: Sequence[Result],
    retries: Sequence[str],
    leaks: Sequence[str],
    duration_s: float,
) -> int:
    """Print the summary, and return the exit code."""
    _report_times(request, results)
    print(f"\nscripts/test: summary after {duration_s:.0f} s")
    for result in results:
        if result.exit_code == ExitCode.NO_TESTS_COLLECTED:
            continue
        verdict = "FAILED" if result.failed else "ok" if result.passed else "-"
        print(
            f"  {result.stage:<22}{verdict:<7}{result.passed:>6} passed{result.duration_s:>6.0f} s"
        )
        for test in result.failed_tests:
            print(f"    failed: {test}")
        for reason in sorted(set(result.skip_reasons)):
            print(f"    {result.skip_reasons.count(reason)} skipped: {reason}")
    print(f"Server starts that were retried: {len(retries)}", *retries, sep="\n  ")
    if leaks:
        print("error: these processes outlived their tests and are killed:", *leaks, sep="\n  ")
    is_empty = all(result.exit_code == ExitCode.NO_TESTS_COLLECTED for result in results)
    if is_empty:
        print(f"error: no matching tests in the selected suites ({', '.join(request.suites)})")
    print(
        f"{sum(result.passed for result in results)} passed, "
        f"{sum(len(result.failed_tests) for result in results)} failed, "
        f"{sum(len(result.skip_reasons) for result in results)} skipped"
    )
    if omitted := [name for name in SUITES if name not in request.suites]:
        print("Suites that were not run:")
        for name in omitted:
            print(f"  scripts/test --suite {name:<15}{SUITES[name]}")
        if set(omitted) & set(ALL):
            print("`scripts/test --all` runs the suites of CI. See also `scripts/full-test`.")
    return 1 if leaks or is_empty or any(result.failed for result in results) else 0
