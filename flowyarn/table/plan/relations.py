"""Relations: what a query is after names and types are settled.

A relation has columns, and promises something of its records: see `flowyarn.table.plan.traits`.
Each states all of it, since a promise that is passed on by default is a wrong answer later.
`flowyarn.table.translation` makes streams of them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import combinations
from typing import TYPE_CHECKING, Any, Final

from flowyarn.records.data_types import DataType, RowField
from flowyarn.table.functions.type_rules import common_type
from flowyarn.table.plan.expressions import (
    Apply,
    Constant,
    Expression,
    Reference,
    origin,
    uncast,
    without_widening,
)
from flowyarn.table.plan.traits import (
    OF_ALL,
    OF_NONE,
    Traits,
    columns_of,
    joined,
    renamed,
)

if TYPE_CHECKING:
    from flowyarn.datastream import DataStream
    from flowyarn.table.binder.source_watermarks import Watermarks
    from flowyarn.table.plan.windows import WindowColumns
    from flowyarn.table.table_descriptor import TableDescriptor

ROWTIME: Final = "ROWTIME"
PROCTIME: Final = "PROCTIME"


@dataclass(frozen=True, eq=False)
class Relation(ABC):
    """Rows with named columns."""

    @property
    @abstractmethod
    def traits(self) -> Traits:
        """What holds of its records."""

    @property
    def inputs(self) -> tuple[Relation, ...]:
        """What its rows are made of."""
        return ()

    @property
    def fields(self) -> tuple[RowField, ...]:
        """The columns."""
        return self.inputs[0].fields

    @property
    def is_updating(self) -> bool:
        """See `Traits`."""
        return self.traits.is_updating

    @property
    def times(self) -> Mapping[int, str]:
        """See `Traits`."""
        return self.traits.times

    @property
    def window(self) -> WindowColumns | None:
        """See `Traits`."""
        return self.traits.window

    @property
    def types(self) -> list[DataType]:
        """The columns' types."""
        return [field.data_type for field in self.fields]

    @property
    def names(self) -> list[str]:
        """The columns' names."""
        return [field.name for field in self.fields]

    @property
    def summary(self) -> str:
        """The relation in a line, without its inputs."""
        return type(self).__name__

    def reference(self, index: int) -> Reference:
        """A column as an expression."""
        return Reference(self.fields[index].data_type, index)

    def references(self) -> tuple[Reference, ...]:
        """All columns as expressions."""
        return tuple(map(self.reference, range(len(self.fields))))

    def explained(self, depth: int = 0, *, changes: bool = False) -> Iterator[str]:
        """The plan, a relation a line, inputs further to the right.

        Args:
            depth: how far to the right.
            changes: also which changes each relation gives.
        """
        mode = ""
        if changes:
            kinds = "I,UB,UA,D" if self.is_updating else "I"
            mode = f", changelogMode=[{kinds}], {self.traits}"
        yield f"{'   ' * (depth - 1)}{'+- ' if depth else ''}{self.summary}{mode}"
        for one in self.inputs:
            yield from one.explained(depth + 1, changes=changes)


def all_of(relation: Relation) -> Iterator[Relation]:
    """A relation and all that it is made of."""
    yield relation
    for one in relation.inputs:
        yield from all_of(one)


@dataclass(frozen=True, eq=False)
class SingleRel(Relation):
    """A relation made of one other."""

    input: Relation

    @property
    def inputs(self) -> tuple[Relation, ...]:
        return (self.input,)


def listed(what: Any) -> str:
    """Things with commas between them, for a summary."""
    return ", ".join(map(str, what))


# ------------------------------------------------------------------------------------- sources


@dataclass(frozen=True, eq=False)
class TableScan(Relation):
    """The physical columns of a table, and the metadata that are asked for.

    Attributes:
        gives_changes: rows may be changed or taken back.
        watermarks: those that the connector makes.
    """

    name: str
    table: TableDescriptor
    gives_changes: bool = False
    watermarks: Watermarks | None = None

    @property
    def fields(self) -> tuple[RowField, ...]:
        return self.table.schema.read_fields

    @cached_property
    def traits(self) -> Traits:
        """Rows come, or change by the table's key; without one a change has the whole row."""
        is_updating = self.gives_changes
        key = columns_of(*map(self.names.index, self.table.schema.primary_key))
        if not self.table.schema.primary_key:
            key = columns_of(*range(len(self.fields))) if is_updating else OF_NONE
        return Traits(
            is_updating=is_updating,
            order=key if is_updating else OF_ALL,
            keys=key if self.table.schema.primary_key else OF_NONE,
            times={},
            window=None,
        )

    @property
    def summary(self) -> str:
        return f"TableSourceScan(table=[{self.name}], fields=[{listed(self.names)}])"


