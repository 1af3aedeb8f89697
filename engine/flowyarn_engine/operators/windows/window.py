"""Storage for tumbling and sliding windows, which end for all keys at the same time.

One window object holds the contents of all keys. See `aligned.py`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from flowyarn.datastream.windows import TimeWindow
from flowyarn_engine.operators.functions.function_operator import CHUNK_ROWS_MAX
from flowyarn_engine.operators.windows.restored import FIRED, OPEN
from flowyarn_engine.state.table import StateTable

if TYPE_CHECKING:
    from flowyarn_engine.operators.windows.dense import DenseWindow
    from flowyarn_engine.operators.windows.panes import PanedWindow
    from flowyarn_engine.state.backends import KeyedStateBackend


class AlignedTables:
    """The open and fired tumbling or sliding windows of an operator.

    Args:
        backend: The state backend that stores the windows' state tables.
        size_ms: The window size.
        count: The number of state tables per window.
        type_text: The type description of the state tables. See `restored.type_of_tables`.

    Attributes:
        open: The windows that have yet to fire, by start time.
        fired: The fired windows that are retained for late records, by start time. A window is in
            both `open` and `fired` only if it was restored from several subtasks. Each key is then
            in only one of the two.
    """

    def __init__(
        self, backend: KeyedStateBackend, size_ms: int, count: int, type_text: str
    ) -> None:
        self.backend = backend
        self.size_ms = size_ms
        self.count = count
        self.type = type_text
        self.open: dict[int, AlignedWindow] = {}
        self.fired: dict[int, AlignedWindow] = {}

    def window(self, start: int, name: str = OPEN) -> AlignedWindow:
        """Return the window that begins at `start`, creating it if necessary."""
        windows = self.open if name == OPEN else self.fired
        if start not in windows:
            windows[start] = AlignedWindow(self, name, start)
        return windows[start]

    def reopen(self, start: int, keys: Iterable[Any]) -> None:
        """Move the contents of `keys` from a fired window back to the open window.

        A restore resets the watermark, so a window that has already fired can receive records that
        are not late.
        """
        tables = zip(self.fired[start].tables, self.window(start).tables, strict=True)
        for fired, window in tables:
            for key in dict.fromkeys(keys):
                value = fired.get(key)
                if value is not None:
                    fired.delete(key)
                    window.put(key, value)

    def keep(self, start: int) -> None:
        """Retain a fired window for late records."""
        window = self.open.pop(start)
        retained = self.fired.setdefault(start, window)
        if retained is window:
            window.keep()
            return
        for fired_table, table in zip(retained.tables, window.tables, strict=True):
            for keys in table.key_chunks(CHUNK_ROWS_MAX):
                fired_table.put_all({key: table.get(key) for key in keys})
        window.drop()


class AlignedWindow:
    """One time window with the contents of all keys.

    The contents are stored in state tables. They may initially be held in a faster form instead: in
    arrays (`DenseWindow`) or in shared time slices (`PanedWindow`).

    Attributes:
        name: The base name of the state tables, `OPEN` or `FIRED`.
        window: The time window.
        dense: The `DenseWindow` or `PanedWindow` that holds the contents, otherwise None.
    """

    __slots__ = ("_tables", "_windows", "dense", "name", "window")

    def __init__(self, windows: AlignedTables, name: str, start: int) -> None:
        self._windows = windows
        self._tables: list[StateTable] = []
        self.name = name
        self.window = TimeWindow(start, start + windows.size_ms)
        self.dense: DenseWindow | PanedWindow | None = None

    def _names(self, name: str) -> list[str]:
        return [f"{name}/{index}" for index in range(self._windows.count)]

    @property
    def tables(self) -> list[StateTable]:
        """The state tables that hold the window's contents by key.

        The first access permanently moves any contents held in arrays or panes (`dense`) into these
        tables.
        """
        if not self._tables:
            backend, start = self._windows.backend, self.window.start
            self._tables = [backend.namespace(name, start) for name in self._names(self.name)]
            for table in self._tables:
                table.type = table.type or self._windows.type
            dense, self.dense = self.dense, None
            if dense:  # may be empty if the arrays rejected the window's first records
                for table, entries in zip(self._tables, dense.tables(), strict=True):
                    table.put_all(entries)
        return self._tables

    def keep(self) -> None:
        """Mark the window as fired and retain it for late records."""
        if self.dense is None:
            for table, name in zip(self.tables, self._names(FIRED), strict=True):
                self._windows.backend.rename_namespace(table.name, self.window.start, name)
        self.name = FIRED

    def drop(self) -> None:
        """Delete the window's state."""
        if self.dense is None:
            for table in self.tables:
                self._windows.backend.drop_namespace(table.name, self.window.start)
