"""Random programs, configurations and accidents beside plain Python: see `random_jobs.py`."""

import pytest
from random_jobs import differences

pytestmark = pytest.mark.integration


def test_random_jobs() -> None:
    assert list(differences(seed=13, jobs=10)) == []
