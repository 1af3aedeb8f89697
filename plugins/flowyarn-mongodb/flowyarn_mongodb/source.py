"""Reads a collection in the order of its ids, ranges of them in parallel."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.errors import InputError
from flowyarn.io.base import Source, SourceReaderContext, SplitEnumeratorContext
from flowyarn.io.source_reader import Block, PositionedSplit, SourceReaderBase, SplitReader
from flowyarn.io.split_assigner import FixedSplitEnumerator
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import RowType
from flowyarn_mongodb.server import MongoCollection
from flowyarn_mongodb.values import document_reader

_RANGES_MAX: Final = 1_000


@dataclass(frozen=True)
class IdRange(PositionedSplit):
    """Documents whose ids are not below `first`, and below `end` if there is one.

    Both have the type of the ids in it: MongoDB compares only those. `position` is the last id that
    was read, in a tuple.
    """

    first: Any = None
    end: tuple[Any, ...] = ()


class MongoSource(Source):
    """The documents of a collection, as they are when they are read.

    After a failure a range goes on behind the last id that was read: no document that is there all
    the time comes twice, or not at all, whatever others change meanwhile.

    Args:
        collection: where they are.
        row_type: the fields that are read: `DataTypes.ROW([DataTypes.FIELD("name", ...), ...])`.
        range_documents: so many are in a range; more if there were more than a thousand ranges.
        fetch_documents: so many are fetched at once.

    Raises:
        ConfigurationError: MongoDB has nothing for one of the types.
        InputError (when the job runs): the server does not answer, or refuses the query; or a value
            is of another type than its column.
    """

    side_effect_free = True

    def __init__(
        self,
        collection: MongoCollection,
        row_type: RowType,
        *,
        range_documents: int = 100_000,
        fetch_documents: int = 2_000,
    ) -> None:
        self.collection = collection
        self.row_type = row_type
        self.range_documents = range_documents
        self.fetch_documents = fetch_documents
        document_reader(row_type)  # says what it has nothing for
        kind = row_type.to_type_info()
        assert isinstance(kind, RowTypeInfo)
        self.type_info = kind

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> FixedSplitEnumerator:
        """A split for each range of ids."""
        return FixedSplitEnumerator(
            context, lambda: self.collection.with_retry(self._splits, InputError), restored
        )

    def _splits(self) -> list[IdRange]:
        documents = self.collection.open()
        with documents.database.client:
            ranges = [
                (first, end)
                for lowest in self._lowest_ids(documents)
                for first, end in self._ranges(documents, lowest)
            ]
        return [IdRange(str(n), first=first, end=end) for n, (first, end) in enumerate(ranges)]

    def _lowest_ids(self, documents: Any) -> list[Any]:
        """The lowest id of each type."""
        found: list[Any] = []
        while True:
            others = {"$nor": [{"_id": {"$gte": one}} for one in found]} if found else {}
            lowest = documents.find_one(others, {"_id": 1}, sort=[("_id", 1)])
            if lowest is None:
                return found
            found.append(lowest["_id"])

    def _ranges(self, documents: Any, first: Any) -> Iterator[tuple[Any, tuple[Any, ...]]]:
        """Cut the ids of a type into ranges of the same size: where each begins and ends.

        MongoDB walks over the ids alone for that, once: a small part of what reading costs.
        """
        size = max(self.range_documents, documents.estimated_document_count() // _RANGES_MAX)
        while True:
            above = {"_id": {"$gte": first}}
            next_one = documents.find_one(above, {"_id": 1}, sort=[("_id", 1)], skip=size)
            if next_one is None:
                yield first, ()
                return
            yield first, (next_one["_id"],)
            first = next_one["_id"]

    def create_reader(self, context: SourceReaderContext) -> SourceReaderBase[IdRange]:
        return _Reader(context, self)

    def get_produced_type(self) -> RowTypeInfo:
        return self.type_info

    def __repr__(self) -> str:
        return f"MongoSource({self.collection!r})"


class _Reader(SourceReaderBase[IdRange]):
    """Reads one range after the other."""

    def __init__(self, context: SourceReaderContext, source: MongoSource) -> None:
        super().__init__(context)
        self._source = source

    def create_split_reader(self, split: IdRange) -> SplitReader[IdRange]:
        return _RangeReader(self._source, split)


class _RangeReader(SplitReader[IdRange]):
    """Asks for the documents behind the last one, some at a time."""

    blocking = True

    def __init__(self, source: MongoSource, split: IdRange) -> None:
        self._source = source
        self._split = split
        self._position: tuple[Any, ...] | None = split.position
        self._read = document_reader(source.row_type)
        self._documents = source.collection.open()
        self._fields = {"_id": 1} | dict.fromkeys(source.row_type.names, 1)

    def fetch(self) -> Block:
        """The next documents; none of them comes twice."""
        found = self._source.collection.with_retry(self._next, InputError)
        if not found:
            return Block(None, self._position, finished=True)
        self._position = (found[-1]["_id"],)
        batch = RecordBatch.from_rows(self._read(found), type_info=self._source.type_info)
        return Block(batch, self._position, finished=len(found) < self._source.fetch_documents)

    def _next(self) -> list[dict[str, Any]]:
        ids = {"$gte": self._split.first} if self._position is None else {"$gt": self._position[0]}
        if self._split.end:
            ids["$lt"] = self._split.end[0]
        count = self._source.fetch_documents
        return list(
            self._documents.find({"_id": ids}, self._fields, sort=[("_id", 1)], limit=count)
        )

    def close(self) -> None:
        self._documents.database.client.close()
