"""Rewrites subqueries in expressions as joins with the outer query."""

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

#: The prefix of columns that hold the values of subqueries. `SELECT *` omits them.
PREFIX: Final = "$value"
_TRUE: Final = Literal(True, DataTypes.BOOLEAN(False))
_FALSE: Final = Literal(False, DataTypes.BOOLEAN(False))
_UNKNOWN: Final = Literal(None, DataTypes.BOOLEAN())
_ZERO: Final = Literal(0, DataTypes.BIGINT(False))


class Sources(Protocol):
    """The binder methods that subquery rewriting needs."""

    def source(self, node: Node) -> tuple[Any, Scope]:
        """Bind an item of the FROM clause and return its relation and scope."""

    def is_aggregate(self, name: str) -> bool:
        """Return whether a function is an aggregate."""


@dataclass(frozen=True)
class _Value:
    """The value of a subquery, as an expression over columns joined to the outer row.

    Attributes:
        outer: The expressions of the outer row that the value depends on.
    """

    expression: Node
    outer: tuple[Node, ...]


#: The syntax nodes that represent a subquery in an expression.
_QueryNode = ScalarQuery | Exists | InQuery | AllQuery
#: A correlation equality, as an (inner expression, outer expression) pair.
Tie = tuple[Node, Node]


