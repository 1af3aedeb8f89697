"""Tests for rendering tables in notebook cells."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.common.completable_future import CompletableFuture
from flowyarn.common.types import Row, RowKind
from flowyarn.errors import JobCancelledError
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table import EnvironmentSettings, TableEnvironment, TableResult
from flowyarn.table.notebook import RETAINED_ROWS_MAX, ROWS_MAX, Contents, preview

FIELDS = [RowField("word", DataTypes.STRING()), RowField("count", DataTypes.BIGINT())]


def change(kind: RowKind, *values: object) -> Row:
    row = Row(*values)
    row.set_row_kind(kind)
    return row


def test_result_preview_shows_the_rows_that_remain_after_applying_the_changelog() -> None:
    contents = Contents(FIELDS)
    for row in (
        change(RowKind.INSERT, "a", 1),
        change(RowKind.INSERT, "<b>", None),
        change(RowKind.UPDATE_BEFORE, "a", 1),
        change(RowKind.UPDATE_AFTER, "a", 2),
    ):
        contents.add(row)
    html = contents.html(" so far")
    assert "<td>a</td><td>2</td>" in html and "<td>1</td>" not in html
    assert "&lt;b&gt;" in html and "NULL" in html
    assert html.endswith("<small>2 rows so far</small>")


def test_result_preview_shows_only_the_first_rows_and_the_total_row_count() -> None:
    contents = Contents(FIELDS)
    for n in range(50):
        contents.add(Row("same", n // 40))
    html = contents.html()
    assert html.count("<tr><td>") == ROWS_MAX
    assert "the first 20 of 50 rows" in html


def test_table_html_repr_contains_rows() -> None:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    html = tables.sql_query("SELECT * FROM (VALUES ('x', 7)) AS t (name, n)")._repr_html_()
    assert "<td>x</td><td>7</td>" in html and "1 row<" in html


def test_updated_row_keeps_its_position() -> None:
    contents = Contents(FIELDS, newest=True)
    for word in "abc":
        contents.add(change(RowKind.INSERT, word, 1))
    contents.add(change(RowKind.UPDATE_BEFORE, "a", 1))
    contents.add(change(RowKind.UPDATE_AFTER, "a", 2))
    html = contents.html()
    assert html.index("<td>a</td><td>2</td>") < html.index("<td>b</td>") < html.index("<td>c</td>")


def test_result_preview_shows_rows_in_arrival_order() -> None:
    contents = Contents(FIELDS)
    for word in "aba":
        contents.add(Row(word, 1))
    assert [part[0] for part in contents.html().split("<tr><td>")[1:]] == ["a", "b", "a"]


def test_streaming_preview_keeps_only_the_newest_rows() -> None:
    contents = Contents(FIELDS, newest=True)
    for n in range(RETAINED_ROWS_MAX + 5):
        contents.add(Row("word", n))
    contents.add(change(RowKind.DELETE, "word", 0))  # already evicted
    html = contents.html()
    assert f"<td>{RETAINED_ROWS_MAX + 4}</td>" in html and "<td>7</td>" not in html
    assert f"the last 20 of {RETAINED_ROWS_MAX + 4} rows" in html


def test_interrupting_cell_cancels_query(monkeypatch: pytest.MonkeyPatch) -> None:
    tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    tables.execute_sql("CREATE TABLE endless (n INT) WITH ('connector' = 'datagen')")
    result = tables.sql_query("SELECT n FROM endless").execute()

    def interrupted(self: object, timeout_s: float) -> bool:
        raise KeyboardInterrupt

    monkeypatch.setattr("flowyarn.table.notebook._Reader.ended", interrupted)
    with pytest.raises(KeyboardInterrupt):
        preview(result)
    client = result.get_job_client()
    assert client is not None
    with pytest.raises(JobCancelledError):
        client.get_job_execution_result().result(DEADLINE_S)


def test_streaming_preview_waits_until_job_is_running(monkeypatch: pytest.MonkeyPatch) -> None:
    """A table must not appear empty while its containers are starting or its job is failing."""
    monkeypatch.setattr("flowyarn.table.notebook.PREVIEW_S", 0)
    statuses = iter(["CREATED", "DEPLOYING", "RUNNING"])

    class Client:
        def progress(self) -> SimpleNamespace:
            vertices = [SimpleNamespace(status=next(statuses, "RUNNING"))]
            restarts = [SimpleNamespace(cause="a disk is full")]
            return SimpleNamespace(vertices=vertices, last_restarts=restarts)

        def cancel(self) -> CompletableFuture[None]:
            return CompletableFuture.completed(None)

    def rows() -> Iterator[Row]:
        yield Row("a", 1)
        threading.Event().wait()

    client: Any = Client()
    html = preview(TableResult(FIELDS, rows(), client, with_kinds=True))
    assert "<td>a</td>" in html and next(statuses, None) is None
    assert "the job failed and is being restarted: a disk is full" in html
