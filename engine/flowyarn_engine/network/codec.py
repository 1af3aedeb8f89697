"""Frames: the wire format of stream elements between slot processes.

A frame consists of a 16-byte header and a payload. A batch is not converted between rows and
columns for sending. Columns are sent as an Arrow IPC message, and the schema is sent once per
channel, before the first batch that uses it. Rows are sent as one protocol 5 pickle with large
buffers out of band, uncopied. Keys are pickled together with their rows, so a key that is a field
of its row costs only a reference. If available, `flowyarn/native/pickler.pyx` writes the pickle of
plain data.

Each channel has one `Encoder` and one `Decoder`. They track the current schema, record type and key
index (the sender's mapping from keys to integer key IDs). Decoding unpickles data and can therefore
run code, so only frames from authenticated peers reach this module.

A batch's payload has the following parts. Those marked "(flag)" are present only if their header
flag is set. Every part except the last is a multiple of 8 bytes:
    timestamps (flag): One int64 per record.
    watermarks (flag): A count, then (offset, timestamp) pairs, all int64.
    key IDs (flag): One int32 per record, padded to 8 bytes.
    buffers (flag): A count and the sizes as int64, then the buffers, each padded to 8 bytes.
    data: A pickle, an Arrow IPC message, or (flag DICTIONARIES) part of an Arrow IPC stream.

A PACKED frame has only the watermarks, followed by the payload of a `PackedBatch` or (flag PICKLED)
of `PackedRows`.
"""

from __future__ import annotations

import pickle
import struct
from array import array
from functools import lru_cache
from itertools import starmap
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.types import Row, packed
from flowyarn.errors import ClusterError, SerializationError
from flowyarn.native.compiled import extension
from flowyarn.records.batch import KeyIds, RecordBatch, Watermarks
from flowyarn.system.cloudpickle_io import dumps, loads, pickled_plain
from flowyarn_engine.network.batch_buffer import ROWS_FULL, approximate_bytes, arrow_data
from flowyarn_engine.network.elements import (
    Barrier,
    Batch,
    ControlElement,
    Element,
    EndOfData,
    EndOfInput,
    PackedBatch,
    PackedRows,
    StreamStatus,
    Watermark,
)

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn_engine.network.dictionaries import DictionaryReader, DictionaryWriter

#: The header of a frame: version, kind, flags, channel, length of the payload, number of records.
HEADER: Final = struct.Struct("<BBHIII")
VERSION: Final = 3

#: The maximum payload size. A single record may be this large.
PAYLOAD_BYTES_MAX: Final = 1 << 30

#: The target frame size. A batch larger than 1.5 times this size is split, because longer frames do
#: not reduce the cost per byte and keep the receiver waiting.
FRAME_BYTES: Final = 1 << 20

#: A batch with at most this estimated size is never split by size, even if the estimate is rough.
_SMALL_BYTES: Final = FRAME_BYTES // 16

#: The maximum number of out-of-band pickle buffers per batch. If a batch has more, the buffers are
#: small, and it is cheaper to include them in the pickle itself.
_BUFFERS_MAX: Final = 64

#: Rows that contain only the `_PLAIN` types are pickled without pickle's memo, which is faster. The
#: memo is still used if a string is longer than `_PLAIN_CHARS_MAX`, because many rows might share
#: that string and it should be written only once.
_PLAIN: Final = frozenset({int, float, bool, str, bytes, type(None)})
_PLAIN_CHARS_MAX: Final = 64

# Frame kinds. ROWS through END carry a channel's stream elements and their metadata. These frames
# consume flow-control credit.
ROWS: Final = 1
COLUMNS: Final = 2
SCHEMA: Final = 3
TYPE: Final = 4
INDEX: Final = 5
WATERMARK: Final = 6
STATUS: Final = 7
BARRIER: Final = 8
END_OF_DATA: Final = 9
PACKED: Final = 10
END: Final = 11
# Control frames between the two ends of a channel. The consumer sends REQUEST to open the channel,
# GRANT to grant credit and RELEASE to release the channel. The producer sends FAIL to report an
# error.
REQUEST: Final = 16
GRANT: Final = 17
RELEASE: Final = 18
FAIL: Final = 19
# Frames for sending columns through shared memory. The sender announces its shared memory with
# MEMORY, and the receiver confirms with MAPPED. The sender may then replace a COLUMNS frame with a
# BLOCK frame, which only refers to a region of that memory.
MEMORY: Final = 20
MAPPED: Final = 21
BLOCK: Final = 22

