"""DataSet: a bounded stream, and what the old batch words make of it."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Self

from flowyarn.dataset.functions import (
    FirstOfEach,
    FirstOfPartition,
    JoinPairs,
    ReduceGroup,
    keep_first,
    one,
)
from flowyarn.datastream.functions import NullByteKeySelector
from flowyarn.datastream.operator_specs import FieldAggregate
from flowyarn.datastream.stream import DataStream, DataStreamSink
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.keyed_stream import KeyedStream


class DataSet:
    """Bounded records. `stream` is the DataStream behind it."""

    def __init__(self, stream: DataStream) -> None:
        self.stream = stream

    # ------------------------------------------------------------------- settings

    def name(self, name: str) -> Self:
        """Name the step."""
        self.stream.name(name)
        return self

    def set_parallelism(self, parallelism: int) -> Self:
        """Run the step in so many parallel instances."""
        self.stream.set_parallelism(parallelism)
        return self

    def get_type(self) -> TypeInformation:
        """The type of the records."""
        return self.stream.get_type()

    # ------------------------------------------------------------------- record by record

    def map(self, func: Any, output_type: Any = None) -> DataSet:
        """Make one record of each."""
        return DataSet(self.stream.map(func, output_type))

    def flat_map(self, func: Any, output_type: Any = None) -> DataSet:
        """Make any number of records of each."""
        return DataSet(self.stream.flat_map(func, output_type))

    def filter(self, func: Any) -> DataSet:
        """Keep the records for which the function is true."""
        return DataSet(self.stream.filter(func))

    def project(self, *field_indexes: int) -> DataSet:
        """Keep some fields of a tuple, in this order."""
        return DataSet(self.stream.project(*field_indexes))

    # ------------------------------------------------------------------- groups

    def group_by(self, *keys: Any) -> GroupedDataSet:
        """Group the records: by a field's position or name, several of them, or a function."""
        if not keys:
            raise ArgumentValueError("group_by takes a field, several, or a function")
        if len(keys) > 1 and not all(isinstance(key, (int, str)) for key in keys):
            raise ArgumentTypeError(f"group_by takes one function, or fields: not {keys!r}")
        return GroupedDataSet(self.stream.key_by(keys[0] if len(keys) == 1 else list(keys)))

    def distinct(self, *keys: Any) -> DataSet:
        """One record of all that are equal, or whose keys are."""
        if keys:
            return self.group_by(*keys).reduce(keep_first)
        return self.group_by(one).reduce(keep_first)

    def sum(self, field: int | str = 0) -> DataSet:
        """The sum of a field over all records."""
        return self._all().sum(field)

    def min(self, field: int | str = 0) -> DataSet:
        """The smallest value of a field."""
        return self._all().min(field)

    def max(self, field: int | str = 0) -> DataSet:
        """The largest value of a field."""
        return self._all().max(field)

    def min_by(self, field: int | str = 0) -> DataSet:
        """The record with the smallest value of a field."""
        return self._all().min_by(field)

    def max_by(self, field: int | str = 0) -> DataSet:
        """The record with the largest value of a field."""
        return self._all().max_by(field)

    def aggregate(self, kind: str, field: int | str) -> DataSet:
        """A built-in aggregate ("sum", "min", "max" ...) of a field over all records."""
        return self._all().aggregate(kind, field)

    def reduce(self, func: Any) -> DataSet:
        """All records combined, two by two."""
        return self._all().reduce(func)

    def reduce_group(self, func: Callable[[Any], Any], output_type: Any = None) -> DataSet:
        """Records made of all records at once: `func(iterable) -> iterable`."""
        return self._all().reduce_group(func, output_type)

    def first(self, n: int) -> DataSet:
        """Any `n` records."""
        function = FirstOfPartition(_positive(n))
        return DataSet(self.stream.global_().filter(function).force_non_parallel().name("First"))

    def _all(self) -> GroupedDataSet:
        return GroupedDataSet(self.stream.key_by(NullByteKeySelector()), alone=True)

    # ------------------------------------------------------------------- several data sets

    def union(self, *others: DataSet) -> DataSet:
        """The records of this data set and others."""
        return DataSet(self.stream.union(*(other.stream for other in others)))

    def join(self, other: DataSet) -> JoinedDataSets:
        """Pairs of records with the same key: `a.join(b).where(0).equal_to(0).apply(function)`."""
        return JoinedDataSets(self, other)

    def cross(self, other: DataSet, func: Any = None, output_type: Any = None) -> DataSet:
        """All pairs of records, as tuples or as what `func(left, right)` makes of them."""
        joined = JoinedDataSets(self, other)
        key = NullByteKeySelector()
        return joined.where(key).equal_to(key).apply(func, output_type)

    def rebalance(self) -> DataSet:
        """Deal records out over the next step's instances, in turn."""
        return DataSet(self.stream.rebalance())

    def partition_by_hash(self, *keys: Any) -> DataSet:
        """Bring records of one key into one instance of the next step."""
        return DataSet(self.group_by(*keys).stream._plain())

    # ------------------------------------------------------------------- ends

    def collect(self) -> list[Any]:
        """Run the job now and give its records."""
        stream = self.stream._plain()
        with stream.execute_and_collect() as records:
            return list(records)

    def count(self) -> int:
        """Run the job now and give the number of records."""
        return sum(DataSet(self.stream.map(lambda _: 1)).reduce(lambda a, b: a + b).collect())

    def print(self) -> None:
        """Run the job now and print its records here."""
        self._print(sys.stdout)

    def print_to_err(self) -> None:
        """Run the job now and print its records here, to standard error."""
        self._print(sys.stderr)

    def _print(self, out: Any) -> None:
        from flowyarn.io.text_sinks import strings_of

        for line in strings_of(self.stream._transformation.output_type)(self.collect()):
            print(line, file=out)

    def write_as_text(self, file_path: str, overwrite: bool = False) -> DataStreamSink:
        """Write each record's text as a line; done by `execute()`."""
        return self.stream.write_as_text(file_path, overwrite)

    def write_as_csv(
        self,
        file_path: str,
        row_delimiter: str = "\n",
        field_delimiter: str = ",",
        overwrite: bool = False,
    ) -> DataStreamSink:
        """Write each tuple or Row as a line of fields; done by `execute()`."""
        return self.stream.write_as_csv(file_path, overwrite, row_delimiter, field_delimiter)

    def output(self, sink: Any) -> DataStreamSink:
        """Write to any Sink, or SinkFunction; done by `execute()`."""
        from flowyarn.io.base import Sink

        return self.stream.sink_to(sink) if isinstance(sink, Sink) else self.stream.add_sink(sink)


