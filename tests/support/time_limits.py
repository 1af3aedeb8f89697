"""Pytest plugin that records durations for `scripts/bench time-limits`.

A test never fails because an operation was slow. If the speed is a guarantee, the test records the
duration and its limit in the JUnit report, and the benchmark compares them on an idle machine.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest


class TimeLimit:
    """The value of the `time_limit` fixture."""

    def __init__(self, test: pytest.Item) -> None:
        self._test = test

    def record(self, operation: str, duration_s: float, limit_s: float) -> None:
        """Record that `operation` took `duration_s`, and must take less than `limit_s`."""
        value = json.dumps([operation, duration_s, limit_s])
        self._test.user_properties.append(("time_limit", value))

    @contextmanager
    def measure(self, operation: str, limit_s: float) -> Iterator[None]:
        """Record the wall time of a `with` block."""
        started_s = time.monotonic()
        yield
        self.record(operation, time.monotonic() - started_s, limit_s)


@pytest.fixture
def time_limit(request: pytest.FixtureRequest) -> TimeLimit:
    """A recorder of durations that have a limit."""
    return TimeLimit(request.node)


def pytest_itemcollected(item: pytest.Item) -> None:
    if "time_limit" in getattr(item, "fixturenames", ()):
        item.add_marker(pytest.mark.timed)
