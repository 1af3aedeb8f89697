"""Queries in expressions: what they give is joined to the rows of the query around them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any, Final, Protocol

from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataTypes
from flowyarn.table.binder.scope import Scope
from flowyarn.table.sql.balanced_trees import CHAIN_MAX, logical
from flowyarn.table.sql.nodes import (
    Alias,
    AllQuery,
    Call,
    Case,
    Exists,
    InQuery,
    Join,
    Literal,
    Name,
    Node,
    Query,
    ScalarQuery,
    Select,
    SelectItem,
    Star,
    Subquery,
    TableArgument,
    TableFunction,
    rewritten,
)
from flowyarn.table.sql.tokens import SqlText

#: The prefix of columns that hold the values of subqueries. `SELECT *` leaves them out.
PREFIX: Final = "$value"
_TRUE: Final = Literal(True, DataTypes.BOOLEAN(False))
_FALSE: Final = Literal(False, DataTypes.BOOLEAN(False))
_UNKNOWN: Final = Literal(None, DataTypes.BOOLEAN())
_ZERO: Final = Literal(0, DataTypes.BIGINT(False))


class Sources(Protocol):
    """What a binder knows."""

    def source(self, node: Node) -> tuple[Any, Scope]:
        """A relation in FROM, and the names of its columns."""

    def is_aggregate(self, name: str) -> bool:
        """Whether a function is an aggregate."""


@dataclass(frozen=True)
class _Value:
    """A query's value: an expression over columns that are joined to each row.

    Attributes:
        outer: what it depends on of the row.
    """

    expression: Node
    outer: tuple[Node, ...]


#: Syntax nodes of a query within an expression.
_QueryNode = ScalarQuery | Exists | InQuery | AllQuery
#: An equality that joins a subquery to the outer row: an expression of each.
Tie = tuple[Node, Node]


class SubqueryBinder:
    """The queries in the expressions of a SELECT: for one value, and behind IN and EXISTS.

    A query may depend on the row around it by what is equal: then it is grouped by that.

    Args:
        text: what the SELECT stands in, for errors.
        sources: tells what names a query has itself.
        relation: what the SELECT takes its rows from.
        group_by: what it is grouped by; None: it is not.
    """

    def __init__(
        self,
        text: SqlText,
        sources: Sources,
        relation: Node | None,
        group_by: tuple[Node, ...] | None,
    ) -> None:
        self._text = text
        self._sources = sources
        self._relation = relation
        self._group_by = group_by
        self._values: dict[Node, _Value] = {}
        #: Subqueries to join, each with its join condition.
        self._joins: list[tuple[Subquery, Node]] = []

    def replaced(self, part: Any, of_groups: bool = False) -> Any:
        """A part of the SELECT with columns in place of queries.

        Args:
            part: a tree, or several.
            of_groups: it is computed of groups, not of rows.
        """

        def change(node: Node) -> Node | None:
            if isinstance(node, Query | TableFunction | TableArgument):
                return node  # queries inside bind their own subqueries
            if of_groups and self._is_aggregate(node):
                return self._of_rows(node)
            if not isinstance(node, ScalarQuery | Exists | InQuery | AllQuery):
                return None
            plain = self._without_groups(node)
            if not isinstance(plain, ScalarQuery | Exists | InQuery | AllQuery):
                return rewritten(plain, change)  # type: ignore[no-any-return]
            node = plain
            if node not in self._values:
                self._values[node] = self._value(node)
            value = self._values[node]
            if not of_groups:
                return value.expression
            for outer in value.outer:
                if not self._is_of_group(outer):
                    raise self._text.error(
                        "a query for one value of a group depends on what is grouped by only",
                        outer.position,
                    )
            return Call("MAX", (value.expression,), position=node.position)

        return rewritten(part, change)

    def filter(self, condition: Node | None) -> Node | None:
        """A WHERE with columns in place of queries, but for those that rows are filtered by."""
        left: list[Node] = []
        for part in [] if condition is None else conditions(condition):
            inner, negated = without_not(part)
            if isinstance(inner, Exists | InQuery):
                inner = self._without_groups(inner)
                part = Call("NOT", (inner,), position=part.position) if negated else inner
            is_filter = isinstance(inner, Exists | InQuery)
            left.append(part if is_filter else self.replaced(part))
        return logical("AND", left) if left else None

    def _without_groups(self, node: _QueryNode) -> Node:
        """What says the same, if a query of groups depends on the row around it.

        The groups are then those of a query in FROM, for all rows; or of a query for one value, if
        there is one group only.
        """
        body = node.query.body
        if not isinstance(body, Select) or node.query != Query(body) or body.where is None:
            return node
        if not isinstance(node, ScalarQuery):
            # For IN and EXISTS it does not matter how often a value occurs.
            body = replace(body, distinct=False)
        is_of_one_row = body.group_by is None and (
            body.having is not None or self.has_aggregates(body)
        )
        if not is_of_one_row and not body.group_by and not body.distinct:
            return node
        ties, rest = self.ties(body)
        if not ties:
            return node
        if is_of_one_row:
            return self._of_one_row(node, body)
        items = () if isinstance(node, Exists) else body.items
        names = tuple([f"{PREFIX}s_{number}" for number in range(len(items))])
        every, condition = for_all_rows(replace(body, items=items, where=rest), ties, names)
        shown = [SelectItem(Name((name,))) for name in names] or [SelectItem(_TRUE)]
        return replace(node, query=Query(Select(tuple(shown), every, where=condition)))

    def _of_one_row(self, node: _QueryNode, body: Select) -> Node:
        """A query that gives one row for all rows together, or none if HAVING is not true."""

        def value(expression: Node) -> Node:
            select = replace(body, items=(SelectItem(expression),), having=None, distinct=False)
            return ScalarQuery(Query(select), position=node.position)

        having = body.having
        if isinstance(node, Exists):
            return _TRUE if having is None else Call("IS TRUE", (value(having),))
        columns = [item.expression for item in body.items]
        if isinstance(node, ScalarQuery):
            return node if having is None else value(Case(((having, columns[0]),), None))
        is_row = isinstance(node.value, Call) and node.value.name == "ROW"
        values = node.value.arguments if is_row else (node.value,)  # type: ignore[attr-defined]
        if len(values) != len(columns):
            return node
        sign = node.operator if isinstance(node, AllQuery) else "="
        compared: Node | None = None
        for given, column in zip(values, columns, strict=True):
            compared = _both(compared, Call(sign, (given, value(column)), position=node.position))
        assert compared is not None, "a query has columns"
        if having is None:
            return compared
        return Case(((value(having), compared),), _TRUE if isinstance(node, AllQuery) else _FALSE)

    def _of_rows(self, aggregate: Node) -> Node:
        """An aggregate, whose arguments are computed of rows."""
        parts = {name: self.replaced(part) for name, part in vars(aggregate).items()}
        return replace(aggregate, **parts)

    def beside(self) -> Node | None:
        """What the SELECT takes its rows from, with the values."""
        relation = self._relation
        for query, condition in self._joins:
            if relation is None:
                relation = Subquery(Query(Select((SelectItem(_TRUE, PREFIX),))))
            relation = Join("LEFT", relation, query, condition)
        return relation

    def _is_aggregate(self, node: Node) -> bool:
        return (
            isinstance(node, Call) and node.over is None and self._sources.is_aggregate(node.name)
        )

    def has_aggregates(self, select: Select) -> bool:
        """Whether there are aggregates among the columns."""
        return any(self._is_aggregate(x) for item in select.items for x in _nodes(item))

    def _value(self, node: _QueryNode) -> _Value:
        select = self._plain(node)
        ties, rest = self.ties(select)
        select = replace(select, where=rest)
        outer = tuple([one for _, one in ties])
        count = Call("COUNT")
        if isinstance(node, Exists):
            return _Value(self._joined(Call(">", (count, _ZERO)), select, ties), outer)
        if len(select.items) != 1:
            what = "one value" if isinstance(node, ScalarQuery) else "IN, ANY or ALL"
            raise self._text.error(
                f"a query for {what} gives {len(select.items)} columns", node.position
            )
        item = select.items[0].expression
        if isinstance(node, ScalarQuery):
            if not any(self._is_aggregate(one) for one in _nodes(item)):
                item = Call("SINGLE_VALUE", (item,), position=item.position)
            return _Value(self._joined(item, select, ties), outer)
        if isinstance(node, AllQuery):
            return _Value(self._joined(_of_all(node, item), select, ties), (*outer, node.value))
        # The result of IN: true if the value is found. If not, it is unknown if the value, or one
        # of many, is NULL, and false otherwise.
        there = self._joined(Call(">", (count, _ZERO)), select, [*ties, (item, node.value)])
        unknown = Call(">", (count, Call("COUNT", (item,))))
        unknown = Call("OR", (unknown, Call("IS NULL", (node.value,))))
        missing = Case(((Call("=", (count, _ZERO)), _FALSE), (unknown, _UNKNOWN)), _FALSE)
        otherwise = self._joined(missing, select, ties)
        return _Value(Case(((there, _TRUE),), otherwise), (*outer, node.value))

    def _joined(self, expression: Node, select: Select, ties: list[Tie]) -> Node:
        """Join a query's aggregates to the rows; gives an expression of them, over new columns."""
        name = f"{PREFIX}{len(self._joins)}"
        aggregates: list[Node] = []

        def column(part: Node) -> Node | None:
            if isinstance(part, Query):
                return part
            if not self._is_aggregate(part):
                return None
            if part not in aggregates:
                aggregates.append(part)
            name_of_part = Name((f"{name}_{aggregates.index(part)}",), position=part.position)
            if isinstance(part, Call) and part.name in ("COUNT", "SUM0"):
                # If a group has no rows, the join finds no count: it is 0 then.
                return Call("COALESCE", (name_of_part, _ZERO))
            return name_of_part

        rewritten_expression: Node = rewritten(expression, column)
        columns = [*aggregates, *[inner for inner, _ in ties]]
        names = tuple([f"{name}_{number}" for number in range(len(columns))])
        grouped = replace(
            select,
            items=tuple(map(SelectItem, columns)),
            group_by=tuple([inner for inner, _ in ties]) or None,
        )
        condition: Node | None = None
        for column_name, (_, outer) in zip(names[len(aggregates) :], ties, strict=True):
            equal = Call("=", (outer, Name((column_name,))), position=outer.position)
            condition = _both(condition, equal)
        query = Subquery(Query(grouped), Alias(name, names), position=expression.position)
        self._joins.append((query, condition or _TRUE))
        return rewritten_expression

    def _plain(self, node: _QueryNode) -> Select:
        """A query as a SELECT without further clauses."""
        query = node.query
        body = query.body
        is_plain = isinstance(body, Select) and query == Query(body) and not _has_clauses(body)
        if is_plain and (isinstance(node, ScalarQuery) or not self.has_aggregates(body)):  # type: ignore[arg-type]
            return body  # type: ignore[return-value]
        names = (PREFIX,) if isinstance(node, ScalarQuery) or len(_items(body)) == 1 else ()
        inner = Subquery(query, Alias(f"{PREFIX}s", names), position=node.position)
        shown: list[Node] = [Name((name,)) for name in names] or [Star()]
        return Select(tuple(map(SelectItem, shown)), inner, position=node.position)

    def ties(self, select: Select) -> tuple[list[Tie], Node | None]:
        """What has to equal something of the row around a query, and its other conditions."""
        if select.relation is None or select.where is None:
            return [], select.where
        scope = self._sources.source(select.relation)[1]
        ties: list[Tie] = []
        rest: list[Node] = []
        for part in conditions(select.where):
            if self._is_of(scope, part):
                rest.append(part)
                continue
            sides = part.arguments if isinstance(part, Call) and part.name == "=" else ()
            inner = [side for side in sides if self._is_of(scope, side) and any(_names(side))]
            if len(inner) != 1:
                self._check_names(scope, part)
                raise self._text.error(
                    "a query depends on the row around it by what is equal only",
                    part.position,
                    "WHERE inner.key = outer.key; or write a JOIN",
                )
            ties.append((inner[0], sides[1 - sides.index(inner[0])]))
        return ties, logical("AND", rest) if rest else None

    def _check_names(self, scope: Scope, part: Node) -> None:
        """Refuse names that neither a query has nor the row around it."""
        around = Scope([])
        if self._relation is not None:
            around = self._sources.source(self._relation)[1]
        for name in _names(part):
            if not self._is_of(around, name):
                scope.find(name, self._text)

    def _is_of_group(self, outer: Node) -> bool:
        """Whether the rows around a query, if they are grouped, are grouped by something."""
        if self._group_by is None or self._relation is None or outer in self._group_by:
            return True
        scope = self._sources.source(self._relation)[1]

        def column(node: Node) -> Node | None:
            if not isinstance(node, Name):
                return None
            index, fields = scope.find(node, self._text)
            return Name((str(index), *fields))

        return rewritten(outer, column) in rewritten(self._group_by, column)

    def _is_of(self, scope: Scope, part: Node) -> bool:
        """Whether all names in a part of a query are its own."""
        try:
            for name in _names(part):
                scope.find(name, self._text)
        except SqlError:
            return False
        return True


