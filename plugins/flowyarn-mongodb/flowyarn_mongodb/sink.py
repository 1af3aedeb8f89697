"""A sink that writes rows to MongoDB as documents, using bulk writes."""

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

_RETRACTION_KINDS = (RowKind.DELETE, RowKind.UPDATE_BEFORE)


class MongoSink(Sink):
    """A sink that writes rows with named fields to MongoDB; pass it to `sink_to`.

    When a checkpoint completes, all preceding rows have been written.

    With a key, the key's value is the document's `_id` and writes are idempotent. A later row with
    the same key sets the fields that it contains, and a retraction deletes the document. Without a
    key, each row that has no `_id` value becomes a new document, and a failure can cause
    duplicates.

    Args:
        collection: The collection to write to.
        key: The names of the key fields. For a composite key, `_id` is an embedded document.
        bulk_documents: The number of buffered documents that triggers a bulk write.
        flush_interval_ms: The interval between periodic flushes, in milliseconds.
    """

    supports_object_reuse = True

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
        """Create the stateless writer for a subtask."""
        return _Writer(self, context)

    def __repr__(self) -> str:
        return f"MongoSink({self.collection!r})"


class _Writer(SinkWriter):
    """A writer that buffers the latest change per document for bulk writes."""

    def __init__(self, sink: MongoSink, context: SinkWriterContext) -> None:
        self._sink = sink
        self._context = context
        self._documents = sink.collection.open()
        self._changes: dict[Any, UpdateOne | DeleteOne] = {}
        # Fail at startup if the address or the credentials are invalid.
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
            document_id = self._id_of(fields)
            if self._sink.key and row.get_row_kind() in _RETRACTION_KINDS:
                self._changes[repr(document_id)] = DeleteOne({"_id": document_id})
            else:
                fields.pop("_id", None)
                change = {"$set": fields} if fields else {"$setOnInsert": {}}
                self._changes[repr(document_id)] = UpdateOne(
                    {"_id": document_id}, change, upsert=True
                )
        if len(self._changes) >= self._sink.bulk_documents:
            self.flush(False)

    def _id_of(self, fields: Mapping[str, Any]) -> Any:
        """Return the `_id` of the document for a row's fields."""
        names = self._sink.key or ("_id",)
        if len(names) > 1:
            return {name: fields[name] for name in names}
        document_id = fields.get(names[0])
        if names == ("_id",) and isinstance(document_id, str) and ObjectId.is_valid(document_id):
            return ObjectId(document_id)  # an ObjectId read as a string must match its document
        if document_id is None and not self._sink.key:
            return ObjectId()  # assigned here so that a retried bulk write adds no duplicates
        return document_id

    def flush(self, end_of_input: bool) -> None:
        """Write the buffered changes and wait for the server's acknowledgment."""
        if self._changes:
            changes = list(self._changes.values())
            self._sink.collection.with_retry(
                lambda: self._documents.bulk_write(changes, ordered=False), OutputError
            )
            self._changes = {}

    def close(self) -> None:
        self._documents.database.client.close()
