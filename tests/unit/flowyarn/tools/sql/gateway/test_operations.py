"""Tests for SQL gateway operations under cancellation and duplicate requests."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from deadline import DEADLINE_S

from flowyarn.common.types import Row
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table import TableResult
from flowyarn.tools.sql.gateway.operations import CANCELED, CLOSED, Operation

FIELDS = [RowField("n", DataTypes.INT())]


def test_statement_canceled_while_queued_is_not_executed() -> None:
    before, ran = threading.Event(), threading.Event()

    def execute() -> TableResult:
        ran.set()
        return TableResult()

    operation = Operation(execute, is_query=False, after=before)
    operation.end(CANCELED)
    before.set()
    assert operation.executed.wait(DEADLINE_S), "the next statement must be able to start"
    assert not ran.is_set()
    assert operation.status == CANCELED


def test_concurrent_requests_for_same_page_get_same_result() -> None:
    """A client may retry a slow request."""
    goes_on = threading.Event()

    def rows():
        goes_on.wait()
        yield Row(1)
        gone_on.wait()
        yield Row(2)

    gone_on = threading.Event()
    operation = Operation(lambda: TableResult(FIELDS, rows()), is_query=True)
    with ThreadPoolExecutor(2) as threads:
        futures = [threads.submit(operation.page, 0) for _ in range(2)]
        goes_on.set()
        first, second = (future.result(DEADLINE_S) for future in futures)
    assert first is second
    gone_on.set()


def test_fetching_page_of_closed_query_raises() -> None:
    operation = Operation(
        lambda: TableResult(FIELDS, iter(Row(n) for n in range(9))), is_query=True
    )
    assert operation.page(0).fields is not None
    operation.end(CLOSED)
    with pytest.raises(SqlError, match="closed before it completed"):
        operation.page(1)


def test_waiting_for_a_statement_raises_an_error_when_it_is_canceled() -> None:
    never = threading.Event()
    operation = Operation(TableResult, is_query=False, after=never)
    with ThreadPoolExecutor(1) as threads:
        waits = threads.submit(operation.wait)
        operation.end(CANCELED)
        with pytest.raises(SqlError, match="cancel"):
            waits.result(DEADLINE_S)
    never.set()
