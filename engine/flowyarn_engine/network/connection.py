"""A connection between two slot processes that multiplexes all channels between them.

The slot's I/O loop reads from the socket, splits the data into frames and queues them, still
encoded, on their channels. A sending thread writes its frames directly. The I/O loop writes any
data that the socket does not accept immediately.

Between slots on the same machine, large columnar payloads are transferred through shared memory
(`shared_memory.py`).

Only an END frame from the producer or a RELEASE frame from the consumer ends a channel. If the
connection is lost before that, the tasks at both ends fail.
"""

from __future__ import annotations

import json
import logging
import socket
import struct
import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Any, Final

from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn.system import tcp
from flowyarn_engine.network import codec
from flowyarn_engine.network.buffer_debloater import BufferDebloater
from flowyarn_engine.network.channels import Outgoing, ignore
from flowyarn_engine.network.codec import Decoder, Encoder, Frame
from flowyarn_engine.network.credit import CONTROL_BYTES, ReceiveCredit, SendCredit
from flowyarn_engine.network.elements import Element
from flowyarn_engine.network.endpoints import Endpoints, silence
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.network.producers import ChannelKey
from flowyarn_engine.network.shared_memory import PAYLOAD_BYTES_MIN, BorrowedBlocks, LentBlocks
from flowyarn_engine.network.tls_socket import TlsSocket

_log = logging.getLogger(__name__)

#: Small frames are received together into a staging buffer of this size; a large frame gets a
#: buffer of its own.
STAGING_BYTES: Final = 64 * 1024

#: The maximum number of consecutive reads from a socket before other sockets are served.
_READS_MAX: Final = 16

#: One write sends at most this many buffers; the system's limit is 1024.
_BUFFERS_MAX: Final = 256

#: A frame up to this size is copied into one buffer, which is cheaper than handling its parts.
_COPIED_BYTES_MAX: Final = 4096

_HEADER_BYTES: Final = codec.HEADER.size
_REQUEST = struct.Struct("<III")  # the payload of REQUEST: a ChannelKey
# The payload of a GRANT frame: the number of records per batch that the consumer wants. The amount
# of credit, in bytes, is in the frame header. The flag SET selects the credit for control frames.
_GRANT = struct.Struct("<d")
# The payload of a BLOCK frame, which replaces a COLUMNS frame whose data is in shared memory. The
# fields are the flags of the COLUMNS frame, the number of the memory block and the data length.
_BLOCK = struct.Struct("<HHI")


class RemoteChannel:
    """The consumer's end of a remote channel, which queues encoded frames.

    Args:
        number: The channel's number on the connection, chosen by the consumer.
        credit_bytes: The maximum number of bytes that the producer may send ahead.
        pace: The consuming task's debloater, which also limits in-flight data.
        on_element: Called in the I/O loop for each queued frame.
        on_lost: Called in the I/O loop when the producer becomes unreachable or reports an error.
    """

    def __init__(
        self,
        number: int,
        credit_bytes: int,
        pace: BufferDebloater,
        on_element: Callable[[], None],
        on_lost: Callable[[Exception], None],
    ) -> None:
        self.number = number
        self.on_lost = on_lost
        self.ended = False
        #: The connection to the producer's slot, once it is established.
        self.connection: Connection | None = None
        self.on_released: Callable[[], None] = ignore
        self._on_element = on_element
        self._credit_bytes = credit_bytes
        self._pace = pace
        self._credit, self._control_credit = ReceiveCredit(), ReceiveCredit(CONTROL_BYTES)
        self._decoder = Decoder()
        self._queue: deque[tuple[int, int, int, Any]] = deque()
        self.bytes_in = 0

    def arrived(self, kind: int, flags: int, count: int, payload: Any) -> None:
        """Queue a frame (I/O loop)."""
        (self._credit if count else self._control_credit).received(_HEADER_BYTES + len(payload))
        self._queue.append((kind, flags, count, payload))
        if kind == codec.END:
            self.ended = True
        self._on_element()

    def queued_records(self) -> int:
        """Return the number of queued records."""
        # Copy the queue first, because the I/O loop may append to it concurrently.
        return sum([count for _, _, count, _ in self._queue.copy()])

    def take(self) -> Element | None:
        """Decode the next frame and return its credit to the producer (task thread)."""
        kind, flags, count, payload = self._queue.popleft()
        element = self._decoder.decode(kind, flags, count, payload)
        size = _HEADER_BYTES + len(payload)
        self.bytes_in += size
        if count:
            # Convert the buffer debloater's record limit into a credit window in bytes. The last
            # allowed record counts as only one byte, because a producer may send a frame as long as
            # it has any credit.
            ahead = (self._pace.rows - 1) * size // count
            amount = self._credit.consumed(size, min(ahead + 1, self._credit_bytes))
        else:
            amount = self._control_credit.consumed(size, CONTROL_BYTES)
        if amount and not self.ended and self.connection is not None:
            self.connection.grant(self.number, amount, self._pace.batch_rows, not count)
        return element

    def begin(self) -> None:
        """Grant the full credit up front if buffer debloating is disabled."""
        if not self._pace.bounded and self.connection is not None:
            amount = self._credit.consumed(0, self._credit_bytes)
            self.connection.grant(self.number, amount, self._pace.batch_rows)

    def release(self) -> None:
        """Release the channel, because the consumer has stopped reading (task thread)."""
        self.on_released()