def for_all_rows(
    select: Select, ties: list[Tie], names: tuple[str, ...], alias: str = ""
) -> tuple[Subquery, Node]:
    """A query for all rows around it, in place of one for each; and what joins it to them.

    Args:
        select: the query, without its ties.
        names: of its columns. What is tied stands behind them.
    """
    hidden = tuple([f"{PREFIX}t_{number}" for number in range(len(ties))])
    inner = tuple([own for own, _ in ties])
    groups = None if select.group_by is None else (*select.group_by, *inner)
    items = (*select.items, *map(SelectItem, inner))
    condition: Node | None = None
    for name, (_, outer) in zip(hidden, ties, strict=True):
        equal = Call("=", (Name((name,)), outer), position=outer.position)
        condition = _both(condition, equal)
    query = Query(replace(select, items=items, group_by=groups))
    return Subquery(query, Alias(alias, (*names, *hidden))), condition or _TRUE


def _of_all(node: AllQuery, item: Node) -> Node:
    """Whether a comparison is true of all values of a column, from aggregates of the column."""
    least, greatest = Call("MIN", (item,)), Call("MAX", (item,))
    extremes = {"<": [least], "<=": [least], "=": [least, greatest]}
    differs: Node | None = None
    for extreme in extremes.get(node.operator, [greatest]):
        other = Call("NOT", (Call(node.operator, (node.value, extreme), position=node.position),))
        differs = other if differs is None else Call("OR", (differs, other))
    assert differs is not None, "there is an extreme"
    count = Call("COUNT")
    unknown = Call(">", (count, Call("COUNT", (item,))))
    unknown = Call("OR", (unknown, Call("IS NULL", (node.value,))))
    branches = (Call("=", (count, _ZERO)), _TRUE), (differs, _FALSE), (unknown, _UNKNOWN)
    return Case(branches, _TRUE)


