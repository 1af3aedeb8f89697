"""The result modes `table` and `changelog`, which redraw a page of the result in place."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from prompt_toolkit.application import Application
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.input import Input
from prompt_toolkit.input.typeahead import get_typeahead, store_typeahead
from prompt_toolkit.key_binding import KeyBindings, KeyPress, KeyPressEvent
from prompt_toolkit.keys import Keys
from prompt_toolkit.layout import FormattedTextControl, Layout, Window

from flowyarn.common.types import RowKind
from flowyarn.datastream.progress_line import progress_text
from flowyarn.errors import FlowyarnError
from flowyarn.system.text import printable
from flowyarn.table import TableResult, text_table
from flowyarn.tools.sql.queries import cancel_query, query_rows
from flowyarn.tools.sql.terminal.grid import Grid
from flowyarn.tools.sql.terminal.materialized import MaterializedRows

#: The size of the largest result that is printed completely. The view of a larger result stays open
#: for paging, and only its last displayed page is printed.
PRINTED_ROWS_MAX: Final = 1000
_REDRAW_INTERVAL_S: Final = 0.2
_PROGRESS_INTERVAL_S: Final = 0.5
#: The lines other than rows: the header, the bottom border, two status lines and the statement.
_OTHER_LINES: Final = 7
_KEYS: Final = "q quit  Up/Down/PgUp/PgDn/Home/End scroll"


class LiveView:
    """A view of a running query, which reads the query's rows on a background thread.

    Args:
        is_changelog: Whether to show the changes instead of applying them.
        max_rows: The number of rows beyond which the oldest rows are dropped.

    Attributes:
        rows: The retained rows.
        is_complete: Whether all rows of the result have been read.
        error: The error that ended the query, if any.
        is_interrupted: Whether the user pressed Ctrl-C.
        ended_s: The monotonic time at which the query finished or was canceled.
    """

    def __init__(self, result: TableResult, *, is_changelog: bool, max_rows: int) -> None:
        self._result = result
        self._is_changelog = is_changelog
        self._grid = Grid(result, with_kinds=is_changelog)
        self.rows = MaterializedRows(max_rows)
        self.is_complete = False
        self.error: Exception | None = None
        self.is_interrupted = False
        self.ended_s = 0.0
        self._closed = threading.Event()
        self._reader = threading.Thread(target=self._read, name="sql-result", daemon=True)
        self._progress = "STARTING"
        #: The index of the first displayed row. None follows the end of the result.
        self._first_row: int | None = None if result.with_kinds else 0
        self._first_column = 0
        self._pasted: list[KeyPress] = []
        self._application: Application[None] = Application(
            Layout(Window(FormattedTextControl(self._render), always_hide_cursor=True)),
            key_bindings=self._key_bindings(),
            erase_when_done=True,
        )

    def run(self) -> None:
        """Display the view until the query ends or the user quits, and then cancel the query."""
        self._reader.start()
        try:
            self._reader.join(_REDRAW_INTERVAL_S / 2)  # a constant query needs no view
            if not self._is_over():
                threading.Thread(target=self._poll, name="sql-progress", daemon=True).start()
                with _preserved_input(self._application.input, self._pasted):
                    self._application.run(pre_run=self._start)
        except KeyboardInterrupt:
            self._application.renderer.erase()  # a signal during a redraw leaves the cursor hidden
            raise
        finally:
            self._close()

    def _close(self) -> None:
        self._closed.set()
        try:
            if self._reader.is_alive() and not self.is_complete and self.error is None:
                cancel_query(self._result.get_job_client())
        except FlowyarnError as error:
            self.error = FlowyarnError(
                "cannot cancel the query",
                detail=error.message,
                hint="the job may still be running; check with SHOW JOBS",
            )
        else:
            self._reader.join()

    def final_lines(self) -> list[str]:
        """Return the table that remains in the scrollback."""
        is_whole = len(self.rows) <= PRINTED_ROWS_MAX
        start, rows = self.rows.page(0, PRINTED_ROWS_MAX) if is_whole else self._page()
        lines = list(self._grid.tables(rows, self._application.output.get_size().columns))
        return lines if is_whole else [*lines, self._position(start, len(rows))]

    # ------------------------------------------------------------------------- background threads

    def _read(self) -> None:
        try:
            with query_rows(self._result) as rows:
                for row in rows:
                    if self._closed.is_set():
                        return
                    kind = RowKind.INSERT if self._is_changelog else row.get_row_kind()
                    self.rows.apply(kind, self._grid.cells(row))
                self.rows.finish()
                self.is_complete = True
        except Exception as error:
            if not self._closed.is_set():
                self.error = error
        finally:
            self.ended_s = time.monotonic()

    def _poll(self) -> None:
        client, progress = self._result.get_job_client(), self._result._progress
        text_of = progress_text if progress is None else progress.text
        while client is not None and not self.is_complete:
            with suppress(FlowyarnError):  # the reader reports the error
                self._progress = printable(text_of(client.progress()))
            if self._closed.wait(_PROGRESS_INTERVAL_S):
                return

    # ------------------------------------------------------------------------------------ display

    def _start(self) -> None:
        self._application.create_background_task(self._redraw())

    async def _redraw(self) -> None:
        while not self._is_over():
            self.rows.tick()
            self._application.invalidate()
            await asyncio.sleep(_REDRAW_INTERVAL_S)
        self._quit()

    def _is_over(self) -> bool:
        return self.error is not None or (self.is_complete and len(self.rows) <= PRINTED_ROWS_MAX)

    def _page_size(self) -> int:
        return max(1, self._application.output.get_size().rows - _OTHER_LINES)

    def _page(self) -> tuple[int, list[list[str]]]:
        return self.rows.page(self._first_row, self._page_size())

    def _position(self, start: int, count: int) -> str:
        total = max(len(self.rows), start + count)
        if count < total:
            return f"Rows {start + 1}-{start + count} of {total}"
        return f"{total} row{'' if total == 1 else 's'}"

    def _render(self) -> StyleAndTextTuples:
        width = self._application.output.get_size().columns
        start, rows = self._page()
        self._grid.widen(rows)
        layout = self._grid.layout(width, self._first_column)
        position, keys = self._position(start, len(rows)), _KEYS
        if self.rows.has_dropped:
            position += " (oldest dropped)"
        if len(layout) < len(self._grid.names):
            position += f", columns {min(layout) + 1}-{max(layout) + 1} of {len(self._grid.names)}"
            keys += "  Left/Right columns"
        status = f"{position}  {'FINISHED' if self.is_complete else self._progress}"
        return [
            ("", "\n".join([*self._grid.table(rows, layout), ""])),
            ("bold", text_table.truncate(status, width) + "\n"),
            ("ansibrightblack", text_table.truncate(keys, width)),
        ]

    # --------------------------------------------------------------------------------------- keys

    def _key_bindings(self) -> KeyBindings:
        actions: dict[tuple[str, ...], Callable[[], None]] = {
            ("q", "Q"): self._quit,
            (Keys.ControlC, Keys.SIGINT): self._interrupt,
            (Keys.Up,): lambda: self._scroll(-1),
            (Keys.Down,): lambda: self._scroll(1),
            (Keys.PageUp, "p"): lambda: self._scroll(-self._page_size()),
            (Keys.PageDown, "n", " "): lambda: self._scroll(self._page_size()),
            (Keys.Home, "g"): lambda: self._jump(0),
            (Keys.End, "G", "l"): lambda: self._jump(None),
            (Keys.Left,): lambda: self._scroll_columns(-1),
            (Keys.Right,): lambda: self._scroll_columns(1),
        }
        bindings = KeyBindings()
        for keys, action in actions.items():
            for key in keys:
                bindings.add(key)(_handler(action))

        @bindings.add(Keys.BracketedPaste)
        def _keep_for_prompt(event: KeyPressEvent) -> None:
            self._pasted += event.key_sequence

        return bindings

    def _quit(self) -> None:
        if not self._application.is_done:
            self._application.exit()

    def _interrupt(self) -> None:
        self.is_interrupted = True
        self._quit()

    def _jump(self, first_row: int | None) -> None:
        self._first_row = first_row

    def _scroll(self, distance: int) -> None:
        last_start = max(0, len(self.rows) - self._page_size())
        start = last_start if self._first_row is None else min(self._first_row, last_start)
        is_at_end = distance > 0 and start + distance >= last_start
        self._first_row = None if is_at_end else max(0, start + distance)

    def _scroll_columns(self, distance: int) -> None:
        width = self._application.output.get_size().columns
        last_column = max(self._grid.layout(width, self._first_column))
        if distance < 0 or last_column + 1 < len(self._grid.names):
            self._first_column = max(0, self._first_column + distance)


def _handler(action: Callable[[], None]) -> Callable[[KeyPressEvent], None]:
    return lambda event: action()


@contextmanager
def _preserved_input(terminal: Input, pasted: list[KeyPress]) -> Iterator[None]:
    """Pass the pending input and `pasted` to the next prompt instead of to the view.

    Without bracketed paste, the statements that follow a pasted query arrive as key presses.
    """
    pending = get_typeahead(terminal)
    with terminal.raw_mode():
        while keys := terminal.read_keys():
            pending += keys
    if [key.data for key in pending] in (["q"], ["Q"]):  # typed while the job was starting
        store_typeahead(terminal, pending)
        pending = []
    try:
        yield
    finally:
        store_typeahead(terminal, [*pending, *pasted, *get_typeahead(terminal)])
