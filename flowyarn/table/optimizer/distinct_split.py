"""The split of an aggregation with DISTINCT into a partial and a final aggregation.

The partial aggregation also groups by a bucket of the distinct value, which spreads the values of a
key over the subtasks. Equal values share a bucket, so the final aggregation can add up the results
of the buckets. Savepoints contain the buckets, so their computation must not change.

For example, `SELECT k, COUNT(DISTINCT x) FROM a GROUP BY k` becomes:

    SELECT k, SUM0(n)
    FROM (SELECT k, COUNT(DISTINCT x) AS n FROM a GROUP BY k, bucket(x))
    GROUP BY k

NULL has a bucket of its own, so a key that has only NULLs keeps its group. A retraction reaches the
bucket of the row that it retracts. AVG is split into a sum and a count.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from flowyarn.config.options import DISTINCT_BUCKET
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.functions.encodings import BUCKET_HASH_TYPES
from flowyarn.table.functions.type_rules import FLOATS, INTEGERS, with_nullability
from flowyarn.table.plan.aggregates import Aggregate, GroupAggregate, WindowAggregate
from flowyarn.table.plan.expressions import TRUE, Apply, CastTo, Constant, Expression
from flowyarn.table.plan.relations import Calc, Relation, StateTtl, Union

_BIGINT: Final = DataTypes.BIGINT()
_COUNT: Final = DataTypes.BIGINT(False)
_FALSE: Final = replace(TRUE, value=False)
#: The parameters of a multiplicative hash, because the lowest bits of IDs may be constant.
_FACTOR: Final = 618_033_989
_PRIME: Final = 1_000_000_007
#: The sum of a bucket of wider decimals could overflow to NULL, which the final sum would skip.
_PRECISION_MAX: Final = 28


def split_distinct(relation: Relation, buckets: int) -> Relation:
    """Return an equivalent of a streaming relation whose DISTINCT aggregates are split."""
    if not isinstance(relation, GroupAggregate | WindowAggregate) or not _can_split(relation):
        return relation
    source, keys = relation.input, relation.keys
    # Each row is copied once per distinct column. A copy counts toward that column's aggregates,
    # and the first copy also counts toward the aggregates without DISTINCT.
    hashed = list(
        dict.fromkeys([call.arguments[0] for call in relation.aggregates if call.distinct])
    )
    copies = [[*source.references(), _bucket(source.reference(n), buckets)] for n in hashed]

    def column(values: Sequence[Expression]) -> int:
        """Return the index of a column with these values in the copies, adding it if necessary."""
        existing = list(zip(*copies, strict=True))
        if tuple(values) in existing:
            return existing.index(tuple(values))
        for copy, value in zip(copies, values, strict=True):
            copy.append(value)
        return len(existing)

    partials: list[Aggregate] = []
    for call in relation.aggregates:
        owner = call.arguments[0] if call.distinct else hashed[0]
        passes = TRUE if call.condition is None else source.reference(call.condition)
        conditions = [passes if index == owner else _FALSE for index in hashed]
        part = replace(call, condition=None if conditions == [TRUE] else column(conditions))
        if call.name in ("SUM", "SUM0", "AVG"):
            value = source.reference(call.arguments[0])
            kind = _total_type(call, value.data_type)
            summand = value if kind.name == value.data_type.name else CastTo(kind, value)
            arguments = (column([summand] * len(copies)),)
            partials.append(replace(part, name="SUM", arguments=arguments, data_type=kind))
        if call.name in ("COUNT", "AVG"):
            partials.append(replace(part, name="COUNT", data_type=_COUNT))
        if call.name in ("MIN", "MAX"):
            partials.append(replace(part, data_type=with_nullability(call.data_type, True)))

    width = len(source.fields)
    names = [*source.names, DISTINCT_BUCKET, *_labels(len(copies[0]))[width + 1 :]]
    parts = tuple([Calc(source, None, tuple(zip(names, copy, strict=True))) for copy in copies])
    partial = replace(
        relation,
        input=_with_ttl(parts[0] if len(parts) == 1 else Union(parts), source),
        keys=(*keys, width),
        aggregates=tuple(partials),
        labels=_labels(len(keys) + 1 + len(partials)),
    )
    finals = [
        Aggregate("SUM0" if call.name == "COUNT" else call.name, (index,), call.data_type)
        for index, call in enumerate(partials, len(partial.fields) - len(partials))
    ]
    final = replace(
        relation,
        input=_with_ttl(partial, source),
        keys=tuple(range(len(keys))),
        aggregates=tuple(finals),
        labels=_labels(len(keys) + len(finals)),
    )
    if isinstance(final, WindowAggregate):
        assert partial.window is not None, "the partial aggregation must have windows, too"
        final = replace(final, time=partial.window.end, windows=None)
    return _results(relation, final)


def _can_split(relation: GroupAggregate | WindowAggregate) -> bool:
    calls, types = relation.aggregates, relation.input.types
    hashed = {call.arguments[:1] for call in calls if call.distinct}
    if isinstance(relation, WindowAggregate):
        # A bucket would have its own sessions and its own processing time. Copies of a row use
        # different channels, so only some of them might be late.
        is_session = relation.window.windows.kind == "SESSION"
        if is_session or not relation.in_event_time or len(hashed) > 1:
            return False
    elif any(
        call.name in ("SUM", "SUM0", "AVG") and call.data_type.name in FLOATS for call in calls
    ):
        return False  # retracting the infinite sum of a bucket would produce NaN
    return bool(hashed) and all(_has_parts(call, types) for call in calls)


def _has_parts(call: Aggregate, types: Sequence[DataType]) -> bool:
    """Return whether an aggregate can be computed from its results for the buckets."""
    if call.function is not None:
        return False
    if not call.arguments:
        return call.name == "COUNT" and not call.distinct
    kind = types[call.arguments[0]]
    if call.distinct and kind.name not in (*INTEGERS, *BUCKET_HASH_TYPES):
        return False
    if call.name in ("SUM", "SUM0", "AVG"):
        return kind.name != "DECIMAL" or kind.parameters[0] <= _PRECISION_MAX
    return call.name in ("COUNT", "MIN", "MAX")


def _bucket(value: Expression, buckets: int) -> Expression:
    if value.data_type.name in INTEGERS:
        prime, factor = Constant(_COUNT, _PRIME), Constant(_COUNT, _FACTOR)
        code = Apply(_BIGINT, "ABS", (Apply(_BIGINT, "MOD", (value, prime)),))
        code = Apply(_BIGINT, "MOD", (Apply(_BIGINT, "*", (code, factor)), prime))
    else:
        code = Apply(_BIGINT, "$BUCKET_HASH", (value,))
    return Apply(_BIGINT, "MOD", (code, Constant(_COUNT, buckets)))


def _total_type(call: Aggregate, argument: DataType) -> DataType:
    """Return a type that holds the sum of a bucket as exactly as the aggregate's accumulator."""
    if argument.name in FLOATS:
        return DataTypes.DOUBLE()
    if argument.name == "DECIMAL":
        return DataTypes.DECIMAL(38, argument.parameters[1])
    return DataTypes.DECIMAL(38, 0) if call.name == "AVG" else with_nullability(argument, True)


