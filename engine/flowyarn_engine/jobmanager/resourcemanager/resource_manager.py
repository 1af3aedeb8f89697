"""Tracking of registered TaskManagers and allocation of their slots to jobs.

A job's requests are fulfilled all at once or not at all, because two jobs that each hold half of
their slots would deadlock. Only a batch job that runs in stages gets its slots one by one.

A released slot becomes free only when its TaskManager reports that the process has exited. If a
framework such as YARN provides the TaskManagers, workers.py starts and stops them based on
`missing_slots` and on which TaskManagers are idle.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from enum import Enum

from msgspec import Struct, field

from flowyarn.hadoop.container_failures import LAST_START_FAILED, REMEDY_SEPARATOR
from flowyarn_engine.jobmanager.resourcemanager.workers import Relocation
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, failure

#: The first element of a slot request timer's key. The second element is the job ID.
SLOT_REQUEST_TIMER = "slot-request"

# ------------------------------------------------------------------------------------- events


class TaskManagerRegistered(Struct, frozen=True):
    """A TaskManager offers its slots."""

    info: pb.TaskManagerInfo


class TaskManagerGone(Struct, frozen=True):
    """A TaskManager unregistered, lost its connection or timed out."""

    resource_id: str
    reason: pb.Failure


class SlotsRequested(Struct, frozen=True):
    """A job requests one slot per allocation ID and waits at most `timeout_ms` for them.

    Attributes:
        preferred: The TaskManager to use if it has a free slot, by allocation ID.
        is_elastic: Whether the job can use any number of the slots. The timeout then applies only
            while the job has none.
    """

    job_id: str
    allocation_ids: tuple[str, ...]
    timeout_ms: int
    preferred: dict[str, str] = {}
    is_elastic: bool = False


class SlotsExpected(Struct, frozen=True):
    """A job announces how many slots it will request, so TaskManagers can start early.

    A count of 0 withdraws the announcement.
    """

    job_id: str
    slots: int


class SlotsRenewed(Struct, frozen=True):
    """A job is restarting and needs new processes in these slots."""

    allocation_ids: tuple[str, ...]


class SlotsReleased(Struct, frozen=True):
    """A job releases slots or cancels slot requests."""

    allocation_ids: tuple[str, ...]
    reason: str


class HostsAvoided(Struct, frozen=True):
    """A job prefers other hosts to `hosts`, and needs `slots` slots on other hosts in total.

    The event replaces the job's previous preference.
    """

    job_id: str
    hosts: frozenset[str]
    slots: int


class SlotAllocated(Struct, frozen=True):
    """A TaskManager has started a slot."""

    resource_id: str
    offer: pb.SlotOffer


class SlotEnded(Struct, frozen=True):
    """A slot failed to start, or its process exited.

    Attributes:
        slot_id: Identifies the slot's process.
        expected: Whether the TaskManager had been instructed to free the slot.
    """

    resource_id: str
    allocation_id: str
    reason: pb.Failure
    slot_id: str = ""
    expected: bool = False


class RequestTimedOut(Struct, frozen=True):
    """A job's slot requests timed out. `reason` explains the lack of TaskManagers, if known."""

    job_id: str
    timeout_ms: int
    reason: str = ""


# ----------------------------------------------------------------------------------- commands


class Allocate(Struct, frozen=True):
    """Instruct a TaskManager to start a slot for a job, or to replace a slot's process."""

    resource_id: str
    allocation_id: str
    job_id: str


class Free(Struct, frozen=True):
    """Instruct a TaskManager to free a slot."""

    resource_id: str
    allocation_id: str
    reason: str


class OfferSlot(Struct, frozen=True):
    """Notify a job that a requested slot is ready on `host`."""

    job_id: str
    resource_id: str
    host: str
    offer: pb.SlotOffer


class SlotsGone(Struct, frozen=True):
    """Notify a job that slots were lost or that their allocation was rejected."""

    job_id: str
    allocation_ids: tuple[str, ...]
    reason: pb.Failure


