"""Tests for the documentation of the built-in functions in `reference.toml`."""

from __future__ import annotations

import re
from collections import Counter

import pytest

from flowyarn.table import EnvironmentSettings, TableEnvironment, connectors
from flowyarn.table.binder.grouping import _WINDOW_PARTS, GROUP_WINDOWS
from flowyarn.table.binder.source_binder import _WINDOW_ARGUMENTS
from flowyarn.table.functions.aggregates import AGGREGATES
from flowyarn.table.functions.analytic import ANALYTIC_FUNCTIONS
from flowyarn.table.functions.reference import Example, categories, entries
from flowyarn.table.functions.registry import built_ins

ENTRIES = [entry for category in categories() for entry in category.entries]
EXAMPLES = [example for entry in ENTRIES for example in entry.examples]

#: The registry's names for `row.field`, `array[index]` and `-number`. Names that start with "$" are
#: also internal.
INTERNAL = {"FIELD", "ITEM", "NEGATE"}
REGISTERED = {
    *[name for name in built_ins() if name not in INTERNAL and not name.startswith("$")],
    *AGGREGATES,
    *ANALYTIC_FUNCTIONS,
    *_WINDOW_ARGUMENTS,
    *[f"{window}_{part}" for window in GROUP_WINDOWS for part in _WINDOW_PARTS],
}
#: Names that only the parser or the binder knows, and that no example spells out.
SYNTAX = {
    "[]": "SELECT ARRAY[1][1]",
    "GROUPING_ID": "SELECT GROUPING_ID(x) FROM (VALUES (1)) AS t(x) GROUP BY ROLLUP (x)",
    "SOME": "SELECT 1 > SOME (SELECT x FROM (VALUES (1)) AS t(x))",
}
#: Deterministic functions whose examples need a table with event time, and so have no result.
NEED_A_STREAM = {"MATCH_ROWTIME", "SOURCE_WATERMARK"}


@pytest.fixture
def tables() -> TableEnvironment:
    environment = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    environment.get_config().set_local_timezone("UTC")
    environment.get_config().set("parallelism.default", "1")
    return environment


def mentions(sql: str, name: str) -> bool:
    return re.search(rf"\b{name}\b" if name[0].isalpha() else re.escape(name), sql) is not None


def test_every_registered_function_has_an_entry():
    assert REGISTERED - entries().keys() == set()


def test_every_documented_name_exists(tables):
    for name in entries().keys() - REGISTERED - SYNTAX.keys():
        assert any(mentions(example.sql, name) for example in entries()[name].examples), name
    for query in SYNTAX.values():
        tables.sql_query(query)


def test_no_name_has_two_entries():
    counts = Counter(name for entry in ENTRIES for name in entry.names)
    assert [name for name, count in counts.items() if count > 1] == []


def test_entries_have_signature_description_and_example():
    for entry in ENTRIES:
        name = entry.names[0]
        assert f"`{name}" in entry.description and entry.description.endswith("."), name
        assert entry.signatures and entry.examples, name
        assert entry.kind == "AGGREGATE" or name not in (*AGGREGATES, *ANALYTIC_FUNCTIONS), name
        for alias in entry.names[1:]:
            assert mentions(" ".join(entry.signatures), alias), alias
        if name != "[]":
            assert all(
                any(mentions(example.sql, alias) for alias in entry.names)
                for example in entry.examples
            ), name


def test_examples_of_deterministic_functions_have_a_result():
    for entry in ENTRIES:
        name = entry.names[0]
        is_volatile = name in built_ins() and built_ins()[name].volatile >= 0
        if not (is_volatile or name.endswith("PROCTIME") or name in NEED_A_STREAM):
            assert all(example.rows for example in entry.examples), name


def test_expression_examples_return_documented_results(tables):
    examples = [example for example in EXAMPLES if example.is_expression]
    columns = ", ".join(f"CAST(({example.sql}) AS STRING)" for example in examples)
    with tables.execute_sql(f"SELECT {columns}").collect() as rows:
        (row,) = rows
    for example, value in zip(examples, row, strict=True):
        if example.rows:
            assert Example(example.sql, ("NULL" if value is None else value,)) == example


@pytest.mark.extended
def test_query_examples_return_documented_results(tables):
    examples = [example for example in EXAMPLES if example.rows and not example.is_expression]
    queries = []
    for index, example in enumerate(examples):
        width = len(tables.sql_query(example.sql).get_schema().get_field_names())
        columns = ", ".join(f"c{column}" for column in range(width))
        queries.append(
            f"SELECT {index}, CAST(ROW({columns}) AS STRING) FROM ({example.sql}) AS q({columns})"
        )
    with tables.execute_sql(" UNION ALL ".join(queries)).collect() as rows:
        results = [(examples[index].sql, row[1:-1]) for index, row in rows]
    expected = [(example.sql, row) for example in examples for row in example.rows]
    assert sorted(results) == sorted(expected)


def test_query_examples_without_results_can_be_planned(monkeypatch):
    monkeypatch.setattr(connectors, "has_watermarks", lambda table: True)
    tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    create = "CREATE TABLE {} (amount INT, ts TIMESTAMP(3), {}) WITH ('connector' = 'datagen')"
    tables.execute_sql(create.format("orders", "WATERMARK FOR ts AS ts"))
    for index, example in enumerate(EXAMPLES):
        if example.is_ddl_clause:
            tables.execute_sql(create.format(f"t{index}", example.sql))
            tables.explain_sql(f"SELECT * FROM t{index}")
        elif not example.rows and not example.is_expression:
            tables.explain_sql(example.sql)
