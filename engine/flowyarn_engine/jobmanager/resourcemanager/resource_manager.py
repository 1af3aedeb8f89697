"""Which TaskManagers there are, and which of their slots serve which job.

A job's requests are met together or not at all: two jobs that each hold half of what they need
would wait for each other for ever. A slot that was given back is free again only when its
TaskManager says that the process is gone. Where a framework (YARN) brings TaskManagers, workers.py
decides about those, by `missing_slots` and by which TaskManagers are idle.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import Enum
from itertools import repeat

from msgspec import Struct, field

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, failure

#: The first part of the keys of this core's timers; the second part is the job.
SLOT_REQUEST_TIMER = "slot-request"

# ------------------------------------------------------------------------------------- events


class TaskManagerRegistered(Struct, frozen=True):
    """A TaskManager offers its slots."""

    info: pb.TaskManagerInfo


class TaskManagerGone(Struct, frozen=True):
    """A TaskManager said goodbye, broke its connection, or is silent."""

    resource_id: str
    reason: pb.Failure


class SlotsRequested(Struct, frozen=True):
    """A job asks for one slot per allocation id, and waits for them no longer than that."""

    job_id: str
    allocation_ids: tuple[str, ...]
    timeout_ms: int


class SlotsExpected(Struct, frozen=True):
    """A job will ask for so many slots; 0: it will not."""

    job_id: str
    slots: int


class SlotsRenewed(Struct, frozen=True):
    """A job restarts: slots of its are to get new processes."""

    allocation_ids: tuple[str, ...]


class SlotsReleased(Struct, frozen=True):
    """A job gives slots, or requests, back."""

    allocation_ids: tuple[str, ...]
    reason: str


class SlotAllocated(Struct, frozen=True):
    """A TaskManager has started a slot."""

    resource_id: str
    offer: pb.SlotOffer


class SlotEnded(Struct, frozen=True):
    """A slot could not be started, or its process is gone.

    Attributes:
        slot_id: the process.
        expected: its TaskManager had been told to free the slot.
    """

    resource_id: str
    allocation_id: str
    reason: pb.Failure
    slot_id: str = ""
    expected: bool = False


class RequestTimedOut(Struct, frozen=True):
    """The timer of a job's requests fired; `why` there are not more TaskManagers, if known."""

    job_id: str
    timeout_ms: int
    why: str = ""


# ----------------------------------------------------------------------------------- commands


class Allocate(Struct, frozen=True):
    """Tell a TaskManager to start a slot for a job, or to replace the process of one it has."""

    resource_id: str
    allocation_id: str
    job_id: str


class Free(Struct, frozen=True):
    """Tell a TaskManager to end a slot."""

    resource_id: str
    allocation_id: str
    reason: str


class OfferSlot(Struct, frozen=True):
    """Tell a job that a slot of its is there, and on which host."""

    job_id: str
    resource_id: str
    host: str
    offer: pb.SlotOffer


class SlotsGone(Struct, frozen=True):
    """Tell a job that slots of its are gone, or were refused."""

    job_id: str
    allocation_ids: tuple[str, ...]
    reason: pb.Failure


class FailRequests(Struct, frozen=True):
    """Tell a job that its slots are not to be had."""

    job_id: str
    reason: pb.Failure


class TaskManagersWanted(Struct, frozen=True):
    """So many slots are missing."""

    slots: int


class TaskManagerIdle(Struct, frozen=True):
    """None of a TaskManager's slots is in use (any more)."""

    resource_id: str


class TaskManagerUsed(Struct, frozen=True):
    """A slot of an idle TaskManager is given to a job."""

    resource_id: str


ResourceEvent = (
    TaskManagerRegistered
    | TaskManagerGone
    | SlotsExpected
    | SlotsRequested
    | SlotsRenewed
    | SlotsReleased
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
    | TaskManagersWanted
    | TaskManagerIdle
    | TaskManagerUsed
    | StartTimer
    | StopTimer
)

# ------------------------------------------------------------------------------------ the core


class AllocationState(Enum):
    """Where a slot of a TaskManager stands, from the first word about it to its end."""

    ALLOCATING = "ALLOCATING"
    ALLOCATED = "ALLOCATED"
    FREEING = "FREEING"


