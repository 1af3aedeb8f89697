"""The batch planner, which decides which relations run in fragments and which share a fragment.

A fragment grows from its inputs upward until it reaches an exchange, a relation with several
consumers, or a relation that runs on a row operator.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import compress
from typing import TYPE_CHECKING, Final

from flowyarn.config.batch import has_auto_parallelism
from flowyarn.datastream import DataStream
from flowyarn.table.binder.builder import identity
from flowyarn.table.optimizer.statistics import RowEstimator
from flowyarn.table.plan.aggregates import GroupAggregate, WindowAggregate
from flowyarn.table.plan.expressions import (
    Expression,
    Reference,
    UserCall,
    conjuncts,
    references,
    substitute,
    walk,
)
from flowyarn.table.plan.joins import Join
from flowyarn.table.plan.ordering import OverAggregate, Prelimit, Rank, Sort
from flowyarn.table.plan.relations import ROWTIME, Calc, Relation, StateTtl, Union
from flowyarn.table.translation.batch import aggregates, joins, ordering
from flowyarn.table.translation.batch.allow_list import native_sql
from flowyarn.table.translation.batch.fragments import Fragments
from flowyarn.table.translation.batch.parts import Part, select_list
from flowyarn.table.translation.calc import uses_watermark
from flowyarn.table.translation.calls import needs_stage

if TYPE_CHECKING:
    from flowyarn.table.translation.core import Translation

#: A fragment ends at each multiple of this plan depth, which limits the nesting of DuckDB's query.
_DEPTH_MAX: Final = 64
#: The parallelism for which a plan is chosen if the JobManager derives the actual parallelism.
_ASSUMED_PARALLELISM: Final = 16


class BatchPlanner:
    """Translates the relations of a batch job that DuckDB computes.

    Args:
        translation: Translates the other relations, and caches the streams of all relations.
        estimator: The source of row counts.
    """

    def __init__(self, translation: Translation, estimator: RowEstimator) -> None:
        self._translation = translation
        parallelism = translation.env.get_parallelism()
        if has_auto_parallelism(translation.env.get_configuration()):
            parallelism = _ASSUMED_PARALLELISM
        self._fragments = Fragments(translation.settings, estimator, parallelism)
        self._consumers: Counter[Relation] = Counter()

    def add_consumer(self, relation: Relation) -> None:
        """Record that one more operator reads a relation. Call this before translating it."""
        pending = [relation]
        while pending:
            relation = pending.pop()
            self._consumers[relation] += 1
            if self._consumers[relation] == 1:
                pending += relation.inputs

    def computes(self, relation: Relation, *, for_fragment: bool = False) -> bool:
        """Return whether a fragment computes a relation.

        Args:
            relation: The relation to translate.
            for_fragment: Whether the consumer is a fragment too. Otherwise, a `Calc` with a
                user-defined function remains an operator, which calls it directly.
        """
        writer = self._fragments.writer
        match relation:
            case Join():
                return True
            case GroupAggregate():
                return aggregates.can_aggregate(writer, relation)
            case WindowAggregate():
                grouping = aggregates.as_group_aggregate(relation)
                return grouping is not None and aggregates.can_aggregate(writer, grouping)
            case Sort() | Rank():
                return ordering.can_sort(writer, relation)
            case OverAggregate():
                return ordering.can_compute_windows(writer, relation)
            case Calc() if any(map(uses_watermark, _expressions(relation))):
                return False
            case Calc() if any(map(needs_stage, _expressions(relation))):
                return False
            case Calc() if not for_fragment and _calls_user_function(relation):
                return False
            case Calc() | Union() | StateTtl():
                return any(self._is_inlined(child, for_fragment) for child in relation.inputs)
        return False

    def stream(self, relation: Relation) -> DataStream:
        """Return the stream of a relation for which `computes` is true."""
        stream = self._fragments.stream(self._computed(relation))
        times = [column for column, kind in relation.times.items() if kind == ROWTIME]
        if not times:
            return stream
        # Records lose their timestamps in a fragment.
        return self._translation.calc(relation, stream, None, identity(relation), min(times))

    def _is_inlined(self, relation: Relation, for_fragment: bool) -> bool:
        """Return whether a relation can be in the same fragment as its consumer."""
        is_boundary = self._consumers[relation] > 1 or relation.depth % _DEPTH_MAX == 0
        return not is_boundary and self.computes(relation, for_fragment=for_fragment)

    def _part(self, relation: Relation) -> Part:
        """Return the part from which a consumer in a fragment reads a relation."""
        if self._is_inlined(relation, True):
            return self._computed(relation)
        if isinstance(relation, Calc) and self._consumers[relation] <= 1:
            projection = _with_projection_apart(relation)
            if projection is not None:
                part = self._calc(projection, self._read(projection.input))
                return replace(part, relations=(projection,))
        return self._read(relation)

    def _read(self, relation: Relation) -> Part:
        return self._fragments.read(self._translation.stream(relation), relation.types)

    def _computed(self, relation: Relation) -> Part:
        """Return the part that computes a relation in SQL."""
        fragments = self._fragments
        if isinstance(relation, WindowAggregate):
            grouping = aggregates.as_group_aggregate(relation)
            assert grouping is not None, "the caller must check `computes`"
            relation = grouping
        inputs = list(map(self._part, relation.inputs))
        part = inputs[0]
        match relation:
            case StateTtl():
                return part
            case Calc():
                part = self._calc(relation, part)
            case Union():
                part = self._union(relation, inputs)
            case Join():
                part = joins.joined(fragments, relation, *inputs)
            case GroupAggregate():
                part = aggregates.aggregated(fragments, relation, part)
            case Sort():
                part = ordering.sorted_part(fragments, relation, part)
            case Prelimit() if not (relation.keys or part.is_single):
                # The calls that follow must remain parallel, which takes a further fragment.
                part = replace(ordering.ranked(fragments, relation, part), relations=(relation,))
                return fragments.distributed(part).filtered("WHERE TRUE")
            case Rank():
                part = ordering.ranked(fragments, relation, part)
            case OverAggregate():
                part = ordering.with_window_functions(fragments, relation, part)
            case _:
                raise AssertionError(f"{relation.summary} cannot run in a fragment")
        return replace(part, relations=(*part.relations, relation))

    def _calc(self, calc: Calc, part: Part) -> Part:
        where = ""
        if calc.condition is not None:
            where = f"WHERE {self._fragments.writer.condition(calc.condition, part.columns)}"
        return self._fragments.computed(part, [value for _, value in calc.columns], where)

    def _union(self, union: Union, parts: list[Part]) -> Part:
        fragments = self._fragments
        is_single = all(part.is_single for part in parts)
        if not is_single:
            parts = list(map(fragments.distributed, parts))
        names = [fragments.name() for _ in union.types]
        selects = [
            f"SELECT {select_list(names, dict(zip(names, part.columns, strict=True)))} "
            f"FROM {part.sql}"
            for part in parts
        ]
        return Part(
            f"({' UNION ALL '.join(selects)})",
            tuple(names),
            tuple(union.types),
            tuple([fragment_input for part in parts for fragment_input in part.inputs]),
            is_single,
            relations=tuple([relation for part in parts for relation in part.relations]),
        )


def _with_projection_apart(calc: Calc) -> Calc | None:
    """Split a `Calc` into a projection that DuckDB computes natively, and its input with the rest.

    Returns None if DuckDB can compute none of the columns.
    """
    names = [f"f{index}" for index in range(len(calc.input.fields))]
    is_native = [native_sql(value, names) is not None for _, value in calc.columns]
    native = [value for _, value in compress(calc.columns, is_native)]
    if all(isinstance(value, Reference) for value in native):
        return None
    used = sorted(frozenset().union(*map(references, native)))
    if not used:
        return None
    below = [identity(calc.input)[index] for index in used]
    moved = list(calc.input.references())
    for position, index in enumerate(used):
        moved[index] = replace(moved[index], index=position)
    above = []
    for (name, value), is_above in zip(calc.columns, is_native, strict=True):
        if is_above:
            above.append((name, substitute(value, tuple(moved))))
        else:
            above.append((name, Reference(value.data_type, len(below))))
            below.append((name, value))
    return Calc(replace(calc, columns=tuple(below)), None, tuple(above))


def _expressions(calc: Calc) -> list[Expression]:
    return [*[value for _, value in calc.columns], *conjuncts(calc.condition)]


def _calls_user_function(calc: Calc) -> bool:
    return any(isinstance(node, UserCall) for part in _expressions(calc) for node in walk(part))
