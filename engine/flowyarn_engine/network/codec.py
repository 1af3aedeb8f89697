"""Frames: what elements look like between two slot processes.

A frame is a header of 16 bytes and a payload. Batches keep the face they have: columns travel as an
Arrow IPC message (the schema once a channel, ahead of the first batch that has it), rows as one
pickle of protocol 5 whose large buffers follow it uncopied. A batch's keys are pickled together
with its rows, so that a key which is a field of its row costs a reference.

A channel has one `Encoder` and one `Decoder`, which remember the schema and the type of the
batches, and who gives numbers to their keys. Decoding unpickles, which is running code: only frames
of authenticated peers get here.

Payload of a batch, each part a multiple of 8 bytes but the last:
    timestamps (flag)   int64 for each record
    marks (flag)        count, then (offset, timestamp), all int64
    numbers (flag)      of keys, int32 for each record, padded to 8 bytes
    buffers (flag)      count, then sizes, int64; then the buffers, padded to 8 bytes
    pickle, or Arrow IPC message, or (flag DICTIONARIES) a piece of an Arrow IPC stream
"""

from __future__ import annotations

import pickle
import struct
from array import array
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.types import Row, packed
from flowyarn.errors import ClusterError, SerializationError
from flowyarn.records.batch import KeyIds, RecordBatch, Watermarks
from flowyarn.system.cloudpickle_io import dumps, loads, pickled_plain
from flowyarn_engine.network.batch_buffer import ROWS_FULL, approximate_bytes
from flowyarn_engine.network.elements import (
    Barrier,
    ControlElement,
    Element,
    EndOfData,
    EndOfInput,
    StreamStatus,
    Watermark,
)

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn_engine.network.dictionaries import DictionaryReader, DictionaryWriter

#: The header of a frame: version, kind, flags, channel, length of the payload, number of records.
HEADER: Final = struct.Struct("<BBHIII")
VERSION: Final = 1

#: The longest payload: a single record may be that large.
PAYLOAD_BYTES_MAX: Final = 1 << 30

#: A batch that is half as large again as this is cut. Longer frames make no byte cheaper, and keep
#: the receiver waiting.
FRAME_BYTES: Final = 1 << 20

#: If a batch has more buffers than this, they are small, and cheaper inside the pickle.
_BUFFERS_MAX: Final = 64

#: Rows with only these types of values are pickled without memo, as long as no text in them is
#: longer than the limit: a long text might be the same object in many rows.
_PLAIN: Final = frozenset({int, float, bool, str, bytes, type(None)})
_PLAIN_CHARS_MAX: Final = 64

# The kinds of frames. Those up to END are elements of a channel and cost credit.
ROWS: Final = 1
COLUMNS: Final = 2
SCHEMA: Final = 3
TYPE: Final = 4
INDEX: Final = 5
WATERMARK: Final = 6
STATUS: Final = 7
BARRIER: Final = 8
END_OF_DATA: Final = 9
END: Final = 10
# Frames between the two ends of a channel: a consumer requests the channel, grants credit, releases
# the channel; a producer reports an error.
REQUEST: Final = 16
GRANT: Final = 17
RELEASE: Final = 18
FAIL: Final = 19
# Frames for columns in memory that both ends have mapped. With MEMORY a sender says where its
# memory is, and a receiver that it has mapped it; after that a BLOCK may stand for COLUMNS.
MEMORY: Final = 20
MAPPED: Final = 21
BLOCK: Final = 22

# The flags of frames. Bits 8 to 15 are reserved for the kind of row (insert, update, delete) of
# changelog streams.
TIMESTAMPS: Final = 1
MARKS: Final = 2
BUFFERS: Final = 4
KEYS: Final = 8
DICTIONARIES: Final = 16
STREAM_BEGINS: Final = 32
NUMBERS: Final = 64
SET: Final = 1  # in STATUS: idle; in END: drain; in BARRIER: stop
DRAIN: Final = 2  # in BARRIER: the job is drained
WHOLE: Final = 4  # in BARRIER: the snapshot must be complete, not incremental

_LONG = struct.Struct("<q")
_BARRIER = struct.Struct("<qqq")
_PADDING: Final = bytes(8)


class Frame(NamedTuple):
    """A frame before it has a channel: `parts` are bytes-like, `length` is their sum."""

    kind: int
    flags: int
    records: int
    parts: tuple[Any, ...]
    length: int


def frame(kind: int, *parts: Any, flags: int = 0, count: int = 0) -> Frame:
    """A frame of these payload parts (bytes, or memoryviews of bytes)."""
    return Frame(kind, flags, count, parts, sum(map(len, parts)))


def header(one: Frame, channel: int) -> bytes:
    """The header of a frame on a channel."""
    return HEADER.pack(VERSION, one.kind, one.flags, channel, one.length, one.records)


# -------------------------------------------------------------------------------------- encoding


