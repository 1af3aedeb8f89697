"""Tests for the vectorized, stateful operators as parts of a query."""

from __future__ import annotations

import time

from flowyarn.table.runtime.operators.changelog import DELETE
from tests.support.sql.stepwise import StepwiseQuery


def test_join_handles_unknown_retractions_in_linear_time() -> None:
    sql = "SELECT * FROM (SELECT k, CAST(v AS DOUBLE) AS x FROM c) AS c JOIN d ON c.k = d.k"
    with StepwiseQuery(sql, {}) as query:
        changes = [(DELETE, key, key, 0) for key in range(24_000)]
        started_s = time.process_time()
        query.change("c", *changes)
        # Comparing each row with all earlier rows of the batch takes about 20 s.
        assert time.process_time() - started_s < 5
