"""What all translations share: where steps run, how they get rows, how state is found again.

Changes of a row must not overtake each other. FORWARD and HASH edges keep the order between two
subtasks; records that are dealt out lose it, and no exchange behind that brings it back. So what
works row by row runs where its input does (`Translation.in_place`), and whatever needs rows
together has them sent by key (`Translation.keyed`).
"""

from __future__ import annotations

import hashlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import singledispatch
from typing import Any

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.output_types import OutputType
from flowyarn.datastream.transformations import (
    Transformation,
    UnionTransformation,
    parallelism_behind,
)
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table import connectors
from flowyarn.table.binder.builder import identity, project
from flowyarn.table.functions.external_conversion import changes
from flowyarn.table.functions.type_rules import FLOATS
from flowyarn.table.plan.expressions import Apply, Expression, Reference, hidden_constants
from flowyarn.table.plan.relations import Calc, Relation, StateTtl, StreamScan, TableScan, all_of
from flowyarn.table.plan.settings import Settings
from flowyarn.table.plan.traits import EVERYTHING, RequiredTraits
from flowyarn.table.plan.windows import WindowColumns
from flowyarn.table.runtime.evaluation.calculation import Calculation
from flowyarn.table.runtime.evaluation.types import row_type
from flowyarn.table.runtime.operators.changelog import ChangelogSpec
from flowyarn.table.runtime.operators.non_deterministic import (
    NonDeterministicMaterializer,
    RowExpander,
)
from flowyarn.table.runtime.operators.windows import WindowQueryFunction
from flowyarn.table.translation.calc import computed

#: The type of the extra column behind a row that says how the row changes the table.
KIND = DataTypes.TINYINT(False)


