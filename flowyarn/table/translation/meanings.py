"""The meanings of relations and columns, which identify state across changes to a job.

A meaning is a digest of a lineage. It is independent of column positions, aliases, filters and
unused columns. Savepoints store these digests, so a change to their computation loses state.
`flowyarn_engine.checkpoint.state_matching` uses them to restore a job.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from msgspec import structs

from flowyarn.config.options import DISTINCT_BUCKET
from flowyarn.datastream.transformations import FilterPath, LambdaDigest, StateMeaning
from flowyarn.datastream.transformations import walk as walk_transformations
from flowyarn.records.data_types import DataType, RowField
from flowyarn.table import connectors
from flowyarn.table.functions.registry import built_ins
from flowyarn.table.functions.type_rules import with_nullability
from flowyarn.table.plan.aggregates import Aggregate, GroupAggregate, WindowAggregate
from flowyarn.table.plan.expressions import (
    Apply,
    CastTo,
    Conditional,
    Constant,
    Expression,
    Fold,
    Reference,
    UserCall,
    conjuncts,
    origin,
)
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
    LogicalValues,
    Relation,
    StateTtl,
    StreamScan,
    TableScan,
    Union,
    WatermarkAssigner,
)
from flowyarn.table.plan.row_windows import RowWindowAggregate
from flowyarn.table.plan.windows import AssignWindows, WindowColumns
from flowyarn.table.table_descriptor import TableDescriptor

#: The stateful relations that never receive the retraction of a row, or ignore an unknown one.
_WITHOUT_HISTORY: Final = (ChangelogNormalize, LogicalValues, TableScan)
#: The number of paths doubles with each view that is a union of another view with itself.
_PATHS_MAX: Final = 2048


@dataclass(frozen=True)
class Meaning:
    """The meaning of a relation.

    Attributes:
        rows: A digest of the tables and operators that produce the rows. For a stateful relation,
            it includes the layout of the state.
        columns: A digest of each column's computation.
        filters: Digests of the conditions that the rows have passed.
        names: A name for each column in messages.
        tables: The names of the tables that the rows are read from.
    """

    rows: str
    columns: tuple[str, ...]
    filters: frozenset[str]
    names: tuple[str, ...]
    tables: tuple[str, ...]


class Meanings:
    """Computes and caches the meanings of relations.

    Args:
        zone: The name of the session time zone.
    """

    def __init__(self, zone: str) -> None:
        self._zone = zone
        self._meanings: dict[Relation, Meaning] = {}
        self._paths: dict[Relation, tuple[FilterPath, ...]] = {}
        self._originals: dict[Relation, Relation] = {}

    def of(self, relation: Relation) -> Meaning:
        """Return the meaning of a relation."""
        relation = self._originals.get(relation, relation)
        if relation not in self._meanings:
            self._meanings[relation] = self._computed(relation)
        return self._meanings[relation]

    def inherit(self, relation: Relation, original: Relation) -> None:
        """Assign the meaning of `original` to its replacement, which may have further columns."""
        self._originals[relation] = self._originals.get(original, original)

    def value(self, expression: Expression, relation: Relation) -> str:
        """Return the meaning of an expression over the columns of a relation."""
        return self._expression(expression, self.of(relation).columns)

    def state(self, relation: Relation, keys: Sequence[int] = ()) -> StateMeaning:
        """Return the meaning of the state of the operator that computes a relation.

        Args:
            relation: The relation that the operator computes.
            keys: The input columns by which the state is partitioned.
        """
        relation = self._originals.get(relation, relation)
        meaning = self.of(relation)
        layout: object = None
        if isinstance(relation, Calc | Correlate | LookupJoin):  # results are stored by input row
            stored = self.of(relation.input).columns
            layout = stored, [stored[key] for key in keys], meaning.columns
        sides = [tuple(sorted(self.of(side).filters)) for side in relation.inputs]
        left_filters, right_filters = sides if len(sides) == 2 else ((), ())
        return StateMeaning(
            digest=digest(meaning.rows, layout),
            label=self._label(relation),
            filters=digest(sorted(meaning.filters)),
            left_filters=left_filters,
            right_filters=right_filters,
            paths=self._paths_into(relation),
            emits_updates=relation.is_updating,
            needs_history=not (_is_row_wise(relation) or isinstance(relation, _WITHOUT_HISTORY)),
        )

    def paths(self, relation: Relation) -> tuple[FilterPath, ...]:
        """Return the filters that a relation's rows have passed since they were last stored.

        There is one path for each branch of a union, including the branches of the queries from
        which a `DataStream` was converted.
        """
        relation = self._originals.get(relation, relation)
        if relation not in self._paths:
            if isinstance(relation, Union):
                paths = [path for part in relation.parts for path in self.result_paths(part)]
            elif _is_row_wise(relation):
                filters = self._own_filters(relation)
                paths = [
                    structs.replace(path, filters=path.filters | filters)
                    for path in self.paths(relation.inputs[0])
                ]
            else:
                meaning = self.of(relation)
                pushed = frozenset() if relation.inputs else meaning.filters
                paths = [FilterPath(meaning.rows, pushed, relation.is_updating)]
                if isinstance(relation, StreamScan):  # the stream may be the result of a query
                    steps = walk_transformations([relation.stream._transformation])
                    paths += [path for step in steps for path in step.query_paths]
            self._paths[relation] = tuple(paths) if len(paths) <= _PATHS_MAX else _merged(paths)
        return self._paths[relation]

    def result_paths(self, relation: Relation) -> tuple[FilterPath, ...]:
        """Return the paths of a query or a branch of a union, with the selected columns."""
        columns = digest(self.of(relation).columns)
        paths = self.paths(relation)
        return tuple([structs.replace(path, columns=path.columns or columns) for path in paths])

    def _paths_into(self, relation: Relation) -> tuple[FilterPath, ...]:
        """Return the paths that end in the operator of a relation, and its own condition."""
        if _is_row_wise(relation):
            return self.paths(relation)
        paths = [path for side in relation.inputs for path in self.paths(side)]
        if isinstance(relation, Join | TemporalJoin):
            filters = self._own_filters(relation)
            paths.append(FilterPath(self.of(relation).rows, filters, relation.is_updating))
        return tuple(paths)

    def _own_filters(self, relation: Relation) -> frozenset[str]:
        """Return the filters that a relation itself applies."""
        if isinstance(relation, Calc):  # it may repeat a filter from further upstream
            return self._conditions(relation.condition, self.of(relation.input).columns)
        upstream = [self.of(side).filters for side in relation.inputs]
        return self.of(relation).filters.difference(*upstream)

    def pending_lookups(self, join: LookupJoin) -> StateMeaning:
        """Return the meaning of the state that holds the rows whose lookup has not finished."""
        return structs.replace(self.state(join), digest=digest(self.of(join).rows, "pending"))

    def pending_calls(self, calc: Calc, layout: object) -> StateMeaning:
        """Return the meaning of the state that holds the rows whose async calls are pending."""
        state = self.state(calc)
        label = f"AsyncCalc on {', '.join(self.of(calc).tables)}"
        return structs.replace(
            state, digest=digest(state.digest, "pending", layout), label=label, is_transient=True
        )

    def sink(self, relation: Relation, table: TableDescriptor, name: str) -> StateMeaning:
        """Return the meaning of the state of a sink that writes a relation to a table."""
        table_digest = _table(table, name)
        return StateMeaning(
            digest=digest("Sink", table_digest),
            label=f"Sink {name or table.connector}",
            filters=digest(sorted(self.of(relation).filters)),
            sink=name or f"{table.connector} {table_digest[:8]}",
        )

    def query(self, relation: Relation) -> str:
        """Return a digest of a query's result, including its filters."""
        meaning = self.of(relation)
        return digest(meaning.rows, meaning.columns, sorted(meaning.filters))

    def _label(self, relation: Relation) -> str:
        tables = ", ".join(self.of(relation).tables)
        if not relation.inputs:
            return f"Source {tables}"
        names = self.of(relation.inputs[0]).names
        keys: Iterable[int | None] = getattr(relation, "keys", ())
        if isinstance(relation, Join | TemporalJoin | LookupJoin):
            keys = [origin(left) for left, _ in relation.keys]
        listed = ", ".join(["expression" if key is None else names[key] for key in keys])
        return f"{type(relation).__name__}({listed}) on {tables}"

    # ----------------------------------------------------------------------------------- relations

    def _computed(self, relation: Relation) -> Meaning:
        match relation:
            case TableScan() | StreamScan() | LogicalValues():
                return self._source(relation)
            case StateTtl() | WatermarkAssigner():
                return self.of(relation.input)
            case Calc():
                return self._calc(relation)
            case Union():
                parts = [self.of(part) for part in relation.parts]
                columns = zip(*[part.columns for part in parts], strict=True)
                rows = digest("Union", [part.rows for part in parts])
                return self._derived(relation, rows, [digest(rows, column) for column in columns])
            case Correlate():
                source = self.of(relation.input)
                arguments = [self._expression(part, source.columns) for part in relation.arguments]
                function = _function(relation.function)
                rows = digest("Correlate", source.rows, function, arguments, relation.outer)
                return self._extended(relation, rows)
            case AssignWindows() if relation.windows.kind != "SESSION":
                source = self.of(relation.input)
                window = self._window(relation.window), source.columns[relation.time]
                return self._extended(relation, digest("AssignWindows", source.rows, window))
            case Join() | TemporalJoin():
                return self._join(relation)
            case LookupJoin():
                return self._lookup(relation)
        assert len(relation.inputs) == 1, f"{relation.summary} has no meaning"
        source = self.of(relation.inputs[0])
        state = self._state(relation, source.columns)
        rows = digest(source.rows, relation.inputs[0].is_updating, state)
        return self._derived(relation, rows, _numbered(rows, relation.fields))

    def _state(self, relation: Relation, columns: Sequence[str]) -> tuple[object, ...]:
        """Return the kind, parameters and state layout of a stateful relation with one input."""
        keys = [columns[key] for key in getattr(relation, "keys", ())]
        match relation:
            case GroupAggregate():
                return "GroupAggregate", keys, _aggregates(relation.aggregates, columns)
            case WindowAggregate():
                window = self._window(relation.window), relation.windows is None
                aggregates = _aggregates(relation.aggregates, columns)
                return "WindowAggregate", keys, aggregates, window, columns[relation.time]
            case RowWindowAggregate():
                counts = relation.windows.size, relation.windows.step
                aggregates = _aggregates(relation.aggregates, columns)
                return "RowWindowAggregate", keys, aggregates, counts, columns[relation.time]
            case AssignWindows():
                time = columns[relation.time]
                return "Sessions", keys, columns, self._window(relation.window), time
            case Rank():
                ranks = relation.first, relation.last, relation.numbered, relation.latest_first
                timing = relation.by_time, relation.windowed
                return "Rank", keys, columns, _order(relation.order, columns), ranks, timing
            case Sort():
                return "Sort", columns, _order(relation.order, columns)
            case OverAggregate():
                frame = relation.frame.unit, relation.frame.first, relation.frame.last
                aggregates = _aggregates(relation.aggregates, columns)
                return "Over", keys, columns, _order(relation.order, columns), aggregates, frame
            case Match():
                order = _order(relation.order, columns)
                return "Match", keys, columns, order, self._pattern(relation, columns)
            case ChangelogNormalize():
                return "ChangelogNormalize", keys, columns
            case Upserts():
                return "Upserts", keys, columns
        raise AssertionError(f"{relation.summary} has no meaning")

    def _source(self, relation: TableScan | StreamScan | LogicalValues) -> Meaning:
        fields, names = relation.fields, tuple(relation.names)
        if isinstance(relation, LogicalValues):
            rows = digest("Values", [_type(field.data_type) for field in fields], relation.rows)
            return Meaning(rows, tuple(_numbered(rows, fields)), frozenset(), names, ("VALUES",))
        if isinstance(relation, StreamScan):
            origins = [
                step.state_meaning.digest if step.state_meaning else step.uid
                for step in walk_transformations([relation.stream._transformation])
                if not step.inputs
            ]
            rows = digest("Stream", origins)
            columns = [digest(rows, field.name, _type(field.data_type)) for field in fields]
            return Meaning(rows, tuple(columns), frozenset(), names, ("DataStream",))
        rows = digest("Scan", _table(relation.table, relation.qualified_name))
        metadata = {column.name: column.metadata for column in relation.table.schema.metadata}
        columns = [
            digest(rows, field.name, metadata.get(field.name), _type(field.data_type))
            for field in fields
        ]
        filters = frozenset([self._expression(part, columns) for part in relation.pushed_filters])
        table = relation.qualified_name or relation.table.connector
        return Meaning(rows, tuple(columns), filters, names, (table,))

    def _calc(self, calc: Calc) -> Meaning:
        source = self.of(calc.input)
        names = []
        for name, expression in calc.columns:
            column = origin(expression)
            names.append(_shown(name) if column is None else source.names[column])
        return replace(
            source,
            columns=tuple([self._expression(part, source.columns) for _, part in calc.columns]),
            filters=source.filters | self._conditions(calc.condition, source.columns),
            names=tuple(names),
        )

    def _join(self, join: Join | TemporalJoin) -> Meaning:
        left, right = self.of(join.left), self.of(join.right)
        keys = [
            (self._expression(first, left.columns), self._expression(second, right.columns))
            for first, second in join.keys
        ]
        timing: object
        if isinstance(join, TemporalJoin):
            timing = "Temporal", left.columns[join.left_time], right.columns[join.right_time]
        elif (interval := join.interval) is not None:
            times = left.columns[interval.left], right.columns[interval.right]
            timing = "Interval", times, interval.lower_ms, interval.upper_ms
        else:
            timing = join.windowed
        # The inputs of a self-join have columns of the same meaning.
        both = [
            digest(n, column) for n, side in enumerate([left, right]) for column in side.columns
        ]
        conditions = self._conditions(join.condition, both)
        # The planner merges a WHERE clause into the condition of an inner join, whose stored rows
        # do not depend on the condition.
        filters = conditions if join.kind == "INNER" else frozenset()
        inputs = left.rows, right.rows, join.left.is_updating, join.right.is_updating
        rows = digest("Join", join.kind, inputs, keys, both, timing, sorted(conditions - filters))
        return self._derived(join, rows, _numbered(rows, join.fields), filters)

    def _lookup(self, join: LookupJoin) -> Meaning:
        source, table = self.of(join.input), self.of(join.table)
        keys = [(self._expression(value, source.columns), name) for value, name in join.keys]
        conditions = self._conditions(join.condition, [*source.columns, *table.columns])
        filters = conditions if join.kind == "INNER" else frozenset()
        inputs = source.rows, table.rows, join.input.is_updating
        rows = digest(
            "LookupJoin", join.kind, inputs, keys, source.columns, sorted(conditions - filters)
        )
        columns = [*source.columns, *[digest(rows, column) for column in table.columns]]
        return self._derived(join, rows, columns, filters)

    def _pattern(self, match: Match, columns: Sequence[str]) -> object:
        def picked(picks: Sequence[MatchValue]) -> list[str]:
            digests = []
            for pick in picks:
                values = [self._expression(value, columns) for value in pick.values]
                call = pick.aggregate and _aggregates([pick.aggregate], values)
                digests.append(digest(pick.variable, values, pick.from_end, pick.offset, call))
            return digests

        variables = [
            (
                (variable.name, variable.least, variable.most, variable.greedy),
                sorted(self._conditions(variable.condition, picked(variable.picks))),
            )
            for variable in match.variables
        ]
        return variables, match.skip, match.skip_to, match.within_ms, picked(match.picks)

    def _window(self, window: WindowColumns) -> object:
        windows = window.windows
        zone = self._zone if window.in_local_time else None
        sizes = windows.size_ms, windows.step_ms, windows.offset_ms
        return windows.kind, sizes, window.in_event_time, zone

    def _extended(self, relation: Correlate | AssignWindows, rows: str) -> Meaning:
        """Return the meaning of a stateless relation that appends columns to its input."""
        columns = self.of(relation.input).columns
        added = _numbered(rows, relation.fields[len(columns) :])
        return self._derived(relation, rows, [*columns, *added])

    def _derived(
        self,
        relation: Relation,
        rows: str,
        columns: Sequence[str],
        filters: frozenset[str] = frozenset(),
    ) -> Meaning:
        """Return a meaning with the filters, column names and tables of the relation's inputs."""
        inputs = [self.of(child) for child in relation.inputs]
        names = [_shown(name) for name in relation.names]
        if isinstance(relation, GroupAggregate | WindowAggregate | RowWindowAggregate):
            names[: len(relation.keys)] = [inputs[0].names[key] for key in relation.keys]
        tables = dict.fromkeys([table for source in inputs for table in source.tables])
        filters = filters.union(*[source.filters for source in inputs])
        return Meaning(rows, tuple(columns), filters, tuple(names), tuple(tables))

    # --------------------------------------------------------------------------------- expressions

    def _conditions(self, condition: Expression | None, columns: Sequence[str]) -> frozenset[str]:
        return frozenset([self._expression(part, columns) for part in conjuncts(condition)])

    def _expression(self, expression: Expression, columns: Sequence[str]) -> str:
        """Return the meaning of an expression over columns with the meanings `columns`."""
        operands = [self._expression(operand, columns) for operand in expression.operands]
        node: tuple[object, ...]
        match expression:
            case Reference():
                return columns[expression.index]
            case Fold():
                meaning = operands[0]
                for step, term in zip(expression.steps, operands[1:], strict=True):
                    meaning = self._expression(step, [meaning, term])
                return meaning
            case Constant():
                node = "Constant", expression.value
            case Apply():
                zone = self._zone if built_ins()[expression.function].zoned else None
                node = "Apply", expression.function, zone
            case CastTo():
                types = expression.value.data_type, expression.data_type
                is_zoned = sum(["TIMESTAMP_LTZ" in str(data_type) for data_type in types]) == 1
                node = "Cast", expression.safe, self._zone if is_zoned else None
            case Conditional():
                node = ("Case",)
            case UserCall() if expression.name.startswith("ML_PREDICT["):
                # The name of a model is case-sensitive, unlike that of a function.
                node = "UserCall", expression.name.replace("ML_PREDICT", "ml_predict", 1)
            case UserCall():
                # The name of an unregistered function contains its address.
                is_registered = "$" not in expression.name
                name = expression.name.lower() if is_registered else _function(expression.function)
                node = "UserCall", name
            case _:
                raise AssertionError(f"{expression} has no meaning")
        return digest(node, _type(expression.data_type), operands)


