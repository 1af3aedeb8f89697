"""Storage for aligned windows, each with the contents of all keys. See `aligned.py`."""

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
    """The aligned windows of an operator.

    Args:
        backend: The state backend that stores the windows' tables.
        size_ms: The window size.
        count: The number of tables per window.
        type_text: The type of the tables. See `restored.type_of_tables`.

    Attributes:
        open: The windows that have yet to fire, by start time.
        fired: The fired windows that are retained for late records, by start time. A window is in
            both dicts only if it was restored from several subtasks, and each key is then in only
            one of the two.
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
        """Move keys of a fired window back to `open`, because a restore resets the watermark."""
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
    """A window for all keys, stored in state tables or initially in arrays or panes.

    Attributes:
        name: The base name of the tables, `OPEN` or `FIRED`.
        window: The time window.
        dense: The contents while they are stored in arrays or panes, otherwise None.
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
        """The state tables. Accessing them permanently moves dense contents into the tables."""
        if not self._tables:
            backend, start = self._windows.backend, self.window.start
            self._tables = [backend.namespace(name, start) for name in self._names(self.name)]
            for table in self._tables:
                table.type = table.type or self._windows.type
            dense, self.dense = self.dense, None
            if dense:  # a dense window is empty if its first records could not be stored in arrays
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
