"""Agreement of vectorized and row-by-row evaluation on random queries."""

from __future__ import annotations

import pyarrow as pa
import pytest

from flowyarn.table import DataTypes
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.evaluation.types import record_type
from flowyarn.table.runtime.operators.aggregation import Aggregator
from flowyarn.table.runtime.vectorized.local_aggregate import LocalAggregate
from tests.support.sql import arrow_path
from tests.support.sql.dimensions import planted_difference


def test_local_sum_of_doubles_that_cancel_out_is_a_double() -> None:
    types = [DataTypes.INT(), DataTypes.DOUBLE()]
    sums = (Aggregate("SUM", (1,), types[1]),)
    batch = pa.record_batch({"k": [1, 1], "v": [1.5, -1.5]})
    partials = LocalAggregate(record_type(types), 1, sums, None, None).of_columns([batch])
    assert partials and repr(Aggregator(sums, False).results(partials[0].group)) == "(0.0,)"


def test_random_queries_agree_on_rows_and_columns() -> None:
    assert [text for _, text in arrow_path.differences(1, 4) if text] == []


@pytest.mark.slow
@pytest.mark.parametrize("bug", arrow_path.BUGS)
def test_random_queries_find_planted_bug(bug: str) -> None:
    assert planted_difference("arrow", bug)
