"""Relations put together such that little is computed twice, or kept in vain.

These are the few rules that Flink's optimizer has for nearly every query: projections one behind
the other become one, filters go as far down as they can, and a filter of row numbers says how many
rows have to be kept.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import product
from typing import Final

from flowyarn.table.functions.registry import built_ins
from flowyarn.table.plan.expressions import (
    Apply,
    Constant,
    Expression,
    Reference,
    UserCall,
    conjunction,
    conjuncts,
    references,
    shifted,
    substitute,
    walk,
    without_widening,
)
from flowyarn.table.plan.joins import Interval, Join
from flowyarn.table.plan.ordering import Rank, Sort
from flowyarn.table.plan.relations import ROWTIME, Calc, Relation
from flowyarn.table.plan.windows import AssignWindows

Columns = Sequence[tuple[str, Expression]]

_MIRRORED: Final = {"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}


def identity(relation: Relation) -> list[tuple[str, Expression]]:
    """All columns of a relation as they are."""
    return list(zip(relation.names, relation.references(), strict=True))


def project(relation: Relation, columns: Columns) -> Relation:
    """Some columns, computed from those of a relation."""
    return _calc(relation, None, columns)


def filtered(relation: Relation, condition: Expression | None) -> Relation:
    """The rows for which a condition is true."""
    if condition is None:
        return relation
    if isinstance(relation, Join) and relation.kind == "INNER" and not relation.interval:
        parts = [*conjuncts(relation.condition), *conjuncts(condition)]
        equal = [_equality(left, right, relation) for left, right in relation.keys]
        return join("INNER", relation.left, relation.right, conjunction([*equal, *parts]))
    if isinstance(relation, AssignWindows):
        width = len(relation.input.fields)
        below = [
            conjunct
            for conjunct in conjuncts(condition)
            if max(references(conjunct), default=0) < width
        ]
        above = [conjunct for conjunct in conjuncts(condition) if conjunct not in below]
        relation = replace(relation, input=filtered(relation.input, conjunction(below)))
        return _calc(relation, conjunction(above), identity(relation)) if above else relation
    return _calc(relation, condition, identity(relation))


def _equality(left: Expression, right: Expression, relation: Join) -> Expression:
    from flowyarn.records.data_types import DataTypes

    nullable = left.data_type.nullable or right.data_type.nullable
    right = shifted(right, len(relation.left.fields))
    return Apply(DataTypes.BOOLEAN(nullable), "=", (left, right))


def _calc(relation: Relation, condition: Expression | None, columns: Columns) -> Relation:
    """A filter and a projection, joined to those before them."""
    if isinstance(relation, Calc) and _may_join(relation, condition, columns):
        inner = tuple([one for _, one in relation.columns])
        conditions = conjuncts(relation.condition)
        if condition is not None:
            conditions += conjuncts(substitute(condition, inner))
        columns = [(name, substitute(one, inner)) for name, one in columns]
        return _calc(relation.input, conjunction(conditions), columns)
    if isinstance(relation, Rank) and relation.numbered and condition is not None:
        relation, condition = _limited(relation, condition)
    if isinstance(relation, Rank) and relation.numbered and relation.last is not None:
        number = len(relation.fields) - 1
        used = [*[one for _, one in columns], *([] if condition is None else [condition])]
        if not any(number in references(one) for one in used):
            relation = replace(relation, numbered=False)
    if condition is None and list(columns) == identity(relation):
        return relation
    return Calc(relation, condition, tuple(columns))


def _may_join(inner: Calc, condition: Expression | None, columns: Columns) -> bool:
    """Whether nothing would be computed twice, or differently."""
    outer = [one for _, one in columns] + ([] if condition is None else [condition])
    uses = Counter(one.index for part in outer for one in walk(part) if isinstance(one, Reference))
    for index, count in uses.items():
        inner_expression = inner.columns[index][1]
        if isinstance(inner_expression, Reference | Constant):
            continue
        if count > 1 or is_volatile(inner_expression):
            return False
        if any(isinstance(part, UserCall) for part in walk(inner_expression)):
            return False
    return True


def is_volatile(expression: Expression) -> bool:
    """Whether an expression may have another value each time that it is computed for a row."""
    for part in walk(expression):
        if isinstance(part, UserCall) and not part.function.is_deterministic():
            return True
        if isinstance(part, Apply) and len(part.arguments) <= built_ins()[part.function].volatile:
            return True
    return False


def unsorted(relation: Relation) -> Relation:
    """The rows of a relation for those who ask in vain for the order of a `Sort`.

    ORDER BY without LIMIT means something at the end of a query only. Sorted rows come when their
    input has ended, behind all watermarks: whoever goes by time would find them late.
    """
    if isinstance(relation, Sort):
        return unsorted(relation.input)
    if isinstance(relation, Calc):
        rows = unsorted(relation.input)
        return relation if rows is relation.input else replace(relation, input=rows)
    return relation


# ------------------------------------------------------------------------------------- row numbers


def _limited(relation: Rank, condition: Expression) -> tuple[Rank, Expression | None]:
    """Row numbers that a filter keeps: only these have to be computed."""
    number, rest = len(relation.fields) - 1, []
    first, last = relation.first, relation.last
    for conjunct in conjuncts(condition):
        bound = _bound(conjunct, number)
        if bound is None:
            rest.append(conjunct)
            continue
        sign, value = bound
        if sign in ("=", ">", ">="):
            first = max(first, value + (sign == ">"))
        if sign in ("=", "<", "<="):
            last = min(last or value, value - (sign == "<"))
    return replace(relation, first=first, last=last), conjunction(rest)


def _bound(condition: Expression, column: int) -> tuple[str, int] | None:
    """What a condition says of one column: a sign and a whole number."""
    if not isinstance(condition, Apply) or condition.function not in _MIRRORED:
        return None
    left, right = condition.arguments
    sign = condition.function
    if isinstance(left, Constant):
        left, right, sign = right, left, _MIRRORED[sign]
    if not isinstance(left, Reference) or left.index != column:
        return None
    is_whole = isinstance(right, Constant) and type(right.value) is int
    return (sign, right.value) if is_whole else None  # type: ignore[attr-defined]


# ------------------------------------------------------------------------------------------- joins


def join(kind: str, left: Relation, right: Relation, condition: Expression | None) -> Relation:
    """Pairs of rows for which a condition over the columns of both is true."""
    left, right = unsorted(left), unsorted(right)
    width = len(left.fields)
    keys, others = split_keys(condition, width)
    rest, of_left, of_right = [], [], []
    for other in others:
        used = references(other)
        if used and max(used) < width and kind in ("INNER", "RIGHT", "SEMI"):
            of_left.append(other)
        elif used and min(used) >= width and kind in ("INNER", "LEFT", "SEMI", "ANTI"):
            of_right.append(shifted(other, -width))
        else:
            rest.append(other)
    if of_left:
        left = filtered(left, conjunction(of_left))
    if of_right:
        right = filtered(right, conjunction(of_right))
    updating = left.is_updating or right.is_updating
    windowed = not updating and _same_windows(left, right, keys)
    interval = None
    if kind not in ("SEMI", "ANTI") and not (windowed or updating):
        interval = _interval(left, right, conjuncts(condition))
    return Join(kind, left, right, tuple(keys), conjunction(rest), windowed, interval)


def beside(left: Relation, right: Relation) -> Relation:
    """All pairs of rows: what a condition over the columns of both is about."""
    return Join("INNER", left, right, ())


def split_keys(
    condition: Expression | None, width: int
) -> tuple[list[tuple[Expression, Expression]], list[Expression]]:
    """The parts of a join's condition: what is equal on both sides, and the rest.

    Args:
        width: how many columns the left side has.
    """
    keys, rest = [], []
    for conjunct in conjuncts(condition):
        pair = _key(conjunct, width)
        if pair is None:
            rest.append(conjunct)
        else:
            keys.append(pair)
    return keys, rest


def _key(condition: Expression, width: int) -> tuple[Expression, Expression] | None:
    """Something of the left side that has to equal something of the right side."""
    if not isinstance(condition, Apply) or condition.function != "=":
        return None
    first, second = condition.arguments
    for left, right in ((first, second), (second, first)):
        of_left, of_right = references(left), references(right)
        if of_left and of_right and max(of_left) < width <= min(of_right):
            return left, shifted(right, -width)
    return None


def _same_windows(
    left: Relation, right: Relation, keys: list[tuple[Expression, Expression]]
) -> bool:
    """Whether rows of one window are joined with rows of the same, which event time ends."""
    if left.window is None or right.window is None or not left.window.in_event_time:
        return False
    if replace(left.window, start=right.window.start, end=right.window.end) != right.window:
        return False
    pairs = {
        (one.index, other.index)
        for one, other in keys
        if isinstance(one, Reference) and isinstance(other, Reference)
    }
    wanted = {(left.window.start, right.window.start), (left.window.end, right.window.end)}
    return wanted <= pairs


def _interval(left: Relation, right: Relation, conditions: list[Expression]) -> Interval | None:
    """How near event times of both sides are to each other, if conditions say so.

    These stay: times are compared to the microsecond there.
    """
    width = len(left.fields)
    of_left = [index for index, time_kind in left.times.items() if time_kind == ROWTIME]
    of_right = [index for index, time_kind in right.times.items() if time_kind == ROWTIME]
    for left_time, right_time in product(of_left, of_right):
        lower = upper = None
        for condition in conditions:
            distance = _distance(condition, [left_time, right_time + width], width)
            if distance is None:
                continue
            sign, distance_ms = distance
            if sign in (">", ">=", "="):
                lower = distance_ms if lower is None else max(lower, distance_ms)
            if sign in ("<", "<=", "="):
                upper = distance_ms if upper is None else min(upper, distance_ms)
        if lower is not None and upper is not None and lower <= upper:
            return Interval(lower, upper, left_time, right_time)
    return None


def _distance(condition: Expression, times: list[int], width: int) -> tuple[str, int] | None:
    """A condition `right time - left time <sign> ms`."""
    if not isinstance(condition, Apply) or condition.function not in _MIRRORED:
        return None
    sign = condition.function
    sides = [_moved_time(argument, times) for argument in condition.arguments]
    if None in sides:
        return None
    (one, by), (other, other_by) = sides  # type: ignore[misc]
    if (one < width) == (other < width):
        return None
    if one < width:  # the comparison has the form left + by <sign> right + other_by
        return _MIRRORED[sign], by - other_by
    return sign, other_by - by


def _moved_time(expression: Expression, times: list[int]) -> tuple[int, int] | None:
    """An event time, and the interval that is added to it (ms)."""
    expression = without_widening(expression)
    if isinstance(expression, Reference):
        return (expression.index, 0) if expression.index in times else None
    if not isinstance(expression, Apply) or expression.function not in "+-":
        return None
    time, interval = map(without_widening, expression.arguments)
    is_interval = isinstance(interval, Constant) and interval.data_type.name == "INTERVAL_DAY_TIME"
    if not isinstance(time, Reference) or time.index not in times or not is_interval:
        return None
    by = round(interval.value.total_seconds() * 1000)  # type: ignore[attr-defined]
    return time.index, by if expression.function == "+" else -by