class RemoteSink:
    """The producer's end of a remote channel."""

    def __init__(self, connection: Connection, number: int) -> None:
        self.on_unblocked: Callable[[], None] = ignore
        self.on_released: Callable[[], None] = ignore
        self.on_lost: Callable[[FlowyarnError], None] = ignore
        self.number = number
        self.credit: SendCredit[Frame] = SendCredit()
        self.bytes_out = 0
        self.batch_rows = 0.0
        self._connection = connection
        self._encoder = Encoder()

    def send(self, outgoing: Outgoing) -> bool:
        """Encode an element and write as many frames as the credit allows."""
        cache = None
        if outgoing.shared:
            cache = outgoing.payload = outgoing.payload or []
        frames = self._encoder.encode(outgoing.element, cache, outgoing.size)
        for frame in frames:
            self.bytes_out += _HEADER_BYTES + frame.length
        return self._connection.send(self, frames, outgoing.more)

    def flush(self) -> None:
        """Write any deferred frames."""
        self._connection.flush()

    def fail(self, error: FlowyarnError) -> None:
        """Make the consumer raise `error`."""
        self._connection.fail(self, error)

    def close(self, *, discard: bool) -> None:
        """End the output. Frames that were already written cannot be discarded."""
        if discard:
            self._connection.discard_sink(self)


