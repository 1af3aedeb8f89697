"""The slots of one job, from the request to the deployment of its tasks."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import JobCheckpoints
from flowyarn_engine.jobmanager.jobmaster.job_messages import JobCommand, SlotArrived, ToTaskManager
from flowyarn_engine.jobmanager.jobmaster.scheduler import (
    SlotKey,
    TaskDeploymentDescriptorFactory,
    required_slots,
    slot_of,
    subtasks_of,
)
from flowyarn_engine.jobmanager.jobmaster.slot_pool import (
    PoolCommand,
    PooledSlot,
    SlotGone,
    SlotOffered,
    SlotPool,
    SlotsComplete,
    SlotsNotNeeded,
    SlotsRequired,
)
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.slot_addresses import pack

#: One event deploys at most this many subtasks: a tenth of a second of the JobManager's time.
DEPLOYED_AT_ONCE = 1000


class JobSlots:
    """Asks for what a job needs, and puts its tasks there.

    Args:
        executions: the job's executions.
        epoch: the leader epoch.
        checkpoints: add to each task what it begins with.

    Attributes:
        complete: all slots are there that the job needs.
        deploying: some tasks are deployed, others still wait for it.
    """

    def __init__(
        self, executions: ExecutionGraph, epoch: str, checkpoints: JobCheckpoints | None
    ) -> None:
        self.complete = False
        self.deploying = False
        self._executions = executions
        self._checkpoints = checkpoints
        self._deployments = TaskDeploymentDescriptorFactory(executions)
        self._pool = SlotPool(executions.graph.job_id, epoch)

    def require(self, part: Iterable[ExecutionVertex] | None = None) -> list[JobCommand]:
        """The job (re)starts, or a part of it: ask for its slots."""
        self.complete = False
        if part is None:
            wanted = SlotsRequired(tuple(required_slots(self._executions.graph)))
        else:
            wanted = SlotsRequired(tuple(sorted({slot_of(one) for one in part})), part=True)
        return self._take(self._pool.handle(wanted))

    def arrived(self, event: SlotArrived) -> list[JobCommand]:
        """A slot is there."""
        offered = SlotOffered(event.offer.allocation_id, event.resource_id, event.host, event.offer)
        return self._take(self._pool.handle(offered))

    def owns(self, allocation_id: str) -> bool:
        """Whether a slot is one of this job's."""
        return self._pool.owns(allocation_id)

    def lost(self, allocation_id: str, reason: pb.Failure, at_ms: int) -> list[ExecutionVertex]:
        """A slot of the job is gone; gives the subtasks that failed by it, or waited for it."""
        failed = self._executions.slot_gone(allocation_id, reason, at_ms)
        key = self._pool.key(allocation_id)
        for subtask in subtasks_of(self._executions, key):
            if subtask.current.state is ExecutionState.SCHEDULED:
                subtask.current.enter(ExecutionState.FAILED, at_ms)
                failed.append(subtask)
        self._pool.handle(SlotGone(allocation_id))
        return failed

    def release(self) -> list[JobCommand]:
        """The job has ended: give all back."""
        return self._take(self._pool.handle(SlotsNotNeeded()))

    def _take(self, commands: list[PoolCommand]) -> list[JobCommand]:
        passed_on: list[JobCommand] = []
        for command in commands:
            if isinstance(command, SlotsComplete):
                self.complete = True
            else:
                passed_on.append(command)
        return passed_on

    def cancel_tasks(
        self, at_ms: int, part: Iterable[ExecutionVertex] | None = None
    ) -> list[JobCommand]:
        """Cancel all tasks of the job, or a part of it, with one message to each slot."""
        by_slot: dict[tuple[str, str], list[str]] = {}
        subtasks = self._executions.subtasks() if part is None else part
        for subtask in self._executions.cancel(subtasks, at_ms):
            execution = subtask.current
            slot = (execution.resource_id, execution.allocation_id)
            by_slot.setdefault(slot, []).append(execution.attempt.id)
        return [
            ToTaskManager(
                resource_id,
                pb.ToTaskManager(
                    cancel_tasks=pb.CancelTasks(
                        allocation_id=allocation_id, attempt_ids=attempt_ids
                    )
                ),
            )
            for (resource_id, allocation_id), attempt_ids in by_slot.items()
        ]

    def deploy(self, at_ms: int) -> list[JobCommand]:
        """Deploy tasks that wait for that, with one message to each slot.

        The JobManager hears nobody meanwhile, so this takes some TaskManagers at a time.
        `deploying` says whether tasks of others still wait.
        """
        waiting: dict[str, list[ExecutionVertex]] = {}
        for subtask in self._executions.subtasks():
            if subtask.current.state is ExecutionState.SCHEDULED:
                waiting.setdefault(self._slot_of(subtask).resource_id, []).append(subtask)
        deployed: dict[str, list[ExecutionVertex]] = {}
        number = 0
        for resource_id, subtasks in waiting.items():
            if number >= DEPLOYED_AT_ONCE:
                break
            deployed[resource_id] = subtasks
            number += len(subtasks)
        self.deploying = len(deployed) < len(waiting)
        commands = self._addresses(deployed)
        for resource_id, subtasks in deployed.items():
            by_slot: dict[str, pb.DeployTasks] = {}
            for subtask in subtasks:
                slot = self._slot_of(subtask)
                message = by_slot.setdefault(slot.allocation_id, pb.DeployTasks())
                message.allocation_id = slot.allocation_id
                message.tasks.append(self._deployment(subtask, slot, at_ms))
            commands += [
                ToTaskManager(resource_id, pb.ToTaskManager(deploy_tasks=message))
                for message in by_slot.values()
            ]
        return commands

    def _slot_of(self, subtask: ExecutionVertex) -> PooledSlot:
        slot = self._pool.slot(slot_of(subtask))
        assert slot is not None and slot.address is not None, "the pool said it was complete"
        return slot

    def _deployment(
        self, subtask: ExecutionVertex, slot: PooledSlot, at_ms: int
    ) -> pb.TaskDeployment:
        self._executions.place(subtask, slot.allocation_id, slot.resource_id, slot.host, at_ms)
        task = self._deployments.of(subtask)
        if self._checkpoints is not None:
            self._checkpoints.add_to(task)
            subtask.current.restored_id = self._checkpoints.restored_id
        return task

    def _addresses(self, deployed: Mapping[str, Iterable[ExecutionVertex]]) -> list[JobCommand]:
        """Tell TaskManagers where the slots are from which theirs read.

        In an exchange each reads from all. They all get the same message then, which is made once:
        what is made for each subtask, or for each slot, would grow with the square of the job.

        Args:
            deployed: the subtasks of each TaskManager.
        """
        everywhere = self._pool.addresses()
        job_id = self._executions.graph.job_id
        if len(everywhere) == 1:
            return []
        if self._deployments.exchanges:
            to_all = _located(job_id, everywhere)
            return [ToTaskManager(resource_id, to_all) for resource_id in deployed]
        commands: list[JobCommand] = []
        for resource_id, subtasks in deployed.items():
            slots = self._deployments.read_by(subtasks)
            if slots:
                read = {slot: everywhere[slot] for slot in sorted(slots)}
                commands.append(ToTaskManager(resource_id, _located(job_id, read)))
        return commands


def _located(job_id: str, addresses: Mapping[SlotKey, pb.DataAddress]) -> pb.ToTaskManager:
    named = [((slot.group, slot.index), address) for slot, address in addresses.items()]
    return pb.ToTaskManager(slot_addresses=pack(job_id, named))