class SubqueryBinder:
    """The rewriter for the scalar, IN, ALL and EXISTS subqueries of a SELECT.

    A subquery may be correlated with the outer row by equalities. It is then grouped by the inner
    sides of these equalities.

    Args:
        text: The SQL text of the SELECT, for error messages.
        sources: The binder that determines which names belong to a subquery.
        relation: The FROM clause of the SELECT.
        group_by: The grouping keys of the SELECT, or None if it is not grouped.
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
        """Return a part of the SELECT with its subqueries replaced by joined columns.

        Args:
            part: A syntax tree or a tuple of syntax trees.
            of_groups: Whether `part` is evaluated per group instead of per row.
        """

        def change(node: Node) -> Node | None:
            if isinstance(node, Query | TableFunction | TableArgument):
                return node  # nested queries bind their own subqueries
            if of_groups and self._is_aggregate(node):
                return self._replace_in_arguments(node)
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
                if not self._is_grouping_key(outer):
                    raise self._text.error(
                        "a subquery in a grouped query can only refer to outer columns that are "
                        "grouping keys",
                        outer.position,
                    )
            return Call("MAX", (value.expression,), position=node.position)

        return rewritten(part, change)

    def filter(self, condition: Node | None) -> Node | None:
        """Replace the subqueries in WHERE, except for top-level IN and EXISTS conditions."""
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
        """Rewrite a correlated subquery that groups rows into an equivalent simpler form.

        The grouping moves into an uncorrelated subquery in FROM. A global aggregation becomes a
        scalar subquery instead.
        """
        body = node.query.body
        if not isinstance(body, Select) or node.query != Query(body) or body.where is None:
            return node
        if not isinstance(node, ScalarQuery):
            # Duplicates do not affect IN and EXISTS.
            body = replace(body, distinct=False)
        is_global_aggregation = body.group_by is None and (
            body.having is not None or self.has_aggregates(body)
        )
        if not is_global_aggregation and not body.group_by and not body.distinct:
            return node
        ties, rest = self.ties(body)
        if not ties:
            return node
        if is_global_aggregation:
            return self._rewrite_global_aggregation(node, body)
        items = () if isinstance(node, Exists) else body.items
        names = tuple([f"{PREFIX}s_{number}" for number in range(len(items))])
        subquery, condition = decorrelate(replace(body, items=items, where=rest), ties, names)
        select_items = [SelectItem(Name((name,))) for name in names] or [SelectItem(_TRUE)]
        return replace(node, query=Query(Select(tuple(select_items), subquery, where=condition)))

    def _rewrite_global_aggregation(self, node: _QueryNode, body: Select) -> Node:
        """Rewrite a global aggregation, which has one row, or none if HAVING is not true."""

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
        for operand, column in zip(values, columns, strict=True):
            compared = _both(compared, Call(sign, (operand, value(column)), position=node.position))
        assert compared is not None, "a query has at least one column"
        if having is None:
            return compared
        return Case(((value(having), compared),), _TRUE if isinstance(node, AllQuery) else _FALSE)

    def _replace_in_arguments(self, aggregate: Node) -> Node:
        """Replace the subqueries in an aggregate's arguments, which are evaluated per row."""
        parts = {name: self.replaced(part) for name, part in vars(aggregate).items()}
        return replace(aggregate, **parts)

    def joined_relation(self) -> Node | None:
        """Return the FROM clause with the collected subqueries left-joined to it."""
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
        """Return whether the select list contains an aggregate call."""
        return any(self._is_aggregate(x) for item in select.items for x in _nodes(item))

    def _value(self, node: _QueryNode) -> _Value:
        select = self._plain(node)
        ties, rest = self.ties(select)
        select = replace(select, where=rest)
        outer = tuple([part for _, part in ties])
        count = Call("COUNT")
        if isinstance(node, Exists):
            return _Value(self._joined(Call(">", (count, _ZERO)), select, ties), outer)
        select = self._without_stars(select)
        if len(select.items) != 1:
            usage = "a single value" if isinstance(node, ScalarQuery) else "IN, ANY or ALL"
            raise self._text.error(
                f"a subquery used for {usage} must return one column, got {len(select.items)}",
                node.position,
            )
        item = select.items[0].expression
        if isinstance(node, ScalarQuery):
            if not any(self._is_aggregate(part) for part in _nodes(item)):
                item = Call("SINGLE_VALUE", (item,), position=item.position)
            return _Value(self._joined(item, select, ties), outer)
        if isinstance(node, AllQuery):
            return _Value(
                self._joined(_all_comparison(node, item), select, ties), (*outer, node.value)
            )
        # IN is true if the value is found. Otherwise, it is unknown if the subquery has rows and
        # the value or any of the rows is NULL. In all other cases it is false.
        is_present = self._joined(Call(">", (count, _ZERO)), select, [*ties, (item, node.value)])
        unknown = Call(">", (count, Call("COUNT", (item,))))
        unknown = Call("OR", (unknown, Call("IS NULL", (node.value,))))
        missing = Case(((Call("=", (count, _ZERO)), _FALSE), (unknown, _UNKNOWN)), _FALSE)
        otherwise = self._joined(missing, select, ties)
        return _Value(Case(((is_present, _TRUE),), otherwise), (*outer, node.value))

    def _without_stars(self, select: Select) -> Select:
        """Replace each `*` in the select list with the columns that it selects."""
        items: list[SelectItem] = []
        for item in select.items:
            if isinstance(item.expression, Star) and select.relation is not None:
                scope = self._sources.source(select.relation)[1]
                items += map(SelectItem, scope.all(item.expression, self._text))
            else:
                items.append(item)
        return replace(select, items=tuple(items))

    def _joined(self, expression: Node, select: Select, ties: list[Tie]) -> Node:
        """Rewrite `expression` to read its aggregates from a subquery that is joined later.

        The subquery computes the aggregates over `select`, grouped by the correlation keys in
        `ties`.
        """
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
            if isinstance(part, Call) and part.name in ("APPROX_COUNT_DISTINCT", "COUNT", "SUM0"):
                # The left join yields NULL for a group without rows, but the result must be 0.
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
        """Return the subquery as a simple SELECT, nesting it in FROM if necessary."""
        query = node.query
        body = query.body
        is_plain = isinstance(body, Select) and query == Query(body) and not _has_clauses(body)
        if is_plain and (isinstance(node, ScalarQuery) or not self.has_aggregates(body)):  # type: ignore[arg-type]
            return body  # type: ignore[return-value]
        names = (PREFIX,) if isinstance(node, ScalarQuery) or len(_items(body)) == 1 else ()
        inner = Subquery(query, Alias(f"{PREFIX}s", names), position=node.position)
        columns: list[Node] = [Name((name,)) for name in names] or [Star()]
        return Select(tuple(map(SelectItem, columns)), inner, position=node.position)

    def ties(self, select: Select) -> tuple[list[Tie], Node | None]:
        """Split WHERE into correlation equalities and the remaining condition."""
        if select.relation is None or select.where is None:
            return [], select.where
        scope = self._sources.source(select.relation)[1]
        ties: list[Tie] = []
        rest: list[Node] = []
        for part in conditions(select.where):
            if self._resolves_in(scope, part):
                rest.append(part)
                continue
            sides = part.arguments if isinstance(part, Call) and part.name == "=" else ()
            inner = [side for side in sides if self._resolves_in(scope, side) and any(_names(side))]
            if len(inner) != 1:
                self._check_names(scope, part)
                raise self._text.error(
                    "a correlated subquery can only refer to the outer query in equality "
                    "conditions",
                    part.position,
                    "use WHERE inner.key = outer.key, or rewrite the subquery as a JOIN",
                )
            ties.append((inner[0], sides[1 - sides.index(inner[0])]))
        return ties, logical("AND", rest) if rest else None

    def _check_names(self, scope: Scope, part: Node) -> None:
        """Raise `SqlError` for a name that neither the subquery nor the outer query has."""
        outer_scope = Scope([])
        if self._relation is not None:
            outer_scope = self._sources.source(self._relation)[1]
        for name in _names(part):
            if not self._resolves_in(outer_scope, name):
                scope.find(name, self._text)

    def _is_grouping_key(self, outer: Node) -> bool:
        """Return whether `outer` is a grouping key, or the outer query is not grouped."""
        if self._group_by is None or self._relation is None or outer in self._group_by:
            return True
        scope = self._sources.source(self._relation)[1]

        def column(node: Node) -> Node | None:
            if not isinstance(node, Name):
                return None
            index, fields = scope.find(node, self._text)
            return Name((str(index), *fields))

        return rewritten(outer, column) in rewritten(self._group_by, column)

    def _resolves_in(self, scope: Scope, part: Node) -> bool:
        """Return whether all names in `part` resolve in `scope`."""
        try:
            for name in _names(part):
                scope.find(name, self._text)
        except SqlError:
            return False
        return True


