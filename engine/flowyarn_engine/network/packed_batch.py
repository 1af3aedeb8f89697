"""Packed batches: the light form in which a few records of a columnar batch cross an exchange.

Slicing, serializing, reading and concatenating an Arrow batch each have a cost per column. An
exchange with hundreds of channels would pay these costs for every one or two records. Instead, the
producer packs the records of all channels in one vectorized pass, and the consumer unpacks the
records of all channels in another. The work per channel is to slice or append a byte string.

Columns are first flattened to *streams*, which can be cut between any two records. Validity and
booleans therefore take a byte per value, and offsets become lengths. A nested column is followed by
the streams of its children. Two channels with the strings ["ab", None] and ["c"] have these pieces:

                 sizes     validity   lengths   characters
    channel 0    2, 8, 2   1, 0       2, 0      ab
    channel 1    1, 4, 1   1          1         c

A column of this table is a stream, and a row is a channel's payload. The first stream has the sizes
of the other pieces in bytes. Packing and unpacking both transpose the table.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from flowyarn.records.batch import RecordBatch, Watermarks, joined_watermarks
from flowyarn_engine.network.batch_buffer import arrow_data
from flowyarn_engine.network.elements import PackedBatch

Ints = npt.NDArray[np.integer[Any]]
#: The bytes of a stream, and the byte offsets at which the stream is cut.
_Stream = tuple[Any, Ints]

_BOOLEAN: Final = pa.bool_().id
_VARIABLE_SIZE: Final = frozenset([pa.string().id, pa.binary().id])
_LISTS: Final = frozenset([pa.list_(pa.int8()).id, pa.map_(pa.int8(), pa.int8()).id])
_STRUCT: Final = pa.struct([]).id
_INT32_BYTES, _INT64_BYTES = 4, 8


def can_pack(column_type: pa.DataType) -> bool:
    """Return whether a type can be packed. For example, dictionaries and the null type cannot."""
    if column_type.id == _STRUCT or column_type.id in _LISTS:
        return all(map(can_pack, _child_types(column_type)))
    if column_type.id in _VARIABLE_SIZE or pa.types.is_decimal(column_type):
        return True
    return bool(pa.types.is_primitive(column_type) and not pa.types.is_null(column_type))


def pack(
    batch: RecordBatch, bounds: Sequence[int], watermarks: Sequence[Watermarks]
) -> list[PackedBatch]:
    """Cut a columnar batch into packed batches.

    Args:
        batch: The records, whose types must satisfy `can_pack`.
        bounds: The start of each part, followed by the length of the batch.
        watermarks: The watermarks of each part.
    """
    columns, cuts = arrow_data(batch), np.array(bounds)
    streams = [stream for column in columns.columns for stream in _flattened(column, cuts)]
    if batch.timestamps is not None:
        streams.append((batch.timestamps, _INT64_BYTES * cuts))
    offsets = np.array([stream_offsets for _, stream_offsets in streams], np.int32)
    sizes = offsets[:, 1:] - offsets[:, :-1]
    data = b"".join([sizes.T.tobytes(), *[data for data, _ in streams]])
    payloads = _transposed(data, _with_first_stream(sizes))
    form = columns.schema, batch.type_info, batch.has_changelog, batch.timestamps is not None
    return [
        PackedBatch(*form, end - start, payload, part_watermarks)
        for (start, end), payload, part_watermarks in zip(
            pairwise(bounds), payloads, watermarks, strict=True
        )
    ]


def unpack(parts: Sequence[PackedBatch]) -> RecordBatch:
    """Concatenate packed batches with the same form to a columnar batch."""
    first, types = parts[0], parts[0].schema.types
    stream_count = sum(map(_stream_count, types)) + first.has_timestamps
    packed_sizes = b"".join([part.payload[: _INT32_BYTES * stream_count] for part in parts])
    sizes = np.frombuffer(packed_sizes, np.int32).reshape(len(parts), stream_count).T
    data = b"".join([part.payload for part in parts])
    streams = iter(_transposed(data, _with_first_stream(sizes).T)[1:])
    arrays = [_assembled(column_type, streams) for column_type in types]
    columns = pa.RecordBatch.from_arrays(arrays, schema=first.schema)
    return RecordBatch(
        None,
        None if first.has_changelog else columns,
        array("q", next(streams)) if first.has_timestamps else None,
        type_info=first.type_info,
        watermarks=joined_watermarks(parts),
        changelog=columns if first.has_changelog else None,
    )


def _with_first_stream(sizes: Ints) -> Ints:
    """Add the stream of the sizes themselves to a table of sizes with one row per stream."""
    return np.concatenate([np.full_like(sizes[:1], _INT32_BYTES * len(sizes)), sizes])


def _transposed(data: bytes, sizes: Ints) -> list[bytes]:
    """Return the bytes of each column of a table of pieces, which `data` contains row by row.

    >>> _transposed(b"abXcYZ", np.array([[2, 1], [1, 2]]))
    [b'abc', b'XYZ']
    """
    buffers = [None, _offsets(sizes.ravel()), pa.py_buffer(data)]
    pieces = pa.Array.from_buffers(pa.binary(), sizes.size, buffers)
    order = np.arange(sizes.size, dtype=np.int64).reshape(sizes.shape).T.ravel()
    indices = pa.Array.from_buffers(pa.int64(), len(order), [None, pa.py_buffer(order)])
    result = pieces.take(indices).buffers()[2].to_pybytes()
    ends = sizes.sum(axis=0).cumsum().tolist()
    return [result[start:end] for start, end in pairwise([0, *ends])]


def _flattened(column: pa.Array, cuts: Ints) -> Iterator[_Stream]:
    """Yield the streams of a column that is cut at the positions `cuts`."""
    column_type, length, first = column.type, len(column), column.offset
    if not length:  # the elements of empty lists, for which Arrow may omit the buffers
        yield from [(b"", cuts)] * _stream_count(column_type)
        return
    buffers = column.buffers()
    yield (_flags(buffers[0], first, length) if column.null_count else b"\1" * length), cuts
    if column_type.id == _STRUCT:
        for index in range(column_type.num_fields):
            yield from _flattened(column.field(index), cuts)
    elif column_type.id == _BOOLEAN:
        yield _flags(buffers[1], first, length), cuts
    elif column_type.id in _VARIABLE_SIZE or column_type.id in _LISTS:
        offsets = np.frombuffer(buffers[1], np.int32, length + 1, _INT32_BYTES * first)
        yield offsets[1:] - offsets[:-1], _INT32_BYTES * cuts
        start, end = int(offsets[0]), int(offsets[-1])
        if column_type.id in _LISTS:
            yield from _flattened(column.values.slice(start, end - start), offsets[cuts] - start)
        else:
            yield memoryview(buffers[2] or b"")[start:end], offsets[cuts] - start
    else:
        width = column_type.byte_width
        yield memoryview(buffers[1])[width * first : width * (first + length)], width * cuts


def _assembled(column_type: pa.DataType, streams: Iterator[bytes]) -> pa.Array:
    """Build a column from its streams. This is the inverse of `_flattened`."""
    validity = next(streams)
    buffers = [_bitmap(validity) if 0 in validity else None]
    if column_type.id == _BOOLEAN:
        buffers.append(_bitmap(next(streams)))
    elif column_type.id in _VARIABLE_SIZE or column_type.id in _LISTS:
        buffers.append(_offsets(np.frombuffer(next(streams), np.int32)))
    if len(buffers) < column_type.num_buffers:  # fixed-size values, or characters
        buffers.append(pa.py_buffer(next(streams)))
    children = [_assembled(child, streams) for child in _child_types(column_type)]
    return pa.Array.from_buffers(column_type, len(validity), buffers, children=children)


def _stream_count(column_type: pa.DataType) -> int:
    return int(column_type.num_buffers) + sum(map(_stream_count, _child_types(column_type)))


def _child_types(column_type: pa.DataType) -> list[pa.DataType]:
    return [column_type.field(index).type for index in range(column_type.num_fields)]


def _offsets(lengths: Ints) -> pa.Buffer:
    offsets = np.zeros(len(lengths) + 1, np.int32)
    lengths.cumsum(out=offsets[1:])
    return pa.py_buffer(offsets)


def _flags(bitmap: pa.Buffer, first: int, length: int) -> Ints:
    bits = np.frombuffer(bitmap, np.uint8)
    return np.unpackbits(bits, count=first + length, bitorder="little")[first:]


def _bitmap(flags: bytes) -> pa.Buffer:
    return pa.py_buffer(np.packbits(np.frombuffer(flags, np.uint8), bitorder="little"))