# Frame flags.
TIMESTAMPS: Final = 1
MARKS: Final = 2
BUFFERS: Final = 4
KEYS: Final = 8
DICTIONARIES: Final = 16
STREAM_BEGINS: Final = 32
NUMBERS: Final = 64
ROW_KINDS: Final = 128  # the last column contains the row kinds
PRIVATE: Final = 16  # for rows: the records share no mutable objects (see `RecordBatch.private`)
PICKLED: Final = 32  # in PACKED: the payload consists of pickled Python records
SET: Final = 1  # means "idle" in a STATUS frame, "drain" in END and "stop" in BARRIER
DRAIN: Final = 2  # in BARRIER: the job is drained
WHOLE: Final = 4  # in BARRIER: the snapshot must be complete, not incremental
NATIVE: Final = 8  # in BARRIER: the savepoint is native

_LONG = struct.Struct("<q")
_WATERMARK = struct.Struct("<qq")  # the offset in a batch, and the timestamp
_BARRIER = struct.Struct("<qqq")
_PADDING: Final = bytes(8)
_PICKLER: Final = extension("pickler")


class Frame(NamedTuple):
    """A network frame that is not yet assigned to a channel.

    `parts` holds the payload as bytes-like objects, and `length` is their total size in bytes.
    """

    kind: int
    flags: int
    records: int
    parts: tuple[Any, ...]
    length: int


def frame(kind: int, *parts: Any, flags: int = 0, count: int = 0) -> Frame:
    """Create a frame from payload parts (bytes or memoryviews of bytes)."""
    return Frame(kind, flags, count, parts, sum(map(len, parts)))


def header(frame: Frame, channel: int) -> bytes:
    """Return the packed header for a frame on a channel."""
    return HEADER.pack(VERSION, frame.kind, frame.flags, channel, frame.length, frame.records)


# -------------------------------------------------------------------------------------- encoding


class Encoder:
    """Encodes the elements of one channel, in order."""

    def __init__(self) -> None:
        self._schema: pa.Schema | None = None
        self._type: TypeInformation | None = None
        self._stream: DictionaryWriter | None = None
        self._index: object = None

    def encode(
        self, element: Element, cache: list[Frame] | None = None, size: int = 0
    ) -> list[Frame]:
        """Encode an element into frames.

        Args:
            element: The element to send.
            cache: The frames that another channel's encoder produced for the same batch. An empty
                list is filled with this encoder's frames.
            size: The `approximate_bytes` of a batch, or 0 if they are not known.

        Raises:
            SerializationError: If a record cannot be pickled or is too large.
        """
        if not isinstance(element, Batch):
            return [encode_control(element)]
        frames = self._encode_type(element)
        if isinstance(element, PackedBatch):
            self._encode_schema(element.schema, frames)
        if not isinstance(element, RecordBatch):
            return [*frames, encode_packed(element)]
        if element.key_numbers is not None and element.key_numbers.key_index is not self._index:
            self._index = element.key_numbers.key_index
            frames.append(frame(INDEX))
        columnar = (element.has_columns or element.has_changelog) and element.keys is None
        if columnar:
            self._encode_schema(arrow_data(element).schema, frames)
            if self._stream is not None:
                return frames + [self._encode_stream(piece) for piece in split_batch(element)]
        if cache:
            return frames + cache
        encode = encode_columns if columnar else encode_rows
        batch_frames = list(map(encode, split_batch(element, size)))
        if cache is not None:
            cache.extend(batch_frames)
        return frames + batch_frames

    def _encode_schema(self, schema: pa.Schema, frames: list[Frame]) -> None:
        if self._schema is not None and self._schema.equals(schema):
            return
        from flowyarn_engine.network.dictionaries import DictionaryWriter, has_dictionaries

        self._schema = schema
        self._stream = DictionaryWriter() if has_dictionaries(schema) else None
        if self._stream is None:
            frames.append(frame(SCHEMA, memoryview(schema.serialize())))

    def _encode_stream(self, batch: RecordBatch) -> Frame:
        assert self._stream is not None
        flags, parts = _encode_column_metadata(batch)
        chunks, begins = self._stream.encode(arrow_data(batch))
        flags |= DICTIONARIES | STREAM_BEGINS * begins
        return _checked(frame(COLUMNS, *parts, *chunks, flags=flags, count=len(batch)))

    def _encode_type(self, batch: Batch) -> list[Frame]:
        if batch.type_info is self._type or batch.type_info == self._type:
            return []
        self._type = batch.type_info
        return [frame(TYPE, dumps(batch.type_info, "a record type"))]


