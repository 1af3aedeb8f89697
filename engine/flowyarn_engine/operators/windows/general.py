"""Window implementation for arbitrary assigners, triggers and evictors.

The assigner, trigger and evictor make the decisions, and this module stores their state. State is
scoped by key and window. A merging window instead uses its state window, the namespace that it
inherits from one of the windows merged into it. Each window has its trigger's timers. A window that
can expire also has a cleanup timer at its end plus the allowed lateness.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Iterator
from itertools import repeat
from typing import Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.evictor import TimestampedValue
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.datastream.trigger import CountTrigger
from flowyarn.datastream.window_assigner import (
    CountSlidingWindowAssigner,
    CountTumblingWindowAssigner,
    MergingWindowAssigner,
)
from flowyarn.errors import ProgramError
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.records.values import no_copy
from flowyarn.system.text import short
from flowyarn_engine.operators.functions.row_process import Chunk
from flowyarn_engine.operators.windows.context import EvictorContext, TriggerContext
from flowyarn_engine.operators.windows.merging import merge_into
from flowyarn_engine.operators.windows.operator import WindowOperator, Windows
from flowyarn_engine.operators.windows.restored import (
    BY_WINDOW,
    MERGING_SET,
    OPEN,
    SESSIONS,
    Restored,
    contents_table,
)
from flowyarn_engine.state.objects import Cell, MergingListState
from flowyarn_engine.state.timers import TimerQueue


class GeneralWindows(Windows):
    """Windows that delegate to the assigner, trigger and evictor for every record."""

    form = BY_WINDOW

    def __init__(self, operator: WindowOperator) -> None:
        super().__init__(operator)
        spec = operator.spec
        self._assigner = spec.assigner
        self._trigger = spec.trigger or spec.assigner.get_default_trigger(None)
        self._evictor = spec.evictor
        # A full count window receives no more records, so it must be purged when it fires.
        # Otherwise its contents would be retained indefinitely.
        self._fires_when_full = type(self._trigger) is CountTrigger and isinstance(
            spec.assigner, (CountTumblingWindowAssigner, CountSlidingWindowAssigner)
        )
        self._merging = isinstance(spec.assigner, MergingWindowAssigner)
        if spec.evictor is None:
            self.restorable_forms = (
                [SESSIONS] if self._merging else [OPEN] if hasattr(spec.assigner, "_size") else ()
            )
        self._backend = operator.keyed_backend()
        self._cursor = operator.cursor
        self._timers = operator.window_timers
        self._contents = operator.contents
        self._trigger_context = TriggerContext(operator)
        self._evictor_context = EvictorContext(operator)

    def open(self) -> None:
        self._table = contents_table(self._operator)
        #: Accesses the contents of the current key and window, which `_cursor` selects. `_cell`
        #: accesses a single aggregated value, and `_records` accesses a list of records.
        self._cell = Cell(self._table, self._cursor)
        self._records: MergingListState | None = None
        if self._evictor is not None or self._contents.are_records:
            self._records = self._backend.list_state(self._table, self._cursor, no_copy)
        if self._merging:
            descriptor = ValueStateDescriptor(MERGING_SET, Types.PICKLED_BYTE_ARRAY())
            self._sets: Any = self._backend.get_state(descriptor)

    def put(self, restored: Restored) -> None:
        # The window was restored from a fast path's state layout. Set up its state and timers as if
        # the default trigger had seen all earlier records.
        key, window, contents, due = restored
        self._backend.key, self._cursor.key = key, (key, window)
        if self._records is None:
            self._cell.write(contents)
        else:
            self._records.update(contents)
        if self._merging:
            self._sets.update({**self._state_windows(), window: window})
        if due:
            self._timers.add(self._operator.event_time, window.max_timestamp(), key, window)
        self._register_cleanup_timer(window)

    # -------------------------------------------------------------------------------- records

    def add(
        self, keys: list[Any], rows: list[Any], timestamps: array[int] | None, out: Chunk
    ) -> Iterator[RecordBatch]:
        backend = self._backend
        late: list[tuple[Any, int]] = []
        times: Iterable[int] = repeat(NO_TIMESTAMP) if timestamps is None else timestamps
        for backend.key, row, time in zip(keys, rows, times):  # noqa: B905
            yield from self._element(row, time, late, out)
        if late:
            yield from self._operator.emit_late(late, out)

    def _element(
        self, row: Any, time: int, late: list[tuple[Any, int]], out: Chunk
    ) -> Iterator[RecordBatch]:
        operator, context, key = self._operator, self._trigger_context, self._backend.key
        skipped = True
        for assigned in self._assigner.assign_windows(row, time, operator.assigner_context):
            window, state_window = self._merged(assigned) if self._merging else (assigned, assigned)
            if self._is_late(window):
                continue
            if not skipped and self._records is None:
                # Copy the record, because a reduce function may mutate it and another window shares
                # it.
                row = operator.copy_value(row)
            skipped = False
            self._cursor.key = (key, state_window)
            self._add_to_window(row, time)
            context.window = window
            result = self._trigger.on_element(row, time, window, context)
            if result is None:
                raise _missing_trigger_result_error(self._trigger.on_element)
            if result.is_fire():
                yield from self._fire_window(key, window, state_window, out)
            if result.is_purge() or (result.is_fire() and self._fires_when_full):
                self._table.delete((key, state_window))
            self._register_cleanup_timer(window)
        # A custom assigner may return no windows. Such a record is late only if its own timestamp
        # is late.
        if skipped and operator.event_time and time + operator.lateness_ms <= operator.passed_ms:
            late.append((row, time))

    def _add_to_window(self, row: Any, time: int) -> None:
        """Add a record to the contents of the current key and window (`_cursor.key`)."""
        if self._records is not None:
            self._records.add(row if self._evictor is None else TimestampedValue(row, time))
            return
        accumulator, contents = self._cell.read(), self._contents
        self._cell.write(
            contents.first(row) if accumulator is None else contents.add(row, accumulator)
        )

    def _merged(self, window: Any) -> tuple[Any, Any]:
        """Merge a new window with the windows that overlap it.

        Returns:
            The merged window and its state window, the namespace that stores its contents.
        """
        state_windows = self._state_windows()
        merged = merge_into(state_windows, window, self._assigner, self._on_merge)
        state_window = state_windows[merged]
        if self._is_late(merged):
            del state_windows[merged]
        self._sets.update(state_windows or None)
        return merged, state_window

    def _state_windows(self) -> dict[Any, Any]:
        """Return the current key's merging windows, each mapped to its state namespace."""
        return dict(self._sets.value() or {})

    def _on_merge(
        self, result: Any, merged: Iterable[Any], state_window: Any, state_windows: list[Any]
    ) -> None:
        """Merge the timers, trigger state and contents of merged windows."""
        context, event_time = self._trigger_context, self._operator.event_time
        context.window, context.merged = result, list(merged)
        now = self._timers.watermark if event_time else context.get_current_processing_time()
        ends = map(self._cleanup_time, context.merged)
        # Merging into an expired window is an error only if at least one input window has not
        # expired. All input windows may legitimately have expired, because processing time may have
        # advanced since the record arrived.
        if self._cleanup_time(result) <= now < max(ends):
            raise ProgramError(
                f"{type(self._assigner).__name__} merged windows into an expired window: {result}",
                detail=f"the merged windows were {short(context.merged)}; the current time is "
                f"{now}",
                hint="merge_windows() must return a window that ends after the current time",
            )
        self._trigger.on_merge(result, context)
        key = self._backend.key
        queue = self._timers.event if event_time else self._timers.processing
        for window in context.merged:
            if window != result:
                context.window = window
                self._trigger.clear(window, context)
                queue.delete(self._cleanup_time(window), key, window)
        context.merged = []
        if self._records is None:
            self._cell.merge_namespaces(key, state_window, state_windows, self._contents.merge)
        else:
            self._records.merge_namespaces(key, state_window, state_windows)

    # --------------------------------------------------------------------------------- firing

    def _fire_window(
        self, key: Any, window: Any, state_window: Any, out: Chunk
    ) -> Iterator[RecordBatch]:
        """Emit the results of a window unless it is empty."""
        operator, evictor = self._operator, self._evictor
        self._cursor.key = (key, state_window)
        if self._records is None:
            accumulator = self._cell.read()
            result = None if accumulator is None else self._contents.result(key, accumulator)
            if result is not None:
                yield from operator.fire(window, (key,), [result], out)
            return
        records: Any = self._records.get()
        if not records:
            return
        if evictor is None:
            yield from operator.fire(window, (key,), [records], out)
            return
        evictor.evict_before(records, len(records), window, self._evictor_context)
        elements = operator.own_elements([record.value for record in records])
        elements = self._contents.of_records(key, elements)
        yield from operator.apply(window, (key,), (elements,), out)
        # `evict_after` runs only after the window function has processed the elements.
        evictor.evict_after(records, len(records), window, self._evictor_context)
        self._cursor.key = (key, state_window)
        self._records.update(records)

    def fire(self, queue: TimerQueue, time_ms: int, out: Chunk) -> Iterator[RecordBatch]:
        backend, context = self._backend, self._trigger_context
        event_time = queue is self._timers.event
        on_time = self._trigger.on_event_time if event_time else self._trigger.on_processing_time
        for time, key, window in queue.due(time_ms):
            backend.key = key
            state_window = window
            if self._merging:
                state_window = self._state_windows().get(window)
                if state_window is None:
                    # The window has been merged into another window, and its trigger did not delete
                    # the timer.
                    continue
            context.window = window
            result = on_time(time, window, context)
            if result is None:
                raise _missing_trigger_result_error(on_time)
            if result.is_fire():
                yield from self._fire_window(key, window, state_window, out)
                backend.key = key
            if result.is_purge():
                self._table.delete((key, state_window))
            if event_time == self._operator.event_time and time == self._cleanup_time(window):
                self._delete_window(key, window, state_window)

    # ------------------------------------------------------------------------------------- cleanup

    def _cleanup_time(self, window: Any) -> int:
        end: int = window.max_timestamp()
        return min(end + self._operator.lateness_ms, MAX_WATERMARK)

    def _is_late(self, window: Any) -> bool:
        return self._operator.event_time and self._cleanup_time(window) <= self._timers.watermark

    def _register_cleanup_timer(self, window: Any) -> None:
        time = self._cleanup_time(window)
        # A window that ends at MAX_WATERMARK needs no cleanup timer.
        if time != MAX_WATERMARK:
            self._timers.add(self._operator.event_time, time, self._backend.key, window)

    def _delete_window(self, key: Any, window: Any, state_window: Any) -> None:
        """Delete an expired window's contents, trigger state and function state."""
        self._table.delete((key, state_window))
        context = self._trigger_context
        context.window = window
        self._trigger.clear(window, context)
        self._operator.clear(window, (key,))
        if self._merging:
            state_windows = self._state_windows()
            state_windows.pop(window, None)
            self._sets.update(state_windows or None)


def _missing_trigger_result_error(method: Callable[..., Any]) -> ProgramError:
    return ProgramError(
        f"{method.__qualname__}() returned None", hint="return a TriggerResult, such as CONTINUE"
    )
