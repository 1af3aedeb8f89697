"""DataSet and its transformations, implemented on bounded streams."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Self

from flowyarn.dataset.functions import (
    FirstOfEach,
    FirstOfPartition,
    JoinPairs,
    ReduceGroup,
    identity,
    keep_first,
)
from flowyarn.datastream.functions import NullByteKeySelector
from flowyarn.datastream.operator_specs import FieldAggregate
from flowyarn.datastream.stream import DataStream, DataStreamSink
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.keyed_stream import KeyedStream


class DataSet:
    """A bounded collection of records, backed by the DataStream in `stream`."""

    def __init__(self, stream: DataStream) -> None:
        self.stream = stream

    # ------------------------------------------------------------------- settings

    def name(self, name: str) -> Self:
        """Set the name of the operator."""
        self.stream.name(name)
        return self

    def set_parallelism(self, parallelism: int) -> Self:
        """Set the parallelism of the operator."""
        self.stream.set_parallelism(parallelism)
        return self

    def get_type(self) -> TypeInformation:
        """Return the type of the records."""
        return self.stream.get_type()

    # ----------------------------------------------------------------------- per-record operations

    def map(self, func: Any, output_type: Any = None) -> DataSet:
        """Transform each record into exactly one record."""
        return DataSet(self.stream.map(func, output_type))

    def flat_map(self, func: Any, output_type: Any = None) -> DataSet:
        """Transform each record into zero or more records."""
        return DataSet(self.stream.flat_map(func, output_type))

    def filter(self, func: Any) -> DataSet:
        """Keep only the records that satisfy a predicate."""
        return DataSet(self.stream.filter(func))

    def project(self, *field_indexes: int) -> DataSet:
        """Select tuple fields by index, in the given order."""
        return DataSet(self.stream.project(*field_indexes))

    # ------------------------------------------------------------------- groups

    def group_by(self, *keys: Any) -> GroupedDataSet:
        """Group the records by one or more field positions or names, or by a key function."""
        if not keys:
            raise ArgumentValueError("group_by requires at least one field or a key function")
        if len(keys) > 1 and not all(isinstance(key, (int, str)) for key in keys):
            raise ArgumentTypeError(
                f"group_by requires either fields or a single key function, got {keys!r}"
            )
        return GroupedDataSet(self.stream.key_by(keys[0] if len(keys) == 1 else list(keys)))

    def distinct(self, *keys: Any) -> DataSet:
        """Remove duplicates, comparing by `keys` if given and by the whole record otherwise."""
        if keys:
            return self.group_by(*keys).reduce(keep_first)
        return self.group_by(identity).reduce(keep_first)

    def sum(self, field: int | str = 0) -> DataSet:
        """Compute the sum of a field over all records."""
        return self._all().sum(field)

    def min(self, field: int | str = 0) -> DataSet:
        """Compute the minimum of a field over all records."""
        return self._all().min(field)

    def max(self, field: int | str = 0) -> DataSet:
        """Compute the maximum of a field over all records."""
        return self._all().max(field)

    def min_by(self, field: int | str = 0) -> DataSet:
        """Select the record with the smallest value of a field."""
        return self._all().min_by(field)

    def max_by(self, field: int | str = 0) -> DataSet:
        """Select the record with the largest value of a field."""
        return self._all().max_by(field)

    def aggregate(self, kind: str, field: int | str) -> DataSet:
        """Apply a built-in aggregate such as "sum", "min" or "max" to a field of all records."""
        return self._all().aggregate(kind, field)

    def reduce(self, func: Any) -> DataSet:
        """Combine all records pairwise into a single record."""
        return self._all().reduce(func)

    def reduce_group(self, func: Callable[[Any], Any], output_type: Any = None) -> DataSet:
        """Call `func` with an iterable of all records and emit the records that it returns."""
        return self._all().reduce_group(func, output_type)

    def first(self, n: int) -> DataSet:
        """Select up to `n` arbitrary records."""
        function = FirstOfPartition(_positive(n))
        return DataSet(self.stream.global_().filter(function).force_non_parallel().name("First"))

    def _all(self) -> GroupedDataSet:
        return GroupedDataSet(self.stream.key_by(NullByteKeySelector()), non_parallel=True)

    # ------------------------------------------------------------------- several data sets

    def union(self, *others: DataSet) -> DataSet:
        """Return the union of this data set and `others`."""
        return DataSet(self.stream.union(*(other.stream for other in others)))

    def join(self, other: DataSet) -> JoinedDataSets:
        """Start an inner join by key, as in `a.join(b).where(0).equal_to(0).apply(function)`."""
        return JoinedDataSets(self, other)

    def cross(self, other: DataSet, func: Any = None, output_type: Any = None) -> DataSet:
        """Return the Cartesian product, as tuples or as the results of `func(left, right)`."""
        joined = JoinedDataSets(self, other)
        key = NullByteKeySelector()
        return joined.where(key).equal_to(key).apply(func, output_type)

    def rebalance(self) -> DataSet:
        """Distribute the records round-robin across the subtasks of the next operator."""
        return DataSet(self.stream.rebalance())

    def partition_by_hash(self, *keys: Any) -> DataSet:
        """Send records with the same key to the same subtask of the next operator."""
        return DataSet(self.group_by(*keys).stream._plain())

    # --------------------------------------------------------------------------- sinks and results

    def collect(self) -> list[Any]:
        """Execute the job immediately and return the records as a list."""
        stream = self.stream._plain()
        with stream.execute_and_collect() as records:
            return list(records)

    def count(self) -> int:
        """Execute the job immediately and return the number of records."""
        return sum(DataSet(self.stream.map(lambda _: 1)).reduce(lambda a, b: a + b).collect())

    def print(self) -> None:
        """Execute the job immediately and print the records to the client's standard output."""
        self._print(sys.stdout)

    def print_to_err(self) -> None:
        """Execute the job immediately and print the records to the client's standard error."""
        self._print(sys.stderr)

    def _print(self, out: Any) -> None:
        from flowyarn.io.text_sinks import strings_of

        for line in strings_of(self.stream._transformation.output_type)(self.collect()):
            print(line, file=out)

    def write_as_text(self, file_path: str, overwrite: bool = False) -> DataStreamSink:
        """Add a sink that writes each record as a line of text when `execute()` is called."""
        return self.stream.write_as_text(file_path, overwrite)

    def write_as_csv(
        self,
        file_path: str,
        row_delimiter: str = "\n",
        field_delimiter: str = ",",
        overwrite: bool = False,
    ) -> DataStreamSink:
        """Add a sink that writes each tuple or Row as a CSV line when `execute()` is called."""
        return self.stream.write_as_csv(file_path, overwrite, row_delimiter, field_delimiter)

    def output(self, sink: Any) -> DataStreamSink:
        """Add a `Sink` or `SinkFunction` that receives the records when `execute()` is called."""
        from flowyarn.io.base import Sink

        return self.stream.sink_to(sink) if isinstance(sink, Sink) else self.stream.add_sink(sink)