def split_batch(batch: RecordBatch, size: int = 0) -> list[RecordBatch]:
    """Split a batch of about `size` bytes (0 if unknown) into slices near the target frame size."""
    if 0 < size <= _SMALL_BYTES and len(batch) <= ROWS_FULL:
        return [batch]
    if not batch.has_rows and 2 * arrow_data(batch).get_total_buffer_size() <= 3 * FRAME_BYTES:
        # Skip the size estimate: the total size of the Arrow buffers is a cheap upper bound, and it
        # already shows that the batch fits into one frame.
        return [batch]
    size = approximate_bytes(batch)
    count = len(batch)
    parts = max(1, round(size / FRAME_BYTES))
    if batch.has_rows:
        parts = max(parts, round(count / ROWS_FULL))
    parts = min(parts, count)
    if parts <= 1:
        return [batch]
    step = -(-count // parts)
    return [batch.slice(offset, step) for offset in range(0, count, step)]


def encode_rows(batch: RecordBatch) -> Frame:
    """Encode a row batch as one frame."""
    flags, parts = _encode_metadata(batch)
    rows = batch.rows()
    data: Any = packed(rows)
    if batch.keys is not None:
        flags |= KEYS
        data = (batch.keys, data)
    buffers: list[pickle.PickleBuffer] = []
    pickled = None if _PICKLER is None else _PICKLER.dumps(data)
    if pickled is None and batch.keys is None and _are_plain(rows):
        pickled = pickled_plain(data)
    if pickled is None:
        pickled = _pickle(data, buffers)
    if buffers:
        flags |= BUFFERS
        raw: list[Any] = [buffer.raw() for buffer in buffers]
        parts.append(array("q", [len(raw), *map(len, raw)]).tobytes())
        for raw_buffer in raw:
            parts.append(raw_buffer)
            if len(raw_buffer) % 8:
                parts.append(_PADDING[: 8 - len(raw_buffer) % 8])
    elif batch.private:  # Records with buffers are views of the frame, so they still need a copy.
        flags |= PRIVATE
    parts.append(pickled)
    return _checked(frame(ROWS, *parts, flags=flags, count=len(batch)))


def _checked(result: Frame) -> Frame:
    if result.length > PAYLOAD_BYTES_MAX:
        raise SerializationError(
            f"{result.records} records of {result.length} bytes are too large to be sent",
            detail=f"a frame can hold at most {PAYLOAD_BYTES_MAX} bytes",
        )
    return result


def _are_plain(rows: list[Any]) -> bool:
    """Return whether three sampled rows contain only short primitive values."""
    for row in (rows[0], rows[len(rows) // 2], rows[-1]):
        values = row._values if type(row) is Row else row if type(row) is tuple else (row,)
        for value in values:
            if type(value) not in _PLAIN:
                return False
            if type(value) in (str, bytes) and len(value) > _PLAIN_CHARS_MAX:
                return False
    return True


#: The hint for errors about records that cannot be sent.
_HINT: Final = (
    "records must contain only data; create connections, locks and files in open() of the "
    "function that needs them"
)


def _pickle(data: Any, buffers: list[pickle.PickleBuffer]) -> bytes:
    """Pickle records. Classes that cannot be imported by name are pickled by value."""
    try:
        pickled = pickle.dumps(data, 5, buffer_callback=buffers.append)
        if len(buffers) > _BUFFERS_MAX:
            buffers.clear()
            pickled = pickle.dumps(data, 5)
        return pickled
    # Pickling runs `__reduce__` and `__getstate__` of user classes, which may raise anything.
    except Exception:
        buffers.clear()
        return dumps(data, "a batch of records", purpose="sent to the next task", hint=_HINT)


def encode_columns(batch: RecordBatch) -> Frame:
    """Encode a columnar batch as one frame, which does not include the schema.

    The batch must not have dictionary-encoded columns.
    """
    flags, parts = _encode_column_metadata(batch)
    message = memoryview(arrow_data(batch).serialize())
    return _checked(frame(COLUMNS, *parts, message, flags=flags, count=len(batch)))


def encode_packed(batch: PackedBatch | PackedRows) -> Frame:
    """Encode a packed batch as one frame, which does not include the schema."""
    flags, payload = TIMESTAMPS * batch.has_timestamps, batch.payload
    if isinstance(batch, PackedRows):
        flags |= PICKLED | KEYS * batch.has_keys | PRIVATE * batch.private
    else:
        flags |= ROW_KINDS * batch.has_changelog
    if batch.watermarks:
        flags, payload = flags | MARKS, _encode_watermarks(batch.watermarks) + payload
    return Frame(PACKED, flags, batch.length, (payload,), len(payload))


@lru_cache(maxsize=8)  # all channels send the same element
def encode_control(element: ControlElement) -> Frame:
    """Encode a control element as a frame."""
    match element:
        case Watermark(timestamp_ms):
            return frame(WATERMARK, _LONG.pack(timestamp_ms))
        case StreamStatus(idle):
            return frame(STATUS, flags=SET * idle)
        case Barrier(checkpoint_id, timestamp_ms, stop, drain, whole, base_id, savepoint, native):
            flags = SET * stop | DRAIN * drain | WHOLE * whole | NATIVE * native
            payload = _BARRIER.pack(checkpoint_id, timestamp_ms, base_id) + savepoint.encode()
            return frame(BARRIER, payload, flags=flags)
        case EndOfData():
            return frame(END_OF_DATA)
        case EndOfInput(drain):
            return frame(END, flags=SET * drain)


def _encode_metadata(batch: RecordBatch) -> tuple[int, list[Any]]:
    """Return the flags and payload parts for a batch's timestamps and watermarks."""
    flags = 0
    parts: list[Any] = []
    if batch.timestamps is not None:
        flags |= TIMESTAMPS
        parts.append(memoryview(batch.timestamps).cast("B"))
    if batch.watermarks:
        flags |= MARKS
        parts.append(_encode_watermarks(batch.watermarks))
    return flags, parts


def _encode_watermarks(watermarks: Watermarks) -> bytes:
    return b"".join([_LONG.pack(len(watermarks)), *starmap(_WATERMARK.pack, watermarks)])


def _encode_column_metadata(batch: RecordBatch) -> tuple[int, list[Any]]:
    """Return the flags and payload parts for a columnar batch's metadata.

    The metadata consists of the timestamps, the watermarks and the integer IDs of the keys, if any.
    """
    flags, parts = _encode_metadata(batch)
    flags |= ROW_KINDS * batch.has_changelog
    if batch.key_numbers is not None:
        numbers = batch.key_numbers.numbers
        flags |= NUMBERS
        parts.append(numbers.view("u1").data)
        if len(numbers) % 2:
            parts.append(_PADDING[:4])
    return flags, parts


# -------------------------------------------------------------------------------------- decoding


class _Index:
    """A placeholder on the receiver for the sender's mapping from keys to integer IDs.

    Only its identity matters. Two received key IDs are comparable if they have the same
    placeholder.
    """


@lru_cache(maxsize=256)
def _record_type(pickled: bytes) -> TypeInformation | None:
    """Return the same object to all channels, because comparing equal types is slow."""
    record_type: TypeInformation | None = loads(pickled)
    return record_type


class Decoder:
    """Decodes the frames of one channel, in order."""

    def __init__(self) -> None:
        self._schema: pa.Schema | None = None
        self._type: TypeInformation | None = None
        self._stream: DictionaryReader | None = None
        self._index = _Index()

    def decode(self, kind: int, flags: int, count: int, payload: Any) -> Element | None:
        """Decode a frame into an element, or return None for a metadata frame.

        Args:
            kind: The frame kind from the header.
            flags: The flags from the header.
            count: The record count from the header.
            payload: A bytes-like object. It must not be modified afterward, because columns and the
                large buffers of rows are views of it.
        """
        if kind == ROWS:
            return self._rows(flags, count, memoryview(payload))
        if kind == COLUMNS:
            return self._columns(flags, count, memoryview(payload))
        if kind == PACKED:
            return self._packed(flags, count, memoryview(payload))
        if kind == SCHEMA:
            import pyarrow as pa

            self._schema = pa.ipc.read_schema(pa.py_buffer(payload))
            return None
        if kind == TYPE:
            self._type = _record_type(bytes(payload))
            return None
        if kind == INDEX:
            self._index = _Index()
            return None
        return decode_control(kind, flags, memoryview(payload))

    def _packed(self, flags: int, count: int, view: memoryview) -> PackedBatch | PackedRows:
        _, watermarks, view = _decode_metadata(flags & MARKS, count, view)
        has_timestamps = bool(flags & TIMESTAMPS)
        if flags & PICKLED:
            row_form = self._type, bool(flags & KEYS), has_timestamps, bool(flags & PRIVATE)
            return PackedRows(*row_form, count, view, watermarks)
        form = self._schema, self._type, bool(flags & ROW_KINDS), has_timestamps
        return PackedBatch(*form, count, view, watermarks)

    def _rows(self, flags: int, count: int, view: memoryview) -> RecordBatch:
        timestamps, watermarks, view = _decode_metadata(flags, count, view)
        buffers: list[memoryview] = []
        if flags & BUFFERS:
            sizes = _longs(view, 1, view[:8].cast("q")[0])
            offset = 8 + 8 * len(sizes)
            for size in sizes:
                buffers.append(view[offset : offset + size])
                offset += size + -size % 8
            view = view[offset:]
        rows = pickle.loads(view, buffers=buffers)
        keys = None
        if flags & KEYS:
            keys, rows = rows
        private = bool(flags & PRIVATE)
        return RecordBatch(rows, None, timestamps, keys, self._type, watermarks, private=private)

    def _columns(self, flags: int, count: int, view: memoryview) -> RecordBatch:
        import pyarrow as pa

        timestamps, watermarks, view = _decode_metadata(flags, count, view)
        numbers = None
        if flags & NUMBERS:
            import numpy as np

            numbers = KeyIds(self._index, np.frombuffer(view, np.int32, count))
            view = view[4 * (count + count % 2) :]
        if flags & DICTIONARIES:
            from flowyarn_engine.network.dictionaries import DictionaryReader

            if self._stream is None:
                self._stream = DictionaryReader()
            columns = self._stream.decode(view, bool(flags & STREAM_BEGINS))
        else:
            columns = pa.ipc.read_record_batch(pa.py_buffer(view), self._schema)
        columns, changelog = (None, columns) if flags & ROW_KINDS else (columns, None)
        return RecordBatch(
            None, columns, timestamps, None, self._type, watermarks, numbers, changelog=changelog
        )


def decode_control(kind: int, flags: int, view: memoryview) -> ControlElement:
    """Decode a frame into a control element."""
    if kind == WATERMARK:
        return Watermark(*_LONG.unpack(view))
    if kind == STATUS:
        return StreamStatus(bool(flags & SET))
    if kind == BARRIER:
        checkpoint_id, timestamp_ms, base_id = _BARRIER.unpack_from(view)
        stop, drain, whole, native = (bool(flags & flag) for flag in (SET, DRAIN, WHOLE, NATIVE))
        savepoint = bytes(view[_BARRIER.size :]).decode()
        return Barrier(checkpoint_id, timestamp_ms, stop, drain, whole, base_id, savepoint, native)
    if kind == END_OF_DATA:
        return EndOfData()
    if kind == END:
        return EndOfInput(bool(flags & SET))
    raise ClusterError(f"received a frame of unknown kind {kind}")


def _decode_metadata(
    flags: int, count: int, view: memoryview
) -> tuple[array[int] | None, Watermarks, memoryview]:
    """Split a batch's payload into timestamps, watermarks and the remaining bytes."""
    timestamps: array[int] | None = None
    watermarks: Watermarks = ()
    if flags & TIMESTAMPS:
        timestamps = array("q", bytes(view[: 8 * count]))
        view = view[8 * count :]
    if flags & MARKS:
        end = _LONG.size + _WATERMARK.size * _LONG.unpack_from(view)[0]
        watermarks, view = tuple(_WATERMARK.iter_unpack(view[_LONG.size : end])), view[end:]
    return timestamps, watermarks, view


def _longs(view: memoryview, start: int, count: int) -> list[int]:
    return view[8 * start : 8 * (start + count)].cast("q").tolist()
