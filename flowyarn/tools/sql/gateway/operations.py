"""Gateway operations, which run a statement and buffer its rows until they are fetched."""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from msgspec import Struct

from flowyarn.common.job_client import JobClient
from flowyarn.common.types import Row
from flowyarn.config.check import without_secrets
from flowyarn.errors import FlowyarnError, SqlError
from flowyarn.records.data_types import RowField
from flowyarn.table import TableResult
from flowyarn.tools.sql.gateway.values import TEXT

logger = logging.getLogger(__name__)

#: The maximum number of rows in one page of a query result, and in the buffer for the next page. If
#: a client stops fetching pages, the buffer fills up and backpressures the job.
PAGE_ROWS: Final = 5_000
#: The time in seconds that a fetch request waits for result rows (long polling). Clients that poll
#: in a tight loop then receive fewer empty pages.
PAGE_WAIT_S: Final = 0.5

RUNNING, FINISHED, ERROR, CANCELED, CLOSED = "RUNNING", "FINISHED", "ERROR", "CANCELED", "CLOSED"


class Page(Struct, frozen=True):
    """One page of a statement's result.

    Attributes:
        fields: The columns, or None if the result is not available yet.
        rows: The rows, in order.
        is_last: Whether this page marks the end of the result. The last page has no rows.
        is_query: Whether the statement is a query.
        job_id: The ID of the statement's job, or None if there is no job.
    """

    fields: tuple[RowField, ...] | None
    rows: tuple[Row, ...] = ()
    is_last: bool = False
    is_query: bool = False
    job_id: str | None = None


class Operation:
    """A SQL statement that the gateway runs on a dedicated thread.

    Args:
        execute: The function that executes the statement.
        is_query: Whether the statement is a query that returns the rows of a table.
        after: The `executed` event of the session's previous statement. This operation waits for
            it, because a client may send the next statement before a SET has completed.

    Attributes:
        executed: Set when the statement has been executed or has failed. Rows may still arrive
            afterward.
    """

    def __init__(
        self,
        execute: Callable[[], TableResult],
        *,
        is_query: bool,
        after: threading.Event | None = None,
    ) -> None:
        self._execute = execute
        self._is_query = is_query
        self._after = after
        self.executed = threading.Event()
        self._changed = threading.Condition()
        self._status = RUNNING
        self._error: FlowyarnError | None = None
        self._fields: tuple[RowField, ...] | None = None
        self._client: JobClient | None = None
        self._rows: deque[Row] = deque()
        self._complete = False
        #: The most recently fetched page of result rows and its number, cached because a client may
        #: request the same page again.
        self._page = Page(None)
        self._number = -1
        threading.Thread(target=self._run, name="sql-operation", daemon=True).start()

    @property
    def status(self) -> str:
        """The status as in Flink: FINISHED once a result exists, even if rows are still
        arriving.
        """
        return self._status

    def page(self, number: int) -> Page:
        """Return the page of result rows with this number.

        `number` must identify the next page or the most recently returned page. The call waits
        briefly for rows. If the result is not available yet, it returns a placeholder, and the
        client must request the same number again.

        Raises:
            SqlError: If the page does not exist or is no longer available, or the statement was
                canceled.
            FlowyarnError: If the statement failed.
        """
        with self._changed:
            if number == self._number + 1:
                self._changed.wait_for(lambda: self._rows or self._complete, PAGE_WAIT_S)
            # The requested result page is cached if the client is retrying. A concurrent duplicate
            # request may also have fetched it during the wait above.
            if number == self._number:
                return self._page
            if number != self._number + 1 or self._page.is_last:
                raise SqlError(
                    f"page {number} of this result does not exist or is no longer available"
                )
            self._raise_if_ended()
            if self._error is not None:
                raise self._error
            if self._fields is None:
                return Page(None)
            is_last = self._complete and not self._rows
            row_count = min(len(self._rows), PAGE_ROWS)
            rows = tuple(self._rows.popleft() for _ in range(row_count))
            job_id = str(self._client.get_job_id()) if self._client else None
            self._page = Page(self._fields, rows, is_last, self._is_query, job_id)
            self._number = number
            self._changed.notify_all()
            return self._page

    def wait(self) -> None:
        """Wait for the statement to complete.

        Raises:
            FlowyarnError: If the statement failed or was canceled.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._complete or self._is_ended)
            self._raise_if_ended()
            if self._error is not None:
                raise self._error

    def end(self, status: str) -> None:
        """Cancel or close the operation. A query's job is canceled, but an INSERT job continues."""
        with self._changed:
            if not self._complete or status == CLOSED:
                self._status = status
            client = None if self._complete else self._client
            self._changed.notify_all()
        if client is not None and self._is_query:
            with suppress(FlowyarnError):  # the job may have terminated already
                client.cancel().result()

    # ---------------------------------------------------------------------------- operation thread

    def _run(self) -> None:
        error: FlowyarnError | None = None
        try:
            try:
                if self._after is not None:
                    self._after.wait()
                # Do not start a statement that was canceled in the meantime.
                result = None if self._is_ended else self._execute()
            finally:
                self.executed.set()
            if result is not None:
                self._buffer_result(result)
        except FlowyarnError as raised:
            error = raised
        except Exception as raised:  # user code may raise anything; report it to the client
            logger.exception("Statement execution failed")
            error = SqlError(f"the statement failed: {type(raised).__name__}: {raised}")
        if error is not None:  # mask secrets, because the error may quote a URL or the statement
            error.message = without_secrets(error.message)
            error.detail = error.detail and without_secrets(error.detail)
        with self._changed:
            if error is not None and not self._is_ended:
                self._status, self._error = ERROR, error
            self._complete = True
            self._changed.notify_all()

    @property
    def _is_ended(self) -> bool:
        """Whether the operation was canceled or closed."""
        return self._status in (CANCELED, CLOSED)

    def _raise_if_ended(self) -> None:
        """Raise `SqlError` if the operation was canceled or closed.

        The client could otherwise mistake a partial result for a complete one.
        """
        if self._is_ended:
            raise SqlError(f"the statement was {self._status.lower()} before it completed")

    def _buffer_result(self, result: TableResult) -> None:
        """Buffer the statement's result, which is its rows, its job ID or "OK"."""
        client, fields, rows = result.get_job_client(), result.fields, result.collect()
        with self._changed:
            self._client = client
            if not fields and client is not None:
                fields = (RowField("job id", TEXT),)
                self._rows.append(Row(str(client.get_job_id())))
            elif not fields:
                fields = (RowField("result", TEXT),)
                self._rows.append(Row("OK"))
            self._fields = fields
            is_unwanted = self._is_ended
            if not is_unwanted:
                self._status = FINISHED
            self._changed.notify_all()
        if is_unwanted and client is not None and self._is_query:
            client.cancel().result()
        for row in rows if result.fields else ():
            with self._changed:
                self._changed.wait_for(lambda: len(self._rows) < PAGE_ROWS or self._is_ended)
                if self._is_ended:
                    return
                self._rows.append(row)
                if len(self._rows) in (1, PAGE_ROWS):
                    self._changed.notify_all()
