"""The state machine that decides which task of a batch job runs in which slot, and when.

The caller passes each event to `StageScheduler.handle`, and then calls `settle` for the commands.
The scheduler guarantees the following:

- A task starts only after all tasks of the stages that it reads from have finished.
- A slot runs one task at a time. Earlier stages have priority.
- Exactly one attempt of each task counts. A finished task never runs again, because its results are
  on shared storage.
- The job asks for as many slots as it has unfinished tasks in started stages, up to the parallelism
  of its widest stage. It makes progress on any one of them.
- The results on an edge are discarded when the edge's consumer has finished.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from itertools import count, islice

from msgspec import Struct

from flowyarn_engine.graph.job_graph_pb2 import BROADCAST, JobGraph
from flowyarn_engine.jobmanager.jobmaster.stage_parallelism import adaptive_groups, limited
from flowyarn_engine.jobmanager.jobmaster.stage_settings import StageSettings
from flowyarn_engine.jobmanager.jobmaster.stages import Stage, stages_of
from flowyarn_engine.rpc.control_pb2 import ShuffleResult


class StageTask(Struct, frozen=True, order=True):
    """The subtasks with the same index in all vertices of a stage."""

    stage: int
    index: int


# ------------------------------------------------------------------------------------- events


class SlotReady(Struct, frozen=True):
    """A requested slot has a process that can run tasks."""

    slot: int
    at_ms: int


class SlotRemoved(Struct, frozen=True):
    """A slot was lost or released. Its task, if any, waits for `TaskRetried`."""

    slot: int


class SlotRestarting(Struct, frozen=True):
    """A slot gets a new process, because its task has failed. The task waits for `TaskRetried`."""

    slot: int


class TaskFinished(Struct, frozen=True):
    """All subtasks in a slot have finished, and have written these results."""

    slot: int
    results: tuple[ShuffleResult, ...]
    at_ms: int


class TaskRetried(Struct, frozen=True):
    """A task that has failed may run again."""

    task: StageTask


StageEvent = SlotReady | SlotRemoved | SlotRestarting | TaskFinished | TaskRetried

# ----------------------------------------------------------------------------------- commands


class StartStage(Struct, frozen=True):
    """A stage has all of its input and its final parallelism, and its tasks wait for slots."""

    stage: int
    parallelism: int


class RunTask(Struct, frozen=True):
    """Deploy a task to a slot."""

    task: StageTask
    slot: int


class AcquireSlots(Struct, frozen=True):
    """Request slots, which may be granted one by one."""

    slots: tuple[int, ...]


class ReturnSlots(Struct, frozen=True):
    """Release slots, or cancel the requests for them."""

    slots: tuple[int, ...]


class DiscardResults(Struct, frozen=True):
    """Delete the shuffle files of an edge."""

    edge: int


StageCommand = StartStage | RunTask | AcquireSlots | ReturnSlots | DiscardResults

# ----------------------------------------------------------------------------------- scheduler


class StageState(Struct, eq=False):
    """The progress of a stage.

    Attributes:
        parallelism: The number of tasks, or None while it depends on unfinished stages.
        is_started: Whether all stages that this stage reads from have finished.
        bytes_in, bytes_out: The size of the shuffled input and output before compression.
    """

    stage: Stage
    parallelism: int | None
    is_started: bool = False
    finished: int = 0
    retries: int = 0
    bytes_in: int = 0
    bytes_out: int = 0

    @property
    def is_finished(self) -> bool:
        """Whether all tasks have finished."""
        return self.finished == self.parallelism


class StageScheduler:
    """Schedules one run of a job. A restart of the whole job uses a new scheduler.

    Attributes:
        stages: The state of each stage, producers before consumers.
        stage_of: The position in `stages` of each vertex's stage, by vertex ID.
        running: The task in each busy slot.
        results: The results of the finished producers, by edge and then by subtask index.
    """

    def __init__(self, graph: JobGraph, settings: StageSettings) -> None:
        self._settings = settings
        self._adaptive = adaptive_groups(graph)
        fixed = {v.id: v.parallelism for v in graph.vertices if v.id not in self._adaptive}
        self.stages = [StageState(s, fixed.get(s.vertex_ids[0])) for s in stages_of(graph)]
        self.stage_of = {
            vertex_id: number
            for number, state in enumerate(self.stages)
            for vertex_id in state.stage.vertex_ids
        }
        self.running: dict[int, StageTask] = {}
        self.results: dict[int, dict[int, ShuffleResult]] = {}
        #: A heap of the tasks that wait for a slot.
        self._ready: list[StageTask] = []
        #: The time since which each slot has been idle, longest first.
        self._idle: dict[int, int] = {}
        #: The slots that have no process yet, in the order in which they are expected.
        self._requested: list[int] = []
        self._commands: list[StageCommand] = []
        self._start_stages()

    def handle(self, event: StageEvent) -> None:
        """Process an event. Call `settle` afterward."""
        match event:
            case SlotReady() if event.slot in self._requested:
                self._requested.remove(event.slot)
                self._idle[event.slot] = event.at_ms
            case SlotRemoved():
                self.running.pop(event.slot, None)
                self._idle.pop(event.slot, None)
                self._requested = [slot for slot in self._requested if slot != event.slot]
            case SlotRestarting():
                del self.running[event.slot]
                self._requested.insert(0, event.slot)
            case TaskFinished():
                self._idle[event.slot] = event.at_ms
                self._finish(self.running.pop(event.slot), event.results)
            case TaskRetried():
                self.stages[event.task.stage].retries += 1
                heapq.heappush(self._ready, event.task)

    def settle(self, at_ms: int, *, may_deploy: bool) -> list[StageCommand]:
        """Assign tasks to idle slots, adjust the number of slots, and return all commands."""
        while may_deploy and self._ready and self._idle:
            # Use the slot that became idle last, so that surplus slots can time out.
            slot, _ = self._idle.popitem()
            self.running[slot] = heapq.heappop(self._ready)
            self._commands.append(RunTask(self.running[slot], slot))
        surplus = self._surplus()
        if surplus < 0:
            self._acquire(-surplus)
        elif surplus > 0:
            self._return(surplus, at_ms)
        commands, self._commands = self._commands, []
        return commands

    # ------------------------------------------------------------------------------------- queries

    @property
    def has_slots(self) -> bool:
        """Whether any slot has a process."""
        return bool(self.running or self._idle)

    @property
    def idle_deadline_ms(self) -> int | None:
        """The time at which `settle` would release an idle slot, or None if there is none."""
        if not self._idle or self._surplus() <= 0:
            return None
        return next(iter(self._idle.values())) + self._settings.idle_timeout_ms

    def is_requested(self, slot: int) -> bool:
        """Return whether a slot is waiting for its process."""
        return slot in self._requested

    def is_adaptive(self, vertex_id: str) -> bool:
        """Return whether a vertex's parallelism depends on the output of earlier stages."""
        return vertex_id in self._adaptive

    # ----------------------------------------------------------------------------------- stages

    def _finish(self, task: StageTask, results: Iterable[ShuffleResult]) -> None:
        state = self.stages[task.stage]
        state.finished += 1
        for result in results:
            self.results[result.edge][task.index] = result
            state.bytes_out += result.bytes
        if state.is_finished:
            for edge in state.stage.inputs:
                del self.results[edge.index]
                self._commands.append(DiscardResults(edge.index))
            self._start_stages()

    def _start_stages(self) -> None:
        for number, state in enumerate(self.stages):
            producers = (self.stages[self.stage_of[edge.source]] for edge in state.stage.inputs)
            if not state.is_started and all(producer.is_finished for producer in producers):
                self._start_stage(number, state)

    def _start_stage(self, number: int, state: StageState) -> None:
        sizes = {True: 0, False: 0}  # by whether the edge broadcasts
        for edge in state.stage.inputs:
            results = self.results[edge.index].values()
            sizes[edge.partitioner == BROADCAST] += sum(result.bytes for result in results)
        if state.parallelism is None:
            group = self._adaptive[state.stage.vertex_ids[0]]
            parallelism = self._settings.parallelism.of_stage(sizes[False], sizes[True])
            for vertex in group:
                self.stages[self.stage_of[vertex.id]].parallelism = limited(parallelism, group)
        assert state.parallelism is not None, "a stage belongs to its own forward group"
        state.is_started, state.bytes_in = True, sum(sizes.values())
        self.results.update({edge.index: {} for edge in state.stage.outputs})
        for index in range(state.parallelism):
            heapq.heappush(self._ready, StageTask(number, index))
        self._commands.append(StartStage(number, state.parallelism))

    # ------------------------------------------------------------------------------------ slots

    def _demand(self) -> int:
        started = [state for state in self.stages if state.is_started]
        unfinished = sum((state.parallelism or 0) - state.finished for state in started)
        return min(unfinished, max(state.parallelism or 0 for state in started))

    def _surplus(self) -> int:
        return len(self.running) + len(self._idle) + len(self._requested) - self._demand()

    def _acquire(self, number: int) -> None:
        used = {*self.running, *self._idle, *self._requested}
        slots = tuple(islice((slot for slot in count() if slot not in used), number))
        self._requested += slots
        self._commands.append(AcquireSlots(slots))

    def _return(self, surplus: int, at_ms: int) -> None:
        """Cancel the latest requests, and then release the slots that have been idle too long."""
        slots = [self._requested.pop() for _ in range(min(surplus, len(self._requested)))]
        is_done = all(state.is_finished for state in self.stages)
        for slot, since_ms in list(islice(self._idle.items(), surplus - len(slots))):
            if is_done or at_ms >= since_ms + self._settings.idle_timeout_ms:
                del self._idle[slot]
                slots.append(slot)
        if slots:
            self._commands.append(ReturnSlots(tuple(slots)))
