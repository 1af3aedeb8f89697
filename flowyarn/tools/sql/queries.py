"""Reading and canceling the queries of the SQL client."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import islice

from flowyarn.common.job_client import JobClient
from flowyarn.common.types import Row
from flowyarn.errors import ClusterUnreachableError, FlowyarnError
from flowyarn.table import TableResult


@contextmanager
def query_rows(result: TableResult) -> Iterator[Iterator[Row]]:
    """Provide the rows of a result up to its LIMIT, and cancel its job after the `with` block."""
    with ExitStack() as cleanup:
        rows = cleanup.enter_context(result.collect())
        # Closing the iterator first would suspend an embedded job and retain its checkpoints.
        cleanup.callback(lambda: None if rows._ended else cancel_query(result.get_job_client()))
        try:
            yield islice(rows, result._row_limit)
        except ClusterUnreachableError:
            cleanup.pop_all()  # canceling would fail too, and replace this error
            raise


def cancel_query(client: JobClient | None) -> None:
    """Cancel the job of a query if it is still running."""
    if client is None or client.get_job_status().result().is_terminal_state():
        return
    try:
        client.cancel().result()
    except FlowyarnError:
        if not client.get_job_status().result().is_terminal_state():
            raise
