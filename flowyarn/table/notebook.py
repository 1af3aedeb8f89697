"""Display of tables in notebook cells, with live updates for streaming queries."""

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

#: Maximum number of rows to display.
ROWS_MAX: Final = 20
#: Maximum number of rows to retain. For a long-running stream, the oldest rows are evicted.
RETAINED_ROWS_MAX: Final = 10_000
#: Preview limits: seconds to read a stream, and number of changes to read from any table.
PREVIEW_S: Final = 5.0
CHANGES_MAX: Final = 10_000
#: Interval between redraws of a cell, in seconds.
REDRAW_INTERVAL_S: Final = 0.5

_NULL: Final = '<td style="opacity: 0.5">NULL</td>'


class Contents:
    """The materialized rows of a changelog. An updated row keeps its position.

    Args:
        fields: The columns of the table.
        newest: Whether to display the last rows, as for a stream, instead of the first rows.
    """

    def __init__(self, fields: Sequence[RowField], *, newest: bool = False) -> None:
        self._fields = tuple(fields)
        self._newest = newest
        self._formatters: list[Callable[[Any], Any]] = [
            text_of(field.data_type, UTC) for field in fields
        ]
        #: The HTML cells of the row at each position, and the reverse mapping.
        self._rows: dict[int, str] = {}
        self._places: dict[str, list[int]] = {}
        #: The position freed by an UPDATE_BEFORE, which the row's new version reuses.
        self._free: int | None = None
        self._total = 0
        self.changes = 0

    def add(self, row: Row) -> None:
        """Apply a changelog row."""
        cells = "".join(
            _NULL if value is None else f"<td>{escape(str(text(value)))}</td>"
            for text, value in zip(self._formatters, row, strict=True)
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
            if len(self._rows) > RETAINED_ROWS_MAX:
                self._remove(self._rows[next(iter(self._rows)) if self._newest else place])
        self.changes += 1

    def _remove(self, cells: str) -> int | None:
        """Remove a row and return its position, or None if the row was already evicted."""
        places = self._places.get(cells)
        if places is None:
            return None
        place = places.pop()
        if not places:
            del self._places[cells]
        del self._rows[place]
        return place

    def html(self, suffix: str = "") -> str:
        """Render up to `ROWS_MAX` rows as an HTML table.

        Args:
            suffix: A suffix for the row count that indicates an incomplete result.
        """
        names = "".join(
            f'<th title="{escape(str(field.data_type))}">{escape(field.name)}</th>'
            for field in self._fields
        )
        places = sorted(self._rows)
        places = places[-ROWS_MAX:] if self._newest else places[:ROWS_MAX]
        body = "".join(f"<tr>{self._rows[place]}</tr>" for place in places)
        caption = f"{self._total} row{'' if self._total == 1 else 's'}"
        if self._total > len(places):
            caption = f"the {'last' if self._newest else 'first'} {len(places)} of {caption}"
        head = f"<thead><tr>{names}</tr></thead><tbody>{body}</tbody>"
        return f"<table>{head}</table><small>{escape(caption + suffix)}</small>"


class _Reader:
    """Background row reader that lets a cell be redrawn while no rows arrive."""

    def __init__(self, contents: Contents, rows: Iterable[Row], max_changes: int | None) -> None:
        self.error: Exception | None = None
        self.lock = threading.Lock()
        self._contents, self._rows, self._max_changes = contents, rows, max_changes
        self._thread = threading.Thread(target=self._run, name="table-in-notebook", daemon=True)
        self._thread.start()

    def ended(self, timeout_s: float | None) -> bool:
        """Wait up to `timeout_s` (indefinitely if None) and return whether reading has finished."""
        self._thread.join(timeout_s)
        return not self._thread.is_alive()

    def _run(self) -> None:
        try:
            for row in self._rows:
                with self.lock:
                    self._contents.add(row)
                if self._contents.changes == self._max_changes:
                    return
        except Exception as error:  # The cell displays errors from user functions.
            self.error = error


def preview(result: TableResult) -> str:
    """Return an HTML preview of a result, truncated if a time or size limit is reached.

    Raises:
        FlowyarnError: If the query fails.
    """
    contents = Contents(result.fields)
    reader = _Reader(contents, result.collect(), CHANGES_MAX)
    try:
        # The time limit applies only to streaming queries. Wait for a batch query without a
        # timeout.
        is_over = _preview_stream(reader, result) if result.with_kinds else reader.ended(None)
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
        more = f"so far; the job failed and is being restarted: {restarts[-1].cause}"
    _end(result)
    with reader.lock:
        return contents.html(f" {more}")


def _preview_stream(reader: _Reader, result: TableResult) -> bool:
    """Wait up to `PREVIEW_S` for the last row and return whether reading has finished.

    The timeout starts once the job is running, because a cluster may have to start containers
    first.
    """
    client = result.get_job_client()
    until_s: float | None = None
    while not reader.ended(REDRAW_INTERVAL_S / 5):
        if until_s is None:
            vertices = client.progress().vertices if client is not None else ()
            if all(vertex.status in ("RUNNING", "FINISHED") for vertex in vertices):
                until_s = time.monotonic() + PREVIEW_S
        elif time.monotonic() > until_s:
            return False
    return True


def follow(result: TableResult) -> Contents:
    """Display the rows in a notebook cell and redraw them as they change.

    Interrupting the cell cancels the query.

    Returns:
        The contents that were displayed last.

    Raises:
        FlowyarnError: If the query fails.
    """
    contents = Contents(result.fields, newest=result.with_kinds)
    handle = show(contents, ", starting")
    reader = _Reader(contents, result.collect(), None)
    start_s = time.monotonic()
    suffix = ""
    try:
        while not reader.ended(REDRAW_INTERVAL_S):
            with reader.lock:
                bundle = _bundle(contents, f" after {time.monotonic() - start_s:.0f} s")
            handle.update(bundle, raw=True)
    except KeyboardInterrupt:
        _end(result)
        suffix = ", stopped"
    with reader.lock:
        handle.update(_bundle(contents, suffix), raw=True)
    if reader.error is not None and not suffix:
        raise reader.error
    return contents


def show(contents: Contents, suffix: str = "") -> Any:
    """Display rows in a notebook cell and return the display handle for updating them."""
    from IPython.display import display

    return display(_bundle(contents, suffix), raw=True, display_id=True)


def _bundle(contents: Contents, suffix: str) -> dict[str, str]:
    """Return a MIME bundle with the rows as HTML and a plain-text fallback."""
    return {"text/html": contents.html(suffix), "text/plain": f"{contents.changes} changes"}


def _end(result: TableResult) -> None:
    client = result.get_job_client()
    if client is not None:
        client.cancel().result()
