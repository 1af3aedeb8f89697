"""Replacement of the subqueries in filters and projections with joins.

IN and EXISTS become semi or anti joins if they are conjuncts of a filter. Every other subquery is
reduced to at most one row per outer row, usually by an aggregation, and is left-joined.

Neither kind of join repeats an outer row, so the duplicates of the outer query are preserved.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from flowyarn.records.data_types import DataTypes
from flowyarn.table.binder.builder import (
    Columns,
    filtered,
    identity,
    moves_filters,
    project,
    with_filter,
)
from flowyarn.table.binder.correlation import (
    BoundSubquery,
    has_parameter,
    has_subquery,
    retyped,
    with_columns,
    with_values,
)
from flowyarn.table.binder.decorrelation import Decorrelation, fill_empty_groups
from flowyarn.table.binder.lifted import (
    Lifted,
    append_columns,
    ensure_column,
    join_lifted,
    key_of,
    name_columns,
    only_if,
)
from flowyarn.table.functions.canonical_values import is_nested
from flowyarn.table.functions.type_rules import with_nullability
from flowyarn.table.plan.aggregates import Aggregate, GroupAggregate
from flowyarn.table.plan.expressions import (
    TRUE,
    Apply,
    Conditional,
    Constant,
    Expression,
    conjunction,
    conjuncts,
    disjunction,
    origin,
    predicate,
    references,
)
from flowyarn.table.plan.filter_rules import is_volatile
from flowyarn.table.plan.joins import Join
from flowyarn.table.plan.ordering import Rank, Sort
from flowyarn.table.plan.relations import Calc, LogicalValues, Relation
from flowyarn.table.plan.traits import holds_for
from flowyarn.table.sql.balanced_trees import CHAIN_MAX

_FALSE: Final = Constant(DataTypes.BOOLEAN(False), False)
_UNKNOWN: Final = Constant(DataTypes.BOOLEAN(), None)
_ZERO: Final = Constant(DataTypes.INT(False), 0)
_ONE: Final = Constant(DataTypes.INT(False), 1)
#: Comparison operator of ALL -> the aggregates that return the rows most likely to violate it.
_EXTREMES: Final = {"<": ["MIN"], "<=": ["MIN"], ">": ["MAX"], ">=": ["MAX"], "=": ["MIN", "MAX"]}


def where(relation: Relation, conditions: Sequence[Expression]) -> Relation:
    """Filter a relation by conditions that may contain subqueries and parameters.

    Conditions without subqueries come first, so that they reduce the joins and their domains. If
    filters must not move, the conditions keep their order.
    """
    terms = [part for condition in conditions for part in conjuncts(condition)]
    if not moves_filters() and any(map(has_subquery, terms[:-1])):
        for term in terms:
            relation = where(relation, [term])
        return relation
    nested = [part for c in conditions if has_subquery(c) for part in conjuncts(c)]
    plain = [c for c in conditions if not has_subquery(c)]
    plain += [part for part in nested if not has_subquery(part)]
    correlated = [part for part in plain if has_parameter(part)]
    plain = [part for part in plain if not has_parameter(part)]
    # Each filter is merged with the preceding ones, which takes quadratic time.
    for condition in plain if len(plain) <= CHAIN_MAX else [conjunction(plain)]:
        relation = filtered(relation, condition)
    if correlated:  # not pushed down, because decorrelation would have to lift them again
        relation = with_filter(relation, correlated)
    if not nested:
        return relation
    joins = SubqueryJoins(relation)
    for condition in sorted(filter(has_subquery, nested), key=lambda c: not _as_semi_join(c)):
        joins.filter(condition)
    return project(joins.relation, identity(relation))


def projected(relation: Relation, columns: Columns) -> Relation:
    """Return a projection whose expressions may contain subqueries."""
    if not any(has_subquery(column) for _, column in columns):
        return project(relation, columns)
    joins = SubqueryJoins(relation)
    columns = [(name, joins.replace_subqueries(column)) for name, column in columns]
    return project(joins.relation, columns)


def _as_semi_join(condition: Expression) -> tuple[BoundSubquery, str] | None:
    """Return the subquery and the join type if a condition is [NOT] IN or [NOT] EXISTS."""
    negated = False
    while isinstance(condition, Apply) and condition.function == "NOT":
        condition, negated = condition.arguments[0], not negated
    if isinstance(condition, BoundSubquery) and condition.kind in ("IN", "EXISTS"):
        return condition, "ANTI" if negated else "SEMI"
    return None


class SubqueryJoins:
    """Joins subqueries to the rows of an outer query.

    Attributes:
        relation: The result so far. It starts with the columns of the outer query.
    """

    def __init__(self, relation: Relation) -> None:
        self._outer = self.relation = ensure_column(relation)
        self._values: list[tuple[BoundSubquery, bool, Expression]] = []

    def filter(self, condition: Expression) -> None:
        """Remove the rows for which a condition is not true.

            SELECT * FROM a WHERE a.k IN (SELECT b.k FROM b)

        A filter treats NULL like FALSE, so only the existence of a match matters, which a semi join
        tests. NOT distinguishes NULL from FALSE, so a nullable NOT IN needs more than an anti join.
        """
        semi_join = _as_semi_join(condition)
        if semi_join is None:
            remaining = self.replace_subqueries(condition, is_filter=True)
            self.relation = filtered(self.relation, remaining)
            return
        subquery, kind = semi_join
        plan = self.decorrelation(subquery)
        rows = _drop_limit(subquery.relation) if subquery.kind == "EXISTS" else subquery.relation
        has_keys = kind == "SEMI" and subquery.tests and not plan.is_correlated(rows)
        if has_single_row(rows) and not has_keys:
            value = self._value(replace(subquery, relation=rows), plan, kind == "SEMI")
            value = value if kind == "SEMI" else predicate("NOT", value)
            self.relation = filtered(self.relation, value)
        elif kind == "ANTI" and subquery.data_type.nullable:
            self._not_in(subquery, plan)
        else:
            self._semi_join(kind, plan, with_filter(rows, subquery.tests))

    def replace_subqueries(self, expression: Expression, is_filter: bool = False) -> Expression:
        """Return an expression over `relation` that has no subqueries.

        Args:
            is_filter: Whether the result may be FALSE instead of NULL.
        """

        def change(part: Expression) -> Expression | None:
            if is_filter and isinstance(part, Apply) and part.function in ("AND", "OR"):
                return None
            if not isinstance(part, BoundSubquery):
                return self.replace_subqueries(part) if is_filter else None
            for subquery, was_filter, value in self._values:
                if subquery == part and was_filter <= is_filter:
                    return value
            value = self._value(part, self.decorrelation(part), is_filter)
            self._values.append((part, is_filter, value))
            return value

        return retyped(expression, change)

    def decorrelation(self, subquery: BoundSubquery) -> Decorrelation:
        """Compute the arguments of a subquery, and return the decorrelation for them."""
        arguments = []
        for argument in map(self.replace_subqueries, subquery.arguments):
            if is_volatile(argument):
                self.relation = append_columns(self.relation, [argument])
                argument = self.relation.references()[-1]
            arguments.append(argument)
        # A domain that reads the joins of other subqueries would make the plan grow exponentially.
        width = len(self._outer.fields)
        is_plain = all(column < width for argument in arguments for column in references(argument))
        outer = self._outer if is_plain else self.relation
        return Decorrelation(subquery.owner, outer, arguments, subquery.unsupported)

    def join(self, kind: str, plan: Decorrelation, rows: Lifted) -> list[Expression]:
        """Join rows of a subquery, and return their columns over `relation`."""
        values = plan.outer_values([*rows.conditions, *rows.columns])
        self.relation, columns = join_lifted(kind, self.relation, rows, values)
        return columns

    def single_row(
        self, plan: Decorrelation, relation: Relation
    ) -> tuple[list[Expression], Expression | None]:
        """Join a relation for which `has_single_row` is true.

            SELECT (SELECT COUNT(*) + 1 FROM b WHERE b.k = a.k HAVING COUNT(*) < 2) FROM a

        Only the aggregation is joined. HAVING and the projection follow the join, so that they also
        apply to an empty group. Below the join, a group that HAVING rejects would look empty.

        Returns:
            The columns of the row, and the condition under which the row exists, if there is one.
        """
        if isinstance(relation, GroupAggregate):
            return fill_empty_groups(
                relation, self.join("LEFT", plan, plan.lift_keyed(relation))
            ), None
        if not relation.inputs:
            return [], None
        columns, exists = self.single_row(plan, relation.inputs[0])
        if not isinstance(relation, Calc):
            return columns, exists
        terms = [_over_outer(plan, term, columns) for term in conjuncts(relation.condition)]
        columns = [_over_outer(plan, column, columns) for _, column in relation.columns]
        return columns, conjunction([*conjuncts(exists), *terms])

    # ------------------------------------------------------------------------------- filters

    def _semi_join(self, kind: str, plan: Decorrelation, relation: Relation) -> None:
        rows = plan.lift(relation)
        if not any(map(references, rows.conditions)):  # any row decides the result
            first = Rank(project(rows.relation, name_columns([TRUE])), (), (), 1, 1)
            rows = Lifted(first, rows.conditions, ())
        self.join(kind, plan, rows)

    def _not_in(self, subquery: BoundSubquery, plan: Decorrelation) -> None:
        """Apply a NOT IN whose comparison can be NULL, which also removes the outer row.

            SELECT * FROM a WHERE a.k NOT IN (SELECT b.k FROM b)

        An anti join on `a.k = b.k` removes the rows with a match. A second anti join removes all
        rows if a `b.k` is NULL, and the rows with a NULL `a.k` unless `b` is empty. A single anti
        join on all three cases would have no join key.
        """
        before, rows, tests = self.relation, subquery.relation, subquery.tests
        if before.window is not None:
            # Only a single window join keeps the result insert-only.
            self._semi_join("ANTI", plan, with_filter(rows, list(map(_not_false, tests))))
            if isinstance(self.relation, Join) and self.relation.windowed:
                return
            self.relation = before
        self._semi_join("ANTI", plan, with_filter(rows, tests))
        if len(tests) > 1:
            is_unknown = self._has_unknown(subquery, plan)
            self.relation = filtered(self.relation, predicate("NOT", is_unknown))
            return
        value, column = tests[0].operands
        nulls = plan.lift_keyed(_aggregate(rows, [("MAX", _null_flag(column))]))
        has_unknown = _is_unknown(value, nulls.columns[0])
        self.join("ANTI", plan, replace(nulls, conditions=(*nulls.conditions, has_unknown)))

    # -------------------------------------------------------------------------------- values

    def _value(self, subquery: BoundSubquery, plan: Decorrelation, is_filter: bool) -> Expression:
        """Return the value of a subquery for each outer row.

        IN is TRUE if a row matches, otherwise NULL if a comparison is NULL, and otherwise FALSE.
        """
        rows, tests = subquery.relation, subquery.tests
        if subquery.kind == "SCALAR":
            return self._scalar(subquery, plan)
        if subquery.kind == "EXISTS":
            return self._exists(plan, _drop_limit(rows), ())
        if has_single_row(rows):
            columns, exists = self.single_row(plan, rows)
            test = conjunction([_over_outer(plan, test, columns) for test in tests]) or TRUE
            otherwise = TRUE if subquery.kind == "ALL" else _FALSE
            return test if exists is None else _case(exists, test, otherwise)
        if subquery.kind == "ALL":
            return self._all(subquery, plan)
        has_match = self._exists(plan, rows, tests)
        if is_filter or not subquery.data_type.nullable:
            return has_match
        return _case(has_match, TRUE, self._has_unknown(subquery, plan), _UNKNOWN, _FALSE)

    def _scalar(self, subquery: BoundSubquery, plan: Decorrelation) -> Expression:
        """Return the value of a subquery's only row, or NULL if the subquery is empty.

            SELECT (SELECT b.x FROM b WHERE b.k = a.k) FROM a

        A left join suffices if `b.k` is unique. Otherwise, the rows of each key are reduced to
        their count and any one value, and `$SINGLE_ROW` raises if the count exceeds 1.
        """
        relation = subquery.relation
        is_correlated = plan.is_correlated(relation)
        # In batch mode, an aggregation of no rows has a result, which needs no replacement.
        if has_single_row(relation) and (is_correlated or not subquery.batch):
            (value,), exists = self.single_row(plan, relation)
            return only_if(exists, value)
        rows = plan.lift(relation)
        keys = [key_of(condition, plan.owner) for condition in rows.conditions]
        columns = [origin(key.inner) for key in keys if key is not None]
        if holds_for(rows.relation.traits.keys, [n for n in columns if n is not None]):
            return self.join("LEFT", plan, rows)[0]
        column = relation.reference(0)
        any_value = "FIRST_VALUE" if is_nested(column.data_type) else "MAX"
        rows = plan.lift_keyed(_aggregate(relation, [(any_value, column), ("COUNT", _ONE)]))
        if is_correlated:  # a group that no outer row reads may have several rows
            return Apply(subquery.data_type, "$SINGLE_ROW", tuple(self.join("LEFT", plan, rows)))
        checked = Apply(subquery.data_type, "$SINGLE_ROW", rows.columns)
        rows = plan.lift(project(rows.relation, name_columns([checked])))
        return self.join("LEFT", plan, rows)[0]

    def _exists(
        self, plan: Decorrelation, relation: Relation, conditions: Sequence[Expression]
    ) -> Expression:
        """Return whether a row of `relation` satisfies all conditions. The result is not NULL."""
        rows = with_filter(relation, conditions)
        if has_single_row(rows):
            return predicate("IS TRUE", self.single_row(plan, rows)[1] or TRUE)
        # Unlike a count, the maximum of a constant is not updated by each row of a stream.
        (marker,), _ = self.single_row(plan, _aggregate(rows, [("MAX", _ONE)]))
        return predicate("NOT", predicate("IS NULL", marker))

    def _has_unknown(self, subquery: BoundSubquery, plan: Decorrelation) -> Expression:
        """Return whether a comparison of IN is NULL for a row. The result is not NULL."""
        rows, tests = subquery.relation, subquery.tests
        if len(tests) == 1:
            value, column = tests[0].operands
            (flag,), _ = self.single_row(plan, _aggregate(rows, [("MAX", _null_flag(column))]))
            return predicate("IS TRUE", _is_unknown(_over_outer(plan, value, ()), flag))
        # The comparison has no join key, so it is limited to the rows of either side with a NULL.
        cases = []
        for side in zip(*[test.operands for test in tests], strict=True):
            nulls = [predicate("IS NULL", value) for value in side if value.data_type.nullable]
            if nulls:
                cases.append(
                    self._exists(plan, rows, [disjunction(nulls), *map(_not_false, tests)])
                )
        return disjunction(cases)

    def _all(self, subquery: BoundSubquery, plan: Decorrelation) -> Expression:
        """Return FALSE if any comparison is FALSE, otherwise NULL if any is NULL, or else TRUE.

            SELECT a.x > ALL (SELECT b.x FROM b) FROM a

        If any row violates `>`, the maximum does. MAX ignores NULL, so a second aggregate reports
        NULLs. Both are NULL for an empty subquery, which yields TRUE. The argument needs a total
        order, so `<` and `<=` overlook a NaN, which MIN ranks above all numbers.
        """
        rows, (test,) = subquery.relation, subquery.tests
        if len(rows.fields) > 1 or is_nested(rows.types[0]):
            differs = self._exists(plan, rows, [predicate("NOT", test)])
            if not test.data_type.nullable:
                return predicate("NOT", differs)
            is_unknown = self._exists(plan, rows, [predicate("IS NULL", test)])
            return _case(differs, _FALSE, is_unknown, _UNKNOWN, TRUE)
        assert isinstance(test, Apply), "the test of a single column is a comparison"
        value, column = _over_outer(plan, test.arguments[0], ()), test.arguments[1]
        calls = [
            ("MAX", _null_flag(column)),
            *[(name, column) for name in _EXTREMES[test.function]],
        ]
        (flag, *extremes), _ = self.single_row(plan, _aggregate(rows, calls))
        differs = disjunction(
            [predicate("NOT", predicate(test.function, value, extreme)) for extreme in extremes]
        )
        if not test.data_type.nullable:
            return predicate("NOT", predicate("IS TRUE", differs))
        return _case(differs, _FALSE, _is_unknown(value, flag), _UNKNOWN, TRUE)


def has_single_row(relation: Relation) -> bool:
    """Return whether a relation only filters and projects a row that always exists."""
    match relation:
        case GroupAggregate():
            return not relation.keys
        case LogicalValues():
            return relation.rows == ((),)
        case Calc():
            values = [*conjuncts(relation.condition), *[value for _, value in relation.columns]]
            return not any(map(is_volatile, values)) and has_single_row(relation.input)
    is_transparent = isinstance(relation, Sort) or _keeps_first_row(relation)
    return is_transparent and has_single_row(relation.inputs[0])


def _keeps_first_row(relation: Relation) -> bool:
    is_limit = isinstance(relation, Rank) and not relation.numbered
    return is_limit and relation.first == 1 and relation.last != 0  # type: ignore[attr-defined]


def _drop_limit(relation: Relation) -> Relation:
    """Remove the operators that do not affect whether a relation is empty."""
    while (isinstance(relation, Calc) and relation.condition is None) or _keeps_first_row(relation):
        relation = relation.inputs[0]
    return relation


def _over_outer(
    plan: Decorrelation, expression: Expression, columns: Sequence[Expression]
) -> Expression:
    """Convert an expression over a row of a subquery to one over the joined outer row."""
    return with_values(with_columns(expression, columns), plan.outer_values([expression]))


def _aggregate(relation: Relation, calls: Sequence[tuple[str, Expression]]) -> Relation:
    """Return an aggregation without keys. Each call is a function name and its argument."""
    table = Calc(relation, None, tuple(name_columns([argument for _, argument in calls])))
    aggregates = [
        Aggregate(name, (), DataTypes.BIGINT(False))
        if name == "COUNT"
        else Aggregate(name, (index,), with_nullability(argument.data_type, True))
        for index, (name, argument) in enumerate(calls)
    ]
    return GroupAggregate(table, (), tuple(aggregates), tuple(table.names))


def _null_flag(column: Expression) -> Expression:
    if not column.data_type.nullable:
        return _ZERO
    return Conditional(_ONE.data_type, (predicate("IS NULL", column), _ONE, _ZERO))


def _is_unknown(value: Expression, flag: Expression) -> Expression:
    """Return a condition that is true if a comparison of `value` with a row is NULL.

    Args:
        flag: The maximum `_null_flag` of the rows, which is NULL if there are none.
    """
    if not value.data_type.nullable:
        return predicate(">", flag, _ZERO)
    has_rows = predicate("NOT", predicate("IS NULL", flag))
    is_null = predicate("AND", has_rows, predicate("IS NULL", value))
    return predicate("OR", predicate(">", flag, _ZERO), is_null)


def _not_false(test: Expression) -> Expression:
    """Return a condition that is true if a comparison is true or NULL."""
    nulls = [predicate("IS NULL", value) for value in test.operands if value.data_type.nullable]
    return disjunction([test, *nulls])


def _case(*parts: Expression) -> Expression:
    """Return a BOOLEAN CASE of alternating conditions and results, and the ELSE result."""
    nullable = any(result.data_type.nullable for result in (*parts[1::2], parts[-1]))
    return Conditional(DataTypes.BOOLEAN(nullable), parts)
