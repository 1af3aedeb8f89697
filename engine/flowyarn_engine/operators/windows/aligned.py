"""Tumbling and sliding windows with the usual trigger: the fast way.

These windows end for all keys at the same time. So there are no timers and no trigger state: a
window keeps tables from key to contents, records get into it many at once, and when time passes its
end all its keys fire: the watermark, or processing time, which is the same for a whole batch. Where
late records are allowed it is kept then, apart from those that have to fire. Keys fire in the order
of their first records.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from flowyarn.datastream.operator_specs import WindowSpec
from flowyarn.datastream.trigger import EventTimeTrigger, ProcessingTimeTrigger
from flowyarn.datastream.window_assigner import (
    SlidingEventTimeWindows,
    SlidingProcessingTimeWindows,
    TumblingEventTimeWindows,
    TumblingProcessingTimeWindows,
)
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.records.values import all_immutable, own_all
from flowyarn_engine.operators.functions.function_operator import CHUNK_ROWS_MAX, inline_key
from flowyarn_engine.operators.functions.row_process import Chunk
from flowyarn_engine.operators.windows.contents import Fields, Reduced
from flowyarn_engine.operators.windows.operator import WindowOperator, Windows
from flowyarn_engine.operators.windows.placement import Placed, Placement
from flowyarn_engine.operators.windows.restored import (
    BY_WINDOW,
    FIRED,
    OPEN,
    Restored,
    type_of_tables,
)
from flowyarn_engine.operators.windows.window import AlignedTables, AlignedWindow
from flowyarn_engine.state.snapshot import Piece
from flowyarn_engine.state.timers import TimerQueue

if TYPE_CHECKING:
    from flowyarn_engine.operators.windows.dense import DenseWindow, DenseWindows
    from flowyarn_engine.operators.windows.panes import PanedWindow, Panes


def is_aligned(spec: WindowSpec) -> bool:
    """Whether the windows of a spec can be kept so."""
    assigner, trigger = spec.assigner, spec.trigger
    usual = EventTimeTrigger if assigner.is_event_time() else ProcessingTimeTrigger
    if spec.evictor is not None or not (trigger is None or type(trigger) is usual):
        return False
    if type(assigner) in (SlidingEventTimeWindows, SlidingProcessingTimeWindows):
        # If windows slide by more than their length, a record in a gap between them can still be
        # late: only the general windows handle that.
        return assigner._slide <= assigner._size  # type: ignore[no-any-return]
    kinds = (TumblingEventTimeWindows, TumblingProcessingTimeWindows)
    return type(assigner) in kinds and assigner.is_aligned


#: With fewer windows for each record than this, adding the record to each window is cheaper than
#: panes.
_PANES_MIN: Final = 4

#: A window's results are emitted in batches of at most this many.
_ROWS_OUT_MAX: Final = 65_536


class AlignedWindows(Windows):
    """See the module's text."""

    form = OPEN
    follows = (BY_WINDOW,)
    takes_many = True

    def __init__(self, operator: WindowOperator) -> None:
        super().__init__(operator)
        assigner = operator.spec.assigner
        self._size: int = assigner._size
        self._slide: int = getattr(assigner, "_slide", self._size)
        self._placement = Placement(self._size, self._slide, assigner._offset)
        self._backend = operator.keyed_backend()
        self._contents = operator.contents
        tumbling = self._slide == self._size
        self.gives_all = tumbling and not operator.lateness_ms
        #: Whether a record needs to be copied for each window: functions may change records that
        #: other windows have, too.
        self._shares = not (tumbling or operator.only_reads or self._contents.are_records)
        #: Whether the windows are reduced by a plain function; see `_reduced`.
        reduces = isinstance(self._contents, Reduced)
        self._key_function = inline_key(operator.context.blob.keys[0]) if reduces else None
        self._panes: Panes | None = None
        self._dense: DenseWindows | None = None
        if self._backend.in_memory:
            self._use_memory()

    def _use_memory(self) -> None:
        """Keep windows in panes where records would fall into many whose parts can be merged, and
        built-in aggregates of columns in arrays."""
        operator, contents = self._operator, self._contents
        count, rest = divmod(self._size, self._slide)
        if operator.context.blob.facts.merges and count >= _PANES_MIN and not rest:
            from flowyarn_engine.operators.windows.panes import Panes

            self._panes = Panes(count, operator.spec.aggregation.merge)
        if isinstance(contents, Fields) and operator.key_fields is not None:
            from flowyarn_engine.operators.windows.dense import DenseWindows

            self._dense = DenseWindows(contents.fields, operator.key_fields)

    def open(self) -> None:
        self._type = type_of_tables(self._operator, "", f"{self._size} ms")
        self._windows = AlignedTables(self._backend, self._size, self._contents.tables, self._type)
        for name in (OPEN, FIRED):
            for start in self._backend.namespaces(f"{name}/0"):
                saved = self._window(start, name).tables[0].type
                type_of_tables(self._operator, saved, f"{self._size} ms")

    def put(self, restored: Restored) -> None:
        key, window, contents, due = restored
        saved = type_of_tables(self._operator, "", f"{window.end - window.start} ms")
        if saved != self._type:
            type_of_tables(self._operator, saved, f"{self._size} ms")
        tables = self._window(window.start, OPEN if due else FIRED).tables
        parts = [contents] if len(tables) == 1 else contents
        for table, part in zip(tables, parts, strict=True):
            table.put(key, part)

    # -------------------------------------------------------------------------------- records

    def add_batch(self, batch: RecordBatch) -> bool:
        if self._dense is not None:
            on_columns = batch.has_columns and not (batch.has_rows or batch.watermarks)
            return on_columns and self._by_columns(batch, self._dense)
        return self._key_function is not None and self._reduced(batch)

    def _reduced(self, batch: RecordBatch) -> bool:
        """Reduce a batch that falls into one window, computing its keys on the way.

        So each record is touched once, while it is in the cache. False where it takes more.
        """
        stamps = self._stamps(batch)
        if stamps is None or batch.watermarks or batch.keys is not None:
            return False
        start = self._placement.of_all(stamps)
        if start is None or self._is_over(start):
            return False
        entries = self._window(start).tables[0].whole()
        if start in self._windows.fired or entries is None:
            return False
        operator, contents, key_of = self._operator, self._contents, self._key_function
        assert isinstance(contents, Reduced) and key_of is not None, "looked at before"
        with operator.context.user_code():
            operator.with_inline_keys(
                batch, partial(contents.add_by, entries, key_of, batch.rows())
            )
        return True

    def _stamps(self, batch: RecordBatch) -> array[int] | None:
        """The times by which the records of a batch get into windows; None where they have none."""
        operator = self._operator
        return batch.timestamps if operator.event_time else operator.now_for(len(batch))

    def add(
        self, keys: list[Any], rows: list[Any], timestamps: array[int] | None, out: Chunk
    ) -> Iterator[RecordBatch]:
        times = self._operator.times_of(rows, timestamps)
        placement = self._placement if self._panes is None else self._placement.of_panes()
        newest, placed = placement.of_rows(times)
        if self._panes is not None:
            placed = self._into_panes(self._panes, placed, keys, rows)
        yield from self._into_windows(placed, keys, rows, times, newest, out)

    def _into_windows(
        self,
        placed: Iterable[tuple[int, Sequence[int]]],
        keys: list[Any],
        rows: list[Any],
        times: Any,
        newest: Any,
        out: Chunk,
    ) -> Iterator[RecordBatch]:
        """Records into windows: each window's start, and which records fall into it."""
        late: list[int] = []
        fired: list[tuple[int, int]] = []
        shared = self._shares and not all_immutable(rows)

        def add(window: AlignedWindow, members: Sequence[int]) -> list[Any]:
            part_keys, part = _chosen(keys, members), _chosen(rows, members)
            self._contents.add_all(window.tables, part_keys, own_all(part) if shared else part)
            return part_keys

        for start, members in placed:
            if not self._is_over(start):
                if start in self._windows.fired:
                    self._windows.reopen(start, _chosen(keys, members))
                add(self._window(start), members)
            elif self._is_over(start, self._operator.lateness_ms):
                # If even a record's newest window is gone, the record is late.
                late.extend(i for i in members if newest[i] == start)
            else:
                fired.extend((i, -start) for i in members)
        for i, start in sorted(fired):
            # The window has fired already and is kept for late records: each of them makes it fire
            # again.
            window = self._window(-start, FIRED)
            yield from self._fire_keys(window, [add(window, (i,))], out)
        if late:
            records = [(rows[i], times[i]) for i in sorted(late)]
            yield from self._operator.emit_late(records, out)

    def _into_panes(
        self, panes: Panes, placed: Placed, keys: list[Any], rows: list[Any]
    ) -> list[tuple[int, list[int]]]:
        """Records into panes: each pane's start, and which records fall into it.

        Returns:
            The windows that want records for themselves, in the same form.
        """
        apart: dict[int, list[int]] = {}
        for last, members in placed:
            starts = range(last, last - self._size, -self._slide)
            others = [start for start in starts if not self._is_paned(panes, start)]
            for start in others:
                apart.setdefault(start, []).extend(members)
            if len(others) < panes.size:
                pane = panes.writable(self._placement.number(last))
                self._contents.add_to(pane, _chosen(keys, members), _chosen(rows, members))
        return [(start, sorted(members)) for start, members in sorted(apart.items())]

    def _is_paned(self, panes: Panes, start: int) -> bool:
        """Whether a window takes its records from panes. All do from their first record on, but for
        those that have fired."""
        if start in self._windows.fired or self._is_over(start):
            return False
        if start not in self._windows.open:
            self._window(start).dense = panes.new_window(self._placement.number(start))
        return self._window(start).dense is not None

    def _is_over(self, start: int, lateness_ms: int = 0) -> bool:
        """Whether a window has fired for records that come now, and is not kept that long."""
        return start + self._size - 1 + lateness_ms <= self._operator.passed_ms

    def _window(self, start: int, name: str = OPEN) -> AlignedWindow:
        if not (self._operator.event_time or start in self._windows.open):
            self._operator.window_timers.ask(self._last_ms(start))
        return self._windows.window(start, name)

    # -------------------------------------------------------------------------------- columns

    def _by_columns(self, batch: RecordBatch, dense: DenseWindows) -> bool:
        """Add a batch on its columns; False where rows are needed after all."""
        stamps = self._stamps(batch)
        values = None if stamps is None else dense.values_of(batch)
        if stamps is None or values is None:
            return False
        placed = self._placement.of_columns(stamps)
        numbers = None if placed is None else dense.number(batch)
        if placed is None or numbers is None:
            return False
        newest, windows = placed
        rest: list[tuple[int, Sequence[int]]] = []
        for start, chosen in windows:
            takes_columns = not (start in self._windows.fired or self._is_over(start))
            # Records of other windows are late: they are dropped, or make the window fire again one
            # by one.
            if takes_columns:
                if start not in self._windows.open:
                    self._window(start).dense = dense.new_window(values)
                window = self._window(start).dense
                takes_columns = dense.add(window, batch.columns(), chosen, numbers, values)
            if not takes_columns:
                every = range(len(stamps))
                rest.append((start, every if isinstance(chosen, slice) else chosen.tolist()))
        if rest:
            self._operator.run_chunks(self._rest(batch, stamps, rest, newest))
        return True

    def _rest(
        self,
        batch: RecordBatch,
        stamps: array[int],
        rest: list[tuple[int, Sequence[int]]],
        newest: Any,
    ) -> Iterator[RecordBatch]:
        """Records of a batch that windows want as rows."""
        keys = self._operator.keys_of(batch, 0)
        assert keys is not None, "windows need a key"
        out = Chunk(with_timestamps=True, private=not self._operator.only_reads)
        yield from self._into_windows(rest, keys, batch.rows(), stamps, newest, out)
        if out.rows:
            yield out.take()

    # --------------------------------------------------------------------------------- firing

    def ends_at(self, watermark: int) -> bool:
        windows = self._windows
        return self._ends_by(watermark) and (
            any(self._last_ms(start) <= watermark for start in windows.open)
            or any(self._is_gone(start, watermark) for start in windows.fired)
        )

    def end(self, watermark: int, out: Chunk) -> Iterator[RecordBatch]:
        return self._end_windows(watermark, out) if self._ends_by(watermark) else iter(())

    def fire(self, queue: TimerQueue, time_ms: int, out: Chunk) -> Iterator[RecordBatch]:
        return self._end_windows(time_ms, out)

    def next_ms(self) -> int | None:
        return self._last_ms(min(self._windows.open)) if self._windows.open else None

    def _ends_by(self, watermark: int) -> bool:
        """Whether windows end by watermarks, or by this one: a batch's input ended."""
        operator = self._operator
        return operator.event_time or (operator.context.batch and watermark == MAX_WATERMARK)

    def _last_ms(self, start: int) -> int:
        """The last time of a window: one that would end after all time ends with it."""
        return min(start + self._size - 1, MAX_WATERMARK)

    def _is_gone(self, start: int, now_ms: int) -> bool:
        """Whether a window is not even kept for late records."""
        return min(self._last_ms(start) + self._operator.lateness_ms, MAX_WATERMARK) <= now_ms

    def _end_windows(self, now_ms: int, out: Chunk) -> Iterator[RecordBatch]:
        """Fire windows whose last time is reached, and forget those that are over."""
        windows = self._windows
        for start in sorted({*windows.open, *windows.fired} if windows.fired else windows.open):
            if self._last_ms(start) > now_ms:
                break
            window = windows.open.get(start)
            if window is not None:
                yield from self._fire_window(window, out)
            if self._panes is not None:
                self._panes.forget(self._placement.number(start))
            if self._is_gone(start, now_ms):
                self._drop(start)
            elif window is not None:
                windows.keep(start)

    def _fire_window(self, window: AlignedWindow, out: Chunk) -> Iterator[RecordBatch]:
        """Emit what all keys have of a window: as columns, if it is in arrays."""
        arrays: Any = window.dense
        if self._dense is None or arrays is None or self._operator.calls:
            yield from self._fire_keys(window, window.tables[0].key_chunks(CHUNK_ROWS_MAX), out)
            return
        if out.rows or out.watermarks:
            yield out.take()
        columns, type_info = arrays.results(), self._contents.type_info
        stamp = array("q", [window.window.max_timestamp()])
        for first in range(0, columns.num_rows, _ROWS_OUT_MAX):
            part = columns.slice(first, _ROWS_OUT_MAX)
            yield RecordBatch(None, part, stamp * part.num_rows, type_info=type_info)

    def _fire_keys(
        self, window: AlignedWindow, chunks: Iterable[list[Any]], out: Chunk
    ) -> Iterator[RecordBatch]:
        for keys in chunks:
            results = self._contents.results(window.tables, keys)
            yield from self._operator.fire(window.window, keys, results, out)

    def _drop(self, start: int) -> None:
        """A window is over for good."""
        for windows in (self._windows.open, self._windows.fired):
            window = windows.pop(start, None)
            if window is not None:
                if self._operator.clears:
                    chunks = window.tables[0].key_chunks(CHUNK_ROWS_MAX)
                    self._operator.clear(window.window, chain.from_iterable(chunks))
                window.drop()
                if self._dense is not None:
                    self._dense.forget(window.dense)

    # ---------------------------------------------------------------------------------- state

    def snapshot(self) -> Iterator[Piece]:
        arrays = [
            (window.name, window.window.start, window.dense.frozen())
            for window in chain(self._windows.open.values(), self._windows.fired.values())
            if window.dense
        ]
        return self._written(arrays)

    def _written(self, arrays: list[tuple[str, int, DenseWindow | PanedWindow]]) -> Iterator[Piece]:
        for name, start, dense in arrays:
            for first in range(0, len(dense), CHUNK_ROWS_MAX):
                tables = dense.tables(slice(first, first + CHUNK_ROWS_MAX))
                for index, entries in enumerate(tables):
                    yield self._backend.piece((f"{name}/{index}", start), entries, self._type)


def _chosen(values: list[Any], members: Sequence[int]) -> list[Any]:
    """Those at some positions; the same list where these are all."""
    return values if len(members) == len(values) else [values[index] for index in members]