@dataclass(frozen=True, eq=False)
class StreamScan(Relation):
    """The records of a stream, which are Rows.

    Attributes:
        kinds: they may be changes.
        with_timestamp: a last column has the record's timestamp.
        key: columns by which changes are in order, if the program says so.
        watermarks: those that are made of its records; None: the stream's own.
    """

    stream: DataStream
    columns: tuple[RowField, ...]
    kinds: bool = False
    with_timestamp: bool = False
    key: tuple[int, ...] = ()
    watermarks: Watermarks | None = None

    @property
    def fields(self) -> tuple[RowField, ...]:
        return self.columns

    @cached_property
    def traits(self) -> Traits:
        """Changes are in order as the stream has them: in one subtask, or by key."""
        key = columns_of(*self.key) if self.key else OF_NONE
        order = key or columns_of(*range(len(self.fields)))
        if not self.kinds or self.stream._transformation.parallelism == 1:
            order = OF_ALL
        return Traits(is_updating=self.kinds, order=order, keys=key, times={}, window=None)

    @property
    def summary(self) -> str:
        return f"DataStreamScan(fields=[{listed(self.names)}])"


@dataclass(frozen=True, eq=False)
class LogicalValues(Relation):
    """Rows that are written down."""

    columns: tuple[RowField, ...]
    rows: tuple[tuple[Any, ...], ...]

    @property
    def fields(self) -> tuple[RowField, ...]:
        return self.columns

    @cached_property
    def traits(self) -> Traits:
        """Rows come, and stay."""
        keys = OF_ALL if len(self.rows) < 2 else OF_NONE
        return Traits(is_updating=False, order=OF_ALL, keys=keys, times={}, window=None)

    @property
    def summary(self) -> str:
        return f"Values(rows=[{len(self.rows)}], fields=[{listed(self.names)}])"


# ------------------------------------------------------------------------------- row by row


@dataclass(frozen=True, eq=False)
class Calc(SingleRel):
    """A filter and a projection.

    Attributes:
        columns: names and what they are computed from.
    """

    condition: Expression | None
    columns: tuple[tuple[str, Expression], ...]

    @property
    def fields(self) -> tuple[RowField, ...]:
        return tuple([RowField(name, one.data_type) for name, one in self.columns])

    @cached_property
    def _places(self) -> dict[int, list[int]]:
        """A column of the input -> those of the new ones that tell its values apart."""
        places: dict[int, list[int]] = {}
        for index, (_, column) in enumerate(self.columns):
            source = origin(column)
            if source is not None:
                places.setdefault(source, []).append(index)
        return places

    @cached_property
    def traits(self) -> Traits:
        """The input's, as far as its columns are passed on."""
        given, places = self.input.traits, self._places
        window = None
        if given.window and given.window.start in places and given.window.end in places:
            start, end = places[given.window.start][0], places[given.window.end][0]
            window = replace(given.window, start=start, end=end)
        times = {}
        for index, column in enumerate([without_widening(one) for _, one in self.columns]):
            if isinstance(column, Reference) and column.index in given.times:
                times[index] = given.times[column.index]
            elif isinstance(column, Apply) and column.function == "PROCTIME":
                times[index] = PROCTIME
        return Traits(
            is_updating=given.is_updating,
            order=renamed(given.order, lambda column: places.get(column, ())),
            keys=renamed(given.keys, lambda column: places.get(column, ())),
            times=times,
            window=window,
        )

    @property
    def summary(self) -> str:
        columns = listed(
            name if str(one) == name else f"{one} AS {name}" for name, one in self.columns
        )
        where = "" if self.condition is None else f", where=[{self.condition}]"
        return f"Calc(select=[{columns}]{where})"


