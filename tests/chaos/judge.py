"""Verification that a job wrote each record exactly once and left no other files."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tests.chaos import functions_answers, times_answers
from tests.chaos.answers import Outputs
from tests.chaos.records import records

#: The output checks for each job file in this directory.
JOBS: Final = {
    "times_job.py": times_answers.CHECKS,
    "functions_job.py": functions_answers.CHECKS,
}


def problems(job: str, out: Path, count: int) -> list[str]:
    """Return the problems in a job's output for `count` input records, or an empty list."""
    hidden = [str(path) for path in out.rglob("*") if path.name.startswith((".", "_"))]
    findings = [f"left behind: {path}" for path in hidden]
    all_records = list(records(count))
    for check in JOBS[job]:
        findings += [f"{check.__name__}: {problem}" for problem in check(all_records, Outputs(out))]
    return findings
