"""Deferred errors, which keep a filter below a join from failing for rows that the join discards.

The planner moves a term such as `10 / n > 1` ahead of the joins that the query applies first, so
that they store fewer rows and columns. A row for which the term fails therefore passes, with a
marker in an additional last column. The term is evaluated again, and raises, if the row is part of
the result of the joins.

The rewrite follows the optimizer and retains the meaning of each relation. Joins store a row
without a marker as if they had no such column. It therefore has no effect on the identity or the
layout of state.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from flowyarn.records.data_types import DataTypes
from flowyarn.table.binder.builder import identity
from flowyarn.table.optimizer.rewriting import inputs_first, is_volatile_relation, with_inputs
from flowyarn.table.optimizer.terms import renumbered
from flowyarn.table.plan.aggregates import GroupAggregate
from flowyarn.table.plan.expressions import (
    Apply,
    Conditional,
    Constant,
    Expression,
    Reference,
    UserCall,
    conjunction,
    conjuncts,
    disjunction,
    predicate,
    references,
    rewrite,
)
from flowyarn.table.plan.filter_rules import can_raise, filtered_input, is_harmless
from flowyarn.table.plan.joins import Join, LookupJoin, TemporalJoin
from flowyarn.table.plan.relations import (
    Calc,
    Relation,
    SingleRel,
    StateTtl,
    Union,
    WatermarkAssigner,
)
from flowyarn.table.plan.settings import Settings
from flowyarn.table.plan.windows import AssignWindows
from flowyarn.table.runtime.evaluation.deferred_errors import REJECTED, Attempt, Recheck
from flowyarn.table.translation.calc import uses_watermark
from flowyarn.table.translation.meanings import Meanings, digest

_MARKER: Final = "$deferred"
_STRING: Final = DataTypes.STRING()
_JOINS: Final = (Join, TemporalJoin, LookupJoin)


@dataclass(frozen=True)
class _Rows:
    """A rewritten relation. If there are `attempts`, its last column is their marker."""

    relation: Relation
    attempts: tuple[Attempt, ...] = ()

    @property
    def width(self) -> int:
        """The number of columns without the marker."""
        return len(self.relation.fields) - bool(self.attempts)

    def markers(self, offset: int = 0) -> list[Expression]:
        """Return the marker, if there is one, in a row that has `offset` other columns first."""
        return [Reference(_STRING, offset + self.width)] if self.attempts else []

    def checks(self, offset: int = 0) -> list[Expression]:
        """Return the terms that raise the deferred errors. See `markers`."""
        return [
            predicate(
                "OR",
                predicate("IS NULL", marker),
                UserCall(DataTypes.BOOLEAN(False), Recheck(self.attempts), "$RECHECK", (marker,)),
            )
            for marker in self.markers(offset)
        ]

    def unmarked(self, terms: Sequence[Expression]) -> Relation:
        """Return the rows that satisfy `terms`, without the marker."""
        if not self.attempts:
            return self.relation
        return Calc(self.relation, conjunction(list(terms)), tuple(identity(self.relation)[:-1]))


def marker_column(relation: Relation) -> int | None:
    """Return the index of the marker in the input of a join, or None if it has none."""
    is_marked = relation.names[-1:] == [_MARKER]
    return len(relation.fields) - 1 if is_marked else None


class DeferredErrors:
    """Rewrites the optimized queries of a job. Stateful relations remain shared."""

    def __init__(self, settings: Settings, meanings: Meanings) -> None:
        self._settings = settings
        self._meanings = meanings
        self._checked_results: dict[Relation, Relation] = {}
        self._marked_results: dict[Relation, _Rows] = {}

    def rewritten(self, query: Relation) -> Relation:
        """Return the query with the errors of the filters below its joins deferred."""
        for relation in inputs_first(query):  # limits the depth of the recursion
            if isinstance(relation, _JOINS):
                self._marked(relation)
        return self._checked(query)

    def _checked(self, relation: Relation) -> Relation:
        """Return a relation with the original columns, which raises all errors of its filters."""
        if relation not in self._checked_results:
            result = self._checked_results[relation] = self._check(relation)
            self._meanings.inherit(result, relation)
        return self._checked_results[relation]

    def _marked(self, relation: Relation) -> _Rows:
        """Return a relation that leaves the errors of its filters to its consumer, if possible."""
        if relation not in self._marked_results:
            rows = self._mark(relation) or _Rows(self._checked(relation))
            self._marked_results[relation] = rows
            self._meanings.inherit(rows.relation, relation)
        return self._marked_results[relation]

    def _check(self, relation: Relation) -> Relation:
        is_marked = relation in self._marked_results and _has_one_form(relation)
        if is_marked or isinstance(relation, _JOINS):
            rows = self._marked(relation)
            return rows.unmarked(rows.checks())
        if isinstance(relation, GroupAggregate) and relation.is_domain:
            source = self._marked(relation.input).unmarked([])  # a domain may have more values
            self._meanings.inherit(source, relation.input)
            return with_inputs(relation, [source])
        if isinstance(relation, Calc) and _follows_joins(relation) and not self._stores(relation):
            rows = self._marked(relation.input)
            if rows.attempts:
                condition = conjunction([*conjuncts(relation.condition), *rows.checks()])
                return Calc(rows.relation, condition, relation.columns)
        return with_inputs(relation, list(map(self._checked, relation.inputs)))

    def _stores(self, relation: Calc | LookupJoin) -> bool:
        """Return whether an operator stores its results by input row, in order to retract them."""
        varies = isinstance(relation, LookupJoin) or is_volatile_relation(relation)
        return varies and relation.is_updating and not self._settings.batch

    def _mark(self, relation: Relation) -> _Rows | None:
        if relation in self._checked_results and _has_one_form(relation):
            return None
        match relation:
            case Join() | TemporalJoin() | LookupJoin():
                return self._mark_join(relation)
            case Calc() if not self._stores(relation):
                return self._mark_calc(relation, self._marked(relation.input))
            case GroupAggregate(key_filter=Expression() as condition):
                return self._mark_groups(relation, condition)
            case Union():
                return _union(list(map(self._marked, relation.parts)))
            case AssignWindows() if relation.windows.kind == "SESSION":
                return None
            case StateTtl() | WatermarkAssigner() | AssignWindows():
                rows = self._marked(relation.input)
                if rows.attempts:
                    result = replace(relation, input=rows.relation)
                    return _Rows(_with_last_marker(result, rows.markers()), rows.attempts)
        return None

    def _mark_groups(self, groups: GroupAggregate, condition: Expression) -> _Rows | None:
        """Also aggregate the rows for whose keys `condition` raises, and mark their groups."""
        rows = self._marked(groups.input)
        if not rows.attempts:
            return None
        outcome = self._attempt(renumbered(condition, groups.keys.__getitem__), groups)
        has_failed = predicate("NOT", predicate("IS NULL", outcome))
        ((is_unmarked, recheck),) = [check.operands for check in rows.checks()]
        source = rows.unmarked([disjunction([is_unmarked, has_failed, recheck])])
        self._meanings.inherit(source, groups.input)
        result = replace(groups, input=source)
        self._meanings.inherit(result, groups)
        return self._mark_calc(Calc(groups, condition, tuple(identity(groups))), _Rows(result))

    def _mark_calc(self, calc: Calc, rows: _Rows) -> _Rows | None:
        terms = conjuncts(calc.condition)
        # Only the operator of a `Calc` can read the watermark.
        start = max([n + 1 for n, term in enumerate(terms) if uses_watermark(term)], default=0)
        others = [term for term in terms[start:] if not is_harmless(term)]
        condition = conjunction(others)
        if condition is None or not can_raise(condition):
            markers = [(_MARKER, marker) for marker in rows.markers()]
            result = Calc(rows.relation, calc.condition, (*calc.columns, *markers))
            return _Rows(result, rows.attempts) if rows.attempts else None
        call = self._attempt(condition, calc)
        values = [*[value for _, value in calc.columns], *rows.markers()]
        used = sorted(frozenset().union(*map(references, values)))
        attempted = Calc(
            rows.relation,
            conjunction([*terms[:start], *filter(is_harmless, terms[start:])]),
            (*map(identity(rows.relation).__getitem__, used), ("$attempt", call)),
        )
        outcome = attempted.reference(len(used))
        marker = _combined([*[renumbered(m, used.index) for m in rows.markers()], outcome])
        columns = [(name, renumbered(value, used.index)) for name, value in calc.columns]
        is_retained = predicate(
            "OR",
            predicate("IS NULL", outcome),
            predicate("<>", outcome, Constant(_STRING, REJECTED)),
        )
        result = Calc(attempted, is_retained, (*columns, (_MARKER, marker)))
        return _Rows(result, (*rows.attempts, call.function))

    def _attempt(self, condition: Expression, relation: SingleRel) -> UserCall:
        """Return the call of an `Attempt` on a relation's input, with harmless arguments."""
        arguments: list[Expression] = []

        def change(node: Expression) -> Expression | None:
            if not references(node) or not is_harmless(node):
                return None
            arguments.append(node)
            return Reference(node.data_type, len(arguments) - 1)

        test = rewrite(condition, change)
        values = [self._meanings.value(part, relation.input) for part in (condition, *arguments)]
        # An upgrade can add a guard, which must also exclude the failed rows that joins store.
        filter_id = digest(values, self._meanings.of(relation).filters)
        attempt = Attempt(test, filter_id, self._settings.zone)
        return UserCall(_STRING, attempt, "$ATTEMPT", tuple(arguments))

    def _mark_join(self, join: Join | TemporalJoin | LookupJoin) -> _Rows:
        is_blocked = join.kind == "FULL" or (isinstance(join, LookupJoin) and self._stores(join))
        sides = [
            _Rows(self._checked(source))
            if is_blocked or (side and isinstance(join, TemporalJoin))
            else self._marked(source)
            for side, source in enumerate(join.inputs)
        ]
        width, shift = sides[0].width, len(sides[0].markers())
        terms = [
            renumbered(term, lambda column: column + shift * (column >= width))
            for term in conjuncts(join.condition)
        ]
        markers, attempts = list[Expression](), list[Attempt]()
        for side, rows in enumerate(sides):
            offset = side * (width + shift)
            markers += rows.markers(offset)
            if filtered_input(join.kind, {side * width}, width, in_on=False) == side:
                attempts += rows.attempts
            else:  # whether a row of this input matches changes the result for the other input
                terms += rows.checks(offset)
        result = with_inputs(join, [rows.relation for rows in sides])
        if not markers:
            return _Rows(result)
        assert isinstance(result, _JOINS), "only the inputs were replaced"
        result = replace(result, condition=conjunction(terms))
        self._meanings.inherit(result, join)
        if not attempts:
            return _Rows(_without(result, markers))
        return _Rows(_with_last_marker(result, markers), tuple(dict.fromkeys(attempts)))


