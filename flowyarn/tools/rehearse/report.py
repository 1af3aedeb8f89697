"""The report of `flow rehearse`, which compares dry runs of a job's old and new versions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import click

from flowyarn.errors import UsageError
from flowyarn.system.text import printable
from flowyarn.tools.rehearse.diff import Differences
from flowyarn.tools.rehearse.runner import RehearsalResult
from flowyarn.tools.rehearse.spec import ROWS_SUFFIX
from flowyarn_engine.entrypoint.job_state import open_windows

#: The names of the three runs of `flow rehearse`, in order. The old version runs twice ("old" and
#: "again"), so that nondeterministic output is not reported as a change.
RUNS: Final = ("old", "again", "new")


def show_costs(outcomes: Mapping[str, RehearsalResult]) -> None:
    """Print each version's resource usage and the number of records that caused errors."""
    click.echo(f"{'':8}{'CPU':>10}{'memory':>10}{'state':>11}{'errors':>8}")
    for name in ("old", "new"):
        outcome = outcomes[name]
        state_bytes = sum(report.state_bytes for report in outcome.notes)
        errors = ", ".join(f"{count:,} {error}" for error, count in outcome.errors.most_common(3))
        line = (
            f"{name:8}{outcome.total('cpu_s'):>8.2f} s{_size(outcome.total('memory_bytes')):>10}"
            f"{_size(state_bytes):>11}{outcome.errors.total():>8,}  {errors}"
        )
        click.echo(printable(line.rstrip()))


def _size(size_bytes: float) -> str:
    for unit, unit_bytes in (("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10)):
        if size_bytes >= unit_bytes:
            return f"{size_bytes / unit_bytes:.1f} {unit}"
    return f"{size_bytes:.0f} B"


def show_rows(directory: Path, by: Sequence[str]) -> bool:
    """Print how each sink's output differs between the old and new versions of the job.

    Returns:
        Whether there are any differences.

    Raises:
        UsageError: If there are differences and no differing row has one of the fields in `by`.
    """
    names = sorted(
        {path.name for run in RUNS for path in (directory / run).glob(f"*{ROWS_SUFFIX}")}
    )
    diffs_by_sink: dict[str, Differences] = {}
    for name in names:
        runs = [directory / run / name for run in RUNS]
        lines = [path.read_text("utf-8").splitlines() if path.exists() else [] for path in runs]
        diffs_by_sink[name.removesuffix(ROWS_SUFFIX)] = Differences(lines, by)
    seen_fields = set().union(*(diff.seen_fields for diff in diffs_by_sink.values()))
    if any(diffs_by_sink.values()) and (missing := set(by) - seen_fields):
        raise UsageError(f"--key: no row has a field named {', '.join(sorted(missing))}")
    for sink, differences in diffs_by_sink.items():
        click.echo()
        for line in differences.describe(sink):
            click.echo(printable(line))
    return any(diffs_by_sink.values())


def show_open_windows(savepoint: str) -> None:
    """Print the windows that were already open when the savepoint was taken.

    These windows contain records that the job's old version processed. Their results may therefore
    understate the differences between the old and new versions.
    """
    if lines := list(open_windows(savepoint)):
        click.echo(
            "\nThese windows were already open and contain records processed by the old version:"
        )
        for line in lines:
            click.echo(printable(f"  {line}"))
