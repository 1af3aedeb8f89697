"""A statement that runs, and its rows until they are fetched."""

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

#: Rows of a page, and those that wait beside it: a client that pauses holds the job up.
PAGE_ROWS: Final = 5_000
#: A page is waited for so long (s), so that clients which ask at once again do not do so in vain.
PAGE_WAIT_S: Final = 0.5

RUNNING, FINISHED, ERROR, CANCELED, CLOSED = "RUNNING", "FINISHED", "ERROR", "CANCELED", "CLOSED"


class Page(Struct, frozen=True):
    """Some rows of a result.

    Attributes:
        fields: the columns; None: the statement has not begun to give anything.
        rows: in their order.
        is_last: there are no rows any more, nor in it.
        is_query: they are those of a query.
        job_id: of the job behind the statement; None: there is none.
    """

    fields: tuple[RowField, ...] | None
    rows: tuple[Row, ...] = ()
    is_last: bool = False
    is_query: bool = False
    job_id: str | None = None


class Operation:
    """One statement, on a thread of its own.

    Args:
        execute: carries it out.
        is_query: it gives the rows of a table.
        after: the statement before it in its session, which has to be carried out first: clients do
            not wait for a SET.

    Attributes:
        carried_out: set when it was, or has failed; its rows may still come.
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
        self.carried_out = threading.Event()
        self._changed = threading.Condition()
        self._status = RUNNING
        self._error: FlowyarnError | None = None
        self._fields: tuple[RowField, ...] | None = None
        self._client: JobClient | None = None
        self._rows: deque[Row] = deque()
        self._complete = False
        #: The last page, and its number: a client may ask for it again.
        self._page = Page(None)
        self._number = -1
        threading.Thread(target=self._run, name="sql-operation", daemon=True).start()

    @property
    def status(self) -> str:
        """As Flink calls it: FINISHED as soon as there is a result, however long its rows take."""
        return self._status

    def page(self, number: int) -> Page:
        """A page of the result: the next one, or the last one again.

        Waits a moment for its rows. What it tells before the statement gives anything is no page.

        Raises:
            SqlError: there is no such page, or not any more; or the statement was cancelled.
            FlowyarnError: the statement has failed.
        """
        with self._changed:
            if number == self._number + 1:
                self._changed.wait_for(lambda: self._rows or self._complete, PAGE_WAIT_S)
            # Another request may have taken the page meanwhile: a client that asks twice.
            if number == self._number:
                return self._page
            if number != self._number + 1 or self._page.is_last:
                raise SqlError(f"there is no page {number} of this result, or not any more")
            self._refuse_ended()
            if self._error is not None:
                raise self._error
            if self._fields is None:
                return Page(None)
            is_last = self._complete and not self._rows
            taken = min(len(self._rows), PAGE_ROWS)
            rows = tuple(self._rows.popleft() for _ in range(taken))
            job_id = str(self._client.get_job_id()) if self._client else None
            self._page = Page(self._fields, rows, is_last, self._is_query, job_id)
            self._number = number
            self._changed.notify_all()
            return self._page

    def wait(self) -> None:
        """Wait until the statement is through.

        Raises:
            FlowyarnError: it has failed, or was cancelled.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._complete or self._is_ended)
            self._refuse_ended()
            if self._error is not None:
                raise self._error

    def end(self, status: str) -> None:
        """Cancel it, or close it: a query's job ends with it, one that writes tables goes on."""
        with self._changed:
            if not self._complete or status == CLOSED:
                self._status = status
            client = None if self._complete else self._client
            self._changed.notify_all()
        if client is not None and self._is_query:
            with suppress(FlowyarnError):  # the job may be over by itself
                client.cancel().result()

    # ------------------------------------------------------------------------------- its thread

    def _run(self) -> None:
        error: FlowyarnError | None = None
        try:
            try:
                if self._after is not None:
                    self._after.wait()
                # Who has cancelled it meanwhile does not want it to begin.
                result = None if self._is_ended else self._execute()
            finally:
                self.carried_out.set()
            if result is not None:
                self._take(result)
        except FlowyarnError as raised:
            error = raised
        except Exception as raised:  # user's code may raise anything; the client gets the error
            logger.exception("a statement failed")
            error = SqlError(f"the statement failed: {type(raised).__name__}: {raised}")
        if error is not None:  # it may quote a URL or a line of the statement
            error.message = without_secrets(error.message)
            error.detail = error.detail and without_secrets(error.detail)
        with self._changed:
            if error is not None and not self._is_ended:
                self._status, self._error = ERROR, error
            self._complete = True
            self._changed.notify_all()

    @property
    def _is_ended(self) -> bool:
        """Whether nobody wants it any more."""
        return self._status in (CANCELED, CLOSED)

    def _refuse_ended(self) -> None:
        """Rows of a cancelled statement must not be taken for all of them."""
        if self._is_ended:
            raise SqlError(f"the statement was {self._status.lower()} before its end")

    def _take(self, result: TableResult) -> None:
        """Take over what a statement gives: rows, a job's id, or that it is done."""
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
