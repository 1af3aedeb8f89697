"""Column pruning, which removes unused columns from scans and from the rows that operators store.

The state of a join, for example, is then smaller and does not change if a table gains a column.
Each query is pruned on its own, so that its state does not depend on the other queries of the job.
Queries still share a subplan if they use the same columns of it.

    SELECT a.x FROM a JOIN b ON a.k = b.k

This join stores only `a.k`, `a.x` and `b.k`. Rows that become equal remain duplicates, so the
result has as many rows as before. Grouping keys determine the number of rows, and are never
removed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from flowyarn.table import connectors
from flowyarn.table.binder.builder import identity
from flowyarn.table.optimizer.rewriting import inputs_first, is_volatile_relation
from flowyarn.table.optimizer.scans import projected_scan
from flowyarn.table.optimizer.terms import renumbered
from flowyarn.table.plan.aggregates import Aggregate, GroupAggregate, WindowAggregate
from flowyarn.table.plan.expressions import TRUE, Expression, references
from flowyarn.table.plan.joins import Join, LookupJoin, TemporalJoin
from flowyarn.table.plan.ordering import (
    ChangelogNormalize,
    Match,
    MatchValue,
    Order,
    OverAggregate,
    Rank,
    Sort,
    Upserts,
)
from flowyarn.table.plan.relations import (
    Calc,
    Correlate,
    Relation,
    StateTtl,
    TableScan,
    Union,
    WatermarkAssigner,
)
from flowyarn.table.plan.row_windows import RowWindowAggregate
from flowyarn.table.plan.traits import smallest
from flowyarn.table.plan.windows import AssignWindows

#: The columns of a relation of which only the number of rows is used.
_PLACEHOLDER: Final = (("$row", TRUE),)


@dataclass(frozen=True)
class _Pruned:
    """A rewritten relation, and the new index of each original column that it still has."""

    relation: Relation
    indices: Mapping[int, int]


class ColumnPruning:
    """Prunes the queries of a job. Equal results are the same objects, and so are shared.

    Args:
        everywhere: Whether to prune the inputs of all operators, and unused aggregates. In
            streaming mode, that would make the state of an aggregation depend on its consumers.
        projects_scans: Whether table scans read only the columns in use.
    """

    def __init__(self, *, everywhere: bool = False, projects_scans: bool = False) -> None:
        self._everywhere = everywhere
        self._projects_scans = projects_scans
        self._rebuilt: dict[object, _Pruned] = {}
        self._selections: dict[object, Relation] = {}
        self._reserved: defaultdict[Relation, set[int]] = defaultdict(set)
        #: Each volatile relation is pruned once, so that all queries see the same values.
        self._volatile: dict[Relation, _Pruned] = {}

    def reserve(self, query: Relation) -> None:
        """Make the scans of a query read its columns for all queries, so that they stay shared."""
        for relation, columns in self._usage(query)[0].items():
            if isinstance(relation, TableScan):
                self._reserved[relation] |= columns

    def pruned(self, query: Relation) -> Relation:
        """Return a relation with the same columns and rows whose operators store fewer columns."""
        used, required = self._usage(query)
        results: dict[Relation, _Pruned] = {}
        for relation in reversed(required):
            if isinstance(relation, TableScan) and self._projects_scans:
                results[relation] = self._scan(relation, used[relation] | self._reserved[relation])
                continue
            inputs = [results[child] for child in relation.inputs]
            is_changed = tuple([source.relation for source in inputs]) != relation.inputs
            narrows = self._everywhere and isinstance(relation, Union | GroupAggregate)
            if narrows or _stores_rows(relation) or (is_changed and isinstance(relation, Union)):
                inputs = list(map(self._narrowed, inputs, required[relation]))
            result = self._with_inputs(relation, inputs, used[relation])
            if isinstance(relation, Calc | Correlate) and is_volatile_relation(relation):
                result = self._volatile.setdefault(relation, result)
            results[relation] = result
        return results[query].relation

    def _usage(
        self, query: Relation
    ) -> tuple[Mapping[Relation, set[int]], dict[Relation, list[set[int]]]]:
        """Return the used columns of each relation and of its inputs, with consumers first."""
        used: defaultdict[Relation, set[int]] = defaultdict(set)
        used[query] = set(range(len(query.fields)))
        required: dict[Relation, list[set[int]]] = {}
        for relation in reversed(inputs_first(query)):
            if self._everywhere and isinstance(relation, GroupAggregate):
                required[relation] = [_required_by_aggregation(relation, used[relation])]
            else:
                required[relation] = _required(relation, used[relation])
            for child, columns in zip(relation.inputs, required[relation], strict=True):
                used[child] |= columns
        return used, required

    def _scan(self, scan: TableScan, columns: set[int]) -> _Pruned:
        if (key := (scan, frozenset(columns))) not in self._rebuilt:
            projected = projected_scan(scan, columns)
            positions = {name: index for index, name in enumerate(projected.names)}
            indices = {n: positions[name] for n, name in enumerate(scan.names) if name in positions}
            # Different requests can result in the same scan.
            self._rebuilt[key] = self._rebuilt.setdefault(
                (scan, *positions), _Pruned(projected, indices)
            )
        return self._rebuilt[key]

    def _narrowed(self, source: _Pruned, columns: set[int]) -> _Pruned:
        """Return `source` with exactly the original columns `columns`."""
        relation = source.relation
        selected = tuple([source.indices[column] for column in sorted(columns)])
        if selected != tuple(range(len(relation.fields))):
            if (relation, selected) not in self._selections:
                self._selections[relation, selected] = _selection(relation, selected)
            relation = self._selections[relation, selected]
        return _Pruned(relation, _renumbered(columns))

    def _with_inputs(
        self, relation: Relation, inputs: Sequence[_Pruned], used: set[int]
    ) -> _Pruned:
        children = tuple([source.relation for source in inputs])
        if isinstance(relation, LookupJoin) and (
            relation.is_updating
            or connectors.caches_lookup_table(
                relation.table.table, retries_misses=relation.retry is not None
            )
        ):
            stored = _looked_up_columns(relation, used)
            if (relation, children, stored) not in self._rebuilt:
                self._rebuilt[relation, children, stored] = _rebuilt_lookup(
                    relation, inputs[0], stored
                )
            return self._rebuilt[relation, children, stored]
        if self._everywhere and isinstance(relation, GroupAggregate):
            calls = _used_aggregates(relation, used)
            if (relation, children, calls) not in self._rebuilt:
                self._rebuilt[relation, children, calls] = _rebuilt_aggregation(
                    relation, inputs[0], calls
                )
            return self._rebuilt[relation, children, calls]
        if children == relation.inputs and not (self._everywhere and isinstance(relation, Calc)):
            return _Pruned(relation, _renumbered(range(len(relation.fields))))
        if isinstance(relation, Calc):
            (source,) = inputs
            used = _computed_columns(relation, used)
            key: object = relation, children, frozenset(used)
            if key not in self._rebuilt:
                columns = [relation.columns[column] for column in sorted(used)]
                calc = Calc(
                    source.relation,
                    relation.condition and _moved(relation.condition, source.indices),
                    tuple([(name, _moved(value, source.indices)) for name, value in columns])
                    or _PLACEHOLDER,
                )
                self._rebuilt[key] = _Pruned(calc, _renumbered(used))
            return self._rebuilt[key]
        if (relation, children) not in self._rebuilt:
            self._rebuilt[relation, children] = _rebuilt(relation, inputs)
        return self._rebuilt[relation, children]


def _stores_rows(relation: Relation) -> bool:
    """Return whether the relation's operator stores whole input rows."""
    if isinstance(relation, AssignWindows):
        return relation.windows.kind == "SESSION"
    if isinstance(relation, Calc | Correlate):
        return relation.is_updating and is_volatile_relation(relation)
    return isinstance(
        relation,
        Join | TemporalJoin | LookupJoin | Rank | Sort | OverAggregate | Match | ChangelogNormalize,
    )


