"""Results on their way from a collecting sink to the client: kept unopened until fetched.

The client asks from a position: what is before it has arrived there and is dropped, so an answer
that was lost on the way is simply asked for again. Each dropped chunk is acknowledged to the
subtask that sent it, which has only so many on the way (CollectSpec.window): the buffer's limit.
"""

from __future__ import annotations

from collections import deque

from msgspec import Struct

from flowyarn_engine.rpc import control_pb2 as pb

#: The size of the chunks in one answer, about; one chunk has some 256 KiB.
ANSWER_BYTES_MAX = 4 << 20


class Fetched(Struct, frozen=True):
    """An answer to the client.

    Attributes:
        chunks: pickled lists of records, in the order in which they arrived.
        position: what to ask from next.
        acknowledge: events for the subtasks whose chunks have arrived at the client.
    """

    chunks: list[bytes]
    position: int
    acknowledge: list[pb.OperatorEvent]


class CollectBuffer:
    """The chunks of one collecting sink."""

    def __init__(self) -> None:
        self._chunks: deque[pb.OperatorEvent] = deque()
        self._first = 0
        self._given = 0

    def add(self, event: pb.OperatorEvent) -> None:
        """Keep a chunk."""
        self._chunks.append(event)

    @property
    def end(self) -> int:
        """The position after the last chunk that arrived."""
        return self._first + len(self._chunks)

    @property
    def fetched(self) -> bool:
        """Whether all that arrived was given to a client."""
        return self._given == self.end

    def fetch(self, position: int) -> Fetched:
        """What there is from `position` on, up to ANSWER_BYTES_MAX (but one chunk at least)."""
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
            if chunks and size + len(event.payload) > ANSWER_BYTES_MAX:
                break
            chunks.append(event.payload)
            size += len(event.payload)
        self._given = self._first + len(chunks)
        return Fetched(chunks, self._given, acknowledge)
