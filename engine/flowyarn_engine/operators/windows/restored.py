"""The state layouts of the window implementations, and migration between them.

Each window implementation has its own layout of state tables, which the code calls a form. A
program that changes its window trigger before it restores from a savepoint may get a different
implementation. The restored windows are then moved, one at a time, to the state tables of the new
layout.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import count, takewhile
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.typeinfo import PickledBytesTypeInfo, TypeInformation
from flowyarn.datastream.evictor import TimestampedValue
from flowyarn.datastream.window_assigner import MergingWindowAssigner
from flowyarn.datastream.windows import TimeWindow
from flowyarn.errors import StateError
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.state.types import resolve_state_type

if TYPE_CHECKING:
    from flowyarn_engine.operators.windows.operator import WindowOperator
    from flowyarn_engine.state.table import StateTable

#: The state names that `GeneralWindows` uses. `BY_WINDOW` stores the contents by key and window.
#: `MERGING_SET` stores the merged windows of each key.
BY_WINDOW: Final = "window/window-contents"
MERGING_SET: Final = "merging-window-set"

#: The state names that the fast paths use. `OPEN` and `FIRED` store the pending and the fired
#: tumbling or sliding windows, with the window start as the namespace. `SESSIONS` stores sessions
#: by key. `COUNTED` stores count windows as (record count, contents) by key.
OPEN: Final = "_windows"
FIRED: Final = "_fired-windows"
SESSIONS: Final = "_sessions"
COUNTED: Final = "_counted"

#: Maps the name of each window state layout to its state tables. If any of these tables has entries
#: after a restore, the snapshot contains windows in that layout.
_FORMS: Final = {
    BY_WINDOW: (BY_WINDOW,),
    OPEN: (f"{OPEN}/0", f"{FIRED}/0"),
    SESSIONS: (SESSIONS,),
    COUNTED: (COUNTED,),
}

#: The number of keys to read from a state table at a time.
_KEYS_AT_ONCE: Final = 1024

_HINT: Final = (
    "restore with the original window definition, or drain the windows before changing the "
    "program (`flow stop --drain`)"
)


class Restored(NamedTuple):
    """A restored window of one key.

    Attributes:
        due: Whether the window has yet to fire.
    """

    key: Any
    window: Any
    contents: Any
    due: bool


def restored_windows(operator: WindowOperator) -> Iterator[Restored]:
    """Remove and yield the restored windows that another window implementation stored.

    The caller adds them to the operator's current implementation.

    Raises:
        StateError: If the restored windows are incompatible with the program.
    """
    backend, windows = operator.keyed_backend(), operator.windows
    for form, tables in _FORMS.items():
        if form == windows.form or not any(map(backend.is_filled, tables)):
            continue
        if form not in windows.restorable_forms:
            raise _incompatible_windows_error(operator)
        for queue in (operator.window_timers.event, operator.window_timers.processing):
            for _ in queue.due(MAX_WATERMARK):
                pass  # drop restored timers; the new implementation registers its own
        yield from _EXTRACTORS[form](operator)


def contents_table(operator: WindowOperator) -> StateTable:
    """Return the state table that stores window contents by key and window.

    Raises:
        StateError: If the restored contents have a different state kind or type.
    """
    state_kind = operator.contents.state if operator.spec.evictor is None else "list"
    table = operator.keyed_backend().table(BY_WINDOW, state_kind, by_namespace=True)
    table.type = resolve_state_type(
        "state 'window-contents'", table.type, _type_of_contents(operator)
    )
    return table


def type_of_tables(operator: WindowOperator, saved: str = "", *more: str) -> str:
    """Return the type description to record for the state tables of a window fast path.

    The description is checked against the restored one to detect incompatible program changes. See
    `state.types`.

    Args:
        saved: The type description of the restored table, or an empty string if unknown.
        more: Further properties that must not change across a restore, such as the window size.

    Raises:
        StateError: If the restored windows are incompatible with the program.
    """
    name = f"the state of windows in {operator.context.operator_name}"
    time = "event time" if operator.event_time else "processing time"
    contents_type, form = _type_of_contents(operator), operator.contents.form
    return resolve_state_type(name, saved, contents_type, form, time, *more, hint=_HINT)


def _type_of_contents(operator: WindowOperator) -> TypeInformation:
    """Return the type of a window's buffered records or reduced value."""
    records = operator.context.blob.input_type()
    if records is None or operator.spec.evictor or operator.contents.state == "aggregating":
        return PickledBytesTypeInfo()
    return records


def _incompatible_windows_error(operator: WindowOperator) -> StateError:
    return StateError(
        f"the windows of {operator.context.operator_name} are incompatible with the restored "
        "windows",
        detail="the assigner, trigger or evictor is of a different kind and uses a different "
        "state layout",
        hint=_HINT,
    )


def _by_window(operator: WindowOperator) -> Iterator[Restored]:
    """Remove and yield the restored windows that `GeneralWindows` stored."""
    backend, table = operator.keyed_backend(), contents_table(operator)
    merges = isinstance(operator.spec.assigner, MergingWindowAssigner)
    sets = backend.table(MERGING_SET, "value", by_namespace=False) if merges else None
    watermark = operator.context.task.restored_watermark if operator.event_time else None
    for (key, window), contents in table.items():
        if operator.contents.are_records and isinstance(contents[0], TimestampedValue):
            # The savepoint was taken with an evictor, which stores each record with its timestamp.
            # The current windows cannot use that format.
            raise _incompatible_windows_error(operator)
        if sets is not None:
            merged = sets.get(key).items()
            window = next(candidate for candidate, state_window in merged if state_window == window)
        due = watermark is None or window.max_timestamp() > watermark
        yield Restored(key, window, contents, due)
    for emptied in (table,) if sets is None else (table, sets):
        for keys in emptied.key_chunks(_KEYS_AT_ONCE):
            for key in keys:
                emptied.delete(key)


def _aligned(operator: WindowOperator) -> Iterator[Restored]:
    """Remove and yield the restored tumbling or sliding windows."""
    backend, size_ms = operator.keyed_backend(), operator.spec.assigner._size
    for form in (OPEN, FIRED):
        names = list(takewhile(backend.namespaces, (f"{form}/{index}" for index in count())))
        for start in backend.namespaces(f"{form}/0"):
            tables = [backend.namespace(name, start) for name in names]
            type_of_tables(operator, tables[0].type, f"{size_ms} ms")
            window = TimeWindow(start, start + size_ms)
            for key, first in tables[0].items():
                contents = first if len(tables) == 1 else [table.get(key) for table in tables]
                yield Restored(key, window, contents, form == OPEN)
            for name in names:
                backend.drop_namespace(name, start)


def _sessions(operator: WindowOperator) -> Iterator[Restored]:
    """Remove and yield the restored sessions."""
    table = operator.keyed_backend().table(SESSIONS, "value", by_namespace=False)
    type_of_tables(operator, table.type)
    for key, sessions in table.items():
        for session in sessions:
            window = TimeWindow(session.start, session.end)
            yield Restored(key, window, session.contents, session.due)
        table.delete(key)


_EXTRACTORS: Final[dict[str, Callable[[WindowOperator], Iterator[Restored]]]] = {
    BY_WINDOW: _by_window,
    OPEN: _aligned,
    SESSIONS: _sessions,
}
