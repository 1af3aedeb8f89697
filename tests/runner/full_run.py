"""The command `scripts/full-test`.

The parts run in a temporary clone, so a result describes a commit and not the working tree. Results
are stored outside the checkout, where all clones on the machine share them. This module needs only
the standard library of Python 3.9, because each clone installs its own environment.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from itertools import groupby
from pathlib import Path
from types import FrameType

from tests.runner.parts import EXPECTED_SKIPS, PARTS
from tests.runner.reports import read_cases


@dataclass(frozen=True)
class Result:
    """One finished run of a part.

    Attributes:
        verdict: "passed", "FAILED", or "INCOMPLETE" if the machine could not run some tests.
        tests: The number of tests by outcome.
    """

    part: str
    commit: str
    verdict: str
    duration_s: float
    tests: dict[str, int]

    @property
    def has_passed(self) -> bool:
        return self.verdict == "passed"


def main(arguments: Sequence[str]) -> int:
    """Run or report the selected parts, and return 0 if all have passed at the current commit."""
    options = _parse(arguments)
    names = [name for name in PARTS if name in options.parts or not options.parts]
    if options.list:
        print(*names, sep="\n")
        return 0
    commit = _output("git", "rev-parse", "HEAD")
    if _output("git", "status", "--porcelain"):
        print("warning: the full run ignores your uncommitted changes", file=sys.stderr)

    def has_passed(name: str) -> bool:
        result = _latest_results(options.results, name).get(commit)
        return result is not None and result.has_passed

    if not options.status:
        pending = [name for name in names if options.parts or not has_passed(name)]
        for python, group in groupby(pending, key=lambda name: PARTS[name].python):
            with _fresh_clone(commit) as clone:
                interpreter = _interpreter(python, clone)
                for name in group:
                    _run_part(name, commit, clone, interpreter, options.results)
    _print_status(options.results, commit)
    return 0 if all(map(has_passed, names)) else 1


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/full-test",
        description="Test the current commit in a fresh clone. By default, run every part that "
        "has not passed at this commit. Exit with 0 if all selected parts have passed at it.",
        allow_abbrev=False,
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--status", action="store_true", help="report the results; run nothing")
    parser.add_argument("--list", action="store_true", help="print the names of the parts")
    state_home = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
    parser.add_argument(
        "--results",
        type=Path,
        default=state_home / "flowyarn" / "full-test",
        metavar="DIR",
        help="directory for the results, logs and reports (default: %(default)s)",
    )
    options = parser.parse_intermixed_args(arguments)
    if unknown := [name for name in options.parts if name not in PARTS]:
        parser.error(f"unknown part {unknown[0]!r}; choose from {', '.join(PARTS)}")
    return options


@contextmanager
def _fresh_clone(commit: str) -> Iterator[Path]:
    # Not in /tmp, because each test host and Hadoop node has its own.
    with tempfile.TemporaryDirectory(prefix="flowyarn-", dir="/var/tmp") as directory:
        os.chmod(directory, 0o755)  # some tests run flowyarn as another user
        _output("git", "clone", "--quiet", "--no-checkout", os.getcwd(), directory)
        _output("git", "-C", directory, "checkout", "--quiet", commit)
        yield Path(directory)


def _interpreter(python: str, clone: Path) -> str:
    if python == "oldest" and os.environ.get("FLOW_PYTHON"):
        return os.environ["FLOW_PYTHON"]
    return _output(str(clone / ".ci" / "find-python"), python)


def _run_part(name: str, commit: str, clone: Path, interpreter: str, results: Path) -> None:
    """Run a part, and store its result, log and reports. An interrupted run has no result."""
    directory = results / name / f"{time.time_ns() // 1000}-{commit[:8]}"
    directory.mkdir(parents=True)
    print(f"\nscripts/full-test: {name} at {commit[:8]}, with its log in {directory}", flush=True)
    environ = {**os.environ, "FLOW_LOCKED": "yes", "FLOW_PYTHON": interpreter}
    environ.pop("PYTEST_ADDOPTS", None)  # it could deselect tests

    started_s = time.monotonic()
    exit_code = _run_with_log(PARTS[name].command, clone, environ, directory / "log.txt")
    duration_s = time.monotonic() - started_s

    if (reports := clone / "build" / "test-reports").exists():
        shutil.move(reports, directory)
    cases = [case for report in directory.rglob("*.xml") for case in read_cases(report)]
    skips = {case.skip_reason for case in cases if case.outcome == "skipped"} - EXPECTED_SKIPS
    for reason in sorted(skips):
        print(f"error: {name} is incomplete, because a test {reason}", file=sys.stderr)
    verdict = "FAILED" if exit_code != 0 or not cases else "INCOMPLETE" if skips else "passed"
    result = Result(name, commit, verdict, duration_s, dict(Counter(c.outcome for c in cases)))
    (directory / "result.tmp").write_text(json.dumps(asdict(result)))
    (directory / "result.tmp").rename(directory / "result.json")


def _run_with_log(command: Sequence[str], cwd: Path, environ: dict[str, str], path: Path) -> int:
    """Run a command, copy its output to the terminal and to `path`, and return its exit code."""
    with path.open("wb", buffering=0) as log, ExitStack() as cleanup:
        # An exception inside `Popen` would leave a running command whose pid is unknown.
        with _signals_deferred():
            process = subprocess.Popen(
                command,
                cwd=cwd,
                env=environ,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
            cleanup.callback(_stop, process)
        assert process.stdout is not None
        while chunk := os.read(process.stdout.fileno(), 1 << 16):
            log.write(chunk)
            sys.stdout.buffer.write(chunk)
            sys.stdout.flush()
        return process.wait()


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Stop an interrupted command and its servers, so that their clone can be deleted."""
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)
    process.communicate()


