"""Coverage by package."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from pathlib import Path

from coverage import Coverage

from tests.runner.stages import ROOT


def pytest_launcher(run: Path) -> list[str]:
    """Return the Python arguments that start pytest under coverage measurement."""
    options = [f"--rcfile={ROOT / 'setup.cfg'}", f"--data-file={run / 'coverage'}"]
    return ["-m", "coverage", "run", *options, "-m", "pytest"]


def print_report(run: Path) -> None:
    """Combine the data of all processes into `.coverage`, and print a table of packages."""
    coverage = Coverage(data_file=ROOT / ".coverage", config_file=ROOT / "setup.cfg")
    coverage.set_option("run:parallel", False)
    coverage.combine([str(path) for path in run.glob("coverage.*")])
    coverage.save()
    coverage.json_report(outfile=str(run / "report.json"), ignore_errors=True)

    packages: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for path, details in json.loads((run / "report.json").read_text())["files"].items():
        counts = {key: value for key, value in details["summary"].items() if type(value) is int}
        packages[".".join(Path(path.removeprefix("engine/")).parent.parts[:2])].update(counts)
    rows = [*sorted(packages.items()), ("total", sum(packages.values(), Counter[str]()))]

    print(f"\n{'package':<30}{'statements':>11}{'covered':>9}{'branches':>10}{'covered':>9}")
    for name, row in rows:
        lines = _percentage(row["covered_lines"], row["num_statements"])
        branches = _percentage(row["covered_branches"], row["num_branches"])
        print(
            f"{name:<30}{row['num_statements']:>11}{lines:>9}{row['num_branches']:>10}{branches:>9}"
        )
    print("Missing lines: .venv/bin/coverage report (or: html)")


def _percentage(part: int, total: int) -> str:
    return f"{100 * part // total} %" if total else "-"
