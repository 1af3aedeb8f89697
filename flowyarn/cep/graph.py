"""Compilation of a pattern into the state graph of an NFA.

A node is a state in which a partial match waits. An edge is a conditional transition that takes the
event into the match, ignores the event, or proceeds to another node that evaluates the same event.

Patterns migrated from Flink must produce the same matches in the same order. Many results depend on
the exact set of nodes and the order of their edges, not on a general rule. Do not restructure the
graph for cosmetic reasons.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Protocol

from flowyarn.cep.pattern import GROUP_NAME, Condition, Contiguity, Stage, StageKind
from flowyarn.errors import ProgramError


class ConditionContext(Protocol):
    """The context for evaluating conditions: the current event and one partial match."""

    value: Any

    def meets(self, condition: Condition) -> bool:
        """Return whether the event satisfies a non-iterative condition."""


#: A predicate that determines whether an edge can be followed for an event.
Test = Callable[[ConditionContext], bool]


def always(context: ConditionContext) -> bool:
    """Accept every event."""
    return True


class Action(Enum):
    """The effect of an edge on the current event."""

    TAKE = "add the event to the match"
    IGNORE = "skip the event"
    PROCEED = "evaluate the event at the target node"


class NodeKind(Enum):
    """The role of a node in the graph."""

    WAITING = "waiting for an event"
    PENDING = "waiting for the time limit to pass without a forbidden event"
    STOP = "a NOT pattern matched, so the partial match is discarded"
    END = "the match is complete"


@dataclass(eq=False)
class Node:
    """An NFA state in which a partial match waits."""

    name: str
    kind: NodeKind = NodeKind.WAITING
    #: The time limit for leaving this node, in milliseconds since the last accepted event.
    gap_ms: int | None = None
    edges: list[Edge] = field(default_factory=list)

    def add(self, action: Action, target: Node, test: Test) -> None:
        """Add an outgoing edge."""
        self.edges.append(Edge(action, self, target, test))


@dataclass(eq=False)
class Edge:
    """A conditional transition between two nodes."""

    action: Action
    source: Node
    target: Node
    test: Test


class Graph:
    """The compiled nodes of a pattern, beginning with the start node."""

    def __init__(self, stages: Sequence[Stage]) -> None:
        compiler = _Compiler()
        self.nodes = _reachable(compiler.sequence(stages, Node("", NodeKind.END), None))
        #: The maximum duration of a match, in milliseconds.
        self.within_ms = compiler.within_ms
        _check_empty_cycles(self.nodes)
        for node in self.nodes:
            if self.within_ms is not None and (node.gap_ms or 0) > self.within_ms:
                raise ProgramError(
                    f"the time limit between events of {node.name!r} exceeds the time limit of "
                    "the whole match"
                )
        last = stages[-1]
        if last.kind is StageKind.NOT_FOLLOWED_BY and not (last.previous_ms or self.within_ms):
            raise ProgramError(
                "not_followed_by() is not supported without within() at the end of a pattern",
                detail=f"{last.name!r} could occur at any later time",
            )


def _reachable(first: Node) -> list[Node]:
    nodes = {first: None}
    todo = [first]
    while todo:
        for edge in todo.pop().edges:
            if edge.target not in nodes:
                nodes[edge.target] = None
                todo.append(edge.target)
    return list(nodes)


def _check_empty_cycles(nodes: list[Node]) -> None:
    """Reject cycles that consume no event, because they would never terminate."""
    done: set[Node] = set()

    def visit(node: Node, path: tuple[Node, ...]) -> None:
        if node in path:
            path = path[path.index(node) :]
            name = next(member.name for member in path if member.name != GROUP_NAME)
            raise ProgramError(
                "a group that can match zero events cannot be repeated",
                hint=f"make at least one pattern in the group mandatory, such as {name!r}",
            )
        if node not in done:
            for edge in node.edges:
                if edge.action is Action.PROCEED:
                    visit(edge.target, (*path, node))
            done.add(node)

    for node in nodes:
        visit(node, ())


@dataclass(frozen=True)
class _Place:
    """The position of a stage in its sequence and enclosing group."""

    stages: Sequence[Stage]
    index: int
    #: The position of the enclosing group, or None for a top-level stage.
    group: _Place | None
    #: Whether the stage belongs to the first iteration of its group.
    first_round: bool = True

    @property
    def stage(self) -> Stage:
        return self.stages[self.index]

    @property
    def following(self) -> Stage | None:
        if self.index + 1 < len(self.stages):
            return self.stages[self.index + 1]
        return self.group.following if self.group is not None else None

    @property
    def head(self) -> Stage | None:
        """The group that begins with this stage, or None."""
        return self.group.stage if self.group is not None and self.index == 0 else None

    def nots(self) -> Iterator[Stage]:
        """Yield the preceding `not_followed_by` stages, looking past optional stages."""
        for stage in reversed(self.stages[: self.index]):
            if stage.kind is StageKind.NOT_FOLLOWED_BY:
                yield stage
            elif not stage.optional:
                return


class _Compiler:
    """Builds the nodes of a pattern backward, from the last stage to the first."""

    def __init__(self) -> None:
        self.within_ms: int | None = None
        self._stops: dict[str, Node] = {}
        #: Names of the stages that already have a node.
        self._seen_stages: set[str] = set()
        #: Maps the node after a greedy loop to a copy that can also accept the loop's events. The
        #: copy is used once the `until` condition has ended the loop.
        self._freed: dict[Node, Node] = {}

    def sequence(
        self, stages: Sequence[Stage], sink: Node, group: _Place | None, first_round: bool = True
    ) -> Node:
        """Compile a sequence of stages that leads to `sink` and return its first node."""
        for index in reversed(range(len(stages))):
            place = _Place(stages, index, group, first_round)
            stage = place.stage
            if stage.within_ms and (group is None or index + 1 < len(stages)):
                self.within_ms = min(stage.within_ms, self.within_ms or stage.within_ms)
            if stage.kind is StageKind.TAKE:
                sink = self._take(place, sink)
            elif stage.kind is StageKind.NOT_NEXT:
                sink = self._not_next(place, sink)
            elif sink.kind is NodeKind.END and (stage.previous_ms or self.within_ms):
                sink = self._not_until_the_end(place)
        return sink

    # -------------------------------------------------------------------------------- NOT patterns

    def _not_next(self, place: _Place, sink: Node) -> Node:
        node = Node(place.stage.name, gap_ms=place.stage.previous_ms)
        unwanted = _take_condition(place, place.stage)
        # A match that ends with `not_next` completes only when another event arrives and is not the
        # forbidden event.
        action = Action.IGNORE if sink.kind is NodeKind.END else Action.PROCEED
        node.add(action, sink, _not(unwanted))
        node.add(Action.PROCEED, self._stop(place, place.stage), unwanted)
        return node

    def _not_until_the_end(self, place: _Place) -> Node:
        node = Node(place.stage.name, NodeKind.PENDING, place.stage.previous_ms)
        unwanted = _take_condition(place, place.stage)
        node.add(Action.PROCEED, self._stop(place, place.stage), unwanted)
        node.add(Action.IGNORE, node, _not(unwanted))
        return node

    def _stop(self, place: _Place, stage: Stage) -> Node:
        return self._stops.setdefault(stage.name, Node(stage.name, NodeKind.STOP))

    def _add_nots(self, place: _Place, node: Node) -> None:
        for stage in place.nots():
            node.add(Action.PROCEED, self._stop(place, stage), _take_condition(place, stage))

    def _add_following_not(self, place: _Place, node: Node) -> None:
        """Add a stop edge to a loop node if a `not_followed_by` stage follows the loop."""
        stage = place.following
        if stage is not None and stage.kind is StageKind.NOT_FOLLOWED_BY:
            node.add(Action.PROCEED, self._stop(place, stage), _take_condition(place, stage))

    def _without_nots(self, place: _Place, sink: Node) -> Node:
        """Return `sink` without the stop edges of the NOT patterns before an optional stage.

        These NOT patterns no longer apply once the optional stage has accepted an event.
        """
        stop_nodes = {self._stops.get(stage.name) for stage in place.nots()}
        if not stop_nodes or not place.stage.optional:
            return sink
        copies: dict[Node, Node] = {}

        def copied(node: Node) -> Node:
            if node not in copies:
                copy = copies[node] = Node(node.name, node.kind)
                for edge in node.edges:
                    if edge.action is not Action.PROCEED:
                        target = copy if edge.target is node else edge.target
                    elif edge.target in stop_nodes:
                        continue
                    else:
                        target = edge.target
                        if target.kind is not NodeKind.STOP:
                            target = copied(target)
                    copy.add(edge.action, target, edge.test)
            return copies[node]

        return copied(sink)

    # ------------------------------------------------------------------- events

    def _node(self, stage: Stage) -> Node:
        """Create a node that waits for an event of the stage.

        As in Flink, a quantifier's time limit between events does not apply to the stage's last
        node.
        """
        last = stage.name not in self._seen_stages
        self._seen_stages.add(stage.name)
        gap_ms = stage.previous_ms if not stage.quantified else None if last else stage.between_ms
        return Node(stage.name, gap_ms=gap_ms)

    def _take(self, place: _Place, sink: Node) -> Node:
        stage = place.stage
        if stage.at_most is None:
            loop = self._loop(place, self._without_nots(place, sink))
            first = self._times(place, loop, sink, stage.at_least)
        elif stage.quantified:
            first = self._times(place, sink, sink, stage.at_most)
        else:
            take = _take_condition(place, stage)
            first = self._once(place, sink, sink, take, _ignored(place), stage.optional)
        self._add_nots(place, first)
        return first

    def _times(self, place: _Place, sink: Node, leave: Node, most: int) -> Node:
        """Build nodes for up to `most` repetitions, with an exit once the minimum is reached."""
        stage = place.stage
        take = _unless(stage.until, _take_condition(place, stage))
        ignore = _inner_ignored(place)
        if stage.greedy and most > stage.at_least:
            _reserve_for_greedy(sink, take)
        for count in range(most, 1, -1):
            may_leave = count > stage.at_least
            sink = self._once(place, sink, leave, take, ignore, may_leave, inner=True)
            self._add_following_not(place, sink)
        return self._once(place, sink, leave, take, _ignored(place), stage.optional)

    def _loop(self, place: _Place, sink: Node) -> Node:
        """Build a loop that accepts any number of further events and then leads to `sink`."""
        stage = place.stage
        proceed = _proceed_condition(place)
        if stage.group is not None:
            repeat_node = self._node(stage)
            first = self.sequence(stage.group, repeat_node, place, first_round=False)
            first.add(Action.PROCEED, sink, proceed)
            repeat_node.add(Action.PROCEED, first, proceed)
            return first
        node = self._node(stage)
        take = _unless(stage.until, _take_condition(place, stage))
        ignore = _inner_ignored(place)
        if stage.greedy and stage.until is not None:
            self._freed[sink] = _copy(sink)
        self._leave(place, node, sink)
        if stage.greedy:
            _reserve_for_greedy(sink, _take_condition(place, stage))
        node.add(Action.TAKE, node, take)
        self._add_following_not(place, node)
        if ignore is not None:
            # After ignoring an event, the partial match waits in a separate node without the
            # proceed edges to `sink`, because another partial match has already followed them.
            waiting = Node(stage.name)
            waiting.add(Action.TAKE, node, take)
            waiting.add(Action.IGNORE, waiting, ignore)
            node.add(Action.IGNORE, waiting, ignore)
            self._add_following_not(place, waiting)
        return node

    def _leave(self, place: _Place, node: Node, sink: Node) -> None:
        """Add proceed edges from `node` to `sink`.

        Once `until` has ended a greedy loop, the loop no longer withholds events from later stages.
        """
        stage = place.stage
        proceed = _proceed_condition(place)
        if stage.greedy and stage.until is not None:
            node.add(
                Action.PROCEED, self._freed.get(sink, sink), _both(proceed, _meets(stage.until))
            )
            proceed = _unless(stage.until, proceed)
        node.add(Action.PROCEED, sink, proceed)

    def _once(
        self,
        place: _Place,
        sink: Node,
        leave: Node,
        take: Test,
        ignore: Test | None,
        optional: bool,
        inner: bool = False,
    ) -> Node:
        """Build the nodes for one occurrence of a stage or group and return the first node.

        The nodes lead to `sink`. If `optional` is true, a further edge skips to `leave`.
        """
        stage = place.stage
        proceed = _proceed_condition(place)
        if stage.group is not None:
            first = self.sequence(stage.group, sink, place, first_round=not inner)
            if optional:
                first.add(Action.PROCEED, leave, proceed)
            return first
        node = self._node(stage)
        sink = self._without_nots(place, sink)
        node.add(Action.TAKE, sink, take)
        if optional:
            self._leave(place, node, leave)
        if ignore is None:
            return node
        waiting = node
        head = place.head
        if optional or (head is not None and place.first_round and head.optional):
            # After ignoring an event, the partial match waits in a separate node, because the stage
            # can no longer be skipped.
            waiting = Node(stage.name)
            waiting.add(Action.TAKE, sink, take)
            waiting.add(Action.IGNORE, waiting, ignore)
            self._add_nots(place, waiting)
        node.add(Action.IGNORE, waiting, ignore)
        return node


def _copy(node: Node) -> Node:
    copy = Node(node.name, node.kind)
    for edge in node.edges:
        copy.add(edge.action, copy if edge.target is node else edge.target, edge.test)
    return copy


def _reserve_for_greedy(sink: Node, take: Test) -> None:
    """Prevent the edges of `sink` from matching events that a greedy stage can accept."""
    for edge in sink.edges:
        edge.test = _both(edge.test, _not(take))


# --------------------------------------------------------------------------------- edge conditions


def _take_condition(place: _Place, stage: Stage) -> Test:
    return _unless(_until_of_group(place), _meets(stage.condition))


def _proceed_condition(place: _Place) -> Test:
    return _unless(_until_of_group(place), always)


def _ignored(place: _Place) -> Test | None:
    """Return the test for events to ignore before the stage's first event; None if strict."""
    contiguity, head = place.stage.contiguity, place.head
    if head is not None:
        contiguity = head.contiguity if place.first_round else head.inner
    return _between(place, contiguity)


def _inner_ignored(place: _Place) -> Test | None:
    """Return the test for events to ignore between the stage's events; None if strict."""
    head = place.head
    test = _between(place, place.stage.inner if head is None else head.inner)
    return test and _unless(place.stage.until, test)


def _between(place: _Place, contiguity: Contiguity) -> Test | None:
    if contiguity is Contiguity.STRICT:
        return None
    test = always if contiguity is Contiguity.ANY else _not(_meets(place.stage.condition))
    return _unless(_until_of_group(place), test)


def _until_of_group(place: _Place) -> Condition | None:
    return place.group.stage.until if place.group is not None else None


def _meets(condition: Condition) -> Test:
    if condition.iterative:
        return lambda look: condition(look.value, look)
    return lambda look: look.meets(condition)


def _not(test: Test) -> Test:
    return lambda look: not test(look)


def _both(first: Test, second: Test) -> Test:
    if first is always:
        return second
    return lambda look: first(look) and second(look)


def _unless(until: Condition | None, test: Test) -> Test:
    return test if until is None else _both(_not(_meets(until)), test)
