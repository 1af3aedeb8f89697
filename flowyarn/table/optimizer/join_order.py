"""The search for the order of a join graph's joins."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Final

from flowyarn.table.functions.canonical_values import is_nested
from flowyarn.table.functions.type_rules import FLOATS
from flowyarn.table.optimizer.join_graph import JoinGraph, Key, Term, oriented
from flowyarn.table.optimizer.selectivity import (
    ColumnEstimate,
    Estimate,
    joined_rows,
    residual_selectivity,
    value_estimate,
)
from flowyarn.table.plan.expressions import Expression, Reference
from flowyarn.table.plan.filter_rules import is_volatile
from flowyarn.table.plan.relations import Relation

#: The number of inputs up to which all orders are compared.
_EXHAUSTIVE_MAX: Final = 9
#: The cost of adding a row to a hash table, relative to looking up or emitting a row.
_BUILD_COST: Final = 3.0


@dataclass(frozen=True)
class JoinTree:
    """An order for the joins of some vertices.

    Attributes:
        inputs: The two joined trees, or nothing for a single vertex.
    """

    vertices: int
    inputs: tuple[JoinTree, ...] = ()
    rows: float = 1.0
    cost: float = 0.0


def has_one_row(relation: Relation) -> bool:
    """Return whether a relation has at most one row."""
    return frozenset() in relation.traits.keys


class JoinOrder:
    """Finds the order of a graph's joins that has no avoidable Cartesian product.

    Args:
        graph: The graph.
        estimates: The estimate for each vertex, by which the cheapest order is chosen. If None, the
            order of the query is retained as far as possible.

    Attributes:
        terms: The graph's terms, except for those that `keys` derives from sets of equal columns.
    """

    def __init__(self, graph: JoinGraph, estimates: Sequence[Estimate] | None) -> None:
        self._graph = graph
        self._estimates = estimates
        self._dependent = {
            1 << n: vertex for n, vertex in enumerate(graph.vertices) if vertex.kind != "INNER"
        }
        self._single_rows = sum(
            1 << n
            for n, vertex in enumerate(graph.vertices)
            if vertex.kind in ("SEMI", "ANTI") or has_one_row(vertex.relation)
        )
        self._columns = [column for estimate in estimates or () for column in estimate.columns]
        self._values: dict[int, ColumnEstimate] = {}
        self.terms = graph.terms
        #: The sets of equal columns, each with its vertices and with the fewest values first.
        self._classes: list[tuple[int, list[tuple[int, Reference]]]] = []
        if estimates is not None:
            self._find_equal_columns()

    def _find_equal_columns(self) -> None:
        """Group the columns that are transitively equal, so that any two of them can be joined.

        `a.k = b.k AND b.k = c.k` allows joining `a` with `c` first. `keys` compares one column from
        each side, which suffices because earlier joins have equated the columns within a side. No
        join would equate two columns of the same vertex, so such an equality remains a term.
        """
        owner, classes = self._graph.owner, list[dict[int, Reference]]()
        self.terms = []
        for term in self._graph.terms:
            pair = {
                value.index: value
                for value in (term.expression.operands if term.sides else ())
                if isinstance(value, Reference)
                and owner(value.index) not in self._dependent
                and value.data_type.name not in FLOATS
                and not is_nested(value.data_type)
            }
            linked = [columns for columns in classes if not columns.keys().isdisjoint(pair)]
            members = {n: value for columns in (*linked, pair) for n, value in columns.items()}
            if len(pair) < 2 or len(set(map(owner, members))) < len(members):
                self.terms.append(term)
            else:
                classes = [*[columns for columns in classes if columns not in linked], members]
        for columns in classes:
            ordered = sorted(columns, key=lambda column: self._columns[column].distinct)
            self._classes.append(
                (sum(map(owner, columns)), [(owner(n), columns[n]) for n in ordered])
            )

    def keys(self, left: int, right: int) -> list[Key]:
        """Return the keys of the inner join between two sets of vertices."""
        keys: list[Key] = []
        for vertices, members in self._classes:
            if vertices & left and vertices & right:
                first = next(column for vertex, column in members if vertex & left)
                keys.append((first, next(column for vertex, column in members if vertex & right)))
        for term in self.terms:
            if term.sides is not None and (key := term.key(left, right)) is not None:
                keys.append(key)
        return keys

    def early_keys(self, left: int, right: int) -> list[Key]:
        """Return the equalities that can raise, and that can still replace a Cartesian product."""
        keys, waiting = list[Key](), 0
        for term in self.terms:
            if not term.is_harmless:
                sides = self._graph.sides_of(term.expression)
                is_first = sides is not None and not waiting & (sides[0] | sides[1])
                if sides is not None and is_first and not is_volatile(term.expression):
                    key = oriented(term.expression, sides, left, right)
                    keys += [] if key is None else [key]
                else:
                    waiting |= self._graph.vertices_of([term.expression])
        return keys

    def completed(self, left: int, right: int) -> list[Term]:
        """Return the terms that can first be applied when two sets of vertices are joined."""
        outside = ~(left | right)
        is_dependent = right in self._dependent  # the terms on its columns follow its join
        return [
            term
            for term in self.terms
            if not term.vertices & outside
            and term.vertices & right
            and (is_dependent or term.vertices & left)
        ]

    # -------------------------------------------------------------------------------------- search

    def best(self) -> JoinTree:
        """Return the order of all joins."""
        rows = [estimate.rows for estimate in self._estimates or ()]
        trees = [
            JoinTree(1 << n, rows=rows[n] if rows else 1.0)
            for n in range(len(self._graph.vertices))
        ]
        candidates: dict[tuple[int, int], JoinTree | None] = {}
        while len(trees) > 1:
            tree: JoinTree | None
            if self._estimates is None:
                tree = next(self._pairs(trees, candidates), None)
            elif len(trees) > _EXHAUSTIVE_MAX:
                tree = min(self._pairs(trees, candidates), key=_growth, default=None)
            else:
                tree = self._cheapest(trees)
            tree = tree or self._product(trees)
            trees = [tree, *[other for other in trees if not other.vertices & tree.vertices]]
            trees.sort(key=lambda other: other.vertices & -other.vertices)
        return trees[0]

    def _pairs(
        self, trees: Sequence[JoinTree], cache: dict[tuple[int, int], JoinTree | None]
    ) -> Iterator[JoinTree]:
        for left, right in combinations(trees, 2):
            pair = left.vertices, right.vertices
            if pair not in cache:
                cache[pair] = self._joined(left, right)
            if (tree := cache[pair]) is not None:
                yield tree

    def _cheapest(self, trees: Sequence[JoinTree]) -> JoinTree | None:
        """Return the cheapest join of as many trees as possible, by dynamic programming."""
        by_size: list[dict[int, JoinTree]] = [{}, {tree.vertices: tree for tree in trees}]
        for size in range(2, len(trees) + 1):
            cheapest: dict[int, JoinTree] = {}
            for smaller in range(1, size // 2 + 1):
                for first, left in by_size[size - smaller].items():
                    for second, right in by_size[smaller].items():
                        if first & second or (2 * smaller == size and first > second):
                            continue
                        rival = cheapest.get(first | second)
                        if rival is not None and rival.cost <= left.cost + right.cost:
                            continue
                        tree = self._joined(left, right)
                        if tree is not None and (rival is None or tree.cost < rival.cost):
                            cheapest[tree.vertices] = tree
            by_size.append(cheapest)
        largest = next((level for level in reversed(by_size[2:]) if level), {})
        return min(largest.values(), key=lambda tree: tree.cost, default=None)

    def _product(self, trees: Sequence[JoinTree]) -> JoinTree:
        """Join two trees between which there is no ordinary key, preferably on some condition."""
        independent = [tree for tree in trees if tree.vertices not in self._dependent]

        def rank(pair: tuple[JoinTree, JoinTree]) -> tuple[bool, bool, float]:
            left, right = pair[0].vertices, pair[1].vertices
            is_needed = bool(self.completed(left, right)) or any(
                vertex.required & left and vertex.required & right
                for vertex in self._dependent.values()
            )
            return not self.early_keys(left, right), not is_needed, pair[0].rows * pair[1].rows

        left, right = min(combinations(independent, 2), key=rank)
        return self._tree("INNER", left, right, self.early_keys(left.vertices, right.vertices))

    def _joined(self, left: JoinTree, right: JoinTree) -> JoinTree | None:
        """Return the join of two trees, or None if it is invalid or a Cartesian product."""
        if left.vertices in self._dependent:
            left, right = right, left
        if (vertex := self._dependent.get(right.vertices)) is not None:
            if left.vertices in self._dependent or vertex.required & ~left.vertices:
                return None
            return self._tree(vertex.kind, left, right, vertex.keys, len(vertex.terms))
        keys = self.keys(left.vertices, right.vertices)
        if keys or not (left.vertices & ~self._single_rows and right.vertices & ~self._single_rows):
            return self._tree("INNER", left, right, keys)
        return None

    def _tree(
        self, kind: str, left: JoinTree, right: JoinTree, keys: Sequence[Key], terms: int = 0
    ) -> JoinTree:
        vertices = left.vertices | right.vertices
        if self._estimates is None:
            return JoinTree(vertices, (left, right))
        pairs = [(self._value(first), self._value(second)) for first, second in keys]
        rows = joined_rows(kind, left.rows, right.rows, pairs, terms)
        build, probe = right.rows, left.rows
        if kind == "INNER" and build > probe:
            build, probe = probe, build
        cost = left.cost + right.cost + _BUILD_COST * build + probe + rows
        filters = sum(
            kind != "INNER" or term.key(left.vertices, right.vertices) is None
            for term in self.completed(left.vertices, right.vertices)
        )
        rows = max(rows * residual_selectivity(filters), 1.0)
        return JoinTree(vertices, (left, right), rows, cost)

    def _value(self, key: Expression) -> ColumnEstimate:
        if isinstance(key, Reference):
            return self._columns[key.index]
        if id(key) not in self._values:
            assert self._estimates is not None, "only the search by cost estimates values"
            vertices = self._graph.vertices_of([key])
            rows = [part.rows for n, part in enumerate(self._estimates) if vertices >> n & 1]
            self._values[id(key)] = value_estimate(key, self._columns, max(rows, default=1.0))
        return self._values[id(key)]


def _growth(tree: JoinTree) -> tuple[float, float]:
    """Rank a join for the greedy search: by the factor by which it changes its larger input."""
    return round(tree.rows / max([side.rows for side in tree.inputs]), 2), tree.rows
