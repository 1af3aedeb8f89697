"""Windows on a keyed stream: records get into them, and what they hold leaves when they fire.

`WindowOperator` is what all windows share: time, the user's functions, results and late records.
How windows are kept, and when they fire, is up to its `Windows`. `general.py` asks any assigner,
trigger and evictor. `aligned.py`, `sessions.py` and `counted.py` have plain rules and do the same,
record for record, in less time; only the order in which windows fire that end at the same time is
their own. `choice.py` says which it is.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, repeat
from typing import TYPE_CHECKING, Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.operator_specs import WindowSpec
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.time_domain import TimeDomain
from flowyarn.datastream.transformations import FieldKey
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.records.values import own_all
from flowyarn_engine.operators.functions.function_operator import CHUNK_ROWS_MAX
from flowyarn_engine.operators.functions.row_process import Call, Chunk, RowProcessOperator
from flowyarn_engine.operators.functions.timer_service import KeyedTimerService
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.sorted_input import BOTH
from flowyarn_engine.operators.windows.contents import contents_of
from flowyarn_engine.operators.windows.context import AssignerContext, ProcessContext
from flowyarn_engine.operators.windows.restored import Restored, restored_windows
from flowyarn_engine.state.backends import Cursor
from flowyarn_engine.state.timers import TimerQueue

if TYPE_CHECKING:
    from flowyarn_engine.state.snapshot import Piece


class Windows(ABC):
    """How the windows of an operator are kept, and when they fire.

    Args:
        operator: theirs, while it is set up.

    Attributes:
        form: the first of the tables in which they are kept, see `restored.py`.
        follows: the other forms whose restored windows they can go on with.
        takes_many: many records of any keys at once cost far less than one after the other.
        gives_all: a window fires once, is over then, and has shared its records with no other.
    """

    form: str
    follows: Sequence[str] = ()
    takes_many = False
    gives_all = False

    def __init__(self, operator: WindowOperator) -> None:
        self._operator = operator

    @abstractmethod
    def open(self) -> None:
        """Make the state, or look up what is restored.

        Raises:
            StateError: the restored windows are not those of the program.
        """

    @abstractmethod
    def put(self, restored: Restored) -> None:
        """Go on with a window that was kept in another form; called after `open`."""

    def add_batch(self, batch: RecordBatch) -> bool:
        """Add a whole batch in a faster way than by `add`; False where there is none."""
        return False

    @abstractmethod
    def add(
        self, keys: list[Any], rows: list[Any], timestamps: array[int] | None, out: Chunk
    ) -> Iterator[RecordBatch]:
        """Add records, of which there is one at least, and emit what fires by them."""

    def ends_at(self, watermark: int) -> bool:
        """Whether windows without timers end by a watermark."""
        return False

    def end(self, watermark: int, out: Chunk) -> Iterator[RecordBatch]:
        """A watermark came, and timers have fired: end windows without."""
        return iter(())

    def fire(self, queue: TimerQueue, time_ms: int, out: Chunk) -> Iterator[RecordBatch]:
        """Time has come so far: fire the timers that are due, or what else ends by the clock."""
        return iter(())

    def next_ms(self) -> int | None:
        """When the next window without a timer ends by the clock."""
        return None

    def snapshot(self) -> Iterator[Piece]:
        """Take what is not in the backend's tables now."""
        return iter(())


