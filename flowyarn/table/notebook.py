"""Tables in notebooks: their rows in a cell, also while a stream still changes them."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Sequence
from html import escape
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.types import Row, RowKind
from flowyarn.records.data_types import RowField
from flowyarn.table.functions.casts import text_of
from flowyarn.table.functions.temporal import UTC

if TYPE_CHECKING:
    from flowyarn.table.table_result import TableResult

#: So many rows are shown.
ROWS_MAX: Final = 20
#: So many rows are remembered, of a stream that runs for days; those that came first are forgotten.
KEPT_MAX: Final = 10_000
#: A stream that is only looked at is read for so long (s), and any table for so many changes.
LOOK_S: Final = 5.0
CHANGES_MAX: Final = 10_000
#: How often a cell is drawn anew (s).
DRAWN_S: Final = 0.5

_NULL: Final = '<td style="opacity: 0.5">NULL</td>'


class Contents:
    """The rows that a table has after some changes. A row that is updated keeps its place.

    Args:
        fields: its columns.
        newest: show the rows that came last: those of a stream. Else the first ones.
    """

    def __init__(self, fields: Sequence[RowField], *, newest: bool = False) -> None:
        self._fields = tuple(fields)
        self._newest = newest
        self._texts: list[Callable[[Any], Any]] = [text_of(one.data_type, UTC) for one in fields]
        #: Place -> the cells of its row; and the places of each row.
        self._rows: dict[int, str] = {}
        self._places: dict[str, list[int]] = {}
        #: The place of a row whose new version comes next.
        self._free: int | None = None
        self._total = 0
        self.changes = 0

    def add(self, row: Row) -> None:
        """Take a change."""
        cells = "".join(
            _NULL if value is None else f"<td>{escape(str(text(value)))}</td>"
            for text, value in zip(self._texts, row, strict=True)
        )
        kind = row.get_row_kind()
        if kind in (RowKind.DELETE, RowKind.UPDATE_BEFORE):
            self._total -= 1
            place = self._remove(cells)
            self._free = place if kind is RowKind.UPDATE_BEFORE else None
        else:
            self._total += 1
            place = self.changes if self._free is None else self._free
            self._free = None
            self._rows[place] = cells
            self._places.setdefault(cells, []).append(place)
            if len(self._rows) > KEPT_MAX:
                self._remove(self._rows[next(iter(self._rows)) if self._newest else place])
        self.changes += 1

    def _remove(self, cells: str) -> int | None:
        """Take a row away; its place, unless it was forgotten."""
        places = self._places.get(cells)
        if places is None:
            return None
        place = places.pop()
        if not places:
            del self._places[cells]
        del self._rows[place]
        return place

    def html(self, goes_on: str = "") -> str:
        """Some rows as a table.

        Args:
            goes_on: what is said of a table of which there is more.
        """
        names = "".join(
            f'<th title="{escape(str(one.data_type))}">{escape(one.name)}</th>'
            for one in self._fields
        )
        places = sorted(self._rows)
        places = places[-ROWS_MAX:] if self._newest else places[:ROWS_MAX]
        shown = "".join(f"<tr>{self._rows[place]}</tr>" for place in places)
        told = f"{self._total} row{'' if self._total == 1 else 's'}"
        if self._total > len(places):
            told = f"the {'last' if self._newest else 'first'} {len(places)} of {told}"
        head = f"<thead><tr>{names}</tr></thead><tbody>{shown}</tbody>"
        return f"<table>{head}</table><small>{escape(told + goes_on)}</small>"


class _Reader:
    """Reads rows on a thread of its own, so that a cell can be drawn while none comes."""

    def __init__(self, contents: Contents, rows: Iterable[Row], most: int | None) -> None:
        self.error: Exception | None = None
        self.lock = threading.Lock()
        self._contents, self._rows, self._most = contents, rows, most
        self._thread = threading.Thread(target=self._run, name="table-in-notebook", daemon=True)
        self._thread.start()

    def ended(self, timeout_s: float | None) -> bool:
        """Wait for the last row, for so long at most (None: as it takes); whether it has come."""
        self._thread.join(timeout_s)
        return not self._thread.is_alive()

    def _run(self) -> None:
        try:
            for row in self._rows:
                with self.lock:
                    self._contents.add(row)
                if self._contents.changes == self._most:
                    return
        except Exception as error:  # the cell shows what a user's function has raised
            self.error = error


def look(result: TableResult) -> str:
    """The rows of a table as HTML: all of them where they end soon, else those that came first.

    Raises:
        FlowyarnError: the query has failed.
    """
    contents = Contents(result.fields)
    reader = _Reader(contents, result.collect(), CHANGES_MAX)
    try:
        # What a batch gives is no result before its end, however long that takes.
        is_over = _look_at_stream(reader, result) if result.with_kinds else reader.ended(None)
    except KeyboardInterrupt:
        _end(result)
        raise
    if reader.error is not None:
        raise reader.error
    if is_over and contents.changes < CHANGES_MAX:
        return contents.html()
    more = "so far; execute() shows how they change" if result.with_kinds else "or more"
    client = result.get_job_client()
    if client is not None and (restarts := client.progress().last_restarts):
        more = f"so far; the job fails, and is started again: {restarts[-1].cause}"
    _end(result)
    with reader.lock:
        return contents.html(f" {more}")


def _look_at_stream(reader: _Reader, result: TableResult) -> bool:
    """Wait for the last row, for LOOK_S from when the job runs: a cluster may have to bring up
    containers first. Whether it has come."""
    client = result.get_job_client()
    until_s: float | None = None
    while not reader.ended(DRAWN_S / 5):
        if until_s is None:
            vertices = client.progress().vertices if client is not None else ()
            if all(vertex.status in ("RUNNING", "FINISHED") for vertex in vertices):
                until_s = time.monotonic() + LOOK_S
        elif time.monotonic() > until_s:
            return False
    return True


def follow(result: TableResult) -> Contents:
    """Show the rows in a notebook's cell, and draw them anew while they change.

    Stopping the cell ends the query. Gives what was shown last.

    Raises:
        FlowyarnError: the query has failed.
    """
    contents = Contents(result.fields, newest=result.with_kinds)
    handle = show(contents, ", it begins")
    reader = _Reader(contents, result.collect(), None)
    began = time.monotonic()
    goes_on = ""
    try:
        while not reader.ended(DRAWN_S):
            with reader.lock:
                drawn = _bundle(contents, f" after {time.monotonic() - began:.0f} s")
            handle.update(drawn, raw=True)
    except KeyboardInterrupt:
        _end(result)
        goes_on = ", stopped"
    with reader.lock:
        handle.update(_bundle(contents, goes_on), raw=True)
    if reader.error is not None and not goes_on:
        raise reader.error
    return contents


def show(contents: Contents, goes_on: str = "") -> Any:
    """Show rows in a notebook's cell; gives what can update them there."""
    from IPython.display import display

    return display(_bundle(contents, goes_on), raw=True, display_id=True)


def _bundle(contents: Contents, goes_on: str) -> dict[str, str]:
    """Rows as notebooks take them, and a word for those that show no HTML."""
    return {"text/html": contents.html(goes_on), "text/plain": f"{contents.changes} changes"}


def _end(result: TableResult) -> None:
    client = result.get_job_client()
    if client is not None:
        client.cancel().result()
