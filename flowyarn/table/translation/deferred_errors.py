"""Deferred errors, which keep a filter below a join from failing for rows that the join discards.

The planner moves a term such as `10 / n > 1` ahead of the joins that the query applies first, so
that they store fewer rows and columns. A row with `n = 0` must then fail the query only if it is
part of the joins' result. This module rewrites the optimized plan to that effect:

    Calc k, j                             Calc k, j WHERE check(marker)
      Join k = j                            Calc k, j, marker
        Calc k WHERE 10 / n > 1    =>         Join k = j
          Scan a                                Calc k, outcome AS marker WHERE retained(outcome)
        Scan b                                    Calc k, attempt(10 / n > 1) AS outcome
                                                    Scan a
                                                Scan b

The plans in this file list inputs below their consumer, and use these abbreviations:

- `attempt(c)` calls an `Attempt`, which never raises. Its outcome is NULL if the row passes `c`,
  and `REJECTED` if it does not. If `c` raises, the outcome is a *marker*, which is a string with
  the filter's ID and arguments. The markers of several filters are concatenated.
- `retained(outcome)` is `outcome IS NULL OR outcome <> REJECTED`.
- `check(marker)` is `marker IS NULL OR $RECHECK(marker)`. `Recheck` evaluates the failed filters
  again. It raises their error, or returns their result if the error was temporary.

The rewrites rely on AND and OR to short-circuit from left to right. Only conditions are deferred. A
projection that the query places below a join is also computed for marked rows, and raises at once.

**Two forms.** A consumer requests one of two forms of each input, both of which are cached:

- The *raising* form has the original columns, and raises the errors of its filters. The query's
  result and most relations, such as a sort, request this form.
- The *deferring* form also has the rows for which a filter has failed, and the marker as its last
  column. Joins request this form, and the relations in `_defer` pass the request on to their
  inputs. A relation that has nothing to defer, or cannot defer, returns its raising form instead.

The raising form of a join is its deferring form followed by `check`. A marker therefore passes
through consecutive joins, and is checked below the first consumer that needs a raising form.

For a shared `GroupAggregate` or volatile relation, the first request decides. If that is for the
raising form, no consumer can defer its errors. `rewritten` therefore visits a query's joins first.

**Invariants:**

- Both forms start with the original columns. A marker follows exactly if a form has `attempts`.
- Joins, `GroupAggregate` and volatile relations are never duplicated. If both forms are requested,
  they are the same relation, or the raising form reads the deferring form.
- Both forms inherit the *meaning* of the original, which identifies its state in savepoints. Joins
  store a row with a NULL marker as if it had no such column, so the state layout is also the same.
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
class _Deferring:
    """The deferring form of a relation.

    Attributes:
        attempts: The filters whose errors the consumer must raise. If there are any, the last
            column of `relation` is their marker.
    """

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
        """Return the term `check(marker)` for each of the `markers`."""
        return [
            predicate(
                "OR",
                predicate("IS NULL", marker),
                UserCall(DataTypes.BOOLEAN(False), Recheck(self.attempts), "$RECHECK", (marker,)),
            )
            for marker in self.markers(offset)
        ]

    def unmarked(self, terms: Sequence[Expression]) -> Relation:
        """Filter by `terms`, which test the marker, and drop it. Without a marker, do nothing."""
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
        self._raising_forms: dict[Relation, Relation] = {}
        self._deferring_forms: dict[Relation, _Deferring] = {}

    def rewritten(self, query: Relation) -> Relation:
        """Return the query with the errors of the filters below its joins deferred."""
        for relation in inputs_first(query):  # limits the depth of the recursion
            if isinstance(relation, _JOINS):
                self._deferring(relation)
        return self._raising(query)

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        for original, relation in self._raising_forms.items():
            self._check_form(original, _Deferring(relation))
        for original, rows in self._deferring_forms.items():
            self._check_form(original, rows)
            if isinstance(original, _JOINS) or _must_not_be_copied(original):
                raising = self._raising_forms.get(original, rows.relation)
                assert rows.relation in (raising, *raising.inputs), "a relation is duplicated"

    def _check_form(self, original: Relation, rows: _Deferring) -> None:
        relation, meaning_of = rows.relation, self._meanings.of
        assert relation.types[: rows.width] == original.types, "the columns have changed"
        marker = rows.width if rows.attempts else None
        assert marker_column(relation) == marker, "the marker is misplaced"
        assert meaning_of(relation) == meaning_of(original), "the meaning has changed"

    # -------------------------------------------------------------------------------- raising forms

    def _raising(self, relation: Relation) -> Relation:
        if relation not in self._raising_forms:
            result = self._raising_forms[relation] = self._build_raising(relation)
            self._meanings.inherit(result, relation)
        return self._raising_forms[relation]

    def _build_raising(self, relation: Relation) -> Relation:
        """Return the raising form, which by default reads the raising forms of the inputs.

        A join is followed by a check. A `Calc` above a join performs that check itself, after its
        own terms, so that the rows that it discards do not raise:

            Calc k WHERE k < j    =>    Calc k WHERE k < j AND check(marker)
              Join                        deferring(Join)
        """
        must_reuse = relation in self._deferring_forms and _must_not_be_copied(relation)
        if must_reuse or isinstance(relation, _JOINS):
            rows = self._deferring(relation)
            return rows.unmarked(rows.checks())
        if isinstance(relation, GroupAggregate) and relation.is_domain:
            return self._unchecked_domain(relation)
        if isinstance(relation, Calc) and _follows_joins(relation) and not self._stores(relation):
            rows = self._deferring(relation.input)
            if rows.attempts:
                condition = conjunction([*conjuncts(relation.condition), *rows.checks()])
                return Calc(rows.relation, condition, relation.columns)
        return with_inputs(relation, list(map(self._raising, relation.inputs)))

    def _unchecked_domain(self, domain: GroupAggregate) -> Relation:
        """Drop the marker without a check below the values for which a subquery is computed.

        Additional values do not change the result, and the outer query checks its own rows.

            GroupAggregate BY k    =>    GroupAggregate BY k
              input                        Calc k
                                             deferring(input)
        """
        source = self._deferring(domain.input).unmarked([])
        self._meanings.inherit(source, domain.input)
        return with_inputs(domain, [source])

    # ------------------------------------------------------------------------------ deferring forms

    def _deferring(self, relation: Relation) -> _Deferring:
        if relation not in self._deferring_forms:
            rows = self._defer(relation) or _Deferring(self._raising(relation))
            self._deferring_forms[relation] = rows
            self._meanings.inherit(rows.relation, relation)
        return self._deferring_forms[relation]

    def _defer(self, relation: Relation) -> _Deferring | None:
        """Return the deferring form, or None if the raising form must be used instead."""
        if relation in self._raising_forms and _must_not_be_copied(relation):
            return None
        match relation:
            case Join() | TemporalJoin() | LookupJoin():
                return self._defer_join(relation)
            case Calc() if not self._stores(relation):
                return self._defer_calc(relation, self._deferring(relation.input))
            case GroupAggregate(key_filter=Expression() as condition):
                return self._defer_groups(relation, condition)
            case Union():
                return _defer_union(list(map(self._deferring, relation.parts)))
            case AssignWindows() if relation.windows.kind == "SESSION":
                return None  # an additional row could change the sessions of other rows
            case StateTtl() | WatermarkAssigner() | AssignWindows():
                return _forward_marker(relation, self._deferring(relation.input))
        return None

    def _stores(self, relation: Calc | LookupJoin) -> bool:
        """Return whether an operator stores its results by input row, in order to retract them."""
        varies = isinstance(relation, LookupJoin) or is_volatile_relation(relation)
        return varies and relation.is_updating and not self._settings.batch

    def _defer_calc(self, calc: Calc, rows: _Deferring) -> _Deferring | None:
        """Replace the terms that can raise with an attempt. `rows` replaces the input.

            Calc k + 1 WHERE k > 0 AND 10 / n > 1
              input
            =>
            Calc k + 1, combined(marker, outcome) AS marker WHERE retained(outcome)
              Calc k, marker, attempt(10 / n > 1) AS outcome WHERE k > 0
                deferring(input)

        A `Calc` without such terms only forwards the marker of its input.
        """
        direct, attempted = _split_condition(calc.condition)
        if attempted is None or not can_raise(attempted):
            markers = [(_MARKER, marker) for marker in rows.markers()]
            result = Calc(rows.relation, calc.condition, (*calc.columns, *markers))
            return _Deferring(result, rows.attempts) if rows.attempts else None

        # The lower `Calc` forwards only the used columns. If these are [2, 5], then 5 becomes 1.
        values = [*[value for _, value in calc.columns], *rows.markers()]
        used = sorted(frozenset().union(*map(references, values)))
        call, input_columns = self._attempt(attempted, calc), identity(rows.relation)
        lower = Calc(rows.relation, direct, (*[input_columns[n] for n in used], ("$attempt", call)))

        outcome = lower.reference(len(used))
        marker = _combined([*[renumbered(m, used.index) for m in rows.markers()], outcome])
        columns = [(name, renumbered(value, used.index)) for name, value in calc.columns]
        upper = Calc(lower, _retained(outcome), (*columns, (_MARKER, marker)))
        return _Deferring(upper, (*rows.attempts, call.function))

    def _defer_groups(self, groups: GroupAggregate, condition: Expression) -> _Deferring | None:
        """Defer a condition `c` on the keys, which the optimizer has moved below an aggregation.

        A marker cannot pass through an aggregation. The rows for whose keys `c` raises are
        aggregated without a check, and a second attempt marks their groups. The errors of all other
        rows are raised before the aggregation.

            GroupAggregate BY k
              Calc k WHERE c
            =>
            Calc k, count, outcome AS marker WHERE retained(outcome)
              Calc k, count, attempt(c) AS outcome
                GroupAggregate BY k
                  Calc k WHERE marker IS NULL OR attempt(c) IS NOT NULL OR $RECHECK(marker)
                    deferring(Calc k WHERE c)
        """
        rows = self._deferring(groups.input)
        if not rows.attempts:
            return None
        outcome = self._attempt(renumbered(condition, groups.keys.__getitem__), groups)
        # This includes `REJECTED`. The second attempt discards the groups of such rows.
        has_not_passed = predicate("NOT", predicate("IS NULL", outcome))
        (check,) = rows.checks()
        is_unmarked, recheck = check.operands
        source = rows.unmarked([disjunction([is_unmarked, has_not_passed, recheck])])
        self._meanings.inherit(source, groups.input)
        result = replace(groups, input=source)
        self._meanings.inherit(result, groups)
        key_filter = Calc(groups, condition, tuple(identity(groups)))
        return self._defer_calc(key_filter, _Deferring(result))

    def _attempt(self, condition: Expression, relation: SingleRel) -> UserCall:
        """Return `attempt(condition)` on a relation's input.

        The largest harmless subexpressions that read columns become the arguments. For example,
        `10 / (n + 1) > k` becomes an `Attempt` of `10 / $0 > $1` with the arguments `n + 1, k`.
        """
        arguments: list[Expression] = []

        def as_argument(node: Expression) -> Expression | None:
            if not references(node) or not is_harmless(node):
                return None
            arguments.append(node)
            return Reference(node.data_type, len(arguments) - 1)

        test = rewrite(condition, as_argument)
        values = [self._meanings.value(part, relation.input) for part in (condition, *arguments)]
        # The ID covers the other filters too. If a job is restored with an added `n <> 0`, the ID
        # changes, and `Recheck` discards the stored rows for which `10 / n` has failed.
        filter_id = digest(values, self._meanings.of(relation).filters)
        attempt = Attempt(test, filter_id, self._settings.zone)
        return UserCall(_STRING, attempt, "$ATTEMPT", tuple(arguments))

    def _defer_join(self, join: Join | TemporalJoin | LookupJoin) -> _Deferring:
        """Forward or check the marker of each input.

        A marker is forwarded if filtering the join's result is the same as filtering that input:

            Join INNER k = j    =>    Calc k, j, combined(a.marker, b.marker) AS marker
              a                         Join INNER k = j
              b                           deferring(a)
                                          deferring(b)

        The NULL-padded input of an outer join, and the right input of a SEMI or ANTI join, decide
        the result for the other input's rows. Their markers are checked as soon as a row matches.
        If only `b` has a marker:

            Join LEFT k = j     =>    Calc k, j
              a                         Join LEFT k = j AND check(b.marker)
              b                           deferring(a)
                                          deferring(b)
        """
        sides = [self._join_input(join, side) for side in range(len(join.inputs))]
        left = sides[0]
        terms = [_after_left_marker(term, left) for term in conjuncts(join.condition)]
        forwarded, checked, attempts = list[Expression](), list[Expression](), list[Attempt]()
        for side, rows in enumerate(sides):
            old_offset, offset = (left.width, len(left.relation.fields)) if side else (0, 0)
            # The first column represents the input. Column pruning leaves at least a placeholder.
            is_forwarded = filtered_input(join.kind, {old_offset}, left.width, in_on=False) == side
            if is_forwarded:
                forwarded += rows.markers(offset)
                attempts += rows.attempts
            else:
                checked += rows.markers(offset)
                terms += rows.checks(offset)
        result = with_inputs(join, [rows.relation for rows in sides])
        if not (forwarded or checked):
            return _Deferring(result)
        assert isinstance(result, _JOINS), "only the inputs were replaced"
        result = replace(result, condition=conjunction(terms))
        self._meanings.inherit(result, join)
        if not forwarded:
            return _Deferring(_without(result, checked))
        marked = _with_last_marker(result, forwarded, checked)
        return _Deferring(marked, tuple(dict.fromkeys(attempts)))

    def _join_input(self, join: Join | TemporalJoin | LookupJoin, side: int) -> _Deferring:
        """Return the form in which a join reads its left (0) or right (1) input."""
        must_raise = (
            join.kind == "FULL"  # it discards no rows
            or (isinstance(join, LookupJoin) and self._stores(join))
            or (isinstance(join, TemporalJoin) and side == 1)  # a row replaces the previous version
        )
        source = join.inputs[side]
        return _Deferring(self._raising(source)) if must_raise else self._deferring(source)


def _must_not_be_copied(relation: Relation) -> bool:
    """Return whether a copy of a relation would duplicate its state or compute different values."""
    return isinstance(relation, GroupAggregate) or is_volatile_relation(relation)


def _follows_joins(calc: Calc) -> bool:
    """Return whether a `Calc` reads a join, or filters the result of a join or a windowing TVF.

    The planner also moves terms below a windowing TVF, ahead of the terms that remain above it.
    """
    source = calc.input
    if calc.condition is None:
        return isinstance(source, _JOINS)
    while isinstance(source, Calc):
        source = source.input
    return isinstance(source, (*_JOINS, AssignWindows))


def _split_condition(condition: Expression | None) -> tuple[Expression | None, Expression | None]:
    """Return the terms that a `Calc` evaluates directly, and the terms for an attempt.

    *Harmless* terms, which are deterministic and cannot raise, are evaluated directly. So are all
    terms up to the last that reads the watermark, which only the operator of a `Calc` can do.
    """
    terms = conjuncts(condition)
    start = max([n + 1 for n, term in enumerate(terms) if uses_watermark(term)], default=0)
    direct = [*terms[:start], *filter(is_harmless, terms[start:])]
    attempted = [term for term in terms[start:] if not is_harmless(term)]
    return conjunction(direct), conjunction(attempted)


def _retained(outcome: Expression) -> Expression:
    is_marker = predicate("<>", outcome, Constant(_STRING, REJECTED))
    return predicate("OR", predicate("IS NULL", outcome), is_marker)


def _after_left_marker(term: Expression, left: _Deferring) -> Expression:
    """Renumber a join's term. If `k, j` become `k, marker, j`, then `$0 < $1` becomes `$0 < $2`."""
    shift = len(left.markers())
    return renumbered(term, lambda column: column if column < left.width else column + shift)


