"""Patterns on streams: `CEP.pattern(stream, pattern).select(function)`.

Events are handled in the order of their time: in event time each waits until the watermark has
reached it; in processing time that is the order in which they come.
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
from flowyarn.records.values import own_all


class CEP:
    """Where complex event processing begins."""

    @staticmethod
    def pattern(
        stream: DataStream, pattern: Pattern, comparator: Callable[[Any, Any], int] | None = None
    ) -> PatternStream:
        """The matches of a pattern: of each key by itself on a keyed stream, else of all events.

        Args:
            stream: the events.
            pattern: what is looked for.
            comparator: orders events of the same time: below 0 where the first one comes first. A
                function, or an object with the method `compare`.

        Raises:
            ProgramError: the pattern cannot work.
        """
        if not isinstance(stream, DataStream) or not isinstance(pattern, Pattern):
            raise ArgumentTypeError(
                "CEP.pattern takes a DataStream and a Pattern", detail=f"{stream!r}, {pattern!r}"
            )
        compare = getattr(comparator, "compare", comparator)
        if compare is not None and not callable(compare):
            raise ArgumentTypeError(f"not a comparator of events: {comparator!r}")
        return PatternStream(stream, NFA(pattern), compare)


class PatternStream:
    """The matches of a pattern, of which records are to be made."""

    def __init__(
        self, stream: DataStream, nfa: NFA, compare: Callable[[Any, Any], int] | None
    ) -> None:
        self._stream = stream
        self._nfa = nfa
        self._compare = compare
        self._event_time = True
        self._late_tag: OutputTag | None = None

    def in_processing_time(self) -> PatternStream:
        """Take events as they come."""
        self._event_time = False
        return self

    def in_event_time(self) -> PatternStream:
        """Take events in the order of their timestamps (the default)."""
        self._event_time = True
        return self

    def side_output_late_data(self, late_data_output_tag: OutputTag) -> PatternStream:
        """Send events that come behind the watermark there; otherwise they are dropped."""
        if not isinstance(late_data_output_tag, OutputTag):
            raise ArgumentTypeError(f"not an OutputTag: {late_data_output_tag!r}")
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
        """One record of each match: `function(match)`, where match has the events by name.

        Args:
            function: makes it.
            output_type: the type of the records.
            timeout_tag: the side output of `timeout_function`.
            timeout_function: makes a record of what `within` cut off: of the part of the match
                that was there, and the time (ms).
        """
        check_function(function, PatternSelectFunction)
        selected = _Made(function, "select", many=False)
        return self._select(selected, output_type, timeout_tag, timeout_function)

    def flat_select(
        self,
        function: PatternFlatSelectFunction | Callable[[Match], Iterable[Any]],
        output_type: Any = None,
        *,
        timeout_tag: OutputTag | None = None,
        timeout_function: PatternTimeoutFunction | Callable[[Match, int], Any] | None = None,
    ) -> DataStream:
        """Any number of records of each match, and of what `within` cut off; see `select`."""
        check_function(function, PatternFlatSelectFunction)
        selected = _Made(function, "flat_select", many=True)
        return self._select(selected, output_type, timeout_tag, timeout_function)

    def _select(self, made: _Made, output_type: Any, tag: Any, timeout_function: Any) -> DataStream:
        if (tag is None) != (timeout_function is None):
            raise ArgumentTypeError("timeout_tag and timeout_function go together")
        if tag is not None:
            if not isinstance(tag, OutputTag):
                raise ArgumentTypeError(f"not an OutputTag: {tag!r}")
            check_function(timeout_function, PatternTimeoutFunction)
            made = _MadeInTimeOrNot(made, tag, timeout_function)
        return self._apply(made, output_type, made.function, made.method, made.many)

    def process(self, function: PatternProcessFunction, output_type: Any = None) -> DataStream:
        """Records by a PatternProcessFunction: with time, side outputs and timed-out parts."""
        if not isinstance(function, PatternProcessFunction):
            raise ArgumentTypeError(f"not a PatternProcessFunction: {function!r}")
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


class _Made(PatternProcessFunction):
    """Records made by a function of select or flat_select."""

    def __init__(self, function: Any, method: str, *, many: bool) -> None:
        self.function = function
        self.method = method
        self.many = many
        self._call = getattr(function, method, function)

    def open(self, runtime_context: RuntimeContext) -> None:
        for function in self._functions():
            function.open(runtime_context)

    def close(self) -> None:
        for function in self._functions():
            function.close()

    def _functions(self) -> list[Function]:
        return [self.function] if isinstance(self.function, Function) else []

    def process_match(self, match: Match, ctx: PatternProcessFunction.Context) -> Any:
        result = self._call(match)
        return result if self.many else [result]


class _MadeInTimeOrNot(_Made, TimedOutPartialMatchHandler):
    """The same, with records of what was cut off in a side output."""

    def __init__(self, made: _Made, tag: OutputTag, timeout_function: Any) -> None:
        super().__init__(made.function, made.method, many=made.many)
        self._tag = tag
        self._late = _Made(timeout_function, "timeout", many=made.many)

    def _functions(self) -> list[Function]:
        return super()._functions() + self._late._functions()

    def process_timed_out_match(
        self, match: Match, ctx: PatternProcessFunction.Context
    ) -> Iterator[Any]:
        result = self._late._call(match, ctx.timestamp())
        for one in result or () if self.many else [result]:
            yield self._tag, one


class _Context(PatternProcessFunction.Context):
    def __init__(self, time: int, timers: TimerService) -> None:
        self._time = time
        self._timers = timers

    def timestamp(self) -> int:
        return self._time

    def current_processing_time(self) -> int:
        return self._timers.current_processing_time()


class _StateTypeInfo(TypeInformation):
    """The state of an automaton."""

    def __init__(self, waits_for: str) -> None:
        self._waits_for = waits_for

    def _identity(self) -> tuple[Any, ...]:
        return (self._waits_for,)

    def __repr__(self) -> str:
        return f"Pattern({self._waits_for})"


class _CepFunction(KeyedProcessFunction):
    """Feeds the automaton of each key, in order of time."""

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
        """Get the state: the automaton's, and the events that wait for the watermark."""
        pickled = Types.PICKLED_BYTE_ARRAY()
        # Savepoints contain the declared type. It names the pattern, so that the state of another
        # pattern is refused.
        state_type = _StateTypeInfo(self._nfa.waits_for)
        self._state = runtime_context.get_state(ValueStateDescriptor("nfa", state_type))
        waiting = MapStateDescriptor("waiting-events", Types.LONG(), pickled)
        self._waiting = runtime_context.get_map_state(waiting)
        self._dropped = runtime_context.get_metrics_group().counter(LATE_RECORDS)
        for function in self._functions():
            function.open(runtime_context)

    def close(self) -> None:
        for function in self._functions():
            function.close()

    def _functions(self) -> list[Function]:
        return [*self._nfa.functions(), self._function]

    def process_element(self, value: Any, ctx: KeyedProcessFunction.Context) -> Iterator[Any]:
        """Take an event, or let it wait for its time."""
        timers = ctx.timer_service()
        if not self._event_time:
            now = timers.current_processing_time()
            if self._compare is None:
                yield from self._feed([value], now, timers)
            else:  # events of one millisecond are compared, so they wait for its end
                self._wait(value, now)
                timers.register_processing_time_timer(now + 1)
            return
        time = ctx.timestamp()
        if time is None:
            raise ProgramError(
                f"an event without timestamp came to a pattern: {value!r}",
                hint="call assign_timestamps_and_watermarks(), or in_processing_time()",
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
        """It is time for events that waited, and for runs to end."""
        timers = ctx.timer_service()
        events: list[Any] = []
        came = timestamp if self._event_time else timestamp - 1
        if self._event_time or self._compare is not None:
            events = self._waiting.get(came) or []
            self._waiting.remove(came)
        if self._compare is not None:
            events = sorted(events, key=cmp_to_key(self._compare))
        if events and came < timestamp:
            yield from self._feed(events, came, timers)
            events = []
        yield from self._feed(events, timestamp, timers)
        # After the last watermark no timers fire, so open deadlines expire now.
        if timers.over and self._waiting.is_empty():
            yield from self._feed([], MAX_WATERMARK, timers)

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
            # A key without unfinished matches needs no state (its event ids begin anew).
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
            yield from self._function.process_match(_own(match), context) or ()
        if isinstance(self._function, TimedOutPartialMatchHandler):
            for part, time_out in result.timed_out:
                context = _Context(time_out, timers)
                yield from self._function.process_timed_out_match(_own(part), context) or ()


def _own(match: Match) -> Match:
    """A match whose events the user's function may change: other matches have them too."""
    return {name: own_all(events) for name, events in match.items()}