def _computed_columns(calc: Calc, used: set[int]) -> set[int]:
    """Return the columns that remain in a `Calc`.

    A non-deterministic `Calc` remains whole, so that all queries that share it see equal values.
    """
    return set(range(len(calc.columns))) if is_volatile_relation(calc) else used


def _selection(relation: Relation, selected: Sequence[int]) -> Calc:
    """Return the columns `selected` of a relation, or a constant column if there are none."""
    calc = relation
    if not isinstance(calc, Calc) or is_volatile_relation(calc):
        calc = Calc(relation, None, tuple(identity(relation)))
    columns = tuple([calc.columns[column] for column in selected])
    return replace(calc, columns=columns or _PLACEHOLDER)


def _required(relation: Relation, used: set[int]) -> list[set[int]]:
    """Return the columns of each input that are needed to compute the output columns `used`."""
    if not relation.inputs:
        return []
    width = len(relation.inputs[0].fields)
    required: set[int]
    match relation:
        case Calc():
            values = [relation.columns[n][1] for n in _computed_columns(relation, used)]
            return [_read([*values, relation.condition])]
        case Union():
            return [set(used) for _ in relation.parts]
        case GroupAggregate() | WindowAggregate() | RowWindowAggregate() | Upserts():
            return [set(range(width))]
        case Join() | TemporalJoin():
            return _required_by_join(relation, used)
        case Match():
            picks = [*relation.picks, *[p for part in relation.variables for p in part.picks]]
            values = [value for pick in picks for value in pick.values]
            return [{*relation.keys, *_sorted_by(relation.order), *_read(values)}]
        case StateTtl():
            required = set()
        case WatermarkAssigner():
            required = {relation.column, *_read([relation.followed])}
        case Correlate():
            required = (
                set(range(width)) if is_volatile_relation(relation) else _read(relation.arguments)
            )
        case AssignWindows():
            required = {relation.time, *relation.keys}
        case LookupJoin():
            required = _read([*[value for value, _ in relation.keys], relation.condition])
            if relation.is_updating:  # a retraction must find the matches of its own row
                traits = relation.input.traits
                required |= {*(smallest(traits.keys) or ()), *(smallest(traits.order) or ())}
        case Rank():
            required = {*relation.keys, *_sorted_by(relation.order)}
            required |= _window_bounds(relation.input) if relation.windowed else set()
        case Sort():
            required = _sorted_by(relation.order)
        case OverAggregate():
            required = {*relation.keys, *_sorted_by(relation.order)}
            for call in relation.aggregates:
                required |= _read_by_call(call)
        case ChangelogNormalize():
            required = set(relation.keys)
        case _:
            raise AssertionError(f"{relation.summary} cannot be pruned")
    return [{column for column in required | used if column < width}]


