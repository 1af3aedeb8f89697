"""What INSERT does: rows in the types of a table's columns, with the changes that it takes."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataTypes
from flowyarn.table import connectors
from flowyarn.table.binder.builder import filtered, project
from flowyarn.table.binder.expression_binder import adapted
from flowyarn.table.connectors.base import SINK_PARALLELISM, SinkChangelogMode
from flowyarn.table.functions.external_conversion import as_text, changes, replaced
from flowyarn.table.functions.type_rules import (
    BYTES,
    TEXTS,
    fits_implicitly,
    with_nullability,
)
from flowyarn.table.plan.expressions import Apply, Constant, Expression, conjunction
from flowyarn.table.plan.ordering import Upserts
from flowyarn.table.plan.relations import Relation
from flowyarn.table.plan.settings import Settings
from flowyarn.table.plan.traits import EVERYTHING, RequiredTraits, holds_for
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn.table.translation import Translation

_TEXT: Final = DataTypes.STRING(False)
_TRUTH: Final = DataTypes.BOOLEAN(False)


@dataclass(frozen=True)
class Insertion:
    """What is written to a table.

    Attributes:
        relation: its rows.
        name: the table's name, as the program says it.
        overwrites: they replace what the table has, or its partitions that are written.
        partition: the one that all rows are of, if the statement names it.
    """

    relation: Relation
    table: TableDescriptor
    name: str
    overwrites: bool = False
    partition: Sequence[Any] | None = None


def sink_rows(
    relation: Relation, table: TableDescriptor, name: str, *, drops_nulls: bool = False
) -> Relation:
    """A query's rows as those of a table.

    Args:
        relation: the rows.
        table: what they are to fit.
        name: its name.
        drops_nulls: rows without a value that it needs are left out; else the job fails.

    Raises:
        SqlError: they have other columns.
    """
    wanted = table.schema.written_fields
    if len(wanted) != len(relation.fields):
        raise SqlError(
            f"the table {name!r} has {len(wanted)} columns, and the query {len(relation.fields)}",
            detail=f"table: {', '.join(map(str, wanted))}\n"
            f"query: {', '.join(map(str, relation.fields))}",
        )
    columns: list[tuple[str, Expression]] = []
    tests: list[Expression] = []
    keys = table.schema.primary_key
    for field, given in zip(wanted, relation.references(), strict=True):
        wanted_type = field.data_type
        if not fits_implicitly(given.data_type, wanted_type):
            raise SqlError(
                f"the column {field.name!r} of {name!r} is {wanted_type}, and the query gives "
                f"{given.data_type}",
                hint=f"write CAST(... AS {with_nullability(wanted_type, True)})",
            )
        # As in Flink, texts may be longer than their column allows.
        sized = wanted_type.name in (*TEXTS, *BYTES) and given.data_type.name in (*TEXTS, *BYTES)
        fitted = given if sized else adapted(given, wanted_type)
        takes_null = wanted_type.nullable and field.name not in keys
        if not takes_null and fitted.data_type.nullable:
            if drops_nulls:
                is_null = Apply(_TRUTH, "IS NULL", (given,))
                tests.append(Apply(_TRUTH, "NOT", (is_null,)))
            column = Constant(DataTypes.STRING(False), field.name)
            fitted = Apply(with_nullability(wanted_type, False), "$NOT_NULL", (fitted, column))
        columns.append((field.name, fitted))
    return project(filtered(relation, conjunction(tests)), columns)


@dataclass(frozen=True)
class Written:
    """Rows as somebody takes them who knows them by a key.

    Attributes:
        rows: they; the last one that comes for a key is what it has.
        needs: what is needed of them.
        keys: the columns by which they have to be sent; none: they may come as they are.
    """

    rows: Relation
    needs: RequiredTraits = EVERYTHING
    keys: Sequence[int] = ()


def write(translation: Translation, insertions: Sequence[Insertion]) -> None:
    """Write the rows of queries to tables.

    Raises:
        SqlError: see `written`.
    """
    given = [(one, written(translation.settings, one)) for one in insertions]
    # Sinks with the greatest needs come first, so that the others can share the steps made for
    # them.
    for insertion, rows in sorted(given, key=lambda pair: _breadth(pair[1]), reverse=True):
        _write(translation, insertion, rows)


def _breadth(given: Written) -> float:
    by = None if isinstance(given.rows, Upserts) else given.needs.by
    return math.inf if by is None else len(by)


def _write(translation: Translation, insertion: Insertion, given: Written) -> None:
    table, name = insertion.table, insertion.name
    stream = translation.rows(
        given.rows, given.needs, local_times=connectors.prints(table), keys=given.keys
    )
    if insertion.overwrites:
        sink = connectors.overwrite(stream, table, name, insertion.partition)
    else:
        sink = connectors.write(stream, table, name)
    sink.uid(translation.uid(f"Sink-{name}", insertion.relation))


def written(settings: Settings, insertion: Insertion) -> Written:
    """A query's rows as a table gets them.

    Raises:
        SqlError: they have other columns, or change in ways that the table does not take; or they
            cannot replace what is there.
    """
    relation, table, name = insertion.relation, insertion.table, insertion.name
    if insertion.overwrites and not settings.batch:
        raise SqlError(
            f"INSERT OVERWRITE of {name!r} needs batch mode: a stream replaces nothing",
            hint="SET 'execution.runtime-mode' = 'batch'",
        )
    rows = sink_rows(relation, table, name, drops_nulls=settings.drops_nulls)
    accepts = connectors.accepts(table)
    updates = rows.is_updating and not settings.batch
    if updates and accepts is SinkChangelogMode.INSERTS:
        raise SqlError(
            f"the table {name!r} takes new rows only, and the query changes rows",
            detail=next(_updating(rows)),
            hint="group by windows, or write to a table that takes changes "
            "(upsert-kafka, jdbc with a primary key, print)",
        )
    keys = table.schema.primary_key
    if updates and accepts is SinkChangelogMode.UPSERTS and not keys:
        raise SqlError(
            f"the table {name!r} needs a primary key: the query changes rows",
            hint="PRIMARY KEY (column) NOT ENFORCED",
        )
    if updates and not keys and SINK_PARALLELISM in table.options:
        raise SqlError(
            f"{SINK_PARALLELISM} of {name!r} would mix up the changes of a row",
            hint="declare PRIMARY KEY (column) NOT ENFORCED",
        )
    given = Written(rows)
    if keys:
        given = found_by(settings, rows, [rows.names.index(name) for name in keys])
    if accepts is SinkChangelogMode.REPLACED:
        given = replace(given, needs=EVERYTHING)
    between = connectors.between_times(table)
    return given if between is None else replace(given, rows=_with_texts(given.rows, between))


def found_by(settings: Settings, rows: Relation, key: Sequence[int]) -> Written:
    """Rows for somebody who keeps one for each key, and replaces it by the next that comes.

    Args:
        settings: the session's.
        rows: what there is.
        key: the columns by which rows replace others.
    """
    is_key = holds_for(rows.traits.keys, key)
    if settings.batch or not rows.is_updating:
        # Either each key comes only once, or rows are replaced by the last one of their key: such
        # rows must all go through one subtask.
        return Written(rows, keys=() if is_key else key)
    if not (is_key and holds_for(rows.traits.order, key)):
        rows = Upserts(rows, tuple(key))
    return Written(rows, RequiredTraits(frozenset(key)), key)


def _with_texts(relation: Relation, between: str) -> Relation:
    """Times as texts, with something between date and time."""
    function = f"$TO_TEXT{between}"
    columns = [
        (name, Apply(replaced(reference.data_type, as_text), function, (reference,)))
        if changes(function, reference.data_type)
        else (name, reference)
        for name, reference in zip(relation.names, relation.references(), strict=True)
    ]
    return project(relation, columns)


def _updating(relation: Relation) -> Iterator[str]:
    """The relations that make changes, the lowest first."""
    for one in relation.inputs:
        if one.is_updating:
            yield from _updating(one)
    if relation.is_updating:
        yield relation.summary
