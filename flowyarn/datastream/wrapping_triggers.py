"""Triggers that wrap another trigger. Import them from `flowyarn.datastream.window`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.datastream.trigger import Trigger, TriggerResult

if TYPE_CHECKING:
    from flowyarn.common.time import Duration, Time


class PurgingTrigger(Trigger[Any, Any]):
    """A trigger that purges the window's contents whenever its nested trigger fires.

    Args:
        nested_trigger: The trigger that decides when the window fires.
    """

    def __init__(self, nested_trigger: Trigger[Any, Any]) -> None:
        self.nested_trigger = nested_trigger

    @staticmethod
    def of(nested_trigger: Trigger[Any, Any]) -> PurgingTrigger:
        """Return a trigger that purges the window whenever `nested_trigger` fires.

        Args:
            nested_trigger: The trigger to wrap.
        """
        return PurgingTrigger(nested_trigger)

    def on_element(
        self, element: Any, timestamp: int, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Pass a record to the nested trigger.

        Args:
            element: The record that was added to the window.
            timestamp: The timestamp of the record, in milliseconds.
            window: The window that the record was added to.
            ctx: The context for accessing timers and state.

        Returns:
            The nested trigger's result, with `FIRE` replaced by `FIRE_AND_PURGE`.
        """
        return _purging(self.nested_trigger.on_element(element, timestamp, window, ctx))

    def on_event_time(self, time: int, window: Any, ctx: Trigger.TriggerContext) -> TriggerResult:
        """Notify the nested trigger that an event-time timer has fired.

        Args:
            time: The timestamp of the timer, in milliseconds.
            window: The window that the timer belongs to.
            ctx: The context for accessing timers and state.

        Returns:
            The nested trigger's result, with `FIRE` replaced by `FIRE_AND_PURGE`.
        """
        return _purging(self.nested_trigger.on_event_time(time, window, ctx))

    def on_processing_time(
        self, time: int, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Notify the nested trigger that a processing-time timer has fired.

        Args:
            time: The timestamp of the timer, in milliseconds.
            window: The window that the timer belongs to.
            ctx: The context for accessing timers and state.

        Returns:
            The nested trigger's result, with `FIRE` replaced by `FIRE_AND_PURGE`.
        """
        return _purging(self.nested_trigger.on_processing_time(time, window, ctx))

    def can_merge(self) -> bool:
        """Return whether the nested trigger supports merging windows."""
        return self.nested_trigger.can_merge()

    def on_merge(self, window: Any, ctx: Trigger.OnMergeContext) -> None:
        """Notify the nested trigger that windows have been merged.

        Args:
            window: The window that results from the merge.
            ctx: The context for accessing timers and merging state.
        """
        self.nested_trigger.on_merge(window, ctx)

    def clear(self, window: Any, ctx: Trigger.TriggerContext) -> None:
        """Clear the nested trigger's state for a window.

        Args:
            window: The window whose trigger state is cleared.
            ctx: The context for accessing timers and state.
        """
        self.nested_trigger.clear(window, ctx)


def _purging(result: TriggerResult) -> TriggerResult:
    return TriggerResult.FIRE_AND_PURGE if result.is_fire() else result


class ProcessingTimeoutTrigger(Trigger[Any, Any]):
    """A trigger that adds a processing-time timeout to a nested trigger.

    The window fires when the nested trigger fires or when the timeout expires. Merging windows,
    such as session windows, are not supported.

    Args:
        nested_trigger: The trigger to wrap.
        timeout_ms: The timeout in milliseconds, measured from the window's first record or from the
            first record after the trigger's state was cleared.
        reset_timer_on_new_record: Whether to restart the timeout on every record.
        should_clear_on_timeout: Whether to clear the state of this trigger and the nested trigger
            when the timeout expires.
    """

    def __init__(
        self,
        nested_trigger: Trigger[Any, Any],
        timeout_ms: int,
        reset_timer_on_new_record: bool = False,
        should_clear_on_timeout: bool = True,
    ) -> None:
        self.nested_trigger = nested_trigger
        self._timeout_ms = timeout_ms
        self._reset = reset_timer_on_new_record
        self._clears = should_clear_on_timeout
        self._state_descriptor = ValueStateDescriptor("timeout", Types.LONG())

    @staticmethod
    def of(
        nested_trigger: Trigger[Any, Any],
        timeout: Duration | Time,
        reset_timer_on_new_record: bool = False,
        should_clear_on_timeout: bool = True,
    ) -> ProcessingTimeoutTrigger:
        """Return a trigger that fires when `nested_trigger` fires or a timeout expires.

        Args:
            nested_trigger: The trigger to wrap.
            timeout: The timeout in processing time, measured from the window's first record or from
                the first record after the trigger's state was cleared.
            reset_timer_on_new_record: Whether to restart the timeout on every record.
            should_clear_on_timeout: Whether to clear the state of this trigger and the nested
                trigger when the timeout expires.
        """
        return ProcessingTimeoutTrigger(
            nested_trigger,
            timeout.to_milliseconds(),
            reset_timer_on_new_record,
            should_clear_on_timeout,
        )

    def on_element(
        self, element: Any, timestamp: int, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        """Pass a record to the nested trigger and update the timeout timer.

        If the nested trigger fires, the timer and the nested trigger's state are cleared.
        Otherwise, a timer is registered if there is none. With `reset_timer_on_new_record`, an
        existing timer is restarted.

        Args:
            element: The record that was added to the window.
            timestamp: The timestamp of the record, in milliseconds.
            window: The window that the record was added to.
            ctx: The context for accessing timers and state.

        Returns:
            The nested trigger's result.
        """
        result = self.nested_trigger.on_element(element, timestamp, window, ctx)
        if result.is_fire():
            self.clear(window, ctx)
            return result
        state = ctx.get_partitioned_state(self._state_descriptor)
        deadline_ms = state.value()
        if deadline_ms is not None and self._reset:
            ctx.delete_processing_time_timer(deadline_ms)
            deadline_ms = None
        if deadline_ms is None:
            deadline_ms = ctx.get_current_processing_time() + self._timeout_ms
            state.update(deadline_ms)
            ctx.register_processing_time_timer(deadline_ms)
        return result

    def on_processing_time(
        self, time: int, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        return self._fire(self.nested_trigger.on_processing_time(time, window, ctx), window, ctx)

    def on_event_time(self, time: int, window: Any, ctx: Trigger.TriggerContext) -> TriggerResult:
        return self._fire(self.nested_trigger.on_event_time(time, window, ctx), window, ctx)

    def _fire(
        self, nested: TriggerResult, window: Any, ctx: Trigger.TriggerContext
    ) -> TriggerResult:
        if self._clears:
            self.clear(window, ctx)
        return TriggerResult.FIRE_AND_PURGE if nested.is_purge() else TriggerResult.FIRE

    def on_merge(self, window: Any, ctx: Trigger.OnMergeContext) -> None:
        """Raise an error, because this trigger does not support merging windows.

        Args:
            window: The window that results from the merge.
            ctx: The merge context.

        Raises:
            AssertionError: Always.
        """
        raise AssertionError("ProcessingTimeoutTrigger does not support merging windows")

    def clear(self, window: Any, ctx: Trigger.TriggerContext) -> None:
        """Delete the timeout timer and clear the nested trigger's state.

        Args:
            window: The window whose trigger state is cleared.
            ctx: The context for accessing timers and state.
        """
        state = ctx.get_partitioned_state(self._state_descriptor)
        deadline_ms = state.value()
        if deadline_ms is not None:
            ctx.delete_processing_time_timer(deadline_ms)
            state.clear()
        self.nested_trigger.clear(window, ctx)
