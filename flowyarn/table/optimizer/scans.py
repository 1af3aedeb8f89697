"""Pushdown of filters and projections into the connectors of table scans."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from flowyarn.table import connectors
from flowyarn.table.optimizer.rewriting import BottomUp
from flowyarn.table.optimizer.terms import renumbered
from flowyarn.table.plan.expressions import (
    Expression,
    conjunction,
    conjuncts,
    disjunction,
    references,
)
from flowyarn.table.plan.relations import Calc, Relation, TableScan, distinct_relations
from flowyarn.table.plan.settings import Settings


class ScanFilters:
    """Offers the filters on table scans to their connectors. Equal scans are one source."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._scans: list[TableScan] = []

    def narrowed(self, relation: Relation) -> Relation:
        """Push a `Calc`'s condition into its scan, and remove the terms that the scan evaluates."""
        if not isinstance(relation, Calc) or not isinstance(scan := relation.input, TableScan):
            return relation
        terms = conjuncts(relation.condition)
        if not terms or (scan.watermarks is not None and not self._settings.batch):
            return relation
        table = connectors.narrowed(scan.table, terms)
        if self._settings.batch:  # see `with_pruned_sources` for streaming mode
            table = connectors.pruned(table, terms, self._settings)
        if table == scan.table:
            return relation
        scan = self._unique(replace(scan, table=table, pushed_filters=tuple(terms)))
        remaining = [term for term in terms if not connectors.evaluates_filter(table, term)]
        return Calc(scan, conjunction(remaining), relation.columns)

    def _unique(self, scan: TableScan) -> TableScan:
        source = scan.table, scan.qualified_name, scan.watermarks
        for other in self._scans:
            if (other.table, other.qualified_name, other.watermarks) == source:
                return other
        self._scans.append(scan)
        return scan


def with_pruned_sources(queries: Sequence[Relation], settings: Settings) -> list[Relation]:
    """Prune each scan of a streaming job by the conditions of all its consumers together.

    The number of sources then does not depend on the filters, so a changed job restores its state.
    """
    consumers: defaultdict[Relation, list[Expression | None]] = defaultdict(list)
    for query in queries:
        consumers[query].append(None)
    for relation in distinct_relations(*queries):
        for child in relation.inputs:
            consumers[child].append(relation.condition if isinstance(relation, Calc) else None)

    def pruned(scan: Relation) -> Relation:
        if not isinstance(scan, TableScan) or None in consumers[scan]:
            return scan
        conditions = [condition for condition in consumers[scan] if condition is not None]
        terms = conjuncts(disjunction(conditions))
        table = connectors.pruned(scan.table, terms, settings)
        if table == scan.table:
            return scan
        # The filter of one consumer must not become part of the state identity of another.
        pushed = tuple(terms) if len(conditions) == 1 else scan.pushed_filters
        return replace(scan, table=table, pushed_filters=pushed)

    return list(map(BottomUp(pruned).rewritten, queries))


def projected_scan(scan: TableScan, columns: Collection[int]) -> TableScan:
    """Return a scan that reads `columns`, and as few other columns as its connector allows."""
    names, watermarks = scan.names, scan.watermarks
    expressions = [*scan.pushed_filters, *([] if watermarks is None else [watermarks.time])]
    read = {*columns, *[column for value in expressions for column in references(value)]}
    table = connectors.projected(scan.table, [names[column] for column in sorted(read)])
    if table == scan.table:
        return scan
    new_names = [field.name for field in table.schema.read_fields]

    def new_index(column: int) -> int:
        return new_names.index(names[column])

    return replace(
        scan,
        table=table,
        watermarks=watermarks and replace(watermarks, time=renumbered(watermarks.time, new_index)),
        pushed_filters=tuple([renumbered(term, new_index) for term in scan.pushed_filters]),
    )
