"""The slot process of the benchmark, which reaches its peers over TLS and can mirror them.

The slots of an all-to-all exchange are statistically alike, so a slot receives from a peer as much
as it sends to that peer. A mirrored slot therefore has the channels of a high parallelism, but its
connections lead to `echo.py`. Data for peer N returns as data from peer N, and so do channel
requests, credit, watermarks and barriers.

This module replaces classes of the engine. It must also work with the baseline release.
"""

from __future__ import annotations

import socket
import time
from functools import partial
from typing import Any

from counters import counters, current_run

from flowyarn_engine.graph.channels import POINTWISE
from flowyarn_engine.network import connect, transport
from flowyarn_engine.network.handshake import Identity
from flowyarn_engine.network.producers import InputChannel
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.rpc.certificates import Certificates, issue_certificates
from flowyarn_engine.rpc.control_pb2 import DataAddress
from flowyarn_engine.taskmanager.process import slot_process
from flowyarn_engine.taskmanager.task import task_factory


def certificates() -> Certificates:
    """Return the certificates of the current run, which are derived from its random directory."""
    return issue_certificates(current_run().directory.encode().ljust(32))


class RemoteTransport(transport.Transport):
    """A transport that treats every peer as a slot on another machine."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._certificates = certificates()

    def listen(self, bind_host: str, work_dir: str, ports: Any = (0,)) -> DataAddress:
        return super().listen("127.0.0.1", work_dir, ports)

    def _target(self, address: DataAddress) -> tuple[str, int]:
        return address.host, address.port

    def connect_to_echo(self, slot_id: str) -> None:
        """Open a connection that needs no handshake, because the echo could not answer one."""
        plain = socket.create_connection(("127.0.0.1", current_run().echo_port))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        encrypt = self._encryption(plain, is_client=True)
        assert encrypt is not None
        encrypted = encrypt(plain)
        encrypted.do_handshake()
        encrypted._tls.setblocking(False)
        peer = Identity(slot_id, "echo", "", "")
        self._io.call_soon(partial(self._opened, None, encrypted, peer, b""))


class MirroredDataPlane(connect.DataPlane):
    """The data plane of slot 0 in a job whose other slots are mirrored."""

    _transport: RemoteTransport

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        for peer in range(1, current_run().parallelism):
            self._transport.connect_to_echo(str(peer))

    def input_gate(self, deployment: Any, *stored: Any) -> Any:
        inputs = [
            InputChannel(gate.input_index, (peer, gate.edge, 0), _address(peer))
            for gate in deployment.gates
            for peer in range(_channels(deployment, gate.edge))
        ]
        return self.join(inputs, *stored)

    def result_partitions(self, deployment: Any, *arguments: Any) -> Any:
        for descriptor in deployment.partitions:
            descriptor.num_channels = _channels(deployment, descriptor.edge)
        return super().result_partitions(deployment, *arguments)

    def _requested(self, key: Any, sink: Any) -> None:
        peer, edge, _ = key
        super()._requested((0, edge, peer), sink)


class TimedChain(Chain):
    """A chain that records the time from the start of a checkpoint to its own snapshot."""

    def snapshot(self, checkpoint: Any) -> Any:
        [slot], delay_s = counters(), time.time() - checkpoint.timestamp_ms / 1000
        slot.longest_barrier_s = max(slot.longest_barrier_s, delay_s)
        return super().snapshot(checkpoint)


def _address(peer: int) -> DataAddress | None:
    return DataAddress(slot_id=str(peer)) if peer else None


def _channels(deployment: Any, edge_index: int) -> int:
    partitioners = {edge.index: edge.partitioner for edge in deployment.edges}
    return 1 if partitioners[edge_index] in POINTWISE else current_run().parallelism


def main(connection: socket.socket) -> int:
    """Run a slot, like `slot_process.main`."""
    vars(connect).update(Transport=RemoteTransport)
    vars(transport).update(_on_this_machine=lambda _: False)  # disables shared memory
    if current_run().is_mirrored:
        vars(slot_process).update(DataPlane=MirroredDataPlane)
        vars(task_factory).update(Chain=TimedChain)
    return slot_process.main(connection)
