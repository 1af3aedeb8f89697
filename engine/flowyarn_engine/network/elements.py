"""Control elements of channels, and the interfaces of the data plane.

A channel carries an ordered sequence of batches and Watermark, StreamStatus and Barrier elements,
terminated by EndOfInput. If the job uses checkpoints, a producer that reaches the end of its data
first sends EndOfData, and barriers may follow it. A task reads elements from its `InputGate` and
writes them to its `ResultPartition`s. Neither interface reveals whether the peer is in the same
process, on the same host or on another host.

This module is independent of sockets and encodings.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, ClassVar, Protocol, TypeVar, cast

from msgspec import Struct
from msgspec.structs import replace

from flowyarn.records.batch import RecordBatch, Watermarks

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation


class PackedBatch(Struct, frozen=True):
    """A few columnar records, which the consumer decodes together with those of other channels.

    packed_batch.py describes the payload. The other attributes are those of a `RecordBatch`.
    """

    has_rows: ClassVar[bool] = False

    schema: pa.Schema
    type_info: TypeInformation | None
    has_changelog: bool
    has_timestamps: bool
    length: int
    payload: bytes | memoryview
    watermarks: Watermarks

    def __len__(self) -> int:
        return self.length

    def with_watermarks(self, watermarks: Watermarks) -> PackedBatch:
        """Return the same records with other watermarks."""
        return replace(self, watermarks=watermarks)

    def has_form_of(self, other: PackedBatch) -> bool:
        """Return whether the two batches can be unpacked together."""
        return (
            self.has_changelog == other.has_changelog
            and self.has_timestamps == other.has_timestamps
            and (self.type_info is other.type_info or self.type_info == other.type_info)
            and self.schema.equals(other.schema)
        )


class PackedRows(Struct, frozen=True):
    """Pickled Python records, which the consumer decodes together with those of other channels.

    packed_rows.py describes the payload. The other attributes describe the unpacked `RecordBatch`.
    """

    has_rows: ClassVar[bool] = True

    type_info: TypeInformation | None
    has_keys: bool
    has_timestamps: bool
    private: bool
    length: int
    payload: bytes | memoryview
    watermarks: Watermarks

    def __len__(self) -> int:
        return self.length

    def with_watermarks(self, watermarks: Watermarks) -> PackedRows:
        """Return the same records with other watermarks."""
        return replace(self, watermarks=watermarks)

    def has_form_of(self, other: PackedRows) -> bool:
        """Return whether the two batches can be concatenated."""
        return (
            self.has_keys == other.has_keys
            and self.has_timestamps == other.has_timestamps
            and self.private == other.private
            and (self.type_info is other.type_info or self.type_info == other.type_info)
        )


class Watermark(Struct, frozen=True):
    """A watermark. Subsequent records with timestamps up to `timestamp_ms` are late."""

    timestamp_ms: int


class StreamStatus(Struct, frozen=True):
    """Marks a channel as idle (excluded from the minimum watermark) or as active again."""

    idle: bool


class Barrier(Struct, frozen=True):
    """A checkpoint barrier.

    Attributes:
        stop: Whether the job stops with this checkpoint. Tasks pause after their snapshot.
        drain: Whether all sources were ended for this checkpoint. A job may later be restored from
            it with new input.
        whole: Whether the checkpoint is a full checkpoint, which must not refer to files of other
            checkpoints.
        base_id: The checkpoint whose shared files the snapshot may refer to.
        savepoint: The directory to which the snapshot is also written, or "" for none.
        native: Whether the savepoint contains RocksDB's files instead of entries.
    """

    checkpoint_id: int
    timestamp_ms: int
    stop: bool = False
    drain: bool = False
    whole: bool = False
    base_id: int = 0
    savepoint: str = ""
    native: bool = False


class EndOfData(Struct, frozen=True):
    """Marks the end of a channel's records and watermarks. Barriers may still follow."""


class EndOfInput(Struct, frozen=True):
    """The last element of a channel.

    Attributes:
        drain: Currently always true, even if the job is stopped without draining. Tasks ignore this
            field.
    """

    drain: bool = True


