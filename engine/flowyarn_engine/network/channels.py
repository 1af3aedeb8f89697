"""The two ends of a channel, and the in-process link between them.

An `OutputChannel` belongs to a result partition and an `InputChannel` to an input gate. Either can
be created first. They are connected when the consumer's request reaches the producer, which buffers
its output until then. A `Sink` links the two ends. `LocalChannel` passes batches unchanged, and
`RemoteSink` (`connection.py`) encodes them into frames.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from threading import Lock, RLock
from typing import Any, Final, Protocol

from flowyarn.errors import FlowyarnError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network.batch_buffer import approximate_bytes
from flowyarn_engine.network.buffer_debloater import BufferDebloater
from flowyarn_engine.network.elements import Batch, Element

#: The maximum number of rows queued in a channel between two subtasks of the same slot. This is one
#: full batch, so the rows are still in the CPU cache when they are consumed. More rows would
#: compete with operator state for the cache.
LOCAL_ROWS_MAX: Final = 1024


class Outgoing:
    """An element being sent to one channel or, with BROADCAST, to several.

    Attributes:
        payload: Caches the encoded form, so that the element is encoded once for all channels.
        more: Whether another element or a `flush` follows soon, so that sending may be deferred
            until then.
        size: The `approximate_bytes` of a batch, or 0 if they are not known.
    """

    __slots__ = ("element", "more", "payload", "shared", "size")

    def __init__(self, element: Element, shared: bool, more: bool = False, size: int = 0) -> None:
        self.element = element
        self.shared = shared
        self.more = more
        self.size = size
        self.payload: Any = None


class Sink(Protocol):
    """The destination of an output channel's elements. Called under the partition's lock."""

    #: A callback that is called from any thread when this sink was full and can accept elements
    #: again.
    on_unblocked: Callable[[], None]
    #: Called from any thread when the consumer has released the channel.
    on_released: Callable[[], None]
    #: Called from any thread when the connection to the consumer is lost.
    on_lost: Callable[[FlowyarnError], None]
    #: The bytes passed to this sink so far. A remote channel counts frame sizes, and a local
    #: channel counts estimated batch sizes.
    bytes_out: int

    @property
    def batch_rows(self) -> float:
        """The maximum number of records per batch, based on the consumer's throughput."""
        ...

    def send(self, outgoing: Outgoing) -> bool:
        """Accept an element. Return False if the caller should then wait for `on_unblocked`."""
        ...

    def flush(self) -> None:
        """Send the elements that were held back because more were expected to follow."""
        ...

    def fail(self, error: FlowyarnError) -> None:
        """Make the consumer raise `error`, because an element could not be sent."""
        ...

    def close(self, *, discard: bool) -> None:
        """End the output. If `discard` is true, drop the elements not yet sent."""
        ...


def ignore(*_: object) -> None:
    """Do nothing. This is the default for callbacks that have not been set."""


class OutputChannel:
    """The producer's end of a channel.

    Args:
        blocked: The partition's set of channels that cannot accept more elements. Adding and
            discarding are atomic, so sinks may do both from another thread.
        wake: Called from any thread when the channel can accept elements again. The argument is the
            channel's sink if that sink was full of records.
    """

    def __init__(
        self, index: int, lock: RLock, blocked: set[int], wake: Callable[[Sink | None], None]
    ) -> None:
        self.index = index
        self._lock = lock
        self._blocked = blocked
        self._wake = wake
        self._sink: Sink | None = None
        self._backlog: list[Outgoing] = []
        self._closed = False
        self._released = False
        #: Whether records have been sent since the sink was last full. A consumer that receives
        #: only watermarks has no measured throughput, so it must not limit the batch size.
        self._has_sent_records = False
        #: Called when the producer discards its output before a consumer has requested it.
        self.on_withdrawn: Callable[[], None] = ignore
        #: Bytes sent so far.
        self.bytes_out = 0
        #: The reason why the consumer is unreachable. The channel then stays blocked.
        self.error: FlowyarnError | None = None

    @property
    def batch_rows(self) -> float:
        """The batch size that the consumer requests, or 0 if no consumer is attached."""
        sink = self._sink
        return 0 if sink is None else sink.batch_rows

    def send(self, outgoing: Outgoing) -> None:
        """Send an element, or buffer it until a consumer is attached."""
        with self._lock:
            if self._released:
                return
            # Mark the channel as blocked before sending, to avoid a lost-wakeup race. Credit that
            # arrives during the send then clears the mark.
            self._blocked.add(self.index)
            if self._sink is None:
                self._backlog.append(outgoing)
            elif self._send(self._sink, outgoing):
                self._blocked.discard(self.index)

    def flush(self) -> None:
        """Send the elements that were deferred because more were expected."""
        with self._lock:
            if self._sink is not None:
                self._sink.flush()

    def attach(self, sink: Sink) -> None:
        """Connect the channel to its consumer through `sink` and send the buffered elements.

        Callable from any thread.
        """
        with self._lock:
            if self._released:
                return
            self._sink = sink
            sink.on_unblocked = self._unblock
            sink.on_released = self.release
            sink.on_lost = self._lost
            backlog, self._backlog = self._backlog, []
            takes_more = True
            try:
                for outgoing in backlog:
                    takes_more = self._send(sink, outgoing)
                sink.flush()
            except FlowyarnError as error:
                # Pass the send error to the consumer, which then fails the job. The producer cannot
                # do that, because it may have finished long ago.
                sink.fail(error)
            if takes_more:
                self._blocked.discard(self.index)
            if self._closed:
                sink.close(discard=False)
        self._wake(None)

    def release(self) -> None:
        """Detach the consumer and drop all further elements. Callable from any thread."""
        with self._lock:
            self._released = True
            self._sink = None
            self._backlog = []
        self._unblock()

    def close(self, *, discard: bool) -> None:
        """End the output. If `discard` is true, drop the elements not yet sent."""
        with self._lock:
            self._closed = True
            if discard:
                self._released = True
                self._backlog = []
            if self._sink is not None:
                self._sink.close(discard=discard)
            elif discard:
                self.on_withdrawn()

    def _send(self, sink: Sink, outgoing: Outgoing) -> bool:
        if isinstance(outgoing.element, Batch):
            self._has_sent_records = True
        takes_more = sink.send(outgoing)
        self.bytes_out = sink.bytes_out
        return takes_more

    def _lost(self, error: FlowyarnError) -> None:
        with self._lock:
            self.error = error
            self._blocked.add(self.index)
        self._wake(None)

    def _unblock(self) -> None:
        has_sent_records, self._has_sent_records = self._has_sent_records, False
        self._blocked.discard(self.index)
        self._wake(self._sink if has_sent_records else None)


