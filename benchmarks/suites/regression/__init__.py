"""CPU time of `datastream`, `nexmark` and the jobs of jobs.py, relative to an earlier commit."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from benchmarks import ROOT, data, measure
from benchmarks.options import Options
from benchmarks.results import BASELINE, FLOWYARN, BenchmarkError, Series
from benchmarks.suites import datastream, nexmark
from benchmarks.suites.nexmark.queries import QUERIES
from benchmarks.suites.regression import jobs

_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "flowyarn", "baseline")


def run(options: Options) -> Iterator[Series]:
    """Run each program with both commits at the same time, on one core."""
    assert options.baseline
    job_names = [*datastream.JOBS, *jobs.JOBS]
    names = options.cases([*job_names, *QUERIES], quick=[*job_names, "q5"])
    scale = 0.02 if options.quick else 1
    packages = install_commit(options.baseline)
    for name in names:
        if job := datastream.JOBS.get(name):
            title, program, path = job.title, datastream.PROGRAM, job.input(job.millions * scale)
        elif name in jobs.JOBS:
            title, _ = jobs.JOBS[name]
            program, path = Path(jobs.__file__), data.readings(0.5 * scale)
        else:
            title, program, path = f"Nexmark {name}", nexmark.PROGRAM, data.auctions(scale)
        pair = [Series(title, system, {"cpu": []}) for system in (FLOWYARN, BASELINE)]
        with tempfile.TemporaryDirectory() as directory:
            copy = Path(directory, program.name)
            copy.write_text(_adapted(program.read_text(), packages))
            runs = [
                partial(measure.run, [sys.executable, program, name, path]),
                partial(measure.run, [sys.executable, copy, name, path], PYTHONPATH=str(packages)),
            ]
            for _ in range(options.rounds):
                for series, cost in zip(pair, measure.run_on_one_core(runs), strict=True):
                    series.values["cpu"].append(cost.cpu_s)
        yield from pair


def install_commit(commit: str) -> Path:
    """Build a commit once, and return the directory to put on PYTHONPATH."""
    packages = _CACHE / f"{commit}-{sys.implementation.cache_tag}"
    if not packages.exists():
        part = packages.with_suffix(".part")
        shutil.rmtree(part, ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target"]
        subprocess.run([*pip, str(part), f"git+{ROOT.as_uri()}@{commit}"], check=True)
        # pip skips the optional extension silently, which would make the baseline slower.
        if any(ROOT.glob("flowyarn/*/kernel.*.so")) != any(part.glob("flowyarn/*/kernel.*.so")):
            raise BenchmarkError("only one of the two commits has the compiled extension")
        part.rename(packages)
    return packages


def _adapted(program: str, packages: Path) -> str:
    """Point a program's text to the baseline's module of `DiscardingSink`."""
    [path] = packages.glob("flowyarn/*/discard.py")
    return program.replace("flowyarn.io.discard", f"flowyarn.{path.parent.name}.discard")