def _merged(paths: Sequence[FilterPath]) -> tuple[FilterPath, ...]:
    """Return one path per origin, whose only filter is a digest of the filters of all its paths."""
    filters: dict[tuple[str, bool], list[frozenset[str]]] = {}
    for path in paths:
        filters.setdefault((path.origin, path.is_updating), []).append(path.filters)
    return tuple(
        FilterPath(origin, frozenset([digest(branches)] if any(branches) else []), is_updating)
        for (origin, is_updating), branches in filters.items()
    )


def _shown(name: str) -> str:
    """Return the name of a column in messages, which omit most generated names."""
    return "expression" if "$" in name and name != DISTINCT_BUCKET else name


def _is_row_wise(relation: Relation) -> bool:
    """Return whether a relation passes each change on, without combining it with other rows."""
    if isinstance(relation, AssignWindows):
        return relation.windows.kind != "SESSION"
    return isinstance(
        relation, Calc | Correlate | LookupJoin | StateTtl | Upserts | WatermarkAssigner
    )


def digest(*parts: object) -> str:
    """Return a digest of plain values that is equal in every process.

    The result is a `LambdaDigest` if the values contain one.
    """
    lambdas: list[LambdaDigest] = []
    result = hashlib.sha256(_canonical(parts, lambdas).encode()).hexdigest()[:32]
    return LambdaDigest(result) if lambdas else result


