"""Fast path for session windows with the default trigger.

Each key has a sorted list of open sessions. Nearly all records fall into the last session. They
extend it and are added to its contents without involving a window object, trigger or merging window
set. A session has one timer, registered for its initial end. If the session has been extended when
the timer fires, the timer is registered again.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterator
from operator import attrgetter
from typing import Any, Final

from flowyarn.datastream.operator_specs import WindowSpec
from flowyarn.datastream.trigger import EventTimeTrigger, ProcessingTimeTrigger
from flowyarn.datastream.window_assigner import (
    DynamicEventTimeSessionWindows,
    DynamicProcessingTimeSessionWindows,
    EventTimeSessionWindows,
    ProcessingTimeSessionWindows,
)
from flowyarn.datastream.windows import TimeWindow
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn_engine.operators.functions.row_process import Chunk
from flowyarn_engine.operators.windows.operator import WindowOperator, Windows
from flowyarn_engine.operators.windows.restored import (
    BY_WINDOW,
    SESSIONS,
    Restored,
    type_of_tables,
)
from flowyarn_engine.state.timers import TimerQueue

#: Session assigner -> its default trigger.
_DEFAULT_TRIGGERS: Final[dict[type, type]] = {
    EventTimeSessionWindows: EventTimeTrigger,
    DynamicEventTimeSessionWindows: EventTimeTrigger,
    ProcessingTimeSessionWindows: ProcessingTimeTrigger,
    DynamicProcessingTimeSessionWindows: ProcessingTimeTrigger,
}

_START: Final = attrgetter("start")


def is_session(spec: WindowSpec) -> bool:
    """Return whether `SessionWindows` supports a spec."""
    default_trigger = _DEFAULT_TRIGGERS.get(type(spec.assigner))
    return (
        default_trigger is not None
        and (spec.trigger is None or type(spec.trigger) is default_trigger)
        and spec.evictor is None
    )


class Session:
    """A session of one key.

    Attributes:
        start, end: The window bounds in milliseconds.
        contents: The records or their aggregate.
        due: Whether the session has yet to fire. A fired session is retained for late records.
    """

    __slots__ = ("contents", "due", "end", "start")

    def __init__(self, start: int, end: int, contents: Any = None, due: bool = True) -> None:
        self.start = start
        self.end = end
        self.contents = contents
        self.due = due

    def __reduce__(self) -> tuple[type[Session], tuple[int, int, Any, bool]]:
        return Session, (self.start, self.end, self.contents, self.due)


class SessionWindows(Windows):
    """Session windows with the default trigger, stored as a sorted list per key."""

    form = SESSIONS
    restorable_forms = (BY_WINDOW,)

    def __init__(self, operator: WindowOperator) -> None:
        super().__init__(operator)
        #: The session gap in milliseconds, or None for a dynamic gap.
        self._gap: int | None = getattr(operator.spec.assigner, "_session_gap", None)
        self._contents = operator.contents
        self._lateness_ms = operator.lateness_ms
        self.releases_records = not operator.lateness_ms
        timers = operator.window_timers
        self._queue = timers.event if operator.event_time else timers.processing

    def open(self) -> None:
        self._table = self._operator.keyed_backend().table(SESSIONS, "value", by_namespace=False)
        self._table.type = type_of_tables(self._operator, self._table.type)

    def put(self, restored: Restored) -> None:
        key, window, contents, due = restored
        session = Session(window.start, window.end, contents, due)
        self._table.put(key, sorted([*(self._table.get(key) or ()), session], key=_START))
        self._set_timer(key, session)

    # -------------------------------------------------------------------------------- records

    def add(
        self, keys: list[Any], rows: list[Any], timestamps: array[int] | None, out: Chunk
    ) -> Iterator[RecordBatch]:
        times = self._operator.times_of(rows, timestamps)
        entries, gap = self._table.whole(), self._gap
        first, add = self._contents.first, self._contents.add
        sessions_of = self._table.get if entries is None else entries.get
        late = []
        for key, row, time in zip(keys, rows, times, strict=True):
            until = time + gap if gap is not None else self._end_of(row, time)
            sessions = sessions_of(key)
            if sessions is not None:
                session = sessions[-1]
                if session.due and session.start <= time <= session.end:
                    if until > session.end:
                        session.end = until
                    contents = session.contents
                    session.contents = first(row) if contents is None else add(row, contents)
                    continue
            merged = self._session_of(key, sessions or [], time, until)
            if merged is None:
                late.append((row, time))
                continue
            contents = merged.contents
            merged.contents = first(row) if contents is None else add(row, contents)
            # The watermark has passed the session's end, so each late record fires the session.
            if not merged.due:
                yield from self._fire_session(key, merged, out)
        if late:
            yield from self._operator.emit_late(late, out)

    def _end_of(self, row: Any, time: int) -> int:
        """Return the end of a record's session window when the session gap is dynamic."""
        operator = self._operator
        [window] = operator.spec.assigner.assign_windows(row, time, operator.assigner_context)
        end: int = window.end
        return end

    def _session_of(
        self, key: Any, sessions: list[Session], start: int, end: int
    ) -> Session | None:
        """Merge a record's window with the overlapping sessions and return the resulting session.

        Return None if the record is too late for any session.
        """
        passed_ms = self._operator.passed_ms
        # A window that starts after the last session ends cannot overlap any session.
        is_newest = not sessions or start > sessions[-1].end
        candidates = [] if is_newest else sessions
        overlapping = [
            session for session in candidates if session.start <= end and session.end >= start
        ]
        if overlapping:
            session, *others = overlapping
            session.start = min(session.start, start)
            session.end = max(end, *(merged.end for merged in overlapping))
            for other in others:
                session.contents = self._contents.merge(session.contents, other.contents)
            sessions = [candidate for candidate in sessions if candidate not in others]
        elif self._last_ms(end) + self._lateness_ms <= passed_ms:
            return None
        else:
            session = Session(start, end)
            sessions = [*sessions, session]
            if not is_newest:
                sessions.sort(key=_START)
        session.due = self._last_ms(session.end) > passed_ms
        self._table.put(key, sessions)
        self._set_timer(key, session)
        return session

    @staticmethod
    def _last_ms(end: int) -> int:
        """Return the maximum timestamp of a session, capped at `MAX_WATERMARK`."""
        return min(end - 1, MAX_WATERMARK)

    def _set_timer(self, key: Any, session: Session) -> None:
        """Register a timer for the session's end, or for its cleanup if it has already fired."""
        last_ms = self._last_ms(session.end)
        timer_ms = last_ms if session.due else min(last_ms + self._lateness_ms, MAX_WATERMARK)
        self._queue.add(timer_ms, key)
        if not self._operator.event_time:
            self._operator.window_timers.schedule_callback(timer_ms)

    # --------------------------------------------------------------------------------- firing

    def fire(self, queue: TimerQueue, time_ms: int, out: Chunk) -> Iterator[RecordBatch]:
        table, lateness_ms = self._table, self._lateness_ms
        for time, key, _ in queue.due(time_ms):
            sessions = table.get(key) or []
            # Check only the sessions that started by this timer's time. Later sessions have their
            # own timers.
            started_count = bisect_right(sessions, time, key=_START)
            retained = []
            for session in sessions[:started_count]:
                last_ms = self._last_ms(session.end)
                was_due = session.due
                if session.due and last_ms <= time:
                    session.due = False
                    yield from self._fire_session(key, session, out)
                if min(last_ms + lateness_ms, MAX_WATERMARK) <= time:
                    self._operator.clear(TimeWindow(session.start, session.end), (key,))
                    continue
                retained.append(session)
                if was_due:
                    self._set_timer(key, session)
            if retained or started_count < len(sessions):
                table.put(key, retained + sessions[started_count:])
            elif sessions:
                table.delete(key)

    def _fire_session(self, key: Any, session: Session, out: Chunk) -> Iterator[RecordBatch]:
        window = TimeWindow(session.start, session.end)
        result = self._contents.result(key, session.contents)
        return self._operator.fire(window, (key,), [result], out)
