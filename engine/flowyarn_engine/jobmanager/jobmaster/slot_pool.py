"""The slot pool, which tracks the required, requested and allocated slots of one job.

The ResourceManager places slots, and the pool decides when the job has all the slots it needs.
Allocation IDs are never reused. A lost slot is requested under a new ID, so a late message about
the old slot cannot be mistaken for a message about the new slot. A restarted job keeps its
allocations but gets a new process in each, because the old process still has threads and module
globals from the previous run.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from enum import Enum

from msgspec import Struct

from flowyarn_engine.jobmanager.jobmaster.scheduler import SlotKey
from flowyarn_engine.rpc import control_pb2 as pb

# ------------------------------------------------------------------------------------- events


class SlotsRequired(Struct, frozen=True):
    """A request for the slots that a job needs to start or restart.

    Each slot gets a new process. The job's other slots are released, unless `part` is true. `part`
    means that only a failover region restarts.
    """

    keys: tuple[SlotKey, ...]
    part: bool = False


class SlotOffered(Struct, frozen=True):
    """A requested slot is offered to the job because its process has started."""

    allocation_id: str
    resource_id: str
    host: str
    offer: pb.SlotOffer


class SlotGone(Struct, frozen=True):
    """A slot request was rejected, or the slot's process or TaskManager was lost."""

    allocation_id: str


class SlotsAbandoned(Struct, frozen=True):
    """The job releases these slots, so that its restart requests them again on other hosts."""

    keys: tuple[SlotKey, ...]


class SlotsNotNeeded(Struct, frozen=True):
    """The job no longer needs any slots."""


# ----------------------------------------------------------------------------------- commands


class RequestSlots(Struct, frozen=True):
    """Ask the ResourceManager for one slot per allocation id.

    Attributes:
        preferred: For each request that replaces a lost slot, the TaskManager on which its tasks
            last ran, which may still have the state for local recovery.
    """

    job_id: str
    allocation_ids: tuple[str, ...]
    preferred: dict[str, str] = {}


class RenewSlots(Struct, frozen=True):
    """Replace the processes of slots that the job already holds."""

    allocation_ids: tuple[str, ...]


class ReleaseSlots(Struct, frozen=True):
    """Release slots or cancel pending slot requests at the ResourceManager."""

    allocation_ids: tuple[str, ...]


class SlotsComplete(Struct, frozen=True):
    """All required slots are available, so the tasks can be deployed."""


PoolEvent = SlotsRequired | SlotOffered | SlotGone | SlotsAbandoned | SlotsNotNeeded
PoolCommand = RequestSlots | RenewSlots | ReleaseSlots | SlotsComplete

# --------------------------------------------------------------------------------------- slot pool


class SlotState(Enum):
    """The state of an allocation in the slot pool."""

    REQUESTED = "REQUESTED"
    ACTIVE = "ACTIVE"
    GONE = "GONE"


SLOT_MOVES: dict[SlotState, frozenset[SlotState]] = {
    SlotState.REQUESTED: frozenset({SlotState.ACTIVE, SlotState.GONE}),
    SlotState.ACTIVE: frozenset({SlotState.REQUESTED, SlotState.GONE}),
    SlotState.GONE: frozenset(),
}


class PooledSlot(Struct, eq=False):
    """A slot that the job has requested."""

    key: SlotKey
    allocation_id: str
    state: SlotState = SlotState.REQUESTED
    resource_id: str = ""
    host: str = ""
    address: pb.DataAddress | None = None

    def enter(self, state: SlotState) -> None:
        """Transition to `state`. All state changes must use this method."""
        assert state in SLOT_MOVES[self.state], f"{self.state.name} -> {state.name}"
        self.state = state