def _canonical(value: object, lambdas: list[LambdaDigest]) -> str:
    """Return a value as a string, and append each `LambdaDigest` in it to `lambdas`."""
    if isinstance(value, list | tuple):
        return f"[{','.join([_canonical(item, lambdas) for item in value])}]"
    if isinstance(value, set | frozenset | dict):
        items = value.items() if isinstance(value, dict) else value
        return f"{{{','.join(sorted([_canonical(item, lambdas) for item in items]))}}}"
    if isinstance(value, LambdaDigest):
        lambdas.append(value)
        value = str(value)
    return f"{type(value).__name__} {str(value)!r}"


def _type(data_type: DataType) -> str:
    """Return a type without its nullability, which does not affect the stored values."""
    return str(with_nullability(data_type, True))


def _table(table: TableDescriptor, name: str) -> str:
    return digest(name, table.connector, connectors.data_location(table))


def _numbered(rows: str, fields: Sequence[RowField]) -> list[str]:
    """Return the meanings of columns whose order is part of the meaning `rows`."""
    return [digest(rows, index, _type(field.data_type)) for index, field in enumerate(fields)]


def _order(order: Sequence[Order], columns: Sequence[str]) -> object:
    return [(columns[part.column], part.descending, part.nulls_first) for part in order]


def _aggregates(aggregates: Sequence[Aggregate], columns: Sequence[str]) -> object:
    return [
        (
            _function(aggregate.function) if "$" in aggregate.name[1:] else aggregate.name.upper(),
            aggregate.function and _function(aggregate.function),
            [columns[argument] for argument in aggregate.arguments],
            aggregate.distinct,
            None if aggregate.condition is None else columns[aggregate.condition],
            _type(aggregate.data_type),
        )
        for aggregate in aggregates
    ]


def _function(wrapper: Any) -> object:
    """Return the name of a user-defined function, or the code of a lambda, which has no name."""
    name = getattr(wrapper, "name", None)  # UNNEST has no name
    code = getattr(getattr(wrapper, "function", None), "__code__", None)
    if name != "<lambda>" or code is None:
        return name
    constants = [constant for constant in code.co_consts if not isinstance(constant, type(code))]
    return LambdaDigest(code.co_code.hex()), code.co_names, constants
