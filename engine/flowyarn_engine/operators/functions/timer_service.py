"""Timer services, which provide the current time and timers to user functions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.timerservice import TimerService
from flowyarn.errors import ProgramError, StateError
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.operators.operator import OperatorContext
from flowyarn_engine.state.timers import EVENT_TIMERS, PROCESSING_TIMERS

if TYPE_CHECKING:
    from flowyarn_engine.state.backends import KeyedStateBackend

_NEVER: Final = float("inf")


class UnkeyedTimerService(TimerService):
    """Timer service for non-keyed input. It reports the time but does not support timers.

    Attributes:
        watermark: The operator's current watermark, set by the operator.
    """

    def __init__(self, context: OperatorContext) -> None:
        self._context = context
        self.watermark = NO_TIMESTAMP

    def current_processing_time(self) -> int:
        return self._context.clock.now_ms()

    def current_watermark(self) -> int:
        return self.watermark

    def register_processing_time_timer(self, timestamp: int) -> None:
        """Raise `StateError`, because timers require a keyed input."""
        self._raise_not_keyed()

    def register_event_time_timer(self, timestamp: int) -> None:
        """Raise `StateError`, because timers require a keyed input."""
        self._raise_not_keyed()

    def delete_processing_time_timer(self, timestamp: int) -> None:
        """Raise `StateError`, because timers require a keyed input."""
        self._raise_not_keyed()

    def delete_event_time_timer(self, timestamp: int) -> None:
        """Raise `StateError`, because timers require a keyed input."""
        self._raise_not_keyed()

    def _raise_not_keyed(self) -> None:
        raise StateError(
            f"cannot use timers in operator {self._context.operator_name!r}, whose input is not "
            "keyed",
            hint="timers are scoped to a key; call key_by(...) before process(...)",
        )


class KeyedTimerService(UnkeyedTimerService):
    """Timer service whose timers are scoped to the backend's current key.

    In BATCH mode, all pending timers fire at the end of the input, or after the current key's last
    record. Timers that are registered during this final firing are discarded, because they could
    otherwise cause an infinite loop. With `execution.batch.interleave-timers`, event-time timers
    also fire between a key's records.

    Attributes:
        event: The queue of event-time timers, which the operator fires.
        processing: The queue of processing-time timers, which the operator fires.
    """

    def __init__(self, context: OperatorContext, backend: KeyedStateBackend) -> None:
        super().__init__(context)
        self._backend = backend
        self.event = backend.timer_queue(EVENT_TIMERS)
        self.processing = backend.timer_queue(PROCESSING_TIMERS)
        self.end_of_input = False
        #: The earliest time for which a callback is scheduled, in ms.
        self._scheduled_ms: float = _NEVER

    def register_event_time_timer(self, timestamp: int) -> None:
        """Register a timer that fires when the watermark reaches `timestamp`."""
        if not self.end_of_input:
            if timestamp > MAX_WATERMARK:
                raise _timestamp_out_of_range(timestamp)
            if type(timestamp) is not int:
                timestamp = int(timestamp)
            self.event.add(timestamp, self._backend.key)

    def register_processing_time_timer(self, timestamp: int) -> None:
        """Register a timer that fires when processing time reaches `timestamp`."""
        if not self.end_of_input:
            if timestamp > MAX_WATERMARK:
                raise _timestamp_out_of_range(timestamp)
            self.processing.add(int(timestamp), self._backend.key)
            self.schedule_callback(int(timestamp))

    def delete_event_time_timer(self, timestamp: int) -> None:
        self.event.delete(int(timestamp), self._backend.key)

    def delete_processing_time_timer(self, timestamp: int) -> None:
        self.processing.delete(int(timestamp), self._backend.key)

    # ------------------------------------------------------------------------ for the operator

    def begin_key(self) -> None:
        """Reset the watermark for the next key, after the previous key's timers have fired."""
        self.watermark = NO_TIMESTAMP
        self.end_of_input = False

    def add(self, event_time: bool, timestamp_ms: int, key: Any, namespace: Any) -> None:
        """Register a timer for a key and namespace."""
        if self.end_of_input:
            return
        if event_time:
            self.event.add(timestamp_ms, key, namespace)
        else:
            self.processing.add(timestamp_ms, key, namespace)
            self.schedule_callback(timestamp_ms)

    def schedule_callback(self, timestamp_ms: int) -> None:
        """Schedule a processing-time callback, unless an earlier one is already scheduled.

        Does nothing in BATCH mode.
        """
        if timestamp_ms < self._scheduled_ms and not self._context.batch:
            self._scheduled_ms = timestamp_ms
            self._context.register_timer(timestamp_ms)

    def schedule_next_timer(self) -> None:
        """Schedule a callback for the next processing-time timer."""
        self._scheduled_ms = _NEVER
        next_ms = self.processing.next_ms()
        if next_ms is not None:
            self.schedule_callback(next_ms)


def _timestamp_out_of_range(timestamp: int) -> ProgramError:
    return ProgramError(
        f"timer timestamp {timestamp} exceeds the maximum timestamp",
        hint="timestamps are in milliseconds since the epoch and must not exceed 2**63 - 1",
    )
