"""Tests for converting functions to expressions and for rejecting unsupported functions."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from flowyarn.expressions import from_function
from flowyarn.expressions.from_function import UnsupportedFunction, expression_of
from flowyarn.expressions.tree import Argument, Binary, Constant, Expression, Field


def doubled(record):
    """Return twice the first field."""
    return record[0] * 2


def test_single_return_function_is_converted_to_expression() -> None:
    expected = Expression(1, Binary("*", Field(Argument(0), 0), Constant(2)))
    assert expression_of(doubled) == expected
    assert expression_of(lambda record: record[0] * 2) == expected


def test_lambdas_on_same_line_are_distinguished() -> None:
    first, second = (lambda a: a[0]), (lambda a: a[1])
    assert expression_of(first).result == Field(Argument(0), 0)
    assert expression_of(second).result == Field(Argument(0), 1)


def test_function_is_not_converted_to_an_expression_if_its_source_file_has_changed(
    tmp_path: Path,
) -> None:
    import linecache

    path = tmp_path / "job.py"
    path.write_text("total = lambda a, b: a + b\n")
    names: dict[str, Any] = {}
    exec(compile(path.read_text(), str(path), "exec", dont_inherit=True), names)
    function = names["total"]
    assert expression_of(function).parameters == 2
    path.write_text("total = lambda a, b: a - b\n")
    linecache.clearcache()
    from_function._compiled.cache_clear()
    with pytest.raises(UnsupportedFunction, match="source has changed"):
        expression_of(function)


total = last = 0


def changes_later(line):
    total = 0
    for _ in line.split():
        total = total + 1
        yield total


def reads_before(line):
    for word in line.split():
        pair = last + word  # noqa: F823
        last = word  # noqa: F841
        yield pair


def yields_twice(line):
    yield line
    yield line


def leaves_a_loop(line):
    for word in line.split():
        if word == "end":
            return
        yield word


def may_return_nothing(line):
    if line:
        return line


@pytest.mark.parametrize(
    ("function", "reason"),
    [
        (lambda a: print(a), r"print\(\) in line"),
        (lambda a: a.split(a), r"a\.split\(\) in line"),
        (lambda a: {a}, "Set in line"),
        (lambda a: [a, a], "a list of 2 elements in line"),
        (lambda a: (a, [a for _ in a]), "ListComp in line"),
        (lambda a: [b for b, _ in a], r"\(b, _\) in line"),
        (changes_later, "total = in line"),
        (reads_before, "unassigned variable last in line"),
        (yields_twice, "Expr in line"),
        (leaves_a_loop, "Expr in line"),
        (may_return_nothing, "the function may not return a value"),
        (lambda a, b=1: a, "default values or parameters other than"),
        (len, "not a plain function"),
        (eval("lambda a: a"), "source"),
    ],
)
def test_unsupported_function_error_includes_reason(function, reason: str) -> None:
    with pytest.raises(UnsupportedFunction, match=reason):
        expression_of(function)
