"""Everything that travels on a channel besides record batches, and the seams of the data plane.

A channel carries, in order: RecordBatch, Watermark, StreamStatus and Barrier, and at last
EndOfInput. Where the job has checkpoints, EndOfData comes first, with barriers behind it. A task
reads them from its `InputGate` and writes them to its `ResultPartition`s; neither knows whether the
other side is in this process, on this host or far away.

This file knows nothing of sockets or encodings.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct

from flowyarn.records.batch import RecordBatch


class Watermark(Struct, frozen=True):
    """No record older than or equal to `timestamp_ms` follows on this channel."""

    timestamp_ms: int


class StreamStatus(Struct, frozen=True):
    """The channel is idle (to be left out of the watermark's minimum), or active again."""

    idle: bool


class Barrier(Struct, frozen=True):
    """The cut of a checkpoint.

    Attributes:
        stop: the job ends with it: tasks hold still behind their cut.
        drain: all sources were ended for it: somebody may go on from it with new input.
        whole: it is for a savepoint, which refers to no files of others.
        base_id: the checkpoint whose shared files it may refer to.
    """

    checkpoint_id: int
    timestamp_ms: int
    stop: bool = False
    drain: bool = False
    whole: bool = False
    base_id: int = 0


class EndOfData(Struct, frozen=True):
    """No record or watermark follows on this channel, but its producer still answers barriers."""


class EndOfInput(Struct, frozen=True):
    """The last element of a channel. `drain`: the input really ended (else: stopped for good)."""

    drain: bool = True


ControlElement = Watermark | StreamStatus | Barrier | EndOfData | EndOfInput
Element = RecordBatch | ControlElement


class InputGate(Protocol):
    """All input channels of one subtask. Used by the task's thread only.

    Channels are numbered through, input by input, edge by edge, producer by producer.
    """

    #: For each channel, the operator input (0 or 1) that it feeds.
    input_index: tuple[int, ...]

    def poll(self) -> tuple[int, Element] | None:
        """The next element of some unblocked channel, fairly chosen; None when there is none now.

        Frames stay encoded until they are polled. Taking an element gives its credit back.
        """
        ...

    def took(self, records: int, seconds: float) -> None:
        """The task has worked so long on so many records: that decides how many may wait."""
        ...

    def queued_records(self) -> int:
        """How many records have arrived on all channels and are not polled yet."""
        ...

    def block(self, channel: int) -> None:
        """Leave that channel alone until `unblock` (barrier alignment)."""
        ...

    def unblock(self, channel: int) -> None:
        """Read from that channel again."""
        ...

    def on_available(self, wake: Callable[[], None]) -> None:
        """Call `wake` (from any thread) whenever `poll` may give something again."""
        ...

    def close(self) -> None:
        """Let go of every channel; producers notice and drop what they hold."""
        ...


class ResultPartition(Protocol):
    """One output edge of one subtask: partitioner, buffers and channels. Main thread only.

    Emitting never blocks and never loses: what a channel has no credit for is kept. `available` is
    how back-pressure is felt: when it is False the task stops taking input.
    """

    #: Whether batches are made as small as the pace of the consumers asks for.
    by_pace: bool

    @property
    def records_out(self) -> int:
        """Records emitted so far, once for each channel they went to."""
        ...

    def emit(self, batch: RecordBatch) -> None:
        """Spread the records over the channels and buffer them."""
        ...

    def broadcast(self, element: ControlElement) -> None:
        """Send to every channel, behind all records emitted before; flushes what is buffered."""
        ...

    def available(self) -> bool:
        """Whether every channel can take another batch."""
        ...

    def batch_rows(self) -> int:
        """How many records are to be emitted at once, at most: what is more would only wait."""
        ...

    def flush(self, until_ms: float = 0.0) -> None:
        """Send what is buffered now (the task is idle, or the buffer timeout has passed).

        until_ms: before that (monotonic) nobody can call this again.
        """
        ...

    def next_flush_ms(self) -> float | None:
        """Monotonic ms at which `flush` is due by the buffer timeout; None: nothing waits."""
        ...

    def on_available(self, wake: Callable[[], None]) -> None:
        """Call `wake` (from any thread) whenever `available` may have become True."""
        ...

    def close(self, *, discard: bool) -> None:
        """Release the partition; `discard` drops what is unsent, else it is sent first."""
        ...
