"""Reader for Hadoop's TFile format, in which YARN stores the logs of finished containers.

A file consists of blocks of records, followed by an index of the blocks. A record has a key and a
value, each encoded as a sequence of chunks. A chunk is a length followed by that number of bytes.
The length is negative for all chunks except the last.
"""

from __future__ import annotations

import struct
import tempfile
import threading
import weakref
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

MAGIC: Final = bytes.fromhex("d111d36891b5d7b639df414092bae150")

#: The TFile footer: the offset of the meta block index, the version and the magic number.
_TAIL: Final = struct.Struct(">qhh16s")
_MAJOR: Final = 1
_INDEX: Final = "data:BCFile.index"
_NAME_BYTES_MAX: Final = 1024
_SPOOL_BYTES: Final = 4 << 20
_READ_BYTES: Final = 1 << 20
_BUFFER_BYTES: Final = 1 << 16

#: A function `(offset, length) -> bytes` that reads a byte range of a file. It returns fewer than
#: `length` bytes only at the end of the file. It must be thread-safe.
ReadAt = Callable[[int, int], bytes]


class TFileError(ValueError):
    """The file is not a TFile, is corrupt, or uses an unsupported compression."""


@dataclass(frozen=True)
class _Region:
    offset: int
    stored: int
    size: int


class TFile:
    """A reader for a TFile.

    Args:
        read_at: A function that reads a byte range of the file.
        size: The file's size in bytes.

    Raises:
        TFileError: If the file is not a TFile or cannot be read.
    """

    def __init__(self, read_at: ReadAt, size: int) -> None:
        self._read_at = read_at
        if size < _TAIL.size:
            raise TFileError("the file is too short")
        file = _Block(read_at, 0, size)
        tail = _Cursor(file, size - _TAIL.size).read(_TAIL.size)
        index, major, minor, magic = _TAIL.unpack(tail)
        if magic != MAGIC:
            raise TFileError("the file does not end with the TFile magic number")
        if major != _MAJOR:
            raise TFileError(f"unsupported format version {major}.{minor}")
        regions = {}
        cursor = _Cursor(file, index)
        for _ in range(cursor.vint()):
            name, compression = cursor.string(), cursor.string()
            regions[name] = compression, cursor.region()
        if _INDEX not in regions:
            raise TFileError("the file has no block index")
        blocks = _Cursor(self._open(*regions[_INDEX]), 0)
        self.compression = blocks.string()
        self._blocks = [blocks.region() for _ in range(blocks.vint())]

    def records(self) -> Iterator[tuple[bytes, Chunks]]:
        """Yield the key and a reader for the value of each record.

        Each reader remains valid after the iteration has moved to later records.

        Raises:
            TFileError: If the file is corrupt.
        """
        for region in self._blocks:
            block = self._open(self.compression, region)
            position = 0
            while position < region.size:
                key = Chunks(block, position)
                name = key.read(_NAME_BYTES_MAX)
                value = Chunks(block, key.end())
                yield name, value.clone()
                position = value.end()

    def _open(self, compression: str, region: _Region) -> _Block:
        if compression == "none":
            return _Block(self._read_at, region.offset, region.size)
        if compression != "gz":
            raise TFileError(f"unsupported compression ({compression})")
        return _Block(self._inflated(region), 0, region.size)

    def _inflated(self, region: _Region) -> ReadAt:
        """Decompress a block into memory or a temporary file, and return a function that reads
        it.
        """
        spool = tempfile.SpooledTemporaryFile(max_size=_SPOOL_BYTES)  # noqa: SIM115 - lives on
        lock = threading.Lock()
        inflate = zlib.decompressobj()
        try:
            for done in range(0, region.stored, _READ_BYTES):
                size = min(_READ_BYTES, region.stored - done)
                spool.write(inflate.decompress(self._read_at(region.offset + done, size)))
        except zlib.error as error:
            raise TFileError(f"a block is corrupt: {error}") from error

        def read_at(offset: int, size: int) -> bytes:
            with lock:
                spool.seek(offset)
                return spool.read(size)

        weakref.finalize(read_at, spool.close)
        return read_at


