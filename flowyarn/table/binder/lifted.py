"""The form of a correlated relation in which only a final filter and projection are correlated."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from flowyarn.table.binder.builder import filtered, identity, join, project
from flowyarn.table.binder.correlation import Parameter, parameters, with_columns, with_values
from flowyarn.table.binder.null_safe_keys import NOT_DISTINCT
from flowyarn.table.functions.type_rules import with_nullability
from flowyarn.table.plan.expressions import (
    TRUE,
    Apply,
    Conditional,
    Constant,
    Expression,
    Reference,
    conjunction,
    conjuncts,
    disjunction,
    disjuncts,
    predicate,
    references,
    shifted,
)
from flowyarn.table.plan.filter_rules import is_volatile
from flowyarn.table.plan.relations import Relation

Values = Mapping[Parameter, Expression]


@dataclass(frozen=True)
class Lifted:
    """A correlated relation, as a filter and a projection of an uncorrelated relation.

    Attributes:
        conditions: The filter, over `relation` and the parameters. Each condition has a parameter.
        columns: The projection, over `relation` and the parameters.
    """

    relation: Relation
    conditions: tuple[Expression, ...]
    columns: tuple[Expression, ...]


@dataclass(frozen=True)
class Key:
    """A condition that equates an expression over the subquery with one over the parameters."""

    inner: Expression
    outer: Expression
    null_safe: bool

    @property
    def condition(self) -> Expression:
        """The comparison of both expressions."""
        return predicate(NOT_DISTINCT if self.null_safe else "=", self.outer, self.inner)


def key_of(condition: Expression, owner: object) -> Key | None:
    """Return the key that a condition defines for the parameters of `owner`, or None."""
    if not isinstance(condition, Apply) or condition.function not in ("=", NOT_DISTINCT):
        return None
    for inner, outer in (condition.arguments, condition.arguments[::-1]):
        if references(inner) and not references(outer) and not parameters([inner], owner):
            return Key(inner, outer, condition.function == NOT_DISTINCT)
    return None


def add_conditions(rows: Lifted, conditions: Iterable[Expression], owner: object) -> Lifted:
    """Add conditions over `rows.relation`, and apply those without a parameter of `owner`."""
    terms = [
        term
        for condition in conditions
        for part in conjuncts(condition)
        for term in (_factor_out_common_terms(part) if parameters([part], owner) else [part])
    ]
    correlated: list[Expression] = []
    plain: list[Expression] = []
    keys: list[Key] = []
    for term in [*rows.conditions, *terms]:
        if not parameters([term], owner):
            plain.append(term)
        elif (key := key_of(term, owner)) is None:
            correlated.append(term)
        elif (first := next((k for k in keys if k.outer == key.outer), None)) is None:
            keys.append(key)
        else:
            # Two columns that equal the same outer value can be joined with each other.
            null_safe = first.null_safe and key.null_safe
            keys[keys.index(first)] = replace(first, null_safe=null_safe)
            if first.inner != key.inner:
                plain.append(Key(key.inner, first.inner, null_safe).condition)
    relation = filtered(rows.relation, conjunction(plain))
    return Lifted(relation, (*[key.condition for key in keys], *correlated), rows.columns)


def _factor_out_common_terms(condition: Expression) -> list[Expression]:
    """Split off the terms that all branches of an OR share.

    `(b.k = a.k AND b.x > 5) OR (b.k = a.k AND a.x > 5)` then has the key `b.k = a.k`. AND
    distributes over OR in three-valued logic too.
    """
    branches = [conjuncts(branch) for branch in disjuncts(condition)]
    if len(branches) == 1 or is_volatile(condition):
        return [condition]
    common = [
        term for term in branches[0] if all(_contains(branch, term) for branch in branches[1:])
    ]
    if not common:
        return [condition]
    rests = [conjunction([t for t in branch if not _contains(common, t)]) for branch in branches]
    if None in rests:
        return common
    return [*common, disjunction([rest for rest in rests if rest is not None])]


def _contains(terms: Sequence[Expression], term: Expression) -> bool:
    is_symmetric = isinstance(term, Apply) and term.function in ("=", NOT_DISTINCT)
    return term in terms or (is_symmetric and term.with_operands(term.operands[::-1]) in terms)


def join_lifted(
    kind: str, left: Relation, right: Lifted, values: Values, on: Sequence[Expression] = ()
) -> tuple[Relation, list[Expression]]:
    """Join each left row with the rows that `right` has for the row's parameter values.

    The projection follows the join, so a column such as `COALESCE(b.x, 0)` would have a value in
    the padded rows of a LEFT join. A marker column restricts computed columns to the rows with a
    match.

    Args:
        kind: "INNER", "LEFT", "SEMI" or "ANTI".
        left: A relation with at least one column.
        values: The values of the parameters, over `left`.
        on: Further conditions, over the columns of `left` and `right.relation`.

    Returns:
        The join, which starts with the columns of `left`, and `right.columns` over the join. SEMI
        and ANTI joins have no such columns.
    """
    width, rows = len(left.fields), ensure_column(right.relation)
    needs_marker = kind == "LEFT" and not all(isinstance(c, Reference) for c in right.columns)
    if needs_marker:
        rows = append_columns(rows, [TRUE])
    conditions = [*[shifted(condition, width) for condition in right.conditions], *on]
    result = join(kind, left, rows, conjunction([with_values(c, values) for c in conditions]))
    if kind in ("SEMI", "ANTI"):
        return result, []
    added = result.references()[width:]
    columns = [with_values(with_columns(column, added), values) for column in right.columns]
    if needs_marker:
        columns = [
            column if isinstance(original, Reference) else only_if(added[-1], column)
            for original, column in zip(right.columns, columns, strict=True)
        ]
    return result, columns


def ensure_column(relation: Relation) -> Relation:
    """Add a column to a relation that has none, because the inputs of a join need one."""
    return relation if relation.fields else append_columns(relation, [TRUE])


def append_columns(relation: Relation, values: Sequence[Expression]) -> Relation:
    """Append columns to a relation."""
    return project(relation, [*identity(relation), *name_columns(values, len(relation.fields))])


def name_columns(values: Sequence[Expression], first: int = 0) -> list[tuple[str, Expression]]:
    """Return the values as columns with generated names."""
    return [(f"${number}", value) for number, value in enumerate(values, first)]


def only_if(condition: Expression | None, value: Expression) -> Expression:
    """Return an expression that is NULL unless `condition` is true or None."""
    if condition is None:
        return value
    data_type = with_nullability(value.data_type, True)
    return Conditional(data_type, (condition, value, Constant(data_type, None)))
