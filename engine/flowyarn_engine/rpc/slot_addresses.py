"""Encoding of the network addresses of a job's slots as one compressed message.

If the job has an all-to-all exchange, all TaskManagers receive the same message.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable

from flowyarn_engine.rpc import control_pb2 as pb

#: Identifies a slot of a job by its slot sharing group and its index in that group.
SlotName = tuple[str, int]


def pack(job_id: str, slots: Iterable[tuple[SlotName, pb.DataAddress]]) -> pb.SlotAddresses:
    """Encode slot addresses as a compressed message."""
    located = pb.LocatedSlots()
    for (group, index), address in slots:
        located.slots.add(group=group, index=index, address=address)
    return pb.SlotAddresses(job_id=job_id, slots=zlib.compress(located.SerializeToString(), 1))


def unpack(message: pb.SlotAddresses) -> dict[SlotName, pb.DataAddress]:
    """Decode the slot addresses in a message created by `pack`."""
    located = pb.LocatedSlots.FromString(zlib.decompress(message.slots))
    return {(slot.group, slot.index): slot.address for slot in located.slots}


def replace_host(message: pb.SlotAddresses, old: str, new: str) -> pb.SlotAddresses:
    """Return the addresses with the host `new` in place of `old`."""
    if not message.slots or old.encode() not in zlib.decompress(message.slots):
        return message
    addresses = unpack(message)
    for address in addresses.values():
        if address.host == old:
            address.host = new
    return pack(message.job_id, addresses.items())
