"""The nondeterministic finite automaton (NFA) that matches events against a pattern.

A *run* is a partial match. It consists of the accepted events and the graph node at which it waits
for the next event. A run branches when several transitions apply, for example when an event can be
either taken or ignored. Runs are immutable, so a state can be saved and restored.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from flowyarn.cep.functions import IterativeCondition, Match
from flowyarn.cep.graph import Action, Edge, Graph, Node, NodeKind
from flowyarn.cep.pattern import (
    AfterMatchSkipStrategy,
    Condition,
    Pattern,
    SkipKind,
    copied,
)
from flowyarn.errors import ProgramError
from flowyarn.records.values import immutable
from flowyarn.system.clock import SystemClock
from flowyarn.system.text import short

_NEVER: Final = float("inf")
_WALL_CLOCK: Final = SystemClock()


class MatchedEvent(NamedTuple):
    """An event that was accepted into a match."""

    stage: str
    event_id: int
    value: Any


class Run(NamedTuple):
    """A partial or complete match. The run without events is the start of all other runs."""

    #: The index of the graph node at which the run waits.
    node: int = 0
    #: The id of the first event.
    start: float = _NEVER
    #: The timestamps of the first and last events, in milliseconds.
    start_time: int = 0
    last_time: int = 0
    events: tuple[MatchedEvent, ...] = ()
    #: The time at which the run times out, in milliseconds.
    deadline: float = _NEVER


@immutable
class State(NamedTuple):
    """The complete state of the NFA. Runs form a heap ordered by `start`; see `_push`."""

    next_id: int = 0
    runs: tuple[Run, ...] = (Run(),)
    #: Complete matches that the skip strategy delays until earlier partial matches have ended.
    completed: tuple[Run, ...] = ()

    @property
    def idle(self) -> bool:
        """Whether there are no partial matches and no delayed complete matches."""
        return len(self.runs) == 1 and not self.completed


class Result(NamedTuple):
    """The result of processing an event or advancing time."""

    state: State
    matches: list[Match]
    #: Partial matches that exceeded `within`, each with its timeout timestamp.
    timed_out: list[tuple[Match, int]]


class _EventContext(IterativeCondition.Context):
    """The condition context of one event. Caches non-iterative condition results across runs."""

    __slots__ = ("_results", "_processing_time", "event_id", "run", "time", "value")

    def __init__(
        self, event_id: int, value: Any, time: int, processing_time: Callable[[], int]
    ) -> None:
        self.event_id = event_id
        self.value = value
        self.time = time
        self._processing_time = processing_time
        self.run = Run()
        self._results: dict[int, bool] = {}

    def meets(self, condition: Condition) -> bool:
        result = self._results.get(id(condition))
        if result is None:
            result = self._results[id(condition)] = bool(condition(self.value, None))
        return result

    def get_events_for_pattern(self, name: str) -> list[Any]:
        return [event.value for event in self.run.events if event.stage == name]

    def timestamp(self) -> int:
        return self.time

    def current_processing_time(self) -> int:
        return self._processing_time()


class NFA:
    """A compiled pattern.

    Raises:
        ProgramError: If the pattern is invalid.
    """

    def __init__(self, pattern: Pattern) -> None:
        self._stages = copied(pattern.stages())
        self._skip = pattern.get_after_match_skip_strategy()
        self._check_skip()
        self._compile()

    def _compile(self) -> None:
        graph = Graph(self._stages)
        self._nodes = graph.nodes
        self._numbers = {node: number for number, node in enumerate(graph.nodes)}
        self._within_ms = graph.within_ms or _NEVER

    def __getstate__(self) -> tuple[Any, ...]:
        # Omit the graph and rebuild it from the stages when unpickling. Pickling the linked nodes
        # would recurse too deeply.
        return self._stages, self._skip

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        self._stages, self._skip = state
        self._compile()

    def _check_skip(self) -> None:
        names = [stage.name for stage in self._stages if stage.group is None]
        if self._skip.pattern_name is not None and self._skip.pattern_name not in names:
            raise ProgramError(
                f"the skip strategy refers to unknown pattern {self._skip.pattern_name!r}",
                detail=f"valid names: {', '.join(names)} (patterns inside groups are not allowed)",
            )

    @property
    def waits_for(self) -> str:
        """A description of the graph's nodes, in order.

        The node indexes in saved state (`Run.node`) are valid only for an NFA with the same
        description.
        """
        names = [f"{node.name} {node.kind.name}" if node.name else "end" for node in self._nodes]
        return ", ".join(name.removesuffix(f" {NodeKind.WAITING.name}") for name in names)

    def functions(self) -> list[object]:
        """Return the user functions of all conditions. Each object occurs once."""
        functions: dict[int, object] = {}
        todo = [*self._stages]
        while todo:
            stage = todo.pop(0)
            for condition in (stage.condition, stage.until or Condition()):
                functions.update((id(function), function) for function in condition.functions())
            todo = [*(stage.group or ()), *todo]
        return list(functions.values())

    # ------------------------------------------------------------------- events

    def process(
        self,
        state: State,
        value: Any,
        time: int,
        processing_time: Callable[[], int] = _WALL_CLOCK.now_ms,
    ) -> Result:
        """Process one event. Successive values of `time` must not decrease.

        `processing_time` is the clock that conditions can read.
        """
        state, matches, timed_out = self.advance(state, time)
        context = _EventContext(state.next_id, value, time, processing_time)
        runs: list[Run] = []
        completed: list[Run] = []
        for run in state.runs:
            context.run = run
            for successor in self._step(context, completed):
                _push(runs, successor)
        new_matches = self._settle(runs, waiting := [*state.completed], completed)
        state = State(state.next_id + 1, tuple(runs), tuple(waiting))
        return Result(state, matches + new_matches, timed_out)

    def advance(self, state: State, time: int) -> Result:
        """Advance time and end the partial matches that have reached their deadline."""
        if not any(run.deadline <= time for run in state.runs):
            return Result(state, [], [])
        runs: list[Run] = []
        completed: list[Run] = []
        timed_out: list[tuple[Match, int]] = []
        for run in state.runs:
            if run.deadline > time:
                _push(runs, run)
            elif self._nodes[run.node].kind is NodeKind.PENDING:
                _push(completed, run)
            else:
                timed_out.append((_match(run), self._time_out(run, time)))
        matches = self._settle(runs, waiting := [*state.completed], completed)
        return Result(State(state.next_id, tuple(runs), tuple(waiting)), matches, timed_out)

    def _time_out(self, run: Run, time: int) -> int:
        """Return the timeout timestamp of a run. The limit between events takes precedence."""
        gap_ms = self._nodes[run.node].gap_ms
        if gap_ms is not None and run.last_time + gap_ms <= time:
            return run.last_time + gap_ms
        return int(run.start_time + self._within_ms)

    def _step(self, context: _EventContext, completed: list[Run]) -> list[Run]:
        """Apply the event to a run and return its successors. Add full matches to `completed`."""
        run = context.run
        node = self._nodes[run.node]
        edges, stopped = _open_edges(node, context)
        is_start = not run.events
        runs: list[Run] = []
        for edge in edges:
            if edge.action is Action.TAKE:
                event = MatchedEvent(edge.source.name, context.event_id, context.value)
                extended = run._replace(events=(*run.events, event), last_time=context.time)
                if is_start:
                    extended = extended._replace(start=context.event_id, start_time=context.time)
                self._arrive(extended, edge.target, runs, completed)
                end = _find_end_node(edge.target, context)
                if end is not None:
                    self._arrive(extended, end, runs, completed)
            elif edge.target is node:
                if not is_start:
                    runs.append(run)
            elif not is_start:
                self._arrive(run, edge.target, runs, completed)
        if stopped:
            runs = []
        if is_start:
            runs.append(run)
        return runs

    def _arrive(self, run: Run, node: Node, runs: list[Run], completed: list[Run]) -> None:
        if node.kind is NodeKind.END:
            _push(completed, run)
            return
        deadline = run.start_time + self._within_ms
        if node.gap_ms is not None:
            deadline = min(deadline, run.last_time + node.gap_ms)
        runs.append(run._replace(node=self._numbers[node], deadline=deadline))

    # ------------------------------------------------------------------- matches

    def _settle(self, runs: list[Run], waiting: list[Run], completed: list[Run]) -> list[Match]:
        """Return the matches that are ready and apply the skip strategy to `runs` and `waiting`."""
        for run in completed:
            _push(waiting, run)
        matches: list[Match] = []
        skips = self._skip.kind is not SkipKind.NO_SKIP
        # With a skip strategy, delay a match while an earlier partial match could still complete
        # and discard it.
        while waiting and not (skips and runs and waiting[0].start > runs[0].start):
            run = _pop(waiting)
            matches.append(_match(run))
            if skips:
                first_retained = self._skip_target_id(run)
                _keep(runs, first_retained)
                _keep(waiting, first_retained)
        return matches

    def _skip_target_id(self, run: Run) -> float:
        """Return the lowest event ID at which a match may start after `run` has matched."""
        skip: AfterMatchSkipStrategy = self._skip
        if skip.kind is SkipKind.TO_NEXT:
            return run.start + 1
        if skip.kind is SkipKind.PAST_LAST_EVENT:
            return run.events[-1].event_id + 1
        event_ids = [event.event_id for event in run.events if event.stage == skip.pattern_name]
        if not event_ids:  # the named stage is optional and took no event, so nothing is discarded
            first_id = 0
        else:
            first_id = event_ids[0] if skip.kind is SkipKind.TO_FIRST else event_ids[-1]
        if skip.throws and first_id <= run.start:
            raise ProgramError(
                f"cannot skip to {skip.pattern_name!r}: its event is missing or is the first "
                "event of the match",
                detail=f"match: {short(_match(run))}",
            )
        return first_id


def _match(run: Run) -> Match:
    """Return the events of a run, grouped by stage name."""
    match: Match = {}
    for event in run.events:
        match.setdefault(event.stage, []).append(event.value)
    return match


def _open_edges(node: Node, context: _EventContext) -> tuple[list[Edge], bool]:
    """Return the applicable take and ignore edges, and whether a stop node was reached."""
    edges: list[Edge] = []
    stopped = False
    nodes = [node]
    while nodes:
        for edge in nodes.pop().edges:
            if edge.test(context):
                if edge.action is not Action.PROCEED:
                    edges.append(edge)
                elif edge.target.kind is NodeKind.STOP:
                    stopped = True
                else:
                    nodes.append(edge.target)
    return edges, stopped


def _find_end_node(node: Node, context: _EventContext) -> Node | None:
    """Return the end node if proceed edges lead to it from `node`, or None.

    The edge conditions are evaluated against the event that was just accepted.
    """
    nodes = [node]
    while nodes:
        for edge in nodes.pop().edges:
            if edge.action is Action.PROCEED and edge.test(context):
                if edge.target.kind is NodeKind.END:
                    return edge.target
                nodes.append(edge.target)
    return None


# Runs are stored in a binary heap ordered by their first event. For runs with the same first event,
# the heap layout determines the order of the matches. This heap behaves like Java's PriorityQueue
# so that the results are in Flink's order. heapq orders ties differently.


def _push(heap: list[Run], run: Run) -> None:
    index = len(heap)
    heap.append(run)
    while index and run.start < heap[parent := (index - 1) // 2].start:
        heap[index] = heap[parent]
        index = parent
    heap[index] = run


def _pop(heap: list[Run]) -> Run:
    first, last = heap[0], heap.pop()
    if heap:
        _sink(heap, 0, last)
    return first


def _sink(heap: list[Run], index: int, run: Run) -> None:
    while (child := 2 * index + 1) < len(heap):
        if child + 1 < len(heap) and heap[child].start > heap[child + 1].start:
            child += 1
        if run.start <= heap[child].start:
            break
        heap[index] = heap[child]
        index = child
    heap[index] = run


def _keep(heap: list[Run], first: float) -> None:
    """Remove the runs that started before the event with ID `first`."""
    remaining = [run for run in heap if run.start >= first]
    if len(remaining) < len(heap):
        heap[:] = remaining
        for index in reversed(range(len(heap) // 2)):
            _sink(heap, index, heap[index])
