"""Lines of text: the format behind `StreamFormat.text_line_format`.

A line ends with "\\n", "\\r\\n" or "\\r"; the last one may have no ending. Bytes that the character
set does not know become U+FFFD, as in Java.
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
    """Every line is a record, a str.

    Args:
        charset_name: any name that Python or Java knows.

    Raises:
        ConfigurationError: there is no such character set.
    """

    def __init__(self, charset_name: str = "UTF-8") -> None:
        try:
            self.charset = codecs.lookup(charset_name).name
        except LookupError as error:
            raise ConfigurationError(f"unknown character set {charset_name!r}") from error
        # Blocks can be cut before they are decoded if a newline is the byte 10, and that byte is
        # nothing else. It is not so in UTF-16 and EBCDIC, nor in charsets that begin with a byte
        # order mark.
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
    """The lines in a block that ends where a line ends."""
    return _split_lines(data.decode(charset, "replace"))


def _split_lines(text: str) -> list[str]:
    if "\r" in text:
        text = text.replace("\r\n", "\n").replace("\r", "\n")
    lines = text.split("\n")
    if not lines[-1]:
        lines.pop()  # the text ended with a newline, or is empty
    return lines


def line_columns(data: bytes, charset: str) -> pa.RecordBatch:
    """The lines of such a block as an Arrow column `f0`, made without a Python object a line."""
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
    # Before the end of line i there are i newlines, which are not in the data of the column.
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
    """Reads blocks of bytes and decodes each at one go."""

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
        if self.context.columns_wanted:
            return RecordBatch.from_columns(line_columns(data, self._charset), self._type)
        return RecordBatch.from_rows(
            lines_of(data, self._charset), type_info=self._type, private=True
        )

    def close(self) -> None:
        if self._blocks is not None:
            self._blocks.close()


class _DecodingLineReader(FileSplitReader):
    """Reads character sets whose newlines cannot be found in bytes.

    Its position is the number of lines before it; they are read again, and dropped, to get there.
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
