"""Execution of the stage scheduler's decisions on a job's slot pool and execution graph."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final

from flowyarn_engine.jobmanager.jobmaster import stage_scheduler as scheduling
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    JobCommand,
    RemoveShuffleFiles,
    SlotArrived,
    SlotsLost,
    ToTaskManager,
)
from flowyarn_engine.jobmanager.jobmaster.job_slots import JobSlots
from flowyarn_engine.jobmanager.jobmaster.scheduler import SlotKey
from flowyarn_engine.jobmanager.jobmaster.slot_pool import SlotGone, SlotsRequired
from flowyarn_engine.jobmanager.jobmaster.stage_deployments import StageDeployments
from flowyarn_engine.jobmanager.jobmaster.stage_scheduler import StageScheduler, StageTask
from flowyarn_engine.jobmanager.jobmaster.stage_settings import StageSettings
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.jobmaster.task_retries import LOSSES_MAX
from flowyarn_engine.rpc import control_pb2 as pb

#: The slot sharing group of all slots. A slot runs tasks of any group, one at a time.
_GROUP: Final = ""


class StagedSlots(JobSlots):
    """The slots of a job that runs in stages.

    Attributes:
        scheduler: The scheduler of the current run.
    """

    def __init__(self, executions: ExecutionGraph, epoch: str, settings: StageSettings) -> None:
        super().__init__(executions, epoch, None)
        self._settings = settings
        self._begin("")

    def _begin(self, run: str) -> None:
        self.scheduler = StageScheduler(self._executions.graph, self._settings)
        self._descriptors = StageDeployments(self._executions, self.scheduler, run)
        #: The results of the finished subtasks in each busy slot.
        self._results: dict[int, list[pb.ShuffleResult]] = {}
        #: The number of times in a row that each slot's process has died while it was starting.
        self._failed_starts: Counter[int] = Counter()

    def require(self, part: Iterable[ExecutionVertex] | None = None) -> list[JobCommand]:
        """Begin a run from the first stage. `settle` requests the slots."""
        assert part is None, "single tasks are repeated with `withdraw` and `retry`"
        self._begin(self._executions.run)
        return self.release()

    def settle(self, at_ms: int, *, may_deploy: bool) -> list[JobCommand]:
        """Deploy tasks to idle slots, and request or release slots."""
        commands: list[JobCommand] = []
        for command in self.scheduler.settle(at_ms, may_deploy=may_deploy):
            match command:
                case scheduling.StartStage():
                    self._start_stage(command, at_ms)
                case scheduling.RunTask():
                    commands.append(self._run_task(command, at_ms))
                case scheduling.AcquireSlots():
                    commands += self._acquire(command.slots)
                case scheduling.ReturnSlots():
                    commands += self.abandon(SlotKey(_GROUP, slot) for slot in command.slots)
                case scheduling.DiscardResults():
                    directory = self._descriptors.directory(command.edge)
                    commands.append(RemoveShuffleFiles(self._executions.graph.job_id, directory))
        return commands

    # ------------------------------------------------------------------------------------- tasks

    def task_of(self, subtask: ExecutionVertex) -> StageTask:
        """Return the task that a subtask belongs to."""
        return StageTask(self.scheduler.stage_of[subtask.vertex.id], subtask.subtask_index)

    def subtasks_of(self, task: StageTask) -> list[ExecutionVertex]:
        """Return the subtasks of a task, producers before consumers."""
        vertex_ids = self.scheduler.stages[task.stage].stage.vertex_ids
        return [self._executions.vertices[key].subtasks[task.index] for key in vertex_ids]

    def finished(self, subtask: ExecutionVertex, state: pb.TaskState, at_ms: int) -> None:
        """Retain a subtask's results, which are valid when its whole task has finished."""
        slot = self._pool.key(subtask.current.allocation_id).index
        self._results[slot] += state.results
        subtasks = self.subtasks_of(self.task_of(subtask))
        if all(other.current.state is ExecutionState.FINISHED for other in subtasks):
            results = tuple(self._results.pop(slot))
            self.scheduler.handle(scheduling.TaskFinished(slot, results, at_ms))

    def withdraw(
        self, task: StageTask, attempt_number: int, excluded: Collection[str], at_ms: int
    ) -> list[JobCommand]:
        """End a failed task and prepare its next attempt, which waits for `retry`.

        The slot's process may be damaged and may still run other subtasks, so it is replaced. A
        slot on an `excluded` host is released instead.
        """
        subtasks = self.subtasks_of(task)
        failed = subtasks[0].current
        for subtask in subtasks:
            if not subtask.current.state.terminal:
                subtask.current.enter(ExecutionState.CANCELED, at_ms)
        self._executions.reset(subtasks, attempt_number, at_ms)
        if not self.owns(failed.allocation_id):
            return []
        key = self._pool.key(failed.allocation_id)
        if failed.host in excluded:
            self.scheduler.handle(scheduling.SlotRemoved(key.index))
            return self.abandon([key])
        self.scheduler.handle(scheduling.SlotRestarting(key.index))
        return self._acquire([key.index])

    def retry(self, task: StageTask, at_ms: int) -> None:
        """Let a withdrawn task wait for a slot."""
        for subtask in self.subtasks_of(task):
            subtask.current.enter(ExecutionState.SCHEDULED, at_ms)
        self.scheduler.handle(scheduling.TaskRetried(task))

    def _start_stage(self, command: scheduling.StartStage, at_ms: int) -> None:
        vertex_ids = self.scheduler.stages[command.stage].stage.vertex_ids
        self._executions.reshape(dict.fromkeys(vertex_ids, command.parallelism), at_ms)
        for vertex_id in vertex_ids:
            for subtask in self._executions.vertices[vertex_id].subtasks:
                subtask.current.enter(ExecutionState.SCHEDULED, at_ms)

    def _run_task(self, command: scheduling.RunTask, at_ms: int) -> ToTaskManager:
        slot = self._pool.slot(SlotKey(_GROUP, command.slot))
        assert slot is not None, "the scheduler uses only slots that were offered"
        self._results[command.slot] = []
        message = pb.DeployTasks(allocation_id=slot.allocation_id)
        for subtask in self.subtasks_of(command.task):
            self._executions.place(subtask, slot.allocation_id, slot.resource_id, slot.host, at_ms)
            message.tasks.append(self._descriptors.of(subtask))
        return ToTaskManager(slot.resource_id, pb.ToTaskManager(deploy_tasks=message))

    # ------------------------------------------------------------------------------------- slots

    def arrived(self, event: SlotArrived) -> list[JobCommand]:
        """Add an offered slot to the pool, and pass it to the scheduler."""
        commands = super().arrived(event)
        if self.owns(event.offer.allocation_id):
            slot = self._pool.key(event.offer.allocation_id).index
            del self._failed_starts[slot]
            self.scheduler.handle(scheduling.SlotReady(slot, event.at_ms))
        return commands

    def cannot_start(self, event: SlotsLost) -> bool:
        """Count the lost slots that were starting, and return whether to stop retrying."""
        slots = [self._pool.key(key).index for key in event.allocation_ids if self.owns(key)]
        starting = list(filter(self.scheduler.is_requested, slots))
        if not starting or event.reason.error_class == "TaskManagerLost":
            return False
        self._failed_starts.update(starting)
        is_repeated = any(self._failed_starts[slot] > LOSSES_MAX for slot in starting)
        return is_repeated or event.reason.error_class != "SlotLost"

    def lost(self, allocation_id: str, reason: pb.Failure, at_ms: int) -> list[ExecutionVertex]:
        """Remove a lost slot and return the subtasks that were running in it."""
        self.scheduler.handle(scheduling.SlotRemoved(self._pool.key(allocation_id).index))
        self._pool.handle(SlotGone(allocation_id))
        return self._executions.handle_slot_loss(allocation_id, reason, at_ms)

    def _acquire(self, slots: Iterable[int]) -> list[JobCommand]:
        """Request slots, or a new process for those that the job holds."""
        keys = tuple(SlotKey(_GROUP, slot) for slot in slots)
        return self._handle_pool_commands(self._pool.handle(SlotsRequired(keys, part=True)))
