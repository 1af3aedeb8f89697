"""Window triggers. Import these classes from `flowyarn.datastream.window`.

A trigger object holds only configuration. Per-window data belongs in the state that the trigger
context provides.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import ReduceFunction
from flowyarn.datastream.state import ReducingStateDescriptor, ValueStateDescriptor
from flowyarn.datastream.utils import milliseconds
from flowyarn.datastream.windows import CountWindow, GlobalWindow, TimeWindow, Window
from flowyarn.records.batch import MAX_WATERMARK

if TYPE_CHECKING:
    from flowyarn.common.time import Time
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.state import StateDescriptor
    from flowyarn.metrics import MetricGroup

T = TypeVar("T")
W = TypeVar("W", bound=Window)


class TriggerResult(Enum):
    """The action that a trigger requests for a window.

    `FIRE` emits the window's result, `PURGE` deletes its records, `FIRE_AND_PURGE` does both, and
    `CONTINUE` does neither.

    Args:
        fires: Whether the window's result is emitted.
        purges: Whether the window's records are deleted.
    """

    CONTINUE = (False, False)
    FIRE_AND_PURGE = (True, True)
    FIRE = (True, False)
    PURGE = (False, True)

    def __init__(self, fires: bool, purges: bool) -> None:
        # Plain attributes are several times faster to read than an enum's `value`.
        self._fires = fires
        self._purges = purges

    def is_fire(self) -> bool:
        """Return whether the window's result is emitted."""
        return self._fires

    def is_purge(self) -> bool:
        """Return whether the window's records are deleted."""
        return self._purges


