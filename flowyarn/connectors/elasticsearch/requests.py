"""What can be done with a document, and who says so of a record: the emitter."""

from __future__ import annotations

import base64
import datetime
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final

from flowyarn.common.time import Instant
from flowyarn.common.types import Row
from flowyarn.errors import OutputError
from flowyarn.io.base import WriteContext

Document = Mapping[str, Any]

#: How often an update is tried again if another client changes the document at the same time.
UPDATE_RETRIES: Final = 3


@dataclass(frozen=True)
class IndexRequest:
    """Write a whole document, in place of one that has the same id.

    Attributes:
        index: where it goes.
        source: the document.
        id: without one the server makes one up: then a document that is written again after a
            failure is there twice.
        parameters: others of the bulk API, such as `routing`, `pipeline`, `version` with
            `version_type`.
        create: refuse to replace a document that has the id (status 409; so it is, too, when the
            request comes again after a failure). Data streams take nothing else.
    """

    index: str
    source: Document
    id: str | None = None
    parameters: Mapping[str, Any] = field(default_factory=dict)
    create: bool = False

    def lines(self, defaults: Mapping[str, Any]) -> list[Any]:
        """The objects of a bulk request."""
        identity = {} if self.id is None else {"_id": self.id}
        action = {**defaults, "_index": self.index, **identity, **self.parameters}
        return [{"create" if self.create else "index": action}, self.source]


@dataclass(frozen=True)
class UpdateRequest:
    """Change fields of a document, and leave the others as they are.

    Attributes:
        index: where it is.
        id: its id.
        doc: the fields and their values.
        doc_as_upsert: if there is no such document, make it of these fields; else that is an error.
        upsert: the document to make then, if it is another one.
        parameters: see `IndexRequest`.
    """

    index: str
    id: str
    doc: Document
    doc_as_upsert: bool = False
    upsert: Document | None = None
    parameters: Mapping[str, Any] = field(default_factory=dict)

    def lines(self, defaults: Mapping[str, Any]) -> list[Any]:
        """The objects of a bulk request."""
        action = {**defaults, "_index": self.index, "_id": self.id}
        body: dict[str, Any] = {"doc": self.doc}
        if self.doc_as_upsert:
            body["doc_as_upsert"] = True
        elif self.upsert is not None:
            body["upsert"] = self.upsert
        return [
            {"update": {**action, "retry_on_conflict": UPDATE_RETRIES, **self.parameters}},
            body,
        ]


@dataclass(frozen=True)
class DeleteRequest:
    """Delete a document. One that is not there is deleted already.

    Attributes:
        index: where it is.
        id: its id.
        parameters: see `IndexRequest`.
    """

    index: str
    id: str
    parameters: Mapping[str, Any] = field(default_factory=dict)

    def lines(self, defaults: Mapping[str, Any]) -> list[Any]:
        """The objects of a bulk request."""
        return [{"delete": {**defaults, "_index": self.index, "_id": self.id, **self.parameters}}]


Request = IndexRequest | UpdateRequest | DeleteRequest


class ElasticsearchEmitter:
    """Says what is done with the documents of a record.

    `static_index` and `dynamic_index` write the records themselves: dicts, or Rows with field
    names. For everything else define `emit` in a class of your own.
    """

    def open(self) -> None:
        """Called once, before the first record."""

    def emit(self, element: Any, context: WriteContext) -> Iterable[Request]:
        """Yield an IndexRequest, UpdateRequest or DeleteRequest, none or several, for a record."""
        raise NotImplementedError(f"{type(self).__name__} does not define emit()")

    def close(self) -> None:
        """Called once, when the sink has written everything."""

    @staticmethod
    def static_index(
        index: str, key_field: str | None = None, doc_type: str | None = None
    ) -> ElasticsearchEmitter:
        """Write all records to one index.

        Args:
            index: its name.
            key_field: the field that is the document's id. If there is such a document, its fields
                are changed to the record's. Without an id each record is a new document, also when
                it is written again after a failure.
            doc_type: the type of the documents, for Elasticsearch 7 and older.
        """
        return _DocumentEmitter(index, False, key_field, doc_type)

    @staticmethod
    def dynamic_index(
        index_field: str, key_field: str | None = None, doc_type: str | None = None
    ) -> ElasticsearchEmitter:
        """Write each record to the index that one of its fields names; see `static_index`."""
        return _DocumentEmitter(index_field, True, key_field, doc_type)


class _DocumentEmitter(ElasticsearchEmitter):
    """Writes records as they are."""

    def __init__(
        self, index: str, dynamic: bool, key_field: str | None, doc_type: str | None
    ) -> None:
        self._index = index
        self._dynamic = dynamic
        self._key_field = key_field
        self._parameters = {} if doc_type is None else {"_type": doc_type}

    def emit(self, element: Any, context: WriteContext) -> Iterable[Request]:
        document = _document(element)
        index = _text_of(document, self._index) if self._dynamic else self._index
        if self._key_field is None:
            return (IndexRequest(index, document, parameters=self._parameters),)
        key = _text_of(document, self._key_field)
        return (UpdateRequest(index, key, document, True, parameters=self._parameters),)


def _document(element: Any) -> Document:
    if isinstance(element, Mapping):
        return element
    if isinstance(element, Row) and element._fields is not None:
        return element.as_dict()
    raise OutputError(
        f"a document is a dict or a Row with field names, not {element!r:.200}",
        hint="map the stream to dicts, or give it a type with names: Types.ROW_NAMED([...], [...])",
    )


def _text_of(document: Document, name: str) -> str:
    value = document.get(name)
    if value is None:
        raise OutputError(
            f"a record for Elasticsearch has no field {name}", detail=f"record: {document!r:.200}"
        )
    return str(value)


def encoded(request: Request, defaults: Mapping[str, Any]) -> bytes:
    """A request as lines of a bulk request.

    Args:
        request: what to do.
        defaults: parameters that it has unless it says otherwise.

    Raises:
        OutputError: JSON has no form for a value.
    """
    try:
        return "".join([f"{_encode(line)}\n" for line in request.lines(defaults)]).encode()
    except (TypeError, ValueError) as error:
        raise OutputError(
            "a document cannot be written as JSON", detail=f"{error}\ndocument: {request!r:.500}"
        ) from error


def _plain(value: Any) -> Any:
    """What JSON can say of a value that it does not know."""
    if isinstance(value, Row):
        return value.as_dict()
    if isinstance(value, Decimal):
        return int(value) if value == value.to_integral_value() else float(value)
    if isinstance(value, datetime.datetime | datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, Instant):
        at = datetime.datetime.fromtimestamp(value.seconds, datetime.UTC)
        return f"{at:%Y-%m-%dT%H:%M:%S}.{value.nanos:09d}Z"
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if hasattr(value, "tolist"):  # values of numpy have this method
        return value.tolist()
    raise TypeError(f"{value!r:.100} has no form in JSON")


_encode: Final = json.JSONEncoder(
    separators=(",", ":"), ensure_ascii=False, check_circular=False, default=_plain
).encode
