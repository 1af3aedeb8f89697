"""The durations that tests record with the `time_limit` fixture, compared with their limits.

Tests must pass on a slow machine, so they do not assert these limits. This suite runs them one at
a time. Most limits are for the recovery from a network fault, and their tests need root.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from benchmarks import ROOT
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, BenchmarkError, Section, Series
from tests.runner.reports import Case, read_cases


def run(options: Options) -> Iterator[Series]:
    """Run the timed tests of the selected directories in `tests/`."""
    directories = options.cases(["unit", "integration", "e2e", "network"], quick=["unit"])
    if not options.includes(FLOWYARN):
        return
    for directory in directories:
        by_title: dict[str, Series] = {}
        for _ in range(options.rounds):
            for title, duration_s, limit_s in _durations(_run_timed_tests(directory)):
                empty = Series(title, FLOWYARN, {"seconds": [], "limit": []}, is_checked=True)
                values = by_title.setdefault(title, empty).values
                values["seconds"].append(duration_s)
                values["limit"].append(limit_s)
        yield from by_title.values()


def missed_targets(section: Section) -> Iterator[str]:
    """Yield each duration that reached its limit."""
    for series in section.series:
        for seconds, limit in zip(series.values["seconds"], series.values["limit"], strict=True):
            if seconds >= limit:
                yield f"{series.case} took {seconds:.2f} s (target: less than {limit:.2f} s)"


def _run_timed_tests(directory: str) -> list[Case]:
    with tempfile.TemporaryDirectory() as reports:
        command = ["scripts/test", "--all", "--suite", "extended", "--reports", reports]
        command += [f"tests/{directory}", "-m", "timed", "-n0"]
        if subprocess.run(command, cwd=ROOT, stdout=sys.stderr).returncode != 0:
            raise BenchmarkError(f"a timed test in tests/{directory} failed; see the output above")
        return [case for report in Path(reports).glob("*.xml") for case in read_cases(report)]


def _durations(cases: list[Case]) -> Iterator[tuple[str, float, float]]:
    """Yield the title, the duration and the limit of each recorded operation."""
    for case in cases:
        if case.outcome == "skipped":
            raise BenchmarkError(f"{case.file} {case.skip_reason}")
        for name, value in case.properties:
            if name == "time_limit":
                operation, duration_s, limit_s = json.loads(value)
                yield f"{case.name}: {operation}", duration_s, limit_s
