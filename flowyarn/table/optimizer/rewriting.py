"""Traversal and rewriting of plans, in which several consumers can share a relation."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import fields, replace
from typing import Any, TypeVar, cast

from flowyarn.table.plan.expressions import conjuncts
from flowyarn.table.plan.filter_rules import is_volatile
from flowyarn.table.plan.joins import Join, TemporalJoin
from flowyarn.table.plan.relations import Calc, Correlate, Relation, Union

R = TypeVar("R", bound=Relation)


def inputs_first(query: Relation) -> list[Relation]:
    """Return each relation of a query once, after all its inputs."""
    ordered: dict[Relation, None] = {}

    def visit(relation: Relation) -> None:
        if relation not in ordered:
            for child in relation.inputs:
                visit(child)
            ordered[relation] = None

    visit(query)
    return list(ordered)


def shared_relations(query: Relation) -> list[Relation]:
    """Return the relations other than sources that a query uses more than once, inputs first."""
    relations = inputs_first(query)
    uses = Counter([child for relation in relations for child in relation.inputs])
    return [relation for relation in relations if uses[relation] > 1 and relation.inputs]


def with_inputs(relation: Relation, inputs: Sequence[Relation]) -> Relation:
    """Return a relation with its inputs replaced by relations that have the same columns."""
    if tuple(inputs) == relation.inputs:
        return relation
    if isinstance(relation, Union):
        return Union(tuple(inputs))
    names = ("left", "right") if isinstance(relation, Join | TemporalJoin) else ("input",)
    changes: dict[str, Any] = dict(zip(names, inputs, strict=True))
    return replace(relation, **changes)


def is_volatile_relation(relation: Relation) -> bool:
    """Return whether the relation's own operator can compute different rows from equal input."""
    match relation:
        case Correlate():
            values = list(relation.arguments)
            return not relation.function.is_deterministic() or any(map(is_volatile, values))
        case Calc():
            if any(map(is_volatile, conjuncts(relation.condition))):
                return True
            columns = [n for n, (_, value) in enumerate(relation.columns) if is_volatile(value)]
            return any(n not in relation.times for n in columns)  # PROCTIME() is only a marker
        case Join():
            keys = [key for pair in relation.keys for key in pair]
            return any(map(is_volatile, [*keys, *conjuncts(relation.condition)]))
    return False


class Variants:
    """The rewritten forms of a job's relations. Equal forms are one object, and so are shared."""

    def __init__(self) -> None:
        self._variants: defaultdict[object, list[Any]] = defaultdict(list)

    def unique(self, origin: Relation, variant: R) -> R:
        """Return the first relation that was derived from `origin` and equals `variant`."""
        candidates = self._variants[origin, variant.inputs]
        candidate: R
        for candidate in [cast(R, origin), *candidates]:
            if type(candidate) is type(variant) and all(
                getattr(candidate, field.name) == getattr(variant, field.name)
                for field in fields(variant)
            ):
                return candidate
        candidates.append(variant)
        return variant


class BottomUp:
    """Applies a rule once to each relation of a job, after rewriting the relation's inputs."""

    def __init__(self, rule: Callable[[Relation], Relation]) -> None:
        self._rule = rule
        self._results: dict[Relation, Relation] = {}

    def rewritten(self, query: Relation) -> Relation:
        """Return the rewritten query."""
        for relation in inputs_first(query):
            if relation not in self._results:
                inputs = [self._results[child] for child in relation.inputs]
                self._results[relation] = self._rule(with_inputs(relation, inputs))
        return self._results[query]