class SlotPool:
    """Decides which slots to request, and detects when all required slots are available.

    Args:
        job_id: The job that owns the slots.
        epoch: The leader epoch, which keeps allocation IDs unique across JobManagers.
    """

    def __init__(self, job_id: str, epoch: str) -> None:
        self._job_id = job_id
        self._epoch = epoch
        self._named = 0
        #: `_required` holds the slots that the job or a restarting failover region needs in order
        #: to start. `_awaited` is the subset that has not been offered yet.
        self._required: set[SlotKey] = set()
        self._awaited: set[SlotKey] = set()
        self._slots: dict[SlotKey, PooledSlot] = {}
        self._by_allocation: dict[str, PooledSlot] = {}
        #: The TaskManager to which each slot's tasks were last deployed.
        self._last_resources: dict[SlotKey, str] = {}

    def handle(self, event: PoolEvent) -> list[PoolCommand]:
        """Process an event and return the commands that the caller must execute in order."""
        match event:
            case SlotsRequired():
                return self._require(event)
            case SlotOffered():
                return self._offered(event)
            case SlotGone():
                if self.owns(event.allocation_id):
                    self._awaited |= {self.key(event.allocation_id)} & self._required
                self._discard(event.allocation_id)
                return []
            case SlotsAbandoned():
                return self._release([self._slots[key] for key in event.keys])
            case SlotsNotNeeded():
                self._required, self._awaited = set(), set()
                return self._release(list(self._slots.values()))

    def mark_deployed(self, slot: PooledSlot) -> None:
        """Prefer this slot's TaskManager for its replacement. An unused slot has no local state."""
        self._last_resources[slot.key] = slot.resource_id

    def slot(self, key: SlotKey) -> PooledSlot | None:
        """Return the active slot for `key`, or None."""
        slot = self._slots.get(key)
        return slot if slot is not None and slot.state is SlotState.ACTIVE else None

    def host(self, key: SlotKey) -> str | None:
        """Return the host of a slot, "" if it was never offered, or None if it is not requested."""
        slot = self._slots.get(key)
        return None if slot is None else slot.host

    def addresses(self) -> dict[SlotKey, pb.DataAddress]:
        """Return the data addresses of the active slots."""
        return {k: s.address for k, s in self._slots.items() if s.address is not None}

    def owns(self, allocation_id: str) -> bool:
        """Return whether the allocation is requested or active in this pool."""
        return allocation_id in self._by_allocation

    def key(self, allocation_id: str) -> SlotKey:
        """Return the slot key of an allocation in this pool."""
        return self._by_allocation[allocation_id].key

    def _require(self, event: SlotsRequired) -> list[PoolCommand]:
        keys, commands = event.keys, []
        if event.part:
            self._required |= set(keys)
            self._awaited |= set(keys)
        else:
            self._required, self._awaited = set(keys), set(keys)
            others = [slot for key, slot in self._slots.items() if key not in self._required]
            commands = self._release(others)
        existing = [self._slots[key] for key in keys if key in self._slots]
        active = [slot for slot in existing if slot.state is SlotState.ACTIVE]
        for slot in active:
            slot.enter(SlotState.REQUESTED)
            slot.address = None
        if active:
            commands.append(RenewSlots(tuple(slot.allocation_id for slot in active)))
        missing = {self._name(key): key for key in keys if key not in self._slots}
        if missing:
            last = self._last_resources
            preferred = {name: last[key] for name, key in missing.items() if key in last}
            commands.append(RequestSlots(self._job_id, tuple(missing), preferred))
        return commands

    def _name(self, key: SlotKey) -> str:
        self._named += 1
        seed = f"{self._epoch}/{self._job_id}/slot/{self._named}"
        slot = PooledSlot(key, hashlib.sha256(seed.encode()).hexdigest()[:32])
        self._slots[key] = slot
        self._by_allocation[slot.allocation_id] = slot
        return slot.allocation_id

    def _offered(self, event: SlotOffered) -> list[PoolCommand]:
        slot = self._by_allocation.get(event.allocation_id)
        if slot is None:
            return [ReleaseSlots((event.allocation_id,))]
        if slot.state is not SlotState.REQUESTED:
            return []
        slot.enter(SlotState.ACTIVE)
        slot.resource_id = event.resource_id
        slot.host = event.host
        slot.address = event.offer.address
        self._awaited.discard(slot.key)
        if self._awaited:
            return []
        self._required = set()
        return [SlotsComplete()]

    def _discard(self, allocation_id: str) -> None:
        slot = self._by_allocation.pop(allocation_id, None)
        if slot is not None:
            slot.enter(SlotState.GONE)
            del self._slots[slot.key]

    def _release(self, slots: Iterable[PooledSlot]) -> list[PoolCommand]:
        ids = tuple(slot.allocation_id for slot in slots)
        for allocation_id in ids:
            self._discard(allocation_id)
        return [ReleaseSlots(ids)] if ids else []
