"""Binding of LATERAL subqueries, which refer to columns of preceding tables in FROM."""

from __future__ import annotations

from dataclasses import replace

from flowyarn.records.data_types import DataTypes
from flowyarn.table.binder.builder import identity, project
from flowyarn.table.binder.scope import Scope
from flowyarn.table.binder.select_list import items_of, names_of
from flowyarn.table.binder.source_binder import SourceBinder, is_true
from flowyarn.table.binder.subqueries import PREFIX, SubqueryBinder, Tie, decorrelate
from flowyarn.table.plan.relations import LogicalValues, Relation
from flowyarn.table.sql.nodes import (
    Alias,
    Call,
    Join,
    Literal,
    Name,
    Node,
    Over,
    Query,
    ScalarQuery,
    Select,
    SelectItem,
    SortItem,
    Subquery,
)

_PLACE = f"{PREFIX}_place"


class LateralBinder(SourceBinder):
    """Binds FROM clauses, including LATERAL subqueries."""

    def lateral(self, node: Join, right: Subquery) -> tuple[Relation, Scope]:
        """Bind a join with a LATERAL subquery that is correlated by equality predicates."""
        query, body = right.query, right.query.body
        if not isinstance(body, Select) or body.relation is None or query.common:
            return self.source(replace(node, right=replace(right, lateral=False)))
        queries = SubqueryBinder(self._text, self, node.left, None)
        ties, rest = queries.ties(body)
        if not ties:
            return self.source(replace(node, right=replace(right, lateral=False)))
        is_global_aggregate = body.group_by is None and queries.has_aggregates(body)
        is_limited = query.limit is not None or query.offset > 0
        if node.kind not in ("CROSS", "INNER", "LEFT") or (is_limited and body.distinct):
            raise self._text.error(
                "a LATERAL subquery requires a CROSS, INNER or LEFT JOIN and cannot combine "
                "DISTINCT with LIMIT",
                node.position,
            )
        if is_global_aggregate and (is_limited or body.having or not is_true(node.condition)):
            raise self._text.error(
                "LATERAL (SELECT aggregates ...) cannot have HAVING or LIMIT and must be joined "
                "ON TRUE",
                node.position,
                "filter the rows with a WHERE clause after the join",
            )
        items = tuple(items_of(body, self.source(body.relation)[1], self._text))
        names = tuple(names_of(items))
        alias = "" if right.alias is None else right.alias.name
        if right.alias is not None and right.alias.columns:
            names = right.alias.columns
        if len(names) != len(items):
            raise self._text.error(
                f"{alias!r} has {len(items)} columns, not {len(names)}", node.position
            )
        if is_global_aggregate:
            # An aggregate without GROUP BY returns one row per outer row, even if its input is
            # empty. It is therefore rewritten like a scalar subquery that selects its columns as a
            # ROW.
            columns = Call("ROW", tuple([item.expression for item in items]))
            row = ScalarQuery(Query(replace(body, items=(SelectItem(columns),))))
            values = queries.replaced(row).arguments
            relation, scope = self.source(queries.joined_relation())
            binder = self._binder(relation, scope)
            added = [(name, binder.bind(value)) for name, value in zip(names, values, strict=True)]
            extended = project(relation, [*identity(relation), *added])
            width = len(relation.fields)
            return extended, scope.concat(
                Scope.of(LogicalValues(extended.fields[width:], ()), alias), width
            )
        table, condition = _decorrelate(
            query, replace(body, items=items, where=rest), ties, names, alias
        )
        if node.condition is not None:
            condition = Call("AND", (node.condition, condition))
        return self.source(replace(node, right=table, condition=condition))


def _decorrelate(
    query: Query, select: Select, ties: list[Tie], names: tuple[str, ...], alias: str
) -> tuple[Subquery, Node]:
    """Decorrelate a LATERAL subquery, and return the new subquery and its join condition.

    Args:
        query: The original query. Its LIMIT applies per outer row.
        select: The body of the query, without the correlation predicates.
        names: The names of the output columns.
    """
    if query.limit is None and not query.offset:
        return decorrelate(select, ties, names, alias)
    order = tuple([_resolve_sort_item(item, select) for item in query.order_by])
    over = Over(tuple([inner_key for inner_key, _ in ties]), order)
    number = SelectItem(Call("ROW_NUMBER", over=over))
    numbered = replace(select, items=(*select.items, number))
    subquery, condition = decorrelate(numbered, ties, (*names, _PLACE))
    assert subquery.alias is not None, "the subquery must have column aliases"
    output_names = tuple([name for name in subquery.alias.columns if name != _PLACE])
    in_range = Call(">", (Name((_PLACE,)), _number(query.offset)))
    if query.limit is not None:
        last = Call("<=", (Name((_PLACE,)), _number(query.offset + query.limit)))
        in_range = Call("AND", (in_range, last))
    columns = tuple([SelectItem(Name((name,))) for name in output_names])
    return Subquery(
        Query(Select(columns, subquery, where=in_range)), Alias(alias, output_names)
    ), condition


def _number(value: int) -> Literal:
    return Literal(value, DataTypes.BIGINT(False))


def _resolve_sort_item(item: SortItem, select: Select) -> SortItem:
    """Resolve a sort key that is an output column's alias or ordinal to that column's
    expression.
    """
    by = item.expression
    for number, column in enumerate(select.items, start=1):
        is_name = isinstance(by, Name) and by.parts == (column.alias,)
        if is_name or isinstance(by, Literal) and by.value == number:
            return replace(item, expression=column.expression)
    return item
