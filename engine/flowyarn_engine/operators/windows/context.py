"""The contexts passed to triggers, assigners, evictors and window functions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from flowyarn.datastream.evictor import Evictor
from flowyarn.datastream.functions import ProcessAllWindowFunction, ProcessWindowFunction
from flowyarn.datastream.runtime_context import KeyedStateStore
from flowyarn.datastream.trigger import Trigger
from flowyarn.datastream.window_assigner import MergingWindowAssigner, WindowAssigner
from flowyarn.errors import StateError
from flowyarn_engine.operators.functions.runtime_context import (
    BackendStateStore,
    StreamingRuntimeContext,
)

if TYPE_CHECKING:
    from flowyarn_engine.operators.windows.operator import WindowOperator


class _Clock:
    """Provides the current processing time and watermark."""

    def __init__(self, operator: WindowOperator) -> None:
        self._operator = operator

    def get_current_processing_time(self) -> int:
        """Return the current processing time in milliseconds."""
        return self._operator.context.clock.now_ms()

    def get_current_watermark(self) -> int:
        """Return the current watermark in milliseconds."""
        return self._operator.window_timers.watermark


class EvictorContext(_Clock, Evictor.EvictorContext):
    """Provides evictors with the current processing time and watermark."""


class TriggerContext(_Clock, Trigger.OnMergeContext):
    """Provides triggers with the time and with the timers and state of the current window.

    Attributes:
        window: The current window, which is set before each call.
        merged: During a merge, the windows that were merged into `window`.
    """

    def __init__(self, operator: WindowOperator) -> None:
        super().__init__(operator)
        self.window: Any = None
        self.merged: list[Any] = []

    def get_metric_group(self) -> Any:
        return self._operator.context.metrics

    def register_processing_time_timer(self, time: int) -> None:
        operator = self._operator
        operator.window_timers.add(False, time, operator.keyed_backend().key, self.window)

    def register_event_time_timer(self, time: int) -> None:
        operator = self._operator
        operator.window_timers.add(True, time, operator.keyed_backend().key, self.window)

    def delete_processing_time_timer(self, time: int) -> None:
        operator = self._operator
        operator.window_timers.processing.delete(time, operator.keyed_backend().key, self.window)

    def delete_event_time_timer(self, time: int) -> None:
        operator = self._operator
        operator.window_timers.event.delete(time, operator.keyed_backend().key, self.window)

    def get_partitioned_state(self, state_descriptor: Any) -> Any:
        operator = self._operator
        backend = operator.keyed_backend()
        operator.cursor.key = (backend.key, self.window)
        return backend.get_state(state_descriptor, operator.cursor, operator.copy_value)

    def merge_partitioned_state(self, state_descriptor: Any) -> None:
        state = self.get_partitioned_state(state_descriptor)
        if not hasattr(state, "merge_namespaces"):
            raise StateError(
                f"state {state_descriptor.name!r} of a trigger cannot be merged",
                hint="use list, reducing or aggregating state",
            )
        key = self._operator.keyed_backend().key
        state.merge_namespaces(key, self.window, self.merged)


class AssignerContext(_Clock, WindowAssigner.WindowAssignerContext):
    """Provides window assigners with the time and the runtime context."""

    def __init__(self, operator: WindowOperator) -> None:
        super().__init__(operator)
        self._runtime = StreamingRuntimeContext(operator.context, operator.keyed_backend)

    def get_runtime_context(self) -> StreamingRuntimeContext:
        return self._runtime


class ProcessContext(ProcessWindowFunction.Context[Any], ProcessAllWindowFunction.Context[Any]):
    """The context passed to process window functions.

    Attributes:
        current: The current window, which is set by the operator.
    """

    def __init__(self, operator: WindowOperator) -> None:
        self._operator = operator
        self.current: Any = None
        self._window_state: KeyedStateStore = (
            _NoWindowState(operator.keyed_backend, operator.copy_value)
            if isinstance(operator.spec.assigner, MergingWindowAssigner)
            else BackendStateStore(operator.keyed_backend, operator.copy_value, operator.cursor)
        )
        self._global_state = BackendStateStore(operator.keyed_backend, operator.copy_value)

    def window(self) -> Any:
        return self.current

    def current_processing_time(self) -> int:
        return self._operator.context.clock.now_ms()

    def current_watermark(self) -> int:
        return self._operator.window_timers.watermark

    def window_state(self) -> KeyedStateStore:
        self._operator.cursor.key = (self._operator.keyed_backend().key, self.current)
        return self._window_state

    def global_state(self) -> KeyedStateStore:
        return self._global_state


class _NoWindowState(BackendStateStore):
    """A state store that rejects all access, because merging windows have no per-window state."""

    def _state(self, descriptor: Any) -> Any:
        raise StateError(
            f"cannot access state {descriptor.name!r} in a merging window",
            detail="per-window state is not allowed with merging windows (sessions)",
            hint="use context.global_state()",
        )
