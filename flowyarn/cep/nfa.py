"""The automaton of a pattern: events in, matches out.

A *run* is a match in the making: the events that it has, and the node of the pattern's graph at
which it waits for the next. Where it can go on in several ways (an event is taken, or ignored for
the sake of a later one), it becomes several runs. Runs are never changed: a state can be kept, and
gone back to.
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
from flowyarn.datastream.functions import Function
from flowyarn.errors import ProgramError
from flowyarn.records.values import immutable
from flowyarn.system.clock import SystemClock
from flowyarn.system.text import short

_NEVER: Final = float("inf")
_WALL_CLOCK: Final = SystemClock()


class MatchedEvent(NamedTuple):
    """An event of a match."""

    stage: str
    event_id: int
    value: Any


class Run(NamedTuple):
    """A match in the making, or a complete one. Without events: where all of them begin."""

    #: The number of the graph's node in which the run waits.
    node: int = 0
    #: The id of the first event.
    start: float = _NEVER
    #: The times of the first and the last event, ms.
    start_time: int = 0
    last_time: int = 0
    taken: tuple[MatchedEvent, ...] = ()
    #: The time after which the run is given up, ms.
    deadline: float = _NEVER


@immutable
class State(NamedTuple):
    """Everything that the automaton remembers. Runs are a heap by `start`, see `_push`."""

    next_id: int = 0
    runs: tuple[Run, ...] = (Run(),)
    #: Complete matches that wait for runs which have begun earlier (with a skip strategy).
    completed: tuple[Run, ...] = ()

    @property
    def idle(self) -> bool:
        """Nothing is under way."""
        return len(self.runs) == 1 and not self.completed


class Result(NamedTuple):
    """What came of an event, or of time that passed."""

    state: State
    matches: list[Match]
    #: Unfinished matches that exceeded `within`, each with the time at which it did.
    timed_out: list[tuple[Match, int]]


class _Look(IterativeCondition.Context):
    """An event as a run sees it; answers of plain conditions are kept from run to run."""

    __slots__ = ("_answers", "_processing_time", "event_id", "run", "time", "value")

    def __init__(
        self, event_id: int, value: Any, time: int, processing_time: Callable[[], int]
    ) -> None:
        self.event_id = event_id
        self.value = value
        self.time = time
        self._processing_time = processing_time
        self.run = Run()
        self._answers: dict[int, bool] = {}

    def meets(self, condition: Condition) -> bool:
        """See Look."""
        answer = self._answers.get(id(condition))
        if answer is None:
            answer = self._answers[id(condition)] = bool(condition(self.value, None))
        return answer

    def get_events_for_pattern(self, name: str) -> list[Any]:
        return [one.value for one in self.run.taken if one.stage == name]

    def timestamp(self) -> int:
        return self.time

    def current_processing_time(self) -> int:
        return self._processing_time()


class NFA:
    """A compiled pattern.

    Raises:
        ProgramError: the pattern cannot work; the message says why.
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
        # The graph is left out, and built again from the stages: pickle would recurse from node to
        # node too deeply.
        return self._stages, self._skip

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        self._stages, self._skip = state
        self._compile()

    def _check_skip(self) -> None:
        names = [stage.name for stage in self._stages if stage.group is None]
        if self._skip.pattern_name is not None and self._skip.pattern_name not in names:
            raise ProgramError(
                f"the skip strategy names {self._skip.pattern_name!r}, which the pattern has not",
                detail=f"it can name {', '.join(names)} (no pattern in a group)",
            )

    @property
    def waits_for(self) -> str:
        """What runs can wait for, in order: where this is another, `Run.node` means another."""
        names = [f"{node.name} {node.kind.name}" if node.name else "end" for node in self._nodes]
        return ", ".join(name.removesuffix(f" {NodeKind.WAITING.name}") for name in names)

    def functions(self) -> list[Function]:
        """Conditions that are to be opened and closed."""
        functions: dict[int, Function] = {}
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
        """Look at one event; times never go back. Conditions may ask for the processing time."""
        state, matches, timed_out = self.advance(state, time)
        look = _Look(state.next_id, value, time, processing_time)
        runs: list[Run] = []
        completed: list[Run] = []
        for run in state.runs:
            look.run = run
            for one in self._step(look, completed):
                _push(runs, one)
        more = self._settle(runs, waiting := [*state.completed], completed)
        state = State(state.next_id + 1, tuple(runs), tuple(waiting))
        return Result(state, matches + more, timed_out)

    def advance(self, state: State, time: int) -> Result:
        """Let time pass: runs that are too old end."""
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
        """When the time of a run was up; that since the last event counts more."""
        gap_ms = self._nodes[run.node].gap_ms
        if gap_ms is not None and run.last_time + gap_ms <= time:
            return run.last_time + gap_ms
        return int(run.start_time + self._within_ms)

    def _step(self, look: _Look, completed: list[Run]) -> list[Run]:
        """What becomes of a run when an event comes."""
        run = look.run
        node = self._nodes[run.node]
        edges, stopped = _open_edges(node, look)
        begins = not run.taken
        runs: list[Run] = []
        for edge in edges:
            if edge.action is Action.TAKE:
                event = MatchedEvent(edge.source.name, look.event_id, look.value)
                taken = run._replace(taken=(*run.taken, event), last_time=look.time)
                if begins:
                    taken = taken._replace(start=look.event_id, start_time=look.time)
                self._arrive(taken, edge.target, runs, completed)
                end = _end_behind(edge.target, look)
                if end is not None:
                    self._arrive(taken, end, runs, completed)
            elif edge.target is node:
                if not begins:
                    runs.append(run)
            elif not begins:
                self._arrive(run, edge.target, runs, completed)
        if stopped:
            runs = []
        if begins:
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
        """Which complete matches are given, and what they discard (of `runs` and `waiting`)."""
        for run in completed:
            _push(waiting, run)
        matches: list[Match] = []
        skips = self._skip.kind is not SkipKind.NO_SKIP
        # With a skip strategy, a match waits as long as there is an earlier run whose match could
        # discard it.
        while waiting and not (skips and runs and waiting[0].start > runs[0].start):
            run = _pop(waiting)
            matches.append(_match(run))
            if skips:
                first_kept = self._first_kept(run)
                _keep(runs, first_kept)
                _keep(waiting, first_kept)
        return matches

    def _first_kept(self, run: Run) -> float:
        """The first event with which a match may begin, after this one."""
        skip: AfterMatchSkipStrategy = self._skip
        if skip.kind is SkipKind.TO_NEXT:
            return run.start + 1
        if skip.kind is SkipKind.PAST_LAST_EVENT:
            return run.taken[-1].event_id + 1
        named = [one.event_id for one in run.taken if one.stage == skip.pattern_name]
        if not named:  # the named stage is optional and took no event, so nothing is discarded
            kept = 0
        else:
            kept = named[0] if skip.kind is SkipKind.TO_FIRST else named[-1]
        if skip.throws and kept <= run.start:
            raise ProgramError(
                f"a match has no event of {skip.pattern_name!r} behind its first, to skip to",
                detail=f"the match: {short(_match(run))}",
            )
        return kept


