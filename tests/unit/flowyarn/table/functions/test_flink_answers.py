"""Tests that SQL functions return Flink's recorded answers. See tests/flink/README.md."""

from __future__ import annotations

import re
from decimal import Decimal

import pytest

from flowyarn.errors import SqlError
from flowyarn.table.functions.analytic import function_names
from tests.flink.cases import DIRECTORY, Case, areas, read_answers, read_cases, read_differences
from tests.flink.comparison import matches, mismatches, problems

#: Functions whose results cannot be recorded.
NONDETERMINISTIC = {
    "CURRENT_DATE",
    "CURRENT_ROW_TIMESTAMP",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURRENT_WATERMARK",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "NOW",
    "PROCTIME",
    "UUID",
}
#: The registry's names for `row.field`, `array[index]` and `-number`.
OPERATORS = {"FIELD", "ITEM", "NEGATE"}


@pytest.mark.parametrize(
    "area",
    [
        pytest.param(area, marks=pytest.mark.slow if area == "aggregates" else ())
        for area in areas()
    ],
)
def test_results_match_flink(area: str) -> None:
    reports = problems(area)
    assert not reports, "\n".join(reports)


def test_corpus_covers_every_function() -> None:
    text = " ".join(sql for area in areas() for sql, _ in read_answers(area))
    words = set(re.findall(r"\w+", re.sub(r"'[^']*'", "", text)))
    missing = {name for name in function_names() if not words.issuperset(name.split())}
    assert missing - NONDETERMINISTIC - OPERATORS == set()


def test_declared_differences_are_the_ones_in_the_corpus() -> None:
    names = {name for area in areas() for case in read_cases(area) for name in case.differences}
    for path in (DIRECTORY.parent / "integration" / "conformance").glob("*.py"):
        # The `like_flink` fixture rejects an ID that is not declared.
        strings = re.findall(r'"([\w-]+)"', path.read_text("utf-8"))
        names.update(read_differences().keys() & strings)
    assert names == set(read_differences())


def test_compatibility_page_lists_every_difference() -> None:
    page = (DIRECTORY.parents[1] / "docs/project/flink-compatibility.md").read_text("utf-8")
    missing = [name for name in read_differences() if f"| `{name}` |" not in page]
    assert not missing, "run scripts/generate"


@pytest.mark.parametrize(
    ("value", "recorded"),
    [
        (True, 1),
        (0.0, -0.0),
        (1.0, "NaN"),
        (Decimal("1.5"), "1.50"),
        ([1], [1, None]),
        ({"a": 1}, [["a", 2]]),
        (None, {"error": "ArithmeticException"}),
        (ValueError(), {"error": "ArithmeticException"}),
        (SqlError("division by zero"), None),
    ],
)
def test_comparison_distinguishes_similar_values(value: object, recorded: object) -> None:
    assert not matches(value, recorded)


def test_comparison_reports_type_and_value() -> None:
    reported = mismatches(Case("1 + 1"), {"type": "BIGINT", "values": [3]})
    assert [mismatch.places for mismatch in reported] == [("all", "type"), ("all", "1")]