def _results(original: GroupAggregate | WindowAggregate, final: Relation) -> Relation:
    """Compute the columns of the original aggregation from those of the final aggregation."""
    values = iter(final.references())
    columns: list[Expression] = [next(values) for _ in original.fields[: -len(original.aggregates)]]
    for call in original.aggregates:
        value: Expression = next(values)
        if call.name == "AVG":
            value = _average(value, next(values), call.data_type)
        elif call.name == "SUM0":
            zero = CastTo(value.data_type, Constant(_COUNT, 0))
            value = Apply(value.data_type, "COALESCE", (value, zero))
        columns.append(
            value if value.data_type == call.data_type else CastTo(call.data_type, value)
        )
    return Calc(final, None, tuple(zip(original.names, columns, strict=True)))


def _average(total: Expression, count: Expression, result: DataType) -> Expression:
    kind = total.data_type
    if result.name in INTEGERS:  # the division of decimals would round instead of truncating
        total = Apply(kind, "-", (total, Apply(kind, "MOD", (total, count))))
    elif result.name == "DECIMAL":
        kind = with_nullability(result, True)
    return Apply(kind, "/", (total, count))


def _with_ttl(rows: Relation, source: Relation) -> Relation:
    """Apply the STATE_TTL hint of `source` to `rows`."""
    while isinstance(source, Calc):
        source = source.input
    return StateTtl(rows, source.ttl_ms) if isinstance(source, StateTtl) else rows


def _labels(count: int) -> tuple[str, ...]:
    return tuple([f"${index}" for index in range(count)])
