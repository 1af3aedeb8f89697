"""Skips the `network` suite on a machine that cannot create hosts."""

from __future__ import annotations

import pytest
from hosts import missing_requirements


@pytest.fixture(scope="session", autouse=True)
def namespaces() -> None:
    if (missing := missing_requirements()) is not None:
        pytest.skip(missing)