def _forward_marker(relation: SingleRel, rows: _Deferring) -> _Deferring | None:
    """Pass a marker through a relation that retains the columns of its input.

    A `Calc` is needed only if the relation appends columns:

        AssignWindows    =>    Calc k, window_start, ..., marker
          input                  AssignWindows
                                   deferring(input)
    """
    if not rows.attempts:
        return None
    result = replace(relation, input=rows.relation)
    return _Deferring(_with_last_marker(result, rows.markers()), rows.attempts)


def _defer_union(parts: Sequence[_Deferring]) -> _Deferring | None:
    """Forward the markers of a union's inputs.

    If only `a` has a marker:

        Union    =>    Union
          a              deferring(a)
          b              Calc k, NULL AS marker
                           deferring(b)
    """
    attempts = tuple(dict.fromkeys([attempt for rows in parts for attempt in rows.attempts]))
    if not attempts:
        return None
    branches = [rows.relation if rows.attempts else _with_null(rows.relation) for rows in parts]
    return _Deferring(Union(tuple(branches)), attempts)


def _with_null(relation: Relation) -> Relation:
    """Append a NULL marker, and repeat the constants that `relation` projects.

    A union has unique keys only if a column has a different constant in each of its direct inputs.
    """
    columns = identity(relation)
    for index, (name, value) in enumerate(relation.columns if isinstance(relation, Calc) else ()):
        if not references(value) and is_harmless(value):
            columns[index] = name, value
    return Calc(relation, None, (*columns, (_MARKER, Constant(_STRING, None))))


