"""Packed rows: the form in which a few Python records wait for a channel of a wide exchange.

Many channels together buffer tens of thousands of records before each channel has a full
frame. As objects, these records leave the CPU cache, the garbage collector scans them, and freeing
them channel by channel scatters the allocator's free lists. The producer therefore pickles each
channel's part of a batch at once, and buffers the bytes.

A payload is a sequence of *pieces*, so payloads are merged by concatenation. A piece is a 32-bit
size, followed by a pickle of the part's rows, keys and timestamps.
"""

from __future__ import annotations

import pickle
import struct
from array import array
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from flowyarn.common.types import packed
from flowyarn.native.compiled import extension
from flowyarn.records.batch import RecordBatch, joined_watermarks
from flowyarn_engine.network.elements import PackedRows

#: The maximum size of a record that is pickled alone. It includes the objects that the record has
#: in common with others, which every piece repeats. Ordinary frames contain such an object once.
RECORD_BYTES_MAX: Final = 2 << 10
#: The maximum size of a piece, which matters if the sampled records are smaller than the others.
PIECE_BYTES_MAX: Final = 1 << 20

_SIZE: Final = struct.Struct("<I")
_PICKLER: Final = extension("pickler")


def should_pack(batch: RecordBatch) -> bool:
    """Return whether three sampled records of a row batch are small and need no cloudpickle.

    cloudpickle would repeat the definition of the records' class in every piece.
    """
    rows, keys = batch.rows(), batch.keys
    return all(
        _pickled((rows[index], keys and keys[index]), RECORD_BYTES_MAX)
        for index in (0, len(rows) // 2, -1)
    )


def pack_rows(batch: RecordBatch) -> PackedRows | RecordBatch:
    """Return a row batch as one piece, or unchanged if it is too large or needs cloudpickle."""
    keys, timestamps = batch.keys, batch.timestamps
    data = packed(batch.rows()), keys, timestamps and timestamps.tobytes()
    if (piece := _pickled(data, PIECE_BYTES_MAX)) is None:
        return batch
    form = batch.type_info, keys is not None, timestamps is not None, batch.private
    return PackedRows(*form, len(batch), _SIZE.pack(len(piece)) + piece, batch.watermarks)


def _pickled(data: object, bytes_max: int) -> bytes | None:
    result: bytes | None = None if _PICKLER is None else _PICKLER.dumps(data)
    if result is None:
        try:
            result = pickle.dumps(data, 5)
        except Exception:  # `__reduce__` may raise anything; encoding the batch reports the error
            return None
    return result if len(result) <= bytes_max else None


def concatenate(parts: Sequence[PackedRows]) -> PackedRows:
    """Concatenate packed rows with the same form, without unpickling them."""
    return replace(
        parts[0],
        length=sum([part.length for part in parts]),
        payload=b"".join([part.payload for part in parts]),
        watermarks=joined_watermarks(parts),
    )


def unpack_rows(batch: PackedRows) -> RecordBatch:
    """Unpickle all pieces into one row batch."""
    rows: list[Any] = []
    keys: list[Any] | None = [] if batch.has_keys else None
    timestamps = array("q") if batch.has_timestamps else None
    payload, end = memoryview(batch.payload), 0
    while end < len(payload):
        start = end + _SIZE.size
        end = start + _SIZE.unpack_from(payload, end)[0]
        piece_rows, piece_keys, piece_timestamps = pickle.loads(payload[start:end])
        rows += piece_rows
        if keys is not None:
            keys += piece_keys
        if timestamps is not None:
            timestamps.frombytes(piece_timestamps)
    return RecordBatch(
        rows, None, timestamps, keys, batch.type_info, batch.watermarks, private=batch.private
    )
