"""Pytest plugin that assigns every test to one suite and selects suites with `--suites`.

CONTRIBUTING.md describes the suites.
"""

from __future__ import annotations

import os
import re
from collections.abc import Generator
from pathlib import Path
from typing import TypeVar

import pytest
from requirements import PYTHON_ONLY_VARIABLE
from server_pool import servers_of

_TESTS = Path(__file__).parents[1]
_PYTHON_ONLY = ("core", "slow")
_SUITES_BY_DIRECTORY = {
    "e2e": "hadoop",
    "kubernetes": "kubernetes",
    "network": "network",
    "sanitizers": "sanitizers",
}

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)


def suite_of(item: pytest.Item) -> str:
    """Return the name of a test's suite."""
    if _is_marked(item, "extended"):
        return "extended"
    for directory, suite in _SUITES_BY_DIRECTORY.items():
        if item.path.is_relative_to(_TESTS / directory):
            return suite
    if item.get_closest_marker("external") or servers_of(item):
        return "external"
    return "slow" if _is_marked(item, "slow") else "core"


def _is_marked(item: pytest.Item, name: str) -> bool:
    """Return whether a marker applies to a test, or to this case of a parametrized test."""
    return any(
        not any(_has_name(item, pattern) for pattern in marker.kwargs.get("except_for", ()))
        for marker in item.iter_markers(name)
    )


def _has_name(item: pytest.Item, pattern: str) -> bool:
    """Return whether the ID of a parametrized case matches a pattern, in which `*` is any text."""
    expression = ".*".join(map(re.escape, pattern.split("*")))
    return hasattr(item, "callspec") and re.fullmatch(expression, item.callspec.id) is not None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, object, object]:
    """Check the markers here, where a function's cases are complete even if the user names one."""
    collected = yield
    if isinstance(collected, list) and collected:
        for marker in collected[0].iter_markers():
            if marker.name in ("slow", "extended") and (problem := _problem(marker, collected)):
                pytest.fail(f"{collected[0].originalname}: {marker.name}: {problem}", pytrace=False)
    return collected


def _problem(marker: pytest.Mark, cases: list[pytest.Function]) -> str | None:
    """Describe why a marker could select other cases than its author intended, or return None."""
    patterns = marker.kwargs.get("except_for", [])
    if marker.args or marker.kwargs.keys() - {"except_for"} or not isinstance(patterns, list):
        return 'the only argument is a list of case IDs, as in except_for=["hashmap-1"]'
    for pattern in patterns:
        if not any(_has_name(case, pattern) for case in cases):
            return f"no case has the ID {pattern!r}; list the IDs with --collect-only"
        # For a value without a name, pytest appends the position to the parameter's name.
        numbered = "|".join([*cases[0].callspec.params, "<lambda>"])
        if re.search(rf"(^|-)({numbered})\d+($|-)", pattern):
            return f"the ID {pattern!r} depends on the case's position; name the case with id="
    return None


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suites", help="comma-separated names of the suites to run (default: all)")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (names := config.getoption("suites")) is not None:
        selected = set(names.split(","))
        config.hook.pytest_deselected(items=[i for i in items if suite_of(i) not in selected])
        items[:] = [item for item in items if suite_of(item) in selected]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    with pytest.MonkeyPatch.context() as patch:
        if suite_of(item) in _PYTHON_ONLY and not item.config.getoption("record_flink"):
            patch.setenv(PYTHON_ONLY_VARIABLE, "1")
            patch.setenv("PIP_NO_INDEX", "1")
            patch.setenv("PATH", f"{_TESTS / 'support' / 'no_java'}:{os.environ['PATH']}")
        else:
            patch.delenv(PYTHON_ONLY_VARIABLE, raising=False)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _check_skip_reason((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _check_skip_reason((yield))


def _check_skip_reason(report: Report) -> Report:
    """Turn a skip into a failure if its reason does not name a missing requirement."""
    if report.skipped and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith("needs "):
            report.outcome = "failed"
            report.longrepr = f'a skip reason must start with "needs ", got {reason!r}'
    return report
