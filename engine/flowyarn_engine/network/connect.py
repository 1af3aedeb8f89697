"""A slot's data plane, which connects input gates to result partitions.

Each slot process has one `DataPlane`. A producer registers the channels of its partitions. A
consumer requests the channels that it reads, by a direct call within the process or otherwise over
a connection (`transport.py`). Registrations and requests can arrive in either order.
"""

from __future__ import annotations

import itertools
import random
import threading
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.datastream.transformations import PartitionerKind, PartitionerSpec
from flowyarn.errors import AuthenticationError
from flowyarn.system.clock import Clock, SystemClock
from flowyarn_engine.graph import job_graph_pb2
from flowyarn_engine.network.channels import LocalChannel, OutputChannel, Sink, StoredChannel
from flowyarn_engine.network.connection import RemoteChannel, RemoteSink
from flowyarn_engine.network.credit import channel_bytes
from flowyarn_engine.network.handshake import Identity
from flowyarn_engine.network.input_gate import ChannelInputGate
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.network.partitioner import create_partitioner
from flowyarn_engine.network.producers import ChannelKey, InputChannel, Producers
from flowyarn_engine.network.result_partition import ChannelResultPartition
from flowyarn_engine.network.transport import Transport
from flowyarn_engine.network.width import flush_period_ms
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.auth import SECRET_BYTES_MIN
from flowyarn_engine.rpc.certificates import Certificates

#: The maximum flow-control credit, in bytes, that a consumer can grant in one frame.
CREDIT_BYTES_MAX: Final = 1 << 31

_DEFAULT_TIMEOUT_MS: Final = Configuration().get(options.BUFFER_TIMEOUT).to_millis()


class Registry:
    """Matches the output channels of this slot's producers with requests from consumers.

    A channel or request is stored under its channel key until its counterpart arrives. Called from
    task threads and the I/O loop.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._channels: dict[ChannelKey, OutputChannel] = {}
        self._requests: dict[ChannelKey, Sink] = {}

    def register(self, key: ChannelKey, channel: OutputChannel) -> None:
        """Register a producer's channel, and connect it if a consumer has already requested it."""
        with self._lock:
            sink = self._requests.pop(key, None)
            if sink is None:
                self._channels[key] = channel
        if sink is not None:
            channel.attach(sink)

    def request(self, key: ChannelKey, sink: Sink) -> None:
        """Request a producer's channel on behalf of a consumer.

        `sink` is attached to the channel at once, or later when the producer registers the channel.
        """
        with self._lock:
            channel = self._channels.pop(key, None)
            if channel is None:
                self._requests[key] = sink
        if channel is not None:
            channel.attach(sink)

    def withdraw(self, key: ChannelKey) -> None:
        """Remove a channel that no consumer has requested, or a request still waiting for one."""
        with self._lock:
            self._requests.pop(key, None)
            self._channels.pop(key, None)


