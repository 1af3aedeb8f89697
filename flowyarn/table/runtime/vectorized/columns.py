"""The input columns of vectorized expressions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.records.sql_columns import converted

#: If a larger fraction of the rows is selected, values of variable width are copied in runs.
_DENSE_FRACTION: Final = 0.85


class Frame:
    """Rows whose columns are converted or filtered only when an expression reads them.

    Args:
        length: The number of rows.
        load: Returns the column with an index, in the given Arrow type.
        encoded: Returns the column with an index if it is dictionary-encoded, and otherwise None.
        selection: The frame of which this is a subset, and a function that filters its columns.
    """

    __slots__ = ("_columns", "_load", "_selection", "encoded", "length")

    def __init__(
        self,
        length: int,
        load: Callable[[int, pa.DataType], pa.Array],
        encoded: Callable[[int], pa.DictionaryArray | None] = lambda index: None,
        selection: tuple[Frame, Callable[[pa.Array], pa.Array]] | None = None,
    ) -> None:
        self.length = length
        self.encoded = encoded
        self._load = load
        self._selection = selection
        self._columns: dict[int | tuple[int, ...], pa.Array] = {}

    @classmethod
    def of(cls, batch: pa.RecordBatch) -> Frame:
        """Return the frame of all rows of a batch."""

        def encoded(index: int) -> pa.DictionaryArray | None:
            column = batch.column(index)
            return column if isinstance(column, pa.DictionaryArray) else None

        return cls(
            batch.num_rows, lambda index, kind: converted(batch.column(index), kind), encoded
        )

    def column(self, index: int, column_type: pa.DataType) -> pa.Array:
        """Return a column as an array of `column_type`."""
        column = self._columns.get(index)
        if column is None:
            column = self._columns[index] = self._load(index, column_type)
        return column if column.type == column_type else converted(column, column_type)

    def field(self, path: tuple[int, ...], read: Callable[[Frame], pa.Array]) -> pa.Array:
        """Return the nested field that `read` extracts, without filtering its sibling fields."""
        if self._selection is None:
            return read(self)
        if path not in self._columns:
            frame, select = self._selection
            self._columns[path] = select(frame.field(path, read))
        return self._columns[path]

    def where(self, mask: pa.Array) -> Frame:
        """Return the rows for which a mask without NULLs is true."""
        length = mask.true_count
        if length == self.length:
            return self
        positions = pa.array(flags_of(mask).nonzero()[0])
        is_dense = length > self.length * _DENSE_FRACTION

        def encoded(index: int) -> pa.DictionaryArray | None:
            column = self.encoded(index)
            return None if column is None else pc.take(column, positions, boundscheck=False)

        def load(index: int, column_type: pa.DataType) -> pa.Array:
            if index not in self._columns and (codes := encoded(index)) is not None:
                return converted(codes, column_type)
            return select(self.column(index, column_type))

        def select(column: pa.Array) -> pa.Array:
            if is_dense and not (
                pa.types.is_primitive(column.type) or pa.types.is_decimal(column.type)
            ):
                return column.filter(mask)
            return pc.take(column, positions, boundscheck=False)

        return Frame(length, load, encoded, (self, select))


def flags_of(mask: pa.Array) -> npt.NDArray[np.bool_]:
    """Convert a mask without NULLs to NumPy, several times as fast as `to_numpy`."""
    if not len(mask):
        return np.zeros(0, np.bool_)
    bits = np.frombuffer(mask.buffers()[1], np.uint8)
    flags = np.unpackbits(bits, count=mask.offset + len(mask), bitorder="little")
    return flags[mask.offset :].view(np.bool_)


def full(values: Any, count: int) -> pa.Array:
    """Return `values` as an array, repeating a scalar `count` times."""
    if isinstance(values, pa.Scalar):
        return pa.repeat(values, count)
    return values
