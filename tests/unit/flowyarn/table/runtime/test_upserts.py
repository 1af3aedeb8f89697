from __future__ import annotations

import math
from operator import itemgetter
from typing import Any

import pytest

from flowyarn.datastream.operator_specs import BatchFunctionSpec
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.plan.traits import holds_for
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    UPDATE_AFTER,
    UPDATE_BEFORE,
    ChangelogSpec,
)
from flowyarn.table.runtime.stateful.function import Input, Signature
from flowyarn.table.runtime.stateful.upserts import SinkUpsertMaterializer
from flowyarn.testing import OperatorHarness

LATEST = """(SELECT id, customer, price FROM (
    SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY p DESC) AS n FROM orders) WHERE n = 1)"""


@pytest.mark.parametrize(
    ("query", "key", "expected"),
    [
        ("SELECT id, price FROM orders", [0], True),  # insert-only
        ("SELECT customer, COUNT(*) FROM orders GROUP BY customer", [0], True),
        ("SELECT CAST(customer AS BIGINT), COUNT(*) FROM orders GROUP BY customer", [0], True),
        ("SELECT MOD(customer, 9), COUNT(*) FROM orders GROUP BY customer", [0], False),
        ("SELECT customer, id, COUNT(*) FROM orders GROUP BY customer, id", [0], False),
        ("SELECT customer, id, COUNT(*) FROM orders GROUP BY customer, id", [1, 0], True),
        ("SELECT COUNT(*) FROM orders", [0], True),
        (f"SELECT * FROM {LATEST}", [0], True),
        (f"SELECT * FROM {LATEST}", [1], False),
        (f"SELECT o.id, c.name FROM {LATEST} o JOIN customers c ON o.customer = c.id", [0], False),
        (f"SELECT o.id, c.name FROM {LATEST} o LEFT JOIN customers c ON o.id = c.id", [0], True),
        (f"SELECT c.id, c.name FROM {LATEST} o JOIN customers c ON o.id = c.id", [0], True),
        (f"SELECT * FROM {LATEST} UNION ALL SELECT * FROM {LATEST}", [0], False),
    ],
)
def test_changes_of_a_key_count_as_ordered_only_if_one_subtask_emits_them_all(
    query: str, key: list[int], expected: bool
) -> None:
    tables = StreamTableEnvironment.create()
    options = "WITH ('connector' = 'datagen')"
    tables.execute_sql(
        f"CREATE TABLE orders (id INT, customer INT, price INT, p AS PROCTIME()) {options}"
    )
    tables.execute_sql(f"CREATE TABLE customers (id INT, name STRING) {options}")
    assert holds_for(tables.sql_query(query)._relation.traits.order, key) is expected


def test_upsert_materializer_handles_out_of_order_retraction() -> None:
    changes = ChangelogSpec(input_has_row_kind=True, output_has_row_kind=True, upsert_key=(0,))
    old, new = (1, "old", math.nan), (1, "new", 2.0)
    steps: list[tuple[tuple[Any, ...], int, list[Any]]] = [
        (old, INSERT, [(*old, INSERT)]),
        (new, INSERT, [(*new, UPDATE_AFTER)]),
        ((1, "old", float("nan")), DELETE, []),
        ((1, "forgotten", 0.0), DELETE, []),
        (new, UPDATE_BEFORE, [(*new, DELETE)]),
        (new, UPDATE_AFTER, [(*new, INSERT)]),
    ]
    types = [DataTypes.INT(), DataTypes.STRING(), DataTypes.DOUBLE()]
    function = SinkUpsertMaterializer(Signature([Input(types, [0], True)], types, changes))
    spec = BatchFunctionSpec(function=function, latency_ms=0, size=1)
    with OperatorHarness(spec, keys=(itemgetter(0),)) as harness:
        for row, kind, expected in steps:
            before = len(harness.records)
            harness.process_element((*row, kind))
            assert repr(harness.records[before:]) == repr(expected)
