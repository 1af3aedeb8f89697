"""How much memory processes occupy, from /proc."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.process.process_tree import descendants

#: Memory of a TaskManager's container that is taken by the shells with which YARN starts it.
SHELLS_BYTES: Final = 8 << 20

_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")


def resident_bytes(pids: Iterable[int]) -> int:
    """The resident size of this process and of those: what YARN reckons, children included."""
    return sum(_resident(pid) for pid in {os.getpid(), *pids})


def tree_resident_bytes(pid: int) -> int:
    """The resident size of a process and of everything it has started."""
    return _resident(pid) + sum(map(_resident, descendants(pid)))


class SlotsMemory:
    """What the slots of a TaskManager occupy at this moment, and what each may.

    The slots share what this process and its zygotes leave of the memory: YARN adds up the resident
    sizes of all, and would end all of them.

    Args:
        slots: the processes of those that run, by any name.
        memory_bytes: what this process and all slots may occupy together.
        num_slots: how many slots there may be.

    Attributes:
        used_bytes: of each slot with the processes that it has started, by its name.
        share_bytes: the most that a slot may occupy.
    """

    def __init__(self, slots: Mapping[str, int], memory_bytes: int, num_slots: int) -> None:
        self._slots, self._memory_bytes, self._num_slots = slots, memory_bytes, num_slots
        self.used_bytes = {name: tree_resident_bytes(pid) for name, pid in slots.items()}
        self._own_bytes = tree_resident_bytes(os.getpid()) - sum(self.used_bytes.values())
        self.share_bytes = (memory_bytes - self._own_bytes - SHELLS_BYTES) // num_slots

    def over_their_share(self) -> Iterator[tuple[str, pb.Failure]]:
        """Which slots occupy more than they may, and the words for it."""
        for name, used_bytes in self.used_bytes.items():
            if used_bytes > max(self.share_bytes, 0):
                yield name, self._failure(self._slots[name], used_bytes)

    def _failure(self, pid: int, used_bytes: int) -> pb.Failure:
        return pb.Failure(
            error_class="SlotMemoryExceeded",
            message=f"slot process {pid} was killed: its processes used "
            f"{used_bytes >> 20} MiB of memory",
            detail=f"a slot's share is {self.share_bytes >> 20} MiB: "
            f"taskmanager.memory.process.size is {self._memory_bytes >> 20} MiB, of which the "
            f"TaskManager itself takes {self._own_bytes >> 20}; slots: {self._num_slots}",
            hint="raise taskmanager.memory.process.size, or lower taskmanager.numberOfTaskSlots",
        )


def _resident(pid: int) -> int:
    try:
        with open(f"/proc/{pid}/statm") as file:
            return int(file.read().split()[1]) * _PAGE_BYTES
    except (OSError, IndexError, ValueError):
        return 0  # the process has ended
