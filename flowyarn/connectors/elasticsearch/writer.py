"""Elasticsearch sink writer: buffers operations and keeps at most one bulk request in flight."""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, wait
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.common.types import Row
from flowyarn.connectors.elasticsearch.client import BulkClient, PermanentFailure, reason_of
from flowyarn.connectors.elasticsearch.requests import (
    ElasticsearchEmitter,
    Request,
    encoded,
)
from flowyarn.errors import FlowyarnError, OutputError
from flowyarn.formats.json.exact import exact_number
from flowyarn.io.base import SinkWriter, SinkWriterContext, WriteContext
from flowyarn.system.pause_detector import before_writing

logger = logging.getLogger(__name__)

#: Interval in milliseconds at which the writer checks whether its in-flight bulk request has
#: failed. Used only if no flush interval is set.
ERROR_CHECK_INTERVAL_MS: Final = 1_000
#: Minimum delay of the flush timer, in milliseconds. Shorter flush intervals are raised to it.
INTERVAL_MS_MIN: Final = 10
#: Timeout in seconds for the final flush when a job without checkpointing is canceled or fails.
LAST_FLUSH_S: Final = 2.0


@dataclass(frozen=True)
class FailedRequest:
    """A request that the server rejected.

    Attributes:
        action: "index", "create", "update" or "delete".
        index: The name of the index.
        id: The document ID, or None if the server was to generate the ID.
        document: The document, or the fields of an update. None for a delete request. A number
            with more digits than a float can store is a `Decimal`.
        status: The HTTP status code, such as 400 for a mapping error or 409 for a conflict.
        reason: The server's error message.
    """

    action: str
    index: str
    id: str | None
    document: dict[str, Any] | None
    status: int
    reason: str


#: A callback that is called with each request that the server rejected. It can raise an exception
#: to fail the job, return requests to send instead, or return None to drop the request.
FailureHandler = Callable[[FailedRequest], Iterable[Request] | None]


@dataclass(frozen=True)
class WriterOptions:
    """Settings of an `ElasticsearchWriter`.

    Attributes:
        emitter: Converts records to requests.
        failure_handler: Called for each rejected request. If None, a rejection fails the job.
        defaults: Default parameters for all requests.
        actions_max: Maximum number of operations per bulk request.
        bytes_max: Maximum size of a bulk request in bytes.
        interval_ms: Maximum time that a document is buffered, or None for no limit.
        flushes: Whether checkpoints wait until all documents are written.
    """

    emitter: ElasticsearchEmitter
    failure_handler: FailureHandler | None
    defaults: Mapping[str, Any]
    actions_max: float
    bytes_max: float
    interval_ms: int | None
    flushes: bool


