"""The operator that processes a keyed or non-keyed stream connected to a broadcast stream."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.operator_specs import BroadcastProcessSpec
from flowyarn.datastream.process_functions import (
    BroadcastProcessFunction,
    KeyedBroadcastProcessFunction,
)
from flowyarn.datastream.time_domain import TimeDomain
from flowyarn.errors import StateError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.functions.row_process import Call, RowProcessOperator
from flowyarn_engine.operators.functions.timer_service import UnkeyedTimerService
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.state.backends import NO_KEY
from flowyarn_engine.state.operator_state import (
    HashMapBroadcastState,
    ReadOnlyView,
)


class _BroadcastContext(KeyedBroadcastProcessFunction.Context, BroadcastProcessFunction.Context):
    """The context of the broadcast input, with write access to broadcast state."""

    def __init__(self, operator: BroadcastProcessOperator) -> None:
        self._operator = operator
        self.time = NO_TIMESTAMP

    def timestamp(self) -> int | None:
        return None if self.time == NO_TIMESTAMP else self.time

    def current_processing_time(self) -> int:
        return self._operator.timers.current_processing_time()

    def current_watermark(self) -> int:
        return self._operator.timers.watermark

    def get_broadcast_state(self, state_descriptor: Any) -> HashMapBroadcastState:
        return self._operator.broadcast_state(state_descriptor)

    def apply_to_keyed_state(
        self, state_descriptor: Any, function: Callable[[Any, Any], Any]
    ) -> None:
        """Call `function(key, state)` for every key that has a value in that keyed state."""
        if self._operator.by_key:
            raise StateError(
                "apply_to_keyed_state is not supported in BATCH mode, where the broadcast input "
                "is processed before any keyed records",
                hint="read the broadcast state in process_element()",
            )
        if not self._operator.keyed:
            raise StateError(
                "apply_to_keyed_state requires a keyed input",
                hint="call key_by(...) before connect(...)",
            )
        self._operator.keyed_backend().apply_to_keys(
            state_descriptor, function, self._operator.copy_value
        )


class _ReadOnlyContext(
    KeyedBroadcastProcessFunction.OnTimerContext, BroadcastProcessFunction.ReadOnlyContext
):
    """The context of the non-broadcast input and of timers, with read-only broadcast state."""

    def __init__(self, operator: BroadcastProcessOperator) -> None:
        self._operator = operator
        self._views: dict[str, ReadOnlyView] = {}
        self.time = NO_TIMESTAMP
        self.domain = TimeDomain.EVENT_TIME

    def timestamp(self) -> int | None:
        return None if self.time == NO_TIMESTAMP else self.time

    def current_processing_time(self) -> int:
        return self._operator.timers.current_processing_time()

    def current_watermark(self) -> int:
        return self._operator.timers.watermark

    def get_broadcast_state(self, state_descriptor: Any) -> ReadOnlyView:
        """Return a read-only view of the broadcast state for `state_descriptor`."""
        name = state_descriptor.name
        view = self._views.get(name)
        if view is None:
            state = self._operator.broadcast_state(state_descriptor)
            view = self._views[name] = ReadOnlyView(state)
        return view

    def timer_service(self) -> UnkeyedTimerService:
        return self._operator.timers

    def get_current_key(self) -> Any:
        if not self._operator.keyed:
            raise StateError(
                "the current key is not available because the input is not keyed",
                hint="call key_by(...) before connect(...)",
            )
        return self._operator.keyed_backend().key

    def time_domain(self) -> TimeDomain:
        return self.domain


@implements(BroadcastProcessSpec)
class BroadcastProcessOperator(RowProcessOperator[BroadcastProcessSpec]):
    """Runs a broadcast process function. Input 0 is the main stream and input 1 is broadcast."""

    can_dead_letter = True
    #: Whether the broadcast input has ended.
    _complete = False

    def make_row_context(self) -> Any:
        """Create a function context for each input, and return the non-broadcast context."""
        self._names = {descriptor.name for descriptor in self.spec.state_descriptors}
        self._broadcast_context = _BroadcastContext(self)
        self._stream_context = _ReadOnlyContext(self)
        return self._stream_context

    def end_input(self, input_index: int) -> None:
        self._complete |= input_index == 1

    def writes_broadcast_state(self) -> bool:
        """Return whether this subtask includes the broadcast state in its snapshots.

        Normally only subtask 0 writes the state. After the broadcast input has ended, all subtasks
        write it, because subtask 0 may have finished. Subtask 0 cannot finish earlier, and all
        subtasks see the end of that input before the same barrier.
        """
        return self._complete or self.context.task.subtask_index == 0

    def broadcast_state(self, descriptor: Any) -> HashMapBroadcastState:
        """Return the broadcast state for a descriptor that was passed to `broadcast(...)`.

        Raises:
            StateError: If the descriptor was not passed to `broadcast(...)`.
        """
        if descriptor.name not in self._names:
            raise StateError(
                f"broadcast state {descriptor.name!r} is not registered for operator "
                f"{self.context.operator_name!r}",
                detail=f"registered states: {', '.join(sorted(self._names))}",
                hint="also pass its descriptor to stream.broadcast(...)",
            )
        return self.operator_state.get_broadcast_state(descriptor)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Call `process_element` or `process_broadcast_element` for each record, by input."""
        function = self.spec.function
        if input_index:
            self.row_context = self._broadcast_context
            self.process_rows(batch, self._without_key(function.process_broadcast_element), 1)
        else:
            self.row_context = self._stream_context
            self.process_rows(batch, function.process_element, 0)

    def _without_key(self, call: Call) -> Call:
        """Wrap `call` so that it runs without a current key."""
        if not self.keyed:
            return call
        backend = self.keyed_backend()

        def process_broadcast_element(value: Any, context: Any) -> Iterable[Any] | None:
            backend.key = NO_KEY
            return call(value, context)

        return process_broadcast_element

    def resume(self) -> None:
        """Resume processing. When done, switch back to the read-only context, which timers use."""
        super().resume()
        if not self.suspended:
            self.row_context = self._stream_context
