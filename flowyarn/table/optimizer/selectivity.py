"""Estimates of the fraction of rows that pass a filter or match in a join.

Values are assumed to be uniformly distributed, and different columns to be independent.
"""

from __future__ import annotations

import datetime
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any, Final

from flowyarn.table.plan.expressions import (
    MIRRORED,
    Apply,
    CastTo,
    Constant,
    Expression,
    Reference,
    conjuncts,
    disjuncts,
    references,
)

#: The selectivities of an equality and of any other term, if the statistics provide none.
_EQUALITY: Final = 0.1
_OTHER: Final = 0.3
_EPOCH: Final = datetime.datetime(1970, 1, 1)


@dataclass(frozen=True)
class ColumnEstimate:
    """The estimated values of a column.

    Attributes:
        distinct: The number of distinct values.
        domain: The number of distinct values before any filter.
        source_rows: The number of rows of the table or aggregation that the column comes from.
        is_measured: Whether `domain` is based on statistics. Otherwise, it is an upper bound.
        low, high: The range of the values before any filter, as numbers, or None if unknown.
        step: The smallest difference between two values, or 0 if the type is not discrete.
    """

    distinct: float
    domain: float
    source_rows: float
    is_measured: bool = False
    low: float | None = None
    high: float | None = None
    step: float = 0.0

    @staticmethod
    def unknown(rows: float) -> ColumnEstimate:
        """Return the estimate for a column without statistics."""
        return ColumnEstimate(rows, rows, rows)

    @property
    def span(self) -> float | None:
        """The length of the range of the values, or None if it is unknown or empty."""
        if self.low is None or self.high is None:
            return None
        return (self.high - self.low + self.step) or None

    def limited(self, distinct: float) -> ColumnEstimate:
        """Return the estimate with at most `distinct` values."""
        return self if self.distinct <= distinct else replace(self, distinct=max(distinct, 1.0))


@dataclass(frozen=True)
class Estimate:
    """The estimated number of rows of a relation, which is at least 1, and its column values."""

    rows: float
    columns: tuple[ColumnEstimate, ...]


def as_number(value: Any) -> float | None:
    """Return the position of a number, date or timestamp on a scale, or None for other values."""
    if isinstance(value, datetime.datetime):
        return (value.replace(tzinfo=None) - _EPOCH) / datetime.timedelta(days=1)
    if isinstance(value, datetime.date):
        return float((value - _EPOCH.date()).days)
    if isinstance(value, int | float | Decimal) and math.isfinite(value):
        return float(value)
    return None


def value_estimate(
    value: Expression, columns: Sequence[ColumnEstimate], rows: float
) -> ColumnEstimate:
    """Return the estimate for an expression over `columns` in a relation with `rows` rows."""
    if isinstance(value, Reference):
        return columns[value.index]
    sources = [columns[column] for column in references(value)]
    if not sources:
        return ColumnEstimate(1.0, 1.0, rows, is_measured=True)
    if len(sources) == 1:
        return replace(sources[0], is_measured=False, low=None, high=None)
    return ColumnEstimate.unknown(rows)


# ----------------------------------------------------------------------------------------- filters


def filtered_estimate(source: Estimate, condition: Expression | None) -> Estimate:
    """Return the estimate for the rows that satisfy a condition."""
    if condition is None:
        return source
    fractions = _fractions(conjuncts(condition), source.columns)
    rows = max(source.rows * math.prod(fractions.values()), 1.0)
    columns = [
        column.limited(min(rows, column.distinct * fractions.get(index, 1.0)))
        for index, column in enumerate(source.columns)
    ]
    return Estimate(rows, tuple(columns))


def _fractions(
    terms: Sequence[Expression], columns: Sequence[ColumnEstimate]
) -> dict[int | None, float]:
    """Return the selectivity of the terms on each column, and under None that of the others."""
    fractions: dict[int | None, float] = {}
    ranges: dict[int, tuple[float, float]] = {}
    for term in terms:
        if (bounds := _bounds(term, columns)) is not None:
            index, low, high = bounds
            old_low, old_high = ranges.get(index, (0.0, 1.0))
            ranges[index] = max(low, old_low), min(high, old_high)
        else:
            used = references(term)
            key = min(used) if len(used) == 1 else None
            fractions[key] = fractions.get(key, 1.0) * _selectivity(term, columns)
    for index, (low, high) in ranges.items():
        # The statistics may be outdated, so a range is never assumed to be empty.
        fraction = max(high - low, 1 / columns[index].domain)
        fractions[index] = fractions.get(index, 1.0) * fraction
    return fractions


