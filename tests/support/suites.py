"""Pytest plugin that assigns every test to one suite and selects suites with `--suites`.

CONTRIBUTING.md describes the suites.
"""

from __future__ import annotations

import os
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
    callspec = getattr(item, "callspec", None)
    case_index = max(callspec.indices.values(), default=0) if callspec else 0
    return any(_applies(case_index, **marker.kwargs) for marker in item.iter_markers(name))


def _applies(case_index: int, after: int = 0, except_every: int | None = None) -> bool:
    """Exempt the first `after` cases, and the cases whose index is a multiple of `except_every`."""
    return case_index >= after and (except_every is None or case_index % except_every != 0)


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
