"""Tests that compare random jobs, configurations and failures with plain Python.

See `random_jobs.py`.
"""

import pytest
from random_jobs import differences

pytestmark = [pytest.mark.integration, pytest.mark.extended]


def test_randomly_generated_jobs_give_the_same_results_as_plain_python() -> None:
    assert list(differences(seed=13, jobs=10)) == []