class ElasticsearchWriter(SinkWriter):
    """Sink writer that buffers the next bulk request while the previous request is in flight.

    At most two bulk requests are in memory, and they are sent in order.
    """

    def __init__(
        self, client: BulkClient, writing: WriterOptions, context: SinkWriterContext
    ) -> None:
        self._client = client
        self._writing = writing
        self._context = context
        type_info = context.input_type
        self._names = type_info.get_field_names() if isinstance(type_info, RowTypeInfo) else None
        self._operations: list[bytes] = []
        self._size = 0
        self._timer_set = False
        writing.emitter.open()
        #: The future of the in-flight request, or None. The first future only connects to the
        #: server and sends no documents.
        self._sent: Future[list[PermanentFailure] | None] | None = _in_background(client.connect)
        self._set_timer()

    def write(self, value: Any, context: WriteContext) -> None:
        if self._names is not None and isinstance(value, Row) and value._fields is None:
            value = Row(*value)
            value.set_field_names(self._names)
        for request in self._writing.emitter.emit(value, context) or ():
            operation = encoded(request, self._writing.defaults)
            if self._operations and self._size + len(operation) > self._writing.bytes_max:
                self._send()
            self._buffer_operation(operation)
            if len(self._operations) >= self._writing.actions_max:
                self._send()

    def _buffer_operation(self, operation: bytes) -> None:
        self._operations.append(operation)
        self._size += len(operation)
        self._set_timer()

    def _send(self) -> None:
        """Send the buffered operations as soon as the previous bulk request completes."""
        self._await_response()
        operations, self._operations, self._size = self._operations, [], 0
        self._sent = _in_background(lambda: self._client.bulk(operations))
        self._set_timer()

    def _await_response(self) -> None:
        """Wait for the in-flight bulk request and handle its failures.

        Raises:
            OutputError: If the whole request fails, or if a document is rejected and no failure
                handler is set.
        """
        if self._sent is None:
            return
        while not wait([self._sent], 0.05).done:
            pass  # poll, because cancellation can interrupt the thread only between waits
        sent, self._sent = self._sent, None
        for failure in sent.result() or ():
            for request in self._handle(_failed(failure)) or ():
                self._buffer_operation(encoded(request, self._writing.defaults))

    def _handle(self, failed: FailedRequest) -> Iterable[Request] | None:
        if self._writing.failure_handler is not None:
            return self._writing.failure_handler(failed)
        which = "a document" if failed.id is None else f"document {failed.id}"
        document = json.dumps(failed.document, default=str)
        raise OutputError(
            f"{self._client.product} rejected the request to {failed.action} {which} in "
            f"{failed.index}",
            detail=f"{failed.status} {failed.reason}\ndocument: {document:.500}",
            hint="use set_failure_handler() to handle rejected documents",
        )

    def _set_timer(self) -> None:
        """Schedule `_on_timer` if operations are buffered or a request is in flight."""
        if self._timer_set or not (self._operations or self._sent is not None):
            return
        self._timer_set = True
        interval_ms = self._writing.interval_ms
        delay_ms = (
            ERROR_CHECK_INTERVAL_MS if interval_ms is None else max(interval_ms, INTERVAL_MS_MIN)
        )
        self._context.call_later(delay_ms, self._on_timer)

    def _on_timer(self) -> None:
        """Handle a completed bulk request and flush the buffer, without blocking.

        The buffer is sent only if a flush interval is set and no request is in flight.
        """
        self._timer_set = False
        if self._sent is None or self._sent.done():
            self._await_response()
            if self._operations and self._writing.interval_ms is not None:
                self._send()
        self._set_timer()

    def flush(self, end_of_input: bool) -> None:
        """Wait until all documents are written, if the sink flushes on checkpoints.

        At the end of the input, this method always waits.
        """
        if self._writing.flushes or end_of_input:
            self._flush()

    def _flush(self) -> None:
        while self._operations or self._sent is not None:
            if self._operations:
                self._send()
            else:
                self._await_response()

    def close(self) -> None:
        """Abort pending requests. Without checkpointing, try a short final flush first."""
        if not self._context.checkpointed and (self._operations or self._sent is not None):
            self._flush_with_timeout()
        self._client.abort()
        if self._sent is None:
            self._client.close()
        else:
            self._sent.add_done_callback(lambda _: self._client.close())
        self._writing.emitter.close()

    def _flush_with_timeout(self) -> None:
        """Flush the remaining operations on close, aborting after `LAST_FLUSH_S` seconds."""
        abort_timer = threading.Timer(LAST_FLUSH_S, self._client.abort)
        abort_timer.start()
        try:
            self._flush()
        except FlowyarnError as error:
            logger.warning("Failed to write the remaining documents reason=%s", error.message)
        finally:
            abort_timer.cancel()


def _failed(failure: PermanentFailure) -> FailedRequest:
    lines = [json.loads(line, parse_float=exact_number) for line in failure.operation.splitlines()]
    ((action, parameters),) = lines[0].items()
    return FailedRequest(
        action=action,
        index=parameters["_index"],
        id=parameters.get("_id"),
        document=_document(action, lines[1:]),
        status=failure.status,
        reason=reason_of(failure.error),
    )


def _document(action: str, lines: list[dict[str, Any]]) -> dict[str, Any] | None:
    if action == "delete":
        return None
    fields: dict[str, Any] = lines[0]["doc"] if action == "update" else lines[0]
    return fields


def _in_background(work: Callable[[], Any]) -> Future[Any]:
    """Run `work` on a new daemon thread and return its future."""
    future: Future[Any] = Future()

    def run() -> None:
        try:
            before_writing()
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, name="elasticsearch", daemon=True).start()
    return future
