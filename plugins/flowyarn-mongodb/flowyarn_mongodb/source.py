"""A source that reads ID ranges of a MongoDB collection in parallel, each in ID order."""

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
    """The documents with IDs from `first` (inclusive) to the optional `end` (exclusive).

    Both bounds have the same type as the IDs in the range, because MongoDB's range queries only
    compare values of the same type. `position` is a tuple that contains the last ID read.
    """

    first: Any = None
    end: tuple[Any, ...] = ()


class MongoSource(Source):
    """A bounded source that reads the current documents of a MongoDB collection.

    After a failure, each ID range resumes after the last ID read. A document that exists for the
    whole scan is read exactly once, even if the collection is modified concurrently.

    Args:
        collection: The collection to read.
        row_type: The fields to read, such as `DataTypes.ROW([DataTypes.FIELD("name", ...), ...])`.
        range_documents: The number of documents per ID range. It is increased if there would
            otherwise be more than about 1,000 ranges.
        fetch_documents: The maximum number of documents per request.

    Raises:
        ConfigurationError: If a column type has no MongoDB equivalent.
        InputError: At runtime, if the server does not respond or rejects the query, or if a value
            does not match its column type.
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
        document_reader(row_type)  # raises for unsupported types
        type_info = row_type.to_type_info()
        assert isinstance(type_info, RowTypeInfo)
        self.type_info = type_info

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> FixedSplitEnumerator:
        """Create an enumerator with one split per ID range."""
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
        """Return the lowest ID of each BSON type."""
        lowest_ids: list[Any] = []
        while True:
            other_types = (
                {"$nor": [{"_id": {"$gte": lowest_id}} for lowest_id in lowest_ids]}
                if lowest_ids
                else {}
            )
            lowest = documents.find_one(other_types, {"_id": 1}, sort=[("_id", 1)])
            if lowest is None:
                return lowest_ids
            lowest_ids.append(lowest["_id"])

    def _ranges(self, documents: Any, first: Any) -> Iterator[tuple[Any, tuple[Any, ...]]]:
        """Yield the bounds of equally sized ranges of the IDs with the same type as `first`.

        This takes a single scan of the IDs, which is much cheaper than reading the documents.
        """
        size = max(self.range_documents, documents.estimated_document_count() // _RANGES_MAX)
        while True:
            query = {"_id": {"$gte": first}}
            boundary = documents.find_one(query, {"_id": 1}, sort=[("_id", 1)], skip=size)
            if boundary is None:
                yield first, ()
                return
            yield first, (boundary["_id"],)
            first = boundary["_id"]

    def create_reader(self, context: SourceReaderContext) -> SourceReaderBase[IdRange]:
        return _Reader(context, self)

    def get_produced_type(self) -> RowTypeInfo:
        return self.type_info

    def __repr__(self) -> str:
        return f"MongoSource({self.collection!r})"


class _Reader(SourceReaderBase[IdRange]):
    """A source reader that reads ID ranges sequentially."""

    def __init__(self, context: SourceReaderContext, source: MongoSource) -> None:
        super().__init__(context)
        self._source = source

    def create_split_reader(self, split: IdRange) -> SplitReader[IdRange]:
        return _RangeReader(self._source, split)


class _RangeReader(SplitReader[IdRange]):
    """A reader that pages through an ID range, querying after the last ID read."""

    blocking = True

    def __init__(self, source: MongoSource, split: IdRange) -> None:
        self._source = source
        self._split = split
        self._position: tuple[Any, ...] | None = split.position
        self._read = document_reader(source.row_type)
        self._documents = source.collection.open()
        self._fields = {"_id": 1} | dict.fromkeys(source.row_type.names, 1)

    def fetch(self) -> Block:
        """Return the next block of documents; retries do not duplicate documents."""
        documents = self._source.collection.with_retry(self._next, InputError)
        if not documents:
            return Block(None, self._position, finished=True)
        self._position = (documents[-1]["_id"],)
        batch = RecordBatch.from_rows(self._read(documents), type_info=self._source.type_info)
        return Block(batch, self._position, finished=len(documents) < self._source.fetch_documents)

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