class Encoder:
    """Encodes the elements of one channel, in order."""

    def __init__(self) -> None:
        self._schema: pa.Schema | None = None
        self._type: TypeInformation | None = None
        self._stream: DictionaryWriter | None = None
        self._index: object = None

    def encode(self, element: Element, cache: list[Frame] | None = None) -> list[Frame]:
        """The frames of an element.

        Args:
            element: what to send.
            cache: the frames of the same batch as another channel's encoder made them; an empty
                list is filled.

        Raises:
            SerializationError: a record cannot be pickled, or is too large.
        """
        if not isinstance(element, RecordBatch):
            return [encode_control(element)]
        frames = self._encode_type(element)
        if element.key_numbers is not None and element.key_numbers.given_by is not self._index:
            self._index = element.key_numbers.given_by
            frames.append(frame(INDEX))
        if element.has_columns and element.keys is None:
            schema = element.columns().schema
            if self._schema is None or not self._schema.equals(schema):
                self._schema = schema
                self._new_schema(schema, frames)
            if self._stream is not None:
                return frames + [self._encode_stream(piece) for piece in pieces(element)]
        if cache:
            return frames + cache
        encode = encode_columns if element.has_columns and element.keys is None else encode_rows
        batch_frames = [encode(piece) for piece in pieces(element)]
        if cache is not None:
            cache.extend(batch_frames)
        return frames + batch_frames

    def _new_schema(self, schema: pa.Schema, frames: list[Frame]) -> None:
        from flowyarn_engine.network.dictionaries import DictionaryWriter, has_dictionaries

        self._stream = DictionaryWriter() if has_dictionaries(schema) else None
        if self._stream is None:
            frames.append(frame(SCHEMA, memoryview(schema.serialize())))

    def _encode_stream(self, batch: RecordBatch) -> Frame:
        assert self._stream is not None
        flags, parts = _beside_columns(batch)
        chunks, begins = self._stream.encode(batch.columns())
        flags |= DICTIONARIES | STREAM_BEGINS * begins
        return _checked(frame(COLUMNS, *parts, *chunks, flags=flags, count=len(batch)))

    def _encode_type(self, batch: RecordBatch) -> list[Frame]:
        if batch.type_info is self._type or batch.type_info == self._type:
            return []
        self._type = batch.type_info
        return [frame(TYPE, dumps(batch.type_info, "a record type"))]


def pieces(batch: RecordBatch) -> list[RecordBatch]:
    """The batch in parts that make frames of a good size."""
    if not batch.has_rows and 2 * batch.columns().get_total_buffer_size() <= 3 * FRAME_BYTES:
        # The size of a batch's whole buffers is known at once; if even that is small, nothing is
        # cut.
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
    """A batch of rows as one frame."""
    flags, parts = _beside(batch)
    rows = batch.rows()
    what: Any = packed(rows)
    if batch.keys is not None:
        flags |= KEYS
        what = (batch.keys, what)
    buffers: list[pickle.PickleBuffer] = []
    pickled = pickled_plain(what) if batch.keys is None and _are_plain(rows) else None
    if pickled is None:
        pickled = _pickle(what, buffers)
    if buffers:
        flags |= BUFFERS
        raw: list[Any] = [buffer.raw() for buffer in buffers]
        parts.append(array("q", [len(raw), *map(len, raw)]).tobytes())
        for one in raw:
            parts.append(one)
            if len(one) % 8:
                parts.append(_PADDING[: 8 - len(one) % 8])
    parts.append(pickled)
    return _checked(frame(ROWS, *parts, flags=flags, count=len(batch)))


def _checked(result: Frame) -> Frame:
    if result.length > PAYLOAD_BYTES_MAX:
        raise SerializationError(
            f"{result.records} records of {result.length} bytes are too large to be sent",
            detail=f"one frame holds at most {PAYLOAD_BYTES_MAX} bytes",
        )
    return result