def _has_one_form(relation: Relation) -> bool:
    """Return whether a copy of a relation would duplicate its state or compute different values."""
    return isinstance(relation, GroupAggregate) or is_volatile_relation(relation)


def _follows_joins(calc: Calc) -> bool:
    """Return whether a `Calc` reads a join, or filters the result of a window function."""
    source = calc.input
    if calc.condition is None:
        return isinstance(source, _JOINS)
    while isinstance(source, Calc):
        source = source.input
    return isinstance(source, (*_JOINS, AssignWindows))


def _union(parts: Sequence[_Rows]) -> _Rows | None:
    attempts = tuple(dict.fromkeys([attempt for rows in parts for attempt in rows.attempts]))
    if not attempts:
        return None
    branches = [rows.relation if rows.attempts else _with_null(rows.relation) for rows in parts]
    return _Rows(Union(tuple(branches)), attempts)


def _with_null(relation: Relation) -> Relation:
    """Append a NULL marker. The keys of a union depend on the constants in its direct inputs."""
    columns = identity(relation)
    for index, (name, value) in enumerate(relation.columns if isinstance(relation, Calc) else ()):
        if not references(value) and is_harmless(value):
            columns[index] = name, value
    return Calc(relation, None, (*columns, (_MARKER, Constant(_STRING, None))))


def _without(relation: Relation, markers: Sequence[Expression]) -> Calc:
    indices = frozenset().union(*map(references, markers))
    columns = [column for n, column in enumerate(identity(relation)) if n not in indices]
    return Calc(relation, None, tuple(columns))


def _with_last_marker(relation: Relation, markers: Sequence[Expression]) -> Relation:
    """Combine the markers that a relation has forwarded into its last column."""
    width = len(relation.fields)
    markers = [marker for marker in markers if max(references(marker)) < width]
    if markers == [Reference(_STRING, width - 1)]:
        return relation
    rows = _without(relation, markers)
    return replace(rows, columns=(*rows.columns, (_MARKER, _combined(markers))))


def _combined(markers: Sequence[Expression]) -> Expression:
    if len(markers) == 1:
        return markers[0]
    left, right = markers
    both = Apply(_STRING, "||", (left, right))
    parts = predicate("IS NULL", left), right, predicate("IS NULL", right), left, both
    return Conditional(_STRING, parts)