def _match(run: Run) -> Match:
    """The events by the names of their stages."""
    match: Match = {}
    for one in run.taken:
        match.setdefault(one.stage, []).append(one.value)
    return match


def _open_edges(node: Node, look: _Look) -> tuple[list[Edge], bool]:
    """The edges that take or ignore an event, and whether it is one that must not come."""
    edges: list[Edge] = []
    stopped = False
    nodes = [node]
    while nodes:
        for edge in nodes.pop().edges:
            if edge.test(look):
                if edge.action is not Action.PROCEED:
                    edges.append(edge)
                elif edge.target.kind is NodeKind.STOP:
                    stopped = True
                else:
                    nodes.append(edge.target)
    return edges, stopped


def _end_behind(node: Node, look: _Look) -> Node | None:
    """The end, if no further event is needed from here; the event just taken has a say."""
    nodes = [node]
    while nodes:
        for edge in nodes.pop().edges:
            if edge.action is Action.PROCEED and edge.test(look):
                if edge.target.kind is NodeKind.END:
                    return edge.target
                nodes.append(edge.target)
    return None


# Runs are kept in a binary heap, the earliest beginning first. Among those that began together its
# inner order decides which match comes first. That order is the one of Java's PriorityQueue, so
# results come in Flink's order (heapq has another one).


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
    """Only runs that began with that event or later."""
    kept = [run for run in heap if run.start >= first]
    if len(kept) < len(heap):
        heap[:] = kept
        for index in reversed(range(len(heap) // 2)):
            _sink(heap, index, heap[index])
