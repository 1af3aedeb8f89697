"""Writes Rows as documents, many at once."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from bson.objectid import ObjectId
from pymongo import DeleteOne, UpdateOne

from flowyarn.common import RowKind
from flowyarn.errors import OutputError
from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext
from flowyarn.io.retry import START_RETRY_TIMEOUT_S
from flowyarn.records.batch import RecordBatch
from flowyarn_mongodb.server import MongoCollection
from flowyarn_mongodb.values import to_document

_GONE = (RowKind.DELETE, RowKind.UPDATE_BEFORE)


class MongoSink(Sink):
    """Writes Rows with names; for `sink_to`. When a checkpoint is complete, all before it is there.

    With a key its value is the document's `_id`: a later Row of that key sets the fields that it
    has, a deleted one removes the document, and a failure does no harm. Without one each Row is a
    new document, and some are there twice after a failure.

    Args:
        collection: where documents are written.
        key: names of fields. Of several `_id` is a document.
        bulk_documents: as many are written at once.
        flush_interval_ms: or those that have waited so long.
    """

    only_reads = True

    def __init__(
        self,
        collection: MongoCollection,
        *,
        key: Sequence[str] = (),
        bulk_documents: int = 1_000,
        flush_interval_ms: int = 1_000,
    ) -> None:
        self.collection = collection
        self.key = tuple(key)
        self.bulk_documents = bulk_documents
        self.flush_interval_ms = flush_interval_ms

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """The writer of a subtask; it has no state."""
        return _Writer(self, context)

    def __repr__(self) -> str:
        return f"MongoSink({self.collection!r})"


class _Writer(SinkWriter):
    """Gathers the latest change of each document until a bulk is worth it."""

    def __init__(self, sink: MongoSink, context: SinkWriterContext) -> None:
        self._sink = sink
        self._context = context
        self._documents = sink.collection.open()
        self._changes: dict[Any, UpdateOne | DeleteOne] = {}
        # What is wrong with the address or the login shows at the start.
        sink.collection.with_retry(
            self._documents.estimated_document_count, OutputError, START_RETRY_TIMEOUT_S
        )
        context.call_later(sink.flush_interval_ms, self._flush_regularly)

    def _flush_regularly(self) -> None:
        self.flush(False)
        self._context.call_later(self._sink.flush_interval_ms, self._flush_regularly)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        for row in batch.rows():
            fields = {name: to_document(value) for name, value in row.as_dict().items()}
            mark = self._id_of(fields)
            if self._sink.key and row.get_row_kind() in _GONE:
                self._changes[repr(mark)] = DeleteOne({"_id": mark})
            else:
                fields.pop("_id", None)
                change = {"$set": fields} if fields else {"$setOnInsert": {}}
                self._changes[repr(mark)] = UpdateOne({"_id": mark}, change, upsert=True)
        if len(self._changes) >= self._sink.bulk_documents:
            self.flush(False)

    def _id_of(self, fields: Mapping[str, Any]) -> Any:
        """The `_id` of the document that a Row belongs to."""
        names = self._sink.key or ("_id",)
        if len(names) > 1:
            return {name: fields[name] for name in names}
        mark = fields.get(names[0])
        if names == ("_id",) and isinstance(mark, str) and ObjectId.is_valid(mark):
            return ObjectId(mark)  # so a document that was read as text is the same one
        if mark is None and not self._sink.key:
            return ObjectId()  # a bulk that is written again does not double its documents
        return mark

    def flush(self, end_of_input: bool) -> None:
        """Write what waits; the server has it when this returns."""
        if self._changes:
            changes = list(self._changes.values())
            self._sink.collection.with_retry(
                lambda: self._documents.bulk_write(changes, ordered=False), OutputError
            )
            self._changes = {}

    def close(self) -> None:
        self._documents.database.client.close()