ALLOCATION_MOVES: dict[AllocationState, frozenset[AllocationState]] = {
    AllocationState.ALLOCATING: frozenset({AllocationState.ALLOCATED, AllocationState.FREEING}),
    AllocationState.ALLOCATED: frozenset({AllocationState.ALLOCATING, AllocationState.FREEING}),
    AllocationState.FREEING: frozenset(),
}


class Allocation(Struct, eq=False):
    """A slot of a TaskManager that is in use.

    Attributes:
        slot_id, pid: its process, once that is there.
        replaced: the slot_id of the process before.
    """

    job_id: str
    state: AllocationState = AllocationState.ALLOCATING
    slot_id: str = ""
    pid: int = 0
    replaced: str = ""

    def enter(self, state: AllocationState) -> None:
        """The one place where an allocation changes state."""
        assert state in ALLOCATION_MOVES[self.state], f"{self.state.name} -> {state.name}"
        self.state = state


class RegisteredTaskManager(Struct, eq=False):
    """A TaskManager and what its slots are used for."""

    info: pb.TaskManagerInfo
    allocations: dict[str, Allocation] = field(default_factory=dict)

    @property
    def free(self) -> int:
        """How many slots are free; never negative."""
        return max(0, self.info.slots - len(self.allocations))


class ResourceManager:
    """Hands out the slots of all registered TaskManagers."""

    def __init__(self) -> None:
        self.task_managers: dict[str, RegisteredTaskManager] = {}
        self._pending: dict[str, list[str]] = {}
        #: Job id -> the number of slots that the job will ask for.
        self._expected: dict[str, int] = {}
        self._wanted = 0

    def handle(self, event: ResourceEvent) -> list[ResourceCommand]:
        """What follows from an event; the caller carries the commands out in order."""
        match event:
            case TaskManagerRegistered():
                commands = self._register(event.info)
            case TaskManagerGone():
                commands = self._gone(event.resource_id, event.reason)
            case SlotsExpected():
                self._expected.pop(event.job_id, None)
                if event.slots:
                    self._expected[event.job_id] = event.slots
                commands = []
            case SlotsRequested():
                self._expected.pop(event.job_id, None)
                self._pending.setdefault(event.job_id, []).extend(event.allocation_ids)
                key = (SLOT_REQUEST_TIMER, event.job_id)
                commands = [StartTimer(key, event.timeout_ms)]
            case SlotsRenewed():
                commands = self._renew(event.allocation_ids)
            case SlotsReleased():
                commands = self._release(event.allocation_ids, event.reason)
            case SlotAllocated():
                # The slot counted as taken since it was requested, so no other job can be served
                # now.
                return self._allocated(event)
            case SlotEnded():
                commands = self._ended(event)
            case RequestTimedOut():
                return self._timed_out(event.job_id, event.timeout_ms, event.why)
        return commands + self._serve()

    # ------------------------------------------------------------------ looking

    def free_slots(self) -> int:
        """Free slots of all TaskManagers."""
        return sum(manager.free for manager in self.task_managers.values())

    def total_slots(self) -> int:
        """Slots of all TaskManagers."""
        return sum(manager.info.slots for manager in self.task_managers.values())

    def slots_of(self, job_id: str) -> int:
        """Slots that a job has."""
        return sum(
            allocation.job_id == job_id and allocation.state is not AllocationState.FREEING
            for manager in self.task_managers.values()
            for allocation in manager.allocations.values()
        )

    def missing_slots(self) -> int:
        """How many slots the jobs wait for, or soon will, beyond those that are free."""
        wanted = sum(map(len, self._pending.values())) + sum(self._expected.values())
        return max(0, wanted - self.free_slots()) if wanted else 0

    def waiting_reason(self, job_id: str) -> str:
        """What a job waits for, in one line; empty if it does not wait."""
        pending = self._pending.get(job_id)
        if not pending:
            return ""
        managers = _counted(len(self.task_managers), "TaskManager")
        return (
            f"asked for {_counted(len(pending), 'slot')}, {self.free_slots()} free "
            f"({_counted(self.total_slots(), 'slot')} on {managers})"
        )

    # ------------------------------------------------------------------ deciding

    def _register(self, info: pb.TaskManagerInfo) -> list[ResourceCommand]:
        commands: list[ResourceCommand] = []
        if info.resource_id in self.task_managers:
            again = failure(
                "TaskManagerLost",
                f"TaskManager {info.resource_id} ({info.host}) connected again",
                detail="its earlier connection, and what ran through it, is given up",
                location=info.host,
            )
            commands += self._gone(info.resource_id, again)
        self.task_managers[info.resource_id] = RegisteredTaskManager(info)
        return [*commands, TaskManagerIdle(info.resource_id)]

    def _gone(self, resource_id: str, reason: pb.Failure) -> list[ResourceCommand]:
        manager = self.task_managers.pop(resource_id, None)
        if manager is None:
            return []
        by_job: dict[str, list[str]] = {}
        for allocation_id, allocation in manager.allocations.items():
            if allocation.state is not AllocationState.FREEING:
                by_job.setdefault(allocation.job_id, []).append(allocation_id)
        return [SlotsGone(job_id, tuple(ids), reason) for job_id, ids in by_job.items()]

    def _renew(self, allocation_ids: Iterable[str]) -> list[ResourceCommand]:
        """Have the processes of slots replaced.

        Slots that are unknown were lost at the same moment; their job will hear of it next.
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
            left = [allocation_id for allocation_id in pending if allocation_id not in released]
            self._pending[job_id] = left
            if not left:
                commands.append(self._no_longer_pending(job_id))
        for resource_id, manager in self.task_managers.items():
            for allocation_id, allocation in manager.allocations.items():
                free = allocation.state is AllocationState.FREEING
                if allocation_id in released and not free:
                    allocation.enter(AllocationState.FREEING)
                    commands.append(Free(resource_id, allocation_id, reason))
        return commands

    def _no_longer_pending(self, job_id: str) -> StopTimer:
        del self._pending[job_id]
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
            # This message crossed the order for the slot's next process, which is started all the
            # same.
            return []
        del manager.allocations[event.allocation_id]
        commands: list[ResourceCommand] = []
        if not manager.allocations:
            commands.append(TaskManagerIdle(event.resource_id))
        if allocation.state is not AllocationState.FREEING:
            gone = SlotsGone(allocation.job_id, (event.allocation_id,), event.reason)
            commands.append(gone)
        return commands

    def _serve(self) -> list[ResourceCommand]:
        """Meet the requests of every job that can have all it waits for, in order of asking."""
        commands: list[ResourceCommand] = []
        free = self.free_slots() if self._pending else 0
        for job_id, pending in list(self._pending.items()):
            if len(pending) > free:
                continue
            free -= len(pending)
            for allocation_id, manager in zip(pending, self._places(), strict=False):
                if not manager.allocations:
                    commands.append(TaskManagerUsed(manager.info.resource_id))
                manager.allocations[allocation_id] = Allocation(job_id)
                commands.append(Allocate(manager.info.resource_id, allocation_id, job_id))
            commands.append(self._no_longer_pending(job_id))
        wanted = self.missing_slots()
        if wanted != self._wanted:
            self._wanted = wanted
            commands.append(TaskManagersWanted(wanted))
        return commands

    def _places(self) -> Iterator[RegisteredTaskManager]:
        """Who has each of the free slots.

        One TaskManager is filled before the next: neighbours exchange records more cheaply.
        """
        for manager in self.task_managers.values():
            yield from repeat(manager, manager.free)

    def _timed_out(self, job_id: str, timeout_ms: int, why: str) -> list[ResourceCommand]:
        pending = self._pending.get(job_id)
        if not pending:
            return []
        waited = f"waited {timeout_ms / 1000:g} s (slot.request.timeout)"
        start_more = "start more TaskManagers (flow cluster taskmanager start), or "
        reason = failure(
            "NoResourceError",
            f"not enough slots: {self.waiting_reason(job_id)}" + (f"; {why}" if why else ""),
            detail=waited,
            hint=f"lower the parallelism, {'' if why else start_more}"
            "raise taskmanager.numberOfTaskSlots" + (", or free resources" if why else ""),
        )
        return [FailRequests(job_id, reason)]


def _counted(count: int, what: str) -> str:
    return f"{count} {what}{'' if count == 1 else 's'}"
