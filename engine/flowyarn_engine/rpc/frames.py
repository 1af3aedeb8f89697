"""Framing of Protobuf messages on a byte stream, with a 4-byte big-endian length prefix.

A slot and its TaskManager exchange these frames over a socket pair. Both ends belong to the same
cluster and user, so an invalid frame indicates a bug or a corrupt stream and raises an error.
"""

from __future__ import annotations

import struct
from typing import Generic, TypeVar

from google.protobuf.message import Message

from flowyarn.errors import ClusterError

#: The maximum size of a control message in bytes (gRPC's default is 4 MiB). For comparison, a
#: `TaskDeployment` message with 1,000 channels takes about 150 kB. Messages may also carry the
#: state of small tasks.
FRAME_BYTES_MAX = 64 << 20

_LENGTH = struct.Struct(">I")

M = TypeVar("M", bound=Message)


def encode(message: Message) -> bytes:
    """Serialize `message` to a length-prefixed frame.

    Raises:
        ClusterError: If the message is larger than `FRAME_BYTES_MAX`.
    """
    data = message.SerializeToString()
    if len(data) > FRAME_BYTES_MAX:
        raise ClusterError(
            f"control message of {len(data)} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes",
            detail=f"message type: {message.DESCRIPTOR.name}",
        )
    return _LENGTH.pack(len(data)) + data


class FrameDecoder(Generic[M]):
    """An incremental decoder for messages of one type, which buffers incomplete frames.

    Args:
        kind: The message class, such as `control_pb2.FromSlot`.
    """

    def __init__(self, kind: type[M]) -> None:
        self._kind = kind
        self._pending = bytearray()

    def feed(self, data: bytes | bytearray | memoryview) -> list[M]:
        """Append `data` to the buffer and return the completed messages in order.

        Raises:
            ClusterError: If a frame's length prefix exceeds `FRAME_BYTES_MAX`.
            google.protobuf.message.DecodeError: If a frame is not a valid message of the expected
                type.
        """
        pending = self._pending
        pending += data
        messages = []
        start = 0
        while len(pending) - start >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(pending, start)
            if length > FRAME_BYTES_MAX:
                raise ClusterError(
                    f"control frame length of {length} bytes exceeds the limit of "
                    f"{FRAME_BYTES_MAX}",
                    detail="the stream is corrupt, or the peer is not a flowyarn process",
                )
            end = start + _LENGTH.size + length
            if len(pending) < end:
                break
            messages.append(self._kind.FromString(bytes(pending[start + _LENGTH.size : end])))
            start = end
        if start:
            del pending[:start]
        return messages

    @property
    def pending_bytes(self) -> int:
        """The number of buffered bytes. A nonzero value at EOF means a truncated stream."""
        return len(self._pending)
