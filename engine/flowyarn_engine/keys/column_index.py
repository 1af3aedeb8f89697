"""Assignment of integer indices (0, 1, 2, ...) to the distinct values of Arrow columns.

A value keeps its index across batches. Data associated with a value, such as its subtask or its
sum, can then be stored in arrays instead of dicts. Integers and short strings use a vectorized
numpy lookup, and are converted to Python objects only when first seen. Longer strings cost one dict
lookup per distinct value in a batch.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from flowyarn_engine.keys.number_table import NumberTable

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
    import pyarrow as pa

    Numbers = npt.NDArray[np.int32]

#: The maximum size of a short string, in UTF-8 bytes. A short string and its length are packed into
#: two 64-bit words for a vectorized lookup.
SHORT_BYTES_MAX: Final = 15


class ColumnIndex:
    """Assigns consecutive indices from 0 to values, roughly in order of first occurrence.

    Args:
        kind: The type of the columns, which must contain strings, integers or booleans and no
            nulls.

    Attributes:
        kind: The type of the columns.
        values: The distinct values as Python objects, ordered by index.
    """

    def __init__(self, kind: pa.DataType) -> None:
        import pyarrow as pa

        self.kind = kind
        self._is_text = not (pa.types.is_integer(kind) or pa.types.is_boolean(kind))
        self.values: list[Any] = []
        self._table = NumberTable()
        self._long: dict[str, int] = {}
        #: Maps a value's ID in the hash table `_table` to its index in `values`. The two are equal
        #: until the first long string is indexed, because long strings bypass `_table`. Until then,
        #: this is None.
        self._numbers: Numbers | None = None

    @staticmethod
    def takes(column: pa.Array) -> bool:
        """Return whether the values of a column can be indexed."""
        import pyarrow as pa

        is_a, arrow_type = pa.types, column.type
        type_checks = (is_a.is_string, is_a.is_large_string, is_a.is_integer, is_a.is_boolean)
        return not column.null_count and any(type_check(arrow_type) for type_check in type_checks)

    def __len__(self) -> int:
        return len(self.values)

    def number(self, column: pa.Array) -> Numbers:
        """Return the index of each value in a column, assigning the next indices to new values."""
        import numpy as np
        import pyarrow as pa

        if not self._is_text:
            low = column.to_numpy(zero_copy_only=False).astype(np.int64).view(np.uint64)
            return self._short(column, low, np.ones(len(low), np.uint64))
        low, high, lengths = _words(column)
        is_long = lengths > SHORT_BYTES_MAX
        if not is_long.any():
            return self._short(column, low, high)
        numbers = np.empty(len(column), np.int32)
        numbers[is_long] = self._longer(column.filter(pa.array(is_long)))
        short = ~is_long
        numbers[short] = self._short(column.filter(pa.array(short)), low[short], high[short])
        return numbers

    def _short(self, column: pa.Array, low: Any, high: Any) -> Numbers:
        import numpy as np
        import pyarrow as pa

        numbers, new = self._table.number(low, high)
        if len(new):
            if self._numbers is not None:
                new_indices = np.arange(len(self), len(self) + len(new), dtype=np.int32)
                self._numbers = np.append(self._numbers, new_indices)
            self.values.extend(column.take(pa.array(new)).to_pylist())
        if self._numbers is None:
            return numbers
        indices: Numbers = self._numbers.take(numbers)
        return indices

    def _longer(self, column: pa.Array) -> Numbers:
        import numpy as np

        if self._numbers is None:
            self._numbers = np.arange(len(self._table), dtype=np.int32)
        encoded = column.dictionary_encode()
        numbers, values = self._long, self.values
        distinct = encoded.dictionary.to_pylist()
        for text in distinct:
            if text not in numbers:
                numbers[text] = len(values)
                values.append(text)
        distinct_indices = np.array([numbers[text] for text in distinct], np.int32)
        indices: Numbers = distinct_indices.take(encoded.indices.to_numpy())
        return indices


def _words(column: pa.Array) -> tuple[Any, Any, Any]:
    """Pack each string into two 64-bit words; return the low words, high words and lengths.

    The low word contains the first 8 bytes. The high word contains up to 7 more bytes and the
    length plus one. The words do not uniquely identify a string of more than 15 bytes.
    """
    import numpy as np
    import pyarrow as pa

    offset_type = np.int64 if pa.types.is_large_string(column.type) else np.int32
    _, offset_buffer, data = column.buffers()
    offsets: Any = np.frombuffer(
        offset_buffer, offset_type, len(column) + 1, column.offset * offset_type().itemsize
    )
    start, end = (int(offsets[0]), int(offsets[-1])) if len(column) else (0, 0)
    # A 64-bit word is read at the start of every string, so the buffer needs padding after the last
    # string.
    text = np.empty(end - start + 16, np.uint8)
    text[end - start :] = 0
    if end > start:
        text[: end - start] = np.frombuffer(data, np.uint8, end - start, start)
    words = np.ndarray((len(text) - 7,), "<u8", text, strides=(1,))
    lengths = offsets[1:] - offsets[:-1]
    starts = offsets[:-1] - start if start else offsets[:-1]
    masks = _masks()
    low = words[starts]
    low &= masks.take(lengths, mode="clip")
    high = (lengths + 1).astype(np.uint64)
    high <<= np.uint64(56)
    multiword_rows = np.flatnonzero(lengths > 8)
    high[multiword_rows] |= words[starts[multiword_rows] + 8] & masks.take(
        lengths[multiword_rows] - 8, mode="clip"
    )
    return low, high, lengths


def _masks() -> Any:
    import numpy as np

    return np.array([(1 << 8 * count) - 1 for count in range(9)], np.uint64)
