"""The text line format that `StreamFormat.text_line_format` returns.

A line ends with "\\n", "\\r\\n" or "\\r". The last line may have no terminator. Bytes that are
invalid in the character set are decoded as U+FFFD, as in Java.
"""

from __future__ import annotations

import codecs
import io
from typing import TYPE_CHECKING, Any, BinaryIO

from flowyarn.errors import ConfigurationError
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.compression import decompressed, is_compressed
from flowyarn.io.file_format import (
    BLOCK_BYTES,
    COMPRESSED_BLOCK_BYTES,
    FileSplit,
    FileSplitReader,
    LineBlocks,
)
from flowyarn.io.file_source import StreamFormat
from flowyarn.io.filesystems import open_input, reading
from flowyarn.io.source_reader import Block, SplitReader
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation


class TextLineFormat(StreamFormat):
    """A format that reads each line as one string record.

    Args:
        charset_name: The Python or Java name of a character set.

    Raises:
        ConfigurationError: If the character set is unknown.
    """

    def __init__(self, charset_name: str = "UTF-8") -> None:
        try:
            self.charset = codecs.lookup(charset_name).name
        except LookupError as error:
            raise ConfigurationError(f"unknown character set {charset_name!r}") from error
        # Blocks can be split before decoding only if a newline is encoded as byte 10 and that byte
        # has no other meaning. This excludes UTF-16, EBCDIC and charsets with a byte order mark.
        self._newline_is_a_byte = "\n".encode(self.charset) == b"\n" and self.charset != "utf-7"

    def open(self, split: FileSplit, context: SourceReaderContext) -> SplitReader[FileSplit]:
        if self._newline_is_a_byte:
            return _LineReader(split, context, self.charset)
        return _DecodingLineReader(split, context, self.charset)

    def is_splittable(self, path: str) -> bool:
        return self._newline_is_a_byte

    def get_produced_type(self) -> TypeInformation:
        from flowyarn.common.typeinfo import Types

        return Types.STRING()


def lines_of(data: bytes, charset: str) -> list[str]:
    """Decode a block that ends at a line boundary and return its lines."""
    return _split_lines(data.decode(charset, "replace"))


def _split_lines(text: str) -> list[str]:
    if "\r" in text:
        text = text.replace("\r\n", "\n").replace("\r", "\n")
    lines = text.split("\n")
    if not lines[-1]:
        lines.pop()  # the input is empty or ends with a newline
    return lines


def line_columns(data: bytes, charset: str) -> pa.RecordBatch:
    """Return a block's lines as the Arrow column `f0`, without a Python object per line."""
    import numpy as np
    import pyarrow as pa

    if not (data.isascii() or (charset == "utf-8" and _is_utf8(data))):
        data = data.decode(charset, "replace").encode()
    if b"\r" in data:
        data = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    if data and not data.endswith(b"\n"):
        data += b"\n"
    ends = np.flatnonzero(np.frombuffer(data, np.uint8) == 10)
    offsets = np.zeros(len(ends) + 1, np.int32)
    # The end of line i is preceded by i newlines, which are not part of the column data.
    np.subtract(ends, np.arange(len(ends)), out=offsets[1:], casting="unsafe")
    text = data.replace(b"\n", b"")
    lines = pa.StringArray.from_buffers(len(ends), pa.py_buffer(offsets), pa.py_buffer(text))
    return pa.RecordBatch.from_arrays([lines], names=["f0"])


def _is_utf8(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


class _LineReader(FileSplitReader):
    """A reader that reads blocks of bytes and decodes each block in one call."""

    def __init__(self, split: FileSplit, context: SourceReaderContext, charset: str) -> None:
        super().__init__(split, context)
        self._charset = charset
        self._blocks: LineBlocks | None = None
        self._type = context.output_type or _string_type()

    def fetch(self) -> Block:
        if self._blocks is None:
            self._blocks = LineBlocks(self.split)
        data, finished = self._blocks.next()
        return Block(self._batch(data), self._blocks.position, finished)

    def _batch(self, data: bytes) -> RecordBatch | None:
        if not data:
            return None
        if self.context.prefers_columns:
            return RecordBatch.from_columns(line_columns(data, self._charset), self._type)
        return RecordBatch.from_rows(
            lines_of(data, self._charset), type_info=self._type, private=True
        )

    def close(self) -> None:
        if self._blocks is not None:
            self._blocks.close()


class _DecodingLineReader(FileSplitReader):
    """A reader for character sets whose newlines can only be found after decoding.

    The position is the number of lines read. A restored reader reads and discards the first
    `split.position` lines.
    """

    def __init__(self, split: FileSplit, context: SourceReaderContext, charset: str) -> None:
        super().__init__(split, context)
        self._charset = charset
        self._raw: BinaryIO | None = None
        self._text: io.TextIOWrapper | None = None
        self._lines = 0
        self._tail = ""
        self._type = context.output_type or _string_type()

    def _open(self) -> io.TextIOWrapper:
        path = self.split.path
        self._raw = open_input(path)
        file: Any = self._raw
        if is_compressed(path):
            file = decompressed(path, file)
        buffered = io.BufferedReader(file, COMPRESSED_BLOCK_BYTES)
        text = io.TextIOWrapper(buffered, self._charset, "replace", newline=None)
        while self._lines < (self.split.position or 0):
            text.readline()
            self._lines += 1
        return text

    def fetch(self) -> Block:
        lines: list[str] = []
        finished = False
        with reading(self.split.path):
            if self._text is None:
                self._text = self._open()
            while not lines and not finished:
                text = self._text.read(BLOCK_BYTES // 4)
                finished = not text
                lines = (self._tail + text).split("\n")
                self._tail = lines.pop()
        if finished and self._tail:
            lines.append(self._tail)
        self._lines += len(lines)
        batch = RecordBatch.from_rows(lines, type_info=self._type, private=True) if lines else None
        return Block(batch, self._lines, finished)

    def close(self) -> None:
        if self._text is not None:
            self._text.close()
        if self._raw is not None:
            self._raw.close()


def _string_type() -> TypeInformation:
    from flowyarn.common.typeinfo import Types

    return Types.STRING()
