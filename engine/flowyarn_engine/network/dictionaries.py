"""Transfer of dictionary columns between slot processes as a framed Arrow IPC stream.

An IPC stream sends a dictionary before the first batch that refers to it, and resends it only when
it changes. Standalone IPC messages cannot do that. The stream costs an extra copy on each side, so
it is used only for schemas that contain dictionaries.
"""

from __future__ import annotations

from typing import Any

import pyarrow as pa


def has_dictionaries(schema: pa.Schema) -> bool:
    """Return whether the schema contains a dictionary type at any nesting level."""
    return any(_has_dictionary(field.type) for field in schema)


def _has_dictionary(kind: pa.DataType) -> bool:
    if pa.types.is_dictionary(kind):
        return True
    return any(_has_dictionary(kind.field(i).type) for i in range(kind.num_fields))


class DictionaryWriter:
    """Encodes batches with dictionary columns as consecutive parts of an Arrow IPC stream.

    The object is also the file-like output to which pyarrow's stream writer writes.
    """

    closed = False

    def __init__(self) -> None:
        self._chunks: list[bytes] = []
        self._schema: pa.Schema | None = None
        self._writer: Any = None

    def encode(self, columns: pa.RecordBatch) -> tuple[list[bytes], bool]:
        """Encode a batch as the next part of the Arrow IPC stream.

        Returns:
            The encoded byte strings, and whether they start a new stream. A new stream starts with
            the first batch and whenever the schema changes.
        """
        starts_stream = self._schema is None or not self._schema.equals(columns.schema)
        if starts_stream:
            self._schema = columns.schema
            self._writer = pa.ipc.new_stream(pa.PythonFile(self, "w"), columns.schema)
        self._writer.write_batch(columns)
        chunks, self._chunks = self._chunks, []
        return chunks, starts_stream

    def write(self, data: bytes) -> int:
        """Buffer the bytes that the stream writer produces."""
        self._chunks.append(bytes(data))
        return len(data)

    def flush(self) -> None:
        """Do nothing, because written data is never held back."""


class DictionaryReader:
    """Decodes consecutive parts of an Arrow IPC stream into batches.

    The object is also the file-like input from which pyarrow's stream reader reads.
    """

    closed = False

    def __init__(self) -> None:
        self._view = memoryview(b"")
        self._reader: Any = None

    def decode(self, view: memoryview, begins: bool) -> pa.RecordBatch:
        """Decode the batch in a frame. A frame always contains a complete batch."""
        self._view = view
        if begins:
            self._reader = pa.ipc.open_stream(pa.PythonFile(self, "r"))
        return self._reader.read_next_batch()

    def read(self, size: int = -1) -> bytes:
        """Return the next `size` bytes of the current frame, or the remainder if negative."""
        chunk = self._view if size < 0 else self._view[:size]
        self._view = self._view[len(chunk) :]
        return bytes(chunk)