def _are_plain(rows: list[Any]) -> bool:
    """Whether the rows look like tuples of short plain values, going by three of them."""
    for row in (rows[0], rows[len(rows) // 2], rows[-1]):
        values = row._values if type(row) is Row else row if type(row) is tuple else (row,)
        for value in values:
            if type(value) not in _PLAIN:
                return False
            if type(value) in (str, bytes) and len(value) > _PLAIN_CHARS_MAX:
                return False
    return True


#: The hint of errors about records that cannot be sent.
_HINT: Final = (
    "records are data: make connections, locks and files in open() of the function that needs them"
)


def _pickle(what: Any, buffers: list[pickle.PickleBuffer]) -> bytes:
    """Pickle records; those whose class cannot be imported by name take their class along."""
    try:
        pickled = pickle.dumps(what, 5, buffer_callback=buffers.append)
        if len(buffers) > _BUFFERS_MAX:
            buffers.clear()
            pickled = pickle.dumps(what, 5)
        return pickled
    # Pickling runs `__reduce__` and `__getstate__` of user classes, which may raise anything.
    except Exception:
        buffers.clear()
        return dumps(what, "a batch of records", purpose="sent to the next task", hint=_HINT)


def encode_columns(batch: RecordBatch) -> Frame:
    """A batch of columns without dictionaries as one frame; the schema has gone ahead."""
    flags, parts = _beside_columns(batch)
    message = memoryview(batch.columns().serialize())
    return _checked(frame(COLUMNS, *parts, message, flags=flags, count=len(batch)))


def encode_control(element: ControlElement) -> Frame:
    """An element that is no batch."""
    match element:
        case Watermark(timestamp_ms):
            return frame(WATERMARK, _LONG.pack(timestamp_ms))
        case StreamStatus(idle):
            return frame(STATUS, flags=SET * idle)
        case Barrier(checkpoint_id, timestamp_ms, stop, drain, whole, base_id):
            flags = SET * stop | DRAIN * drain | WHOLE * whole
            told = _BARRIER.pack(checkpoint_id, timestamp_ms, base_id)
            return frame(BARRIER, told, flags=flags)
        case EndOfData():
            return frame(END_OF_DATA)
        case EndOfInput(drain):
            return frame(END, flags=SET * drain)


def _beside(batch: RecordBatch) -> tuple[int, list[Any]]:
    """Flags and parts of what stands beside the records."""
    flags = 0
    parts: list[Any] = []
    if batch.timestamps is not None:
        flags |= TIMESTAMPS
        parts.append(memoryview(batch.timestamps).cast("B"))
    if batch.watermarks:
        flags |= MARKS
        flat = array("q", [len(batch.watermarks)])
        for mark in batch.watermarks:
            flat.extend(mark)
        parts.append(flat.tobytes())
    return flags, parts


def _beside_columns(batch: RecordBatch) -> tuple[int, list[Any]]:
    """The same for columns, whose keys may have numbers."""
    flags, parts = _beside(batch)
    if batch.key_numbers is not None:
        numbers = batch.key_numbers.numbers
        flags |= NUMBERS
        parts.append(numbers.view("u1").data)
        if len(numbers) % 2:
            parts.append(_PADDING[:4])
    return flags, parts


# -------------------------------------------------------------------------------------- decoding


class _Index:
    """Stands for the index, at the other end, whose key numbers come."""


class Decoder:
    """Decodes the frames of one channel, in order."""

    def __init__(self) -> None:
        self._schema: pa.Schema | None = None
        self._type: TypeInformation | None = None
        self._stream: DictionaryReader | None = None
        self._index = _Index()

    def decode(self, kind: int, flags: int, count: int, payload: Any) -> Element | None:
        """The element of a frame; None for one that says something about those to come.

        Args:
            kind, flags, count: from the frame's header.
            payload: a bytes-like object that nobody changes: columns and large buffers of rows
                are views of it.
        """
        if kind == ROWS:
            return self._rows(flags, count, memoryview(payload))
        if kind == COLUMNS:
            return self._columns(flags, count, memoryview(payload))
        if kind == SCHEMA:
            import pyarrow as pa

            self._schema = pa.ipc.read_schema(pa.py_buffer(payload))
            return None
        if kind == TYPE:
            self._type = loads(payload)
            return None
        if kind == INDEX:
            self._index = _Index()
            return None
        return decode_control(kind, flags, memoryview(payload))

    def _rows(self, flags: int, count: int, view: memoryview) -> RecordBatch:
        timestamps, marks, view = _read_beside(flags, count, view)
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
        return RecordBatch(rows, None, timestamps, keys, self._type, marks)

    def _columns(self, flags: int, count: int, view: memoryview) -> RecordBatch:
        import pyarrow as pa

        timestamps, marks, view = _read_beside(flags, count, view)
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
        return RecordBatch(None, columns, timestamps, None, self._type, marks, numbers)


def decode_control(kind: int, flags: int, view: memoryview) -> ControlElement:
    """The element that is no batch."""
    if kind == WATERMARK:
        return Watermark(*_LONG.unpack(view))
    if kind == STATUS:
        return StreamStatus(bool(flags & SET))
    if kind == BARRIER:
        checkpoint_id, timestamp_ms, base_id = _BARRIER.unpack(view)
        stop, drain, whole = (bool(flags & one) for one in (SET, DRAIN, WHOLE))
        return Barrier(checkpoint_id, timestamp_ms, stop, drain, whole, base_id)
    if kind == END_OF_DATA:
        return EndOfData()
    if kind == END:
        return EndOfInput(bool(flags & SET))
    raise ClusterError(f"a frame of unknown kind {kind} arrived")


def _read_beside(
    flags: int, count: int, view: memoryview
) -> tuple[array[int] | None, Watermarks, memoryview]:
    """Timestamps, marks and the rest of a batch's payload."""
    timestamps: array[int] | None = None
    marks: Watermarks = ()
    if flags & TIMESTAMPS:
        timestamps = array("q", bytes(view[: 8 * count]))
        view = view[8 * count :]
    if flags & MARKS:
        flat = _longs(view, 1, 2 * view[:8].cast("q")[0])
        marks = tuple(zip(flat[::2], flat[1::2], strict=True))
        view = view[8 + 8 * len(flat) :]
    return timestamps, marks, view


def _longs(view: memoryview, start: int, count: int) -> list[int]:
    return view[8 * start : 8 * (start + count)].cast("q").tolist()
