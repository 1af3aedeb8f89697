"""Transitive predicates: a condition on a join key also holds for the key of the other input.

    SELECT * FROM a JOIN b ON a.k = b.k WHERE a.k > 1

A row of `b` for which `b.k > 1` is not true cannot match, so it can be removed unless the join
emits the unmatched rows of `b`. Only comparisons with constants are copied, because a function
could distinguish equal values of different types. A condition on an input that an outer join pads
with NULLs does not hold for that join's result.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from flowyarn.records.data_types import DataType
from flowyarn.table.functions.canonical_values import is_nested
from flowyarn.table.functions.type_rules import (
    FLOATS,
    INTEGERS,
    STRING_TYPES,
    same_kind,
    with_nullability,
)
from flowyarn.table.optimizer.terms import distinct_terms, signature
from flowyarn.table.plan.aggregates import GroupAggregate
from flowyarn.table.plan.expressions import (
    Apply,
    Constant,
    Expression,
    Reference,
    conjuncts,
    references,
    shifted,
)
from flowyarn.table.plan.filter_rules import COMPARISONS, can_raise
from flowyarn.table.plan.joins import Join
from flowyarn.table.plan.ordering import OverAggregate, Rank, Sort
from flowyarn.table.plan.relations import Calc, Relation, StateTtl, WatermarkAssigner

#: For each input of a join, the join kinds in which its unmatched rows have no effect.
_DISCARDS_UNMATCHED: Final = (("INNER", "RIGHT", "SEMI"), ("INNER", "LEFT", "SEMI", "ANTI"))


class KnownPredicates:
    """Finds and caches the comparisons of a column with constants that hold for all rows."""

    def __init__(self) -> None:
        self._predicates: dict[Relation, list[Expression]] = {}

    def inferred(
        self, join: Join, filters: Sequence[Sequence[Expression]]
    ) -> list[list[Expression]]:
        """Return the additional terms by which each input of a join can be filtered.

        Args:
            filters: The terms by which each input is filtered already.
        """
        predicates = [
            [*self._of(side), *filter(_is_simple, terms)]
            for side, terms in zip(join.inputs, filters, strict=True)
        ]
        additions = []
        for target, source in ((0, 1), (1, 0)):
            pairs = [(pair[source], pair[target]) for pair in join.keys]
            terms = []
            if join.kind in _DISCARDS_UNMATCHED[target]:
                terms = distinct_terms(_copied(predicates[source], pairs))
            present = set(map(signature, predicates[target])) if terms else set()
            additions.append([term for term in terms if signature(term) not in present])
        return additions

    def _of(self, relation: Relation) -> list[Expression]:
        if relation not in self._predicates:
            self._predicates[relation] = distinct_terms(self._computed(relation))
        return self._predicates[relation]

    def _computed(self, relation: Relation) -> list[Expression]:
        match relation:
            case Calc():
                terms = [
                    *self._of(relation.input),
                    *filter(_is_simple, conjuncts(relation.condition)),
                ]
                return _forwarded(terms, [value for _, value in relation.columns])
            case GroupAggregate():
                keys = list(map(relation.input.reference, relation.keys))
                return _forwarded(self._of(relation.input), keys)
            case StateTtl() | WatermarkAssigner() | Rank() | Sort() | OverAggregate():
                return self._of(relation.input)
            case Join() if relation.kind != "FULL":
                left, right = self.inferred(relation, [(), ()])
                left += self._of(relation.left)
                right += self._of(relation.right)
                right = [shifted(term, len(relation.left.fields)) for term in right]
                return {"INNER": left + right, "RIGHT": right}.get(relation.kind, left)
        return []


def _is_simple(term: Expression) -> bool:
    """Return whether a term only compares one column with constants."""
    return len(references(term)) == 1 and _only_compares(term) and not can_raise(term)


def _only_compares(term: Expression) -> bool:
    if not isinstance(term, Apply):
        return False
    if term.function in ("AND", "OR", "NOT"):
        return all(map(_only_compares, term.arguments))
    is_comparison = term.function in COMPARISONS or term.function in ("IN", "LIKE")
    return is_comparison and all(isinstance(part, Reference | Constant) for part in term.arguments)


def _forwarded(terms: Sequence[Expression], columns: Sequence[Expression]) -> list[Expression]:
    if not terms:
        return []
    pairs = [(value, Reference(value.data_type, index)) for index, value in enumerate(columns)]
    return list(_copied(terms, pairs))


def _copied(
    terms: Iterable[Expression], pairs: Sequence[tuple[Expression, Expression]]
) -> Iterator[Expression]:
    """Yield each term on the first column of a pair as a term on the second, equal column."""
    for term in terms:
        (column,) = references(term)
        for source, target in pairs:
            is_source = isinstance(source, Reference) and source.index == column
            if (
                is_source
                and isinstance(target, Reference)
                and _compare_alike(source.data_type, target.data_type)
            ):
                yield _on_column(term, target)


def _compare_alike(first: DataType, second: DataType) -> bool:
    """Return whether equal values of two types are interchangeable in a comparison."""
    names = {first.name, second.name}
    if names <= INTEGERS.keys() or names <= {*STRING_TYPES}:
        return True
    return same_kind(first, second) and first.name not in FLOATS and not is_nested(first)


def _on_column(term: Expression, column: Reference) -> Expression:
    if not isinstance(term, Apply):
        return column if isinstance(term, Reference) else term
    arguments = tuple([_on_column(argument, column) for argument in term.arguments])
    nullable = any(argument.data_type.nullable for argument in arguments)
    return replace(term, data_type=with_nullability(term.data_type, nullable), arguments=arguments)
