"""What a file format is to the file source, and the reading of byte ranges by whole lines.

A format makes a split reader for a `FileSplit`: a part of a file, from byte `start` to before byte
`end`. A record belongs to the split in which its first byte lies, so parallel readers give every
record exactly once. Formats that cannot find a record's beginning in the middle of a file say that
it is not splittable; its one split is the whole file.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import TYPE_CHECKING, BinaryIO, Final

from flowyarn.errors import InputError
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.compression import decompressed, is_compressed
from flowyarn.io.filesystems import is_local, open_input, reading
from flowyarn.io.source_reader import PositionedSplit, SplitReader

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

#: Files are read in blocks of this size, as with Flink's `source.file.stream.io-fetch-size`.
BLOCK_BYTES: Final = 1 << 20

#: The size of a block of a compressed file. It is smaller, so that a read stays within a time
#: slice.
COMPRESSED_BLOCK_BYTES: Final = 1 << 18

#: A file with a longer line than this counts as no text file.
LINE_BYTES_MAX: Final = 1 << 28

#: The end of a split whose file's (decompressed) size is unknown.
UNKNOWN_END: Final = 1 << 62


@dataclass(frozen=True)
class FileSplit(PositionedSplit):
    """A part of a file: the records that begin at byte `start` or later, and before `end`."""

    path: str = ""
    start: int = 0
    end: int = UNKNOWN_END


class FileFormat(ABC):
    """How records are read from files. A value: pickled with the source."""

    @abstractmethod
    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        """A reader of that split, which opens the file when first asked for records."""

    def is_splittable(self, path: str) -> bool:
        """Whether a file of that name can be read from the middle; asked once a file."""
        return False

    def get_produced_type(self) -> TypeInformation | None:
        """The type of the records, where the format knows it."""
        return None


class LineBlocks:
    """The lines of a split, as blocks of bytes that end where a line ends.

    Opens the file at once; close it by `close`. Positions are byte offsets (in a compressed file:
    of what is inside it).

    Attributes:
        position: where the next block begins.
    """

    def __init__(self, split: FileSplit, block_bytes: int = BLOCK_BYTES) -> None:
        self._path = split.path
        self._end = split.end
        self._block_bytes = block_bytes
        self._tail = b""
        self._raw: BinaryIO = open_input(split.path)
        self._file = self._raw
        if is_compressed(split.path):
            self._file = decompressed(split.path, self._raw)
            self._block_bytes = min(block_bytes, COMPRESSED_BLOCK_BYTES)
        with reading(self._path):
            self.position = self._seek(split)

    def _seek(self, split: FileSplit) -> int:
        """Go to the first line of the split, or on from where it was left."""
        if split.position is not None:
            position: int = split.position
            if is_compressed(split.path):
                self._discard(position)
            elif position:
                self._file.seek(position)
            return position
        if split.start == 0:
            return 0
        # A line belongs to the split that has the byte before it, the newline. So the search for
        # the first line begins one byte before the split.
        self._file.seek(split.start - 1)
        before = split.start - 1
        while True:
            data = self._file.read(self._block_bytes)
            cut = data.find(b"\n") + 1
            if cut:
                self._tail = data[cut:]
                return before + cut
            if not data:
                return before
            before += len(data)

    def _discard(self, length: int) -> None:
        """Read over what was read before: inside a compressed file there is no other way."""
        while length > 0:
            data = self._file.read(min(length, self._block_bytes))
            if not data:
                return
            length -= len(data)

    def next(self) -> tuple[bytes, bool]:
        """The next block of whole lines (it may be empty), and whether it is the last."""
        if self.position >= self._end:
            return b"", True
        with reading(self._path):
            return self._next()

    def _next(self) -> tuple[bytes, bool]:
        parts: list[bytes | memoryview] = []
        length = 0  # the length of `parts`: text without a newline at which the block could end
        chunk, self._tail = self._tail, b""
        if not chunk:
            chunk = self._file.read(self._block_bytes)
        while chunk:
            # The last line of the split is the one that has byte `end - 1`: it ends at the next
            # newline from there.
            last = self._end - 1 - self.position - length
            finished = last < len(chunk)
            cut = chunk.find(b"\n", max(last, 0)) if finished else chunk.rfind(b"\n")
            if cut < 0 and finished and last > 0:
                # The last line continues in the next chunk; everything before it can be returned
                # now.
                cut = chunk.rfind(b"\n", 0, last)
                finished = False
            if cut >= 0:
                self._tail = chunk[cut + 1 :]
                # A view: the bytes are copied only once, when the parts are joined.
                parts.append(memoryview(chunk)[: cut + 1])
                return self._block(parts), finished
            parts.append(chunk)
            length += len(chunk)
            if length > LINE_BYTES_MAX:
                raise InputError(
                    f"{self._path} has a line of more than {LINE_BYTES_MAX >> 20} MiB",
                    detail=f"it begins at byte {self.position}",
                    hint="is this a text file?",
                )
            chunk = self._file.read(self._block_bytes)
        return self._block(parts), True

    def _block(self, parts: list[bytes | memoryview]) -> bytes:
        block = b"".join(parts)
        self.position += len(block)
        return block

    def close(self) -> None:
        """Close the file."""
        self._file.close()
        self._raw.close()


def line_at(path: str, offset: int) -> str:
    """Which line begins at that byte, for an error message."""
    if not is_local(path) or is_compressed(path):
        return f"the line at byte {offset}"
    count = 1
    with reading(path), open_input(path) as file:
        left = offset
        while left > 0 and (data := file.read(min(left, BLOCK_BYTES))):
            count += data.count(b"\n")
            left -= len(data)
    return f"line {count} (at byte {offset})"


class FileSplitReader(SplitReader[FileSplit]):
    """Base of readers of file splits: files that are not local are read on a fetcher thread."""

    def __init__(self, split: FileSplit, context: SourceReaderContext) -> None:
        self.split = split
        self.context = context
        self.blocking = not is_local(split.path)