class WindowOperator(RowProcessOperator[WindowSpec]):
    """See the module's text.

    Args:
        make_windows: how they are kept.
        joins: records of two inputs get into the same windows, each as `(input, record)`.

    Attributes:
        windows: as above.
        window_timers: timers by key and window.
        cursor: what state by key and window is looked up by.
        contents: what a key has of a window.
        event_time: windows end by it, not by the clock.
        lateness_ms: how long windows are kept behind their end. By the clock nothing is late.
        key_fields: of what fields the key is made: none for windows of all records; None: it is
            computed.
        calls: the windows' contents go to a function of the user's.
        clears: that has something to clear when a window is over.
    """

    def __init__(self, spec: WindowSpec, make_windows: type[Windows], joins: bool = False) -> None:
        super().__init__(spec)
        self._make_windows = make_windows
        self._joins = joins
        self.handles_watermarks = not joins
        self.takes_columns = make_windows.takes_many and isinstance(spec.aggregation, tuple)
        # Whether BATCH mode leaves the input unsorted: windows that hold one value for each key
        # take many keys at once at little cost.
        self.keeps_keys = make_windows.takes_many and spec.aggregation is not None

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        assert isinstance(self.timers, KeyedTimerService), "windows need a key"
        spec = self.spec
        self.window_timers = self.timers
        self.on_timer = None
        self.cursor = Cursor()
        self.event_time: bool = spec.assigner.is_event_time()
        self.lateness_ms = spec.allowed_lateness_ms if self.event_time else 0
        self.assigner_context = AssignerContext(self)
        key = context.blob.keys[0]
        self.key_fields: tuple[int | str, ...] | None = (
            () if spec.all_windows else key.fields if isinstance(key, FieldKey) else None
        )
        self.contents = contents_of(
            spec.aggregation, self.key_fields, context.blob.input_type(), self.own
        )
        self._process_context = ProcessContext(self)
        self._call = _window_call(spec, self._process_context)
        self.calls = spec.function is not None
        self.clears = hasattr(spec.function, "process") and hasattr(spec.function, "clear")
        self.windows = self._make_windows(self)

    def sees_order(self) -> bool:
        # Built-in aggregates on columns do not depend on the order of records, unless a function
        # gets the first record of each window.
        return not self.takes_columns or self.spec.function is not None

    def has_timers(self) -> bool:
        return True

    def open(self) -> None:
        super().open()
        self._late_dropped = self.context.metrics.counter(LATE_RECORDS)
        self.windows.open()
        for restored in restored_windows(self):
            self.windows.put(restored)

    def state_pieces(self) -> Iterator[Piece]:
        # The windows are cut now; their snapshot is written later, in pieces.
        written = self.windows.snapshot()
        return chain(super().state_pieces(), written)

    # -------------------------------------------------------------------------------- records

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        if self._joins and input_index != BOTH:
            keys = self.keys_of(batch, input_index)
            tagged: list[Any] = list(zip(repeat(input_index), batch.rows()))
            batch = batch.with_records(tagged).with_keys(keys)
        self.contents.learn(batch.type_info)
        if not self.windows.add_batch(batch):
            self.process_rows(batch, _unused, input_index)

    def _rows(
        self,
        batch: RecordBatch,
        keys: list[Any] | None,
        start: int,
        end: int,
        call: Call,
        out: Chunk,
    ) -> Iterator[RecordBatch]:
        assert keys is not None, "windows need a key"
        if start == end:
            return iter(())
        timestamps = batch.timestamps and batch.timestamps[start:end]
        return self.windows.add(keys[start:end], batch.rows()[start:end], timestamps, out)

    def now_for(self, count: int) -> array[int]:
        """The processing time, for so many records."""
        return array("q", [self.context.clock.now_ms()]) * count

    def times_of(self, rows: list[Any], times: array[int] | None) -> array[int]:
        """The times by which records get into windows: their timestamps, or now for all of them.

        Raises:
            ProgramError: one has none.
        """
        if not self.event_time:
            return self.now_for(len(rows))
        if times is None or NO_TIMESTAMP in times:
            first = rows[0 if times is None else times.index(NO_TIMESTAMP)]
            # The assigner is called for the error that it raises about records without timestamps.
            self.spec.assigner.assign_windows(first, NO_TIMESTAMP, self.assigner_context)
        assert times is not None, "the assigner refused"
        return times

    @property
    def passed_ms(self) -> int:
        """Up to when windows are over for records that come now."""
        return self.timers.watermark if self.event_time else NO_TIMESTAMP

    def emit_late(self, late: list[tuple[Any, int]], out: Chunk) -> Iterator[RecordBatch]:
        """Records and their times came too late for any window."""
        if self.spec.late_tag is None:
            self._late_dropped.inc(len(late))
            return
        tag = OutputTag(self.spec.late_tag)
        out.with_timestamps()
        for row, time in late:
            out.rows.append((tag, row))
            out.stamp(time)
            if len(out.rows) >= CHUNK_ROWS_MAX:
                yield out.take()

    # --------------------------------------------------------------------------------- firing

    def fire(
        self, window: Any, keys: Iterable[Any], results: list[Any], out: Chunk
    ) -> Iterator[RecordBatch]:
        """Emit what a window gives for some keys, given the `Contents.result` of each."""
        if self.calls:
            held: Iterable[list[Any]]
            held = results if self.contents.are_records else ([result] for result in results)
            if not self.windows.gives_all:
                held = (self.own_elements(list(elements)) for elements in held)
            yield from self.apply(window, keys, held, out)
            return
        out.with_timestamps()
        out.rows.extend(results if self.only_reads else own_all(results))
        out.stamp(min(window.max_timestamp(), MAX_WATERMARK))
        if len(out.rows) >= CHUNK_ROWS_MAX:
            yield out.take()

    def apply(
        self, window: Any, keys: Iterable[Any], elements: Iterable[list[Any]], out: Chunk
    ) -> Iterator[RecordBatch]:
        """Emit what the window's function makes of the elements of each key."""
        backend, function = self.keyed_backend(), self._call
        self._process_context.current = window
        out.with_timestamps()

        def call(elements: list[Any], _: Any) -> Iterable[Any] | None:
            return function(backend.key, window, elements)

        time = min(window.max_timestamp(), MAX_WATERMARK)
        return self._call_each(zip(keys, elements, repeat(time)), backend, call, out)

    def own_elements(self, elements: list[Any]) -> list[Any]:
        """What a window holds, for a function that may change it: it may be asked for again."""
        return elements if self.only_reads else own_all(elements)

    def clear(self, window: Any, keys: Iterable[Any]) -> None:
        """A window of these keys is over: let its function clear what it has of it."""
        backend = self.keyed_backend()
        self._process_context.current = window
        for key in keys if self.clears else ():
            backend.key = key
            self.spec.function.clear(self._process_context)

    def emit_chunk(self, batch: RecordBatch) -> None:
        if not batch.has_rows:
            self.output.emit(batch)
            return
        if not self.calls:
            batch.type_info = self.contents.type_info
        super().emit_chunk(batch)

    # ----------------------------------------------------------------------------------- time

    def has_due_timers(self, timestamp_ms: int) -> bool:
        return self.windows.ends_at(timestamp_ms) or super().has_due_timers(timestamp_ms)

    def _advance(self, watermark: int, out: Chunk) -> Iterator[RecordBatch]:
        yield from super()._advance(watermark, out)
        yield from self.windows.end(watermark, out)

    def _fire(
        self, queue: TimerQueue, time_ms: int, domain: TimeDomain, out: Chunk
    ) -> Iterator[RecordBatch]:
        return self.windows.fire(queue, time_ms, out)

    def ask_again(self) -> None:
        super().ask_again()
        next_ms = self.windows.next_ms()
        if next_ms is not None:
            self.window_timers.ask(next_ms)


def _unused(value: Any, context: Any) -> None:
    raise AssertionError("windows take records by themselves")


def _window_call(
    spec: WindowSpec, process_context: Any
) -> Callable[[Any, Any, list[Any]], Iterable[Any] | None]:
    """How the user's function is called with (key, window, elements); none gives the elements."""
    function = spec.function
    if function is None:
        return lambda key, window, elements: elements
    if hasattr(function, "apply"):
        apply = function.apply
        if spec.all_windows:
            return lambda key, window, elements: apply(window, elements)
        return apply  # type: ignore[no-any-return]
    process = function.process
    if spec.all_windows:
        return lambda key, window, elements: process(process_context, elements)
    return lambda key, window, elements: process(key, process_context, elements)
