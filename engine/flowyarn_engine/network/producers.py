"""Lookup of a subtask's input channels and of the slots that run their producers.

This module performs no I/O. A slot process runs each subtask of its job at most once. Within that
process, three values therefore identify a channel: the producer's subtask index, the edge and the
channel index.
"""

from __future__ import annotations

from typing import NamedTuple

from flowyarn_engine.graph.channels import POINTWISE, channels_of
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.slot_addresses import SlotName, unpack

#: Identifies a channel as (producer's subtask index, edge index, channel index within the
#: producer's result partition).
ChannelKey = tuple[int, int, int]


class InputChannel(NamedTuple):
    """A description of a channel that a subtask reads.

    Attributes:
        input_index: The operator input that the channel feeds.
        address: The address of the producer's slot, or None if it is the subtask's own slot.
        mutual: Whether the producer's slot also reads from the subtask's slot.
    """

    input_index: int
    key: ChannelKey
    address: pb.DataAddress | None
    mutual: bool = False


class Producers:
    """A registry of the addresses of the job's other slots."""

    def __init__(self) -> None:
        self._addresses: dict[SlotName, pb.DataAddress] = {}

    def locate(self, message: pb.SlotAddresses) -> None:
        """Record slot addresses, which may change when the job restarts."""
        self._addresses |= unpack(message)

    def channels(self, deployment: pb.TaskDeployment) -> list[InputChannel]:
        """Return the input channels of a subtask, ordered by gate and then by producer."""
        index, vertex = deployment.attempt.subtask_index, deployment.vertex
        partitioners = {edge.index: edge.partitioner for edge in deployment.edges}
        local_slot = (vertex.slot_sharing_group, index)
        channels = []
        for gate in deployment.gates:
            pointwise = partitioners[gate.edge] in POINTWISE
            producers = gate.producer_parallelism
            #: Whether this slot also runs one of the producers of this all-to-all edge. If it does,
            #: all consumers of the edge read from this slot, so data flows in both directions
            #: between the slots.
            produces = gate.producer_group == local_slot[0] and index < producers and not pointwise
            for producer, number in channels_of(index, producers, vertex.parallelism, pointwise):
                slot = (gate.producer_group, producer)
                address = None if slot == local_slot else self._addresses[slot]
                key = (producer, gate.edge, number)
                mutual = produces and producer < vertex.parallelism
                channels.append(InputChannel(gate.input_index, key, address, mutual))
        return channels