def _handle_signals(handler: Callable[[int, FrameType | None], object]) -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # respect nohup
            signal.signal(number, handler)


def _exit_on_signal(number: int, _: FrameType | None) -> None:
    _handle_signals(lambda *_: None)  # a second signal must not interrupt the cleanup
    sys.exit(128 + number)


@contextmanager
def _signals_deferred() -> Iterator[None]:
    """Delay the exit after a signal until the end of the block.

    A signal mask would do the same, but child processes would inherit it.
    """
    signals: list[int] = []
    _handle_signals(lambda number, _: signals.append(number))
    try:
        yield
    finally:
        _handle_signals(_exit_on_signal)
        if signals:
            _exit_on_signal(signals[0], None)


def _latest_results(results: Path, name: str) -> dict[str, Result]:
    """Return the latest result of a part for each commit, with the most recent run first."""
    by_commit: dict[str, Result] = {}
    for path in sorted(results.glob(f"{name}/*/result.json"), reverse=True):
        result = Result(**json.loads(path.read_text()))
        by_commit.setdefault(result.commit, result)
    return by_commit


def _print_status(results: Path, commit: str) -> None:
    row = "{:<22}{:<13}{:<16}{}".format
    print("\n" + row("part", f"at {commit[:8]}", "last passed at", "that run"))
    for name in PARTS:
        by_commit = _latest_results(results, name)
        current = by_commit.get(commit)
        verdict = "not run" if current is None else current.verdict
        if last := next((r for r in (current, *by_commit.values()) if r and r.has_passed), None):
            counts = ", ".join(f"{n} {outcome}" for outcome, n in sorted(last.tests.items()))
            print(row(name, verdict, last.commit[:8], f"{last.duration_s / 60:.1f} min, {counts}"))
        else:
            print(row(name, verdict, "never", "").rstrip())


def _output(*command: str) -> str:
    process = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    if process.returncode != 0:
        sys.exit(f"error: `{' '.join(command)}` failed; see its message above")
    return process.stdout.strip()


if __name__ == "__main__":
    _handle_signals(_exit_on_signal)
    sys.exit(main(sys.argv[1:]))
