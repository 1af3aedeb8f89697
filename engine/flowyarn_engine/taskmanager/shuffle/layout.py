"""The layout of a shuffle file, which contains one producer's output to one blocking edge.

The records are divided into *subpartitions*, and each consumer reads a contiguous range of them. A
producer collects its output in memory, and appends it to the file in *spills*. Within a spill, the
*blocks* are ordered by subpartition, so a consumer reads one byte range per spill. This is the
layout of Flink's sort-based blocking shuffle (FLIP-148).

An index of 64-bit offsets follows the last spill. It has a row for the start of each subpartition,
a final row for the ends of the spills, and a column for each spill:

    offset         0     40    70    100   150           index
    subpartition   | 0   | 1   | 0   | 1   |             start of 0:    0   70
                   | spill 0   | spill 1   |             start of 1:   40  100
                                                         end:          70  150

A consumer of subpartition 1 reads the last two rows, and then the ranges 40-70 and 100-150.

A block consists of a header and the network frames of some batches (`network/codec.py`), which are
compressed with LZ4 unless they are small. Blocks are self-contained, so they can be concatenated in
any order. Decoding unpickles records, so the file's directory must be private.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import chain
from typing import TYPE_CHECKING, Final

from flowyarn_engine.network.codec import HEADER, Decoder, Encoder, header
from flowyarn_engine.network.elements import Batch

if TYPE_CHECKING:
    import pyarrow as pa

#: The header of a block: the stored size and the size of the frames. Equal sizes mean that the
#: frames are not compressed.
_BLOCK: Final = struct.Struct("<QQ")
#: Smaller blocks are not compressed, so that a job with little data need not import Arrow.
_COMPRESSED_BYTES_MIN: Final = 8 << 10
_OFFSET_BYTES: Final = 8
#: Frames are padded to this size, because Arrow and NumPy use a frame's buffers in place.
_ALIGNMENT: Final = 8


@cache
def _codec() -> pa.Codec:
    import pyarrow as pa

    return pa.Codec("lz4_raw")


def encode_block(batch: Batch) -> tuple[bytes, int]:
    """Return a block with the records of a batch, and its size before compression.

    Raises:
        SerializationError: If a record cannot be pickled or is too large.
    """
    parts = []
    for frame in Encoder().encode(batch):
        parts += [header(frame, 0), *frame.parts, bytes(-frame.length % _ALIGNMENT)]
    frames = stored = b"".join(parts)
    if len(frames) >= _COMPRESSED_BYTES_MIN:
        stored = min(frames, _codec().compress(frames), key=len)
    return b"".join([_BLOCK.pack(len(stored), len(frames)), stored]), len(frames)


def split_blocks(chunks: Iterable[bytes]) -> Iterator[memoryview]:
    """Yield the decompressed frames of each block. A block may span several chunks."""
    pending = bytearray()
    for chunk in chunks:
        pending += chunk
        while len(pending) >= _BLOCK.size:
            stored_bytes, frame_bytes = _BLOCK.unpack_from(pending)
            end = _BLOCK.size + stored_bytes
            if len(pending) < end:
                break
            stored = pending[_BLOCK.size : end]
            del pending[:end]
            is_compressed = stored_bytes < frame_bytes
            frames = _codec().decompress(stored, frame_bytes) if is_compressed else stored
            yield memoryview(frames).cast("B")
    assert not pending, "the byte ranges of a shuffle file end with complete blocks"


def decode_block(frames: memoryview) -> Iterator[Batch]:
    """Yield the batches in the frames of one block."""
    decoder, offset = Decoder(), 0
    while offset < len(frames):
        _, kind, flags, _, length, records = HEADER.unpack_from(frames, offset)
        offset += HEADER.size
        element = decoder.decode(kind, flags, records, frames[offset : offset + length])
        offset += length + -length % _ALIGNMENT
        if isinstance(element, Batch):
            yield element


def encode_index(spills: Sequence[Sequence[int]]) -> bytes:
    """Return the index for the offsets of each spill, which are the columns of the index."""
    return array("q", chain.from_iterable(zip(*spills, strict=True))).tobytes()


def index_range(spills: int, first: int, end: int) -> tuple[int, int]:
    """Return the offset in the index and the size of the rows for subpartitions `first` to `end`.

    >>> index_range(spills=2, first=1, end=2)
    (16, 32)
    """
    row_bytes = spills * _OFFSET_BYTES
    return first * row_bytes, (end - first + 1) * row_bytes


def byte_ranges(rows: bytes, spills: int) -> list[tuple[int, int]]:
    """Return the start and end offset in each spill, given the rows of `index_range`."""
    offsets = array("q", rows)
    return list(zip(offsets[:spills], offsets[-spills:], strict=True))