class Connection:
    """An authenticated connection to another slot.

    Args:
        sock: A connected, non-blocking socket. It is closed by `lost`.
        ends: The two slots and their addresses.
        io: The slot's I/O loop.
        on_request: Called in the I/O loop with the channel key and a sink when a remote consumer
            requests a channel.
        on_closed: Called once in the I/O loop with the reason that the connection ended.
        staging: The read buffer for small frames. All connections of an I/O loop may share it.
        blocks: Returns this slot's shared memory for large columnar batches. None if the peer
            cannot map it.
    """

    def __init__(
        self,
        sock: socket.socket | TlsSocket,
        ends: Endpoints,
        io: IoLoop,
        on_request: Callable[[ChannelKey, RemoteSink], None],
        on_closed: Callable[[Connection, FlowyarnError], None],
        staging: memoryview,
        blocks: Callable[[], LentBlocks] | None = None,
    ) -> None:
        self.peer = ends.peer
        self._ends = ends
        self._sock = sock
        self._fd = sock.fileno()
        self._io = io
        self._on_request = on_request
        self._on_closed = on_closed
        self._lock = threading.Lock()
        self._outbox: deque[Any] = deque()
        self._open = True
        #: Whether a write has failed. A later write could succeed and leave a gap in the stream.
        self._broken = False
        self._channels: dict[int, RemoteChannel] = {}
        self._sinks: dict[int, RemoteSink] = {}
        self._blocks = blocks
        self._offered = False
        #: Shared memory for sending columns between the two slots. `_lent` is this slot's memory,
        #: and is set once the peer has mapped it. `_borrowed` is the peer's memory, and is set once
        #: this slot has mapped it.
        self._lent: LentBlocks | None = None
        self._borrowed: BorrowedBlocks | None = None
        self._staging = staging
        #: The bytes of a partially received frame header. They are saved here between read events,
        #: because other connections reuse the same read buffer (`_staging`).
        self._rest = b""
        self._staged = 0
        #: The number of bytes to read into the shared read buffer (`_staging`). After a large
        #: frame, only the next header is read. The next frame is usually large too, and reading its
        #: payload directly into its own buffer saves a copy.
        self._ahead = STAGING_BYTES
        self._head: tuple[int, int, int, int] = (0, 0, 0, 0)
        self._payload: memoryview | None = None
        self._filled = 0
        self._watched = False

    # ------------------------------------------------------------------------ the channels' side

    def request(self, key: ChannelKey, channel: RemoteChannel) -> None:
        """Request a channel from the peer (I/O loop)."""
        self._channels[channel.number] = channel
        channel.connection = self
        self._write_frame(codec.frame(codec.REQUEST, _REQUEST.pack(*key)), channel.number)
        channel.begin()

    def release(self, channel: RemoteChannel) -> None:
        """Notify the peer that a channel no longer has a consumer (I/O loop)."""
        if self._channels.pop(channel.number, None) is not None:
            self._write_frame(codec.frame(codec.RELEASE), channel.number)

    def grant(self, number: int, amount: int, batch_rows: float, is_control: bool = False) -> None:
        """Grant the producer of channel `number` credit for `amount` more bytes. Thread-safe.

        The grant also asks the producer to send batches of `batch_rows` records.
        """
        payload, flags = _GRANT.pack(batch_rows), codec.SET * is_control
        self._write_frame(codec.frame(codec.GRANT, payload, flags=flags, count=amount), number)

    def send(self, sink: RemoteSink, frames: list[Frame], more: bool) -> bool:
        """Write a sink's frames as its credit allows, and return whether it can accept more.

        This method is thread-safe.

        Args:
            more: Whether more frames or a flush follow soon. If so, the write is deferred unless
                the credit has run out.
        """
        with self._lock:
            if not self._open:
                return False  # the producer waits until `lost` fails it
            for frame in frames:
                if sink.credit.offer(frame, _HEADER_BYTES + frame.length, not frame.records):
                    self._enqueue(frame, sink.number)
            takes_more = sink.credit.open
            if not (more and takes_more):
                self._flush()
            return takes_more

    def flush(self) -> None:
        """Write any deferred frames. Thread-safe."""
        with self._lock:
            self._flush()

    def fail(self, sink: RemoteSink, error: FlowyarnError) -> None:
        """Send the error that failed a channel to its consumer. Thread-safe."""
        text = json.dumps([error.message, error.detail, error.hint])
        self._write_frame(codec.frame(codec.FAIL, text.encode()), sink.number)

    def discard_sink(self, sink: RemoteSink) -> None:
        """Unregister a sink and drop its frames that are waiting for credit. Thread-safe."""
        with self._lock:
            sink.credit.discard()
            self._sinks.pop(sink.number, None)

    # ----------------------------------------------------------------------------------- writing

    def _write_frame(self, frame: Frame, number: int) -> None:
        with self._lock:
            if self._open:
                self._enqueue(frame, number)
                self._flush()

    def _enqueue(self, frame: Frame, number: int) -> None:
        if frame.kind == codec.COLUMNS and frame.length >= PAYLOAD_BYTES_MIN:
            frame = self._via_shared_memory(frame)
        if frame.length <= _COPIED_BYTES_MAX:
            self._outbox.append(b"".join((codec.header(frame, number), *frame.parts)))
        else:
            self._outbox.append(codec.header(frame, number))
            self._outbox.extend([part for part in frame.parts if len(part)])
        if frame.kind == codec.END:
            self._sinks.pop(number, None)

    def _via_shared_memory(self, frame: Frame) -> Frame:
        """Move a frame's payload to shared memory and return a BLOCK frame that refers to it.

        If no shared memory is available, return the frame unchanged.
        """
        if self._lent is not None:
            block = self._lent.write(frame.parts, frame.length)
            if block is not None:
                return codec.frame(
                    codec.BLOCK, _BLOCK.pack(frame.flags, block, frame.length), count=frame.records
                )
        elif self._blocks is not None and not self._offered:
            # Offer our shared memory to the peer once. Until the peer confirms, columns are sent
            # through the socket.
            self._offered = True
            try:
                self._enqueue(codec.frame(codec.MEMORY, self._blocks().place.encode()), 0)
            except OSError as error:
                _log.info(
                    "Cannot create shared memory for %s; using the socket: %s", self.peer, error
                )
        return frame

    def _flush(self) -> None:
        """Write as much queued data as the socket accepts, and leave the rest to the I/O loop.

        The caller must hold the connection's lock.
        """
        outbox = self._outbox
        if self._broken:
            return
        while outbox and self._open:
            try:
                if len(outbox) == 1:
                    sent = self._sock.send(outbox[0])
                else:
                    sent = self._sock.sendmsg(list(islice(outbox, _BUFFERS_MAX)))
            except BlockingIOError:
                break
            except OSError as error:
                self._io.call_soon(partial(self.lost, error.strerror or str(error)))
                self._broken = True
                return
            while sent and sent >= len(outbox[0]):
                sent -= len(outbox.popleft())
            if sent:
                outbox[0] = memoryview(outbox[0])[sent:]
        if outbox and not self._watched:
            self._watched = True
            self._io.call_soon(self._await_writable)

    def _await_writable(self) -> None:
        if self._open:
            self._io.add_writer(self._fd, self._writable)

    def _writable(self) -> None:
        with self._lock:
            self._flush()
            if not self._outbox and self._open:
                self._watched = False
                self._io.remove_writer(self._fd)

    # ----------------------------------------------------------------------------------- reading

    def start(self, arrived: bytes) -> None:
        """Start reading frames from the socket. Runs in the I/O loop.

        `arrived` holds any bytes that were already read past the end of the handshake.
        """
        self._staging[: len(arrived)] = arrived
        try:
            self._parse(len(arrived))
        except (FlowyarnError, ValueError, struct.error) as error:
            self.lost(str(error))
        self._rest = bytes(self._staging[: self._staged])
        if self._open:
            self._io.add_reader(self._fd, self._readable)
            self._schedule_tls_read()

    def watch(self, timeout_s: float) -> None:
        """End this TCP connection when the peer's host has not answered for `timeout_s`."""
        if not self._open:
            return
        if wait_s := tcp.seconds_to_timeout(self._sock, timeout_s):
            self._io.call_later(wait_s * 1000, partial(self.watch, timeout_s))
        else:
            self.lost(silence(timeout_s), is_silent=True)

    def lost(self, reason: str, *, is_silent: bool = False) -> None:
        """Close the connection and report its loss. Runs in the I/O loop.

        Fails the local producers and consumers of all open channels, and calls `on_closed`.
        """
        with self._lock:
            if not self._open:
                return
            self._open = False
            self._outbox.clear()
            self._io.remove_reader(self._fd)
            self._io.remove_writer(self._fd)
            self._sock.close()
        error = self._ends.lost(reason, is_silent=is_silent)
        for sink in list(self._sinks.values()):
            sink.on_lost(error)
        self._on_closed(self, error)
        for channel in list(self._channels.values()):
            channel.on_lost(error)
        self._channels.clear()
        self._sinks.clear()

    def _readable(self) -> None:
        if self._staged:
            self._staging[: self._staged] = self._rest
        self._read()
        if self._staged:
            self._rest = bytes(self._staging[: self._staged])

    def _read(self) -> None:
        try:
            for _ in range(_READS_MAX):
                if self._payload is None:
                    space = self._ahead - self._staged
                    count = self._sock.recv_into(self._staging[self._staged : self._ahead])
                else:
                    # Use a scatter read. One system call reads the rest of the current frame into
                    # the frame's own buffer, and any following bytes into the shared read buffer
                    # (`_staging`).
                    rest = self._payload[self._filled :]
                    space = len(rest) + self._ahead
                    count = self._sock.recvmsg_into([rest, self._staging[: self._ahead]])[0]
                if count == 0:
                    self.lost("it was closed or reset by the other end")
                    return
                self._parse(self._fill(count))
                if count < space or not self._open:
                    return
            self._schedule_tls_read()
        except BlockingIOError:
            return
        except OSError as error:
            self.lost(error.strerror or str(error))
        except (FlowyarnError, ValueError, struct.error) as error:
            self.lost(str(error))

    def _schedule_tls_read(self) -> None:
        """Schedule another read if the TLS layer still holds buffered data.

        That data has already left the socket, so the I/O loop would not report it as readable.
        """
        if isinstance(self._sock, TlsSocket) and self._sock.pending():
            self._io.call_soon(self._readable)

    def _fill(self, count: int) -> int:
        """Account for `count` newly read bytes, and dispatch the current frame if complete.

        Returns:
            The number of these bytes that went into the shared read buffer (`_staging`) instead of
            the frame's own buffer.
        """
        if self._payload is None:
            return count
        payload_bytes = min(count, len(self._payload) - self._filled)
        self._filled += payload_bytes
        if self._filled == len(self._payload):
            payload, self._payload = self._payload, None
            self._dispatch(*self._head, payload)
        return count - payload_bytes

    def _parse(self, count: int) -> None:
        """Parse `count` new bytes in the staging buffer into frames."""
        staging, at, end = self._staging, 0, self._staged + count
        while end - at >= codec.HEADER.size:
            version, kind, flags, channel, length, records = codec.HEADER.unpack_from(staging, at)
            if version != codec.VERSION or length > codec.PAYLOAD_BYTES_MAX:
                raise ClusterError(f"unsupported frame: version {version}, length {length} bytes")
            at += codec.HEADER.size
            self._ahead = codec.HEADER.size if length > STAGING_BYTES else STAGING_BYTES
            if end - at >= length:
                payload = bytearray(staging[at : at + length])
                at += length
                self._dispatch(kind, flags, channel, records, payload)
            else:
                self._head = (kind, flags, channel, records)
                self._payload = _allocate_payload(kind, length)
                self._filled = end - at
                self._payload[: self._filled] = staging[at:end]
                at = end
        self._staged = end - at
        if self._staged:
            staging[: self._staged] = bytes(staging[at:end])

    def _dispatch(self, kind: int, flags: int, number: int, count: int, payload: Any) -> None:
        if kind <= codec.END:
            channel = self._channels.get(number)
            if channel is not None:  # an unknown channel has already been released
                channel.arrived(kind, flags, count, payload)
                if kind == codec.END:
                    del self._channels[number]
        elif kind == codec.BLOCK and self._borrowed is not None:
            flags, block, length = _BLOCK.unpack(payload)
            columns = self._borrowed.read(block, length)
            self._dispatch(codec.COLUMNS, flags, number, count, columns)
        elif kind == codec.GRANT:
            self._granted(number, count, bool(flags & codec.SET), *_GRANT.unpack(payload))
        elif kind == codec.REQUEST:
            sink = self._sinks[number] = RemoteSink(self, number)
            self._on_request(_REQUEST.unpack(payload), sink)
        elif kind == codec.RELEASE:
            released = self._sinks.get(number)
            if released is not None:
                self.discard_sink(released)
                released.on_released()
        elif kind == codec.FAIL:
            failed = self._channels.get(number)
            if failed is not None:
                message, detail, hint = json.loads(bytes(payload))
                failed.on_lost(FlowyarnError(message, detail=detail, hint=hint))
        elif kind == codec.MEMORY:
            self._map(bytes(payload).decode())
        elif kind == codec.MAPPED and self._blocks is not None:
            self._lent = self._blocks()
        else:
            raise ClusterError(f"received a frame of unknown kind {kind}")

    def _map(self, place: str) -> None:
        """Map the peer's shared memory. On failure, the peer keeps using the socket."""
        try:
            self._borrowed = BorrowedBlocks(place)
        except (OSError, ValueError) as error:
            _log.info("Cannot map the shared memory of %s; using the socket: %s", self.peer, error)
        else:
            self._write_frame(codec.frame(codec.MAPPED), 0)

    def _granted(self, number: int, amount: int, is_control: bool, batch_rows: float) -> None:
        with self._lock:
            sink = self._sinks.get(number)
            if sink is None:
                return
            sink.batch_rows = batch_rows
            was_open = sink.credit.open
            for frame in sink.credit.grant(amount, is_control):
                self._enqueue(frame, number)
            self._flush()
            is_open = sink.credit.open
        if is_open and not was_open:
            sink.on_unblocked()


def _allocate_payload(kind: int, length: int) -> memoryview:
    """Allocate a receive buffer for a frame's payload.

    A columnar payload uses Arrow's allocator, whose memory is aligned and not zeroed. This adds no
    import cost, because decoding the columns imports pyarrow anyway.
    """
    if kind != codec.COLUMNS:
        return memoryview(bytearray(length))
    import pyarrow as pa

    return memoryview(pa.allocate_buffer(length)).cast("B")