class GroupedDataSet:
    """Records in groups, each of which becomes one record or some."""

    def __init__(self, stream: KeyedStream, alone: bool = False) -> None:
        self.stream = stream
        self._alone = alone

    def sum(self, field: int | str = 0) -> DataSet:
        """The sum of a field by group, in the group's first record."""
        return self._made(self.stream.sum(field))

    def min(self, field: int | str = 0) -> DataSet:
        """The smallest value of a field by group, in the group's first record."""
        return self._made(self.stream.min(field))

    def max(self, field: int | str = 0) -> DataSet:
        """The largest value of a field by group, in the group's first record."""
        return self._made(self.stream.max(field))

    def min_by(self, field: int | str = 0) -> DataSet:
        """Each group's record with the smallest value of a field."""
        return self._made(self.stream.min_by(field))

    def max_by(self, field: int | str = 0) -> DataSet:
        """Each group's record with the largest value of a field."""
        return self._made(self.stream.max_by(field))

    def aggregate(self, kind: Any, field: int | str | None = None) -> DataSet:
        """A built-in aggregate of a field by group, or several: `[("sum", 1), ("max", 2)]`.

        One keeps the record's shape; several give (key..., aggregates...).
        """
        if isinstance(kind, (list, tuple)):
            return self._made(self.stream.aggregate(kind))
        kinds = {"sum": self.sum, "min": self.min, "max": self.max}
        kinds |= {"min_by": self.min_by, "max_by": self.max_by}
        if field is not None and str(kind).lower() in kinds:
            return kinds[str(kind).lower()](field)
        return self._made(self.stream.aggregate([FieldAggregate(kind=kind, field=field)]))

    def reduce(self, func: Any) -> DataSet:
        """Each group's records combined, two by two."""
        return self._made(self.stream.reduce(func))

    def reduce_group(
        self, func: Callable[[Iterable[Any]], Iterable[Any]], output_type: Any = None
    ) -> DataSet:
        """Records made of each group at once: `func(iterable) -> iterable`."""
        reduced = self.stream.process(ReduceGroup(func), output_type).name("GroupReduce")
        return self._made(reduced)

    def first(self, n: int) -> DataSet:
        """Any `n` records of each group."""
        stream = self.stream.process(FirstOfEach(_positive(n))).name("First")
        stream._transformation.output_type = self.stream._transformation.output_type
        return self._made(stream)

    def _made(self, stream: DataStream) -> DataSet:
        return DataSet(stream.force_non_parallel() if self._alone else stream)


class JoinedDataSets:
    """Two data sets whose records are paired by key."""

    def __init__(self, first: DataSet, second: DataSet) -> None:
        self._first = first
        self._second = second
        self._where: Any = None
        self._equal_to: Any = None

    def where(self, *keys: Any) -> JoinedDataSets:
        """The key of the first data set's records, given as to `group_by`."""
        self._where = keys
        return self

    def equal_to(self, *keys: Any) -> JoinedDataSets:
        """The key of the second data set's records."""
        self._equal_to = keys
        return self

    def apply(self, func: Any = None, output_type: Any = None) -> DataSet:
        """The pairs, as tuples or as what `func(left, right)` makes of them."""
        if not self._where or not self._equal_to:
            raise ArgumentValueError("a join needs where() and equal_to()")
        first = self._first.group_by(*self._where).stream
        second = self._second.group_by(*self._equal_to).stream
        joined = first.connect(second).process(JoinPairs(func), output_type)
        return DataSet(joined.name("Join"))


def _positive(n: int) -> int:
    if n < 1:
        raise ArgumentValueError(f"first takes a number above 0, not {n}")
    return n