ControlElement = Watermark | StreamStatus | Barrier | EndOfData | EndOfInput
Batch = RecordBatch | PackedBatch | PackedRows
Element = Batch | ControlElement

B = TypeVar("B", bound=Batch)


def followed_by(batch: B, timestamp_ms: int) -> B:
    """Return a batch with a further watermark after its last record."""
    return cast(B, batch.with_watermarks((*batch.watermarks, (len(batch), timestamp_ms))))


class InputGate(Protocol):
    """The input channels of one subtask. Only the task thread may use the gate.

    Channels are numbered consecutively, ordered by input, then by edge, then by producer.
    """

    #: For each channel, the operator input that it feeds.
    input_index: tuple[int, ...]
    #: The flush period of the producers (see width.py), or 0 if they have none.
    period_ms: int

    def poll(self) -> tuple[int, Element] | None:
        """Return the next element of an unblocked channel, or None if none is available.

        Channels are selected fairly. Frames stay encoded until they are polled. Polling an element
        returns its credit to the producer.
        """
        ...

    def reorder(self, input_index: int, *, to_front: bool) -> None:
        """Move the queued elements of one input before or after those of the other inputs."""
        ...

    def took(self, records: int, seconds: float) -> None:
        """Report that the task spent `seconds` processing `records` records.

        Buffer debloating uses this throughput to limit the number of records queued in the gate.
        """
        ...

    def queued_records(self) -> int:
        """Return the number of records received on all channels but not yet polled."""
        ...

    def block(self, channel: int) -> None:
        """Stop reading from a channel until `unblock` is called, as in barrier alignment."""
        ...

    def unblock(self, channel: int) -> None:
        """Resume reading from a blocked channel."""
        ...

    def pause_inputs(self, inputs: Collection[int]) -> None:
        """Stop reading from the channels of `inputs`, and resume the other inputs."""
        ...

    def on_available(self, wake: Callable[[], None]) -> None:
        """Register a callback that signals that `poll` may now return an element.

        The callback may be called from any thread.
        """
        ...

    def close(self) -> None:
        """Release all channels, which makes the producers discard their buffered data."""
        ...


class ResultPartition(Protocol):
    """One output edge of a subtask, with its partitioner, buffers and channels.

    Only the task thread may use the partition. Emitting never blocks and never drops data: elements
    are queued while a channel has no credit. Backpressure is signaled through `available`, and the
    task stops reading input while that method returns False.
    """

    #: Whether the batch size adapts to the consumers' throughput.
    by_pace: bool
    #: Whether `pass_on` would send anything.
    awaits_idle: bool

    @property
    def records_out(self) -> int:
        """The number of records emitted so far, counted once per target channel."""
        ...

    def emit(self, batch: RecordBatch) -> None:
        """Partition the records across the channels and buffer them."""
        ...

    def broadcast(self, element: ControlElement) -> None:
        """Send a control element to every channel, after all previously emitted records."""
        ...

    def available(self) -> bool:
        """Return whether every channel can accept another batch."""
        ...

    def check_connections(self) -> None:
        """Raise `DataConnectionError` if the connection to a consumer was lost.

        A lost connection makes the partition unavailable, so only a blocked task needs to check.
        """
        ...

    def batch_rows(self) -> int:
        """Return the maximum number of records that the task should emit in one batch.

        Records beyond this number are queued until the consumers can accept them.
        """
        ...

    def flush(self) -> None:
        """Send the buffered data, because the buffer timeout expires."""
        ...

    def pass_on(self) -> None:
        """Flush the output of an idle task, at most once per flush period."""
        ...

    def next_flush_ms(self) -> float | None:
        """Return the monotonic time in ms at which the buffer timeout expires, if it is running."""
        ...

    def on_available(self, wake: Callable[[], None]) -> None:
        """Register a callback that signals that `available` may now return True.

        The callback may be called from any thread.
        """
        ...

    def close(self, *, discard: bool) -> None:
        """Release the partition. Unsent data is sent first, unless `discard` is true."""
        ...
