"""The slots of one job: which it needs, has asked for, and has.

The ResourceManager decides where a slot comes from; this decides when the job has what it needs.
An allocation is named once and never again: a slot that is lost is asked for under a new name, so
late news of the old one cannot be mistaken for news of the new one. A restarted job keeps its
allocations, and gets a new process in each: an old one has threads and module globals of its past.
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
    """The job (re)starts and needs these slots, each with a process that ran nothing before.

    Others that it had are given back, or stay as they are if only a `part` of it restarts.
    """

    keys: tuple[SlotKey, ...]
    part: bool = False


class SlotOffered(Struct, frozen=True):
    """A slot process is there."""

    allocation_id: str
    resource_id: str
    host: str
    offer: pb.SlotOffer


class SlotGone(Struct, frozen=True):
    """A slot was refused, or its process or TaskManager is gone."""

    allocation_id: str


class SlotsNotNeeded(Struct, frozen=True):
    """The job needs no slot any more."""


# ----------------------------------------------------------------------------------- commands


class RequestSlots(Struct, frozen=True):
    """Ask the ResourceManager for one slot per allocation id."""

    job_id: str
    allocation_ids: tuple[str, ...]


class RenewSlots(Struct, frozen=True):
    """Have the processes of slots that the job has replaced by new ones."""

    allocation_ids: tuple[str, ...]


class ReleaseSlots(Struct, frozen=True):
    """Give slots, or requests for slots, back to the ResourceManager."""

    allocation_ids: tuple[str, ...]


class SlotsComplete(Struct, frozen=True):
    """Every slot that is needed is there: deploy."""


PoolEvent = SlotsRequired | SlotOffered | SlotGone | SlotsNotNeeded
PoolCommand = RequestSlots | RenewSlots | ReleaseSlots | SlotsComplete

# ------------------------------------------------------------------------------------ the core


class SlotState(Enum):
    """Where one allocation stands."""

    REQUESTED = "REQUESTED"
    ACTIVE = "ACTIVE"
    GONE = "GONE"


SLOT_MOVES: dict[SlotState, frozenset[SlotState]] = {
    SlotState.REQUESTED: frozenset({SlotState.ACTIVE, SlotState.GONE}),
    SlotState.ACTIVE: frozenset({SlotState.REQUESTED, SlotState.GONE}),
    SlotState.GONE: frozenset(),
}


class PooledSlot(Struct, eq=False):
    """A slot that the job asked for."""

    key: SlotKey
    allocation_id: str
    state: SlotState = SlotState.REQUESTED
    resource_id: str = ""
    host: str = ""
    address: pb.DataAddress | None = None

    def enter(self, state: SlotState) -> None:
        """The one place where an allocation changes state."""
        assert state in SLOT_MOVES[self.state], f"{self.state.name} -> {state.name}"
        self.state = state


class SlotPool:
    """Decides what to ask for, and when everything is there.

    Args:
        job_id: whose slots they are.
        epoch: the leader epoch; makes allocation ids of two JobManagers differ.
    """

    def __init__(self, job_id: str, epoch: str) -> None:
        self._job_id = job_id
        self._epoch = epoch
        self._named = 0
        #: The slots that the job, or a restarting part of it, needs to start; and those of them
        #: that are still missing.
        self._required: set[SlotKey] = set()
        self._awaited: set[SlotKey] = set()
        self._slots: dict[SlotKey, PooledSlot] = {}
        self._by_allocation: dict[str, PooledSlot] = {}

    def handle(self, event: PoolEvent) -> list[PoolCommand]:
        """What follows from an event; the caller carries the commands out in order."""
        match event:
            case SlotsRequired():
                return self._require(event)
            case SlotOffered():
                return self._offered(event)
            case SlotGone():
                if self.owns(event.allocation_id):
                    self._awaited |= {self.key(event.allocation_id)} & self._required
                self._forget(event.allocation_id)
                return []
            case SlotsNotNeeded():
                self._required, self._awaited = set(), set()
                return self._release(list(self._slots.values()))

    def slot(self, key: SlotKey) -> PooledSlot | None:
        """The slot that is there for `key`, or None."""
        slot = self._slots.get(key)
        return slot if slot is not None and slot.state is SlotState.ACTIVE else None

    def addresses(self) -> dict[SlotKey, pb.DataAddress]:
        """Where the slots that are there listen."""
        return {k: s.address for k, s in self._slots.items() if s.address is not None}

    def owns(self, allocation_id: str) -> bool:
        """Whether the allocation is one of ours that is asked for or there."""
        return allocation_id in self._by_allocation

    def key(self, allocation_id: str) -> SlotKey:
        """Which slot an allocation of ours is for."""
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
        known = [self._slots[key] for key in keys if key in self._slots]
        used = [slot for slot in known if slot.state is SlotState.ACTIVE]
        for slot in used:
            slot.enter(SlotState.REQUESTED)
            slot.address = None
        if used:
            commands.append(RenewSlots(tuple(slot.allocation_id for slot in used)))
        missing = [self._name(key) for key in keys if key not in self._slots]
        if missing:
            commands.append(RequestSlots(self._job_id, tuple(missing)))
        return commands

    def _name(self, key: SlotKey) -> str:
        self._named += 1
        text = f"{self._epoch}/{self._job_id}/slot/{self._named}"
        slot = PooledSlot(key, hashlib.sha256(text.encode()).hexdigest()[:32])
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

    def _forget(self, allocation_id: str) -> None:
        slot = self._by_allocation.pop(allocation_id, None)
        if slot is not None:
            slot.enter(SlotState.GONE)
            del self._slots[slot.key]

    def _release(self, slots: Iterable[PooledSlot]) -> list[PoolCommand]:
        ids = tuple(slot.allocation_id for slot in slots)
        for allocation_id in ids:
            self._forget(allocation_id)
        return [ReleaseSlots(ids)] if ids else []
