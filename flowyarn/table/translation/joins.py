"""Translation of regular, interval, window and temporal joins to DataStream operators."""

from __future__ import annotations

from collections.abc import Sequence

from flowyarn.datastream import DataStream, KeyedStream
from flowyarn.datastream import operator_specs as specs
from flowyarn.table.binder.builder import identity
from flowyarn.table.plan.expressions import Expression, conjunction, predicate
from flowyarn.table.plan.joins import Join, TemporalJoin
from flowyarn.table.plan.relations import Relation
from flowyarn.table.plan.traits import RequiredTraits
from flowyarn.table.translation.core import Translation, key_by, translate


@translate.register
def _(relation: Join, translation: Translation, needs: RequiredTraits) -> DataStream:
    from flowyarn.table.translation import stateful

    equal, interval = _join_keys(relation), relation.interval
    keyed = [
        _key_input(side, translation, [pair[n] for pair in equal], relation.kind == "INNER")
        for n, side in enumerate(relation.inputs)
    ]
    joined = stateful.join(relation, translation, equal, keyed)
    joined = translation.with_state(joined, relation, in_one_place=not equal)
    if interval is None or not interval.in_event_time:
        return joined
    delay = specs.DelayWatermarksSpec(delay_ms=interval.reach_ms)
    return translation.in_place(joined, lambda way: way._operator("DelayWatermarks", delay))


@translate.register
def _(relation: TemporalJoin, translation: Translation, needs: RequiredTraits) -> DataStream:
    from flowyarn.table.translation import stateful

    keyed = [_key_input(relation.left, translation, [key for key, _ in relation.keys], False)]
    with translation.timed_deletions(accepted=True):
        keyed += [_key_input(relation.right, translation, [key for _, key in relation.keys], False)]
    return translation.with_state(stateful.temporal_join(relation, translation, keyed), relation)


def _join_keys(relation: Join) -> tuple[tuple[Expression, Expression], ...]:
    """Return the pairs of join key expressions.

    A window join already stores rows by window, so the window bounds are omitted, unless they
    are the only keys or the windows are sessions.
    """
    left, right = relation.left.window, relation.right.window
    if not relation.windowed or not (left and right):
        return relation.keys
    if left.windows.kind == "SESSION":
        # Sessions that end together may have different starts, so both columns are needed.
        return relation.keys
    window_keys = [
        (relation.left.reference(left.start), relation.right.reference(right.start)),
        (relation.left.reference(left.end), relation.right.reference(right.end)),
    ]
    return tuple([pair for pair in relation.keys if pair not in window_keys]) or relation.keys


def _key_input(
    relation: Relation, translation: Translation, keys: Sequence[Expression], drops_nulls: bool
) -> KeyedStream:
    """Append the join keys to the rows of one input, and key the stream by them.

    Args:
        drops_nulls: Whether to drop rows with a NULL in the key, which can never match.
    """
    nullable = [key for key in keys if drops_nulls and key.data_type.nullable]
    condition = conjunction([predicate("NOT", predicate("IS NULL", key)) for key in nullable])
    columns = [*identity(relation), *[(f"$key{n}", key) for n, key in enumerate(keys)]]
    stream = translation.calc(relation, translation.stream(relation), condition, columns)
    width = len(relation.fields)
    types = [column.data_type for _, column in columns]
    return key_by(stream, range(width, width + len(keys)), types)
