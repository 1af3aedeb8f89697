"""Pattern matching on streams: `CEP.pattern(stream, pattern).select(function)`.

Events are processed in time order. In event time, each event is buffered until the watermark
reaches its timestamp. In processing time, events are processed in arrival order.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from functools import cmp_to_key
from typing import Any

from flowyarn.cep.functions import (
    Match,
    PatternFlatSelectFunction,
    PatternProcessFunction,
    PatternSelectFunction,
    PatternTimeoutFunction,
    TimedOutPartialMatchHandler,
)
from flowyarn.cep.nfa import NFA, Result, State
from flowyarn.cep.pattern import Pattern
from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.datastream.arguments import check_function
from flowyarn.datastream.checkpointed import FunctionAdapter
from flowyarn.datastream.functions import (
    Function,
    KeyedProcessFunction,
    NullByteKeySelector,
    RuntimeContext,
    TimerService,
)
from flowyarn.datastream.keyed_stream import KeyedStream
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.output_types import output_type_of
from flowyarn.datastream.state import MapStateDescriptor, ValueStateDescriptor
from flowyarn.datastream.stream import DataStream
from flowyarn.datastream.utils import ArgumentTypeError
from flowyarn.errors import ProgramError
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn.records.values import defensive_copies


class CEP:
    """The entry point for complex event processing (CEP)."""

    @staticmethod
    def pattern(
        stream: DataStream, pattern: Pattern, comparator: Callable[[Any, Any], int] | None = None
    ) -> PatternStream:
        """Apply a pattern to a stream.

        On a keyed stream, the pattern is matched separately for each key. Otherwise, it is matched
        against all events with a parallelism of 1.

        Args:
            stream: The stream of input events.
            pattern: The pattern to detect.
            comparator: A function, or an object with a `compare` method, that orders events with
                the same timestamp. It returns a negative number if its first argument sorts first.
                By default, such events keep their arrival order.

        Returns:
            A `PatternStream` that converts the matches to records.

        Raises:
            ArgumentTypeError: If an argument has the wrong type.
            ProgramError: If the pattern is invalid.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> readings = env.from_collection([5, 1, 9, 4])
            >>> low = Pattern.begin("low").where(lambda n: n < 2)
            >>> jump = low.next("high").where(lambda n: n > 8)
            >>> matches = CEP.pattern(readings, jump).in_processing_time()
            >>> pairs = matches.select(lambda match: (match["low"][0], match["high"][0]))
            >>> list(pairs.execute_and_collect())
            [(1, 9)]
        """
        if not isinstance(stream, DataStream) or not isinstance(pattern, Pattern):
            raise ArgumentTypeError(
                "CEP.pattern requires a DataStream and a Pattern", detail=f"{stream!r}, {pattern!r}"
            )
        compare = getattr(comparator, "compare", comparator)
        if compare is not None and not callable(compare):
            raise ArgumentTypeError(
                f"comparator must be callable or have a compare method, got {comparator!r}"
            )
        return PatternStream(stream, NFA(pattern), compare)


class PatternStream:
    """A stream of pattern matches, created by `CEP.pattern`.

    Call `select`, `flat_select` or `process` to convert the matches to records. A match is a dict
    that maps each pattern name to the list of events that it matched. Patterns without events are
    omitted.

    Args:
        stream: The stream of input events.
        nfa: The pattern, compiled to a nondeterministic finite automaton (NFA).
        compare: A function that orders events with the same timestamp, or `None` to keep their
            arrival order.
    """

    def __init__(
        self, stream: DataStream, nfa: NFA, compare: Callable[[Any, Any], int] | None
    ) -> None:
        self._stream = stream
        self._nfa = nfa
        self._compare = compare
        self._event_time = True
        self._late_tag: OutputTag | None = None

    def in_processing_time(self) -> PatternStream:
        """Match in processing time, which processes events in arrival order."""
        self._event_time = False
        return self

    def in_event_time(self) -> PatternStream:
        """Match in event time, which processes events in timestamp order (the default)."""
        self._event_time = True
        return self

    def side_output_late_data(self, late_data_output_tag: OutputTag) -> PatternStream:
        """Send late events to a side output instead of dropping them.

        An event is late if the watermark has already reached its timestamp.

        Args:
            late_data_output_tag: The tag of the side output.

        Raises:
            ArgumentTypeError: If `late_data_output_tag` is not an `OutputTag`.
        """
        if not isinstance(late_data_output_tag, OutputTag):
            raise ArgumentTypeError(f"expected an OutputTag, got {late_data_output_tag!r}")
        self._late_tag = late_data_output_tag
        return self

    def select(
        self,
        function: PatternSelectFunction | Callable[[Match], Any],
        output_type: Any = None,
        *,
        timeout_tag: OutputTag | None = None,
        timeout_function: PatternTimeoutFunction | Callable[[Match, int], Any] | None = None,
    ) -> DataStream:
        """Emit one record for each match.

        Args:
            function: A callable or `PatternSelectFunction` that takes a match and returns a record.
                The match is a dict from pattern names to lists of events.
            output_type: The type of the records. By default, it is inferred from `function`.
            timeout_tag: The side output for the records of `timeout_function`.
            timeout_function: A callable or `PatternTimeoutFunction` that returns a record for a
                partial match that exceeded the `within` time limit. It takes the partial match and
                the timeout timestamp in milliseconds.

        Returns:
            A stream of the records that `function` returns.

        Raises:
            ArgumentTypeError: If an argument has the wrong type, or if only one of `timeout_tag`
                and `timeout_function` is set.
        """
        check_function(function, PatternSelectFunction)
        selected = _SelectAdapter(function, "select", many=False)
        return self._select(selected, output_type, timeout_tag, timeout_function)

    def flat_select(
        self,
        function: PatternFlatSelectFunction | Callable[[Match], Iterable[Any]],
        output_type: Any = None,
        *,
        timeout_tag: OutputTag | None = None,
        timeout_function: PatternTimeoutFunction | Callable[[Match, int], Any] | None = None,
    ) -> DataStream:
        """Emit zero or more records for each match.

        Args:
            function: A callable or `PatternFlatSelectFunction` that takes a match and returns an
                iterable of records. The match is a dict from pattern names to lists of events.
            output_type: The type of the records. By default, it is inferred from `function`.
            timeout_tag: The side output for the records of `timeout_function`.
            timeout_function: A callable or `PatternTimeoutFunction` that returns an iterable of
                records for a partial match that exceeded the `within` time limit. It takes the
                partial match and the timeout timestamp in milliseconds.

        Returns:
            A stream of the records that `function` returns.

        Raises:
            ArgumentTypeError: If an argument has the wrong type, or if only one of `timeout_tag`
                and `timeout_function` is set.
        """
        check_function(function, PatternFlatSelectFunction)
        selected = _SelectAdapter(function, "flat_select", many=True)
        return self._select(selected, output_type, timeout_tag, timeout_function)

    def _select(
        self, adapter: _SelectAdapter, output_type: Any, tag: Any, timeout_function: Any
    ) -> DataStream:
        if (tag is None) != (timeout_function is None):
            raise ArgumentTypeError("timeout_tag and timeout_function must be specified together")
        if tag is not None:
            if not isinstance(tag, OutputTag):
                raise ArgumentTypeError(f"expected an OutputTag, got {tag!r}")
            check_function(timeout_function, PatternTimeoutFunction)
            adapter = _TimeoutSelectAdapter(adapter, tag, timeout_function)
        return self._apply(adapter, output_type, adapter.function, adapter.method, adapter.many)

    def process(self, function: PatternProcessFunction, output_type: Any = None) -> DataStream:
        """Apply a `PatternProcessFunction` to each match.

        The function can read timestamps and emit to side outputs. If it also implements
        `TimedOutPartialMatchHandler`, it receives partial matches that timed out.

        Args:
            function: The `PatternProcessFunction` to apply.
            output_type: The type of the records. By default, it is inferred from `function`.

        Returns:
            A stream of the records that `function` emits.

        Raises:
            ArgumentTypeError: If `function` is not a `PatternProcessFunction`.
        """
        if not isinstance(function, PatternProcessFunction):
            raise ArgumentTypeError(f"expected a PatternProcessFunction, got {function!r}")
        return self._apply(function, output_type, function, "process_match", many=True)

    def _apply(
        self,
        function: PatternProcessFunction,
        output_type: Any,
        hinted: Any,
        method: str,
        many: bool,
    ) -> DataStream:
        output = output_type_of(hinted, method, output_type, many=many)
        operator = _CepFunction(
            self._nfa, function, self._compare, self._event_time, self._late_tag
        )
        stream = self._stream
        keyed = stream if isinstance(stream, KeyedStream) else stream.key_by(NullByteKeySelector())
        results = keyed.process(operator, output_type).name("CepOperator")
        results._transformation.output_type = output.type_info
        return results if keyed is stream else results.force_non_parallel()


def _with_lifecycle(adapter: FunctionAdapter) -> list[Function]:
    """Return the wrapped functions that have `open` and `close`."""
    return [function for function in adapter.wrapped_functions() if isinstance(function, Function)]


class _SelectAdapter(PatternProcessFunction, FunctionAdapter):
    """An adapter that runs a `select` or `flat_select` function as a process function."""

    def __init__(self, function: Any, method: str, *, many: bool) -> None:
        self.function = function
        self.method = method
        self.many = many
        self._call = getattr(function, method, function)

    def open(self, runtime_context: RuntimeContext) -> None:
        for function in _with_lifecycle(self):
            function.open(runtime_context)

    def close(self) -> None:
        for function in _with_lifecycle(self):
            function.close()

    def wrapped_functions(self) -> list[object]:
        return [self.function]

    def process_match(self, match: Match, ctx: PatternProcessFunction.Context) -> Any:
        result = self._call(match)
        return result if self.many else [result]


class _TimeoutSelectAdapter(_SelectAdapter, TimedOutPartialMatchHandler):
    """A select adapter that also emits records for timed-out matches to a side output."""

    def __init__(self, adapter: _SelectAdapter, tag: OutputTag, timeout_function: Any) -> None:
        super().__init__(adapter.function, adapter.method, many=adapter.many)
        self._tag = tag
        self._late = _SelectAdapter(timeout_function, "timeout", many=adapter.many)

    def wrapped_functions(self) -> list[object]:
        return super().wrapped_functions() + self._late.wrapped_functions()

    def process_timed_out_match(
        self, match: Match, ctx: PatternProcessFunction.Context
    ) -> Iterator[Any]:
        result = self._late._call(match, ctx.timestamp())
        for record in result or () if self.many else [result]:
            yield self._tag, record


class _Context(PatternProcessFunction.Context):
    def __init__(self, time: int, timers: TimerService) -> None:
        self._time = time
        self._timers = timers

    def timestamp(self) -> int:
        return self._time

    def current_processing_time(self) -> int:
        return self._timers.current_processing_time()


class _StateTypeInfo(TypeInformation):
    """The type information of the NFA state."""

    def __init__(self, waits_for: str) -> None:
        self._waits_for = waits_for

    def _identity(self) -> tuple[Any, ...]:
        return (self._waits_for,)

    def __repr__(self) -> str:
        return f"Pattern({self._waits_for})"


class _CepFunction(KeyedProcessFunction, FunctionAdapter):
    """The CEP operator's function, which feeds each key's NFA with events in time order."""

    def __init__(
        self,
        nfa: NFA,
        function: PatternProcessFunction,
        compare: Callable[[Any, Any], int] | None,
        event_time: bool,
        late_tag: OutputTag | None,
    ) -> None:
        self._nfa = nfa
        self._function = function
        self._compare = compare
        self._event_time = event_time
        self._late_tag = late_tag

    def open(self, runtime_context: RuntimeContext) -> None:
        """Register the NFA state and the event buffer, and open the user functions."""
        pickled = Types.PICKLED_BYTE_ARRAY()
        # Savepoints contain the declared type, which lists the NFA's nodes. A restore is therefore
        # rejected if the nodes have changed. Changed conditions are not detected.
        state_type = _StateTypeInfo(self._nfa.waits_for)
        self._state = runtime_context.get_state(ValueStateDescriptor("nfa", state_type))
        waiting = MapStateDescriptor("waiting-events", Types.LONG(), pickled)
        self._waiting = runtime_context.get_map_state(waiting)
        self._dropped = runtime_context.get_metrics_group().counter(LATE_RECORDS)
        for function in _with_lifecycle(self):
            function.open(runtime_context)

    def close(self) -> None:
        for function in _with_lifecycle(self):
            function.close()

    def wrapped_functions(self) -> list[object]:
        return [*self._nfa.functions(), self._function]

    def process_element(self, value: Any, ctx: KeyedProcessFunction.Context) -> Iterator[Any]:
        """Process an event immediately, or buffer it until its timer fires."""
        timers = ctx.timer_service()
        if not self._event_time:
            now = timers.current_processing_time()
            if self._compare is None:
                yield from self._feed([value], now, timers)
            else:  # buffer until the millisecond ends so that its events can be sorted
                self._wait(value, now)
                timers.register_processing_time_timer(now + 1)
            return
        time = ctx.timestamp()
        if time is None:
            raise ProgramError(
                f"pattern received an event without a timestamp: {value!r}",
                hint="call assign_timestamps_and_watermarks() or in_processing_time()",
            )
        if time <= timers.current_watermark():
            if self._late_tag is None:
                self._dropped.inc()
            else:
                yield self._late_tag, value
            return
        self._wait(value, time)
        timers.register_event_time_timer(time)

    def _wait(self, value: Any, time: int) -> None:
        self._waiting.put(time, [*(self._waiting.get(time) or ()), value])

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Iterator[Any]:
        """Process the buffered events that are due and time out expired partial matches."""
        timers = ctx.timer_service()
        events: list[Any] = []
        buffered_time = timestamp if self._event_time else timestamp - 1
        yield from self._expire_without_timers(buffered_time, timers)
        if self._event_time or self._compare is not None:
            events = self._waiting.get(buffered_time) or []
            self._waiting.remove(buffered_time)
        if self._compare is not None:
            events = sorted(events, key=cmp_to_key(self._compare))
        if events and buffered_time < timestamp:
            yield from self._feed(events, buffered_time, timers)
            events = []
        yield from self._feed(events, timestamp, timers)
        if timers.end_of_input and self._waiting.is_empty():
            yield from self._expire_without_timers(MAX_WATERMARK, timers)

    def _expire_without_timers(self, end: int, timers: TimerService) -> Iterator[Any]:
        """In BATCH mode, advance to each deadline before `end`, as timers do in STREAMING mode.

        Timers that are registered after the key's last record do not fire.
        """
        while timers.end_of_input and (state := self._state.value()):
            deadline = min((run.deadline for run in state.runs), default=math.inf)
            if deadline >= end:
                return
            yield from self._feed([], int(deadline), timers)

    def _feed(self, events: list[Any], time: int, timers: TimerService) -> Iterator[Any]:
        before: State = self._state.value() or State()
        result = self._nfa.advance(before, time)
        yield from self._emit(result, time, timers)
        for event in events:
            clock = timers.current_processing_time
            result = self._nfa.process(result.state, event, time, clock)
            yield from self._emit(result, time, timers)
        state = result.state
        if state is not before:
            # A key without partial matches needs no state. Its event IDs then start over.
            self._state.update(None if state.idle else state)
        deadlines = {run.deadline for run in state.runs} - {run.deadline for run in before.runs}
        for deadline in deadlines - {math.inf}:
            if self._event_time:
                timers.register_event_time_timer(int(deadline))
            else:
                timers.register_processing_time_timer(int(deadline))

    def _emit(self, result: Result, time: int, timers: TimerService) -> Iterator[Any]:
        context = _Context(time, timers)
        for match in result.matches:
            yield from self._function.process_match(_copy_match(match), context) or ()
        if isinstance(self._function, TimedOutPartialMatchHandler):
            for part, time_out in result.timed_out:
                context = _Context(time_out, timers)
                yield from self._function.process_timed_out_match(_copy_match(part), context) or ()


def _copy_match(match: Match) -> Match:
    """Copy a match so that user code can mutate events that other matches share."""
    return {name: defensive_copies(events) for name, events in match.items()}
