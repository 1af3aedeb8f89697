"""Placement invariants for local recovery: subtasks return to the TaskManager with their state."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster.scheduler import SlotKey, required_slots
from flowyarn_engine.jobmanager.resourcemanager.resource_manager import SLOT_REQUEST_TIMER
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StopTimer
from tests.sim.properties import require

if TYPE_CHECKING:
    from tests.sim.simulation import World
    from tests.sim.task_manager import TaskManager

_Homes = dict[SlotKey, "TaskManager"]


@dataclass(eq=False)
class Grant:
    """The new slots with which the ResourceManager has served a job's pending requests.

    Attributes:
        homes: The TaskManager on which each slot's subtasks had last been deployed.
        usable: The names of the registered TaskManagers on hosts that the job does not exclude.
        free: The names of the TaskManagers that still had a free slot afterward.
        placed: The TaskManager on which each slot's subtasks were then deployed.
    """

    homes: _Homes
    usable: set[str]
    free: set[str]
    placed: _Homes = field(default_factory=dict)

    def check(self) -> None:
        """Check that subtasks moved only if their home had no room, even for returning subtasks."""
        newcomers = {it.name for key, it in self.placed.items() if self.homes.get(key) is not it}
        for key, manager in self.placed.items():
            home = self.homes.get(key, manager)
            require(
                home is manager or home.name not in self.usable & (self.free | newcomers),
                f"{key} moved to {manager.name}, although {home.name} has its state and had space",
            )


class PlacementProperties:
    """Checker of the slots that one JobManager keeps and allocates for restarts and rescaling.

    Attributes:
        returns: The number of replaced slots whose subtasks returned to their TaskManager.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.returns = 0
        self.homes: dict[str, _Homes] = {}
        #: The grant of each allocation, and the job and slot key of each deployed allocation.
        self.grants: dict[str, Grant] = {}
        self.deployed: dict[str, tuple[str, SlotKey]] = {}

    def saw(self, event: cp.Event, commands: Sequence[cp.Command]) -> None:
        """Check the commands with which the control plane has just responded to an event."""
        grants: dict[str, Grant] = {}
        for command in commands:
            if isinstance(command, StopTimer) and command.key[0] == SLOT_REQUEST_TIMER:
                grants.pop(command.key[1], None)  # the job's pending requests have been served
            if not isinstance(command, cp.Send):
                continue
            manager, message = self.world.connections[command.connection].manager, command.message
            match message.WhichOneof("message"):
                case "allocate_slot" if message.allocate_slot.allocation_id not in self.grants:
                    job_id = message.allocate_slot.job.job_id
                    grant = grants.setdefault(job_id, self.new_grant(job_id))
                    self.grants[message.allocate_slot.allocation_id] = grant
                case "deploy_tasks":
                    self.deploying(manager, message.deploy_tasks)
                case "free_slot" if message.free_slot.allocation_id in self.deployed:
                    self.freeing(event, manager, *self.deployed[message.free_slot.allocation_id])

    def excluded(self, job_id: str) -> frozenset[str]:
        avoided = self.world.plane.resources._avoided.get(job_id)
        return frozenset(avoided.hosts if avoided else ())

    def new_grant(self, job_id: str) -> Grant:
        managers, excluded = self.world.plane.resources.task_managers, self.excluded(job_id)
        return Grant(
            homes=dict(self.homes.get(job_id, {})),
            usable={name for name, it in managers.items() if it.info.host not in excluded},
            free={name for name, it in managers.items() if it.free},
        )

    def deploying(self, manager: TaskManager, message: pb.DeployTasks) -> None:
        """Check the TaskManager of a new slot, and that a renewed slot has the same subtasks."""
        allocation_id, task = message.allocation_id, message.tasks[0]
        job_id = self.world.properties.job_of(allocation_id)
        key = SlotKey(task.vertex.slot_sharing_group, task.attempt.subtask_index)
        if allocation_id not in self.deployed:
            grant = self.grants[allocation_id]
            grant.placed[key] = manager
            grant.check()
            self.returns += grant.homes.get(key) is manager
        before = self.deployed.setdefault(allocation_id, (job_id, key))
        require(before == (job_id, key), f"{key} was deployed to the slot of {before[1]}")
        self.homes.setdefault(job_id, {})[key] = manager

    def freeing(self, event: cp.Event, manager: TaskManager, job_id: str, key: SlotKey) -> None:
        """Check that a job keeps a slot that it still needs, and with it the local state."""
        self.homes[job_id].pop(key, None)
        master = self.world.plane.dispatcher.job(job_id)
        if master is None or master.status.is_terminal_state():
            return
        # A job whose slot request has timed out releases its slots if they block another job.
        has_timed_out = isinstance(event, cp.TimerFired) and event.key == (
            SLOT_REQUEST_TIMER,
            job_id,
        )
        require(
            has_timed_out
            or key not in required_slots(master.graph)
            or manager.host in self.excluded(job_id),
            f"job {job_id} released {key} on {manager.name}, which it still needs",
        )