class Translation:
    """Makes the streams of queries: relations that several of them share are computed once.

    Args:
        env: has the job.
        settings: of the session.
        uids: how often the job has each uid already.
    """

    def __init__(
        self, env: StreamExecutionEnvironment, settings: Settings, uids: Counter[str]
    ) -> None:
        self.env = env
        self.settings = settings
        self._uids = uids
        self._made: defaultdict[int, dict[RequiredTraits, DataStream]] = defaultdict(dict)
        #: Relations that `_made` has by `id`: they must stay alive, so that no other gets the same
        #: id.
        self._kept: list[Relation] = []
        self._narrowed: list[TableScan] = []

    def updates(self, relation: Relation) -> bool:
        """Whether a relation's records have a kind of change."""
        return relation.is_updating and not self.settings.batch

    def stream(self, relation: Relation, needs: RequiredTraits = EVERYTHING) -> DataStream:
        """The relation's records, as tuples."""
        stream = self.records(relation, needs)
        if isinstance(relation, TableScan | StreamScan):
            return self.calc(relation, stream, None, identity(relation))
        return stream

    def records(self, relation: Relation, needs: RequiredTraits = EVERYTHING) -> DataStream:
        """The relation's records; those of a source are as it makes them."""
        if isinstance(relation, TableScan | StreamScan):
            needs = EVERYTHING
        made = self._made[id(relation)]
        for known, stream in made.items():
            if known.cover(needs):
                return stream
        self._kept.append(relation)
        made[needs] = translate(relation, self, needs)
        return made[needs]

    def narrowed(self, relation: Relation, conditions: Sequence[Expression]) -> Relation:
        """A table without rows that conditions leave out, if its connector can do so."""
        if not conditions or not isinstance(relation, TableScan):
            return relation
        table = connectors.narrowed(relation.table, conditions)
        if table == relation.table:
            return relation
        wanted = table, relation.name, relation.watermarks
        for known in self._narrowed:
            if (known.table, known.name, known.watermarks) == wanted:
                return known
        self._narrowed.append(replace(relation, table=table))
        return self._narrowed[-1]

    def rows(
        self,
        relation: Relation,
        needs: RequiredTraits = EVERYTHING,
        *,
        local_times: bool = False,
        keys: Sequence[int] = (),
        in_one_place: bool = False,
    ) -> DataStream:
        """The relation's records as Rows, which know what they do to the table.

        Args:
            relation: what they belong to.
            needs: what the consumer needs of them.
            local_times: see `flowyarn.table.runtime.evaluation.types.row_type`.
            keys: columns: rows that agree in them go to the same subtask.
            in_one_place: all go to one subtask.
        """
        relation = project(relation, changed("$TO_RECORD", relation))
        calc = relation
        if not isinstance(calc, Calc):
            calc = Calc(relation, None, tuple(identity(relation)))
        kind = row_type(relation.fields, local_times)
        stream = described(computed(self, calc, needs, rows=kind), relation)
        if keys:
            return stream.key_by(*keys)._plain()
        ways = _ways(stream)
        if in_one_place and len(ways) == 1:
            return stream.set_parallelism(1)
        if len(ways) > 1 and (in_one_place or self.updates(relation)):
            spec = specs.MapSpec(function=_itself)
            return stream._operator("Gather", spec, stream._same_type()).set_parallelism(1)
        return stream

    # ------------------------------------------------------------------------------------ steps

    @staticmethod
    def in_place(stream: DataStream, step: Callable[[DataStream], DataStream]) -> DataStream:
        """A step that works row by row: it runs where its input does, so no row overtakes another.

        The parts of a union may have different parallelism; then each has a step of its own.
        """
        steps = []
        for way in _ways(stream):
            made = step(way)
            made._transformation.parallelism = parallelism_behind(way._transformation)
            steps.append(made)
        return steps[0].union(*steps[1:])

    def calc(
        self,
        relation: Relation,
        stream: DataStream,
        condition: Expression | None,
        columns: Sequence[tuple[str, Expression]],
        time_field: int | None = None,
        rows: TypeInformation | None = None,
    ) -> DataStream:
        """A filter and a projection of the records of a relation; their kind goes along.

        Args:
            relation: what the records belong to.
            stream: they.
            condition: which are kept; None: all.
            columns: what is made of each.
            time_field: the new column that becomes the record's timestamp.
            rows: the type of the Rows that are made; None: tuples are.
        """
        expressions, updates = [column for _, column in columns], self.updates(relation)
        if updates:
            expressions.append(Reference(KIND, len(relation.fields)))
        calculation = Calculation(
            condition, tuple(expressions), self.settings.zone, rows, updates and rows is not None
        )
        # Nested rows are tuples within a query; a declared type would turn them into Row objects.
        nested = isinstance(rows, RowTypeInfo) and "RowTypeInfo(" in str(rows.get_field_types())
        output = OutputType(calculation.output_type, nested)
        spec = specs.CalcSpec(calculation=calculation, time_field=time_field)
        return self.in_place(stream, lambda way: way._operator("Calc", spec, output))

    def keyed(
        self,
        relation: Relation,
        stream: DataStream,
        keys: Sequence[int],
        function: Any,
        by_batch: bool = False,
    ) -> DataStream:
        """A function of the records by key; without keys, of all records in one place.

        Args:
            by_batch: see `KeyedProcessSpec`.
        """
        keyed = stream.key_by(*keys) if keys else stream.key_by(one_key)
        spec: specs.OperatorSpec = specs.KeyedProcessSpec(function=function, by_batch=by_batch)
        if isinstance(function, WindowQueryFunction):
            spec = specs.WindowTablesSpec(function=function)
        made = keyed._operator(type(relation).__name__, spec)
        return self.with_state(made, relation, in_one_place=not keys)

    def with_state(
        self, stream: DataStream, relation: Relation, *, in_one_place: bool = False
    ) -> DataStream:
        """Give an operator an id that says what it computes: no other has a use for its state."""
        if in_one_place:
            stream.set_parallelism(1)
        return described(stream.uid(self.uid(type(relation).__name__, relation)), relation)

    def uid(self, name: str, relation: Relation) -> str:
        """An id of a step that the same query has in each job, and no other."""
        lines = [f"{part.summary} {part.types}" for part in all_of(relation)]
        digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
        uid = f"{name}-{digest[:16]}"
        self._uids[uid] += 1
        return f"{uid}-{self._uids[uid]}"

    def remembered(self, relation: Relation, rows_of: RowExpander) -> DataStream:
        """The rows that are made of each row of the one input, which are others each time.

        Args:
            relation: what they belong to.
            rows_of: makes them.
        """
        given = relation.inputs[0]
        stream = self.stream(given)
        order = min(given.traits.order, key=len, default=frozenset(range(len(given.fields))))
        keys = [column for column in sorted(order) if _may_be_key(given.types[column])]
        function = NonDeterministicMaterializer(rows_of, self.changes(relation))
        return self.keyed(relation, stream, keys, function)

    # ------------------------------------------------------------------------------------ state

    def changes(
        self,
        relation: Relation,
        needs: RequiredTraits = EVERYTHING,
        fixed: Sequence[int] = (),
    ) -> ChangelogSpec:
        """How the records of a relation's function come and go.

        Args:
            relation: whose.
            needs: what its consumer needs.
            fixed: columns that an update does not change.
        """
        given = any(map(self.updates, relation.inputs))
        by = None if needs.by is None else tuple(sorted(needs.by.difference(fixed)))
        batch, ttl_ms = self.settings.batch, self.settings.ttl_ms
        floats = any(kind in str(one) for one in relation.types for kind in FLOATS)
        return ChangelogSpec(
            given, self.updates(relation), by, batch, 0 if batch else ttl_ms, floats
        )

    def ttl_ms(self, relation: Relation) -> int:
        """How long an operator keeps the rows of a relation that it is given."""
        while isinstance(relation, Calc):
            relation = relation.input
        return relation.ttl_ms if isinstance(relation, StateTtl) else self.settings.ttl_ms

    def window_zone(self, window: WindowColumns) -> str | None:
        """By whose clocks windows begin and end; None: by the times as they are."""
        return self.settings.zone if window.in_local_time else None


