"""Buffers the serialized results of a collect sink until the client fetches them.

The sink sends its records in chunks (pickled lists of records). Each client request names the
position of the next chunk that the client needs, which confirms that all earlier chunks have
arrived. The buffer drops only confirmed chunks, so the client can repeat a request whose response
was lost.

Each dropped chunk is acknowledged to the subtask that sent it. Each subtask limits its
unacknowledged bytes, which bounds the size of the buffer. The limit is `CollectSpec.window_bytes`,
or `COLLECT_HELD_BYTES_MAX` with checkpointing.
"""

from __future__ import annotations

from collections import deque

from msgspec import Struct

from flowyarn_engine.rpc import control_pb2 as pb

#: The approximate size limit for one response to a client's fetch request. A response consists of
#: chunks (pickled lists of records) of up to about 256 KiB each.
RESPONSE_BYTES_MAX = 4 << 20


class Fetched(Struct, frozen=True):
    """The response to a client's fetch request.

    Attributes:
        chunks: Pickled lists of records, in order of arrival.
        position: The position for the next request.
        acknowledge: Acknowledgments for the subtasks whose chunks the client has received.
    """

    chunks: list[bytes]
    position: int
    acknowledge: list[pb.OperatorEvent]


class CollectBuffer:
    """The chunks (pickled lists of records) of one collect sink, buffered for a client."""

    def __init__(self) -> None:
        self._chunks: deque[pb.OperatorEvent] = deque()
        self._first = 0
        self._delivered_position = 0

    def add(self, event: pb.OperatorEvent) -> None:
        """Append a chunk (a pickled list of records) from the collect sink to the buffer."""
        self._chunks.append(event)

    @property
    def end(self) -> int:
        """The position that the next chunk of records from the collect sink will get."""
        return self._first + len(self._chunks)

    @property
    def fetched(self) -> bool:
        """Whether all records received from the collect sink have been returned to a client."""
        return self._delivered_position == self.end

    def fetch(self, position: int) -> Fetched:
        """Drop the chunks of records before `position` and return the following chunks.

        The response is limited to `RESPONSE_BYTES_MAX`, but contains at least one chunk if any is
        available.
        """
        acknowledge = []
        while self._chunks and self._first < position:
            event = self._chunks.popleft()
            self._first += 1
            acknowledge.append(
                pb.OperatorEvent(
                    job_id=event.job_id,
                    operator_id=event.operator_id,
                    subtask_index=event.subtask_index,
                    attempt_number=event.attempt_number,
                    payload=b"ack",
                )
            )
        chunks: list[bytes] = []
        size = 0
        for event in self._chunks:
            if chunks and size + len(event.payload) > RESPONSE_BYTES_MAX:
                break
            chunks.append(event.payload)
            size += len(event.payload)
        self._delivered_position = self._first + len(chunks)
        return Fetched(chunks, self._delivered_position, acknowledge)
