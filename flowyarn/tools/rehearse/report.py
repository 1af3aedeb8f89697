"""What `flow rehearse` shows when all runs are over."""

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

#: The names of the runs, in order. The old version runs twice, to tell noise from changes.
RUNS: Final = ("old", "again", "new")


def show_costs(outcomes: Mapping[str, RehearsalResult]) -> None:
    """Show what the versions have cost, and on how many records their functions have failed."""
    click.echo(f"{'':8}{'CPU':>10}{'memory':>10}{'state':>11}{'errors':>8}")
    for name in ("old", "new"):
        outcome = outcomes[name]
        state_bytes = sum(one.state_bytes for one in outcome.notes)
        errors = ", ".join(f"{count:,} {what}" for what, count in outcome.errors.most_common(3))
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
    """Show how the rows of each sink differ; whether they do.

    Raises:
        UsageError: no row has one of the fields.
    """
    names = sorted(
        {path.name for run in RUNS for path in (directory / run).glob(f"*{ROWS_SUFFIX}")}
    )
    found: dict[str, Differences] = {}
    for name in names:
        runs = [directory / run / name for run in RUNS]
        lines = [path.read_text("utf-8").splitlines() if path.exists() else [] for path in runs]
        found[name.removesuffix(ROWS_SUFFIX)] = Differences(lines, by)
    met = set().union(*(one.met for one in found.values()))
    if any(found.values()) and (missing := set(by) - met):
        raise UsageError(f"--key: no row has a field {', '.join(sorted(missing))}")
    for sink, differences in found.items():
        click.echo()
        for line in differences.describe(sink):
            click.echo(printable(line))
    return any(found.values())


def show_open_windows(savepoint: str) -> None:
    """Name the windows whose rows may differ less than they will later."""
    if lines := list(open_windows(savepoint)):
        click.echo("\nWindows that were open already have records as the old version took them:")
        for line in lines:
            click.echo(printable(f"  {line}"))
