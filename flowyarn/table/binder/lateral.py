"""Joins whose right input depends on the left row, or whose condition contains subqueries."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from flowyarn.table.binder.builder import identity, join, project
from flowyarn.table.binder.correlation import (
    BoundSubquery,
    Correlation,
    Parameter,
    has_subquery,
    retyped,
    with_columns,
)
from flowyarn.table.binder.lifted import name_columns, only_if
from flowyarn.table.binder.subqueries import SubqueryJoins, has_single_row, projected, where
from flowyarn.table.functions.type_rules import with_nullability
from flowyarn.table.plan.expressions import (
    TRUE,
    Constant,
    Expression,
    Reference,
    conjunction,
    conjuncts,
    references,
    shifted,
    walk,
)
from flowyarn.table.plan.joins import Join
from flowyarn.table.plan.relations import Relation, Union


def lateral_join(
    kind: str,
    left: Relation,
    right: Relation,
    condition: Expression | None,
    correlation: Correlation,
) -> Relation:
    """Return the INNER, LEFT, SEMI or ANTI join with a LATERAL subquery."""
    call = BoundSubquery(
        TRUE.data_type,
        "EXISTS",
        right,
        correlation,
        tuple(correlation.arguments),
        (),
        False,
        correlation.unsupported,
    )
    return _dependent_join(kind, left, call, condition)


def _dependent_join(
    kind: str, left: Relation, call: BoundSubquery, condition: Expression | None
) -> Relation:
    """Join each left row with the rows of `call` that satisfy a condition over both inputs."""
    right, width, arguments = call.relation, len(left.fields), list(call.arguments)

    def in_subquery(part: Expression) -> Expression | None:
        if not isinstance(part, Reference):
            return None
        if part.index >= width:
            return shifted(part, -width)
        if part not in arguments:
            arguments.append(part)
        return Parameter(part.data_type, call.owner, arguments.index(part))

    terms = [retyped(term, in_subquery) for term in conjuncts(condition) if term != TRUE]
    call = replace(call, relation=where(right, terms), arguments=tuple(arguments))
    joins = SubqueryJoins(left)
    plan = joins.decorrelation(call)
    if kind in ("SEMI", "ANTI") or not has_single_row(call.relation):
        columns = joins.join(kind, plan, plan.lift(call.relation))
    else:
        columns, exists = joins.single_row(plan, call.relation)
        if kind == "LEFT":
            columns = [only_if(exists or TRUE, column) for column in columns]
        else:
            joins.relation = where(joins.relation, conjuncts(exists))
    return project(joins.relation, [*identity(left), *zip(right.names, columns, strict=False)])


def join_on(kind: str, left: Relation, right: Relation, condition: Expression | None) -> Relation:
    """Return the join of two relations on a condition that may contain subqueries."""
    if condition is None or not has_subquery(condition):
        return join(kind, left, right, condition)
    if kind == "INNER":
        terms = conjuncts(condition)
        rows = join(kind, left, right, conjunction([t for t in terms if not has_subquery(t)]))
        return where(rows, [term for term in terms if has_subquery(term)])
    width = len(left.fields)
    subqueries = [part for part in walk(condition) if isinstance(part, BoundSubquery)]
    for subquery in subqueries:
        if len({column < width for column in references(subquery)}) > 1:
            return _join_on_both_inputs(kind, left, right, condition, subquery)
    return _join_on_added_columns(kind, left, right, condition, list(dict.fromkeys(subqueries)))


def _join_on_added_columns(
    kind: str,
    left: Relation,
    right: Relation,
    condition: Expression,
    subqueries: Sequence[BoundSubquery],
) -> Relation:
    """Compute each subquery as a column of the only input that it reads, and then join.

        SELECT * FROM a LEFT JOIN b ON b.x = (SELECT MAX(c.x) FROM c WHERE c.k = a.k)

    The value is the same for all pairs with one row of `a`. The condition cannot follow the join as
    it does for an inner join, because it decides which rows are padded.
    """
    width, names = len(left.fields), Join(kind, left, right, ()).names
    of_left = [part for part in subqueries if min(references(part), default=width) < width]
    of_right = [part for part in subqueries if part not in of_left]
    added = name_columns([shifted(part, -width) for part in of_right], len(right.fields))
    left = projected(left, [*identity(left), *name_columns(of_left, width)])
    right = projected(right, [*identity(right), *added])
    both = Join("INNER", left, right, ()).references()
    values = dict(zip(of_left, both[width:], strict=False))
    values |= dict(zip(of_right, both[len(both) - len(of_right) :], strict=True))

    def change(part: Expression) -> Expression | None:
        if isinstance(part, Reference):
            return both[part.index + (len(of_left) if part.index >= width else 0)]
        return values[part] if isinstance(part, BoundSubquery) else None

    result = join(kind, left, right, retyped(condition, change))
    columns = (*result.references()[:width], *result.references()[len(left.fields) :])
    return project(result, list(zip(names, columns, strict=False)))


def _join_on_both_inputs(
    kind: str, left: Relation, right: Relation, condition: Expression, subquery: BoundSubquery
) -> Relation:
    """Treat the rows that match a row of the preserved input as a LATERAL subquery.

        SELECT * FROM a LEFT JOIN b ON EXISTS (SELECT * FROM c WHERE c.k = a.k AND c.x = b.x)

    ON becomes the WHERE clause of a subquery over `b`, which is empty exactly if the row of `a` has
    no match. A FULL join is this LEFT join plus the padded rows of `b` that have no match.
    """
    result = Join(kind, left, right, ())

    def matches(kind: str, outer: Relation, inner: Relation, on: Expression) -> Relation:
        call = replace(subquery, relation=inner, owner=object(), arguments=())
        return _dependent_join(kind, outer, call, on)

    if kind not in ("RIGHT", "FULL"):
        return matches(kind, left, right, condition)
    count = len(right.fields)
    both = Join("INNER", right, left, ()).references()
    swapped = with_columns(condition, (*both[count:], *both[:count]))
    if kind == "RIGHT":
        rows = matches("LEFT", right, left, swapped)
        columns = (*rows.references()[count:], *rows.references()[:count])
        return project(rows, list(zip(result.names, columns, strict=True)))
    unmatched = matches("ANTI", right, left, swapped)
    nulls = [Constant(with_nullability(data_type, True), None) for data_type in left.types]
    padded = list(zip(result.names, (*nulls, *unmatched.references()), strict=True))
    return Union((matches("LEFT", left, right, condition), project(unmatched, padded)))