def _has_clauses(select: Select) -> bool:
    return bool(select.group_by or select.having or select.distinct)


def _items(body: Node) -> tuple[SelectItem, ...]:
    return body.items if isinstance(body, Select) else ()


def _both(one: Node | None, other: Node) -> Node:
    return other if one is None else Call("AND", (one, other), position=other.position)


def without_not(condition: Node) -> tuple[Node, bool]:
    """What stands behind any number of NOTs, and whether these negate it."""
    negated = False
    while isinstance(condition, Call) and condition.name == "NOT":
        condition, negated = condition.arguments[0], not negated
    return condition, negated


def conditions(condition: Node) -> list[Node]:
    """The parts of a condition that AND joins."""
    if isinstance(condition, Call) and condition.name == "AND":
        return [part for argument in condition.arguments for part in conditions(argument)]
    return [condition]


def filters(condition: Node) -> list[Node]:
    """The parts of a condition by which rows are filtered in turn.

    Each filter is merged with those before it, which takes quadratic time: so of many parts only
    those with a query stand alone.
    """
    parts = conditions(condition)
    if len(parts) <= CHAIN_MAX:
        return parts
    runs = groupby(parts, lambda part: isinstance(without_not(part)[0], InQuery | Exists))
    return [part for alone, run in runs for part in (run if alone else [logical("AND", list(run))])]


def parts_of(node: Any) -> list[Node]:
    """The nodes in a node, but for queries."""
    parts: list[Node] = []
    for value in vars(node).values():
        for one in value if isinstance(value, tuple) else (value,):
            if isinstance(one, tuple):
                parts += [part for part in one if isinstance(part, Node)]
            elif isinstance(one, Node) and not isinstance(one, Query):
                parts.append(one)
    return parts


def _nodes(node: Node) -> Iterator[Node]:
    yield node
    for one in parts_of(node):
        yield from _nodes(one)


def _names(node: Node) -> Iterator[Name]:
    return (one for one in _nodes(node) if isinstance(one, Name))