def _used_aggregates(aggregation: GroupAggregate, used: set[int]) -> tuple[int, ...]:
    """Return the positions of the aggregates that remain. The result needs at least one column."""
    start = len(aggregation.keys)
    calls = tuple([n for n in range(len(aggregation.aggregates)) if start + n in used])
    return calls if calls or start or not aggregation.aggregates else (0,)


def _required_by_aggregation(aggregation: GroupAggregate, used: set[int]) -> set[int]:
    calls = [aggregation.aggregates[n] for n in _used_aggregates(aggregation, used)]
    return set(aggregation.keys).union(*map(_read_by_call, calls))


def _rebuilt_aggregation(
    aggregation: GroupAggregate, source: _Pruned, calls: Sequence[int]
) -> _Pruned:
    start = len(aggregation.keys)
    columns = [*range(start), *[start + n for n in calls]]
    pruned = GroupAggregate(
        source.relation,
        tuple([source.indices[key] for key in aggregation.keys]),
        tuple([_moved_call(aggregation.aggregates[n], source.indices) for n in calls]),
        tuple([aggregation.labels[column] for column in columns]),
        aggregation.is_domain,
        aggregation.key_filter,
    )
    return _Pruned(pruned, _renumbered(columns))


def _read_by_call(call: Aggregate) -> set[int]:
    return {*call.arguments, *([] if call.condition is None else [call.condition])}


def _required_by_join(join: Join | TemporalJoin, used: set[int]) -> list[set[int]]:
    width, both = len(join.left.fields), used | _read([join.condition])
    left = {column for column in both if column < width} | _read([key for key, _ in join.keys])
    right = {column - width for column in both if column >= width}
    right |= _read([key for _, key in join.keys])
    if isinstance(join, TemporalJoin):
        return [left | {join.left_time}, right | {join.right_time}]
    if join.interval is not None:
        return [left | {join.interval.left}, right | {join.interval.right}]
    return [left, right]