class Trigger(ABC, Generic[T, W]):
    """Base class for triggers, which decide on each record and timer whether a window fires.

    All times are in milliseconds.
    """

    class TriggerContext(ABC):
        """Access to the time, timers and state of the current window."""

        @abstractmethod
        def get_current_processing_time(self) -> int:
            """Return the current processing time, in milliseconds."""

        @abstractmethod
        def get_metric_group(self) -> MetricGroup:
            """Return the operator's metric group."""

        @abstractmethod
        def get_current_watermark(self) -> int:
            """Return the current watermark, in milliseconds."""

        @abstractmethod
        def register_processing_time_timer(self, time: int) -> None:
            """Register a timer that calls `on_processing_time` at `time`."""

        @abstractmethod
        def register_event_time_timer(self, time: int) -> None:
            """Register a timer that calls `on_event_time` when the watermark reaches `time`."""

        @abstractmethod
        def delete_processing_time_timer(self, time: int) -> None:
            """Delete the processing-time timer registered for `time`."""

        @abstractmethod
        def delete_event_time_timer(self, time: int) -> None:
            """Delete the event-time timer registered for `time`."""

        @abstractmethod
        def get_partitioned_state(self, state_descriptor: StateDescriptor) -> Any:
            """Return the described state, scoped to the current key and window."""

    class OnMergeContext(TriggerContext):
        """A trigger context that can also merge state, passed to `on_merge`."""

        @abstractmethod
        def merge_partitioned_state(self, state_descriptor: StateDescriptor) -> None:
            """Merge the state of the merged windows into the state of the new window."""

    @abstractmethod
    def on_element(
        self, element: T, timestamp: int, window: W, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Handle a record that was added to a window.

        Args:
            element: The record that was added.
            timestamp: The record's timestamp, in milliseconds.
            window: The window to which the record was added.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """

    @abstractmethod
    def on_processing_time(
        self, time: int, window: W, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Handle a processing-time timer that has fired.

        Args:
            time: The timer's timestamp, in milliseconds.
            window: The window for which the timer was registered.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """

    @abstractmethod
    def on_event_time(self, time: int, window: W, ctx: Trigger.TriggerContext) -> TriggerResult:
        """Handle an event-time timer that has fired.

        Args:
            time: The timer's timestamp, in milliseconds.
            window: The window for which the timer was registered.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """

    def can_merge(self) -> bool:
        """Return whether this trigger supports merging windows.

        A trigger that returns true must implement `on_merge` correctly. The default is false.
        """
        return False

    @abstractmethod
    def on_merge(self, window: W, ctx: Trigger.OnMergeContext) -> None:
        """Update timers and state after several windows were merged.

        Args:
            window: The window that results from the merge.
            ctx: The context for accessing timers and merging state.
        """

    @abstractmethod
    def clear(self, window: W, ctx: Trigger.TriggerContext) -> None:
        """Delete the timers and state of a window that is being removed.

        Args:
            window: The window that is being removed.
            ctx: The context for accessing timers and state.
        """


class _NoOpTrigger(Trigger[Any, Any]):
    """Base class for triggers whose callbacks do nothing by default."""

    def on_element(
        self, element: Any, timestamp: int, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        return TriggerResult.CONTINUE

    def on_processing_time(
        self, time: int, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        return TriggerResult.CONTINUE

    def on_event_time(self, time: int, window: Any, ctx: Trigger.TriggerContext) -> TriggerResult:
        return TriggerResult.CONTINUE

    def on_merge(self, window: Any, ctx: Trigger.OnMergeContext) -> None:
        """Do nothing when windows are merged.

        Args:
            window: The window that results from the merge.
            ctx: The merge context.
        """

    def clear(self, window: Any, ctx: Trigger.TriggerContext) -> None:
        """Do nothing when a window is removed.

        Args:
            window: The window that is being removed.
            ctx: The trigger context.
        """


class EventTimeTrigger(_NoOpTrigger):
    """A trigger that fires when the watermark passes the end of the window.

    The trigger fires again for each late record that is added to the window.
    """

    @staticmethod
    def create() -> EventTimeTrigger:
        """Return a new event-time trigger."""
        return EventTimeTrigger()

    def on_element(
        self, element: Any, timestamp: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Fire if the window has already ended, or else register a timer for its end.

        Args:
            element: The record that was added.
            timestamp: The record's timestamp, in milliseconds.
            window: The window to which the record was added.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """
        if window.max_timestamp() <= ctx.get_current_watermark():
            return TriggerResult.FIRE
        ctx.register_event_time_timer(window.max_timestamp())
        return TriggerResult.CONTINUE

    def on_event_time(
        self, time: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        return TriggerResult.FIRE if time == window.max_timestamp() else TriggerResult.CONTINUE

    def can_merge(self) -> bool:
        return True

    def on_merge(self, window: TimeWindow, ctx: Trigger.OnMergeContext) -> None:
        if window.max_timestamp() > ctx.get_current_watermark():
            ctx.register_event_time_timer(window.max_timestamp())

    def clear(self, window: TimeWindow, ctx: Trigger.TriggerContext) -> None:
        ctx.delete_event_time_timer(window.max_timestamp())


class ProcessingTimeTrigger(_NoOpTrigger):
    """A trigger that fires when processing time passes the end of the window."""

    @staticmethod
    def create() -> ProcessingTimeTrigger:
        """Return a new processing-time trigger."""
        return ProcessingTimeTrigger()

    def on_element(
        self, element: Any, timestamp: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        ctx.register_processing_time_timer(window.max_timestamp())
        return TriggerResult.CONTINUE

    def on_processing_time(
        self, time: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        return TriggerResult.FIRE

    def can_merge(self) -> bool:
        return True

    def on_merge(self, window: TimeWindow, ctx: Trigger.OnMergeContext) -> None:
        if window.max_timestamp() > ctx.get_current_processing_time():
            ctx.register_processing_time_timer(window.max_timestamp())

    def clear(self, window: TimeWindow, ctx: Trigger.TriggerContext) -> None:
        ctx.delete_processing_time_timer(window.max_timestamp())


class Min(ReduceFunction):
    """A reduce function that returns the smaller of two values."""

    def reduce(self, value1: Any, value2: Any) -> Any:
        return min(value1, value2)


class Sum(ReduceFunction):
    """A reduce function that adds two values."""

    def reduce(self, value1: Any, value2: Any) -> Any:
        return value1 + value2


class _Continuous(_NoOpTrigger):
    """Base class for triggers that fire periodically in event time or processing time.

    The next firing time is stored in state.
    """

    def __init__(self, interval: int) -> None:
        self.interval = interval
        self.state_desc = ReducingStateDescriptor("fire-time", Min(), Types.LONG())

    def can_merge(self) -> bool:
        return True

    def _start(self, time: int, window: TimeWindow, ctx: Trigger.TriggerContext) -> None:
        """Schedule a firing for the end of the interval containing `time`, unless one is
        pending.
        """
        state = ctx.get_partitioned_state(self.state_desc)
        if state.get() is None:
            self.register_next_fire_timestamp(time - time % self.interval, window, ctx, state)

    def _due(self, time: int, window: TimeWindow, ctx: Trigger.TriggerContext) -> TriggerResult:
        """Fire at the end of the window, or at the scheduled time and then schedule the next
        firing.
        """
        if time == window.max_timestamp():
            return TriggerResult.FIRE
        state = ctx.get_partitioned_state(self.state_desc)
        if state.get() != time:
            return TriggerResult.CONTINUE
        state.clear()
        self.register_next_fire_timestamp(time, window, ctx, state)
        return TriggerResult.FIRE

    def register_next_fire_timestamp(
        self, time: int, window: TimeWindow, ctx: Trigger.TriggerContext, fire_timestamp_state: Any
    ) -> None:
        """Schedule a firing one interval after `time`, or at the end of the window if earlier.

        Args:
            time: The start of the interval, in milliseconds.
            window: The window to fire.
            ctx: The context in which to register the timer.
            fire_timestamp_state: The reducing state that stores the next firing time.
        """
        when = min(time + self.interval, window.max_timestamp())
        fire_timestamp_state.add(when)
        self._register(when, ctx)

    def on_merge(self, window: TimeWindow, ctx: Trigger.OnMergeContext) -> None:
        ctx.merge_partitioned_state(self.state_desc)
        when = ctx.get_partitioned_state(self.state_desc).get()
        if when is not None:
            self._register(when, ctx)

    def clear(self, window: TimeWindow, ctx: Trigger.TriggerContext) -> None:
        state = ctx.get_partitioned_state(self.state_desc)
        when = state.get()
        if when is not None:
            self._delete(when, ctx)
            state.clear()

    @abstractmethod
    def _register(self, when: int, ctx: Trigger.TriggerContext) -> None:
        """Register a timer in this trigger's time domain."""

    @abstractmethod
    def _delete(self, when: int, ctx: Trigger.TriggerContext) -> None:
        """Delete a timer in this trigger's time domain."""


class ContinuousEventTimeTrigger(_Continuous):
    """A trigger that fires periodically in event time and at the end of the window.

    Args:
        interval: The time between firings, in milliseconds.
    """

    @staticmethod
    def of(interval: Time) -> ContinuousEventTimeTrigger:
        """Return a trigger that fires periodically in event time.

        Args:
            interval: The time between firings.
        """
        return ContinuousEventTimeTrigger(milliseconds(interval))

    def on_element(
        self, element: Any, timestamp: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Fire if the window has already ended, or else register timers.

        The timers fire at the end of the current interval and at the end of the window.

        Args:
            element: The record that was added.
            timestamp: The record's timestamp, in milliseconds.
            window: The window to which the record was added.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """
        if window.max_timestamp() <= ctx.get_current_watermark():
            return TriggerResult.FIRE
        ctx.register_event_time_timer(window.max_timestamp())
        self._start(timestamp, window, ctx)
        return TriggerResult.CONTINUE

    def on_event_time(
        self, time: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Fire at the end of each interval and at the end of the window.

        Args:
            time: The timer's timestamp, in milliseconds.
            window: The window for which the timer was registered.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """
        if time < window.max_timestamp() == MAX_WATERMARK == ctx.get_current_watermark():
            # The stream has ended, and this window is global. Fire it once at its end, because it
            # has practically unlimited intervals left.
            return TriggerResult.CONTINUE
        return self._due(time, window, ctx)

    def _register(self, when: int, ctx: Trigger.TriggerContext) -> None:
        ctx.register_event_time_timer(when)

    def _delete(self, when: int, ctx: Trigger.TriggerContext) -> None:
        ctx.delete_event_time_timer(when)


class ContinuousProcessingTimeTrigger(_Continuous):
    """A trigger that fires periodically in processing time.

    Args:
        interval: The time between firings, in milliseconds.
    """

    @staticmethod
    def of(interval: Time) -> ContinuousProcessingTimeTrigger:
        """Return a trigger that fires periodically in processing time.

        Args:
            interval: The time between firings.
        """
        return ContinuousProcessingTimeTrigger(milliseconds(interval))

    def on_element(
        self, element: Any, timestamp: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        self._start(ctx.get_current_processing_time(), window, ctx)
        return TriggerResult.CONTINUE

    def on_processing_time(
        self, time: int, window: TimeWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Fire at the end of each interval and at the end of the window.

        Args:
            time: The timer's timestamp, in milliseconds.
            window: The window for which the timer was registered.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """
        return self._due(time, window, ctx)

    def _register(self, when: int, ctx: Trigger.TriggerContext) -> None:
        ctx.register_processing_time_timer(when)

    def _delete(self, when: int, ctx: Trigger.TriggerContext) -> None:
        ctx.delete_processing_time_timer(when)


class CountTrigger(_NoOpTrigger):
    """A trigger that fires each time a window has received a fixed number of records.

    Args:
        window_size: The number of records per firing.
    """

    def __init__(self, window_size: int) -> None:
        self._window_size = window_size
        self._count_state_descriptor = ReducingStateDescriptor("count", Sum(), Types.LONG())

    @staticmethod
    def of(window_size: int) -> CountTrigger:
        """Return a trigger that fires after every `window_size` records of a window.

        Args:
            window_size: The number of records per firing.
        """
        return CountTrigger(window_size)

    def on_element(
        self, element: Any, timestamp: int, window: CountWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Count the record, and fire and reset the count when it reaches `window_size`.

        Args:
            element: The record that was added.
            timestamp: The record's timestamp, in milliseconds.
            window: The window to which the record was added.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """
        count = ctx.get_partitioned_state(self._count_state_descriptor)
        count.add(1)
        if count.get() < self._window_size:
            return TriggerResult.CONTINUE
        count.clear()
        return TriggerResult.FIRE

    def can_merge(self) -> bool:
        return True

    def on_merge(self, window: CountWindow, ctx: Trigger.OnMergeContext) -> None:
        ctx.merge_partitioned_state(self._count_state_descriptor)

    def clear(self, window: CountWindow, ctx: Trigger.TriggerContext) -> None:
        ctx.get_partitioned_state(self._count_state_descriptor).clear()


class DeltaTrigger(_NoOpTrigger):
    """A trigger that fires when a record's distance from a reference exceeds a threshold.

    The reference is the record that last fired the window, or initially the window's first record.

    Args:
        threshold: The distance above which the window fires.
        delta_function: A function that takes the reference record and the new record and returns
            their distance.
        type_info: The type of the records, used to store the reference record in state. By default,
            the record is pickled.
    """

    def __init__(
        self,
        threshold: float,
        delta_function: Callable[[Any, Any], float],
        type_info: TypeInformation | None = None,
    ) -> None:
        self._threshold = threshold
        self._delta = delta_function
        self._state_descriptor = ValueStateDescriptor(
            "last-element", type_info or Types.PICKLED_BYTE_ARRAY()
        )

    @staticmethod
    def of(
        threshold: float,
        delta_function: Callable[[Any, Any], float],
        type_info: TypeInformation | None = None,
    ) -> DeltaTrigger:
        """Return a trigger that fires when the distance between records exceeds a threshold.

        The distance is measured from a reference record, which is the record that last fired the
        window, or initially the window's first record.

        Args:
            threshold: The distance above which the window fires.
            delta_function: A function that takes the reference record and the new record and
                returns their distance.
            type_info: The type of the records, used to store the reference record in state. By
                default, the record is pickled.
        """
        return DeltaTrigger(threshold, delta_function, type_info)

    def on_element(
        self, element: Any, timestamp: int, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Fire if the record's distance from the reference record exceeds the threshold.

        Args:
            element: The record that was added.
            timestamp: The record's timestamp, in milliseconds.
            window: The window to which the record was added.
            ctx: The context for accessing time, timers and state.

        Returns:
            The action to take on the window.
        """
        last = ctx.get_partitioned_state(self._state_descriptor)
        before = last.value()
        if before is not None and self._delta(before, element) <= self._threshold:
            return TriggerResult.CONTINUE
        last.update(element)
        return TriggerResult.CONTINUE if before is None else TriggerResult.FIRE

    def clear(self, window: Any, ctx: Trigger.TriggerContext) -> None:
        ctx.get_partitioned_state(self._state_descriptor).clear()


class NeverTrigger(_NoOpTrigger):
    """A trigger that never fires. This is the default trigger of global windows."""

    def on_element(
        self, element: Any, timestamp: int, window: GlobalWindow, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        return TriggerResult.CONTINUE