def decorrelate(
    select: Select, ties: list[Tie], names: tuple[str, ...], alias: str = ""
) -> tuple[Subquery, Node]:
    """Decorrelate a subquery and return it with its join condition.

    Args:
        select: The subquery without its correlation equalities.
        names: The names of its columns. The correlation keys are appended after them.
    """
    hidden = tuple([f"{PREFIX}t_{number}" for number in range(len(ties))])
    inner = tuple([inner_key for inner_key, _ in ties])
    groups = None if select.group_by is None else (*select.group_by, *inner)
    items = (*select.items, *map(SelectItem, inner))
    condition: Node | None = None
    for name, (_, outer) in zip(hidden, ties, strict=True):
        equal = Call("=", (Name((name,)), outer), position=outer.position)
        condition = _both(condition, equal)
    query = Query(replace(select, items=items, group_by=groups))
    return Subquery(query, Alias(alias, (*names, *hidden))), condition or _TRUE


def _all_comparison(node: AllQuery, item: Node) -> Node:
    """Express an ALL comparison with the MIN, MAX and COUNT of the subquery's column."""
    least, greatest = Call("MIN", (item,)), Call("MAX", (item,))
    extremes = {"<": [least], "<=": [least], "=": [least, greatest]}
    differs: Node | None = None
    for extreme in extremes.get(node.operator, [greatest]):
        other = Call("NOT", (Call(node.operator, (node.value, extreme), position=node.position),))
        differs = other if differs is None else Call("OR", (differs, other))
    assert differs is not None, "at least one of MIN and MAX is compared"
    count = Call("COUNT")
    unknown = Call(">", (count, Call("COUNT", (item,))))
    unknown = Call("OR", (unknown, Call("IS NULL", (node.value,))))
    branches = (Call("=", (count, _ZERO)), _TRUE), (differs, _FALSE), (unknown, _UNKNOWN)
    return Case(branches, _TRUE)


def _has_clauses(select: Select) -> bool:
    return bool(select.group_by or select.having or select.distinct)


def _items(body: Node) -> tuple[SelectItem, ...]:
    return body.items if isinstance(body, Select) else ()


def _both(first: Node | None, other: Node) -> Node:
    return other if first is None else Call("AND", (first, other), position=other.position)


def without_not(condition: Node) -> tuple[Node, bool]:
    """Strip leading NOTs and return the operand and whether it is negated."""
    negated = False
    while isinstance(condition, Call) and condition.name == "NOT":
        condition, negated = condition.arguments[0], not negated
    return condition, negated


def conditions(condition: Node) -> list[Node]:
    """Split a condition into its AND conjuncts."""
    if isinstance(condition, Call) and condition.name == "AND":
        return [part for argument in condition.arguments for part in conditions(argument)]
    return [condition]


def filters(condition: Node) -> list[Node]:
    """Split a condition into filters that are applied in sequence.

    Each filter is merged with the preceding filters, which takes quadratic time. With more than
    `CHAIN_MAX` conjuncts, only IN and EXISTS subqueries become separate filters.
    """
    parts = conditions(condition)
    if len(parts) <= CHAIN_MAX:
        return parts
    runs = groupby(parts, lambda part: isinstance(without_not(part)[0], InQuery | Exists))
    return [
        part
        for is_subquery, run in runs
        for part in (run if is_subquery else [logical("AND", list(run))])
    ]


def parts_of(node: Any) -> list[Node]:
    """Return the child nodes of a node, excluding nested queries."""
    parts: list[Node] = []
    for value in vars(node).values():
        for child in value if isinstance(value, tuple) else (value,):
            if isinstance(child, tuple):
                parts += [part for part in child if isinstance(part, Node)]
            elif isinstance(child, Node) and not isinstance(child, Query):
                parts.append(child)
    return parts


def _nodes(node: Node) -> Iterator[Node]:
    yield node
    for child in parts_of(node):
        yield from _nodes(child)


def _names(node: Node) -> Iterator[Name]:
    return (part for part in _nodes(node) if isinstance(part, Name))
