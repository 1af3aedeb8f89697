"""Slot allocation and task deployment for one job."""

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
    SlotsAbandoned,
    SlotsComplete,
    SlotsNotNeeded,
    SlotsRequired,
)
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.slot_addresses import pack

#: The approximate number of subtasks per deployment batch, which blocks the JobManager for about
#: 0.1 s. A batch can exceed this number, because a TaskManager's subtasks are deployed together.
DEPLOYED_AT_ONCE = 1000


class JobSlots:
    """Requests the slots that a job needs and deploys its tasks to them.

    Args:
        executions: The job's execution graph.
        epoch: The leader epoch.
        checkpoints: The job's checkpoints, which provide the state that each task restores.

    Attributes:
        complete: Whether the job has all the slots that it needs.
        deploying: Whether some tasks are deployed while others are still waiting.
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
        """Request the slots for starting or restarting the whole job, or only `part` of it."""
        self.complete = False
        if part is None:
            requirement = SlotsRequired(tuple(required_slots(self._executions.graph)))
        else:
            requirement = SlotsRequired(
                tuple(sorted({slot_of(subtask) for subtask in part})), part=True
            )
        return self._handle_pool_commands(self._pool.handle(requirement))

    def arrived(self, event: SlotArrived) -> list[JobCommand]:
        """Add an offered slot to the pool."""
        offered = SlotOffered(event.offer.allocation_id, event.resource_id, event.host, event.offer)
        return self._handle_pool_commands(self._pool.handle(offered))

    def owns(self, allocation_id: str) -> bool:
        """Return whether the slot belongs to this job."""
        return self._pool.owns(allocation_id)

    def finished(self, subtask: ExecutionVertex, state: pb.TaskState, at_ms: int) -> None:
        """Handle a finished subtask. A pipelined job keeps its slots until it ends."""

    def lost(self, allocation_id: str, reason: pb.Failure, at_ms: int) -> list[ExecutionVertex]:
        """Remove a lost slot and return the subtasks that fail as a result.

        The result includes subtasks that were scheduled for the slot but not yet deployed.
        """
        failed = self._executions.handle_slot_loss(allocation_id, reason, at_ms)
        key = self._pool.key(allocation_id)
        for subtask in subtasks_of(self._executions, key):
            if subtask.current.state is ExecutionState.SCHEDULED:
                subtask.current.enter(ExecutionState.FAILED, at_ms)
                failed.append(subtask)
        self._pool.handle(SlotGone(allocation_id))
        return failed

    def by_host(self, keys: Iterable[SlotKey]) -> tuple[dict[str, list[SlotKey]], int]:
        """Return the slots among `keys` by host, and the number that have yet to be requested."""
        by_host: dict[str | None, list[SlotKey]] = {}
        for key in keys:
            by_host.setdefault(self._pool.host(key), []).append(key)
        return {host: slots for host, slots in by_host.items() if host}, len(by_host.get(None, ()))

    def abandon(self, keys: Iterable[SlotKey]) -> list[JobCommand]:
        """Release slots whose tasks have ended. The next `require` requests them again."""
        return self._handle_pool_commands(self._pool.handle(SlotsAbandoned(tuple(keys))))

    def release(self) -> list[JobCommand]:
        """Release all slots and cancel all requests. Call this only while no task runs."""
        return self._handle_pool_commands(self._pool.handle(SlotsNotNeeded()))

    def _handle_pool_commands(self, commands: list[PoolCommand]) -> list[JobCommand]:
        forwarded: list[JobCommand] = []
        for command in commands:
            if isinstance(command, SlotsComplete):
                self.complete = True
            else:
                forwarded.append(command)
        return forwarded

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
        """Deploy a batch of scheduled tasks, with one message per slot.

        Deployment blocks the JobManager, so each call serves a limited number of TaskManagers.
        Afterward, `deploying` indicates whether more tasks are waiting.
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
        assert slot is not None and slot.address is not None, (
            "a complete slot pool must have an address for every slot"
        )
        return slot

    def _deployment(
        self, subtask: ExecutionVertex, slot: PooledSlot, at_ms: int
    ) -> pb.TaskDeployment:
        self._executions.place(subtask, slot.allocation_id, slot.resource_id, slot.host, at_ms)
        self._pool.mark_deployed(slot)
        task = self._deployments.of(subtask)
        if self._checkpoints is not None:
            self._checkpoints.add_to(task)
            subtask.current.restored_id = self._checkpoints.restored_id
        return task

    def _addresses(self, deployed: Mapping[str, Iterable[ExecutionVertex]]) -> list[JobCommand]:
        """Send each TaskManager the addresses of the slots that its subtasks read from.

        In an all-to-all exchange, every subtask reads from every slot, so one message is built and
        shared by all TaskManagers. Building a message per subtask or per slot would have quadratic
        cost.

        Args:
            deployed: The subtasks to deploy, grouped by TaskManager.
        """
        all_addresses = self._pool.addresses()
        job_id = self._executions.graph.job_id
        if len(all_addresses) == 1:
            return []
        if self._deployments.exchanges:
            shared_message = _address_message(job_id, all_addresses)
            return [ToTaskManager(resource_id, shared_message) for resource_id in deployed]
        commands: list[JobCommand] = []
        for resource_id, subtasks in deployed.items():
            slots = self._deployments.read_by(subtasks)
            if slots:
                input_addresses = {slot: all_addresses[slot] for slot in sorted(slots)}
                commands.append(
                    ToTaskManager(resource_id, _address_message(job_id, input_addresses))
                )
        return commands


def _address_message(job_id: str, addresses: Mapping[SlotKey, pb.DataAddress]) -> pb.ToTaskManager:
    named = [((slot.group, slot.index), address) for slot, address in addresses.items()]
    return pb.ToTaskManager(slot_addresses=pack(job_id, named))
