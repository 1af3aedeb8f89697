"""LATERAL: queries in FROM that depend on the row before them."""

from __future__ import annotations

from dataclasses import replace

from flowyarn.records.data_types import DataTypes
from flowyarn.table.binder.builder import identity, project
from flowyarn.table.binder.scope import Scope
from flowyarn.table.binder.select_list import items_of, names_of
from flowyarn.table.binder.source_binder import SourceBinder, is_true
from flowyarn.table.binder.subqueries import PREFIX, SubqueryBinder, Tie, for_all_rows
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
    """Binds what stands in FROM, with queries behind LATERAL."""

    def lateral(self, node: Join, right: Subquery) -> tuple[Relation, Scope]:
        """Each row with those of a query that depends on it by what is equal."""
        query, body = right.query, right.query.body
        if not isinstance(body, Select) or body.relation is None or query.common:
            return self.source(replace(node, right=replace(right, lateral=False)))
        queries = SubqueryBinder(self._text, self, node.left, None)
        ties, rest = queries.ties(body)
        if not ties:
            return self.source(replace(node, right=replace(right, lateral=False)))
        is_of_one_row = body.group_by is None and queries.has_aggregates(body)
        is_limited = query.limit is not None or query.offset > 0
        if node.kind not in ("CROSS", "INNER", "LEFT") or (is_limited and body.distinct):
            raise self._text.error(
                "a query behind LATERAL is joined by CROSS, INNER or LEFT JOIN, "
                "and has no DISTINCT with LIMIT",
                node.position,
            )
        if is_of_one_row and (is_limited or body.having or not is_true(node.condition)):
            raise self._text.error(
                "LATERAL (SELECT aggregates ...) has no HAVING or LIMIT, and is joined ON TRUE",
                node.position,
                "filter its rows by WHERE, behind the join",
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
        if is_of_one_row:
            # An aggregate without GROUP BY gives one row for each outer row, even if it has no
            # rows. So its columns are joined as one value.
            columns = Call("ROW", tuple([item.expression for item in items]))
            row = ScalarQuery(Query(replace(body, items=(SelectItem(columns),))))
            values = queries.replaced(row).arguments
            relation, scope = self.source(queries.beside())
            binder = self._binder(relation, scope)
            added = [(name, binder.bind(value)) for name, value in zip(names, values, strict=True)]
            beside = project(relation, [*identity(relation), *added])
            width = len(relation.fields)
            return beside, scope.beside(
                Scope.of(LogicalValues(beside.fields[width:], ()), alias), width
            )
        table, condition = _rows_of_all(
            query, replace(body, items=items, where=rest), ties, names, alias
        )
        if node.condition is not None:
            condition = Call("AND", (node.condition, condition))
        return self.source(replace(node, right=table, condition=condition))


def _rows_of_all(
    query: Query, select: Select, ties: list[Tie], names: tuple[str, ...], alias: str
) -> tuple[Subquery, Node]:
    """What a query gives for all rows before it, and what joins it to them.

    Args:
        query: as it was written; its LIMIT is one for each row.
        select: its body, without the ties.
        names: of its columns.
    """
    if query.limit is None and not query.offset:
        return for_all_rows(select, ties, names, alias)
    order = tuple([_of_items(item, select) for item in query.order_by])
    over = Over(tuple([own for own, _ in ties]), order)
    number = SelectItem(Call("ROW_NUMBER", over=over))
    placed = replace(select, items=(*select.items, number))
    every, condition = for_all_rows(placed, ties, (*names, _PLACE))
    assert every.alias is not None, "its columns have names"
    shown = tuple([name for name in every.alias.columns if name != _PLACE])
    among = Call(">", (Name((_PLACE,)), _number(query.offset)))
    if query.limit is not None:
        last = Call("<=", (Name((_PLACE,)), _number(query.offset + query.limit)))
        among = Call("AND", (among, last))
    columns = tuple([SelectItem(Name((name,))) for name in shown])
    return Subquery(Query(Select(columns, every, where=among)), Alias(alias, shown)), condition


def _number(value: int) -> Literal:
    return Literal(value, DataTypes.BIGINT(False))


def _of_items(item: SortItem, select: Select) -> SortItem:
    """What is sorted by, where it was the name or number of a column of the result."""
    by = item.expression
    for number, column in enumerate(select.items, start=1):
        is_name = isinstance(by, Name) and by.parts == (column.alias,)
        if is_name or isinstance(by, Literal) and by.value == number:
            return replace(item, expression=column.expression)
    return item