class FailRequests(Struct, frozen=True):
    """Notify a job that its slot requests have timed out. They remain pending until released.

    Attributes:
        blocks_others: Whether the job holds slots with which another waiting job could run.
    """

    job_id: str
    reason: pb.Failure
    blocks_others: bool = False


class TaskManagersRequired(Struct, frozen=True):
    """Report how many more slots jobs need, so that more TaskManagers can be started."""

    slots: int


class TaskManagerIdle(Struct, frozen=True):
    """Report that none of a TaskManager's slots is in use."""

    resource_id: str


class TaskManagerUsed(Struct, frozen=True):
    """Report that a slot of a previously idle TaskManager was allocated to a job."""

    resource_id: str


ResourceEvent = (
    TaskManagerRegistered
    | TaskManagerGone
    | SlotsExpected
    | SlotsRequested
    | SlotsRenewed
    | SlotsReleased
    | HostsAvoided
    | SlotAllocated
    | SlotEnded
    | RequestTimedOut
)
ResourceCommand = (
    Allocate
    | Free
    | OfferSlot
    | SlotsGone
    | FailRequests
    | TaskManagersRequired
    | TaskManagerIdle
    | TaskManagerUsed
    | StartTimer
    | StopTimer
)

# -------------------------------------------------------------------------------- resource manager


class AllocationState(Enum):
    """The state of a slot allocation on a TaskManager."""

    ALLOCATING = "ALLOCATING"
    ALLOCATED = "ALLOCATED"
    FREEING = "FREEING"


ALLOCATION_MOVES: dict[AllocationState, frozenset[AllocationState]] = {
    AllocationState.ALLOCATING: frozenset({AllocationState.ALLOCATED, AllocationState.FREEING}),
    AllocationState.ALLOCATED: frozenset({AllocationState.ALLOCATING, AllocationState.FREEING}),
    AllocationState.FREEING: frozenset(),
}


class Allocation(Struct, eq=False):
    """An allocated slot of a TaskManager.

    Attributes:
        slot_id: Identifies the slot's process, once it has started.
        pid: The process ID, once the process has started.
        replaced: The `slot_id` of the slot's previous process, which a job restart replaced.
    """

    job_id: str
    state: AllocationState = AllocationState.ALLOCATING
    slot_id: str = ""
    pid: int = 0
    replaced: str = ""

    def enter(self, state: AllocationState) -> None:
        """Transition to `state`. All state changes must use this method."""
        assert state in ALLOCATION_MOVES[self.state], f"{self.state.name} -> {state.name}"
        self.state = state


class RegisteredTaskManager(Struct, eq=False):
    """A TaskManager and its slot allocations."""

    info: pb.TaskManagerInfo
    allocations: dict[str, Allocation] = field(default_factory=dict)

    @property
    def free(self) -> int:
        """The number of free slots, which is never negative."""
        return max(0, self.info.slots - len(self.allocations))