@dataclass(frozen=True, eq=False)
class StateTtl(SingleRel):
    """The rows of another relation, which a join or an aggregate behind it keeps for so long."""

    ttl_ms: int

    @cached_property
    def traits(self) -> Traits:
        return self.input.traits

    @property
    def summary(self) -> str:
        return f"StateTtl(ttl=[{self.ttl_ms} ms])"


@dataclass(frozen=True, eq=False)
class WatermarkAssigner(SingleRel):
    """Makes a column the event time. The watermarks are the source's: see `source_time`.

    Attributes:
        delay_ms: how far they are behind the greatest value; None: a stream has its own.
        followed: what they follow, if not the column.
    """

    column: int
    delay_ms: int | None
    followed: Expression | None = None

    @cached_property
    def traits(self) -> Traits:
        """The new event time; windows ended by the old one."""
        given = self.input.traits
        times = {
            index: time_kind for index, time_kind in given.times.items() if time_kind == PROCTIME
        }
        return replace(given, times={**times, self.column: ROWTIME}, window=None)

    @property
    def summary(self) -> str:
        """The column, and the watermarks."""
        watermark = f"delay=[{self.delay_ms} ms]"
        if self.followed is not None:
            watermark = f"watermark=[{self.followed}]"
        return f"WatermarkAssigner(rowtime=[{self.names[self.column]}], {watermark})"


@dataclass(frozen=True, eq=False)
class Correlate(SingleRel):
    """Each row with all rows that a function makes of it.

    Attributes:
        function: a `TableFunction`.
        added: the columns of the function's rows.
        outer: a row for which there are none comes once, with NULLs.
    """

    function: Any
    arguments: tuple[Expression, ...]
    added: tuple[RowField, ...]
    outer: bool = False

    @property
    def fields(self) -> tuple[RowField, ...]:
        """The input's, and the function's."""
        return (*self.input.fields, *self.added)

    @cached_property
    def traits(self) -> Traits:
        """The input's, but for its keys: there may be several rows for one."""
        return replace(self.input.traits, keys=OF_NONE)

    @property
    def summary(self) -> str:
        join_name = "LeftOuterJoin" if self.outer else "InnerJoin"
        return f"Correlate(invocation=[({listed(self.arguments)})], joinType=[{join_name}])"


def _in_common(fields: Sequence[RowField]) -> RowField:
    data_type = common_type([field.data_type for field in fields])
    assert data_type is not None, "the parts of a union have columns of the same types"
    return RowField(fields[0].name, data_type)


@dataclass(frozen=True, eq=False)
class Union(Relation):
    """The rows of several relations with the same columns."""

    parts: tuple[Relation, ...]

    @cached_property
    def fields(self) -> tuple[RowField, ...]:
        """A column may be NULL if it may be so in any part."""
        columns = zip(*[part.fields for part in self.parts], strict=True)
        return tuple([_in_common(column) for column in columns])

    @cached_property
    def traits(self) -> Traits:
        """What all parts have. Rows of two parts only differ for sure in a column of constants."""
        given = [part.traits for part in self.parts]
        is_updating = any(part.is_updating for part in given)
        parted = frozenset(frozenset({column}) for column in self._parting_columns())
        first, *others = given
        return Traits(
            is_updating=is_updating,
            order=joined(parted, *[part.order for part in given]) if is_updating else OF_ALL,
            keys=joined(parted, *[part.keys for part in given]),
            times={
                column: time_kind
                for column, time_kind in first.times.items()
                if all(part.times.get(column) == time_kind for part in others)
            },
            window=first.window if all(part.window == first.window for part in others) else None,
        )

    @property
    def inputs(self) -> tuple[Relation, ...]:
        return self.parts

    def _parting_columns(self) -> Iterator[int]:
        """The columns that have one value in each part, and another one in each other."""
        for column in range(len(self.fields)):
            constants = [_constant(part, column) for part in self.parts]
            values = [constant.value for constant in constants if constant is not None]
            if len(values) == len(constants) and all(a != b for a, b in combinations(values, 2)):
                yield column


def _constant(relation: Relation, column: int) -> Constant | None:
    """The value that a column has in all rows, if the query says it."""
    if not isinstance(relation, Calc):
        return None
    value = uncast(relation.columns[column][1])
    return value if isinstance(value, Constant) else None