def _rebuilt(relation: Relation, inputs: Sequence[_Pruned]) -> _Pruned:
    """Return a relation other than a `Calc` on top of its pruned inputs."""
    source, indices = inputs[0].relation, inputs[0].indices
    unchanged = _renumbered(range(len(relation.fields)))
    if isinstance(relation, Union):
        return _Pruned(Union(tuple([part.relation for part in inputs])), indices)
    if isinstance(relation, Join | TemporalJoin):
        return _rebuilt_join(relation, *inputs)
    # The columns that a relation appends to its input follow the remaining input columns.
    width = len(relation.inputs[0].fields)
    added = range(len(relation.fields) - width)
    outputs = {**indices, **{width + n: len(source.fields) + n for n in added}}
    changes: dict[str, Any] = {"input": source}
    match relation:
        case GroupAggregate() | WindowAggregate() | RowWindowAggregate() | Upserts():
            outputs = unchanged
        case WatermarkAssigner():
            changes["column"] = indices[relation.column]
            changes["followed"] = relation.followed and _moved(relation.followed, indices)
        case Correlate():
            changes["arguments"] = tuple([_moved(value, indices) for value in relation.arguments])
        case AssignWindows():
            changes["time"] = indices[relation.time]
        case LookupJoin():
            changes["keys"] = tuple([(_moved(key, indices), name) for key, name in relation.keys])
            changes["condition"] = relation.condition and _moved(relation.condition, outputs)
        case OverAggregate():
            changes["aggregates"] = tuple([_moved_call(c, indices) for c in relation.aggregates])
        case Match():
            outputs = unchanged
            changes["picks"] = _moved_picks(relation.picks, indices)
            changes["variables"] = tuple(
                [replace(v, picks=_moved_picks(v.picks, indices)) for v in relation.variables]
            )
    if isinstance(relation, AssignWindows | Rank | OverAggregate | Match | ChangelogNormalize):
        changes["keys"] = tuple([indices[key] for key in relation.keys])
    if isinstance(relation, Rank | Sort | OverAggregate | Match):
        changes["order"] = tuple([replace(o, column=indices[o.column]) for o in relation.order])
    return _Pruned(replace(relation, **changes), outputs)


def _looked_up_columns(join: LookupJoin, used: set[int]) -> tuple[int, ...]:
    """Return the columns of the lookup table that are needed for the output columns `used`."""
    width, read = len(join.input.fields), used | _read([join.condition])
    keys = {*[name for _, name in join.keys], *join.table.table.schema.primary_key}
    return tuple(
        [n for n, name in enumerate(join.table.names) if name in keys or width + n in read]
    )


def _rebuilt_lookup(join: LookupJoin, source: _Pruned, stored: Sequence[int]) -> _Pruned:
    """Return a lookup join that fetches, and therefore stores, only the table columns `stored`."""
    old_width, width = len(join.input.fields), len(source.relation.fields)
    outputs = {**source.indices, **{old_width + old: width + n for n, old in enumerate(stored)}}
    table, names = join.table.table, [join.table.names[column] for column in stored]
    columns = tuple([column for column in table.schema.columns if column.name in names])
    schema = replace(table.schema, columns=columns, watermark=None)
    table = replace(table, schema=schema, projected_from=table.declared_schema)
    lookup = replace(
        join,
        input=source.relation,
        table=replace(join.table, table=table, watermarks=None),
        keys=tuple([(_moved(key, source.indices), name) for key, name in join.keys]),
        condition=join.condition and _moved(join.condition, outputs),
    )
    return _Pruned(lookup, outputs)


def _rebuilt_join(join: Join | TemporalJoin, left: _Pruned, right: _Pruned) -> _Pruned:
    old_width, width = len(join.left.fields), len(left.relation.fields)
    both = {**left.indices, **{old_width + old: width + new for old, new in right.indices.items()}}
    changes: dict[str, Any] = {
        "left": left.relation,
        "right": right.relation,
        "keys": tuple([(_moved(a, left.indices), _moved(b, right.indices)) for a, b in join.keys]),
        "condition": join.condition and _moved(join.condition, both),
    }
    if isinstance(join, TemporalJoin):
        changes["left_time"] = left.indices[join.left_time]
        changes["right_time"] = right.indices[join.right_time]
    elif (interval := join.interval) is not None:
        changes["interval"] = replace(
            interval, left=left.indices[interval.left], right=right.indices[interval.right]
        )
    outputs = {old: new for old, new in both.items() if old < len(join.fields)}
    return _Pruned(replace(join, **changes), outputs)


def _read(expressions: Iterable[Expression | None]) -> set[int]:
    return {column for value in expressions if value is not None for column in references(value)}


def _sorted_by(order: Sequence[Order]) -> set[int]:
    return {part.column for part in order}


def _window_bounds(relation: Relation) -> set[int]:
    return set() if relation.window is None else {relation.window.start, relation.window.end}


def _renumbered(columns: Iterable[int]) -> dict[int, int]:
    return {old: new for new, old in enumerate(sorted(columns))}


def _moved(expression: Expression, indices: Mapping[int, int]) -> Expression:
    return renumbered(expression, indices.__getitem__)


def _moved_call(call: Aggregate, indices: Mapping[int, int]) -> Aggregate:
    return replace(
        call,
        arguments=tuple([indices[argument] for argument in call.arguments]),
        condition=None if call.condition is None else indices[call.condition],
    )


def _moved_picks(picks: Sequence[MatchValue], indices: Mapping[int, int]) -> tuple[MatchValue, ...]:
    return tuple(
        [
            replace(pick, values=tuple([_moved(value, indices) for value in pick.values]))
            for pick in picks
        ]
    )