class ResourceManager:
    """Allocates the slots of all registered TaskManagers to jobs."""

    def __init__(self) -> None:
        self.task_managers: dict[str, RegisteredTaskManager] = {}
        self._pending: dict[str, list[str]] = {}
        #: Job id -> the preferred TaskManagers of its pending requests.
        self._preferred: dict[str, dict[str, str]] = {}
        #: The jobs whose pending requests are elastic.
        self._elastic: set[str] = set()
        #: Job id -> the number of slots that the job will ask for.
        self._expected: dict[str, int] = {}
        self._avoided: dict[str, HostsAvoided] = {}
        self._reported_missing_slots = 0

    def handle(self, event: ResourceEvent) -> list[ResourceCommand]:
        """Process an event and return the commands that the caller must execute in order."""
        match event:
            case TaskManagerRegistered():
                commands = self._register(event.info)
            case TaskManagerGone():
                commands = self._remove_task_manager(event.resource_id, event.reason)
            case SlotsExpected():
                self._expected.pop(event.job_id, None)
                if event.slots:
                    self._expected[event.job_id] = event.slots
                commands = []
            case SlotsRequested():
                self._expected.pop(event.job_id, None)
                self._pending.setdefault(event.job_id, []).extend(event.allocation_ids)
                self._preferred.setdefault(event.job_id, {}).update(event.preferred)
                if event.is_elastic:
                    self._elastic.add(event.job_id)
                key = (SLOT_REQUEST_TIMER, event.job_id)
                commands = [StartTimer(key, event.timeout_ms)]
            case SlotsRenewed():
                commands = self._renew(event.allocation_ids)
            case SlotsReleased():
                commands = self._release(event.allocation_ids, event.reason)
            case HostsAvoided():
                self._avoided.pop(event.job_id, None)
                if event.hosts:
                    self._avoided[event.job_id] = event
                commands = []
            case SlotAllocated():
                # The slot was already subtracted from the free slots when it was assigned to the
                # job. No capacity changes here, so skip `_serve`.
                return self._allocated(event)
            case SlotEnded():
                commands = self._ended(event)
            case RequestTimedOut():
                return self._timed_out(event.job_id, event.timeout_ms, event.reason)
        return commands + self._serve()

    # ------------------------------------------------------------------------------------- queries

    def free_slots(self, avoided: Collection[str] = ()) -> int:
        """Return the number of free slots across all TaskManagers, except on `avoided` hosts."""
        managers = self.task_managers.values()
        return sum(manager.free for manager in managers if manager.info.host not in avoided)

    def total_slots(self) -> int:
        """Return the total number of slots across all TaskManagers."""
        return sum(manager.info.slots for manager in self.task_managers.values())

    def slots_of(self, job_id: str, avoided: Collection[str] = ()) -> int:
        """Return the number of a job's slots, except those being freed or on `avoided` hosts."""
        return sum(
            allocation.job_id == job_id and allocation.state is not AllocationState.FREEING
            for manager in self.task_managers.values()
            if manager.info.host not in avoided
            for allocation in manager.allocations.values()
        )

    def relocation(self) -> Relocation:
        """Return the slots that jobs need in order to leave the hosts that they avoid."""
        hosts: frozenset[str] = frozenset()
        slots = 0
        for job in self._avoided.values():
            if (displaced := job.slots - self.slots_of(job.job_id, job.hosts)) > 0:
                hosts |= job.hosts
                slots += displaced
        return Relocation(hosts, slots, self.free_slots(hosts) if slots else 0)

    def missing_slots(self) -> int:
        """Return how many more slots jobs need than are currently free.

        The demand includes pending requests and the requests announced with `SlotsExpected`.
        """
        demand = sum(map(len, self._pending.values())) + sum(self._expected.values())
        return max(0, demand - self.free_slots()) if demand else 0

    def pending_slots(self, job_id: str) -> int:
        """Return the number of slots that a job has requested but that are not allocated yet."""
        return len(self._pending.get(job_id, ()))

    def is_waiting(self, job_id: str) -> bool:
        """Return whether a job cannot run until pending requests are fulfilled."""
        return job_id in self._pending and not (job_id in self._elastic and self.slots_of(job_id))

    def waiting_reason(self, job_id: str) -> str:
        """Describe the slot requests that a job is waiting for in one line, or return ""."""
        if not self.is_waiting(job_id):
            return ""
        pending = self._pending[job_id]
        managers = _counted(len(self.task_managers), "TaskManager")
        return (
            f"asked for {_counted(len(pending), 'slot')}, {self.free_slots()} free "
            f"({_counted(self.total_slots(), 'slot')} on {managers})"
        )

    # ------------------------------------------------------------------------------ event handling

    def _register(self, info: pb.TaskManagerInfo) -> list[ResourceCommand]:
        commands: list[ResourceCommand] = []
        if info.resource_id in self.task_managers:
            reason = failure(
                "TaskManagerLost",
                f"TaskManager {info.resource_id} ({info.host}) connected again",
                detail="its previous connection and everything that ran over it are abandoned",
                location=info.host,
            )
            commands += self._remove_task_manager(info.resource_id, reason)
        self.task_managers[info.resource_id] = RegisteredTaskManager(info)
        return [*commands, TaskManagerIdle(info.resource_id)]

    def _remove_task_manager(self, resource_id: str, reason: pb.Failure) -> list[ResourceCommand]:
        manager = self.task_managers.pop(resource_id, None)
        if manager is None:
            return []
        by_job: dict[str, list[str]] = {}
        for allocation_id, allocation in manager.allocations.items():
            if allocation.state is not AllocationState.FREEING:
                by_job.setdefault(allocation.job_id, []).append(allocation_id)
        return [SlotsGone(job_id, tuple(ids), reason) for job_id, ids in by_job.items()]

    def _renew(self, allocation_ids: Iterable[str]) -> list[ResourceCommand]:
        """Start a new process in each of the given slots, for a job that is restarting.

        Unknown allocation IDs are skipped. Those slots were just lost, and their job is about to be
        notified of the loss.
        """
        renewed = set(allocation_ids)
        commands: list[ResourceCommand] = []
        for resource_id, manager in self.task_managers.items():
            for allocation_id, allocation in manager.allocations.items():
                if allocation_id in renewed:
                    allocation.enter(AllocationState.ALLOCATING)
                    allocation.replaced = allocation.slot_id
                    commands.append(Allocate(resource_id, allocation_id, allocation.job_id))
        return commands

    def _release(self, allocation_ids: Iterable[str], reason: str) -> list[ResourceCommand]:
        released = set(allocation_ids)
        commands: list[ResourceCommand] = []
        for job_id, pending in list(self._pending.items()):
            remaining = [
                allocation_id for allocation_id in pending if allocation_id not in released
            ]
            self._pending[job_id] = remaining
            if not remaining:
                commands.append(self._no_longer_pending(job_id))
        for resource_id, manager in self.task_managers.items():
            for allocation_id, allocation in manager.allocations.items():
                is_freeing = allocation.state is AllocationState.FREEING
                if allocation_id in released and not is_freeing:
                    allocation.enter(AllocationState.FREEING)
                    commands.append(Free(resource_id, allocation_id, reason))
        return commands

    def _no_longer_pending(self, job_id: str) -> StopTimer:
        del self._pending[job_id], self._preferred[job_id]
        self._elastic.discard(job_id)
        return StopTimer((SLOT_REQUEST_TIMER, job_id))

    def _allocated(self, event: SlotAllocated) -> list[ResourceCommand]:
        manager = self.task_managers.get(event.resource_id)
        if manager is None:
            return []
        allocation = manager.allocations.get(event.offer.allocation_id)
        if allocation is None or allocation.state is not AllocationState.ALLOCATING:
            return []
        allocation.enter(AllocationState.ALLOCATED)
        allocation.slot_id, allocation.pid = event.offer.slot_id, event.offer.pid
        return [OfferSlot(allocation.job_id, event.resource_id, manager.info.host, event.offer)]

    def _ended(self, event: SlotEnded) -> list[ResourceCommand]:
        manager = self.task_managers.get(event.resource_id)
        allocation = manager.allocations.get(event.allocation_id) if manager else None
        if manager is None or allocation is None:
            return []
        if event.slot_id and event.slot_id == allocation.replaced and not event.expected:
            # The slot's old process exited while the command to replace it was in flight. The new
            # process starts anyway, so keep the allocation.
            return []
        del manager.allocations[event.allocation_id]
        commands: list[ResourceCommand] = []
        if not manager.allocations:
            commands.append(TaskManagerIdle(event.resource_id))
        if allocation.state is not AllocationState.FREEING:
            lost = (event.allocation_id,)
            commands.append(SlotsGone(allocation.job_id, lost, event.reason))
        return commands

    def _serve(self) -> list[ResourceCommand]:
        """Allocate free slots to waiting jobs, in request order.

        A job receives either all of its requested slots or none, unless they are elastic.
        """
        commands: list[ResourceCommand] = []
        free = self.free_slots() if self._pending else 0
        for job_id, pending in list(self._pending.items()):
            if job_id in self._elastic:
                count = min(len(pending), free and self._usable_slots(job_id))
            else:
                count = len(pending) if len(pending) <= free else 0
            if not count:
                continue
            free -= count
            for allocation_id, manager in self._places(job_id, pending[:count]):
                if not manager.allocations:
                    commands.append(TaskManagerUsed(manager.info.resource_id))
                manager.allocations[allocation_id] = Allocation(job_id)
                commands.append(Allocate(manager.info.resource_id, allocation_id, job_id))
            del pending[:count]
            if not pending:
                commands.append(self._no_longer_pending(job_id))
        missing = self.missing_slots()
        if missing != self._reported_missing_slots:
            self._reported_missing_slots = missing
            commands.append(TaskManagersRequired(missing))
        return commands

    def _usable_slots(self, job_id: str) -> int:
        """Return the free slots for an elastic job. Avoided hosts are only a last resort."""
        avoided = self._avoided[job_id].hosts if job_id in self._avoided else frozenset()
        free = self.free_slots(avoided)
        return free if free or self.slots_of(job_id, avoided) else self.free_slots()

    def _places(
        self, job_id: str, allocation_ids: Iterable[str]
    ) -> Iterator[tuple[str, RegisteredTaskManager]]:
        """Yield each request with its TaskManager. The caller allocates each slot at once.

        Requests with a preferred TaskManager are placed first. For the others, each TaskManager is
        filled before the next, because colocated slots exchange records more cheaply. Hosts that
        other jobs avoid are used later, and hosts that this job avoids last.
        """
        avoided = self._avoided[job_id].hosts if job_id in self._avoided else frozenset()
        suspect = {host for job in self._avoided.values() for host in job.hosts}
        others = []
        for allocation_id in allocation_ids:
            manager = self.task_managers.get(self._preferred[job_id].get(allocation_id, ""))
            if manager is not None and manager.free and manager.info.host not in avoided:
                yield allocation_id, manager
            else:
                others.append(allocation_id)
        managers = sorted(
            self.task_managers.values(),
            key=lambda m: (m.info.host in avoided, m.info.host in suspect),
        )
        free = (manager for manager in managers for _ in range(manager.free))
        yield from zip(others, free, strict=False)

    def _timed_out(
        self, job_id: str, timeout_ms: int, shortage_reason: str
    ) -> list[ResourceCommand]:
        if not self.is_waiting(job_id):
            return []
        waited = f"waited {timeout_ms / 1000:g} s (slot.request.timeout)"
        start_more = "start more TaskManagers (flow cluster taskmanager start), or "
        shortage_reason, _, hint = shortage_reason.partition(REMEDY_SEPARATOR)
        if LAST_START_FAILED in shortage_reason:
            hint = hint or "check the log of the TaskManager that failed to start"
        elif job_id in self._elastic:
            hint = f"the job needs only one slot; {'' if shortage_reason else start_more}"
            hint += "raise slot.request.timeout to wait longer"
        else:
            hint = (
                f"lower the parallelism, {'' if shortage_reason else start_more}"
                "raise taskmanager.numberOfTaskSlots"
                + (", or free resources" if shortage_reason else "")
            )
        reason = failure(
            "NoResourceError",
            f"not enough slots: {self.waiting_reason(job_id)}"
            + (f"; {shortage_reason}" if shortage_reason else ""),
            detail=waited,
            hint=hint,
        )
        # Jobs that lose a TaskManager keep their other slots, so they can block each other.
        obtainable = self.free_slots() + self.slots_of(job_id)
        blocks_others = any(
            other != job_id and len(requests) <= obtainable and self.slots_of(other) > 0
            for other, requests in self._pending.items()
        )
        return [FailRequests(job_id, reason, blocks_others)]


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
