"""Join reordering, which replaces each tree of regular joins with a better one."""

from __future__ import annotations

from collections.abc import Sequence

from flowyarn.table.binder.builder import with_filter
from flowyarn.table.optimizer.join_graph import JoinGraph, Key, Term, is_graph_root
from flowyarn.table.optimizer.join_order import JoinOrder, JoinTree, has_one_row
from flowyarn.table.optimizer.rewriting import (
    Variants,
    inputs_first,
    is_volatile_relation,
    shared_relations,
    with_inputs,
)
from flowyarn.table.optimizer.statistics import RowEstimator
from flowyarn.table.optimizer.terms import calls_user_code, renumbered
from flowyarn.table.plan.expressions import Expression, conjunction
from flowyarn.table.plan.joins import Join
from flowyarn.table.plan.relations import Calc, Relation

#: A relation, and the number that the join graph has for each of its columns.
_Built = tuple[Relation, list[int]]


def cartesian_products(relation: Relation) -> list[Join]:
    """Return the joins without keys of which neither input has at most one row."""
    return [join for join in inputs_first(relation) if isinstance(join, Join) and _is_product(join)]


def _is_product(join: Join) -> bool:
    return not join.keys and not any(map(has_one_row, join.inputs))


class JoinReordering:
    """Reorders the joins of a job's queries.

    Args:
        estimator: The source of the estimates by which the cheapest order is chosen. If None, joins
            are reordered only to avoid Cartesian products.
        moves_semi_joins: Whether a semi or anti join can precede the joins of its left input.
    """

    def __init__(self, estimator: RowEstimator | None, moves_semi_joins: bool) -> None:
        self._estimator = estimator
        self._moves_semi_joins = moves_semi_joins
        self._variants = Variants()
        self._reordered: dict[tuple[Relation, tuple[Relation, ...]], Relation | None] = {}
        #: Each volatile relation is rewritten once, so that all queries see the same values.
        self._volatile: dict[Relation, Relation] = {}

    def rewritten(self, query: Relation) -> Relation:
        """Return the query with its joins reordered."""
        shared, results = set(shared_relations(query)), dict(self._volatile)

        def visit(relation: Relation) -> Relation:
            if relation in results:
                return results[relation]
            result: Relation | None = None
            if is_graph_root(relation, shared):
                graph = JoinGraph(relation, shared, self._moves_semi_joins)
                if self._estimator is not None or any(map(_is_product, graph.joins)):
                    inputs = tuple([visit(vertex.relation) for vertex in graph.vertices])
                    if (relation, inputs) not in self._reordered:
                        self._reordered[relation, inputs] = self._best(relation, graph, inputs)
                    result = self._reordered[relation, inputs]
            if result is None:
                result = with_inputs(relation, list(map(visit, relation.inputs)))
                result = self._variants.unique(relation, result)
            if is_volatile_relation(relation):
                self._volatile[relation] = result
            results[relation] = result
            return result

        return visit(query)

    def _best(
        self, root: Relation, graph: JoinGraph, inputs: Sequence[Relation]
    ) -> Relation | None:
        """Return the replacement for the joins of a graph, or None if they remain."""
        estimator = self._estimator
        estimates = None if estimator is None else list(map(estimator.estimate, inputs))
        order = JoinOrder(graph, estimates)
        builder = _Builder(graph, order, inputs, estimator)
        relation, columns = builder.built(order.best())
        if estimator is None and builder.products >= sum(map(_is_product, graph.joins)):
            return None
        values = _over(columns, graph.columns)
        return Calc(relation, None, tuple(zip(root.names, values, strict=True)))


class _Builder:
    """Creates the relations for the join trees of a graph.

    Attributes:
        products: The number of Cartesian products that have been created.
    """

    def __init__(
        self,
        graph: JoinGraph,
        order: JoinOrder,
        inputs: Sequence[Relation],
        estimator: RowEstimator | None,
    ) -> None:
        self._graph = graph
        self._order = order
        self._inputs = inputs
        self._estimator = estimator
        self.products = 0

    def built(self, tree: JoinTree) -> _Built:
        """Return the relation for a tree, with all terms that its vertices suffice for."""
        if not tree.inputs:
            relation, columns = self._input(tree)
            terms = [term for term in self._order.terms if term.vertices == tree.vertices]
            return _filtered((relation, columns), terms)
        left, right = tree.inputs
        terms = self._order.completed(left.vertices, right.vertices)
        vertex = self._graph.vertices[right.vertices.bit_length() - 1]
        if not right.inputs and vertex.kind != "INNER":
            sides = self.built(left), self._input(right)
            return _filtered(self._joined(vertex.kind, *sides, vertex.keys, vertex.terms), terms)
        first, second = self.built(left), self.built(right)
        if self._estimator and self._estimator.rows(second[0]) > self._estimator.rows(first[0]):
            left, right, first, second = right, left, second, first
        pair = left.vertices, right.vertices
        keys = self._order.keys(*pair) or self._order.early_keys(*pair)
        terms = [term for term in terms if term.key(*pair) is None]
        condition = [term.expression for term in terms if term.is_harmless]
        joined = self._joined("INNER", first, second, keys, condition)
        return _filtered(joined, [term for term in terms if not term.is_harmless])

    def _input(self, tree: JoinTree) -> _Built:
        number = tree.vertices.bit_length() - 1
        relation, offset = self._inputs[number], self._graph.vertices[number].offset
        return relation, list(range(offset, offset + len(relation.fields)))

    def _joined(
        self,
        kind: str,
        left: _Built,
        right: _Built,
        keys: Sequence[Key],
        terms: Sequence[Expression],
    ) -> _Built:
        columns = left[1] + right[1]
        pairs = zip(
            _over(left[1], [key for key, _ in keys]),
            _over(right[1], [key for _, key in keys]),
            strict=True,
        )
        join = Join(kind, left[0], right[0], tuple(pairs), conjunction(_over(columns, terms)))
        self.products += _is_product(join)
        return join, left[1] if kind in ("SEMI", "ANTI") else columns


def _filtered(source: _Built, terms: Sequence[Term]) -> _Built:
    relation, columns = source
    pending: list[Expression] = []
    for term in _over(columns, [term.expression for term in terms]):
        if calls_user_code(term):  # a vectorized function is called before the terms that guard it
            relation, pending = with_filter(relation, pending), []
        pending.append(term)
    return with_filter(relation, pending), columns


def _over(columns: Sequence[int], expressions: Sequence[Expression]) -> list[Expression]:
    """Convert expressions over the columns of a graph to expressions over `columns`."""
    positions = {column: position for position, column in enumerate(columns)}
    return [renumbered(expression, positions.__getitem__) for expression in expressions]
