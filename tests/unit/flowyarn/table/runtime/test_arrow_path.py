"""Agreement of vectorized and row-by-row evaluation on random queries."""

from __future__ import annotations

import pytest

from tests.support.sql import arrow_path
from tests.support.sql.dimensions import planted_difference
from tests.support.sql.stepwise import StepwiseQuery


def test_sum_of_doubles_that_cancel_out_is_a_double() -> None:
    with StepwiseQuery("SELECT SUM(v * 0.5E0) FROM a GROUP BY k", {}) as query:
        query.insert("a", *[(1, 3, 0), (1, -3, 0)] * 100)
    assert repr(query.changes) == "[(0.0, 0)]"


def test_random_queries_agree_on_rows_and_columns() -> None:
    assert [text for _, text in arrow_path.differences(1, 4) if text] == []


@pytest.mark.extended
@pytest.mark.parametrize("bug", arrow_path.BUGS)
def test_random_queries_find_planted_bug(bug: str) -> None:
    assert planted_difference("arrow", bug)
