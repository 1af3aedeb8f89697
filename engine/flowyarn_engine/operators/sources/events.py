"""What a source's reader and its coordinator say to each other: one byte for the kind, then data.

The payloads are opened only by the job's own processes, never by the JobManager.
"""

from __future__ import annotations

from typing import Any, Final

from flowyarn.system.cloudpickle_io import dumps, loads

#: Reader to coordinator: asks for a split.
REQUEST_SPLIT: Final = b"R"
#: Coordinator to reader: brings splits to read, as made by `Source.serialize_splits`.
ADD_SPLITS: Final = b"A"
#: Coordinator to reader: says that no more splits will come.
NO_MORE_SPLITS: Final = b"N"
#: Reader to coordinator: reports how far event time has come, as made by `encode_time`.
REACHED: Final = b"W"
#: Coordinator to reader: limits how far event time may go, as made by `encode_time`.
LIMIT: Final = b"L"
#: Reader to coordinator: the watermark of a split that has ended, as made by `encode_time`.
SPLIT_WATERMARK: Final = b"F"
#: Coordinator to reader: a watermark for the splits that follow, as made by `encode_time`.
WATERMARK: Final = b"M"
#: Either way: carries an event of the source's own, pickled.
SOURCE_EVENT: Final = b"E"


def encode(kind: bytes, body: bytes = b"") -> bytes:
    """An event as it travels."""
    return kind + body


def decode(payload: bytes) -> tuple[bytes, bytes]:
    """An event's kind and body."""
    return payload[:1], payload[1:]


def encode_time(kind: bytes, timestamp_ms: int) -> bytes:
    """An event about a time."""
    return kind + timestamp_ms.to_bytes(8, "big", signed=True)


def decode_time(body: bytes) -> int:
    """What `encode_time` was given."""
    return int.from_bytes(body, "big", signed=True)


def encode_custom(event: Any) -> bytes:
    """An event of the source's own."""
    return SOURCE_EVENT + dumps(event, "an event of the source")


def decode_custom(body: bytes) -> Any:
    """What `encode_custom` was given."""
    return loads(body)