def _bounds(term: Expression, columns: Sequence[ColumnEstimate]) -> tuple[int, float, float] | None:
    """Return the column that an inequality restricts, and the selected part of its range."""
    if not isinstance(term, Apply) or term.function not in ("<", "<=", ">", ">="):
        return None
    sign, (column, bound) = term.function, term.arguments
    if isinstance(column, Constant):
        sign, column, bound = MIRRORED[sign], bound, column
    if isinstance(column, CastTo):
        column = column.value
    if not isinstance(column, Reference) or not isinstance(bound, Constant):
        return None
    estimate, number = columns[column.index], as_number(bound.value)
    if number is None or estimate.low is None or estimate.span is None:
        return None
    position = (number - estimate.low + estimate.step * (sign in ("<=", ">"))) / estimate.span
    return (column.index, 0.0, position) if sign[0] == "<" else (column.index, position, 1.0)


def _selectivity(term: Expression, columns: Sequence[ColumnEstimate]) -> float:
    if isinstance(term, Constant):
        return float(bool(term.value))
    if not isinstance(term, Apply):
        return _OTHER
    match term.function:
        case "OR":
            branches = [_fractions(conjuncts(branch), columns) for branch in disjuncts(term)]
            return 1 - math.prod([1 - math.prod(branch.values()) for branch in branches])
        case "NOT":
            inner = _fractions(conjuncts(term.arguments[0]), columns)
            return max(1 - math.prod(inner.values()), _EQUALITY)
        case "=" | "IS NOT DISTINCT FROM":
            return _equality(term, columns)
        case "<>" | "IS DISTINCT FROM":
            return max(1 - _equality(term, columns), 0.5)
        case "IN":
            count, fraction = len(term.arguments) - 1, _equality(term, columns)
            return min(count * fraction, 0.5 if fraction == _EQUALITY else 1.0)
        case "IS NULL" | "LIKE":
            return _EQUALITY
    return _OTHER


def _equality(term: Apply, columns: Sequence[ColumnEstimate]) -> float:
    compared = [value for value in term.arguments if not isinstance(value, Constant)]
    if len(compared) != 1 or not isinstance(compared[0], Reference):
        return _EQUALITY
    column = columns[compared[0].index]
    return 1 / column.distinct if column.is_measured else max(_EQUALITY, 1 / column.distinct)


# ------------------------------------------------------------------------------------------- joins

KeyEstimates = Sequence[tuple[ColumnEstimate, ColumnEstimate]]


def _join_selectivity(keys: KeyEstimates, left_rows: float, right_rows: float) -> float:
    """Return the fraction of all pairs of rows whose keys are equal.

    The key with fewer distinct values is assumed to be contained in the other.
    """
    counts = [
        max(
            min(left.distinct, left_rows, _capacity(left, right)),
            min(right.distinct, right_rows, _capacity(right, left)),
        )
        for left, right in keys
    ]
    if len(counts) < 2:
        return 1 / math.prod(counts)
    # The parts of a composite key are correlated, so it has no more values than a table has rows.
    rows = max([column.source_rows for pair in keys for column in pair])
    return 1 / min(math.prod(counts), max(rows, *counts))


def _matched_fraction(keys: KeyEstimates) -> float:
    """Return the fraction of the left rows whose key occurs in the right input."""
    fraction = 1.0
    for left, right in keys:
        domains = (
            min(left.domain, _capacity(left, right)),
            min(right.domain, _capacity(right, left)),
        )
        fraction = min(fraction, domains[1] * right.distinct / right.domain / domains[0])
    return fraction


def _capacity(column: ColumnEstimate, other: ColumnEstimate) -> float:
    """Return the number of values that a join key can have, judging by the other key.

    A range overestimates the number of values of a sparse key, but the referenced table limits it.
    """
    if column.span is None or other.span is None:
        return column.domain if column.is_measured else other.source_rows
    if column.span == column.source_rows:  # a dense primary key
        return column.domain
    return other.domain * max(column.span / other.span, 1.0)


def residual_selectivity(count: int) -> float:
    """Return the selectivity of `count` join terms other than keys."""
    return 0.5**count if count < 4 else 0.1


def joined_rows(kind: str, left: float, right: float, keys: KeyEstimates, terms: int) -> float:
    """Return the number of rows of a join with `terms` terms other than keys."""
    if kind in ("SEMI", "ANTI"):
        matched = _matched_fraction(keys) * (0.9 if terms or not keys else 1.0)
        return max(left * (matched if kind == "SEMI" else max(1 - matched, 0.5)), 1.0)
    pairs = left * right * _join_selectivity(keys, left, right) * residual_selectivity(terms)
    preserved = {"LEFT": left, "RIGHT": right, "FULL": max(left, right)}.get(kind, 1.0)
    return min(max(pairs, preserved), 1e30)