class GroupedDataSet:
    """A data set grouped by key, with operations that reduce each group."""

    def __init__(self, stream: KeyedStream, non_parallel: bool = False) -> None:
        self.stream = stream
        self._non_parallel = non_parallel

    def sum(self, field: int | str = 0) -> DataSet:
        """Emit the first record of each group, with `field` set to the group's sum."""
        return self._to_data_set(self.stream.sum(field))

    def min(self, field: int | str = 0) -> DataSet:
        """Emit the first record of each group, with `field` set to the group's minimum."""
        return self._to_data_set(self.stream.min(field))

    def max(self, field: int | str = 0) -> DataSet:
        """Emit the first record of each group, with `field` set to the group's maximum."""
        return self._to_data_set(self.stream.max(field))

    def min_by(self, field: int | str = 0) -> DataSet:
        """Select the record with the smallest value of a field in each group."""
        return self._to_data_set(self.stream.min_by(field))

    def max_by(self, field: int | str = 0) -> DataSet:
        """Select the record with the largest value of a field in each group."""
        return self._to_data_set(self.stream.max_by(field))

    def aggregate(self, kind: Any, field: int | str | None = None) -> DataSet:
        """Apply one or more built-in aggregates to each group.

        A single "sum", "min", "max", "min_by" or "max_by" of `field` preserves the structure of the
        records. Several aggregates, such as `[("sum", 1), ("max", 2)]`, produce the key fields
        followed by the aggregates.
        """
        if isinstance(kind, (list, tuple)):
            return self._to_data_set(self.stream.aggregate(kind))
        kinds = {"sum": self.sum, "min": self.min, "max": self.max}
        kinds |= {"min_by": self.min_by, "max_by": self.max_by}
        if field is not None and str(kind).lower() in kinds:
            return kinds[str(kind).lower()](field)
        return self._to_data_set(self.stream.aggregate([FieldAggregate(kind=kind, field=field)]))

    def reduce(self, func: Any) -> DataSet:
        """Combine the records of each group pairwise into a single record."""
        return self._to_data_set(self.stream.reduce(func))

    def reduce_group(
        self, func: Callable[[Iterable[Any]], Iterable[Any]], output_type: Any = None
    ) -> DataSet:
        """Call `func` with an iterable of each group's records and emit the records it returns."""
        reduced = self.stream.process(ReduceGroup(func), output_type).name("GroupReduce")
        return self._to_data_set(reduced)

    def first(self, n: int) -> DataSet:
        """Select up to `n` arbitrary records from each group."""
        stream = self.stream.process(FirstOfEach(_positive(n))).name("First")
        stream._transformation.output_type = self.stream._transformation.output_type
        return self._to_data_set(stream)

    def _to_data_set(self, stream: DataStream) -> DataSet:
        return DataSet(stream.force_non_parallel() if self._non_parallel else stream)


class JoinedDataSets:
    """Builder for an inner join of two data sets by key."""

    def __init__(self, first: DataSet, second: DataSet) -> None:
        self._first = first
        self._second = second
        self._where: Any = None
        self._equal_to: Any = None

    def where(self, *keys: Any) -> JoinedDataSets:
        """Set the join key of the first data set. Accepts the same keys as `group_by`."""
        self._where = keys
        return self

    def equal_to(self, *keys: Any) -> JoinedDataSets:
        """Set the join key of the second data set."""
        self._equal_to = keys
        return self

    def apply(self, func: Any = None, output_type: Any = None) -> DataSet:
        """Return the joined pairs, as tuples or as the results of `func(left, right)`."""
        if not self._where or not self._equal_to:
            raise ArgumentValueError("a join requires both where() and equal_to()")
        first = self._first.group_by(*self._where).stream
        second = self._second.group_by(*self._equal_to).stream
        joined = first.connect(second).process(JoinPairs(func), output_type)
        return DataSet(joined.name("Join"))


def _positive(n: int) -> int:
    if n < 1:
        raise ArgumentValueError(f"first() requires a number greater than 0, got {n}")
    return n