class InputChannel(Protocol):
    """The consumer's end of a channel, created and used by its input gate."""

    #: The bytes consumed so far. A remote channel counts frame sizes, and a local channel counts
    #: estimated batch sizes.
    bytes_in: int

    def queued_records(self) -> int:
        """Return the number of records received but not yet consumed."""
        ...

    def take(self) -> Element | None:
        """Return the next element. Only the consuming task's thread may call this method.

        Return None for metadata such as a schema, or if the producer has discarded its output.
        """
        ...

    def release(self) -> None:
        """Release the channel, because the consumer has stopped reading."""
        ...


class StoredChannel(InputChannel, Protocol):
    """An input channel that reads the stored output of producers that have finished."""

    #: The operator input that the channel feeds.
    input_index: int

    def start(self, arrived: Callable[[], None], fail: Callable[[Exception], None]) -> None:
        """Start reading, and report each element or an error from any thread."""
        ...


class LocalChannel:
    """An in-process channel: a queue between two subtasks in the same slot.

    It implements both `Sink` (for the producer) and `InputChannel` (for the consumer). Elements are
    passed unchanged. Each end is used by its own subtask's thread.

    Args:
        bytes_max: The limit on queued bytes, which applies in addition to `LOCAL_ROWS_MAX`. One
            batch is always allowed.
        pace: The consuming task's buffer debloater, which also limits the queue.
        on_element: Called for each queued element.
    """

    def __init__(
        self, bytes_max: int, pace: BufferDebloater, on_element: Callable[[], None]
    ) -> None:
        self.on_unblocked: Callable[[], None] = ignore
        self.on_released: Callable[[], None] = ignore
        self.on_lost: Callable[[FlowyarnError], None] = ignore
        self._bytes_max = bytes_max
        self._pace = pace
        self._on_element = on_element
        self._lock = Lock()
        #: Each entry is (element, record count, count of records that are Python objects, size in
        #: bytes).
        self._queue: deque[tuple[Element, int, int, int]] = deque()
        self._records = 0
        self._rows = 0
        self._bytes = 0
        self._full = False
        self.bytes_out = 0
        self.bytes_in = 0

    @property
    def batch_rows(self) -> float:
        """The maximum number of records per batch."""
        return self._pace.batch_rows

    def send(self, outgoing: Outgoing) -> bool:
        """Queue an element."""
        element, records, rows, size = outgoing.element, 0, 0, 0
        if isinstance(element, RecordBatch):
            if outgoing.shared:
                element.private = False
            size = outgoing.size or approximate_bytes(element)
            records = len(element)
            rows = records if element.has_rows else 0
        elif isinstance(element, Batch):
            records, size = element.length, len(element.payload)
        with self._lock:
            self._queue.append((element, records, rows, size))
            self._records += records
            self._rows += rows
            self._bytes += size
            full = self._full = (
                self._records >= self._pace.rows
                or self._rows >= LOCAL_ROWS_MAX
                or self._bytes >= self._bytes_max
            )
        self.bytes_out += size
        self._on_element()
        return not full

    def queued_records(self) -> int:
        """Return the number of queued records."""
        return self._records

    def take(self) -> Element | None:
        """Return the next element, or None if the producer has discarded its output."""
        with self._lock:
            if not self._queue:
                return None
            element, records, rows, size = self._queue.popleft()
            self._records -= records
            self._rows -= rows
            self._bytes -= size
            unblocked = (
                self._full
                and self._records * 2 <= self._pace.rows
                and self._rows * 2 <= LOCAL_ROWS_MAX
                and self._bytes * 2 <= self._bytes_max
            )
            if unblocked:
                self._full = False
        self.bytes_in += size
        if unblocked:
            self.on_unblocked()
        return element

    def flush(self) -> None:
        """Do nothing, because a local channel never defers elements."""

    def fail(self, error: FlowyarnError) -> None:
        """Raise AssertionError. A local channel encodes nothing, so it cannot fail."""
        raise AssertionError("a local channel cannot fail") from error

    def close(self, *, discard: bool) -> None:
        """End the output. Queued elements remain readable unless `discard` is true."""
        if discard:
            self._queue.clear()

    def release(self) -> None:
        """Drop the queued elements and report that the consumer has stopped reading."""
        self._queue.clear()
        self.on_released()