def _without(relation: Relation, markers: Sequence[Expression]) -> Calc:
    indices = frozenset().union(*map(references, markers))
    columns = [column for n, column in enumerate(identity(relation)) if n not in indices]
    return Calc(relation, None, tuple(columns))


def _with_last_marker(
    relation: Relation, markers: Sequence[Expression], checked: Sequence[Expression] = ()
) -> Relation:
    """Combine a relation's forwarded `markers` into its last column, and drop the `checked` ones.

    A later `Recheck` does not know the filters of a checked marker, and would discard its row.
    """
    width = len(relation.fields)
    # The result of a SEMI or ANTI join lacks the right input's columns.
    present = [marker for marker in (*markers, *checked) if max(references(marker)) < width]
    if present == [Reference(_STRING, width - 1)]:
        return relation
    rows = _without(relation, present)
    return replace(rows, columns=(*rows.columns, (_MARKER, _combined(markers))))


def _combined(markers: Sequence[Expression]) -> Expression:
    """Concatenate one or two markers. The result is NULL only if all are NULL."""
    if len(markers) == 1:
        return markers[0]
    left, right = markers
    both = Apply(_STRING, "||", (left, right))
    parts = predicate("IS NULL", left), right, predicate("IS NULL", right), left, both
    return Conditional(_STRING, parts)
