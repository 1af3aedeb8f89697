"""The two ends of a channel, and the link between ends that are in one process.

An `OutputChannel` belongs to a result partition, an `InputChannel` to an input gate. They meet
when the consumer's request reaches the producer, whichever of them exists first; until then the
producer keeps what it sends. What joins them is a `Sink`: `LocalSink` here hands batches over as
they are, the remote one (`connection.py`) encodes them into frames.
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
from flowyarn_engine.network.elements import Element

#: A local channel holds at most this many rows: one full batch. Its consumer still finds it in the
#: processor's cache, which more rows would have to share with the state.
LOCAL_ROWS_MAX: Final = 1024


class Outgoing:
    """An element on its way to one channel or, with BROADCAST, to several.

    `payload` is a place for the encoded form, so that encoding happens once for all channels.
    `more`: another element follows soon, or a `flush`: this one may wait to leave with it.
    """

    __slots__ = ("element", "more", "payload", "shared")

    def __init__(self, element: Element, shared: bool, more: bool = False) -> None:
        self.element = element
        self.shared = shared
        self.more = more
        self.payload: Any = None


class Sink(Protocol):
    """Where an output channel's elements go. Called under the partition's lock."""

    #: Called, from any thread, when the sink takes elements again after refusing some.
    on_unblocked: Callable[[], None]
    #: Called, from any thread, when the consumer is gone.
    on_released: Callable[[], None]
    #: Bytes received so far: the size of frames, or that of batches, estimated.
    bytes_out: int

    @property
    def batch_rows(self) -> int:
        """How many records a batch should have at most, as fast as the consumer takes them."""
        ...

    def send(self, outgoing: Outgoing) -> bool:
        """Take an element, always; False when it should be the last one until `on_unblocked`."""
        ...

    def flush(self) -> None:
        """Nothing follows for now: let what was sent leave."""
        ...

    def fail(self, error: FlowyarnError) -> None:
        """What was to be sent cannot be: let the consumer raise `error`."""
        ...

    def close(self, *, discard: bool) -> None:
        """No more elements come; `discard` drops those that have not left."""
        ...


def ignore() -> None:
    """What a callback is until somebody asks to be called."""


class OutputChannel:
    """The producer's end of one channel.

    `blocked` is the partition's set of channels that cannot take more; adding and discarding are
    atomic, so sinks may do it from another thread. `wake` is called, from any thread, when one of
    them can again, with its sink if that has been full.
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
        #: Called when the producer withdraws elements that nobody has asked for yet.
        self.on_withdrawn: Callable[[], None] = ignore
        #: Bytes sent so far.
        self.bytes_out = 0

    def send(self, outgoing: Outgoing) -> None:
        """Send an element, or keep it until there is a consumer."""
        with self._lock:
            if self._released:
                return
            # The channel counts as blocked before it sends: credit that arrives in between must
            # find it so.
            self._blocked.add(self.index)
            if self._sink is None:
                self._backlog.append(outgoing)
            elif self._send(self._sink, outgoing):
                self._blocked.discard(self.index)

    def flush(self) -> None:
        """Let leave what was sent as if more were to follow."""
        with self._lock:
            if self._sink is not None:
                self._sink.flush()

    def attach(self, sink: Sink) -> None:
        """The consumer is there. From any thread."""
        with self._lock:
            if self._released:
                return
            self._sink = sink
            sink.on_unblocked = self._unblock
            sink.on_released = self.release
            backlog, self._backlog = self._backlog, []
            takes_more = True
            try:
                for outgoing in backlog:
                    takes_more = self._send(sink, outgoing)
                sink.flush()
            except FlowyarnError as error:
                # The producer may have finished long ago, so its consumer is the one that fails the
                # job.
                sink.fail(error)
            if takes_more:
                self._blocked.discard(self.index)
            if self._closed:
                sink.close(discard=False)
        self._wake(None)

    def release(self) -> None:
        """The consumer is gone: what comes is dropped. From any thread."""
        with self._lock:
            self._released = True
            self._sink = None
            self._backlog = []
        self._unblock()

    def close(self, *, discard: bool) -> None:
        """The producer sends no more."""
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
        takes_more = sink.send(outgoing)
        self.bytes_out = sink.bytes_out
        return takes_more

    def _unblock(self) -> None:
        self._blocked.discard(self.index)
        self._wake(self._sink)


class InputChannel(Protocol):
    """The consumer's end of one channel; made and used by its input gate."""

    #: Bytes handed out so far: the size of frames, or that of batches, estimated.
    bytes_in: int

    def queued_records(self) -> int:
        """How many records have arrived and are not taken yet."""
        ...

    def take(self) -> Element | None:
        """The next element; None when what was queued is none (a schema). Main thread."""
        ...

    def release(self) -> None:
        """The consumer is gone."""
        ...


class LocalChannel:
    """A queue between two subtasks of one slot: both its sink and its input channel.

    Batches pass as they are, nothing is encoded. Each end belongs to its subtask's thread.

    Args:
        bytes_max: what may wait, beside LOCAL_ROWS_MAX; one batch always may.
        pace: of the task that takes it, which is another bound.
        on_element: called for every element that is queued.
    """

    def __init__(
        self, bytes_max: int, pace: BufferDebloater, on_element: Callable[[], None]
    ) -> None:
        self.on_unblocked: Callable[[], None] = ignore
        self.on_released: Callable[[], None] = ignore
        self._bytes_max = bytes_max
        self._pace = pace
        self._on_element = on_element
        self._lock = Lock()
        #: Each element with its number of records, the number of those that are Python objects, and
        #: its bytes.
        self._queue: deque[tuple[Element, int, int, int]] = deque()
        self._records = 0
        self._rows = 0
        self._bytes = 0
        self._full = False
        self.bytes_out = 0
        self.bytes_in = 0

    @property
    def batch_rows(self) -> int:
        """How many records a batch should have at most."""
        return self._pace.batch_rows

    def send(self, outgoing: Outgoing) -> bool:
        """Queue an element."""
        element, records, rows, size = outgoing.element, 0, 0, 0
        if isinstance(element, RecordBatch):
            if outgoing.shared:
                element.private = False
            size = approximate_bytes(element)
            records = len(element)
            rows = records if element.has_rows else 0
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
        """How many records wait in it."""
        return self._records

    def take(self) -> Element | None:
        """The next element; None when the producer has withdrawn what it had sent."""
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
        """Nothing waits here but for the consumer."""

    def fail(self, error: FlowyarnError) -> None:
        """Nothing is encoded here, so nothing fails."""
        raise AssertionError("a local channel cannot fail") from error

    def close(self, *, discard: bool) -> None:
        """The producer sends no more; what it sent is still read, unless it is withdrawn."""
        if discard:
            self._queue.clear()

    def release(self) -> None:
        """The consumer is gone."""
        self._queue.clear()
        self.on_released()