class DataPlane:
    """The input gates and result partitions of one slot.

    Args:
        start: The slot's startup message from the TaskManager.
        on_error: Called from any thread with an error that fails the whole slot. A lost connection
            is instead raised by the gates and partitions that use it.
        clock: The time source. Defaults to the system clock.

    Raises:
        AuthenticationError: If the slot has no secret to authenticate its connections.
        ClusterError: If the slot cannot listen on the configured address.
    """

    def __init__(
        self,
        start: pb.StartSlot,
        on_error: Callable[[Exception], None],
        clock: Clock | None = None,
    ) -> None:
        self._start = start
        configuration = Configuration(dict(start.job.configuration))
        self._credit_bytes = min(configuration.get(options.CHANNEL_CREDIT), CREDIT_BYTES_MAX)
        self._debloat_enabled = configuration.get(options.BUFFER_DEBLOAT)
        self._has_default_timeout = not configuration.contains(options.BUFFER_TIMEOUT)
        self._on_error = on_error
        self._clock = clock or SystemClock()
        self._registry = Registry()
        self._numbers = itertools.count(1)
        self._producers = Producers()
        #: A method that records the addresses of other slots. It must be called before subtasks
        #: read from those slots.
        self.locate = self._producers.locate
        #: The I/O loop of the slot, which the slot's main thread must run.
        self.io = IoLoop("flowyarn-io", on_error)
        host = start.host_name or "localhost"
        timeout_s = start.heartbeat_timeout_ms / 1000
        self._transport = Transport(
            Identity(start.slot_id, start.task_manager, start.job.job_id, start.epoch, host),
            start.secret,
            self.io,
            self._requested,
            timeout_s or configuration.get(options.HEARTBEAT_TIMEOUT).to_seconds(),
            _certificates(start),
        )
        #: The address at which other slots reach this slot.
        self.address = pb.DataAddress(slot_id=start.slot_id, task_manager=start.task_manager)
        if not start.in_process:
            if len(start.secret) < SECRET_BYTES_MIN:
                raise AuthenticationError(
                    f"slot {start.slot_id} has no secret to authenticate data connections",
                    hint="see security.internal.secret-file",
                )
            ports = start.data_ports or (0,)
            self.address = self._transport.listen(start.bind_host, start.work_dir, ports)

    def input_gate(
        self, deployment: pb.TaskDeployment, stored: Sequence[StoredChannel] = ()
    ) -> ChannelInputGate:
        """Create a subtask's input gate, request its channels, and start the `stored` channels."""
        return self.join(self._producers.channels(deployment), stored)

    def input_period_ms(self, deployment: pb.TaskDeployment) -> int:
        """Return the longest flush period that the subtask's producers can have, or 0 for none."""
        # A producer has at most one channel per consumer.
        return self._period_ms(deployment.vertex.parallelism, _DEFAULT_TIMEOUT_MS)

    def join(
        self, inputs: Sequence[InputChannel], stored: Sequence[StoredChannel] = ()
    ) -> ChannelInputGate:
        """Create an input gate for `inputs` and `stored`, and request or start its channels."""
        input_index = [input_channel.input_index for input_channel in inputs]
        input_index += [channel.input_index for channel in stored]
        width = max(Counter(input_index).values(), default=0)
        period_ms = self._period_ms(width, _DEFAULT_TIMEOUT_MS)
        result = ChannelInputGate(input_index, self._debloat_enabled, period_ms)
        credit_bytes = channel_bytes(len(input_index), self._credit_bytes)
        channels: list[LocalChannel | RemoteChannel] = []
        for index, descriptor in enumerate(inputs):
            arrived = partial(result.arrived, index)
            if descriptor.address is None:
                channels.append(LocalChannel(credit_bytes, result.pace, arrived))
            else:
                number = next(self._numbers)
                remote = RemoteChannel(number, credit_bytes, result.pace, arrived, result.fail)
                channels.append(remote)
        result.connect([*channels, *stored])
        for index, reader in enumerate(stored, len(channels)):
            reader.start(partial(result.arrived, index), result.fail)
        for descriptor, channel in zip(inputs, channels, strict=True):
            if isinstance(channel, LocalChannel):
                channel.on_released = partial(self._registry.withdraw, descriptor.key)
                self._registry.request(descriptor.key, channel)
            else:
                self._transport.request(descriptor, channel)
        return result

    def result_partitions(
        self,
        deployment: pb.TaskDeployment,
        specs: Mapping[int, PartitionerSpec] | None = None,
        user_code: AbstractContextManager[None] | None = None,
    ) -> list[ChannelResultPartition]:
        """Create and register a subtask's partitions, in `deployment.partitions` order.

        Args:
            deployment: The subtask's deployment descriptor.
            specs: The unpickled PartitionerSpec of each edge that has a blob, by edge index.
            user_code: A context manager that is entered while a partitioner calls user functions.
        """
        edges = {edge.index: edge for edge in deployment.edges}
        attempt = deployment.attempt
        partitions = []
        for descriptor in deployment.partitions:
            edge = edges[descriptor.edge]
            spec = partitioner_spec(edge, specs or {})
            is_parallel = max(deployment.vertex.parallelism, descriptor.num_channels) > 1
            partition = ChannelResultPartition(
                create_partitioner(
                    spec,
                    descriptor.num_channels,
                    subtask_index=attempt.subtask_index,
                    max_parallelism=descriptor.consumer_max_parallelism,
                    rng=random.Random(f"{attempt.id}/{edge.index}"),
                    user_code=user_code,
                ),
                descriptor.num_channels,
                buffer_timeout_ms=edge.buffer_timeout_ms,
                by_pace=self._debloat_enabled,
                period_ms=self._period_ms(descriptor.num_channels, edge.buffer_timeout_ms),
                combine=None if spec.combiner is None else spec.combiner(is_parallel),
                clock=self._clock,
            )
            for channel in partition.channels:
                key = (attempt.subtask_index, edge.index, channel.index)
                channel.on_withdrawn = partial(self._registry.withdraw, key)
                self._registry.register(key, channel)
            partitions.append(partition)
        return partitions

    def close(self) -> None:
        """Close the connections, the listeners and the I/O loop."""
        if not self._start.in_process or self.io.started:
            self.io.call_soon(self._transport.close)
        self.io.close()

    def _period_ms(self, channels: int, timeout_ms: int) -> int:
        """Return the flush period of an exchange. A timeout that the user has set is a limit."""
        is_default = self._has_default_timeout and timeout_ms == _DEFAULT_TIMEOUT_MS
        return flush_period_ms(channels, timeout_ms) if is_default else 0

    def _requested(self, key: ChannelKey, sink: RemoteSink) -> None:
        """Handle a channel request from a consumer in another slot (I/O loop)."""
        sink.on_released = partial(self._registry.withdraw, key)
        self._registry.request(key, sink)


def partitioner_spec(
    edge: job_graph_pb2.JobEdge, specs: Mapping[int, PartitionerSpec]
) -> PartitionerSpec:
    """Return the partitioner of an edge. `specs` has those with a blob, by edge index."""
    kind = PartitionerKind[job_graph_pb2.Partitioner.Name(edge.partitioner)]
    return specs.get(edge.index) or PartitionerSpec(kind)


def _certificates(start: pb.StartSlot) -> Certificates | None:
    if not start.HasField("certificates"):
        return None
    certificates = start.certificates
    return Certificates(
        certificates.authority, certificates.certificate, certificates.key, certificates.server_name
    )
