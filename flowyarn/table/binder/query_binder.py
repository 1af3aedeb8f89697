"""Binding of queries: converts syntax trees to logical relations."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from itertools import chain, product
from typing import Final

from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.binder.builder import (
    combined_relation,
    filtered,
    identity,
    join,
    project,
    unsorted,
)
from flowyarn.table.binder.expression_binder import ExpressionBinder, adapted
from flowyarn.table.binder.grouping import GROUP_WINDOWS, GroupBinder, Grouping, distinct_by_window
from flowyarn.table.binder.lateral import LateralBinder
from flowyarn.table.binder.over import OverCalls
from flowyarn.table.binder.scope import InnerScope, Scope, renamed
from flowyarn.table.binder.select_list import items_of, name_of, names_of
from flowyarn.table.binder.source_binder import NOTHING, equals
from flowyarn.table.binder.subqueries import (
    SubqueryBinder,
    conditions,
    filters,
    parts_of,
    without_not,
)
from flowyarn.table.functions.aggregates import AGGREGATES
from flowyarn.table.functions.type_rules import common_type
from flowyarn.table.plan.aggregates import GroupAggregate
from flowyarn.table.plan.expressions import (
    Apply,
    Constant,
    Expression,
    Reference,
    conjunction,
    shifted,
)
from flowyarn.table.plan.ordering import Order, Rank, Sort
from flowyarn.table.plan.relations import LogicalValues, Relation, Union, walk_relations
from flowyarn.table.runtime.evaluation.rows import constant_value
from flowyarn.table.sql.nodes import (
    BoundTable,
    Call,
    Exists,
    GroupingSets,
    InQuery,
    Join,
    Literal,
    Name,
    Node,
    Query,
    Select,
    SelectItem,
    SetOperation,
    SortItem,
    TableFunction,
    Values,
)
from flowyarn.table.udf import AggregateFunctionWrapper

#: Literals that mark rows of the left and of the right query in set operations.
_SIDES: Final = (Literal(0, DataTypes.INT(False)), Literal(1, DataTypes.INT(False)))


class QueryBinder(LateralBinder):
    """The binder for complete queries. See `SourceBinder` for the arguments."""

    def query(self, query: Query) -> Relation:
        """Bind a query and return its relation.

        Raises:
            SqlError: If the query is invalid or uses an unsupported feature.
        """
        if query.common:
            inner = QueryBinder(self._text, self._tables, self._zone, self._common, self._batch)
            for alias, definition in query.common:
                common_table = inner.query(definition)
                names = renamed(common_table, alias, "", self._text).names
                columns = zip(names, common_table.references(), strict=True)
                inner._common[alias.name] = project(common_table, list(columns))
            return inner.query(replace(query, common=()))
        if not query.order_by:
            relation = self.body(query.body)
            is_limited = query.limit is not None or query.offset
            return _limited(relation, (), query) if is_limited else relation
        relation, order, width = self._ordered(query)
        if query.limit is None and not query.offset:
            relation = Sort(relation, order)
        else:
            relation = _limited(relation, order, query)
        return project(relation, identity(relation)[:width])

    def _ordered(self, query: Query) -> tuple[Relation, tuple[Order, ...], int]:
        """Bind the body of a query with ORDER BY, adding hidden sort columns as needed.

        Returns:
            The relation, the sort order, and the number of visible columns.
        """
        items, hidden = query.order_by, []
        body = query.body
        if isinstance(body, Select):
            selected_names = [
                select_item.alias or name_of(select_item.expression) for select_item in body.items
            ]
            for item in items:
                name = item.expression
                is_selected = (
                    isinstance(name, Name)
                    and len(name.parts) == 1
                    and name.parts[0] in selected_names
                )
                if not is_selected and not isinstance(name, Literal):
                    hidden.append(name)
        relation = self.body(body, tuple(hidden))
        width = len(relation.fields) - len(hidden)
        binder = ExpressionBinder(self._text, relation, Scope.of(relation), self._tables)
        order, next_hidden = [], width
        for item in items:
            if item.expression in hidden:
                column = next_hidden
                next_hidden += 1
            else:
                column = self._result_column(item, binder)
            order.append(_order(item, column))
        return relation, tuple(order), width

    def _result_column(self, item: SortItem, binder: ExpressionBinder) -> int:
        """Return the index of the result column that a sort item names or numbers."""
        name = item.expression
        if isinstance(name, Literal) and type(name.value) is int:
            if not 0 < name.value <= len(binder.relation.fields):
                raise self._text.error(
                    f"column position {name.value} is out of range", name.position
                )
            return name.value - 1
        bound = binder.bind(name)
        if not isinstance(bound, Reference):
            raise self._text.error("ORDER BY must refer to a column of the result", name.position)
        return bound.index

    # ----------------------------------------------------------------------------------- bodies

    def body(self, node: Node, hidden: tuple[Node, ...] = ()) -> Relation:
        """Bind a query body. `hidden` lists extra expressions to append to a SELECT list."""
        if isinstance(node, Query):
            return self.query(node)
        if isinstance(node, Values):
            return self._values(node)
        if isinstance(node, SetOperation):
            return self._set_operation(node)
        assert isinstance(node, Select), f"{node} is not a query"
        return self._select(node, hidden)

    def _values(self, node: Values) -> Relation:
        binder = self._binder(NOTHING, Scope.of(NOTHING))
        rows = [[binder.bind(value) for value in row] for row in node.rows]
        if len({len(row) for row in rows}) != 1:
            raise self._text.error("rows of VALUES have different lengths", node.position)
        types = [common_type([value.data_type for value in column]) for column in zip(*rows)]  # noqa: B905
        if None in types:
            raise self._text.error(
                f"column {types.index(None) + 1} of VALUES has no common type", node.position
            )
        values = [
            tuple([constant_value(adapted(value, t), self._zone) for value, t in zip(row, types)])  # type: ignore[arg-type]  # noqa: B905
            for row in rows
        ]
        fields = tuple([RowField(f"EXPR${n}", t) for n, t in enumerate(types) if t])
        return LogicalValues(fields, tuple(values))

    def _set_operation(self, node: SetOperation) -> Relation:
        parts = [self.body(node.left), self.body(node.right)]
        if len(parts[0].fields) != len(parts[1].fields):
            counts = " and ".join([str(len(part.fields)) for part in parts])
            raise self._text.error(
                f"the inputs of {node.kind} have {counts} columns", node.position
            )
        if node.kind == "UNION":
            return self.union(parts, node, distinct=not node.all_rows)
        return self._intersect_or_except(parts, node)

    def _intersect_or_except(self, parts: Sequence[Relation], node: SetOperation) -> Relation:
        """Bind INTERSECT or EXCEPT by grouping the union of both inputs by all columns.

        With ALL, a row is repeated by the minimum (INTERSECT) or the difference (EXCEPT) of its
        counts in the two inputs.
        """
        columns = [f"${n}" for n in range(len(parts[0].fields))]
        if not node.all_rows:
            # DISTINCT drops the retraction of an unknown row, which would otherwise cancel an equal
            # row of the other input.
            parts = [self.distinct(part) if _reads_changelog(part) else part for part in parts]
        sides = [
            project(
                part,
                [
                    *zip(columns, part.references(), strict=True),
                    ("$side", Constant(DataTypes.INT(False), side)),
                ],
            )
            for side, part in enumerate(parts)
        ]
        keys = [Name((column,)) for column in columns]
        named = [SelectItem(*entry) for entry in zip(keys, parts[0].names, strict=True)]
        united, side = BoundTable(self.union(sides, node)), Name(("$side",))
        if not node.all_rows:
            first, last = [Call(name, (side,)) for name in ("MIN", "MAX")]
            having = Call("<>", (first, last))
            if node.kind == "EXCEPT":
                having = Call("=", (last, _SIDES[0]))
            select = Select(tuple(named), united, group_by=tuple(keys), having=having)
            return self.body(select)
        counts = [Call("COUNT", condition=Call("=", (side, entry))) for entry in _SIDES]
        times = Call("$TIMES", (Call("-" if node.kind == "EXCEPT" else "LEAST", tuple(counts)),))
        items = (*map(SelectItem, keys, columns), SelectItem(times, "$times"))
        counted = BoundTable(self.body(Select(items, united, group_by=tuple(keys))))
        each = TableFunction(Call("UNNEST", (Name(("$times",)),)))
        return self.body(Select(tuple(named), Join("CROSS", counted, each)))

    def union(self, parts: Sequence[Relation], node: Node, distinct: bool = False) -> Relation:
        """Return the union of relations of equal width, cast to common column types."""
        types = []
        for index, columns in enumerate(zip(*[part.types for part in parts], strict=True)):
            common = common_type(columns)
            if common is None:
                type_names = " and ".join(map(str, columns))
                raise self._text.error(
                    f"column {index + 1} of UNION has incompatible types {type_names}",
                    node.position,
                )
            types.append(common)
        names = parts[0].names
        aligned = [
            project(
                unsorted(part),
                [
                    (n, adapted(c, t))
                    for n, c, t in zip(names, part.references(), types, strict=True)
                ],
            )
            for part in parts
        ]
        flat = [
            x
            for branch in aligned
            for x in (branch.parts if isinstance(branch, Union) else (branch,))
        ]
        united = Union(tuple(flat))
        return self.distinct(united) if distinct else united

    @staticmethod
    def distinct(relation: Relation) -> Relation:
        """Return the relation without duplicate rows."""
        if relation.window is not None and relation.window.in_event_time:
            return distinct_by_window(relation, relation.window)
        keys = tuple(range(len(relation.fields)))
        return GroupAggregate(relation, keys, (), tuple(relation.names))

    # ----------------------------------------------------------------------------------- SELECT

    def _select(self, select: Select, hidden: tuple[Node, ...]) -> Relation:
        select = self._join_subqueries(select)
        relation, scope = self._source(select)
        items = items_of(select, scope, self._text)
        if hidden and select.distinct:
            raise self._text.error(
                "with SELECT DISTINCT, ORDER BY can only use selected columns", select.position
            )
        items += [
            SelectItem(expression, f"$sort{n}", position=expression.position)
            for n, expression in enumerate(hidden)
        ]
        if self._is_grouped(select, items):
            result = self._grouped(select, relation, scope, items)
        else:
            result = self._projected(self._binder(relation, scope), select, items, lambda: relation)
        return self.distinct(result) if select.distinct else result

    def _source(self, select: Select) -> tuple[Relation, Scope]:
        """Bind the FROM and WHERE clauses of a SELECT."""
        if select.relation is None:
            relation: Relation = NOTHING
            scope = Scope.of(relation)
        else:
            relation, scope = self.source(select.relation)
        for part in [] if select.where is None else filters(select.where):
            inner, negated = without_not(part)
            if isinstance(inner, InQuery | Exists):
                relation = self._semi_or_anti_join(
                    inner, relation, scope, "ANTI" if negated else "SEMI"
                )
            else:
                condition = self._binder(relation, scope).condition(part, "WHERE")
                relation = filtered(relation, condition)
        return relation, scope

    def _join_subqueries(self, select: Select) -> Select:
        """Rewrite a SELECT so that the subqueries in its expressions become joins."""
        is_grouped = self._is_grouped(select, select.items)
        group_by = select.group_by or () if is_grouped else None
        values = SubqueryBinder(self._text, self, select.relation, group_by)
        changed = replace(
            select,
            items=values.replaced(select.items, is_grouped),
            where=values.filter(select.where),
            having=values.replaced(select.having, is_grouped),
        )
        return replace(changed, relation=values.joined_relation())

    def _as_plain(self, query: Query) -> Select | None:
        """Return the SELECT of a query without ordering, grouping or aggregation, or else None."""
        body = query.body
        if not isinstance(body, Select) or query != Query(body):
            return None
        is_grouped = (
            body.group_by is not None or body.having or any(map(self._aggregates, body.items))
        )
        return None if is_grouped else body

    def _semi_or_anti_join(
        self, node: InQuery | Exists, relation: Relation, scope: Scope, kind: str
    ) -> Relation:
        """Bind an IN or EXISTS subquery as a semi join or an anti join."""
        select, width = self._as_plain(node.query), len(relation.fields)
        parts: list[Expression] = []
        if select is not None and select.relation is not None:
            # The conditions of a subquery may also refer to columns of the outer row.
            other, inner = self.source(select.relation)
            names = InnerScope(scope, inner, width)
            binder = self._binder(combined_relation(relation, other), names)
            if select.where is not None:
                parts = [binder.condition(part, "WHERE") for part in conditions(select.where)]
            items = items_of(select, inner, self._text) if isinstance(node, InQuery) else []
            columns = [binder.bind(item.expression) for item in items]
        else:
            other = self.query(node.query)
            binder = self._binder(combined_relation(relation, other), scope)
            columns = [shifted(reference, width) for reference in other.references()]
        if isinstance(node, InQuery):
            parts += self._equal(node, columns, relation, scope, binder, kind == "ANTI")
        return join(kind, relation, other, conjunction(parts))

    def _equal(
        self,
        node: InQuery,
        columns: list[Expression],
        relation: Relation,
        scope: Scope,
        binder: ExpressionBinder,
        or_unknown: bool,
    ) -> list[Expression]:
        """Return the join conditions that compare the left operand of IN with `columns`.

        Args:
            or_unknown: Whether a NULL on either side also counts as a match, as NOT IN requires.
        """
        value = node.value
        is_row = isinstance(value, Call) and value.name == "ROW"
        values = value.arguments if is_row else (value,)  # type: ignore[attr-defined]
        if len(columns) != len(values):
            raise self._text.error(
                f"the IN subquery returns {len(columns)} columns, expected {len(values)}",
                node.position,
            )
        parts = []
        for operand, column in zip(values, columns, strict=True):
            bound_operand = self._binder(relation, scope).bind(operand)
            equal: Expression = binder.built_in(equals(), [bound_operand, column], node)
            for side in (bound_operand, column) if or_unknown and equal.data_type.nullable else ():
                if side.data_type.nullable:
                    unknown = Apply(DataTypes.BOOLEAN(False), "IS NULL", (side,))
                    equal = Apply(equal.data_type, "OR", (equal, unknown))
            parts.append(equal)
        return parts

    def _is_grouped(self, select: Select, items: Iterable[SelectItem]) -> bool:
        """Return whether a SELECT has GROUP BY, HAVING or aggregate calls."""
        has_clause = select.group_by is not None or select.having is not None
        return has_clause or any(map(self._aggregates, items))

    def _aggregates(self, node: Node) -> bool:
        """Return whether an expression contains an aggregate call without OVER."""
        if isinstance(node, Call) and node.over is None and self.is_aggregate(node.name):
            return True
        return any(map(self._aggregates, parts_of(node)))

    def is_aggregate(self, name: str) -> bool:
        user = self._tables.function(name)
        if user is not None:
            return isinstance(user, AggregateFunctionWrapper)
        return name in AGGREGATES

    def _grouped(
        self, select: Select, relation: Relation, scope: Scope, items: list[SelectItem]
    ) -> Relation:
        """Bind a SELECT with GROUP BY or aggregates."""
        group_by = select.group_by or ()
        if not any(isinstance(item, GroupingSets) for item in group_by):
            return self._group(select, relation, scope, items, group_by, ())
        # Several ROLLUPs, CUBEs or GROUPING SETS mean every combination of their sets.
        choices = [item.sets if isinstance(item, GroupingSets) else ((item,),) for item in group_by]
        sets = [tuple(dict.fromkeys(chain(*chosen))) for chosen in product(*choices)]
        return self._grouping_sets(select, relation, scope, items, sets)

    def _grouping_sets(
        self,
        select: Select,
        relation: Relation,
        scope: Scope,
        items: list[SelectItem],
        sets: list[tuple[Node, ...]],
    ) -> Relation:
        """Return the union of one aggregation per grouping set, with NULL for absent keys.

        The empty set is grouped by a constant so that, as in Flink, empty input produces no grand
        total.
        """
        constant_key = Literal(True, DataTypes.BOOLEAN(False))
        all_keys = list(dict.fromkeys([key for grouping_set in sets for key in grouping_set]))
        parts = []
        for chosen in sets:
            missing = tuple([key for key in all_keys if key not in chosen])
            keys = chosen or (constant_key,)
            parts.append(self._group(select, relation, scope, items, keys, missing))
        return self.union(parts, select)

    def _group(
        self,
        select: Select,
        relation: Relation,
        scope: Scope,
        items: list[SelectItem],
        keys: tuple[Node, ...],
        missing: tuple[Node, ...],
    ) -> Relation:
        for key in keys:
            if isinstance(key, Call) and key.name in GROUP_WINDOWS and key.arguments:
                relation = self.with_time(relation, scope, key.arguments[0])
        grouping = Grouping(self._binder(unsorted(relation), scope), keys, missing)
        binder = GroupBinder(grouping, self.is_aggregate)
        having = None if select.having is None else binder.condition(select.having, "HAVING")
        return self._projected(binder, select, items, lambda: filtered(grouping.relation(), having))

    def _projected(
        self,
        binder: ExpressionBinder,
        select: Select,
        items: list[SelectItem],
        relation: Callable[[], Relation],
    ) -> Relation:
        """Bind the select list.

        `relation` is called afterward, because binding can add aggregates to the relation.
        """
        binder.over = OverCalls(select.windows)
        names = names_of(items)
        columns = [
            (name, binder.bind(item.expression)) for name, item in zip(names, items, strict=True)
        ]
        return project(*binder.over.complete(relation(), columns))


def _order(item: SortItem, column: int) -> Order:
    # As in Flink, NULL sorts lower than all other values by default.
    nulls_first = not item.descending if item.nulls_first is None else item.nulls_first
    return Order(column, item.descending, nulls_first)


def _limited(relation: Relation, order: tuple[Order, ...], query: Query) -> Relation:
    if isinstance(relation, Sort) and not order:
        order = relation.order
        relation = relation.input
    last = None if query.limit is None else query.offset + query.limit
    return Rank(relation, (), order, query.offset + 1, last)


def _reads_changelog(relation: Relation) -> bool:
    """Return whether an updating relation reads a source that may retract unknown rows."""
    sources = [part for part in walk_relations(relation) if not part.inputs]
    return relation.is_updating and any(source.is_updating for source in sources)