@singledispatch
def translate(relation: Relation, translation: Translation, needs: RequiredTraits) -> DataStream:
    """The stream of a relation; see `Translation.stream`. Each kind registers its own."""
    raise AssertionError(f"{relation.summary} cannot be translated")


# ----------------------------------------------------------------------------------- functions


def described(stream: DataStream, relation: Relation) -> DataStream:
    """The stream, whose last step says what it is."""
    with hidden_constants():
        stream._transformation.description = relation.summary
    return stream


def changed(function: str, relation: Relation) -> list[tuple[str, Expression]]:
    """A relation's columns, changed by a function of
    `flowyarn.table.functions.external_conversion`.
    """
    return [
        (name, Apply(one.data_type, function, (one,)) if changes(function, one.data_type) else one)
        for name, one in identity(relation)
    ]


def _may_be_key(kind: DataType) -> bool:
    """Whether rows can be sent by their values of a type: maps have no order of their own."""
    return not any(one in str(kind) for one in ("MAP<", "MULTISET<"))


def one_key(record: Any) -> int:
    """The key of all records where one function sees them all."""
    return 0


def _itself(record: Any) -> Any:
    return record


def _ways(stream: DataStream) -> list[DataStream]:
    """The parts of a stream that have different parallelism; within one records stay in place."""
    parts: dict[int | None, list[DataStream]] = {}
    for part in _united(stream._transformation):
        parts.setdefault(parallelism_behind(part), []).append(DataStream(stream._env, part))
    if len(parts) == 1:
        return [stream]
    return [first.union(*others) for first, *others in parts.values()]


def _united(step: Transformation) -> Iterator[Transformation]:
    if isinstance(step, UnionTransformation):
        for part in step.inputs:
            yield from _united(part)
    else:
        yield step
