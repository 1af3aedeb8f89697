"""Tests for the vectorized evaluation of every operator on pairs of edge-case values.

Each evaluation must either match Python bit for bit or be rejected. The correctness of vectorized
evaluation relies on these tests, so add an entry to `FORMS` for every newly supported construct.
"""

from __future__ import annotations

import itertools
from collections import Counter
from typing import Any

import pyarrow as pa
import pytest
from expression_forms import bits, functions_of, rows_of

from flowyarn.expressions.columns import evaluate
from flowyarn.expressions.from_function import UnsupportedFunction, expression_of
from flowyarn.expressions.values import NotVectorizable, RowFallbackRequired, read_column

INTEGERS = [0, 1, -1, 2, 3, 7, -5, 10, 2**31, 2**53, 2**53 + 1, -(2**53) - 1, 2**62]
INTEGERS += [2**63 - 1, -(2**63)]
FLOATS = [0.0, -0.0, 1.0, -1.0, 0.5, 1.8, -3.25, 1e16, 1e308, -1e308, 5e-324, 0.1]
FLOATS += [float("inf"), float("-inf"), float("nan"), 9007199254740993.0]
TEXTS = ["", "a", "b", "GET", "ab", "ß", "É", "é", "\x1c", "10", "İ", "\U0001f600", "\uffff"]

FORMS = """
a + b | a - b | a * b | a / b | a // b | a % b | -a | abs(a) | float(a) | int(a) | len(a)
a < b | a <= b | a > b | a >= b | a == b | a != b | 0 < a < b | a < b < 5 | a in (b, 1)
a not in (1, 2) | a in ('a', 'GET') | 'a' < a | a >= 'b' | a + 'x' | 'x' + a 
a == 1 | a != 0.5 | 2 > a | 0.5 < a
max(a, b) | min(a, b) | max(a, 0) | max(0.0, a) | min(a, 1) | max(1, 2)
a and b | a or b | not a | not (a and b) | a and a / b | a or b / a | b and a % b > 0
a if a > b else b | b if not a else a | a if a else b | a / b if b else 0.0 | a // b if b else 0
a if a > 1 else 'x' | 1 if a > b else 0 | 'yes' if a > b else 'no' | True if a else a > b
a * 1.8 + 32.0 | a * 2 | a / 3 | 3 / a | 7 % a | a % 7 | a % -7 | a // -2 | 10 // a | a - 0.1
(a, b) | (a, 1, b > a) | (a, b)[1] | (a, (b, a))[1][0] | 1.5 | 'text' | True | 2 * 3
9223372036854775807 + a | a + b * a | (a + b) * (a - b) | -(-a) | a % 0 | a / 0.0 
2 ** a | OUTER * a | OUTER + OUTER
""".replace("\n", " | ").split(" | ")

NO_EXPRESSIONS = ("2 ** a", "a in (b, 1)")


@pytest.fixture(scope="module")
def functions(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """Return a lambda for each expression in `FORMS`, loaded from a source file."""
    forms = [form.strip() for form in FORMS if form.strip()]
    return functions_of(tmp_path_factory.mktemp("forms") / "forms.py", forms)


COLUMNS = {
    "int": (INTEGERS, pa.int64()),
    "float": (FLOATS, pa.float64()),
    "str": (TEXTS, pa.string()),
    "bool": ([True, False], pa.bool_()),
}


@pytest.mark.extended(except_for=["int-int"])
@pytest.mark.parametrize(
    ("left", "right"),
    [*itertools.product(("int", "float"), repeat=2), ("str", "str"), ("bool", "bool")],
)
def test_vectorized_operators_match_python_on_all_value_pairs(
    functions: dict[str, Any], left: str, right: str
) -> None:
    seen: Counter[str] = Counter()
    pairs = list(itertools.product(COLUMNS[left][0], COLUMNS[right][0]))
    for form, function in functions.items():
        if form in NO_EXPRESSIONS:
            with pytest.raises(UnsupportedFunction):
                expression_of(function)
            continue
        expression = expression_of(function)
        for a, b in pairs:
            arguments = [
                read_column(pa.array([a], COLUMNS[left][1])),
                read_column(pa.array([b], COLUMNS[right][1])),
            ]
            try:
                [actual] = rows_of(evaluate(expression, function, arguments, 1), 1)
            except (NotVectorizable, RowFallbackRequired):
                seen["refused"] += 1
                continue
            seen["given"] += 1
            assert bits(actual) == bits(function(a, b)), f"{form} of {a!r} and {b!r}"
    assert seen["given"] > len(pairs) * 10


@pytest.mark.parametrize("kinds", [("int", "int"), ("float", "int"), ("str", "str")])
def test_vectorized_operators_match_python_on_batches(
    functions: dict[str, Any], kinds: tuple[str, str]
) -> None:
    """Results of records that take different branches are merged in their original order."""
    small = {"int": [0, 1, -2, 3, 5], "float": [0.0, -0.0, 1.5, -2.5, 3.0], "str": TEXTS[:5]}
    pairs = list(itertools.product(small[kinds[0]], small[kinds[1]]))
    columns = [
        pa.array(list(values), COLUMNS[kind][1])
        for values, kind in zip(zip(*pairs, strict=True), kinds, strict=True)
    ]
    vectorized = 0
    for form, function in functions.items():
        if form in NO_EXPRESSIONS:
            continue
        arguments = list(map(read_column, columns))
        try:
            actual = evaluate(expression_of(function), function, arguments, len(pairs))
        except (NotVectorizable, RowFallbackRequired):
            continue
        vectorized += 1
        expected = [function(a, b) for a, b in pairs]
        assert list(map(bits, rows_of(actual, len(pairs)))) == list(map(bits, expected)), form
    assert vectorized > 15