class Chunks:
    """A sequential reader for one key or value of a TFile record.

    TFile stores each key and value as a sequence of length-prefixed byte strings, called chunks.
    """

    def __init__(self, block: _Block, position: int) -> None:
        self._block = block
        self._cursor = _Cursor(block, position)
        self._left = 0
        self._last = False

    def clone(self) -> Chunks:
        """Return an independent reader at the same position."""
        other = Chunks(self._block, self._cursor.position)
        other._left, other._last = self._left, self._last
        return other

    def read(self, size: int) -> bytes:
        """Read `size` bytes, or fewer at the end of the data.

        Raises:
            TFileError: If the file is truncated.
        """
        parts = []
        while size and self._more():
            data = self._cursor.read(min(size, self._left))
            self._left -= len(data)
            size -= len(data)
            parts.append(data)
        return b"".join(parts)

    def skip(self, size: int) -> None:
        """Skip `size` bytes, or fewer at the end of the data."""
        while size and self._more():
            step = min(size, self._left)
            self._cursor.position += step
            self._left -= step
            size -= step

    def text(self) -> str | None:
        """Read a string in the format of Java's `writeUTF`, or return None at the end of the
        data.
        """
        length = self.read(2)
        if not length:
            return None
        size = int.from_bytes(length, "big")
        data = self.read(size)
        if len(data) < size:
            raise TFileError("a record ends in the middle of a string")
        return data.decode("utf-8", "replace")

    def end(self) -> int:
        """Skip the rest of this key or value, and return its end offset in the TFile block."""
        while self._more():
            self._cursor.position += self._left
            self._left = 0
        return self._cursor.position

    def _more(self) -> bool:
        while not self._left and not self._last:
            length = self._cursor.vint()
            self._left, self._last = abs(length), length >= 0
        return self._left > 0


class _Block:
    """A byte range of a file, with a read-ahead buffer for small consecutive reads."""

    def __init__(self, read_at: ReadAt, start: int, size: int) -> None:
        self._read_at, self._start, self._size = read_at, start, size
        self._buffer = 0, b""

    def at(self, position: int, size: int) -> bytes:
        """Return exactly `size` bytes, starting at `position`."""
        if position + size > self._size:
            raise TFileError("unexpected end of file")
        start, data = self._buffer
        if not start <= position <= position + size <= start + len(data):
            ahead = min(max(size, _BUFFER_BYTES), self._size - position)
            start, data = position, self._read_at(self._start + position, ahead)
            if len(data) < size:
                raise TFileError("unexpected end of file")
            self._buffer = start, data
        return data[position - start : position - start + size]


class _Cursor:
    """A sequential reader for a byte range of a TFile, which tracks the current offset."""

    def __init__(self, block: _Block, position: int) -> None:
        self._block = block
        self.position = position

    def read(self, size: int) -> bytes:
        data = self._block.at(self.position, size)
        self.position += size
        return data

    def vint(self) -> int:
        """Read an integer in TFile's variable-length encoding.

        A small value fits in the first byte. For a larger value, the first byte encodes the sign
        and the number of bytes that follow.
        """
        first = int.from_bytes(self.read(1), "big", signed=True)
        if first >= -32:
            return first
        if first < -120:
            return int.from_bytes(self.read(first + 129), "big", signed=True)
        high, more = (first + 112, 3) if first < -104 else (first + 88, 2)
        if first >= -72:
            high, more = first + 52, 1
        return high << (8 * more) | int.from_bytes(self.read(more), "big")

    def string(self) -> str:
        size = self.vint()
        if not 0 <= size <= _NAME_BYTES_MAX:
            raise TFileError("an index is corrupt")
        return self.read(size).decode("utf-8", "replace")

    def region(self) -> _Region:
        return _Region(self.vint(), self.vint(), self.vint())
